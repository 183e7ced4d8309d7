//! What the services share: the cluster, the other parts of the node that they need, and the way to change a resource.
//!
//! `mainstay serve` makes one. A change is proposed with its operation, so that both are there or neither; a client
//! that asks again with its idempotency key gets the operation that is kept.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use futures_util::future::BoxFuture;
use mainstay_core::{
    ids::{FolderId, ResourceId},
    state::{
        catalog::{
            Catalog, Change, Conflict, Edit, Operation, Password, Resource,
            Status as ResourceStatus,
        },
        replica::{FeatureLevel, Outcome, Refusal, Replica},
    },
    time::WallTime,
};
use mainstay_proto::yandex::cloud::operation;
use prost::Name;
use tonic::{Request, Status, metadata::MetadataMap};

use crate::{
    cluster::{
        control::Unavailable,
        monitoring::{QueueTimes, TokenUses},
    },
    cluster_state::ClusterState,
    config::Oidc,
    context::{
        audit,
        authenticated_request::AuthenticatedRequest,
        change_method::ChangeMethod,
        conflict, consequences,
        node_services::{ConnectionLogReader, DataPublisher, IntegrationTargets, Monitoring},
        repeated_request::Comparison,
        resource_kind::ResourceKind,
        secret_lookalikes, to_proto,
    },
    identity::{
        caller::TokenIdentity,
        passwords::{Hasher, check_password},
        rights::Action,
    },
    runtime::random,
    transport::call::Origin,
};

/// How often an update is tried anew when others change the same resource at once.
const STALE_TRIES: usize = 8;
/// The audience that the service's own clients name.
const SERVICE_AUDIENCE: &str = "https://iam.api.cloud.yandex.net/iam/v1/tokens";

// Boxed futures and trait objects are compiled once, and not again for each of the API's methods.
type Pending<'a, T> = BoxFuture<'a, Result<T, Status>>;
type Compare<'f, 'a> = dyn Fn(&Replica, &Operation) -> Result<Comparison<'a>, Status> + Sync + 'f;
type Plan<'f> =
    dyn Fn(&Replica) -> Result<(ResourceId, FolderId, PlannedChange), Status> + Sync + 'f;

#[derive(Debug)]
pub struct Options {
    pub cluster: Arc<dyn ClusterState>,
    /// What devices did last.
    pub monitoring: Arc<dyn Monitoring>,
    /// Publishes in a principal's name.
    pub publisher: Arc<dyn DataPublisher>,
    pub log: Arc<dyn ConnectionLogReader>,
    pub targets: Arc<dyn IntegrationTargets>,
    /// Where the use of tokens is noted.
    pub token_uses: TokenUses,
    pub queue_times: QueueTimes,
    /// Whether certificates are added only with a proof of their key.
    pub requires_key_proof: bool,
    /// Aliases of a device at most.
    pub device_aliases: usize,
    /// `limits.spool_bytes`, the largest limit that an integration or stream can get; `u64::MAX` if it is not set.
    pub spool_bytes: u64,
    /// Our own address as clients know it (`host:port`), if it is configured.
    pub advertised: Option<String>,
    /// Further audiences of assertions.
    pub audiences: Vec<String>,
}

/// A clone shares everything.
#[derive(Clone, Debug)]
pub struct ApiContext(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: Options,
    hasher: Hasher,
    mqtt_ports: OnceLock<[u16; 2]>,
    oidc: OnceLock<Oidc>,
    audiences: Vec<String>,
}

/// A change that is ready to be proposed.
#[derive(Debug)]
pub(crate) struct PlannedChange {
    pub(crate) edit: Edit,
    /// The password, certificate, export or integration that is changed, as the operation's metadata name it.
    pub(crate) part: String,
    /// What the operation returns.
    pub(crate) response: prost_types::Any,
}

impl ApiContext {
    pub fn new(options: Options) -> Self {
        let mut audiences = vec![SERVICE_AUDIENCE.to_owned()];
        if let Some(address) = &options.advertised {
            audiences.push(format!("https://iam.{address}/iam/v1/tokens"));
            audiences.push(format!("https://{address}/iam/v1/tokens"));
        }
        audiences.extend(options.audiences.iter().cloned());
        Self(Arc::new(Inner {
            options,
            hasher: Hasher::new(),
            mqtt_ports: OnceLock::new(),
            oidc: OnceLock::new(),
            audiences,
        }))
    }

    /// This node's ports for MQTT without and with TLS, for the console's sample commands; 0 for none.
    pub fn set_mqtt_ports(&self, ports: [u16; 2]) {
        self.0.mqtt_ports.get_or_init(|| ports);
    }

    /// Enables single sign-on in the services that are added afterwards.
    pub fn set_oidc(&self, config: Oidc) {
        audit::oidc_settings(self.0.oidc.get_or_init(|| config));
    }

    pub(crate) fn oidc(&self) -> Option<&Oidc> {
        self.0.oidc.get()
    }

    pub(crate) fn mqtt_ports(&self) -> [u16; 2] {
        self.0.mqtt_ports.get().copied().unwrap_or_default()
    }

    pub(crate) fn cluster(&self) -> &dyn ClusterState {
        &*self.0.options.cluster
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    pub(crate) fn hasher(&self) -> &Hasher {
        &self.0.hasher
    }

    pub(crate) fn audiences(&self) -> &[String] {
        &self.0.audiences
    }

    /// Finds out who calls. A method that changes something ends with [`AuthenticatedRequest::answer`].
    pub(crate) fn authenticate<'a, T: Name>(
        &'a self,
        request: &'a Request<T>,
    ) -> Pending<'a, AuthenticatedRequest> {
        self.authenticate_call(
            ChangeMethod::of::<T>(),
            Origin::is_local(request),
            request.metadata(),
        )
    }

    fn authenticate_call<'a>(
        &'a self,
        method: ChangeMethod,
        is_local: bool,
        metadata: &'a MetadataMap,
    ) -> Pending<'a, AuthenticatedRequest> {
        Box::pin(async move {
            let uses = &self.options().token_uses;
            let identity = TokenIdentity::of_call(self.cluster(), uses, is_local, metadata).await?;
            AuthenticatedRequest::new(identity, method, metadata)
        })
    }

    /// A resource that the caller may do this with, in a state that has all that was answered.
    pub(crate) async fn find(
        &self,
        request: &AuthenticatedRequest,
        action: Action,
        kind: ResourceKind,
        id: &str,
    ) -> Result<FoundResource, Status> {
        let state = self.cluster().read().await?;
        let (resource, _) = request.find(&state, action, kind, id)?;
        Ok(FoundResource {
            resource: Arc::clone(resource),
            state,
        })
    }

    /// Changes a resource that is there, if the caller may. `plan` is called anew if what it read has changed. `compare`
    /// is as for [`ApiContext::write`].
    pub(crate) async fn change<'a>(
        &self,
        request: &AuthenticatedRequest,
        kind: ResourceKind,
        id: &str,
        compare: impl Fn(&Replica, &Operation) -> Result<Comparison<'a>, Status> + Send + Sync,
        plan: impl Fn(&Catalog, &Resource) -> Result<PlannedChange, Status> + Send + Sync,
    ) -> Result<operation::Operation, Status> {
        let plan = |state: &Replica| {
            let (resource, folder) = request.find(state, Action::Change, kind, id)?;
            Ok((resource.id, folder, plan(state.catalog(), resource)?))
        };
        self.write(request, Some(id), compare, plan).await
    }

    /// Proposes a change of a resource in a folder and waits until all nodes have it. A plan is made anew if what it
    /// read has changed. `id` is that of the resource, unless it is new. `compare` is asked whether the request is that
    /// of an operation with its idempotency key.
    pub(crate) async fn write<'a>(
        &self,
        request: &AuthenticatedRequest,
        id: Option<&str>,
        compare: impl Fn(&Replica, &Operation) -> Result<Comparison<'a>, Status> + Send + Sync,
        plan: impl Fn(&Replica) -> Result<(ResourceId, FolderId, PlannedChange), Status> + Send + Sync,
    ) -> Result<operation::Operation, Status> {
        self.write_at(request, id, None, compare, plan).await
    }

    /// As [`Self::write`]. Apply dates what it creates with `created_at`, so a plan that shows that time passes it here.
    pub(crate) async fn write_at<'a>(
        &self,
        request: &AuthenticatedRequest,
        id: Option<&str>,
        created_at: Option<WallTime>,
        compare: impl Fn(&Replica, &Operation) -> Result<Comparison<'a>, Status> + Send + Sync,
        plan: impl Fn(&Replica) -> Result<(ResourceId, FolderId, PlannedChange), Status> + Send + Sync,
    ) -> Result<operation::Operation, Status> {
        let writing: Pending<'_, _> =
            Box::pin(self.propose_planned(request, id, created_at, &compare, &plan));
        writing.await
    }

    async fn propose_planned<'a>(
        &self,
        request: &AuthenticatedRequest,
        id: Option<&str>,
        created_at: Option<WallTime>,
        compare: &Compare<'_, 'a>,
        plan: &Plan<'_>,
    ) -> Result<operation::Operation, Status> {
        request.check_precondition()?;
        for _ in 0..STALE_TRIES {
            let state = self.cluster().read().await?;
            if let Some(done) = self.done_before(request, &state, id, compare).await? {
                // The first answer may not have come because a node still had to close connections.
                self.cluster().wait_for_all_nodes().await?;
                return Ok(done);
            }
            let (resource, folder, plan) = plan(&state)?;
            let mut warnings = secret_lookalikes::check(&state, &plan.edit)?;
            request.changed.get_or_init(|| resource);
            let at = self.cluster().now();
            let operation = Operation {
                id: new_id()?,
                folder,
                resource,
                created_at: behind_others(&state, resource, at),
                created_by: request.identity.subject.as_str().into(),
                description: request.method.description().into(),
                metadata: to_proto::encoded(&request.method.metadata(resource, plan.part)),
                response: to_proto::encoded(&plan.response),
                key: request.key.clone(),
            };
            let change = Change {
                at: created_at.unwrap_or(at),
                edit: state.if_unchanged(plan.edit.clone()),
                operation: Some(Box::new(operation.clone())),
            };
            let before = match consequences::may_discard(&plan.edit) {
                true => self.cluster().refresh_backlogs(state).await,
                false => state,
            };
            let (outcome, state) = self.cluster().change(change).await?;
            match outcome {
                Outcome::Done(_) => {
                    warnings.extend(consequences::warnings(
                        &before, &state, &plan.edit, &operation,
                    ));
                    request.add_warnings(warnings);
                    return to_proto::operation(&operation);
                }
                Outcome::Unchanged => {
                    let expired = || {
                        Status::unavailable(
                            "the operation for this idempotency key has expired; try again",
                        )
                    };
                    let done = self.done_before(request, &state, id, compare).await?;
                    return done.ok_or_else(expired);
                }
                Outcome::Refused(Refusal::Conflict(Conflict::Stale)) => {}
                Outcome::Refused(Refusal::Conflict(conflict)) => {
                    return Err(conflict::status(
                        conflict,
                        &plan.edit,
                        &state,
                        &request.identity,
                    ));
                }
                Outcome::Refused(refusal) => return Err(Status::unavailable(refusal.to_string())),
            }
        }
        Err(Status::aborted(
            "the resource is being modified concurrently; try again",
        ))
    }

    /// The operation that this request has made before, by its idempotency key.
    async fn done_before<'a>(
        &self,
        request: &AuthenticatedRequest,
        state: &Replica,
        id: Option<&str>,
        compare: &Compare<'_, 'a>,
    ) -> Result<Option<operation::Operation>, Status> {
        let Some(kept) = request.kept(state, id)? else {
            return Ok(None);
        };
        let other = match compare(state, kept)? {
            Comparison::Same => None,
            Comparison::Differs(field) => Some(field),
            Comparison::ByPassword(asked, stored) => {
                let mut is_same = true;
                for password in asked {
                    is_same &= self.hasher().find(password, &stored).await?.is_some();
                }
                (!is_same).then_some("password")
            }
        };
        match other {
            None => to_proto::operation(kept).map(Some),
            Some(field) => Err(Status::invalid_argument(format!(
                "idempotency-key: it was used for another request before ({field} differs); use a new key for each request"
            ))),
        }
    }

    /// Removes what a deleted resource has, and then the resource. The leader proposes the same at once, so it is also done
    /// if this node stops or the caller's token becomes invalid meanwhile.
    pub(crate) async fn purge(&self, id: ResourceId) -> Result<(), Status> {
        let deleting = |state: &Replica| {
            let resource = state.catalog().get(&id);
            resource.is_some_and(|resource| resource.status == ResourceStatus::Deleting)
        };
        while deleting(&self.cluster().newest()) {
            let change = Change {
                at: self.cluster().now(),
                edit: Edit::Purge { id },
                operation: None,
            };
            match self.cluster().propose(change).await {
                Err(Unavailable::TokenInvalid) => break,
                result => result?,
            };
        }
        Ok(())
    }

    /// Whether the cluster can store texts of certificates. From then on it always can.
    pub(crate) fn stores_certificate_texts(&self) -> bool {
        self.cluster().newest().level() >= FeatureLevel::CERTIFICATE_TEXTS
    }

    /// Checks and hashes a new password.
    pub(crate) async fn hash(&self, password: &str) -> Result<Password, Status> {
        check_password(password)
            .map_err(|weak| Status::invalid_argument(format!("password: {weak}")))?;
        Ok(Password {
            id: new_id()?,
            phc: self.hasher().hash(password.as_bytes()).await?,
            created_at: self.cluster().now(),
        })
    }
}

/// A resource that the caller may do this with, and the state in which it was read.
#[derive(Debug)]
pub(crate) struct FoundResource {
    pub(crate) state: Arc<Replica>,
    pub(crate) resource: Arc<Resource>,
}

/// The time of a new operation: lists are ordered by it, and two may come in one millisecond.
fn behind_others(state: &Replica, resource: ResourceId, now: WallTime) -> WallTime {
    const MILLI: i64 = 1_000_000;
    /// Beyond it another node's clock is wrong, and would decide the time of what follows.
    const MOST: i64 = 1_000 * MILLI;
    let newest = state.operations().list(resource, None).next();
    match newest.map(|newest| newest.created_at) {
        Some(newest) if newest >= now && newest.0.saturating_sub(now.0) < MOST => {
            WallTime(newest.0 + MILLI).cut_to_millis()
        }
        _ => now,
    }
}

pub(crate) fn new_id() -> Result<ResourceId, Status> {
    random::resource_id().map_err(|error: io::Error| Status::internal(error.to_string()))
}
