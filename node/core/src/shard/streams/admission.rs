//! Limits the stream readers of a node, so that no login or tenant locks out another.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    ids::{Principal, SpaceId},
    limits::{NODE_STREAM_READERS, is_user_share_used},
};

/// On a full node, each registry or broker still gets so many readers, and so does its own login.
const RESERVED_READERS: usize = 4;

/// The stream readers of all shards of a node. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct NodeReaders(Arc<Mutex<BTreeMap<Scope, usize>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Node,
    Space(SpaceId),
    Login(Principal),
}

/// Counts one reader for as long as it exists.
#[derive(Debug)]
pub(super) struct ReaderPermit(NodeReaders, Principal);

impl NodeReaders {
    /// `replaces`: another reader of the login ends when this one starts.
    pub(super) fn admit(&self, login: Principal, replaces: bool) -> Option<ReaderPermit> {
        let mut counts = self.lock();
        let [node, space, own] =
            scopes(login).map(|scope| counts.get(&scope).copied().unwrap_or(0));
        let is_reserved = space < RESERVED_READERS
            || login.resource_id() == login.space.id() && own < RESERVED_READERS;
        if is_user_share_used(NODE_STREAM_READERS, node, |least| own >= least)
            && !is_reserved
            && !replaces
        {
            return None;
        }
        for scope in scopes(login) {
            *counts.entry(scope).or_default() += 1;
        }
        Some(ReaderPermit(self.clone(), login))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Scope, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ReaderPermit {
    fn drop(&mut self) {
        let mut counts = self.0.lock();
        for scope in scopes(self.1) {
            if let Some(count @ 2..) = counts.remove(&scope) {
                counts.insert(scope, count - 1);
            }
        }
    }
}

fn scopes(login: Principal) -> [Scope; 3] {
    [Scope::Node, Scope::Space(login.space), Scope::Login(login)]
}
