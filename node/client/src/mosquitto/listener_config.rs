//! Mosquitto's listeners as the `[listeners.*]` sections of a node's configuration.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::{self, PathBuf},
};

use serde::Serialize;

use super::{config::Listener, diagnostics::Diagnostics, paths::cannot_read, source::Setting};

const DEFAULT_PORT: u16 = 1883;

#[derive(Debug, Default, Serialize)]
struct Section {
    addresses: Vec<String>,
    #[serde(flatten)]
    certificate: Option<Certificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_client_certificate: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    require_client_certificate: bool,
}

#[derive(Debug, PartialEq, Serialize)]
struct Certificate {
    certificate_file: String,
    key_file: String,
}

/// TOML for `serve -c`; empty if no listener has an equivalent. `is_open` says whether a listener of the node will accept
/// anonymous clients.
pub(super) fn of(
    listeners: &[Listener],
    is_open: impl Fn(&str) -> bool,
    diagnostics: &mut Diagnostics,
) -> String {
    let has_authority = listeners.iter().any(Listener::requires_certificate);
    let mut sections = BTreeMap::<_, Section>::new();
    for listener in listeners {
        let Listener { socket, place, .. } = listener;
        let place = place.as_ref();
        let place = place.map_or_else(|| "listener".to_owned(), ToString::to_string);
        if socket.port == Some(0) {
            let text = "a node has no listener on a Unix socket; its clients need a TCP port";
            diagnostics.warning(place, text);
            continue;
        }
        let name = socket.listener_name();
        if let Some(text) = conflict(listener, listeners, is_open(name)) {
            diagnostics.warning(place, text);
            continue;
        }
        // A guess must not open the port to more networks than Mosquitto does.
        let ip = socket.ip().unwrap_or_else(|wanted| {
            let text = format!("a node listens on IP addresses; replace 127.0.0.1 with {wanted}");
            diagnostics.warning(&place, text);
            Ipv4Addr::LOCALHOST.into()
        });
        let section = sections.entry(name).or_default();
        let address = SocketAddr::new(ip, socket.port.unwrap_or(DEFAULT_PORT)).to_string();
        if !section.addresses.contains(&address) {
            section.addresses.push(address);
        }
        let Some(files) = socket.certificate() else {
            continue;
        };
        section.require_client_certificate = listener.requires_certificate();
        // The issuer serves every listener that requests a certificate.
        section.request_client_certificate =
            (has_authority && !listener.requires_certificate()).then_some(false);
        let [certificate_file, key_file] = files.map(|file| absolute(file, diagnostics));
        let certificate = Certificate {
            certificate_file,
            key_file,
        };
        match &section.certificate {
            None => section.certificate = Some(certificate),
            Some(first) if *first == certificate => {}
            Some(_) => {
                let text = format!(
                    "all ports of [listeners.{name}] share its certificates; add this one as [[listeners.{name}.certificates]]"
                );
                diagnostics.warning(place, text);
            }
        }
    }
    if sections.is_empty() {
        return String::new();
    }
    toml::to_string(&BTreeMap::from([("listeners", sections)]))
        .expect("TOML has strings, lists and tables")
}

/// Why a port is omitted. All ports of a node's listener share its settings and its route, and none may admit more clients than
/// it did in Mosquitto, or lose its certificate logins.
fn conflict(listener: &Listener, all: &[Listener], is_open: bool) -> Option<String> {
    if listener.requires_certificate() {
        return None;
    }
    let name = listener.socket.listener_name();
    if all
        .iter()
        .any(|other| other.requires_certificate() && other.socket.listener_name() == name)
    {
        return Some(format!(
            "this port accepts clients without a certificate, but [listeners.{name}] requires one on every port, so the printed \
             configuration omits it; move its clients to another listener"
        ));
    }
    // Where no listener sets it to true, the default of Mosquitto 1.x may apply.
    let allows_anonymous = match &listener.security.allow_anonymous {
        Some(setting) => setting.value,
        None => all.iter().all(|other| other.anonymous_setting().is_none()),
    };
    (is_open && !allows_anonymous).then(|| {
        format!(
            "this port refuses anonymous clients, but every port of [listeners.{name}] would accept them, so the printed \
             configuration omits it; to keep it, import without --anonymous-on {name}, and delete that listener's route"
        )
    })
}

/// The node has another working directory. Links stay, since a renewal replaces their targets.
fn absolute(file: &Setting<PathBuf>, diagnostics: &mut Diagnostics) -> String {
    if let Err(error) = file.value.metadata() {
        diagnostics.warning(&file.place, cannot_read(&file.value, error));
    }
    let path = path::absolute(&file.value).unwrap_or_else(|_| file.value.clone());
    path.to_string_lossy().into_owned()
}
