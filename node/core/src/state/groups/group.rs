//! One group and its members. The structs with serde are stored by the position of their fields.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{ConnId, Incarnation, NodeSlot, Principal, SessionKey, SpaceId},
    protocol::{
        codec::{QoS, SubscriptionOptions},
        topic::TopicFilter,
    },
    state::catalog::{Catalog, TopicForm},
};

/// Names a group within its space. The granted filters are part of it: by the text alone, two devices on
/// `$share/g/$me/device/commands` would get each other's commands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupName {
    /// `$share/GROUP/FILTER`.
    pub asked: TopicFilter,
    /// `FILTER` alone.
    pub filter: TopicFilter,
    pub form: TopicForm,
    /// What it may read.
    pub canonical: Vec<TopicFilter>,
    /// What it may read through aliases.
    pub aliased: Vec<TopicFilter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSubscription {
    pub name: Arc<GroupName>,
    pub qos: QoS,
    pub options: SubscriptionOptions,
}

/// Each kind has groups of its own, so that a device or an anonymous client cannot take the messages of a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LoginKind {
    /// A named user, or the login of the registry or broker. Below feature level 8, every login.
    Backend,
    Device,
    Anonymous,
}

#[derive(Clone, Debug)]
pub struct Group {
    pub space: SpaceId,
    pub name: Arc<GroupName>,
    pub kind: LoginKind,
    /// The running incarnation that dispatches its messages. It changes only when that incarnation ends, so there are
    /// never two.
    pub consumer: Option<Incarnation>,
    /// Empty only while the group is [kept](super::Groups::keep).
    pub members: OrdMap<Arc<SessionKey>, Member>,
    /// How many members have a connection.
    pub connected: u32,
    /// The Maximum Packet Size of the members that have one.
    pub max_packets: OrdMap<Arc<SessionKey>, u32>,
    /// The offline members whose last connection sent DISCONNECT. Empty below feature level 11.
    pub(crate) disconnected: OrdSet<Arc<SessionKey>>,
    /// The login of the last member, while there is none. `None` below feature level 11.
    pub(super) last_login: Option<Principal>,
}

impl Group {
    /// Whether an `allow join` rule names the group; O(log n). A group of devices can only predate such a rule, and is not reserved.
    pub fn is_reserved(&self, catalog: &Catalog) -> bool {
        self.kind != LoginKind::Device
            && (catalog.reservations()).contains(self.space, self.name.group())
    }

    /// The login that the backlog counts for: that of the first member, or of the last one that has left.
    pub fn login(&self) -> Option<Principal> {
        let first = self.members.get_min().map(|(key, _)| key.principal);
        first.or(self.last_login)
    }

    pub(crate) fn members_of(
        &self,
        login: Principal,
    ) -> impl Iterator<Item = (&Arc<SessionKey>, &Member)> {
        let later = self
            .members
            .range(SessionKey::first_of(login.space, Some(login))..);
        later.take_while(move |(key, _)| key.principal == login)
    }

    pub fn connections(&self) -> impl Iterator<Item = &MemberConnection> {
        let members = self.members.values();
        members.filter_map(|member| member.connection.as_ref())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub qos: QoS,
    pub options: SubscriptionOptions,
    /// `None` while a persistent session is offline, or the member is suspended. Its node may have ended.
    pub connection: Option<MemberConnection>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberConnection {
    pub address: MemberAddress,
    /// How many messages it may leave unacknowledged.
    pub window: u16,
}

/// One subscription of one connection; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberAddress {
    pub node: NodeSlot,
    pub incarnation: Incarnation,
    pub conn: ConnId,
    /// The connection's number for the subscription.
    pub subscription: u32,
}
