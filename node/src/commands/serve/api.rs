//! Puts the API's services together, and serves them on each configured address.

use std::{convert::Infallible, sync::Arc, time::Duration};

use mainstay_api::{ApiBuilder, ApiContext, Health, NodeParts, Options, Server};
use mainstay_server::{
    cluster::{
        control,
        monitoring::{QueueTimes, TokenUses},
    },
    config::{Config, Oidc},
    integrations::Forwarding,
    mqtt::shards::Publisher,
    runtime::{
        connection_slots::ConnectionSlots,
        open_files::Files,
        tasks::{Kind, Tasks, sleep_aligned},
        tls,
    },
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::commands::serve::{Error, node_services::ThroughShards};

/// How old the answer of the health service may be.
const HEALTH_EVERY: Duration = Duration::from_secs(1);

/// The parts of the node that the API needs.
pub(super) struct Parts {
    pub node: NodeParts,
    pub publisher: Publisher,
    pub forwarding: Forwarding,
    pub token_uses: TokenUses,
}

/// All services. A node without `[api]` has them too, for its local socket.
pub(super) async fn services(
    config: &Config,
    parts: Parts,
    tasks: &Tasks,
) -> Result<(ApiBuilder, ApiContext), Error> {
    let Parts {
        node,
        publisher,
        forwarding,
        token_uses,
    } = parts;
    let (control, observer) = (node.control.clone(), node.observer.clone());
    let (queue_times, sampled) = (QueueTimes::default(), control.clone());
    let last_message = move || {
        let last = || sampled.state().persistent_sessions().last_message();
        sampled.is_serving().then(last)
    };
    tasks.spawn(Kind::Watch, queue_times.clone().sample(last_message));
    let settings = config.api.as_ref();
    let context = ApiContext::new(Options {
        cluster: Arc::new(control.clone()),
        monitoring: Arc::new(observer.clone()),
        publisher: Arc::new(ThroughShards(publisher)),
        log: Arc::new(observer),
        targets: Arc::new(forwarding),
        token_uses,
        queue_times,
        requires_key_proof: settings.is_some_and(|api| api.require_key_proof),
        device_aliases: config.limits.device_aliases,
        spool_bytes: config.limits.spool_bytes.unwrap_or(u64::MAX),
        advertised: settings.and_then(|api| api.advertise.clone()),
        audiences: settings.map_or_else(Vec::new, |api| api.audiences.clone()),
    });
    let listeners = &config.listeners;
    let plain = listeners
        .mqtt
        .as_ref()
        .and_then(|one| one.addresses.first());
    let secure = listeners
        .mqtts
        .as_ref()
        .and_then(|one| one.addresses.first());
    context.set_mqtt_ports([plain, secure].map(|address| address.map_or(0, |one| one.port())));
    if let Some(oidc) = &config.oidc {
        context.set_oidc(oidc.clone());
    }
    if settings.is_some() {
        let digest = config.oidc.as_ref().map_or("none".to_owned(), Oidc::digest);
        node.raft.set_oidc_digest(digest);
    }
    let api = context.add_to(ApiBuilder::new(tasks).await?);
    report_health(api.health(), control, tasks);
    Ok((context.add_cluster_to(api, node), context))
}

/// Serves the addresses of `[api]`, if any, until the returned token is cancelled.
pub(super) async fn listen(
    config: &Config,
    services: &ApiBuilder,
    tasks: &Tasks,
    files: &Files,
    hangups: watch::Receiver<()>,
) -> Result<CancellationToken, Error> {
    let drain = CancellationToken::new();
    let Some(settings) = &config.api else {
        return Ok(drain);
    };
    let pair = tls::CertificateFiles {
        certificate: settings.certificate_file.clone(),
        key: settings.key_file.clone(),
        names: Vec::new(),
    };
    let certificates = tls::ServerCertificates::load("api", vec![pair])?;
    tasks.spawn(Kind::Watch, certificates.clone().watch(hangups));
    let tls = certificates.config(&[], tls::ClientAuth::Off)?;
    let without_p384 = certificates.without_p384(&tls, tls::ClientAuth::Off)?;
    // Its own bindings, so that a flood of requests here leaves the local socket usable.
    let api = services.clone().build()?;
    let slots = ConnectionSlots::new(files.for_api());
    for address in config.to_listen(&settings.addresses) {
        let server = Server::bind(address).await?;
        tracing::info!(
            listener = "api",
            url = format!("https://{}", server.address()),
            "listening"
        );
        let tls = (&*tls, &without_p384);
        server.serve(tasks, (files, &slots), tls, api.clone(), drain.clone());
    }
    Ok(drain)
}

fn report_health(health: Health, control: control::Handle, tasks: &Tasks) {
    tasks.spawn(Kind::Watch, async move {
        loop {
            health.set_serving(control.is_ready()).await;
            sleep_aligned(HEALTH_EVERY).await;
        }
        #[expect(
            unreachable_code,
            reason = "names the error type of a task that never ends"
        )]
        Ok::<(), Infallible>(())
    });
}
