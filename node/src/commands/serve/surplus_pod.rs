//! Whether a pod that is told to end is one too many: then its node leaves the cluster.
//!
//! Kubernetes sends the same signal for a restart, an eviction and a smaller number of pods. Only the StatefulSet tells them apart.
//! A surplus pod that is down cannot leave, so the leader removes its member.

use std::{convert::Infallible, time::Duration};

use mainstay_server::{
    cluster::{control, raft::RaftHandle},
    config::Kubernetes,
    runtime::{
        causes::WithCauses,
        kubernetes::{ApiServer, Error, PodCount},
        logging::Throttle,
    },
};
use tokio::time::{Instant, sleep, sleep_until};

/// How long a node asks that the quorum can do without. The drain takes about as long, so a restart is hardly delayed.
const SHORT_PATIENCE: Duration = Duration::from_secs(4);
/// How long a node asks whose end would cost the quorum. The chart's grace period leaves it 20 s more to leave the cluster.
const LONG_PATIENCE: Duration = Duration::from_secs(50);
/// Between two questions, unless the API server asks for more.
const PAUSE: Duration = Duration::from_secs(1);
/// Between two checks of the leader for surplus members.
const CHECK_PERIOD: Duration = Duration::from_secs(3);

/// While this node leads, removes the members of surplus pods that are down. They would stay voters, of which the disruption budget
/// knows nothing. It asks Kubernetes only while a member is silent.
pub(super) async fn remove_dead_members(
    config: Kubernetes,
    control: control::Handle,
) -> Result<(), Infallible> {
    let (raft, set) = (control.raft(), config.stateful_set.as_deref());
    let server = ApiServer::of_pod(config.service_account.clone());
    let warnings = Throttle::per_minute();
    loop {
        sleep(CHECK_PERIOD).await;
        if !raft.group_view().borrow().leads {
            continue;
        }
        let mut silent = raft.members();
        silent.retain(|member| {
            let state = control.state();
            let running = state.node(member.node).and_then(|node| node.incarnation);
            member.node != raft.node()
                && !raft.was_heard_lately(member.node)
                && running.is_none()
                && state.departure(member.node).is_none()
        });
        if silent.is_empty() {
            continue;
        }
        let count = match server.pod_count(set.unwrap_or_default()).await {
            Ok(count) => count,
            Err(error) => {
                if warnings.take("kubernetes").is_some() {
                    tracing::warn!(error = %WithCauses(&error), "cannot check whether a silent member's pod is surplus");
                }
                continue;
            }
        };
        for member in silent {
            let ordinal = config.ordinal(&member.name);
            if !ordinal.is_some_and(|ordinal| count.has_too_many(ordinal)) {
                continue;
            }
            let node = &member.name;
            match control.let_dead_leave(member.node).await {
                Ok(()) => tracing::info!(node, "removing the member of a surplus pod that is down"),
                Err(error) if warnings.take(node).is_some() => {
                    tracing::warn!(node, %error, "cannot remove the member of a surplus pod yet");
                }
                Err(_) => {}
            }
        }
    }
}

/// Asks Kubernetes. Without an answer nobody leaves: a node that restarts is needed, and one that is gone can be removed later.
pub(super) async fn is_surplus(config: &Kubernetes, name: &str, raft: &RaftHandle) -> bool {
    // The first pod is never one too many.
    let (Some(set), Some(ordinal @ 1..)) = (&config.stateful_set, config.ordinal(name)) else {
        return false;
    };
    let server = ApiServer::of_pod(config.service_account.clone());
    let is_needed =
        || async { !raft.members().is_empty() && !raft.has_quorum_without_this_node().await };
    let Some(count) = keep_asking(|| server.pod_count(set), is_needed).await else {
        return false;
    };
    let (pods, is_surplus) = (count.wanted, count.has_too_many(ordinal));
    tracing::info!(
        pods,
        is_surplus,
        "asked Kubernetes how many pods there are to be"
    );
    is_surplus
}

/// `None` without an answer in time, or if the StatefulSet is gone. `is_needed` says whether the quorum depends on this node.
async fn keep_asking<A, N>(
    mut ask: impl FnMut() -> A,
    is_needed: impl Fn() -> N,
) -> Option<PodCount>
where
    A: Future<Output = Result<PodCount, Error>>,
    N: Future<Output = bool>,
{
    let start = Instant::now();
    let mut last_transient = start;
    let mut is_holding = false;
    loop {
        let error = match ask().await {
            Ok(count) => return Some(count),
            Err(Error::Refused { status: 404, .. }) => return None,
            Err(error) => error,
        };
        tracing::warn!(error = %WithCauses(&error), "cannot get the desired replica count from Kubernetes");
        let now = Instant::now();
        if error.is_transient() {
            last_transient = now;
        }
        let mut until = start + SHORT_PATIENCE;
        if now + PAUSE >= until && is_needed().await {
            // An API server that has just started can refuse everybody for a moment. A deleted Role stays deleted.
            until = (last_transient + SHORT_PATIENCE).min(start + LONG_PATIENCE);
            if now < until && !std::mem::replace(&mut is_holding, true) {
                tracing::info!(
                    "the quorum depends on this node: it keeps its vote and goes on asking Kubernetes"
                );
            }
        }
        if now >= until {
            tracing::warn!(
                "no response from Kubernetes: this node is exiting but remains a member"
            );
            return None;
        }
        let pause = error.retry_after().unwrap_or_default().max(PAUSE);
        let latest = if is_holding {
            start + LONG_PATIENCE
        } else {
            until
        };
        sleep_until((now + pause).min(latest)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const ONE_POD: PodCount = PodCount {
        wanted: 1,
        present: 3,
        is_deleted: false,
    };
    /// In place of a status: no answer.
    const SILENT: u16 = 0;

    /// Asks a server whose status depends on the second. Returns whether it answered, the seconds taken, and the questions asked.
    async fn outcome(
        status_at: impl Fn(u64) -> u16,
        retry_after: u64,
        is_needed: bool,
    ) -> (bool, u64, u32) {
        let (start, questions) = (Instant::now(), Cell::new(0));
        let ask = || async {
            questions.set(questions.get() + 1);
            match status_at(start.elapsed().as_secs()) {
                200 => Ok(ONE_POD),
                SILENT => {
                    sleep(Duration::from_secs(2)).await;
                    Err(Error::Silent(Duration::from_secs(2)))
                }
                status => Err(Error::Refused {
                    status,
                    message: String::new(),
                    retry_after: Some(Duration::from_secs(retry_after)),
                }),
            }
        };
        let count = keep_asking(ask, || async { is_needed }).await;
        (count.is_some(), start.elapsed().as_secs(), questions.get())
    }

    fn until(seconds: u64, status: u16) -> impl Fn(u64) -> u16 {
        move |now| if now < seconds { status } else { 200 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_the_quorum_needs_outlasts_45_seconds_and_ends_within_its_grace_period() {
        for (status, retry_after) in [
            (SILENT, 0),
            (429, 1),
            (429, 8),
            (429, 600),
            (500, 0),
            (503, 0),
        ] {
            let (is_answered, seconds, _) = outcome(until(45, status), retry_after, true).await;
            assert!(is_answered && seconds <= 50, "{status}: {seconds} s");
            let (is_answered, seconds, _) = outcome(|_| status, retry_after, true).await;
            assert!(
                !is_answered && (50..=52).contains(&seconds),
                "{status}: {seconds} s"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_that_leaves_a_quorum_is_hardly_delayed() {
        for (status, retry_after) in [(SILENT, 0), (429, 1), (429, 600), (503, 0)] {
            let (is_answered, seconds, _) = outcome(|_| status, retry_after, false).await;
            assert!(!is_answered && seconds <= 5, "{status}: {seconds} s");
        }
        assert_eq!(outcome(until(1, 429), 1, false).await, (true, 1, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_is_honored() {
        // At 0 and 4 s, when the node finds that it is needed, and at 14 and 24 s.
        assert_eq!(outcome(until(20, 429), 10, true).await, (true, 24, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn an_uninstalled_release_is_not_waited_for() {
        assert_eq!(outcome(|_| 404, 0, true).await, (false, 0, 1));
        assert_eq!(outcome(|_| 403, 0, true).await, (false, 4, 5));
        let restarting = |now| if now < 30 { 503 } else { until(32, 403)(now) };
        assert!(outcome(restarting, 0, true).await.0);
    }
}
