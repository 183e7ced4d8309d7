//! The calls that exist only on the local socket.

use std::sync::Arc;

use mainstay_api::{
    ApiContext, apply,
    backup::{self, BackupParts},
    context::audit,
    identity::caller::Subject,
    transport::request_id,
    usage,
};
use mainstay_proto::internal::v1::{
    BackupRequest, MeasureLogRequest, MeasureLogResponse, SeedRequest, SeedResponse, Seeded,
    UsageRequest, UsageResponse, local_server::Local,
};
use mainstay_proto::mainstay::v1::ListUsageRequest;
use mainstay_server::cluster::{control, measure_log, monitoring::Observer, raft};
use prost::Message;
use tonic::{Code, Request, Response, Status};

use crate::commands::socket::diverged_state::DivergedState;

/// Keeps the audit lines of a large seed file short enough for log collectors.
const AUDITED_PER_LINE: usize = 500;

/// Answers the command line.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub name: Arc<str>,
    pub control: control::Handle,
    pub raft: raft::RaftHandle,
    pub observer: Observer,
    pub context: ApiContext,
}

#[tonic::async_trait]
impl Local for Service {
    async fn seed(&self, request: Request<SeedRequest>) -> Result<Response<SeedResponse>, Status> {
        let id = request_id::of(request.metadata()).to_owned();
        let (_, extensions, request) = request.into_parts();
        let seeded = apply::seed(&self.context, request.toml, extensions).await;
        audit_seed(&seeded, &id);
        seeded.map(|seeded| Response::new(SeedResponse { seeded }))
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
        request: Request<BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let parts = match self.raft.divergence() {
            Some(_) => backup::create(&DivergedState(self.control.clone())).await,
            None => backup::create(&self.control).await,
        };
        let id = request_id::of(request.metadata());
        audit::backup(Subject::LocalSocket, id, code(&parts));
        parts.map(Response::new)
    }

    async fn measure_log(
        &self,
        request: Request<MeasureLogRequest>,
    ) -> Result<Response<MeasureLogResponse>, Status> {
        let found = measure_log::measure(&self.control, &self.name, *request.get_ref()).await;
        let (event, id) = ("mainstay.MeasureLog", request_id::of(request.metadata()));
        audit::cluster(event, Subject::LocalSocket, &self.name, id, code(&found));
        found.map(Response::new)
    }
}

/// Names what was created. A failed call has a line too, since it may have created a part of the file.
fn audit_seed(result: &Result<Vec<Seeded>, Status>, request: &str) {
    let created = result.iter().flatten().filter(|one| one.created);
    let created = created.map(|one| {
        if one.id.is_empty() {
            &one.name
        } else {
            &one.id
        }
    });
    let created: Vec<&str> = created.map(String::as_str).collect();
    let line = |resources: &[&str]| {
        let (subject, of) = (Subject::LocalSocket, resources.join(","));
        audit::cluster("mainstay.Seed", subject, &of, request, code(result));
    };
    match created.is_empty() {
        true => line(&[]),
        false => created.chunks(AUDITED_PER_LINE).for_each(line),
    }
}

fn code<T>(result: &Result<T, Status>) -> Code {
    result.as_ref().map_or_else(Status::code, |_| Code::Ok)
}
