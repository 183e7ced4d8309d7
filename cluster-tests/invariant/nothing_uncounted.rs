//! Nothing gets lost between what was accepted, delivered, queued and dropped.
//!
//! Single copies are followed by [`super::puback_means_taken`] and [`super::log`]; here the shards' own counters are held
//! against what the connections saw, once nothing is on its way.

use crate::{invariant::Promise, node::NodeNo, simulation::Simulation};

impl Simulation {
    pub(crate) fn check_counters(&mut self, n: NodeNo, shard: usize) {
        let own: Vec<usize> = self
            .open_conns()
            .filter(|conn| {
                let record = &self.conns[*conn];
                (record.node, record.life, record.shard) == (n, self.nodes[n].life, shard)
            })
            .collect();
        let live = |conn: &usize| -> u64 {
            let mut texts: Vec<&str> = self.conns[*conn]
                .subs
                .iter()
                .filter(|sub| !sub.has_ended)
                .map(|sub| sub.text.as_str())
                .collect();
            texts.sort_unstable();
            texts.dedup();
            let client = &self.clients[self.conns[*conn].client];
            let is_worker = client.worker.is_some();
            if let Some(user) = client.user {
                return user.ledger.is_some().into();
            }
            if client.reader.is_some() {
                return self.conns[*conn].reading.is_some().into();
            }
            // By now a worker is in all groups.
            (texts.len() + usize::from(is_worker) * self.groups.len()) as u64
        };
        let (connections, subscriptions) = (own.len() as u64, own.iter().map(live).sum::<u64>());
        let counters = self.nodes[n].shards[shard].core.counters().clone();
        // A stalled worker that has left its group keeps its connection, and never acknowledges what it got before.
        let records = own.iter().map(|conn| &self.conns[*conn]);
        let stalled = records.filter(|record| record.shared.is_stalled);
        let withheld: usize = stalled.map(|record| record.in_flight.len()).sum();
        let readers = own
            .iter()
            .filter(|conn| self.conns[**conn].reading.is_some());
        let held = (
            connections,
            subscriptions,
            readers.count() as u64,
            0,
            withheld as u64,
        );
        let counted = (
            counters.connections,
            counters.subscriptions,
            counters.stream_readers,
            counters.inflight_in,
            counters.inflight_out,
        );
        if held != counted {
            let text = format!(
                "shard {shard} of n{n} counts {counted:?} connections, subscriptions, stream readers, unanswered in and out, and has {held:?}"
            );
            self.violate(Promise::NothingUncounted, &text);
        }
        self.counts
            .add_many("copies delivered", counters.delivered.iter().sum());
        self.counts
            .add_many("copies dropped", counters.dropped.iter().sum());
    }
}
