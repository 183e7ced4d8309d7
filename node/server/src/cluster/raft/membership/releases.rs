//! What this node tells the others of its release and its cluster, and what it was told by them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

use mainstay_core::{
    ids::{Index, NodeId},
    state::{data_groups::DataGroupId, replica::FeatureLevel},
};
use mainstay_proto::internal::v1::{NodeDetails, ProbeResponse, ReplicaDetails};

use super::release_file::{ReleaseFile, TooOld, VERSION, since};
use crate::runtime::tasks::blocking;

/// A replica that lacks no more entries than this is less than a second behind.
const CURRENT_LAG: u64 = 1_000;

/// A member, as it describes itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDetails {
    pub node: NodeId,
    pub name: String,
    /// Why it gave no answer now, if so. The rest is then what it said last.
    pub silent: Option<String>,
    /// The incarnation that it runs, 0 without one.
    pub incarnation: u64,
    /// `None` before 0.2.0, and if it never answered.
    pub version: Option<String>,
    /// The newest feature level that its release knows.
    pub knows: FeatureLevel,
    /// Whether the level waits for an operator, as far as it is concerned.
    pub holds_level: bool,
    /// The newest level that the release knew which founded the cluster; `None` if the member does not know it.
    pub first_level: Option<FeatureLevel>,
    pub zone: Option<String>,
    /// `None` before 0.2.0, and if it never answered.
    pub applied: Option<Index>,
    pub committed: Index,
    /// Whether it sends its clients to other nodes.
    pub drains: bool,
    /// Its `cluster.max_voters`; `None` before 0.3.0.
    pub max_voters: Option<usize>,
    /// Of its settings for single sign-on; `None` without `[api]`, and before 0.7.0.
    pub oidc_digest: Option<String>,
    /// Problems that it sees, in words.
    pub warnings: Vec<String>,
    /// Bytes of the snapshot that it is receiving: so far, and in all.
    pub snapshot_progress: Option<(u64, u64)>,
    /// It has missing or damaged spool files that it has not repaired yet.
    pub has_lost_chunks: bool,
    /// Its `cluster.data_groups`.
    pub data_groups: u16,
    /// Free bytes above the reserve of its disk.
    pub spare_disk: u64,
    /// Its running replicas of data groups.
    pub replicas: Vec<ReplicaDetails>,
}

impl MemberDetails {
    /// One that has not been heard of.
    pub(super) fn unknown(node: NodeId, name: String, reason: String) -> Self {
        Self {
            node,
            name,
            silent: Some(reason),
            incarnation: 0,
            version: None,
            knows: FeatureLevel::FIRST,
            holds_level: false,
            first_level: None,
            zone: None,
            applied: None,
            committed: Index(0),
            drains: false,
            max_voters: None,
            oidc_digest: None,
            warnings: Vec::new(),
            snapshot_progress: None,
            has_lost_chunks: false,
            data_groups: 0,
            spare_disk: 0,
            replicas: Vec::new(),
        }
    }

    /// Whether it responds, and its replica of a data group is up to date, so that a quorum can count on it.
    pub fn is_current_in(&self, group: DataGroupId) -> bool {
        let replica = self
            .replicas
            .iter()
            .find(|replica| replica.group == group.0);
        let lag = replica
            .filter(|replica| replica.has_caught_up)
            .and_then(|replica| replica.lag);
        self.silent.is_none() && lag.is_some_and(|lag| lag <= CURRENT_LAG)
    }

    /// Why the cluster cannot rise to a feature level because of this member; `None` if it can.
    pub fn objection(&self, level: FeatureLevel) -> Option<String> {
        let name = &self.name;
        if let Some(reason) = &self.silent {
            return Some(format!(
                "{name} does not answer ({reason}): start it, or run `mainstay cluster remove {name}`"
            ));
        }
        if self.knows >= level {
            return None;
        }
        let version = match &self.version {
            Some(version) => format!("version {version}"),
            None => "a version before 0.2.0".to_owned(),
        };
        let knows = self.knows;
        Some(format!(
            "{name} runs {version}, which knows feature level {knows}"
        ))
    }
}

/// Shared by those that ask and answer.
#[derive(Debug)]
pub(crate) struct Releases {
    file: Arc<ReleaseFile>,
    zone: Option<String>,
    is_manual: bool,
    /// What the cluster uses, as far as this node has applied.
    level: AtomicU32,
    drains: AtomicBool,
    /// The last answer of each member, by ID.
    told: Mutex<BTreeMap<u64, MemberDetails>>,
    /// The replicas of data groups that each member last reported as unreachable.
    silent_replicas: Mutex<BTreeMap<NodeId, Vec<u64>>>,
}

impl Releases {
    /// `is_manual`: the level waits for an operator.
    pub(crate) fn new(file: ReleaseFile, zone: Option<String>, is_manual: bool) -> Self {
        Self {
            file: Arc::new(file),
            zone,
            is_manual,
            level: AtomicU32::new(FeatureLevel::FIRST.0),
            drains: AtomicBool::new(false),
            told: Mutex::default(),
            silent_replicas: Mutex::default(),
        }
    }

    /// What the cluster uses.
    pub(crate) fn level(&self) -> FeatureLevel {
        FeatureLevel(self.level.load(Ordering::Relaxed))
    }

    /// Takes what the cluster uses; to be called within a runtime.
    pub(crate) fn set_level(&self, level: FeatureLevel) {
        if self.level.swap(level.0, Ordering::Relaxed) != level.0 {
            let file = Arc::clone(&self.file);
            blocking(move || file.raise(level));
        }
    }

    pub(crate) fn set_drains(&self, drains: bool) {
        self.drains.store(drains, Ordering::Relaxed);
    }

    /// The newest level to which the cluster may rise by itself, as far as this node is concerned. A new cluster begins at the
    /// newest one also where an operator raises it: there is no earlier release to go back to. What an older cluster began with
    /// holds also for nodes that join it.
    pub(crate) fn rises_to(&self) -> FeatureLevel {
        if !self.is_manual {
            return FeatureLevel::NEWEST;
        }
        let first = self.file.first_level().unwrap_or(FeatureLevel::FIRST);
        first.min(FeatureLevel::NEWEST)
    }

    /// Whether this node knows which release founded the cluster.
    pub(super) fn knows_first_level(&self) -> bool {
        self.file.first_level().is_some()
    }

    /// Takes the newest level that the release knows which founded the cluster.
    pub(super) async fn set_first_level(&self, level: FeatureLevel) {
        let file = Arc::clone(&self.file);
        // It ends early only if the node does.
        let _ = blocking(move || file.set_first_level(level)).await;
    }

    /// What this node tells of itself.
    pub(super) fn details(&self, applied: Index, committed: Index) -> NodeDetails {
        let level = self.level();
        NodeDetails {
            version: VERSION.to_owned(),
            used_level: level.0,
            used_since: level.since().unwrap_or_default().to_owned(),
            holds_level: self.is_manual,
            first_level: self.file.first_level().map_or(0, |level| level.0),
            zone: self.zone.clone().unwrap_or_default(),
            applied: applied.0,
            committed: committed.0,
            drains: self.drains.load(Ordering::Relaxed),
            ..NodeDetails::default()
        }
    }

    /// Takes the answer of a member.
    pub(super) fn hear(&self, name: &str, answer: &ProbeResponse) -> MemberDetails {
        let details = answer.details.as_ref();
        let text = |text: &String| (!text.is_empty()).then(|| text.clone());
        let heard = MemberDetails {
            node: NodeId(answer.node_id),
            name: name.to_owned(),
            silent: None,
            incarnation: answer.incarnation,
            version: details.and_then(|told| text(&told.version)),
            knows: FeatureLevel(answer.feature_level).max(FeatureLevel::FIRST),
            holds_level: details.is_some_and(|told| told.holds_level),
            first_level: match details {
                None => Some(FeatureLevel::FIRST),
                Some(told) => (told.first_level > 0).then_some(FeatureLevel(told.first_level)),
            },
            zone: details.and_then(|told| text(&told.zone)),
            applied: details.map(|told| Index(told.applied)),
            committed: Index(details.map_or(0, |told| told.committed)),
            drains: details.is_some_and(|told| told.drains),
            has_lost_chunks: details.is_some_and(|told| told.has_lost_chunks),
            data_groups: details.map_or(0, |told| told.data_groups.try_into().unwrap_or(u16::MAX)),
            spare_disk: details.map_or(0, |told| told.spare_disk_bytes),
            replicas: details
                .map(|told| told.replicas.clone())
                .unwrap_or_default(),
            snapshot_progress: details
                .filter(|told| told.snapshot_length > 0)
                .map(|told| (told.snapshot_received, told.snapshot_length)),
            oidc_digest: details.and_then(|told| text(&told.oidc_digest)),
            max_voters: details
                .and_then(|told| told.max_voters)
                .map(|max| max as usize),
            warnings: details
                .map(|told| told.warnings.clone())
                .unwrap_or_default(),
        };
        let silent = details.map(|told| told.silent_replicas.clone());
        self.silent_replicas
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(heard.node, silent.unwrap_or_default());
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.insert(answer.node_id, heard.clone());
        heard
    }

    pub(super) fn silent_replicas(&self, reporter: NodeId) -> Vec<u64> {
        let reports = self
            .silent_replicas
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        reports.get(&reporter).cloned().unwrap_or_default()
    }

    /// The zone of a member, as it said last; `None` also if it has not been heard of.
    pub(super) fn zone(&self, node: u64) -> Option<String> {
        #[cfg(test)]
        if crate::cluster::raft::simulation::ignores_zones() {
            return None;
        }
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.get(&node)?.zone.clone()
    }

    /// The members that were draining when they last answered.
    pub(crate) fn draining(&self) -> Vec<NodeId> {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.values()
            .filter(|member| member.drains)
            .map(|member| member.node)
            .collect()
    }

    /// Whether some member had `cluster.data_groups` set when it last answered.
    pub(super) fn wants_data_groups(&self) -> bool {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.values().any(|member| member.data_groups > 0)
    }

    /// Whether a member has said what it is.
    pub(super) fn has_heard(&self, node: u64) -> bool {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.contains_key(&node)
    }

    /// Forgets the responses of the nodes that `keep` rejects.
    pub(super) fn retain(&self, keep: impl Fn(u64) -> bool) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|id, _| keep(*id));
        let mut reports = self
            .silent_replicas
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        reports.retain(|id, _| keep(id.0));
    }

    /// What a member said last, which does not answer now.
    pub(super) fn remember(&self, node: NodeId, name: String, reason: String) -> MemberDetails {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        match told.get(&node.0) {
            Some(before) => MemberDetails {
                name,
                silent: Some(reason),
                ..before.clone()
            },
            None => MemberDetails::unknown(node, name, reason),
        }
    }
}

/// That this program does not read what the cluster of another node writes, if so.
pub(super) fn too_old(answer: &ProbeResponse) -> Option<TooOld> {
    let told = answer.details.as_ref()?;
    (told.used_level > FeatureLevel::NEWEST.0).then(|| TooOld {
        what: "this cluster",
        level: told.used_level,
        version: told.used_since.clone(),
    })
}

/// Why a node is not taken into a cluster that uses a level, if it does not know that.
pub(super) fn lacks_level(answer: &ProbeResponse, used: FeatureLevel) -> Option<String> {
    // Builds from before there were levels say none.
    let knows = FeatureLevel(answer.feature_level).max(FeatureLevel::FIRST);
    (knows < used).then(|| {
        let told = answer.details.as_ref().map(|told| told.version.as_str());
        let version = match told {
            None | Some("") => "it runs a version before 0.2.0".to_owned(),
            Some(version) => format!("it runs version {version}"),
        };
        let since = since(used.since().unwrap_or_default());
        format!("this cluster uses feature level {used}, which {since} know; {version}, which knows levels up to {knows}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::raft_log::fake_disk::FakeDisk;

    fn answer(knows: u32, version: &str, used: u32) -> ProbeResponse {
        ProbeResponse {
            node_id: 7,
            feature_level: knows,
            details: (!version.is_empty()).then(|| NodeDetails {
                version: version.into(),
                used_level: used,
                used_since: "9.1.0".into(),
                ..NodeDetails::default()
            }),
            ..ProbeResponse::default()
        }
    }

    #[test]
    fn both_sides_name_the_version_that_is_wanted() {
        let newest = FeatureLevel::NEWEST;
        assert_eq!(lacks_level(&answer(newest.0, "0.2.0", 1), newest), None);
        assert_eq!(lacks_level(&answer(0, "", 0), FeatureLevel::FIRST), None);
        let old = lacks_level(&answer(0, "", 0), FeatureLevel::CLOCK).unwrap();
        assert!(
            old.contains("uses feature level 2, which version 0.2.0 and later know")
                && old.contains("it runs a version before 0.2.0"),
            "{old}"
        );

        assert_eq!(too_old(&answer(900, "9.2.0", newest.0)), None);
        let refused = too_old(&answer(900, "9.2.0", 900)).unwrap().to_string();
        let words = format!(
            "this cluster uses feature level 900, which version 9.1.0 and later know; this is version {VERSION}"
        );
        assert!(refused.starts_with(&words), "{refused}");
    }

    #[test]
    fn a_member_holds_the_level_that_it_does_not_know_or_while_it_is_silent() {
        let file = ReleaseFile::open(FakeDisk::default().folder(), false).unwrap();
        let releases = Releases::new(file, None, false);
        let old = releases.hear("n1", &answer(0, "", 0));
        assert_eq!(old.objection(FeatureLevel::FIRST), None);
        let reason = old.objection(FeatureLevel::CLOCK).unwrap();
        assert_eq!(
            reason,
            "n1 runs a version before 0.2.0, which knows feature level 1"
        );
        let new = releases.hear("n1", &answer(FeatureLevel::NEWEST.0, "0.2.0", 1));
        assert_eq!(new.objection(FeatureLevel::NEWEST), None);
        let first = Some(FeatureLevel::FIRST);
        assert_eq!((old.first_level, new.first_level), (first, None));
        let silent = releases.remember(NodeId(7), "n1".into(), "refused".into());
        assert_eq!(silent.version.as_deref(), Some("0.2.0"));
        let reason = silent.objection(FeatureLevel::FIRST).unwrap();
        assert_eq!(
            reason,
            "n1 does not answer (refused): start it, or run `mainstay cluster remove n1`"
        );
    }

    #[test]
    fn an_operator_raises_only_what_an_earlier_release_began() {
        let rises_to = |first: Option<FeatureLevel>, is_manual| {
            let file = ReleaseFile::open(FakeDisk::default().folder(), true).unwrap();
            first
                .into_iter()
                .for_each(|level| file.set_first_level(level));
            Releases::new(file, None, is_manual).rises_to()
        };
        assert_eq!(rises_to(None, false), FeatureLevel::NEWEST);
        assert_eq!(rises_to(None, true), FeatureLevel::FIRST);
        let (old, new) = (FeatureLevel::CLOCK, FeatureLevel::NEWEST);
        assert_eq!(rises_to(Some(old), true), old);
        assert_eq!(rises_to(Some(new), true), new);
    }
}
