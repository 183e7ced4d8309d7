//! Opens the API: the services over the node's control, on each configured address.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    api::{ApiBuilder, ApiContext, Health, Options, Server},
    cluster::{
        control,
        monitoring::{Observer, TokenUses},
    },
    commands::serve::{Error, node_services::ThroughShards},
    config::{self, ListenAddress},
    integrations::Forwarding,
    mqtt::shards::Publisher,
    runtime::{
        connection_slots::ConnectionSlots,
        open_files::Files,
        tasks::{Kind, Tasks},
        tls,
    },
};

/// How old the answer of the health service may be.
const HEALTH_EVERY: Duration = Duration::from_millis(500);

/// The parts of the node that the API needs.
pub(super) struct Parts<'a> {
    pub addresses: Vec<ListenAddress>,
    pub control: &'a control::Handle,
    pub observer: &'a Observer,
    pub publisher: Publisher,
    pub forwarding: Forwarding,
    pub token_uses: TokenUses,
    pub tasks: &'a Tasks,
    pub files: &'a Files,
    pub hangups: watch::Receiver<()>,
}

/// Serves until `drain` is cancelled.
pub(super) async fn open(
    config: &config::Api,
    limits: config::Limits,
    parts: Parts<'_>,
    drain: CancellationToken,
) -> Result<(), Error> {
    let Parts {
        addresses,
        control,
        observer,
        publisher,
        forwarding,
        token_uses,
        tasks,
        files,
        hangups,
    } = parts;
    let pair = tls::CertificateFiles {
        certificate: config.certificate_file.clone(),
        key: config.key_file.clone(),
        names: Vec::new(),
    };
    let certificates = tls::ServerCertificates::load("api", vec![pair])?;
    tasks.spawn(Kind::Watch, certificates.clone().watch(hangups));
    let tls = certificates.config(&[], tls::ClientAuth::Off)?;
    let context = ApiContext::new(Options {
        cluster: Arc::new(control.clone()),
        monitoring: Arc::new(observer.clone()),
        publisher: Arc::new(ThroughShards(publisher)),
        log: Arc::new(observer.clone()),
        targets: Arc::new(forwarding),
        token_uses,
        requires_key_proof: config.require_key_proof,
        device_aliases: limits.device_aliases,
        spool_bytes: limits.spool_bytes,
        advertised: config.advertise.clone(),
        audiences: config.audiences.clone(),
    });
    let api = context.add_to(ApiBuilder::new(tasks).await?);
    report_health(api.health(), control.clone(), tasks);
    let api = api.build()?;
    let slots = ConnectionSlots::new(files.for_api());
    for address in addresses {
        let server = Server::bind(address).await?;
        server.serve(tasks, (files, &slots), &tls, api.clone(), drain.clone());
    }
    Ok(())
}

fn report_health(health: Health, control: control::Handle, tasks: &Tasks) {
    tasks.spawn(Kind::Watch, async move {
        let mut ticks = tokio::time::interval(HEALTH_EVERY);
        loop {
            ticks.tick().await;
            health.set_serving(control.is_ready()).await;
        }
        #[expect(
            unreachable_code,
            reason = "names the error type of a task that never ends"
        )]
        Ok::<(), Infallible>(())
    });
}
