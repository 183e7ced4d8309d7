//! The line of an event: the service's own words, and ours in the same style.

use std::fmt::Write;

use mainstay_core::{
    protocol::reason::CloseReason,
    shard::{PublishRefusal, Scope},
};

use super::{
    ConnectionEvent, ConnectionLimit, CredentialUsed, DisconnectCause, EventKind, Level,
    LoginFailure, PublishLimit, RefusedFilters, ShortText, TopicText,
    escape::push_quoted,
    excerpt::{FILTERS_BYTES, SHOWN_CLIENT_ID_BYTES, SHOWN_TEXT_BYTES, SHOWN_TOPIC_BYTES},
};

const RETAINED_FULL: &str = "the registry or broker has as many retained messages as it may";
/// Bytes of a line at most: all filters that it shows, quotes, what was cut, and the words around them.
pub(super) const MESSAGE_BYTES: usize = 2_560;
/// Bytes that the name of a user adds at most.
pub(super) const USER_BYTES: usize = SHOWN_TEXT_BYTES + 32;
/// The same for its client ID.
pub(super) const CLIENT_ID_BYTES: usize = SHOWN_CLIENT_ID_BYTES + 40;

// The beginnings by which `line_kind.rs` recognizes lines.
pub(super) const CONNECTED: &str = "connected, ";
pub(super) const DISCONNECTED: &str = "disconnected: ";
pub(super) const DENIED_TOPIC: &str = "publish to topic ";
pub(super) const FILTERS_DENIED: &str = "some of subscriptions failed: not allowed to subscribe: [";
pub(super) const TOO_MANY_SUBSCRIPTIONS: &str =
    "some of subscriptions failed: too many subscriptions: [";
pub(super) const FILTER_UNUSABLE: &str = "subscription refused: ";
pub(super) const MESSAGE_REFUSED: &str = "publish refused: ";
pub(super) const MESSAGE_IGNORED: &str = "publish ignored: ";
pub(super) const WILL_DROPPED: &str = "will dropped: ";
pub(super) const THROTTLED: &str = "slowed down: ";
pub const LOGIN_REFUSED: &str = "login refused: ";

const USER: &str = ", user: ";

/// As [`message_of`], with the client ID and the name of a user at the end.
pub(super) fn line_of(event: &ConnectionEvent) -> (Level, String) {
    let (level, mut line) = message_of(&event.what);
    if let Some(user) = &event.user {
        if let Some(client_id) = &user.client_id {
            line.push_str(", clientID: ");
            push_quoted(&mut line, &client_id.0, SHOWN_CLIENT_ID_BYTES);
        }
        push_field(&mut line, USER, &user.name);
    }
    (level, line)
}

/// What the lines of the user with this name end with.
pub fn user_field(name: &str) -> String {
    let mut field = String::new();
    push_field(&mut field, USER, &ShortText::new(name));
    field
}

/// Whether a line in the log of a registry or broker is that of a user.
pub fn names_user(line: &str) -> bool {
    line.rsplit_once(USER)
        .is_some_and(|(_, name)| name.starts_with('"'))
}

/// The line of an event, on one line of the terminal, whatever the client sent.
pub(crate) fn message_of(what: &EventKind) -> (Level, String) {
    // Enough for most lines of a connect, the most frequent ones.
    let mut line = String::with_capacity(192);
    // Writing to a String does not fail.
    let level = match what {
        EventKind::Connected {
            credential,
            address,
            client_id,
        } => {
            line.push_str(CONNECTED);
            push_credential(&mut line, credential);
            let _ = write!(line, ", address: \"{address}\", clientID: ");
            push_quoted(&mut line, &client_id.0, SHOWN_CLIENT_ID_BYTES);
            Level::Info
        }
        EventKind::SubscribeFailed { filters } => {
            line.push_str(FILTERS_DENIED);
            push_filters(&mut line, filters);
            line.push(']');
            Level::Warn
        }
        EventKind::TooManySubscriptions { filters } => {
            line.push_str(TOO_MANY_SUBSCRIPTIONS);
            push_filters(&mut line, filters);
            line.push(']');
            Level::Warn
        }
        EventKind::FilterUnusable { filter, reason } => {
            let _ = write!(line, "{FILTER_UNUSABLE}{reason}, filter: ");
            push_quoted(&mut line, &filter.0, SHOWN_TOPIC_BYTES);
            Level::Warn
        }
        EventKind::StreamNotice {
            client_id,
            filter,
            text,
        } => {
            let _ = write!(line, "stream reader: {}, filter: ", text.as_str());
            push_quoted(&mut line, &filter.0, SHOWN_TOPIC_BYTES);
            line.push_str(", clientID: ");
            push_quoted(&mut line, &client_id.0, SHOWN_CLIENT_ID_BYTES);
            Level::Warn
        }
        EventKind::Throttled { scope } => {
            line.push_str(THROTTLED);
            line.push_str(match scope {
                Scope::Device => "the device publishes more than it may",
                Scope::User => "the user publishes faster than its role allows",
                Scope::Space => "the registry or broker publishes more than it may",
            });
            Level::Warn
        }
        EventKind::SessionRefused => {
            line.push_str("connection refused: too many persistent sessions");
            Level::Warn
        }
        EventKind::RetainedFull => {
            line.push_str("not retained: ");
            line.push_str(RETAINED_FULL);
            Level::Warn
        }
        EventKind::MessageRefused {
            topic,
            why,
            left_out,
        } => {
            line.push_str(MESSAGE_REFUSED);
            push_refusal(&mut line, *why, topic);
            push_left_out(&mut line, *left_out);
            Level::Warn
        }
        EventKind::MessageIgnored { topic, left_out } => {
            line.push_str(MESSAGE_IGNORED);
            push_refusal(&mut line, PublishRefusal::NotAuthorized, topic);
            push_left_out(&mut line, *left_out);
            Level::Warn
        }
        EventKind::WillDropped { topic, why } => {
            line.push_str(WILL_DROPPED);
            push_refusal(&mut line, *why, topic);
            Level::Warn
        }
        EventKind::LoginRefused {
            cause,
            detail,
            address,
            client_id,
            left_out,
        } => {
            let _ = write!(line, "{LOGIN_REFUSED}{}", why_refused(*cause));
            if let Some(detail) = detail {
                push_field(&mut line, ": ", detail);
            }
            let _ = write!(line, ", address: \"{address}\", clientID: ");
            push_quoted(&mut line, &client_id.0, SHOWN_CLIENT_ID_BYTES);
            push_left_out(&mut line, (*left_out).into());
            Level::Warn
        }
        EventKind::ConnectionRefused { limit } => {
            line.push_str(match limit {
                ConnectionLimit::Device => "connection refused: too many connections of the device",
                ConnectionLimit::User => "connection refused: too many connections of the user",
                ConnectionLimit::Space => {
                    "connection refused: too many connections of the registry or broker"
                }
            });
            Level::Warn
        }
        EventKind::PublishRefused { limit } => {
            line.push_str("publish by the API refused: ");
            line.push_str(match limit {
                PublishLimit::Rate => "more messages or bytes a second than allowed",
                PublishLimit::Retained => RETAINED_FULL,
            });
            Level::Warn
        }
        EventKind::QueueFull { client_id } => {
            line.push_str("queue full: the oldest messages are dropped, clientID: ");
            push_quoted(&mut line, &client_id.0, SHOWN_CLIENT_ID_BYTES);
            Level::Warn
        }
        EventKind::Disconnected { reason } => {
            line.push_str(DISCONNECTED);
            push_ending(&mut line, reason)
        }
    };
    (level, line)
}

fn push_credential(line: &mut String, credential: &CredentialUsed) {
    let _ = match credential {
        CredentialUsed::Certificate(Some(shown)) => write!(line, "cert: \"{shown}\""),
        CredentialUsed::Certificate(None) => write!(line, "cert: \"removed\""),
        CredentialUsed::Password(id) => write!(line, "password: \"{id}\""),
        CredentialUsed::UserPassword(id) => write!(line, "passwordID: \"{id}\""),
        CredentialUsed::Issued(issuer) => return push_field(line, "cert issuer: ", issuer),
        CredentialUsed::Token(issuer) => return push_field(line, "token issuer: ", issuer),
        CredentialUsed::Service(issuer) => return push_field(line, "password issuer: ", issuer),
        CredentialUsed::Anonymous => write!(line, "anonymous"),
    };
}

fn push_field(line: &mut String, label: &str, text: &ShortText) {
    line.push_str(label);
    push_quoted(line, &text.0, SHOWN_TEXT_BYTES);
}

pub(super) fn why_refused(cause: LoginFailure) -> &'static str {
    match cause {
        LoginFailure::WrongPassword => "wrong password",
        LoginFailure::Unchecked => {
            "password not checked, after too many wrong ones from this address"
        }
        LoginFailure::NoCredential => "neither password nor client certificate",
        LoginFailure::UnknownCertificate => "unknown client certificate",
        LoginFailure::BadCertificate => "client certificate not accepted",
        LoginFailure::BadToken => "token not accepted",
        LoginFailure::NoIdentity => "no user or device for the certificate or token",
        LoginFailure::IdentityDisabled => "the user or device is disabled",
        LoginFailure::OtherUserName => "the user name is not that of the client certificate",
        LoginFailure::BadClientId => "client ID too long, or empty for a persistent session",
        LoginFailure::Disabled => "the registry is disabled",
        LoginFailure::RefusedByService => "password not accepted by the issuer",
        LoginFailure::ServiceFailed => "no answer from the issuer",
        LoginFailure::Unsupported(cause) => cause,
    }
}

fn push_refusal(line: &mut String, why: PublishRefusal, topic: &TopicText) {
    let _ = write!(line, "{}, topic: ", why.reason().text);
    push_quoted(line, &topic.0, SHOWN_TOPIC_BYTES);
}

fn push_left_out(line: &mut String, left_out: u64) {
    if left_out > 0 {
        let _ = write!(line, ", and {left_out} more since the last such line");
    }
}

fn push_filters(line: &mut String, filters: &RefusedFilters) {
    let start = line.len();
    let mut more = filters.more;
    for (nth, filter) in filters.shown.iter().enumerate() {
        let used = line.len() - start;
        if used >= FILTERS_BYTES {
            more += filters.shown.len() - nth;
            break;
        }
        if nth > 0 {
            line.push_str(", ");
        }
        push_quoted(line, filter, SHOWN_TOPIC_BYTES.min(FILTERS_BYTES - used));
    }
    if more > 0 {
        let _ = write!(line, ", ... ({more} more)");
    }
}

fn push_ending(line: &mut String, reason: &DisconnectCause) -> Level {
    match reason {
        DisconnectCause::PublishDenied { topic } => {
            line.push_str(DENIED_TOPIC);
            push_quoted(line, &topic.0, SHOWN_TOPIC_BYTES);
            line.push_str(" not allowed");
            Level::Warn
        }
        DisconnectCause::Closed(why) => {
            line.push_str(words(*why));
            match why {
                CloseReason::NotAuthorized => Level::Warn,
                _ => Level::Info,
            }
        }
    }
}

/// Why a connection ended, in the words of the logs.
pub(crate) fn words(why: CloseReason) -> &'static str {
    match why {
        CloseReason::ClientDisconnect => "client disconnected",
        CloseReason::KeepAliveTimeout => "keep-alive timed out",
        CloseReason::Takeover => "session taken over by another connection",
        CloseReason::Drain => "node is shutting down",
        CloseReason::Fence => "node lost the cluster",
        CloseReason::ProtocolError => "protocol error",
        CloseReason::NotAuthorized => "publish not allowed",
        CloseReason::TooLarge => "message too large",
        CloseReason::AuthRevoked => "access revoked",
        CloseReason::SlowConsumer => "client too slow to receive",
        CloseReason::IoError => "connection lost",
        CloseReason::NoQuorum => "cluster unavailable",
        CloseReason::Overload => "node overloaded",
        CloseReason::DiskFull => "no room on the cluster's disks or in its memory",
        CloseReason::Quota => RETAINED_FULL,
        CloseReason::Rebalance => "connections are spread evenly over the nodes",
        CloseReason::TokenExpired => "token expired",
        CloseReason::AdminAction => "disconnected by an administrator",
        CloseReason::StreamGap => "gap in a stream",
        CloseReason::GroupSuspended => "shared subscription suspended",
        // Reasons that are added to core show their label until they have words here.
        #[allow(unreachable_patterns)]
        other => other.label(),
    }
}
