//! What control does for data groups, reduced to what Raft needs: a node's incarnation and its lane, the relay, and reports.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use mainstay_core::{
    cluster::control::GroupLeadership,
    ids::{Incarnation, Index},
    state::{
        data_groups::{DataGroup, DataGroupEdit, DataGroupId, StoreReport},
        replica::{Command, Entry, Lane, Replica},
    },
};
use tokio::time::timeout;

use super::{
    chance,
    clients::Client,
    cluster::{Cluster, Node},
    network::endpoint,
    pause, random,
};
use crate::cluster::raft::GroupEvent;

/// A node that gets nothing committed for so long loses its incarnation, and with it the commands that wait.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// What Raft has told one process.
#[derive(Default)]
pub(super) struct Duties {
    stores: BTreeMap<DataGroupId, Arc<Replica>>,
    led: BTreeMap<DataGroupId, GroupLeadership>,
    edits: Vec<DataGroupEdit>,
}

impl Duties {
    pub(super) fn handle_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Applied(group, run) => drop(self.stores.insert(group, run.state)),
            GroupEvent::Leadership(group, Some(leadership)) => {
                drop(self.led.insert(group, leadership))
            }
            GroupEvent::Leadership(group, None) => drop(self.led.remove(&group)),
            GroupEvent::Stopped(group) => {
                drop((self.stores.remove(&group), self.led.remove(&group)))
            }
            GroupEvent::Propose(edit) if !self.edits.contains(&edit) => self.edits.push(edit),
            GroupEvent::Propose(_) => {}
        }
    }

    /// Often from the start of the relay, so that a store gets most commands several times.
    fn relay(&self, group: &DataGroup) -> Option<Entry> {
        self.led.get(&group.id)?;
        let (applied, relay) = (self.stores.get(&group.id)?.store().relayed, &group.relay);
        let first = if chance(50) { applied } else { relay.first() };
        (relay.first()..relay.end())
            .contains(&applied)
            .then(|| Entry::Relay {
                first,
                commands: relay.iter_from(first).cloned().collect(),
            })
    }

    fn report(&self, group: &DataGroup) -> Option<DataGroupEdit> {
        let (leadership, state) = (self.led.get(&group.id)?, self.stores.get(&group.id)?);
        let report = StoreReport {
            group: group.id,
            index: state.applied(),
            relayed: state.store().relayed,
            members: leadership.members.clone(),
            is_disk_full: leadership.is_disk_full,
            dropped: state.store().dropped,
            partitions: Vec::new(),
        };
        let has_news = report.members != group.replicas.members
            || report.relayed > group.relay.first() && chance(20);
        (has_news && report.index >= group.reported).then_some(DataGroupEdit::Report(report))
    }
}

/// For as long as a process lives.
pub(super) async fn run(node: Node, duties: Arc<Mutex<Duties>>) {
    tokio::join!(relay(&node, &duties), serve(&node, &duties));
}

/// Ends the incarnation of each member that leaves: that of a dead one at once, as the leader would, and that of a running one when
/// its replicas are replaced, as it would itself.
pub(super) fn spawn_departures(cluster: &Arc<Cluster>, number: u64) {
    let cluster = Arc::clone(cluster);
    tokio::spawn(async move {
        let mut client = Client::new(&cluster, number).await;
        loop {
            pause(300..600).await;
            let Some(leader) = cluster.leader() else {
                continue;
            };
            let state = leader.state.lock().unwrap().1.clone();
            let ended = state.departures().filter_map(|(node, _)| {
                let runs = cluster.nodes().iter().any(|one| one.handle.node() == node);
                let is_needed = state
                    .data_groups()
                    .iter()
                    .any(|group| group.replicas.needs(node));
                let incarnation = state.node(node)?.incarnation?;
                (!runs || !is_needed).then_some(Command::EndNode { node, incarnation })
            });
            let ended: Vec<Command> = ended.collect();
            if !ended.is_empty() {
                client.run(ended).await;
            }
        }
    });
}

async fn relay(node: &Node, duties: &Mutex<Duties>) {
    loop {
        pause(50..200).await;
        let groups = node.state.lock().unwrap().1.data_groups().clone();
        for group in groups.iter() {
            if let Some(entry) = duties.lock().unwrap().relay(group) {
                tokio::spawn(node.handle.propose_to_group(group.id, &entry));
            }
        }
    }
}

/// One incarnation after the other.
async fn serve(node: &Node, duties: &Mutex<Duties>) {
    loop {
        node.handle.set_serving(false);
        let up = Entry::NodeUp {
            node: node.handle.node(),
            name: endpoint(node.host).name.into(),
            nonce: random(0..u64::MAX),
        };
        let index = commit(node, &up).await;
        while node.state.lock().unwrap().0 < index {
            pause(20..100).await;
        }
        duties.lock().unwrap().edits.clear();
        match incarnation(node) {
            Some(own) => propose_edits(node, duties, own).await,
            // It was removed.
            None => return,
        }
    }
}

/// Returns when the incarnation has ended.
async fn propose_edits(node: &Node, duties: &Mutex<Duties>, own: Incarnation) {
    node.handle.set_serving(true);
    let mut first = 1;
    while incarnation(node) == Some(own) {
        let groups = node.state.lock().unwrap().1.data_groups().clone();
        let mut edits = std::mem::take(&mut duties.lock().unwrap().edits);
        edits.extend(
            groups
                .iter()
                .filter_map(|group| duties.lock().unwrap().report(group)),
        );
        if !edits.is_empty() {
            let next = first + edits.len() as u64;
            let batch = Entry::Batch {
                incarnation: own,
                lane: Lane::Liveness,
                first: std::mem::replace(&mut first, next),
                commands: edits
                    .into_iter()
                    .map(|edit| Command::DataGroups(Box::new(edit)))
                    .collect(),
            };
            if timeout(DOWN_AFTER, commit(node, &batch)).await.is_err() {
                return;
            }
        }
        pause(50..250).await;
    }
}

fn incarnation(node: &Node) -> Option<Incarnation> {
    node.state
        .lock()
        .unwrap()
        .1
        .node(node.handle.node())?
        .incarnation
}

async fn commit(node: &Node, entry: &Entry) -> Index {
    loop {
        if let Ok(index) = node.handle.propose(entry).await {
            return index;
        }
        pause(50..200).await;
    }
}
