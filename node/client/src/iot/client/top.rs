//! `mainstay top`.

use std::{io, time::Duration};

use clap::{Args, ValueEnum, value_parser};
use mainstay_proto::mainstay::v1::{
    Client, ListTopClientsRequest, ListTopClientsResponse, ListUsageRequest, ListUsageResponse,
    SpaceUsage, UsageOrder, list_top_clients_request::Order,
};
use prost::Name;
use rustix::termios::{Winsize, tcgetwinsize};

use super::{CLIENTS, describe};
use crate::{
    api::{self, Flags, Settings},
    iot::{Error, cells, session::Session, single_broker},
    output::{
        Names, Printer, Table, Value, escape, missing_nodes_warning, of_message, redrawn,
        warn_of_missing_nodes,
    },
    size,
};

const FLEET: &str = "mainstay.v1.FleetService";
const PERIOD: Duration = Duration::from_secs(2);
/// So that one long client ID does not push the other columns off the screen.
const CLIENT_ID_WIDTH: usize = 40;

#[derive(Debug, Args)]
pub struct TopFlags {
    /// Sort by messages or bytes received from clients, bytes sent to them, messages that wait for them, or the age of those.
    #[arg(long, value_enum, default_value_t = Sort::Messages)]
    sort: Sort,
    /// Maximum number of rows in each table.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(i32).range(1..=100))]
    limit: i32,
    /// Print once and exit, also on a terminal.
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sort {
    Messages,
    Received,
    Sent,
    Backlog,
    Age,
}

struct Sample {
    clients: Vec<Client>,
    spaces: Vec<SpaceUsage>,
    missing_nodes: Vec<String>,
    omits_ids: bool,
}

/// Refreshes until a signal ends the process if it prints text to a terminal, and otherwise prints once.
///
/// # Errors
/// The API's error, after the retries of the settings.
pub(crate) async fn top(options: &TopFlags, flags: &Flags, printer: &Printer) -> Result<(), Error> {
    let settings = Settings::load(flags)?;
    let session = Session::open_concise(&settings, printer)?;
    session.check_single_broker().await?;
    loop {
        let sample = Sample::take(&session, options).await?;
        match tcgetwinsize(io::stdout()) {
            Ok(window) if printer.is_text() && !options.once => {
                printer.raw(&redrawn(sample.screen(window).as_bytes()))?;
            }
            _ => return sample.print(printer),
        }
        tokio::time::sleep(PERIOD).await;
    }
}

impl Sample {
    async fn take(session: &Session<'_>, options: &TopFlags) -> Result<Self, Error> {
        let folder = session.settings().folder_if_any().unwrap_or_default();
        let (client_order, space_order) = match options.sort {
            Sort::Messages => (Order::ReceivedMessages, UsageOrder::Messages),
            Sort::Received => (Order::ReceivedBytes, UsageOrder::ReceivedBytes),
            Sort::Sent => (Order::SentBytes, UsageOrder::SentBytes),
            Sort::Backlog => (Order::BacklogMessages, UsageOrder::QueuedBytes),
            Sort::Age => (Order::BacklogAge, UsageOrder::QueuedBytes),
        };
        let request = ListTopClientsRequest {
            folder_id: folder.to_owned(),
            order: client_order.into(),
            limit: options.limit,
            ..Default::default()
        };
        let top: ListTopClientsResponse = session
            .api()
            .query(CLIENTS, "ListTopClients", &request)
            .await?;
        let request = ListUsageRequest {
            folder_id: folder.to_owned(),
            order: space_order.into(),
            limit: options.limit,
        };
        let usage: ListUsageResponse = session.api().query(FLEET, "ListUsage", &request).await?;
        let mut missing_nodes = [top.missing_nodes, usage.missing_nodes].concat();
        missing_nodes.sort();
        missing_nodes.dedup();
        Ok(Self {
            clients: top.clients,
            spaces: usage.usages,
            missing_nodes,
            omits_ids: session.omits_ids(),
        })
    }

    fn print(&self, printer: &Printer) -> Result<(), Error> {
        warn_of_missing_nodes(&self.missing_nodes);
        if printer.is_text() {
            return Ok(printer.raw(self.tables().as_bytes())?);
        }
        let names = printer.names();
        let missing = self.missing_nodes.iter().map(|name| name.as_str().into());
        let missing_field = match names {
            Names::Fields => "missing_nodes",
            Names::Rest => "missingNodes",
        };
        Ok(printer.one(&Value::Map(vec![
            ("clients".to_owned(), values(&self.clients, names)?),
            ("spaces".to_owned(), values(&self.spaces, names)?),
            (missing_field.to_owned(), Value::List(missing.collect())),
        ]))?)
    }

    /// Cut to the window, since a screen that scrolls cannot be redrawn in place.
    fn screen(&self, window: Winsize) -> String {
        // A serial console reports 0.
        let extent = |reported: u16| match reported {
            0 => usize::MAX,
            known => usize::from(known) - 1,
        };
        let warning = missing_nodes_warning(&self.missing_nodes).map(|line| escape::text(&line));
        let tables = self.tables();
        let lines = warning.as_deref().into_iter().chain(tables.lines());
        lines
            .take(extent(window.ws_row))
            .flat_map(|line| line.chars().take(extent(window.ws_col)).chain(['\n']))
            .collect()
    }

    fn tables(&self) -> String {
        let mut clients = Table::new(&[
            "CLIENT ID",
            "MESSAGES/S",
            "RECEIVED/S",
            "SENT/S",
            "LOGIN",
            "REGISTRY OR BROKER",
            "NODE",
            "ADDRESS",
            "WAITING",
        ]);
        for client in &self.clients {
            let connection = client.connection.clone().unwrap_or_default();
            // A queue includes the messages in flight.
            let queued = client.queue.as_ref().map_or(0, |queue| queue.messages);
            let waiting = queued.max(connection.inflight_messages) + connection.pending_messages;
            clients.push([
                cells::shorten(&client.client_id, CLIENT_ID_WIDTH),
                format!("{:.1}", connection.received_messages_per_second),
                size::text(connection.received_bytes_per_second),
                size::text(connection.sent_bytes_per_second),
                describe::login(client),
                describe::space(client).to_owned(),
                client.node.clone(),
                connection.address,
                waiting.to_string(),
            ]);
        }
        if self.omits_ids {
            clients.remove_columns(single_broker::OMITTED_COLUMNS);
        }
        let mut spaces = Table::new(&[
            "NAME",
            "MESSAGES/S",
            "RECEIVED/S",
            "SENT/S",
            "CONNECTIONS",
            "QUEUED",
        ]);
        for space in &self.spaces {
            spaces.push([
                format!(
                    "{} {}",
                    space.kind,
                    describe::name_or_id(&space.name, &space.id)
                ),
                format!("{:.1}", space.messages_per_second),
                size::text(space.received_bytes_per_second),
                size::text(space.sent_bytes_per_second),
                space.connections.to_string(),
                size::text(space.queued_bytes as f64),
            ]);
        }
        format!(
            "Clients, over the last seconds\n{}\nRegistries and brokers, over the last minute\n{}",
            clients.drawn(),
            spaces.drawn()
        )
    }
}

fn values(messages: &[impl Name], names: Names) -> Result<Value, Error> {
    let mut values = Vec::new();
    for message in messages {
        values.push(of_message(&api::dynamic(message)?, names));
    }
    Ok(Value::List(values))
}
