//! The handovers of sessions that concern this node, and how long they may take.
//!
//! Part of [`super::pending_claims::PendingClaims`]. The old connection's node ends a handover when its shard has neither
//! finished nor extended it in time. Another node ends it only when the old node has been silent for that long, both in the log and
//! on its link. So load, an election or a slow disk publishes no will, and a frozen node delays nothing for long.
//! See `state/replica/apply/handover.rs`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    cluster::{
        control::{Context, peers::Peers, reply_target::ReplyTarget},
        proposer::ProposerFull,
    },
    ids::{ConnId, Epoch, SessionKey},
    state::replica::{Command, Lane, ReleaseTerms},
    time::{ClockEstimate, Moment, Timing},
};

/// The timeout is counted in checks, so that a long pause of this process shows as a late check.
const CHECKS_PER_TIMEOUT: u32 = 2;
/// Limits the wait for a node that keeps its link and its lease, but gets no command into the log.
const MAX_IDLE_CHECKS: u32 = 10 * CHECKS_PER_TIMEOUT;

/// One second, times `timing.scale`: a handover includes commits, which take longer on slow links and disks. If the old node
/// hangs, the will and the new connection's packets wait this long.
fn timeout(timing: &Timing) -> Duration {
    2 * timing.retry_after
}

fn next_check(context: &Context<'_>) -> Moment {
    context.now + timeout(&context.config.timing) / CHECKS_PER_TIMEOUT
}

/// By the epoch of the former owner.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    watched: BTreeMap<Epoch, Handover>,
    deadlines: VecDeque<(Moment, Epoch)>,
    /// When this node may next show the others that it is alive.
    next_heartbeat: Moment,
}

#[derive(Debug)]
pub(super) struct Handover {
    pub(super) key: SessionKey,
    /// The new owner, if it is on this node.
    pub(super) successor: Option<(ConnId, Epoch)>,
    /// Later claims, which are proposed again when it has ended.
    pub(super) claims: Vec<u64>,
    /// The release of a successor that has ended meanwhile. Its will must follow the former owner's appends.
    pub(super) release: Option<(Command, ReplyTarget)>,
    /// The former owner's shard has extended it since its deadline was set.
    is_extended: bool,
    /// [`remote_progress`] when its deadline was set.
    progress: Option<u64>,
    /// Consecutive checks that found no progress.
    idle_checks: u32,
}

impl Handovers {
    pub(super) fn watch(
        &mut self,
        context: &Context<'_>,
        key: &SessionKey,
        former: Epoch,
    ) -> &mut Handover {
        self.watched.entry(former).or_insert_with(|| {
            self.deadlines.push_back((next_check(context), former));
            Handover {
                key: key.clone(),
                successor: None,
                claims: Vec::new(),
                release: None,
                is_extended: false,
                progress: remote_progress(context, key),
                idle_checks: 0,
            }
        })
    }

    /// The connection may be waiting without any command, so this node proposes one that changes nothing of a session.
    pub(super) fn extend(
        &mut self,
        context: &mut Context<'_>,
        former: Epoch,
    ) -> Result<(), ProposerFull> {
        let Some(handover) = self.watched.get_mut(&former) else {
            return Ok(());
        };
        handover.is_extended = true;
        if context.now < self.next_heartbeat {
            return Ok(());
        }
        self.next_heartbeat = context.now + timeout(&context.config.timing) / 8;
        let heartbeat = Command::SetWallClock(context.wall_clock.read(context.now));
        context.propose_required(Lane::Liveness, heartbeat, ReplyTarget::Nobody)
    }

    pub(super) fn contains(&self, former: Epoch) -> bool {
        self.watched.contains_key(&former)
    }

    pub(super) fn remove(&mut self, former: Epoch) -> Option<Handover> {
        self.watched.remove(&former)
    }

    /// The node stood still: no handover is ended before `until`.
    pub(super) fn restart_timeouts(&mut self, until: Moment) {
        for (at, _) in &mut self.deadlines {
            *at = until.max(*at);
        }
    }

    /// Ends the handovers that have taken too long. No DISCONNECT was seen, so their wills are published.
    pub(super) fn end_late(
        &mut self,
        context: &mut Context<'_>,
        peers: &Peers,
        clock: Option<ClockEstimate>,
    ) {
        let now = context.now;
        while let Some((due, former)) = self
            .deadlines
            .pop_front_if(|(at, former)| *at <= now || !self.watched.contains_key(former))
        {
            let Some(handover) = self.watched.get_mut(&former) else {
                continue;
            };
            let progress = remote_progress(context, &handover.key);
            let has_advanced = std::mem::replace(&mut handover.progress, progress) != progress;
            let again = next_check(context);
            // After a pause of this process, the reports of peers are still unread.
            let was_paused = now.since(due) >= timeout(&context.config.timing) / 4;
            // A node that lags may not have seen the takeover, or the latest commands.
            let is_active = std::mem::take(&mut handover.is_extended)
                || has_advanced
                || was_paused
                || context.pace.is_lagging();
            handover.idle_checks = if is_active {
                0
            } else {
                handover.idle_checks + 1
            };
            if !handover.is_late(context, peers) {
                self.deadlines.push_back((again, former));
                continue;
            }
            // The will's Message Expiry Interval counts from this time.
            let terms = clock.map(|clock| ReleaseTerms {
                at: clock.read(now),
                expiry_secs: None,
            });
            let command = Command::release(handover.key.clone(), former, true, 0, terms, None);
            let command = command.fenced(context.state);
            if context.propose(command, ReplyTarget::Nobody).is_err() {
                self.deadlines.push_back((again, former));
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.front().map(|(at, _)| *at)
    }
}

impl Handover {
    fn is_late(&self, context: &Context<'_>, peers: &Peers) -> bool {
        let is_old_node_alive = || {
            let former = context.state.former_owner(&self.key);
            let heard_at = former.and_then(|former| peers.reported_at(former.incarnation));
            heard_at.is_some_and(|at| context.now.since(at) < timeout(&context.config.timing))
        };
        self.idle_checks >= MAX_IDLE_CHECKS
            || self.idle_checks >= CHECKS_PER_TIMEOUT && !is_old_node_alive()
    }
}

/// How many commands of the former owner's node are applied; `None` if that is this node.
fn remote_progress(context: &Context<'_>, key: &SessionKey) -> Option<u64> {
    let former = context.state.former_owner(key)?.incarnation;
    (context.incarnation() != Some(former)).then(|| context.state.applied_commands(former))
}
