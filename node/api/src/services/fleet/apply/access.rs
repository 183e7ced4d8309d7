//! Plans the roles, users, issuers and routes of a file. They have the rules of the API's requests.

use std::{collections::BTreeSet, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use futures_util::future::try_join_all;
use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::catalog::{
        AccessEdit, Catalog, IdentityUpdate, Resource, ResourceParent, SerialHash, Trust, UserRole,
    },
    state::config_file::{Deferral, ObjectKey, OmittedKeys},
};
use mainstay_files::secret;
use mainstay_proto::{
    mainstay::v1::{
        CreateUserRequest, NewPassword, Rule, SetIssuerRequest, SetRoleRequest, SetRouteRequest,
        UserLimits, UserSpec, applied_change::Action, new_password::Value,
    },
    rule_text::parse_rule,
};
use serde_json::Value as Json;
use tonic::Status;

use super::{
    file::{RequestTable, User, is_listed},
    planner::{Mode, Planner, Space, check_unique},
};
use crate::{
    context::{api_context::new_id, permissions},
    mqtt::auth::ca::Revocations,
    services::access::{self, NewUser, demo_route::is_demo_route},
};

impl Planner<'_> {
    pub(super) fn roles(&mut self, space: Space<'_>) -> Result<(), Status> {
        let mut names = BTreeSet::new();
        for (index, table) in space.tables.role.iter().enumerate() {
            self.place = space.place.child("role", index);
            let request = SetRoleRequest {
                space_id: space.id.id().to_string(),
                name: table.name.clone(),
                description: table.description.clone(),
                rules: rules(&table.rules)?,
                limits: Some(UserLimits {
                    max_connections: table.max_connections,
                    messages_per_second: table.messages_per_second,
                    bytes_per_second: table.bytes_per_second,
                }),
                ..Default::default()
            };
            self.document.reader.check(&request)?;
            let (role, mut limits) = access::role(&self.before, &request)?;
            check_unique(names.insert(&table.name))?;
            // Setting a built-in role is refused, rather than reported as done before.
            let exists = self.trial.catalog().role(&space.id, &table.name).is_some()
                && !is_built_in(space.id, &table.name);
            if self.begin_table(
                ObjectKey::Role(space.id, table.name.as_str().into()),
                None,
                exists,
            ) {
                self.keep_role_limits(space.id, &table.name, &mut limits);
                self.edit_access(AccessEdit::set_role(space.id, role, limits))?;
            }
        }
        Ok(())
    }

    pub(super) async fn users(&mut self, space: Space<'_>) -> Result<(), Status> {
        let (mut names, hasher) = (BTreeSet::new(), self.context.hasher());
        let tables = Vec::from_iter(space.tables.user.iter().enumerate());
        // No more than the hasher runs at once, so that the passwords of other requests do not wait for all of these.
        for batch in tables.chunks(hasher.concurrency()) {
            tokio::task::yield_now().await;
            let (mut stored, mut updates) = (Vec::new(), Vec::new());
            for &(index, table) in batch {
                self.place = space.place.child("user", index);
                let present = self.user_named(space.id, &table.name);
                let password = table.password.as_deref();
                if let Some(text) = self.check_password(password, present.as_deref()).await? {
                    self.warn("user", &table.name, &text);
                }
                let new = self.check_user(space.id, table, present.as_deref())?;
                check_unique(names.insert(&table.name))?;
                stored.push(present.clone());
                let (is_kept, now) = (present.is_some() && self.mode == Mode::Seed, self.now);
                updates.push(async move {
                    if is_kept {
                        return Ok(None);
                    }
                    new.into_update(hasher, present.as_deref(), now)
                        .await
                        .map(Some)
                });
            }
            let updates = try_join_all(updates).await?;
            for ((&(index, table), present), update) in batch.iter().zip(stored).zip(updates) {
                self.place = space.place.child("user", index);
                let id = present
                    .as_ref()
                    .map(|one| one.id)
                    .or(update.as_ref().map(|one| one.id));
                let object = ObjectKey::User(space.id, table.name.as_str().into());
                self.begin_table(object, id, present.is_some());
                let omitted = OmittedKeys {
                    password: table.password.is_none() && table.password_hash.is_none(),
                    certificate: true,
                    disabled: table.disabled.is_none(),
                    permissions: table.roles.is_none() && table.rules.is_none(),
                };
                self.note_omitted(omitted, &table.name, present.as_deref());
                let Some(mut user) = update else { continue };
                user.passwords = user.passwords.filter(|given| !given.is_empty());
                if user.passwords.is_none()
                    && present.as_ref().is_some_and(|one| one.passwords.is_empty())
                {
                    self.keep_issued(space, table, &mut user);
                }
                self.keep_user_restrictions(space.id, table, &mut user)?;
                self.edit_access(match present {
                    Some(present) => AccessEdit::UpdateIdentity {
                        update: user,
                        expected: Some(present.version),
                    },
                    None => AccessEdit::CreateUser {
                        space: space.id,
                        user,
                    },
                })?;
                let hidden =
                    id.and_then(|id| permissions::hidden_rules(&self.before, &self.trial, &id));
                self.plan.warnings.extend(hidden);
            }
        }
        Ok(())
    }

    pub(super) fn issuers(&mut self, space: Space<'_>) -> Result<(), Status> {
        let mut names = BTreeSet::new();
        for (index, table) in space.tables.issuer.iter().enumerate() {
            self.place = space.place.child("issuer", index);
            let (request, crl) = self.read_issuer(space.id, table)?;
            let (name, spec) = (request.name.as_str(), request.spec.unwrap_or_default());
            let mut issuers = self.trial.catalog().issuers(&space.id);
            let known = issuers.find(|one| *one.name == *name).cloned();
            drop(issuers);
            let mut spec = access::with_defaults(&spec, known.as_deref());
            let context = self.context;
            let policy = |is_trusted: bool| context.options().targets.policy(is_trusted);
            let settings = |spec: &_| access::issuer_settings(space.id, spec, None, true, &policy);
            let mut kept = Vec::new();
            if let Some(stored) = known.as_deref().filter(|_| self.mode == Mode::Apply) {
                let written = settings(&spec)?;
                kept = self.keep_issuer_checks(space.id, (table, &written), stored, &mut spec)?;
            }
            let settings =
                settings(&spec).map_err(|error| name_kept_keys(error, "issuer", &kept))?;
            let crl = crl
                .map(|crl| revocations(crl, &settings.trust))
                .transpose()?;
            let options = access::issuer_options(&self.before, &spec)
                .map_err(|error| name_kept_keys(error, "issuer", &kept))?;
            check_unique(names.insert(name.to_owned()))?;
            let known = known.map(|one| one.id);
            let id = known.map_or_else(new_id, Ok)?;
            let object = ObjectKey::Issuer(space.id, name.into());
            if self.begin_table(object.clone(), Some(id), known.is_some()) {
                let (issuer, catalog) = ((id, name.into()), self.trial.catalog().clone());
                self.edit_access(AccessEdit::set_issuer(
                    space.id, issuer, None, settings, options,
                ))?;
                self.restore_listed_roles(space, &catalog)?;
            }
            if let Some(crl) = crl {
                if self.mode == Mode::Seed {
                    self.begin(Action::Created, object, name, Some(id)).kind = "crl";
                }
                self.revoke(space.id, id, crl)?;
            }
        }
        Ok(())
    }

    /// An issuer passes new roles on to the users that it created, but the table of such a user has the last word. The edits
    /// join the issuer's step, which is one command, so the user never has the issuer's roles. `before` is from before that step.
    fn restore_listed_roles(&mut self, space: Space<'_>, before: &Catalog) -> Result<(), Status> {
        let tables = space.tables.user.iter();
        for table in tables.filter(|table| table.roles.is_some() || table.rules.is_some()) {
            let Some(id) = before.login_named(&space.id, &table.name) else {
                continue;
            };
            let after = self.trial.catalog();
            if let Some((old, new)) = before.identity(&id).zip(after.identity(&id))
                && let Some(user) = after.get(&id)
                && old.settings.roles != after.roles_of(&user.principal(), new)
            {
                let update = IdentityUpdate {
                    id,
                    settings: old.settings.clone(),
                    description: None,
                    passwords: None,
                };
                self.edit_access(AccessEdit::UpdateIdentity {
                    update,
                    expected: None,
                })?;
            }
        }
        Ok(())
    }

    pub(super) fn list_routes(&mut self) -> Result<(), Status> {
        let document = self.document;
        for (_, place, tables) in document.file.spaces() {
            for (index, table) in tables.route.iter().enumerate() {
                self.place = place.child("route", index);
                let key = access::route_key(&table.server_name, &table.listener)?;
                check_unique(self.routes.insert(key))?;
            }
        }
        Ok(())
    }

    pub(super) fn set_routes(&mut self, space: Space<'_>) -> Result<(), Status> {
        for (index, table) in space.tables.route.iter().enumerate() {
            self.place = space.place.child("route", index);
            let key = access::route_key(&table.server_name, &table.listener)?;
            let request = SetRouteRequest {
                allow_anonymous: table.allow_anonymous,
                allow_any_login: table.allow_any_login,
                ..Default::default()
            };
            let route = access::login_route(&self.before, space.id, &request)?;
            let known = self.trial.catalog().route(&key).map(|one| one.space);
            let is_demo = is_demo_route(self.before.catalog(), &key);
            let in_use = known.filter(|_| !is_demo);
            // `node seed` shows where the route leads.
            let id = (self.mode == Mode::Seed).then(|| in_use.unwrap_or(space.id).id());
            let object = ObjectKey::Route(key.clone());
            if self.begin_table(object.clone(), id, known.is_some()) || is_demo {
                if let Some(old) = known.filter(|old| *old != space.id).map(|old| old.id()) {
                    let text = format!(
                        "these connections led to {old}; its users are now refused there unless they log in as {old}/NAME"
                    );
                    self.warn("route", object.name(), &text);
                }
                self.edit_access(AccessEdit::set_route(key, route))?;
            }
        }
        Ok(())
    }

    /// A device with this login name is a conflict, which the trial reports.
    fn user_named(&self, space: SpaceId, name: &str) -> Option<Arc<Resource>> {
        let catalog = self.trial.catalog();
        let named = catalog.get(&catalog.login_named(&space, name)?)?;
        (named.parent == ResourceParent::User(space)).then(|| Arc::clone(named))
    }

    /// Keeps the rules and attributes that logins gave a user, unless its table sets them or their issuer is pruned. Its
    /// connections would otherwise lose their deny rules.
    fn keep_issued(&self, space: Space<'_>, table: &User, user: &mut IdentityUpdate) {
        let catalog = self.trial.catalog();
        let Some(stored) = catalog.identity(&user.id) else {
            return;
        };
        let settings = &mut user.settings;
        for issuer in catalog.issuers(&space.id) {
            if self.prunes(space) && !is_listed(&space.tables.issuer, &issuer.name) {
                continue;
            }
            if issuer.settings.service().is_some() || issuer.options.acl_claim.is_some() {
                let grant = stored.grant();
                if table.rules.is_none() {
                    settings.rules = grant.rules;
                }
                if table.attributes.is_empty() {
                    settings.attributes.extend(grant.attributes);
                }
            }
            for (name, value) in &stored.settings.attributes {
                if issuer.settings.attribute_fields.contains_key(name) {
                    let entry = settings.attributes.entry(Arc::clone(name));
                    entry.or_insert_with(|| Arc::clone(value));
                }
            }
        }
    }

    fn check_user(
        &self,
        space: SpaceId,
        user: &User,
        present: Option<&Resource>,
    ) -> Result<NewUser, Status> {
        let roles = match (&user.roles, &user.rules) {
            (None, None) => vec![UserRole::READ_WRITE.to_owned()],
            (roles, _) => roles.clone().unwrap_or_default(),
        };
        // As text, the API would also refuse a mistyped reference that the user already has as its password.
        let password = user.password.clone().map(|text| match self.mode {
            Mode::Apply => Value::Binary(text.into()),
            Mode::Seed => Value::Text(text),
        });
        let password = password.or_else(|| user.password_hash.clone().map(Value::Hash));
        let stored = present.and_then(|present| self.trial.catalog().identity(&present.id));
        let object = ObjectKey::User(space, user.name.as_str().into());
        let is_disabled = match self.before.managed().deferred.get(&object) {
            Some(Deferral::User { was_disabled, .. }) if self.mode == Mode::Apply => *was_disabled,
            _ => stored.is_some_and(|stored| stored.settings.is_disabled),
        };
        let spec = UserSpec {
            name: user.name.clone(),
            anonymous: user.anonymous,
            description: user.description.clone(),
            rules: rules(user.rules.as_deref().unwrap_or_default())?,
            roles,
            attributes: user.attributes.clone(),
            disabled: user.disabled.unwrap_or(is_disabled),
            passwords: Vec::from_iter(password.map(|value| NewPassword { value: Some(value) })),
            from_last_login: None,
        };
        let checked = NewUser::check(self.before.level(), &spec)?;
        access::check_no_prefix(space, &user.name)?;
        self.document.reader.check(&CreateUserRequest {
            space_id: space.id().to_string(),
            user: Some(spec),
        })?;
        Ok(checked)
    }

    /// Also returns its CRL.
    pub(super) fn read_issuer<'t>(
        &self,
        space: SpaceId,
        table: &'t RequestTable,
    ) -> Result<(SetIssuerRequest, Option<&'t str>), Status> {
        let no_text = || Status::invalid_argument("crl: expected a string with PEM");
        let crl = table
            .get("crl")
            .map(|crl| crl.as_str().ok_or_else(no_text))
            .transpose()?;
        let (mut spec, mut request) = (table.clone(), RequestTable::new());
        spec.remove("crl");
        // An HMAC secret is base64, and a reference to one is written plainly.
        let keys = spec
            .get_mut("jwt")
            .and_then(|jwt| jwt.get_mut("keys")?.as_array_mut());
        for value in keys
            .into_iter()
            .flatten()
            .filter_map(|key| key.get_mut("secret"))
        {
            if let Json::String(text) = value
                && text.starts_with(secret::PREFIX)
            {
                *text = BASE64_STANDARD.encode(text.as_bytes());
            }
        }
        request.extend(spec.remove_entry("name"));
        request.insert("space_id".into(), space.id().as_str().into());
        request.insert("spec".into(), spec.into());
        Ok((self.document.reader.read(&request)?, crl))
    }

    fn revoke(&mut self, space: SpaceId, id: ResourceId, crl: Revocations) -> Result<(), Status> {
        let issuer = self.trial.catalog().issuer(&space, &id);
        let issuer = issuer.filter(|issuer| matches!(issuer.settings.trust, Trust::Ca(_)));
        let issuer = issuer.ok_or_else(|| {
            Status::failed_precondition("crl: the cluster's issuer of this name is not a CA")
        })?;
        let added = access::new_revocations(&self.trial, space, issuer, crl.serials)?;
        self.amend(|step| {
            if !added.is_empty() && step.action != Action::Created {
                step.keys.push("crl".to_owned());
            }
        });
        let (leading, last) = added.split_at(added.len().saturating_sub(access::SERIALS_PER_EDIT));
        let edit = |serials: &[SerialHash], next_update| AccessEdit::Revoke {
            space,
            issuer: id,
            serials: serials.to_vec(),
            next_update,
        };
        for serials in leading.chunks(access::SERIALS_PER_EDIT) {
            self.edit_access(edit(serials, None))?;
        }
        self.edit_access(edit(last, crl.next_update))
    }
}

pub(super) fn is_built_in(space: SpaceId, role: &str) -> bool {
    UserRole::built_in(&space)
        .iter()
        .any(|one| *one.name == *role)
}

/// The cause of an error may be a value that is not in the file.
pub(super) fn name_kept_keys(error: Status, kind: &str, kept: &[String]) -> Status {
    if kept.is_empty() {
        return error;
    }
    let (cause, kept) = (error.message(), kept.join(", "));
    Status::new(
        error.code(),
        format!("{cause}; the {kind} keeps {kept}, which its table omits"),
    )
}

fn revocations(crl: &str, trust: &Trust) -> Result<Revocations, Status> {
    let Trust::Ca(trust) = trust else {
        return Err(Status::invalid_argument(
            "crl: only an issuer with ca has a CRL",
        ));
    };
    Revocations::read(crl.as_bytes(), trust)
        .map_err(|why| Status::invalid_argument(format!("crl: {why}")))
}

fn rules(texts: &[String]) -> Result<Vec<Rule>, Status> {
    let parse = |(index, text): (usize, &String)| {
        parse_rule(text)
            .map_err(|error| Status::invalid_argument(format!("rules[{index}]: {error}")))
    };
    texts.iter().enumerate().map(parse).collect()
}
