//! The counters of all nodes, and the totals of the replicated state.

use mainstay_proto::mainstay::v1::{
    ClusterStatistics, GetClusterStatisticsRequest, NodeStatistics, TrafficSample,
};

use crate::cluster::{control, monitoring::Observer};

/// Between two samples of a node.
const STEP_SECONDS: i64 = 10;
const STEPS: i64 = 90;

pub(super) async fn statistics(
    control: &control::Handle,
    observer: &Observer,
    request: &GetClusterStatisticsRequest,
) -> ClusterStatistics {
    let (mut nodes, missing_nodes) = observer.node_statistics().await;
    if !request.with_history {
        nodes.iter_mut().for_each(|node| node.history.clear());
    }
    let state = control.state();
    let sessions = state.persistent_sessions();
    let offline = sessions.offline();
    ClusterStatistics {
        history: sum_histories(&nodes),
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

/// Nodes sample at different moments, so each adds its sample that is nearest to the time of a point.
fn sum_histories(nodes: &[NodeStatistics]) -> Vec<TrafficSample> {
    let seconds = |sample: &TrafficSample| sample.time.map_or(0, |time| time.seconds);
    let newest = nodes
        .iter()
        .filter_map(|node| node.history.last())
        .map(seconds)
        .max();
    let times = (0..STEPS)
        .rev()
        .filter_map(|step| Some(newest? - step * STEP_SECONDS));
    let point = |time: i64| {
        let distance = |sample: &&TrafficSample| (seconds(sample) - time).abs();
        let nearest = nodes
            .iter()
            .filter_map(|node| node.history.iter().min_by_key(distance));
        // A node adds nothing before it started. Its newest sample may be a whole step old.
        let nearest = nearest.filter(|sample| {
            (-STEP_SECONDS..=STEP_SECONDS / 2).contains(&(seconds(sample) - time))
        });
        let mut sum = nearest.copied().reduce(add)?;
        sum.time = Some(prost_types::Timestamp {
            seconds: time,
            nanos: 0,
        });
        Some(sum)
    };
    times.filter_map(point).collect()
}

fn add(mut sum: TrafficSample, other: TrafficSample) -> TrafficSample {
    sum.connections += other.connections;
    sum.received_messages_per_second += other.received_messages_per_second;
    sum.sent_messages_per_second += other.sent_messages_per_second;
    sum.received_bytes_per_second += other.received_bytes_per_second;
    sum.sent_bytes_per_second += other.sent_bytes_per_second;
    sum.dropped_messages_per_second += other.dropped_messages_per_second;
    sum.refused_logins_per_second += other.refused_logins_per_second;
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_that_start_and_tick_apart_add_up_without_gaps() {
        let node = |connections, times: &[i64]| {
            let sample = |seconds: &i64| TrafficSample {
                time: Some(prost_types::Timestamp {
                    seconds: *seconds,
                    nanos: 0,
                }),
                connections,
                ..TrafficSample::default()
            };
            NodeStatistics {
                history: times.iter().map(sample).collect(),
                ..NodeStatistics::default()
            }
        };
        let sums = sum_histories(&[
            node(1, &[1_001, 1_011, 1_022, 1_032]),
            node(10, &[1_030, 1_040]),
            node(100, &[]),
        ]);
        assert_eq!(
            Vec::from_iter(sums.iter().map(|sum| sum.connections)),
            [1, 1, 1, 11, 11]
        );
    }
}
