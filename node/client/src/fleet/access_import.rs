//! Imports `access.json`. As with resources, an entry that differs from what the cluster has is a conflict, and is never
//! overwritten: an old export must not enable a user again, or redirect another tenant's route.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use mainstay_core::ids::ResourceId;
use mainstay_files::ca_limits;
use mainstay_proto::mainstay::v1::{
    ImportUsersRequest, Issuer, RevokeCertificatesRequest, SetIssuerRequest, SetRoleRequest,
    SetRouteRequest, UpdateDeviceLoginRequest, issuer_spec::Trust,
};
use prost_types::FieldMask;
use tokio::task::JoinSet;
use tonic::Code;

use super::{
    Error,
    access_reader::AccessReader,
    report::{Report, Summary},
    source::{AccessEntry, AccessItem, AccessKey, ItemKind, MissingItem, Position, Problem},
    users::{Comparison, OnConflict},
};
use crate::{
    api::{self, ACCESS, ApiClient},
    iot::space::is_default,
    output::note,
};

/// Each device login is a call of its own, and a fleet may have one per device.
const IN_FLIGHT: usize = 32;

/// What an import will write.
#[derive(Debug, Default)]
pub(super) struct AccessPlan {
    new: Vec<(AccessEntry, Position)>,
    /// Of the entries that are not written.
    summary: Summary,
    pub(super) conflicts: u64,
}

/// What the cluster has in the spaces of the file.
#[derive(Debug, Default)]
struct Present {
    entries: BTreeMap<AccessKey, AccessEntry>,
    revoked: BTreeMap<AccessKey, BTreeSet<String>>,
    /// The default route is that of a demo user, and may be replaced.
    default_is_demo: bool,
}

impl AccessPlan {
    /// `left_out` are the resources that the import skips.
    pub(super) async fn new(
        api: &ApiClient,
        mut entries: Vec<(AccessEntry, Position)>,
        left_out: &HashSet<ResourceId>,
        report: &mut Report,
    ) -> Result<Self, Error> {
        let mut plan = Self::default();
        entries.retain(|(entry, _)| {
            let is_left_out = entry
                .resources()
                .any(|id| id.parse().is_ok_and(|id| left_out.contains(&id)));
            if is_left_out {
                plan.summary.of(entry.kind()).skipped += entry.count();
            }
            !is_left_out
        });
        if entries.is_empty() {
            return Ok(plan);
        }
        entries.sort_by_key(|(entry, _)| entry.kind());
        let present = Present::read(api, &entries).await?;
        let mut skipped = BTreeSet::new();
        for (mut entry, at) in entries {
            let (kind, count) = (entry.kind(), entry.count());
            if let Some(known) = present.revoked.get(&entry.key())
                && let AccessItem::Revoked(revoked) = &mut entry.item
            {
                revoked
                    .serial_hashes
                    .retain(|serial| !known.contains(serial));
                plan.summary.of(kind).unchanged += count - entry.count();
            }
            match present.compare(&mut entry) {
                Comparison::Unchanged => plan.summary.of(kind).unchanged += 1,
                Comparison::Conflict => {
                    plan.summary.of(kind).skipped += 1;
                    plan.conflicts += 1;
                    // A conflicting issuer still gets the file's revocations, and a conflicting user exists.
                    if kind == ItemKind::Role || is_anonymous_user(&entry) {
                        skipped.insert(entry.key());
                    }
                    note(&format!(
                        "conflict: {at}: the cluster has {} with other settings",
                        describe(&entry)
                    ));
                }
                Comparison::Write if depends_on(&entry, &skipped) => {
                    plan.summary.of(kind).skipped += entry.count();
                    skipped.insert(entry.key());
                    note(&format!(
                        "note: {at}: {} is skipped, because it depends on an entry that conflicts",
                        describe(&entry)
                    ));
                }
                Comparison::Write if entry.lacks_secret() => {
                    report.missing(&missing_secret(&entry, at))
                }
                Comparison::Write if entry.count() > 0 => {
                    warn_of_cas(&entry, &at);
                    plan.new.push((entry, at));
                }
                Comparison::Write => {}
            }
        }
        Ok(plan)
    }

    /// The summary of a dry run.
    pub(super) fn expected(&self) -> Summary {
        let mut summary = self.summary;
        for (entry, _) in &self.new {
            summary.of(entry.kind()).created += entry.count();
        }
        summary
    }

    /// Writes kind after kind, so that each entry finds its roles or issuer, and routes come last.
    pub(super) async fn write(
        self,
        api: &ApiClient,
        report: &mut Report,
    ) -> Result<Summary, Error> {
        let mut summary = self.summary;
        let is_same_call = |a: &AccessEntry, b: &AccessEntry| {
            a.kind() == ItemKind::User && a.space_id == b.space_id
        };
        let failed_before = summary.failed();
        for of_kind in self.new.chunk_by(|(a, _), (b, _)| a.kind() == b.kind()) {
            // An issuer would create a user whose entry has failed, even a disabled one, and a route would admit its clients.
            let (first, at) = &of_kind[0];
            if summary.failed() > failed_before
                && matches!(first.kind(), ItemKind::Issuer | ItemKind::Route)
            {
                summary.of(first.kind()).failed += of_kind.len() as u64;
                let text = "no issuer or route is written after an entry has failed; correct that, and repeat the import";
                report.problem(&Problem::new(at.clone(), text.to_owned()));
                continue;
            }
            let mut calls = of_kind.chunk_by(|(a, _), (b, _)| is_same_call(a, b));
            let mut running = JoinSet::new();
            loop {
                while running.len() < IN_FLIGHT
                    && let Some(call) = calls.next()
                {
                    let (api, call) = (api.clone(), call.to_vec());
                    running.spawn(async move {
                        let result = Box::pin(send(&api, &call)).await;
                        (call, result)
                    });
                }
                match running.join_next().await {
                    Some(Ok((call, result))) => record(&call, result, &mut summary, report)?,
                    Some(Err(_)) => return Err(Error::Results { asked: 1, got: 0 }),
                    None => break,
                }
            }
        }
        Ok(summary)
    }
}

impl Present {
    async fn read(api: &ApiClient, entries: &[(AccessEntry, Position)]) -> Result<Self, Error> {
        let mut reader = AccessReader::new(api);
        let mut found = reader.routes().await?;
        let mut spaces = BTreeMap::<&str, bool>::new();
        for (entry, _) in entries {
            *spaces.entry(&entry.space_id).or_default() |= entry.kind() == ItemKind::DeviceLogin;
        }
        for (space, has_device_logins) in spaces {
            found.extend(reader.space(space).await?);
            if has_device_logins {
                found.extend(reader.device_logins(space).await?);
            }
        }
        let mut present = Self {
            default_is_demo: api.list_routes().await?.default_is_demo,
            ..Self::default()
        };
        for mut entry in found {
            entry.remove_last_login();
            admit_slashes_by_default(&mut entry);
            let key = entry.key();
            if let AccessItem::Revoked(revoked) = entry.item {
                present
                    .revoked
                    .entry(key)
                    .or_default()
                    .extend(revoked.serial_hashes);
            } else {
                present.entries.insert(key, entry);
            }
        }
        Ok(present)
    }

    fn compare(&self, entry: &mut AccessEntry) -> Comparison {
        entry.remove_last_login();
        admit_slashes_by_default(entry);
        let Some(present) = self.entries.get(&entry.key()) else {
            return Comparison::Write;
        };
        match (&mut entry.item, &present.item) {
            (AccessItem::User(user), AccessItem::User(present)) => {
                OnConflict::Refuse.compare(user, present)
            }
            (AccessItem::Issuer(issuer), AccessItem::Issuer(present))
                if restricted(issuer) == **present =>
            {
                Comparison::Unchanged
            }
            // A route is found by its name alone, and may lead to another space.
            (item, stored) if item == stored && entry.space_id == present.space_id => {
                Comparison::Unchanged
            }
            (AccessItem::Route(route), _) if self.default_is_demo && is_default(route) => {
                Comparison::Write
            }
            _ => Comparison::Conflict,
        }
    }
}

fn is_anonymous_user(entry: &AccessEntry) -> bool {
    matches!(&entry.item, AccessItem::User(user) if user.anonymous)
}

/// Whether the entry needs one that is skipped. With the cluster's version of that one, it could grant more than the file does.
fn depends_on(entry: &AccessEntry, skipped: &BTreeSet<AccessKey>) -> bool {
    let key = |kind, name: &str| (kind, entry.space_id.clone(), name.to_owned());
    let has_role = |roles: &[String]| {
        roles
            .iter()
            .any(|role| skipped.contains(&key(ItemKind::Role, role)))
    };
    match &entry.item {
        AccessItem::User(user) => has_role(&user.roles),
        AccessItem::Issuer(issuer) => issuer.spec.as_ref().is_some_and(|spec| {
            // The issuer would create a skipped user at its login, without the user's rules and although it is disabled.
            let lacks_user = skipped.iter().any(|(kind, space, name)| {
                *kind == ItemKind::User && *space == entry.space_id && !name.is_empty()
            });
            has_role(&spec.roles) || lacks_user && spec.create_limit > 0
        }),
        AccessItem::Revoked(revoked) => skipped.contains(&key(ItemKind::Issuer, &revoked.name)),
        AccessItem::Route(route) => {
            (route.allow_anonymous || route.allow_any_login)
                && skipped.contains(&key(ItemKind::User, ""))
        }
        AccessItem::Role(_) | AccessItem::DeviceLogin(_) => false,
    }
}

/// The issuer as the server stores it for a caller who is not an admin of all folders.
fn restricted(issuer: &Issuer) -> Issuer {
    let mut issuer = issuer.clone();
    match issuer.spec.as_mut().and_then(|spec| spec.trust.as_mut()) {
        Some(Trust::Jwt(jwt)) => jwt.jwks_restricted = !jwt.jwks_url.is_empty(),
        Some(Trust::Http(http)) => http.restricted = true,
        Some(Trust::Mqtt(mqtt)) => mqtt.restricted = true,
        Some(Trust::Ca(_)) | None => {}
    }
    issuer
}

/// Releases before 0.6.0 omit the setting, and admit such names.
fn admit_slashes_by_default(entry: &mut AccessEntry) {
    if let AccessItem::Issuer(issuer) = &mut entry.item {
        match issuer.spec.as_mut().and_then(|spec| spec.trust.as_mut()) {
            Some(Trust::Http(http)) => _ = http.allow_slash_in_names.get_or_insert(true),
            Some(Trust::Mqtt(mqtt)) => _ = mqtt.allow_slash_in_names.get_or_insert(true),
            _ => {}
        }
    }
}

fn warn_of_cas(entry: &AccessEntry, at: &Position) {
    if let AccessItem::Issuer(issuer) = &entry.item
        && let Some(Trust::Ca(ca)) = issuer.spec.as_ref().and_then(|spec| spec.trust.as_ref())
    {
        for warning in ca_limits::warnings_of_pem(&ca.certificates) {
            note(&format!("warning: {at}: {}: {warning}", describe(entry)));
        }
    }
}

fn describe(entry: &AccessEntry) -> String {
    let what = match &entry.item {
        AccessItem::Role(role) => format!("the role {:?}", role.name),
        AccessItem::User(user) if user.anonymous => "the anonymous user".to_owned(),
        AccessItem::User(user) => format!("the user {:?}", user.name),
        AccessItem::DeviceLogin(login) => format!("the login of the device {}", login.device_id),
        AccessItem::Issuer(issuer) => format!("the issuer {:?}", issuer.name),
        AccessItem::Revoked(revoked) => format!("the revocations of the issuer {:?}", revoked.name),
        AccessItem::Route(route) => {
            return match (route.server_name.as_str(), route.listener.as_str()) {
                ("", "") => "the default route".to_owned(),
                ("", name) | (name, _) => format!("the route of {name:?}"),
            };
        }
    };
    format!("{what} of {}", entry.space_id)
}

fn missing_secret(entry: &AccessEntry, at: Position) -> MissingItem {
    let (kind, space, name) = entry.key();
    MissingItem {
        kind,
        owner: space.parse().ok(),
        at,
        why: format!(
            "the issuer {name} of {space} is not imported, because its secret was not exported; create it with \
             `mainstay issuer set`"
        ),
    }
}

/// Writes one entry, or the users of one space.
async fn send(api: &ApiClient, call: &[(AccessEntry, Position)]) -> Result<(), api::Error> {
    let Some(AccessEntry { space_id, item }) = call.first().map(|(entry, _)| entry.clone()) else {
        return Ok(());
    };
    match item {
        AccessItem::Role(role) => {
            let request = SetRoleRequest {
                space_id,
                name: role.name,
                description: role.description,
                rules: role.rules,
                limits: role.limits,
                ..Default::default()
            };
            api.change(ACCESS, "SetRole", &request).await
        }
        AccessItem::User(_) => {
            let users = call.iter().filter_map(|(entry, _)| match &entry.item {
                AccessItem::User(user) => Some(user.clone()),
                _ => None,
            });
            let request = ImportUsersRequest {
                space_id,
                users: users.collect(),
                ..Default::default()
            };
            api.import_users(&request).await.map(drop)
        }
        AccessItem::DeviceLogin(login) => {
            let paths = vec!["name".to_owned(), "disabled".to_owned()];
            let request = UpdateDeviceLoginRequest {
                device_id: login.device_id,
                update_mask: Some(FieldMask { paths }),
                name: login.name,
                disabled: login.disabled,
            };
            api.change(ACCESS, "UpdateDeviceLogin", &request).await
        }
        AccessItem::Issuer(issuer) => {
            let request = SetIssuerRequest {
                space_id,
                name: issuer.name,
                spec: issuer.spec,
                ..Default::default()
            };
            api.change(ACCESS, "SetIssuer", &request).await
        }
        AccessItem::Revoked(revoked) => {
            let request = RevokeCertificatesRequest {
                space_id,
                ..revoked
            };
            api.change(ACCESS, "RevokeCertificates", &request).await
        }
        AccessItem::Route(route) => {
            let request = SetRouteRequest {
                server_name: route.server_name,
                listener: route.listener,
                space_id,
                allow_anonymous: route.allow_anonymous,
                allow_any_login: route.allow_any_login,
                ..Default::default()
            };
            api.change(ACCESS, "SetRoute", &request).await
        }
    }
}

fn record(
    call: &[(AccessEntry, Position)],
    result: Result<(), api::Error>,
    summary: &mut Summary,
    report: &mut Report,
) -> Result<(), Error> {
    let Some((first, at)) = call.first() else {
        return Ok(());
    };
    let count: u64 = call.iter().map(|(entry, _)| entry.count()).sum();
    let tally = summary.of(first.kind());
    match result {
        Ok(()) => tally.created += count,
        Err(error) if error.code() == Some(Code::Unavailable) => return Err(error.into()),
        Err(error)
            if first.kind() == ItemKind::Route && error.code() == Some(Code::PermissionDenied) =>
        {
            tally.skipped += count;
            note(&format!(
                "note: {at}: the route is skipped; only an admin of all folders can set it"
            ));
        }
        Err(error) => {
            tally.failed += count;
            report.problem(&Problem::new(at.clone(), error.to_string()));
        }
    }
    Ok(())
}
