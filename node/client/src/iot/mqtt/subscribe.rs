//! `mqtt subscribe`.

use std::time::Duration;

use clap::Args;
use mainstay_core::protocol::{codec::PacketId, topic::TopicFilter};
use tokio::time::timeout;

use super::{
    Login, MqttError,
    client::{Client, Message},
    connect::connect,
    properties,
    publish::qos,
};
use crate::{
    api::Settings,
    iot::Error,
    output::{Printer, Value},
};

/// What is subscribed to.
#[derive(Debug, Args)]
pub struct Subscribe {
    #[command(flatten)]
    pub(super) login: Login,
    /// Print the topic before each payload.
    #[arg(short, long, conflicts_with = "details")]
    verbose: bool,
    /// Also print the topic, QoS, packet ID and MQTT 5 properties.
    #[arg(long)]
    details: bool,
    /// Exit after N messages.
    #[arg(short = 'C', long, value_name = "N")]
    count: Option<u64>,
    /// Exit with status 1 this many seconds after subscribing.
    #[arg(short = 'W', long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    timeout: Option<u32>,
    /// As mosquitto_sub, subscribe to every --topic and print no line for an empty payload.
    #[arg(skip)]
    pub(super) is_like_mosquitto: bool,
}

/// Runs it until the connection or the program ends.
pub(super) async fn run(
    subscribe: &Subscribe,
    settings: &Settings,
    printer: &Printer,
) -> Result<(), Error> {
    let login = &subscribe.login;
    let filters = match subscribe.is_like_mosquitto {
        true => login.topics.iter().map(String::as_str).collect(),
        false => vec![login.topic()],
    };
    for filter in &filters {
        TopicFilter::new(filter).map_err(|why| MqttError::Topic {
            text: (*filter).to_owned(),
            why,
        })?;
    }
    let mut client = connect(login, settings).await?;
    for filter in filters {
        // At QoS 0 a group counts a whole window of messages as delivered, also those that this command never prints.
        let is_shared = filter.starts_with(TopicFilter::SHARE_PREFIX);
        let qos = qos(login.qos.unwrap_or(is_shared.into()));
        if let Err(error) = client.subscribe(filter, qos).await {
            client.disconnect().await;
            return Err(error.into());
        }
    }
    let printed = print_messages(&mut client, subscribe, printer);
    let result = match subscribe.timeout {
        None => Ok(printed.await),
        Some(seconds) => timeout(Duration::from_secs(seconds.into()), printed).await,
    };
    if !matches!(result, Ok(Err(_))) {
        client.disconnect().await;
    }
    result.map_err(|_| MqttError::TimedOut)?
}

async fn print_messages(
    client: &mut Client,
    subscribe: &Subscribe,
    printer: &Printer,
) -> Result<(), Error> {
    let mut left = subscribe.count;
    while left != Some(0) {
        let message = client.next().await?;
        if printer.is_text() && !subscribe.details {
            printer.raw(&plain_line(&message, subscribe))?;
        } else {
            printer.line(&value(&message), &line(&message))?;
        }
        client.taken(&message).await?;
        left = left.map(|left| left - 1);
    }
    Ok(())
}

/// With the payload as it came: a script may expect bytes that are no text.
fn plain_line(message: &Message, subscribe: &Subscribe) -> Vec<u8> {
    let topic = message.topic.as_bytes();
    match (subscribe.verbose, message.payload.as_slice()) {
        (true, []) => [topic, b" (null)\n"].concat(),
        (true, payload) => [topic, b" ", payload, b"\n"].concat(),
        (false, []) if subscribe.is_like_mosquitto => Vec::new(),
        (false, payload) => [payload, b"\n"].concat(),
    }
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
