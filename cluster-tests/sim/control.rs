//! The driver of a node's control: its queue in, its outputs carried out.

use mainstay_core::{
    cluster::{control::Output, lease::LeaseEnd},
    time::Moment,
};

use crate::{
    integrations::ForwarderIn,
    node::{ControlIn, NodeNo, Part},
    plant::Plant,
    raft::Body,
    shard::Item,
    simulation::Simulation,
    trace::note,
};

/// Inputs handled in one step at most.
const INPUTS: u64 = 12;
/// Inputs that may wait for control: as much as its clients and peers can have under way, and then some.
pub(crate) const QUEUE: usize = 4_096;
/// The reply number of commands whose outcome nobody waits for.
pub(crate) const NO_REPLY: u64 = 1 << 40;

impl Simulation {
    pub(crate) fn step_control(&mut self, n: NodeNo) {
        let of_day = self.time_of_day(n);
        self.note_machine_wall(n);
        self.nodes[n].control.handle_wall(of_day);
        let control = &mut self.nodes[n].control;
        control.handle_wall_clock(Moment(self.now), of_day);
        self.carry_out(n);
        let inputs = self.rng.within(1, INPUTS);
        for _ in 0..inputs {
            let Some(input) = self.nodes[n].control_in.pop_front() else {
                break;
            };
            self.handle_control(n, input);
            self.carry_out(n);
            if self.may_stall(n, Part::Control) {
                break;
            }
        }
        let now = Moment(self.now);
        if self.nodes[n].control.next_deadline() <= now {
            self.nodes[n].control.handle_tick(now);
            self.carry_out(n);
        }
        if !self.nodes[n].is_alive {
            return;
        }
        if self.nodes[n].control_in.is_empty() {
            let next = self.nodes[n].control.next_deadline();
            if next.0 < u64::MAX {
                self.wake(n, Part::Control, next.0.max(self.now + 1));
            }
        } else {
            self.wake_soon(n, Part::Control);
        }
    }

    fn handle_control(&mut self, n: NodeNo, input: ControlIn) {
        let now = Moment(self.now);
        let node = &mut self.nodes[n];
        match input {
            ControlIn::Applied(run, state) => {
                node.runs -= 1;
                node.control.handle_applied(now, run, *state);
            }
            ControlIn::Request(shard, request) => node.control.handle_request(now, shard, *request),
            ControlIn::Proposed(id, outcome) => {
                node.control.handle_proposed(now, id, outcome);
            }
            ControlIn::ReadIndex(id, index) => {
                node.control.handle_read_index(now, id, index);
            }
            ControlIn::Renewed(id, granted) => self.handle_renewed(n, id, granted),
            ControlIn::Leadership(leads, term) => node.control.handle_leadership(now, leads, term),
            ControlIn::Renewal(reply, renewal) => node.control.handle_renewal(now, reply, renewal),
            ControlIn::Confirmed(id, read_index) => {
                node.control.handle_confirmed(now, id, read_index);
            }
            ControlIn::Report(slot, life, index) => {
                node.control.handle_report(now, slot, life, index);
            }
            ControlIn::Link(slot, life, state) => node.control.handle_link(now, slot, life, state),
            ControlIn::Committed(index) => node.control.handle_committed(index),
            ControlIn::GroupApplied(group, run, state) => {
                node.control.handle_group_applied(now, group, &run, *state)
            }
            ControlIn::GroupLeadership(group, leadership) => {
                node.control.handle_group_leadership(now, group, leadership)
            }
            ControlIn::GroupStopped(group) => node.control.handle_group_stopped(now, group),
            ControlIn::GroupProposed(proposal, progress) => {
                node.control.handle_group_proposed(now, proposal, progress)
            }
            // What is not taken is not answered: its sender tries again.
            ControlIn::Command(reply, command) => {
                if !node.control.handle_command(now, reply, *command) {
                    self.report_not_taken(n, reply);
                }
            }
            ControlIn::Barrier(reply, index) => {
                node.control.handle_barrier(now, reply, index);
            }
            ControlIn::Drain => node.control.handle_drain(now),
            ControlIn::Members(members, voters) => {
                node.control.handle_members(now, members, voters);
            }
            ControlIn::SnapshotRequest => node.control.handle_snapshot_request(now),
        }
    }

    fn handle_renewed(&mut self, n: NodeNo, id: u64, granted: bool) {
        self.pass_peer_lag(n);
        let fence = self.p.timing.fence_after.as_millis() as u64;
        let node = &mut self.nodes[n];
        if granted && let Some(sent) = node.renewals.remove(&id) {
            node.leased_until = node.leased_until.max(sent + fence);
        }
        node.control.handle_renewed(Moment(self.now), id, granted);
        if self.is_open(n) {
            // The lease may end before the next look at them.
            self.closed_since[n] = None;
        }
        self.counts.add(if granted {
            "lease granted"
        } else {
            "lease refused"
        });
    }

    /// The response to a renewal has the highest apply lag of the other nodes.
    fn pass_peer_lag(&mut self, n: NodeNo) {
        if self.p.is_overloaded() && self.plant != Some(Plant::PeerLagIgnored) {
            let others = (0..self.nodes.len()).filter(|other| *other != n);
            let lag = others.map(|other| self.nodes[other].reported_lag).max();
            self.nodes[n]
                .control
                .handle_peer_lag(lag.unwrap_or_default());
        }
    }

    fn carry_out(&mut self, n: NodeNo) {
        while let Some(output) = self.nodes[n].control.poll_output() {
            match output {
                Output::Shard(shard, event) => {
                    self.note_event(n, &event);
                    self.check_consumer_start(&event);
                    self.check_survives_load(n, &event);
                    self.give(n, usize::from(shard.0), Item::Event(event));
                }
                Output::Propose { id, entry } => self.propose(n, id, &entry),
                Output::ReadIndex { id } => {
                    self.counts.add("read index asked");
                    self.ask_leader(n, Body::ReadIndex { id });
                }
                Output::Renew { id, renewal } => {
                    self.nodes[n].renewals.insert(id, self.now);
                    self.nodes[n].reported_lag = self.nodes[n].control.apply_lag();
                    self.ask_leader(n, Body::Renew { id, renewal });
                }
                Output::Confirm { id } => self.confirm(n, id),
                Output::AnswerRenewal { reply, granted } => self.answer_renewal(n, reply, granted),
                Output::Links { links } => self.set_links(n, links),
                Output::Report(index) => self.report(n, index),
                Output::AnswerCommand { reply, outcome } => {
                    self.operator_answered(n, reply, outcome);
                    self.report_applied(n, reply);
                }
                Output::AllNodesReached { reply } => {
                    self.operator_reached(reply);
                    self.admin_reached(reply);
                    self.stream_admin_reached(reply);
                    self.editor_reached(reply);
                }
                Output::ProposeToGroup { proposal, entry } => {
                    self.propose_to_group(n, proposal, entry)
                }
                Output::Forward {
                    partition,
                    assignment,
                } => {
                    let input = ForwarderIn::Assigned(partition, assignment);
                    self.tell_forwarders(n, self.nodes[n].life, input);
                }
                Output::Drained => {
                    self.counts.add("node drained");
                    self.nodes[n].has_drained = true;
                    if self.nodes[n].is_draining {
                        // Its process ends when it is no member any more.
                        continue;
                    }
                    let again = self.now + self.rng.within(10, 2_000);
                    self.crash(n, Some(again));
                    return;
                }
            }
        }
    }

    fn note_event(
        &mut self,
        n: NodeNo,
        event: &mainstay_core::cluster::shard_messages::ShardEvent,
    ) {
        use mainstay_core::cluster::shard_messages::ShardEvent;
        let name = match event {
            ShardEvent::Serve(_) => "incarnation served",
            ShardEvent::Fence => "incarnation fenced or ended",
            ShardEvent::ClaimFailed { .. } => "claim failed",
            ShardEvent::SubscribeFailed { .. } => "subscribe failed",
            ShardEvent::SessionLost { .. } => "connection lost its session",
            ShardEvent::AllNodesReached { .. } => "path changed at a barrier",
            _ => return,
        };
        self.counts.add(name);
        note!(self, "n{n}: {name} {event:?}");
    }

    /// Whether the node may let something out now.
    pub(crate) fn is_open(&self, n: NodeNo) -> bool {
        LeaseEnd::is_open(&self.nodes[n].window, Moment(self.now))
    }
}
