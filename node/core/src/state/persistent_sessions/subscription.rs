//! What names a persistent session, and one of its subscriptions.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    ids::LogPosition,
    protocol::{
        codec::{QoS, SubscriptionOptions},
        topic::TopicFilter,
    },
    state::{catalog::TopicForm, stored_qos::StoredQos},
};

/// A persistent session from its first CONNECT to its end: the place of the Claim that began it. One that begins anew
/// under the same name is another.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SessionNumber(pub LogPosition);

/// A subscription of a persistent session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistentSubscription {
    /// The filter as it was asked; the same again replaces it [MQTT-3.8.4-3].
    pub asked: TopicFilter,
    /// How it names topics.
    pub form: TopicForm,
    pub qos: QoS,
    pub options: SubscriptionOptions,
    /// What it may read.
    pub canonical: Vec<TopicFilter>,
    /// What it may read through aliases; empty if it does not cover those.
    pub aliased: Vec<TopicFilter>,
}

impl PersistentSubscription {
    /// Whether it takes a name in a form: the canonical topic, or what an alias makes of it.
    pub fn matches(&self, form: TopicForm, name: &str) -> bool {
        if form == TopicForm::Alias {
            return !self.aliased.is_empty() && self.asked.matches(name);
        }
        self.form == form && self.canonical.iter().any(|filter| filter.matches(name))
    }
}

impl Serialize for PersistentSubscription {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            asked,
            form,
            qos,
            options,
            canonical,
            aliased,
        } = self;
        let options = Some(options).filter(|options| **options != SubscriptionOptions::default());
        (
            asked,
            form,
            StoredQos::new(*qos, options),
            canonical,
            aliased,
        )
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PersistentSubscription {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (asked, form, qos, canonical, aliased) = Deserialize::deserialize(deserializer)?;
        let (qos, options) = StoredQos::<SubscriptionOptions>::into_parts(qos);
        let options = options.unwrap_or_default();
        Ok(Self {
            asked,
            form,
            qos,
            options,
            canonical,
            aliased,
        })
    }
}
