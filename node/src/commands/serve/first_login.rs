//! Logs the next command on a node that no MQTT client can log in to.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use mainstay_core::state::catalog::{Catalog, Resource};
use mainstay_server::{admin::ProbeState, cluster::control};

const POLL: Duration = Duration::from_millis(50);

/// Waits until the node is ready, so that the command works as soon as it is logged.
pub(super) async fn hint(
    data: PathBuf,
    probes: ProbeState,
    control: control::Handle,
) -> Result<(), Infallible> {
    while !probes.is_ready() {
        tokio::time::sleep(POLL).await;
    }
    if !has_login(control.state().catalog()) {
        let data = shell_word(&data.to_string_lossy());
        tracing::info!(
            "no MQTT client can log in yet; create a user with `mainstay user add NAME --data {data}`, or a fleet with \
             `mainstay node seed` or `mainstay import`"
        );
    }
    Ok(())
}

fn has_login(catalog: &Catalog) -> bool {
    let has_credential = |one: &Resource| !one.passwords.is_empty() || !one.certificates.is_empty();
    catalog.all_issuers().next().is_some()
        || catalog.routes().any(|(_, route)| route.allows_anonymous)
        || catalog.iter().any(has_credential)
}

fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-".contains(c))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
