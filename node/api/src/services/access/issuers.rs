//! What CAs and JWT signers have in common; `ca` and `jwt` handle what they trust. Operations belong to the registry or
//! broker, and name the issuer in their metadata.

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
        repeated_request::{self, Comparison, first_difference, is_superseded},
        to_proto,
    },
    identity::rights::Action,
    services::access::{
        ca,
        fields::{self, invalid, within},
        jwt, lookup, messages,
    },
};

/// `stored` are the settings that these replace. `is_admin`: an admin of all folders sets them. `policy` returns the
/// addresses that a JWKS URL may have, depending on whether it is trusted.
pub fn issuer_settings(
    space: SpaceId,
    spec: &IssuerSpec,
    stored: Option<&IssuerSettings>,
    is_admin: bool,
    policy: &dyn Fn(bool) -> AddressPolicy,
) -> Result<IssuerSettings, Status> {
    type CheckField = fn(&str) -> Result<(), String>;
    let (trust, default_field, check_field): (_, _, CheckField) = match &spec.trust {
        Some(issuer_spec::Trust::Ca(requested)) => {
            let trust = Trust::Ca(ca::trust(requested)?);
            (trust, ca::DEFAULT_LOGIN_FIELD, ca::check_field)
        }
        Some(issuer_spec::Trust::Jwt(requested)) => {
            let stored = stored.and_then(|stored| match &stored.trust {
                Trust::Jwt(jwt) => Some(jwt),
                Trust::Ca(_) => None,
            });
            let trust = Trust::Jwt(jwt::trust(requested, stored, is_admin, policy)?);
            (trust, jwt::DEFAULT_LOGIN_FIELD, jwt::check_field)
        }
        None => return Err(invalid("trust", "exactly one of ca, jwt must be set")),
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

pub fn issuer_options(state: &Replica, spec: &IssuerSpec) -> Result<IssuerOptions, Status> {
    let audience_claim = match &spec.trust {
        Some(issuer_spec::Trust::Jwt(requested)) => jwt::audience_claim(requested)?,
        _ => None,
    };
    if audience_claim.is_some() {
        lookup::check_release_0_4(state.level(), "jwt.audience_claim")?;
    }
    if spec.strict_attributes {
        lookup::check_release_0_4(state.level(), "strict_attributes")?;
    }
    Ok(IssuerOptions {
        has_strict_attributes: spec.strict_attributes,
        audience_claim,
    })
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
    let no_spec = IssuerSpec::default();
    let spec = request.spec.as_ref().unwrap_or(&no_spec);
    let settings = |space: SpaceId, stored: Option<&Issuer>| {
        let is_admin = caller.identity.check_admin().is_ok();
        let policy = |is_trusted: bool| context.options().targets.policy(is_trusted);
        let stored = stored.map(|stored| &stored.settings);
        issuer_settings(space, spec, stored, is_admin, &policy)
            .map_err(|error| within("spec", &error))
    };
    let options =
        |state: &Replica| issuer_options(state, spec).map_err(|error| within("spec", &error));
    let compare = |state: &Replica, kept: &StoredOperation| {
        let made: proto::Issuer = repeated_request::response(kept)?;
        let (space, _) = lookup::space(caller, state, Action::Change, id)?;
        let stored = lookup::issuer_named(state, space, name).map(|one| &**one);
        let wanted = settings(space, stored)?;
        // An operation has no secrets, so they are compared with the stored ones.
        let stored = stored.filter(|_| !is_superseded(state, kept, &kept.description));
        let has_same_trust = stored.is_none_or(|stored| stored.settings.trust == wanted.trust);
        Ok(first_difference([
            ("name", made.name == name),
            (
                "spec",
                has_same_trust && made.spec == Some(spec_message(&wanted, &options(state)?)),
            ),
        ]))
    };
    let now = context.cluster().now();
    let plan = |state: &Replica| {
        let (space, folder) = lookup::space(caller, state, Action::Change, id)?;
        let stored = lookup::issuer_named(state, space, name).map(|one| &**one);
        let (settings, options) = (settings(space, stored)?, options(state)?);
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
            Trust::Jwt(_) => Vec::new(),
        },
    }
}

fn spec_message(settings: &IssuerSettings, options: &IssuerOptions) -> IssuerSpec {
    IssuerSpec {
        description: settings.description.to_string(),
        trust: Some(match &settings.trust {
            Trust::Ca(trust) => issuer_spec::Trust::Ca(ca::message(trust)),
            Trust::Jwt(trust) => {
                issuer_spec::Trust::Jwt(jwt::message(trust, options.audience_claim.as_deref()))
            }
        }),
        login_field: settings.login_field.to_string(),
        attribute_fields: to_proto::labels(&settings.attribute_fields),
        devices: settings.is_for_devices,
        create_limit: settings.create_limit.into(),
        roles: messages::names(&settings.roles),
        strict_attributes: options.has_strict_attributes,
    }
}
