//! Certificates of nodes and issuers that expire soon. Those of devices are too many to read; the diagnosis of a device does.

use mainstay_core::{state::catalog::Trust, time::WallTime};
use mainstay_files::x509;
use mainstay_proto::mainstay::v1::{AttentionItem, NodeStatistics, attention_item::Severity};

use super::item;
use crate::{
    context::{
        command_line::{CommandLine, argument},
        prose::counted,
        to_proto::{self, quoted},
    },
    services::clients::scope::Scope,
};

const DAY: i64 = 86_400;
/// As in the Prometheus alert: after automatic renewals, which usually come 30 days before the end.
const WARN_SECONDS: i64 = 14 * DAY;

pub(super) fn of_node(node: &NodeStatistics, now: WallTime) -> impl Iterator<Item = AttentionItem> {
    node.certificates.iter().filter_map(move |certificate| {
        let (severity, expiry) = expiry(certificate.expires_at?.seconds, now)?;
        let what = match certificate.name.as_str() {
            "cluster" => "the cluster certificate".to_owned(),
            "cluster_ca" => "the cluster's CA certificate".to_owned(),
            "api" => "the API's certificate".to_owned(),
            "tls" => "a certificate of the listener mqtts".to_owned(),
            name => format!("a certificate of the listener {name}"),
        };
        let description = format!("{what} on the node {} {expiry}", node.name);
        let advice = "replace its files; the node reloads them without a restart";
        Some(AttentionItem {
            node: node.name.clone(),
            ..item::new(severity, "certificate_expiring", &description, advice)
        })
    })
}

pub(super) fn of_issuers(
    commands: CommandLine<'_>,
    scope: &Scope,
    now: WallTime,
) -> Vec<AttentionItem> {
    let (catalog, mut items) = (commands.catalog, Vec::new());
    for (space, issuer) in catalog
        .all_issuers()
        .filter(|(space, _)| scope.has_space(catalog, *space))
    {
        let Trust::Ca(trust) = &issuer.settings.trust else {
            continue;
        };
        let ends = trust
            .certificates
            .iter()
            .filter_map(|der| x509::not_after(der));
        let expiring = ends
            .min()
            .filter(|_| !trust.ignores_dates)
            .and_then(|end| expiry(end, now));
        let expiring = expiring.map(|(severity, expiry)| {
            (
                severity,
                "a CA certificate",
                expiry,
                "add its successor to the issuer, and remove it once no client needs it",
            )
        });
        let overdue = issuer.crl_next_update.filter(|next| *next < now);
        let overdue = overdue.map(|_| {
            (
                Severity::Warning,
                "the CRL",
                "is out of date".to_owned(),
                "load the CA's current CRL",
            )
        });
        for (severity, what, state, advice) in expiring.into_iter().chain(overdue) {
            let description = format!(
                "{what} of the issuer {}{} {state}",
                quoted(&issuer.name),
                commands.of_space(space)
            );
            items.push(AttentionItem {
                issuer: issuer.name.to_string(),
                command: commands.in_space(
                    &format!("issuer get {}", argument(&issuer.name, "NAME")),
                    space,
                ),
                ..item::in_space(
                    catalog,
                    space,
                    item::new(severity, "issuer_expiring", &description, advice),
                )
            });
        }
    }
    items
}

/// `end` is in Unix time.
fn expiry(end: i64, now: WallTime) -> Option<(Severity, String)> {
    match end.saturating_sub(to_proto::time(now).seconds) {
        ..0 => Some((Severity::Error, "has expired".to_owned())),
        0..DAY => Some((Severity::Warning, "expires within a day".to_owned())),
        left @ DAY..WARN_SECONDS => Some((
            Severity::Warning,
            format!("expires in {}", counted(left / DAY, "day")),
        )),
        _ => None,
    }
}
