//! `integration connection`: the Kafka cluster for the exports of a folder that name a database.

use clap::{Args, Subcommand, builder::PossibleValuesParser};
use mainstay_proto::mainstay::v1::{
    ListStreamConnectionsResponse, SetStreamConnectionRequest, StreamConnection,
};

use super::{
    changes::Changes,
    field::{self, Field, Place},
    flags::DeliveryFlags,
    target_flags::{CredentialFlags, KafkaFlags},
    target_kind::TargetKind,
};
use crate::{
    api::{self, Dynamic},
    iot::{Error, args::AsyncFlag, fields, kind::Kind, limit::Limit, session::Session},
};

const HEADERS: &[&str] = &["ID", "DATABASE", "KAFKA"];

#[derive(Debug, Subcommand)]
pub enum Connections {
    /// Create the connection of a database, or change the given settings; each export that names it then runs as an integration.
    #[command(after_help = "Example:
  mainstay integration connection set --database /ru-central1/b1g/etn --kafka kafka.example.org:9093 --kafka-tls --username iot --password-file secret")]
    Set(Box<SetConnection>),
    /// List the connections of the folder.
    List(Limit),
    /// Delete a connection. Its exports keep their backlogs and go on collecting.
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
    /// Remove what these options have set, or restore their defaults; separated by commas.
    #[arg(long, value_name = "OPTION,…", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(clearable().map(|field| field.flag)))]
    clear: Vec<String>,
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
            Self::Set(set) => set.run(session, request).await,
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
    /// Sends the complete connection with a mask, since a node of 0.6.0 ignores the mask and would drop the other settings.
    async fn run(&self, session: &Session<'_>, folder: Dynamic<'_>) -> Result<(), Error> {
        let (service, mut changes) = (Kind::Integration.service(), self.changes()?);
        let listed = session
            .api()
            .call(service, "ListStreamConnections", folder.clone());
        let listed: ListStreamConnectionsResponse = fields::typed(&listed.await?)?;
        let present = listed
            .connections
            .into_iter()
            .find(|one| one.database == self.database);
        if present.is_none() && changes.target_kind().is_none() {
            return Err(Error::Usage("give the cluster by --kafka HOST:PORT".into()));
        }
        if changes.fields().next().is_none() {
            return Err(Error::Usage("no changes were specified".into()));
        }
        let StreamConnection {
            kafka, delivery, ..
        } = present.unwrap_or_default();
        // Replacing `tls` would remove the certificates.
        if changes.given(field::KAFKA_TLS).is_some()
            && kafka.as_ref().is_some_and(|kafka| kafka.tls.is_some())
        {
            changes.remove(field::KAFKA_TLS);
        }
        let mut request = api::dynamic(&SetStreamConnectionRequest {
            database: self.database.clone(),
            kafka,
            delivery,
            ..Default::default()
        })?;
        let mut paths = changes.apply_to_connection(&mut request)?;
        // An empty mask would mean all fields that are set.
        paths.push("database".to_owned());
        request.set_field_by_name("update_mask", fields::mask(&paths)?);
        let (descriptors, values): (Vec<_>, Vec<_>) = request.take_fields().unzip();
        let names = descriptors.iter().map(|field| field.name());
        let request = names.zip(values).chain(folder).collect();
        session
            .change(
                service,
                "SetStreamConnection",
                request,
                self.waiting.no_wait,
            )
            .await
    }

    fn changes(&self) -> Result<Changes, Error> {
        let mut changes = Changes::default();
        self.cluster.add_to(&mut changes)?;
        self.credentials.add_to(&mut changes)?;
        self.delivery.add_to(&mut changes)?;
        for field in clearable().filter(|field| self.clear.iter().any(|flag| flag == field.flag)) {
            changes.clear_unless_given(field)?;
        }
        Ok(changes)
    }
}

fn clearable() -> impl Iterator<Item = Field> {
    field::OPTIONAL
        .iter()
        .copied()
        .filter(|field| match field.place {
            Place::Integration => false,
            Place::Delivery => true,
            Place::Target(kinds) => kinds.contains(&TargetKind::Kafka),
        })
}
