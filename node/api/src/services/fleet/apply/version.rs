//! Identifies a version of the watched file, and applies it so that any leader can finish it.

use std::{
    collections::{BTreeSet, HashMap},
    num::NonZeroU32,
    time::Duration,
};

use mainstay_core::{
    ids::LogPosition,
    state::{
        catalog::{Change, Edit, FileDigests, FileReport},
        config_file::{Digest, FileCommand, FileCopy, Start, VersionState},
        replica::{Command, FeatureLevel, Outcome, Replica},
    },
};
use mainstay_proto::mainstay::v1::{AppliedChange, applied_change::Action};
use ring::{digest, pbkdf2};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{document::Document, lock::FileLock, plan::Plan};
use crate::{
    cluster_state::ClusterState,
    context::{api_context::ApiContext, managed},
    runtime::tasks::blocking,
};

/// The digests of a copy are in backups, and must not make guessing its passwords cheap.
const DIGEST_ROUNDS: NonZeroU32 = NonZeroU32::new(30_000).expect("it is not zero");
/// Keeps an entry near 64 KiB.
const OBJECTS_PER_COMMAND: usize = 500;
/// How long a call waits for the leader to finish a version, and how often it looks.
const LEADER_WAIT: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(100));

pub(super) const OUTDATED: &str = "this node's copy of the file or of its passwords is older than the one that was applied last; \
    update it, or edit a comment in it to go back to this version";
pub(super) const HELD: &str = "the cluster was restored from a backup, and applies no file until its text changes; to apply this \
    one, check it with `mainstay apply FILE --dry-run`, and confirm it with `mainstay apply FILE`";

/// Makes digests, and remembers those of the last file: a file may have thousands of secrets.
#[derive(Default)]
pub(super) struct Digester(HashMap<Vec<u8>, Digest>);

impl Digester {
    pub(super) async fn text(context: &ApiContext, text: &str) -> Result<Digest, Status> {
        let hash = digest::digest(&digest::SHA256, text.as_bytes());
        let digests = Self::default().stretch(context, vec![hash]).await?;
        Ok(digests[0])
    }

    /// Also returns the digests that identify the copy below feature level 9.
    pub(super) async fn copy(
        &mut self,
        context: &ApiContext,
        document: &Document,
    ) -> Result<(FileCopy, FileDigests), Status> {
        let mut all = digest::Context::new(&digest::SHA256);
        all.update(document.text.as_bytes());
        let mut hashes = vec![all.clone().finish()];
        for (name, value) in &document.passwords {
            all.update(&(value.len() as u64).to_le_bytes());
            all.update(value.as_bytes());
            hashes.push(digest::digest(
                &digest::SHA256,
                format!("{name}={value}").as_bytes(),
            ));
        }
        hashes.push(all.finish());
        let digests = self.stretch(context, hashes).await?;
        let (text, with_passwords) = (digests[0], digests[digests.len() - 1]);
        let names = document
            .passwords
            .iter()
            .map(|(name, _)| name.as_str().into());
        let secrets = names.zip(digests[1..].iter().copied()).collect();
        Ok((
            FileCopy { text, secrets },
            FileDigests {
                text,
                with_passwords,
            },
        ))
    }

    async fn stretch(
        &mut self,
        context: &ApiContext,
        hashes: Vec<digest::Digest>,
    ) -> Result<Vec<Digest>, Status> {
        let (salt, earlier) = (context.cluster().names().0, std::mem::take(&mut self.0));
        let stretched = blocking(move || {
            let mut known = HashMap::new();
            let digests = Vec::from_iter(hashes.iter().map(|hash| {
                *known
                    .entry(hash.as_ref().to_vec())
                    .or_insert_with_key(|hash| {
                        earlier.get(hash).copied().unwrap_or_else(|| {
                            let (mut out, algorithm) = ([0; 16], pbkdf2::PBKDF2_HMAC_SHA256);
                            pbkdf2::derive(
                                algorithm,
                                DIGEST_ROUNDS,
                                salt.as_bytes(),
                                hash,
                                &mut out,
                            );
                            out
                        })
                    })
            }));
            (known, digests)
        });
        let (known, digests) = stretched
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        self.0 = known;
        Ok(digests)
    }
}

/// The copy, if a node watches the same text and that is not outdated. Applying it by hand then applies the watched file.
pub(super) async fn as_watched(
    context: &ApiContext,
    document: &Document,
) -> Result<Option<FileCopy>, Status> {
    let state = context.cluster().newest();
    if !state.watched_file().is_watched() {
        return Ok(None);
    }
    let text = Digester::text(context, &document.text).await?;
    let mut copies = state
        .watched_file()
        .nodes()
        .filter_map(|(_, file)| file.copy.as_ref());
    if !copies.any(|copy| copy.text == text) {
        return Ok(None);
    }
    let (copy, _) = Digester::default().copy(context, document).await?;
    Ok((state.version_state(&copy) != VersionState::Outdated).then_some(copy))
}

/// Fails with the reason, unless this document is the applied version of the watched file.
pub(super) async fn check_applied(context: &ApiContext, document: &Document) -> Result<(), Status> {
    let state = context.cluster().read().await?;
    let (copy, digests) = Digester::default().copy(context, document).await?;
    if document.text.trim().is_empty()
        || state.version_state(&copy) == VersionState::Applied
        || state.file_versions().applied() == Some(digests)
    {
        return Ok(());
    }
    let nodes = state.watched_file().nodes();
    let same = Vec::from_iter(nodes.filter(|(_, file)| file.text == Some(copy.text)));
    let error = same.iter().find_map(|(_, file)| file.error.as_deref());
    let reason = match error {
        Some(error) => error,
        None if same.is_empty() => "no node has this text in its apply.file",
        None => "the leader does not have it yet, or has not finished it",
    };
    Err(Status::failed_precondition(format!(
        "the watched file is not applied: {reason}"
    )))
}

pub(super) async fn apply(
    cluster: &dyn ClusterState,
    plan: &mut Plan,
    (copy, start): (FileCopy, Start),
    may_continue: &(dyn Fn() -> bool + Sync),
    done: &mut Vec<AppliedChange>,
) -> Result<(), Status> {
    let version = propose(cluster, FileCommand::Begin(copy, start)).await?;
    for command in manage(plan, &*cluster.read().await?, version) {
        propose(cluster, command).await?;
    }
    plan.execute(cluster, Some(version), may_continue, done)
        .await?;
    propose(cluster, FileCommand::Finish { version }).await?;
    Ok(())
}

/// Applies the watched text for an operator. Without the lock, the leader takes over a version that stays unfinished for a
/// second, and so may make the rest of the changes. Returns whether it did.
pub(super) async fn confirm(
    cluster: &dyn ClusterState,
    (plan, lock): (&mut Plan, FileLock),
    copy: FileCopy,
    done: &mut Vec<AppliedChange>,
) -> Result<bool, Status> {
    let conflict = match apply(
        cluster,
        plan,
        (copy.clone(), Start::Confirmed),
        &|| true,
        done,
    )
    .await
    {
        Err(status) if status.code() == Code::Aborted => status,
        result => return result.map(|()| false),
    };
    drop(lock);
    let finished = timeout(LEADER_WAIT.0, async {
        while cluster.newest().version_state(&copy) == VersionState::Due {
            sleep(LEADER_WAIT.1).await;
        }
        cluster.newest().version_state(&copy) == VersionState::Applied
    });
    finished
        .await
        .ok()
        .filter(|is_applied| *is_applied)
        .ok_or(conflict)
}

/// Ends the hold of a cluster that was restored at feature level 8, if a node watches the text that an operator has applied.
pub(super) async fn confirm_below_level_9(
    context: &ApiContext,
    document: &Document,
) -> Result<(), Status> {
    let (cluster, state) = (context.cluster(), context.cluster().newest());
    if state.level() >= FeatureLevel::RELEASE_0_5 || !state.file_versions().is_restored() {
        return Ok(());
    }
    let (_, digests) = Digester::default().copy(context, document).await?;
    let has_text = |node: &str| {
        state
            .file_versions()
            .copy_of(node)
            .is_some_and(|copy| copy.text == digests.text)
    };
    let node = state
        .nodes()
        .map(|node| node.name.to_string())
        .find(|node| has_text(node));
    match node {
        Some(node) => report_below_level_9(cluster, &node, digests, true).await,
        None => Ok(()),
    }
}

pub(super) async fn report_below_level_9(
    cluster: &dyn ClusterState,
    node: &str,
    digests: FileDigests,
    applies: bool,
) -> Result<(), Status> {
    let node = node.into();
    let change = Change {
        at: cluster.now(),
        edit: Edit::ReportFile(Box::new(FileReport {
            node,
            digests,
            applies,
        })),
        operation: None,
    };
    match cluster.propose(change).await? {
        Outcome::Done(_) | Outcome::Unchanged => Ok(()),
        Outcome::Refused(_) => Err(Status::aborted(OUTDATED)),
    }
}

pub(super) async fn propose(
    cluster: &dyn ClusterState,
    command: FileCommand,
) -> Result<LogPosition, Status> {
    match cluster
        .propose_command(Command::File(Box::new(command)))
        .await?
    {
        Outcome::Done(position) => Ok(position),
        _ => Err(Status::aborted(
            "another version of the watched file has begun",
        )),
    }
}

/// The commands that record what the plan lists. Warns of objects that leave the file and stay.
fn manage(plan: &mut Plan, state: &Replica, version: LogPosition) -> Vec<FileCommand> {
    let known = &state.managed().listed;
    let listed = plan
        .tables()
        .filter(|step| known.get(&step.object) != Some(&step.omitted));
    let listed = Vec::from_iter(listed.map(|step| (step.object.clone(), step.omitted)));
    let objects = BTreeSet::from_iter(plan.tables().map(|step| &step.object));
    let unlisted = Vec::from_iter(
        known
            .keys()
            .filter(|object| !objects.contains(object))
            .cloned(),
    );

    let result = &plan.result;
    let pruned = plan
        .steps
        .iter()
        .filter(|step| step.action == Action::Deleted);
    let pruned = BTreeSet::from_iter(pruned.map(|step| &step.object));
    let staying = unlisted.iter().filter(|object| {
        !pruned.contains(object)
            && !result.managed().deferred.contains_key(*object)
            && result.object_values(object).is_some()
    });
    plan.warnings.extend(staying.map(|object| {
        let name = managed::name(result.catalog(), object);
        format!(
            "{name}: it is no longer in the file, and stays in effect until it is deleted by hand"
        )
    }));

    let command = |listed: &[_], unlisted: &[_]| FileCommand::Manage {
        version,
        listed: listed.to_vec(),
        unlisted: unlisted.to_vec(),
        pruned: plan.pruned.clone(),
    };
    let additions = listed
        .chunks(OBJECTS_PER_COMMAND)
        .map(|some| command(some, &[]));
    let removals = unlisted
        .chunks(OBJECTS_PER_COMMAND)
        .map(|some| command(&[], some));
    let mut commands = Vec::from_iter(additions.chain(removals));
    if commands.is_empty() {
        commands.push(command(&[], &[]));
    }
    commands
}

/// What [`Replica::version_state`] says, also below feature level 9 and for a version that was applied there.
pub(super) fn state_of(
    state: &Replica,
    node: &str,
    copy: &FileCopy,
    digests: FileDigests,
) -> (VersionState, Start) {
    let earlier = state.file_versions();
    let (reported, is_applied) = (earlier.copy_of(node), earlier.applied() == Some(digests));
    let is_outdated = reported == Some(digests) && earlier.is_outdated(digests);
    let is_current_level = state.level() >= FeatureLevel::RELEASE_0_5;
    let found = match is_current_level {
        _ if is_outdated => VersionState::Outdated,
        true => state.version_state(copy),
        false if is_applied => VersionState::Applied,
        false if earlier.is_restored() && reported.is_none_or(|first| first.text == copy.text) => {
            VersionState::Held
        }
        false => VersionState::Due,
    };
    (
        found,
        if is_applied {
            Start::Inherited
        } else {
            Start::Due
        },
    )
}
