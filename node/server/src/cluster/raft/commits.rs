//! Makes commits cheaper. openraft announces each with an empty append, and waits for its response.
//!
//! A learner gets entries together with their commit: no commit depends on it, and it can apply nothing earlier. A voter gets the
//! commit without responding; if that is lost, the next heartbeat repeats it. openraft never sees a response that was not sent.

use std::time::Duration;

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::types::{LogId, TypeConfig};

/// Entries leave after this without their commit: the learner may just have become a voter.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(50);
/// After such a timeout, entries do not wait for this long: where commits are slow, waiting only adds latency.
const SLOW_PERIOD: Duration = Duration::from_secs(5);

type Append = AppendEntriesRequest<TypeConfig>;

pub(super) trait Follower: Send + 'static {
    fn is_learner(&self) -> bool;

    /// Sends an empty append that follows acknowledged entries, and expects no response. `false` if that is not possible.
    fn notify(&self, commit: &Append) -> bool;
}

/// Takes the appends of one replication session, each of which is polled only after its predecessor has succeeded, and gives those
/// that need a response. The first always does, so heartbeats and probes are unchanged.
pub(super) fn shorten_commits(
    appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    committed: watch::Receiver<Option<LogId>>,
    follower: impl Follower,
) -> BoxStream<'static, Append> {
    let session = Session {
        committed,
        follower,
        known: None,
        waits_from: Instant::now(),
    };
    let remaining = stream::unfold(
        (appends, session),
        |(mut appends, mut session)| async move {
            let mut append = appends.next().await?;
            while session.needs_no_response(&append) {
                append = appends.next().await?;
            }
            if session.follower.is_learner() {
                session.add_commit(&mut append).await;
            }
            session.known = Some(commit_of(&append));
            Some((append, (appends, session)))
        },
    );
    remaining.boxed()
}

struct Session<F> {
    committed: watch::Receiver<Option<LogId>>,
    follower: F,
    /// [`commit_of`] the last append; `None` before the first.
    known: Option<Option<LogId>>,
    waits_from: Instant,
}

impl<F: Follower> Session<F> {
    /// Whether an append is a commit that the follower has already, or has been notified of now.
    fn needs_no_response(&mut self, append: &Append) -> bool {
        let Some(known) = self.known.filter(|_| append.entries.is_empty()) else {
            return false;
        };
        let commit = commit_of(append);
        self.known = Some(commit.max(known));
        commit <= known || self.follower.notify(append)
    }

    async fn add_commit(&mut self, append: &mut Append) {
        let last = append.entries.last().map(|entry| entry.log_id);
        if last <= append.leader_commit || Instant::now() < self.waits_from {
            return;
        }
        let commit = timeout(COMMIT_TIMEOUT, self.committed.wait_for(|id| *id >= last)).await;
        let Ok(Ok(commit)) = commit else {
            self.waits_from = Instant::now() + SLOW_PERIOD;
            return;
        };
        // The commit of a later leader says nothing about these entries.
        if commit.is_some_and(|id| *id.leader_id == append.vote.leader_id.term) {
            append.leader_commit = *commit;
        }
    }
}

/// What the receiver of an append knows to be committed.
fn commit_of(append: &Append) -> Option<LogId> {
    let last = append.entries.last().map(|entry| entry.log_id);
    append.leader_commit.min(last.or(append.prev_log_id))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use openraft::EntryPayload;

    use super::*;
    use crate::cluster::raft::types::{CommittedLeaderId, LogEntry, Vote};

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term), index)
    }

    /// From the leader of term 1, with the entries after `previous` up to `last`.
    fn append(previous: u64, last: u64, commit: u64) -> Append {
        let entry = |index| LogEntry {
            log_id: id(1, index),
            payload: EntryPayload::Blank,
        };
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(1, previous)),
            entries: (previous + 1..=last).map(entry).collect(),
            leader_commit: Some(id(1, commit)),
        }
    }

    #[derive(Clone, Default)]
    struct Peer {
        is_learner: bool,
        has_streams: bool,
        notified: Arc<Mutex<Vec<u64>>>,
    }

    impl Follower for Peer {
        fn is_learner(&self) -> bool {
            self.is_learner
        }

        fn notify(&self, commit: &Append) -> bool {
            let index = commit.leader_commit.unwrap().index;
            self.notified
                .lock()
                .unwrap()
                .extend(self.has_streams.then_some(index));
            self.has_streams
        }
    }

    /// The number of entries and the commit index of each append that needs a response.
    async fn sent(appends: Vec<Append>, committed: LogId, peer: &Peer) -> Vec<(usize, u64)> {
        let committed = watch::Sender::new(Some(committed));
        let appends = shorten_commits(stream::iter(appends), committed.subscribe(), peer.clone());
        appends
            .map(|append| (append.entries.len(), append.leader_commit.unwrap().index))
            .collect()
            .await
    }

    fn entries_then_commit() -> Vec<Append> {
        vec![append(5, 7, 5), append(7, 7, 7), append(7, 7, 8)]
    }

    fn peer(is_learner: bool, has_streams: bool) -> Peer {
        Peer {
            is_learner,
            has_streams,
            ..Peer::default()
        }
    }

    #[tokio::test]
    async fn a_learner_gets_entries_and_commit_in_one_append() {
        let learner = peer(true, true);
        assert_eq!(
            sent(entries_then_commit(), id(1, 7), &learner).await,
            [(2, 7)]
        );
        assert!(learner.notified.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_voter_gets_the_commit_once_and_responds_only_without_streams() {
        let voter = peer(false, true);
        assert_eq!(
            sent(entries_then_commit(), id(1, 7), &voter).await,
            [(2, 5)]
        );
        assert_eq!(*voter.notified.lock().unwrap(), [7]);
        assert_eq!(
            sent(entries_then_commit(), id(1, 7), &peer(false, false)).await,
            [(2, 5), (0, 7)]
        );
    }

    #[tokio::test]
    async fn entries_leave_without_a_commit_that_is_late_or_of_another_leader() {
        for committed in [id(1, 5), id(2, 9)] {
            assert_eq!(
                sent(entries_then_commit(), committed, &peer(true, true)).await,
                [(2, 5)]
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_commits_are_waited_for_only_once() {
        let started = Instant::now();
        let appends = vec![append(5, 6, 5), append(6, 7, 5), append(7, 8, 5)];
        assert_eq!(sent(appends, id(1, 5), &peer(true, true)).await.len(), 3);
        assert!((COMMIT_TIMEOUT..COMMIT_TIMEOUT * 2).contains(&started.elapsed()));
    }

    #[tokio::test]
    async fn a_heartbeat_always_needs_a_response() {
        assert_eq!(
            sent(vec![append(7, 7, 7)], id(1, 7), &peer(true, true)).await,
            [(0, 7)]
        );
    }
}
