//! Starts a driver for each integration that control assigns to this node, and tests targets for the API.

use std::{
    convert::Infallible,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use ipnet::IpNet;
use mainstay_core::{
    forwarding::{Assignment, Message},
    ids::SpaceId,
    protocol::codec::QoS,
    state::integrations::{Integration, IntegrationRecord},
};
use mainstay_files::secret::SecretDirectory;
use mainstay_outbound::AddressPolicy;
use mainstay_targets::{SinkContext, secrets::Scrubber, transform::Workers};
use tokio::{
    runtime,
    sync::{mpsc, oneshot, watch},
};

use crate::{
    cluster::control,
    integrations::{
        driver::{self, NodeAccess},
        secret_watch,
    },
    mqtt::shards::Publisher,
    runtime::{
        cgroup::MemoryCgroup,
        tasks::{Kind, Tasks, clock},
    },
};

/// Before a driver that has panicked starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(5);
const SAMPLE_PAYLOAD: &[u8] = br#"{"mainstay":"test"}"#;

#[derive(Debug)]
pub struct Parts {
    pub control: control::Handle,
    pub publisher: Publisher,
    /// One for each integration that this node begins to own. Its sender is dropped when it ceases to.
    pub assignments: mpsc::Receiver<watch::Receiver<Assignment>>,
    /// Seeds the hash tables of the forwarders.
    pub hash_key: [u64; 2],
}

/// A clone shares everything.
#[derive(Clone, Debug)]
pub struct Forwarding {
    tasks: Tasks,
    runtimes: Arc<[runtime::Handle]>,
    /// They get new work in turn.
    next_runtime: Arc<AtomicUsize>,
    allowed_networks: Arc<[IpNet]>,
    secrets: SecretDirectory,
    workers: Workers,
}

impl Forwarding {
    /// `runtimes` must not be empty. `allowed_networks`: the private addresses that tenants may name.
    pub fn new(
        tasks: Tasks,
        runtimes: Arc<[runtime::Handle]>,
        allowed_networks: Arc<[IpNet]>,
    ) -> Self {
        let memory = MemoryCgroup::of_process().and_then(|cgroup| cgroup.memory());
        Self {
            workers: Workers::new(memory.map(|memory| memory.limit)),
            tasks,
            runtimes,
            next_runtime: Arc::default(),
            allowed_networks,
            secrets: SecretDirectory::default(),
        }
    }

    #[must_use]
    pub fn with_secrets(self, secrets: SecretDirectory) -> Self {
        Self { secrets, ..self }
    }

    pub fn secrets(&self) -> &SecretDirectory {
        &self.secrets
    }

    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    pub fn start(&self, parts: Parts) {
        let Parts {
            control,
            publisher,
            mut assignments,
            hash_key,
        } = parts;
        let policies = [self.policy(false), self.policy(true)];
        let node = NodeAccess {
            control,
            publisher,
            policies,
            secrets: self.secrets.clone(),
            workers: self.workers.clone(),
            hash_key,
        };
        let this = self.clone();
        // Not on a runtime of the integrations: control waits for this loop.
        self.tasks.spawn(Kind::Integration, async move {
            while let Some(assignment) = assignments.recv().await {
                this.spawn(supervise(assignment, node.clone()));
            }
            Ok::<(), Infallible>(())
        });
    }

    /// `is_trusted`: an admin of all folders set the target.
    pub fn policy(&self, is_trusted: bool) -> AddressPolicy {
        match is_trusted {
            true => AddressPolicy::admin(),
            false => AddressPolicy::tenant(Arc::clone(&self.allowed_networks)),
        }
    }

    /// Sends one sample to the target, without the transform. Both texts describe its response.
    ///
    /// # Errors
    /// The target did not take the sample.
    pub async fn test(&self, integration: Arc<Integration>) -> Result<String, String> {
        let target = secret_watch::resolve(&integration, &self.secrets).await?;
        let scrubber = Scrubber::new(&target);
        let (policy, sample) = (
            self.policy(integration.settings.is_trusted),
            sample(&integration),
        );
        let sink = mainstay_targets::open(
            &target,
            SinkContext {
                integration,
                policy,
            },
        );
        let sink = sink.map_err(|error| scrubber.scrub(&error.to_string()))?;
        let (mut reply, response) = oneshot::channel();
        self.spawn(async move {
            tokio::select! {
                result = sink.test(&sample) => drop(reply.send(result)),
                () = reply.closed() => {}
            }
        });
        match response.await {
            Ok(Ok(text)) => Ok(scrubber.scrub(&text)),
            Ok(Err(text)) => Err(scrubber.scrub(&text)),
            Err(_) => Err("the test was interrupted".to_owned()),
        }
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let work = work.map(Ok::<(), Infallible>);
        let turn = self.next_runtime.fetch_add(1, Ordering::Relaxed) % self.runtimes.len();
        self.tasks
            .spawn_on(&self.runtimes[turn], Kind::Integration, work);
    }
}

/// A panic in the client library of a target must neither stop the node nor end the integration.
async fn supervise(assignment: watch::Receiver<Assignment>, node: NodeAccess) {
    while assignment.has_changed().is_ok() {
        let run = Box::pin(driver::run(assignment.clone(), node.clone()));
        if AssertUnwindSafe(run).catch_unwind().await.is_err() {
            let integration = assignment.borrow().integration.id;
            tracing::error!(%integration, "forwarding panicked; restarting it");
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }
}

fn sample(integration: &Integration) -> Message {
    let topic = match integration.space {
        SpaceId::Registry(id) => format!("$registries/{id}/events/mainstay-test"),
        SpaceId::Broker(_) => "mainstay/test".to_owned(),
    };
    let record = IntegrationRecord {
        at: clock::wall(),
        client_id: "mainstay-test",
        topic: &topic,
        qos: QoS::AtLeastOnce,
        body: SAMPLE_PAYLOAD.into(),
        ..IntegrationRecord::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    // No real message has this offset, so the ID is new.
    Message::new(u64::MAX, bytes.into())
}
