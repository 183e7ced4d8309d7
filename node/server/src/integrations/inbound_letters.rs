//! Commits the dead letters of the inbound messages of one bridge, which acknowledges a message only after that.

use std::sync::atomic::{AtomicU64, Ordering};

use mainstay_core::{
    ids::{Incarnation, ResourceId},
    protocol::{
        body::{BodyRef, Remaining},
        origin::MessageKind,
    },
    state::{
        integrations::{Arrival, ForwardingReport, IntegrationRecord},
        replica::{Command, Outcome},
        spools::SpoolId,
    },
};
use mainstay_targets::{InboundMessage, Postponed};
use tokio::sync::Semaphore;

use crate::{cluster::control, runtime::tasks::clock};

/// The bytes of the messages that are being committed, unless it is a single one. Full dead letters exceed their limit by so much.
const COMMITTING_BYTES: usize = 1024 * 1024;
const FULL: Postponed = Postponed("the dead letters are full; replay or purge some");
const NOT_COMMITTED: Postponed =
    Postponed("a dead letter cannot be stored; see `mainstay cluster status`");

#[derive(Debug)]
pub(super) struct InboundLetters {
    control: control::Handle,
    /// The backlog of the bridge.
    spool: SpoolId,
    /// One permit for each of [`COMMITTING_BYTES`].
    committing: Semaphore,
    next_number: AtomicU64,
}

impl InboundLetters {
    pub(super) fn new(control: control::Handle, spool: SpoolId) -> Self {
        Self {
            control,
            spool,
            committing: Semaphore::new(COMMITTING_BYTES),
            next_number: AtomicU64::new(0),
        }
    }

    /// Returns once the dead letter is committed. After an error it may still be, so the next attempt can store a second one.
    pub(super) async fn store(
        &self,
        message: &InboundMessage,
        device: Option<ResourceId>,
        error: &str,
    ) -> Result<(), Postponed> {
        let (kind, expiry) = match message.remaining(clock::now()) {
            Remaining::Unlimited => (MessageKind::Live, None),
            Remaining::Seconds(seconds) => (MessageKind::Live, Some(seconds)),
            Remaining::Withheld | Remaining::Expired => (MessageKind::Expired, message.expiry),
        };
        let now = self.control.message_time();
        let record = IntegrationRecord {
            at: now.wall,
            arrival: expiry.map(|_| Arrival {
                wall: now.wall,
                cluster: now.cluster,
                kind,
            }),
            device,
            topic: &message.topic,
            qos: message.qos,
            is_retained: message.retain,
            body: BodyRef {
                payload: &message.payload,
                properties: &message.properties,
                expiry,
            },
            ..IntegrationRecord::default()
        };
        let bytes = (record.topic.len() + record.body.bytes()).min(COMMITTING_BYTES);
        let permits = self.committing.acquire_many(bytes as u32).await;
        let _permits = permits.map_err(|_| NOT_COMMITTED)?;
        let owner = self.owner_with_capacity()?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let report = ForwardingReport::of_inbound((self.spool, owner), &record, number, error);
        // The backlog of a bridge is never partitioned.
        let command = Command::Forwarded(Box::new(report));
        match self.control.propose(command).await {
            Ok(Outcome::Done(_)) => Ok(()),
            _ => Err(NOT_COMMITTED),
        }
    }

    /// Apply refuses the report if the owner is another node.
    fn owner_with_capacity(&self) -> Result<Incarnation, Postponed> {
        let state = self.control.state();
        if state.are_dead_letters_full(self.spool) {
            return Err(FULL);
        }
        let status = state.integrations().status(self.spool);
        status.and_then(|status| status.owner).ok_or(NOT_COMMITTED)
    }
}
