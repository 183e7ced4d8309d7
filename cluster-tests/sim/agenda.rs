//! What is to happen when: one queue for the whole simulation, in the order of time, then of entry.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    sync::Arc,
};

use mainstay_core::{shard::Fetch, state::spools::Chunk};

use crate::{
    client::ClientNo,
    conn::ConnNo,
    data_groups::GroupEvent,
    integrations::{ForwarderIn, TargetRequest},
    link::{LinkId, StreamNo},
    node::{NodeNo, Part},
    raft::Mail,
};

#[derive(Debug)]
pub(crate) enum Ev {
    /// A part of a node takes a step, if this is still its appointment.
    Step(NodeNo, u64, Part),
    /// Committed entries may come to a node's replica.
    Feed(NodeNo, u64),
    /// A message of the consensus arrives.
    Mail(Box<Mail>),
    /// The leader commits pending entries, if it has a quorum.
    Commit,
    /// The consensus looks around.
    RaftTick,
    /// A node tries to connect a link, if this is still its appointment.
    Dial(NodeNo, u64, LinkId),
    /// The front frame of a stream's direction arrives.
    Frame(StreamNo, usize),
    /// An end of a stream notices that it is gone.
    StreamLost(NodeNo, u64, StreamNo),
    /// Bytes, or the end, of a client arrive at its node.
    ToNode(ConnNo),
    /// Bytes, or the end, of a node arrive at its client.
    ToClient(ConnNo),
    /// A client does something.
    Client(ClientNo),
    /// All that a client sent before it closed this connection is at the node, and it connects again.
    Reconnect(ConnNo),
    /// The operator does something.
    Operator,
    /// The admin of integrations does something.
    Admin,
    /// The admin of streams and replays does something.
    StreamAdmin,
    /// The operator of tenants does something.
    Editor,
    /// The inbound bridge and its remote do something.
    Bridge,
    Fault,
    /// All nodes crash or pause.
    Outage,
    /// The membership takes its next step.
    Members,
    /// Something happens to the members.
    MemberEvent,
    /// A drain has lasted as long as it may.
    EndDrain(NodeNo, u64),
    /// A crashed node starts again.
    Boot(NodeNo),
    /// Contents that a shard wanted are read back.
    Fetched(NodeNo, u64, usize, Box<Fetch>),
    /// A chunk that a shard wanted is read from its file.
    ChunkRead(NodeNo, u64, usize, Arc<Chunk>),
    ToForwarders(NodeNo, u64, Box<ForwarderIn>),
    ToTarget(Box<TargetRequest>),
    Group(Box<GroupEvent>),
    /// Invariants that hold at all times are looked at.
    Look,
}

#[derive(Debug)]
struct Entry {
    at: u64,
    number: u64,
    ev: Ev,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Agenda {
    heap: BinaryHeap<Reverse<Entry>>,
    next: u64,
}

impl Agenda {
    pub(crate) fn put(&mut self, at: u64, ev: Ev) {
        self.next += 1;
        self.heap.push(Reverse(Entry {
            at,
            number: self.next,
            ev,
        }));
    }

    /// Everything happens later by as much.
    pub(crate) fn delay(&mut self, by: u64) {
        let all = std::mem::take(&mut self.heap).into_iter();
        self.heap = all
            .map(|Reverse(entry)| {
                Reverse(Entry {
                    at: entry.at + by,
                    ..entry
                })
            })
            .collect();
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, Ev)> {
        self.heap.pop().map(|Reverse(entry)| (entry.at, entry.ev))
    }
}
