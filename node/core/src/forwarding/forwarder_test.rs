//! The forwarder on a real partition, with the responses of a target chosen by each test.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use proptest::prelude::*;

use super::*;
use crate::{
    ids::{Incarnation, LogPosition, ResourceId, SpaceId},
    state::{
        integrations::{
            EncodedTarget, Health, Integration, IntegrationRecord, IntegrationSettings, MessageId,
        },
        spools::{AtLimit, SpoolId, SpoolRecord, Spools},
    },
    time::{ClusterTime, Moment, WallTime},
};

struct Rig {
    forwarder: Forwarder,
    integration: Integration,
    spools: Spools,
    now: Moment,
    health: Health,
    /// Their IDs and errors.
    dead_letters: Vec<(MessageId, String)>,
}

impl Rig {
    fn new(requests: usize, change: impl FnOnce(&mut IntegrationSettings)) -> Self {
        let mut settings = IntegrationSettings::new("one", Vec::new(), EncodedTarget::default());
        change(&mut settings);
        let integration = Integration {
            id: ResourceId::LOWEST,
            space: SpaceId::Broker(ResourceId::HIGHEST),
            spool: SpoolId::of_integration(1),
            created_at: WallTime(0),
            version: LogPosition(1),
            is_paused: false,
            stream: None,
            settings,
        };
        let mut spools = Spools::default();
        spools.create(integration.spool.partition(), integration.space);
        let limits = TargetLimits {
            requests,
            request_bytes: 10_000,
        };
        Self {
            forwarder: Forwarder::new(assignment(&integration, &spools), limits, [1, 2]),
            integration,
            spools,
            now: Moment(1_000),
            health: Health::default(),
            dead_letters: Vec::new(),
        }
    }

    fn publish_bytes(&mut self, client_id: &str, payload: &[u8]) {
        let record = IntegrationRecord {
            client_id,
            topic: "t",
            body: payload.into(),
            ..Default::default()
        };
        self.spools.append(
            self.integration.spool.partition(),
            &record.to_block(ClusterTime(0)),
            AtLimit::DropOldest,
        );
        self.update();
    }

    /// One message for each letter, which is its client ID.
    fn publish(&mut self, clients: &str) {
        for client in clients.chars() {
            self.publish_bytes(&client.to_string(), b"x");
        }
    }

    fn update(&mut self) {
        self.forwarder
            .update(assignment(&self.integration, &self.spools));
    }

    fn edit(&mut self, change: impl FnOnce(&mut Integration)) {
        change(&mut self.integration);
        self.integration.version.0 += 1;
        self.update();
    }

    fn poll(&mut self) -> Option<Request> {
        self.forwarder.poll_request(self.now)
    }

    #[track_caller]
    fn expect(&mut self, offsets: &[u64]) -> Request {
        let request = self.poll().unwrap();
        assert_eq!(
            request
                .messages
                .iter()
                .map(Message::offset)
                .collect::<Vec<_>>(),
            offsets
        );
        request
    }

    fn respond(&mut self, request: Request, response: Response) {
        self.forwarder
            .handle_response(self.now, WallTime(7), request, response);
    }

    fn commit(&mut self) {
        let Some(report) = self.forwarder.poll_report(self.now) else {
            return;
        };
        self.spools.complete(report.spool.partition(), &report.done);
        let mut rest = report
            .dead_letters
            .as_ref()
            .map_or(&[][..], |block| &block.data);
        while let Some((record, after)) = SpoolRecord::split(rest) {
            let record = IntegrationRecord::decode(record).unwrap();
            self.dead_letters.push((
                record.id(&self.integration, 999),
                record.failure.unwrap().error.to_owned(),
            ));
            rest = after;
        }
        self.health = report.health.unwrap_or_else(|| self.health.clone());
        self.forwarder.handle_reported();
        self.update();
    }

    /// Commits reports until the next request is due, which takes the returned milliseconds.
    fn wait(&mut self) -> (u64, Request) {
        let start = self.now;
        loop {
            self.commit();
            if let Some(request) = self.poll() {
                return (self.now.0 - start.0, request);
            }
            let deadline = self.forwarder.next_deadline(self.now).unwrap();
            assert!(deadline > self.now, "the driver would spin");
            self.now = deadline;
        }
    }

    fn settle(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        self.commit();
    }

    fn backlog(&self) -> u64 {
        self.spools.backlog().messages
    }
}

fn assignment(integration: &Integration, spools: &Spools) -> Assignment {
    Assignment {
        integration: Arc::new(integration.clone()),
        owner: Incarnation::default(),
        backlog: Arc::clone(spools.partition(integration.spool.partition()).unwrap()),
        health: Health::default(),
        share: share(1),
    }
}

fn down() -> Response {
    TargetFault::new("down").into()
}

#[test]
fn a_batch_leaves_when_it_is_full_or_at_its_cutoff() {
    let mut rig = Rig::new(4, |settings| {
        (settings.batch_size, settings.batch_cutoff_ms) = (3, 500)
    });
    rig.publish("ab");
    assert!(rig.poll().is_none());
    rig.publish("ac");
    rig.expect(&[0, 1, 2]);
    let (waited, request) = rig.wait();
    assert_eq!((waited, request.messages.len()), (500, 1));
}

#[test]
fn a_request_keeps_to_its_bytes_unless_it_has_one_message() {
    let mut rig = Rig::new(1, |settings| settings.batch_size = 10);
    for bytes in [4_000, 4_000, 20_000, 1] {
        rig.publish_bytes("a", &vec![0; bytes]);
    }
    for offsets in [&[0, 1][..], &[2], &[3]] {
        let request = rig.expect(offsets);
        rig.respond(request, Response::Delivered);
    }
}

#[test]
fn a_failing_key_delays_no_other_and_nothing_is_done_before_the_response() {
    let mut rig = Rig::new(4, |_| {});
    rig.publish("aab");
    let (first, other) = (rig.expect(&[0]), rig.expect(&[2]));
    rig.settle();
    assert_eq!(rig.backlog(), 3);
    rig.respond(first, down());
    rig.respond(other, Response::Delivered);
    assert!(rig.poll().is_none());
    rig.settle();
    assert_eq!((rig.backlog(), rig.health.is_failing), (2, true));
    let again = rig.expect(&[0]);
    rig.respond(again, Response::Delivered);
    rig.expect(&[1]);
    rig.settle();
    assert_eq!(
        rig.health,
        Health {
            is_failing: false,
            last_error: Some((WallTime(7), "down".into()))
        }
    );
}

#[test]
fn backoff_doubles_up_to_30_s_and_honours_retry_after() {
    let mut rig = Rig::new(4, |_| {});
    rig.publish("a");
    let mut pauses = Vec::new();
    for _ in 0..40 {
        let (pause, request) = rig.wait();
        pauses.push(pause);
        rig.respond(request, down());
    }
    assert_eq!(
        pauses[..9],
        [0, 250, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000]
    );
    assert_eq!(pauses[39], 30_000);
    let (_, request) = rig.wait();
    let retry_after = Some(Duration::from_secs(120));
    rig.respond(
        request,
        TargetFault {
            error: "429".into(),
            retry_after,
        }
        .into(),
    );
    rig.publish("b");
    assert_eq!(rig.wait().0, 120_000);
    assert!(rig.dead_letters.is_empty());
}

#[test]
fn the_last_retry_makes_dead_letters_with_the_same_ids() {
    let mut rig = Rig::new(1, |settings| {
        (settings.retry_attempts, settings.retry_interval_ms) = (Some(2), Some(10_000))
    });
    rig.publish("a");
    let mut ids = Vec::new();
    for expected in [0, 10_000, 10_000] {
        let (pause, request) = rig.wait();
        assert_eq!(pause, expected);
        ids.push(request.messages[0].decode(&rig.integration).0);
        rig.respond(request, down());
    }
    rig.settle();
    assert_eq!(
        (rig.backlog(), &rig.dead_letters),
        (0, &vec![(ids[0], "down".to_owned())])
    );
    assert_eq!(ids, [ids[0]; 3]);
    let text = ids[0].to_string();
    assert_eq!(
        text.split('-').map(str::len).collect::<Vec<_>>(),
        [8, 4, 4, 4, 12]
    );
    assert_eq!(&text[14..15], "7");
}

#[test]
fn a_rejected_batch_is_split_in_order_down_to_the_message_at_fault() {
    let mut rig = Rig::new(4, |settings| settings.batch_size = 4);
    rig.publish("aaaaa");
    for offsets in [&[0, 1, 2, 3][..], &[0, 1], &[0], &[1], &[2, 3], &[4]] {
        let request = rig.expect(offsets);
        assert!(rig.poll().is_none());
        rig.respond(
            request,
            if offsets.contains(&1) {
                Response::Rejected("é".repeat(400))
            } else {
                Response::Delivered
            },
        );
    }
    rig.settle();
    assert_eq!(
        (rig.backlog(), rig.dead_letters.len(), rig.health.is_failing),
        (0, 1, false)
    );
    assert_eq!(rig.dead_letters[0].1, "é".repeat(256));
}

#[test]
fn a_pause_sends_nothing_and_an_edit_ends_the_backoff() {
    let mut rig = Rig::new(1, |settings| settings.retry_interval_ms = Some(60_000));
    rig.publish("a");
    let request = rig.expect(&[0]);
    rig.respond(request, down());
    rig.edit(|integration| integration.is_paused = true);
    rig.settle();
    assert!(rig.poll().is_none());
    assert_eq!(rig.forwarder.next_deadline(rig.now), None);
    rig.edit(|integration| integration.is_paused = false);
    let request = rig.expect(&[0]);
    rig.forwarder.handle_cancelled(request);
    rig.expect(&[0]);
}

#[test]
fn without_commits_it_sends_one_window() {
    let mut rig = Rig::new(2, |settings| settings.batch_size = 1_000);
    rig.publish(&"ab".repeat(5_000));
    let mut sent = 0;
    while let Some(request) = rig.poll() {
        sent += request.messages.len();
        rig.respond(request, Response::Delivered);
    }
    assert_eq!(sent, 8_192);
    rig.commit();
    assert!(rig.poll().is_some());
}

#[test]
fn what_a_limit_has_dropped_is_not_retried() {
    let mut rig = Rig::new(1, |_| {});
    rig.publish("aa");
    let request = rig.expect(&[0]);
    rig.respond(request, down());
    rig.spools.complete(
        rig.integration.spool.partition(),
        std::slice::from_ref(&(0..1)),
    );
    rig.update();
    assert_eq!(rig.wait().1.messages[0].offset(), 1);
}

proptest! {
    #[test]
    fn whatever_the_target_does_each_key_arrives_whole_and_in_order(
        clients in "[a-e]{1,60}",
        (requests, batch_size) in (1..4_usize, 1..8_u32),
        choices in prop::collection::vec((0..5_u8, any::<usize>()), 0..80),
    ) {
        let mut rig = Rig::new(requests, |settings| (settings.batch_size, settings.batch_cutoff_ms) = (batch_size, 5));
        rig.publish(&clients);
        let (mut in_flight, mut choices) = (Vec::new(), choices.into_iter());
        let mut last_of_key = BTreeMap::new();
        let mut settled = 0;
        while settled < clients.len() {
            if in_flight.is_empty() {
                in_flight.push(rig.wait().1);
            }
            in_flight.extend(std::iter::from_fn(|| rig.poll()));
            prop_assert!(in_flight.len() <= requests);
            let (kind, number) = choices.next().unwrap_or_default();
            let request = in_flight.swap_remove(number % in_flight.len());
            let count = request.messages.len();
            let (taken, response) = match kind {
                0 | 1 => (count, Response::Delivered),
                2 => (0, down()),
                3 => (usize::from(count == 1), Response::Rejected("no".into())),
                _ => (number % count, Response::Partial { delivered: (0..number % count).collect(), rejected: Vec::new(), fault: None }),
            };
            for message in &request.messages[..taken] {
                let before = last_of_key.insert(message.record().key().to_owned(), message.offset());
                prop_assert!(before < Some(message.offset()));
            }
            settled += taken;
            rig.respond(request, response);
        }
        rig.settle();
        prop_assert_eq!(rig.backlog(), 0);
    }
}
