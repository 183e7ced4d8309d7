//! Replaces a leader that still sends heartbeats but renews leases too slowly, for example because it is starved of CPU.
//!
//! Raft would keep such a leader until the leases of all nodes have ended. Voters report an overdue renewal in their probe
//! responses. If a majority does, one of them starts an election, as if the leader had transferred the leadership to it.
//!
//! Only voters that are responsive themselves count. If all nodes or links are slow, another leader would be no faster, and its
//! election could cost the rest of the leases.

use std::{convert::Infallible, future::pending, sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use mainstay_core::{ids::NodeId, time::Timing};
use openraft::{async_runtime::WatchReceiver, raft::TransferLeaderRequest};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::shared::SharedRaft;

/// A responsive voter's timers and probe responses are at most this late.
const MAX_DELAY: Duration = Duration::from_millis(50);
/// Between two timers that measure that delay, and between two rounds of probes.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

impl SharedRaft {
    /// Runs beside a renewal, and is dropped when the leader responds.
    pub(super) async fn watch_renewal(&self, timing: Timing) -> Infallible {
        let term = self.group_view.borrow().term;
        // More than half of the previous lease's remainder is left for an election and the next renewal.
        let overdue = timing.fence_after.saturating_sub(timing.renew) * 4 / 9;
        // The watcher of the next renewal continues from then.
        let until = Instant::now() + overdue + timing.renew;
        if is_responsive_until(overdue, self.timing_scale).await && self.is_voting_follower(term) {
            let period = CHECK_PERIOD * self.timing_scale;
            self.slow_leader.report(term, until + period);
            while Instant::now() < until && self.is_voting_follower(term) {
                if self.is_successor(term).await {
                    self.replace_leader(term).await;
                    break;
                }
                sleep(period).await;
            }
        }
        pending().await
    }

    fn is_voting_follower(&self, term: u64) -> bool {
        let view = self.group_view.borrow();
        view.term == term && !view.leads && view.voters.contains(&self.me)
    }

    /// Whether a majority reports the leader as slow, and this node has the longest log among them.
    async fn is_successor(&self, term: u64) -> bool {
        // A node that drains would hand the leadership on, perhaps back to the slow one.
        if self.node.drains.load(Ordering::Relaxed) {
            return false;
        }
        let view = self.group_view.borrow().clone();
        let probe = async |voter: NodeId| {
            let endpoint = self.places.of(voter.0)?.endpoint();
            let response = timeout(MAX_DELAY * self.timing_scale, self.probe_member(&endpoint));
            let response = response.await.ok()??;
            let agrees = response.is_leader_slow && response.term == term;
            let may_lead = response.details.is_some_and(|details| !details.drains);
            (agrees && response.node_id == voter.0).then_some((response.last_log, may_lead, voter))
        };
        let mut probes = Vec::new();
        for &voter in &view.voters {
            if voter != self.me && Some(voter) != view.leader {
                probes.push(probe(voter));
            }
        }
        // Read before the probes: a node that misses an entry arriving meanwhile would get no votes.
        let own = (self.status().last_log.0, true, self.me);
        let agreeing: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
        agreeing.len() >= view.voters.len() / 2 && agreeing.iter().all(|other| *other < own)
    }

    async fn replace_leader(&self, term: u64) {
        let vote = self.raft.metrics().borrow_watched().vote;
        if vote.leader_id.term != term || !vote.committed {
            return;
        }
        tracing::warn!(
            leader = self.places.name(NodeId(vote.leader_id.voted_for)),
            "replacing a slow leader: it renews the leases of a majority of the voters too late; check its CPU and network"
        );
        // Unlike an ordinary election, this one gets the votes of nodes that still hear the leader.
        let transfer = TransferLeaderRequest::new(vote, self.me.0, None);
        // A Raft node that has stopped is reported by the watcher.
        let _ = self.raft.handle_transfer_leader(transfer).await;
    }
}

/// Waits for `span`. Returns whether at most one timer was late in its second half, which an ordinary renewal never reaches.
async fn is_responsive_until(span: Duration, timing_scale: u32) -> bool {
    let end = Instant::now() + span;
    sleep(span / 2).await;
    let mut late_timers = 0;
    while Instant::now() < end {
        let due = end.min(Instant::now() + CHECK_PERIOD * timing_scale);
        sleep_until(due).await;
        late_timers += u32::from(due.elapsed() > MAX_DELAY * timing_scale);
    }
    late_timers <= 1 && end.elapsed() < CHECK_PERIOD * timing_scale
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thread_with_one_short_stall_is_responsive() {
        let millis = Duration::from_millis;
        let is_responsive = async |stalls: &[(u64, u64)]| {
            let start = Instant::now();
            let stall = async {
                for &(at, length) in stalls {
                    sleep_until(start + millis(at)).await;
                    advance(millis(length)).await;
                }
            };
            tokio::join!(is_responsive_until(millis(1_200), 1), stall).0
        };
        assert!(is_responsive(&[]).await);
        assert!(is_responsive(&[(650, 200)]).await);
        assert!(!is_responsive(&[(650, 200), (900, 200)]).await);
        assert!(!is_responsive(&[(10, 2_000)]).await);
    }
}
