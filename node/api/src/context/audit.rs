//! One log line for every change and every backup through the API, with its caller, resource and result.
//!
//! It never has a password, a token or a certificate. A client can send refused changes without end, so their lines have
//! a bound for each second, and the next line says how many were left out.

use std::collections::BTreeSet;

use mainstay_core::{
    ids::{FolderId, ResourceId},
    state::catalog::Token,
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{AppliedChange, TokenGrant};
use tonic::{Code, Status};
use tracing::{Value, field};

use crate::{
    config::Oidc, identity::caller::Subject, runtime::logging,
    transport::caller_record::CallerRecord,
};

/// What the service's own events begin with.
const PREFIX: &str = "yandex.cloud.audit";
/// Keeps the lines of a large file short enough for log collectors.
const CHANGES_PER_LINE: usize = 100;
/// Of a refused sign-in, so that its line stays short too.
const GROUP_BYTES: usize = 16 * 1024;

/// Writes a line with these fields, each followed by a comma, and then the caller's name and address.
macro_rules! audit_line {
    ($($fields:tt)*) => {{
        let caller = CallerRecord::current();
        tracing::info!(target: "audit", $($fields)* subject_name = caller.name(), address = caller.address());
    }};
}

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
    /// The names of the fields that changed.
    pub(crate) fields: Option<&'a str>,
}

/// How many lines of refused calls were left out before this one; nothing if this one is left out too. Lines of what was
/// done have no bound, and neither have those of a change that may still be committed.
fn left_out(code: Code) -> Option<Option<u64>> {
    match code {
        Code::Ok | Code::Unavailable => Some(None),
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
    audit_line!(
        event = %format_args!("{PREFIX}.iot.{}", line.event),
        subject = line.subject,
        resource = line.resource,
        name = line.name,
        folder = line.folder,
        request = line.request,
        result = ?code,
        left_out,
        fields = line.fields,
    );
}

/// A token was made or ended, or that was refused. `request` is the ID of the request.
pub(crate) fn token(event: &str, subject: Subject, of: &str, request: &str, code: Code) {
    cluster(&format!("iam.{event}"), subject, of, request, code);
}

/// What a new token or service account may do. `expires_at` is 0 for never.
#[derive(Debug)]
pub(crate) struct Granted<'a> {
    pub(crate) id: &'a str,
    /// The ID of a new token for the service account `id`.
    pub(crate) token: Option<&'a str>,
    pub(crate) name: Option<&'a str>,
    pub(crate) grant: Option<&'a TokenGrant>,
    pub(crate) expires_at: i64,
}

/// As [`token`], for one that was created.
pub(crate) fn granted(event: &str, subject: Subject, granted: &Granted<'_>, request: &str) {
    audit_line!(
        event = %format_args!("{PREFIX}.iam.{event}"),
        subject = subject_field(subject),
        resource = granted.id,
        request,
        result = ?Code::Ok,
        token = granted.token,
        name = granted.name,
        role = granted.grant.map(|grant| grant.role.as_str()),
        folder = granted.grant.map(|grant| grant.folder_id.as_str()),
        expires_at = match granted.expires_at {
            0 => "never".to_owned(),
            at => WallTime(at).rfc3339(),
        },
    );
}

/// A call whose token is unknown, revoked or expired. `method` is `/package.Service/Method`.
pub(crate) fn unauthenticated(method: &str, request: &str) {
    let Some(left_out) = logging::unauthenticated_line() else {
        return;
    };
    audit_line!(
        event = %format_args!("{PREFIX}.mainstay.Unauthenticated"),
        method,
        request,
        result = ?Code::Unauthenticated,
        left_out,
    );
}

/// Who gets which role from this node, at its start.
pub(crate) fn oidc_settings(config: &Oidc) {
    audit_line!(
        event = %format_args!("{PREFIX}.mainstay.ConfigureOidc"),
        subject = "configuration",
        result = ?Code::Ok,
        issuer = config.issuer,
        groups_claim = config.groups_claim,
        roles = serde_json::json!(config.roles).to_string(),
        digest = config.digest(),
    );
}

/// How far a sign-in came.
#[derive(Debug, Default)]
pub(crate) struct SignInAudit {
    pub(crate) issuer: String,
    /// The person's ID at the provider.
    pub(crate) subject: Option<String>,
    /// Only if none of them has a role.
    pub(crate) groups: Option<Vec<String>>,
    /// The entry of `oidc.roles` that matched.
    pub(crate) entry: Option<String>,
    pub(crate) token: Option<Token>,
    /// The IDs of the person's oldest tokens, which this one displaced.
    pub(crate) revoked: Vec<String>,
}

pub(crate) fn sign_in(line: &SignInAudit, request: &str, error: Option<&Status>) {
    let code = error.map_or(Code::Ok, Status::code);
    let left_out = match line.subject {
        Some(_) => left_out(code),
        None => logging::unauthenticated_line().map(Some),
    };
    let Some(left_out) = left_out else {
        return;
    };
    let groups = line.groups.as_ref().map(|groups| {
        let mut text = groups.join(", ");
        text.truncate(text.floor_char_boundary(GROUP_BYTES));
        text
    });
    let token = line.token.as_ref();
    audit_line!(
        event = %format_args!("{PREFIX}.mainstay.SignIn"),
        subject = line.subject,
        resource = token.map(|token| token.id.as_str()),
        request,
        result = ?code,
        left_out,
        issuer = line.issuer,
        entry = line.entry,
        expires_at = token.and_then(|token| token.expires_at).map(WallTime::rfc3339),
        revoked = Some(line.revoked.join(",")).filter(|ids| !ids.is_empty()),
        groups,
        reason = error.map(Status::message),
    );
}

/// A call that concerns no folder. `event` is `mainstay.DrainNode` and the like, and `of` what it affects.
pub fn cluster(event: &str, subject: Subject, of: &str, request: &str, code: Code) {
    let Some(left_out) = left_out(code) else {
        return;
    };
    audit_line!(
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
    audit_line!(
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
    audit_line!(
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
        audit_line!(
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
    audit_line!(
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
