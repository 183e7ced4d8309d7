//! Drives the real [`Forwarder`]s of a node as the node does: one for each assignment, with requests only under a lease.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use mainstay_core::{
    forwarding::{Assignment, Forwarder, Request, Response, ResultBatch},
    ids::Incarnation,
    state::{
        replica::Command,
        spools::{Chunk, PartitionId},
    },
    time::{MessageTime, Moment},
};

use crate::{
    agenda::Ev,
    integrations::{republish::Attempt, transform::transform},
    node::{ControlIn, NodeNo, Part},
    simulation::Simulation,
    trace::note,
};

/// The numbers of requests, chunk reads and reports are above all other reply numbers of commands.
const FIRST_NUMBER: u64 = 3 << 40;
/// Until the lease is checked again, or a report is offered to control again.
const RETRY: u64 = 50;

/// The forwarders of one process.
#[derive(Debug, Default)]
pub(crate) struct Forwarders {
    inputs: VecDeque<ForwarderIn>,
    running: BTreeMap<PartitionId, Driver>,
    /// By the number of the submission.
    pub(crate) republishing: BTreeMap<u64, Attempt>,
    /// How many numbers were used.
    numbers: u64,
}

/// An input with a number that no forwarder waits for is ignored.
#[derive(Debug)]
pub(crate) enum ForwarderIn {
    Assigned(PartitionId, Option<Assignment>),
    Response(u64, Response),
    /// The transform has run on the messages of a request.
    Transformed(u64),
    ChunkRead(u64, Arc<Chunk>),
    ReportApplied(u64),
    /// Control did not take the report.
    ReportAgain(u64),
}

#[derive(Debug)]
struct Driver {
    core: Forwarder,
    owner: Incarnation,
    /// When it is polled next. Polling it on other occasions would hide a deadline that it fails to name.
    due: Option<u64>,
    /// With the results of the transform, if there is one.
    requests: BTreeMap<u64, (Request, Option<ResultBatch>)>,
    chunk_read: Option<u64>,
    report: Option<(u64, Command)>,
    /// When it looks for the next batch, while it feeds a replay.
    feeds_at: Option<u64>,
}

impl Forwarders {
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.running.keys().copied()
    }

    pub(crate) fn is_idle(&self) -> bool {
        let is_idle = |driver: &Driver| driver.requests.is_empty() && driver.report.is_none();
        self.inputs.is_empty() && self.running.values().all(is_idle)
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        FIRST_NUMBER + self.numbers
    }

    /// The driver that an input is for, which is then due.
    fn receiver(&mut self, waits: impl Fn(&Driver) -> bool) -> Option<&mut Driver> {
        let driver = self.running.values_mut().find(|driver| waits(driver))?;
        driver.due = Some(0);
        Some(driver)
    }
}

impl Driver {
    fn awaits_report(&self, number: u64) -> bool {
        self.report.as_ref().is_some_and(|(own, _)| *own == number)
    }
}

impl Simulation {
    pub(crate) fn tell_forwarders(&mut self, n: NodeNo, life: u64, input: ForwarderIn) {
        if self.nodes[n].is_alive && self.nodes[n].life == life {
            self.nodes[n].forwarders.inputs.push_back(input);
            self.wake_soon(n, Part::Forwarders);
        }
    }

    pub(super) fn tell_forwarders_at(
        &mut self,
        at: u64,
        (n, life): (NodeNo, u64),
        input: ForwarderIn,
    ) {
        self.agenda
            .put(at, Ev::ToForwarders(n, life, Box::new(input)));
    }

    /// Control has answered a command, which may be a report.
    pub(crate) fn report_applied(&mut self, n: NodeNo, reply: u64) {
        if reply > FIRST_NUMBER {
            self.tell_forwarders(n, self.nodes[n].life, ForwarderIn::ReportApplied(reply));
        }
    }

    /// Control has not taken a command, which may be a report.
    pub(crate) fn report_not_taken(&mut self, n: NodeNo, reply: u64) {
        if reply > FIRST_NUMBER {
            let process = (n, self.nodes[n].life);
            self.tell_forwarders_at(self.now + RETRY, process, ForwarderIn::ReportAgain(reply));
        }
    }

    pub(crate) fn step_forwarders(&mut self, n: NodeNo) {
        while let Some(input) = self.nodes[n].forwarders.inputs.pop_front() {
            self.handle_forwarder_input(n, input);
        }
        if self.may_stall(n, Part::Forwarders) {
            return self.wake_soon(n, Part::Forwarders);
        }
        for partition in self.nodes[n].forwarders.partitions().collect::<Vec<_>>() {
            if let Some(mut driver) = self.nodes[n].forwarders.running.remove(&partition) {
                if driver.due.is_some_and(|due| due <= self.now) {
                    self.poll_forwarder(n, partition, &mut driver);
                }
                if let Some(due) = driver.due {
                    self.wake(n, Part::Forwarders, due);
                }
                if let Some(at) = &mut driver.feeds_at {
                    if *at <= self.now {
                        self.feed_replay(n, partition.spool);
                        *at = self.now + self.rng.within(10, 2 * RETRY);
                    }
                    self.wake(n, Part::Forwarders, *at);
                }
                self.nodes[n].forwarders.running.insert(partition, driver);
            }
        }
    }

    fn handle_forwarder_input(&mut self, n: NodeNo, input: ForwarderIn) {
        let now = Moment(self.now);
        let forwarders = &mut self.nodes[n].forwarders;
        match input {
            ForwarderIn::Assigned(partition, Some(assignment)) => {
                self.assign(n, partition, assignment)
            }
            ForwarderIn::Assigned(partition, None) => {
                forwarders.running.remove(&partition);
                note!(self, "n{n} stops forwarding {partition:?}");
            }
            ForwarderIn::Response(number, response) => {
                self.continue_request(n, number, Some(response))
            }
            ForwarderIn::Transformed(number) => self.continue_request(n, number, None),
            ForwarderIn::ChunkRead(number, chunk) => {
                let data = self.read_chunk(n, &chunk);
                let forwarders = &mut self.nodes[n].forwarders;
                if let Some(driver) = forwarders.receiver(|one| one.chunk_read == Some(number)) {
                    driver.core.handle_chunk(now, chunk.info(), data);
                    self.counts.add("chunk read by a forwarder");
                }
            }
            ForwarderIn::ReportApplied(number) => {
                if let Some(driver) = forwarders.receiver(|one| one.awaits_report(number)) {
                    driver.report = None;
                    driver.core.handle_reported();
                }
            }
            ForwarderIn::ReportAgain(number) => {
                let driver = forwarders.receiver(|one| one.awaits_report(number));
                if let Some((_, report)) = driver.and_then(|driver| driver.report.clone()) {
                    self.propose_report(n, number, report);
                }
            }
        }
    }

    fn assign(&mut self, n: NodeNo, partition: PartitionId, mut assignment: Assignment) {
        let params = self.p.integrations.expect("only such runs create any");
        assignment.share = assignment.share.min(params.share);
        let feeds_at = assignment.feeds_replay.then_some(self.now);
        let present = self.nodes[n].forwarders.running.get_mut(&partition);
        if let Some(driver) = present.filter(|driver| driver.owner == assignment.owner) {
            driver.due = Some(0);
            driver.feeds_at = feeds_at.map(|now| driver.feeds_at.unwrap_or(now));
            return driver.core.update(assignment);
        }
        let owner = assignment.owner;
        note!(self, "n{n} forwards {partition:?} as {owner:?}");
        self.counts.add("forwarder started");
        let limits = self.history_of(partition.spool).target.limits;
        let core = Forwarder::new(assignment, limits, [self.rng.next(), self.rng.next()]);
        let driver = Driver {
            core: self.planted_forwarder(core),
            owner,
            due: Some(0),
            requests: BTreeMap::new(),
            chunk_read: None,
            report: None,
            feeds_at,
        };
        self.nodes[n].forwarders.running.insert(partition, driver);
    }

    #[cfg(feature = "plant")]
    fn planted_forwarder(&self, mut forwarder: Forwarder) -> Forwarder {
        if let Some(plant) = self.plant.and_then(crate::plant::Plant::of_forwarder) {
            forwarder.plant(plant);
        }
        forwarder
    }

    #[cfg(not(feature = "plant"))]
    fn planted_forwarder(&self, forwarder: Forwarder) -> Forwarder {
        forwarder
    }

    fn transform(&mut self, request: &Request, size: u32) -> ResultBatch {
        let batch = ResultBatch::new(
            &request.messages,
            transform(&request.messages, size as usize),
        );
        #[cfg(feature = "plant")]
        if let Some(plant) = self.plant.and_then(crate::plant::Plant::of_forwarder) {
            let mut batch = batch;
            batch.plant(plant);
            return batch;
        }
        self.counts.add("request transformed");
        batch
    }

    /// Sends the next results of a request, or gives the forwarder its response. `None`: nothing was sent yet.
    fn continue_request(&mut self, n: NodeNo, number: u64, response: Option<Response>) {
        let running = &mut self.nodes[n].forwarders.running;
        let Some((partition, mut driver)) = running
            .extract_if(.., |_, one| one.requests.contains_key(&number))
            .next()
        else {
            return;
        };
        let (mut request, batch) = driver.requests.remove(&number).expect("it was just found");
        if let Some(mut batch) = batch {
            if let Some(response) = response {
                batch.handle_response(response);
            }
            if let Some(number) = self.send_results(n, &driver.core, &mut batch) {
                driver.requests.insert(number, (request, Some(batch)));
            } else {
                let (response, filtered) = batch.finish(&mut request.messages);
                driver.core.count_filtered(filtered);
                self.handle_response(n, &mut driver, request, &response);
            }
        } else if let Some(response) = response {
            self.handle_response(n, &mut driver, request, &response);
        }
        self.nodes[n].forwarders.running.insert(partition, driver);
    }

    /// Returns the number of the request, unless the batch has nothing more to send.
    fn send_results(
        &mut self,
        n: NodeNo,
        forwarder: &Forwarder,
        batch: &mut ResultBatch,
    ) -> Option<u64> {
        let (spool, settings) = (
            forwarder.integration().spool,
            &forwarder.integration().settings,
        );
        let (process, number) = (
            (n, self.nodes[n].life),
            self.nodes[n].forwarders.next_number(),
        );
        if settings.target.republishes() {
            self.republish(
                (n, number),
                spool,
                batch.poll_request(1, usize::MAX)?.first()?,
            );
        } else {
            let bytes = self.history_of(spool).target.limits.request_bytes;
            let results = batch.poll_request(settings.batch_size as usize, bytes)?;
            self.send_to_target(process, number, spool, results);
        }
        Some(number)
    }

    fn handle_response(
        &mut self,
        n: NodeNo,
        driver: &mut Driver,
        request: Request,
        response: &Response,
    ) {
        let (now, wall) = (Moment(self.now), self.time_of_day(n));
        driver.due = Some(0);
        driver.core.set_message_time(self.forwarder_time(n));
        let integration = Arc::clone(driver.core.integration());
        let offsets: Vec<u64> = request.messages.iter().map(|one| one.offset()).collect();
        driver
            .core
            .handle_response(now, wall, request, response.clone());
        note!(self, "n{n} gets {response:?} for {offsets:?}");
        if integration.settings.retry_attempts.is_some()
            && matches!(
                response,
                Response::Failed(_) | Response::Deferred(_) | Response::Partial { .. }
            )
        {
            let history = self.history_of(integration.spool);
            offsets.into_iter().for_each(|at| history.may_give_up(at));
        }
    }

    fn poll_forwarder(&mut self, n: NodeNo, partition: PartitionId, driver: &mut Driver) {
        let (now, process) = (Moment(self.now), (n, self.nodes[n].life));
        let has_lease = self.is_open(n);
        driver.core.set_wall_clock(self.time_of_day(n));
        let time = self.forwarder_time(n);
        driver.core.set_message_time(time);
        while has_lease && let Some(request) = driver.core.poll_request(now) {
            self.check_lease(n, "a request to a target");
            if driver.core.integration().settings.target.has_subscribers() && !self.is_healing {
                self.check_forwarded_expiry(n, &request.messages, time);
            }
            let number = self.nodes[n].forwarders.next_number();
            let size = driver.core.integration().settings.batch_size;
            let batch = self
                .p
                .has_transforms()
                .then(|| self.transform(&request, size));
            match batch {
                Some(_) => {
                    self.tell_forwarders_at(self.now + 1, process, ForwarderIn::Transformed(number))
                }
                None => self.send_to_target(process, number, partition.spool, &request.messages),
            }
            driver.requests.insert(number, (request, batch));
        }
        if let Some(chunk) = driver.core.poll_chunk() {
            let number = self.nodes[n].forwarders.next_number();
            driver.chunk_read = Some(number);
            let at = self.now + self.read_delay();
            self.tell_forwarders_at(at, process, ForwarderIn::ChunkRead(number, chunk));
        }
        let report = match driver.core.poll_report(now) {
            Some(report) => Some(driver.core.command_for(report)),
            None => driver.core.poll_remaining_keys(now).map(Command::from),
        };
        if let Some(report) = report {
            let number = self.nodes[n].forwarders.next_number();
            driver.report = Some((number, report.clone()));
            self.propose_report(n, number, report);
        }
        driver.due = match has_lease {
            true => driver.core.next_deadline(now).map(|deadline| deadline.0),
            false => Some(self.now + RETRY),
        };
        // The node's task would spin.
        if let Some(due) = driver.due.filter(|due| *due <= self.now) {
            let text = format!("the forwarder of {partition:?} is idle, and due at {due}");
            self.violate("forwarder", &text);
        }
    }

    /// The wall clock is unknown while all heals. That releases the withheld messages, so the invariants of integrations need no
    /// exception for them: the simulated targets take an expired message as history.
    fn forwarder_time(&mut self, n: NodeNo) -> MessageTime {
        self.note_machine_wall(n);
        let estimate = self.nodes[n].shards.first().and_then(|shard| shard.clock);
        let (estimate, now) = (estimate.unwrap_or_default(), Moment(self.now));
        if self.is_healing {
            return estimate.read(now).into();
        }
        estimate.message_time(now, self.time_of_day(n))
    }

    fn propose_report(&mut self, n: NodeNo, number: u64, command: Command) {
        self.tell_control(n, ControlIn::Command(number, Box::new(command)));
    }
}
