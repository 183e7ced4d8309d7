//! Notices when the network or the disk is too slow for the timeouts, and names the setting that helps.
//!
//! Round trips come from probes, which run every second while a member is silent or there is no quorum. Syncs come from `upkeep`.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::settings::{ELECTION, HEARTBEAT};

/// A sample counts this long.
const MAX_AGE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Latency {
    scale: u32,
    measured: Mutex<Measured>,
}

#[derive(Debug, Default)]
struct Measured {
    syncs: Samples,
    /// By name: the round trips to a peer, and its `timing.scale`.
    peers: BTreeMap<String, (Samples, u32)>,
}

/// The last three measurements: one slow sync, or a probe that had to open a connection, is no reason to warn.
#[derive(Debug, Default)]
struct Samples {
    last: [Duration; 3],
    at: Option<Instant>,
}

impl Samples {
    fn add(&mut self, took: Duration) {
        if !self.is_recent() {
            self.last = Default::default();
        }
        self.last = [self.last[1], self.last[2], took];
        self.at = Some(Instant::now());
    }

    fn is_recent(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < MAX_AGE)
    }

    /// The shortest in milliseconds, and the scale that it needs if `limit` holds at scale 1.
    fn needs(&self, limit: Duration) -> (u128, u128) {
        let least = self.last.iter().min().filter(|_| self.is_recent());
        let millis = least.map_or(0, Duration::as_millis);
        (millis, millis / limit.as_millis() + 1)
    }
}

impl Latency {
    pub(super) fn new(scale: u32) -> Self {
        Self {
            scale,
            measured: Mutex::default(),
        }
    }

    pub(super) fn note_sync(&self, took: Duration) {
        self.lock().syncs.add(took);
    }

    /// `scale` is that of the peer, 0 if its release has none.
    pub(super) fn note_round_trip(&self, peer: &str, took: Duration, scale: u32) {
        let peers = &mut self.lock().peers;
        peers.retain(|_, (samples, _)| samples.is_recent());
        let known = peers.entry(peer.to_owned()).or_default();
        known.0.add(took);
        known.1 = scale.max(1);
    }

    /// For `cluster status`; `me` is the name of this node.
    pub(super) fn warnings(&self, me: &str) -> Vec<String> {
        let (measured, scale) = (self.lock(), self.scale);
        let too_slow = |what: String, (millis, needed): (u128, u128)| {
            (needed > u128::from(scale)).then(|| {
                format!("{what} takes {millis} ms, too long for timing.scale = {scale}: set timing.scale = {needed} on all nodes")
            })
        };
        // An election waits for two syncs in a row, the candidate's and a voter's.
        let syncs = measured.syncs.needs(ELECTION.0 / 2);
        let mut warnings = Vec::from_iter(too_slow(format!("a disk sync on {me}"), syncs));
        for (peer, (samples, theirs)) in &measured.peers {
            let round_trips = samples.needs(HEARTBEAT * 9 / 10);
            warnings.extend(too_slow(
                format!("a round trip from {me} to {peer}"),
                round_trips,
            ));
            if samples.is_recent() && *theirs != scale {
                let mut both = [(me, scale), (peer, *theirs)];
                both.sort_unstable();
                let [(a, of_a), (b, of_b)] = both;
                warnings.push(format!("timing.scale is {of_a} on {a} and {of_b} on {b}: set the same value on all nodes"));
            }
        }
        warnings
    }

    fn lock(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_delay_names_the_scale_that_it_needs() {
        let latency = Latency::new(1);
        for millis in [900, 5, 410, 410] {
            latency.note_sync(Duration::from_millis(millis));
            latency.note_round_trip("n1", Duration::from_millis(205), 0);
            assert_eq!(latency.warnings("n0"), [""; 0]);
        }
        latency.note_sync(Duration::from_millis(450));
        latency.note_round_trip("n1", Duration::from_millis(205), 3);
        assert_eq!(
            latency.warnings("n0"),
            [
                "a disk sync on n0 takes 410 ms, too long for timing.scale = 1: set timing.scale = 3 on all nodes",
                "timing.scale is 1 on n0 and 3 on n1: set the same value on all nodes",
            ]
        );
        tokio::time::sleep(MAX_AGE).await;
        assert_eq!(latency.warnings("n0"), [""; 0]);
    }
}
