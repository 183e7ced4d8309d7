//! `mainstay cluster recover`: makes a new cluster of what one node has of a cluster that lost its majority for good.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_server::{
    cluster::{
        raft::{
            FormerMember, NodeFile, Presence, Recovery, RecoveryError, Survivor, ask_former_members,
        },
        transport::{Channels, Endpoint, Identity, SharedClusterId},
    },
    config::Config,
    runtime::{kubernetes, rfc3339, tasks::clock},
};
use tokio::runtime;

use super::{
    Error,
    folder::{self, Owner},
};
use crate::commands::serve::{self, DataLock};

/// What was made of a node's data.
#[derive(Debug)]
pub(crate) struct RecoveredNode {
    /// The ID of the new cluster.
    pub cluster_id: String,
    /// The folder of the former data, and how much of the disk it takes.
    pub former: PathBuf,
    pub former_bytes: u64,
}

/// Reads the data of a node that does not run, and makes a new cluster of it if `decide` says so.
///
/// # Errors
/// If the node runs, its data cannot be read or replaced, or `decide` fails. Unless data was being replaced, it is as before then.
pub(crate) fn recover<E: From<Error>>(
    data: &Path,
    runtime: &runtime::Handle,
    decide: impl FnOnce(&Survivor) -> Result<bool, E>,
) -> Result<Option<RecoveredNode>, E> {
    let _lock = lock(data)?;
    let owner = Owner::of(&NodeFile::path_in(data))?;
    // The lock may be new.
    owner.take_all_in(data)?;
    let (mut contents, tasks) = folder::contents(data, runtime)?;
    let read = Survivor::read(data, contents.anew()).map_err(explain);
    // Root may have made files that the node has to use. It starts with them also if this ends while `decide` waits for an answer.
    let read = read.and_then(|survivor| owner.take_all_in(data).map(|()| survivor));
    let recovery = read.map_err(E::from).and_then(|survivor| {
        if !decide(&survivor)? {
            return Ok(None);
        }
        let time = rfc3339::text(clock::wall().0);
        let digits: String = time.chars().filter(char::is_ascii_digit).take(14).collect();
        let recovery = survivor.replace(&digits, &mut contents);
        Ok(Some(recovery.map_err(Error::from)?))
    });
    drop(contents);
    let tidied = folder::remove_contents(data, &tasks, runtime);
    let tidied = tidied.and_then(|()| owner.take_all_in(data));
    match recovery? {
        None => tidied.map(|()| None).map_err(E::from),
        Some(recovery) => {
            tidied?;
            Ok(Some(finish(&recovery)?))
        }
    }
}

/// Ends a recovery that was interrupted while it replaced the data; nothing if there was none.
///
/// # Errors
/// If the node runs, or the folder cannot be changed.
pub(crate) fn resume_recovery(data: &Path) -> Result<Option<RecoveredNode>, Error> {
    if !Recovery::is_unfinished(data) {
        return Ok(None);
    }
    let _lock = lock_folder(data)?;
    let Some(recovery) = Recovery::resume(data)? else {
        return Ok(None);
    };
    folder::remove_left_contents(data)?;
    Owner::of(&NodeFile::path_in(&recovery.former))?.take_all_in(data)?;
    finish(&recovery).map(Some)
}

/// Asks the other members whether they run, by the certificates of a configuration: those that this node knew, and its seeds, since
/// all others may have moved or been replaced meanwhile.
///
/// # Errors
/// If the certificates cannot be used, or a member runs.
pub(crate) async fn ask_others(
    survivor: &Survivor,
    config: &Config,
) -> Result<Vec<FormerMember>, Error> {
    if survivor.is_majority {
        let node = survivor.name.clone();
        return Err(Error::Majority { node });
    }
    if config.cluster.is_none() && survivor.others.is_empty() {
        return Ok(Vec::new());
    }
    let cluster = config.cluster.as_ref().ok_or(Error::NoCertificates)?;
    let identity = Identity {
        ca_file: cluster.ca_file.clone(),
        certificate_file: cluster.certificate_file.clone(),
        key_file: cluster.key_file.clone(),
        domain: config.kubernetes.domain.clone(),
    };
    let credentials = identity.load(&survivor.name)?;
    let runtime = runtime::Handle::current();
    let channels = Channels::new(credentials, SharedClusterId::default(), runtime)?;
    let mut nodes = survivor.others.clone();
    let seeds = cluster.seeds.iter().map(|seed| Endpoint {
        name: seed.name.clone(),
        address: seed.address.clone(),
    });
    for seed in seeds {
        if !nodes.contains(&seed) {
            nodes.push(seed);
        }
    }
    let mut asked = ask_former_members(&channels, &survivor.cluster, nodes).await;
    asked.retain(|member| is_of_interest(member, survivor));
    if kubernetes::is_pod() {
        asked.retain(|member| !is_unused_seed(member, &survivor.others));
    }
    Ok(asked)
}

/// Whether it is another member, or says more than its line would: a place that the log does not know may be another address of a
/// member, and this node itself counts only if another one took its place.
fn is_of_interest(member: &FormerMember, survivor: &Survivor) -> bool {
    let (node, presence) = (&member.node, &member.presence);
    if survivor.others.contains(node) || matches!(presence, Presence::Runs(_)) {
        return true;
    }
    let is_known = survivor.others.iter().any(|other| other.name == node.name);
    node.name != survivor.name && !(is_known && matches!(presence, Presence::Gone(_)))
}

/// In Kubernetes the seeds name every possible pod, most of which never existed.
fn is_unused_seed(asked: &FormerMember, members: &[Endpoint]) -> bool {
    matches!(asked.presence, Presence::Gone(_) | Presence::New)
        && members.iter().all(|member| member.name != asked.node.name)
}

/// Refuses to go on beside a member that runs. `lost` names members that an operator knows to be lost, whatever answers at their
/// addresses; a member of the cluster that answers runs all the same.
///
/// # Errors
/// Names all that run, or else all that may.
pub(crate) fn check_all_gone(members: &[FormerMember], lost: &[String]) -> Result<(), Error> {
    let named = |name: &String| members.iter().any(|member| member.node.name == *name);
    if let Some(name) = lost.iter().find(|name| !named(name)) {
        let mut names: Vec<String> = members.iter().map(|one| one.node.name.clone()).collect();
        names.dedup();
        return Err(Error::NoSuchMember {
            name: name.clone(),
            members: names,
        });
    }
    let (mut running, mut unclear, mut flags) = (Vec::new(), Vec::new(), Vec::new());
    for FormerMember { node, presence } in members {
        let line = |reason: &str| format!("{} at {}: {reason}", node.name, node.address);
        match presence {
            Presence::Runs(reason) => running.push(line(reason)),
            Presence::Unclear(reason) if !lost.contains(&node.name) => {
                unclear.push(line(reason));
                flags.push(format!(" --lost {}", node.name));
            }
            _ => {}
        }
    }
    flags.dedup();
    match (running.is_empty(), unclear.is_empty()) {
        (true, true) => Ok(()),
        (true, false) => Err(Error::MembersUnclear {
            unclear: unclear.join("\n"),
            flags: flags.concat(),
        }),
        (false, _) => Err(Error::MembersRun {
            running: running.join("\n"),
        }),
    }
}

/// Refuses to go on without a data group that has partitions, unless `lost` abandons it.
///
/// # Errors
/// Names all that are missing, or an ID in `lost` that is wrong.
pub(crate) fn check_groups(survivor: &Survivor, lost: &[u32]) -> Result<(), Error> {
    for &id in lost {
        match survivor.groups.iter().find(|group| group.id.0 == id) {
            None => return Err(Error::NoSuchGroup { id }),
            Some(group) if group.last.is_some() => return Err(Error::GroupNotLost { id }),
            Some(_) => {}
        }
    }
    let (mut missing, mut flags) = (Vec::new(), String::new());
    for group in &survivor.groups {
        if group.last.is_none() && group.has_partitions && !lost.contains(&group.id.0) {
            let (path, nodes) = (group.directory.display(), group.nodes.join(", "));
            missing.push(format!("{path}, which was on {nodes}"));
            flags += &format!(" --lost-group {}", group.id);
        }
    }
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Error::GroupsMissing {
            missing: missing.join("\n"),
            flags,
        }),
    }
}

fn lock(data: &Path) -> Result<DataLock, Error> {
    NodeFile::check_finished(data).map_err(RecoveryError::from)?;
    if !NodeFile::exists(data) {
        let path = data.to_owned();
        return Err(explain(RecoveryError::NoCluster { path }));
    }
    lock_folder(data)
}

/// In a pod the chart gives `--data`, so a hint about that would mislead.
fn explain(error: RecoveryError) -> Error {
    match error {
        RecoveryError::NoCluster { path } if kubernetes::is_pod() => Error::EmptyVolume { path },
        other => other.into(),
    }
}

fn lock_folder(data: &Path) -> Result<DataLock, Error> {
    DataLock::acquire(data, Duration::ZERO, |_| {}).map_err(|error| match error {
        serve::Error::InUse { path, holder } => Error::NodeRuns { path, holder },
        other => other.into(),
    })
}

fn finish(recovery: &Recovery) -> Result<RecoveredNode, Error> {
    let former = recovery.former.clone();
    let size = disk_bytes(&former).map_err(Error::file("measure", &former))?;
    // Last: what fails before can be repeated.
    recovery.finish()?;
    Ok(RecoveredNode {
        cluster_id: recovery.cluster.as_str().to_owned(),
        former,
        former_bytes: size,
    })
}

/// What a folder takes of its disk.
fn disk_bytes(folder: &Path) -> io::Result<u64> {
    /// The unit in which the system counts, whatever the file system has.
    const BLOCK: u64 = 512;
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        bytes += found.blocks() * BLOCK;
        if found.is_dir() {
            bytes += disk_bytes(&entry.path())?;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_lost_if_an_operator_says_so_and_none_answers_there() {
        let member = |name: &str, presence| FormerMember {
            node: Endpoint {
                name: name.into(),
                address: format!("{name}:7400"),
            },
            presence,
        };
        let gone = || member("n0", Presence::Gone("refused".into()));
        let other = || member("n1", Presence::Unclear("cluster 2".into()));
        let check = |members: &[FormerMember], lost: &[&str]| {
            let lost: Vec<String> = lost.iter().map(|name| (*name).to_owned()).collect();
            check_all_gone(members, &lost).map_err(|error| error.to_string())
        };
        assert_eq!(check(&[gone(), member("n1", Presence::New)], &[]), Ok(()));
        let unclear = check(&[gone(), other()], &["n0"]).unwrap_err();
        assert!(
            unclear.contains("n1 at n1:7400: cluster 2") && unclear.ends_with("add --lost n1"),
            "{unclear}"
        );
        assert_eq!(check(&[gone(), other()], &["n1"]), Ok(()));
        let unknown = check(&[gone(), other()], &["n7"]).unwrap_err();
        assert!(unknown.ends_with("the others are n0, n1"), "{unknown}");
        // It has moved, and something else has its former address.
        let moved = [other(), member("n1", Presence::Runs("it runs".into()))];
        let runs = check(&moved, &["n1"]).unwrap_err();
        assert!(runs.contains("n1 at n1:7400: it runs"), "{runs}");
    }

    #[test]
    fn a_seed_that_was_no_member_counts_only_if_something_runs_there() {
        let node = |name: &str| Endpoint {
            name: name.into(),
            address: format!("{name}:7400"),
        };
        let is_unused = |name, presence| {
            let asked = FormerMember {
                node: node(name),
                presence,
            };
            is_unused_seed(&asked, &[node("m-1")])
        };
        assert!(is_unused("m-8", Presence::Gone("no such name".into())));
        assert!(!is_unused("m-1", Presence::Gone("no such name".into())));
        assert!(!is_unused("m-8", Presence::Runs("it runs".into())));
        assert!(!is_unused("m-8", Presence::Unclear("cluster 2".into())));
    }
}
