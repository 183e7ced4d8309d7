//! The subscriptions of a connected session, and SUBSCRIBEs that wait for their SUBACK.

use std::sync::Arc;

use crate::{
    protocol::{
        codec::{PacketId, QoS, SubackCode, SubscriptionOptions},
        topic::{Handle, TopicFilter},
    },
    state::{catalog::TopicForm, groups::GroupName},
};

/// One canonical filter of a subscription.
#[derive(Debug)]
pub(crate) struct RoutedFilter {
    pub filter: TopicFilter,
    /// Its place in the shard's table; none if it is wanted for the sake of aliases only.
    pub handle: Option<Handle>,
}

/// A subscription that is live.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The filter as it was asked; the same again replaces it [MQTT-3.8.4-3].
    pub asked: TopicFilter,
    /// How it names topics.
    pub form: TopicForm,
    /// Counts the subscriptions of the session; names its retained messages in the queue.
    pub number: u32,
    pub qos: QoS,
    pub options: SubscriptionOptions,
    pub routes: Vec<RoutedFilter>,
    /// The place of the filter as it was asked in the shard's table of filters over aliases, if it covers those.
    pub aliases: Option<Handle>,
}

impl Subscription {
    /// Whether it takes a message that a queue names so.
    pub(crate) fn takes(&self, form: TopicForm, name: &str) -> bool {
        if form == TopicForm::Alias {
            return self.aliases.is_some() && self.asked.matches(name);
        }
        let mut own = self.routes.iter().filter(|route| route.handle.is_some());
        self.form == form && own.any(|route| route.filter.matches(name))
    }
}

/// A filter of a SUBSCRIBE that waits for its barrier.
#[derive(Debug)]
pub(crate) struct PendingFilter {
    /// The filter as it was asked.
    pub asked: TopicFilter,
    /// How it names topics.
    pub form: TopicForm,
    pub qos: QoS,
    pub options: SubscriptionOptions,
    /// What it may read.
    pub canonical: Vec<TopicFilter>,
    /// What it may read through aliases; empty if it does not cover those.
    pub aliased: Vec<TopicFilter>,
    /// Of a shared subscription. Its messages come from the group, so the two lists above are empty.
    pub group: Option<Arc<GroupName>>,
    /// Of a subscription to a stream, the number of its reader. The two lists are empty then too.
    pub reader: Option<u64>,
    /// Its place in the SUBACK.
    pub at: usize,
    /// There was no such subscription when it was asked for.
    pub is_new: bool,
    /// An UNSUBSCRIBE came meanwhile.
    pub ended: bool,
}

impl PendingFilter {
    /// Every filter that is asked of control for it, in the order in which the views come.
    pub(crate) fn interest(&self) -> impl Iterator<Item = &TopicFilter> {
        self.canonical.iter().chain(&self.aliased)
    }
}

/// A SUBSCRIBE that waits for its barrier; nothing of it is sent before its SUBACK.
#[derive(Debug)]
pub(crate) struct UnansweredSubscribe {
    /// Its request to control.
    pub request: u64,
    /// The packet identifier, repeated by the SUBACK [MQTT-3.8.4-2]; none where a persistent session is taken up, which
    /// is answered by the CONNACK.
    pub packet_id: Option<PacketId>,
    /// The answers, as they stand.
    pub codes: Vec<SubackCode>,
    /// Why the first refused filter was refused.
    pub reason_string: &'static str,
    /// The filters that wait.
    pub asks: Vec<PendingFilter>,
}
