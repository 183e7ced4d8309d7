//! What happened to a connection, as shards and listeners report it. A refused login is here if it is known whose it would
//! have been; all others are in the log of the node alone.
//!
//! Made where it happens, so it holds bounded copies only; turned into a line by the writer.

use std::net::SocketAddr;

use mainstay_core::{
    ids::{Actor, Principal, ResourceId},
    protocol::reason::CloseReason,
    shard::{PublishRefusal, Scope},
    state::catalog::{Catalog, Credential, ShownFingerprint},
    time::WallTime,
};

use super::{ClientIdText, RefusedFilters, ShortText, TopicText};

/// One event of one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionEvent {
    pub wall: WallTime,
    /// Whose credentials the connection used.
    pub principal: Principal,
    /// If the principal is a user. Only its lines can gain fields: the others have the wording of Yandex IoT Core.
    pub user: Option<EventUser>,
    pub what: EventKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EventUser {
    /// The login name; empty for the anonymous user.
    pub name: ShortText,
    /// Unless the event has it already.
    pub client_id: Option<ClientIdText>,
}

/// What happened to a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Its CONNECT was accepted.
    Connected {
        credential: CredentialUsed,
        /// The client's own address.
        address: SocketAddr,
        /// The client's name for itself.
        client_id: ClientIdText,
    },
    /// Filters of a SUBSCRIBE got 0x80.
    SubscribeFailed {
        filters: RefusedFilters,
    },
    /// Filters of a SUBSCRIBE got 0x80, since the client has as many subscriptions as it may.
    TooManySubscriptions {
        filters: RefusedFilters,
    },
    /// It publishes more than its device or its space may, and is not read for a while.
    Throttled {
        scope: Scope,
    },
    /// There are as many persistent sessions as its device or its space may have.
    SessionRefused,
    /// Its registry or broker has as many retained messages as it may, and what it published was not retained.
    RetainedFull,
    /// A message of an MQTT 5 client was refused with a reason code; the connection stays open.
    MessageRefused {
        topic: TopicText,
        why: PublishRefusal,
        /// Lines that were left out since the last one with this reason.
        left_out: u64,
    },
    /// A message without permission was dropped, as the broker's label asks; the connection stays open.
    MessageIgnored {
        topic: TopicText,
        left_out: u64,
    },
    /// The client was accepted without its will.
    WillDropped {
        topic: TopicText,
        why: PublishRefusal,
    },
    /// A login was refused.
    LoginRefused {
        cause: LoginFailure,
        /// What is wrong with a certificate or token.
        detail: Option<ShortText>,
        /// The client's own address.
        address: SocketAddr,
        client_id: ClientIdText,
        /// Lines that were left out since the last one with this cause.
        left_out: u32,
    },
    /// A connection was refused, because there are as many as there may be.
    ConnectionRefused {
        limit: ConnectionLimit,
    },
    /// The API refused to publish in its name.
    PublishRefused {
        limit: PublishLimit,
    },
    /// The queue of one of its persistent sessions is full, and loses messages.
    QueueFull {
        client_id: ClientIdText,
    },
    Disconnected {
        reason: DisconnectCause,
    },
    /// A filter of a SUBSCRIBE was refused for a reason other than permissions or limits, such as an unknown stream.
    FilterUnusable {
        filter: TopicText,
        reason: &'static str,
    },
    /// One of its stream readers waits, ends or misses messages.
    StreamNotice {
        client_id: ClientIdText,
        filter: TopicText,
        text: ShortText,
    },
}

/// Why a login was refused. Whoever knows the ID can have caused it, except where the credential or certificate is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LoginFailure {
    WrongPassword,
    /// Too many wrong passwords came from the address, so this one was not checked.
    Unchecked,
    NoCredential,
    UnknownCertificate,
    /// A certificate of a kind or date that is not accepted.
    BadCertificate,
    BadToken,
    /// The certificate or token is valid, but its user or device does not exist and was not created.
    NoIdentity,
    /// The certificate is that of this ID, and the user name is another one's.
    OtherUserName,
    BadClientId,
    /// The credential is right, and its registry is disabled.
    Disabled,
    /// The credential is right, and its user or device is disabled.
    IdentityDisabled,
    /// The CONNECT asks for a protocol version or feature that is not available; the credential was not checked.
    Unsupported(&'static str),
    /// By the HTTP service or old broker of an issuer.
    RefusedByService,
    /// That gave no answer.
    ServiceFailed,
}

/// Whose connections are as many as there may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionLimit {
    Device,
    Space,
    User,
}

/// Why the API publishes no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishLimit {
    /// Messages or bytes a second.
    Rate,
    Retained,
}

/// The credential that a connection used, as it is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialUsed {
    /// A certificate; without its fingerprint where it was removed before it could be looked up.
    Certificate(Option<ShownFingerprint>),
    /// The password of this ID.
    Password(ResourceId),
    /// The same for a user, whose line need not have the wording of Yandex IoT Core.
    UserPassword(ResourceId),
    /// A certificate of the issuer with this name.
    Issued(ShortText),
    /// A JWT of the issuer with this name.
    Token(ShortText),
    /// A password that the HTTP service of the issuer with this name accepted.
    Service(ShortText),
    Anonymous,
}

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DisconnectCause {
    /// It published without the right to; as [`CloseReason::NotAuthorized`], with the topic.
    PublishDenied {
        /// The topic as it was sent.
        topic: TopicText,
    },
    Closed(CloseReason),
}

impl CredentialUsed {
    /// How a credential of a principal is shown.
    pub fn new(catalog: Option<&Catalog>, principal: &Principal, credential: &Credential) -> Self {
        let issuer = |id: &ResourceId| catalog?.issuer(&principal.space, id);
        let name =
            |id: &ResourceId| ShortText::new(issuer(id).map_or("removed", |issuer| &*issuer.name));
        let is_service =
            |id: &ResourceId| issuer(id).is_some_and(|issuer| issuer.settings.service().is_some());
        let fingerprint = match (credential, principal.actor) {
            (Credential::Password(id), Actor::User(_)) => return Self::UserPassword(*id),
            (Credential::Password(id), _) => return Self::Password(*id),
            (Credential::Issued(issuance, _), _) => return Self::Issued(name(&issuance.issuer)),
            (Credential::Token(issuance), _) if is_service(&issuance.issuer) => {
                return Self::Service(name(&issuance.issuer));
            }
            (Credential::Token(issuance), _) => return Self::Token(name(&issuance.issuer)),
            (Credential::Anonymous | Credential::AnyLogin, _) => return Self::Anonymous,
            (Credential::Certificate(fingerprint), _) => fingerprint,
        };
        let resource = catalog.and_then(|catalog| catalog.get(&principal.resource_id()));
        let shown = resource.and_then(|resource| {
            let mut certificates = resource.certificates.iter();
            certificates.find(|certificate| certificate.fingerprint == *fingerprint)
        });
        Self::Certificate(shown.map(|certificate| certificate.shown))
    }
}

impl ConnectionEvent {
    /// In whose log it stands: that of a registry or broker has its own login and its users, but not its devices.
    pub(crate) fn resource(&self) -> ResourceId {
        match self.principal.actor {
            Actor::Device(device) => device,
            Actor::Registry | Actor::Broker | Actor::User(_) => self.principal.space.id(),
        }
    }
}
