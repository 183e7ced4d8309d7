//! Lets a node that is out of service be backed up.

use std::sync::Arc;

use mainstay_api::ClusterState;
use mainstay_core::{
    state::{
        catalog::Change,
        replica::{Command, Outcome, Replica},
    },
    time::WallTime,
};
use mainstay_server::cluster::control::{self, Unavailable};
use tonic::Status;

/// The last state of a diverged node, read-only. Reading it needs no leader, which such a node no longer has.
#[derive(Debug)]
pub(super) struct DivergedState(pub(super) control::Handle);

#[tonic::async_trait]
impl ClusterState for DivergedState {
    fn now(&self) -> WallTime {
        ClusterState::now(&self.0)
    }

    fn newest(&self) -> Arc<Replica> {
        self.0.state()
    }

    fn names(&self) -> (String, String) {
        self.0.names()
    }

    async fn read(&self) -> Result<Arc<Replica>, Unavailable> {
        let state = self.0.state();
        // Right after the start, control may not have the replayed state yet.
        let is_loaded = state.applied().0 > 0;
        is_loaded.then_some(state).ok_or(Unavailable::NoQuorum)
    }

    async fn read_for_backup(&self) -> Result<(Arc<Replica>, Vec<String>), Status> {
        let mut state = Arc::unwrap_or_clone(self.read().await?);
        let losses = state.absorb_data_groups(self.0.raft().own_stores());
        let warnings = losses.iter().map(ToString::to_string).collect();
        Ok((Arc::new(state), warnings))
    }

    async fn change(&self, _: Change) -> Result<(Outcome, Arc<Replica>), Unavailable> {
        Err(Unavailable::NoQuorum)
    }

    async fn propose(&self, _: Change) -> Result<Outcome, Unavailable> {
        Err(Unavailable::NoQuorum)
    }

    async fn propose_command(&self, _: Command) -> Result<Outcome, Unavailable> {
        Err(Unavailable::NoQuorum)
    }

    async fn wait_for_all_nodes(&self) -> Result<(), Unavailable> {
        Err(Unavailable::NoQuorum)
    }
}
