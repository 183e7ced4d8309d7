//! What the services need of the cluster: its state, and changes of it.
//!
//! In a node this is its control; tests use one replica. During a call with a token, each read and each command fails unless
//! that token is valid in the state that it reads or changes.

use std::{fmt, sync::Arc, time::Duration};

use mainstay_core::{
    state::{
        catalog::Change,
        data_groups::{DataGroup, DataGroupEdit},
        replica::{Command, Outcome, Replica},
        spools::{Partition, PartitionId},
        stalls::Stalls,
    },
    time::{ClusterTime, MessageTime, WallTime},
};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::{
    cluster::{
        control::{Handle, Unavailable},
        raft::RaftHandle,
    },
    runtime::tasks::clock,
    transport::caller_record::CallerRecord,
};

/// How long a read waits for a leader: longer than the next one takes, and as long as a change waits for a full queue.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const READ_PAUSE: Duration = Duration::from_millis(50);
/// How long a read waits for the reports of data groups. One that has just lost its quorum must not hold up the rest.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const REPORT_PAUSE: Duration = Duration::from_millis(5);

/// Reads and changes the agreed state.
#[tonic::async_trait]
pub trait ClusterState: fmt::Debug + Send + Sync + 'static {
    /// The time of day, as [`WallTime::cut_to_millis`] gives it.
    fn now(&self) -> WallTime;

    /// What sessions expire by; up to a second old.
    fn cluster_time(&self) -> ClusterTime {
        self.newest().time().unwrap_or_default()
    }

    /// What messages expire by.
    fn message_time(&self) -> MessageTime {
        self.cluster_time().into()
    }

    /// The newest state that this node has seen; another node may be ahead.
    fn newest(&self) -> Arc<Replica>;

    /// Whether this node holds a lease. [`Self::newest`] then has every change for which [`Self::change`] has returned on any node.
    fn is_serving(&self) -> bool {
        false
    }

    /// Fails unless the token of the current call, if any, is valid in `state`.
    fn check_caller(&self, state: &Replica) -> Result<(), Unavailable> {
        match CallerRecord::token() {
            Some(token) if !state.tokens().is_valid(token, self.now()) => {
                Err(Unavailable::TokenInvalid)
            }
            _ => Ok(()),
        }
    }

    /// The groups and integrations that make no progress.
    fn stalls(&self) -> Arc<Stalls> {
        Arc::default()
    }

    /// The cluster's ID, and the name of this node; empty as long as there is none.
    fn names(&self) -> (String, String);

    /// A state that has all that was answered before the call.
    async fn read(&self) -> Result<Arc<Replica>, Unavailable>;

    /// `state`, or a later one in which the available data groups have reported their backlogs since.
    async fn refresh_backlogs(&self, state: Arc<Replica>) -> Arc<Replica> {
        state
    }

    /// As [`Self::read`], for a response that shows a backlog.
    async fn read_with_backlogs(&self) -> Result<Arc<Replica>, Unavailable> {
        let state = self.read().await?;
        Ok(self.refresh_backlogs(state).await)
    }

    /// As [`Self::read`], with the partitions of all data groups moved into it; and warnings about what it lacks.
    async fn read_for_backup(&self) -> Result<(Arc<Replica>, Vec<String>), Status> {
        Ok((self.read().await?, Vec::new()))
    }

    /// The consensus, whose log a backup follows.
    fn consensus(&self) -> Option<&RaftHandle> {
        None
    }

    /// A partition as of `state` or later, whichever log stores it; `None` if it was removed. Reading its records blocks.
    async fn read_partition(
        &self,
        state: &Replica,
        id: PartitionId,
    ) -> Result<Option<Arc<Partition>>, Status> {
        Ok(state.spools().partition(id).cloned())
    }

    /// Changes the catalog; returns when every node that is up has applied it, with a state that has it. So a
    /// revocation is complete when it is answered.
    async fn change(&self, change: Change) -> Result<(Outcome, Arc<Replica>), Unavailable>;

    /// Changes the catalog; returns when this node has applied it.
    async fn propose(&self, change: Change) -> Result<Outcome, Unavailable>;

    /// As [`Self::propose`], for a command that is not about the catalog.
    async fn propose_command(&self, command: Command) -> Result<Outcome, Unavailable>;

    /// Returns when every node that is up has applied what this one has.
    async fn wait_for_all_nodes(&self) -> Result<(), Unavailable>;
}

#[tonic::async_trait]
impl ClusterState for Handle {
    fn now(&self) -> WallTime {
        clock::wall_millis()
    }

    fn cluster_time(&self) -> ClusterTime {
        Handle::cluster_time(self)
    }

    fn message_time(&self) -> MessageTime {
        Handle::message_time(self)
    }

    fn newest(&self) -> Arc<Replica> {
        self.state()
    }

    fn is_serving(&self) -> bool {
        Handle::is_serving(self)
    }

    fn stalls(&self) -> Arc<Stalls> {
        Handle::stalls(self)
    }

    fn names(&self) -> (String, String) {
        Handle::names(self)
    }

    async fn read(&self) -> Result<Arc<Replica>, Unavailable> {
        let deadline = clock::now() + READ_TIMEOUT;
        loop {
            match self.linearizable_state().await {
                Err(Unavailable::NoQuorum) if clock::now() < deadline => sleep(READ_PAUSE).await,
                Ok(state) if self.awaits_level_above(&state) => sleep(READ_PAUSE).await,
                Ok(state) => return self.check_caller(&state).map(|()| state),
                Err(error) => return Err(error),
            }
        }
    }

    async fn refresh_backlogs(&self, state: Arc<Replica>) -> Arc<Replica> {
        if state.data_groups().partitions().next().is_none() || !self.is_serving() {
            return state;
        }
        let reported = async {
            let request = Command::DataGroups(Box::new(DataGroupEdit::RequestReports));
            if self.propose_command(request).await.is_ok() {
                while !have_reported(&state, &self.state()) {
                    sleep(REPORT_PAUSE).await;
                }
            }
        };
        // Otherwise the last reports count.
        let _ = timeout(REPORT_TIMEOUT, reported).await;
        self.state()
    }

    async fn read_for_backup(&self) -> Result<(Arc<Replica>, Vec<String>), Status> {
        let state = self.read().await?;
        if state.data_groups().iter().next().is_none() {
            return Ok((state, Vec::new()));
        }
        let state = self.raft().consistent_cut().await?;
        self.check_caller(&state)?;
        Ok((Arc::new(state), Vec::new()))
    }

    fn consensus(&self) -> Option<&RaftHandle> {
        Some(self.raft())
    }

    async fn read_partition(
        &self,
        state: &Replica,
        id: PartitionId,
    ) -> Result<Option<Arc<Partition>>, Status> {
        self.raft().read_partition(state, id).await
    }

    async fn change(&self, change: Change) -> Result<(Outcome, Arc<Replica>), Unavailable> {
        for_caller(self).change(change).await
    }

    async fn propose(&self, change: Change) -> Result<Outcome, Unavailable> {
        self.propose_command(Command::Change(Box::new(change)))
            .await
    }

    async fn propose_command(&self, command: Command) -> Result<Outcome, Unavailable> {
        for_caller(self).propose(command).await
    }

    async fn wait_for_all_nodes(&self) -> Result<(), Unavailable> {
        Handle::wait_for_all_nodes(self, self.state().applied()).await
    }
}

/// A handle whose commands depend on the token of the current call.
pub(crate) fn for_caller(control: &Handle) -> Handle {
    control.with_token(CallerRecord::token())
}

/// A report that covers a command relayed after `before` also covers every append that was acknowledged before it.
fn have_reported(before: &Replica, now: &Replica) -> bool {
    let is_awaited = |group: &DataGroup| {
        let earlier = before
            .data_groups()
            .get(group.id)
            .filter(|earlier| before.is_available(earlier));
        now.is_available(group)
            && earlier.is_some_and(|earlier| group.relay.first() <= earlier.relay.end())
    };
    !now.data_groups().iter().any(is_awaited)
}
