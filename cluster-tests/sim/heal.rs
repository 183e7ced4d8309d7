//! The end of every run: all faults are removed, and within bounded time everything must settle.

use std::collections::BTreeSet;

use mainstay_core::{
    ids::SpaceId,
    limits::MEMBER_ACK_TIMEOUT,
    protocol::{codec::QoS, reason::DropReason, topic::TopicFilter},
    time::Moment,
};

use crate::{
    client::{AckHabit, ClientNo},
    invariant::Promise,
    link::LinkEnd,
    membership::Standing,
    node::{Node, NodeNo, Part},
    params::SHARDS,
    simulation::Simulation,
    tenants::User,
    trace::note,
};

/// In milliseconds.
const WORKER_PATIENCE: u64 = 30_000;
/// Until every node serves: an election, a node's end, its new beginning, twice over.
const SERVING: u64 = 40_000;
/// Until every client has connected, subscribed and published: a claim's and a barrier's patience.
const CLIENTS: u64 = 30_000;
/// Until nothing is on its way any more.
const QUIET: u64 = 15_000;
/// A forwarder's longest backoff, during which a full backlog may hold publishers.
const BACKOFF: u64 = 30_000;
/// The leader's pause after a fault has cancelled a switch of layouts.
const SWITCH_PAUSE: u64 = 30_000;

/// How far the healing has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Healing {
    stage: Stage,
    since: u64,
    /// The fewest queued messages so far in [`Stage::Quiet`].
    queued: Option<u64>,
    /// Whether a spool was not in its layout when [`Stage::Quiet`] should have ended.
    awaits_switch: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Serving,
    /// The last fault is that targets keep failing single messages.
    Isolation,
    Clients,
    Quiet,
}

impl Simulation {
    pub(crate) fn begin_healing(&mut self) {
        self.counts.add("heal phase");
        note!(self, "all faults are removed");
        self.is_healing = true;
        self.net.heal();
        self.heal_wall_clocks();
        self.healing = Healing {
            stage: Stage::Serving,
            since: self.now,
            queued: None,
            awaits_switch: false,
        };
        for n in 0..self.nodes.len() {
            let is_member = self.is_member(n);
            let node = &mut self.nodes[n];
            node.paused_until = 0;
            node.lags_until = 0;
            for actor in &mut node.actors {
                actor.stalled_until = 0;
            }
            match node.standing {
                Standing::Removed if !is_member => self.crash(n, None),
                _ => self.boot(n),
            }
            for part in Part::all() {
                if part != Part::Forwarders || self.p.integrations.is_some() {
                    self.wake_soon(n, part);
                }
            }
        }
        let mut names = BTreeSet::new();
        for c in 0..self.clients.len() {
            self.clients[c].is_slow = false;
            self.set_lazy(c, false);
            if self.clients[c].worker.is_some() {
                // It no longer feeds its own group, which could stall it again and again.
                self.clients[c].topics.truncate(1);
            }
            if !names.insert(self.clients[c].key.clone()) {
                self.clients[c].is_away = true;
                if let Some(conn) = self.clients[c].conn {
                    self.client_closes(c, conn, true);
                }
            }
        }
    }

    fn go_on(&mut self, stage: Stage) {
        note!(self, "healing: {stage:?}");
        self.healing = Healing {
            stage,
            since: self.now,
            queued: None,
            awaits_switch: false,
        };
    }

    pub(crate) fn look_at_healing(&mut self) {
        let spent = self.now - self.healing.since;
        // A stalled member keeps its messages, and may keep publishers held, until it is closed. The next
        // member may be one that a full spool holds, and which therefore stalls too. Where queues hold publishers as well,
        // any member can stall: it waits for the queue of a client that the spool holds.
        let stall = match self.p.groups {
            Some(groups) if groups.stalls || groups.holds && self.p.holds => {
                2 * MEMBER_ACK_TIMEOUT.as_millis() as u64
            }

            _ => 0,
        };
        let stall = stall + self.p.integrations.map_or(0, |_| BACKOFF);
        match self.healing.stage {
            Stage::Serving => {
                let now = Moment(self.now);
                let is_idle = |n: &NodeNo| {
                    let node = &self.nodes[*n];
                    !node.is_alive || !node.control.is_serving(now)
                };
                let idle = self.expected().find(is_idle);
                match idle {
                    None if !self.are_members_settled() => {
                        if spent > SERVING {
                            let members = &self.raft.membership;
                            let expected: Vec<NodeNo> = self.expected().collect();
                            let text = format!("the members stay {members:?}, not {expected:?}");
                            self.violate("heal", &text);
                        }
                    }
                    None if !self.has_all_credentials() || !self.are_edits_undone() => {
                        if spent > SERVING {
                            self.violate("heal", "an edit is not undone");
                        }
                    }
                    None => self.go_on(Stage::Isolation),
                    Some(n) if spent > SERVING => {
                        self.violate("heal", &format!("n{n} does not serve"));
                    }
                    Some(_) => {}
                }
            }
            Stage::Isolation => match self.find_delayed_message() {
                None => {
                    for history in &mut self.integrations {
                        history.target.repair();
                    }
                    for client in &mut self.clients {
                        (client.has_suback, client.has_puback) = (false, false);
                    }
                    self.go_on(Stage::Clients);
                }
                Some(what) if spent > QUIET + stall => self.violate(Promise::Progress, &what),
                Some(_) => {}
            },
            Stage::Clients => {
                let open = self
                    .clients
                    .iter()
                    .position(|c| !(c.is_away || c.has_suback && c.has_puback));
                match open {
                    None => {
                        self.clients
                            .iter_mut()
                            .for_each(|client| client.is_quiet = true);
                        self.abandon_brief_sessions();
                        self.go_on(Stage::Quiet);
                    }
                    Some(c) if spent > CLIENTS + stall => {
                        let client = &self.clients[c];
                        let text = format!(
                            "client {c} gets no service: conn {:?}, SUBACK {}, PUBACK {}",
                            client.conn, client.has_suback, client.has_puback
                        );
                        self.violate(Promise::Progress, &text);
                    }
                    Some(_) => {}
                }
            }
            Stage::Quiet => match self.find_unsettled() {
                None => {
                    self.final_checks();
                    self.is_done = true;
                }
                Some(what) if spent > QUIET + stall && !self.may_await_switch(spent - stall) => {
                    // A ping in transit must not hide the lasting cause.
                    let lasting = self.find_backlog().or_else(|| self.find_unsettled_spool());
                    let what = lasting.unwrap_or(what);
                    self.violate(Promise::Progress, &what);
                }
                Some(what) => {
                    note!(self, "not settled: {what}");
                    self.extend_while_queues_drain();
                }
            },
        }
    }

    fn may_await_switch(&mut self, spent: u64) -> bool {
        let truth = self.truth();
        let time = truth.time().unwrap_or_default();
        let is_due = truth.repartitioning(time).next().is_some();
        self.healing.awaits_switch |= is_due;
        self.healing.awaits_switch && spent <= QUIET + SWITCH_PAUSE
    }

    /// A long queue behind a small send window takes its time. Only a new minimum counts, so every run ends.
    fn extend_while_queues_drain(&mut self) {
        let queued = self.truth().persistent_sessions().counts().present();
        if self.healing.queued.is_none_or(|fewest| queued < fewest) {
            (self.healing.since, self.healing.queued) = (self.now, Some(queued));
        }
    }

    /// Clients whose sessions expire soon leave for good, so that their wills and sessions must end.
    fn abandon_brief_sessions(&mut self) {
        for conn in self.open_conns().collect::<Vec<_>>() {
            let (record, c) = (&self.conns[conn], self.conns[conn].client);
            if self.clients[c].is_brief && record.is_mqtt5() && record.is_accepted {
                self.clients[c].is_away = true;
                self.client_closes(c, conn, false);
            }
        }
    }

    fn find_unsettled_spool(&self) -> Option<String> {
        self.find_unsettled_integration()
            .or_else(|| self.find_unsettled_group())
            .or_else(|| self.find_backlog())
            .or_else(|| self.find_unsettled_data_group())
            .or_else(|| self.find_running_replay())
            .or_else(|| self.find_unsettled_reader())
    }

    /// Whether the members are those that are to be, and no vote moves any more.
    fn are_members_settled(&self) -> bool {
        let is_leaving = |node: &Node| node.standing == Standing::Leaving;
        !self.nodes.iter().any(is_leaving)
            && self.raft.membership == self.with_voters(self.expected().collect())
    }

    /// A client's turn while all heals.
    pub(crate) fn client_heals(&mut self, c: ClientNo) {
        if self.clients[c].is_away {
            return;
        }
        let Some(conn) = self.clients[c].conn else {
            if self.healing.stage != Stage::Serving {
                let all: Vec<NodeNo> = self.expected().collect();
                let n = all[(c + self.rng.place(2)) % all.len()];
                self.client_connects(c, n);
            }
            return;
        };
        self.client_reads(conn);
        if self.clients[c].conn != Some(conn) {
            return;
        }
        self.client_acks(c, conn);
        self.client_pings(c);
        if !self.conns[conn].is_accepted {
            return;
        }
        if self.healing.stage == Stage::Quiet && self.conns[conn].ack_habit != AckHabit::Each {
            self.end_ack_habit(c, conn);
        }
        if self.clients[c].user.is_some() {
            return self.user_heals(c, conn, self.healing.stage == Stage::Clients);
        }
        if self.clients[c].reader.is_some() {
            (self.clients[c].has_suback, self.clients[c].has_puback) = (true, true);
            return self.keep_reading(c, conn);
        }
        // A worker that publishes before it joins can wait for its own full group, if that has no member. It is restarted.
        if self.p.groups.is_some_and(|groups| groups.holds)
            && !self.has_joined_all(c)
            && self.now - self.clients[c].opened > WORKER_PATIENCE
        {
            self.counts.add("blocked worker restarted");
            return self.client_closes(c, conn, false);
        }
        self.join_missing_groups(c, conn);
        if self.healing.stage != Stage::Clients {
            return;
        }
        if !self.clients[c].has_suback && self.rng.chance(1, 4) {
            let text = self.clients[c].filters[0].clone();
            self.subscribe_to(c, conn, &text, QoS::AtLeastOnce);
        }
        if !self.clients[c].has_puback && self.rng.chance(1, 4) {
            self.client_publishes(c, conn);
        }
    }

    /// Something that is still on its way.
    fn find_unsettled(&mut self) -> Option<String> {
        let last = self.raft.log.len() as u64;
        if !self.is_log_quiet() {
            return Some("proposals are on their way".to_owned());
        }
        if !self.are_edits_undone() {
            return Some("an edit is not undone".to_owned());
        }
        if self.truth().ended().next().is_some() {
            return Some("an ended incarnation is not swept".to_owned());
        }
        let all: Vec<NodeNo> = self.expected().collect();
        if self.truth().nodes().count() > all.len() {
            return Some("a former node keeps its slot".to_owned());
        }
        for n in all.iter().copied() {
            let node = &self.nodes[n];
            if node.replica.applied().0 != last {
                return Some(format!("n{n} has not applied all"));
            }
            let waiting = (node.control.unanswered(), node.control.waiting_subscribes());
            if waiting != (0, 0) {
                return Some(format!(
                    "n{n} has unanswered commands and subscribes {waiting:?}"
                ));
            }
            if let Some(shard) = node.shards.iter().position(|shard| !shard.is_idle()) {
                return Some(format!("shard {shard} of n{n} has work"));
            }
            let unhandled = node.shards.iter().find_map(|shard| {
                let mut sockets = shard.sockets.iter();
                sockets.find(|(slot, socket)| {
                    !socket.rest.is_empty() || shard.core.has_read_ahead(**slot)
                })
            });
            if let Some((_, socket)) = unhandled {
                return Some(format!(
                    "conn {} has packets that are not handled",
                    socket.conn
                ));
            }
            if node.links.len() != (all.len() - 1) * usize::from(SHARDS) {
                return Some(format!("n{n} has {} links", node.links.len()));
            }
            if !node.links.values().all(LinkEnd::is_idle) {
                return Some(format!("a link of n{n} has something to send"));
            }
        }
        for (c, client) in self.clients.iter().enumerate() {
            let Some(conn) = client.conn else {
                if client.is_away {
                    continue;
                }
                return Some(format!("client {c} is not connected"));
            };
            let record = &self.conns[conn];
            let awaited = if !record.is_accepted {
                "its CONNACK".to_owned()
            } else if !record.unacked.is_empty() {
                format!("the acknowledgement of {:?}", record.unacked)
            } else if !record.unreleased.is_empty() {
                format!("the PUBREL of {:?}", record.unreleased)
            } else if !client.user.is_none_or(User::is_subscribed) {
                "its subscription".to_owned()
            } else if !record.withheld.is_empty() {
                format!("the messages behind {:?}", record.withheld)
            } else if !record.is_quiet() {
                "packets in transit".to_owned()
            } else {
                continue;
            };
            return Some(format!("client {c} waits for {awaited} on conn {conn}"));
        }
        if let Some(c) =
            (0..self.clients.len()).find(|c| self.clients[*c].is_away && self.has_session(*c))
        {
            return Some(format!("the session of client {c} does not expire"));
        }
        if let Some(what) = self.find_unsettled_spool() {
            return Some(what);
        }
        // The end of an interest waits for 9 s after a queue of claims or releases.
        if self.p.tenants.is_none()
            && let Some(n) = all
                .iter()
                .find(|n| !self.stated(**n).is_subset(&self.wanted(**n)))
        {
            return Some(format!("n{n} keeps an interest without a subscriber"));
        }
        self.excuse_all_expired();
        for (c, client) in self.clients.iter().enumerate() {
            if let Some(kept) = client.kept.as_ref().filter(|kept| !kept.owed.is_empty()) {
                return Some(format!("client {c} never got {:?}", kept.owed));
            }
        }
        let open: Vec<usize> = self.open_conns().collect();
        let interrupted = open.into_iter().find(|conn| self.is_interrupted(*conn));
        if let Some(conn) = interrupted {
            let record = &self.conns[conn];
            return Some(format!("conn {conn} never got {:?}", record.through));
        }
        let owing = self.open_conns().find(|conn| {
            let record = &self.conns[*conn];
            !record.owed.is_empty() || !record.expects.is_empty()
        });
        owing.map(|conn| {
            let record = &self.conns[conn];
            format!(
                "conn {conn} of client {} on n{} never got {:?}, {:?}",
                record.client, record.node, record.owed, record.expects
            )
        })
    }

    /// Whether a persistent session misses what came while it changed the QoS of a subscription. At QoS 0 a slow client
    /// may, which its shard counts.
    fn is_interrupted(&mut self, conn: usize) -> bool {
        let record = &self.conns[conn];
        let counters = self.nodes[record.node].shards[record.shard].core.counters();
        !record.through.is_empty() && counters.dropped_for(DropReason::Qos0Slow) == 0
    }

    /// Connections that a client and a node hold.
    pub(crate) fn open_conns(&self) -> impl Iterator<Item = usize> {
        let held = self.clients.iter().filter_map(|client| client.conn);
        held.filter(|conn| self.conns[*conn].is_open())
    }

    fn final_checks(&mut self) {
        let hashes: BTreeSet<u64> = self
            .expected()
            .map(|n| self.nodes[n].replica.hash().0)
            .collect();
        let truth = self.truth().hash().0;
        if hashes != BTreeSet::from([truth]) {
            self.violate(Promise::AcknowledgedSurvives, "the replicas differ");
        }
        if self.p.tenants.is_some() {
            self.check_ledgers();
        } else {
            self.check_interest();
            self.check_groups();
        }
        self.check_session_limits();
        self.check_sessions();
        self.check_wills();
        self.check_last_packets();
        self.check_integrations();
        self.check_conservation();
        self.counts.add("run that healed");
    }

    /// Every persistent session has the limits that the nodes agreed on last.
    fn check_session_limits(&mut self) {
        let truth = self.truth();
        let sessions = truth.persistent_sessions();
        let Some(limits) = truth.session_limits() else {
            return;
        };
        let all = self.clients.iter();
        let numbers = all.filter_map(|client| sessions.number(&client.key));
        let mut queues = numbers.filter_map(|number| sessions.queue(number));
        if truth.is_limiting_sessions() || queues.any(|queue| queue.limits != limits) {
            let text = format!("not every persistent session has {limits:?}");
            self.violate(Promise::AcknowledgedSurvives, &text);
        }
        self.counts.add("run with agreed limits of sessions");
    }

    /// What the log says that nodes want is what live subscriptions want.
    fn check_interest(&mut self) {
        for n in self.expected().collect::<Vec<NodeNo>>() {
            let (stated, wanted) = (self.stated(n), self.wanted(n));
            if stated != wanted {
                let text = format!("n{n} wants {wanted:?}, the log says {stated:?}");
                self.violate(Promise::SubackIsBarrier, &text);
            }
        }
    }

    fn stated(&self, n: NodeNo) -> BTreeSet<(SpaceId, TopicFilter)> {
        let slot = self.nodes[n].control.slot();
        self.truth()
            .interest()
            .filter(|(_, _, nodes)| slot.is_some_and(|slot| nodes.contains(slot)))
            .map(|(space, filter, _)| (space, filter.clone()))
            .collect()
    }

    fn wanted(&self, n: NodeNo) -> BTreeSet<(SpaceId, TopicFilter)> {
        let own = self.open_conns().filter(|conn| self.conns[*conn].node == n);
        own.flat_map(|conn| {
            let space = self.clients[self.conns[conn].client].key.principal.space;
            let live = self.conns[conn].subs.iter().filter(|sub| !sub.has_ended);
            live.flat_map(move |sub| sub.interest.iter().map(move |f| (space, f.clone())))
        })
        .collect()
    }

    fn check_sessions(&mut self) {
        let open: Vec<usize> = self.open_conns().collect();
        if self.truth().session_count() != open.len() {
            let text = format!(
                "{} sessions have owners, {} connections are open",
                self.truth().session_count(),
                open.len()
            );
            self.violate(Promise::OneOwner, &text);
        }
        for conn in open {
            let key = &self.clients[self.conns[conn].client].key;
            let owner = self.truth().session(key).map(|session| session.epoch);
            if owner != self.conns[conn].epoch {
                self.violate(
                    Promise::OneOwner,
                    &format!("conn {conn} does not own its session"),
                );
            }
        }
    }

    fn check_conservation(&mut self) {
        for n in self.expected().collect::<Vec<NodeNo>>() {
            for shard in 0..usize::from(SHARDS) {
                self.check_counters(n, shard);
            }
        }
    }
}
