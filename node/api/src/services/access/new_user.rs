//! Validates a whole user, as a creation, an import or a seed file describes it.

use std::sync::Arc;

use mainstay_core::{
    state::{
        catalog::{IdentitySettings, IdentityUpdate, Resource},
        replica::FeatureLevel,
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::UserSpec;
use tonic::Status;

use crate::{
    context::api_context::new_id,
    identity::passwords::Hasher,
    services::access::{
        fields::{self, invalid},
        passwords::NewPasswords,
    },
};

pub(super) const ANONYMOUS_PASSWORD: &str =
    "the anonymous user cannot have a password; it is for clients that send no credentials";

#[derive(Debug)]
pub(crate) struct NewUser {
    pub settings: IdentitySettings,
    pub(super) description: Arc<str>,
    pub(super) passwords: NewPasswords,
}

impl NewUser {
    pub(crate) fn check(level: FeatureLevel, spec: &UserSpec) -> Result<Self, Status> {
        match (spec.anonymous, spec.name.is_empty()) {
            (true, false) => return Err(invalid("name", "the anonymous user has no name")),
            (false, true) => return Err(invalid("name", "required, unless anonymous is true")),
            (true, true) if !spec.passwords.is_empty() => {
                return Err(invalid("passwords", ANONYMOUS_PASSWORD));
            }
            (true, true) => {}
            (false, false) => {
                fields::check_login_name(&spec.name)?;
            }
        }
        Ok(Self {
            settings: IdentitySettings {
                login: spec.name.as_str().into(),
                is_disabled: spec.disabled,
                rules: fields::rules(level, &spec.rules)?,
                roles: fields::names(&spec.roles),
                attributes: fields::attributes(&spec.attributes)?,
            },
            description: spec.description.as_str().into(),
            passwords: NewPasswords::check(&spec.passwords)?,
        })
    }

    /// Hashes its passwords. `present` is the user that it replaces.
    pub(crate) async fn into_update(
        self,
        hasher: &Hasher,
        present: Option<&Resource>,
        now: WallTime,
    ) -> Result<IdentityUpdate, Status> {
        let stored = present.map_or(&[][..], |user| &user.passwords[..]);
        let passwords = self.passwords.hash(hasher, stored, now).await?;
        Ok(IdentityUpdate {
            id: present.map_or_else(new_id, |user| Ok(user.id))?,
            settings: self.settings,
            description: Some(self.description),
            passwords: Some(passwords),
        })
    }
}
