//! Changes of streams, their retention, and the progress of replays.

use std::{sync::Arc, time::Duration};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    limits::SPACE_STREAMS,
    protocol::topic::TopicFilter,
    state::{
        catalog::Conflict,
        replica::{Effect, FeatureLevel, Replica, apply::CommandContext},
        spools::{AtLimit, Block, SpoolId},
        streams::{
            Replay, ReplayBatch, ReplayCounts, ReplayDetails, ReplayState, Stream, StreamEdit,
            StreamRange,
        },
    },
    time::WallTime,
};

/// Retention runs once a second at most, and should seal one chunk each time.
const MIN_CHUNK_SPAN: Duration = Duration::from_millis(1_500);

impl Replica {
    /// For a restored or recovered state that no node runs yet. The former cluster may have gone on, and its readers resume by
    /// offset, so new messages get offsets that it cannot have reached: they continue at the time in microseconds.
    pub fn skip_stream_offsets(&mut self, now: WallTime) {
        let micros = now.0.max(0).cast_unsigned() / 1_000;
        // A margin beyond the time would give two restores of one backup the same offsets, so only a slow clock gets one.
        let skip = |next: u64| {
            if micros > next {
                micros
            } else {
                next + (1 << 32)
            }
        };
        if self.level >= FeatureLevel::RELEASE_0_6 {
            let former = &mut self.streams.former;
            former.first_offset = skip(former.first_offset);
        }
        for stream in self.streams.clone().iter() {
            self.spools.skip_offsets(stream.spool.partition(), |next| {
                let unused = next..skip(next);
                self.streams
                    .update(stream.spool, |own| own.unused.push(unused.clone()));
                unused.end
            });
        }
    }

    /// Before feature level 10, no snapshot says what a stream has dropped. So anything before its oldest message may be.
    pub(in crate::state::replica) fn estimate_stream_drops(&mut self) {
        for stream in self.streams.clone().iter() {
            let (id, now) = (stream.spool.partition(), self.integrations.wall_clock());
            let records = self.spools.partition(id);
            let records = records.filter(|one| stream.missing(one, 0..one.next_pending(0)) > 0);
            let until = records.map(|one| WallTime(one.earliest().unwrap_or(now).0 - 1));
            self.spools.set_dropped_until(id, until);
        }
    }

    pub(super) fn edit_stream(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        edit: &StreamEdit,
    ) -> Result<(), Conflict> {
        if self.level < FeatureLevel::RELEASE_0_5 {
            return Err(Conflict::Stale);
        }
        match edit {
            StreamEdit::Create {
                space,
                name,
                settings,
            } => {
                self.check_new_stream(space, name)?;
                let spool = self.integrations.next_spool().to_stream();
                self.spools.create(spool.partition(), *space);
                let continued = self.streams.first_offset(space, name);
                let first = continued.max(self.streams.former.first_offset);
                self.spools.skip_offsets(spool.partition(), |_| first);
                self.spools
                    .set_dropped_until(spool.partition(), (continued > 0).then_some(at));
                self.integrations.set_wall_clock(at);
                let new = Stream::new(*space, Arc::clone(name), at, settings.clone());
                let unused = Vec::from_iter((continued < first).then_some(continued..first));
                self.store_stream(
                    step,
                    Stream {
                        spool,
                        unused,
                        ..new
                    },
                );
            }
            StreamEdit::Update {
                space,
                name,
                expected,
                settings,
            } => {
                let present = self.stream(space, name)?;
                if present.version != *expected {
                    return Err(Conflict::Stale);
                }
                let settings = settings.clone();
                self.store_stream(
                    step,
                    Stream {
                        settings,
                        ..present
                    },
                );
            }
            StreamEdit::Delete { space, name } => {
                self.delete_stream(step, &self.stream(space, name)?);
            }
            StreamEdit::StartReplay {
                integration,
                stream,
                filter,
                range,
            } => {
                let backlog = self.backlog_of(integration)?;
                self.start_replay(step, at, (*stream, backlog), filter.clone(), (range, None))?;
            }
            StreamEdit::StartReplaySince {
                integration,
                stream,
                filter,
                range,
                since,
            } => {
                let (backlog, range) = (self.backlog_of(integration)?, (range, Some(*since)));
                self.start_replay(step, at, (*stream, backlog), filter.clone(), range)?;
            }
            StreamEdit::SetPosition {
                stream,
                login,
                name,
                offset,
            } => {
                self.set_position(step, at, (*stream, *login, name), (*offset, None))?;
            }
            StreamEdit::SetPositionSince {
                stream,
                login,
                name,
                offset,
                since,
            } => {
                if self.level < FeatureLevel::RELEASE_0_7 {
                    return Err(Conflict::Stale);
                }
                let start = (Some(*offset), Some(*since));
                self.set_position(step, at, (*stream, *login, name), start)?;
            }
            StreamEdit::CancelReplay { integration } => {
                let backlog = self.backlog_of(integration)?;
                let last = self.streams.replay(backlog).ok_or(Conflict::NotFound)?;
                let cancelled = last.is_running().then(|| Replay {
                    state: ReplayState::Cancelled,
                    ..Replay::clone(last)
                });
                self.set_replay(step, backlog, cancelled);
            }
            StreamEdit::ContinueReplay(batch) => self.continue_replay(step, batch)?,
        }
        Ok(())
    }

    /// A registry or broker is being deleted.
    pub(super) fn delete_streams_of(&mut self, step: &mut CommandContext<'_>, space: &SpaceId) {
        for stream in self.streams.clone().of_space(space) {
            self.delete_stream(step, stream);
        }
        self.streams.set_deleted(*space, None);
    }

    /// After a step of the cluster clock.
    pub(super) fn expire_streams(&mut self, step: &mut CommandContext<'_>) {
        for spool in self.spools.due_for_retention(self.clock.time) {
            if let Some(stream) = self.streams.get(spool).cloned() {
                self.apply_retention(step, &stream);
            }
        }
    }

    /// Does nothing for other spools.
    pub(super) fn count_evicted(&mut self, spool: SpoolId, messages: u64) {
        let now = self.clock.time;
        self.streams.update(spool, |stream| {
            stream.evicted += messages;
            stream.evicted_at = Some(now);
        });
    }

    /// What a forwarder reports of the replay with this ID.
    pub(super) fn count_replayed(
        &mut self,
        backlog: SpoolId,
        (id, counts): (LogPosition, ReplayCounts),
    ) {
        if self.streams.replay(backlog).is_some_and(|one| one.id == id)
            && let Some(details) = self.streams.replay_details.get_mut(&backlog)
        {
            details.outcomes.delivered += counts.delivered;
            details.outcomes.filtered += counts.filtered;
            details.outcomes.dead_letters += counts.dead_letters;
        }
    }

    fn apply_retention(&mut self, step: &mut CommandContext<'_>, stream: &Stream) {
        let (id, now) = (stream.spool.partition(), self.clock.time);
        let ages = (stream.settings.max_age(), stream.settings.chunk_age());
        let span = match self.level >= FeatureLevel::RELEASE_0_6 {
            true => (2 * stream.settings.chunk_age()).max(MIN_CHUNK_SPAN),
            false => Duration::MAX,
        };
        let applied =
            self.change_spools(step, |spools| spools.apply_retention(id, now, ages, span));
        if let Some(sealed) = applied {
            step.effects
                .extend(sealed.into_iter().map(Effect::ChunkSealed));
            step.effects.push(Effect::SpoolChanged(stream.spool));
        }
    }

    fn store_stream(&mut self, step: &mut CommandContext<'_>, stream: Stream) {
        let version = step.position;
        let stream = Arc::new(Stream { version, ..stream });
        let (id, limit) = (stream.spool.partition(), Some(stream.settings.max_bytes));
        self.change_spools(step, |spools| {
            spools.set_limit(id, limit, AtLimit::DropOldest);
        });
        self.integrations.add_route(Arc::new(stream.to_route()));
        self.streams.set(Arc::clone(&stream));
        self.apply_retention(step, &stream);
        step.effects.push(Effect::IntegrationChanged(stream.spool));
    }

    fn delete_stream(&mut self, step: &mut CommandContext<'_>, stream: &Stream) {
        let id = stream.spool.partition();
        let next_offset = self.spools.partition(id).map_or(0, |one| one.next_offset());
        self.change_spools(step, |spools| spools.remove(id));
        self.integrations.remove_route(stream.space, stream.spool);
        self.streams.remove(stream, next_offset);
        for backlog in Vec::from_iter(
            self.integrations
                .of_space(&stream.space)
                .iter()
                .map(|one| one.spool),
        ) {
            if let Some(replay) = self.streams.replay(backlog)
                && replay.stream == stream.spool
                && replay.is_running()
            {
                let ended = Replay {
                    state: ReplayState::StreamDeleted,
                    missed: replay.missed.max(replay.total - replay.scanned),
                    ..Replay::clone(replay)
                };
                self.set_replay(step, backlog, Some(ended));
            }
        }
        step.effects.push(Effect::IntegrationChanged(stream.spool));
    }

    fn start_replay(
        &mut self,
        step: &mut CommandContext<'_>,
        started_at: WallTime,
        (spool, backlog): (SpoolId, SpoolId),
        filter: Option<TopicFilter>,
        (range, since): (&StreamRange, Option<WallTime>),
    ) -> Result<(), Conflict> {
        let space = self.spools.space_of(backlog.partition());
        let stream = self.streams.get(spool);
        let stream = stream.filter(|one| Some(one.space) == space);
        let (stream, records) = stream
            .zip(self.spools.partition(spool.partition()))
            .filter(|_| !self.streams.is_replaying(backlog))
            .ok_or(Conflict::Stale)?;
        let details = ReplayDetails {
            // Only 0.6.0 proposes a start time without an end time, and means all later offsets by it.
            since: since.filter(|_| range.until.is_some()),
            is_start_dropped: since.is_some_and(|time| records.has_dropped_since(time)),
            outcomes: ReplayCounts::default(),
        };
        let replay = Replay {
            id: step.position,
            started_at,
            state: ReplayState::Running,
            stream: spool,
            stream_name: Arc::clone(&stream.name),
            filter,
            range: range.clone(),
            total: records.pending_in(std::slice::from_ref(&range.offsets))
                + stream.missing(records, range.offsets.clone()),
            scanned: 0,
            copied: 0,
            missed: details.is_start_dropped.into(),
        };
        self.set_replay(step, backlog, Some(replay));
        if self.level >= FeatureLevel::RELEASE_0_6 {
            self.streams.replay_details.insert(backlog, details);
        }
        Ok(())
    }

    fn continue_replay(
        &mut self,
        step: &mut CommandContext<'_>,
        batch: &ReplayBatch,
    ) -> Result<(), Conflict> {
        let is_next = |one: &&Arc<Replay>| {
            one.is_running()
                && one.id == batch.replay
                && one.range.offsets.start == batch.offsets.start
        };
        let replay = self.streams.replay(batch.backlog).filter(is_next);
        let mut replay = Replay::clone(replay.ok_or(Conflict::Stale)?);
        if batch.records.records > 0 {
            // The backlog may have filled since the batch was read.
            if !self.can_replay(batch.backlog, &[], &batch.records) {
                return Err(Conflict::Stale);
            }
            let block = Block {
                time: self.clock.time,
                ..batch.records.clone()
            };
            self.append_to_spool(step, batch.backlog, &block);
        }
        replay.range.offsets.start = batch.offsets.end;
        replay.scanned = (replay.scanned + batch.scanned).min(replay.total);
        replay.copied += u64::from(batch.records.records);
        replay.missed += batch.missed;
        if replay.range.offsets.is_empty() {
            replay.state = ReplayState::Done;
        }
        self.set_replay(step, batch.backlog, Some(replay));
        Ok(())
    }

    fn set_replay(&mut self, step: &mut CommandContext<'_>, spool: SpoolId, new: Option<Replay>) {
        self.streams.set_replay(spool, new);
        step.effects.push(Effect::SpoolChanged(spool));
    }

    fn stream(&self, space: &SpaceId, name: &str) -> Result<Stream, Conflict> {
        let present = self.streams.named(space, name).ok_or(Conflict::NotFound)?;
        Ok(Stream::clone(present))
    }

    fn backlog_of(&self, integration: &ResourceId) -> Result<SpoolId, Conflict> {
        let present = self.integrations.get(integration);
        Ok(present.ok_or(Conflict::NotFound)?.spool)
    }

    fn check_new_stream(&self, space: &SpaceId, name: &str) -> Result<(), Conflict> {
        self.check_space(space)?;
        if self.streams.named(space, name).is_some() {
            return Err(Conflict::NameTaken { by: space.id() });
        }
        match self.streams.of_space(space).count() < SPACE_STREAMS {
            true => Ok(()),
            false => Err(Conflict::TooMany),
        }
    }
}
