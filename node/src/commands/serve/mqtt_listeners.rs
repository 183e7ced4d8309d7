//! The listeners for MQTT clients that the configuration names.

use mainstay_server::{
    config::{self, Config},
    mqtt::{
        auth::Authenticator,
        listener::{self, ConnectedClients, Gate},
        shards::{ListenerKind, Shards},
    },
    runtime::{
        tasks::{Kind, Tasks},
        tls::{self, ClientAuth},
    },
};
use tokio::{runtime, sync::watch};

use crate::commands::serve::Error;

/// Opens the listeners. Who connects before the node serves gets CONNACK 3.
///
/// Only those with TLS use `tls_runtime`. A plain login is cheap, and at a low priority its client would give up in the kernel's
/// backlog before the login queue can prefer the newest.
pub(super) fn open_listeners(
    config: &Config,
    (tasks, tls_runtime): (&Tasks, &runtime::Handle),
    shards: &Shards,
    auth: &Authenticator,
    hangups: &watch::Receiver<()>,
    connected: ConnectedClients,
    gate: Gate,
) -> Result<(), Error> {
    let context = listener::ListenerContext {
        tasks: tasks.clone(),
        auth: auth.clone(),
        shards: shards.clone(),
        gate,
        connected,
    };
    let expired = if config.tls.refuse_expired_client_certificates {
        tls::ExpiredPolicy::Refused
    } else {
        tls::ExpiredPolicy::Accepted
    };
    let listeners = &config.listeners;
    for (kind, settings) in [
        (ListenerKind::Tls, &listeners.mqtts),
        (ListenerKind::Plain, &listeners.mqtt),
        (ListenerKind::Wss, &listeners.wss),
        (ListenerKind::Ws, &listeners.ws),
    ] {
        let Some(settings) = settings else { continue };
        let certificates = server_certificates(kind, settings)?;
        let server = |client_auth| {
            let records = config.tls.max_record_bytes;
            let server = |one| tls::TlsServer::with_client_auth(one, client_auth, expired, records);
            certificates.as_ref().map(server).transpose()
        };
        let (tls, tls_without_client_auth) = match (settings.request_client_certificate, kind) {
            (Some(false), _) => (server(ClientAuth::Off)?, None),
            (None, ListenerKind::Wss) if !settings.require_client_certificate => {
                (server(ClientAuth::Offered)?, server(ClientAuth::Off)?)
            }
            _ => (server(ClientAuth::Offered)?, None),
        };
        let mut context = context.clone();
        if let Some(certificates) = certificates {
            context.tasks = tasks.with_runtime(tls_runtime.clone());
            tasks.spawn(Kind::Watch, certificates.watch(hangups.clone()));
        }
        let options = listener::Options {
            proxy: settings.proxy_protocol,
            trusted_networks: settings.trusted_networks.clone(),
            proxy_client_certificates: settings.proxy_client_certificates.then_some(expired),
            tls,
            tls_without_client_auth,
            requires_certificate: settings.require_client_certificate,
            websocket: matches!(kind, ListenerKind::Ws | ListenerKind::Wss)
                .then(|| settings.path.clone().unwrap_or_default()),
        };
        let sockets = listener::bind(&config.to_listen(&settings.addresses))?;
        for address in sockets.iter().filter_map(|socket| socket.local_addr().ok()) {
            tracing::info!(
                listener = kind.label(),
                url = format!("{}://{address}", kind.name()),
                "listening"
            );
        }
        listener::ClientListener::spawn(sockets, options, context).map_err(|source| {
            Error::Start {
                what: "listener",
                source,
            }
        })?;
    }
    Ok(())
}

/// `None` for a listener without TLS.
fn server_certificates(
    kind: ListenerKind,
    settings: &config::Listener,
) -> Result<Option<tls::ServerCertificates>, tls::ConfigError> {
    let (Some(certificate), Some(key)) = (&settings.certificate_file, &settings.key_file) else {
        return Ok(None);
    };
    let first = tls::CertificateFiles {
        certificate: certificate.clone(),
        key: key.clone(),
        names: Vec::new(),
    };
    let others = settings
        .certificates
        .iter()
        .map(|one| tls::CertificateFiles {
            certificate: one.certificate_file.clone(),
            key: one.key_file.clone(),
            names: one.names.clone(),
        });
    let files = std::iter::once(first).chain(others).collect();
    tls::ServerCertificates::load(kind.label(), files).map(Some)
}
