//! Starts the parts of a node, each after those that it needs.

use std::{
    convert::Infallible,
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use mainstay_api::{ApiBuilder, ApiContext, NodeParts, apply};
use mainstay_core::{
    cluster::{control::Config as ControlConfig, lease::LeaseEnd},
    forwarding::Assignment,
    ids::{NodeId, ResourceId},
    limits::Limits,
    state::persistent_sessions::SessionLimits,
};
use mainstay_files::secret::SecretDirectory;
use mainstay_proto::internal::v1::local_server::LocalServer;
use mainstay_server::{
    admin,
    cluster::{
        control::{self, Driver, Inbox, Parts},
        links::{self, Hub, HubHandle},
        monitoring::{self, ActivitySource, TokenUses, TrafficSource},
        raft,
        transport::{self, Credentials, IncomingLink},
    },
    config::Config,
    drain::{self, Drainer},
    integrations::{self, Forwarding},
    mqtt::{
        auth::{self, Authenticator},
        listener::{self, Bounds, ConnectedClients, Gate},
        shards::{self, ConnectionLogSink, Shards},
    },
    runtime::{
        connection_slots::ConnectionSlots,
        logging,
        open_files::Files,
        overload, process, random,
        tasks::{Kind, Tasks, sleep_aligned, throttle_for_lease},
        tls,
    },
    storage::{connection_log, queued_messages, raft_log, spools},
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::{
    runtime,
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

use crate::commands::{
    serve::{
        Error, api,
        consensus::Consensus,
        derived::{core_limits, quota_rates, space_limits, spool_limits},
        first_login, first_token, full_queues,
        mqtt_listeners::open_listeners,
        node::{Node, claim_files},
        node_services,
        own_process::OwnProcess,
        passwords, rising_level,
        signals::Signals,
        space_metrics::SpaceMetrics,
        stalled_update, surplus_pod,
    },
    socket,
};

/// Buckets of all histograms, in seconds: from a tenth of a millisecond to an election and more.
const BUCKETS: [f64; 14] = [
    0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];
/// Reports and states of links that wait for control: a report a frame, states rarely.
const PEER_EVENTS: usize = 1024;
/// Integrations that control has given to this node and that are not started yet.
const NEW_ASSIGNMENTS: usize = 1024;
/// The file in a data folder that has the times at which tokens were used.
const TOKEN_USES: &str = "token-uses";
/// The file in a data folder that has the times of devices' activity.
const ACTIVITY: &str = "device-activity";
/// Between two merges of histogram samples: at some thousand samples a second some hundred KiB wait.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// The runtimes beside the general one, on which the node starts.
pub(super) struct Runtimes {
    pub(super) raft: runtime::Handle,
    /// Accepts and authenticates the clients of listeners with TLS, at a low priority.
    pub(super) logins: runtime::Handle,
    pub(super) integrations: Arc<[runtime::Handle]>,
}

/// Starts a node; it serves clients as soon as the cluster lets it.
///
/// # Errors
/// If a part cannot start.
pub(super) async fn start(
    config: &Config,
    data: &Path,
    runtimes: Runtimes,
    signals: &Signals,
) -> Result<Node, Error> {
    let started = Instant::now();
    let metrics = install_metrics()?;
    let start = Start {
        config,
        data,
        raft_runtime: &runtimes.raft,
        signals,
        name: config.node.name.as_deref().unwrap_or_default().into(),
        tasks: Tasks::new(runtime::Handle::current()),
        files: claim_files(config.limits.max_connections),
        limits: core_limits(config),
        passwords: passwords::open(data, config.login).await,
    };
    let lease_end = LeaseEnd::default();
    throttle_for_lease(lease_end.clone(), config.timing());
    let (requests, shard_requests) = mpsc::channel(shards::REQUESTS);
    let (reports, peer_events) = mpsc::channel(PEER_EVENTS);

    let (log, events) = node_services::open_log(config, data, &start.tasks)?;
    let events = ConnectionLogSink::from(events);
    let shards = start.shards(shards::Options {
        shards: config.shards(),
        limits: start.limits,
        lease_end: lease_end.clone(),
        hash_key: [random_number()?, random_number()?],
        requests,
        reports: reports.clone(),
        events: events.clone(),
        quotas: quota_rates(config),
        server_reference: config.drain.server_reference.as_deref().map(Arc::from),
    })?;
    let activity: Arc<dyn ActivitySource> = Arc::new(shards.activities().clone());
    let bounds = Bounds::new(&config.limits, &config.login);
    let gate = Gate::new(bounds, start.files.clone());
    let drainer = Drainer::new(shards.clone(), gate.clone(), config.drain.clone());
    let token_uses = TokenUses::open(&data.join(TOKEN_USES));
    let traffic: Arc<dyn TrafficSource> = Arc::new(shards.traffic().clone());
    let own_process = Arc::new(OwnProcess {
        started,
        data: data.to_owned(),
        shards: shards.clone(),
        drainer: drainer.clone(),
        listeners: super::own_process::listeners(config),
    });
    let observe = monitoring::ObserveService {
        log: log.clone(),
        activity: Arc::clone(&activity),
        traffic: Arc::clone(&traffic),
        token_uses: token_uses.clone(),
        clients: Arc::new(drainer.clone()),
        connections: Arc::new(shards.clone()),
        process: own_process.clone(),
        topics: Arc::new(shards.clone()),
    };
    let consensus = start.consensus(observe).await?;
    start.watch_certificates(consensus.credentials);
    let raft = consensus.raft;
    let members = raft.clone();
    let hub = start.links(
        links::Parts {
            node: raft.node(),
            dialler: consensus.dialler,
            directory: Arc::new(move |node| members.endpoint(node)),
            shards: Arc::new(shards.clone()),
            runtime: runtimes.raft.clone(),
            trust_refused: config
                .cluster
                .as_ref()
                .is_some_and(|cluster| cluster.trust_refused),
            events: reports,
        },
        consensus.incoming,
    );
    let inbox = Inbox {
        applied: consensus.feeds.runs,
        installs: consensus.feeds.prepare,
        renewals: consensus.feeds.renewals,
        groups: consensus.feeds.groups,
        group_view: raft.group_view(),
        requests: shard_requests,
        peers: peer_events,
    };
    let (assign, assignments) = mpsc::channel(NEW_ASSIGNMENTS);
    let control = start.control(&raft, &shards, hub, lease_end, inbox, assign)?;
    let allowed = config
        .integrations
        .allowed_networks
        .iter()
        .map(|network| (*network).into());
    let secrets = SecretDirectory::new(config.secrets.directory.clone(), &start.name);
    let forwarding = Forwarding::new(
        start.tasks.clone(),
        runtimes.integrations,
        allowed.collect(),
    )
    .with_secrets(secrets);
    forwarding.start(integrations::Parts {
        control: control.clone(),
        publisher: shards::Publisher::new(shards.clone()),
        assignments,
        hash_key: [random_number()?, random_number()?],
    });
    start.keep_activity(shards.activities(), &control).await?;
    let auth = start.logins(&control, &consensus.channels, forwarding.clone())?;
    let connected = ConnectedClients::of_node(&control);
    let (tasks, hangups, accepting) = (&start.tasks, signals.hangups(), gate.clone());
    gate.set_level_rising(true);
    open_listeners(
        config,
        (tasks, &runtimes.logins),
        &shards,
        &auth,
        &hangups,
        connected,
        accepting,
    )?;
    let admin = start
        .probes(&control, raft.node(), metrics, traffic.clone())
        .await?;
    // A cluster member does not wait: another member can hold the level back.
    admin.set_level_rising(config.cluster.is_none());
    control.set_level_rising(true);
    tasks.spawn(
        Kind::Watch,
        rising_level::watch(gate.clone(), admin.clone(), shards.clone(), control.clone()),
    );
    tasks.spawn(
        Kind::Watch,
        first_login::hint(data.to_owned(), admin.clone(), control.clone()),
    );
    tasks.spawn(
        Kind::Watch,
        drainer.clone().run(admin.clone(), raft.clone()),
    );
    let sources = node_services::Sources {
        log: log.clone(),
        activity,
        traffic,
        token_uses: token_uses.clone(),
        clients: Arc::new(drainer.clone()),
        connections: Arc::new(shards.clone()),
        process: own_process.clone(),
        topics: Arc::new(shards.clone()),
    };
    let observer = node_services::observer(sources, consensus.channels, &raft, &control);
    let state = control.clone();
    let statistics = shards
        .clone()
        .publish_statistics(observer.clone(), move || state.state());
    tasks.spawn(Kind::Watch, statistics);
    start.keep_token_uses(token_uses.clone(), &control);
    let (end, end_requests) = mpsc::channel(1);
    let parts = api::Parts {
        node: NodeParts {
            name: start.name.clone(),
            control: control.clone(),
            raft: raft.clone(),
            observer: observer.clone(),
            drainer: drainer.clone(),
            end,
        },
        publisher: shards::Publisher::new(shards.clone()),
        forwarding: forwarding.clone(),
        token_uses,
    };
    let (services, context) = api::services(config, parts, tasks).await?;
    let api = api::listen(config, &services, tasks, &start.files, signals.hangups()).await?;
    start.stop_serving_if_diverged(&raft, &control, api.clone());
    start.keep_last_heard(&raft);
    start.watch_stateful_set(&control, &admin);
    start.first_token(&control, &raft);
    start.report_full_queues(&control, &raft, events);
    start.watch_apply_file(&context, &control, &raft);
    start.local_socket(
        services,
        socket::Service {
            name: start.name.clone(),
            control: control.clone(),
            raft: raft.clone(),
            observer,
            context,
        },
    )?;
    admin.set_started();
    Ok(Node {
        data: data.to_owned(),
        name: start.name,
        kubernetes: config.kubernetes.clone(),
        tasks: start.tasks,
        control,
        raft,
        gate,
        drainer,
        end_requests,
        admin,
        log,
        api,
    })
}

/// What the parts of a node share while they start.
struct Start<'a> {
    config: &'a Config,
    data: &'a Path,
    /// Runs consensus, control, and connections to other nodes.
    raft_runtime: &'a runtime::Handle,
    signals: &'a Signals,
    name: Arc<str>,
    tasks: Tasks,
    files: Files,
    limits: Limits,
    passwords: Option<Arc<auth::KnownPasswords>>,
}

impl Start<'_> {
    fn shards(&self, options: shards::Options) -> Result<Shards, Error> {
        Shards::spawn(&self.tasks, options).map_err(|source| Error::Start {
            what: "shards",
            source,
        })
    }

    async fn consensus(&self, observe: monitoring::ObserveService) -> Result<Consensus, Error> {
        let (config, runtime) = (self.config, self.raft_runtime);
        Consensus::start(
            config,
            self.data,
            &self.name,
            &self.tasks,
            runtime,
            &self.files,
            (observe, self.passwords.as_ref()),
        )
        .await
    }

    /// A single node has no peers that would look at its certificate.
    fn watch_certificates(&self, credentials: Credentials) {
        if self.config.cluster.is_some() {
            let watch = credentials.watch(self.signals.hangups());
            self.tasks.spawn(Kind::Watch, watch);
        }
    }

    fn links(&self, parts: links::Parts, incoming: mpsc::Receiver<IncomingLink>) -> HubHandle {
        let (hub, handle) = Hub::new(parts, incoming, self.tasks.clone());
        hub.spawn();
        handle
    }

    fn control(
        &self,
        raft: &raft::RaftHandle,
        shards: &Shards,
        hub: HubHandle,
        lease_end: LeaseEnd,
        inbox: Inbox,
        assignments: mpsc::Sender<watch::Receiver<Assignment>>,
    ) -> Result<control::Handle, Error> {
        let config = ControlConfig {
            node: raft.node(),
            name: self.name.clone(),
            shards: self.config.shards(),
            timing: self.config.timing(),
            space_limits: space_limits(self.config),
            session_limits: SessionLimits::of(&self.limits),
            spool_limits: spool_limits(self.config),
            rises_to: raft.rises_to(),
        };
        let parts = Parts {
            raft: raft.clone(),
            shards: Arc::new(shards.clone()),
            tails: shards.tails().clone(),
            hub,
            assignments,
            lease_end,
            inbox,
            tasks: self.tasks.clone(),
            runtime: self.raft_runtime.clone(),
        };
        let (driver, control) = Driver::new(config, random_number()?, parts);
        driver.spawn();
        Ok(control)
    }

    fn logins(
        &self,
        control: &control::Handle,
        channels: &Arc<transport::Channels>,
        forwarding: Forwarding,
    ) -> Result<Authenticator, Error> {
        let secrets = forwarding.secrets().clone();
        let policy = move |is_trusted| forwarding.policy(is_trusted);
        let services = auth::service::LoginServices::new(policy.clone(), secrets.clone());
        let tokens = auth::jwt::JwtVerifier::spawn(&self.tasks, control.clone(), policy)
            .with_secrets(secrets);
        let auth = Authenticator::spawn(&self.tasks, self.passwords.as_ref())?
            .with_services(services)
            .with_issuers(control.clone(), tokens);
        if let Some(remembered) = self.passwords.clone() {
            if self.config.cluster.is_some() {
                let sharing = Arc::clone(&remembered).share(control.clone(), Arc::clone(channels));
                self.tasks.spawn(Kind::Watch, sharing);
            }
            let stop = self.tasks.stop().clone();
            let looks = passwords::look_after(remembered, control.clone(), stop);
            self.tasks.spawn(Kind::Passwords, looks);
        }
        Ok(auth)
    }

    /// The probes, and metrics with their upkeep.
    async fn probes(
        &self,
        control: &control::Handle,
        node: NodeId,
        metrics: PrometheusHandle,
        traffic: Arc<dyn TrafficSource>,
    ) -> Result<admin::ProbeState, Error> {
        self.tasks.spawn(
            Kind::Watch,
            keep_metrics(metrics.clone(), self.files.clone()),
        );
        let admin = admin::ProbeState::new(control.clone());
        let state = control.clone();
        let of_spaces = SpaceMetrics {
            count: self.config.admin.space_metrics as usize,
            traffic,
            state: Box::new(move || state.state()),
        };
        let control = control.clone();
        let render: admin::Render = Arc::new(move || {
            let mut text = metrics.render();
            process::write_metrics(&mut text);
            of_spaces.write(&mut text);
            let (state, now) = (control.state(), control.cluster_time());
            integrations::metrics::write_owned(&state, node, now, &mut text);
            integrations::stream_metrics::write(&state, node, now, &mut text);
            integrations::forecast_metrics::write(&state, now, &mut text);
            text
        });
        let slots = ConnectionSlots::new(self.files.for_probes());
        let addresses = self.config.to_listen(&self.config.admin.addresses);
        let served = admin::serve(&addresses, admin.clone(), render, slots, &self.tasks).await?;
        self.tasks.spawn(Kind::Admin, async move {
            served.await;
            Ok::<(), Infallible>(())
        });
        Ok(admin)
    }

    fn keep_token_uses(&self, uses: TokenUses, control: &control::Handle) {
        let control = control.clone();
        // Before the log is replayed, nothing that is missing counts as gone.
        let is_known = move |id: &ResourceId| {
            let state = control.state();
            let tokens = state.tokens();
            !control.is_started() || tokens.get(id).is_some() || tokens.account(id).is_some()
        };
        let stop = self.tasks.stop().clone();
        let keeps = uses.keep(self.data.join(TOKEN_USES), is_known, stop);
        self.tasks.spawn(Kind::TokenUses, keeps);
    }

    async fn keep_activity(
        &self,
        table: &shards::ActivityTable,
        control: &control::Handle,
    ) -> Result<(), Error> {
        table.set_state(control.state_reader());
        let path = self.data.join(ACTIVITY);
        let file = shards::ActivityFile::open(path, table).await;
        let file = file.map_err(|source| Error::Start {
            what: "device activity file",
            source,
        })?;
        let control = control.clone();
        // Before the log is replayed, no device counts as gone.
        let is_known = move |id: &ResourceId| {
            !control.is_started() || control.state().catalog().get(id).is_some()
        };
        let keeps = file.keep(table.clone(), is_known, self.tasks.stop().clone());
        self.tasks.spawn(Kind::Activity, keeps);
        Ok(())
    }

    fn report_full_queues(
        &self,
        control: &control::Handle,
        raft: &raft::RaftHandle,
        events: ConnectionLogSink,
    ) {
        let reports = full_queues::report(control.clone(), raft.clone(), events);
        self.tasks.spawn(Kind::Watch, reports);
    }

    /// Probes, metrics and the local socket stay, so that the node can name the remedy and be backed up.
    fn stop_serving_if_diverged(
        &self,
        raft: &raft::RaftHandle,
        control: &control::Handle,
        api: CancellationToken,
    ) {
        let (raft, control) = (raft.clone(), control.clone());
        self.tasks.spawn(Kind::Watch, async move {
            raft.diverged().await;
            api.cancel();
            control.drain().await;
            Ok::<(), Infallible>(())
        });
    }

    fn keep_last_heard(&self, raft: &raft::RaftHandle) {
        let keeps = raft.clone().keep_last_heard(self.data.to_owned());
        self.tasks.spawn(Kind::Watch, keeps);
    }

    fn watch_stateful_set(&self, control: &control::Handle, probes: &admin::ProbeState) {
        let (config, raft) = (&self.config.kubernetes, control.raft().clone());
        if let Some(ordinal) = config.ordinal(&self.name) {
            let updates = stalled_update::watch(config.clone(), ordinal, probes.clone(), raft);
            self.tasks.spawn(Kind::Watch, updates);
            let removals = surplus_pod::remove_dead_members(config.clone(), control.clone());
            self.tasks.spawn(Kind::Watch, removals);
        }
    }

    fn first_token(&self, control: &control::Handle, raft: &raft::RaftHandle) {
        let (data, name) = (self.data.to_owned(), self.name.to_string());
        let token = first_token::make(
            data,
            name,
            self.config.oidc.is_some(),
            control.clone(),
            raft.clone(),
        );
        self.tasks.spawn(Kind::Watch, token);
    }

    fn watch_apply_file(
        &self,
        context: &ApiContext,
        control: &control::Handle,
        raft: &raft::RaftHandle,
    ) {
        let is_watching = self.config.apply.file.is_some();
        let deferred = apply::resolve_deferred(context.clone(), raft.clone(), is_watching);
        self.tasks.spawn(Kind::Watch, deferred);
        let Some(path) = self.config.apply.file.clone() else {
            return;
        };
        let watcher = apply::FileWatcher {
            context: context.clone(),
            control: control.clone(),
            raft: raft.clone(),
            path,
            warnings: socket::access_warnings,
        };
        self.tasks.spawn(Kind::Watch, watcher.run());
    }

    fn local_socket(&self, api: ApiBuilder, service: socket::Service) -> Result<(), Error> {
        let api = api.with(LocalServer::new(service)).build()?;
        let slots = ConnectionSlots::new(self.files.for_commands());
        let socket = socket::serve(self.data, api, slots, &self.tasks);
        let socket = socket.map_err(|source| Error::Data {
            path: socket::socket_path(self.data),
            source,
        })?;
        self.tasks.spawn(Kind::LocalSocket, socket);
        Ok(())
    }
}

fn random_number() -> Result<u64, Error> {
    random::number().map_err(|source| Error::Start {
        what: "randomness",
        source,
    })
}

/// Merges the samples of histograms, which keep each of them until then, also where nobody scrapes.
async fn keep_metrics(
    metrics: PrometheusHandle,
    files: Files,
) -> Result<(), tokio::task::JoinError> {
    loop {
        let (metrics, files) = (metrics.clone(), files.clone());
        // It takes milliseconds, for which clients that log in here would wait.
        let upkeep = move || {
            files.measure();
            metrics.run_upkeep();
        };
        tokio::task::spawn_blocking(upkeep).await?;
        sleep_aligned(METRICS_UPKEEP).await;
    }
}

fn install_metrics() -> Result<PrometheusHandle, Error> {
    let recorder = PrometheusBuilder::new().set_buckets(&BUCKETS);
    let handle = recorder
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(|source| Error::Start {
            what: "metrics",
            source: io::Error::other(source),
        })?;
    describe_metrics();
    Ok(handle)
}

/// Names, units and help texts of all metrics but those of open files and the API, which describe their own.
pub(super) fn describe_metrics() {
    apply::describe_metrics();
    auth::metrics::describe();
    auth::jwt::metrics::describe();
    auth::service::metrics::describe();
    connection_log::metrics::describe();
    queued_messages::metrics::describe_metrics();
    control::metrics::describe_metrics();
    listener::metrics::describe();
    overload::describe_metrics();
    raft::metrics::describe_metrics();
    raft::consistency_metrics::describe();
    shards::metrics::describe();
    transport::metrics::describe();
    drain::metrics::describe();
    integrations::metrics::describe();
    raft_log::metrics::describe_metrics();
    spools::metrics::describe_metrics();
    tls::metrics::describe();
    logging::describe_process();
}
