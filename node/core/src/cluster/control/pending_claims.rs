//! CONNECTs that wait until the log has taken their claim to a session.
//!
//! Part of a running incarnation. A refused CONNECT must change nothing, so a claim fails only while it is outside the log: once
//! proposed, it waits for its outcome or the end of the incarnation. The claims of a session are proposed one by one, in the order of
//! their arrival. One that finds its session in a handover is proposed again when that has ended, and fails after `fence_after`.
//!
//! In a reconnect storm, claims beyond the allowance of [`super::pace`] wait here for `fence_after`, or twice that while the
//! lane advances. They then fail without a log entry. So does one whose client has given up meanwhile.
//!
//! A claim never takes the session from a CONNECT that arrived later ([`super::recent_claims`]). It fails, or is proposed as late
//! if messages may follow its CONNECT.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    time::Duration,
};

use crate::{
    cluster::{
        control::{
            Context,
            claim_commands::{command_of, date_of, is_overtaken, waited},
            handovers::Handovers,
            peers::Peers,
            recent_claims::RecentClaims,
            recent_deliveries::RecentDeliveries,
            reply_target::ReplyTarget,
        },
        proposer::ProposerFull,
        shard_messages::{LoginClaim, ResumedSession, ShardEvent},
    },
    ids::{ConnId, Epoch, Index, LogPosition, SessionKey},
    protocol::reason::CloseReason,
    state::replica::{Claim, ClaimOrder, Command, Lane, Outcome, Refusal, Replica, SessionRequest},
    time::{ClockEstimate, Moment, WallTime},
};

/// No client gives up, connects again and leaves in less.
const STALL: Duration = Duration::from_millis(100);

/// The claims without an answer.
#[derive(Debug, Default)]
pub(super) struct PendingClaims {
    /// In order of arrival.
    unproposed: VecDeque<UnproposedClaim>,
    /// The applied commands of the work lane, and when it counts as stalled unless it applies more.
    progress: (u64, Moment),
    /// By the number of their [`ReplyTarget::Claim`].
    waiting: BTreeMap<u64, WaitingClaim>,
    /// How many of `waiting` are in the proposer; the others wait for a handover, or in a line.
    proposed: usize,
    /// A session has one claim in the log or waiting for a handover. By its fingerprint, the others in the order of their arrival.
    lines: BTreeMap<u64, BTreeSet<(WallTime, u64)>>,
    deadlines: VecDeque<(Moment, u64)>,
    next: u64,
    /// When the last answered claim was proposed. This node has applied all that was committed by then.
    caught_up_to: WallTime,
    handovers: Handovers,
    pub(super) recent: RecentClaims,
    pub(super) deliveries: RecentDeliveries,
    /// Releases are waiting. They go first, since a claim that overtakes the release of its session costs a handover.
    pub(super) yields: bool,
}

#[derive(Debug)]
struct UnproposedClaim {
    login: LoginClaim,
    /// The arrival of its CONNECT.
    since: Moment,
    /// What this node had applied by then.
    applied: Index,
    /// It fails at the first of these if the lane has stalled, and at the second in any case.
    deadlines: (Moment, Moment),
    has_client_closed: bool,
}

impl UnproposedClaim {
    /// A short wait is no overload.
    fn is_abandoned(&self, context: &Context<'_>, recent: &RecentClaims) -> bool {
        // Without dates in the log, only a connection that still exists shows another node's claim.
        let has_connected_since = || {
            let owner = context.state.session(&self.login.claim.key);
            let own = context.incarnation();
            owner.is_some_and(|owner| {
                owner.epoch.0.index() > self.applied && Some(owner.incarnation) != own
            }) || is_overtaken(
                context,
                recent,
                (&self.login, self.login.claim.key.fingerprint()),
            )
        };
        context.now.since(self.since) >= context.config.timing.retry_after
            && (self.has_client_closed
                || date_of(context, &self.login).is_none() && has_connected_since())
    }
}

#[derive(Debug)]
struct WaitingClaim {
    login: LoginClaim,
    /// The fingerprint of its session's key.
    client: u64,
    proposed_at: WallTime,
    stage: ClaimStage,
    has_client_closed: bool,
}

impl WaitingClaim {
    fn arrived(&self) -> WallTime {
        self.login.arrival.map_or(WallTime(0), |arrival| arrival.at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimStage {
    New,
    /// It was in the log, and waits to be proposed again.
    Returned,
    Proposed,
    ProposedAsLate,
    /// Until this time at most.
    AwaitingHandover(Moment),
}

impl PendingClaims {
    pub(super) fn add(&mut self, context: &mut Context<'_>, login: LoginClaim) {
        let claim = &login.claim;
        // On a full disk, clients may still come back to sessions that exist, to consume their messages.
        let is_new = claim.session.is_persistent()
            && context
                .state
                .persistent_sessions()
                .number(&claim.key)
                .is_none();
        if is_new && context.disks_full {
            return refuse(context, &login, CloseReason::DiskFull);
        }
        let fence_after = context.config.timing.fence_after;
        let deadline = context.now + fence_after;
        let applied = login.arrival.map(|arrival| arrival.applied);
        self.unproposed.push_back(UnproposedClaim {
            since: context.now - waited(context, &login),
            applied: applied.unwrap_or(context.state.applied()),
            login,
            deadlines: (deadline, deadline + fence_after),
            has_client_closed: false,
        });
        self.propose_next(context);
    }

    pub(super) fn refuse_unproposed(&mut self, context: &mut Context<'_>, why: CloseReason) {
        for claim in self.unproposed.drain(..) {
            refuse(context, &claim.login, why);
        }
        let lines: Vec<_> = self.lines.values_mut().map(std::mem::take).collect();
        for line in lines {
            self.refuse_line(context, line, why);
        }
    }

    fn refuse_line(
        &mut self,
        context: &mut Context<'_>,
        line: BTreeSet<(WallTime, u64)>,
        why: CloseReason,
    ) {
        for waiting in line
            .into_iter()
            .filter_map(|(_, id)| self.waiting.remove(&id))
        {
            refuse(context, &waiting.login, why);
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.unproposed.is_empty()
    }

    /// The login queue bounds the search.
    pub(super) fn handle_closed(&mut self, conn: ConnId) {
        let mut claims = self.unproposed.iter_mut();
        if let Some(found) = claims.find(|one| one.login.claim.conn == conn) {
            found.has_client_closed = true;
        } else if self.waiting.len() > self.lines.len()
            && let Some(found) = self
                .waiting
                .values_mut()
                .find(|one| one.login.claim.conn == conn)
        {
            found.has_client_closed = true;
        }
    }

    /// The log has taken or refused a claim.
    ///
    /// # Errors
    /// [`ProposerFull`]: a later connection could not be protected from this one.
    pub(super) fn handle_outcome(
        &mut self,
        context: &mut Context<'_>,
        id: u64,
        outcome: Outcome,
    ) -> Result<(), ProposerFull> {
        let Some(mut waiting) = self.waiting.remove(&id) else {
            return Ok(());
        };
        self.proposed -= 1;
        self.caught_up_to = waiting.proposed_at;
        let (login, client) = (&waiting.login, waiting.client);
        // The state may be newer than the outcome.
        let former = context.state.former_owner(&login.claim.key);
        let former = former.map(|former| former.epoch);
        let position = match (outcome, former) {
            (Outcome::Done(position), _) => position,
            (Outcome::Unchanged, Some(former)) => {
                let handover = self.handovers.watch(context, &login.claim.key, former);
                handover.claims.push(id);
                let end = context.now + context.config.timing.fence_after;
                waiting.stage = ClaimStage::AwaitingHandover(end);
                self.deadlines.push_back((end, id));
                self.waiting.insert(id, waiting);
                return Ok(());
            }
            (Outcome::Unchanged, None) => {
                self.return_to_line(context, id, waiting);
                return Ok(());
            }
            (Outcome::Refused(refusal), _) => {
                let why = match refusal {
                    Refusal::CredentialGone => CloseReason::AuthRevoked,
                    Refusal::NoRoom => CloseReason::Quota,
                    _ => CloseReason::NoQuorum,
                };
                refuse(context, login, why);
                self.advance_line(context, client);
                return Ok(());
            }
        };
        // Apply cannot see a later connection that has come and gone while this claim was on its way.
        if waiting.stage == ClaimStage::Proposed
            && former.is_none_or(|former| former.0 >= position)
            && date_of(context, login).is_some()
            && is_overtaken(context, &self.recent, (login, waiting.client))
        {
            let key = login.claim.key.clone();
            let cause = context
                .event_time(&key)
                .map(|at| (at, CloseReason::Takeover));
            let release = Command::release(key, Epoch(position), false, 0, None, cause);
            context.propose_required(Lane::Work, release, ReplyTarget::Nobody)?;
            self.return_to_line(context, id, waiting);
            return Ok(());
        }
        let result = self.accept(context, &waiting, position, former);
        self.advance_line(context, client);
        result
    }

    fn accept(
        &mut self,
        context: &mut Context<'_>,
        waiting: &WaitingClaim,
        position: LogPosition,
        former: Option<Epoch>,
    ) -> Result<(), ProposerFull> {
        let login = &waiting.login;
        let (key, conn, epoch) = (&login.claim.key, login.claim.conn, Epoch(position));
        if let Some(arrival) = login.arrival {
            self.recent.add(waiting.client, epoch, arrival.at);
            if waiting.stage == ClaimStage::ProposedAsLate {
                return self.accept_late(context, &login.claim, epoch, arrival.at);
            }
        }
        if let Some(former) = former.filter(|former| former.0 < position) {
            self.handovers.watch(context, key, former).successor = Some((conn, epoch));
            context.send_to_shard(conn.shard, ShardEvent::HandoverBegun { conn });
        }
        self.send_predecessor(context, key, conn);
        let event = ShardEvent::Claimed {
            conn,
            epoch,
            session: resumed(context.state, key, position),
        };
        context.send_to_shard(conn.shard, event);
        Ok(())
    }

    /// Apply protects what the client retains from here on. What it has retained before is proposed ahead of this connection's
    /// messages.
    fn accept_late(
        &mut self,
        context: &mut Context<'_>,
        claim: &Claim,
        epoch: Epoch,
        arrived: WallTime,
    ) -> Result<(), ProposerFull> {
        let (key, conn) = (&claim.key, claim.conn);
        let topics = self.recent.later_retained(context, key, arrived);
        if !topics.is_empty() {
            let command = Command::KeepRetained { epoch, topics };
            context.propose_required(Lane::Work, command, ReplyTarget::Nobody)?;
        }
        let may_resume = match &claim.session {
            SessionRequest::Clean => false,
            SessionRequest::Persistent(_) => true,
            SessionRequest::Negotiated(terms) => !terms.clean_start,
        };
        // A client that reads Session Present 0 discards its half of the session [MQTT-3.2.2-2].
        let mut session = resumed(context.state, key, epoch.0).filter(|_| may_resume);
        if let Some(session) = &mut session {
            session.session_present = true;
        }
        if session.is_some() || claim.session.is_persistent() {
            context.send_to_shard(conn.shard, ShardEvent::SessionWithheld { conn });
        }
        let event = ShardEvent::Claimed {
            conn,
            epoch,
            session,
        };
        context.send_to_shard(conn.shard, event);
        self.begin_handover(context, key, conn, epoch);
        Ok(())
    }

    /// A connection of this node has become the former owner of its session.
    pub(super) fn begin_handover(
        &mut self,
        context: &mut Context<'_>,
        key: &SessionKey,
        conn: ConnId,
        epoch: Epoch,
    ) {
        self.handovers.watch(context, key, epoch);
        context.send_to_shard(conn.shard, ShardEvent::TakenOver { conn, epoch });
    }

    /// A former owner on this node is still being read.
    ///
    /// # Errors
    /// [`ProposerFull`]: the other nodes could not be told.
    pub(super) fn extend_handover(
        &mut self,
        context: &mut Context<'_>,
        former: Epoch,
    ) -> Result<(), ProposerFull> {
        self.handovers.extend(context, former)
    }

    /// Whether this node waits for the handover of this former owner.
    pub(super) fn is_watching(&self, former: Epoch) -> bool {
        self.handovers.contains(former)
    }

    /// Holds the release of a former owner's successor until the handover has ended.
    pub(super) fn release_after_handover(
        &mut self,
        context: &Context<'_>,
        (key, former): (&SessionKey, Epoch),
        release: (Command, ReplyTarget),
    ) {
        self.handovers.watch(context, key, former).release = Some(release);
    }

    /// # Errors
    /// [`ProposerFull`]: a successor that has ended could not be released.
    pub(super) fn end_handover(
        &mut self,
        context: &mut Context<'_>,
        former: Epoch,
    ) -> Result<(), ProposerFull> {
        let Some(handover) = self.handovers.remove(former) else {
            return Ok(());
        };
        if let Some((release, target)) = handover.release {
            context.propose_required(Lane::Work, release, target)?;
        }
        if let Some((conn, epoch)) = handover.successor {
            self.send_predecessor(context, &handover.key, conn);
            let session = resumed(context.state, &handover.key, epoch.0);
            context.send_to_shard(conn.shard, ShardEvent::HandoverEnded { conn, session });
        }
        for id in handover.claims {
            if let Some(waiting) = self.waiting.remove(&id) {
                self.return_to_line(context, id, waiting);
            }
        }
        Ok(())
    }

    fn send_predecessor(&self, context: &mut Context<'_>, key: &SessionKey, conn: ConnId) {
        if let Some(index) = self.deliveries.pending(key) {
            context.send_to_shard(conn.shard, ShardEvent::PredecessorLogged { conn, index });
        }
    }

    /// The node stood still: no claim fails, and no handover is ended, before `until`.
    pub(super) fn restart_timeouts(&mut self, until: Moment) {
        self.handovers.restart_timeouts(until);
        for (at, _) in &mut self.deadlines {
            *at = until.max(*at);
        }
        for claim in &mut self.unproposed {
            claim.deadlines.0 = until.max(claim.deadlines.0);
        }
    }

    /// Tells the shards of claims that have waited too long, ends late handovers, and proposes the claims that are next.
    pub(super) fn fail_late(
        &mut self,
        context: &mut Context<'_>,
        peers: &Peers,
        clock: Option<ClockEstimate>,
    ) {
        self.handovers.end_late(context, peers, clock);
        self.recent.advance(context);
        if self.progress.0 != context.proposer.answered() {
            let stalled_at = context.now + context.config.timing.fence_after;
            self.progress = (context.proposer.answered(), stalled_at);
        }
        while self
            .unproposed_deadline()
            .is_some_and(|at| at <= context.now)
            && let Some(late) = self.unproposed.pop_front()
        {
            refuse(context, &late.login, CloseReason::NoQuorum);
        }
        self.propose_next(context);
        while let Some((_, id)) = self.deadlines.pop_front_if(|(at, _)| *at <= context.now) {
            let is_late = |one: &WaitingClaim| matches!(one.stage, ClaimStage::AwaitingHandover(end) if end <= context.now);
            if self.waiting.get(&id).is_some_and(is_late)
                && let Some(late) = self.waiting.remove(&id)
            {
                refuse(context, &late.login, CloseReason::NoQuorum);
                // The same handover would hold up those behind it.
                let line = self.lines.remove(&late.client);
                self.refuse_line(context, line.unwrap_or_default(), CloseReason::NoQuorum);
            }
        }
        let waiting = &self.waiting;
        while self
            .deadlines
            .pop_front_if(|(_, id)| !waiting.contains_key(id))
            .is_some()
        {}
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let claim = self.deadlines.front().map(|(at, _)| *at);
        claim
            .into_iter()
            .chain(self.unproposed_deadline())
            .chain(self.handovers.next_deadline())
            .min()
    }

    fn unproposed_deadline(&self) -> Option<Moment> {
        let (first, last) = self.unproposed.front()?.deadlines;
        Some(self.progress.1.min(last).max(first))
    }

    fn propose_next(&mut self, context: &mut Context<'_>) {
        let yields = self.yields || context.proposer.has_backlog();
        let mut allowance = context.pace.allowance(yields, context.proposer.len());
        if context.pace.is_contended(context.now)
            && let Some(own) = context.incarnation()
        {
            allowance = balanced(allowance, context.state.surplus_percent(own));
        }
        while self.proposed < allowance
            && let Some(next) = self.unproposed.pop_front()
        {
            if next.is_abandoned(context, &self.recent) {
                refuse(context, &next.login, CloseReason::NoQuorum);
                continue;
            }
            let id = self.next;
            self.next += 1;
            let client = next.login.claim.key.fingerprint();
            let waiting = WaitingClaim {
                login: next.login,
                client,
                proposed_at: WallTime::default(),
                stage: ClaimStage::New,
                has_client_closed: false,
            };
            if let btree_map::Entry::Occupied(mut line) = self.lines.entry(client) {
                line.get_mut().insert((waiting.arrived(), id));
                self.waiting.insert(id, waiting);
            } else if self.propose(context, id, waiting) {
                self.lines.insert(client, BTreeSet::new());
            }
            if self.unproposed.is_empty() {
                self.unproposed.shrink_to(64);
            }
        }
    }

    /// The claim is proposed again, after those of its session that arrived before it.
    fn return_to_line(&mut self, context: &mut Context<'_>, id: u64, mut waiting: WaitingClaim) {
        let client = waiting.client;
        self.lines
            .entry(client)
            .or_default()
            .insert((waiting.arrived(), id));
        waiting.stage = ClaimStage::Returned;
        self.waiting.insert(id, waiting);
        self.advance_line(context, client);
    }

    /// Proposes the next claim of a session. One whose client has given up is left out if another follows.
    fn advance_line(&mut self, context: &mut Context<'_>, client: u64) {
        while let Some(line) = self.lines.get_mut(&client)
            && let Some((_, id)) = line.pop_first()
        {
            let Some(waiting) = self.waiting.remove(&id) else {
                continue;
            };
            if waiting.has_client_closed && !line.is_empty() {
                refuse(context, &waiting.login, CloseReason::NoQuorum);
            } else if self.propose(context, id, waiting) {
                return;
            }
        }
        self.lines.remove(&client);
    }

    /// Whether a CONNECT has waited, and no claim has been to the log and back since it arrived.
    fn may_be_behind(&self, context: &Context<'_>, login: &LoginClaim) -> bool {
        waited(context, login) >= STALL
            && login
                .arrival
                .is_some_and(|arrival| arrival.at > self.caught_up_to)
    }

    /// Returns `false` if the claim is refused instead.
    fn propose(&mut self, context: &mut Context<'_>, id: u64, mut waiting: WaitingClaim) -> bool {
        let login = &waiting.login;
        let is_late = is_overtaken(context, &self.recent, (login, waiting.client));
        let has_publish = login.arrival.and_then(|arrival| arrival.has_publish);
        if is_late && has_publish == Some(false) {
            refuse(context, login, CloseReason::Overload);
            return false;
        }
        let date = date_of(context, login);
        let order = if is_late {
            ClaimOrder::Late
        } else if waiting.stage == ClaimStage::New
            && (has_publish == Some(true) || self.may_be_behind(context, login))
        {
            // After a stall, a later connection may have come and gone unseen, which apply cannot tell.
            ClaimOrder::Unknown
        } else {
            ClaimOrder::Newest(self.recent.known_below())
        };
        let command = command_of(context, login, date.map(|date| (date, order)));
        if context.propose(command, ReplyTarget::Claim(id)).is_err() {
            refuse(context, login, CloseReason::NoQuorum);
            return false;
        }
        let others_follow = login.arrival.is_some_and(|arrival| arrival.others_follow);
        context.proposer.expect_claims(others_follow);
        self.proposed += 1;
        waiting.proposed_at = context.wall_clock.read(context.now);
        waiting.stage = match is_late && date.is_some() {
            true => ClaimStage::ProposedAsLate,
            false => ClaimStage::Proposed,
        };
        self.waiting.insert(id, waiting);
        true
    }
}

fn refuse(context: &mut Context<'_>, login: &LoginClaim, why: CloseReason) {
    let conn = login.claim.conn;
    context.send_to_shard(conn.shard, ShardEvent::ClaimFailed { conn, why });
}

/// Lowers the allowance of a node with more than its share of the clients. The leader's lane is the fastest, and a node with few
/// releases starts early, so either could run out of files while others have room.
fn balanced(allowance: usize, surplus_percent: usize) -> usize {
    const PERCENT_PER_HALVING: usize = 5;
    const MAX_HALVINGS: usize = 3;
    const MIN_CLAIMS: usize = 8;
    let halvings = (surplus_percent / PERCENT_PER_HALVING).min(MAX_HALVINGS);
    (allowance >> halvings).max(MIN_CLAIMS.min(allowance / 2))
}

/// What the connection that claimed a persistent session needs to know of it; `None` if there is no such session.
fn resumed(state: &Replica, key: &SessionKey, claimed: LogPosition) -> Option<Box<ResumedSession>> {
    let number = state.persistent_sessions().number(key)?;
    let session = state.persistent_sessions().get(number)?;
    Some(Box::new(ResumedSession {
        // A session has the number of the claim that began it. The state may already have that of a later claim.
        session_present: number.0 < claimed,
        subscriptions: session.subscriptions.to_vec(),
        groups: state.groups().subscriptions(key),
        backlog: state.persistent_sessions().backlog(number)?,
        expiry_secs: state.persistent_sessions().expiry_secs(number),
    }))
}

#[cfg(test)]
mod tests {
    use super::balanced;

    #[test]
    fn a_larger_surplus_admits_fewer_clients_but_always_some() {
        let allowed = |allowance| [4, 5, 10, 15, 800].map(|surplus| balanced(allowance, surplus));
        assert_eq!(allowed(512), [512, 256, 128, 64, 64]);
        assert_eq!(allowed(16), [16, 8, 8, 8, 8]);
        assert_eq!(allowed(2), [2, 1, 1, 1, 1]);
    }
}
