//! One log line for every change and every backup through the API, with its caller, resource and result.
//!
//! It never has a password, a token or a certificate. A client can send refused changes without end, so their lines have
//! a bound for each second, and the next line says how many were left out.

use std::collections::BTreeSet;

use mainstay_core::ids::{FolderId, ResourceId};
use mainstay_proto::mainstay::v1::AppliedChange;
use tonic::Code;
use tracing::{Value, field};

use crate::{identity::caller::Subject, runtime::logging};

/// What the service's own events begin with.
const PREFIX: &str = "yandex.cloud.audit";
/// Keeps the lines of a large file short enough for log collectors.
const CHANGES_PER_LINE: usize = 100;

#[derive(Clone, Debug, Default)]
pub(crate) struct AuditLine<'a> {
    /// `devices.CreateDevice` and the like.
    pub(crate) event: &'a str,
    pub(crate) subject: &'a str,
    pub(crate) resource: &'a str,
    /// Of a user, role, issuer or route.
    pub(crate) name: Option<&'a str>,
    pub(crate) folder: &'a str,
    /// The ID of the request.
    pub(crate) request: &'a str,
}

/// How many lines of refused calls were left out before this one; nothing if this one is left out too. Lines of what was
/// done have no bound.
fn left_out(code: Code) -> Option<Option<u64>> {
    match code {
        Code::Ok => Some(None),
        _ => logging::api_line().map(Some),
    }
}

/// A text line has an ID without quotation marks, and needs them around the two words of the local socket.
fn subject_field(subject: Subject) -> Box<dyn Value> {
    match subject {
        Subject::Id(id) => Box::new(field::display(id)),
        Subject::LocalSocket | Subject::ApplyFile => Box::new(subject.to_string()),
    }
}

/// A change of resources.
pub(crate) fn change(line: &AuditLine<'_>, code: Code) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    tracing::info!(
        target: "audit",
        event = %format_args!("{PREFIX}.iot.{}", line.event),
        subject = line.subject,
        resource = line.resource,
        name = line.name,
        folder = line.folder,
        request = line.request,
        result = ?code,
        left_out,
    );
}

/// A token was made or ended, or that was refused. `request` is the ID of the request.
pub(crate) fn token(event: &str, subject: Subject, of: &str, request: &str, code: Code) {
    cluster(&format!("iam.{event}"), subject, of, request, code);
}

/// A call that concerns no folder. `event` is `mainstay.DrainNode` and the like, and `of` what it affects.
pub fn cluster(event: &str, subject: Subject, of: &str, request: &str, code: Code) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    tracing::info!(
        target: "audit",
        event = %format_args!("{PREFIX}.{event}"),
        subject = subject_field(subject),
        resource = of,
        request,
        result = ?code,
        left_out,
    );
}

/// An empty `node` is all nodes, and an empty `filter` the configured one.
pub(crate) fn log_level(subject: Subject, node: &str, filter: &str, request: &str, code: Code) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    tracing::info!(
        target: "audit",
        event = %format_args!("{PREFIX}.mainstay.SetLogLevel"),
        subject = subject_field(subject),
        resource = node,
        filter,
        request,
        result = ?code,
        left_out,
    );
}

/// Somebody asked for the state of the whole cluster. `request` is the ID of the request.
pub fn backup(subject: Subject, request: &str, code: Code) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    tracing::info!(
        target: "audit",
        event = %format_args!("{PREFIX}.mainstay.CreateBackup"),
        subject = subject_field(subject),
        request,
        result = ?code,
        left_out,
    );
}

/// What an applied file has changed, also before it failed.
pub(crate) fn apply(subject: Subject, changes: &[AppliedChange], request: &str, code: Code) {
    let Some(left_out) = left_out(if changes.is_empty() { code } else { Code::Ok }) else {
        return;
    };
    for changes in changes
        .chunks(CHANGES_PER_LINE)
        .chain(changes.is_empty().then_some(changes))
    {
        let ids = changes
            .iter()
            .map(|one| one.id.as_str())
            .filter(|id| !id.is_empty());
        tracing::info!(
            target: "audit",
            event = %format_args!("{PREFIX}.mainstay.Apply"),
            subject = subject_field(subject),
            resource = Vec::from_iter(ids).join(","),
            changes = Vec::from_iter(changes.iter().map(change_text)).join(", "),
            request,
            result = ?code,
            left_out,
        );
    }
}

/// As `updated user home/alice`.
pub fn change_text(change: &AppliedChange) -> String {
    let (action, kind) = (change.action().as_str_name().to_lowercase(), &change.kind);
    let name = match (kind.as_str(), change.name.as_str()) {
        ("user", "") => "(anonymous)",
        (_, name) => name,
    };
    match change.space.as_str() {
        "" => format!("{action} {kind} {name}"),
        space => format!("{action} {kind} {space}/{name}"),
    }
}

/// What one request of an import did.
#[derive(Debug, Default)]
pub(crate) struct ImportAudit {
    /// Those of the request's items.
    pub(crate) folders: BTreeSet<FolderId>,
    /// What was created or changed.
    pub(crate) changed: BTreeSet<ResourceId>,
    /// What was refused.
    pub(crate) refused_resources: BTreeSet<ResourceId>,
    pub(crate) created: usize,
    pub(crate) unchanged: usize,
    pub(crate) refused: usize,
}

/// One line a request of an import, not one an item: the client has the status of each. `request` is the ID of the request.
pub(crate) fn import(
    event: &str,
    subject: Subject,
    import: &ImportAudit,
    request: &str,
    code: Code,
) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    let folders = import.folders.iter().map(FolderId::as_str);
    let resources = import.changed.iter().map(ResourceId::as_str);
    let refused = import.refused_resources.iter().map(ResourceId::as_str);
    tracing::info!(
        target: "audit",
        event = %format_args!("{PREFIX}.iot.{event}"),
        subject = subject_field(subject),
        folder = folders.collect::<Vec<_>>().join(","),
        resource = resources.collect::<Vec<_>>().join(","),
        request,
        created = import.created,
        unchanged = import.unchanged,
        refused = import.refused,
        refused_resource = refused.collect::<Vec<_>>().join(","),
        result = ?code,
        left_out,
    );
}
