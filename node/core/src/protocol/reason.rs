//! Why a connection was closed, a session not given, or a message dropped. Logins are refused by the node's listener, which
//! has reasons of its own.
//!
//! Logs, metrics and the API all use these reasons. Their labels must not change.

/// Makes `ALL` and `label` of one list. The compiler refuses a list that lacks a variant, or has them in another order than the enum:
/// counters find their places by the number of the variant.
#[macro_export]
macro_rules! reason_labels {
    ($visibility:vis $($variant:ident => $label:literal,)+) => {
        /// All reasons, for counters that start at zero.
        $visibility const ALL: [Self; [$($label),+].len()] = {
            let all = [$(Self::$variant),+];
            let mut number = 0;
            while number < all.len() {
                assert!(all[number] as usize == number, "the labels are in another order than the variants");
                number += 1;
            }
            all
        };

        /// The label in metrics and logs.
        $visibility fn label(self) -> &'static str {
            match self {
                $(Self::$variant => $label,)+
            }
        }
    };
}

/// Why an established connection was closed. Stored by the position of its variants, so a new one needs a feature level.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub enum CloseReason {
    /// The client sent DISCONNECT.
    ClientDisconnect,
    /// Nothing came for one and a half keep-alives [MQTT-3.1.2-24].
    KeepAliveTimeout,
    /// Another connection claimed the session [MQTT-3.1.4-2].
    Takeover,
    /// The node is shutting down.
    Drain,
    /// The node's incarnation ended.
    Fence,
    /// The client broke a rule of the standard.
    ProtocolError,
    /// A publish without the right to it.
    NotAuthorized,
    /// A payload, topic or packet above its limit.
    TooLarge,
    /// The credential, device or registry is gone or disabled.
    AuthRevoked,
    /// The receiver took nothing for too long, its queue became full, or too much waited on the node for clients that do not
    /// read.
    SlowConsumer,
    /// The socket failed or ended.
    IoError,
    /// The log did not take a command of the connection in time.
    NoQuorum,
    /// Too many commands waited for the log.
    Overload,
    /// What the client asked to be stored waited for room on the cluster's disks for too long.
    DiskFull,
    /// The client's space or device has as much as it may.
    Quota,
    /// The client is to connect again, so that all nodes get their share of the connections.
    Rebalance,
    /// The JWT that the client logged in with has expired. From feature level 7 on.
    TokenExpired,
    /// The client was disconnected, or its session deleted, through the API. From feature level 7 on.
    AdminAction,
    /// The rules no longer allow a shared subscription of a persistent session. From feature level 8 on.
    GroupSuspended,
    /// The reader of a stream would have missed a message. From feature level 9 on.
    StreamGap,
}

impl CloseReason {
    reason_labels! {
        pub
        ClientDisconnect => "client_disconnect",
        KeepAliveTimeout => "keepalive_timeout",
        Takeover => "takeover",
        Drain => "drain",
        Fence => "fence",
        ProtocolError => "protocol_error",
        NotAuthorized => "not_authorized",
        TooLarge => "too_large",
        AuthRevoked => "auth_revoked",
        SlowConsumer => "slow_consumer",
        IoError => "io_error",
        NoQuorum => "no_quorum",
        Overload => "overload",
        DiskFull => "disk_full",
        Quota => "quota",
        Rebalance => "rebalance",
        TokenExpired => "token_expired",
        AdminAction => "admin_action",
        GroupSuspended => "group_suspended",
        StreamGap => "stream_gap",
    }

    /// Whether the will is published when the connection ends for this reason. Not asked after a takeover or a fence:
    /// apply publishes those wills (`claim`, `sweep`).
    pub(crate) fn publishes_will(self) -> bool {
        !matches!(self, Self::ClientDisconnect | Self::AuthRevoked)
    }
}

/// Why a message was not delivered to one receiver or at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    NoSubscriber,
    /// At QoS 0: the receiver is above its soft bound, or the publisher waits for a full queue and is not read. Also any
    /// message that a persistent session would get by link, if as many wait already as its hard bound allows.
    Qos0Slow,
    /// A QoS 0 message for a link above its bound.
    LinkFull,
    /// The session ended with the copy still queued.
    SessionEnded,
    /// It was to be retained, and its space retains as much as it may. A will is delivered all the same.
    Quota,
    /// The queue of a persistent session was full: one of its oldest messages, or the new one.
    QueueFull,
    /// Its Message Expiry Interval passed before it was sent [MQTT-3.3.2-5].
    Expired,
    /// The packet would exceed the receiver's Maximum Packet Size [MQTT-3.1.2-25].
    TooLarge,
    /// A spool was at a limit: one of its oldest messages, or one that cannot wait. Also a QoS 0 message for a spool while
    /// the log is overloaded or the disks are full.
    SpoolFull,
    /// It waited for a user that has lost the permission to read it.
    NotAuthorized,
    /// An operator skipped its spool file, which no node could read.
    Damaged,
}

impl DropReason {
    /// Whether a limit or a slow receiver caused it. The others are part of normal operation, or an operator's decision.
    pub fn is_fault(self) -> bool {
        !matches!(
            self,
            Self::NoSubscriber
                | Self::SessionEnded
                | Self::Expired
                | Self::NotAuthorized
                | Self::Damaged
        )
    }

    reason_labels! {
        pub
        NoSubscriber => "no_subscriber",
        Qos0Slow => "qos0_slow",
        LinkFull => "link_full",
        SessionEnded => "session_ended",
        Quota => "quota",
        QueueFull => "queue_full",
        Expired => "expired",
        TooLarge => "too_large",
        SpoolFull => "spool_full",
        NotAuthorized => "not_authorized",
        Damaged => "damaged",
    }
}
