//! Ties a run to the dry run that an operator has confirmed. Any node can check that, since the ID is a digest of the plan.

use mainstay_proto::mainstay::v1::applied_change::Action;
use ring::digest::{Context, SHA256};
use tonic::Status;

use super::{document::Document, plan::Plan};

/// The length of an ID, in bytes of the digest.
const ID_BYTES: usize = 12;

/// Fails unless the plan is that of the dry run that returned `confirmed`.
pub(super) fn check(plan: &Plan, document: &Document, confirmed: &str) -> Result<(), Status> {
    if plan_id(plan, document) == confirmed {
        return Ok(());
    }
    Err(Status::aborted(
        "the file or the cluster has changed since that dry run, so nothing was written; check a new dry run",
    ))
}

/// Covers the present values of each object that the plan changes or prunes, so that a run undoes no edit that came after the
/// dry run. The IDs of new objects and the salts of new hashes differ in each plan, and are left out.
pub(super) fn plan_id(plan: &Plan, document: &Document) -> String {
    let steps = plan.steps.iter();
    let steps = steps.filter(|step| step.is_change || step.action == Action::Deleted);
    let mut digest = Context::new(&SHA256);
    digest.update(document.text.as_bytes());
    for step in steps {
        let id = step.id.filter(|_| step.action != Action::Created);
        let object = (step.kind, &step.space, &step.name, id);
        let change = (i32::from(step.action), step.is_change, &step.keys);
        let values = plan.before.object_values(&step.object);
        digest.update(&postcard::to_vec(&(object, change, values)).unwrap_or_default());
    }
    let digest = digest.finish();
    let bytes = digest.as_ref().iter().take(ID_BYTES);
    bytes.map(|byte| format!("{byte:02x}")).collect()
}
