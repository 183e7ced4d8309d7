//! `mqtt check`: whether the API makes a resource, and a message reaches a subscriber. `helm test` runs it.

use std::time::{Duration, Instant};

use mainstay_core::protocol::codec::QoS;
use tokio::time::timeout;

use super::{Login, MqttError, client::MessageOptions, connect::connect};
use crate::{
    api::{Secret, Settings},
    iot::{Error, fields, kind::Kind, secrets, session::Session},
    output::{Printer, Value},
};

const TOPIC: &str = "check";
/// Where no folder is given.
const FOLDER: &str = "check";
/// The message may have to wait for an election.
const ARRIVES_WITHIN: Duration = Duration::from_secs(30);

/// Makes a broker and sends a message through it. The broker is deleted also if that fails.
pub(super) async fn run(settings: &Settings, printer: &Printer) -> Result<(), Error> {
    let session = Session::open(settings, printer)?;
    let password = secrets::make().map_err(Error::Secret)?;
    let suffix = secrets::make().map_err(Error::Secret)?;
    let name = format!("check-{}", suffix.to_lowercase());
    let request = vec![
        (
            "folder_id",
            fields::text(settings.folder_if_any().unwrap_or(FOLDER)),
        ),
        ("name", fields::text(name)),
        ("password", fields::text(&*password)),
    ];
    let service = Kind::Broker.service();
    let made = session.api().call(service, "Create", request).await?;
    let broker = session.response(made).await?;
    let id = broker.map(|broker| fields::text_of(&broker, "id"));
    let id = id.unwrap_or_default();
    let took = send(&id, password.into(), settings).await;
    let request = vec![(Kind::Broker.id_field(), fields::text(&*id))];
    let deleted = session.api().call(service, "Delete", request).await;
    let took = took?;
    session.response(deleted?).await?;
    let milliseconds = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
    Ok(printer.one(&Value::Map(vec![
        ("api".to_owned(), "ok".into()),
        ("message".to_owned(), "arrived".into()),
        ("milliseconds".to_owned(), milliseconds.into()),
    ]))?)
}

/// From one client of this broker to another, maybe on another node. Gives how long the message took.
async fn send(id: &str, password: Secret, settings: &Settings) -> Result<Duration, Error> {
    let login = Login {
        cert: None,
        key: None,
        username: Some(id.to_owned()),
        password: Some(password),
        id: None,
        plain: false,
        mqtt5: false,
        topics: Vec::new(),
        qos: Some(1),
    };
    let mut subscriber = connect(&login, settings).await?;
    subscriber.subscribe(TOPIC, QoS::AtLeastOnce).await?;
    let mut publisher = connect(&login, settings).await?;
    let sent = Instant::now();
    let publish = publisher.publish(
        TOPIC,
        QoS::AtLeastOnce,
        MessageOptions::default(),
        id.as_bytes(),
    );
    publish.await?;
    let message = timeout(ARRIVES_WITHIN, subscriber.next()).await;
    let message = message.map_err(|_| MqttError::Silent)??;
    let took = sent.elapsed();
    subscriber.taken(&message).await?;
    tokio::join!(subscriber.disconnect(), publisher.disconnect());
    Ok(took)
}
