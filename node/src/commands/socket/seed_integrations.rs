//! The integrations and stream connections of a seed file. They have the fields and rules of the API's requests, and are
//! created as by an admin of all folders. Those that exist are left as they are.

use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    limits::SPACE_INTEGRATIONS,
    state::{
        catalog::{Change, Conflict, Edit},
        integrations::{IntegrationEdit, IntegrationSettings, StreamConnection},
        replica::{Outcome, Refusal, Replica},
    },
};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{CreateIntegrationRequest, SetStreamConnectionRequest},
};
use tonic::Status;

use crate::{
    api::{
        ClusterState,
        context::api_context::new_id,
        services::integrations::{SettingsRules, check_level},
        transport::request_reader::RequestReader,
    },
    commands::socket::seed_file::{RequestTable, SeedFile, at},
};

/// Checked before anything of the file is created. Registries and brokers are in the file's order.
#[derive(Debug, Default)]
pub(super) struct SeedIntegrations {
    pub(super) of_registries: Vec<Vec<IntegrationSettings>>,
    pub(super) of_brokers: Vec<Vec<IntegrationSettings>>,
    /// With their databases.
    connections: Vec<(String, IntegrationSettings)>,
}

impl SeedIntegrations {
    pub(super) fn check(
        seed: &SeedFile,
        state: &Replica,
        spool_bytes: u64,
    ) -> Result<Self, Status> {
        let registries = seed.registry.iter().map(|one| &one.integration);
        let brokers = seed.broker.iter().map(|one| &one.integration);
        let mut lists = registries.clone().chain(brokers.clone());
        if lists.all(Vec::is_empty) && seed.stream_connection.is_empty() {
            return Ok(Self::default());
        }
        check_level(state)?;
        let checker = Checker {
            reader: RequestReader::new().map_err(|error| Status::internal(error.to_string()))?,
            rules: SettingsRules {
                is_trusted: true,
                policy: AddressPolicy::admin(),
                max_backlog_bytes: spool_bytes,
                level: state.level(),
            },
            id: new_id()?,
        };
        let registry = ("registry", SpaceId::Registry(checker.id));
        let broker = ("broker", SpaceId::Broker(checker.id));
        Ok(Self {
            of_registries: checker.spaces(registry, registries)?,
            of_brokers: checker.spaces(broker, brokers)?,
            connections: checker.connections(&seed.stream_connection)?,
        })
    }

    pub(super) async fn create_connections(
        &self,
        cluster: &dyn ClusterState,
        folder: &FolderId,
        seeded: &mut Vec<Seeded>,
    ) -> Result<(), Status> {
        for (number, (database, settings)) in (1..).zip(&self.connections) {
            let known = cluster
                .newest()
                .integrations()
                .connection(folder, database)
                .map(|one| one.id);
            let id = known.map_or_else(new_id, Ok)?;
            if known.is_none() {
                let edit = IntegrationEdit::SetConnection(StreamConnection {
                    id,
                    folder: folder.clone(),
                    database: database.as_str().into(),
                    created_at: cluster.now(),
                    settings: settings.clone(),
                });
                propose(cluster, edit, &format!("stream_connection {number}")).await?;
            }
            seeded.push(Seeded {
                kind: "stream_connection".into(),
                name: database.clone(),
                id: id.to_string(),
                created: known.is_none(),
            });
        }
        Ok(())
    }
}

/// `place` is that of the registry or broker in the file.
pub(super) async fn create(
    cluster: &dyn ClusterState,
    (space, place): (SpaceId, &str),
    integrations: Option<&Vec<IntegrationSettings>>,
    seeded: &mut Vec<Seeded>,
) -> Result<(), Status> {
    for (number, settings) in (1..).zip(integrations.into_iter().flatten()) {
        let known = cluster
            .newest()
            .integrations()
            .named(&space, &settings.name)
            .map(|one| one.id);
        let id = known.map_or_else(new_id, Ok)?;
        if known.is_none() {
            let edit = IntegrationEdit::Create {
                id,
                space,
                settings: settings.clone(),
            };
            propose(cluster, edit, &format!("{place}, integration {number}")).await?;
        }
        seeded.push(Seeded {
            kind: "integration".into(),
            name: settings.name.to_string(),
            id: id.to_string(),
            created: known.is_none(),
        });
    }
    Ok(())
}

struct Checker {
    reader: RequestReader,
    rules: SettingsRules,
    /// Stands for the IDs that are not chosen yet. No rule depends on them.
    id: ResourceId,
}

impl Checker {
    fn spaces<'a>(
        &self,
        (kind, space): (&str, SpaceId),
        lists: impl Iterator<Item = &'a Vec<RequestTable>>,
    ) -> Result<Vec<Vec<IntegrationSettings>>, Status> {
        let mut all = Vec::new();
        for (outer, tables) in (1..).zip(lists) {
            let mut own = Vec::new();
            for (inner, table) in (1..).zip(tables) {
                let place = format!("{kind} {outer}, integration {inner}");
                own.push(
                    self.integration(space, table, &own)
                        .map_err(|status| at(&place, &status))?,
                );
            }
            all.push(own);
        }
        Ok(all)
    }

    fn integration(
        &self,
        space: SpaceId,
        table: &RequestTable,
        earlier: &[IntegrationSettings],
    ) -> Result<IntegrationSettings, Status> {
        let asked: CreateIntegrationRequest = self.reader.read(table)?;
        if !asked.registry_id.is_empty() || !asked.broker_id.is_empty() {
            let message = "expected no registry_id or broker_id: its place in the file decides";
            return Err(Status::invalid_argument(message));
        }
        if earlier.iter().any(|one| *one.name == *asked.name) {
            return Err(Status::invalid_argument(
                "name: an earlier integration has the same",
            ));
        }
        self.rules.integration(self.id, space, &asked)
    }

    fn connections(
        &self,
        tables: &[RequestTable],
    ) -> Result<Vec<(String, IntegrationSettings)>, Status> {
        let mut all = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let checked = self.connection(table.clone(), &all);
            all.push(
                checked.map_err(|status| at(&format!("stream_connection {number}"), &status))?,
            );
        }
        Ok(all)
    }

    fn connection(
        &self,
        mut table: RequestTable,
        earlier: &[(String, IntegrationSettings)],
    ) -> Result<(String, IntegrationSettings), Status> {
        if table
            .insert("folder_id".into(), self.id.as_str().into())
            .is_some()
        {
            return Err(Status::invalid_argument(
                "expected no folder_id: the file's folder applies",
            ));
        }
        let asked: SetStreamConnectionRequest = self.reader.read(&table)?;
        if earlier
            .iter()
            .any(|(database, _)| *database == asked.database)
        {
            return Err(Status::invalid_argument(
                "database: an earlier connection has the same",
            ));
        }
        let settings = self.rules.connection(self.id, &asked)?;
        Ok((asked.database, settings))
    }
}

async fn propose(
    cluster: &dyn ClusterState,
    edit: IntegrationEdit,
    place: &str,
) -> Result<(), Status> {
    let change = Change {
        at: cluster.now(),
        edit: Edit::Integration(Box::new(edit)),
        operation: None,
    };
    let status = match cluster.propose(change).await? {
        Outcome::Done(_) | Outcome::Unchanged => return Ok(()),
        Outcome::Refused(Refusal::Conflict(Conflict::TooMany)) => Status::failed_precondition(
            format!("a registry or broker has at most {SPACE_INTEGRATIONS} integrations"),
        ),
        Outcome::Refused(refusal) => Status::failed_precondition(refusal.to_string()),
    };
    Err(at(place, &status))
}
