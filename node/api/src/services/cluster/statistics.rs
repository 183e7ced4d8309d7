//! The counters of all nodes, and the totals of the replicated state.

use mainstay_proto::mainstay::v1::ClusterStatistics;

use crate::cluster::{control, monitoring::Observer};

pub(super) async fn statistics(
    control: &control::Handle,
    observer: &Observer,
) -> ClusterStatistics {
    let (nodes, missing_nodes) = observer.node_statistics().await;
    let state = control.state();
    let sessions = state.persistent_sessions();
    let offline = sessions.offline();
    ClusterStatistics {
        nodes,
        missing_nodes,
        online_sessions: sessions.len().saturating_sub(offline) as u64,
        offline_sessions: offline as u64,
        queued_messages: sessions.counts().present(),
        queued_bytes: sessions.bytes(),
        retained_messages: state.retained_count() as u64,
        retained_bytes: state.retained_bytes() as u64,
    }
}
