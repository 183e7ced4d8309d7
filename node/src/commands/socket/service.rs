//! The calls that exist only on the local socket.

use std::sync::Arc;

use mainstay_proto::internal::v1::{
    BackupRequest, MeasureLogRequest, MeasureLogResponse, SeedRequest, SeedResponse, UsageRequest,
    UsageResponse, local_server::Local,
};
use mainstay_proto::mainstay::v1::ListUsageRequest;
use prost::Message;
use tonic::{Request, Response, Status};

use crate::{
    api::{
        backup::{self, BackupParts},
        usage,
    },
    cluster::{control, monitoring::Observer, raft},
    commands::socket::{SeedFile, diverged_state::DivergedState, measure, seed_resources},
    mqtt::auth::Authenticator,
};

/// Answers the command line.
#[derive(Clone, Debug)]
pub struct Service {
    pub name: Arc<str>,
    pub control: control::Handle,
    pub raft: raft::RaftHandle,
    pub auth: Authenticator,
    pub observer: Observer,
    /// `limits.spool_bytes`
    pub spool_bytes: u64,
}

#[tonic::async_trait]
impl Local for Service {
    async fn seed(&self, request: Request<SeedRequest>) -> Result<Response<SeedResponse>, Status> {
        let seed = SeedFile::parse(&request.into_inner().toml)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let seeded = seed_resources::create(&seed, &self.control, &self.auth, self.spool_bytes);
        let seeded = Box::pin(seeded).await?;
        // Logins are checked against what the shards of a node were given, which is a little later than the commit.
        if !seed.registry.is_empty()
            || !seed.broker.is_empty()
            || !seed.stream_connection.is_empty()
        {
            let applied = self.control.state().applied();
            self.control.wait_for_all_nodes(applied).await?;
        }
        Ok(Response::new(SeedResponse { seeded }))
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

    async fn measure_log(
        &self,
        request: Request<MeasureLogRequest>,
    ) -> Result<Response<MeasureLogResponse>, Status> {
        let found = measure::measure(&self.control, &self.name, request.into_inner()).await?;
        Ok(Response::new(found))
    }
}
