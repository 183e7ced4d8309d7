//! The subcommands of `client`.

use clap::Subcommand;
use mainstay_proto::mainstay::v1::{
    ClientDetails, DeleteSessionResponse, DisconnectClientResponse, TopicMessage,
};
use prost_reflect::{DynamicMessage, Value};

use super::{
    CLIENTS, describe,
    refusals::RefusalFlags,
    selector::{ClientFilter, ClientKey, Purpose, WhichClient},
};
use crate::{
    api::Dynamic,
    iot::{Error, cells, fields, limit::Limit, session::Session},
    output::{escape, warn_of_missing_nodes},
    size,
};

/// Characters of a payload in the table; the other formats have more.
const PAYLOAD_WIDTH: usize = 60;

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List connected clients and offline persistent sessions.
    #[command(after_help = "Examples:
  mainstay client list --user homeassistant
  mainstay client list --registry sensors --state connected")]
    List {
        #[command(flatten)]
        filter: ClientFilter,
        /// Only clients whose client ID or login name contains this text, in any case.
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        limit: Limit,
    },
    /// Show a client's connection, subscriptions, queue and last disconnects.
    #[command(after_help = "Example:\n  mainstay client get kitchen-sensor")]
    Get(WhichClient),
    /// List the queued messages of a persistent session, oldest first.
    #[command(after_help = "Example:\n  mainstay client queue dashboard --payloads")]
    Queue {
        #[command(flatten)]
        which: WhichClient,
        /// Also show the beginning of each payload; needs the role editor.
        #[arg(long)]
        payloads: bool,
        #[command(flatten)]
        limit: Limit,
    },
    /// Close a client's connection and publish its will; it keeps a persistent session, and may reconnect.
    Disconnect(WhichClient),
    /// Close a client's connection, and delete its session with its subscriptions and queue.
    DeleteSession(WhichClient),
    /// List recently refused connections and their causes, the latest first.
    #[command(after_help = "Example:\n  mainstay client refusals --search 192.168.1.40")]
    Refusals(RefusalFlags),
}

impl ClientCommand {
    pub(in crate::iot) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        match self {
            Self::List {
                filter,
                search,
                limit,
            } => {
                let clients = filter.list(session, search.as_deref(), *limit).await?;
                session.print_rows(clients, *limit, describe::HEADERS, |client| {
                    Ok(describe::row(&fields::typed(client)?))
                })
            }
            Self::Refusals(flags) => flags.run(session).await,
            Self::Get(which) => get(session, &which.find(session, Purpose::Details).await?).await,
            Self::Queue {
                which,
                payloads,
                limit,
            } => {
                let key = which.find(session, Purpose::Queue).await?;
                queue(session, &key, *payloads, *limit).await
            }
            Self::Disconnect(which) => {
                disconnect(session, &which.find(session, Purpose::Change).await?).await
            }
            Self::DeleteSession(which) => {
                delete_session(session, &which.find(session, Purpose::Change).await?).await
            }
        }
    }
}

async fn get(session: &Session<'_>, key: &ClientKey) -> Result<(), Error> {
    let response = session
        .api()
        .call(CLIENTS, "GetClient", request(key))
        .await?;
    let details: ClientDetails = fields::typed(&response)?;
    warn_of_missing_nodes(&details.missing_nodes);
    if !session.printer().is_text() {
        return session.print(&response);
    }
    Ok(session
        .printer()
        .raw(describe::details(session, &details).as_bytes())?)
}

async fn queue(
    session: &Session<'_>,
    key: &ClientKey,
    with_payloads: bool,
    limit: Limit,
) -> Result<(), Error> {
    const HEADERS: [&str; 5] = ["QUEUED AT", "TOPIC", "QOS", "SIZE", "PAYLOAD"];
    let mut list = request(key);
    list.push(("with_payloads", Value::Bool(with_payloads)));
    let messages = session
        .list(CLIENTS, "ListQueuedMessages", list, "messages", limit)
        .await?;
    if session.printer().is_text() {
        let details = session
            .api()
            .call(CLIENTS, "GetClient", request(key))
            .await?;
        let client = fields::typed::<ClientDetails>(&details)?
            .client
            .unwrap_or_default();
        let totals = describe::queue(client.queue.as_ref());
        session
            .printer()
            .raw(format!("queue: {totals}\n").as_bytes())?;
    }
    let headers = &HEADERS[..HEADERS.len() - usize::from(!with_payloads)];
    session.print_rows(messages, limit, headers, |message| {
        let message: TopicMessage = fields::typed(message)?;
        Ok(vec![
            cells::moment(message.time),
            message.topic,
            message.qos.to_string(),
            size::text(message.payload_bytes as f64),
            cells::shorten(&escape::bytes(&message.payload), PAYLOAD_WIDTH),
        ])
    })
}

async fn disconnect(session: &Session<'_>, key: &ClientKey) -> Result<(), Error> {
    let response = session
        .api()
        .call(CLIENTS, "DisconnectClient", request(key))
        .await?;
    let line = if fields::typed::<DisconnectClientResponse>(&response)?.was_connected {
        format!("disconnected {:?}", key.client_id)
    } else {
        format!("{:?} was not connected", key.client_id)
    };
    print_result(session, &response, &line)
}

async fn delete_session(session: &Session<'_>, key: &ClientKey) -> Result<(), Error> {
    let response = session
        .api()
        .call(CLIENTS, "DeleteSession", request(key))
        .await?;
    let deleted: DeleteSessionResponse = fields::typed(&response)?;
    let of_groups = match deleted.deleted_group_messages {
        0 => String::new(),
        count => format!(" and {} of its groups", cells::counted(count, "message")),
    };
    let line = format!(
        "deleted the session of {:?} with {}{of_groups}{}",
        key.client_id,
        cells::counted(deleted.deleted_messages, "queued message"),
        if deleted.was_connected {
            ", and closed its connection"
        } else {
            ""
        }
    );
    print_result(session, &response, &line)
}

fn request(key: &ClientKey) -> Dynamic<'static> {
    vec![
        ("principal_id", fields::text(&key.principal_id)),
        ("client_id", fields::text(&key.client_id)),
    ]
}

pub(super) fn print_result(
    session: &Session<'_>,
    response: &DynamicMessage,
    line: &str,
) -> Result<(), Error> {
    if !session.printer().is_text() {
        return session.print(response);
    }
    Ok(session
        .printer()
        .raw((escape::text(line) + "\n").as_bytes())?)
}
