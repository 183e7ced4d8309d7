//! Recognizes the event of a stored line, for diagnosis.
//!
//! It compares with the same constants and functions that `line.rs` writes with, so rewording a line changes both. Only the
//! beginning of a line counts: text from a client comes later, in quotes.

use mainstay_core::{protocol::reason::CloseReason, shard::PublishRefusal};

use super::{ConnectionLimit, EventKind, LoginFailure, line};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
    Connected,
    /// `None` for a protocol version or feature that is not available.
    LoginRefused(Option<LoginFailure>),
    ConnectionLimit(ConnectionLimit),
    SessionLimit,
    FilterRefused,
    SubscriptionLimit,
    /// For lack of permission, whether or not the connection stayed open.
    PublishDenied,
    /// For a limit.
    PublishRefused,
    MalformedOrigin,
    WillDropped,
    Throttled,
    Closed(CloseReason),
    FilterUnusable,
}

const LOGIN_FAILURES: [LoginFailure; 13] = [
    LoginFailure::WrongPassword,
    LoginFailure::Unchecked,
    LoginFailure::NoCredential,
    LoginFailure::UnknownCertificate,
    LoginFailure::BadCertificate,
    LoginFailure::BadToken,
    LoginFailure::NoIdentity,
    LoginFailure::OtherUserName,
    LoginFailure::BadClientId,
    LoginFailure::Disabled,
    LoginFailure::IdentityDisabled,
    LoginFailure::RefusedByService,
    LoginFailure::ServiceFailed,
];

impl LineKind {
    /// `None` for a line that says nothing about the health of a client's connection.
    pub fn of(message: &str) -> Option<Self> {
        if let Some(rest) = message.strip_prefix(line::LOGIN_REFUSED) {
            let is_named = |cause: &LoginFailure| rest.starts_with(line::why_refused(*cause));
            return Some(Self::LoginRefused(
                LOGIN_FAILURES.into_iter().find(is_named),
            ));
        }
        if let Some(rest) = message.strip_prefix(line::DISCONNECTED) {
            if rest.starts_with(line::DENIED_TOPIC) {
                return Some(Self::PublishDenied);
            }
            let is_named = |reason: &CloseReason| rest.starts_with(line::words(*reason));
            return CloseReason::ALL
                .into_iter()
                .find(is_named)
                .map(Self::Closed);
        }
        if let Some(rest) = message.strip_prefix(line::MESSAGE_REFUSED) {
            let has_cause = |why: PublishRefusal| rest.starts_with(why.reason().text);
            return Some(if has_cause(PublishRefusal::NotAuthorized) {
                Self::PublishDenied
            } else if has_cause(PublishRefusal::MalformedOrigin) {
                Self::MalformedOrigin
            } else {
                Self::PublishRefused
            });
        }
        let beginnings = [
            (line::CONNECTED, Self::Connected),
            (line::FILTERS_DENIED, Self::FilterRefused),
            (line::TOO_MANY_SUBSCRIPTIONS, Self::SubscriptionLimit),
            (line::FILTER_UNUSABLE, Self::FilterUnusable),
            (line::MESSAGE_IGNORED, Self::PublishDenied),
            (line::WILL_DROPPED, Self::WillDropped),
            (line::THROTTLED, Self::Throttled),
        ];
        if let Some((_, kind)) = beginnings
            .iter()
            .find(|(text, _)| message.starts_with(text))
        {
            return Some(*kind);
        }
        let limit = |limit| {
            (
                EventKind::ConnectionRefused { limit },
                Self::ConnectionLimit(limit),
            )
        };
        let constant_lines = [
            limit(ConnectionLimit::Device),
            limit(ConnectionLimit::Space),
            limit(ConnectionLimit::User),
            (EventKind::SessionRefused, Self::SessionLimit),
            (EventKind::RetainedFull, Self::PublishRefused),
        ];
        let mut constant_lines = constant_lines.into_iter();
        let found =
            constant_lines.find(|(event, _)| message.starts_with(&line::message_of(event).1));
        found.map(|(_, kind)| kind)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::shard::Scope;

    use super::*;
    use crate::storage::connection_log::{
        ClientIdText, CredentialUsed, DisconnectCause, RefusedFilters, ShortText, TopicText,
    };

    /// Text from a client that imitates another line.
    const TEXT: &str = "login refused: wrong password";

    fn kind(event: &EventKind) -> Option<LineKind> {
        LineKind::of(&(line::message_of(event).1 + &line::user_field(TEXT)))
    }

    #[test]
    fn each_cause_and_reason_is_read_back() {
        let refused = |cause| EventKind::LoginRefused {
            cause,
            detail: Some(ShortText::new(TEXT)),
            address: "192.0.2.7:1".parse().unwrap(),
            client_id: ClientIdText::new(TEXT),
            left_out: 1,
        };
        for cause in LOGIN_FAILURES {
            assert_eq!(
                kind(&refused(cause)),
                Some(LineKind::LoginRefused(Some(cause)))
            );
        }
        let unsupported = refused(LoginFailure::Unsupported("MQTT 5 is turned off"));
        assert_eq!(kind(&unsupported), Some(LineKind::LoginRefused(None)));
        for why in CloseReason::ALL {
            let reason = DisconnectCause::Closed(why);
            assert_eq!(
                kind(&EventKind::Disconnected { reason }),
                Some(LineKind::Closed(why))
            );
        }
    }

    #[test]
    fn other_events_are_read_back() {
        let (topic, filters) = (|| TopicText::new(TEXT), || RefusedFilters::new([TEXT]));
        let refused = |why| EventKind::MessageRefused {
            topic: topic(),
            why,
            left_out: 0,
        };
        let limit = |limit| {
            (
                EventKind::ConnectionRefused { limit },
                LineKind::ConnectionLimit(limit),
            )
        };
        let connected = EventKind::Connected {
            credential: CredentialUsed::Anonymous,
            address: "192.0.2.7:1".parse().unwrap(),
            client_id: ClientIdText::new(TEXT),
        };
        let (reason, why) = (
            DisconnectCause::PublishDenied { topic: topic() },
            PublishRefusal::TopicTooLong,
        );
        for (event, expected) in [
            (connected, LineKind::Connected),
            limit(ConnectionLimit::Device),
            limit(ConnectionLimit::Space),
            limit(ConnectionLimit::User),
            (EventKind::SessionRefused, LineKind::SessionLimit),
            (
                EventKind::SubscribeFailed { filters: filters() },
                LineKind::FilterRefused,
            ),
            (
                EventKind::TooManySubscriptions { filters: filters() },
                LineKind::SubscriptionLimit,
            ),
            (EventKind::Disconnected { reason }, LineKind::PublishDenied),
            (
                refused(PublishRefusal::NotAuthorized),
                LineKind::PublishDenied,
            ),
            (
                EventKind::MessageIgnored {
                    topic: topic(),
                    left_out: 0,
                },
                LineKind::PublishDenied,
            ),
            (refused(why), LineKind::PublishRefused),
            (
                refused(PublishRefusal::MalformedOrigin),
                LineKind::MalformedOrigin,
            ),
            (EventKind::RetainedFull, LineKind::PublishRefused),
            (
                EventKind::WillDropped {
                    topic: topic(),
                    why,
                },
                LineKind::WillDropped,
            ),
            (
                EventKind::Throttled {
                    scope: Scope::Space,
                },
                LineKind::Throttled,
            ),
        ] {
            assert_eq!(kind(&event), Some(expected), "{event:?}");
        }
    }
}
