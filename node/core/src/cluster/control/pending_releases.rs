//! Releases of connections that were lost, on their way to the log.
//!
//! Part of a running incarnation. A load balancer that restarts ends all connections at once. In the work lane, their releases
//! would delay every connected client, so they wait here. None is dropped, and one whose client has connected again goes first:
//! the new connection waits for it, which keeps the will ahead of the client's next messages.
//!
//! The others leave in sweeps, in the order in which their sessions are stored. Apply copies each tree node that an entry
//! changes, so neighboring sessions cost much less than scattered ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::{
        control::{Context, reply_target::ReplyTarget},
        proposer::ProposerFull,
    },
    ids::{Epoch, LogPosition},
    state::replica::{Command, Lane, Replica},
    time::Moment,
};

/// Bounded by the sessions that this node owns.
#[derive(Debug, Default)]
pub(super) struct PendingReleases {
    unproposed: BTreeMap<Epoch, Command>,
    /// The rest of the current sweep, in descending order. It may list releases that were expedited.
    sweep: Vec<(LogPosition, Epoch)>,
    /// Those that came after it began, which therefore cannot keep it waiting.
    next_sweep: Vec<(LogPosition, Epoch)>,
    /// When some of them are proposed at the latest; see [`first_deadline`].
    due: BTreeSet<(Moment, Epoch)>,
    proposed: usize,
}

impl PendingReleases {
    /// # Errors
    /// [`ProposerFull`]: other commands have filled the proposer. The same holds for the other functions.
    pub(super) fn add(
        &mut self,
        context: &mut Context<'_>,
        epoch: Epoch,
        release: Command,
    ) -> Result<(), ProposerFull> {
        if self.unproposed.is_empty() && self.proposed < context.cleanup_allowance() {
            return self.propose(context, release);
        }
        if let Some(after) = first_deadline(context.state, &release) {
            self.due.insert((context.now + after / 2, epoch));
        }
        let position = session_position(context.state, &release).unwrap_or(epoch.0);
        // Clients that return at once can leave many expedited ones behind while no sweep begins.
        if self.next_sweep.len() > 2 * self.unproposed.len() {
            self.next_sweep
                .retain(|(_, epoch)| self.unproposed.contains_key(epoch));
        }
        self.next_sweep.push((position, epoch));
        self.unproposed.insert(epoch, release);
        Ok(())
    }

    /// Proposes the release of this connection now, if it waits.
    pub(super) fn expedite(
        &mut self,
        context: &mut Context<'_>,
        epoch: Epoch,
    ) -> Result<(), ProposerFull> {
        match self.unproposed.remove(&epoch) {
            Some(release) => self.propose(context, release),
            None => Ok(()),
        }
    }

    pub(super) fn propose_due(&mut self, context: &mut Context<'_>) -> Result<(), ProposerFull> {
        while let Some(&(at, epoch)) = self.due.first()
            && at <= context.now
        {
            self.due.pop_first();
            self.expedite(context, epoch)?;
        }
        while self.proposed < context.cleanup_allowance()
            && let Some(epoch) = self.pop_next()
        {
            self.expedite(context, epoch)?;
        }
        if self.unproposed.is_empty() {
            self.due.clear();
            (self.sweep, self.next_sweep) = (Vec::new(), Vec::new());
        }
        Ok(())
    }

    fn pop_next(&mut self) -> Option<Epoch> {
        if self.sweep.is_empty() {
            self.sweep = std::mem::take(&mut self.next_sweep);
            self.sweep.sort_unstable_by(|a, b| b.cmp(a));
        }
        self.sweep.pop().map(|(_, epoch)| epoch)
    }

    pub(super) fn handle_applied(&mut self) {
        self.proposed -= 1;
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.unproposed.is_empty()
    }

    fn propose(&mut self, context: &mut Context<'_>, release: Command) -> Result<(), ProposerFull> {
        context.propose_required(Lane::Work, release, ReplyTarget::Release)?;
        self.proposed += 1;
        Ok(())
    }
}

/// The number of its persistent session, if it has one.
fn session_position(state: &Replica, release: &Command) -> Option<LogPosition> {
    let (Command::Release { key, .. } | Command::ReleaseAt { key, .. }) = release else {
        return None;
    };
    Some(state.persistent_sessions().number(key)?.0)
}

/// How long after its connection an MQTT 5 session expires, or its delayed will is due. The release must be applied by then, or
/// a client that returns later would still resume the session and cancel the will.
fn first_deadline(state: &Replica, release: &Command) -> Option<Duration> {
    let Command::ReleaseAt {
        key,
        terms: Some(_),
        ..
    } = release
    else {
        return None;
    };
    let sessions = state.persistent_sessions();
    let expiry = sessions
        .number(key)
        .map(|number| sessions.expiry_secs(number));
    let delay = state
        .session(key)
        .and_then(|owner| owner.will.as_ref())
        .map(|will| will.delay_secs);
    let seconds = expiry
        .into_iter()
        .chain(delay)
        .filter(|seconds| *seconds > 0)
        .min()?;
    Some(Duration::from_secs(seconds.into()))
}
