//! Runs the transform of one integration in front of its target.

use std::sync::{Arc, Mutex};

use mainstay_core::{
    forwarding::{Message, Response, ResultBatch, TargetFault, Transformed},
    ids::FolderId,
    state::integrations::{EncodedTarget, Integration, MessageId},
};

use super::{
    crashes::Crashes,
    pool::{Finished, Tenant, Workers, lock},
    process::JobError,
    properties,
    protocol::{Job, JobMessage},
    stored::StoredProgram,
};
use crate::sink::Sink;

#[derive(Debug)]
pub struct Transformer {
    program: StoredProgram,
    tenant: Arc<Tenant>,
    crashes: Mutex<Crashes>,
    /// Each is locked during a job, so that an integration uses one worker at a time, and a second for suspect keys.
    lanes: [tokio::sync::Mutex<()>; 2],
}

/// The outcome of [`Transformer::trial`].
#[derive(Debug)]
pub struct Trial {
    pub transformed: Transformed,
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// The program does not compile.
    #[error("{0}")]
    Invalid(String),
    #[error("the worker process of the transform was lost ({0})")]
    Lost(String),
}

impl Transformer {
    pub fn new(workers: &Workers, folder: Option<FolderId>, program: StoredProgram) -> Self {
        Self {
            program,
            tenant: workers.tenant(folder),
            crashes: Mutex::default(),
            lanes: Default::default(),
        }
    }

    /// Compiles the program, and runs it for `target` on the sample if there is one.
    ///
    /// # Errors
    /// The program could not be run at all.
    pub async fn trial(
        &self,
        target: &EncodedTarget,
        sample: Option<(MessageId, Message)>,
    ) -> Result<Trial, TrialError> {
        let (id, sample) = sample.unzip();
        let message = id
            .zip(sample.as_ref())
            .map(|(id, sample)| job_message(id, sample));
        let job = Job {
            program: &self.program.source,
            max_results: 1,
            max_bytes: 1,
            is_stepwise: false,
            is_trial: true,
            sent_properties: properties::sent_by(target),
            messages: Vec::from_iter(message),
        };
        let mut finished = self.tenant.run(job, sample.as_slice()).await;
        let transformed = match crash_of(&mut finished)? {
            Some(crash) => Err(format!("the transform {crash}")),
            None => finished.replies.transformed.pop().unwrap_or(Ok(Vec::new())),
        };
        let warnings = finished.replies.warnings;
        Ok(Trial {
            transformed,
            warnings,
        })
    }

    /// Sends the results of the first messages, in requests of at most `request_bytes`. Returns the response about `messages`,
    /// and how many of those that it calls delivered had no result.
    ///
    /// It moves the messages of keys that have crashed the program to the end.
    pub async fn send(
        &self,
        sink: &dyn Sink,
        (integration, request_bytes): (&Integration, usize),
        messages: &mut [Message],
    ) -> (Response, u32) {
        let size = integration.settings.batch_size.max(1);
        let Finished {
            replies,
            permit: _permit,
            ..
        } = match self.transform((integration, request_bytes), messages).await {
            Ok(finished) => finished,
            Err(response) => return (response, 0),
        };
        let mut batch = ResultBatch::new(messages, replies.transformed);
        while let Some(results) = batch.poll_request(size as usize, request_bytes) {
            let response = sink.send(results).await;
            batch.handle_response(response);
        }
        batch.finish(messages)
    }

    /// Returns the outcome of at least one message.
    async fn transform(
        &self,
        (integration, request_bytes): (&Integration, usize),
        messages: &mut [Message],
    ) -> Result<Finished<'_>, Response> {
        let (count, is_suspect) = self.choose(integration, messages)?;
        let messages = &messages[..count];
        let _lane = self.lanes[usize::from(is_suspect)].lock().await;
        let job = Job {
            program: &self.program.source,
            max_results: integration.settings.batch_size.max(1),
            max_bytes: request_bytes as u32,
            is_stepwise: is_suspect || lock(&self.crashes).is_failing(),
            is_trial: false,
            sent_properties: properties::sent_by(&integration.settings.target),
            messages: Vec::from_iter(
                messages
                    .iter()
                    .map(|one| job_message(one.decode(integration).0, one)),
            ),
        };
        let mut finished = self.tenant.run(job, messages).await;
        let crash = crash_of(&mut finished).map_err(|error| match error {
            TrialError::Invalid(error) => {
                TargetFault::new(format_args!("the transform does not compile: {error}"))
            }
            lost @ TrialError::Lost(_) => TargetFault::new(lost),
        })?;
        let (transformed, mut crashes) = (&mut finished.replies.transformed, lock(&self.crashes));
        let (passed, rest) = messages.split_at(transformed.len());
        crashes.pass(passed);
        if let Some((crash, message)) = crash.zip(rest.first()) {
            let error = crashes.add(message, &crash, finished.took);
            transformed.push(Err(error.map_err(Response::Deferred)?));
        }
        Ok(finished)
    }

    /// How many of the first messages the next job has, and whether they are of a suspect key. Those run only when no others
    /// are left, and after their pause.
    fn choose(
        &self,
        integration: &Integration,
        messages: &mut [Message],
    ) -> Result<(usize, bool), Response> {
        let mut crashes = lock(&self.crashes);
        if crashes.is_empty() {
            return Ok((messages.len(), false));
        }
        messages.sort_by_key(|message| crashes.is_suspect(message));
        let others = messages.partition_point(|message| !crashes.is_suspect(message));
        if others > 0 {
            return Ok((others, false));
        }
        match crashes.defer(messages, integration.settings.retry_attempts.is_some()) {
            Some(error) => Err(Response::Deferred(error)),
            None => Ok((1, true)),
        }
    }
}

fn job_message(id: MessageId, message: &Message) -> JobMessage<'_> {
    JobMessage {
        id,
        offset: message.offset(),
        record: message.as_bytes(),
    }
}

/// How the program crashed on the message after the last reply, if it did.
fn crash_of(finished: &mut Finished<'_>) -> Result<Option<String>, TrialError> {
    match finished.error.take() {
        None => Ok(None),
        Some(JobError::Crashed(crash)) if finished.replies.is_compiled => Ok(Some(crash)),
        Some(JobError::Crashed(crash)) => Err(TrialError::Invalid(format!("the compiler {crash}"))),
        Some(JobError::Invalid(error)) => Err(TrialError::Invalid(error)),
        Some(JobError::Lost(error)) => Err(TrialError::Lost(error)),
    }
}
