//! This node's own lease: when to ask for the next one, and when it runs out.
//!
//! Owned by `control`. Nothing else sets the [`LeaseEnd`]. A lease counts from the sending of the request that was
//! answered: from the answer on, it could outlast what the leader assumes.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    cluster::lease::{LeaseBug, LeaseEnd},
    state::injected_bug::InjectedBug,
    time::{Moment, Timing, WallTime},
};

/// Unanswered requests that are remembered. With the default settings, 10 are sent during one lease; the answer to an
/// older one would come too late.
const MAX_REQUESTS: usize = 64;

/// The lease of the running incarnation. It ends with it: another incarnation needs another lease.
#[derive(Debug)]
pub(crate) struct Holder {
    timing: Timing,
    lease_end: LeaseEnd,
    state: State,
    next_send: Moment,
    next_id: u64,
    /// When each unanswered request was sent.
    sent: BTreeMap<u64, Moment>,
    bug: InjectedBug<LeaseBug>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Stopped,
    /// It has asked for its first lease.
    Waiting,
    /// It has a lease that counts from this moment.
    Held {
        sent: Moment,
    },
    /// It ran out, and the incarnation goes on: see [`Holder::ask_again`].
    Lapsed {
        since: Moment,
        expired: Moment,
    },
    /// It was given up.
    Over,
}

impl Holder {
    pub(crate) fn new(timing: Timing, lease_end: LeaseEnd) -> Self {
        lease_end.set(Moment(0));
        Self {
            timing,
            lease_end,
            state: State::Stopped,
            next_send: Moment(0),
            next_id: 1,
            sent: BTreeMap::new(),
            bug: InjectedBug::default(),
        }
    }

    /// An incarnation starts, and asks for leases from now on.
    pub(crate) fn start(&mut self, now: Moment) {
        self.stop();
        self.state = State::Waiting;
        self.next_send = now;
    }

    /// Whether it was started for the running incarnation.
    pub(crate) fn is_started(&self) -> bool {
        self.state != State::Stopped
    }

    /// The incarnation has ended. Answers that are under way give no lease.
    pub(crate) fn stop(&mut self) {
        self.close(State::Stopped);
    }

    /// Gives the lease up, as if it had run out.
    pub(crate) fn give_up(&mut self) {
        if self.state != State::Stopped {
            self.close(State::Over);
        }
    }

    /// The lease ran out, but the incarnation goes on. No message leaves before the next lease, and answers to earlier
    /// requests do not count. Without an answer for the length of a lease, it has run out again.
    pub(crate) fn ask_again(&mut self, now: Moment) {
        let expired = self.expired_at().unwrap_or(now);
        self.close(State::Lapsed {
            since: now,
            expired,
        });
        self.next_send = now;
    }

    /// When the last lease ends, or has ended; `None` if there was none, or it was given up.
    pub(crate) fn expired_at(&self) -> Option<Moment> {
        match self.state {
            State::Held { sent } => Some(sent + self.timing.fence_after),
            State::Lapsed { expired, .. } => Some(expired),
            State::Stopped | State::Waiting | State::Over => None,
        }
    }

    /// The ID of the request to send now, if one is due.
    pub(crate) fn poll(&mut self, now: Moment) -> Option<u64> {
        if matches!(self.state, State::Stopped | State::Over) || now < self.next_send {
            return None;
        }
        self.next_send = now + self.timing.renew;
        let id = self.next_id;
        self.next_id += 1;
        self.sent.insert(id, now);
        if self.sent.len() > MAX_REQUESTS {
            self.sent.pop_first();
        }
        Some(id)
    }

    /// Brings the next request forward to a multiple of `renew` on the wall clock, so that all nodes ask at the same time and
    /// the leader confirms them in one round. A wrong wall clock only costs additional rounds.
    pub(crate) fn align(&mut self, now: Moment, wall: WallTime) {
        let period = self.timing.renew.as_millis().max(1) as i64;
        let rest = period - (wall.0 / 1_000_000).rem_euclid(period);
        let rest = Duration::from_millis(rest.unsigned_abs());
        // The request that was just sent is close enough to that multiple.
        if rest > self.timing.renewal_spread() / 2 {
            self.next_send = self.next_send.min(now + rest);
        }
    }

    /// Puts the next request off, for a node that no other one waits for. A fifth of the lease keeps the node ready.
    pub(crate) fn postpone(&mut self, now: Moment) {
        if self.is_held(now) {
            self.next_send = self.next_send.max(now + self.timing.fence_after / 5);
        }
    }

    /// The leader has answered a request.
    pub(crate) fn handle_renewed(&mut self, now: Moment, id: u64, granted: bool) {
        let Some(sent) = self.sent.remove(&id) else {
            return;
        };
        let counts_from_answer = self.bug.has(LeaseBug::CountsFromAnswer);
        let sent = if counts_from_answer { now } else { sent };
        // An election takes half of a lease, and a new leader refuses until this node has caught up.
        if !granted && id + 1 == self.next_id && self.is_held(now) {
            self.next_send = self.next_send.min(now + self.timing.renew / 4);
        }
        if !granted || self.is_fenced(now) {
            return;
        }
        let newer = match self.state {
            State::Stopped | State::Over => return,
            State::Waiting | State::Lapsed { .. } => true,
            State::Held { sent: held } => sent > held,
        };
        let until = sent + self.timing.fence_after;
        if newer && now < until {
            self.state = State::Held { sent };
            self.lease_end.set(until);
        }
    }

    /// Whether the node had a lease that has run out.
    pub(crate) fn is_fenced(&self, now: Moment) -> bool {
        match self.state {
            State::Stopped | State::Waiting => false,
            State::Held { sent: since } | State::Lapsed { since, .. } => {
                now >= since + self.timing.fence_after
            }
            State::Over => true,
        }
    }

    /// Whether it asks for another lease since the last one ran out: see [`Holder::ask_again`].
    pub(crate) fn has_lapsed(&self) -> bool {
        matches!(self.state, State::Lapsed { .. })
    }

    /// Whether control counts this node as serving. What may leave is checked by `LeaseEnd::is_open`.
    pub(crate) fn is_held(&self, now: Moment) -> bool {
        matches!(self.state, State::Held { .. }) && !self.is_fenced(now)
    }

    /// Whether less than half of the lease is over.
    #[cfg(test)]
    pub(crate) fn is_ready(&self, now: Moment) -> bool {
        match self.state {
            State::Held { sent } => now < sent + self.timing.fence_after / 2,
            _ => false,
        }
    }

    /// When the next request is due, or the lease runs out.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        match self.state {
            State::Stopped | State::Over => None,
            State::Waiting => Some(self.next_send),
            State::Held { sent: since } | State::Lapsed { since, .. } => {
                Some(self.next_send.min(since + self.timing.fence_after))
            }
        }
    }

    #[cfg(any(test, feature = "plant"))]
    pub(crate) fn plant(&mut self, bug: LeaseBug) {
        self.bug = InjectedBug::new(bug);
    }

    fn close(&mut self, state: State) {
        self.lease_end.set(Moment(0));
        self.sent.clear();
        self.state = state;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held_at_zero() -> (Holder, LeaseEnd) {
        let lease_end = LeaseEnd::default();
        let mut holder = Holder::new(Timing::default(), lease_end.clone());
        holder.start(Moment(1_000));
        (holder, lease_end)
    }

    /// Returns the end of a lease that an old answer (sent at 1 000, in at 3 000) leaves.
    fn end_after_old_answer(holder: &mut Holder, lease_end: &LeaseEnd) -> Moment {
        let old = holder.poll(Moment(1_000)).unwrap();
        let newer = holder.poll(Moment(2_900)).unwrap();
        holder.handle_renewed(Moment(3_000), old, true);
        assert_ne!(old, newer);
        lease_end.until()
    }

    #[test]
    fn lease_counts_from_the_sending_of_the_answered_request() {
        let (mut holder, lease_end) = held_at_zero();
        assert_eq!(end_after_old_answer(&mut holder, &lease_end), Moment(4_000));
        assert!(holder.is_held(Moment(3_999)) && holder.is_fenced(Moment(4_000)));
        let (mut holder, lease_end) = held_at_zero();
        holder.plant(LeaseBug::CountsFromAnswer);
        assert_ne!(
            end_after_old_answer(&mut holder, &lease_end),
            Moment(4_000),
            "planted bug not seen"
        );
    }

    #[test]
    fn requests_align_with_the_wall_clock_and_are_never_postponed() {
        for (wall_ms, next) in [
            (9_000, 1_300),
            (9_002, 1_298),
            (9_250, 1_050),
            (9_298, 1_300),
            (-100, 1_100),
        ] {
            let (mut holder, _) = held_at_zero();
            holder.poll(Moment(1_000)).unwrap();
            holder.align(Moment(1_000), WallTime(wall_ms * 1_000_000));
            assert_eq!(holder.next_deadline(), Some(Moment(next)), "{wall_ms}");
        }
    }

    #[test]
    fn an_answer_that_comes_late_or_out_of_order_never_shortens() {
        let (mut holder, lease_end) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        let second = holder.poll(Moment(1_300)).unwrap();
        holder.handle_renewed(Moment(1_400), second, true);
        holder.handle_renewed(Moment(1_500), first, true);
        assert_eq!(lease_end.until(), Moment(4_300));
        holder.handle_renewed(Moment(1_500), second, true);
        assert_eq!(
            lease_end.until(),
            Moment(4_300),
            "a repeated answer is none"
        );
    }

    #[test]
    fn a_refusal_is_retried_early_only_to_keep_a_lease() {
        let (mut holder, _) = held_at_zero();
        for (at, granted, next) in [
            (1_000, false, 1_300),
            (1_300, true, 1_600),
            (1_600, false, 1_675),
        ] {
            let id = holder.poll(Moment(at)).unwrap();
            holder.handle_renewed(Moment(at), id, granted);
            assert_eq!(holder.next_deadline(), Some(Moment(next)));
        }
    }

    #[test]
    fn a_lease_that_ran_out_is_not_revived() {
        let (mut holder, lease_end) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        holder.handle_renewed(Moment(1_010), first, true);
        let second = holder.poll(Moment(3_900)).unwrap();
        assert!(!lease_end.is_open(Moment(4_000)));
        holder.handle_renewed(Moment(4_000), second, true);
        assert!(!lease_end.is_open(Moment(4_000)) && holder.is_fenced(Moment(4_000)));
    }

    #[test]
    fn a_lease_that_lapsed_is_asked_for_again_and_old_answers_do_not_count() {
        let (mut holder, lease_end) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        holder.handle_renewed(Moment(1_010), first, true);
        let old = holder.poll(Moment(1_300)).unwrap();
        holder.ask_again(Moment(60_000));
        holder.handle_renewed(Moment(60_000), old, true);
        assert!(!lease_end.is_open(Moment(60_000)) && !holder.is_fenced(Moment(60_000)));
        assert!(!holder.is_held(Moment(60_000)) && holder.is_fenced(Moment(63_000)));
        let again = holder.poll(Moment(60_000)).unwrap();
        holder.handle_renewed(Moment(60_010), again, true);
        assert_eq!(lease_end.until(), Moment(63_000));
        assert!(holder.is_held(Moment(62_999)));
    }

    #[test]
    fn unready_from_half_the_fence_since_the_last_granted_sending() {
        let (mut holder, _) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        assert!(!holder.is_ready(Moment(1_001)));
        holder.handle_renewed(Moment(1_200), first, true);
        assert!(holder.is_ready(Moment(2_499)) && !holder.is_ready(Moment(2_500)));
    }

    #[test]
    fn giving_up_closes_the_window_at_once_and_for_good() {
        let (mut holder, lease_end) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        let second = holder.poll(Moment(1_300)).unwrap();
        holder.handle_renewed(Moment(1_400), first, true);
        holder.give_up();
        holder.handle_renewed(Moment(1_401), second, true);
        assert!(!lease_end.is_open(Moment(0)) && holder.is_fenced(Moment(1_401)));
        assert_eq!(holder.poll(Moment(9_000)), None);
        holder.start(Moment(9_000));
        assert!(holder.poll(Moment(9_000)).is_some() && !holder.is_fenced(Moment(9_000)));
    }

    #[test]
    fn refusals_extend_nothing() {
        let (mut holder, lease_end) = held_at_zero();
        let first = holder.poll(Moment(1_000)).unwrap();
        holder.handle_renewed(Moment(1_010), first, false);
        assert_eq!(lease_end.until(), Moment(0));
    }
}
