//! Creates, moves and deletes the stored positions of stream readers.

use std::sync::Arc;

use crate::{
    ids::{ResourceId, SpaceId},
    limits::{LOGIN_POSITIONS, STREAM_POSITIONS},
    state::{
        catalog::Conflict,
        replica::{Effect, FeatureLevel, Outcome, Replica, apply::CommandContext},
        spools::SpoolId,
        streams::{
            PositionKey, PositionUpdate, StartTime, StoredPosition, StoredPositions, keys_of,
        },
    },
    time::{ClusterTime, WallTime},
};

impl Replica {
    /// Nothing is refused: a reader learns from the state that its position is missing.
    pub(super) fn update_positions(
        &mut self,
        step: &mut CommandContext<'_>,
        (at, time): (WallTime, ClusterTime),
        updates: &[PositionUpdate],
    ) -> Outcome {
        for update in updates {
            let (spool, key, now) = (update.stream, &update.key, self.clock.time);
            let Ok((first, next)) = self.offsets_for(spool, key.login) else {
                continue;
            };
            self.streams.change_positions(spool, |all| {
                let mut is_new = false;
                let key = &match update.progress {
                    Some(_) => key.clone(),
                    None => key.resolve(update.is_per_client, all),
                };
                if update.progress.is_none() && !all.contains_key(key) {
                    let set = all.remove(&PositionKey::unfiltered(key.login, &key.name));
                    let new = || {
                        has_room(all, key).then(|| StoredPosition::new(first, step.position, at))
                    };
                    is_new = set.is_none();
                    let position = set.or_else(new);
                    all.extend(position.map(|position| (key.clone(), position)));
                }
                let Some(position) = all.get_mut(key) else {
                    return;
                };
                match update.progress {
                    Some(progress) if progress.version != position.version => return,
                    Some(progress) if progress.offset >= position.offset => {
                        position.offset = progress.offset.min(next);
                        position.missed += progress.missed;
                        position.missed_at =
                            (progress.missed > 0).then_some(now).or(position.missed_at);
                    }
                    Some(_) | None => {}
                }
                (position.used_at, position.is_new) = (at, is_new);
                if position
                    .rules
                    .replace(update.rules)
                    .is_some_and(|before| before != update.rules)
                {
                    position.rules_edited = Some((time.max(now), next));
                }
            });
            step.effects.push(Effect::SpoolChanged(spool));
        }
        Outcome::Done(step.position)
    }

    pub(super) fn set_position(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        (spool, login, name): (SpoolId, ResourceId, &Arc<str>),
        (offset, since): (Option<u64>, Option<WallTime>),
    ) -> Result<(), Conflict> {
        let (_, next) = self.offsets_for(spool, login)?;
        self.streams.change_positions(spool, |all| {
            let named = keys_of(all, login).filter(|key| key.name == *name);
            let mut keys = Vec::from_iter(named.cloned());
            if keys.is_empty() {
                offset.ok_or(Conflict::NotFound)?;
                let new = Some(PositionKey::unfiltered(login, name));
                keys.push(
                    new.filter(|key| has_room(all, key))
                        .ok_or(Conflict::TooMany)?,
                );
            }
            for key in keys {
                let (before, Some(offset)) = (all.remove(&key), offset) else {
                    continue;
                };
                let mut position = StoredPosition::new(offset.min(next), step.position, at);
                position.start = since.map(|time| StartTime { time, end: next });
                if let Some(before) = before {
                    (position.rules, position.rules_edited) = (before.rules, before.rules_edited);
                }
                all.insert(key, position);
            }
            Ok(())
        })?;
        step.effects.push(Effect::SpoolChanged(spool));
        Ok(())
    }

    pub(super) fn delete_positions_of(&mut self, space: &SpaceId, login: ResourceId) {
        for spool in Vec::from_iter(self.streams.of_space(space).map(|one| one.spool)) {
            self.streams.change_positions(spool, |all| {
                for key in Vec::from_iter(keys_of(all, login).cloned()) {
                    all.remove(&key);
                }
            });
        }
    }

    /// The first and the next offset of a stream, if this login can have positions in it.
    fn offsets_for(&self, spool: SpoolId, login: ResourceId) -> Result<(u64, u64), Conflict> {
        let space = self
            .catalog
            .login(&login)
            .map(|(principal, _)| principal.space);
        let is_valid = self.level >= FeatureLevel::RELEASE_0_6
            && self
                .streams
                .get(spool)
                .is_some_and(|stream| Some(stream.space) == space);
        let records = self
            .spools
            .partition(spool.partition())
            .filter(|_| is_valid);
        let records = records.ok_or(Conflict::Stale)?;
        Ok((records.next_pending(0), records.next_offset()))
    }
}

fn has_room(all: &StoredPositions, key: &PositionKey) -> bool {
    all.len() < STREAM_POSITIONS && keys_of(all, key.login).nth(LOGIN_POSITIONS - 1).is_none()
}
