//! Whether a device or user, and a registry or broker, may have another connection on this node, and which shard it goes to.
//!
//! Messages between connections of one shard cost least, and messages never leave a space: so a space stays on
//! one home shard until it has [`SPREAD_AFTER`] connections on this node, and is spread over all from then on.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Arc, Mutex, PoisonError},
};

use mainstay_core::ids::{Actor, Principal, ResourceId, ShardId, SpaceId};

/// Connections of one space on this node up to which they share a shard. Crossing shards costs about a tenth of
/// a microsecond a message in batches but half again as much for a message alone; a thousand connections are
/// where one core would begin to feel a single space.
const SPREAD_AFTER: u32 = 1_000;

/// Counts connections by space and shard. Bounded by the connections themselves.
#[derive(Debug)]
pub(super) struct Placement {
    state: Mutex<State>,
    shards: u8,
}

/// How many connections a device, and a space, may have on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub device: u32,
    pub space: u32,
}

/// There are as many connections as there may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConnectionLimitReached {
    #[error("device connection limit reached (limits.device_connections)")]
    Device,
    #[error("registry or broker connection limit reached (limits.space_connections)")]
    Space,
    #[error("user connection limit reached (mainstay role set --max-connections)")]
    User,
    #[error(
        "the user has its share of the registry's or broker's connections (limits.space_connections)"
    )]
    UserShare,
}

#[derive(Debug)]
struct State {
    spaces: HashMap<SpaceId, u32>,
    /// By device or user. Users without a limit count too, since their role can get one.
    logins: HashMap<ResourceId, u32>,
    loads: Vec<u32>,
}

/// A connection's place; counted until it is dropped.
#[derive(Debug)]
pub(crate) struct ShardSeat {
    placement: Arc<Placement>,
    space: SpaceId,
    login: Option<ResourceId>,
    shard: ShardId,
}

impl Placement {
    pub(super) fn new(shards: usize) -> Self {
        let state = State {
            spaces: HashMap::new(),
            logins: HashMap::new(),
            loads: vec![0; shards],
        };
        Self {
            state: Mutex::new(state),
            shards: u8::try_from(shards).unwrap_or(ShardId::MAX),
        }
    }

    /// The home shard of a space: never changes, and is the same on all nodes with as many shards, so that messages
    /// between them cross no shards. Hence no random key; clients do not choose the IDs of spaces.
    pub(super) fn home(&self, space: SpaceId) -> ShardId {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let home = hasher.hash_one(space) % u64::from(self.shards.max(1));
        ShardId(u8::try_from(home).expect("below a u8"))
    }

    /// Connections on this node by space.
    pub(super) fn connections(&self) -> HashMap<SpaceId, u32> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.spaces.clone()
    }

    /// Finds a place for a connection. `replaces` says whether the client has one already, which ends then: such a one
    /// comes in at the limit too. `user_limit` is that of the principal's roles. `has_other_login` is called only for a user
    /// that has used its share.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(super) fn seat(
        self: &Arc<Self>,
        principal: &Principal,
        limits: &ConnectionLimits,
        user_limit: Option<u32>,
        replaces: impl Fn() -> bool,
        has_other_login: impl FnOnce() -> bool,
    ) -> Result<ShardSeat, ConnectionLimitReached> {
        let space = principal.space;
        let (login, max, reached) = match principal.actor {
            Actor::Device(id) => (Some(id), limits.device, ConnectionLimitReached::Device),
            Actor::User(id) => {
                let max = user_limit.filter(|max| *max > 0).unwrap_or(u32::MAX);
                (Some(id), max, ConnectionLimitReached::User)
            }
            Actor::Registry | Actor::Broker => (None, limits.space, ConnectionLimitReached::Space),
        };
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let own = login.and_then(|login| state.logins.get(&login));
        let is_full = |count: Option<&u32>, max: u32| count.is_some_and(|count| *count >= max);
        if is_full(own, max) && !replaces() {
            return Err(reached);
        }
        if is_full(state.spaces.get(&space), limits.space) && !replaces() {
            return Err(ConnectionLimitReached::Space);
        }
        let used = state.spaces.get(&space).copied().unwrap_or(0);
        let free = limits.space.saturating_sub(used);
        // The last tenth is left to those who have few connections, so that one user cannot lock out all others.
        if principal.is_user()
            && free <= limits.space / 10
            && is_full(own, free)
            && has_other_login()
            && !replaces()
        {
            return Err(ConnectionLimitReached::UserShare);
        }
        if let Some(login) = login {
            *state.logins.entry(login).or_insert(0) += 1;
        }
        let shards = state.loads.len();
        let home = usize::from(self.home(space).0);
        let count = state.spaces.entry(space).or_insert(0);
        *count += 1;
        let spread = *count > SPREAD_AFTER;
        let least = || {
            (0..shards)
                .min_by_key(|&shard| state.loads[shard])
                .unwrap_or(home)
        };
        let shard = if spread { least() } else { home };
        state.loads[shard] += 1;
        let shard = ShardId(u8::try_from(shard).expect("shards are counted by a u8"));
        Ok(ShardSeat {
            placement: self.clone(),
            space,
            login,
            shard,
        })
    }
}

impl ShardSeat {
    pub(super) fn shard(&self) -> ShardId {
        self.shard
    }
}

impl Drop for ShardSeat {
    fn drop(&mut self) {
        let mut state = self
            .placement
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        state.loads[usize::from(self.shard.0)] -= 1;
        give_back(&mut state.spaces, &self.space);
        if let Some(login) = &self.login {
            give_back(&mut state.logins, login);
        }
    }
}

fn give_back<K: Eq + Hash>(counts: &mut HashMap<K, u32>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: ConnectionLimits = ConnectionLimits {
        device: u32::MAX,
        space: u32::MAX,
    };

    fn device(number: u8) -> Principal {
        Principal {
            space: SpaceId::Registry(ResourceId::from_random([7; 17])),
            actor: Actor::Device(ResourceId::from_random([number; 17])),
        }
    }

    #[test]
    fn a_small_space_stays_together_and_a_large_one_is_spread() {
        let placement = Arc::new(Placement::new(4));
        let seat = || {
            placement
                .seat(&device(1), &MANY, None, || false, || true)
                .unwrap()
        };
        let mut seats: Vec<_> = (0..SPREAD_AFTER).map(|_| seat()).collect();
        let home = seats[0].shard();
        assert!(seats.iter().all(|seat| seat.shard() == home));
        seats.extend((0..SPREAD_AFTER).map(|_| seat()));
        let loads = placement.state.lock().unwrap().loads.clone();
        assert!(loads.iter().all(|&load| load > 300), "{loads:?}");
    }

    #[test]
    fn one_user_cannot_take_all_connections_of_its_space() {
        let placement = Arc::new(Placement::new(1));
        let limits = ConnectionLimits { space: 20, ..MANY };
        let seat = |number| {
            let actor = Actor::User(ResourceId::from_random([number; 17]));
            placement.seat(
                &Principal { actor, ..device(0) },
                &limits,
                None,
                || false,
                || true,
            )
        };
        let mut seats: Vec<_> = (0..18).map(|_| seat(1).unwrap()).collect();
        assert_eq!(seat(1).unwrap_err(), ConnectionLimitReached::UserShare);
        seats.extend([seat(2).unwrap(), seat(3).unwrap()]);
        assert_eq!(seat(4).unwrap_err(), ConnectionLimitReached::Space);
    }

    #[test]
    fn the_only_login_of_a_space_gets_all_its_connections() {
        let placement = Arc::new(Placement::new(1));
        let limits = ConnectionLimits { space: 20, ..MANY };
        let actor = Actor::User(ResourceId::from_random([1; 17]));
        let user = Principal { actor, ..device(0) };
        let seat = || placement.seat(&user, &limits, None, || false, || false);
        let _seats: Vec<_> = (0..20).map(|_| seat().unwrap()).collect();
        assert_eq!(seat().unwrap_err(), ConnectionLimitReached::Space);
    }

    #[test]
    fn at_a_limit_only_who_replaces_a_connection_comes_in() {
        let placement = Arc::new(Placement::new(2));
        let limits = ConnectionLimits {
            device: 2,
            space: 3,
        };
        let seat =
            |number, replaces| placement.seat(&device(number), &limits, None, || replaces, || true);
        let mut seats = vec![seat(1, false).unwrap(), seat(1, false).unwrap()];
        assert_eq!(seat(1, false).unwrap_err(), ConnectionLimitReached::Device);
        drop(seat(1, true).unwrap());
        seats.push(seat(2, false).unwrap());
        assert_eq!(seat(3, false).unwrap_err(), ConnectionLimitReached::Space);
        drop(seat(3, true).unwrap());
        seats.clear();
        let state = placement.state.lock().unwrap();
        assert!(state.spaces.is_empty() && state.logins.is_empty());
        assert_eq!(state.loads, [0, 0]);
    }
}
