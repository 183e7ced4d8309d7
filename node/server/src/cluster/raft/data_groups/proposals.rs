//! Brings the proposals of any node to the leader of a data group.
//!
//! Each group has a stream of its own, so one without a quorum blocks no other. A node without a replica does not know the leader:
//! it tries the replicas in turn, and one that does not lead names the leader. Control repeats a proposal that has failed.
//! After a failure, the next node forwards the proposals until a probe reaches the leader: a firewall may block only this node.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use mainstay_core::state::{data_groups::DataGroupId, replica::Entry};
use mainstay_proto::internal::v1::ProposeRequest;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::cluster::raft::{
    RaftHandle,
    appender::{PROPOSE_TIMEOUT, ProposeError, RelayOrder},
    group_routes::Route,
    proposals::status_of,
    shared::SharedRaft,
    wire,
};
use crate::cluster::transport::{CallStream, Endpoint};

/// Between two probes of a leader that is reached through another node.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

impl RaftHandle {
    /// Proposes an entry through the leader of a data group, in the order of the calls and first polls. Gives
    /// `Replica::progress_of` the entry in a state that has applied it, or `None` if it has failed or timed out.
    pub(crate) fn propose_to_group(
        &self,
        group: DataGroupId,
        entry: &Entry,
    ) -> BoxFuture<'static, Option<u64>> {
        let applying = self.send_to_leader(group, entry);
        if !matches!(entry, Entry::Direct { .. }) {
            return applying;
        }
        let metadata = Arc::clone(&self.shared);
        async move {
            let progress = applying.await?;
            confirm_not_replaced(&metadata, group).await?;
            Some(progress)
        }
        .boxed()
    }

    fn send_to_leader(&self, group: DataGroupId, entry: &Entry) -> BoxFuture<'static, Option<u64>> {
        let (node, bytes) = (&self.shared.node, entry.encode());
        let local = node.replica(group).map(|local| Arc::clone(&local.shared));
        if let Some(leader) = local
            .as_ref()
            .filter(|local| local.group_view.borrow().leads)
        {
            let appending = append(leader, node.id.0, entry, bytes);
            return async move { appending?.await.ok() }.boxed();
        }
        let sent = send(&self.shared, group, bytes, true);
        async move { Some(sent?.await?.0) }.boxed()
    }
}

/// A group that is unavailable in this node's state may have been recovered since. Its old replicas can return and commit, but
/// their records would never be delivered.
async fn confirm_not_replaced(metadata: &SharedRaft, id: DataGroupId) -> Option<()> {
    let state = metadata.newest.latest();
    if !state.is_available(state.data_groups().get(id)?) {
        Box::pin(metadata.current_state())
            .await?
            .data_groups()
            .get(id)?;
    }
    Some(())
}

/// Sends an encoded entry towards the leader, which is another node. Gives its progress, and the node that took it.
pub(in crate::cluster::raft) fn send(
    metadata: &Arc<SharedRaft>,
    group: DataGroupId,
    entry: Bytes,
    may_forward: bool,
) -> Option<impl Future<Output = Option<(u64, Arc<Endpoint>)>> + Send + use<>> {
    let node = &metadata.node;
    let local = node.replica(group);
    let mut routes = node.routes.lock();
    if !routes.contains_key(&group) {
        let state = metadata.newest.latest();
        routes.retain(|id, _| state.data_groups().get(*id).is_some());
    }
    let route = routes.entry(group).or_insert_with(|| Route {
        calls: CallStream::new(Arc::clone(&node.channels)),
        target: None,
        term: 0,
        failed: None,
        probe_from: None,
        uncallable: None,
    });
    let target = route.target(metadata, group, local.as_ref().map(|local| &*local.shared))?;
    let may_forward = may_forward && route.failed.is_some();
    let request = ProposeRequest {
        group: group.0,
        entry,
        from: node.id.0,
        process: node.process,
        may_forward,
    };
    let call = route.calls.call(&target, request);
    let call = timeout(PROPOSE_TIMEOUT * metadata.timing_scale, call);
    let metadata = Arc::clone(metadata);
    Some(async move {
        let node = &metadata.node;
        let named = |name: &[u8]| {
            let mut members = node.places.all().into_iter();
            let other = members.find(|member| {
                member.name.as_bytes() == name && member.name != node.channels.name()
            });
            other.map(|member| Arc::new(member.endpoint()))
        };
        let hint = match call.await {
            Ok(Ok(response)) => {
                if may_forward && let Some(route) = node.routes.lock().get_mut(&group) {
                    let leader = response.forwarded_to.and_then(|id| node.places.of(id));
                    match leader.and_then(|leader| named(leader.name.as_bytes())) {
                        Some(leader) => route.probe(&metadata, group, leader),
                        None => (route.failed, route.uncallable) = (None, None),
                    }
                }
                return Some((response.progress, target));
            }
            Ok(Err(status)) if !status.details().is_empty() => named(status.details()),
            _ => None,
        };
        let mut routes = node.routes.lock();
        let route = routes.get_mut(&group)?;
        // The calls on a stream fail together, in any order, and only the oldest has the hint.
        match hint {
            Some(leader) => route.target = Some(leader),
            None => {
                let failed = route.target.take_if(|now| Arc::ptr_eq(now, &target));
                route.failed = failed.or(route.failed.take());
            }
        }
        None
    })
}

/// Appends an entry to the log of a data group that this node leads, and gives its progress. `bytes` is the encoded entry. `None` if
/// it belongs in the metadata log.
pub(in crate::cluster::raft) fn append(
    leader: &Arc<SharedRaft>,
    from: u64,
    entry: &Entry,
    bytes: Bytes,
) -> Option<impl Future<Output = Result<u64, ProposeError>> + Send + use<>> {
    // The progress does not depend on the commands, which need not stay in memory.
    let (order, head) = match *entry {
        Entry::Relay {
            first,
            ref commands,
        } => (
            RelayOrder::Carries(first..first.saturating_add(commands.len() as u64)),
            Entry::Relay {
                first,
                commands: Vec::new(),
            },
        ),
        Entry::Direct {
            incarnation,
            relay_end,
            first,
            ..
        } => (
            RelayOrder::Follows(relay_end),
            Entry::Direct {
                incarnation,
                relay_end,
                first,
                commands: Vec::new(),
            },
        ),
        Entry::NodeUp { .. } | Entry::Batch { .. } => return None,
    };
    let leader = Arc::clone(leader);
    Some(async move {
        leader.appender.append(from, bytes, order).await?;
        Ok(leader
            .newest
            .measure_state(|state| state.progress_of(&head)))
    })
}

/// The response to a proposal that has failed, with the name of the leader if that is another replica.
pub(in crate::cluster::raft) fn status_with_hint(
    replica: &SharedRaft,
    error: ProposeError,
) -> Status {
    let status = status_of(error);
    match replica
        .leader()
        .filter(|_| !replica.group_view.borrow().leads)
    {
        Some(leader) => Status::with_details(status.code(), status.message(), leader.name.into()),
        None => status,
    }
}

impl Route {
    /// Sends to the leader directly again, if it responds to this node.
    fn probe(&mut self, metadata: &Arc<SharedRaft>, group: DataGroupId, leader: Arc<Endpoint>) {
        let (now, within) = (Instant::now(), metadata.ask_timeout());
        if self.probe_from.is_some_and(|from| now < from) {
            return;
        }
        self.probe_from = Some(now + within + PROBE_PAUSE);
        let node = Arc::clone(&metadata.node);
        tokio::spawn(async move {
            let response = timeout(within, wire::probe(&node.channels, &leader, group.0, 0)).await;
            if let Some(route) = node.routes.lock().get_mut(&group) {
                match response {
                    Ok(Some(_)) => (route.target, route.uncallable) = (Some(leader), None),
                    _ => route.uncallable = Some((leader.name.clone(), Instant::now())),
                }
            }
        });
    }

    /// The leader that the local replica names counts once for each term: a replica that was removed hears of no other.
    fn target(
        &mut self,
        metadata: &SharedRaft,
        group: DataGroupId,
        local: Option<&SharedRaft>,
    ) -> Option<Arc<Endpoint>> {
        if let Some(local) = local {
            let term = local.group_view.borrow().term;
            if term > self.term
                && let Some(leader) = local.leader()
            {
                (self.term, self.target) = (term, Some(Arc::new(leader)));
            }
        }
        if self.target.is_none() {
            let state = metadata.newest.latest();
            let mut others = metadata.node.endpoints_of(state.data_groups().get(group)?);
            // The metadata leader can forward to a group none of whose nodes this one reaches.
            others.extend(metadata.leader().filter(|leader| !others.contains(leader)));
            others.retain(|other| other.name != metadata.channels.name());
            let failed = others
                .iter()
                .position(|other| Some(other) == self.failed.as_deref());
            let next = failed.map_or(0, |at| at + 1).checked_rem(others.len())?;
            self.target = Some(Arc::new(others.swap_remove(next)));
        }
        self.target.clone()
    }
}
