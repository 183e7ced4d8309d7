//! What all issuers have in common; `ca`, `jwt` and `login_service` handle what they trust. Operations belong to the registry
//! or broker, and name the issuer in their metadata.

use mainstay_core::{
    ids::{LogPosition, SpaceId},
    state::{
        catalog::{
            AccessEdit, Catalog, Edit, Issuer, IssuerOptions, IssuerSettings,
            Operation as StoredOperation, Trust,
        },
        replica::Replica,
    },
};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::{
    mainstay::v1::{
        self as proto, DeleteIssuerRequest, GetIssuerRequest, IssuerSpec, ListIssuersResponse,
        SetIssuerRequest, issuer_spec,
    },
    yandex::cloud::operation::Operation,
};
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange, new_id},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        changed_fields,
        field_mask::Paths,
        repeated_request::{self, Comparison, first_difference, is_superseded},
        to_proto,
    },
    identity::rights::Action,
    mqtt::auth::service::{ServiceSettings, USERNAME_FIELD},
    services::access::{
        ca,
        fields::{self, invalid, within},
        jwt, login_service, lookup, messages, omissions,
    },
};

/// `stored` are the settings that these replace. `is_admin`: an admin of all folders sets them. `policy` returns the
/// addresses that its URL may have, depending on whether it is trusted.
pub(crate) fn issuer_settings(
    space: SpaceId,
    spec: &IssuerSpec,
    stored: Option<&IssuerSettings>,
    is_admin: bool,
    policy: &dyn Fn(bool) -> AddressPolicy,
) -> Result<IssuerSettings, Status> {
    type CheckField = fn(&str) -> Result<(), String>;
    if let Some(Trust::Jwt(stored)) = stored.map(|stored| &stored.trust) {
        jwt::check_references(&stored.keys, is_admin)?;
    }
    let stored_service = stored.and_then(IssuerSettings::service);
    if let Some(stored) = stored_service {
        login_service::check_references(&ServiceSettings::decode(stored), is_admin)?;
    }
    let service = |settings, check_field: CheckField| {
        let field = Some(spec.login_field.as_str()).filter(|field| !field.is_empty());
        let field = field.unwrap_or(USERNAME_FIELD);
        check_field(field).map_err(|problem| invalid("login_field", problem))?;
        check_for_service(spec)?;
        let trust = login_service::trust(settings, field, stored_service, is_admin, policy)?;
        Ok::<_, Status>((Trust::Service(trust), USERNAME_FIELD, check_field))
    };
    let (trust, default_field, check_field): (_, _, CheckField) = match &spec.trust {
        Some(issuer_spec::Trust::Ca(requested)) => {
            let trust = Trust::Ca(ca::trust(requested)?);
            (trust, ca::DEFAULT_LOGIN_FIELD, ca::check_field)
        }
        Some(issuer_spec::Trust::Jwt(requested)) => {
            let stored = stored.and_then(|stored| match &stored.trust {
                Trust::Jwt(jwt) => Some(jwt),
                Trust::Ca(_) | Trust::Service(_) => None,
            });
            let trust = Trust::Jwt(jwt::trust(requested, stored, is_admin, policy)?);
            (trust, jwt::DEFAULT_LOGIN_FIELD, jwt::check_field)
        }
        Some(issuer_spec::Trust::Http(requested)) => service(
            ServiceSettings::Http(Box::new(requested.clone())),
            login_service::check_http_field,
        )?,
        Some(issuer_spec::Trust::Mqtt(requested)) => service(
            ServiceSettings::Mqtt(Box::new(requested.clone())),
            login_service::check_mqtt_field,
        )?,
        None => {
            return Err(invalid(
                "trust",
                "exactly one of ca, jwt, http, mqtt must be set",
            ));
        }
    };
    let login_field = match spec.login_field.as_str() {
        "" => default_field,
        field => field,
    };
    check_field(login_field).map_err(|problem| invalid("login_field", problem))?;
    if spec.devices {
        check_for_devices(space, spec)?;
    }
    let attributes = &spec.attribute_fields;
    Ok(IssuerSettings {
        description: spec.description.as_str().into(),
        trust,
        login_field: login_field.into(),
        attribute_fields: fields::attribute_map("attribute_fields", attributes, check_field)?,
        is_for_devices: spec.devices,
        create_limit: u32::try_from(spec.create_limit)
            .map_err(|error| invalid("create_limit", error))?,
        roles: fields::names(&spec.roles),
    })
}

pub(crate) fn issuer_options(state: &Replica, spec: &IssuerSpec) -> Result<IssuerOptions, Status> {
    let (audience_claim, acl_claim) = match &spec.trust {
        Some(issuer_spec::Trust::Jwt(requested)) => {
            (jwt::audience_claim(requested)?, jwt::acl_claim(requested)?)
        }
        _ => (None, None),
    };
    match &spec.trust {
        Some(issuer_spec::Trust::Http(_)) => lookup::check_release_0_4(state.level(), "http")?,
        Some(issuer_spec::Trust::Mqtt(_)) => lookup::check_release_0_4(state.level(), "mqtt")?,
        _ => {}
    }
    if acl_claim.is_some() {
        lookup::check_release_0_4(state.level(), "jwt.acl_claim")?;
        if spec.devices {
            return Err(invalid(
                "jwt.acl_claim",
                "devices have no rules, only users do",
            ));
        }
    }
    if audience_claim.is_some() {
        lookup::check_release_0_4(state.level(), "jwt.audience_claim")?;
    }
    if matches!(&spec.trust, Some(issuer_spec::Trust::Jwt(jwt)) if jwt::has_reference(jwt)) {
        lookup::check_release_0_4(state.level(), "jwt.keys.secret_reference")?;
    }
    if spec.strict_attributes {
        lookup::check_release_0_4(state.level(), "strict_attributes")?;
    }
    Ok(IssuerOptions {
        has_strict_attributes: spec.strict_attributes,
        audience_claim,
        acl_claim,
    })
}

fn check_for_service(spec: &IssuerSpec) -> Result<(), Status> {
    if spec.devices {
        return Err(invalid(
            "devices",
            "an HTTP or MQTT issuer authenticates only users",
        ));
    }
    if !spec.attribute_fields.is_empty() {
        let problem = "only for certificates and JWTs; an HTTP service sets attributes with client_attrs in its reply";
        return Err(invalid("attribute_fields", problem));
    }
    Ok(())
}

fn check_for_devices(space: SpaceId, spec: &IssuerSpec) -> Result<(), Status> {
    if matches!(space, SpaceId::Broker(_)) {
        return Err(invalid("devices", "a broker has no devices, only users"));
    }
    if !spec.roles.is_empty() {
        return Err(invalid("roles", "devices have no roles, only users do"));
    }
    if !spec.attribute_fields.is_empty() {
        let problem = "devices have no attributes, only users do";
        return Err(invalid("attribute_fields", problem));
    }
    Ok(())
}

pub(super) fn get(
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &GetIssuerRequest,
) -> Result<proto::Issuer, Status> {
    let (id, name) = (&request.space_id, &request.name);
    let (space, _, issuer) = lookup::issuer(caller, state, Action::Read, id, name)?;
    Ok(message(state.catalog(), space, issuer))
}

pub(super) fn list(
    caller: &AuthenticatedRequest,
    state: &Replica,
    space_id: &str,
) -> Result<ListIssuersResponse, Status> {
    let (space, _) = lookup::space(caller, state, Action::Read, space_id)?;
    let catalog = state.catalog();
    let issuers = catalog.issuers(&space);
    let mut issuers: Vec<_> = issuers.map(|one| message(catalog, space, one)).collect();
    issuers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(ListIssuersResponse { issuers })
}

pub(super) async fn set(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &SetIssuerRequest,
) -> Result<Operation, Status> {
    let (id, name) = (request.space_id.as_str(), request.name.as_str());
    caller.set_name(name);
    let settings = |space: SpaceId, spec: &IssuerSpec, stored: Option<&Issuer>| {
        let is_admin = caller.identity.check_admin().is_ok();
        let policy = |is_trusted: bool| context.options().targets.policy(is_trusted);
        let spec = login_service::with_defaults(spec, stored);
        let stored = stored.map(|stored| &stored.settings);
        issuer_settings(space, &spec, stored, is_admin, &policy)
            .map_err(|error| within("spec", &error))
    };
    let options = |state: &Replica, spec: &IssuerSpec| {
        issuer_options(state, spec).map_err(|error| within("spec", &error))
    };
    let compare = |state: &Replica, kept: &StoredOperation| {
        let made: proto::Issuer = repeated_request::response(kept)?;
        let (space, _) = lookup::space(caller, state, Action::Change, id)?;
        let stored = lookup::issuer_named(state, space, name).map(|one| &**one);
        let spec = merged(request, made.spec.clone())?;
        let wanted = settings(space, &spec, stored)?;
        // An operation has no secrets, so they are compared with the stored ones.
        let stored = stored.filter(|_| !is_superseded(state, kept, &kept.description));
        let has_same_trust = stored.is_none_or(|stored| stored.settings.trust == wanted.trust);
        Ok(first_difference([
            ("name", made.name == name),
            (
                "spec",
                has_same_trust && made.spec == Some(spec_message(&wanted, &options(state, &spec)?)),
            ),
        ]))
    };
    let now = context.cluster().now();
    let plan = |state: &Replica| {
        let (space, folder) = lookup::space(caller, state, Action::Change, id)?;
        let stored = lookup::issuer_named(state, space, name).map(|one| &**one);
        let before = stored.map(|stored| spec_message(&stored.settings, &stored.options));
        let spec = merged(request, before.clone())?;
        let (settings, options) = (settings(space, &spec, stored)?, options(state, &spec)?);
        if let Some(stored) = stored {
            let rules = state.catalog().roles(&space).flat_map(|role| &role.rules);
            let attributes = (
                &stored.settings.attribute_fields,
                &settings.attribute_fields,
            );
            omissions::check_attributes("spec.attribute_fields", attributes, rules)?;
        }
        let mut fields = changed_fields::between(
            &before.unwrap_or_default(),
            &spec_message(&settings, &options),
        );
        // These messages have no secrets.
        if stored.is_some_and(|stored| stored.settings.trust != settings.trust) {
            fields.push("trust".to_owned());
        }
        caller.set_fields(&fields);
        let issuer = match stored {
            Some(stored) => replaced(stored, settings, options),
            None => Issuer {
                id: new_id()?,
                name: name.into(),
                created_at: now,
                version: LogPosition::default(),
                revision: 0,
                settings,
                fetched_keys: Vec::new(),
                crl_next_update: None,
                options,
            },
        };
        let response = to_proto::any(&message(state.catalog(), space, &issuer));
        let edit = AccessEdit::set_issuer(
            space,
            (issuer.id, issuer.name),
            stored.map(|stored| stored.version),
            issuer.settings,
            issuer.options,
        );
        let change = PlannedChange {
            edit: Edit::Access(Box::new(edit)),
            part: name.to_owned(),
            response,
        };
        Ok((space.id(), folder, change))
    };
    context
        .write_at(caller, Some(id), Some(now), compare, plan)
        .await
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &DeleteIssuerRequest,
) -> Result<Operation, Status> {
    let (id, name) = (request.space_id.as_str(), request.name.as_str());
    let compare =
        |_: &Replica, kept: &StoredOperation| Ok(Comparison::of("name", part_of(kept) == name));
    let plan = |state: &Replica| {
        let (space, folder, issuer) = lookup::issuer(caller, state, Action::Change, id, name)?;
        let edit = AccessEdit::DeleteIssuer {
            space,
            id: issuer.id,
        };
        let change = PlannedChange {
            edit: Edit::Access(Box::new(edit)),
            part: name.to_owned(),
            response: to_proto::empty(),
        };
        Ok((space.id(), folder, change))
    };
    context.write(caller, Some(id), compare, plan).await
}

/// The complete settings after the request. `stored` has masks in place of secrets, which [`issuer_settings`] restores only
/// for the same server.
fn merged(request: &SetIssuerRequest, stored: Option<IssuerSpec>) -> Result<IssuerSpec, Status> {
    use issuer_spec::Trust::{Ca, Http, Jwt, Mqtt};
    let spec = request.spec.clone().unwrap_or_default();
    let mut before = stored.unwrap_or_else(|| spec.clone());
    let paths = Paths::of(request.update_mask.as_ref(), &spec, &before)?;
    // Some settings belong to others, and are reset when those change.
    let after = paths.merge(&spec, &before)?.trust;
    let http = |trust| ServiceSettings::Http(Box::new(trust));
    let mqtt = |trust| ServiceSettings::Mqtt(Box::new(trust));
    before.trust = match (before.trust.take(), after) {
        (Some(Jwt(mut old)), Some(Jwt(new))) => {
            old.jwks_restricted &= old.jwks_url == new.jwks_url;
            Some(Jwt(old))
        }
        (Some(Http(old)), Some(Http(new))) => Some(login_service::for_server(http(old), http(new))),
        (Some(Mqtt(old)), Some(Mqtt(new))) => Some(login_service::for_server(mqtt(old), mqtt(new))),
        (Some(Ca(old)), Some(Ca(_))) => Some(Ca(old)),
        (old, _) => {
            before.login_field.clear();
            before.attribute_fields.clear();
            old
        }
    };
    paths.merge(&spec, &before)
}

/// As apply will store it, for the response.
fn replaced(stored: &Issuer, settings: IssuerSettings, options: IssuerOptions) -> Issuer {
    let url = |settings: &IssuerSettings| settings.jwks().map(|jwks| jwks.url.clone());
    let mut issuer = Issuer {
        settings,
        options,
        ..stored.clone()
    };
    if url(&issuer.settings) != url(&stored.settings) {
        issuer.fetched_keys.clear();
    }
    issuer
}

fn message(catalog: &Catalog, space: SpaceId, issuer: &Issuer) -> proto::Issuer {
    let revoked = catalog.revoked(&space, &issuer.id);
    let revoked = revoked.map_or(0, |serials| serials.len());
    let key_ids = issuer.fetched_keys.iter().map(|key| key.id.to_string());
    proto::Issuer {
        id: issuer.id.to_string(),
        space_id: space.id().to_string(),
        created_at: Some(to_proto::time(issuer.created_at)),
        name: issuer.name.to_string(),
        spec: Some(spec_message(&issuer.settings, &issuer.options)),
        created_identities: catalog.created_by(&issuer.id).into(),
        revoked_certificates: i64::try_from(revoked).unwrap_or(i64::MAX),
        crl_next_update: issuer.crl_next_update.map(to_proto::time),
        jwks_key_ids: key_ids.collect(),
        warnings: match &issuer.settings.trust {
            Trust::Ca(trust) => ca::warnings(catalog, space, trust),
            Trust::Jwt(_) | Trust::Service(_) => Vec::new(),
        },
    }
}

fn spec_message(settings: &IssuerSettings, options: &IssuerOptions) -> IssuerSpec {
    IssuerSpec {
        description: settings.description.to_string(),
        trust: Some(match &settings.trust {
            Trust::Ca(trust) => issuer_spec::Trust::Ca(ca::message(trust)),
            Trust::Jwt(trust) => issuer_spec::Trust::Jwt(jwt::message(trust, options)),
            Trust::Service(trust) => login_service::message(trust),
        }),
        login_field: settings.login_field.to_string(),
        attribute_fields: to_proto::labels(&settings.attribute_fields),
        devices: settings.is_for_devices,
        create_limit: settings.create_limit.into(),
        roles: messages::names(&settings.roles),
        strict_attributes: options.has_strict_attributes,
    }
}
