//! A wall clock alone deletes no stored message: it withholds one, until a later message overtakes it.
//!
//! Gives the other invariants their only excuse for a missing message that has time left by the cluster clock.

use mainstay_core::state::{
    persistent_sessions::SessionNumber,
    spools::{SpoolId, SpoolRecord},
};

use crate::{
    client::{ClientNo, LONG},
    conn::{PubNo, pub_of},
    invariant::message_expiry::ROUNDING,
    node::NodeNo,
    simulation::Simulation,
};

impl Simulation {
    /// Whether the wall clock of one of these nodes has called the message expired, after an interruption of that node.
    pub(super) fn was_withheld(&self, message: PubNo, is_judge: impl Fn(NodeNo) -> bool) -> bool {
        self.was_withheld_since(message, 0, is_judge)
    }

    fn was_withheld_since(
        &self,
        message: PubNo,
        since: u64,
        is_judge: impl Fn(NodeNo) -> bool,
    ) -> bool {
        self.pubs[message].lifetime().is_some_and(|lifetime| {
            let age = self.wall_age(message, since, is_judge);
            age.is_some_and(|age| age + ROUNDING >= lifetime)
        })
    }

    /// Whether a node of the client has withheld a message of its queue, and a later one has left for the client.
    pub(super) fn was_overtaken(&self, c: ClientNo, message: PubNo) -> bool {
        let newest = self.clients[c].kept.as_ref().map(|kept| kept.newest_sent);
        let order = self.pubs[message].logged.map(|(_, order)| order);
        let has_served = |n| {
            self.conns
                .iter()
                .any(|one| one.client == c && one.node == n)
        };
        order < newest && self.was_withheld(message, has_served)
    }

    /// The messages of a client's queue, if they may stay there beyond the end of the run. Otherwise none.
    pub(super) fn withheld_for(&self, c: ClientNo) -> Vec<PubNo> {
        let sessions = self.truth().persistent_sessions();
        let number = sessions.number(&self.clients[c].key);
        let withheld = number.and_then(|number| self.withheld_in_queue(number));
        withheld.unwrap_or_default()
    }

    /// `None` unless the queue waits for the cluster clock.
    pub(super) fn withheld_in_queue(&self, number: SessionNumber) -> Option<Vec<PubNo>> {
        let entries = self.truth().persistent_sessions().entries(number, 0);
        let messages = entries.map(|(_, entry)| pub_of(&entry.message.read().ok()?.body.payload));
        let messages: Option<Vec<PubNo>> = messages.collect();
        messages.filter(|messages| self.awaits_cluster_clock(messages))
    }

    /// `None` unless the spool is a group's, and its backlog waits for the cluster clock.
    pub(super) fn withheld_in_spool(&self, spool: SpoolId) -> Option<Vec<PubNo>> {
        self.truth().groups().get(spool)?;
        let partitions = self.truth().partitions_of(spool);
        let mut messages = Vec::new();
        for partition in partitions.filter_map(|id| self.partition(id)) {
            for (_, record) in partition.read_pending(0, usize::MAX, usize::MAX).ok()? {
                messages.push(pub_of(SpoolRecord::decode(&record)?.body.payload)?);
            }
        }
        self.awaits_cluster_clock(&messages).then_some(messages)
    }

    /// Whether none of the messages may be sent, and the cluster clock will not delete one of them within the run.
    fn awaits_cluster_clock(&self, messages: &[PubNo]) -> bool {
        // Every running shard gets an estimate within this time, and so shows its present reading.
        let lease = self.p.timing.fence_after.as_millis() as u64;
        let is_withheld = |no| self.was_withheld_since(no, self.now - lease, |_| true);
        let is_lasting = |no: &PubNo| self.pubs[*no].metadata.expiry == Some(LONG);
        let is_unsendable = |no: &PubNo| self.may_have_expired(*no) || is_withheld(*no);
        messages.iter().any(is_lasting) && messages.iter().all(is_unsendable)
    }
}
