//! Evidence of how far the log was written, kept apart from the log: `log-end.toml` in the data directory.
//!
//! A log that lost its last frames looks like one that never had them. This file is written once a second and at shutdown,
//! outside the commit path, and a start refuses a log that ends earlier. It also records a loss that only peers could see.
//! It counts only for the node and cluster that it names, so a restore or a recovery needs not remove it. 0.2.0 ignores it.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::node_file::NodeFile;
use crate::{
    cluster::transport::ClusterId,
    runtime::{
        logging::Throttle,
        tasks::{blocking, sleep_aligned},
    },
    storage::raft_log::{Folder, Reader},
};

const NAME: &str = "log-end.toml";
/// Damage to the frames of this last period before a crash can pass for a torn write.
const PERIOD: Duration = Duration::from_secs(1);

/// What the file says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogEnd {
    node_id: String,
    cluster_id: String,
    /// The number of a frame that was synced.
    pub(super) frame: u64,
    /// The same again. A torn overwrite leaves one of the two intact, so the lower one was synced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    frame_copy: Option<u64>,
    /// How a peer showed that this directory lacks acknowledged data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lost: Option<String>,
}

impl LogEnd {
    /// `None` if there is no file for this node and its cluster. Blocks on the disk.
    pub(super) fn read(root: &dyn Folder, file: &NodeFile) -> io::Result<Option<Self>> {
        let bytes = match root.read(NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let Ok(mut end) = toml::from_slice::<Self>(&bytes) else {
            tracing::warn!(
                file = root.path(NAME),
                "the file is damaged, so the end of the log cannot be checked"
            );
            return Ok(None);
        };
        end.frame = end.frame.min(end.frame_copy.unwrap_or(u64::MAX));
        let is_ours = |cluster: ClusterId| {
            end.node_id == file.node().to_string() && end.cluster_id == cluster.as_str()
        };
        Ok(file.cluster_id().get().is_some_and(is_ours).then_some(end))
    }
}

/// Writes the file.
#[derive(Debug)]
pub(super) struct LogEndFile {
    root: Arc<dyn Folder>,
    file: Arc<NodeFile>,
    log: Reader,
    /// What was written last; held while the file is written.
    written: Mutex<LogEnd>,
    /// Apart from `written`, so that it is tried again after a failed write.
    lost: OnceLock<String>,
    failures: Throttle,
}

impl LogEndFile {
    pub(super) fn new(root: Arc<dyn Folder>, file: Arc<NodeFile>, log: Reader) -> Self {
        Self {
            root,
            file,
            log,
            written: Mutex::default(),
            lost: OnceLock::new(),
            failures: Throttle::per_minute(),
        }
    }

    /// Keeps the file up to date; never returns.
    pub(super) async fn keep(self: &Arc<Self>) {
        loop {
            if !self.is_current() {
                self.record(None).await;
            }
            sleep_aligned(PERIOD).await;
        }
    }

    /// Never waits for a write in progress.
    fn is_current(&self) -> bool {
        self.written.try_lock().is_ok_and(|written| {
            !written.cluster_id.is_empty()
                && written.frame == self.log.last_sync().frame
                && written.lost.as_ref() == self.lost.get()
        })
    }

    /// Records the end of the log, and a loss for good. A failure is logged: the node can go on with older evidence.
    pub(super) async fn record(self: &Arc<Self>, lost: Option<String>) {
        if let Some(how) = lost {
            self.lost.get_or_init(|| how);
        }
        let this = Arc::clone(self);
        if let Ok(Err(error)) = blocking(move || this.write()).await
            && let Some(left_out) = self.failures.take(NAME)
        {
            tracing::warn!(file = self.root.path(NAME), %error, left_out, "cannot record the end of the log");
        }
    }

    fn write(&self) -> io::Result<()> {
        let Some(cluster) = self.file.cluster_id().get() else {
            return Ok(());
        };
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        let frame = self.log.last_sync().frame;
        let end = LogEnd {
            node_id: self.file.node().to_string(),
            cluster_id: cluster.as_str().to_owned(),
            frame,
            frame_copy: Some(frame),
            lost: self.lost.get().cloned(),
        };
        if end != *written {
            let text = toml::to_string(&end).map_err(io::Error::other)?;
            let is_only_frame = written.cluster_id == end.cluster_id && end.lost.is_none();
            if !(is_only_frame && self.overwrite(text.as_bytes()).unwrap_or(false)) {
                self.root.replace(NAME, text.as_bytes())?;
            }
            *written = end;
        }
        Ok(())
    }

    /// Writes one block, where replacing the file writes 5 to 16. `false` if the length differs.
    fn overwrite(&self, bytes: &[u8]) -> io::Result<bool> {
        let file = self.root.open(NAME)?;
        if file.size()? != bytes.len() as u64 {
            return Ok(false);
        }
        file.write_at(bytes, 0)?;
        file.sync().map(|()| true)
    }
}
