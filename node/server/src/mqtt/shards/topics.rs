//! The shards as the source of this node's subscribers and tails.

use mainstay_core::shard::TopicSubscriber;

use super::{handle::Shards, mailbox::query_all};
use crate::cluster::monitoring::{SubscriberQuery, Tails, TopicSource};

#[tonic::async_trait]
impl TopicSource for Shards {
    async fn subscribers(&self, query: SubscriberQuery) -> Vec<TopicSubscriber> {
        let limit = query.limit;
        let pages = query_all(self.mailboxes(), move |view| {
            let after = query.after.as_ref().map(|(id, client)| (*id, client));
            view.core
                .topic_subscribers(&query.space, &query.topic, after, limit)
        });
        let mut subscribers = pages.await.concat();
        subscribers.sort_unstable();
        subscribers.truncate(limit);
        subscribers
    }

    fn tails(&self) -> &Tails {
        Self::tails(self)
    }
}
