//! Watches `apply.file` and the secrets that it references.
//!
//! Every node checks its copy and reports it to the replicated state. Only the leader applies it, unless it is outdated.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs::{self, File},
    io::{self, Read},
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::BoxFuture;
use mainstay_core::state::{
    catalog::{Change, Edit, FileDigests, FileReport},
    replica::{FeatureLevel, Outcome},
};
use mainstay_files::{
    secret::{self, SecretDirectory},
    text,
};
use metrics::{Unit, describe_gauge, gauge};
use ring::{digest, pbkdf2};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{
    document::{self, Document},
    file::SeedFile,
    planner::{self, Mode},
};
use crate::{
    cluster::{control, raft::RaftHandle},
    context::{api_context::ApiContext, audit},
    identity::caller::Subject,
    runtime::tasks::{blocking, sleep_aligned},
    transport::body::MESSAGE_BYTES,
};

const FAILING: &str = "mainstay_apply_failing";
/// Files are used once two reads in a row agree, so that a half-written one prunes nothing.
const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(60);
/// Attempts that are repeated at once and silently while the cluster starts or elects a leader.
const QUICK_RETRIES: u32 = 10;
/// The digests of a copy are in backups, and must not make guessing its passwords cheap.
const DIGEST_ROUNDS: NonZeroU32 = NonZeroU32::new(30_000).expect("it is not zero");

#[derive(Debug)]
pub struct FileWatcher {
    pub context: ApiContext,
    pub control: control::Handle,
    pub raft: RaftHandle,
    pub path: PathBuf,
    /// The warnings that the command line would add.
    pub warnings: fn(&SeedFile) -> Vec<String>,
}

/// One read of the file and its secrets.
#[derive(PartialEq, Eq)]
struct FileContents {
    text: Result<String, String>,
    secrets: Vec<Option<String>>,
}

pub fn describe_metrics() {
    describe_gauge!(
        FAILING,
        Unit::Count,
        "1 while this node cannot read its apply.file or, as the leader, cannot apply it; otherwise 0"
    );
    gauge!(FAILING).set(0);
}

impl FileWatcher {
    /// Runs until it is dropped.
    pub fn run(self) -> BoxFuture<'static, Result<(), Infallible>> {
        Box::pin(self.watch())
    }

    async fn watch(self) -> Result<(), Infallible> {
        let (mut last, mut last_term, mut due) = (None, None, None);
        let (mut failures, mut last_error) = (0, String::new());
        loop {
            sleep_aligned(POLL).await;
            let (path, secrets) = (self.path.clone(), self.context.options().targets.secrets());
            let Ok(contents) = blocking(move || FileContents::read(&path, &secrets)).await else {
                continue;
            };
            let (term, now) = (self.leader_term(), Instant::now());
            if last.as_ref() != Some(&contents) || term != last_term {
                (last, last_term, due, failures) = (Some(contents), term, Some(now), 0);
                continue;
            }
            if !self.control.is_serving() || due.is_none_or(|due| due > now) {
                continue;
            }
            let Err(error) = self.attempt(contents.text, term).await else {
                (due, last_error) = (None, String::new());
                self.set_failing(false);
                continue;
            };
            failures += 1;
            if matches!(error.code(), Code::Unavailable | Code::Aborted)
                && failures <= QUICK_RETRIES
            {
                continue;
            }
            due = Some(Instant::now() + RETRY);
            self.set_failing(true);
            if error.message() != last_error {
                error.message().clone_into(&mut last_error);
                tracing::error!(file = %self.path.display(), error = last_error, "cannot apply the file");
            }
        }
    }

    fn set_failing(&self, is_failing: bool) {
        gauge!(FAILING).set(u8::from(is_failing));
        self.raft.set_apply_failing(is_failing);
    }

    /// `None` unless this node is the leader.
    fn leader_term(&self) -> Option<u64> {
        let view = self.raft.group_view();
        let view = view.borrow();
        view.leads.then_some(view.term)
    }

    async fn attempt(&self, text: Result<String, String>, term: Option<u64>) -> Result<(), Status> {
        let text = text.map_err(Status::failed_precondition)?;
        if text.trim().is_empty() {
            return Ok(());
        }
        let document = Document::load(&self.context, text).await?;
        let cluster = self.context.cluster();
        let state = cluster.read().await?;
        if state.level() < FeatureLevel::RELEASE_0_4 {
            return Err(Status::unavailable(format!(
                "apply.file needs feature level {}: upgrade all nodes, then run `mainstay cluster finalize`",
                FeatureLevel::RELEASE_0_4
            )));
        }
        let (cluster_id, node) = cluster.names();
        let mut report = FileReport {
            node: node.into(),
            digests: digests(&document, cluster_id).await?,
            applies: false,
        };
        if state.file_versions().copy_of(&report.node) != Some(report.digests) {
            self.propose(&report).await?;
        }
        if term.is_none() {
            return Ok(());
        }
        if cluster.newest().file_versions().is_outdated(report.digests) {
            return Err(outdated());
        }
        let plan = planner::plan(&self.context, &document, Mode::Apply).await?;
        report.applies = true;
        self.propose(&report).await?;
        let (mut done, leads) = (Vec::new(), || self.leader_term() == term);
        let result = plan.execute(cluster, &leads, &mut done).await;
        if plan.has_changes() {
            let code = result.as_ref().map_or_else(Status::code, |()| Code::Ok);
            audit::apply(Subject::ApplyFile, &done, "", code);
        }
        result?;
        let file = self.path.display();
        for warning in [plan.warnings, (self.warnings)(&document.file)].concat() {
            tracing::warn!(%file, warning, "the applied file has a warning");
        }
        tracing::info!(%file, changes = done.len(), "applied the file");
        Ok(())
    }

    async fn propose(&self, report: &FileReport) -> Result<(), Status> {
        let change = Change {
            at: self.context.cluster().now(),
            edit: Edit::ReportFile(Box::new(report.clone())),
            operation: None,
        };
        match self.context.cluster().propose(change).await? {
            Outcome::Done(_) | Outcome::Unchanged => Ok(()),
            Outcome::Refused(_) => Err(outdated()),
        }
    }
}

impl FileContents {
    fn read(path: &Path, directory: &SecretDirectory) -> Self {
        let text = read_text(path).map_err(|error| error.to_string());
        let references = text
            .as_deref()
            .unwrap_or_default()
            .split(secret::PREFIX)
            .skip(1);
        let names =
            BTreeSet::from_iter(references.filter_map(|rest| Some(rest.split_once('}')?.0)));
        let secrets = names
            .into_iter()
            .map(|name| directory.read(name).ok())
            .collect();
        Self { text, secrets }
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    if !path.exists() && path.parent().is_some_and(is_empty_volume) {
        return Ok(String::new());
    }
    // Opening a pipe would wait for its writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("expected a regular file"));
    }
    // UTF-16 takes two bytes for each of the limit.
    let (mut bytes, mut file) = (
        Vec::new(),
        File::open(path)?.take(2 * MESSAGE_BYTES as u64 + 4),
    );
    file.read_to_end(&mut bytes)?;
    let text = text::decode(&bytes).map_err(io::Error::other)?;
    if file.limit() == 0 || text.len() > MESSAGE_BYTES {
        return Err(io::Error::other(format!(
            "expected at most {} MiB",
            MESSAGE_BYTES >> 20
        )));
    }
    Ok(document::normalize(&text))
}

/// The chart mounts one until `apply.content` is set. Kubernetes keeps hidden entries in it.
fn is_empty_volume(directory: &Path) -> bool {
    let is_hidden = |entry: fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
    fs::read_dir(directory).is_ok_and(|entries| entries.flatten().all(is_hidden))
}

async fn digests(document: &Document, salt: String) -> Result<FileDigests, Status> {
    let mut hash = digest::Context::new(&digest::SHA256);
    hash.update(document.text.as_bytes());
    let text = hash.clone().finish();
    for password in &document.passwords {
        hash.update(&(password.len() as u64).to_le_bytes());
        hash.update(password.as_bytes());
    }
    let stretch = move |hash: digest::Digest| {
        let (mut out, algorithm) = ([0; 16], pbkdf2::PBKDF2_HMAC_SHA256);
        pbkdf2::derive(
            algorithm,
            DIGEST_ROUNDS,
            salt.as_bytes(),
            hash.as_ref(),
            &mut out,
        );
        out
    };
    let digests = blocking(move || FileDigests {
        text: stretch(text),
        with_passwords: stretch(hash.finish()),
    });
    digests
        .await
        .map_err(|error| Status::internal(error.to_string()))
}

fn outdated() -> Status {
    Status::failed_precondition(
        "this node's copy of the file or of its passwords is older than the one that was applied last; update it, or \
         edit a comment in it to go back to this version",
    )
}
