//! The traffic of this node since its start, for the API's statistics.
//!
//! The metrics have the same sums, but can be read only by rendering all of them, which is too slow to poll.

use super::{handle::Shards, mailbox, metrics::Totals};

impl Shards {
    pub async fn totals(&self) -> Totals {
        let mut sum = Totals::default();
        for shard in mailbox::query_all(self.mailboxes(), |view| *view.totals).await {
            sum.received_messages += shard.received_messages;
            sum.sent_messages += shard.sent_messages;
            sum.received_bytes += shard.received_bytes;
            sum.sent_bytes += shard.sent_bytes;
            sum.dropped_messages += shard.dropped_messages;
        }
        sum
    }
}
