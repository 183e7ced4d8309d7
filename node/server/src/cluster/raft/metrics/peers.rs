//! The metrics with a `peer` label. The metrics library never frees a series, so these are kept here for the current members
//! only, and appended to each scrape by `admin`. Like the library's recorder, they are global to the process.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{KIND, PEER_RTT, REPLICATION_LAG};

pub(super) const LAG_HELP: &str = "Log entries not yet replicated to a peer; on the leader only";
pub(super) const RTT_HELP: &str = "Round-trip time of heartbeats to peers";
/// Upper bounds in seconds, as released.
const RTT_BUCKETS: [f64; 14] = [
    0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

static PEERS: Mutex<Peers> = Mutex::new(Peers(BTreeMap::new()));

/// Replaces the peers: the name of each, and its lag if this node leads. The series of all others are dropped.
pub(in crate::cluster::raft) fn set_peers(peers: &[(&str, Option<u64>)]) {
    lock().set(peers);
}

pub(in crate::cluster::raft) fn round_trip(peer: &str, took: Duration) {
    lock().record_round_trip(peer, took);
}

/// Appends the series in the text format of Prometheus.
pub(crate) fn write_peers(text: &mut String) {
    // Writing to a string does not fail.
    let _ = lock().write(text);
}

fn lock() -> MutexGuard<'static, Peers> {
    PEERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// By name.
#[derive(Debug, Default)]
struct Peers(BTreeMap<String, Peer>);

#[derive(Debug, Default)]
struct Peer {
    lag: Option<u64>,
    /// Cumulative, as in the text format.
    buckets: [u64; RTT_BUCKETS.len()],
    count: u64,
    sum: Duration,
}

impl Peers {
    fn set(&mut self, peers: &[(&str, Option<u64>)]) {
        for (name, _) in peers {
            if !self.0.contains_key(*name) {
                self.0.insert((*name).to_owned(), Peer::default());
            }
        }
        self.0.retain(|name, peer| {
            // A node with a new disk has the name of its former self for a moment.
            let named = peers.iter().filter(|(other, _)| other == name);
            let lag = named.map(|(_, lag)| *lag).max();
            peer.lag = lag.flatten();
            lag.is_some()
        });
    }

    fn record_round_trip(&mut self, name: &str, took: Duration) {
        // A response can arrive after its sender was removed.
        let Some(peer) = self.0.get_mut(name) else {
            return;
        };
        for (count, bound) in peer.buckets.iter_mut().zip(RTT_BUCKETS) {
            *count += u64::from(took.as_secs_f64() <= bound);
        }
        peer.count += 1;
        peer.sum += took;
    }

    fn write(&self, text: &mut String) -> fmt::Result {
        let (mut lags, mut trips) = (String::new(), String::new());
        let (kind, group) = KIND;
        for (name, peer) in &self.0 {
            let name = metrics_exporter_prometheus::formatting::sanitize_label_value(name);
            if let Some(lag) = peer.lag {
                writeln!(
                    lags,
                    "{REPLICATION_LAG}{{{kind}=\"{group}\",peer=\"{name}\"}} {lag}"
                )?;
            }
            let (count, sum) = (peer.count, peer.sum.as_secs_f64());
            if count == 0 {
                continue;
            }
            for (count, bound) in peer.buckets.iter().zip(RTT_BUCKETS) {
                writeln!(
                    trips,
                    "{PEER_RTT}_bucket{{peer=\"{name}\",le=\"{bound}\"}} {count}"
                )?;
            }
            writeln!(
                trips,
                "{PEER_RTT}_bucket{{peer=\"{name}\",le=\"+Inf\"}} {count}"
            )?;
            writeln!(trips, "{PEER_RTT}_sum{{peer=\"{name}\"}} {sum}")?;
            writeln!(trips, "{PEER_RTT}_count{{peer=\"{name}\"}} {count}")?;
        }
        for (name, kind, help, series) in [
            (REPLICATION_LAG, "gauge", LAG_HELP, lags),
            (PEER_RTT, "histogram", RTT_HELP, trips),
        ] {
            if !series.is_empty() {
                writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{series}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    fn text(peers: &Peers) -> String {
        let mut text = String::new();
        peers.write(&mut text).unwrap();
        text
    }

    #[test]
    fn the_text_is_that_of_the_metrics_library() {
        let (mut peers, took) = (Peers::default(), Duration::from_millis(250));
        peers.set(&[("n1", Some(7))]);
        peers.record_round_trip("n1", took);
        let builder = PrometheusBuilder::new().set_buckets(&RTT_BUCKETS).unwrap();
        let recorder = builder.build_recorder();
        metrics::with_local_recorder(&recorder, || {
            metrics::describe_gauge!(REPLICATION_LAG, LAG_HELP);
            metrics::describe_histogram!(PEER_RTT, RTT_HELP);
            metrics::gauge!(REPLICATION_LAG, &[KIND, ("peer", "n1")]).set(7.0);
            metrics::histogram!(PEER_RTT, "peer" => "n1").record(took);
        });
        assert_eq!(text(&peers), recorder.handle().render());
    }

    #[test]
    fn a_former_leader_has_no_lag_and_a_former_member_no_series() {
        let mut peers = Peers::default();
        peers.set(&[("n1", Some(7))]);
        peers.record_round_trip("n1", Duration::ZERO);
        peers.set(&[("n1", None)]);
        assert!(text(&peers).contains(PEER_RTT) && !text(&peers).contains(REPLICATION_LAG));
        peers.set(&[]);
        peers.record_round_trip("n1", Duration::ZERO);
        assert!(peers.0.is_empty());
    }
}
