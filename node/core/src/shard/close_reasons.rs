//! What a client is told when its CONNECT fails in the shard, or its connection is closed.

use crate::{
    protocol::{
        codec::{ConnackCode, Reason, ReasonCode},
        reason::CloseReason,
    },
    session::ControlPacket,
    shard::Shard,
    time::Moment,
};

const NO_QUORUM: &str = "the node cannot reach a majority of the cluster";
const OVERLOAD: &str = "the node is overloaded";
const DISK_FULL: &str = "the cluster is out of storage capacity";
const REVOKED: &str = "the credential was revoked, or its owner was deleted or disabled";
const SHUTTING_DOWN: &str = "the node is shutting down";

/// The CONNACK for a client that does not get its session.
pub fn connect_refusal(why: CloseReason) -> ControlPacket<'static> {
    let reason = match why {
        CloseReason::AuthRevoked => {
            let reason = ReasonCode::BAD_USERNAME_OR_PASSWORD.because(REVOKED);
            return ControlPacket::Refused(ConnackCode::BadUsernameOrPassword, reason);
        }
        CloseReason::Quota => ReasonCode::QUOTA_EXCEEDED.because(
            "persistent session limit reached (limits.device_sessions, limits.space_sessions)",
        ),
        CloseReason::DiskFull => ReasonCode::QUOTA_EXCEEDED.because(DISK_FULL),
        CloseReason::Overload => ReasonCode::SERVER_BUSY.because(OVERLOAD),
        CloseReason::Drain | CloseReason::Rebalance => {
            ReasonCode::SERVER_UNAVAILABLE.because(SHUTTING_DOWN)
        }
        _ => ReasonCode::SERVER_UNAVAILABLE.because(NO_QUORUM),
    };
    ControlPacket::Refused(ConnackCode::ServerUnavailable, reason)
}

/// `None` where no DISCONNECT is sent: the client is gone, or nothing may leave the node.
fn disconnect_reason(why: CloseReason) -> Option<Reason<'static>> {
    Some(match why {
        CloseReason::ClientDisconnect | CloseReason::IoError | CloseReason::Fence => return None,
        CloseReason::KeepAliveTimeout => ReasonCode::KEEP_ALIVE_TIMEOUT
            .because("no packet for one and a half times the keep-alive"),
        CloseReason::Takeover => {
            ReasonCode::SESSION_TAKEN_OVER.because("another connection uses this client identifier")
        }
        CloseReason::Drain => ReasonCode::SERVER_SHUTTING_DOWN.because(SHUTTING_DOWN),
        CloseReason::Rebalance => {
            ReasonCode::USE_ANOTHER_SERVER.because("the cluster is rebalancing connections")
        }
        CloseReason::ProtocolError => ReasonCode::PROTOCOL_ERROR.because("protocol error"),
        CloseReason::NotAuthorized => {
            ReasonCode::NOT_AUTHORIZED.because("no permission to publish to this topic")
        }
        CloseReason::TooLarge => ReasonCode::PACKET_TOO_LARGE.because("packet too large"),
        CloseReason::AuthRevoked => ReasonCode::NOT_AUTHORIZED.because(REVOKED),
        CloseReason::SlowConsumer => ReasonCode::QUOTA_EXCEEDED
            .because("slow consumer: messages are not read or acknowledged fast enough"),
        CloseReason::NoQuorum => ReasonCode::SERVER_BUSY.because(NO_QUORUM),
        CloseReason::Overload => ReasonCode::SERVER_BUSY.because(OVERLOAD),
        CloseReason::DiskFull => ReasonCode::QUOTA_EXCEEDED.because(DISK_FULL),
        CloseReason::Quota => ReasonCode::QUOTA_EXCEEDED.because("quota exceeded"),
        CloseReason::AdminAction => {
            ReasonCode::ADMINISTRATIVE_ACTION.because("disconnected by an administrator")
        }
        CloseReason::GroupSuspended => ReasonCode::NOT_AUTHORIZED
            .because("a shared subscription is suspended until the permissions allow it again"),
        CloseReason::StreamGap => ReasonCode::IMPLEMENTATION_SPECIFIC
            .because("the stream dropped messages before they were read"),
        CloseReason::TokenExpired => {
            ReasonCode::MAXIMUM_CONNECT_TIME.because("the token has expired")
        }
    })
}

impl Shard {
    /// Tells an accepted MQTT 5 client why its connection is closed.
    pub(super) fn send_disconnect(&mut self, now: Moment, slot: u32, why: CloseReason) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let is_accepted = connection.is_accepted();
        let writer = &mut connection.outbound.writer;
        if !is_accepted || !writer.can_disconnect() {
            return;
        }
        let Some(mut reason) = disconnect_reason(why) else {
            return;
        };
        let detail = writer.mqtt5().and_then(|mqtt5| mqtt5.close_reason.take());
        if let Some((code, text)) = detail.as_deref() {
            reason = code.because(text);
        }
        let server = self
            .settings
            .server_reference
            .clone()
            .filter(|_| why == CloseReason::Drain);
        if server.is_some() {
            reason.code = ReasonCode::USE_ANOTHER_SERVER;
        }
        self.send_packet(
            now,
            slot,
            &ControlPacket::Disconnect(reason, server.as_deref()),
        );
    }
}
