//! Makes the cluster match a TOML file: `FleetService.Apply`, the watched file, and `node seed`, which only creates.
//!
//! `document` reads the file and its secrets. `planner` tries every edit on a copy of the state, so that an error writes
//! nothing. `plan` then proposes the edits, and `version` does so for a version of the watched file. `lock` lets one file at a
//! time do both.

mod access;
mod confirmation;
mod contents;
mod deferred;
mod document;
mod file;
mod integrations;
mod leftovers;
mod lock;
mod order;
mod place;
mod plan;
mod planner;
mod prune;
mod reopening;
mod resources;
mod restrictions;
mod streams;
mod version;
mod watch;

use futures_util::{TryFutureExt, future::BoxFuture};
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{AppliedChange, ApplyRequest, ApplyResponse},
};
use tonic::{Code, Extensions, Request, Status};

pub use self::deferred::resolve_deferred;
use self::{document::Document, lock::FileLock, plan::Plan, planner::Mode};
pub use self::{
    file::{SeedError, SeedFile, SpaceTables},
    watch::{FileWatcher, describe_metrics},
};
use crate::context::{api_context::ApiContext, audit, authenticated_request::AuthenticatedRequest};
pub use crate::services::access::demo_route::DEMO_USER_DESCRIPTION;

/// The leader closes a pruned integration and then deletes it, and each step may outdate a plan.
const REPLANS: usize = 2;

/// Writes the audit log when it is dropped, so also for a call that is cut off at its time limit.
struct AuditedCall<'a> {
    caller: &'a AuthenticatedRequest,
    is_dry_run: bool,
    done: Vec<AppliedChange>,
    code: Code,
}

impl Drop for AuditedCall<'_> {
    fn drop(&mut self) {
        if !self.is_dry_run || self.code != Code::Ok {
            let (subject, request) = (self.caller.identity.subject, &self.caller.request_id);
            audit::apply(subject, &self.done, request, self.code);
        }
    }
}

pub(super) async fn run(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: Request<ApplyRequest>,
) -> Result<ApplyResponse, Status> {
    let (_, extensions, request) = request.into_parts();
    let mut call = AuditedCall {
        caller,
        is_dry_run: request.dry_run || request.check_watched,
        done: Vec::new(),
        code: Code::DeadlineExceeded,
    };
    let apply = async {
        caller.identity.check_admin()?;
        caller.check_precondition()?;
        let document = Document::load(context, document::normalize(&request.content)).await?;
        if request.check_watched {
            version::check_applied(context, &document).await?;
            return Ok(ApplyResponse::default());
        }
        let lock = match request.dry_run {
            true => None,
            false => Some(FileLock::acquire(context, extensions.get()).await?),
        };
        let mut plan = planner::plan(context, &document, Mode::Apply).await?;
        let is_confirmed = !request.plan_id.is_empty();
        if is_confirmed {
            confirmation::check(&plan, &document, &request.plan_id)?;
        }
        let (cluster, watched) = (
            context.cluster(),
            version::as_watched(context, &document).await?,
        );
        if watched.is_none() {
            plan.warn_if_managed();
        }
        let Some(lock) = lock else {
            return Ok(ApplyResponse {
                plan_id: confirmation::plan_id(&plan, &document),
                ..plan.preview()
            });
        };
        let is_by_leader = if let Some(copy) = watched {
            version::confirm(cluster, (&mut plan, lock), copy, &mut call.done).await?
        } else {
            // A second plan would not be the one that was confirmed.
            let replans = if is_confirmed { 0 } else { REPLANS };
            execute_by_hand(
                context,
                &document,
                (&mut plan, &lock),
                replans,
                &mut call.done,
            )
            .await?;
            version::confirm_below_level_9(context, &document).await?;
            false
        };
        let changes = if is_by_leader {
            plan.preview().changes
        } else {
            call.done.clone()
        };
        Ok(plan.response(changes, &cluster.newest()))
    };
    let result = apply.await;
    call.code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
    result
}

/// Plans again if the leader has meanwhile completed a deferred change, such as the deletion of a user that the file lists again.
async fn execute_by_hand(
    context: &ApiContext,
    document: &Document,
    (plan, lock): (&mut Plan, &FileLock),
    replans: usize,
    done: &mut Vec<AppliedChange>,
) -> Result<(), Status> {
    let cluster = context.cluster();
    for _ in 0..replans {
        match plan.execute(cluster, lock.position, &|| true, done).await {
            Err(status)
                if matches!(status.code(), Code::NotFound | Code::Aborted)
                    && plan.tables().any(|step| step.is_tracked) =>
            {
                *plan = planner::plan(context, document, Mode::Apply).await?;
                plan.warn_if_managed();
            }
            result => return result,
        }
    }
    plan.execute(cluster, lock.position, &|| true, done).await
}

/// Creates what is missing, as an admin of all folders. Returns a row for each entry of the file.
pub fn seed(
    context: &ApiContext,
    text: String,
    extensions: Extensions,
) -> BoxFuture<'_, Result<Vec<Seeded>, Status>> {
    let seed = async move {
        let document = Document::load(context, text).await?;
        let _lock = FileLock::acquire(context, extensions.get()).await?;
        let plan = planner::plan(context, &document, Mode::Seed).await?;
        plan.execute(context.cluster(), None, &|| true, &mut Vec::new())
            .await?;
        Ok(plan.seeded())
    };
    Box::pin(seed.map_err(|status: Status| {
        Status::new(status.code(), format!("seed file: {}", status.message()))
    }))
}
