//! The last disconnects on one shard, in memory only.
//!
//! A client's disconnects share a bucket, so a flapping client replaces its own records and not those of others.
//! With client IDs of the maximum length the history takes under 5 MiB.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
};

use mainstay_core::{ids::SessionKey, protocol::reason::CloseReason, time::WallTime};

use crate::cluster::monitoring::CLIENT_DISCONNECTS;

const BUCKETS: usize = 128;
const BUCKET_RECORDS: usize = 32;

#[derive(Debug)]
pub(super) struct Disconnect {
    pub(super) key: SessionKey,
    pub(super) time: WallTime,
    pub(super) reason: CloseReason,
    pub(super) address: SocketAddr,
}

#[derive(Debug)]
pub(super) struct DisconnectHistory {
    hasher: RandomState,
    /// Each has its oldest record first, with the hash of its key: comparing client IDs would miss the cache for each.
    buckets: [VecDeque<(u64, Disconnect)>; BUCKETS],
}

impl DisconnectHistory {
    pub(super) fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            buckets: std::array::from_fn(|_| VecDeque::new()),
        }
    }

    pub(super) fn push(&mut self, new: Disconnect) {
        let hash = self.hasher.hash_one(&new.key);
        let bucket = &mut self.buckets[usize::from(hash as u8) % BUCKETS];
        let is_same = |other, key: &SessionKey| other == hash && *key == new.key;
        if let Some(oldest) = oldest_of(bucket, CLIENT_DISCONNECTS, is_same) {
            bucket.remove(oldest);
        } else if bucket.len() == BUCKET_RECORDS {
            // A client that flaps with a new ID each time leaves half of each bucket to other principals.
            let is_own = |_, key: &SessionKey| key.principal == new.key.principal;
            let evicted = oldest_of(bucket, BUCKET_RECORDS / 2, is_own).unwrap_or(0);
            bucket.remove(evicted);
        }
        bucket.push_back((hash, new));
    }

    /// Those of one client come oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Disconnect> {
        self.buckets.iter().flatten().map(|(_, record)| record)
    }
}

/// The index of the oldest matching record, if at least `count` match.
fn oldest_of(
    bucket: &VecDeque<(u64, Disconnect)>,
    count: usize,
    matches: impl Fn(u64, &SessionKey) -> bool,
) -> Option<usize> {
    let mut own = (0..bucket.len()).filter(|at| matches(bucket[*at].0, &bucket[*at].1.key));
    let oldest = own.next()?;
    (1 + own.take(count).count() >= count).then_some(oldest)
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::{Actor, ClientId, Principal, ResourceId, SpaceId};

    use super::*;

    fn disconnect(broker: u8, client_id: &str, time: i64) -> Disconnect {
        Disconnect {
            key: SessionKey {
                principal: Principal {
                    space: SpaceId::Broker(ResourceId::from_random([broker; 17])),
                    actor: Actor::Broker,
                },
                client_id: ClientId(client_id.into()),
            },
            time: WallTime(time),
            reason: CloseReason::IoError,
            address: ([127, 0, 0, 1], 1).into(),
        }
    }

    #[test]
    fn flapping_clients_hide_no_other_client() {
        let mut history = DisconnectHistory::new();
        let count = |history: &DisconnectHistory, prefix: &str| {
            let all = history.iter();
            all.filter(|one| one.key.client_id.0.starts_with(prefix))
                .count()
        };
        for number in 0..100 {
            history.push(disconnect(1, &format!("quiet-{number}"), 0));
        }
        for time in 0..10_000 {
            history.push(disconnect(1, "flapping", time));
        }
        assert_eq!(count(&history, "flapping"), CLIENT_DISCONNECTS);
        assert!(history.iter().any(|one| one.time == WallTime(9_999)));
        for time in 0..20_000 {
            history.push(disconnect(2, &format!("random-{time}"), time));
        }
        assert_eq!(history.iter().count(), BUCKETS * BUCKET_RECORDS);
        // The bucket of `flapping` may by chance hold more than its half.
        assert!(count(&history, "quiet") >= 90);
    }
}
