//! The forwarder on a real partition, with the responses of a target chosen by each test.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use proptest::prelude::*;

use super::*;
use crate::{
    ids::{Incarnation, LogPosition, ResourceId, SpaceId},
    protocol::{
        body::{BodyRef, Remaining},
        origin::MessageKind,
    },
    state::{
        integrations::{
            Arrival, EncodedTarget, Health, Integration, IntegrationEdit, IntegrationRecord,
            IntegrationSettings, MessageId,
        },
        spools::{AtLimit, SpoolId, SpoolRecord, Spools},
    },
    time::{ClusterTime, MessageTime, Moment, WallTime},
};

struct Rig {
    forwarder: Forwarder,
    integration: Integration,
    spools: Spools,
    now: Moment,
    health: Health,
    are_dead_letters_full: bool,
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
            are_dead_letters_full: false,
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
        self.forwarder.update(Assignment {
            are_dead_letters_full: self.are_dead_letters_full,
            ..assignment(&self.integration, &self.spools)
        });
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

    /// For so many milliseconds, defers each request that has the payload `bad`. Returns the delivered offsets, and the
    /// number of requests.
    fn serve(&mut self, millis: u64) -> (Vec<u64>, usize) {
        let (end, mut delivered, mut requests) = (self.now.0 + millis, Vec::new(), 0);
        while self.now.0 < end {
            while let Some(request) = self.poll() {
                requests += 1;
                let is_bad = |one: &Message| one.record().body.payload.starts_with(b"bad");
                if request.messages.iter().any(is_bad) {
                    self.respond(request, deferred());
                } else {
                    delivered.extend(request.messages.iter().map(Message::offset));
                    self.respond(request, Response::Delivered);
                }
            }
            self.commit();
            self.now.0 += 10;
        }
        (delivered, requests)
    }

    /// As an operator does.
    fn skip(&mut self, offset: u64) {
        let (partition, offsets) = (self.integration.spool.partition(), offset..offset + 1);
        self.spools.complete(partition, &[offsets]);
        self.edit(|_| {});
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
        feeds_replay: false,
        counts_replays: false,
        switch: crate::state::data_groups::SwitchRole::default(),
        partition: integration.spool.partition(),
        integration: Arc::new(integration.clone()),
        owner: Incarnation::default(),
        backlog: Arc::clone(spools.partition(integration.spool.partition()).unwrap()),
        health: Health::default(),
        are_dead_letters_full: false,
        share: share(1),
    }
}

fn down() -> Response {
    TargetFault::new("down").into()
}

fn deferred() -> Response {
    Response::Deferred("500".into())
}

/// The messages of these tests arrive at 1 s by both clocks.
impl Rig {
    fn bridge() -> Self {
        Self::new(1, |settings| {
            settings.target = EncodedTarget(vec![4 << 3 | 2, 0].into());
            (settings.batch_size, settings.retry_attempts) = (10, Some(0));
        })
    }

    fn publish_expiring(&mut self, count: usize, seconds: u32) {
        let arrival = time(1, 1);
        let record = IntegrationRecord {
            topic: "t",
            body: BodyRef {
                expiry: Some(seconds),
                ..BodyRef::default()
            },
            arrival: Some(Arrival {
                wall: arrival.wall,
                cluster: arrival.cluster,
                kind: MessageKind::Live,
            }),
            ..Default::default()
        };
        let (partition, block) = (
            self.integration.spool.partition(),
            record.to_block(arrival.cluster),
        );
        for _ in 0..count {
            self.spools.append(partition, &block, AtLimit::DropOldest);
        }
        self.update();
    }

    /// What the target would find in the next request, which it confirms.
    fn judge(&mut self, now: MessageTime) -> Vec<Remaining> {
        self.forwarder.set_message_time(now);
        let request = (0..3).find_map(|_| {
            self.settle();
            self.poll()
        });
        let Some(request) = request else {
            return Vec::new();
        };
        let messages = request.messages.iter();
        let remaining = messages
            .map(|one| one.remaining(&one.record(), now))
            .collect();
        self.respond(request, Response::Delivered);
        remaining
    }
}

/// In seconds, on a node that has restarted at 2 s by the cluster clock.
fn time(cluster: u64, wall: i64) -> MessageTime {
    MessageTime {
        cluster: ClusterTime(cluster * 1_000),
        wall: WallTime(wall * 1_000_000_000),
        interrupted_until: ClusterTime(2_000),
    }
}

#[test]
fn a_withheld_message_waits_without_a_failure_until_the_clocks_agree() {
    for (later, remaining) in [
        (time(3, 3), Remaining::Seconds(8)),
        (time(11, 100), Remaining::Expired),
    ] {
        let mut rig = Rig::bridge();
        rig.publish_expiring(1, 10);
        assert_eq!(rig.judge(time(2, 100)), []);
        assert!(rig.forwarder.is_withholding());
        assert_eq!((rig.backlog(), &rig.health), (1, &Health::default()));
        assert_eq!(rig.judge(later), [remaining]);
    }
}

#[test]
fn a_later_message_overtakes_more_withheld_ones_than_the_window_holds() {
    let mut rig = Rig::bridge();
    rig.publish_expiring(9_000, 10);
    assert_eq!(rig.judge(time(2, 100)), []);
    rig.publish_expiring(1, 600);
    rig.publish_expiring(1, 10);
    for _ in 0..900 {
        assert_eq!(rig.judge(time(2, 100)), [Remaining::Expired; 10]);
    }
    assert_eq!(rig.judge(time(2, 100)), [Remaining::Seconds(501)]);
    assert_eq!(rig.judge(time(2, 100)), []);
}

#[test]
fn a_corrected_clock_releases_a_message_that_the_search_has_passed() {
    let mut rig = Rig::bridge();
    rig.publish_expiring(10, 10);
    rig.publish_expiring(1, 600);
    assert_eq!(rig.judge(time(2, 9_000)), []);
    assert_eq!(rig.judge(time(2, 100)), [Remaining::Expired; 10]);
    assert_eq!(rig.judge(time(2, 100)), [Remaining::Seconds(501)]);
}

#[test]
fn a_message_that_becomes_withheld_during_its_request_is_no_failure() {
    let mut rig = Rig::bridge();
    rig.publish_expiring(1, 10);
    rig.forwarder.set_message_time(time(2, 2));
    let request = rig.expect(&[0]);
    rig.forwarder.set_message_time(time(2, 100));
    let nothing = Response::Partial {
        delivered: Vec::new(),
        rejected: Vec::new(),
        fault: None,
    };
    rig.respond(request, nothing);
    assert_eq!(rig.judge(time(2, 100)), []);
    assert_eq!((rig.backlog(), &rig.health), (1, &Health::default()));
}

#[test]
fn expired_messages_are_counted_when_they_are_done() {
    let mut rig = Rig::bridge();
    rig.publish("abc");
    let request = rig.expect(&[0, 1, 2]);
    rig.forwarder.count_expired(0, Expired::SentAsHistory);
    rig.forwarder.count_expired(1, Expired::Unsent);
    assert_eq!(rig.forwarder.take_expired(), None);
    rig.respond(request, Response::Delivered);
    let Some(IntegrationEdit::CountExpired {
        messages, unsent, ..
    }) = rig.forwarder.take_expired()
    else {
        panic!("two have expired");
    };
    assert_eq!(
        (messages, Vec::from_iter(unsent.into_iter().flatten())),
        (2, vec![1])
    );
}

#[test]
fn a_broken_link_uses_up_no_retry_and_lengthens_no_pause() {
    let mut rig = Rig::bridge();
    rig.publish("a");
    let pauses = [(); 4].map(|()| {
        let (pause, request) = rig.wait();
        let error = format!("{} h:1: closed", Health::CONNECTION_LOST);
        rig.respond(request, TargetFault::new(error).into());
        pause
    });
    assert_eq!(pauses, [0, 2_000, 2_000, 2_000]);
    assert!(rig.dead_letters.is_empty() && rig.integration.is_link_down(&rig.health));
}

#[test]
fn the_results_of_a_message_have_different_origins() {
    let original = Message::new(7, Box::default());
    let origins = [0, 1].map(|number| {
        let result = original.result(number, Box::default());
        let origin = result.origin(&result.record(), MessageKind::Live);
        (origin.serial, origin.source)
    });
    assert_eq!(origins, [(7, 0), (7, 1)]);
}

#[test]
fn a_retry_continues_after_the_confirmed_results_unless_the_integration_was_edited() {
    let mut rig = Rig::new(1, |settings| settings.batch_cutoff_ms = 0);
    rig.publish("a");
    // The target takes one of three results, and then throttles. Returns the number of that result.
    let attempt = |rig: &mut Rig| {
        rig.now = rig.now + Duration::from_secs(60);
        let mut request = rig.expect(&[0]);
        let original = &request.messages[0];
        let results = (0..3).map(|number| original.result(number, original.as_bytes().into()));
        let mut batch = ResultBatch::new(&request.messages, vec![Ok(results.collect())]);
        let number = batch.poll_request(1, usize::MAX).unwrap()[0].result;
        batch.handle_response(Response::Delivered);
        if batch.poll_request(1, usize::MAX).is_some() {
            batch.handle_response(TargetFault::new("429").into());
        }
        let (response, _) = batch.finish(&mut request.messages);
        rig.forwarder
            .handle_response(rig.now, WallTime(0), request, response);
        number
    };
    assert_eq!([(); 2].map(|()| attempt(&mut rig)), [0, 1]);
    rig.edit(|_| {});
    assert_eq!([(); 3].map(|()| attempt(&mut rig)), [0, 1, 2]);
    let report = rig.forwarder.poll_report(rig.now).unwrap();
    assert_eq!(Vec::from_iter(report.done.into_iter().flatten()), [0]);
}

#[test]
fn the_pause_does_not_grow_while_the_target_takes_messages() {
    let mut rig = Rig::new(1, |settings| {
        (settings.batch_size, settings.batch_cutoff_ms) = (4, 0)
    });
    rig.publish("aaaa");
    let pauses = [(); 4].map(|()| {
        let (pause, request) = rig.wait();
        let throttled = Response::Partial {
            delivered: vec![0],
            rejected: Vec::new(),
            fault: Some(TargetFault::new("rate limit")),
        };
        rig.respond(request, throttled);
        pause
    });
    assert_eq!(pauses, [0, 250, 250, 250]);
}

#[test]
fn filtered_messages_neither_end_the_probing_nor_wait_for_it() {
    let mut rig = Rig::new(1, |settings| settings.batch_size = 1);
    for key in 0..40 {
        rig.publish_bytes(&key.to_string(), b"x");
    }
    for offset in 0..32 {
        let request = rig.expect(&[offset]);
        rig.respond(request, deferred());
    }
    assert!(rig.poll().is_none());
    rig.now = rig.now + Duration::from_millis(100);
    for offset in 32..35 {
        let request = rig.expect(&[offset]);
        rig.forwarder.count_filtered(1);
        rig.respond(request, Response::Delivered);
    }
    let request = rig.expect(&[35]);
    rig.respond(request, deferred());
    assert!(rig.poll().is_none());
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

#[test]
fn a_deferred_message_delays_only_its_key_whatever_is_behind_it() {
    for (requests, later, bytes) in [(16, 9_000, 1), (16, 100, 100_000), (1, 9_000, 1)] {
        let mut rig = Rig::new(requests, |settings| settings.batch_size = 50);
        rig.publish_bytes("a", b"bad");
        (0..later).for_each(|_| rig.publish_bytes("a", &vec![0; bytes]));
        rig.publish("bcb");
        let (mut delivered, _) = rig.serve(1_500);
        delivered.sort_unstable();
        assert_eq!(delivered, [later + 1, later + 2, later + 3]);
        assert!(rig.health.is_failing);

        rig.skip(0);
        assert!(rig.serve(1_500).0.into_iter().eq(1..=later));
        assert_eq!((rig.backlog(), rig.health.is_failing), (0, false));
    }
}

#[test]
fn the_injected_bug_lets_a_deferred_message_block_other_keys() {
    let mut rig = Rig::new(1, |_| {});
    rig.forwarder.plant(ForwarderBug::FailureBlocksOtherKeys);
    rig.publish_bytes("a", b"bad");
    rig.publish("b");
    assert!(rig.serve(1_000).0.is_empty());
}

#[test]
fn waiting_retries_take_neither_requests_nor_the_window() {
    let mut rig = Rig::new(16, |_| {});
    let mut payload = b"bad".to_vec();
    payload.resize(200_000, 0);
    for client in 0..30 {
        rig.publish_bytes(&client.to_string(), &payload);
    }
    rig.publish("a");
    assert_eq!(rig.serve(10).0, [30]);
    rig.serve(120_000);
    rig.publish("a");
    assert_eq!(rig.serve(250).0, [31]);

    rig.edit(|_| {});
    for offset in 0..30 {
        let (_, request) = rig.wait();
        assert_eq!(request.messages[0].record().body.payload, payload);
        assert_eq!(rig.backlog(), 30 - offset);
        rig.respond(request, Response::Delivered);
        rig.settle();
    }
}

#[test]
fn a_target_that_fails_as_a_whole_gets_few_requests() {
    let mut rig = Rig::new(16, |_| {});
    (0..2_000).for_each(|client| rig.publish_bytes(&client.to_string(), b"bad"));
    assert!((100..=32 + 100).contains(&rig.serve(10_000).1));

    let mut rig = Rig::new(16, |_| {});
    (0..2_000).for_each(|client| rig.publish_bytes(&client.to_string(), b"x"));
    for _ in 0..16 * 10 {
        let (_, request) = rig.wait();
        assert!(request.messages[0].offset() < 16);
        rig.respond(request, down());
    }
    assert!(rig.now > Moment(90_000));
}

#[test]
fn only_the_deferred_message_of_a_batch_becomes_a_dead_letter() {
    let mut rig = Rig::new(1, |settings| {
        (settings.batch_size, settings.retry_attempts) = (8, Some(2));
    });
    rig.publish("ab");
    rig.publish_bytes("a", b"bad");
    rig.publish("abab");
    assert_eq!(rig.serve(2_000).0, [0, 1, 4, 6, 3, 5]);
    assert_eq!((rig.backlog(), rig.dead_letters.len()), (0, 1));
}

#[test]
fn a_request_that_hangs_is_reported_and_frees_the_window() {
    let mut rig = Rig::new(4, |_| {});
    rig.publish(&"a".repeat(9_000));
    rig.publish("b");
    let hanging = rig.expect(&[0]);
    let (waited, other) = rig.wait();
    assert_eq!((waited, other.messages[0].offset()), (10_000, 9_000));
    rig.respond(other, Response::Delivered);
    rig.settle();
    let (_, error) = rig.health.last_error.clone().unwrap();
    assert!(rig.health.is_failing && error.contains("no response"));

    rig.respond(hanging, Response::Delivered);
    assert!(rig.serve(1_500).0.into_iter().eq(1..9_000));
    assert!(!rig.health.is_failing);
}

#[test]
fn full_dead_letters_stop_it_visibly() {
    let mut rig = Rig::new(1, |_| {});
    rig.are_dead_letters_full = true;
    rig.publish("a");
    assert_eq!(rig.serve(100).1, 0);
    let (_, error) = rig.health.last_error.clone().unwrap();
    assert!(rig.health.is_failing && error.contains("dead letters are full"));
    assert_eq!(rig.forwarder.next_deadline(rig.now), None);

    rig.are_dead_letters_full = false;
    rig.update();
    assert_eq!(rig.serve(200).0, [0]);
    assert!(!rig.health.is_failing);
}

#[test]
fn a_key_that_catches_up_does_not_repeat_its_dead_letter() {
    let mut rig = Rig::new(1, |settings| settings.batch_size = 3);
    rig.publish("aaaa");
    let partial = Response::Partial {
        delivered: Vec::new(),
        rejected: vec![(2, "no".into())],
        fault: None,
    };
    for (offsets, response) in [
        (&[0, 1, 2][..], partial),
        (&[0, 1], deferred()),
        (&[0], deferred()),
        (&[0], Response::Delivered),
        (&[1, 3], Response::Delivered),
    ] {
        rig.now.0 += 250;
        let request = rig.expect(offsets);
        rig.respond(request, response);
    }
}

proptest! {
    #[test]
    fn whatever_the_target_does_each_key_arrives_whole_and_in_order(
        clients in "[a-e]{1,60}",
        (requests, batch_size) in (1..4_usize, 1..8_u32),
        choices in prop::collection::vec((0..9_u8, any::<usize>()), 0..120),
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
                5..=7 => (0, deferred()),
                8 => {
                    rig.now.0 += 10_000;
                    in_flight.push(request);
                    continue;
                }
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
        prop_assert_eq!((rig.backlog(), rig.health.is_failing), (0, false));
    }
}
