//! The topic aliases of one MQTT 5 connection in one direction (section 3.3.2.3.4).
//!
//! These are unrelated to the aliases of devices in a registry.

use std::sync::Arc;

/// Topics by alias minus one; at most [`crate::limits::TOPIC_ALIASES`].
#[derive(Debug, Default)]
pub(crate) struct TopicAliases(Vec<Option<Arc<str>>>);

impl TopicAliases {
    pub(crate) fn get(&self, alias: u16) -> Option<&Arc<str>> {
        self.0.get(usize::from(alias.checked_sub(1)?))?.as_ref()
    }

    /// Maps an alias to a topic, or to none.
    pub(crate) fn set(&mut self, alias: u16, topic: Option<&str>) {
        let Some(at) = usize::from(alias).checked_sub(1) else {
            return;
        };
        if self.0.len() <= at {
            self.0.resize(at + 1, None);
        }
        if self.0[at].as_deref() != topic {
            self.0[at] = topic.map(Arc::from);
        }
    }

    pub(super) fn find(&self, topic: &str) -> Option<u16> {
        let at = self
            .0
            .iter()
            .position(|known| known.as_deref() == Some(topic))?;
        u16::try_from(at + 1).ok()
    }

    /// The lowest alias above all that are in use.
    pub(super) fn next_alias(&self) -> u16 {
        u16::try_from(self.0.len() + 1).unwrap_or(u16::MAX)
    }
}
