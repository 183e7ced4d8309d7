//! Connects and logs in, again and again while the broker cannot take clients: a node may be restarting.

use std::time::{Duration, Instant};

use mainstay_core::protocol::codec::ConnackCode;
use tokio::time::sleep;

use super::{Login, MqttError, client::Client, stream};
use crate::{
    api::{Retries, Settings},
    iot::Error,
};

/// Waits between tries: doubled from the first, up to the last.
const FIRST_WAIT: Duration = Duration::from_millis(250);
const LAST_WAIT: Duration = Duration::from_secs(4);

/// How long to wait before a connection is tried again, after so many repetitions.
pub(super) fn wait_before(repeated: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(repeated);
    FIRST_WAIT.saturating_mul(doubled).min(LAST_WAIT)
}

/// A broker that says nothing for the time of a whole step is tried once more: it may have been one of several.
pub(super) async fn connect(login: &Login, settings: &Settings) -> Result<Client, Error> {
    let (mut repeated, began) = (0, Instant::now());
    let mut was_silent = false;
    loop {
        let error = match once(login, settings).await {
            Err(Error::Mqtt(error)) if passes(&error) => error,
            result => return result,
        };
        if is_silence(&error) {
            if was_silent && matches!(settings.retries, Retries::Times(_)) {
                return Err(error.into());
            }
            was_silent = true;
        }
        if !settings.retries.allow(repeated, began) {
            return Err(error.into());
        }
        sleep(wait_before(repeated)).await;
        repeated += 1;
    }
}

async fn once(login: &Login, settings: &Settings) -> Result<Client, Error> {
    let stream = stream::open(login, settings).await?;
    Ok(Client::login(stream, login).await?)
}

/// Whether another try may end better.
fn passes(error: &MqttError) -> bool {
    match error {
        MqttError::Connect { fault, .. } => !fault.lasts(),
        MqttError::Refused(code) => *code == ConnackCode::ServerUnavailable,
        MqttError::Refused5(reason) => reason.is_temporary(),
        MqttError::Silent => true,
        other => other.ends_connection(),
    }
}

fn is_silence(error: &MqttError) -> bool {
    match error {
        MqttError::Connect { fault, .. } => fault.is_silence(),
        other => matches!(other, MqttError::Silent),
    }
}
