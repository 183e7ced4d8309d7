//! How far a bridge has copied the retained messages. `apply/retained_sends.rs` takes the steps.

use serde::{Deserialize, Serialize};

use crate::protocol::topic::{TopicFilter, TopicName};

/// The progress of one bridge through the retained messages of its space. Stored by the position of its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RetainedSend {
    /// The last topic that was visited.
    pub(super) after: Option<TopicName>,
    /// Filters that the bridge had before, so the remote has their values.
    pub(super) former_filters: Vec<TopicFilter>,
}
