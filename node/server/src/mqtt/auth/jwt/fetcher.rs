//! Keeps the keys from JWKS URLs in the catalog up to date.
//!
//! Every node fetches on its own schedule and proposes only keys that differ. A failure never removes a key.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::{
        catalog::{AccessEdit, Change, Edit, Issuer, JwksSource, JwtKey},
        replica::Command,
    },
};
use mainstay_outbound::AddressPolicy;
use mainstay_targets::{Download, secrets::redact_url};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{
    keys, metrics,
    schedule::{Schedule, Trigger},
};
use crate::{
    cluster::control,
    runtime::tasks::{Kind, Tasks, clock, sleep_aligned},
};

/// The interval of the check for issuers that are new, changed or due.
const TICK: Duration = Duration::from_secs(1);
/// Scheduled fetches wait while this many fetches run, so that a start with many issuers opens few sockets.
const CONCURRENT_FETCHES: usize = 16;
/// For the whole request.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A key with its certificate chain has about 4 KiB.
const RESPONSE_BYTES: usize = 256 * 1024;

pub(super) struct KeyFetcher {
    tasks: Tasks,
    control: control::Handle,
    policy: Box<dyn Fn(bool) -> AddressPolicy + Send + Sync>,
    schedules: Mutex<BTreeMap<ResourceId, Schedule>>,
}

impl KeyFetcher {
    pub(super) fn spawn(
        tasks: &Tasks,
        control: control::Handle,
        policy: Box<dyn Fn(bool) -> AddressPolicy + Send + Sync>,
    ) -> Arc<Self> {
        let fetcher = Arc::new(Self {
            tasks: tasks.clone(),
            control,
            policy,
            schedules: Mutex::default(),
        });
        tasks.spawn(Kind::Watch, Arc::clone(&fetcher).run());
        fetcher
    }

    /// Fetches if the schedule allows it, and returns the keys that `known` does not have yet.
    pub(super) async fn new_keys(
        self: &Arc<Self>,
        space: SpaceId,
        known: &Issuer,
        wait: Duration,
    ) -> Vec<JwtKey> {
        let current = || {
            let issuer = self.issuer(space, known.id);
            issuer.filter(|issuer| issuer.settings.jwks() == known.settings.jwks())
        };
        let added = || {
            let mut keys = current().map_or_else(Vec::new, |issuer| issuer.fetched_keys.clone());
            keys.retain(|key| !known.fetched_keys.contains(key));
            keys
        };
        let fetch = async {
            // A running fetch may have started before the key was published, so another one may follow it.
            let running = self.schedules().get(&known.id).and_then(Schedule::running);
            if let Some(running) = running {
                running.cancelled().await;
            }
            if added().is_empty()
                && let Some(issuer) = current()
                && let Some(done) = self.start(space, &issuer, Trigger::Login)
            {
                done.cancelled().await;
            }
        };
        // After the timeout, the fetch continues for the next login.
        let _timed_out = timeout(wait, fetch).await;
        added()
    }

    async fn run(self: Arc<Self>) -> Result<(), Infallible> {
        loop {
            sleep_aligned(TICK).await;
            // While the log is replayed, the catalog may have URLs that are no longer in use.
            if self.control.is_serving() {
                self.start_due();
            }
        }
    }

    fn start_due(self: &Arc<Self>) {
        let state = self.control.state();
        let issuers = state.catalog().all_issuers();
        let issuers: BTreeMap<_, _> = issuers
            .filter(|(_, issuer)| issuer.settings.jwks().is_some())
            .map(|(space, issuer)| (issuer.id, (space, issuer)))
            .collect();
        let mut schedules = self.schedules();
        schedules.retain(|id, _| issuers.contains_key(id));
        let running = schedules.values().filter_map(Schedule::running).count();
        drop(schedules);
        let mut free = CONCURRENT_FETCHES.saturating_sub(running);
        for (space, issuer) in issuers.into_values() {
            if free > 0 && self.start(space, issuer, Trigger::Timer).is_some() {
                free -= 1;
            }
        }
    }

    /// Returns a token that is cancelled when the fetch has ended. A login also gets that of a running fetch.
    fn start(
        self: &Arc<Self>,
        space: SpaceId,
        issuer: &Arc<Issuer>,
        trigger: Trigger,
    ) -> Option<CancellationToken> {
        let mut schedules = self.schedules();
        let schedule = schedules.entry(issuer.id).or_default();
        if let Some(running) = schedule.running() {
            return (trigger == Trigger::Login).then_some(running);
        }
        let done = schedule.start(issuer.version, trigger, clock::now())?;
        drop(schedules);
        let (fetcher, issuer, guard) = (
            Arc::clone(self),
            Arc::clone(issuer),
            done.clone().drop_guard(),
        );
        self.tasks.spawn(Kind::Watch, async move {
            fetcher.refresh(space, &issuer).await;
            drop(guard);
            Ok::<(), Infallible>(())
        });
        Some(done)
    }

    async fn refresh(&self, space: SpaceId, issuer: &Issuer) {
        let Some(source) = issuer.settings.jwks() else {
            return;
        };
        let result = async {
            let keys = self.fetch(source).await?;
            self.store(space, issuer, source, keys).await
        };
        let result = result.await;
        metrics::fetched(&result);
        if let Err(error) = result {
            let (space, url) = (space.id(), redact_url(&source.url));
            tracing::warn!(%space, issuer = %issuer.name, url, error, "cannot fetch the JWK set; the stored keys remain valid");
        } else if let Some(schedule) = self.schedules().get_mut(&issuer.id) {
            schedule.succeeded(clock::now());
        }
    }

    async fn fetch(&self, source: &JwksSource) -> Result<Vec<JwtKey>, String> {
        let download = Download::new(&source.url, &source.ca, (self.policy)(source.is_trusted));
        let download = download.map_err(|invalid| invalid.to_string())?;
        let Ok(body) = timeout(FETCH_TIMEOUT, download.get(RESPONSE_BYTES)).await else {
            let seconds = FETCH_TIMEOUT.as_secs();
            return Err(format!("no complete response within {seconds} s"));
        };
        keys::fetched_keys(&body?).map_err(|invalid| invalid.to_string())
    }

    /// `issuer` is from before the fetch. If its keys are unchanged, what another node has stored since may be newer.
    async fn store(
        &self,
        space: SpaceId,
        issuer: &Issuer,
        source: &JwksSource,
        keys: Vec<JwtKey>,
    ) -> Result<(), String> {
        let (space_id, count) = (space.id(), keys.len());
        if keys.is_empty() {
            tracing::warn!(space = %space_id, issuer = %issuer.name, "the JWK set has no supported public key for signatures");
        }
        let stored = self.issuer(space, issuer.id);
        if keys == issuer.fetched_keys || stored.is_none_or(|stored| stored.fetched_keys == keys) {
            return Ok(());
        }
        let edit = AccessEdit::SetFetchedKeys {
            space,
            issuer: issuer.id,
            url: Arc::clone(&source.url),
            keys,
        };
        let change = Command::Change(Box::new(Change {
            at: clock::wall_millis(),
            edit: Edit::Access(Box::new(edit)),
            operation: None,
        }));
        // Apply refuses it only if the issuer was changed or deleted meanwhile.
        let proposed = self.control.propose(change).await;
        proposed.map_err(|unavailable| unavailable.to_string())?;
        tracing::info!(space = %space_id, issuer = %issuer.name, keys = count, "the JWK set has changed");
        Ok(())
    }

    fn issuer(&self, space: SpaceId, id: ResourceId) -> Option<Arc<Issuer>> {
        self.control.state().catalog().issuer(&space, &id).cloned()
    }

    fn schedules(&self) -> MutexGuard<'_, BTreeMap<ResourceId, Schedule>> {
        self.schedules
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for KeyFetcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFetcher").finish_non_exhaustive()
    }
}
