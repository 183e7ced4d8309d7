//! Who may use the API: bearer tokens, by the hash of their secret, and service accounts, by their public key.
//!
//! Secrets must never come here. Whether a token has expired is decided by the time of day of the node that asks. It is
//! deleted only when its lifetime has passed by the cluster's clock too, so that a wrong time of day deletes none,
//! unless there are too many tokens.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, ResourceId},
    state::{catalog::Conflict, deadlines::Deadlines},
    time::{ClusterTime, WallTime},
};

// Apply decides by these two, and snapshots are read through the same checks. So a change needs a new feature level, see
// node/docs/develop/adding-features.md#a-limit-that-apply-checks.

/// Tokens of the cluster: each client of the API holds one or two at a time.
const MAX_TOKENS: usize = 100_000;
/// Service accounts of the cluster.
const MAX_ACCOUNTS: usize = 10_000;
/// How many expired tokens are deleted when one is added.
const EXPIRE_AT_ONCE: usize = 4;
/// A token can be made with another token, and so on. Such a chain has at most this many.
const MAX_ANCESTORS: usize = 4;

/// What a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// All, tokens of others too.
    Admin,
    /// Read and change resources, publish.
    Editor,
    /// Read resources and logs.
    Viewer,
    /// Publish by the data services.
    Publisher,
    /// Read resources and connection logs, as a viewer.
    Operator,
    /// Create, follow and confirm backups. From feature level 10 on.
    Backup,
}

impl Role {
    /// The roles that every feature level has.
    pub const ALL: [Self; 5] = [
        Self::Admin,
        Self::Editor,
        Self::Viewer,
        Self::Publisher,
        Self::Operator,
    ];

    pub fn label(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Admin => "admin",
            Self::Editor => "editor",
            Self::Viewer => "viewer",
            Self::Publisher => "publisher",
            Self::Operator => "operator",
        }
    }
}

/// A role, on one folder or on all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub role: Role,
    /// The folder; all if none.
    pub folder: Option<FolderId>,
}

/// SHA-256 of a token's secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(..)")
    }
}

/// What a token ends with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenParent {
    /// The token that it was made with.
    Token(ResourceId),
    /// The service account that it was made for.
    Account(ResourceId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Its ID: the subject of what is done with it.
    pub id: ResourceId,
    pub hash: TokenHash,
    pub grant: Grant,
    pub name: Arc<str>,
    /// When it was made.
    pub created_at: WallTime,
    /// When it ends by itself.
    pub expires_at: Option<WallTime>,
    /// What it ends with.
    pub parent: Option<TokenParent>,
}

impl Token {
    /// The token that requested this one for a service account, and that it ends with too. Such a token has no name of its own, so
    /// `name` stores the ID, which lets every feature level keep it.
    fn requester(&self) -> Option<ResourceId> {
        let is_for_account = matches!(self.parent, Some(TokenParent::Account(_)));
        self.name.parse().ok().filter(|_| is_for_account)
    }

    /// `None` if it does not expire.
    fn lifetime(&self) -> Option<Duration> {
        self.expires_at.map(|end| end.since(self.created_at))
    }
}

/// A program's account, which proves itself by a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccount {
    /// Its ID, the issuer of its assertions.
    pub id: ResourceId,
    /// Its key's ID, their `kid`.
    pub key: ResourceId,
    /// Its public key, DER of SubjectPublicKeyInfo.
    pub public_key: Bytes,
    pub name: Arc<str>,
    /// What it may do.
    pub grant: Grant,
    /// When it was made.
    pub created_at: WallTime,
}

/// Tokens and service accounts; a clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    by_id: OrdMap<ResourceId, Arc<Token>>,
    by_hash: OrdMap<TokenHash, ResourceId>,
    by_expiry: OrdSet<(WallTime, ResourceId)>,
    /// When tokens may be deleted, by the cluster's clock.
    ends: Deadlines<ResourceId>,
    accounts: OrdMap<ResourceId, Arc<ServiceAccount>>,
    account_names: OrdMap<Arc<str>, ResourceId>,
}

impl Tokens {
    /// Adds a token; the same again is left as it is (`false`). `now` is the time of day of whoever asked, `time` that
    /// of the cluster's clock if there is one.
    ///
    /// # Errors
    /// When its ID or hash are taken, its parent is gone, or there are too many.
    pub fn add(
        &mut self,
        token: Token,
        now: WallTime,
        time: Option<ClusterTime>,
    ) -> Result<bool, Conflict> {
        if self
            .by_id
            .get(&token.id)
            .is_some_and(|present| **present == token)
        {
            return Ok(false);
        }
        for _ in 0..EXPIRE_AT_ONCE {
            let by_day = || self.by_expiry.get_min().filter(|(at, _)| *at <= now);
            let over = match time {
                Some(time) => self.ends.due(time).next(),
                None => by_day().map(|(_, id)| *id),
            };
            match over {
                Some(id) => self.forget(id),
                None => break,
            };
        }
        if self.by_id.contains_key(&token.id) || self.by_hash.contains_key(&token.hash) {
            return Err(Conflict::IdTaken);
        }
        if token
            .parent
            .is_some_and(|parent| !self.are_parents_valid(parent, now))
        {
            return Err(Conflict::NotFound);
        }
        if self.by_id.len() >= MAX_TOKENS {
            let over = time.and_then(|_| self.first_expired(now));
            self.forget(over.ok_or(Conflict::TooMany)?);
        }
        if let (Some(lifetime), Some(time)) = (token.lifetime(), time) {
            self.ends.set(token.id, time + lifetime);
        }
        if let Some(at) = token.expires_at {
            self.by_expiry.insert((at, token.id));
        }
        self.by_hash.insert(token.hash, token.id);
        self.by_id.insert(token.id, Arc::new(token));
        Ok(true)
    }

    /// Removes a token.
    ///
    /// # Errors
    /// When there is none.
    pub fn remove(&mut self, id: ResourceId) -> Result<(), Conflict> {
        if self.forget(id) {
            Ok(())
        } else {
            Err(Conflict::NotFound)
        }
    }

    /// Adds a service account; the same again is left as it is (`false`).
    ///
    /// # Errors
    /// When its ID or name are taken, or there are too many.
    pub(crate) fn add_account(&mut self, account: ServiceAccount) -> Result<bool, Conflict> {
        if let Some(present) = self.accounts.get(&account.id) {
            return if **present == account {
                Ok(false)
            } else {
                Err(Conflict::IdTaken)
            };
        }
        if self.accounts.len() >= MAX_ACCOUNTS {
            return Err(Conflict::TooMany);
        }
        if let Some(&by) = self.account_names.get(&account.name) {
            return Err(Conflict::NameTaken { by });
        }
        self.account_names
            .insert(Arc::clone(&account.name), account.id);
        self.accounts.insert(account.id, Arc::new(account));
        Ok(true)
    }

    /// Removes a service account.
    ///
    /// # Errors
    /// When there is none.
    pub(crate) fn remove_account(&mut self, id: ResourceId) -> Result<(), Conflict> {
        let account = self.accounts.remove(&id).ok_or(Conflict::NotFound)?;
        self.account_names.remove(&account.name);
        Ok(())
    }

    /// The token of a secret, if it is valid, with all tokens and accounts that it was made with.
    pub fn find(&self, hash: &TokenHash, now: WallTime) -> Option<&Arc<Token>> {
        let id = self.by_hash.get(hash)?;
        self.by_id.get(id).filter(|_| self.is_valid(*id, now))
    }

    /// Whether neither a token nor anything that it derives from is revoked or has expired.
    pub fn is_valid(&self, id: ResourceId, now: WallTime) -> bool {
        self.requesters(id)
            .all(|id| self.are_parents_valid(TokenParent::Token(id), now))
    }

    /// A token, the one that requested it for a service account, and so on.
    pub fn requesters(&self, id: ResourceId) -> impl Iterator<Item = ResourceId> {
        // The bound ends a cycle, which only damaged data can have.
        std::iter::successors(Some(id), |id| self.by_id.get(id)?.requester()).take(MAX_TOKENS)
    }

    /// A token by its ID, expired or not.
    pub fn get(&self, id: &ResourceId) -> Option<&Arc<Token>> {
        self.by_id.get(id)
    }

    pub fn account(&self, id: &ResourceId) -> Option<&Arc<ServiceAccount>> {
        self.accounts.get(id)
    }

    /// How many tokens are held, expired ones that nothing removed yet included.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is neither a token nor a service account.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.accounts.is_empty()
    }

    /// All tokens in the order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.by_id.values()
    }

    /// All service accounts in the order of their IDs.
    pub fn accounts(&self) -> impl Iterator<Item = &Arc<ServiceAccount>> {
        self.accounts.values()
    }

    /// Adds a token from a snapshot; `false` if its ID or hash is taken. Its parent may be deleted already.
    pub(crate) fn restore(&mut self, token: Token) -> bool {
        if self.by_id.contains_key(&token.id) || self.by_hash.contains_key(&token.hash) {
            return false;
        }
        if let Some(at) = token.expires_at {
            self.by_expiry.insert((at, token.id));
        }
        self.by_hash.insert(token.hash, token.id);
        self.by_id.insert(token.id, Arc::new(token));
        true
    }

    /// When a token may be deleted, by the cluster's clock.
    pub(crate) fn end(&self, id: &ResourceId) -> Option<ClusterTime> {
        self.ends.get(id)
    }

    /// Sets the end of a token from a snapshot; `false` if there is no such token.
    pub(crate) fn restore_end(&mut self, id: ResourceId, end: ClusterTime) -> bool {
        let is_known = self.by_id.contains_key(&id);
        if is_known {
            self.ends.set(id, end);
        }
        is_known
    }

    /// Gives tokens that are older than the cluster's clock their whole lifetime again. Goes through up to `max`
    /// tokens from `from` on, and returns the next one, if there is one.
    pub(crate) fn restart_expiry(
        &mut self,
        from: ResourceId,
        now: ClusterTime,
        max: usize,
    ) -> Option<ResourceId> {
        let looked_at = self.by_id.range(from..).take(max.saturating_add(1));
        let looked_at: Vec<_> = looked_at
            .map(|(id, token)| (*id, token.lifetime()))
            .collect();
        for (id, lifetime) in looked_at.iter().take(max) {
            if let (Some(lifetime), None) = (lifetime, self.ends.get(id)) {
                self.ends.set(*id, now + *lifetime);
            }
        }
        looked_at.get(max).map(|(id, _)| *id)
    }

    fn are_parents_valid(&self, from: TokenParent, now: WallTime) -> bool {
        let mut next = Some(from);
        for _ in 0..MAX_ANCESTORS {
            match next {
                None => return true,
                Some(TokenParent::Account(id)) => return self.accounts.contains_key(&id),
                Some(TokenParent::Token(id)) => {
                    let Some(token) = self.by_id.get(&id) else {
                        return false;
                    };
                    if token.expires_at.is_some_and(|at| at <= now) {
                        return false;
                    }
                    next = token.parent;
                }
            }
        }
        next.is_none()
    }

    /// Of the tokens that have expired by a time of day, the one to delete first.
    fn first_expired(&self, now: WallTime) -> Option<ResourceId> {
        let is_expired = |at: WallTime| at <= now;
        let (_, oldest) = self.by_expiry.get_min().filter(|(at, _)| is_expired(*at))?;
        let first = self.ends.due(ClusterTime(u64::MAX)).find(|id| {
            let token = self.by_id.get(id);
            token
                .and_then(|token| token.expires_at)
                .is_some_and(is_expired)
        });
        // Those from before the cluster's clock may have no end yet.
        Some(first.unwrap_or(*oldest))
    }

    fn forget(&mut self, id: ResourceId) -> bool {
        let Some(token) = self.by_id.remove(&id) else {
            return false;
        };
        self.ends.remove(id);
        self.by_hash.remove(&token.hash);
        if let Some(at) = token.expires_at {
            self.by_expiry.remove(&(at, id));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(n: usize, expires_at: i64) -> Token {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&n.to_be_bytes());
        // Five bits of each byte are used.
        let random = std::array::from_fn(|at| (n >> (5 * at).min(63)) as u8);
        Token {
            id: ResourceId::from_random(random),
            hash: TokenHash(hash),
            grant: Grant {
                role: Role::Viewer,
                folder: None,
            },
            name: "".into(),
            created_at: WallTime(0),
            expires_at: Some(WallTime(expires_at)),
            parent: None,
        }
    }

    #[test]
    fn at_the_bound_an_expired_token_gives_way_and_a_valid_one_does_not() {
        const HOUR: i64 = 3_600_000_000_000;
        let mut tokens = Tokens::default();
        for n in 0..MAX_TOKENS {
            // The first three have expired after two hours.
            let hours = if n < 3 { 2 - n.min(1) } else { 9 };
            let lifetime = i64::try_from(hours).unwrap() * HOUR;
            assert_eq!(tokens.add(token(n, lifetime), WallTime(0), None), Ok(true));
        }
        let now = WallTime(2 * HOUR);
        let before = tokens.clone();
        // The cluster's clock begins, and gives all of them their whole life again.
        let time = Some(ClusterTime(0));
        let next = tokens.restart_expiry(ResourceId::LOWEST, ClusterTime(0), MAX_TOKENS);
        assert_eq!(next, None);
        for mut tokens in [tokens, before] {
            for n in 0..3 {
                let added = tokens.add(token(MAX_TOKENS + n, 9 * HOUR), now, time);
                assert_eq!(added, Ok(true));
                assert_eq!(tokens.len(), MAX_TOKENS);
            }
            for n in 0..3 {
                assert!(tokens.get(&token(n, 0).id).is_none());
            }
            let added = tokens.add(token(MAX_TOKENS + 3, 9 * HOUR), now, time);
            assert_eq!(added, Err(Conflict::TooMany));
        }
    }
}
