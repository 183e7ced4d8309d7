//! The dead letter of a message that a bridge has fetched and cannot publish.
//!
//! The record's provenance names its own integration as the bridge. No other record of that integration has this, since a message never
//! leaves by the bridge that it came in by. A node of release 0.6 would send such a record to the remote, so they exist only from
//! feature level 11 on.

use crate::{
    ids::Incarnation,
    state::{
        integrations::{Failure, ForwardingReport, Integration, IntegrationRecord, Provenance},
        spools::{SpoolId, SpoolRecord},
    },
    time::ClusterTime,
};

impl IntegrationRecord<'_> {
    /// Whether a replay publishes this record in the integration's own space, instead of sending it to the target.
    pub fn is_inbound_of(&self, integration: &Integration) -> bool {
        self.provenance
            .is_some_and(|origin| origin.bridge == Some(integration.spool))
    }
}

impl ForwardingReport {
    /// Stores one inbound message as a dead letter. `number` tells it from others with the same time.
    ///
    /// The report has no progress, because apply subtracts a report's dead letters from the messages that it completes.
    pub fn of_inbound(
        (spool, owner): (SpoolId, Incarnation),
        message: &IntegrationRecord<'_>,
        number: u64,
        error: &str,
    ) -> Self {
        let letter = IntegrationRecord {
            failure: Some(Failure {
                offset: 0,
                at: message.at,
                error,
            }),
            assigned_key: Some(SpoolRecord::key_of(message.topic, message.topic)),
            provenance: Some(Provenance::of_inbound(spool, number)),
            ..*message
        };
        Self {
            spool,
            owner,
            done: Vec::new(),
            // Apply dates the block.
            dead_letters: Some(letter.to_block(ClusterTime::default())),
            health: None,
        }
    }

    /// Whether its dead letters take new disk space, instead of that of messages in the backlog.
    pub fn grows(&self) -> bool {
        self.done.is_empty() && self.dead_letters.is_some()
    }
}
