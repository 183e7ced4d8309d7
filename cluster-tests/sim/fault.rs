//! What goes wrong, and when: cuts, resets, crashes, pauses, lag, changes of leader.

use crate::{
    agenda::Ev,
    membership::Standing,
    net::Lines,
    node::{ControlIn, NodeNo, Part},
    params::SHARDS,
    simulation::Simulation,
    trace::note,
    wall_clocks::DAY,
};

impl Simulation {
    /// Lets a fault begin, and plans the next.
    pub(crate) fn fault(&mut self) {
        // A single voter would renew its own lease, and rightly declare the others down.
        if self.p.starves && !self.is_healing && self.raft.membership.voters.len() > 1 {
            return self.starve_all();
        }
        if self.is_healing || self.p.fault_every == 0 {
            return;
        }
        let next = self.now + self.rng.within(50, self.p.fault_every);
        self.agenda.put(next, Ev::Fault);
        match self.rng.below(26) {
            0..=2 => self.isolate(Lines::Both),
            3 => {
                let lines = self.some_links();
                self.isolate(lines);
            }
            4 => self.isolate(Lines::Raft),
            5..=6 => self.cut_pair(),
            7..=8 => self.reset_some_stream(),
            9..=11 => self.crash_some(),
            12..=13 => self.pause_some(),
            14..=15 => self.stall_some(),
            16 => {
                self.counts.add("fault: leader changes");
                self.raft.change_leader = true;
            }
            17..=18 => self.lag_some(),
            19 => self.slow_network(),
            20 => self.drain_some(),
            21..=23 => self.set_some_clock(),
            24 => self.starve_all(),
            _ => self.rare(),
        }
    }

    pub(crate) fn span(&mut self) -> u64 {
        match self.rng.below(4) {
            0 => self.rng.within(20, 300),
            1 => self.rng.within(300, 2_000),
            2 => self.rng.within(2_000, 5_000),
            _ => self.rng.within(5_000, 9_000),
        }
    }

    /// A node that may be hurt until then without taking a majority with it.
    pub(crate) fn victim(&mut self, until: u64) -> Option<NodeNo> {
        let n = self.leader_or_any(1, 3);
        let is_well = |o: NodeNo| {
            let may_run = matches!(self.nodes[o].standing, Standing::Member | Standing::Leaving);
            o != n && may_run && self.hurt_until[o] <= self.now
        };
        if !self.p.is_wild && !self.raft.membership.has_majority(is_well) {
            return None;
        }
        self.hurt_until[n] = self.hurt_until[n].max(until);
        Some(n)
    }

    /// The leader in `times` of `of` cases, otherwise any node that is meant to be a member.
    fn leader_or_any(&mut self, times: u64, of: u64) -> NodeNo {
        match self.raft.leader {
            Some(leader) if self.rng.chance(times, of) => leader,
            _ => self.some_expected(),
        }
    }

    /// All links, or those of one shard while the others stand.
    fn some_links(&mut self) -> Lines {
        if self.rng.chance(1, 2) {
            Lines::Links
        } else {
            Lines::Link(self.rng.place(usize::from(SHARDS)))
        }
    }

    fn isolate(&mut self, lines: Lines) {
        let until = self.now + self.span();
        let Some(n) = self.victim(until) else { return };
        let (is_in, is_out) = match self.rng.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        self.counts.add(match (lines, is_in && is_out) {
            (Lines::Both, true) => "fault: node cut off",
            (Lines::Links, true) => "fault: links of a node cut",
            (Lines::Link(_), true) => "fault: links of one shard of a node cut",
            (Lines::Raft, true) => "fault: consensus of a node cut",
            (_, false) => "fault: node cut one way",
        });
        note!(
            self,
            "n{n} is cut {lines:?} in {is_in} out {is_out} until {until}"
        );
        for other in 0..self.nodes.len() {
            if is_out {
                self.net.cut(n, other, lines, until);
            }
            if is_in {
                self.net.cut(other, n, lines, until);
            }
        }
        if self.rng.chance(1, 3) && lines != Lines::Raft {
            self.reset_streams_of(n);
        }
    }

    fn cut_pair(&mut self) {
        let until = self.now + self.span();
        let (a, b) = (self.some_expected(), self.some_expected());
        let links = self.some_links();
        let lines = *self.rng.pick(&[Lines::Both, links, Lines::Raft]);
        self.counts.add(match lines {
            Lines::Link(_) => "fault: one link of a pair cut",
            _ => "fault: pair cut",
        });
        note!(self, "n{a} and n{b} are cut {lines:?} until {until}");
        self.net.cut(a, b, lines, until);
        if self.rng.chance(2, 3) {
            self.net.cut(b, a, lines, until);
        }
    }

    fn reset_some_stream(&mut self) {
        let all: Vec<_> = self.streams.keys().copied().collect();
        if !all.is_empty() {
            let number = *self.rng.pick(&all);
            self.counts.add("fault: stream reset");
            self.reset_stream(number);
        }
    }

    fn crash_some(&mut self) {
        let again = self.now + self.span();
        if let Some(n) = self.victim(again) {
            self.counts.add("fault: node crashed");
            self.crash(n, Some(again));
        }
    }

    fn pause_some(&mut self) {
        let until = self.now + self.span();
        if let Some(n) = self.victim(until) {
            self.counts.add("fault: node paused");
            note!(self, "n{n} is paused until {until}");
            let paused = &mut self.nodes[n].paused_until;
            *paused = until.max(*paused);
        }
    }

    fn stall_some(&mut self) {
        let span = self.span();
        let Some(n) = self.victim(self.now + span) else {
            return;
        };
        let part = match self.rng.below(4) {
            0 => Part::Control,
            1 => Part::Links(self.rng.place(usize::from(SHARDS))),
            _ => Part::Shard(self.rng.place(usize::from(SHARDS))),
        };
        self.counts.add("fault: part paused");
        self.stall(n, part, span);
    }

    /// A follower's replica falls behind.
    fn lag_some(&mut self) {
        let until = self.now + self.span();
        let n = self.some_expected();
        let is_leader = Some(n) == self.raft.leader;
        self.counts.add(if is_leader {
            "fault: the leader's replica lags"
        } else {
            "fault: replica lags"
        });
        note!(self, "n{n} gets no entries until {until}");
        self.nodes[n].lags_until = until;
    }

    /// As when all nodes are short of CPU: their links stand, and no lease is renewed.
    fn starve_all(&mut self) {
        let until = self.now + self.rng.within(3_000, 8_000);
        self.counts.add("fault: all nodes starved");
        note!(self, "all nodes are starved until {until}");
        self.starvations.push(self.now..=until);
        for a in 0..self.nodes.len() {
            for b in (0..self.nodes.len()).filter(|b| *b != a) {
                self.net.cut(a, b, Lines::Raft, until);
            }
        }
    }

    fn slow_network(&mut self) {
        self.counts.add("fault: network slow");
        self.net.slow_until = self.now + self.span();
        self.net.slow_by = *self.rng.pick(&[50, 300, 2_500]);
        note!(self, "the network is slow by {}", self.net.slow_by);
    }

    fn drain_some(&mut self) {
        let until = self.now + 3_000;
        let Some(n) = self.victim(until) else { return };
        if self.nodes[n].is_alive {
            self.counts.add("fault: node drains");
            note!(self, "n{n} drains");
            self.tell_control(n, ControlIn::Drain);
            // The real process ends after its bound in any case.
            let life = self.nodes[n].life;
            self.agenda.put(self.now + 10_000, Ev::EndDrain(n, life));
        }
    }

    fn set_some_clock(&mut self) {
        if self.p.has_clock_jumps {
            let n = self.leader_or_any(1, 2);
            self.jump_wall_clock(n);
        }
    }

    /// All nodes crash or pause for longer than most messages last, and the next outage is planned.
    pub(crate) fn outage(&mut self) {
        if self.is_healing {
            return;
        }
        let (span, is_crash) = (self.rng.within(2_000, 9_000), self.rng.chance(1, 2));
        let until = self.now + span;
        self.counts.add(if is_crash {
            "fault: outage by crashes"
        } else {
            "fault: outage by pauses"
        });
        note!(self, "all nodes are out until {until}, crashed {is_crash}");
        for n in 0..self.nodes.len() {
            let again = until + self.rng.within(0, 500);
            self.hurt_until[n] = self.hurt_until[n].max(again);
            if is_crash {
                self.crash(n, Some(again));
            } else {
                self.nodes[n].paused_until = self.nodes[n].paused_until.max(again);
            }
        }
        // The workload keeps its length.
        self.p.active += span;
        let next = until + self.rng.within(6_000, 20_000);
        self.agenda.put(next, Ev::Outage);
    }

    /// All machines stand still for weeks, and go on where they were.
    fn suspend_all(&mut self) {
        let span = self.rng.within(DAY, 30 * DAY);
        self.counts.add("fault: all machines suspended");
        note!(self, "all machines are suspended for {span} ms");
        self.agenda.delay(span);
        self.suspensions.push((self.awake(), span));
        self.now += span;
        self.slept += span;
        self.p.active += span;
        for node in &mut self.nodes {
            for actor in &mut node.actors {
                actor.wake = actor.wake.map(|at| at + span);
            }
        }
        for since in &mut self.closed_since {
            *since = since.map(|at| at + span);
        }
        self.passed.sleep(span);
    }

    fn rare(&mut self) {
        if self.p.sleeps && self.rng.chance(1, 2) {
            return self.suspend_all();
        }
        if self.rng.chance(1, 2) {
            let n = self.some_expected();
            if Some(n) != self.raft.leader && self.nodes[n].is_alive && !self.nodes[n].is_installing
            {
                self.counts.add("fault: snapshot to be installed");
                self.nodes[n].is_installing = true;
                self.tell_control(n, ControlIn::SnapshotRequest);
                self.feed_soon(n);
            }
        } else if self.p.is_wild {
            self.counts.add("fault: all nodes killed");
            for n in 0..self.nodes.len() {
                let again = self.now + self.rng.within(10, 3_000);
                self.crash(n, Some(again));
            }
        }
    }
}
