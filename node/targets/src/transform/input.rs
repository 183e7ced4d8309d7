//! A message as the input of a program.

use std::borrow::Cow;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_core::{
    ids::ResourceId,
    protocol::codec::{Kind, Properties, Value},
    state::integrations::IntegrationRecord,
    time::WallTime,
};
use mainstay_jq::{Map, Program, Rc, Val, parse_json_bytes};
use serde_json::value::RawValue;

use super::protocol::JobMessage;
use crate::json;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Serves all messages of a job, because building the keys and their table takes as long as a short program.
#[derive(Default)]
pub(super) struct InputObject(Rc<Map>);

pub(super) struct Input<'a> {
    /// The strings of `record` and `properties` are parts of it, and share its allocation.
    encoded: &'a Bytes,
    pub(super) record: IntegrationRecord<'a>,
    pub(super) properties: Properties<'a>,
    /// Of an event, its fields.
    pub(super) bytes: Bytes,
    pub(super) payload: Val,
    pub(super) payload_base64: Val,
    /// It is neither JSON nor text. `payload` is then its bytes.
    pub(super) is_binary: bool,
    /// `None` if the program does not read it.
    received_at: Option<WallTime>,
}

impl<'a> Input<'a> {
    /// A payload that the program does not read is not parsed, which can take many times its size.
    pub(super) fn new(encoded: &'a Bytes, program: &Program) -> Self {
        let record = IntegrationRecord::decode(encoded).unwrap_or_default();
        let bytes = match json::payload(&record) {
            Cow::Borrowed(payload) => encoded.slice_ref(payload),
            Cow::Owned(event) => event.into(),
        };
        let text = || {
            std::str::from_utf8(&bytes)
                .is_ok()
                .then(|| Val::utf8_str(bytes.clone()))
        };
        let (payload, payload_base64) = match program.reads_payload() {
            true => (
                parse_payload(&bytes).or_else(text),
                Val::utf8_str(STANDARD.encode(&bytes)),
            ),
            false => (None, Val::Null),
        };
        let is_binary = payload.is_none() && program.reads_payload();
        let payload = payload.unwrap_or_else(|| Val::byte_str(bytes.clone()));
        Self {
            encoded,
            record,
            properties: Properties::parse(record.body.properties, Kind::Publish)
                .unwrap_or_default(),
            bytes,
            is_binary,
            payload,
            payload_base64,
            received_at: program.reads_received_at().then(|| record.received_at()),
        }
    }

    /// The program then sees only its last value.
    pub(super) fn repeats_key(&self) -> bool {
        written_keys(&self.bytes) != parsed_keys(&self.payload)
    }

    pub(super) fn to_fields(&self, message: JobMessage<'_>, object: &mut InputObject) -> Rc<Map> {
        let record = &self.record;
        let text = |text: &str| Val::utf8_str(self.encoded.slice_ref(text.as_bytes()));
        let time = rfc3339(record.at);
        let received_at = match self.received_at {
            None => Val::Null,
            Some(at) if at == record.at => time.clone(),
            Some(at) => rfc3339(at),
        };
        let device = record.device.as_ref().map_or("", ResourceId::as_str);
        let levels = record.topic.split('/').filter(|_| record.event.is_none());
        let user_properties = self.properties.iter().filter_map(|(_, value)| match value {
            Value::Pair(name, value) => Some((text(name), text(value))),
            _ => None,
        });
        let fields = [
            ("id", Val::utf8_str(message.id.hyphenated().to_vec())),
            ("time", time),
            ("timestamp", Val::from((record.at.0 / 1_000_000) as isize)),
            (
                "timestamp_ns",
                Val::from(unique_time(record, message.offset) as isize),
            ),
            ("received_at", received_at),
            ("event", Val::utf8_str(json::event_name(record))),
            ("topic", text(record.topic)),
            ("levels", levels.map(text).collect()),
            ("client_id", text(record.client_id)),
            ("device_id", Val::from(device.to_owned())),
            ("username", text(record.username)),
            ("qos", Val::from(usize::from(record.qos.bits()))),
            ("retain", Val::from(record.is_retained)),
            ("user_properties", Val::obj(user_properties.collect())),
            ("payload_base64", self.payload_base64.clone()),
            ("payload", self.payload.clone()),
        ];
        let map = Rc::make_mut(&mut object.0);
        if map.is_empty() {
            map.extend(fields.map(|(name, value)| (Val::utf8_str(name), value)));
        } else {
            for (field, (_, value)) in map.values_mut().zip(fields) {
                *field = value;
            }
        }
        Rc::clone(&object.0)
    }
}

fn rfc3339(time: WallTime) -> Val {
    let mut quoted = Vec::with_capacity(32);
    json::write_time(&mut quoted, time);
    let quoted = Bytes::from(quoted);
    Val::utf8_str(quoted.slice(1..quoted.len() - 1))
}

/// jq also reads `007`, `+49170` and `nan` as numbers. As a whole payload, these are identifiers or words.
fn parse_payload(bytes: &Bytes) -> Option<Val> {
    let value = match parse_json_bytes(bytes)? {
        // All other empty strings share an address, which would make each look like the payload that was passed on.
        Val::TStr(text) if text.is_empty() => Val::utf8_str(bytes.slice(..0)),
        other => other,
    };
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let is_text =
        matches!(value, Val::Num(_)) && serde_json::from_slice::<&RawValue>(text).is_err();
    (!is_text).then_some(value)
}

/// The publish time in nanoseconds, whose last six digits count the messages of the backlog instead. A repeat or a replay
/// gets the same.
fn unique_time(record: &IntegrationRecord<'_>, offset: u64) -> u64 {
    let offset = record.serial(offset);
    // The high bits name the partition. The golden ratio keeps the counts of any two far apart.
    let count = (offset & u64::MAX >> 16) + (offset >> 48) * 618_034;
    // Sites number their messages alike. The source is a hash, so it shifts the counts of each by another amount.
    let count = count + record.source() % NANOS_PER_MILLI;
    let nanos = record.at.0.max(0).cast_unsigned();
    nanos - nanos % NANOS_PER_MILLI + count % NANOS_PER_MILLI
}

/// The colons outside strings.
fn written_keys(json: &[u8]) -> usize {
    let (mut bytes, mut is_string, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_string = !is_string,
            b':' if !is_string => count += 1,
            _ => {}
        }
    }
    count
}

fn parsed_keys(value: &Val) -> usize {
    match value {
        Val::Obj(entries) => entries.len() + entries.values().map(parsed_keys).sum::<usize>(),
        Val::Arr(items) => items.iter().map(parsed_keys).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mainstay_core::{
        protocol::origin::MessageKind,
        state::integrations::{Arrival, MessageId, Provenance},
        time::ClusterTime,
    };
    use mainstay_jq::Environment;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn of_site(source: u64, serial: u64) -> IntegrationRecord<'static> {
        IntegrationRecord {
            at: WallTime(SECOND),
            topic: "t",
            provenance: Some(Provenance {
                serial,
                bridge: None,
                is_republished: false,
                replay: None,
                source,
            }),
            arrival: Some(Arrival {
                wall: WallTime(60 * SECOND),
                cluster: ClusterTime(0),
                kind: MessageKind::Live,
            }),
            ..IntegrationRecord::default()
        }
    }

    fn received_at(program: &str, record: &IntegrationRecord<'_>) -> Val {
        let program = Program::compile(program, Environment::Isolated).unwrap();
        let encoded = record.to_block(ClusterTime(0)).data;
        let message = JobMessage {
            id: MessageId([0; 16]),
            offset: 0,
            record: &encoded,
        };
        let fields = Input::new(&encoded, &program).to_fields(message, &mut InputObject::default());
        fields.get(&Val::utf8_str("received_at")).unwrap().clone()
    }

    #[test]
    fn the_arrival_is_formatted_only_for_a_program_that_can_read_it() {
        let record = of_site(1, 1);
        let arrival = Val::utf8_str("1970-01-01T00:01:00Z");
        for program in [".payload = .received_at", "{received_at}", "{payload: .}"] {
            assert_eq!(received_at(program, &record), arrival, "{program}");
        }
        for program in [".", ".payload |= {temp}", "{topic, payload: .time}"] {
            assert_eq!(received_at(program, &record), Val::Null, "{program}");
        }
        let local = IntegrationRecord {
            arrival: None,
            ..record
        };
        let published = Val::utf8_str("1970-01-01T00:00:01Z");
        assert_eq!(received_at("{payload: .}", &local), published);
    }

    #[test]
    fn the_unique_time_separates_sites_and_their_messages_but_not_repeats() {
        let mut times = BTreeSet::new();
        for source in [u64::MAX, 0x1234_5678_9abc_def0] {
            for serial in u64::MAX - 99..=u64::MAX {
                let record = of_site(source, serial);
                let time = unique_time(&record, 0);
                assert_eq!(unique_time(&record, 17), time);
                assert_eq!(time / NANOS_PER_MILLI, 1_000);
                assert!(times.insert(time));
            }
        }
    }
}
