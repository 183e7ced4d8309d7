//! Adds the records of a snapshot to an empty state, one by one.
//!
//! Each record is checked against those before it: a damaged snapshot must not lead to a state that apply could not make.

use std::sync::Arc;

use crate::{
    ids::{Epoch, Incarnation, Index, NodeId, NodeSlot},
    protocol::body::Body,
    state::{
        config_file,
        groups::Group,
        interest::InterestAddition,
        persistent_sessions,
        replica::{
            FeatureLevel, Replica, SessionOwner,
            clock::Clock,
            nodes::{Node, NodeIncarnation},
            snapshot::Record,
        },
        retained::RetainedMessage,
        spools::{Chunk, SpoolId},
        streams::{self, Replay},
    },
};

impl Replica {
    /// Adds a record, or names the rule that it breaks. Returns a chunk that came with its data.
    pub(super) fn read(
        &mut self,
        messages: &mut persistent_sessions::Messages,
        record: Record,
    ) -> Result<Option<Arc<Chunk>>, &'static str> {
        match record {
            Record::Applied(index) => {
                check(self.applied == Index::default(), "the index comes once")?;
                self.applied = index;
            }
            Record::Level(level) => {
                check(
                    self.level == FeatureLevel::FIRST && level > self.level,
                    "a feature level comes once, and only above the first",
                )?;
                self.level = level;
            }
            Record::Resource(resource) => {
                let restored = self.catalog.restore(Arc::unwrap_or_clone(resource)).is_ok();
                check(
                    restored,
                    "resources have IDs, names, aliases and certificates of their own, and parents",
                )?;
            }
            Record::Access(record) => check(
                self.level >= FeatureLevel::MQTT5 && self.catalog.restore_access(record).is_some(),
                "identities, roles, issuers and routes are unique, and belong to a resource",
            )?,
            Record::ServiceAccount(account) => {
                let added = self.tokens.add_account(*account) == Ok(true);
                check(added, "service accounts have IDs and names of their own")?;
            }
            Record::Token(token) => {
                let restored = self.tokens.restore(*token);
                check(restored, "tokens have IDs and hashes of their own")?;
            }
            // A snapshot of format 1 has no cluster time. Its operations are restored as that release did it; the first
            // entry that raises the level removes old ones on all nodes.
            Record::Operation(operation) if self.time().is_none() => {
                self.operations.keep(*operation, None);
            }
            Record::Operation(operation) => {
                let restored = self.operations.restore(*operation);
                check(restored, "operations have IDs of their own")?;
            }
            Record::Clock(clock) => {
                check(
                    self.time().is_some() && self.clock == Clock::default(),
                    "a cluster's clock comes once, and behind its feature level",
                )?;
                self.clock = clock;
            }
            Record::TokenEnd(id, end) => {
                let restored = self.time().is_some() && self.tokens.restore_end(id, end);
                check(restored, "an end is of a token, by the cluster's clock")?;
            }
            Record::OperationEnd(id, end) => {
                let restored = self.time().is_some() && self.operations.restore_end(id, end);
                check(
                    restored,
                    "an end is of an operation, by the cluster's clock",
                )?;
            }
            Record::SpaceLimits(limits) => {
                check(
                    self.level >= FeatureLevel::SPACES,
                    "limits of spaces are of a later feature level",
                )?;
                self.space_limits = limits;
            }
            Record::SessionLimits(limits) => {
                check(
                    self.level >= FeatureLevel::SESSION_LIMITS,
                    "limits of all sessions are of a later feature level",
                )?;
                self.session_limits = limits;
            }
            Record::Made(id, at) => {
                let known = self.level >= FeatureLevel::SPACES && self.catalog.set_made(id, at);
                check(known, "a resource that was made exists")?;
            }
            Record::CertificateText(text) => {
                let known = self.level >= FeatureLevel::CERTIFICATE_TEXTS
                    && self.catalog.set_certificate_text(text);
                check(known, "a text is of a certificate")?;
            }
            Record::FormerOperation(id) => {
                let known =
                    self.level >= FeatureLevel::SPACES && self.operations.restore_former(id);
                check(known, "an operation of a former resource exists")?;
            }
            Record::Node {
                id,
                name,
                slot,
                running,
            } => self.read_node(id, name, slot, running)?,
            Record::Ended { incarnation, slot } => {
                self.read_incarnation(incarnation)?;
                let known = self.level >= FeatureLevel::MEMBERS
                    || self.nodes.iter().any(|(_, node)| node.slot == slot);
                check(known, "an ended incarnation is of a node")?;
                self.nodes.keep_ended(incarnation, slot);
            }
            Record::Departure(id, how) => {
                check(
                    self.level >= FeatureLevel::MEMBERS && self.departure(id).is_none(),
                    "a node leaves once, and from a later feature level on",
                )?;
                self.nodes.depart(id, how);
            }
            Record::Session { key, session } => {
                let SessionOwner {
                    incarnation, epoch, ..
                } = session;
                check(
                    self.slot(incarnation).is_some(),
                    "a session is of a known incarnation",
                )?;
                check(epoch.0.index() <= self.applied, "an epoch was applied")?;
                let used = self.owners.owned(incarnation, epoch).is_some();
                check(
                    epoch != Epoch::default() && !used,
                    "an epoch is of one session",
                )?;
                let before = self.owners.insert(Arc::new(key), session);
                check(before.is_none(), "a session has one owner")?;
            }
            Record::FileVersions(versions) => {
                let is_known = self.level >= FeatureLevel::RELEASE_0_4;
                check(is_known, "versions of the watched file need their level")?;
                self.file_versions = versions;
            }
            Record::FormerOwner(former) => check(
                self.level >= FeatureLevel::RELEASE_0_4
                    && self.slot(former.owner.incarnation).is_some()
                    && former.owner.epoch.0.index() <= self.applied
                    && self.former_owners.insert(former),
                "a former owner is of a known incarnation, and the only one of its session",
            )?,
            Record::Presence(device, change) => check(
                self.level >= FeatureLevel::MQTT5
                    && self.catalog.device_registry(&device).is_some()
                    && self.presence.insert(device, change).is_none(),
                "a presence record belongs to a device, which has at most one",
            )?,
            Record::Interest {
                space,
                filter,
                slot,
                incarnation,
            } => {
                let own = self.slot(incarnation) == Some(slot);
                check(own, "interest is of a known incarnation in its slot")?;
                let added = self.interest.add(space, &filter, slot, incarnation);
                check(
                    matches!(added, InterestAddition::Node(_)),
                    "interest has one entry a slot",
                )?;
            }
            Record::Retained {
                space,
                topic,
                payload,
                qos,
            } => {
                check(!payload.is_empty(), "a stored value is not empty")?;
                let (qos, metadata) = qos.into_parts();
                let body = Body { payload, metadata };
                let before = self
                    .retained
                    .set(space, &topic, RetainedMessage { body, qos });
                check(before.is_none(), "a topic has one value")?;
            }
            Record::Queue(record) => {
                let is_of_0_6 = matches!(record, persistent_sessions::Record::Delivery(..));
                check(
                    !is_of_0_6 || self.level >= FeatureLevel::RELEASE_0_6,
                    "a delivery state needs its feature level",
                )?;
                check(
                    !matches!(record, persistent_sessions::Record::Unreported(..))
                        || self.level >= FeatureLevel::RELEASE_0_7,
                    "unreported positions need their feature level",
                )?;
                self.persistent_sessions.restore(messages, record)?
            }
            Record::DelayedWill(number, will) => {
                let session = self.persistent_sessions.get(number);
                let is_offline = session.is_some_and(|session| session.expires_at.is_some());
                check(
                    is_offline && self.delayed_wills.insert(number, will).is_none(),
                    "a delayed will is the only one of a session without a connection",
                )?;
            }
            Record::Spool(record) => return self.spools.restore(record),
            Record::Group(record) => self.groups.restore(record)?,
            Record::Integration(record) => self.integrations.restore(record)?,
            Record::DataGroup(record) => self.data_groups.restore(record)?,
            Record::Store(record) => self.store.restore(record, &self.spools)?,
            Record::SessionGrant(..)
            | Record::WatchedFile(_)
            | Record::Managed(_)
            | Record::LastBackup(_)
            | Record::Stream(_)
                if self.level < FeatureLevel::RELEASE_0_5 =>
            {
                return Err("a record of release 0.5.0 needs its feature level");
            }
            Record::SessionGrant(key, grant) => check(
                self.has_session(&key)
                    && self.session_grants.insert(Arc::new(key), grant).is_none(),
                "a grant is the only one of a session",
            )?,
            Record::WatchedFile(file) => self.watched_file = file,
            Record::Managed(config_file::Record::Device { .. })
                if self.level < FeatureLevel::RELEASE_0_7 =>
            {
                return Err("a device of a file needs its feature level");
            }
            Record::Managed(record) => self.managed.restore(record),
            Record::LastBackup(made_at) => self.last_backup = Some(made_at),
            Record::Stream(record) => self.read_stream(record)?,
            Record::LastGrant(user, grant) => check(
                self.level >= FeatureLevel::RELEASE_0_6
                    && self.catalog.get(&user).is_some()
                    && self.last_grants.insert(user, grant).is_none(),
                "a last grant needs its feature level, and belongs to a user, which has at most one",
            )?,
            Record::LateOwner(key, topics) => check(
                self.level >= FeatureLevel::RELEASE_0_6
                    && self.former_owners.keep_retained(&key, &topics),
                "a late owner needs its feature level, and is a former owner",
            )?,
            Record::FileLock(lock) => check(
                self.level >= FeatureLevel::RELEASE_0_6 && self.file_lock.replace(lock).is_none(),
                "the lock of files needs its feature level, and has one holder",
            )?,
            Record::BackupFollower(follower) => check(
                self.level >= FeatureLevel::RELEASE_0_6
                    && self.backup_follower.replace(follower).is_none(),
                "the backup follower needs its feature level, and has one record",
            )?,
            Record::RetainedSend(spool, send) => check(
                self.level >= FeatureLevel::RELEASE_0_7
                    && self.integrations.of_spool(spool).is_some()
                    && self.retained_sends.insert(spool, send).is_none(),
                "a send of retained messages needs its feature level, and is the only one of an integration",
            )?,
            Record::LatestPublish(at) => check(
                self.level >= FeatureLevel::RELEASE_0_7
                    && at.0 > 0
                    && std::mem::replace(&mut self.latest_publish, at).0 == 0,
                "the time of the latest publish needs its feature level, and has one record",
            )?,
            Record::End => {
                if self.level >= FeatureLevel::RELEASE_0_4 {
                    self.persistent_sessions.share_by_login();
                }
                self.share_time_with_queues();
                if self.level < FeatureLevel::RELEASE_0_6 {
                    self.estimate_stream_drops();
                }
                check(
                    self.spools.is_complete(),
                    "a spool has all its pending records",
                )?;
                let has_spool = |(spool, group): (SpoolId, &Group)| {
                    self.spools.space_of(spool.partition()) == Some(group.space)
                        && (!group.members.is_empty() || self.groups.is_kept(spool))
                };
                check(
                    self.groups.iter().all(has_spool),
                    "a group has a spool and a member",
                )?;
                let has_spools = self.integrations.iter().all(|(one, _)| {
                    [one.spool, one.spool.dead_letters()]
                        .iter()
                        .all(|spool| self.spools.space_of(spool.partition()) == Some(one.space))
                });
                check(has_spools, "an integration has a backlog and dead letters")?;
                let exists = |id| {
                    self.spools.partition(id).is_some() || self.data_groups.partition(id).is_some()
                };
                check(
                    self.data_groups
                        .layouts()
                        .all(|(spool, layout)| layout.partitions(spool).all(exists)),
                    "a partitioned spool has all its partitions",
                )?;
                let left = |(incarnation, _)| self.has_remains(incarnation);
                check(
                    self.nodes.ended().all(left),
                    "an ended incarnation has left something",
                )?;
            }
        }
        Ok(None)
    }

    fn read_stream(&mut self, record: streams::Record) -> Result<(), &'static str> {
        match record {
            streams::Record::Stream(stream) => {
                check(
                    stream.spool.is_of_stream()
                        && self.spools.space_of(stream.spool.partition()) == Some(stream.space)
                        && self.streams.get(stream.spool).is_none()
                        && self.streams.named(&stream.space, &stream.name).is_none(),
                    "a stream has a name and a spool of its own",
                )?;
                self.integrations.add_route(Arc::new(stream.to_route()));
                self.streams.set(stream);
            }
            streams::Record::Deleted(space, all) => self.streams.set_deleted(space, Some(all)),
            streams::Record::Replay(backlog, replay) => {
                check(
                    self.integrations.of_spool(backlog).is_some()
                        && replay.scanned <= replay.total
                        && (!replay.is_running() || self.streams.get(replay.stream).is_some()),
                    "a replay follows its integration and its stream",
                )?;
                self.streams
                    .set_replay(backlog, Some(Replay::clone(&replay)));
            }
            _ if self.level < FeatureLevel::RELEASE_0_6 => {
                return Err("a record of release 0.6.0 needs its feature level");
            }
            streams::Record::Position(spool, key, position) => {
                check(
                    self.streams.get(spool).is_some(),
                    "a position follows its stream",
                )?;
                self.streams
                    .change_positions(spool, |all| all.insert(key, position));
            }
            streams::Record::PositionStart(spool, key, start) => {
                let set = self.streams.change_positions(spool, |all| {
                    all.get_mut(&key).map(|one| one.start = Some(start))
                });
                check(
                    set.is_some() && self.level >= FeatureLevel::RELEASE_0_7,
                    "a start time follows its position, and needs its feature level",
                )?;
            }
            streams::Record::ReplayDetails(backlog, details) => {
                check(
                    self.streams.replay(backlog).is_some(),
                    "details follow their replay",
                )?;
                self.streams.replay_details.insert(backlog, details);
            }
            streams::Record::DeferralEnd(spool, end) => {
                _ = self.streams.deferral_ends.insert(spool, end)
            }
            streams::Record::Former(former) => self.streams.former = former,
            streams::Record::DroppedUntil(spool, time) => {
                self.spools.set_dropped_until(spool.partition(), Some(time))
            }
        }
        Ok(())
    }

    fn read_node(
        &mut self,
        id: NodeId,
        name: Arc<str>,
        slot: NodeSlot,
        running: Option<(Incarnation, u64, [u64; 2])>,
    ) -> Result<(), &'static str> {
        check(slot.0 < NodeSlot::MAX, "a slot is below 64")?;
        let new = self
            .nodes
            .iter()
            .all(|(other, node)| other != id && node.slot != slot);
        check(new, "a node has one entry and one slot")?;
        if let Some((incarnation, _, _)) = running {
            self.read_incarnation(incarnation)?;
        }
        let running = running.map(|(incarnation, nonce, lanes)| NodeIncarnation {
            incarnation,
            nonce,
            lanes,
        });
        self.nodes.insert(
            id,
            Node {
                name,
                slot,
                running,
            },
        );
        Ok(())
    }

    fn read_incarnation(&self, incarnation: Incarnation) -> Result<(), &'static str> {
        check(
            self.slot(incarnation).is_none(),
            "an incarnation is of one node",
        )?;
        check(
            incarnation.0.index() <= self.applied,
            "an incarnation was applied",
        )
    }

    /// The slot of a running or ended incarnation.
    fn slot(&self, incarnation: Incarnation) -> Option<NodeSlot> {
        self.nodes
            .running_slot(incarnation)
            .or_else(|| self.nodes.ended_slot(incarnation))
    }
}

fn check(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}
