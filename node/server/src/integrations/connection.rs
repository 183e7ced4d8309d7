//! The sink of an integration while it is in use. Every error text passes through here, and loses its secrets.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use mainstay_core::{
    forwarding::{Expired, Message, Request, Response, TargetFault},
    ids::ResourceId,
    state::{
        integrations::{Integration, IntegrationEdit},
        replica::FeatureLevel,
    },
};
use mainstay_outbound::AddressPolicy;
use mainstay_targets::{
    Republisher, Sink, SinkContext,
    secrets::Scrubber,
    transform::{StoredProgram, Transformer, Workers},
};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    cluster::control,
    integrations::{
        inbound::{Inbound, Login, command_of},
        inbound_letters::InboundLetters,
        metrics::RequestCounters,
        secret_watch::ResolvedTarget,
    },
    mqtt::shards::Publisher,
};

/// Between two attempts to store a bridge's login.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

/// Dropping it cancels its requests.
pub(super) struct TargetConnection {
    shared: Arc<Shared>,
    /// [`Sink::run`].
    background: BoxFuture<'static, ()>,
    errors: watch::Receiver<Option<String>>,
    _cancel: DropGuard,
}

/// The response to a request.
pub(super) struct Sent {
    pub(super) response: Response,
    /// Of the messages that it calls delivered, how many had no result.
    pub(super) filtered: u32,
    /// See [`Sink::take_skipped_rows`].
    pub(super) skipped_rows: u64,
    /// By offset. Some may be of other requests.
    pub(super) expired: Vec<(u64, Expired)>,
}

struct Shared {
    integration: Arc<Integration>,
    transformer: Option<Transformer>,
    request_bytes: usize,
    /// An error if the target is no longer valid, as after the allow list has changed, or lacks a secret.
    sink: Result<Arc<dyn Sink>, String>,
    /// Takes the replayed dead letters of inbound messages, also if the target is no longer a bridge.
    local: Republisher,
    node: Arc<Inbound>,
    scrubber: Scrubber,
    counters: RequestCounters,
    cancelled: CancellationToken,
}

impl TargetConnection {
    pub(super) fn open(
        integration: Arc<Integration>,
        target: &ResolvedTarget,
        policy: AddressPolicy,
        control: control::Handle,
        publisher: Publisher,
        workers: &Workers,
    ) -> Self {
        let transformer = transformer(&integration, &control, workers);
        let context = SinkContext {
            integration: Arc::clone(&integration),
            policy,
        };
        let sink = target.as_ref().map_err(String::clone).and_then(|target| {
            mainstay_targets::open(target, context).map_err(|error| error.to_string())
        });
        let (error_sender, mut errors) = watch::channel(sink.as_ref().err().cloned());
        errors.mark_changed();
        let (login, logins) = watch::channel(None);
        let storing = store_logins(control.clone(), integration.id, logins);
        let node = Arc::new(Inbound {
            integration: Arc::clone(&integration),
            dead_letters: InboundLetters::new(control.clone(), integration.spool),
            control,
            publisher,
            errors: error_sender,
            login,
            expired: Mutex::default(),
        });
        let local = Republisher::of_inbound(integration.space, node.clone());
        let (running, own) = (sink.clone(), Arc::clone(&node));
        let background = Box::pin(async move {
            if let Ok(sink) = &running {
                tokio::join!(sink.run(own), storing);
            }
            std::future::pending().await
        });
        let cancelled = CancellationToken::new();
        let stored = mainstay_targets::decode(&integration);
        let shared = Shared {
            integration,
            transformer,
            request_bytes: mainstay_targets::limits(&stored).request_bytes,
            sink,
            local,
            node,
            scrubber: target.as_ref().map(Scrubber::new).unwrap_or_default(),
            counters: RequestCounters::of(&stored),
            cancelled: cancelled.clone(),
        };
        Self {
            shared: Arc::new(shared),
            background,
            errors,
            _cancel: cancelled.drop_guard(),
        }
    }

    pub(super) fn is_for(&self, integration: &Integration) -> bool {
        let (own, other) = (&self.shared.integration.settings, &integration.settings);
        self.shared.integration.version == integration.version
            || (&own.target, own.is_trusted, &own.filters, own.batch_size)
                == (
                    &other.target,
                    other.is_trusted,
                    &other.filters,
                    other.batch_size,
                )
    }

    /// The response is `None` if the connection was dropped first.
    pub(super) fn send(
        &self,
        mut request: Request,
    ) -> impl Future<Output = (Request, Option<Sent>)> + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            let sending = shared.send(&mut request.messages);
            let sent = shared.cancelled.run_until_cancelled(sending).await;
            (request, sent)
        }
    }

    /// Runs the sink until it has lost its connection, for this reason, or has one again. Cancel-safe.
    pub(super) async fn changed(&mut self) -> Option<String> {
        tokio::select! {
            () = &mut self.background => {}
            _ = self.errors.changed() => {}
        }
        let error = self.errors.borrow_and_update();
        error
            .as_deref()
            .map(|error| self.shared.scrubber.scrub(error))
    }
}

impl Shared {
    /// Sends the first messages that go in the same direction.
    async fn send(&self, messages: &mut [Message]) -> Sent {
        let is_inbound = |message: &Message| message.record().is_inbound_of(&self.integration);
        let (all, is_local) = (messages.len(), messages.first().is_some_and(is_inbound));
        let turn = messages.iter().position(|one| is_inbound(one) != is_local);
        let messages = &mut messages[..turn.unwrap_or(all)];
        let (mut response, filtered) = match (&self.sink, &self.transformer) {
            _ if is_local => (self.local.send(messages).await, 0),
            (Ok(sink), None) => (sink.send(messages).await, 0),
            (Ok(sink), Some(transformer)) => {
                let limits = (&*self.integration, self.request_bytes);
                Box::pin(transformer.send(&**sink, limits, messages)).await
            }
            (Err(error), _) => (TargetFault::new(error).into(), 0),
        };
        self.counters.count(&response);
        self.scrub(&mut response);
        Sent {
            response: response.of_first(messages.len(), all),
            filtered,
            expired: self.node.take_expired(),
            skipped_rows: self
                .sink
                .as_ref()
                .map_or(0, |sink| sink.take_skipped_rows()),
        }
    }

    fn scrub(&self, response: &mut Response) {
        let scrub = |error: &mut String| *error = self.scrubber.scrub(error);
        match response {
            Response::Delivered => {}
            Response::Rejected(error)
            | Response::Deferred(error)
            | Response::Failed(TargetFault { error, .. }) => scrub(error),
            Response::Partial {
                rejected, fault, ..
            } => {
                let rejected = rejected.iter_mut().map(|(_, error)| error);
                rejected
                    .chain(fault.iter_mut().map(|fault| &mut fault.error))
                    .for_each(scrub);
            }
        }
    }
}

fn transformer(
    integration: &Integration,
    control: &control::Handle,
    workers: &Workers,
) -> Option<Transformer> {
    let program = Some(StoredProgram::of(&integration.settings.target))
        .filter(|one| !one.text().is_empty())?;
    let state = control.state();
    let catalog = state.catalog();
    let folder = catalog
        .get(&integration.space.id())
        .and_then(|resource| catalog.folder(resource));
    Some(Transformer::new(workers, folder, program))
}

/// Puts what each login has agreed on into the replicated state, from which every node reports the status.
async fn store_logins(
    control: control::Handle,
    id: ResourceId,
    mut logins: watch::Receiver<Option<Login>>,
) {
    while logins.changed().await.is_ok() {
        let Some((protocol, origins)) = logins.borrow_and_update().clone() else {
            continue;
        };
        let protocol = Arc::from(protocol);
        let edits = [
            (
                FeatureLevel::RELEASE_0_4,
                IntegrationEdit::SetProtocol { id, protocol },
            ),
            (
                FeatureLevel::RELEASE_0_7,
                IntegrationEdit::SetOrigins { id, origins },
            ),
        ];
        for (level, edit) in edits {
            while !logins.has_changed().unwrap_or(true) {
                let has_level = control.state().level() >= level;
                if has_level && control.propose(command_of(edit.clone())).await.is_ok() {
                    break;
                }
                tokio::time::sleep(LOGIN_PAUSE).await;
            }
        }
    }
}
