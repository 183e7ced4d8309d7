//! The group `yds-export` of registries.

use prost_reflect::DynamicMessage;

use super::{
    Error,
    args::{AsyncFlag, InRegistry},
    fields,
    kind::Kind,
    limit::Limit,
    session::{Column, Session},
};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NAME", "name"),
    ("DATABASE", "database"),
    ("STREAM", "stream"),
    ("MQTT TOPIC FILTER", "mqtt_topic_filter"),
];

/// The group's commands.
#[derive(Debug, clap::Subcommand)]
pub enum Exports {
    /// Add an export (at most one per registry); it collects messages until its database has a connection.
    Add {
        #[command(flatten)]
        registry: InRegistry,
        /// Export name.
        #[arg(long)]
        name: Option<String>,
        /// Database of the stream.
        #[arg(long)]
        database: String,
        /// Stream name.
        #[arg(long)]
        stream: String,
        /// Export only topics that match this filter.
        #[arg(long)]
        mqtt_topic_filter: Option<String>,
        /// Service account ID; names are not resolved.
        #[arg(long, alias = "stream-service-account-id")]
        stream_service_account_name: String,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// List exports.
    List {
        #[command(flatten)]
        registry: InRegistry,
        #[command(flatten)]
        limit: Limit,
    },
    /// Delete an export.
    Delete {
        #[command(flatten)]
        registry: InRegistry,
        /// Export ID.
        #[arg(long, alias = "yds-export-id")]
        id: Option<String>,
        /// Export name.
        #[arg(long, conflicts_with = "id")]
        name: Option<String>,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
}

/// Runs one.
pub(super) async fn run(session: &Session<'_>, command: &Exports) -> Result<(), Error> {
    let service = Kind::Registry.service();
    match command {
        Exports::Add {
            registry,
            name,
            database,
            stream,
            mqtt_topic_filter,
            stream_service_account_name,
            waiting,
        } => {
            let registry = registry.required()?.id(session).await?;
            let mut request = vec![
                ("registry_id", fields::text(registry)),
                ("database", fields::text(database)),
                ("stream", fields::text(stream)),
                (
                    "service_account_id",
                    fields::text(stream_service_account_name),
                ),
            ];
            request.extend(name.as_ref().map(|name| ("name", fields::text(name))));
            let filter = mqtt_topic_filter.as_ref();
            request.extend(filter.map(|filter| ("mqtt_topic_filter", fields::text(filter))));
            session
                .change(service, "AddDataStreamExport", request, waiting.no_wait)
                .await?;
            Ok(())
        }
        Exports::List { registry, limit } => {
            let registry = registry.required()?.id(session).await?;
            let items = all(session, &registry).await?;
            session.print_list(items, *limit, COLUMNS)
        }
        Exports::Delete {
            registry,
            id,
            name,
            waiting,
        } => {
            let registry = registry.required()?.id(session).await?;
            let id = match (id, name) {
                (Some(id), _) => id.clone(),
                (None, Some(name)) => named(session, &registry, name).await?,
                (None, None) => {
                    return Err(Error::Usage("name the export by --id or --name".into()));
                }
            };
            let request = vec![
                ("registry_id", fields::text(registry)),
                ("data_stream_export_id", fields::text(id)),
            ];
            session
                .change(service, "DeleteDataStreamExport", request, waiting.no_wait)
                .await
        }
    }
}

async fn all(session: &Session<'_>, registry: &str) -> Result<Vec<DynamicMessage>, Error> {
    let request = vec![("registry_id", fields::text(registry))];
    let service = Kind::Registry.service();
    let mut answer = session
        .api()
        .call(service, "ListDataStreamExports", request)
        .await?;
    Ok(fields::list_of(&mut answer, "data_stream_exports"))
}

async fn named(session: &Session<'_>, registry: &str, name: &str) -> Result<String, Error> {
    let exports = all(session, registry).await?;
    let found = exports
        .iter()
        .find(|export| fields::text_of(export, "name") == name);
    let found = found.ok_or_else(|| Error::NoSuchName {
        kind: "export",
        name: name.to_owned(),
        place: format!("registry {registry}"),
    })?;
    Ok(fields::text_of(found, "id"))
}
