//! Creates what a seed file names, in the file's order. What exists is left as it is.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::{BadFolderId, FolderId, ResourceId, SpaceId},
    state::{
        catalog::{Catalog, Change, Conflict, Edit, Password, Resource, ResourceParent},
        replica::{FeatureLevel, Outcome, Refusal},
    },
};
use mainstay_proto::{internal::v1::Seeded, yandex::cloud::iot::broker::v1::CreateBrokerRequest};
use tonic::Status;

use crate::{
    api::{
        ClusterState, context::api_context::new_id, services::resources::RequestedSettings,
        transport::request_reader::RequestReader,
    },
    cluster::control,
    commands::socket::{
        seed_access::{SeedAccess, SpaceSeeder},
        seed_file::{Fields, SeedFile, at, check_certificate, parse_id},
        seed_integrations::{self, SeedIntegrations},
    },
    mqtt::auth::{Authenticator, NotHashed},
};

/// Returns a row for each entry of the file. `spool_bytes` is `limits.spool_bytes`.
pub(super) async fn create(
    seed: &SeedFile,
    control: &control::Handle,
    auth: &Authenticator,
    spool_bytes: u64,
) -> Result<Vec<Seeded>, Status> {
    let state = control.linearizable_state().await?;
    let integrations = SeedIntegrations::check(seed, &state, spool_bytes)?;
    let access = SeedAccess::check(seed, &state)?;
    check_labels(seed)?;
    let mut seeder = Seeder {
        cluster: control,
        auth,
        catalog: state.catalog(),
        seeded: Vec::new(),
    };
    let folder = seeder.folder(seed.folder.as_deref())?;
    let registries = seed.registry.iter().zip(access.of_registries);
    for (index, (registry, access)) in registries.enumerate() {
        let place = format!("registry {}", index + 1);
        let parent = ResourceParent::Registry(folder.clone());
        let id = seeder
            .resource(
                "registry",
                parent,
                registry.fields(),
                &registry.labels,
                &place,
            )
            .await?;
        let (space, own) = (SpaceId::Registry(id), integrations.of_registries.get(index));
        seed_integrations::create(control, (space, &place), own, &mut seeder.seeded).await?;
        for (number, device) in (1..).zip(&registry.device) {
            let (place, parent) = (
                format!("{place}, device {number}"),
                ResourceParent::Device(id),
            );
            let id = seeder
                .resource("device", parent, device.fields(), &BTreeMap::new(), &place)
                .await?;
            if device.disabled {
                seeder
                    .space(space, &place)
                    .disable(id, &device.name)
                    .await?;
            }
            if let Some(name) = &device.login_name {
                seeder.space(space, &place).login_name(id, name).await?;
            }
        }
        seeder.space(space, &place).create(access).await?;
    }
    for (index, (broker, access)) in seed.broker.iter().zip(access.of_brokers).enumerate() {
        let place = format!("broker {}", index + 1);
        let parent = ResourceParent::Broker(folder.clone());
        let id = seeder
            .resource("broker", parent, broker.fields(), &broker.labels, &place)
            .await?;
        let (space, own) = (SpaceId::Broker(id), integrations.of_brokers.get(index));
        seed_integrations::create(control, (space, &place), own, &mut seeder.seeded).await?;
        seeder.space(space, &place).create(access).await?;
    }
    integrations
        .create_connections(control, &folder, &mut seeder.seeded)
        .await?;
    Ok(seeder.seeded)
}

/// By the API's rules, which are the same for registries and brokers.
fn check_labels(seed: &SeedFile) -> Result<(), Status> {
    let reader = RequestReader::new().map_err(|error| Status::internal(error.to_string()))?;
    let id = new_id()?;
    let registries = (1..)
        .zip(&seed.registry)
        .map(|(number, one)| ("registry", number, &one.labels));
    let brokers = (1..)
        .zip(&seed.broker)
        .map(|(number, one)| ("broker", number, &one.labels));
    for (kind, number, labels) in registries.chain(brokers) {
        let failed = |status: Status| at(&format!("{kind} {number}"), &status);
        let request = CreateBrokerRequest {
            folder_id: id.to_string(),
            name: id.to_string(),
            labels: labels.clone(),
            ..Default::default()
        };
        reader.check(&request).map_err(failed)?;
        RequestedSettings::new("", "", labels)
            .check(id, 0)
            .map_err(failed)?;
    }
    Ok(())
}

struct Seeder<'a> {
    cluster: &'a dyn ClusterState,
    auth: &'a Authenticator,
    /// As it was before the first change.
    catalog: &'a Catalog,
    seeded: Vec<Seeded>,
}

impl Seeder<'_> {
    fn folder(&mut self, given: Option<&str>) -> Result<FolderId, Status> {
        let folder = match (given, self.catalog.folders().next()) {
            (Some(folder), _) => folder
                .parse()
                .map_err(|error: BadFolderId| Status::invalid_argument(error.to_string()))?,
            (None, Some(first)) => first.clone(),
            (None, None) => FolderId::from(new_id()?),
        };
        self.seeded.push(Seeded {
            kind: "folder".into(),
            name: String::new(),
            id: folder.to_string(),
            created: !self.catalog.folders().any(|known| *known == folder),
        });
        Ok(folder)
    }

    fn space<'a>(&'a mut self, space: SpaceId, place: &'a str) -> SpaceSeeder<'a> {
        SpaceSeeder {
            cluster: self.cluster,
            space,
            place,
            seeded: &mut self.seeded,
        }
    }

    /// Returns the given ID, else that of the resource that has the name, else a new one.
    async fn resource(
        &mut self,
        kind: &str,
        parent: ResourceParent,
        fields: Fields<'_>,
        labels: &BTreeMap<String, String>,
        place: &str,
    ) -> Result<ResourceId, Status> {
        let given =
            parse_id(fields.id).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let known = given.or_else(|| self.catalog.named(&parent, fields.name));
        let id = known.map_or_else(new_id, Ok)?;
        let mut resource = Resource::new(id, parent, fields.name);
        resource.settings = RequestedSettings::new(fields.name, "", labels).check(id, 0)?;
        let change = self.change(resource, fields).await?;
        let created = match self.cluster.propose(change).await? {
            Outcome::Done(_) => true,
            Outcome::Unchanged => false,
            // No field of the file is shown, since it may be a misplaced password.
            Outcome::Refused(refusal) => {
                let status = match refusal {
                    Refusal::Conflict(Conflict::IdTaken | Conflict::NameTaken { .. }) => {
                        Status::already_exists(refusal.to_string())
                    }
                    _ => Status::failed_precondition(refusal.to_string()),
                };
                return Err(at(place, &status));
            }
        };
        self.seeded.push(Seeded {
            kind: kind.into(),
            name: fields.name.into(),
            id: id.to_string(),
            created,
        });
        Ok(id)
    }

    async fn change(&self, mut resource: Resource, fields: Fields<'_>) -> Result<Change, Status> {
        resource.created_at = self.cluster.now();
        // An existing resource keeps its credentials, so hashing for it would only cost time.
        if self.catalog.login(&resource.id).is_none()
            && let Some(phc) = self.password_hash(fields).await?
        {
            resource.passwords.push(Password {
                id: new_id()?,
                phc,
                created_at: resource.created_at,
            });
        }
        let checked = check_certificate(fields.certificate)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut text = None;
        if let (Some(checked), Some(given)) = (checked, fields.certificate) {
            let stores_texts = self.cluster.newest().level() >= FeatureLevel::CERTIFICATE_TEXTS;
            text = checked.stored_text(given).filter(|_| stores_texts);
            let stored = checked.into_stored(resource.created_at);
            resource.certificates.push(stored);
        }
        Ok(Change {
            at: resource.created_at,
            edit: Edit::Create(Box::new(resource)).with_texts(text.into_iter().collect()),
            operation: None,
        })
    }

    async fn password_hash(&self, fields: Fields<'_>) -> Result<Option<Arc<str>>, Status> {
        let Some(password) = fields.password else {
            return Ok(fields.password_hash.map(Arc::from));
        };
        match self.auth.hash(password.as_bytes()).await {
            Ok(phc) => Ok(Some(phc.into())),
            Err(error @ NotHashed::Busy(_)) => Err(Status::unavailable(error.to_string())),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}
