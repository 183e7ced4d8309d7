//! A stand-in for Raft: one agreed log, and the faults that control can observe around it.
//!
//! Nodes have no logs of their own, so consensus holds by construction; the Raft simulation in `node/server/src/cluster/raft`
//! tests the real one. This file carries requests to the leader and their responses, which are lost, delayed, reordered
//! and duplicated, also across a change of leader.

mod agreed;
mod election;
mod feed;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use mainstay_core::{
    cluster::{control::Renewal, proposer::ProposeError},
    ids::Index,
    state::replica::{Entry, Replica},
};

use agreed::{CommittedEntry, PendingEntry};

use crate::{
    agenda::Ev,
    membership::Membership,
    node::{ControlIn, NodeNo},
    simulation::Simulation,
};

/// Between two looks around.
const TICK: u64 = 25;
/// Runs of applied entries that may wait for control.
const RUNS: usize = 16;

/// A message of the consensus between two nodes, or of one to itself.
#[derive(Debug)]
pub(crate) struct Mail {
    from: NodeNo,
    from_life: u64,
    to: NodeNo,
    /// Answers are for one process only.
    to_life: Option<u64>,
    body: Body,
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Propose {
        id: u64,
        entry: Arc<Entry>,
    },
    Proposed {
        id: u64,
        outcome: Result<Index, ProposeError>,
    },
    ReadIndex {
        id: u64,
    },
    ReadIndexIs {
        id: u64,
        index: Option<Index>,
    },
    Renew {
        id: u64,
        renewal: Renewal,
    },
    Renewed {
        id: u64,
        granted: bool,
    },
    Confirmed {
        id: u64,
        read_index: Option<Index>,
    },
}

/// What is agreed, and who leads.
#[derive(Debug, Default)]
pub(crate) struct Raft {
    /// `log[i]` has the index `i + 1`.
    pub(crate) log: Vec<CommittedEntry>,
    /// `states[i]` is the state after index `i`.
    pub(crate) states: Vec<Replica>,
    /// The newest leader; others may think that they still lead.
    pub(crate) leader: Option<NodeNo>,
    term: u64,
    /// The index of the first entry of the term.
    term_start: usize,
    pending: VecDeque<PendingEntry>,
    is_commit_scheduled: bool,
    pub(crate) membership: Membership,
    /// Proposals on long ways: committed late, or twice.
    ghosts: Vec<(u64, Arc<Entry>)>,
    /// When the election timeout expires, while no leader has a quorum.
    election_at: Option<u64>,
    /// Who waits for which grant.
    replies: BTreeMap<u64, (NodeNo, u64, u64)>,
    next_reply: u64,
    pub(crate) change_leader: bool,
    /// A backup has replaced the state at this index, so no node can start from an earlier one.
    pub(crate) first_replayable: u64,
}

impl Raft {
    /// A restored cluster has the committed entries of the former one, and nothing else of it.
    pub(crate) fn restore(&mut self, membership: Membership) {
        self.membership = membership;
        self.leader = None;
        self.pending.clear();
        self.ghosts.clear();
    }
}

impl Simulation {
    pub(crate) fn delay(&mut self) -> u64 {
        let slow = if self.net.slow_until > self.now {
            self.net.slow_by
        } else {
            0
        };
        self.rng.within(0, self.p.delay) + self.rng.within(0, slow)
    }

    fn mail(&mut self, mail: Mail, extra: u64) {
        let at = self.now
            + extra
            + if mail.from == mail.to {
                0
            } else {
                self.delay()
            };
        if mail.from != mail.to && !self.net.raft_open(mail.from, mail.to, self.now) {
            self.counts.add("mail cut");
            self.fail_later(&mail);
        } else {
            self.agenda.put(at, Ev::Mail(Box::new(mail)));
        }
    }

    /// A request got lost: its sender may hear so, late.
    fn fail_later(&mut self, mail: &Mail) {
        if self.rng.chance(1, 2) {
            return;
        }
        let body = match mail.body {
            Body::Propose { id, .. } => Body::Proposed {
                id,
                outcome: Err(ProposeError::Unknown),
            },
            Body::ReadIndex { id } => Body::ReadIndexIs { id, index: None },
            Body::Renew { id, .. } => Body::Renewed { id, granted: false },
            _ => return,
        };
        let at = self.now + self.rng.within(50, 1_500);
        let (to, to_life) = (mail.from, Some(mail.from_life));
        let own = Mail {
            from: to,
            from_life: mail.from_life,
            to,
            to_life,
            body,
        };
        self.agenda.put(at, Ev::Mail(Box::new(own)));
    }

    /// Sends a request to whoever the node thinks leads.
    pub(crate) fn ask_leader(&mut self, n: NodeNo, body: Body) {
        let extra = match body {
            Body::Propose { .. } if self.rng.chance(self.p.disorder, 1_000) => {
                self.counts.add("proposal out of order");
                self.rng.within(1, 300)
            }
            _ => 0,
        };
        let from_life = self.nodes[n].life;
        let to = self.nodes[n].believes.unwrap_or(n);
        let reaches_leader = if n == to {
            self.raft.leader == Some(n)
        } else {
            self.net.raft_open(n, to, self.now)
        };
        if matches!(body, Body::Renew { .. }) && reaches_leader {
            self.nodes[n].reached_at = self.now;
        }
        let mail = Mail {
            from: n,
            from_life,
            to,
            to_life: None,
            body,
        };
        if !self.is_healing && self.rng.chance(self.p.loss, 1_000) {
            self.counts.add("request lost");
            self.fail_later(&mail);
        } else {
            self.mail(mail, extra);
        }
    }

    fn answer(&mut self, from: NodeNo, to: NodeNo, life: u64, body: Body) {
        if !self.is_healing && self.rng.chance(self.p.loss, 1_000) {
            self.counts.add("answer lost");
            return;
        }
        let extra = if !self.is_healing && self.rng.chance(self.p.loss, 4_000) {
            self.counts.add("answer very late");
            self.rng.within(500, 3_500)
        } else {
            0
        };
        let from_life = self.nodes[from].life;
        self.mail(
            Mail {
                from,
                from_life,
                to,
                to_life: Some(life),
                body,
            },
            extra,
        );
    }

    pub(crate) fn propose(&mut self, n: NodeNo, id: u64, entry: &Arc<Entry>) {
        self.counts.add("proposal");
        // Through bytes, as it would be.
        match Entry::decode(&entry.encode()) {
            Ok(same) if same == **entry => {}
            other => self.violate("codec", &format!("{entry:?} is read as {other:?}")),
        }
        self.ask_leader(
            n,
            Body::Propose {
                id,
                entry: Arc::clone(entry),
            },
        );
    }

    pub(crate) fn handle_mail(&mut self, mail: Mail) {
        let Mail {
            from,
            from_life,
            to,
            to_life,
            ..
        } = mail;
        let node = &self.nodes[to];
        if !node.is_alive || to_life.is_some_and(|life| life != node.life) {
            self.fail_later(&mail);
            return;
        }
        if node.paused_until > self.now {
            let at = node.paused_until;
            self.agenda.put(at, Ev::Mail(Box::new(mail)));
            return;
        }
        if from != to && !self.net.raft_open(from, to, self.now) {
            self.fail_later(&mail);
            return;
        }
        match mail.body {
            Body::Propose { id, ref entry } => {
                let entry = Arc::clone(entry);
                self.take(mail, id, entry);
            }
            Body::ReadIndex { id } => self.read_index(to, from, from_life, id),
            Body::Renew { id, renewal } => {
                let reply = self.raft.next_reply;
                self.raft.next_reply += 1;
                self.raft.replies.insert(reply, (from, from_life, id));
                self.tell_control(to, ControlIn::Renewal(reply, renewal));
            }
            Body::Proposed { id, outcome } => {
                self.tell_control(to, ControlIn::Proposed(id, outcome));
            }
            Body::ReadIndexIs { id, index } => {
                self.tell_control(to, ControlIn::ReadIndex(id, index));
            }
            Body::Renewed { id, granted } => {
                self.tell_control(to, ControlIn::Renewed(id, granted));
            }
            Body::Confirmed { id, read_index } => {
                self.tell_control(to, ControlIn::Confirmed(id, read_index));
            }
        }
    }

    /// A proposal is at the node that its sender thinks leads.
    fn take(&mut self, request: Mail, id: u64, entry: Arc<Entry>) {
        let at = request.to;
        if !self.nodes[at].is_leader {
            self.counts.add("proposal to no leader");
            let outcome = Err(ProposeError::NotLeader);
            let body = Body::Proposed { id, outcome };
            return self.answer(at, request.from, request.from_life, body);
        }
        if self.rng.chance(self.p.loss, 2_000) {
            let late = self.now + self.rng.within(10, 6_000);
            self.raft.ghosts.push((late, Arc::clone(&entry)));
        }
        if self.raft.leader == Some(at) {
            self.append(Some(entry), Some(request));
        } else {
            self.counts.add("proposal to a deposed leader");
            self.fail_later(&request);
        }
    }

    fn read_index(&mut self, leader: NodeNo, from: NodeNo, life: u64, id: u64) {
        let index = self.read_index_of(leader);
        if index.is_none() && self.rng.chance(1, 2) {
            return;
        }
        let wait = self.delay();
        let from_life = self.nodes[leader].life;
        let body = Body::ReadIndexIs { id, index };
        if !self.is_healing && self.rng.chance(self.p.loss, 1_000) {
            self.counts.add("read index lost");
            return;
        }
        let mail = Mail {
            from: leader,
            from_life,
            to: from,
            to_life: Some(life),
            body,
        };
        self.mail(mail, wait);
    }

    pub(crate) fn confirm(&mut self, n: NodeNo, id: u64) {
        let read_index = self.read_index_of(n);
        if read_index.is_none() {
            self.counts.add("confirmation failed");
            if self.rng.chance(1, 2) {
                return;
            }
        }
        let late = if !self.is_healing && self.rng.chance(self.p.loss, 4_000) {
            self.rng.within(300, 2_500)
        } else {
            0
        };
        let wait = self.delay() + late;
        let life = self.nodes[n].life;
        let body = Body::Confirmed { id, read_index };
        self.mail(
            Mail {
                from: n,
                from_life: life,
                to: n,
                to_life: Some(life),
                body,
            },
            wait,
        );
    }

    pub(crate) fn answer_renewal(&mut self, n: NodeNo, reply: u64, granted: bool) {
        if let Some((to, life, id)) = self.raft.replies.remove(&reply) {
            self.answer(n, to, life, Body::Renewed { id, granted });
        }
    }

    /// Looks whether there is a leader, tells nodes what they can know, and moves what waits.
    pub(crate) fn raft_tick(&mut self) {
        self.agenda.put(self.now + TICK, Ev::RaftTick);
        self.look_at_time();
        self.watch_leader();
        self.spread_leadership();
        self.tick_groups();
        let (now, is_healing) = (self.now, self.is_healing);
        if self.leader_with_quorum().is_some() {
            let ghosts = &mut self.raft.ghosts;
            let due = ghosts.extract_if(.., |(at, _)| is_healing || *at <= now);
            for (_, entry) in due.collect::<Vec<_>>() {
                self.counts.add("proposal committed again, late");
                self.append(Some(entry), None);
            }
            self.commit_soon();
        }
        for n in 0..self.nodes.len() {
            self.feed_soon(n);
            if let Some(leader) = self.raft.leader
                && (n == leader || self.net.raft_open(n, leader, now))
            {
                self.nodes[n].reached_at = now;
            }
        }
    }
}
