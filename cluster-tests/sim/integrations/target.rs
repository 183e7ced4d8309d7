//! The target of an integration, and the network to it.
//!
//! It is slow, down or hangs, stores messages and loses the response, rejects poison messages, keeps failing single
//! messages, and confirms only a part.
//! A request may arrive after its sender has timed out, lost its lease or crashed.

use std::{collections::BTreeSet, time::Duration};

use mainstay_core::{
    forwarding::{Message, Response, TargetFault, TargetLimits},
    state::spools::SpoolId,
};

use crate::{
    agenda::Ev,
    conn::{PubNo, pub_of},
    integrations::{ForwarderIn, transform},
    node::NodeNo,
    rng::Rng,
    simulation::Simulation,
    trace::note,
};

/// After which a sender gives a request up.
const TIMEOUT: u64 = 2_000;

#[derive(Debug)]
pub(crate) struct Target {
    pub(super) limits: TargetLimits,
    /// Otherwise a response is for the whole request.
    responds_per_message: bool,
    /// Of 1,000 requests, so many meet a fault.
    faults: u64,
    /// Until then it rejects some messages, by [`Simulation::awake`].
    rejects_until: u64,
    /// The same clock. Requests fail or hang until then.
    down_until: u64,
    hangs: bool,
    /// It fails every request with one of these messages, until it is repaired.
    failing: BTreeSet<PubNo>,
    /// How many more it will choose.
    more_failing: u32,
}

/// A request on its way.
#[derive(Debug)]
pub(crate) struct TargetRequest {
    /// A node and its life.
    sender: (NodeNo, u64),
    number: u64,
    spool: SpoolId,
    messages: Vec<Message>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Outage,
    Throttle,
    LostResponse,
    /// It fails after a part of the messages.
    Interrupted,
}

impl Target {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            limits: TargetLimits {
                requests: *rng.pick(&[1, 2, 8]),
                request_bytes: *rng.pick(&[512, 1 << 20]),
            },
            responds_per_message: rng.chance(1, 2),
            faults: *rng.pick(&[0, 10, 30, 100]),
            rejects_until: *rng.pick(&[0, 8_000, u64::MAX]),
            down_until: 0,
            hangs: false,
            failing: BTreeSet::new(),
            more_failing: *rng.pick(&[0, 0, 0, 1, 3]),
        }
    }

    pub(crate) fn fails(&self, message: PubNo) -> bool {
        self.failing.contains(&message)
    }

    pub(crate) fn repair(&mut self) {
        self.failing.clear();
    }

    /// Of several results only the last, so that it stores the others.
    fn rejects(&self, message: &Message, now: u64) -> bool {
        let no = pub_of(message.record().body.payload);
        let (number, count) = transform::place_of(&message.record());
        number + 1 == count
            && now < self.rejects_until
            && no.is_some_and(|no| no.is_multiple_of(17))
    }
}

impl Simulation {
    pub(super) fn send_to_target(
        &mut self,
        sender: (NodeNo, u64),
        number: u64,
        spool: SpoolId,
        messages: &[Message],
    ) {
        let offsets = || messages.iter().map(Message::offset);
        note!(
            self,
            "n{} sends {:?} of {spool:?}",
            sender.0,
            offsets().collect::<Vec<_>>()
        );
        self.counts.add("request to a target");
        let timeout = ForwarderIn::Response(number, TargetFault::new("timed out").into());
        self.tell_forwarders_at(self.now + TIMEOUT, sender, timeout);
        let request = TargetRequest {
            sender,
            number,
            spool,
            messages: messages.to_vec(),
        };
        let at = self.now + self.target_delay(spool);
        self.agenda.put(at, Ev::ToTarget(Box::new(request)));
    }

    pub(crate) fn arrives_at_target(&mut self, request: Box<TargetRequest>) {
        let (n, life) = request.sender;
        let node = &self.nodes[n];
        if node.life == life && node.paused_until > self.now {
            // The node was paused after it had checked its lease.
            self.agenda.put(node.paused_until, Ev::ToTarget(request));
            return;
        }
        if node.life != life || !self.is_open(n) {
            self.counts.add("late request of a node without a lease");
        }
        let response = self.respond(request.spool, &request.messages);
        note!(self, "the target of {:?}: {response:?}", request.spool);
        if let Some(response) = response {
            let at = self.now + self.target_delay(request.spool);
            let input = ForwarderIn::Response(request.number, response);
            self.tell_forwarders_at(at, request.sender, input);
        }
    }

    fn target_delay(&mut self, spool: SpoolId) -> u64 {
        let faults = self.history_of(spool).target.faults;
        match self.is_healing {
            true => self.rng.within(0, 2),
            false if self.rng.chance(faults, 4_000) => self.rng.within(500, 9_000),
            false => self.rng.within(0, 2 * self.p.delay),
        }
    }

    /// `None`: no response comes.
    fn respond(&mut self, spool: SpoolId, messages: &[Message]) -> Option<Response> {
        let (now, is_healing) = (self.awake(), self.is_healing);
        let fault = self.draw_target_fault(spool);
        let target = &self.history_of(spool).target;
        if target.down_until > now && !is_healing {
            return (!target.hangs).then(|| TargetFault::new("connection refused").into());
        }
        if fault == Some(Fault::Throttle) {
            return Some(Response::Failed(TargetFault {
                retry_after: Some(Duration::from_millis(self.rng.within(0, 1_500))),
                ..TargetFault::new("too many requests")
            }));
        }
        if self.fails_one_of(spool, messages) {
            self.counts
                .add("request with a message that a target keeps failing");
            return Some(Response::Deferred("internal server error".to_owned()));
        }
        let target = &self.history_of(spool).target;
        let responds_per_message = target.responds_per_message;
        let (mut rejected, mut delivered): (Vec<usize>, Vec<usize>) =
            (0..messages.len()).partition(|at| target.rejects(&messages[*at], now));
        let is_interrupted = fault == Some(Fault::Interrupted);
        if is_interrupted {
            let end = self.rng.place(messages.len());
            rejected.retain(|at| *at < end);
            delivered.retain(|at| *at < end);
        }
        for at in &rejected {
            self.history_of(spool).may_give_up(messages[*at].offset());
        }
        if !rejected.is_empty() && !responds_per_message {
            self.counts.add("request rejected by a target");
            return Some(Response::Rejected("poison".to_owned()));
        }
        for at in &delivered {
            self.target_stores(spool, &messages[*at]);
        }
        let interruption = is_interrupted.then(|| TargetFault::new("interrupted"));
        let response = match responds_per_message {
            false => interruption.map_or(Response::Delivered, Response::Failed),
            true => Response::Partial {
                delivered,
                rejected: rejected.iter().map(|at| (*at, "poison".into())).collect(),
                fault: interruption.filter(|_| self.rng.chance(1, 2)),
            },
        };
        (fault != Some(Fault::LostResponse)).then_some(response)
    }

    fn fails_one_of(&mut self, spool: SpoolId, messages: &[Message]) -> bool {
        let number = |message: &Message| pub_of(message.record().body.payload);
        let chosen = number(self.rng.pick(messages));
        let chosen = chosen.filter(|_| !self.is_healing && self.rng.chance(1, 30));
        let target = &mut self.history_of(spool).target;
        if let Some(no) = chosen.filter(|_| target.more_failing > 0) {
            target.more_failing -= 1;
            target.failing.insert(no);
        }
        messages
            .iter()
            .filter_map(number)
            .any(|no| target.fails(no))
    }

    fn draw_target_fault(&mut self, spool: SpoolId) -> Option<Fault> {
        let (now, target) = (self.awake(), &self.history_of(spool).target);
        let (faults, is_down) = (target.faults, target.down_until > now);
        if self.is_healing || is_down || !self.rng.chance(faults, 1_000) {
            return None;
        }
        let (fault, name) = *self.rng.pick(&[
            (Fault::Outage, "fault: target is down or hangs"),
            (Fault::Throttle, "fault: target asks for a pause"),
            (Fault::LostResponse, "fault: response of a target lost"),
            (Fault::Interrupted, "fault: target stores a part"),
        ]);
        self.counts.add(name);
        if fault == Fault::Outage {
            let outage = (now + self.span(), self.rng.chance(1, 2));
            let target = &mut self.history_of(spool).target;
            (target.down_until, target.hangs) = outage;
        }
        Some(fault)
    }
}
