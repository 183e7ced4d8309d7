//! Random logs for the properties of the replica: repeats, gaps, ends, takeovers in any order.
//!
//! A plan of actions becomes a log: actions refer to what exists when they are reached, and each lane keeps
//! its commands so that a number always means the same command, as a proposer's lane does.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    random_plan::{Action, GroupUpdate, IntegrationUpdate, PlannedMetadata, PlannedUpdate},
    testing::*,
};
use crate::{
    ids::{Epoch, Incarnation, Index, LogPosition, NodeId, SessionKey},
    protocol::{
        body::{Body, BodyRef},
        codec::PacketId,
        reason::CloseReason,
        topic::TopicName,
    },
    state::{
        catalog::{Credential, Edit},
        config_file::{FileCommand, ObjectChange, ObjectKey},
        integrations::{ClientPeer, ForwardingReport, IntegrationEdit, IntegrationSettings},
        persistent_sessions::SessionLimits,
        replica::{
            Claim, Command, DeliveryPath, Effect, Entry, FeatureLevel, Lane, Outcome, ReleaseTerms,
            Replica, SessionRequest, SessionTerms, SpaceLimits,
        },
        retained::RetainedLimits,
        spools::{AtLimit, SpoolId, SpoolLimits},
    },
    time::{ClusterTime, WallTime},
};

/// What a plan came to.
#[derive(Debug, Default)]
pub(super) struct PlanResult {
    pub(super) log: Log,
    pub(super) effects: Vec<Vec<Effect>>,
    incarnations: Vec<(u64, Incarnation)>,
    nonces: BTreeMap<u64, u64>,
    pub(super) lanes: BTreeMap<(Incarnation, Lane), Vec<Command>>,
    answered: BTreeMap<(Incarnation, Lane), u64>,
    /// Applied claims in order.
    pub(super) claims: Vec<ClaimedSession>,
    /// Claims ever issued: makes each will's topic one of its own.
    wills: u64,
    /// In the order of their creation; some have ended.
    spools: Vec<SpoolId>,
}

#[derive(Clone, Debug)]
pub(super) struct ClaimedSession {
    client: SessionKey,
    epoch: Epoch,
    pub(super) will: Option<TopicName>,
    /// Its will was discarded by a release, or cancelled by a resume.
    pub(super) released_silently: bool,
    /// It has a delayed will that is not published yet.
    is_will_delayed: bool,
}

impl PlanResult {
    pub(super) fn of(plan: &[Action]) -> Self {
        let mut run = Self::default();
        let (log, one) = Log::start();
        // what Log::start sent in its lane
        let Some(Entry::Batch { commands, .. }) = log.entries.last().cloned() else {
            panic!("the catalog comes last")
        };
        run.answered
            .insert((one, Lane::Work), commands.len() as u64);
        run.lanes.insert((one, Lane::Work), commands);
        run.incarnations.push((1, one));
        run.nonces.insert(1, 1);
        run.log = log;
        // the first two entries
        run.effects = vec![Vec::new(); 2];
        for action in plan {
            run.step(action);
        }
        run
    }

    fn step(&mut self, action: &Action) {
        match action {
            Action::Up { node, repeat } => {
                let nonce = self.nonces.entry(*node).or_default();
                *nonce += u64::from(!repeat || *nonce == 0);
                let nonce = *nonce;
                self.push(&Entry::NodeUp {
                    node: NodeId(*node),
                    name: "n".into(),
                    nonce,
                });
            }
            Action::Issue {
                who,
                lane,
                commands,
                lost,
            } => {
                let incarnation = self.incarnation(*who);
                let has_spools = self.log.replica.level() >= FeatureLevel::MQTT5;
                let is_known = |update: &&PlannedUpdate| {
                    has_spools
                        || !matches!(
                            update,
                            PlannedUpdate::Group(_)
                                | PlannedUpdate::Integration(..)
                                | PlannedUpdate::EndSession { .. }
                        )
                };
                let known = commands.iter().filter(is_known);
                let commands: Vec<_> = known.map(|update| self.command(update)).collect();
                let issued = self.lanes.entry((incarnation, *lane)).or_default();
                let first = issued.len() as u64 + 1;
                let count = commands.len();
                issued.extend(commands);
                if !lost {
                    self.send(incarnation, *lane, first, count);
                }
            }
            Action::Resume { who, lane } => {
                let incarnation = self.incarnation(*who);
                let next = self
                    .answered
                    .get(&(incarnation, *lane))
                    .map_or(1, |last| last + 1);
                self.send(incarnation, *lane, next, usize::MAX);
            }
            Action::Send {
                who,
                lane,
                first,
                count,
            } => {
                let incarnation = self.incarnation(*who);
                let issued = self.lanes.get(&(incarnation, *lane)).map_or(0, Vec::len) as u64;
                self.send(incarnation, *lane, 1 + first % (issued + 1), *count);
            }
        }
    }

    fn send(&mut self, incarnation: Incarnation, lane: Lane, first: u64, count: usize) {
        let issued = self.lanes.entry((incarnation, lane)).or_default();
        let commands = issued
            .iter()
            .skip(first as usize - 1)
            .take(count)
            .cloned()
            .collect();
        self.push(&Entry::Batch {
            incarnation,
            lane,
            first,
            commands,
        });
    }

    /// The incarnation that made the catalog.
    pub(super) fn first(&self) -> Incarnation {
        self.incarnations[0].1
    }

    /// Newer ones are more likely.
    fn incarnation(&self, who: usize) -> Incarnation {
        let recent = self.incarnations.len().min(1 + who % 8);
        self.incarnations[self.incarnations.len() - recent].1
    }

    /// The node of that incarnation.
    fn node(&self, who: usize) -> NodeId {
        let incarnation = self.incarnation(who);
        let mut all = self.incarnations.iter();
        NodeId(all.find(|(_, known)| *known == incarnation).unwrap().0)
    }

    /// One of the recent claims.
    fn claimed(&self, claim: usize) -> (SessionKey, Epoch) {
        match self.claims.len() {
            0 => (key("nobody"), Epoch::default()),
            n => {
                let claimed = &self.claims[n - n.min(1 + claim % 6)];
                (claimed.client.clone(), claimed.epoch)
            }
        }
    }

    fn command(&mut self, update: &PlannedUpdate) -> Command {
        let has_mqtt5 = self.log.replica.level() >= FeatureLevel::MQTT5;
        // A node's estimate is ahead of the clock's last step.
        let now = self.log.replica.time().unwrap_or_default() + Duration::from_millis(1_234);
        let has_integrations = !self.log.replica.integrations().is_empty();
        let event_time = has_mqtt5.then_some(WallTime(self.log.index().0.cast_signed()));
        match update {
            PlannedUpdate::Claim {
                client,
                will,
                stores,
                good,
                persistent,
                terms,
            } => {
                self.wills += 1;
                let topic = format!("will/{}", self.wills);
                let mut claim = claim(&format!("client-{client}"), 1, will.then_some(&topic));
                let terms = terms.filter(|_| has_mqtt5);
                if let Some(will) = claim.will.as_mut().map(Arc::make_mut) {
                    will.is_retained = *stores;
                    if let Some(terms) = terms {
                        will.delay_secs = terms.will_delay;
                        will.body = with_metadata(&will.body, terms.will_metadata, ClusterTime(0));
                    }
                }
                claim.session = match terms {
                    None => persistent.then_some(TERMS).into(),
                    Some(terms) => SessionRequest::Negotiated(Box::new(SessionTerms {
                        clean_start: !persistent,
                        expiry: terms.expiry,
                        // A window is at most half of the queue.
                        limits: SessionLimits {
                            messages: 500,
                            ..TERMS
                        },
                        window: terms.window,
                        at: now,
                    })),
                };
                if !good {
                    claim.credential = Credential::Password(id("nothing"));
                }
                let peer = has_integrations.then(ClientPeer::default);
                match event_time {
                    at if self.has_level_9() && !self.wills.is_multiple_of(3) => {
                        granted_claim(claim, at, peer)
                    }
                    Some(at) => claim_at(claim, at.0, peer),
                    None => Command::Claim(claim),
                }
            }
            PlannedUpdate::Release {
                claim,
                publishes_will,
                terms,
            } => {
                let (key, epoch) = self.claimed(*claim);
                let terms = terms.filter(|_| has_mqtt5).map(|expiry_secs| ReleaseTerms {
                    at: now,
                    expiry_secs,
                });
                let why = match publishes_will {
                    true => CloseReason::IoError,
                    false => CloseReason::ClientDisconnect,
                };
                let cause = event_time.map(|at| (at, why));
                Command::release(key, epoch, *publishes_will, 0, terms, cause)
            }
            PlannedUpdate::Store {
                claim,
                topic,
                payload,
                id,
                metadata,
            } => {
                let payload: &[u8] = if *payload { b"x" } else { b"" };
                match store(self.claimed(*claim).1, &format!("topic/{topic}"), payload) {
                    Command::Publish(mut store) => {
                        if has_mqtt5 {
                            store.body = with_metadata(&store.body, *metadata, now);
                        }
                        store.packet_id = PacketId::new(*id);
                        // As old as it is long: the sender may lag behind.
                        let as_of = LogPosition::new(Index(u64::from(*id) * 8), 0);
                        store.path = [
                            DeliveryPath::Retain,
                            DeliveryPath::Log,
                            DeliveryPath::Links(as_of),
                        ][usize::from(*topic) % 3];
                        Command::Publish(store)
                    }
                    other => other,
                }
            }
            PlannedUpdate::Change(claim, change) => Command::UpdateSession {
                epoch: self.claimed(*claim).1,
                update: change.to_act(has_mqtt5),
            },
            PlannedUpdate::Expire(seconds) => Command::Expire {
                at: WallTime(seconds * 1_000_000_000),
            },
            PlannedUpdate::Raise => Command::RaiseLevel {
                level: self.log.replica.level().next().min(FeatureLevel::NEWEST),
            },
            PlannedUpdate::Limit(topics) => Command::LimitSpaces(SpaceLimits {
                retained: RetainedLimits {
                    bytes: u64::MAX,
                    topics: u64::from(*topics),
                },
                device_sessions: u32::from(*topics),
            }),
            PlannedUpdate::LimitSessions(factor) => Command::LimitSessions(SessionLimits {
                expiry_secs: TERMS.expiry_secs * u32::from(*factor),
                messages: u32::from(*factor),
                ..TERMS
            }),
            PlannedUpdate::Advance { seconds, late } => Command::AdvanceClock {
                from: ClusterTime(self.log.replica.time().unwrap_or_default().0 + u64::from(*late)),
                millis: u32::from(*seconds) * 1_000,
            },
            PlannedUpdate::Add(filter) => add(&format!("filter/{filter}")),
            PlannedUpdate::Remove(filter) => remove(&format!("filter/{filter}")),
            PlannedUpdate::End { who } => Command::EndNode {
                node: self.node(*who),
                incarnation: self.incarnation(*who),
            },
            PlannedUpdate::Depart { who, may_return } => Command::RemoveMember {
                node: self.node(*who),
                may_return: *may_return,
            },
            PlannedUpdate::Forget { who } => Command::ForgetNode {
                node: self.node(*who),
            },
            PlannedUpdate::Sweep { who } => Command::Sweep {
                incarnation: self.incarnation(*who),
            },
            PlannedUpdate::EndSession { claim, kind, lag } => {
                let as_of = Index(self.log.index().0.saturating_sub(*lag));
                end_session(&self.claimed(*claim).0.client_id.0, *kind, as_of)
            }
            PlannedUpdate::Group(update) => self.group_command(update),
            PlannedUpdate::Integration(number, update) => self.integration_command(*number, update),
        }
    }

    fn has_level_9(&self) -> bool {
        self.log.replica.level() >= FeatureLevel::RELEASE_0_5
    }

    fn integration_command(&self, number: u8, update: &IntegrationUpdate) -> Command {
        let name = format!("hook{number}");
        let (registry, id, integrations) =
            (id("registry"), id(&name), self.log.replica.integrations());
        let present = integrations.get(&id);
        let edit = match update.clone() {
            IntegrationUpdate::Set {
                backlog_bytes,
                holds,
            } => {
                let settings = IntegrationSettings {
                    takes_events: true,
                    backlog_bytes,
                    at_limit: if holds {
                        AtLimit::HoldPublishers
                    } else {
                        AtLimit::DropOldest
                    },
                    ..match number {
                        0 => integration_settings(&name, "will/#"),
                        _ => bridge_settings(&name, "will/#"),
                    }
                };
                let Some(expected) = present.map(|present| present.version) else {
                    return create_integration(settings);
                };
                IntegrationEdit::Update {
                    id,
                    expected,
                    settings,
                }
            }
            // A bridge takes the next step of sending retained messages, or starts again.
            IntegrationUpdate::Pause(false) | IntegrationUpdate::Purge(_)
                if number > 0
                    && self.wills.is_multiple_of(2)
                    && self.log.replica.level() >= FeatureLevel::RELEASE_0_7 =>
            {
                match present {
                    Some(bridge) if self.log.replica.is_sending_retained(bridge.spool) => {
                        IntegrationEdit::CopyRetained {
                            id,
                            expected: bridge.version,
                            inbound: Vec::new(),
                        }
                    }
                    _ => IntegrationEdit::SendRetained { id },
                }
            }
            IntegrationUpdate::Pause(is_paused) => IntegrationEdit::SetPaused { id, is_paused },
            IntegrationUpdate::Delete if self.has_level_9() && self.wills.is_multiple_of(2) => {
                return Command::File(Box::new(FileCommand::Change {
                    version: None,
                    at: WallTime(0),
                    object: ObjectKey::Integration(space(), name.into()),
                    change: ObjectChange::Prune,
                }));
            }
            IntegrationUpdate::Delete => IntegrationEdit::Delete { id },
            IntegrationUpdate::Report {
                done,
                dead,
                filtered,
            } => {
                let spool = present.map_or(SpoolId::of_integration(1), |present| present.spool);
                let owner = integrations.status(spool).and_then(|status| status.owner);
                let report = ForwardingReport {
                    dead_letters: (dead > 0).then(|| block(dead, 100)),
                    ..report(spool, owner.unwrap_or_default(), done)
                };
                let has_transforms = self.log.replica.level() >= FeatureLevel::RELEASE_0_4;
                let filtered = if has_transforms { filtered } else { 0 };
                return Command::forwarded(spool.partition(), report, filtered);
            }
            IntegrationUpdate::Replay(offsets) => IntegrationEdit::ReplayDeadLetters {
                id,
                records: block((offsets.end - offsets.start) as u32, 100),
                offsets: vec![offsets],
            },
            IntegrationUpdate::Purge(offsets) => IntegrationEdit::PurgeDeadLetters {
                id,
                offsets: vec![offsets],
            },
            IntegrationUpdate::Export(exists) => {
                let export = export("database", "");
                return catalog_edit(match exists {
                    true => Edit::AddExport { registry, export },
                    false => Edit::RemoveExport {
                        registry,
                        export: export.id,
                    },
                });
            }
            IntegrationUpdate::Connection(exists) => {
                let connection = stream_connection("folder", "database");
                match exists {
                    true => IntegrationEdit::SetConnection(connection),
                    false => IntegrationEdit::DeleteConnection {
                        folder: connection.folder,
                        database: connection.database,
                    },
                }
            }
            IntegrationUpdate::WallClock(at) => return Command::SetWallClock(WallTime(at)),
        };
        integration_edit(edit)
    }

    fn group_command(&self, update: &GroupUpdate) -> Command {
        let filter = |group: u8| ["will/#", "will/+", "topic/#"][usize::from(group)];
        let partition = |spool: usize| {
            let known = self.spools.get(spool % self.spools.len().max(1));
            known
                .map_or(SpoolId(LogPosition(0)), |spool| *spool)
                .partition()
        };
        match *update {
            GroupUpdate::Join { claim, group } => join(self.claimed(claim).1, "g", filter(group)),
            GroupUpdate::Leave { claim, group } => Command::LeaveGroup {
                epoch: self.claimed(claim).1,
                asked: shared("g", filter(group)),
            },
            GroupUpdate::Append {
                spool,
                records,
                bytes,
            } => Command::Append {
                partition: partition(spool),
                block: block(records, bytes),
            },
            GroupUpdate::Progress { spool, ref done } => Command::Progress {
                partition: partition(spool),
                done: done.clone(),
            },
            GroupUpdate::Limit { who, spool_bytes } if spool_bytes % 4 == 3 => {
                Command::ReportDisk {
                    node: self.node(who),
                    share: spool_bytes,
                }
            }
            GroupUpdate::Limit { who, spool_bytes } => Command::LimitSpools {
                node: self.node(who),
                limits: SpoolLimits {
                    spool_bytes,
                    space_bytes: spool_bytes * 3 / 2,
                    cluster_bytes: spool_bytes * 2,
                },
            },
            GroupUpdate::Delete(spool) => Command::DeleteGroup(partition(spool).spool),
            GroupUpdate::Hold(holds) => hold(&self.log.replica, id("registry"), holds),
        }
    }

    fn push(&mut self, entry: &Entry) {
        let before = self.log.replica.clone();
        let effects = self.log.push(entry.clone());
        for effect in &effects {
            match effect {
                Effect::NodeUp {
                    node, incarnation, ..
                } => {
                    self.incarnations.push((node.0, *incarnation));
                }
                Effect::GroupChanged(spool) | Effect::IntegrationChanged(spool)
                    if !self.spools.contains(spool) =>
                {
                    self.spools.push(*spool)
                }
                Effect::Deliver(delivery) => {
                    for claimed in &mut self.claims {
                        claimed.is_will_delayed &= claimed.will.as_ref() != Some(&delivery.topic);
                    }
                }
                Effect::Answer {
                    incarnation,
                    lane,
                    sequence,
                    outcome,
                } => {
                    self.answered.insert((*incarnation, *lane), *sequence);
                    let lane = &self.lanes[&(*incarnation, *lane)];
                    let command = lane[*sequence as usize - 1].clone();
                    let is_resumed =
                        |key: &SessionKey, at| resumes(&before, entry, *sequence, key, at);
                    self.applied(&command, *outcome, is_resumed);
                }
                _ => {}
            }
        }
        self.effects.push(effects);
    }

    fn applied(
        &mut self,
        command: &Command,
        outcome: Outcome,
        is_resumed: impl Fn(&SessionKey, Epoch) -> bool,
    ) {
        match (command, outcome) {
            (_, Outcome::Done(position)) if claim_of(command).is_some() => {
                let claim = claim_of(command).unwrap();
                let epoch = Epoch(position);
                self.note_claim(claim, epoch, is_resumed(&claim.key, epoch));
            }
            (
                Command::Release {
                    epoch,
                    publishes_will: false,
                    ..
                }
                | Command::ReleaseAt {
                    epoch,
                    publishes_will: false,
                    ..
                },
                Outcome::Done(_),
            ) => {
                let claimed = self
                    .claims
                    .iter_mut()
                    .find(|claimed| claimed.epoch == *epoch);
                claimed.unwrap().released_silently = true;
            }
            _ => {}
        }
    }

    fn note_claim(&mut self, claim: &Claim, epoch: Epoch, is_resumed: bool) {
        let before = self
            .claims
            .iter_mut()
            .rfind(|claimed| claimed.client == claim.key);
        if let Some(before) = before {
            before.released_silently |= is_resumed && before.is_will_delayed;
        }
        self.claims.push(ClaimedSession {
            client: claim.key.clone(),
            epoch,
            will: claim.will.as_ref().map(|will| will.topic.clone()),
            released_silently: false,
            is_will_delayed: claim.will.as_ref().is_some_and(|will| will.delay_secs > 0),
        });
    }

    /// A last node ends all others and sweeps until nothing is left, and delayed wills become due.
    pub(super) fn finish(&mut self) {
        self.push(&Entry::NodeUp {
            node: NodeId(99),
            name: "n".into(),
            nonce: u64::MAX,
        });
        let last = self.incarnations.last().unwrap().1;
        let others: Vec<_> = self
            .log
            .replica
            .nodes()
            .map(|n| (n.id, n.incarnation))
            .collect();
        for (node, incarnation) in others {
            if let Some(incarnation) = incarnation.filter(|i| *i != last) {
                self.issue(last, Command::EndNode { node, incarnation });
            }
        }
        for _ in 0..1000 {
            let ended = self.log.replica.ended().next();
            if let Some(incarnation) = ended {
                self.issue(last, Command::Sweep { incarnation });
            } else if self.log.replica.delayed_wills.next().is_some() {
                let from = self.log.replica.time().unwrap();
                self.issue(
                    last,
                    Command::AdvanceClock {
                        from,
                        millis: 100_000,
                    },
                );
                self.issue(last, Command::Expire { at: WallTime(0) });
            } else {
                return;
            }
        }
        panic!("sweeping does not end");
    }

    fn issue(&mut self, incarnation: Incarnation, command: Command) {
        let issued = self.lanes.entry((incarnation, Lane::Liveness)).or_default();
        issued.push(command.clone());
        let first = issued.len() as u64;
        let commands = vec![command];
        self.push(&Entry::Batch {
            incarnation,
            lane: Lane::Liveness,
            first,
            commands,
        });
    }

    pub(super) fn replay(&self, replica: &mut Replica, from: usize) -> Vec<Vec<Effect>> {
        let entries = self.log.entries.iter().enumerate().skip(from);
        entries
            .map(|(n, entry)| replica.apply(Index(n as u64 + 1), entry).effects)
            .collect()
    }
}

/// Whether the claim with this sequence number in an entry resumes a persistent session.
fn resumes(before: &Replica, entry: &Entry, sequence: u64, key: &SessionKey, epoch: Epoch) -> bool {
    let (mut replica, mut entry) = (before.clone(), entry.clone());
    if let Entry::Batch {
        first, commands, ..
    } = &mut entry
    {
        commands.truncate((sequence + 1 - *first) as usize);
    }
    replica.apply(epoch.0.index(), &entry);
    let number = replica.persistent_sessions().number(key);
    number.is_some_and(|number| number.0 != epoch.0)
}

fn with_metadata(body: &Body, (has_properties, expiry): PlannedMetadata, now: ClusterTime) -> Body {
    let body = BodyRef {
        payload: &body.payload,
        properties: if has_properties {
            b"\x26\0\x01k\0\x01v"
        } else {
            b""
        },
        expiry,
    };
    body.to_body(now, None)
}
