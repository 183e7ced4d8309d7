//! One node from start to end.
//!
//! Its end, step by step:
//!
//! 1. `Node::run` gets the signal and calls `Drainer::end`. `Drainer::follow_orders` makes the node unready and waits for
//!    `drain.delay_seconds`, in which clients still connect. Meanwhile `hand_leadership_over` has another node lead.
//! 2. `Drainer::send_clients_away` refuses new clients and closes the others at a rate. `Node::send_clients_away` waits for that, and
//!    ends the API as soon as clients are refused.
//! 3. `Node::end` asks the cluster to let the node go, if it is to leave. It has control close the clients that are left and commit
//!    the end of the incarnation (`RunningIncarnation::drain` in the core).
//! 4. It writes the connection log to disk and stops Raft and all tasks.

use std::{sync::Arc, time::Duration};

use mainstay_server::{
    admin,
    cluster::{control, raft},
    config::Kubernetes,
    drain::{Drainer, EndRequest},
    mqtt::listener::Gate,
    runtime::{open_files::Files, tasks::Tasks},
    storage::connection_log,
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::commands::serve::{
    Error,
    service_manager::ServiceManager,
    signals::{Signals, end_of_stdin},
    surplus_pod::is_surplus,
};

// SIGTERM promises an end within 10 s with the default settings of `[drain]`: these are the longest times of the stages
// behind them. `node/docs/operate/drain-and-restart.md` has their sum.
const LEADERSHIP: Duration = Duration::from_secs(1);
/// Leadership, last answers to clients, and the node's own end: until so long after the signal, or as long as follows.
const OWN_END_BY: Duration = Duration::from_secs(8);
const OWN_END: Duration = Duration::from_secs(2);
/// A node that never served has no clients, and without a majority it could not say its end.
const UNSERVED: Duration = Duration::from_secs(1);
/// Until the leader has given the vote of a node that leaves to another one, and dropped the node from the members.
const LEAVE: Duration = Duration::from_secs(60);
/// Between two tries to leave.
const ASK_AGAIN: Duration = Duration::from_secs(1);
const REPLICA_CHECK: Duration = Duration::from_millis(200);
const REST: Duration = Duration::from_secs(1);

/// How the process is run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    /// Drain and exit when standard input ends: the parent is gone.
    pub exit_with_stdin: bool,
}

/// A node that was started.
pub(super) struct Node {
    pub(super) name: Arc<str>,
    pub(super) data: std::path::PathBuf,
    pub(super) kubernetes: Kubernetes,
    pub(super) tasks: Tasks,
    pub(super) control: control::Handle,
    pub(super) raft: raft::RaftHandle,
    pub(super) gate: Gate,
    pub(super) drainer: Drainer,
    /// What has the node end beside signals.
    pub(super) end_requests: mpsc::Receiver<EndRequest>,
    pub(super) admin: admin::ProbeState,
    pub(super) log: connection_log::ConnectionLogStore,
    /// Cancelled when the API takes no more requests.
    pub(super) api: CancellationToken,
}

impl Node {
    pub(super) async fn run(
        &mut self,
        options: Options,
        mut signals: Signals,
        manager: &ServiceManager,
    ) -> Result<(), Error> {
        tracing::info!(node = %self.name, version = env!("CARGO_PKG_VERSION"), "started");
        let hangups = signals.hangups();
        let (mut request, is_hurried) = tokio::select! {
            signal = signals.end() => {
                tracing::info!(signal, "draining");
                (EndRequest::Restart, false)
            }
            () = end_of_stdin(), if options.exit_with_stdin => {
                tracing::info!(signal = "end of standard input", "draining");
                // The parent is gone, and the other nodes with it.
                (EndRequest::Restart, true)
            }
            Some(request) = self.end_requests.recv() => {
                tracing::info!(?request, "draining");
                (request, false)
            }
            () = self.tasks.stop().cancelled() => match self.tasks.failure() {
                Some(failure) => return Err(Error::Failed(failure)),
                None => (EndRequest::Restart, true),
            },
            why = self.raft.failed() => return Err(Error::Consensus { why: why.to_string() }),
            never = manager.follow(|| self.admin.is_ready(), hangups) => match never {},
        };
        if request == EndRequest::Leave {
            // Nothing limits the time of `node leave`, and a backlog can take long to copy.
            tokio::select! {
                () = self.hand_replicas_over() => {}
                signal = signals.end() => tracing::info!(signal, "no longer waiting for the replicas"),
                why = self.raft.failed() => return Err(Error::Consensus { why: why.to_string() }),
                () = self.tasks.stop().cancelled() => {}
            }
        }
        let told = Instant::now();
        manager.stopping(self.drainer.longest() + OWN_END_BY + LEAVE);
        // The time in which Kubernetes does not answer is part of this, since the grace period is not extended for it.
        let leave_by = told + self.drainer.longest() + LEAVE;
        self.drainer.end();
        if !is_hurried {
            let is_surplus = is_surplus(&self.kubernetes, &self.name, &self.raft);
            let sent_away = self.send_clients_away(&mut signals);
            if let (true, ()) = tokio::join!(is_surplus, sent_away) {
                request = EndRequest::Leave;
            }
        }
        self.end(request, told, leave_by).await;
        Ok(())
    }

    /// Gives clients and load balancers the time that the settings say, unless a second signal comes.
    async fn send_clients_away(&self, signals: &mut Signals) {
        let sent_away = async {
            self.drainer.refuses_clients().await;
            self.api.cancel();
            self.drainer.closed_clients().await;
        };
        tokio::select! {
            // Whoever is left after that is closed at once.
            _ = timeout(self.drainer.longest(), sent_away) => {}
            signal = signals.end_again() => tracing::info!(signal, "closing all clients at once"),
            _ = self.raft.failed() => {}
            () = self.tasks.stop().cancelled() => {}
        }
    }

    /// Closes the clients that are left and commits the own end. The drainer has handed the leadership over before; this tries
    /// once more. Each stage is bounded; what is not done by then is left to the others' `down_after`.
    async fn end(&self, request: EndRequest, told: Instant, leave_by: Instant) {
        self.gate.close();
        self.api.cancel();
        // Only a running incarnation can ask for it.
        let leaves = request == EndRequest::Leave && self.leave(leave_by).await;
        if leaves
            && timeout_at(leave_by - OWN_END, self.hand_replicas_over())
                .await
                .is_err()
        {
            tracing::warn!(
                "this node is exiting before its replicas of data groups were replaced: it remains a member, so keep its data directory"
            );
        }
        let by = (told + OWN_END_BY).max(Instant::now() + OWN_END);
        let transfer = timeout(LEADERSHIP, self.raft.transfer_leader());
        if transfer.await.is_ok_and(|moved| moved) {
            tracing::info!("leadership handed over");
        }
        let clients = async {
            self.control.drain().await;
            self.control.drained().await;
        };
        let by = match self.control.is_started() {
            true => by,
            false => Instant::now() + UNSERVED,
        };
        if timeout_at(by, clients).await.is_err() {
            tracing::warn!(
                "the drain timed out; the other nodes will declare this node down after down_after"
            );
        }
        if leaves {
            super::passwords::remove(&self.data);
            match timeout_at(leave_by, self.raft.left()).await {
                Ok(()) => tracing::info!("this node has left the cluster"),
                Err(_) => {
                    tracing::warn!(
                        "the leader did not remove this node in time; it will do so later"
                    )
                }
            }
        }
        // Who was closed by the drain is to be found in the log.
        self.log.flush().await;
        let stop_tasks = async {
            self.tasks.stop().cancel();
            // The last writes have when the drain closed each client.
            self.tasks.saved(REST).await
        };
        // Raft is told first: control ends with the tasks, and Raft fails if it then applies an entry.
        let (stopped, saved) =
            tokio::join!(biased; timeout(REST, self.raft.shutdown()), stop_tasks);
        if stopped.is_err() {
            tracing::warn!("the consensus did not stop in time");
        }
        if !saved {
            tracing::warn!("timed out writing device activity, token usage or the connection log");
        }
        tracing::info!("drained");
    }

    /// Waits until other nodes have taken this node's replicas of data groups.
    async fn hand_replicas_over(&self) {
        if self.control.hosts_needed_replica() {
            tracing::info!(
                "waiting until other nodes have copied this node's replicas of data groups"
            );
        }
        while self.control.hosts_needed_replica() {
            tokio::time::sleep(REPLICA_CHECK).await;
            // A new incarnation cancels the departure.
            if self.control.state().departure(self.raft.node()).is_none() {
                self.leave(Instant::now() + LEAVE).await;
            }
        }
    }

    /// Asks the cluster to let this node go; whether it will.
    async fn leave(&self, by: Instant) -> bool {
        loop {
            let error = match timeout_at(by, self.control.leave()).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "timed out waiting for a response".to_owned(),
            };
            // Others may leave at the same time, the leader among them.
            if Instant::now() + ASK_AGAIN >= by {
                tracing::warn!(
                    error,
                    "this node is exiting but remains a member of the cluster"
                );
                return false;
            }
            tracing::info!(error, "this node cannot leave yet");
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }
}

/// The kernel's default hard limit of 4,096 open files leaves more than this.
const AMPLE_CONNECTIONS: usize = 3_000;

/// As many open files as the process may have; says so if they are too few for the clients that are allowed.
pub(super) fn claim_files(max_connections: usize) -> Files {
    let files = Files::claim();
    files.describe();
    let max = files.for_connections();
    // Few machines reach the default limit, and few installations need it.
    let is_default = max_connections == mainstay_server::config::Limits::default().max_connections;
    if max < max_connections && (!is_default || max < AMPLE_CONNECTIONS) {
        tracing::warn!(
            room = max,
            max_connections,
            "the hard limit of open files allows fewer connections than limits.max_connections"
        );
    } else if max < max_connections {
        tracing::info!(
            connections = max,
            "the hard limit of open files caps the connections"
        );
    }
    files
}
