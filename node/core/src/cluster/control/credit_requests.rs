//! Shards that wait for credit to propose more messages; see `shard/log_credit.rs`.
//!
//! Part of a running incarnation. The work lane is first in, first out, so acknowledgements, wills and connects wait behind every
//! message in it. Grants therefore shrink while the lane is slow, and messages wait in their publishers' sockets instead.

use std::collections::VecDeque;

use crate::{
    cluster::{control::Context, shard_messages::ShardEvent},
    ids::ShardId,
    limits::{BATCHES_IN_FLIGHT, CREDIT_BYTES, MAX_CREDIT},
    time::Moment,
};

/// So many slow probes in a row make the node overloaded. One or two may be due to an election.
const SLOW_PROBES: u8 = 4;

#[derive(Debug)]
pub(super) struct CreditRequests {
    /// At most one of each shard, with the number of the last command that was proposed before it.
    waiting: VecDeque<(ShardId, u64)>,
    /// The command whose time in the lane is being measured, and since when.
    probe: Option<(u64, Moment)>,
    /// A grant of all shards together, in commands.
    size: usize,
    slow_probes: u8,
    /// Whether publishers have been slowed down for a while, until that is reported.
    pub(super) is_log_slow: bool,
}

impl Default for CreditRequests {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            probe: None,
            size: MAX_CREDIT,
            slow_probes: 0,
            is_log_slow: false,
        }
    }
}

impl CreditRequests {
    pub(super) fn add(&mut self, context: &Context<'_>, shard: ShardId) {
        let last = context.proposer.submitted();
        self.waiting.push_back((shard, last));
        self.probe.get_or_insert((last, context.now));
    }

    /// Also grants once all earlier commands are applied, since commands that need no credit may keep the proposer long.
    pub(super) fn grant_due(&mut self, context: &mut Context<'_>) {
        let answered = context.proposer.answered();
        if let Some((_, since)) = self.probe.take_if(|(last, _)| *last <= answered) {
            self.resize(context, since);
        }
        while let Some(&(shard, last)) = self.waiting.front() {
            let proposer = &context.proposer;
            let is_short =
                proposer.len() < self.size && proposer.bytes() < self.size * CREDIT_BYTES;
            if !is_short && answered < last {
                return;
            }
            self.waiting.pop_front();
            // Publishers keep a share of a lane that other commands fill.
            let size = self.size.max(proposer.len() / 4).min(MAX_CREDIT);
            context.send_to_shard(shard, ShardEvent::Credit(size));
        }
    }

    /// A grant always fills the entries in flight, or slow links and disks would lower the throughput.
    fn resize(&mut self, context: &Context<'_>, since: Moment) {
        let target = context.config.timing.stall_after / 4;
        let took = context.now.since(since);
        let factor = target.div_duration_f64(took.max(target / 2));
        let least = BATCHES_IN_FLIGHT * context.pace.batch();
        self.size = ((self.size as f64 * factor) as usize).clamp(least, MAX_CREDIT);
        // With full grants, a distant cluster is only slow to commit.
        self.slow_probes = match took > target / 2 && self.size < MAX_CREDIT {
            true => self.slow_probes.saturating_add(1),
            false => 0,
        };
        self.is_log_slow |= self.slow_probes >= SLOW_PROBES;
    }
}
