//! Runs the transform of one integration in front of its target.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    forwarding::{Message, Response, ResultBatch, TargetFault, Transformed},
    ids::FolderId,
    state::integrations::{Integration, MessageId},
};
use tokio::{sync::Mutex, time::Instant};

use super::{
    pool::{Finished, Tenant, Workers},
    process::JobError,
    protocol::Job,
};
use crate::sink::Sink;

/// After so many crashes in a row the program is taken to be at fault, and no more dead letters are made.
const MAX_CRASHES: u32 = 10;
/// Between two runs of such a program.
const STALL_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Transformer {
    program: String,
    tenant: Arc<Tenant>,
    /// Locked during a job, so that an integration uses one worker at a time.
    crashes: Mutex<Crashes>,
}

/// Of the last messages.
#[derive(Debug, Default)]
struct Crashes {
    count: u32,
    /// Until when the program is not run, and why.
    stall: Option<(Instant, String)>,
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
    pub fn new(workers: &Workers, folder: Option<FolderId>, program: String) -> Self {
        Self {
            program,
            tenant: workers.tenant(folder),
            crashes: Mutex::default(),
        }
    }

    /// Compiles the program, and runs it on the sample if there is one.
    ///
    /// # Errors
    /// The program could not be run at all.
    pub async fn try_on(
        &self,
        sample: Option<(MessageId, Message)>,
    ) -> Result<Transformed, TrialError> {
        let (id, sample) = sample.unzip();
        let job = Job {
            program: &self.program,
            max_results: 1,
            max_bytes: 1,
            is_stepwise: false,
            messages: Vec::from_iter(id.zip(sample.as_ref().map(Message::as_bytes))),
        };
        let mut finished = self.tenant.run(job, sample.as_slice()).await;
        Ok(match crash_of(&mut finished)? {
            Some(crash) => Err(format!("the transform {crash}")),
            None => finished.replies.transformed.pop().unwrap_or(Ok(Vec::new())),
        })
    }

    /// Sends the results of the first messages, in requests of at most `request_bytes`. Returns the response about `messages`,
    /// and how many of those that it calls delivered had no result.
    pub async fn send(
        &self,
        sink: &dyn Sink,
        (integration, request_bytes): (&Integration, usize),
        messages: &mut [Message],
    ) -> (Response, u32) {
        let size = integration.settings.batch_size.max(1);
        let records = messages
            .iter()
            .map(|message| (message.decode(integration).0, message.as_bytes()));
        let job = Job {
            program: &self.program,
            max_results: size,
            max_bytes: request_bytes as u32,
            is_stepwise: false,
            messages: records.collect(),
        };
        let Finished {
            replies,
            permit: _permit,
            ..
        } = match self.transform(job, messages).await {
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
        mut job: Job<'_>,
        messages: &[Message],
    ) -> Result<Finished<'_>, Response> {
        let mut crashes = self.crashes.lock().await;
        if let Some((_, error)) = crashes
            .stall
            .as_ref()
            .filter(|(end, _)| Instant::now() < *end)
        {
            return Err(Response::Deferred(error.clone()));
        }
        job.is_stepwise = crashes.count > 0;
        let mut finished = self.tenant.run(job, messages).await;
        let crash = crash_of(&mut finished).map_err(|error| match error {
            TrialError::Invalid(error) => {
                TargetFault::new(format_args!("the transform does not compile: {error}"))
            }
            lost @ TrialError::Lost(_) => TargetFault::new(lost),
        })?;
        let transformed = &mut finished.replies.transformed;
        if !transformed.is_empty() {
            *crashes = Crashes::default();
        }
        match crash {
            // Deferred, so that the messages of other keys get their turn and can end the stall.
            Some(crash) if crashes.count >= MAX_CRASHES => {
                let error = format!(
                    "the transform {crash}, after it had crashed on {MAX_CRASHES} messages in a row; correct it"
                );
                crashes.stall = Some((Instant::now() + STALL_PAUSE, error.clone()));
                return Err(Response::Deferred(error));
            }
            Some(crash) => {
                crashes.count += 1;
                transformed.push(Err(format!("the transform {crash}")));
            }
            None => {}
        }
        Ok(finished)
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
