//! What the probes look at.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use crate::cluster::control;

#[derive(Clone, Debug)]
pub struct ProbeState {
    control: control::Handle,
    started: Arc<AtomicBool>,
    draining: Arc<AtomicBool>,
    /// It is shutting down, and still accepts clients for `drain.delay_seconds`.
    in_final_delay: Arc<AtomicBool>,
    /// Kubernetes waits for this pod before it replaces those that a quorum needs.
    blocks_update: Arc<AtomicBool>,
    level_rising: Arc<AtomicBool>,
    /// Never reset, so that a later outage of a data group does not take the node out of service.
    replicas_caught_up: Arc<AtomicBool>,
}

impl ProbeState {
    /// Whether this node has begun to serve, and whether it is ready.
    pub fn new(control: control::Handle) -> Self {
        Self {
            control,
            started: Arc::default(),
            draining: Arc::default(),
            in_final_delay: Arc::default(),
            blocks_update: Arc::default(),
            level_rising: Arc::default(),
            replicas_caught_up: Arc::default(),
        }
    }

    /// Whether the node drains: it is unready then.
    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }

    pub(crate) fn set_in_final_delay(&self, is_in: bool) {
        self.in_final_delay.store(is_in, Ordering::Relaxed);
    }

    pub fn set_blocks_update(&self, blocks: bool) {
        self.blocks_update.store(blocks, Ordering::Relaxed);
    }

    /// For `/readyz?terminating=ready`. kube-proxy sends clients to a terminating pod only while its probe passes, and a
    /// StatefulSet replaces the next pod only then.
    pub(super) fn passes_as_pod(&self) -> bool {
        self.in_final_delay.load(Ordering::Relaxed) && self.control.is_ready()
            || self.blocks_update.load(Ordering::Relaxed)
    }

    /// Keeps the node unready until it has raised the feature level.
    pub fn set_level_rising(&self, is_rising: bool) {
        self.level_rising.store(is_rising, Ordering::Relaxed);
    }

    /// The log is replayed, and all addresses are bound.
    pub fn set_started(&self) {
        self.started.store(true, Ordering::Relaxed);
    }

    /// For `/startupz`: what this process does by itself is done. It never depends on other nodes, since Kubernetes
    /// restarts a pod that does not start in time.
    pub(crate) fn is_started(&self) -> bool {
        self.started.load(Ordering::Relaxed)
    }

    /// For `/readyz`: the API and the local socket open, serving, the lease far enough from its end, not draining, and
    /// the replicas of data groups caught up once.
    pub fn is_ready(&self) -> bool {
        self.is_started()
            && self.control.is_ready()
            && !self.is_draining()
            && !self.is_level_rising()
            && self.have_replicas_caught_up()
    }

    /// What `/readyz` says beside "not ready": some lines, each with its end.
    pub(crate) fn why_unready(&self) -> String {
        if self.is_draining() {
            return "this node is draining and accepts no new clients\n".to_owned();
        }
        if !self.is_started() {
            return "this node is starting: its API and local socket are not open yet\n".to_owned();
        }
        if self.is_level_rising() && self.control.is_ready() {
            return "this node is raising its feature level\n".to_owned();
        }
        if self.control.is_ready()
            && let Some(reason) = self.control.missing_vote()
        {
            return reason + "\n";
        }
        self.control.why_unready()
    }

    /// Only for a node that serves: an older state may not name its replicas.
    fn have_replicas_caught_up(&self) -> bool {
        let caught_up = &self.replicas_caught_up;
        if !caught_up.load(Ordering::Relaxed) && self.control.missing_vote().is_none() {
            caught_up.store(true, Ordering::Relaxed);
        }
        caught_up.load(Ordering::Relaxed)
    }

    fn is_level_rising(&self) -> bool {
        self.level_rising.load(Ordering::Relaxed)
    }

    /// Whether the node drains.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }
}
