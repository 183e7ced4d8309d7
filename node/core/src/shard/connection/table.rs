//! The connections of a shard by slot. A slot is used again; a [`ConnectionRef`] tells whether it still has the same
//! connection.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, Hash},
};

use super::Connection;
use crate::{
    ids::{ConnId, Principal, ShardId, SpaceId},
    protocol::topic::HashKey,
};

/// The connections of a shard by slot.
#[derive(Debug, Default)]
pub(in crate::shard) struct Connections {
    places: Vec<Place>,
    free: Vec<u32>,
}

#[derive(Debug, Default)]
struct Place {
    generation: u32,
    /// Short hashes of the connection's space and principal. They fit into padding, where an index would cost each connection memory.
    tags: (u16, u16),
    connection: Option<Box<Connection>>,
}

impl Connections {
    pub(in crate::shard) fn insert(&mut self, connection: Connection) -> ConnectionRef {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place::default());
            self.places.len() as u32 - 1
        });
        let place = &mut self.places[slot as usize];
        let principal = &connection.key.principal;
        place.tags = (tag(&principal.space), tag(principal));
        place.connection = Some(Box::new(connection));
        ConnectionRef {
            slot,
            generation: place.generation,
        }
    }

    #[inline]
    pub(in crate::shard) fn get(&self, slot: u32) -> Option<&Connection> {
        self.places.get(slot as usize)?.connection.as_deref()
    }

    #[inline]
    pub(in crate::shard) fn get_mut(&mut self, slot: u32) -> Option<&mut Connection> {
        self.places
            .get_mut(slot as usize)?
            .connection
            .as_deref_mut()
    }

    /// The connection, unless it has ended.
    pub(in crate::shard) fn find(&mut self, of: ConnectionRef) -> Option<&mut Connection> {
        let place = self.places.get_mut(of.slot as usize)?;
        place
            .connection
            .as_deref_mut()
            .filter(|_| place.generation == of.generation)
    }

    pub(in crate::shard) fn reference(&self, slot: u32) -> ConnectionRef {
        let place = self.places.get(slot as usize);
        ConnectionRef {
            slot,
            generation: place.map_or(0, |place| place.generation),
        }
    }

    pub(in crate::shard) fn remove(&mut self, slot: u32) -> Option<Box<Connection>> {
        let place = self.places.get_mut(slot as usize)?;
        let connection = place.connection.take()?;
        place.generation = place.generation.wrapping_add(1);
        self.free.push(slot);
        Some(connection)
    }

    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.places.len() == self.free.len()
    }

    /// The slots in use.
    pub(in crate::shard) fn slots(&self) -> Vec<u32> {
        (0..self.places.len() as u32)
            .filter(|slot| self.get(*slot).is_some())
            .collect()
    }

    /// The slots of the connections in these spaces or of these principals, and a few others. Reads no connection.
    pub(in crate::shard) fn slots_of(
        &self,
        spaces: &[SpaceId],
        principals: &[Principal],
    ) -> Vec<u32> {
        let spaces = BTreeSet::from_iter(spaces.iter().map(tag));
        let principals = BTreeSet::from_iter(principals.iter().map(tag));
        let is_wanted = |place: &Place| {
            place.connection.is_some()
                && (spaces.contains(&place.tags.0) || principals.contains(&place.tags.1))
        };
        let places = (0..).zip(&self.places);
        places
            .filter_map(|(slot, place)| is_wanted(place).then_some(slot))
            .collect()
    }
}

/// Needs no secret: a collision costs one more look at a connection.
fn tag(value: &impl Hash) -> u16 {
    HashKey::new(0, 0).hash_one(value) as u16
}

/// A connection that may end while something is under way for it: its slot may then have another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) struct ConnectionRef {
    pub(in crate::shard) slot: u32,
    generation: u32,
}

impl ConnectionRef {
    pub(in crate::shard) fn in_shard(self, shard: ShardId) -> ConnId {
        ConnId {
            shard,
            slot: self.slot,
            generation: self.generation,
        }
    }
}

impl From<ConnId> for ConnectionRef {
    fn from(conn: ConnId) -> Self {
        Self {
            slot: conn.slot,
            generation: conn.generation,
        }
    }
}
