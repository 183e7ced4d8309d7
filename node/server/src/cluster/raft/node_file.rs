//! The file that says who this node is: `node.toml` in the data folder.
//!
//! Written when the folder is first used, and once more when the node comes to belong to a cluster. A new
//! file replaces the old one as a whole and is durable before anything is said on the strength of it. A cluster that is
//! recovered gets a new one.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use mainstay_core::ids::NodeId;
use serde::{Deserialize, Serialize};

use super::types::MemberAddress;
use crate::{
    cluster::transport::{ClusterId, SharedClusterId},
    runtime::random,
    storage::raft_log::{DiskFolder, Folder},
};

pub(super) const NAME: &str = "node.toml";
/// Is in a folder from the beginning of a restore until all of it is durable. A node does not start beside it.
pub(super) const UNFINISHED_RESTORE: &str = "unfinished-restore";
/// Is in a folder while the data of a recovered cluster takes the place of the former.
pub(super) const UNFINISHED_RECOVERY: &str = "unfinished-recovery";
/// The IDs of the clusters whose data was recovered here, a line for each. Only the words to their nodes depend on it.
pub(super) const FORMER_CLUSTERS: &str = "former-clusters";

/// A node file that cannot be used; the node does not start, or does not join.
#[derive(Debug, thiserror::Error)]
pub enum NodeFileError {
    /// It could not be read or written.
    #[error("cannot {operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// It is not what was written.
    #[error("{} is damaged: {what}", path.display())]
    Damaged {
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// Only a part of the state may be there.
    #[error(
        "{}: a restore into this directory did not finish; run `mainstay backup restore` again",
        path.display()
    )]
    UnfinishedRestore { path: PathBuf },
    /// The former data is in one part here and in another moved aside.
    #[error(
        "{}: a recovery from this directory did not finish; run `mainstay cluster recover` again, without --dry-run",
        path.display()
    )]
    UnfinishedRecovery { path: PathBuf },
    /// The operating system gave no random bytes.
    #[error("cannot generate a random node ID")]
    Random,
    /// The task that writes the file panicked or was cancelled.
    #[error("the task that writes the node file failed")]
    Task(#[source] tokio::task::JoinError),
    /// The folder belongs to another cluster.
    #[error("this node belongs to cluster {ours}, not to {theirs}")]
    OtherCluster {
        /// What the file says.
        ours: ClusterId,
        theirs: ClusterId,
    },
}

/// The members that this node founded the cluster with; kept so that founding can be finished after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Founder {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: String,
}

impl Founder {
    pub(super) fn new(id: NodeId, peer: &MemberAddress) -> Self {
        Self {
            id: id.to_string(),
            name: peer.name.clone(),
            address: peer.addr.clone(),
        }
    }

    pub(super) fn member(&self) -> Option<(u64, MemberAddress)> {
        let id = u64::from_str_radix(&self.id, 16).ok()?;
        Some((
            id,
            MemberAddress {
                name: self.name.clone(),
                addr: self.address.clone(),
            },
        ))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    node_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    founders: Vec<Founder>,
}

/// The file, with the node's knowledge of its cluster.
#[derive(Debug)]
pub struct NodeFile {
    folder: Arc<dyn Folder>,
    node: NodeId,
    cluster_id: SharedClusterId,
    content: Mutex<Content>,
}

impl NodeFile {
    /// Reads the file of a data folder, or makes one with a new random ID. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// A file that cannot be read or written, or is damaged, or a folder in which a restore or a recovery was not finished.
    pub fn open(folder: &Path) -> Result<Self, NodeFileError> {
        Self::check_finished(folder)?;
        Self::open_anyway(folder)
    }

    /// Whether the folder is whole; without a mark it may still have no file.
    ///
    /// # Errors
    ///
    /// A restore or a recovery that was not finished.
    pub fn check_finished(folder: &Path) -> Result<(), NodeFileError> {
        if folder.join(UNFINISHED_RESTORE).exists() {
            let path = folder.to_owned();
            return Err(NodeFileError::UnfinishedRestore { path });
        }
        if folder.join(UNFINISHED_RECOVERY).exists() {
            let path = folder.to_owned();
            return Err(NodeFileError::UnfinishedRecovery { path });
        }
        Ok(())
    }

    /// Whether a node has used this folder.
    pub fn exists(folder: &Path) -> bool {
        Self::path_in(folder).exists()
    }

    /// Where it is in a data folder.
    pub fn path_in(folder: &Path) -> PathBuf {
        folder.join(NAME)
    }

    /// Writes the file of a node that belongs to a cluster, into a folder that has none. Blocks on the disk.
    pub(super) fn create(
        folder: &Path,
        node: NodeId,
        cluster: &ClusterId,
    ) -> Result<(), NodeFileError> {
        let content = Content {
            node_id: node.to_string(),
            cluster_id: Some(cluster.as_str().to_owned()),
            founders: Vec::new(),
        };
        write(&*on_disk(folder)?, &content)
    }

    /// As [`Self::open`], for the restore and the recovery themselves.
    pub(super) fn open_anyway(folder: &Path) -> Result<Self, NodeFileError> {
        Self::open_in(on_disk(folder)?, former_clusters(folder))
    }

    /// `former` are the clusters that were recovered as this one.
    pub(super) fn open_in(
        folder: Arc<dyn Folder>,
        former: Vec<ClusterId>,
    ) -> Result<Self, NodeFileError> {
        let path = PathBuf::from(folder.path(NAME));
        let content = match folder.read(NAME) {
            Ok(bytes) => parse(&path, &String::from_utf8_lossy(&bytes))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let node = random_node()?;
                let content = Content {
                    node_id: node.to_string(),
                    cluster_id: None,
                    founders: Vec::new(),
                };
                write(&*folder, &content)?;
                content
            }
            Err(source) => {
                return Err(NodeFileError::Io {
                    operation: "read",
                    path,
                    source,
                });
            }
        };
        let damaged = |what: &str| NodeFileError::Damaged {
            path: path.clone(),
            what: what.into(),
        };
        let node = u64::from_str_radix(&content.node_id, 16).map_err(|_| damaged("node_id"))?;
        let cluster_id = SharedClusterId::recovered_from(former);
        if let Some(cluster) = &content.cluster_id {
            cluster_id.join(&cluster.parse().map_err(|_| damaged("cluster_id"))?);
        }
        Ok(Self {
            node: NodeId(node),
            cluster_id,
            content: Mutex::new(content),
            folder,
        })
    }

    /// This node's ID, for as long as the folder exists.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The cluster that it belongs to, shared with the links.
    pub fn cluster_id(&self) -> &SharedClusterId {
        &self.cluster_id
    }

    /// The members of a cluster that this node founded.
    pub(super) fn founders(&self) -> Vec<(u64, MemberAddress)> {
        let content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        content
            .founders
            .iter()
            .filter_map(Founder::member)
            .collect()
    }

    /// Makes the node one of this cluster for good. Blocks on the disk.
    pub(super) fn join(&self, cluster: &ClusterId) -> Result<(), NodeFileError> {
        self.change(cluster, |_| {})
            .map(|is_new| self.announce(is_new, cluster))
    }

    /// As [`Self::join`], for the file of a replica of a data group.
    pub(super) fn join_as_replica(&self, cluster: &ClusterId) -> Result<(), NodeFileError> {
        self.change(cluster, |_| {}).map(drop)
    }

    /// Makes the node the founder of a cluster. Blocks on the disk.
    pub(super) fn found(
        &self,
        cluster: &ClusterId,
        founders: Vec<Founder>,
    ) -> Result<(), NodeFileError> {
        self.change(cluster, |content| content.founders = founders)
            .map(|is_new| self.announce(is_new, cluster))
    }

    fn announce(&self, is_new: bool, cluster: &ClusterId) {
        if is_new {
            tracing::info!(node = %self.node, %cluster, "this node belongs to a cluster");
        }
    }

    /// Returns whether the cluster is new to this file.
    fn change(
        &self,
        cluster: &ClusterId,
        change: impl FnOnce(&mut Content),
    ) -> Result<bool, NodeFileError> {
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(ours) = self.cluster_id.get() {
            let theirs = cluster.clone();
            return if ours == theirs {
                Ok(false)
            } else {
                Err(NodeFileError::OtherCluster { ours, theirs })
            };
        }
        let mut next = content.clone();
        next.cluster_id = Some(cluster.as_str().to_owned());
        change(&mut next);
        write(&*self.folder, &next)?;
        *content = next;
        self.cluster_id.join(cluster);
        Ok(true)
    }
}

/// The clusters whose data was recovered in a folder. A node starts without them.
pub(super) fn former_clusters(folder: &Path) -> Vec<ClusterId> {
    let text = fs::read_to_string(folder.join(FORMER_CLUSTERS)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// A node ID that nobody has.
pub(super) fn random_node() -> Result<NodeId, NodeFileError> {
    random_u64().map(NodeId)
}

/// A cluster ID that nobody has.
pub(super) fn random_cluster() -> Result<ClusterId, NodeFileError> {
    let (high, low) = (random_u64()?, random_u64()?);
    Ok(ClusterId::from_random(
        u128::from(high) << 64 | u128::from(low),
    ))
}

fn random_u64() -> Result<u64, NodeFileError> {
    random::number().map_err(|_| NodeFileError::Random)
}

fn parse(path: &Path, text: &str) -> Result<Content, NodeFileError> {
    toml::from_str(text).map_err(|error| NodeFileError::Damaged {
        path: path.to_owned(),
        what: error.message().to_owned(),
    })
}

fn on_disk(folder: &Path) -> Result<Arc<dyn Folder>, NodeFileError> {
    let opened = DiskFolder::open(folder).map_err(|error| NodeFileError::Io {
        operation: "open",
        path: folder.to_owned(),
        source: error.into(),
    });
    Ok(Arc::new(opened?))
}

fn write(folder: &dyn Folder, content: &Content) -> Result<(), NodeFileError> {
    let text = toml::to_string(content).map_err(io::Error::other);
    let written = text.and_then(|text| folder.replace(NAME, text.as_bytes()));
    written.map_err(|source| NodeFileError::Io {
        operation: "write",
        path: folder.path(NAME).into(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    #[test]
    fn a_folder_keeps_its_node_and_its_cluster() {
        let folder = TempDir::new().unwrap();
        let file = NodeFile::open(folder.path()).unwrap();
        assert_eq!(file.cluster_id().get(), None);
        let (ours, theirs) = (random_cluster().unwrap(), random_cluster().unwrap());
        let peer = MemberAddress {
            name: "node-0".into(),
            addr: "127.0.0.1:1".into(),
        };
        file.found(&ours, vec![Founder::new(file.node(), &peer)])
            .unwrap();
        assert!(matches!(
            file.join(&theirs),
            Err(NodeFileError::OtherCluster { .. })
        ));

        let again = NodeFile::open(folder.path()).unwrap();
        assert_eq!(again.node(), file.node());
        assert_eq!(again.cluster_id().get(), Some(ours.clone()));
        assert_eq!(again.founders(), [(file.node().0, peer)]);
        again.join(&ours).unwrap();
        assert!(again.join(&theirs).is_err());
    }

    #[test]
    fn a_damaged_file_is_no_new_node() {
        let folder = TempDir::new().unwrap();
        for text in [
            "",
            "node_id = 7",
            "node_id = \"x\"",
            "node_id = \"1\"\ncluster_id = \"1\"",
        ] {
            fs::write(folder.path().join(NAME), text).unwrap();
            let opened = NodeFile::open(folder.path());
            assert!(
                matches!(opened, Err(NodeFileError::Damaged { .. })),
                "{text:?}"
            );
        }
    }
}
