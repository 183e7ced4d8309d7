//! Publishing in the name of a principal without a connection, for the API and for bridges.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    ids::Principal,
    shard::{ApiPublishError, Submission},
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Shards, mailbox::BatchStep};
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
/// How long a checked batch may wait for rate limits and full queues. With the other timeouts, it stays below that of an API call.
const BATCH_TIMEOUT: Duration = Duration::from_secs(50);
const BATCH_PAUSE: Duration = Duration::from_millis(20);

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

    #[cfg(test)]
    pub(crate) async fn publish(
        &self,
        principal: Principal,
        topic: &str,
        payload: bytes::Bytes,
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

    /// Publishes with the permissions of a principal. A confirmed (QoS 1) submission returns when a PUBACK would be sent. Calls
    /// wait while too many are in progress.
    ///
    /// # Errors
    /// If it may not be published, this node does not serve, or no response comes in time.
    pub async fn submit_with_timeout(&self, submission: Submission) -> Result<(), PublishError> {
        match timeout(PUBLISH_TIMEOUT, self.submit(submission)).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(PublishError::TimedOut),
        }
    }

    /// As [`Self::submit_with_timeout`], but without a time limit: repeating a message that is in progress would duplicate it.
    ///
    /// # Errors
    /// If it may not be published, or this node does not serve.
    pub(crate) async fn submit(&self, submission: Submission) -> Result<(), ApiPublishError> {
        let principal = submission.principal;
        let _room = self.room_for(std::slice::from_ref(&submission)).await?;
        let (reply, answer) = oneshot::channel();
        self.shards.submit(submission, reply);
        // A shard that is gone answers nothing: the node stops.
        let result = answer.await.unwrap_or(Err(ApiPublishError::Unavailable));
        result.inspect_err(|why| self.report_refusal(&principal, *why))
    }

    /// Checks all messages, which are of one space, and then publishes them in order without waiting for each confirmation.
    /// Returns the results of those that it tried: it stops after a failure.
    ///
    /// # Errors
    /// The index of a message that is refused, and why. None was published.
    pub async fn submit_all(
        &self,
        submissions: Arc<[Submission]>,
    ) -> Result<Vec<Result<(), PublishError>>, (usize, PublishError)> {
        let mut is_mixed = false;
        let (checked, refusal) = self.run_step(&submissions, None, &mut is_mixed).await;
        let refused = checked
            .iter()
            .enumerate()
            .find_map(|(at, one)| Some((at, one.err()?)));
        if let Some(refused) = refused.or(refusal.map(|why| (0, why.into()))) {
            return Err(refused);
        }
        let (mut results, deadline) = (Vec::new(), Instant::now() + BATCH_TIMEOUT);
        while results.len() < submissions.len() && results.iter().all(Result::is_ok) {
            let (sent, refusal) = self
                .run_step(&submissions, Some(results.len()), &mut is_mixed)
                .await;
            let is_late = Instant::now() >= deadline;
            results.extend(&sent);
            // It waits for these, as a client would.
            let may_pass = |why: &ApiPublishError| {
                !is_late
                    && matches!(
                        why,
                        ApiPublishError::Overloaded | ApiPublishError::OverQuota
                    )
            };
            if let Some(why) = refusal.filter(|why| !may_pass(why)) {
                results.push(Err(why.into()));
            } else if sent.is_empty() {
                sleep(BATCH_PAUSE).await;
            }
        }
        Ok(results)
    }

    /// Returns the results of the messages that the shard took, and why it did not take the next one.
    async fn run_step(
        &self,
        submissions: &Arc<[Submission]>,
        from: Option<usize>,
        is_mixed: &mut bool,
    ) -> (Vec<Result<(), PublishError>>, Option<ApiPublishError>) {
        let rest = &submissions[from.unwrap_or(0)..];
        // Only for this step: a batch that waits for its rate limit must not keep other spaces waiting.
        let Ok(Ok(_room)) = timeout(PUBLISH_TIMEOUT, self.room_for(rest)).await else {
            return (Vec::new(), Some(ApiPublishError::Overloaded));
        };
        let (reply, progress) = oneshot::channel();
        self.shards.submit_batch(BatchStep {
            submissions: Arc::clone(submissions),
            from,
            is_mixed: *is_mixed,
            reply,
        });
        let Ok(progress) = progress.await else {
            return (Vec::new(), Some(ApiPublishError::Unavailable));
        };
        *is_mixed |= progress.is_mixed;
        let (mut results, deadline) = (Vec::new(), Instant::now() + PUBLISH_TIMEOUT);
        for (answer, submission) in progress.answers.into_iter().zip(rest) {
            let result = match timeout_at(deadline, answer).await {
                Ok(answer) => answer
                    .unwrap_or(Err(ApiPublishError::Unavailable))
                    .map_err(PublishError::from),
                Err(_) => Err(PublishError::TimedOut),
            };
            if let Err(PublishError::Unpublished(why)) = result {
                self.report_refusal(&submission.principal, why);
            }
            results.push(result);
        }
        (results, progress.refusal)
    }

    async fn room_for(
        &self,
        submissions: &[Submission],
    ) -> Result<SemaphorePermit<'_>, ApiPublishError> {
        let units = submissions
            .iter()
            .map(|one| one.payload.len() / UNIT + LEAST);
        let units = u32::try_from(units.sum::<usize>().min(UNITS))
            .map_err(|_| ApiPublishError::TooLarge)?;
        let room = self.units.acquire_many(units).await;
        room.map_err(|_| ApiPublishError::Unavailable)
    }

    fn report_refusal(&self, principal: &Principal, why: ApiPublishError) {
        let limit = match why {
            ApiPublishError::OverQuota => PublishLimit::Rate,
            ApiPublishError::RetainedFull => PublishLimit::Retained,
            _ => return,
        };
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
