//! How the forwarding of an integration goes. All structs are stored by the position of their fields.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::Incarnation,
    state::spools::{Block, SpoolId},
    time::WallTime,
};

/// Replicated, so that every node can show it and a failover keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegrationStatus {
    /// The running incarnation that forwards. It changes only when that incarnation ends, so there are never two.
    pub owner: Option<Incarnation>,
    pub health: Health,
    /// The next three count messages since the integration was created.
    pub delivered: u64,
    pub dead_lettered: u64,
    /// At a limit of the backlog or of the dead letters.
    pub dropped: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// A request is being retried, or the target is unreachable.
    pub is_failing: bool,
    /// With the time at which it first occurred. It stays after the target has recovered.
    pub last_error: Option<(WallTime, Arc<str>)>,
}

/// What the remote of a bridge has responded to the offer of origins; see [`crate::protocol::origin`]. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemoteOrigins {
    Unsupported,
    /// The login is anonymous, or may not publish this topic.
    Denied {
        state_topic: Arc<str>,
    },
    /// With the seconds by which this cluster's clock was ahead of the remote's; 0 unless they differed by over a minute.
    Accepted {
        clock_difference: i64,
    },
}

/// What the owner of an integration has achieved since its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingReport {
    pub spool: SpoolId,
    /// Refused unless this incarnation proposes it and still owns the integration.
    pub owner: Incarnation,
    /// Confirmed by the target, or in `dead_letters`.
    pub done: Vec<Range<u64>>,
    pub dead_letters: Option<Block>,
    /// If it has changed.
    pub health: Option<Health>,
}

impl Health {
    /// The errors that mean a broken link begin with one of these three, since a stored struct cannot gain a field.
    pub const CANNOT_CONNECT: &str = "cannot connect to";
    pub const CONNECTION_LOST: &str = "lost the connection to";
    pub const NO_RESPONSE: &str = "a request has had no response for";

    /// The last error without what the target has said, which may quote a payload.
    ///
    /// Targets put that after a `": "`. Why there is no connection, or why a secret cannot be read, is the node's own text.
    pub fn public_error(&self) -> Option<&str> {
        let (_, error) = self.last_error.as_ref()?;
        if error.starts_with("target.") {
            return Some(error);
        }
        let own_parts = usize::from(
            error.starts_with(Self::CANNOT_CONNECT) || error.starts_with(Self::CONNECTION_LOST),
        );
        let end = error.match_indices(": ").nth(own_parts);
        Some(&error[..end.map_or(error.len(), |(at, _)| at)])
    }
}

impl ForwardingReport {
    /// About how many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        let error = self
            .health
            .as_ref()
            .and_then(|health| health.last_error.as_ref());
        self.done.len() * 20
            + self
                .dead_letters
                .as_ref()
                .map_or(0, |block| block.data.len())
            + error.map_or(0, |(_, text)| text.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_error_has_no_text_of_the_target() {
        for (own, quoted) in [
            ("HTTP 422 Unprocessable Entity", ": cannot parse: 4711"),
            ("PostgreSQL refused the insert", ": 4711 (SQLSTATE P0001)"),
            ("target.mqtt.password: cannot read the secret a: empty", ""),
            ("Kafka failed", ": invalid record 4711"),
            ("the broker closed the connection", ": 4711"),
            ("cannot connect to http://h:1: nothing listens there", ""),
            ("cannot connect to mqtt://h:1: the broker refused", ": 4711"),
            ("lost the connection to h:1: the broker closed it", ": 4711"),
        ] {
            let health = Health {
                is_failing: true,
                last_error: Some((WallTime(0), format!("{own}{quoted}").into())),
            };
            assert_eq!(health.public_error(), Some(own));
        }
    }
}
