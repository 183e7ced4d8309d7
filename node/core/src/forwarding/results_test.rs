//! Responses about results, as responses about their originals.

use crate::{
    forwarding::{Message, Response, ResultBatch, TargetFault},
    state::integrations::IntegrationRecord,
};

/// The program fails on the message.
const FAILS: u8 = u8::MAX;

fn bytes(client_id: &str) -> Box<[u8]> {
    let mut bytes = Vec::new();
    let record = IntegrationRecord {
        client_id,
        ..IntegrationRecord::default()
    };
    record.encode(&mut bytes);
    bytes.into()
}

/// Each message has a key and a number of results. Returns the offsets in each request too.
fn send(
    messages: &[(&str, u8)],
    size: usize,
    responses: Vec<Response>,
) -> (Response, u32, Vec<Vec<u64>>) {
    let originals = (0..).zip(messages);
    let mut originals: Vec<_> = originals
        .map(|(offset, (key, _))| Message::new(offset, bytes(key)))
        .collect();
    let transformed = originals
        .iter()
        .zip(messages)
        .map(|(original, (_, count))| match *count {
            FAILS => Err("fails".to_owned()),
            count => Ok((0..count)
                .map(|number| original.result(number, bytes("other")))
                .collect()),
        });
    let mut batch = ResultBatch::new(&originals, transformed.collect());
    let (mut responses, mut requests) = (responses.into_iter(), Vec::new());
    while let Some(request) = batch.poll_request(size, usize::MAX) {
        for result in request {
            assert_eq!(result.key(), originals[result.offset() as usize].key());
        }
        requests.push(request.iter().map(Message::offset).collect());
        batch.handle_response(responses.next().unwrap());
    }
    assert_eq!(responses.next(), None);
    let (response, filtered) = batch.finish(&mut originals);
    (response, filtered, requests)
}

fn partial(delivered: &[usize], rejected: &[(usize, &str)], fault: Option<&str>) -> Response {
    Response::Partial {
        delivered: delivered.to_vec(),
        rejected: rejected
            .iter()
            .map(|(at, error)| (*at, (*error).to_owned()))
            .collect(),
        fault: fault.map(TargetFault::new),
    }
}

#[test]
fn requests_keep_the_batch_size() {
    assert_eq!(
        send(
            &[("a", 0), ("a", 3), ("b", 0)],
            2,
            vec![Response::Delivered; 2]
        ),
        (Response::Delivered, 2, vec![vec![1, 1], vec![1]])
    );
}

#[test]
fn filtered_and_failed_messages_need_no_request() {
    assert_eq!(
        send(&[("a", 0), ("a", FAILS)], 9, Vec::new()),
        (partial(&[0], &[(1, "fails")], None), 1, Vec::new())
    );
}

#[test]
fn nothing_is_done_before_an_earlier_message_of_its_key() {
    let messages = [("a", 1), ("a", 0), ("a", FAILS), ("b", 0)];
    let (response, filtered, _) = send(&messages, 9, vec![TargetFault::new("down").into()]);
    assert_eq!((response, filtered), (partial(&[3], &[], Some("down")), 1));
    let deferred = Response::Deferred("500".to_owned());
    assert_eq!(send(&messages[..3], 9, vec![deferred.clone()]).0, deferred);
}

#[test]
fn an_original_is_not_delivered_before_its_last_result() {
    let down = Response::from(TargetFault::new("down"));
    let responses = vec![partial(&[0], &[], None), down.clone()];
    assert_eq!(
        send(&[("a", 2)], 9, responses),
        (down, 0, vec![vec![0, 0], vec![0]])
    );
}

#[test]
fn a_fault_stops_the_sending_even_after_progress() {
    let response = partial(&[0], &[], Some("down"));
    assert_eq!(
        send(&[("a", 1), ("a", 1)], 9, vec![response.clone()]),
        (response, 0, vec![vec![0, 1]])
    );
}

#[test]
fn a_dead_letter_does_not_wait_for_its_other_results() {
    let responses = vec![partial(&[], &[(0, "bad")], Some("down"))];
    assert_eq!(
        send(&[("a", 2)], 9, responses).0,
        partial(&[], &[(0, "bad")], Some("down"))
    );
}

#[test]
fn a_rejected_result_makes_its_original_a_dead_letter() {
    let rejected = || vec![Response::Rejected("400".to_owned())];
    assert_eq!(send(&[("a", 1), ("b", 1)], 9, rejected()).0, rejected()[0]);
    assert_eq!(
        send(&[("a", 3), ("a", 0)], 2, rejected()).0,
        partial(&[1], &[(0, "400")], None)
    );
    let responses = vec![partial(&[], &[(1, "bad")], None), Response::Delivered];
    assert_eq!(
        send(&[("a", 2), ("a", 1)], 9, responses),
        (
            partial(&[1], &[(0, "bad")], None),
            0,
            vec![vec![0, 0, 1], vec![0, 1]]
        )
    );
}
