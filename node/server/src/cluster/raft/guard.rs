//! Keeps a node that is a clone, or that runs on an older copy of its disk, from voting or leading.
//!
//! Its own disk looks whole, so only peers can tell. `startup_check` asks them before the node votes; `network` and `service`
//! pass on what Raft's messages show later. Once the guard has stopped the node, no Raft message leaves or enters.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use openraft::raft::VoteRequest;
use tokio::sync::watch;

use super::{
    codec,
    data_directory::REMEDY,
    log_end::LogEndFile,
    types::{NodeId, TypeConfig, Vote},
    wire::{GROUP, Kind},
};
use crate::storage::raft_log::Reader;

/// What the peers knew when this process started. An older disk may have forgotten votes and entries up to here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VoteFloor {
    pub(super) term: u64,
    pub(super) committed: u64,
}

#[derive(Debug)]
pub(super) struct Guard {
    group: u32,
    me: NodeId,
    /// A random number that tells this process from others with the same node ID.
    pub(super) process: u64,
    log: Reader,
    pub(super) log_end: Arc<LogEndFile>,
    /// `None` until the peers have responded or timed out.
    floor: watch::Sender<Option<VoteFloor>>,
    is_stopped: AtomicBool,
    failure: watch::Sender<Option<Arc<str>>>,
}

impl Guard {
    pub(super) fn new(
        group: u32,
        me: NodeId,
        process: u64,
        log: Reader,
        log_end: LogEndFile,
        failure: watch::Sender<Option<Arc<str>>>,
    ) -> Self {
        Self {
            group,
            me,
            process,
            log,
            log_end: Arc::new(log_end),
            floor: watch::Sender::new(None),
            is_stopped: AtomicBool::new(false),
            failure,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Ends the startup check.
    pub(super) fn allow_votes(&self, floor: VoteFloor) {
        self.floor.send_replace(Some(floor));
    }

    /// Waits for the end of the startup check.
    pub(super) async fn floor(&self) -> VoteFloor {
        let mut floor = self.floor.subscribe();
        let set = floor.wait_for(Option::is_some).await;
        set.ok().and_then(|floor| *floor).unwrap_or_default()
    }

    /// Whether this node may support a candidate, itself included. One that lacks committed entries could win only through a
    /// node that lost them. A pre-vote passes in any term, since its response is how a candidate learns the current one.
    pub(super) async fn allows(&self, kind: Kind, request: &VoteRequest<TypeConfig>) -> bool {
        let floor = self.floor().await;
        let is_new_term = kind == Kind::PreVote || request.vote.leader_id.term > floor.term;
        is_new_term && request.last_log_id.map_or(0, |id| id.index) >= floor.committed
    }

    /// The vote that deposes a leader of an earlier term than the peers reported: an older disk may have forgotten that it helped
    /// to elect the next one. It names no node, so it grants nothing.
    pub(super) async fn higher_vote(&self, leader: &Vote) -> Option<Vote> {
        let term = self.floor().await.term;
        (leader.leader_id.term < term).then(|| Vote::new(term, 0))
    }

    /// Looks at the vote in a peer's response. One for this node, in a term that this disk has never seen, was cast for a clone
    /// or before the disk was rolled back. openraft would make this process a second leader of that term.
    pub(super) async fn check_vote(&self, vote: &Vote, peer: &str) {
        #[cfg(test)]
        if super::simulation::is_planted(super::simulation::Bug::NoCloneGuard)
            || super::simulation::skips_guard(self.me)
        {
            return;
        }
        if vote.leader_id.voted_for != self.me {
            return;
        }
        // A log that has stopped ends the node anyway.
        let Ok(saved) = self.log.vote() else { return };
        let saved = saved.and_then(|bytes| codec::decode::<Vote>(&bytes).ok());
        let (own, term) = (
            saved.map_or(0, |saved| saved.leader_id.term),
            vote.leader_id.term,
        );
        if term > own {
            self.stop_for_lost_data(format!(
                "{peer} has voted for this node in term {term}, but the data directory ends in term {own}: it is an older copy, \
                 or a clone of this node has run"
            ))
            .await;
        }
    }

    /// Stops the node for good: it does not start with this data directory again.
    pub(super) async fn stop_for_lost_data(&self, how: String) {
        let how = match self.group {
            GROUP => how,
            group => format!("in data group {group}, {how}"),
        };
        self.is_stopped.store(true, Ordering::Relaxed);
        self.log_end.record(Some(how.clone())).await;
        self.stop(&format!("this node has lost data: {how}. {REMEDY}"));
    }

    /// Stops this process, since the cluster reaches another one with the same node ID.
    pub(super) fn stop_as_clone(&self, address: &str) {
        self.stop(&format!(
            "another process with this node's ID runs at {address}: this data directory is a clone. A new node needs an empty \
             data directory and a name of its own; to move a node, stop it before you copy its data"
        ));
    }

    fn stop(&self, why: &str) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            failure.get_or_insert_with(|| why.into());
            is_first
        });
    }
}
