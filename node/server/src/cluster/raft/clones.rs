//! Refuses calls from a clone of a member: a second process with the same node ID.
//!
//! Each call names its process. When a member's process changes, that is a restart unless another process still responds at the
//! member's address. Used by `service`. A clone passes while the original cannot be reached.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::sync::watch;
use tonic::Status;

use super::{member_places::MemberPlaces, types::NodeId, wire};
use crate::{
    cluster::transport::{CONNECT_TIMEOUT, Channels},
    runtime::logging::Throttle,
};

/// Opening a connection, and the response. The first call of a restarted member can wait this long.
const CHECK_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_millis(500));

/// `None` while the check runs; an error has the address of the other process.
type Verdict = Option<Result<(), String>>;

#[derive(Debug)]
pub(super) struct CloneCheck {
    group: u32,
    channels: Arc<Channels>,
    places: Arc<MemberPlaces>,
    processes: Mutex<Processes>,
    refusals: Throttle,
}

#[derive(Debug, Default)]
struct Processes {
    accepted: BTreeMap<NodeId, u64>,
    /// The last refused process of each node, and the address of the original.
    refused: BTreeMap<NodeId, (u64, String)>,
    /// By node and process.
    checking: BTreeMap<(NodeId, u64), watch::Receiver<Verdict>>,
}

impl CloneCheck {
    pub(super) fn new(group: u32, channels: Arc<Channels>, places: Arc<MemberPlaces>) -> Self {
        Self {
            group,
            channels,
            places,
            processes: Mutex::default(),
            refusals: Throttle::per_minute(),
        }
    }

    /// Passes a call unless it comes from a clone. The message of the refusal is the address of the original.
    pub(super) async fn admit(self: &Arc<Self>, node: NodeId, process: u64) -> Result<(), Status> {
        let Some(mut check) = self.begin(node, process) else {
            return Ok(());
        };
        let verdict = check
            .wait_for(Option::is_some)
            .await
            .map(|verdict| verdict.clone());
        match verdict {
            Ok(Some(verdict)) => verdict.map_err(Status::already_exists),
            _ => Err(Status::unavailable("this node is shutting down")),
        }
    }

    /// As [`Self::admit`] without waiting: the first probe starts the check, so that an election does not wait for it, and the
    /// next one gets the refusal. Probes are the only calls of a clone that is a learner, or whose log is too short to campaign.
    pub(super) fn admit_probe(self: &Arc<Self>, node: NodeId, process: u64) -> Result<(), Status> {
        self.begin(node, process);
        match self.lock().refused.get(&node) {
            Some((refused, address)) if *refused == process => Err(Status::already_exists(address)),
            _ => Ok(()),
        }
    }

    /// Starts the check of a new process in its own task, since a heartbeat is cancelled sooner than a connection opens.
    fn begin(self: &Arc<Self>, node: NodeId, process: u64) -> Option<watch::Receiver<Verdict>> {
        #[cfg(test)]
        if super::simulation::is_planted(super::simulation::Bug::NoCloneGuard) {
            return None;
        }
        let mut processes = self.lock();
        // Releases before 0.3.0 name no process.
        if process == 0 || processes.accepted.get(&node) == Some(&process) {
            return None;
        }
        let place = self.places.of(node)?;
        let check = processes
            .checking
            .entry((node, process))
            .or_insert_with(|| {
                // Once for the node: its data groups use the same channels.
                if self.group == wire::GROUP {
                    self.channels.note_restart(&place.name);
                }
                let (verdict, check) = watch::channel(None);
                let this = Arc::clone(self);
                tokio::spawn(async move { verdict.send(Some(this.check(node, process).await)) });
                check
            });
        Some(check.clone())
    }

    /// Notes the process that has responded at a member's address.
    pub(super) fn accept(&self, node: NodeId, process: u64) {
        let Processes {
            accepted, refused, ..
        } = &mut *self.lock();
        accepted.insert(node, process);
        accepted.retain(|node, _| self.places.of(*node).is_some());
        refused.retain(|id, _| *id != node && self.places.of(*id).is_some());
    }

    /// The address of a member, if a process other than this one responds there with its ID.
    pub(super) async fn other_process(&self, node: NodeId, process: u64) -> Option<String> {
        let place = self.places.of(node)?.endpoint();
        // Anonymous, or the probe would start a check of this node in turn.
        let probe = wire::probe(&self.channels, &place, self.group, 0);
        let response = tokio::time::timeout(CHECK_TIMEOUT, probe).await.ok()??;
        (response.node_id == node && response.process != process).then_some(place.address)
    }

    async fn check(&self, node: NodeId, process: u64) -> Result<(), String> {
        let other = self.other_process(node, process).await;
        match &other {
            Some(address) => {
                self.lock().refused.insert(node, (process, address.clone()));
            }
            None => self.accept(node, process),
        }
        self.lock().checking.remove(&(node, process));
        let Some(address) = other else { return Ok(()) };
        if let Some(left_out) = self.refusals.take(&address) {
            tracing::warn!(
                address,
                left_out,
                "call refused: another process responds at the caller's address, so the caller is a clone, or has exited since"
            );
        }
        Err(address)
    }

    fn lock(&self) -> MutexGuard<'_, Processes> {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
