//! A node: its replica, control, shards and links, and the queues between them.
//!
//! Each part takes its steps apart from the others, and may pause between any two of them; the whole node
//! may stop and go on. A crash loses everything but what the agreed log holds.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use mainstay_core::{
    cluster::{
        control::{Config, Control, GroupLeadership, GroupProposal, LinkState, Renewal},
        lease::LeaseEnd,
        proposer::ProposeError,
        shard_messages::ControlRequest,
    },
    ids::{Incarnation, Index, NodeId, NodeSlot, ShardId},
    shard::NodeUnreadBytes,
    state::{
        data_groups::DataGroupId,
        persistent_sessions::{Message, SessionLimits},
        replica::{AppliedEntry, Command, FeatureLevel, Replica, SpaceLimits},
    },
};

use crate::{
    agenda::Ev,
    integrations::Forwarders,
    link::{LinkEnd, LinkId},
    membership::{Membership, Standing},
    params::SHARDS,
    shard::ShardDriver,
    simulation::Simulation,
    trace::note,
};

/// A node of the simulation, counted from 0.
pub(crate) type NodeNo = usize;

/// A part of a node that takes steps of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Control,
    /// The links that a shard carries.
    Links(usize),
    Shard(usize),
    Forwarders,
}

impl Part {
    /// The parts of a node.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let shards = 0..usize::from(SHARDS);
        let of_shards = shards.flat_map(|shard| [Self::Links(shard), Self::Shard(shard)]);
        std::iter::once(Self::Control)
            .chain(of_shards)
            .chain([Self::Forwarders])
    }

    fn place(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Links(shard) => 1 + 2 * shard,
            Self::Shard(shard) => 2 + 2 * shard,
            Self::Forwarders => 1 + 2 * usize::from(SHARDS),
        }
    }
}

/// When a part steps next.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Actor {
    pub(crate) wake: Option<u64>,
    pub(crate) stalled_until: u64,
}

/// An input of control that waits in its queue.
#[derive(Debug)]
pub(crate) enum ControlIn {
    Applied(Vec<AppliedEntry>, Box<Replica>),
    Request(ShardId, Box<ControlRequest>),
    Proposed(u64, Result<Index, ProposeError>),
    ReadIndex(u64, Option<Index>),
    Renewed(u64, bool),
    Leadership(bool, u64),
    Renewal(u64, Renewal),
    Confirmed(u64, Option<Index>),
    Report(NodeSlot, Incarnation, Index),
    Link(NodeSlot, Incarnation, LinkState),
    Committed(Index),
    GroupApplied(DataGroupId, Vec<AppliedEntry>, Box<Replica>),
    GroupLeadership(DataGroupId, Option<GroupLeadership>),
    GroupStopped(DataGroupId),
    GroupProposed(GroupProposal, Option<u64>),
    Command(u64, Box<Command>),
    Barrier(u64, Index),
    Drain,
    SnapshotRequest,
    /// All members, and those that vote.
    Members(BTreeSet<NodeId>, BTreeSet<NodeId>),
}

/// A node. What a process holds is made anew by [`Simulation::boot`].
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// One with a new disk can have the name of another.
    pub(crate) name: Arc<str>,
    pub(crate) standing: Standing,
    pub(crate) is_alive: bool,
    pub(crate) life: u64,
    pub(crate) paused_until: u64,
    pub(crate) replica: Replica,
    /// Queued messages whose contents are in memory.
    pub(crate) contents: Vec<Weak<Message>>,
    /// Runs of applied entries in control's queue.
    pub(crate) runs: usize,
    pub(crate) feed_at: Option<u64>,
    /// The replica gets nothing before.
    pub(crate) lags_until: u64,
    /// Apply is busy with the last run.
    pub(crate) applies_until: u64,
    /// The apply lag that its last renewal has reported.
    pub(crate) reported_lag: Duration,
    pub(crate) is_installing: bool,
    /// Who it thinks leads.
    pub(crate) believes: Option<NodeNo>,
    /// Whether it thinks that it leads; a stale leader does.
    pub(crate) is_leader: bool,
    pub(crate) window: LeaseEnd,
    pub(crate) control: Control,
    pub(crate) control_in: VecDeque<ControlIn>,
    pub(crate) actors: Vec<Actor>,
    pub(crate) shards: Vec<ShardDriver>,
    pub(crate) forwarders: Forwarders,
    pub(crate) me: Option<Incarnation>,
    pub(crate) links: BTreeMap<LinkId, LinkEnd>,
    /// When each renewal was sent.
    pub(crate) renewals: BTreeMap<u64, u64>,
    /// The end of the last lease that was truly granted.
    pub(crate) leased_until: u64,
    /// The last time that a request of it could have reached the true leader.
    pub(crate) reached_at: u64,
    pub(crate) has_drained: bool,
    /// It was told to end because it departs.
    pub(crate) is_draining: bool,
    /// The membership that its control knows.
    members: Option<Membership>,
    /// By how many milliseconds the machine's time of day is wrong.
    pub(crate) wrong_by: i64,
}

impl Node {
    pub(crate) fn new(simulation: &Simulation, no: NodeNo, name: Arc<str>) -> Self {
        let id = NodeId(0x1000 + no as u64);
        let window = LeaseEnd::default();
        let control = Control::new(config(simulation, id, &name, 0), window.clone(), 0);
        Self {
            id,
            name,
            standing: Standing::Member,
            is_alive: false,
            life: 0,
            paused_until: 0,
            replica: Replica::default(),
            contents: Vec::new(),
            runs: 0,
            feed_at: None,
            lags_until: 0,
            applies_until: 0,
            reported_lag: Duration::ZERO,
            is_installing: false,
            believes: None,
            is_leader: false,
            window,
            control,
            control_in: VecDeque::new(),
            actors: vec![Actor::default(); Part::all().count()],
            shards: Vec::new(),
            forwarders: Forwarders::default(),
            me: None,
            links: BTreeMap::new(),
            renewals: BTreeMap::new(),
            leased_until: 0,
            reached_at: 0,
            has_drained: false,
            is_draining: false,
            members: None,
            wrong_by: 0,
        }
    }

    /// Whether it knows that it is the whole cluster.
    pub(crate) fn is_alone(&self) -> bool {
        let members = self.members.as_ref();
        members.is_some_and(|members| members.members.len() == 1)
    }
}

fn config(simulation: &Simulation, id: NodeId, name: &Arc<str>, life: u64) -> Config {
    let limits = SessionLimits::of(&simulation.p.limits);
    Config {
        node: id,
        name: Arc::clone(name),
        shards: SHARDS,
        timing: simulation.p.timing,
        space_limits: SpaceLimits::UNLIMITED,
        session_limits: SessionLimits {
            // Some starts of a node are with changed settings.
            messages: limits.messages + 8 * u32::try_from(life / 2 % 3).unwrap_or_default(),
            ..limits
        },
        spool_limits: simulation.p.spool_limits(life),
        rises_to: FeatureLevel::NEWEST,
    }
}

impl Simulation {
    /// Starts a process of the node: from a snapshot at or before what it had applied; the log follows.
    pub(crate) fn boot(&mut self, n: NodeNo) {
        let standing = self.nodes[n].standing;
        let runs = matches!(
            standing,
            Standing::Member | Standing::Leaving | Standing::Removed
        );
        if self.nodes[n].is_alive || !runs {
            return;
        }
        let newest = self.nodes[n].replica.applied().0;
        let from = if self.rng.chance(1, 2) {
            newest
        } else {
            self.rng.within(0, newest)
        };
        let Some(replica) = self.read_state(n, Index(from.max(self.raft.first_replayable))) else {
            return;
        };
        let contents = std::mem::take(&mut self.nodes[n].contents);
        self.set_wall_clock_at_boot(n);
        let wrong_by = self.nodes[n].wrong_by;
        let life = self.nodes[n].life + 1;
        let window = LeaseEnd::default();
        let (id, name) = (self.nodes[n].id, Arc::clone(&self.nodes[n].name));
        let seed = self.rng.next();
        let mut control = Control::new(config(self, id, &name, life), window.clone(), seed);
        self.plant_control(&mut control);
        if seed.is_multiple_of(4) {
            control.pace_cleanups_singly();
        }
        let unread = NodeUnreadBytes::default();
        let shards = (0..SHARDS)
            .map(|shard| {
                let key = [self.rng.next(), self.rng.next()];
                let mut driver =
                    ShardDriver::new(ShardId(shard), self.p.limits, window.clone(), key);
                driver.core.share_unread(unread.clone());
                self.plant_shard(&mut driver);
                driver
            })
            .collect();
        let state = Box::new(replica.clone());
        let fresh = Node::new(self, n, name);
        self.nodes[n] = Node {
            standing,
            is_alive: true,
            life,
            replica,
            contents,
            runs: 1,
            window,
            control,
            control_in: VecDeque::from([ControlIn::Applied(Vec::new(), state)]),
            shards,
            reached_at: self.now,
            wrong_by,
            ..fresh
        };
        self.counts.add("node started");
        note!(self, "n{n} starts from a snapshot at {from}");
        self.wake_soon(n, Part::Control);
        self.feed_soon(n);
    }

    #[cfg(feature = "plant")]
    pub(crate) fn planted(&self, mut replica: Replica) -> Replica {
        if let Some(plant) = self.plant.and_then(crate::plant::Plant::of_replica) {
            replica.plant(plant);
        }
        replica
    }

    #[cfg(not(feature = "plant"))]
    pub(crate) fn planted(&self, replica: Replica) -> Replica {
        replica
    }

    #[cfg(feature = "plant")]
    fn plant_control(&self, control: &mut Control) {
        if let Some(plant) = self.plant.and_then(crate::plant::Plant::of_control) {
            control.plant(plant);
        }
    }

    #[cfg(not(feature = "plant"))]
    fn plant_control(&self, _: &mut Control) {}

    #[cfg(feature = "plant")]
    fn plant_shard(&self, driver: &mut ShardDriver) {
        if let Some(plant) = self.plant.and_then(crate::plant::Plant::of_session) {
            driver.core.plant(plant);
        }
    }

    #[cfg(not(feature = "plant"))]
    fn plant_shard(&self, _: &mut ShardDriver) {}

    /// Ends a node's process at once; `again`: a new one starts then.
    pub(crate) fn crash(&mut self, n: NodeNo, again: Option<u64>) {
        if let Some(at) = again {
            self.agenda.put(at, Ev::Boot(n));
        }
        if !self.nodes[n].is_alive {
            return;
        }
        note!(self, "n{n} crashes");
        self.counts.add("node crashed");
        self.scrape_counters(n);
        let node = &mut self.nodes[n];
        node.is_alive = false;
        node.is_leader = false;
        node.window.set(mainstay_core::time::Moment(0));
        node.control_in.clear();
        node.shards.clear();
        node.forwarders = Forwarders::default();
        node.links.clear();
        self.reset_streams_of(n);
        self.drop_conns_of(n);
    }

    /// Lets a part take a step at the moment, unless it takes one before.
    pub(crate) fn wake(&mut self, n: NodeNo, part: Part, at: u64) {
        let at = at.max(self.now);
        let node = &mut self.nodes[n];
        if !node.is_alive {
            return;
        }
        let actor = &mut node.actors[part.place()];
        if actor.wake.is_none_or(|wake| wake > at) {
            actor.wake = Some(at);
            let life = node.life;
            self.agenda.put(at, Ev::Step(n, life, part));
        }
    }

    pub(crate) fn wake_soon(&mut self, n: NodeNo, part: Part) {
        let at = self.now + self.step_delay();
        self.wake(n, part, at);
    }

    /// Between something to do and its doing.
    fn step_delay(&mut self) -> u64 {
        match self.rng.below(40) {
            0 => self.rng.within(3, 20),
            1..=8 => self.rng.within(1, 2),
            _ => 0,
        }
    }

    /// Whether the part goes to sleep between two steps now; its next step is then a while away.
    pub(crate) fn may_stall(&mut self, n: NodeNo, part: Part) -> bool {
        if self.is_healing || !self.rng.chance(1, self.p.stall_one_in) {
            return false;
        }
        let span = match self.rng.below(10) {
            0 => self.rng.within(3_000, 5_000),
            1..=3 => self.rng.within(300, 2_000),
            _ => self.rng.within(5, 200),
        };
        self.stall(n, part, span);
        true
    }

    pub(crate) fn stall(&mut self, n: NodeNo, part: Part, span: u64) {
        self.counts.add("part paused between steps");
        note!(self, "n{n} {part:?} pauses for {span}");
        let stalled = &mut self.nodes[n].actors[part.place()].stalled_until;
        *stalled = (self.now + span).max(*stalled);
    }

    /// A part's appointment has come.
    pub(crate) fn step(&mut self, n: NodeNo, life: u64, part: Part) {
        let now = self.now;
        let node = &mut self.nodes[n];
        if !node.is_alive || node.life != life {
            return;
        }
        let actor = &mut node.actors[part.place()];
        if actor.wake != Some(now) {
            return;
        }
        actor.wake = None;
        let free = node.paused_until.max(actor.stalled_until);
        if free > now {
            self.wake(n, part, free);
            return;
        }
        match part {
            Part::Control => self.step_control(n),
            Part::Links(shard) => self.step_links(n, shard),
            Part::Shard(shard) => self.step_shard(n, shard),
            Part::Forwarders => self.step_forwarders(n),
        }
    }

    pub(crate) fn is_running(&self, n: NodeNo) -> bool {
        self.nodes[n].is_alive && self.nodes[n].paused_until <= self.now
    }

    pub(crate) fn tell_control(&mut self, n: NodeNo, input: ControlIn) {
        if self.nodes[n].is_alive {
            self.nodes[n].control_in.push_back(input);
            self.wake_soon(n, Part::Control);
        }
    }
}

impl Simulation {
    /// Nodes learn the members from the leader; in some runs only late, and until then the feature level stays.
    pub(crate) fn tell_members(&mut self) {
        if self.now - self.slept < self.p.members_after && !self.is_healing {
            return;
        }
        for n in 0..self.nodes.len() {
            let newest = &self.raft.membership;
            if !self.hears_leader(n) || self.nodes[n].members.as_ref() == Some(newest) {
                continue;
            }
            let ids = |all: &BTreeSet<NodeNo>| all.iter().map(|n| self.nodes[*n].id).collect();
            let input = ControlIn::Members(ids(&newest.members), ids(&newest.voters));
            self.nodes[n].members = Some(newest.clone());
            self.tell_control(n, input);
        }
    }
}
