//! The handovers of sessions that concern this node, and how long they may take.
//!
//! Part of [`super::pending_claims::PendingClaims`]. The nodes of both connections watch a handover, so it ends in time
//! if either fails. See `state/replica/apply/handover.rs`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    cluster::control::{Context, reply_target::ReplyTarget},
    ids::{ConnId, Epoch, SessionKey},
    state::replica::{Command, Lane, ReleaseTerms},
    time::{ClockEstimate, Moment, Timing},
};

/// One second, times `timing.scale`: a handover includes commits, which take longer on slow links and disks. If the old node
/// hangs, the will and the new connection's packets wait this long.
fn timeout(timing: &Timing) -> Duration {
    2 * timing.retry_after
}

/// By the epoch of the former owner.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    watched: BTreeMap<Epoch, Handover>,
    deadlines: VecDeque<(Moment, Epoch)>,
}

#[derive(Debug)]
pub(super) struct Handover {
    pub(super) key: SessionKey,
    /// The new owner, if it is on this node.
    pub(super) successor: Option<ConnId>,
    /// Later claims, which are proposed again when it has ended.
    pub(super) claims: Vec<u64>,
}

impl Handovers {
    pub(super) fn watch(
        &mut self,
        context: &Context<'_>,
        key: &SessionKey,
        former: Epoch,
    ) -> &mut Handover {
        self.watched.entry(former).or_insert_with(|| {
            let deadline = context.now + timeout(&context.config.timing);
            self.deadlines.push_back((deadline, former));
            Handover {
                key: key.clone(),
                successor: None,
                claims: Vec::new(),
            }
        })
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
    pub(super) fn end_late(&mut self, context: &mut Context<'_>, clock: Option<ClockEstimate>) {
        let (now, watched) = (context.now, &self.watched);
        let is_due =
            |(at, former): &mut (Moment, Epoch)| *at <= now || !watched.contains_key(former);
        while let Some((_, former)) = self.deadlines.pop_front_if(is_due) {
            let Some(handover) = watched.get(&former) else {
                continue;
            };
            // The will's Message Expiry Interval counts from this time.
            let terms = clock.map(|clock| ReleaseTerms {
                at: clock.read(now),
                expiry_secs: None,
            });
            let command = Command::release(handover.key.clone(), former, true, 0, terms, None);
            let submitted = context
                .proposer
                .submit(Lane::Work, command, ReplyTarget::Nobody);
            if submitted.is_err() {
                let again = now + timeout(&context.config.timing);
                self.deadlines.push_back((again, former));
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.front().map(|(at, _)| *at)
    }
}
