//! Makes the cluster match a TOML file: `FleetService.Apply`, the watched file, and `node seed`, which only creates.
//!
//! `document` reads the file and its secrets. `planner` tries every edit on a copy of the state, so that an error writes
//! nothing. `plan` then proposes the edits.

mod access;
mod document;
mod file;
mod integrations;
mod place;
mod plan;
mod planner;
mod prune;
mod resources;
mod watch;

use futures_util::{TryFutureExt, future::BoxFuture};
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{ApplyRequest, ApplyResponse},
};
use tonic::{Code, Status};

use self::{document::Document, planner::Mode};
pub use self::{
    file::{SeedError, SeedFile, SpaceTables},
    watch::{FileWatcher, describe_metrics},
};
use crate::context::{api_context::ApiContext, audit, authenticated_request::AuthenticatedRequest};

pub(super) async fn run(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: ApplyRequest,
) -> Result<ApplyResponse, Status> {
    let (mut done, is_dry_run) = (Vec::new(), request.dry_run);
    let apply = async {
        caller.identity.check_admin()?;
        caller.check_precondition()?;
        let document = Document::load(context, document::normalize(&request.content)).await?;
        let plan = planner::plan(context, &document, Mode::Apply).await?;
        if is_dry_run {
            return Ok(plan.preview());
        }
        plan.execute(context.cluster(), &|| true, &mut done).await?;
        Ok(plan.response())
    };
    let result = apply.await;
    let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
    if !is_dry_run || code != Code::Ok {
        audit::apply(caller.identity.subject, &done, &caller.request_id, code);
    }
    result
}

/// Creates what is missing, as an admin of all folders. Returns a row for each entry of the file.
pub fn seed(context: &ApiContext, text: String) -> BoxFuture<'_, Result<Vec<Seeded>, Status>> {
    let seed = async move {
        let document = Document::load(context, text).await?;
        let plan = planner::plan(context, &document, Mode::Seed).await?;
        plan.execute(context.cluster(), &|| true, &mut Vec::new())
            .await?;
        Ok(plan.seeded())
    };
    Box::pin(seed.map_err(|status: Status| {
        Status::new(status.code(), format!("seed file: {}", status.message()))
    }))
}
