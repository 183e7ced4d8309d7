//! The node's side of the local socket.

use std::sync::Arc;

use mainstay_core::{
    ids::{BadFolderId, FolderId, ResourceId, SpaceId},
    state::{
        catalog::{Catalog, Change, Conflict, Edit, Password, Resource, ResourceParent},
        replica::{Command, FeatureLevel, Outcome, Refusal},
    },
};
use mainstay_proto::internal::v1::{
    BackupRequest, CreateServiceAccountRequest, CreateServiceAccountResponse, CreateTokenRequest,
    CreateTokenResponse, DeleteServiceAccountRequest, DeleteServiceAccountResponse, DrainRequest,
    DrainResponse, FinalizeRequest, FinalizeResponse, LeaveRequest, LeaveResponse,
    ListServiceAccountsRequest, ListServiceAccountsResponse, ListTokensRequest, ListTokensResponse,
    MeasureLogRequest, MeasureLogResponse, RebalanceRequest, RebalanceResponse,
    RemoveMemberRequest, RemoveMemberResponse, RevokeTokenRequest, RevokeTokenResponse,
    SeedRequest, SeedResponse, Seeded, StatusRequest, StatusResponse, UndrainRequest,
    UndrainResponse, UsageRequest, UsageResponse, VerifyRequest, VerifyResponse,
    local_server::Local,
};
use mainstay_proto::mainstay::v1::ListUsageRequest;
use prost::Message;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use crate::{
    api::{
        ClusterState,
        backup::{self, BackupParts},
        usage,
    },
    cluster::{control, monitoring::Observer, raft},
    commands::{
        drain::{Drainer, EndRequest},
        socket::{
            SeedFile,
            consistency::{self, DivergedState},
            finalize, measure, members, move_clients,
            seed_file::{Account, Broker, check_certificate, parse_id},
            seed_integrations::{self, SeedIntegrations},
            status, tokens,
        },
    },
    mqtt::auth::{Authenticator, NotHashed},
    runtime::random,
};

/// Answers the command line.
#[derive(Clone, Debug)]
pub struct Service {
    pub name: Arc<str>,
    pub control: control::Handle,
    pub raft: raft::RaftHandle,
    pub auth: Authenticator,
    pub observer: Observer,
    pub drainer: Drainer,
    /// `limits.spool_bytes`
    pub spool_bytes: u64,
    /// Has the node end.
    pub end: mpsc::Sender<EndRequest>,
}

#[tonic::async_trait]
impl Local for Service {
    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let asks = request.into_inner().ask_members;
        let draining = self.drainer.remaining();
        let found = status::status(&self.name, &self.control, &self.raft, draining, asks).await;
        Ok(Response::new(found))
    }

    async fn finalize(
        &self,
        _: Request<FinalizeRequest>,
    ) -> Result<Response<FinalizeResponse>, Status> {
        let done = finalize::finalize(&self.control, &self.raft).await?;
        Ok(Response::new(done))
    }

    async fn verify(&self, _: Request<VerifyRequest>) -> Result<Response<VerifyResponse>, Status> {
        consistency::verify(&self.raft).await.map(Response::new)
    }

    async fn seed(&self, request: Request<SeedRequest>) -> Result<Response<SeedResponse>, Status> {
        let seed = SeedFile::parse(&request.into_inner().toml)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut seeded = Vec::new();
        self.apply_seed(&seed, &mut seeded).await?;
        // Logins are checked against what the shards of a node were given, which is a little later than the commit.
        if !seed.registry.is_empty()
            || !seed.broker.is_empty()
            || !seed.stream_connection.is_empty()
        {
            let applied = self.control.state().applied();
            self.control
                .wait_for_all_nodes(applied)
                .await
                .map_err(unavailable)?;
        }
        Ok(Response::new(SeedResponse { seeded }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        let made = tokens::create_token(&self.control, request.into_inner()).await?;
        Ok(Response::new(made))
    }

    async fn list_tokens(
        &self,
        request: Request<ListTokensRequest>,
    ) -> Result<Response<ListTokensResponse>, Status> {
        let all = request.into_inner().all;
        let list = tokens::list_tokens(&self.control, &self.observer, all).await?;
        Ok(Response::new(list))
    }

    async fn revoke_token(
        &self,
        request: Request<RevokeTokenRequest>,
    ) -> Result<Response<RevokeTokenResponse>, Status> {
        tokens::revoke_token(&self.control, &request.into_inner().id).await?;
        Ok(Response::new(RevokeTokenResponse {}))
    }

    async fn create_service_account(
        &self,
        request: Request<CreateServiceAccountRequest>,
    ) -> Result<Response<CreateServiceAccountResponse>, Status> {
        let made = tokens::create_account(&self.control, request.into_inner()).await?;
        Ok(Response::new(made))
    }

    async fn usage(
        &self,
        request: Request<UsageRequest>,
    ) -> Result<Response<UsageResponse>, Status> {
        let asked = ListUsageRequest::decode(request.into_inner().request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let traffic = self.observer.traffic().await;
        let found = usage::of_cluster(&self.control.state(), traffic, &asked)?;
        Ok(Response::new(UsageResponse {
            response: found.encode_to_vec().into(),
        }))
    }

    async fn list_service_accounts(
        &self,
        _: Request<ListServiceAccountsRequest>,
    ) -> Result<Response<ListServiceAccountsResponse>, Status> {
        let list = tokens::list_accounts(&self.control, &self.observer).await?;
        Ok(Response::new(list))
    }

    async fn delete_service_account(
        &self,
        request: Request<DeleteServiceAccountRequest>,
    ) -> Result<Response<DeleteServiceAccountResponse>, Status> {
        tokens::delete_account(&self.control, &request.into_inner().id).await?;
        Ok(Response::new(DeleteServiceAccountResponse {}))
    }

    type BackupStream = BackupParts;

    async fn backup(
        &self,
        _: Request<BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let parts = match self.raft.divergence() {
            Some(_) => backup::create(&DivergedState(self.control.clone())).await,
            None => backup::create(&self.control).await,
        };
        parts.map(Response::new)
    }

    async fn leave(&self, _: Request<LeaveRequest>) -> Result<Response<LeaveResponse>, Status> {
        members::leave(&self.raft, &self.end).await?;
        Ok(Response::new(LeaveResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberResponse>, Status> {
        let asked = request.into_inner().member;
        let (member, is_gone) = members::remove(&self.control, &self.raft, &asked).await?;
        Ok(Response::new(RemoveMemberResponse {
            name: member.name,
            id: member.node.0,
            is_gone,
        }))
    }

    async fn measure_log(
        &self,
        request: Request<MeasureLogRequest>,
    ) -> Result<Response<MeasureLogResponse>, Status> {
        let found = measure::measure(&self.control, &self.name, request.into_inner()).await?;
        Ok(Response::new(found))
    }

    async fn drain(&self, asked: Request<DrainRequest>) -> Result<Response<DrainResponse>, Status> {
        let begun = move_clients::drain(&self.drainer, &self.observer, asked.into_inner()).await;
        Ok(Response::new(begun))
    }

    async fn undrain(
        &self,
        _: Request<UndrainRequest>,
    ) -> Result<Response<UndrainResponse>, Status> {
        let taken_back = self.drainer.undrain().await;
        taken_back.map_err(|ending| Status::failed_precondition(ending.to_string()))?;
        Ok(Response::new(UndrainResponse {}))
    }

    async fn rebalance(
        &self,
        asked: Request<RebalanceRequest>,
    ) -> Result<Response<RebalanceResponse>, Status> {
        let found = move_clients::rebalance(&self.observer, asked.into_inner()).await?;
        Ok(Response::new(found))
    }
}

impl Service {
    async fn apply_seed(&self, seed: &SeedFile, seeded: &mut Vec<Seeded>) -> Result<(), Status> {
        let state = self
            .control
            .linearizable_state()
            .await
            .map_err(unavailable)?;
        let integrations = SeedIntegrations::check(seed, &state, self.spool_bytes)?;
        let catalog = state.catalog();
        let folder = match &seed.folder {
            Some(folder) => folder
                .parse()
                .map_err(|error: BadFolderId| Status::invalid_argument(error.to_string()))?,
            None => match catalog.folders().next() {
                Some(folder) => folder.clone(),
                None => FolderId::from(new_id()?),
            },
        };
        seeded.push(Seeded {
            kind: "folder".into(),
            name: String::new(),
            id: folder.to_string(),
            created: !catalog.folders().any(|known| *known == folder),
        });
        let in_registries = ResourceParent::Registry(folder.clone());
        let in_brokers = ResourceParent::Broker(folder.clone());
        for (at, registry) in seed.registry.iter().enumerate() {
            let place = format!("registry {}", at + 1);
            let known = catalog.named(&in_registries, &registry.name);
            let id = choose(registry.id.as_deref(), known)?;
            let make = Resource::new(id, in_registries.clone(), &registry.name);
            let password = registry.password.as_deref();
            let plan = SeedStep {
                kind: "registry",
                place: place.clone(),
                name: &registry.name,
                id,
                password,
                certificate: registry.certificate.as_deref(),
            };
            self.create_account(catalog, plan, make, seeded).await?;
            let (space, own) = (SpaceId::Registry(id), integrations.of_registries.get(at));
            seed_integrations::create(&self.control, (space, &place), own, seeded).await?;
            for (below, account) in registry.device.iter().enumerate() {
                let Account {
                    id: given,
                    name,
                    password,
                    certificate,
                } = account;
                let known = catalog.named(&ResourceParent::Device(id), name);
                let device = choose(given.as_deref(), known)?;
                let make = Resource::device(device, id, name);
                let plan = SeedStep {
                    kind: "device",
                    place: format!("{place}, device {}", below + 1),
                    name,
                    id: device,
                    password: password.as_deref(),
                    certificate: certificate.as_deref(),
                };
                self.create_account(catalog, plan, make, seeded).await?;
            }
        }
        for (at, account) in seed.broker.iter().enumerate() {
            let Broker {
                id: given,
                name,
                password,
                certificate,
                ..
            } = account;
            let place = format!("broker {}", at + 1);
            let known = catalog.named(&in_brokers, name);
            let id = choose(given.as_deref(), known)?;
            let make = Resource::new(id, in_brokers.clone(), name);
            let plan = SeedStep {
                kind: "broker",
                place: place.clone(),
                name,
                id,
                password: password.as_deref(),
                certificate: certificate.as_deref(),
            };
            self.create_account(catalog, plan, make, seeded).await?;
            let (space, own) = (SpaceId::Broker(id), integrations.of_brokers.get(at));
            seed_integrations::create(&self.control, (space, &place), own, seeded).await?;
        }
        integrations
            .create_connections(&self.control, &folder, seeded)
            .await
    }

    async fn create_account(
        &self,
        catalog: &Catalog,
        plan: SeedStep<'_>,
        mut resource: Resource,
        seeded: &mut Vec<Seeded>,
    ) -> Result<(), Status> {
        let SeedStep {
            kind,
            place,
            name,
            id,
            password,
            certificate,
        } = plan;
        resource.created_at = ClusterState::now(&self.control);
        // What is there already keeps its credentials; hashing for it would only cost time.
        if let (Some(password), None) = (password, catalog.login(&id)) {
            resource.passwords.push(Password {
                id: new_id()?,
                phc: hash(&self.auth, password).await?,
                created_at: resource.created_at,
            });
        }
        let checked = check_certificate(certificate)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut text = None;
        if let (Some(checked), Some(given)) = (checked, certificate) {
            let stores_texts = self.control.state().level() >= FeatureLevel::CERTIFICATE_TEXTS;
            text = checked.stored_text(given).filter(|_| stores_texts);
            let stored = checked.into_stored(resource.created_at);
            resource.certificates.push(stored);
        }
        let change = Change {
            at: resource.created_at,
            edit: Edit::Create(Box::new(resource)).with_texts(text.into_iter().collect()),
            operation: None,
        };
        let outcome = self
            .control
            .propose(Command::Change(Box::new(change)))
            .await
            .map_err(unavailable)?;
        let created = match outcome {
            Outcome::Done(_) => true,
            Outcome::Unchanged => false,
            Outcome::Refused(refusal) => {
                // No field of the file is shown: whoever mistook one may have written a password there.
                let message = format!("seed file: {place}: {refusal}");
                return Err(match refusal {
                    Refusal::Conflict(Conflict::IdTaken | Conflict::NameTaken { .. }) => {
                        Status::already_exists(message)
                    }
                    _ => Status::failed_precondition(message),
                });
            }
        };
        seeded.push(Seeded {
            kind: kind.into(),
            name: name.into(),
            id: id.to_string(),
            created,
        });
        Ok(())
    }
}

/// Hashed before anything is proposed or logged.
async fn hash(auth: &Authenticator, password: &str) -> Result<Arc<str>, Status> {
    match auth.hash(password.as_bytes()).await {
        Ok(phc) => Ok(phc.into()),
        Err(error @ NotHashed::Busy(_)) => Err(Status::unavailable(error.to_string())),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

struct SeedStep<'a> {
    kind: &'static str,
    /// Where it stands in the seed file, by numbers from 1.
    place: String,
    name: &'a str,
    id: ResourceId,
    password: Option<&'a str>,
    certificate: Option<&'a str>,
}

/// The given ID, else that of the resource that has the name, else a new one.
fn choose(given: Option<&str>, known: Option<ResourceId>) -> Result<ResourceId, Status> {
    let given = parse_id(given).map_err(|error| Status::invalid_argument(error.to_string()))?;
    match given.or(known) {
        Some(id) => Ok(id),
        None => new_id(),
    }
}

fn new_id() -> Result<ResourceId, Status> {
    random::resource_id().map_err(|error| Status::internal(error.to_string()))
}

fn unavailable(error: control::Unavailable) -> Status {
    error.into()
}
