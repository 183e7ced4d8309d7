//! Which connection owns which session.
//!
//! Only apply changes it. A session of a node that has ended stays until another connection claims it, or until a
//! `Sweep` removes it.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{ConnId, Epoch, Incarnation, Principal, SessionKey},
    state::{catalog::Credential, replica::StoredWill},
};

/// A session's present owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionOwner {
    /// The incarnation that holds the connection; maybe ended and not yet swept.
    pub incarnation: Incarnation,
    /// The ownership: the place of its Claim.
    pub epoch: Epoch,
    /// The connection on its node.
    pub conn: ConnId,
    /// The credential that it proved.
    pub credential: Credential,
    /// What is published at the end of the ownership, except after a DISCONNECT or if the access was revoked.
    pub will: Option<Arc<StoredWill>>,
}

/// All sessions that have an owner; a clone is O(1). `owned` holds exactly those of `by_key`. Their number is bounded by the
/// connections that nodes accept, since each entry had one.
#[derive(Clone, Debug, Default)]
pub(super) struct SessionOwners {
    by_key: OrdMap<Arc<SessionKey>, SessionOwner>,
    /// The same sessions by epoch. The keys are shared with `by_key`: epochs are added in ascending order, which leaves
    /// the nodes of the tree half full, so their entries must be small.
    owned: OrdMap<(Incarnation, Epoch), Arc<SessionKey>>,
    /// How many of them each incarnation has; never 0.
    counts: OrdMap<Incarnation, usize>,
}

impl SessionOwners {
    /// A session's name as it is held here, if it is.
    pub(super) fn shared(&self, key: &SessionKey) -> Arc<SessionKey> {
        let known = self.by_key.get_key_value(key).map(|(known, _)| known);
        known.cloned().unwrap_or_else(|| Arc::new(key.clone()))
    }

    pub(super) fn entry(&self, key: &SessionKey) -> Option<(&Arc<SessionKey>, &SessionOwner)> {
        self.by_key.get_key_value(key)
    }

    /// Gives a session to a new owner. The owner before.
    pub(super) fn insert(
        &mut self,
        key: Arc<SessionKey>,
        session: SessionOwner,
    ) -> Option<SessionOwner> {
        self.owned
            .insert((session.incarnation, session.epoch), key.clone());
        *self.counts.entry(session.incarnation).or_default() += 1;
        let before = self.by_key.insert(key, session);
        if let Some(before) = &before {
            self.forget(before);
        }
        before
    }

    pub(super) fn remove(&mut self, key: &SessionKey) -> Option<SessionOwner> {
        let session = self.by_key.remove(key)?;
        self.forget(&session);
        Some(session)
    }

    fn forget(&mut self, owner: &SessionOwner) {
        self.owned.remove(&(owner.incarnation, owner.epoch));
        match self.counts.get_mut(&owner.incarnation) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.counts.remove(&owner.incarnation),
        }
    }

    /// Removes the session of the lowest epoch that an incarnation owns.
    pub(super) fn remove_first(
        &mut self,
        incarnation: Incarnation,
    ) -> Option<(Arc<SessionKey>, SessionOwner)> {
        let key = self.first(incarnation)?.clone();
        let session = self.remove(&key)?;
        Some((key, session))
    }

    /// Whether an incarnation owns a session.
    pub(super) fn has(&self, incarnation: Incarnation) -> bool {
        self.first(incarnation).is_some()
    }

    /// How many sessions an incarnation owns.
    pub(super) fn count(&self, incarnation: Incarnation) -> usize {
        self.counts.get(&incarnation).copied().unwrap_or(0)
    }

    /// By how many percent an incarnation owns more sessions than the average of those that have any.
    pub(super) fn surplus_percent(&self, incarnation: Incarnation) -> usize {
        let average = self.len() / self.counts.len().max(1);
        self.count(incarnation).saturating_sub(average) * 100 / average.max(1)
    }

    pub(super) fn get(&self, key: &SessionKey) -> Option<&SessionOwner> {
        self.by_key.get(key)
    }

    /// The owners of a principal's sessions.
    pub(super) fn of_principal(&self, principal: Principal) -> impl Iterator<Item = &SessionOwner> {
        let first = SessionKey::first_of(principal.space, Some(principal));
        let owners = self.by_key.range(first..);
        owners
            .take_while(move |(key, _)| key.principal == principal)
            .map(|(_, owner)| owner)
    }

    /// The session that a connection owns.
    pub(super) fn owned(&self, incarnation: Incarnation, epoch: Epoch) -> Option<&SessionKey> {
        self.owned.get(&(incarnation, epoch)).map(|key| &**key)
    }

    /// All sessions in the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SessionKey, &SessionOwner)> {
        self.by_key.iter().map(|(key, session)| (&**key, session))
    }

    /// The sessions from this key on, in order.
    pub(super) fn iter_from<'a>(
        &'a self,
        from: &SessionKey,
    ) -> impl Iterator<Item = (&'a SessionKey, &'a SessionOwner)> + use<'a> {
        let sessions = self.by_key.range(from.clone()..);
        sessions.map(|(key, session)| (&**key, session))
    }

    /// How many there are.
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    fn first(&self, incarnation: Incarnation) -> Option<&Arc<SessionKey>> {
        let ((owner, _), key) = self.owned.range((incarnation, Epoch::default())..).next()?;
        (*owner == incarnation).then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_stays_small() {
        // a leaf of a map is at least half full; two counters stand before the key that the maps share, and 48 bytes
        // are the shared client ID of 20 characters; a credential may be a certificate's fingerprint of 32 bytes
        let entries = size_of::<(Arc<SessionKey>, SessionOwner)>()
            + size_of::<((Incarnation, Epoch), Arc<SessionKey>)>();
        let key = 16 + size_of::<SessionKey>() + 48;
        assert!(
            2 * entries + key < 340,
            "{entries} bytes in two maps, {key} beside them"
        );
    }
}
