//! Checks a password by logging in to the broker that the users are moving from.

use mainstay_core::protocol::codec::{ConnackCode, Connect, Properties, Version};
use mainstay_outbound::mqtt::{self, Connection};
use mainstay_targets::MqttServer;

use super::answer::{Acceptance, Answer, Credentials};
use crate::{
    mqtt::auth::{ServiceRefusal, jwt},
    runtime::random,
};

const KEEP_ALIVE_SECONDS: u16 = 30;
/// With the prefix, the 23 characters that every broker must accept [MQTT-3.1.3-5].
const CLIENT_ID_RANDOM_CHARS: usize = 15;
const PASSWORD_CHARS: usize = 24;

pub(super) async fn check(server: &MqttServer, credentials: &Credentials<'_>) -> Answer {
    // As a stored password, a token would never expire, and the client's next one would be wrong.
    if jwt::is_token(credentials.password) {
        return Err(ServiceRefusal::refused(
            "the password is a JWT, which is not taken over; trust its signer with a JWT issuer",
        ));
    }
    log_in(server, credentials.username, credentials.password).await?;
    // A broker that allows anonymous clients may ignore passwords, and the first one offered would become the user's.
    let wrong = random::text(PASSWORD_CHARS).map_err(ServiceRefusal::failed)?;
    match log_in(server, credentials.username, wrong.as_bytes()).await {
        Ok(()) => Err(ServiceRefusal::refused(
            "the old broker accepts any password for this user name",
        )),
        Err(ServiceRefusal::Refused(_)) => Ok(Acceptance {
            response: "the old broker accepted the password, and refused a random one".to_owned(),
            ..Acceptance::default()
        }),
        Err(failure) => Err(failure),
    }
}

/// The client ID is random, so that the client's session on that broker is left alone.
async fn log_in(
    server: &MqttServer,
    username: &str,
    password: &[u8],
) -> Result<(), ServiceRefusal> {
    let client_id = random::text(CLIENT_ID_RANDOM_CHARS).map_err(ServiceRefusal::failed)?;
    let connect = Connect {
        version: Version::V3_1_1,
        is_bridge: false,
        properties: Properties::default(),
        clean_session: true,
        keep_alive: KEEP_ALIVE_SECONDS,
        client_id: &format!("mainstay{client_id}"),
        will: None,
        username: Some(username),
        password: Some(password),
    };
    let stream = Box::pin(server.connect()).await;
    let stream = stream.map_err(|error| {
        ServiceRefusal::failed(format_args!("cannot connect to {server}: {error}"))
    })?;
    match Connection::open(stream, &connect).await {
        Ok(connection) => {
            connection.disconnect().await;
            Ok(())
        }
        Err(mqtt::Error::Refused(
            code @ (ConnackCode::BadUsernameOrPassword | ConnackCode::NotAuthorized),
        )) => Err(ServiceRefusal::refused(format_args!(
            "the old broker responded CONNACK {}",
            code as u8
        ))),
        Err(error) => Err(ServiceRefusal::failed(format_args!("{server}: {error}"))),
    }
}
