//! Enforces the rules and publish rates of users and the lifetime of issued credentials on the connections of a shard.
//!
//! A subscription is not narrowed to what its user may read, so a change of permissions leaves it in place. Deliveries are
//! checked instead, unless the rules allow all that the connection subscribes to.

use std::{
    fmt,
    hash::{BuildHasher, Hasher},
    sync::Arc,
};

use crate::{
    ids::{ResourceId, SessionKey},
    limits::STEP_WORK,
    protocol::{
        reason::{CloseReason, DropReason},
        topic::TopicFilter,
    },
    shard::{
        Buckets, Quota, Rates, Shard,
        connection::{ConnectionQuota, Flag},
    },
    state::catalog::{
        Catalog, Credential, PacketFlags, Permissions, RuleAction, SerialHash, SessionGrant,
        other_devices::{MONITORING, PRESENCE, is_of_other},
    },
    time::Moment,
};

/// The default limit of a user's subscriptions stays below this with the rules of a built-in role.
const MAX_READ_COMPARISONS: usize = 8 * STEP_WORK;

#[derive(Default)]
pub(super) struct ClientAccessTable {
    /// By slot. Other logins have no entry, and pay nothing for it.
    clients: Vec<Option<Box<ClientAccess>>>,
    /// See [`Shard::share_user_buckets`].
    user_buckets: Option<Box<FindBuckets>>,
}

type FindBuckets = dyn Fn(ResourceId, Rates) -> Arc<Buckets> + Send;

impl fmt::Debug for ClientAccessTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clients.fmt(f)
    }
}

#[derive(Debug)]
struct ClientAccess {
    credential: Credential,
    /// See [`Shard::set_signers`].
    signers: Box<[SerialHash]>,
    expires_at: Option<Moment>,
    grant: Option<Arc<SessionGrant>>,
    /// A decision on a PUBLISH then does not hold for the next one to the same topic.
    has_conditions: bool,
    /// `None` for a device.
    permissions: Option<Permissions>,
    /// Equal for clients with the same read rules, so that one decision serves a whole fan-out. Set while deliveries are checked.
    read_class: u64,
}

impl ClientAccessTable {
    /// Adds a connection, if it is of a user or has an issued credential.
    pub(super) fn insert(
        &mut self,
        slot: u32,
        key: &SessionKey,
        (credential, expires_at): (Credential, Option<Moment>),
        grant: Option<Arc<SessionGrant>>,
        catalog: Option<&Catalog>,
    ) {
        if !key.principal.is_user()
            && matches!(
                credential,
                Credential::Password(_) | Credential::Certificate(_)
            )
        {
            return;
        }
        let permissions =
            catalog.and_then(|catalog| catalog.session_permissions(key, grant.as_ref()));
        let at = slot as usize;
        self.clients
            .resize_with(self.clients.len().max(at + 1), || None);
        self.clients[at] = Some(Box::new(ClientAccess {
            credential,
            signers: Box::default(),
            expires_at,
            has_conditions: grant.as_ref().is_some_and(|grant| grant.has_conditions()),
            grant,
            permissions,
            read_class: 0,
        }));
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.clients.get_mut(slot as usize).map(Option::take);
    }

    #[inline]
    pub(super) fn permissions(&self, slot: u32) -> Option<&Permissions> {
        self.get(slot)?.permissions.as_ref()
    }

    /// 0 unless the client is a user.
    pub(super) fn rule_count(&self, slot: u32) -> usize {
        self.permissions(slot).map_or(0, Permissions::rule_count)
    }

    /// Whether the rules of a user allow it.
    #[inline]
    pub(super) fn may_publish(&self, slot: u32, topic: &str, flags: PacketFlags) -> bool {
        self.permissions(slot)
            .is_some_and(|permissions| permissions.allows_publish(topic, flags))
    }

    #[inline]
    pub(super) fn has_conditions(&self, slot: u32) -> bool {
        self.get(slot).is_some_and(|access| access.has_conditions)
    }

    pub(super) fn grant(&self, slot: u32) -> Option<&Arc<SessionGrant>> {
        self.get(slot)?.grant.as_ref()
    }

    pub(super) fn is_anonymous(&self, slot: u32) -> bool {
        (self.get(slot)).is_some_and(|access| access.credential == Credential::Anonymous)
    }

    pub(super) fn expires_at(&self, slot: u32) -> Option<Moment> {
        self.get(slot)?.expires_at
    }

    #[inline]
    fn get(&self, slot: u32) -> Option<&ClientAccess> {
        self.clients.get(slot as usize)?.as_deref()
    }

    fn get_mut(&mut self, slot: u32) -> Option<&mut ClientAccess> {
        self.clients.get_mut(slot as usize)?.as_deref_mut()
    }
}

impl Shard {
    /// `find` returns the buckets that all connections of a user on this node share at these rates. Without it, the rates
    /// of roles are not enforced.
    pub fn share_user_buckets(
        &mut self,
        find: impl Fn(ResourceId, Rates) -> Arc<Buckets> + Send + 'static,
    ) {
        self.access.user_buckets = Some(Box::new(find));
    }

    /// To be called right after [`Self::handle_login`], with the CA certificates above the client's own. Revoking one of them
    /// closes the connection. They are not part of the [`Credential`], which every node stores for every session.
    pub fn set_signers(&mut self, now: Moment, slot: u32, signers: Vec<SerialHash>) {
        let Some(access) = self.access.get_mut(slot) else {
            return;
        };
        access.signers = signers.into();
        // The login may have been checked before a revocation that this shard has already handled.
        if self.has_revoked_signer(slot) {
            self.outbox.close_before_requests = true;
            self.close(now, slot, CloseReason::AuthRevoked);
        }
    }

    /// Takes a user's rules and rates from the current table. Returns whether the rules may have changed.
    pub(super) fn load_permissions(&mut self, slot: u32) -> bool {
        self.load_rates(slot);
        let mut load = || {
            let (access, key) = (self.access.get_mut(slot)?, &self.connections.get(slot)?.key);
            let current = self
                .cluster
                .catalog()?
                .session_permissions(key, access.grant.as_ref())?;
            let is_same = access
                .permissions
                .as_ref()
                .is_some_and(|before| before.is_same(&current));
            access.permissions = Some(current);
            Some(!is_same)
        };
        load().unwrap_or(false)
    }

    fn load_rates(&mut self, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let principal = connection.key.principal;
        let Some(catalog) = self.cluster.catalog().filter(|_| principal.is_user()) else {
            return;
        };
        let limits = catalog.user_limits(&principal);
        let rates = Rates {
            messages: limits.messages_per_second.unwrap_or(0).into(),
            bytes: limits.bytes_per_second.unwrap_or(0).into(),
        };
        let find = self
            .access
            .user_buckets
            .as_ref()
            .filter(|_| !rates.is_unlimited());
        let user = find.map(|find| find(principal.resource_id(), rates));
        if let Some(quota) = &mut connection.quota {
            if !quota.set_user(user) {
                connection.quota = None;
            }
        } else if user.is_some() {
            let quota = Quota {
                user,
                ..Quota::default()
            };
            connection.quota = Some(Box::new(ConnectionQuota::new(quota)));
        }
    }

    /// Checks a client's deliveries from now on, unless it may read all of these filters. A client with so many
    /// subscriptions and rules that comparing them would take long is always checked.
    pub(super) fn check_reads_of<'a>(
        &mut self,
        slot: u32,
        mut filters: impl Iterator<Item = &'a TopicFilter>,
    ) {
        let connection = self.connections.get_mut(slot);
        let Some(connection) = connection.filter(|one| !one.has(Flag::ChecksReads)) else {
            return;
        };
        let principal = connection.key.principal;
        if !principal.is_user() {
            let covers_others = filters.any(|filter| {
                is_of_other(&principal, MONITORING, filter.as_str())
                    || is_of_other(&principal, PRESENCE, filter.as_str())
            });
            connection.set(Flag::ChecksReads, covers_others);
        } else if let Some(access) = self.access.get_mut(slot)
            && let Some(permissions) = &access.permissions
            && (connection.subscriptions.len() * permissions.rule_count() > MAX_READ_COMPARISONS
                || !permissions.reads_all(filters))
        {
            let mut hasher = self.settings.hash.build_hasher();
            permissions.hash_read_rules(&mut hasher);
            access.read_class = hasher.finish();
            connection.set(Flag::ChecksReads, true);
        }
    }

    /// Removes the sessions that may not read a canonical topic from those that were just matched.
    #[inline]
    pub(super) fn exclude_unreadable(&mut self, topic: &str) {
        if self.subscriptions.has_checked_receivers {
            self.check_receivers(topic);
        }
    }

    #[inline(never)]
    fn check_receivers(&mut self, topic: &str) {
        let mut last = None;
        self.subscriptions.receivers.retain(|slot| {
            let connection = self.connections.get(*slot);
            let Some(connection) = connection.filter(|one| one.has(Flag::ChecksReads)) else {
                return true;
            };
            if !connection.key.principal.is_user() {
                return !is_of_other(&connection.key.principal, PRESENCE, topic);
            }
            let Some(access) = self.access.get(*slot) else {
                return true;
            };
            if let Some((class, is_allowed)) = last
                && class == access.read_class
            {
                return is_allowed;
            }
            let permissions = access.permissions.as_ref();
            let is_allowed =
                permissions.is_some_and(|permissions| permissions.allows(RuleAction::Read, topic));
            last = Some((access.read_class, is_allowed));
            is_allowed
        });
    }

    /// Whether the credential of a user, or an issued one, is no longer valid.
    pub(super) fn has_lost_access(&self, slot: u32) -> bool {
        let connection = self.connections.get(slot).zip(self.access.get(slot));
        connection
            .zip(self.cluster.catalog())
            .is_some_and(|((connection, access), catalog)| {
                !catalog.is_login_allowed(&connection.key.principal, access.credential)
            })
            || self.has_revoked_signer(slot)
    }

    fn has_revoked_signer(&self, slot: u32) -> bool {
        let connection = self.connections.get(slot).zip(self.access.get(slot));
        connection
            .zip(self.cluster.catalog())
            .is_some_and(|((connection, access), catalog)| {
                let space = connection.space_id();
                access
                    .signers
                    .iter()
                    .any(|signer| catalog.is_revoked_in(&space, signer))
            })
    }

    /// Applies changed rules to a user's subscriptions and waiting messages.
    pub(super) fn apply_permissions(&mut self, now: Moment, slot: u32) {
        let (true, Some(table)) = (self.load_permissions(slot), self.cluster.table.clone()) else {
            return;
        };
        let Some((connection, permissions)) = self
            .connections
            .get_mut(slot)
            .zip(self.access.permissions(slot))
        else {
            return;
        };
        let space = connection.space_id();
        let queue = connection.persistent.as_mut();
        let has_suspension = queue.is_some_and(|queue| queue.handle_new_rules());
        let dropped = connection
            .outbound
            .drop_waiting(|name| !permissions.allows_name(&space, name, &table.catalog));
        self.counters.dropped(DropReason::NotAuthorized, dropped);
        let subscriptions = connection.subscriptions.iter();
        let filters: Vec<TopicFilter> = subscriptions
            .flat_map(|one| &one.routes)
            .map(|route| route.filter.clone())
            .collect();
        connection.set(Flag::ChecksReads, false);
        self.subscriptions.outdate_match();
        self.check_reads_of(slot, filters.iter());
        if dropped > 0 || has_suspension {
            self.fill_output(now, slot);
        }
    }
}
