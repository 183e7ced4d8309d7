//! Proposes the steps of the searches for retained messages that one command could not finish.
//!
//! Part of a running incarnation, for the persistent sessions that are connected to it. The sessions take turns, and only a few
//! steps are in the work lane at a time, so other commands wait for those at most.

use std::collections::{BTreeSet, VecDeque};

use crate::{
    cluster::control::{Context, reply_target::ReplyTarget},
    ids::{Epoch, Incarnation},
    state::replica::{Command, SessionUpdate},
};

/// Steps that share one round of the log.
pub(super) const MAX_PROPOSED: usize = 4;

#[derive(Debug, Default)]
pub(super) struct RetainedScans {
    queue: VecDeque<Epoch>,
    /// The connections in `queue`.
    queued: BTreeSet<Epoch>,
    proposed: usize,
}

impl RetainedScans {
    pub(super) fn handle_paused(&mut self, epoch: Epoch) {
        if self.queued.insert(epoch) {
            self.queue.push_back(epoch);
        }
    }

    pub(super) fn handle_applied(&mut self) {
        self.proposed -= 1;
    }

    pub(super) fn propose_due(&mut self, context: &mut Context<'_>, own: Incarnation) {
        while self.proposed < MAX_PROPOSED
            && let Some(&epoch) = self.queue.front()
        {
            if context.state.persistent_connection(own, epoch).is_some() {
                let update = SessionUpdate::ScanRetained;
                let command = Command::UpdateSession { epoch, update };
                // A full lane gets room when a command is applied, and then this is called again.
                if context.propose(command, ReplyTarget::RetainedScan).is_err() {
                    return;
                }
                self.proposed += 1;
            }
            self.queue.pop_front();
            self.queued.remove(&epoch);
        }
    }
}
