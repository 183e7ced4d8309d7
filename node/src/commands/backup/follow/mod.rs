//! `mainstay backup follow`: copies the cluster's log into an archive, takes bases, and tells the cluster how far it is.
//!
//! It keeps no local state. This task reads the log; segments, bases and maintenance each have a thread, since the store blocks.

mod chain;
mod open_segment;
mod uploads;

use std::{
    collections::VecDeque,
    error::Error as _,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::LocalBoxFuture;
use mainstay_client::{api::ApiClient, size};
use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::{
    ConfirmFollowerRequest, FollowBackupRequest, FollowBackupResponse,
};
use mainstay_server::runtime::{causes::WithCauses, tasks::clock};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};
use tonic::{Code, Status, Streaming};

use self::{
    chain::{Chain, StoredBase},
    open_segment::OpenSegment,
    uploads::Uploads,
};
use super::{
    Archive, Error, StateStream,
    archive::{History, Mark, announce_rollback, is_rolled_back},
    progress::{self, RepeatedWarning},
};

/// A node sends two marks a second, and gives up after three seconds without a quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// A node may have to collect the state of its data groups first.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
const BASE_RETRY_PAUSE: Duration = Duration::from_secs(10);
const MAX_BASE_RETRY_PAUSE: Duration = Duration::from_secs(160);
const CONFIRM_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3600);
/// Between two checks whether the cluster still has data groups.
const DATA_GROUPS_INTERVAL: Duration = Duration::from_secs(60);
/// For the last segments, after a signal. Kubernetes waits 30 s by default.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(crate) struct FollowOptions {
    pub keep: Option<Duration>,
    pub interval: Duration,
}

/// Opens a new connection, which may reach another node. It reads the token again.
pub(crate) type Connect<'a> = &'a dyn Fn() -> LocalBoxFuture<'a, Result<ApiClient, String>>;

/// Why the follower has to reconnect.
enum Interruption {
    Temporary(String),
    /// Ends a follower that has never worked, so that a wrong setting shows at once.
    Refused(String),
}

impl From<Status> for Interruption {
    fn from(status: Status) -> Self {
        let text = status.source().map_or_else(
            || status.message().to_owned(),
            |cause| WithCauses(cause).to_string(),
        );
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => Self::Refused(text),
            Code::Unimplemented => {
                Self::Temporary("the node runs a release before 0.6.0".to_owned())
            }
            _ => Self::Temporary(text),
        }
    }
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        let text = WithCauses(&error).to_string();
        match error {
            Error::File { source, .. }
                if matches!(
                    source.kind(),
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                Self::Refused(text)
            }
            _ => Self::Temporary(text),
        }
    }
}

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// If the archive or the token is unusable from the start, or the last segments cannot be stored.
pub(crate) async fn follow(
    archive: Archive,
    options: FollowOptions,
    connect: Connect<'_>,
) -> Result<(), Error> {
    let failed = |error: io::Error| Error::Archive(format!("cannot start: {error}"));
    archive.histories()?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let archive = Arc::new(archive);
    let mut follower = Follower {
        uploads: Uploads::start(Arc::clone(&archive)).map_err(failed)?,
        archive,
        options,
        chain: Chain::new(&History::default()),
        open: None,
        follows_base: false,
        highest_index: 0,
        base: None,
        maintenance: None,
        due: Due::now(),
        has_worked: false,
        has_data_groups: false,
        warning: RepeatedWarning::default(),
    };
    tokio::select! {
        error = Box::pin(follower.run(connect)) => return Err(error),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    follower.cut();
    let (uploads, deadline) = (follower.uploads.finish(), Instant::now() + EXIT_TIMEOUT);
    let has_base = || follower.chain.state().base.is_some();
    let awaits_base = || {
        !has_base()
            && follower
                .base
                .as_ref()
                .is_some_and(|base| !base.is_finished())
    };
    while !uploads.is_finished() || awaits_base() {
        if Instant::now() > deadline {
            return Err(Error::Archive(
                "the last uploads did not finish; the next start repeats them".to_owned(),
            ));
        }
        sleep(Duration::from_millis(20)).await;
    }
    match has_base() || follower.chain.history == History::default() {
        true => Ok(()),
        false => Err(Error::Archive(
            "no base was stored, so the latest times cannot be restored".to_owned(),
        )),
    }
}

/// When each duty may run next.
struct Due {
    base: Instant,
    /// After the next base that fails.
    base_pause: Duration,
    confirmation: Instant,
    maintenance: Instant,
}

impl Due {
    fn now() -> Self {
        let now = Instant::now();
        Self {
            base: now,
            base_pause: BASE_RETRY_PAUSE,
            confirmation: now,
            maintenance: now,
        }
    }
}

struct Follower {
    archive: Arc<Archive>,
    options: FollowOptions,
    uploads: Uploads,
    chain: Arc<Chain>,
    /// `None` while the log cannot be continued.
    open: Option<OpenSegment>,
    /// The next stream continues a base that was just begun.
    follows_base: bool,
    /// The highest index that is known of this history. The cluster's falls below it only by a rollback.
    highest_index: u64,
    base: Option<JoinHandle<Result<(), Error>>>,
    maintenance: Option<JoinHandle<()>>,
    due: Due,
    has_worked: bool,
    has_data_groups: bool,
    warning: RepeatedWarning,
}

impl Follower {
    async fn run(&mut self, connect: Connect<'_>) -> Error {
        loop {
            let result = match connect().await {
                Ok(client) => Box::pin(self.follow(&client)).await,
                Err(problem) => Err(Interruption::Temporary(problem)),
            };
            // The cluster may be gone for good.
            self.cut();
            match result {
                Ok(()) => {}
                Err(Interruption::Refused(problem)) if !self.has_worked => {
                    return Error::Archive(problem);
                }
                Err(Interruption::Refused(problem) | Interruption::Temporary(problem)) => {
                    self.warning
                        .warn(format!("the backup is interrupted: {problem}; retrying"));
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }

    /// Returns when the stream has to be opened again.
    async fn follow(&mut self, client: &ApiClient) -> Result<(), Interruption> {
        self.uploads.wait_for_space().await;
        let follows_base = std::mem::take(&mut self.follows_base);
        let mut overlap = self
            .open
            .as_ref()
            .map(|open| open.overlap().clone())
            .unwrap_or_default();
        // Without an entry to compare, a rollback since the last connection would go unnoticed.
        let is_comparable = follows_base || overlap.iter().any(|entry| !entry.is_empty());
        let request = self.open.as_ref().map(|open| FollowBackupRequest {
            cluster_id: self.chain.history.cluster_id.clone(),
            after_index: open.last_index().saturating_sub(overlap.len() as u64),
        });
        let mut responses = within(
            RESPONSE_TIMEOUT,
            client.follow_backup(request.unwrap_or_default()),
        )
        .await?;
        let first = next(&mut responses).await?;
        let history = History::parse(&first.cluster_id);
        let history =
            history.ok_or_else(|| Status::unavailable("the node is not part of a cluster yet"))?;
        if history.cluster_id != self.chain.history.cluster_id {
            return self.resume(history).await;
        }
        if first.has_data_groups {
            return self.take_only_bases(client).await;
        }
        self.has_data_groups = false;
        if self.open.is_none() || !is_comparable {
            return self.begin_chain(client).await;
        }
        // A later base can be ahead of the marks that are on their way.
        let highest_index = self.highest_index;
        loop {
            let mut response = match next(&mut responses).await {
                Ok(response) if response.has_data_groups => return Ok(()),
                Ok(response) => response,
                Err(status) if status.code() == Code::OutOfRange => {
                    progress::warn(format_args!(
                        "the backup may have a gap, and needs a new base: {}",
                        status.message()
                    ));
                    self.end_chain();
                    return Ok(());
                }
                Err(status) => return Err(status.into()),
            };
            let repeated = overlap.len().min(response.entries.len());
            let is_same = response
                .entries
                .drain(..repeated)
                .eq(overlap.drain(..repeated));
            if !is_same || response.mark.is_some_and(|mark| mark.index < highest_index) {
                return self.begin_history().await;
            }
            if !overlap.is_empty() {
                continue;
            }
            response.first_index += repeated as u64;
            let level = response.feature_level;
            if let Some(mark) = self.append(response)? {
                self.run_duties(client, Some((mark, level))).await?;
            }
            self.uploads.wait_for_space().await;
        }
    }

    /// Returns the response's mark.
    fn append(&mut self, response: FollowBackupResponse) -> Result<Option<Mark>, Status> {
        let open = self
            .open
            .as_mut()
            .filter(|open| response.first_index == open.last_index() + 1);
        let open =
            open.ok_or_else(|| Status::internal("the node sent log entries out of order"))?;
        open.add_entries(response.entries);
        self.highest_index = self.highest_index.max(open.last_index());
        let mark = response.mark.map(|mark| Mark {
            index: mark.index,
            before: WallTime(mark.before),
            after: WallTime(mark.after),
        });
        self.uploads
            .push(mark.and_then(|mark| open.add_mark(mark)), &self.chain);
        if open.is_due(self.options.interval) {
            self.cut();
        }
        Ok(mark)
    }

    fn cut(&mut self) {
        self.uploads
            .push(self.open.as_mut().and_then(OpenSegment::cut), &self.chain);
    }

    fn end_chain(&mut self) {
        self.cut();
        if self.open.take().is_some() {
            self.chain = Chain::new(&self.chain.history);
        }
    }

    /// Continues behind the last object of a cluster.
    async fn resume(&mut self, earliest: History) -> Result<(), Interruption> {
        let archive = Arc::clone(&self.archive);
        let resumed = spawn_blocking(move || Chain::resume(&archive, earliest)).await;
        let resumed = match resumed.map_err(|error| Interruption::Temporary(error.to_string()))? {
            Err(Error::Archive(problem)) => return Err(Interruption::Refused(problem)),
            resumed => resumed?,
        };
        progress::say(format_args!(
            "following cluster {} into {}",
            resumed.chain.history, self.archive
        ));
        self.cut();
        (self.chain, self.open, self.highest_index) =
            (resumed.chain, resumed.open, resumed.highest_index);
        self.due = Due::now();
        Ok(())
    }

    /// The entries after a rollback must never be applied to what was stored before it.
    async fn begin_history(&mut self) -> Result<(), Interruption> {
        self.resume(announce_rollback(&self.chain.history)).await
    }

    /// Reads the log behind a new base while that is still being uploaded, before it can be compacted.
    async fn begin_chain(&mut self, client: &ApiClient) -> Result<(), Interruption> {
        self.end_chain();
        self.finish_base().await?;
        sleep(self.due.base.saturating_duration_since(Instant::now())).await;
        self.chain = Chain::new(&self.chain.history);
        if let Some(mark) = self.begin_base(client).await? {
            let history = self.chain.history.to_string();
            self.open = Some(OpenSegment::after(
                history,
                mark.index,
                Some(mark),
                VecDeque::new(),
            ));
            self.follows_base = true;
        }
        Ok(())
    }

    async fn take_only_bases(&mut self, client: &ApiClient) -> Result<(), Interruption> {
        self.end_chain();
        if !std::mem::replace(&mut self.has_data_groups, true) {
            progress::say(
                "the cluster has data groups, so only a base is taken every hour: a restore covers everything, but can be up to an hour old",
            );
        }
        let end = Instant::now() + DATA_GROUPS_INTERVAL;
        while Instant::now() < end {
            self.run_duties(client, None).await?;
            sleep(RECONNECT_PAUSE).await;
        }
        Ok(())
    }

    /// Returns the base's mark, if the log can continue it.
    async fn begin_base(&mut self, client: &ApiClient) -> Result<Option<Mark>, Interruption> {
        let parts = async {
            let parts = Box::pin(client.backup()).await;
            parts.map_err(|error| {
                Status::new(
                    error.code().unwrap_or(Code::Unknown),
                    WithCauses(&error).to_string(),
                )
            })
        };
        self.due.base = Instant::now() + BASE_RETRY_PAUSE;
        let mut parts = StateStream {
            parts: within(DESCRIPTION_TIMEOUT, parts).await?,
            from: "the node".to_owned(),
        };
        let found = parts.describe().await?;
        if found.cluster_id != self.chain.history.cluster_id || !found.warnings.is_empty() {
            return Err(Interruption::Temporary(
                "the node sent an incomplete base, or that of another cluster".to_owned(),
            ));
        }
        if is_rolled_back(&found, self.highest_index) {
            self.begin_history().await?;
            return Err(Interruption::Temporary(
                "the cluster was rolled back".to_owned(),
            ));
        }
        self.highest_index = self.highest_index.max(found.index);
        let mark = Mark {
            index: found.index,
            before: WallTime(found.made_at),
            after: WallTime(found.read_at),
        };
        let mark = found.is_replayable.then_some(mark);
        let (archive, chain, runtime) = (
            Arc::clone(&self.archive),
            Arc::clone(&self.chain),
            Handle::current(),
        );
        self.base = Some(spawn_blocking(move || {
            let log_bytes = chain.state().log_bytes;
            let ((_, object), _) =
                runtime.block_on(archive.store_base(&chain.history, &found, parts))?;
            let made_at = WallTime(found.made_at);
            let mut state = chain.state();
            state.log_bytes -= log_bytes;
            state.base = Some(StoredBase {
                index: found.index,
                made_at,
                stored_at: clock::wall(),
                bytes: object.bytes,
                feature_level: found.feature_level,
                is_replayable: found.is_replayable,
                is_checked: true,
            });
            progress::say(format_args!(
                "stored a base as of {}: {}",
                made_at.rfc3339(),
                size::text(object.bytes as f64)
            ));
            Ok(())
        }));
        Ok(mark)
    }

    async fn finish_base(&mut self) -> Result<(), Interruption> {
        let Some(base) = self.base.take() else {
            return Ok(());
        };
        let stored = base
            .await
            .map_err(|error| Interruption::Temporary(error.to_string()));
        if let Err(error) = stored.and_then(|stored| Ok(stored?)) {
            // Each attempt makes a node write its whole state.
            self.due.base = Instant::now() + self.due.base_pause;
            self.due.base_pause = (2 * self.due.base_pause).min(MAX_BASE_RETRY_PAUSE);
            return Err(error);
        }
        self.due = Due {
            base: self.due.base,
            ..Due::now()
        };
        Ok(())
    }

    /// `latest` is the last mark with the cluster's feature level, or `None` while the cluster has data groups.
    async fn run_duties(
        &mut self,
        client: &ApiClient,
        latest: Option<(Mark, u32)>,
    ) -> Result<(), Interruption> {
        if self.base.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish_base().await?;
        }
        let now = Instant::now();
        if self.base.is_none() && now >= self.due.base && self.chain.state().needs_base(latest) {
            self.begin_base(client).await?;
        }
        if now >= self.due.maintenance
            && self
                .maintenance
                .as_ref()
                .is_none_or(JoinHandle::is_finished)
        {
            self.due.maintenance = now + MAINTENANCE_INTERVAL;
            let (archive, chain, keep) = (
                Arc::clone(&self.archive),
                Arc::clone(&self.chain),
                self.options.keep,
            );
            self.maintenance = Some(spawn_blocking(move || {
                if let Err(error) = chain
                    .check(&archive)
                    .and_then(|()| chain.prune(&archive, keep))
                {
                    progress::warn(format_args!("{}; retrying in an hour", WithCauses(&error)));
                }
            }));
        }
        let Some(until) = self.chain.state().restorable_until() else {
            return Ok(());
        };
        self.has_worked = true;
        self.warning.resolve("the backup continues");
        // The cluster takes a time in the future for the present, so repeating one would hide a failure.
        if now >= self.due.confirmation && self.chain.state().confirmed != Some(until) {
            // An old time, as after a restart, is confirmed again as soon as there may be a newer one.
            let is_behind = latest.is_some() && clock::wall().since(until) > 2 * CONFIRM_INTERVAL;
            self.due.confirmation = now
                + if is_behind {
                    BASE_RETRY_PAUSE
                } else {
                    CONFIRM_INTERVAL
                };
            tokio::spawn(confirm(client.clone(), Arc::clone(&self.chain), until));
        }
        Ok(())
    }
}

async fn confirm(client: ApiClient, chain: Arc<Chain>, until: WallTime) {
    let restorable_until = Some(prost_types::Timestamp {
        seconds: until.0.div_euclid(1_000_000_000),
        nanos: until.0.rem_euclid(1_000_000_000) as i32,
    });
    let request = ConfirmFollowerRequest {
        restorable_until,
        cluster_id: chain.history.cluster_id.clone(),
    };
    let call = client.query::<()>("mainstay.v1.BackupService", "ConfirmFollower", &request);
    match Box::pin(call).await {
        Ok(()) => chain.state().confirmed = Some(until),
        Err(error) => progress::warn(format_args!(
            "the cluster has not recorded the progress of the backup: {error}"
        )),
    }
}

async fn next(
    responses: &mut Streaming<FollowBackupResponse>,
) -> Result<FollowBackupResponse, Status> {
    let response = within(RESPONSE_TIMEOUT, responses.message()).await?;
    response.ok_or_else(|| Status::unavailable("the node ended the stream"))
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timed_out = |_| {
        Status::unavailable(format!(
            "the node did not respond within {} s",
            limit.as_secs()
        ))
    };
    timeout(limit, call).await.map_err(timed_out)?
}
