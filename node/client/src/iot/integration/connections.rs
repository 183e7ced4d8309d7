//! `integration connection`: the Kafka cluster for the exports of a folder that name a database.

use clap::{Args, Subcommand};
use mainstay_proto::mainstay::v1::StreamConnection;

use super::{
    changes::Changes,
    flags::DeliveryFlags,
    target_flags::{CredentialFlags, KafkaFlags},
    target_kind::TargetKind,
};
use crate::iot::{Error, args::AsyncFlag, fields, kind::Kind, limit::Limit, session::Session};

const HEADERS: &[&str] = &["ID", "DATABASE", "KAFKA"];

#[derive(Debug, Subcommand)]
pub enum Connections {
    /// Create or replace the connection of a database; each export that names it then runs as an integration.
    #[command(after_help = "Example:
  mainstay integration connection set --database /ru-central1/b1g/etn --kafka kafka.example.org:9093 --kafka-tls --username iot --password-file secret")]
    Set(Box<SetConnection>),
    /// List the connections of the folder.
    List(Limit),
    /// Delete a connection, stop its exports and drop their backlogs.
    Delete {
        /// Database of the connection.
        #[arg(long)]
        database: String,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
}

#[derive(Debug, Args)]
pub struct SetConnection {
    /// Database, as the exports name it; the stream of each export is its Kafka topic.
    #[arg(long)]
    database: String,
    #[command(flatten)]
    cluster: KafkaFlags,
    #[command(flatten)]
    credentials: CredentialFlags,
    #[command(flatten)]
    delivery: DeliveryFlags,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Connections {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let service = Kind::Integration.service();
        let folder = match self {
            Self::List(_) => session.folder().await?,
            Self::Set(_) | Self::Delete { .. } => session.settings().folder()?.to_owned(),
        };
        let mut request = vec![("folder_id", fields::text(folder))];
        match self {
            Self::Set(set) => {
                let changes = set.changes()?;
                request.extend(changes.request()?);
                request.push(("database", fields::text(&set.database)));
                request.push(("kafka", changes.target(TargetKind::Kafka)?));
                session
                    .change(service, "SetStreamConnection", request, set.waiting.no_wait)
                    .await
            }
            Self::List(limit) => {
                let mut response = session
                    .api()
                    .call(service, "ListStreamConnections", request)
                    .await?;
                let connections = fields::list_of(&mut response, "connections");
                session.print_rows(connections, *limit, HEADERS, |connection| {
                    let connection: StreamConnection = fields::typed(connection)?;
                    let servers = connection.kafka.unwrap_or_default().bootstrap_servers;
                    Ok(vec![connection.id, connection.database, servers.join(",")])
                })
            }
            Self::Delete { database, waiting } => {
                request.push(("database", fields::text(database)));
                session
                    .change(service, "DeleteStreamConnection", request, waiting.no_wait)
                    .await
            }
        }
    }
}

impl SetConnection {
    fn changes(&self) -> Result<Changes, Error> {
        let mut changes = Changes::default();
        self.cluster.add_to(&mut changes)?;
        self.credentials.add_to(&mut changes)?;
        self.delivery.add_to(&mut changes)?;
        if changes.target_kind().is_none() {
            return Err(Error::Usage("give the cluster by --kafka HOST:PORT".into()));
        }
        Ok(changes)
    }
}
