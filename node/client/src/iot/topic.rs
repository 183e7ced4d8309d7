//! `mainstay topic`: retained messages, the subscribers of a topic, and live messages.

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use mainstay_proto::mainstay::v1::{
    DeleteRetainedRequest, GetRetainedRequest, Subscriber, TailRequest, TailResponse, TopicMessage,
};
use prost_reflect::Value as Field;

use super::{
    Error, cells,
    fields::{self, typed},
    limit::Limit,
    session::Session,
    space::SpaceFlags,
};
use crate::{
    api,
    output::{Value, escape, note, of_message, warn_of_missing_nodes},
};

const TOPICS: &str = "mainstay.v1.TopicService";
/// Characters of a payload in a table.
const PAYLOAD_WIDTH: usize = 60;

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List retained messages.
    List {
        #[command(flatten)]
        filter: Filter,
        /// Also show the beginning of each payload; needs the role editor.
        #[arg(long)]
        payloads: bool,
        #[command(flatten)]
        limit: Limit,
    },
    /// Print the retained message of a topic: escaped on a terminal, and as its exact bytes to a pipe or file.
    Get(Topic),
    /// Delete the retained message of a topic; connected subscribers get an empty message.
    Delete(Topic),
    /// List the clients, offline sessions, groups, integrations and streams that receive a topic.
    Subscribers {
        #[command(flatten)]
        topic: Topic,
        #[command(flatten)]
        limit: Limit,
    },
    /// Print messages as they are published, up to 200 per second from each node.
    #[command(after_help = "Examples:
  mainstay topic tail 'home/+/temperature'
  mainstay topic tail '$devices/+/events/#' --registry sensors --count 10 --format json")]
    Tail {
        #[command(flatten)]
        filter: Filter,
        /// Exit after N messages.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub struct Topic {
    /// Topic without wildcards; in a registry, it may begin with an alias.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topic: String,
    #[command(flatten)]
    space: SpaceFlags,
}

#[derive(Debug, Args)]
pub struct Filter {
    /// MQTT topic filter [default: all topics, including those that start with $]
    filter: Option<String>,
    #[command(flatten)]
    space: SpaceFlags,
}

impl TopicCommand {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        match self {
            Self::List {
                filter,
                payloads,
                limit,
            } => list(session, filter, *payloads, *limit).await,
            Self::Get(topic) => get(session, topic).await,
            Self::Delete(topic) => delete(session, topic).await,
            Self::Subscribers { topic, limit } => subscribers(session, topic, *limit).await,
            Self::Tail { filter, count } => tail(session, filter, *count).await,
        }
    }
}

async fn list(
    session: &Session<'_>,
    Filter { filter, space }: &Filter,
    with_payloads: bool,
    limit: Limit,
) -> Result<(), Error> {
    let request = vec![
        ("space_id", fields::text(space.resolve(session).await?.id)),
        ("filter", fields::text(filter.clone().unwrap_or_default())),
        ("with_payloads", Field::Bool(with_payloads)),
    ];
    let messages = session.list(TOPICS, "ListRetained", request, "messages", limit);
    let mut headers = vec!["TOPIC", "BYTES", "QOS", "EXPIRES IN"];
    headers.extend(with_payloads.then_some("PAYLOAD"));
    session.print_rows(messages.await?, limit, &headers, |message| {
        let message: TopicMessage = typed(message)?;
        let expiry = message.expires_in.map(|left| cells::length(Some(left)));
        Ok(vec![
            message.topic,
            message.payload_bytes.to_string(),
            message.qos.to_string(),
            expiry.unwrap_or_default(),
            cells::shorten(&escape::bytes(&message.payload), PAYLOAD_WIDTH),
        ])
    })
}

async fn get(session: &Session<'_>, Topic { topic, space }: &Topic) -> Result<(), Error> {
    let request = GetRetainedRequest {
        space_id: space.resolve(session).await?.id,
        topic: topic.clone(),
    };
    let message: TopicMessage = session.api().query(TOPICS, "GetRetained", &request).await?;
    let printer = session.printer();
    if !printer.is_text() {
        return session.print(&api::dynamic(&message)?);
    }
    if !io::stdout().is_terminal() {
        return Ok(printer.raw(&message.payload)?);
    }
    let payload = message.payload.strip_suffix(b"\n");
    let lines = payload
        .unwrap_or(&message.payload)
        .split(|byte| *byte == b'\n');
    let text: String = lines.map(|line| escape::bytes(line) + "\n").collect();
    Ok(printer.raw(text.as_bytes())?)
}

async fn delete(session: &Session<'_>, Topic { topic, space }: &Topic) -> Result<(), Error> {
    let request = DeleteRetainedRequest {
        space_id: space.resolve(session).await?.id,
        topic: topic.clone(),
    };
    let () = session
        .api()
        .query(TOPICS, "DeleteRetained", &request)
        .await?;
    let (printer, nothing) = (session.printer(), Value::Map(Vec::new()));
    if printer.is_text() {
        let line = format!("deleted the retained message of {}", escape::text(topic));
        return Ok(printer.line(&nothing, &line)?);
    }
    Ok(printer.one(&nothing)?)
}

async fn subscribers(
    session: &Session<'_>,
    Topic { topic, space }: &Topic,
    limit: Limit,
) -> Result<(), Error> {
    let request = vec![
        ("space_id", fields::text(space.resolve(session).await?.id)),
        ("topic", fields::text(topic)),
    ];
    let found = session.list(TOPICS, "ListSubscribers", request, "subscribers", limit);
    let headers = [
        "KIND",
        "NAME",
        "CLIENT ID",
        "FILTER",
        "QOS",
        "STATE",
        "NODE",
    ];
    session.print_rows(found.await?, limit, &headers, |subscriber| {
        let subscriber: Subscriber = typed(subscriber)?;
        let subscription = subscriber.subscription.unwrap_or_default();
        let state = match (subscriber.kind.as_str(), subscriber.connected) {
            ("integration" | "stream", _) => "",
            (_, true) => "connected",
            (_, false) => "offline",
        };
        Ok(vec![
            subscriber.kind,
            subscriber.name,
            subscriber.client_id,
            subscription.filter,
            subscription.qos.to_string(),
            state.to_owned(),
            subscriber.node,
        ])
    })
}

async fn tail(
    session: &Session<'_>,
    Filter { filter, space }: &Filter,
    mut left: Option<u64>,
) -> Result<(), Error> {
    let space = space.resolve(session).await?;
    let mut request = TailRequest {
        space_id: space.id.clone(),
        filter: filter.clone().unwrap_or_default(),
        ..Default::default()
    };
    let (printer, mut missing_nodes) = (session.printer(), Vec::new());
    loop {
        let response: TailResponse = session.api().query(TOPICS, "Tail", &request).await?;
        if request.cursor.is_empty() {
            note(&format!("waiting for messages in {space}"));
        }
        if response.restarted {
            note("warning: the tail was interrupted and may have missed messages");
        }
        if response.missing_nodes != missing_nodes {
            missing_nodes = response.missing_nodes;
            warn_of_missing_nodes(&missing_nodes);
        }
        if response.skipped > 0 {
            let skipped = cells::counted(response.skipped, "message");
            note(&format!("note: skipped {skipped} over the rate limit"));
        }
        for message in &response.messages {
            let value = of_message(&api::dynamic(message)?, printer.names());
            printer.line(&value, &tail_line(message))?;
            left = left.map(|left| left - 1);
            if left == Some(0) {
                return Ok(());
            }
        }
        request.cursor = response.cursor;
    }
}

pub(super) fn tail_line(message: &TopicMessage) -> String {
    let (time, topic) = (cells::moment(message.time), escape::text(&message.topic));
    let line = format!("{time} {topic} {}", escape::bytes(&message.payload));
    if usize::try_from(message.payload_bytes) == Ok(message.payload.len()) {
        return line;
    }
    format!("{line}… ({} bytes)", message.payload_bytes)
}
