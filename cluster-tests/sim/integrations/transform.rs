//! The transform of a run, in place of a jq program: a function of the message that has no, one or several results, or fails.

use mainstay_core::{
    forwarding::{Message, Transformed},
    state::integrations::IntegrationRecord,
};

use crate::conn::pub_of;

/// By the number of the message.
const COUNTS: [u8; 7] = [0, 1, 2, 0, 1, 5, 1];

/// `None` if it fails. It does not fail on a replayed dead letter, as after a fix.
pub(crate) fn count_results(record: &IntegrationRecord<'_>) -> Option<u8> {
    match pub_of(record.body.payload) {
        None => Some(1),
        Some(no) if no % 23 == 5 && record.failure.is_none() => None,
        Some(no) => Some(COUNTS[no % COUNTS.len()]),
    }
}

/// The number of a result, and how many its original has. Any other record is its own only result.
pub(crate) fn place_of(record: &IntegrationRecord<'_>) -> (u8, u8) {
    match record.body.payload {
        [.., b'#', number, count] => (*number, *count),
        _ => (0, 1),
    }
}

/// The outcomes of the first messages. Like a worker process, it stops when it has enough results for a request.
pub(super) fn transform(messages: &[Message], size: usize) -> Vec<Transformed> {
    let mut total = 0;
    let outcomes = messages.iter().map(results_of).take_while(|outcome| {
        let is_needed = total < size;
        total += outcome.as_ref().map_or(0, Vec::len);
        is_needed
    });
    outcomes.collect()
}

fn results_of(message: &Message) -> Transformed {
    let original = message.record();
    let count = count_results(&original).ok_or("the transform fails")?;
    let result = |number| {
        let payload = [original.body.payload, &[b'#', number, count]].concat();
        let (mut record, mut bytes) = (original, Vec::new());
        if record.event.is_none() {
            // In a registry, this topic has another key than the original's.
            (record.topic, record.body.payload) = ("$devices/other/events", &payload);
        }
        record.encode(&mut bytes);
        message.result(number, bytes.into())
    };
    Ok((0..count).map(result).collect())
}
