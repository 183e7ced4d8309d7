//! What the catalog alone says against a login.

use mainstay_core::{
    state::catalog::{Certificate, Credential, Status},
    time::WallTime,
};
use mainstay_files::x509;
use mainstay_proto::mainstay::v1::finding::Severity;

use super::{finding::Finding, subject::Subject};
use crate::context::to_proto;

pub(super) fn findings(subject: &Subject<'_>, online: bool, now: WallTime) -> Vec<Finding> {
    let (catalog, principal) = (subject.catalog, &subject.principal);
    let (space, mut findings) = (principal.space.id(), Vec::new());
    if catalog
        .get(&space)
        .is_some_and(|space| space.status == Status::Disabled)
    {
        let finding = Finding::new(
            Severity::Error,
            "registry_disabled",
            "its registry is disabled",
        );
        findings.push(
            finding
                .advice("Enable the registry.")
                .command(format!("mainstay iot registry enable {space}")),
        );
    }
    let identity = catalog.identity(&principal.resource_id());
    if identity.is_some_and(|identity| identity.settings.is_disabled) {
        let finding = Finding::new(Severity::Error, "disabled", "it is disabled");
        findings.push(
            finding
                .advice("Enable it.")
                .command(subject.command("enable")),
        );
    }
    if !online && !subject.has_issuer() {
        findings.extend(lacks_credential(subject, now));
    }
    findings
}

fn lacks_credential(subject: &Subject<'_>, now: WallTime) -> Option<Finding> {
    if subject.user_name() == Some("") {
        if subject
            .catalog
            .has_credential(&subject.principal, Credential::Anonymous)
        {
            return None;
        }
        let finding = Finding::new(
            Severity::Error,
            "anonymous_not_allowed",
            "no route allows anonymous clients",
        );
        let command = subject.space_command("route set --default --allow-anonymous");
        return Some(finding.advice("Allow them on a route.").command(command));
    }
    let resource = subject
        .resource()
        .filter(|resource| resource.passwords.is_empty())?;
    if resource.certificates.is_empty() {
        let finding = Finding::new(
            Severity::Error,
            "no_credential",
            "it has no password and no certificate",
        );
        return Some(
            finding
                .advice("Give it a password.")
                .command(subject.password_command()),
        );
    }
    let now = to_proto::time(now).seconds;
    let is_expired =
        |certificate: &Certificate| x509::not_after(&certificate.der).is_some_and(|end| end < now);
    if !resource.certificates.iter().all(is_expired) {
        return None;
    }
    let finding = Finding::new(
        Severity::Warning,
        "certificate_expired",
        "all of its certificates have expired",
    );
    Some(
        finding
            .evidence("Nodes refuse them if tls.refuse_expired_client_certificates is set.")
            .advice("Install a new certificate in the client, and register it.")
            .command(subject.certificate_command()?),
    )
}
