//! `mqtt subscribe`.

use clap::Args;
use mainstay_core::protocol::{codec::PacketId, topic::TopicFilter};

use super::{Login, MqttError, client::Message, connect::connect, properties, publish::qos};
use crate::{
    api::Settings,
    output::{Printer, Value},
};

/// What is subscribed to.
#[derive(Debug, Args)]
pub struct Subscribe {
    #[command(flatten)]
    login: Login,
    /// Also print the topic, QoS, packet ID and MQTT 5 properties.
    #[arg(long)]
    details: bool,
    /// Exit after N messages.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

/// Runs it until the connection or the program ends.
pub(super) async fn run(
    subscribe: &Subscribe,
    settings: &Settings,
    printer: &Printer,
) -> Result<(), super::super::Error> {
    let login = &subscribe.login;
    TopicFilter::new(&login.topic).map_err(|why| MqttError::Topic {
        text: login.topic.clone(),
        why,
    })?;
    let mut client = connect(login, settings).await?;
    // At QoS 0 a group counts a whole window of messages as delivered, also those that this command never prints.
    let is_shared = login.topic.starts_with(TopicFilter::SHARE_PREFIX);
    client
        .subscribe(&login.topic, qos(login.qos.unwrap_or(is_shared.into())))
        .await?;
    let mut left = subscribe.count;
    while left != Some(0) {
        let message = client.next().await?;
        if printer.is_text() && !subscribe.details {
            // The payload as it came: a script may expect bytes that are no text.
            printer.raw(&[&*message.payload, b"\n"].concat())?;
        } else {
            let (value, line) = (value(&message), line(&message));
            printer.line(&value, &line)?;
        }
        client.taken(&message).await?;
        left = left.map(|left| left - 1);
    }
    client.disconnect().await;
    Ok(())
}

fn line(message: &Message) -> String {
    let id = message.id.map_or(0, PacketId::value);
    let payload = String::from_utf8_lossy(&message.payload);
    let qos = message.qos.bits();
    format!(
        "topic: {}, qos: {qos}, message-id: {id}, {}payload: {payload}",
        message.topic,
        properties::line(&message.properties)
    )
}

fn value(message: &Message) -> Value {
    let mut entries = vec![
        ("topic".to_owned(), message.topic.as_str().into()),
        ("qos".to_owned(), u64::from(message.qos.bits()).into()),
    ];
    if let Some(id) = message.id {
        entries.push(("message_id".to_owned(), u64::from(id.value()).into()));
    }
    if !message.properties.is_empty() {
        let properties = Value::Map(message.properties.clone());
        entries.push(("properties".to_owned(), properties));
    }
    let payload = String::from_utf8_lossy(&message.payload);
    entries.push(("payload".to_owned(), payload.into_owned().into()));
    Value::Map(entries)
}
