//! The task around the core's forwarder for one integration.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mainstay_core::{
    forwarding::{Assignment, Forwarder, Request, TargetLimits},
    state::{
        integrations::{ForwardingReport, Integration, IntegrationEdit},
        replica::{Command, FeatureLevel},
        spools::ChunkInfo,
    },
    time::Moment,
};
use mainstay_files::secret::SecretDirectory;
use mainstay_outbound::AddressPolicy;
use mainstay_targets::transform::Workers;
use tokio::sync::watch;

use crate::{
    cluster::control,
    integrations::{
        connection::{Sent, TargetConnection},
        inbound::command_of,
        replay, retained,
        secret_watch::{ResolvedTarget, SecretWatch},
    },
    mqtt::shards::Publisher,
    runtime::tasks::{blocking, clock},
};

/// Between two checks whether the node serves again, and two attempts to propose a report.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const IDLE_WAIT: Duration = Duration::from_secs(3_600);
/// Between two log lines about the target of one integration.
const LOG_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct NodeAccess {
    pub(super) control: control::Handle,
    pub(super) publisher: Publisher,
    /// For the targets of tenants, and for those of admins.
    pub(super) policies: [AddressPolicy; 2],
    pub(super) secrets: SecretDirectory,
    pub(super) workers: Workers,
    pub(super) hash_key: [u64; 2],
}

struct Driver {
    node: NodeAccess,
    forwarder: Forwarder,
    /// `None` while the integration is paused or the node does not serve.
    connection: Option<TargetConnection>,
    /// `None` if the target has no secret reference.
    secrets: Option<SecretWatch>,
    running: FuturesUnordered<BoxFuture<'static, Done>>,
    /// How many of those are requests.
    requests: usize,
    /// Whether one of them feeds a replay.
    is_feeding: bool,
    /// Rows that the target has skipped since the last report.
    skipped_rows: u64,
    next_warning: Moment,
    has_warned: bool,
}

enum Done {
    /// Without a response if it was cancelled.
    Request(Request, Option<Sent>),
    Report,
    Fed,
    Chunk(ChunkInfo, Option<Bytes>),
}

/// Returns when the node owns the integration no longer, or when its target needs another forwarder.
pub(super) async fn run(mut assignments: watch::Receiver<Assignment>, node: NodeAccess) {
    let first = assignments.borrow_and_update().clone();
    let (limits, mut feeds_replay) = (limits_of(&first.integration), first.feeds_replay);
    let mut driver = Driver {
        forwarder: Forwarder::new(first, limits, node.hash_key),
        node,
        connection: None,
        secrets: None,
        running: FuturesUnordered::new(),
        requests: 0,
        is_feeding: false,
        skipped_rows: 0,
        next_warning: Moment(0),
        has_warned: false,
    };
    loop {
        if feeds_replay {
            driver.feed_replay();
        }
        let wait = driver.start_due_work();
        tokio::select! {
            changed = assignments.changed() => {
                let assignment = assignments.borrow_and_update().clone();
                let is_edited = assignment.integration.version != driver.forwarder.integration().version;
                if changed.is_err() || is_edited && limits_of(&assignment.integration) != limits {
                    return;
                }
                feeds_replay = assignment.feeds_replay;
                driver.forwarder.update(assignment);
            }
            Some(done) = driver.running.next() => driver.handle_done(done),
            error = connection_change(&mut driver.connection) => {
                driver.forwarder.handle_connection(clock::wall(), error.as_deref());
            }
            previous = secret_change(&mut driver.secrets) => driver.handle_secrets(previous.as_ref()),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

impl Driver {
    /// Returns how long to wait if nothing happens.
    fn start_due_work(&mut self) -> Duration {
        let (now, is_serving) = (clock::now(), self.node.control.is_serving());
        self.update_connection(is_serving);
        let time = self.node.control.message_time();
        self.forwarder.set_wall_clock(time.wall);
        self.forwarder.set_message_time(time);
        if self.forwarder.is_withholding()
            && self
                .node
                .control
                .state()
                .is_held(self.forwarder.partition().spool)
        {
            self.forwarder.handle_full_backlog();
        }
        if let Some(connection) = self.connection.as_ref().filter(|_| is_serving) {
            while let Some(request) = self.forwarder.poll_request(now) {
                let (control, forwarder) = (&self.node.control, &mut self.forwarder);
                let Some(request) = retained::discard_outdated(control, forwarder, request) else {
                    continue;
                };
                let sent = connection.send(request);
                self.requests += 1;
                self.running.push(Box::pin(async move {
                    let (request, response) = sent.await;
                    Done::Request(request, response)
                }));
            }
        }
        if let Some(chunk) = self.forwarder.poll_chunk() {
            let info = *chunk.info();
            let read = blocking(move || chunk.read().ok());
            self.running.push(Box::pin(async move {
                Done::Chunk(info, read.await.ok().flatten())
            }));
        }
        if let Some(report) = self.forwarder.poll_report(now) {
            self.log(now, &report);
            let counts = [self.take_skipped_rows(), self.forwarder.take_expired()];
            let control = self.node.control.clone();
            let command = self.forwarder.command_for(report);
            self.running.push(Box::pin(async move {
                // The counts come first, so that a status with the delivered messages has them too.
                for count in counts.into_iter().flatten() {
                    propose(control.clone(), command_of(count)).await;
                }
                propose(control, command).await
            }));
        } else if let Some(keys) = self.forwarder.poll_remaining_keys(now) {
            self.running
                .push(Box::pin(propose(self.node.control.clone(), keys.into())));
        }
        match self.forwarder.next_deadline(now) {
            _ if !is_serving => RETRY_PAUSE,
            deadline => {
                deadline.map_or(IDLE_WAIT, |at| at.since(now).max(Duration::from_millis(1)))
            }
        }
    }

    fn take_skipped_rows(&mut self) -> Option<IntegrationEdit> {
        let rows = std::mem::take(&mut self.skipped_rows);
        if rows == 0 || self.node.control.state().level() < FeatureLevel::RELEASE_0_7 {
            return None;
        }
        let id = self.forwarder.integration().id;
        Some(IntegrationEdit::CountSkippedRows { id, rows })
    }

    fn feed_replay(&mut self) {
        if !std::mem::replace(&mut self.is_feeding, true) {
            let fed = replay::feed(self.node.control.clone(), self.forwarder.partition().spool);
            self.running.push(Box::pin(fed.map(|()| Done::Fed)));
        }
    }

    /// A pause lets requests finish, so that they are not repeated. A changed target does not wait for them.
    fn update_connection(&mut self, is_serving: bool) {
        let integration = self.forwarder.integration();
        let is_wanted = is_serving && !integration.is_paused;
        self.connection.take_if(|connection| {
            !connection.is_for(integration) || !is_wanted && self.requests == 0
        });
        if !is_wanted || self.connection.is_some() {
            return;
        }
        if !self
            .secrets
            .as_ref()
            .is_some_and(|watch| watch.is_for(integration))
        {
            self.secrets = SecretWatch::new(integration, &self.node.secrets);
        }
        let target = match self.secrets.as_ref().map(SecretWatch::current) {
            None => &Ok(mainstay_targets::decode(integration)),
            Some(Some(target)) => target,
            Some(None) => return,
        };
        self.connection = Some(TargetConnection::open(
            Arc::clone(integration),
            target,
            self.node.policies[usize::from(integration.settings.is_trusted)].clone(),
            self.node.control.clone(),
            self.node.publisher.clone(),
            &self.node.workers,
        ));
    }

    /// A changed secret acts as a changed target.
    fn handle_secrets(&mut self, previous: Option<&ResolvedTarget>) {
        if previous.is_none() {
            return;
        }
        self.connection = None;
        self.forwarder.retry_now();
        let integration = self.forwarder.integration();
        let (name, integration) = (&*integration.settings.name, integration.id);
        tracing::info!(%integration, name, "a secret of an integration has changed");
    }

    fn handle_done(&mut self, done: Done) {
        match done {
            Done::Request(request, response) => {
                self.requests -= 1;
                match response {
                    Some(Sent {
                        response,
                        filtered,
                        skipped_rows,
                        expired,
                    }) => {
                        for (offset, expired) in expired {
                            self.forwarder.count_expired(offset, expired);
                        }
                        self.forwarder
                            .set_message_time(self.node.control.message_time());
                        self.skipped_rows += skipped_rows;
                        self.forwarder.count_filtered(filtered);
                        self.forwarder.handle_response(
                            clock::now(),
                            clock::wall(),
                            request,
                            response,
                        );
                    }
                    None => self.forwarder.handle_cancelled(request),
                }
            }
            Done::Fed => self.is_feeding = false,
            Done::Report => self.forwarder.handle_reported(),
            Done::Chunk(info, data) => self.forwarder.handle_chunk(clock::now(), &info, data),
        }
    }

    fn log(&mut self, now: Moment, report: &ForwardingReport) {
        let Some(health) = &report.health else { return };
        let integration = self.forwarder.integration();
        let (name, integration) = (&*integration.settings.name, integration.id);
        let error = health.public_error().unwrap_or_default();
        let dead_letters = report
            .dead_letters
            .as_ref()
            .map_or(0, |block| block.records);
        if (health.is_failing || dead_letters > 0) && now >= self.next_warning {
            (self.next_warning, self.has_warned) = (now + LOG_PAUSE, health.is_failing);
            match dead_letters {
                0 => {
                    tracing::warn!(%integration, name, error, "the target of an integration is failing; retrying")
                }
                _ => {
                    tracing::warn!(%integration, name, error, dead_letters, "messages of an integration became dead letters")
                }
            }
        } else if !health.is_failing && std::mem::take(&mut self.has_warned) {
            tracing::info!(%integration, name, "the target of an integration has recovered");
        }
    }
}

/// A refusal means that the node owns the integration no longer, which ends the driver.
async fn propose(control: control::Handle, command: Command) -> Done {
    while control.propose(command.clone()).await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Done::Report
}

async fn connection_change(connection: &mut Option<TargetConnection>) -> Option<String> {
    match connection {
        Some(connection) => connection.changed().await,
        None => std::future::pending().await,
    }
}

async fn secret_change(secrets: &mut Option<SecretWatch>) -> Option<ResolvedTarget> {
    match secrets {
        Some(secrets) => secrets.changed().await,
        None => std::future::pending().await,
    }
}

fn limits_of(integration: &Integration) -> TargetLimits {
    mainstay_targets::limits(&mainstay_targets::decode(integration))
}
