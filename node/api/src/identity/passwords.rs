//! New passwords: their rule, hashing with a bound, and whether an imported password is there already.

use std::{sync::Arc, thread, time::Duration};

use mainstay_core::state::catalog::Password;
use mainstay_files::password_hash::{self, PasswordHash};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::mqtt::auth;

/// Characters of a password at least, as the service says.
const LENGTH: usize = 14;
/// Classes of characters that it has at least.
const CLASSES: usize = 3;
/// How long a password waits until it is hashed. A hash takes about 10 ms.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

/// A password that breaks the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a password must have at least {LENGTH} characters from at least three classes (lower case, upper case, digits, \
     special); this one has {length} characters of {classes}"
)]
pub(crate) struct WeakPassword {
    /// Its length in characters.
    pub length: usize,
    /// How many of the four classes it has.
    pub classes: usize,
}

/// Whether a new password keeps the rule.
///
/// # Errors
/// Says what it has; never the password.
pub(crate) fn check_password(password: &str) -> Result<(), WeakPassword> {
    let has = |class: fn(&char) -> bool| usize::from(password.chars().any(|c| class(&c)));
    let classes = has(|c| c.is_lowercase())
        + has(|c| c.is_uppercase())
        + has(char::is_ascii_digit)
        + has(|c| !c.is_alphanumeric());
    let length = password.chars().count();
    if length < LENGTH || classes < CLASSES {
        return Err(WeakPassword { length, classes });
    }
    Ok(())
}

/// Checks a password that clients may already have, so that its strength cannot be a condition.
pub(crate) fn check_existing_password(password: &[u8]) -> Result<(), String> {
    use password_hash::Error::{Malformed, Unsupported};
    // The most that a CONNECT packet holds.
    let max = usize::from(u16::MAX);
    if password.is_empty() || password.len() > max {
        let found = password.len();
        return Err(format!("expected 1 to {max} bytes, found {found}"));
    }
    match str::from_utf8(password).map(PasswordHash::parse) {
        Err(_) | Ok(Err(Unsupported | Malformed(_))) => Ok(()),
        Ok(_) => Err(
            "this is a password hash, and stored as a password it would let anyone with the hash log in; \
             import hashes as those of users, for example with `mainstay import mosquitto`"
                .to_owned(),
        ),
    }
}

/// Hashes new passwords, as many at once as there are cores; a clone shares the bound.
#[derive(Clone, Debug)]
pub(crate) struct Hasher {
    permits: Arc<Semaphore>,
    cores: usize,
}

impl Default for Hasher {
    fn default() -> Self {
        Self::new()
    }
}

impl Hasher {
    pub(crate) fn new() -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self {
            permits: Arc::new(Semaphore::new(cores)),
            cores,
        }
    }

    pub(crate) fn concurrency(&self) -> usize {
        self.cores
    }

    /// The PHC string of a password.
    pub(crate) async fn hash(&self, password: &[u8]) -> Result<Arc<str>, Status> {
        let password = password.to_owned();
        let hashed = self.run(move || auth::hash_password(&password)).await?;
        match hashed {
            Ok(phc) => Ok(phc.into()),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    /// The hash of the password, if it is one of these.
    pub(crate) async fn find(
        &self,
        password: &[u8],
        kept: &[Password],
    ) -> Result<Option<Arc<str>>, Status> {
        if kept.is_empty() {
            return Ok(None);
        }
        let password = password.to_owned();
        let hashes: Vec<Arc<str>> = kept.iter().map(|kept| Arc::clone(&kept.phc)).collect();
        self.run(move || {
            let mut hashes = hashes.into_iter();
            hashes.find(|phc| auth::verify_password(phc, &password))
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.permits).acquire_owned();
        let Ok(Ok(permit)) = tokio::time::timeout(HASH_TIMEOUT, permit).await else {
            return Err(Status::unavailable(
                "too many passwords are waiting to be hashed; try again",
            ));
        };
        let done = tokio::task::spawn_blocking(move || {
            // Held by the work, since a caller that goes away does not end it.
            let _permit = permit;
            work()
        });
        done.await
            .map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fourteen_characters_of_three_classes() {
        for good in [
            "abcdefghijkL1x",
            "abcdefghijk-1x",
            "ABCDEFGHIJK-1X",
            "äbcdefghijkL1x",
        ] {
            assert_eq!(check_password(good), Ok(()), "{good}");
        }
        let weak = |text| check_password(text).unwrap_err();
        assert_eq!(weak("abcdefghijL1x").length, 13);
        assert_eq!(weak("abcdefghijkLMN").classes, 2);
        assert_eq!(weak("").classes, 0);
    }

    #[tokio::test]
    async fn a_hash_is_found_again() {
        let hasher = Hasher::new();
        let phc = hasher.hash(b"Secret-12345678").await.unwrap();
        let id = crate::runtime::random::resource_id().unwrap();
        let kept = [Password::new(id, &phc)];
        let found = hasher.find(b"Secret-12345678", &kept).await;
        assert_eq!(found.unwrap(), Some(phc));
        assert_eq!(hasher.find(b"Secret-12345679", &kept).await.unwrap(), None);
    }
}
