//! Refuses or warns of a new secret that resembles a variable. A secret that its object already has always passes.

use mainstay_core::state::{
    catalog::{AccessEdit, Edit, JwtKeyKind, Trust},
    integrations::{IntegrationEdit, IntegrationSettings},
    replica::Replica,
};
use mainstay_files::secret::{self, Lookalike};
use mainstay_proto::mainstay::v1::Target;
use mainstay_targets::secrets;
use prost::Message;
use tonic::Status;

use crate::mqtt::auth::service::ServiceSettings;

/// The path of each field, and its secret.
type Secrets = Vec<(String, String)>;

/// Returns the warnings for the secrets that an edit of an integration, stream connection or issuer brings.
pub(crate) fn check(state: &Replica, edit: &Edit) -> Result<Vec<String>, Status> {
    let (new, stored) = match edit {
        Edit::Integration(edit) => of_integration(state, edit),
        Edit::Access(edit) => of_issuer(state, edit),
        _ => None,
    }
    .unwrap_or_default();
    let mut warnings = Vec::new();
    for (field, text) in new.iter().filter(|secret| !stored.contains(secret)) {
        warnings.extend(check_secret(field, text)?);
    }
    warnings.dedup();
    Ok(warnings)
}

/// Returns a warning. Neither that nor the error quotes the secret.
pub(crate) fn check_secret(field: &str, text: &str) -> Result<Option<String>, Status> {
    match secret::lookalike(text) {
        Some(Lookalike::Certain) => Err(Status::invalid_argument(format!(
            "{field}: it looks like a variable, and none is expanded; expected ${{secret.NAME}} as the whole value of a field \
             that takes a reference. If this is the secret itself, put it in a file of secrets.directory"
        ))),
        Some(Lookalike::Possible) => Ok(Some(format!(
            "{field} looks like a variable, but is used as it is written; only ${{secret.NAME}} is expanded"
        ))),
        None => Ok(None),
    }
}

/// The new secrets, and the stored ones.
fn of_integration(state: &Replica, edit: &IntegrationEdit) -> Option<(Secrets, Secrets)> {
    let all = state.integrations();
    let (prefix, new, stored) = match edit {
        IntegrationEdit::Create { id, settings, .. }
        | IntegrationEdit::Update { id, settings, .. } => (
            "target.",
            settings,
            all.get(id).map(|stored| &stored.settings),
        ),
        IntegrationEdit::SetConnection(new) => {
            let stored = all.connection(&new.folder, &new.database);
            ("", &new.settings, stored.map(|stored| &stored.settings))
        }
        _ => return None,
    };
    let secrets = |settings: &IntegrationSettings| {
        let target = Target::decode(settings.target.0.clone()).unwrap_or_default();
        let literals = secrets::literals(&target).into_iter();
        Secrets::from_iter(literals.map(|(field, text)| (format!("{prefix}{field}"), text)))
    };
    Some((secrets(new), stored.map(secrets).unwrap_or_default()))
}

/// The new secrets, and the stored ones.
fn of_issuer(state: &Replica, edit: &AccessEdit) -> Option<(Secrets, Secrets)> {
    let (AccessEdit::SetIssuer {
        space,
        id,
        settings,
        ..
    }
    | AccessEdit::SetIssuerWithOptions {
        space,
        id,
        settings,
        ..
    }) = edit
    else {
        return None;
    };
    let stored = state.catalog().issuer(space, id);
    let stored = stored.map(|stored| of_trust(&stored.settings.trust));
    Some((of_trust(&settings.trust), stored.unwrap_or_default()))
}

fn of_trust(trust: &Trust) -> Secrets {
    match trust {
        Trust::Ca(_) => Vec::new(),
        Trust::Jwt(jwt) => {
            let keys = jwt.keys.iter().filter(|key| key.kind == JwtKeyKind::Hmac);
            let texts = keys.filter_map(|key| str::from_utf8(&key.material).ok());
            texts
                .map(|text| ("jwt.keys.secret".to_owned(), text.to_owned()))
                .collect()
        }
        Trust::Service(service) => {
            let literals =
                secrets::literals(&ServiceSettings::decode(service).target()).into_iter();
            literals
                .map(|(field, text)| (field.replacen("webhook.", "http.", 1), text))
                .collect()
        }
    }
}
