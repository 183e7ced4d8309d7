//! Writes the replicated state as a snapshot, and reads it back.
//!
//! A snapshot is a version byte and then records, which are written and read one by one, so that the state is never in
//! memory twice. New kinds of records go to the end of the enum, and a changed one is a new kind.

mod restore;

use std::{io, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, Index, NodeId, NodeSlot, ResourceId, SessionKey, SpaceId},
    protocol::{
        body::Metadata,
        topic::{TopicFilter, TopicName},
    },
    state::{
        PostcardError,
        catalog::{
            AccessRecord, CertificateText, FileVersions, Operation, Resource, ServiceAccount,
            SessionGrant, Token,
        },
        config_file::{self, WatchedFile},
        data_groups::{self, StoreRecord},
        groups, integrations,
        persistent_sessions::{self, SessionNumber},
        replica::{
            Departure, Error, FeatureLevel, Replica, SessionOwner, SpaceLimits, clock::Clock,
            delayed_wills::DelayedWill, former_owners::FormerOwner, presence::PresenceChange,
            session_limits::AgreedSessionLimits,
        },
        spools::{self, Chunk, ChunkReadError, ReadChunk},
        stored_qos::StoredQos,
        streams,
    },
    time::{ClusterTime, WallTime},
};

/// The only version that this build writes and reads.
const VERSION: u8 = 4;

/// Bytes that are written at once: few system calls, little memory.
const PIECE_BYTES: usize = 64 * 1024;

/// A record that is still incomplete at this size is malformed; otherwise one damaged length would pull the rest of the
/// input into memory. The largest valid record, about 72 MiB, is a persistent session with 10,000 subscriptions and 1,024
/// changed ones, each with six filters of the maximum length.
const RECORD_BYTES: usize = 128 * 1024 * 1024;

/// Parents before children: each record can be checked when it is read.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Record {
    Applied(Index),
    Resource(Arc<Resource>),
    ServiceAccount(Box<ServiceAccount>),
    Token(Box<Token>),
    Operation(Box<Operation>),
    Node {
        id: NodeId,
        name: Arc<str>,
        slot: NodeSlot,
        running: Option<(Incarnation, u64, [u64; 2])>,
    },
    Ended {
        incarnation: Incarnation,
        slot: NodeSlot,
    },
    Session {
        key: SessionKey,
        session: SessionOwner,
    },
    Interest {
        space: SpaceId,
        filter: TopicFilter,
        slot: NodeSlot,
        incarnation: Incarnation,
    },
    Retained {
        space: SpaceId,
        topic: TopicName,
        payload: Bytes,
        qos: StoredQos<Arc<Metadata>>,
    },
    Queue(persistent_sessions::Record),
    /// The last record. Without it the snapshot is incomplete.
    End,
    /// Absent at the first level.
    Level(FeatureLevel),
    /// These three are absent before [`FeatureLevel::CLOCK`].
    Clock(Clock),
    /// When the token before it may be deleted.
    TokenEnd(ResourceId, ClusterTime),
    /// When the operation before it may be deleted.
    OperationEnd(ResourceId, ClusterTime),
    /// These three are absent before [`FeatureLevel::SPACES`].
    SpaceLimits(SpaceLimits),
    /// When the cluster made the resource before it.
    Made(ResourceId, WallTime),
    /// The resource of the operation before it is a former one.
    FormerOperation(ResourceId),
    /// Absent before [`FeatureLevel::SESSION_LIMITS`].
    SessionLimits(AgreedSessionLimits),
    /// Of a certificate of the resource before it. Absent before [`FeatureLevel::CERTIFICATE_TEXTS`].
    CertificateText(CertificateText),
    /// Absent before [`FeatureLevel::MEMBERS`].
    Departure(NodeId, Departure),
    /// Absent before [`FeatureLevel::MQTT5`].
    DelayedWill(SessionNumber, DelayedWill),
    /// These five are absent before [`FeatureLevel::MQTT5`].
    Spool(spools::Record),
    Group(groups::Record),
    Integration(integrations::Record),
    Access(AccessRecord),
    Presence(ResourceId, PresenceChange),
    /// Absent before [`FeatureLevel::RELEASE_0_4`].
    FormerOwner(FormerOwner),
    FileVersions(Arc<FileVersions>),
    /// These two are absent without data groups.
    DataGroup(data_groups::Record),
    Store(StoreRecord),
    /// These five are absent before [`FeatureLevel::RELEASE_0_5`].
    SessionGrant(SessionKey, Arc<SessionGrant>),
    WatchedFile(Arc<WatchedFile>),
    Managed(config_file::Record),
    LastBackup(WallTime),
    Stream(streams::Record),
    /// Of a user. Absent before [`FeatureLevel::RELEASE_0_6`].
    LastGrant(ResourceId, Arc<SessionGrant>),
    /// The session's former owner is late, and must not replace these retained messages. Absent before that level too.
    LateOwner(SessionKey, Vec<TopicName>),
    /// Likewise.
    FileLock(config_file::FileLock),
    /// Likewise.
    BackupFollower(super::BackupFollower),
    /// Absent before [`FeatureLevel::RELEASE_0_7`].
    RetainedSend(spools::SpoolId, super::retained_send::RetainedSend),
    /// Likewise.
    LatestPublish(crate::time::ClusterTime),
}

impl Replica {
    /// The state as bytes, all at once and with the data of chunks: for states whose contents are in memory.
    ///
    /// # Panics
    /// If the content of a queued message was put away and cannot be read back.
    pub fn write_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write_backup_to(&mut bytes)
            .expect("contents can be read back");
        bytes
    }

    /// The state as bytes, in pieces of about 64 KiB. What was put away is read back piece by piece. The chunks of
    /// spools are only named.
    ///
    /// # Errors
    /// The writer's first one, or that of a content that cannot be read back.
    pub fn write_snapshot_to(&self, writer: &mut impl io::Write) -> io::Result<()> {
        self.pieces(None, &mut |piece| writer.write_all(piece))
    }

    /// As [`Self::write_snapshot_to`], with the data of the chunks, which are read one at a time.
    ///
    /// # Errors
    /// Also that of a chunk that cannot be read.
    pub fn write_backup_to(&self, writer: &mut impl io::Write) -> io::Result<()> {
        self.write_backup_with(writer, Chunk::read)
    }

    /// As [`Self::write_backup_to`], with the function that reads a chunk.
    ///
    /// # Errors
    /// The same.
    pub fn write_backup_with(
        &self,
        writer: &mut impl io::Write,
        read: fn(&Chunk) -> Result<bytes::Bytes, ChunkReadError>,
    ) -> io::Result<()> {
        self.pieces(Some(read), &mut |piece| writer.write_all(piece))
    }

    /// Reads what [`Replica::write_snapshot`] wrote.
    ///
    /// # Errors
    /// When the bytes are no snapshot of a known version, are cut, or hold a state that cannot be.
    pub fn read_snapshot(bytes: &[u8]) -> Result<Self, Error> {
        let mut all = Some(bytes.to_vec());
        Self::read_snapshot_from(|| Ok::<_, Error>(all.take()), |_| Ok(()))
    }

    /// Reads a snapshot of which `next` gives one piece after the other, cut anywhere. `keep` gets each message of the
    /// queues as soon as it is read and may put its content away, so that they need never be in memory together.
    ///
    /// # Errors
    /// As [`Self::read_snapshot`], and those of the two.
    pub fn read_snapshot_from<E: From<Error>>(
        next: impl FnMut() -> Result<Option<Vec<u8>>, E>,
        keep: impl FnMut(&Arc<persistent_sessions::Message>) -> Result<(), E>,
    ) -> Result<Self, E> {
        Self::read_backup_from(next, keep, |_| Ok(()))
    }

    /// As [`Self::read_snapshot_from`]. `keep_chunk` gets each chunk that comes with its data, and may move that to a file.
    ///
    /// # Errors
    /// As [`Self::read_snapshot`], and those of the three functions.
    pub fn read_backup_from<E: From<Error>>(
        mut next: impl FnMut() -> Result<Option<Vec<u8>>, E>,
        mut keep: impl FnMut(&Arc<persistent_sessions::Message>) -> Result<(), E>,
        mut keep_chunk: impl FnMut(&Arc<Chunk>) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut bytes = next()?.unwrap_or_default();
        if bytes.first() != Some(&VERSION) {
            let found = bytes.first().copied();
            return Err(Error::SnapshotVersion { found }.into());
        }
        // Of the piece; and of its beginning in the whole.
        let (mut at, mut before) = (1, 0);
        let mut replica = Self::default();
        let mut messages = persistent_sessions::Messages::default();
        loop {
            let offset = before + at;
            let (record, rest) = match decode_record(&bytes[at..]) {
                Ok(read) => read,
                Err(source) => {
                    // Cut by the end of the piece, if there is another one.
                    if matches!(source, PostcardError::Decode(postcard::DecodeError::Pop(_))) {
                        bytes.drain(..at);
                        (at, before) = (0, offset);
                        if extend_record(&mut bytes, &mut next)? {
                            continue;
                        }
                    }
                    return Err(Error::SnapshotRecord { offset, source }.into());
                }
            };
            at = bytes.len() - rest.len();
            if let Record::Level(level) = &record {
                level.check()?;
            }
            let last = matches!(record, Record::End);
            let chunk = replica
                .read(&mut messages, record)
                .map_err(|what| Error::SnapshotContradiction { offset, what })?;
            if let Some(chunk) = chunk {
                keep_chunk(&chunk)?;
            }
            if let Some(message) = messages.take_newest() {
                keep(&message)?;
            }
            if last {
                break;
            }
        }
        let mut left = bytes.len() - at;
        while let Some(more) = next()? {
            left += more.len();
        }
        if left > 0 {
            return Err(Error::SnapshotTail { bytes: left }.into());
        }
        Ok(replica)
    }

    pub(super) fn pieces(
        &self,
        data: Option<ReadChunk>,
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut piece = vec![VERSION];
        // A `for` loop would move each record through every level of the chain.
        self.records(data).try_for_each(|record| {
            piece = postcard::serialize_with_flavor(&record?, std::mem::take(&mut piece))
                .expect("a Vec takes all bytes, and every length in a record is known");
            if piece.len() >= PIECE_BYTES {
                sink(&piece)?;
                piece.clear();
            }
            io::Result::Ok(())
        })?;
        sink(&piece)
    }

    fn records(&self, data: Option<ReadChunk>) -> impl Iterator<Item = io::Result<Record>> {
        let resources = self.catalog.iter_shared().flat_map(|resource| {
            let made = self.catalog.made_at(&resource.id);
            let made = made.map(|at| Record::Made(resource.id, at));
            let texts = resource.certificates.iter().filter_map(|certificate| {
                let fingerprint = certificate.fingerprint;
                let text = Arc::clone(self.catalog.certificate_text(&fingerprint)?);
                Some(Record::CertificateText(CertificateText {
                    fingerprint,
                    text,
                }))
            });
            std::iter::once(Record::Resource(Arc::clone(resource)))
                .chain(made)
                .chain(texts)
        });
        let accounts = self
            .tokens
            .accounts()
            .map(|account| Record::ServiceAccount(Box::new((**account).clone())));
        let tokens = self.tokens.iter().flat_map(|token| {
            let end = self.tokens.end(&token.id);
            let end = end.map(|end| Record::TokenEnd(token.id, end));
            std::iter::once(Record::Token(Box::new((**token).clone()))).chain(end)
        });
        let operations = self.operations.iter().flat_map(|operation| {
            let end = self.operations.end(&operation.id);
            let end = end.map(|end| Record::OperationEnd(operation.id, end));
            let former = self.operations.is_former(&operation.id);
            let former = former.then_some(Record::FormerOperation(operation.id));
            std::iter::once(Record::Operation(Box::new(operation.clone())))
                .chain(end)
                .chain(former)
        });
        let nodes = self.nodes.iter().map(|(id, node)| Record::Node {
            id,
            name: Arc::clone(&node.name),
            slot: node.slot,
            running: node.running.map(|r| (r.incarnation, r.nonce, r.lanes)),
        });
        let departures = self.nodes.departures();
        let departures = departures.map(|(id, how)| Record::Departure(id, how));
        let ended = self
            .nodes
            .ended()
            .map(|(incarnation, slot)| Record::Ended { incarnation, slot });
        let sessions = self.owners.iter().map(|(key, session)| Record::Session {
            key: key.clone(),
            session: session.clone(),
        });
        let presence = self.presence.iter();
        let presence = presence.map(|(device, change)| Record::Presence(*device, *change));
        let interest = self
            .interest
            .entries()
            .map(|(space, filter, slot, incarnation)| Record::Interest {
                space,
                filter: filter.clone(),
                slot,
                incarnation,
            });
        let values = self
            .retained
            .iter()
            .map(|(space, topic, value)| Record::Retained {
                space,
                topic: topic.clone(),
                payload: value.body.payload.clone(),
                qos: StoredQos::new(value.qos, value.body.metadata.clone()),
            });
        let wills = self.delayed_wills.iter();
        let wills = wills.map(|(session, will)| Ok(Record::DelayedWill(session, will.clone())));
        let level = (self.level > FeatureLevel::FIRST).then_some(Record::Level(self.level));
        let clock = self.time().map(|_| Record::Clock(self.clock));
        let has_limits = self.space_limits != SpaceLimits::UNLIMITED;
        let limits = has_limits.then_some(Record::SpaceLimits(self.space_limits));
        let agreed = &self.session_limits;
        let session_limits = *agreed != AgreedSessionLimits::default();
        let session_limits = session_limits.then(|| Record::SessionLimits(agreed.clone()));
        let has_versions = *self.file_versions != FileVersions::default();
        let versions = has_versions.then(|| Record::FileVersions(Arc::clone(&self.file_versions)));
        let sends = self.retained_sends.iter();
        let sends = sends.map(|(spool, send)| Ok(Record::RetainedSend(*spool, send.clone())));
        std::iter::once(Record::Applied(self.applied))
            .chain(level)
            .chain(clock)
            .chain(
                (self.latest_publish.0 > 0).then_some(Record::LatestPublish(self.latest_publish)),
            )
            .chain(limits)
            .chain(session_limits)
            .chain(versions)
            .chain(resources)
            .chain(self.catalog.access_records().map(Record::Access))
            .chain(accounts)
            .chain(tokens)
            .chain(operations)
            .chain(nodes)
            .chain(departures)
            .chain(ended)
            .chain(sessions)
            .chain(self.former_owners.iter().cloned().map(Record::FormerOwner))
            .chain(presence)
            .chain(interest)
            .chain(values)
            .map(Ok)
            .chain(
                self.persistent_sessions
                    .records()
                    .map(|record| Ok(Record::Queue(record?))),
            )
            .chain(wills)
            .chain(
                self.spools
                    .records(data)
                    .map(|record| Ok(Record::Spool(record?))),
            )
            .chain(self.groups.records().map(Record::Group).map(Ok))
            .chain(self.integrations.records().map(Record::Integration).map(Ok))
            .chain(self.data_groups.records().map(Record::DataGroup).map(Ok))
            .chain(self.store.records().map(Record::Store).map(Ok))
            .chain(self.records_of_0_5().map(Ok))
            .chain(self.records_of_0_6().map(Ok))
            .chain(sends)
            .chain(std::iter::once(Ok(Record::End)))
    }

    fn records_of_0_5(&self) -> impl Iterator<Item = Record> {
        let grants = self.session_grants.iter();
        let grants =
            grants.map(|(key, grant)| Record::SessionGrant((**key).clone(), Arc::clone(grant)));
        let is_watched = *self.watched_file != WatchedFile::default();
        grants
            .chain(is_watched.then(|| Record::WatchedFile(Arc::clone(&self.watched_file))))
            .chain(self.managed.records().map(Record::Managed))
            .chain(self.last_backup.map(Record::LastBackup))
            .chain(self.streams.records().map(Record::Stream))
    }

    fn records_of_0_6(&self) -> impl Iterator<Item = Record> {
        let grants = self.last_grants.iter();
        let late = self.former_owners.iter().filter_map(|former| {
            let topics = former.later_retained.as_ref()?.iter().cloned().collect();
            Some(Record::LateOwner((*former.key).clone(), topics))
        });
        let streams = self
            .streams
            .iter()
            .filter(|_| self.level >= FeatureLevel::RELEASE_0_6);
        let former = Some(self.streams.former).filter(|former| {
            self.level >= FeatureLevel::RELEASE_0_6 && *former != streams::FormerStreams::default()
        });
        let drops = streams.filter_map(|stream| {
            let time = self
                .spools
                .partition(stream.spool.partition())?
                .dropped_until()?;
            Some(Record::Stream(streams::Record::DroppedUntil(
                stream.spool,
                time,
            )))
        });
        grants
            .map(|(user, grant)| Record::LastGrant(*user, Arc::clone(grant)))
            .chain(late)
            .chain(self.file_lock.map(Record::FileLock))
            .chain(self.backup_follower.map(Record::BackupFollower))
            .chain(drops)
            .chain(former.map(|former| Record::Stream(streams::Record::Former(former))))
    }
}

/// Not generic, so that it is optimized with this crate.
fn decode_record(bytes: &[u8]) -> Result<(Record, &[u8]), PostcardError> {
    postcard::take_from_bytes(bytes)
}

/// Appends pieces to an incomplete record, up to [`RECORD_BYTES`]; returns whether it grew. The size at least doubles, since
/// each attempt decodes the record from its start.
fn extend_record<E>(
    record: &mut Vec<u8>,
    next: &mut impl FnMut() -> Result<Option<Vec<u8>>, E>,
) -> Result<bool, E> {
    let before = record.len();
    let wanted = (2 * before).clamp(1, RECORD_BYTES);
    while record.len() < wanted
        && let Some(piece) = next()?
    {
        record.extend_from_slice(&piece);
    }
    Ok(record.len() > before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_length_is_refused_without_reading_the_rest() {
        const PIECE: usize = 1 << 20;
        // A node with a name of 1 GiB.
        let mut first = Some(vec![VERSION, 5, 1, 0x80, 0x80, 0x80, 0x80, 0x04]);
        let mut read = 0;
        let next = || {
            read += PIECE;
            assert!(read <= RECORD_BYTES + 2 * PIECE, "{read} bytes were read");
            Ok::<_, Error>(first.take().or_else(|| Some(vec![0; PIECE])))
        };
        let error = Replica::read_snapshot_from(next, |_| Ok(())).unwrap_err();
        assert!(matches!(error, Error::SnapshotRecord { offset: 1, .. }));
        assert!(read >= RECORD_BYTES, "refused after {read} bytes");
    }
}
