//! Rereads the secret files of one integration's target.
//!
//! It compares contents, so it sees a file that was rewritten, renamed, or replaced through a link as Kubernetes does.

use std::time::Duration;

use mainstay_core::state::integrations::{EncodedTarget, Integration};
use mainstay_files::secret::SecretDirectory;
use mainstay_proto::mainstay::v1::Target;
use mainstay_targets::secrets;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use crate::runtime::tasks::blocking;

const READ_PAUSE: Duration = Duration::from_secs(2);

/// A target with the values of its secrets, or why one cannot be read.
pub(super) type ResolvedTarget = Result<Target, String>;

pub(super) struct SecretWatch {
    stored: EncodedTarget,
    target: Target,
    directory: SecretDirectory,
    current: Option<ResolvedTarget>,
    reading: Option<JoinHandle<ResolvedTarget>>,
    next_read: Instant,
}

impl SecretWatch {
    /// `None` if the target has no reference.
    pub(super) fn new(integration: &Integration, directory: &SecretDirectory) -> Option<Self> {
        let stored = &integration.settings.target;
        secrets::has_references(stored).then(|| Self {
            stored: stored.clone(),
            target: mainstay_targets::decode(integration),
            directory: directory.clone(),
            current: None,
            reading: None,
            next_read: Instant::now(),
        })
    }

    pub(super) fn is_for(&self, integration: &Integration) -> bool {
        self.stored == integration.settings.target
    }

    /// `None` before the first read.
    pub(super) fn current(&self) -> Option<&ResolvedTarget> {
        self.current.as_ref()
    }

    /// Reads until the result differs from [`Self::current`], and returns the previous one. Cancel-safe.
    pub(super) async fn changed(&mut self) -> Option<ResolvedTarget> {
        loop {
            sleep_until(self.next_read).await;
            let reading = self
                .reading
                .get_or_insert_with(|| read(self.target.clone(), self.directory.clone()));
            let resolved = reading.await.unwrap_or_else(|error| Err(error.to_string()));
            (self.reading, self.next_read) = (None, Instant::now() + READ_PAUSE);
            if self.current.as_ref() != Some(&resolved) {
                return self.current.replace(resolved);
            }
        }
    }
}

/// The target as its files are now.
pub(super) async fn resolve(
    integration: &Integration,
    directory: &SecretDirectory,
) -> ResolvedTarget {
    let target = mainstay_targets::decode(integration);
    if !secrets::has_references(&integration.settings.target) {
        return Ok(target);
    }
    let read = read(target, directory.clone()).await;
    read.unwrap_or_else(|error| Err(error.to_string()))
}

fn read(target: Target, directory: SecretDirectory) -> JoinHandle<ResolvedTarget> {
    blocking(move || secrets::resolve(&target, &directory).map_err(|error| error.to_string()))
}
