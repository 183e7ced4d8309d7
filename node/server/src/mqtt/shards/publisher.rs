//! Publishing in the name of a principal without a connection, for the API and for bridges.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_core::{
    ids::Principal,
    shard::{ApiPublishError, Submission},
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use super::Shards;
use crate::{
    runtime::logging,
    storage::connection_log::{EventKind, PublishLimit},
};

/// Memory of messages that are under way through a handle and its clones, in units of [`UNIT`] bytes: 64 MiB, as a
/// node's lanes to the log have.
const UNITS: usize = 64 * 1024;
const UNIT: usize = 1024;
/// What a message takes at least, in units: so at most 8,192 are under way at once.
const LEAST: usize = 8;
/// How long an answer is waited for: as long as a slow session may hold a PUBACK back, and the end of a stuck node.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a message was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// A shard refused it, or could not serve.
    #[error(transparent)]
    Unpublished(#[from] ApiPublishError),
    /// No answer came in time; it may have been published.
    #[error("the message was not accepted for all subscribers within {} s", PUBLISH_TIMEOUT.as_secs())]
    TimedOut,
}

/// A handle to publish by. A clone shares its bound.
#[derive(Clone, Debug)]
pub struct Publisher {
    shards: Shards,
    units: Arc<Semaphore>,
}

impl Publisher {
    /// A handle to the shards of a node.
    pub fn new(shards: Shards) -> Self {
        Self {
            shards,
            units: Arc::new(Semaphore::new(UNITS)),
        }
    }

    /// Publishes with the rights of a principal. `confirmed` (QoS 1): returns when a PUBACK would be sent. Calls wait
    /// while too much is under way.
    ///
    /// # Errors
    /// If it may not be published, this node does not serve, or no answer comes in time.
    pub async fn publish(
        &self,
        principal: Principal,
        topic: &str,
        payload: Bytes,
        confirmed: bool,
    ) -> Result<(), PublishError> {
        let submission = Submission {
            bridged: None,
            principal,
            topic: topic.to_owned(),
            payload,
            confirmed,
            quota: None,
        };
        self.submit_with_timeout(submission).await
    }

    /// As [`Self::publish`], for a message that may have flags and properties.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub async fn submit_with_timeout(&self, submission: Submission) -> Result<(), PublishError> {
        match timeout(PUBLISH_TIMEOUT, self.submit(submission)).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(PublishError::TimedOut),
        }
    }

    /// As [`Self::publish`], but without a time limit: repeating a message that is in progress would duplicate it.
    ///
    /// # Errors
    /// If it may not be published, or this node does not serve.
    pub async fn submit(&self, submission: Submission) -> Result<(), ApiPublishError> {
        let principal = submission.principal;
        let units = (submission.payload.len() / UNIT + LEAST).min(UNITS);
        let units = u32::try_from(units).map_err(|_| ApiPublishError::TooLarge)?;
        let room = self.units.acquire_many(units).await;
        let _room = room.map_err(|_| ApiPublishError::Unavailable)?;
        let (reply, answer) = oneshot::channel();
        self.shards.submit(submission, reply);
        // A shard that is gone answers nothing: the node stops.
        let result = answer.await.unwrap_or(Err(ApiPublishError::Unavailable));
        match result {
            Err(ApiPublishError::OverQuota) => self.report_refusal(&principal, PublishLimit::Rate),
            Err(ApiPublishError::RetainedFull) => {
                self.report_refusal(&principal, PublishLimit::Retained);
            }
            _ => {}
        }
        result
    }

    fn report_refusal(&self, principal: &Principal, limit: PublishLimit) {
        let event = EventKind::PublishRefused { limit };
        if self.shards.report_limit(principal, event)
            && let Some(left_out) = logging::api_line()
        {
            tracing::warn!(
                resource = %principal.resource_id(),
                ?limit,
                left_out,
                "an API publish was refused by a limit"
            );
        }
    }
}
