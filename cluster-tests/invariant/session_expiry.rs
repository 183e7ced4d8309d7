//! A session ends, and a delayed will is published, on time: not early, not after a resume, and without faults not late.
//!
//! Follows the claims and releases in the log, with the intervals that the clients chose. That a will is published
//! once, and in the end at all, is [`super::will_once`].

use mainstay_core::{
    ids::{Epoch, Incarnation},
    limits::CLOCK_STEP,
    state::{
        catalog::Edit,
        replica::{Claim, Command, Effect, Entry, FeatureLevel, Outcome, SessionRequest},
    },
};

use crate::{
    client::{ClientNo, LONG},
    conn::{ConnNo, PubNo, pub_of},
    invariant::{Promise, clock_error::STEADY_TOLERANCE},
    simulation::Simulation,
};

/// Without faults, for committing a step of the clock and then the command that is due.
const COMMITS: u64 = 200;

/// A connection's ownership of its session, as the log has it. Times are those of [`Simulation::awake`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tenure {
    pub(crate) epoch: Option<Epoch>,
    /// Counts the persistent sessions of its client.
    pub(crate) session: u32,
    /// Whether that one was there before.
    pub(crate) is_present: bool,
    /// The Session Expiry Interval of the client's DISCONNECT, if it sent one…
    pub(crate) last_expiry: Option<u32>,
    /// …and whether the log has it.
    has_last_expiry: bool,
    /// The node ended the connection, or was declared down, no earlier than this.
    ended: Option<u64>,
    /// When its shard asked for that.
    pub(crate) release_sent: Option<u64>,
    /// When its shard closed the socket.
    pub(crate) closed: Option<u64>,
    /// When the log ended the ownership.
    pub(super) released: Option<u64>,
    /// A later connection has resumed the session, which cancels a delayed will.
    pub(crate) is_resumed: bool,
}

impl Simulation {
    /// A shard gives up the session of an epoch, having decided so at `at` or later.
    pub(crate) fn note_release(&mut self, epoch: Epoch, at: u64) {
        if let Some(conn) = self.claimant_of(epoch) {
            self.conns[conn].tenure.release_sent = Some(self.awake());
            // A release can wait for the connection's last messages, but is dated by the close.
            let closed = self.conns[conn].tenure.closed;
            self.end_tenure(conn, closed.map_or(at, |closed| closed.min(at)));
        }
    }

    pub(super) fn claimant_of(&self, epoch: Epoch) -> Option<ConnNo> {
        self.claimants
            .values()
            .copied()
            .find(|conn| self.conns[*conn].tenure.epoch == Some(epoch))
    }

    fn end_tenure(&mut self, conn: ConnNo, at: u64) {
        let ended = &mut self.conns[conn].tenure.ended;
        *ended = Some(ended.map_or(at, |before| before.min(at)));
    }

    /// An entry was committed. The effects of each command precede its answer.
    pub(crate) fn follow_sessions(&mut self, entry: Option<&Entry>, effects: &[Effect]) {
        let mut effect_count = 0;
        for effects in effects.split_inclusive(|effect| matches!(effect, Effect::Answer { .. })) {
            effect_count += effects.len() as u64;
            let mut is_undated = false;
            if let (
                Some(Entry::Batch {
                    incarnation,
                    first,
                    commands,
                    ..
                }),
                Some(Effect::Answer {
                    sequence,
                    outcome: Outcome::Done(position),
                    ..
                }),
            ) = (entry, effects.last())
            {
                let command = &commands[(sequence - first) as usize];
                if let Some(claim) = claim_of(command) {
                    is_undated = !matches!(claim.session, SessionRequest::Negotiated(_));
                    self.follow_claim(*incarnation, claim, Epoch(*position));
                }
                match command {
                    Command::Release { epoch, .. } => self.follow_release(*epoch, None),
                    Command::ReleaseAt { epoch, terms, .. } => {
                        let expiry = terms.and_then(|terms| terms.expiry_secs);
                        self.follow_release(*epoch, expiry);
                    }
                    Command::ReleaseFenced(release) => {
                        let expiry = release.terms.and_then(|terms| terms.expiry_secs);
                        self.follow_release(release.epoch, expiry);
                    }
                    Command::Sweep { .. } | Command::Expire { .. } => self.follow_leader(),
                    Command::Append { partition, block }
                        if !partition.spool.is_of_integration() =>
                    {
                        self.follow_append(partition.spool, block)
                    }
                    Command::Publish(message) if message.body.is_history() => {
                        let version = (position.index().0 << 16) | (effect_count - 1);
                        self.follow_history(&message.body.payload, version)
                    }
                    Command::Publish(message) if message.spooled_at.is_some() => {
                        self.follow_spooled(message)
                    }
                    Command::Change(change) => match &change.edit {
                        Edit::Access(edit) => self.follow_access_edit(position.index(), edit),
                        Edit::Integration(edit) => self.follow_integration_edit(edit),
                        _ => {}
                    },
                    Command::Forwarded(report) => {
                        self.follow_report(*incarnation, report.spool.partition(), report, 0)
                    }
                    Command::ForwardedFrom(partition, report, filtered)
                    | Command::ForwardedWithReplay(partition, report, filtered, _) => {
                        self.follow_report(*incarnation, *partition, report, *filtered)
                    }
                    _ => {}
                }
            }
            for effect in effects {
                match effect {
                    Effect::NodeDown { incarnation, .. } => {
                        for conn in self.claimants.values().copied().collect::<Vec<_>>() {
                            if self.conns[conn].incarnation == Some(*incarnation) {
                                self.end_tenure(conn, self.awake());
                            }
                        }
                    }
                    Effect::Deliver(delivery) => {
                        if let Some(will) =
                            pub_of(&delivery.body.payload).filter(|no| self.pubs[*no].is_will)
                        {
                            self.check_will_time(will, is_undated);
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    fn follow_claim(&mut self, incarnation: Incarnation, claim: &Claim, epoch: Epoch) {
        let mut conns = self.conns.iter();
        let Some(conn) = conns.rposition(|record| {
            (record.incarnation, record.id) == (Some(incarnation), Some(claim.conn))
        }) else {
            return self.violate(Promise::OneOwner, &format!("no connection made {claim:?}"));
        };
        let (c, is_clean) = (self.conns[conn].client, self.conns[conn].terms.is_clean);
        if is_clean {
            self.end_session(c);
        }
        let mut is_present = false;
        if let Some(kept) = &mut self.clients[c].kept {
            is_present = std::mem::replace(&mut kept.is_present, true);
            self.conns[conn].tenure.session = kept.session;
        }
        self.conns[conn].tenure.epoch = Some(epoch);
        self.conns[conn].tenure.is_present = is_present;
        if let Some(before) = self.claimants.insert(claim.key.clone(), conn) {
            self.check_claim_order(before, conn);
            self.end_tenure(before, self.conns[conn].opened);
            self.conns[before].tenure.is_resumed = is_present;
            if is_present && self.conns[before].is_mqtt5() != self.conns[conn].is_mqtt5() {
                self.counts.add("session resumed in the other version");
            }
        }
    }

    fn follow_release(&mut self, epoch: Epoch, last_expiry: Option<u32>) {
        self.note_released(epoch);
        self.note_relay_ends(epoch);
        let Some(conn) = self.claimant_of(epoch) else {
            if last_expiry == Some(0) {
                self.end_inherited_session(epoch);
            }
            return;
        };
        if self.conns[conn].epoch.is_none() {
            // Control itself gives up a claim that a later connection has overtaken.
            self.end_tenure(conn, self.awake());
        }
        self.conns[conn].tenure.released = Some(self.awake());
        self.conns[conn].tenure.has_last_expiry = last_expiry.is_some();
        if self.session_expiry(conn) == 0 {
            self.end_session(self.conns[conn].client);
        }
    }

    /// A former owner has sent DISCONNECT with a Session Expiry Interval of 0. A connected successor with MQTT 5 begins a new
    /// session.
    fn end_inherited_session(&mut self, epoch: Epoch) {
        let mut conns = self.conns.iter();
        let Some(former) = conns.rfind(|record| record.tenure.epoch == Some(epoch)) else {
            return;
        };
        let (c, session) = (former.client, former.tenure.session);
        let Some(&next) = self.claimants.get(&self.clients[c].key) else {
            return;
        };
        let is_inherited = self.truth().level() >= FeatureLevel::RELEASE_0_7;
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        let next = &mut self.conns[next];
        let is_waiting = next.is_mqtt5() && next.tenure.released.is_none();
        if is_inherited && is_waiting && kept.is_present && kept.session == session {
            kept.end_session();
            kept.is_present = true;
            (next.tenure.session, next.tenure.is_present) = (kept.session, false);
            self.counts.add("session ended by a former owner");
        }
    }

    /// The leader has swept owners or ended sessions.
    fn follow_leader(&mut self) {
        for conn in self.claimants.values().copied().collect::<Vec<_>>() {
            let (c, now) = (self.conns[conn].client, self.awake());
            let key = &self.clients[c].key;
            let is_gone =
                self.has_session(c) && self.truth().persistent_sessions().number(key).is_none();
            if self.truth().session(key).is_none() {
                self.conns[conn].tenure.released.get_or_insert(now);
            }
            if !is_gone {
                continue;
            }
            let (ended, seconds) = (self.conns[conn].tenure.ended, self.session_expiry(conn));
            if !ended.is_some_and(|ended| self.may_have_passed(ended, seconds)) {
                let text = format!(
                    "the session of conn {conn} ends at {now}, not {seconds} s after {ended:?}"
                );
                self.violate(Promise::SessionExpiry, &text);
            }
            self.counts.add("session expired");
            self.end_session(c);
        }
    }

    fn end_session(&mut self, c: ClientNo) {
        if let Some(kept) = &mut self.clients[c].kept {
            kept.end_session();
        }
    }

    pub(crate) fn has_session(&self, c: ClientNo) -> bool {
        self.clients[c]
            .kept
            .as_ref()
            .is_some_and(|kept| kept.is_present)
    }

    /// Seconds for which a persistent session outlasts the connection.
    fn session_expiry(&self, conn: ConnNo) -> u32 {
        let record = &self.conns[conn];
        let last = record
            .tenure
            .last_expiry
            .filter(|_| record.tenure.has_last_expiry);
        last.or(record.terms.options.session_expiry).unwrap_or(LONG)
    }

    /// The log publishes a will. `is_undated`: for a claim of MQTT 3.1.1, which has no time.
    fn check_will_time(&mut self, will: PubNo, is_undated: bool) {
        let conn = self.pubs[will].conn;
        let record = &self.conns[conn];
        let (tenure, delay, now) = (record.tenure, record.terms.will_delay, self.awake());
        let kept = self.clients[record.client].kept.as_ref();
        let is_delayed = delay > 0 && kept.is_some_and(|kept| kept.session == tenure.session);
        if delay > 0 && tenure.is_resumed {
            self.violate(
                Promise::SessionExpiry,
                &format!("the will p{will} is published after conn {conn} was resumed"),
            );
        } else if is_delayed
            && !tenure
                .ended
                .is_some_and(|ended| self.may_have_passed(ended, delay))
        {
            let text = format!(
                "the will p{will} is published at {now}, not {delay} s after {:?}",
                tenure.ended
            );
            self.violate(Promise::SessionExpiry, &text);
        } else if delay > 0 && kept.is_some() {
            self.counts.add(if is_delayed {
                "will published after its delay"
            } else {
                "delayed will published at the end of its session"
            });
        }
        // Its own expiry counts from the end of the connection, or from the clock's last step.
        self.pubs[will].sent_at = tenure.ended.unwrap_or(now).min(self.passed.stepped);
        self.pubs[will].undated = if is_undated {
            CLOCK_STEP.as_millis() as u64
        } else {
            0
        };
    }

    pub(crate) fn look_at_deadlines(&mut self) {
        if !self.p.is_steady() {
            return;
        }
        let overdue = self.claimants.values().find_map(|conn| {
            let record = &self.conns[*conn];
            let released = record.tenure.released?;
            let is_over = |seconds| {
                self.awake() > released + u64::from(seconds) * 1_000 + STEADY_TOLERANCE + COMMITS
            };
            if self.has_session(record.client) && is_over(self.session_expiry(*conn)) {
                return Some(format!(
                    "the session of conn {conn}, released at {released}, is overdue"
                ));
            }
            let waits = record.will.is_some_and(|will| self.pubs[will].fired == 0)
                && self.is_will_owed(*conn);
            (waits && is_over(record.terms.will_delay))
                .then(|| format!("the will of conn {conn}, released at {released}, is overdue"))
        });
        if let Some(text) = overdue {
            self.violate(Promise::SessionExpiry, &text);
        }
    }
}

fn claim_of(command: &Command) -> Option<&Claim> {
    match command {
        Command::Claim(claim) | Command::ClaimAt { claim, .. } => Some(claim),
        Command::ClaimDated(dated) => Some(&dated.claim),
        _ => None,
    }
}
