//! Lets a stored struct with a QoS carry more, without changing the bytes of those that do not.
//!
//! postcard stores fields by position, so a struct cannot gain one, but an enum can gain a variant. The first three
//! variants here are encoded exactly as [`QoS`] is.

use serde::{Deserialize, Serialize};

use crate::protocol::codec::QoS;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum StoredQos<T> {
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
    /// From feature level 7 on.
    With(QoS, T),
}

impl<T> StoredQos<T> {
    #[inline]
    pub(super) fn new(qos: QoS, extension: Option<T>) -> Self {
        match (qos, extension) {
            (qos, Some(extension)) => Self::With(qos, extension),
            (QoS::AtMostOnce, None) => Self::AtMostOnce,
            (QoS::AtLeastOnce, None) => Self::AtLeastOnce,
            (QoS::ExactlyOnce, None) => Self::ExactlyOnce,
        }
    }

    #[inline]
    pub(super) fn into_parts(self) -> (QoS, Option<T>) {
        match self {
            Self::AtMostOnce => (QoS::AtMostOnce, None),
            Self::AtLeastOnce => (QoS::AtLeastOnce, None),
            Self::ExactlyOnce => (QoS::ExactlyOnce, None),
            Self::With(qos, extension) => (qos, Some(extension)),
        }
    }
}
