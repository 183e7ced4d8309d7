//! Creates, updates, pauses and deletes integrations.

use mainstay_core::state::{
    catalog::{Edit, Operation as Kept},
    data_groups::Layout,
    integrations::{Integration, IntegrationEdit, IntegrationSettings},
    replica::Replica,
};
use mainstay_proto::{
    mainstay::v1::{CreateIntegrationRequest, Target, UpdateIntegrationRequest, target::Kind},
    yandex::cloud::operation::Operation,
};
use mainstay_targets::{secrets, transform};
use prost_types::Any;
use tonic::Status;

use crate::{
    context::managed,
    context::{
        api_context::{ApiContext, PlannedChange, new_id},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        changed_fields,
        repeated_request::{Comparison, by_id_alone},
        to_proto,
    },
    identity::rights::Action,
    services::integrations::{
        lookup, messages, repeated,
        settings::{self, SettingsRules},
        transforms,
        update::Update,
    },
};

pub(super) async fn create(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &CreateIntegrationRequest,
) -> Result<Operation, Status> {
    let id = new_id()?;
    let ids = (&*asked.registry_id, &*asked.broker_id);
    caller.set_fields(&changed_fields::between(
        &CreateIntegrationRequest::default(),
        asked,
    ));
    if !asked.transform.is_empty() {
        let state = context.cluster().read().await?;
        let (_, folder) = lookup::find_space(caller, &state, Action::Change, ids)?;
        caller.add_warnings(transforms::check(context, Some(folder), &asked.transform).await?);
    }
    let compare = |state: &_, kept: &_| repeated::integration(state, kept, |_| Ok(asked.clone()));
    let plan = |state: &Replica| {
        let (space, folder) = lookup::find_space(caller, state, Action::Change, ids)?;
        settings::check_level(state)?;
        check_kafka(caller, asked.target.as_ref())?;
        let rules = rules(context, caller.identity.check_admin().is_ok());
        check_url(asked, None)?;
        let settings = rules.integration(id, space, asked)?;
        let created = settings::unsaved(id, space, context.cluster().now(), settings.clone());
        caller.changed.get_or_init(|| id);
        let change = PlannedChange {
            edit: Edit::Integration(Box::new(IntegrationEdit::Create {
                id,
                space,
                settings,
            })),
            part: id.to_string(),
            response: to_proto::any(&messages::integration(state, &created)),
        };
        Ok((lookup::parent(space).1, folder, change))
    };
    context.write(caller, None, compare, plan).await
}

pub(super) async fn update(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &UpdateIntegrationRequest,
) -> Result<Operation, Status> {
    if !asked.transform.is_empty() {
        let state = context.cluster().read().await?;
        let (_, folder) = lookup::find(caller, &state, Action::Change, &asked.integration_id)?;
        caller.add_warnings(transforms::check(context, Some(folder), &asked.transform).await?);
    }
    let compare = |state: &_, kept: &_| {
        repeated::integration(state, kept, |made| Update::new(asked, made)?.apply(made))
    };
    let plan = |state: &Replica, stored: &Integration| {
        check_not_export(
            stored,
            "change its stream connection, or replace the export",
        )?;
        check_references(caller, stored)?;
        let before = messages::as_request(stored);
        let update = Update::new(asked, &before)?;
        let mut after = update.apply(&before)?;
        caller.set_fields(&changed_fields::between(&before, &after));
        check_url(&after, Some(stored))?;
        let mut is_trusted = stored.settings.is_trusted;
        if update.names_target() {
            check_kafka(caller, before.target.as_ref())?;
            check_kafka(caller, after.target.as_ref())?;
            // An admin who rotates a tenant's secret does not vouch for the tenant's host.
            is_trusted =
                caller.identity.check_admin().is_ok() && (is_trusted || update.names_address());
        }
        // A stored literal that looks like a reference must not become one.
        if !secrets::has_references(&stored.settings.target) {
            if update.names_target() {
                update.check_kept_literals(&before)?;
            } else if let Some(target) = &mut after.target {
                secrets::disguise_literals(target);
            }
        }
        let mut rules = rules(context, is_trusted);
        // A limit that was allowed before `limits.spool_bytes` was lowered must not block other changes.
        let own_limit = stored.settings.backlog_bytes.unwrap_or(0);
        rules.max_backlog_bytes = rules.max_backlog_bytes.max(own_limit);
        // One that a file has pruned has no topics, and may need another target for its dead letters.
        let takes_events = after.connection_events;
        after.connection_events |= managed::is_pruned(state, stored);
        let mut settings = rules.integration(stored.id, stored.space, &after)?;
        settings.takes_events = takes_events;
        if update.names_target() {
            update.check_kept_secrets(&before, &after)?;
        } else {
            settings.target = transform::with_program(&stored.settings.target, &after.transform);
        }
        transform::keep_program(&mut settings.target, &stored.settings.target);
        check_not_partitioned(state, stored, &settings)?;
        let updated = Integration {
            settings,
            ..stored.clone()
        };
        let response = to_proto::any(&messages::integration(state, &updated));
        let edit = IntegrationEdit::Update {
            id: stored.id,
            expected: stored.version,
            settings: updated.settings,
        };
        Ok((edit, response))
    };
    change(context, caller, &asked.integration_id, compare, plan).await
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
) -> Result<Operation, Status> {
    let plan = |_: &Replica, stored: &Integration| {
        check_not_export(stored, "delete the export or its stream connection")?;
        Ok((IntegrationEdit::Delete { id: stored.id }, to_proto::empty()))
    };
    change(context, caller, id, by_id_alone, plan).await
}

pub(super) async fn set_paused(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
    is_paused: bool,
) -> Result<Operation, Status> {
    let plan = |state: &Replica, stored: &Integration| {
        let mut after = messages::integration(state, stored);
        (after.paused, after.paused_by_restore) = (is_paused, false);
        let response = to_proto::any(&after);
        Ok((
            IntegrationEdit::SetPaused {
                id: stored.id,
                is_paused,
            },
            response,
        ))
    };
    change(context, caller, id, by_id_alone, plan).await
}

/// As [`ApiContext::change`], for an integration. `plan` returns the edit and the operation's response.
pub(super) async fn change<'a>(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
    compare: impl Fn(&Replica, &Kept) -> Result<Comparison<'a>, Status> + Send + Sync,
    plan: impl Fn(&Replica, &Integration) -> Result<(IntegrationEdit, Any), Status> + Send + Sync,
) -> Result<Operation, Status> {
    let compare = |state: &Replica, kept: &Kept| {
        if part_of(kept) != id {
            return Ok(Comparison::Differs("integration_id"));
        }
        compare(state, kept)
    };
    let plan = |state: &Replica| {
        let (stored, folder) = lookup::find(caller, state, Action::Change, id)?;
        let (edit, response) = plan(state, stored)?;
        let change = PlannedChange {
            edit: Edit::Integration(Box::new(edit)),
            part: stored.id.to_string(),
            response,
        };
        Ok((lookup::parent(stored.space).1, folder, change))
    };
    context.write(caller, None, compare, plan).await
}

pub(super) fn rules(context: &ApiContext, is_trusted: bool) -> SettingsRules {
    SettingsRules {
        is_trusted,
        policy: context.options().targets.policy(is_trusted),
        max_backlog_bytes: context.options().spool_bytes,
        level: context.cluster().newest().level(),
    }
}

/// The secret belongs to the operator, so a tenant may not choose where it goes, or what is sent with it.
pub(super) fn check_references(
    caller: &AuthenticatedRequest,
    stored: &Integration,
) -> Result<(), Status> {
    if !secrets::has_references(&stored.settings.target) || caller.identity.check_admin().is_ok() {
        return Ok(());
    }
    Err(Status::permission_denied(
        "only an admin of all folders may change or test an integration with a secret reference",
    ))
}

/// A Kafka client connects to the addresses that the cluster advertises, which no address policy sees.
fn check_kafka(caller: &AuthenticatedRequest, target: Option<&Target>) -> Result<(), Status> {
    if !matches!(
        target,
        Some(Target {
            kind: Some(Kind::Kafka(_))
        })
    ) {
        return Ok(());
    }
    let checked = caller.identity.check_admin();
    checked
        .map_err(|denied| Status::permission_denied(format!("target.kafka: {}", denied.message())))
}

/// Refuses a new URL that is ambiguous or would lose messages. One that is already stored must not block other changes.
pub(in crate::services) fn check_url(
    asked: &CreateIntegrationRequest,
    stored: Option<&Integration>,
) -> Result<(), Status> {
    let Some(target) = &asked.target else {
        return Ok(());
    };
    let stored = stored.map(mainstay_targets::decode);
    secrets::check_changed_url(target, stored.as_ref())
        .and_then(|()| mainstay_targets::check_function_url(target, stored.as_ref()))
        .map_err(|invalid| Status::invalid_argument(invalid.to_string()))
}

fn check_not_export(stored: &Integration, instead: &str) -> Result<(), Status> {
    if stored.stream.is_none() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "integration_id: {} runs the data stream export with the same ID; {instead}",
        stored.id
    )))
}

/// Each partition has a forwarder, and bridges with one client ID would disconnect each other.
pub(in crate::services) fn check_not_partitioned(
    state: &Replica,
    stored: &Integration,
    settings: &IntegrationSettings,
) -> Result<(), Status> {
    let groups = state.data_groups();
    let is_wanted = groups.count() > 0 && state.catalog().partitions_spools(&stored.space);
    let becomes_bridge = settings.target.is_bridge() && !stored.settings.target.is_bridge();
    if becomes_bridge && (is_wanted || groups.layout(stored.spool) != Layout::default()) {
        return Err(Status::failed_precondition(
            "target: an integration that is partitioned over data groups cannot become an MQTT bridge; create a new integration",
        ));
    }
    Ok(())
}
