//! The passwords of a user in a request, and the stored ones that they become.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use mainstay_core::{state::catalog::Password, time::WallTime};
use mainstay_files::{
    password_hash::PasswordHash,
    secret::{self, Lookalike},
};
use mainstay_proto::mainstay::v1::{NewPassword, UserPassword, new_password::Value};
use tonic::Status;

use crate::{
    context::{api_context::new_id, repeated_request::Comparison},
    identity::passwords::{Hasher, check_existing_password},
    services::access::fields::invalid,
};

/// Validated, and without duplicates.
#[derive(Debug, Default)]
pub(super) struct NewPasswords(Vec<Secret>);

#[derive(PartialEq, Eq)]
enum Secret {
    Plain(Bytes),
    Hash(Arc<str>),
}

impl NewPasswords {
    pub(super) fn check(requested: &[NewPassword]) -> Result<Self, Status> {
        let mut secrets = Vec::new();
        for (at, password) in requested.iter().enumerate() {
            let secret = Secret::check(password)
                .map_err(|problem| invalid(format_args!("passwords[{at}]"), problem))?;
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
        Ok(Self(secrets))
    }

    /// One that is among `present` stays as it is stored, so that its connections stay open.
    pub(super) async fn hash(
        &self,
        hasher: &Hasher,
        present: &[Password],
        now: WallTime,
    ) -> Result<Vec<Password>, Status> {
        let mut passwords: Vec<Password> = Vec::new();
        for secret in &self.0 {
            let phc = match secret {
                Secret::Hash(phc) => Arc::clone(phc),
                Secret::Plain(plain) => match hasher.find(plain, present).await? {
                    Some(phc) => phc,
                    None => hasher.hash(plain).await?,
                },
            };
            if passwords.iter().any(|one| one.phc == phc) {
                continue;
            }
            passwords.push(match present.iter().find(|one| one.phc == phc) {
                Some(stored) => stored.clone(),
                None => Password {
                    id: new_id()?,
                    phc,
                    created_at: now,
                },
            });
        }
        Ok(passwords)
    }

    /// Whether these and the `kept` IDs are the passwords that an earlier operation `made`. Removed ones cannot be compared.
    pub(super) fn compare(
        &self,
        kept: &[String],
        made: &[UserPassword],
        present: &[Password],
    ) -> Comparison<'_> {
        let is_made = |id: &str| made.iter().any(|one| one.id == id);
        if made.len() > self.0.len() + kept.len() || !kept.iter().all(|id| is_made(id)) {
            return Comparison::Differs("passwords");
        }
        let stored = present.iter().filter(|one| is_made(one.id.as_str()));
        let stored: Vec<Password> = stored.cloned().collect();
        if stored.len() < made.len() {
            return Comparison::Same;
        }
        let mut plain = Vec::new();
        for secret in &self.0 {
            match secret {
                Secret::Plain(bytes) => plain.push(&bytes[..]),
                Secret::Hash(phc) if stored.iter().any(|one| one.phc == *phc) => {}
                Secret::Hash(_) => return Comparison::Differs("passwords"),
            }
        }
        Comparison::ByPassword(plain, stored)
    }
}

impl Secret {
    fn check(requested: &NewPassword) -> Result<Self, String> {
        let plain = match &requested.value {
            Some(Value::Text(text)) if is_meant_as_reference(text) => {
                let problem = "expected the password itself; only a file of `mainstay apply` can reference a secret, as ${secret.NAME}";
                return Err(problem.to_owned());
            }
            Some(Value::Text(text)) => Bytes::from(text.clone()),
            Some(Value::Binary(bytes)) => bytes.clone(),
            Some(Value::Hash(hash)) => {
                PasswordHash::parse(hash).map_err(|error| error.to_string())?;
                return Ok(Self::Hash(hash.as_str().into()));
            }
            None => return Err("expected one of text, binary, hash".to_owned()),
        };
        check_existing_password(&plain)?;
        Ok(Self::Plain(plain))
    }
}

fn is_meant_as_reference(text: &str) -> bool {
    text.starts_with(secret::PREFIX)
        || text.starts_with("${secret") && secret::lookalike(text) == Some(Lookalike::Certain)
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}
