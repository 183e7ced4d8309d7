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
}

#[derive(Debug, PartialEq, Serialize)]
struct Certificate {
    certificate_file: String,
    key_file: String,
}

/// TOML for `serve -c`; empty if no listener has an equivalent.
pub(super) fn of(listeners: &[&Listener], diagnostics: &mut Diagnostics) -> String {
    let mut sections = BTreeMap::<_, Section>::new();
    for Listener { socket, place, .. } in listeners {
        let place = place.as_ref();
        let place = place.map_or_else(|| "listener".to_owned(), ToString::to_string);
        if socket.port == Some(0) {
            let text = "a node has no listener on a Unix socket; its clients need a TCP port";
            diagnostics.warning(place, text);
            continue;
        }
        // A guess must not open the port to more networks than Mosquitto does.
        let ip = socket.ip().unwrap_or_else(|name| {
            let text =
                format!("a node listens on IP addresses; replace 127.0.0.1 with that of {name:?}");
            diagnostics.warning(&place, text);
            Ipv4Addr::LOCALHOST.into()
        });
        let name = socket.listener_name();
        let section = sections.entry(name).or_default();
        let address = SocketAddr::new(ip, socket.port.unwrap_or(DEFAULT_PORT)).to_string();
        if !section.addresses.contains(&address) {
            section.addresses.push(address);
        }
        let Some(files) = socket.certificate() else {
            continue;
        };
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

/// The node has another working directory. Links stay, since a renewal replaces their targets.
fn absolute(file: &Setting<PathBuf>, diagnostics: &mut Diagnostics) -> String {
    if let Err(error) = file.value.metadata() {
        diagnostics.warning(&file.place, cannot_read(&file.value, error));
    }
    let path = path::absolute(&file.value).unwrap_or_else(|_| file.value.clone());
    path.to_string_lossy().into_owned()
}
