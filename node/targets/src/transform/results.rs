//! Makes a message of each result of a program.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_core::{
    limits::TOPIC_BYTES,
    protocol::{body::BodyRef, codec::PropertyId, topic::TopicName},
    state::integrations::IntegrationRecord,
};
use mainstay_jq::{Map, Program, Rc, Val, has_lost_payload, is_same_json, to_json};
use serde_json::value::RawValue;

use super::{
    input::{Input, InputObject},
    protocol::JobMessage,
};

const MAX_RESULTS: u32 = 10_000;
/// Of the results of one message, beside twice its own size.
const MAX_BYTES: usize = 4 << 20;
/// They describe the original payload.
const OF_PAYLOAD: u64 = PropertyId::PayloadFormat.bit() | PropertyId::ContentType.bit();
/// The fields of a result that are read.
const READ: [&str; 4] = ["topic", "retain", "payload", "payload_base64"];
const MAX_WARNINGS: usize = 10;

/// What a trial reports about results that are valid, but hardly meant.
pub(super) type Warnings = BTreeSet<String>;

type PayloadKinds = Vec<Option<&'static str>>;

enum Payload {
    Original,
    New(Bytes),
    /// The result is not sent.
    Deleted,
}

/// One run of a program.
struct Run<'a> {
    program: &'a Program,
    input: Input<'a>,
    /// What the program got.
    fields: &'a Map,
    /// See [`Self::computes_payload`].
    substituted: [Option<PayloadKinds>; 3],
}

/// Runs the program on a message, and appends the encoded records of its results. Returns their number.
///
/// # Errors
/// The program failed or yielded something invalid.
pub(super) fn transform(
    program: &Program,
    message: JobMessage<'_>,
    object: &mut InputObject,
    out: &mut Vec<u8>,
    mut warnings: Option<&mut Warnings>,
) -> Result<u32, String> {
    let record = Bytes::copy_from_slice(message.record);
    let input = Input::new(&record, program.reads_payload());
    let fields = input.to_fields(message, object);
    let mut run = Run {
        program,
        input,
        fields: &fields,
        substituted: Default::default(),
    };
    let (mut count, mut sent, max_bytes) = (0, 0, MAX_BYTES + 2 * record.len());
    program.run(Val::Obj(fields.clone()), &mut |result| {
        if count == MAX_RESULTS {
            return Err(format!("it yields more than {MAX_RESULTS} results"));
        }
        let Val::Obj(result) = &result else {
            let kind = kind(&result);
            return Err(format!(
                "a result is {kind}; expected an object such as {{payload: VALUE}}"
            ));
        };
        let is_sent = run.encode(result, count as usize, out)?;
        if let Some(warnings) = &mut warnings {
            run.warn(result, is_sent, warnings);
        }
        (count, sent) = (count + 1, sent + u32::from(is_sent));
        if out.len() > max_bytes {
            return Err("its results exceed 4 MiB plus twice the size of the message".to_owned());
        }
        Ok(())
    })?;
    Ok(sent)
}

impl Run<'_> {
    /// Returns whether the result is a message. `number` counts the results from 0.
    fn encode(&mut self, result: &Map, number: usize, out: &mut Vec<u8>) -> Result<bool, String> {
        let read = READ.map(|name| field(result, name));
        // It would forward the message unchanged, which its author did not mean.
        if let (Some((name, _)), [None, None, None, None]) = (result.first(), read) {
            return Err(format!(
                "a result has {name}, but no topic, retain, payload or payload_base64; expected the new fields in {{payload: {{…}}}}"
            ));
        }
        let [topic, retain, payload, payload_base64] = read;
        let changed = match self.payload(result, number, payload, payload_base64)? {
            Payload::Original => None,
            Payload::New(bytes) => Some(bytes),
            Payload::Deleted => return Ok(false),
        };
        let original = &self.input.record;
        let topic = topic.map_or(Ok(original.topic), |topic| topic_of(topic, original.topic))?;
        let is_retained = match retain {
            None => original.is_retained,
            Some(Val::Bool(retain)) => *retain,
            Some(other) => {
                return Err(format!("retain is {}; expected true or false", kind(other)));
            }
        };
        let mut scratch = Vec::new();
        let mut record = IntegrationRecord {
            topic,
            is_retained,
            ..*original
        };
        // An event stays one only if the program leaves it as it is.
        if changed.is_some() || topic != original.topic {
            let removed = if changed.is_some() { OF_PAYLOAD } else { 0 };
            record.event = None;
            record.body = BodyRef {
                payload: changed.as_ref().unwrap_or(&self.input.bytes),
                properties: self.input.properties.without(removed, &mut scratch),
                expiry: original.body.expiry,
            };
        }
        record.encode(out);
        Ok(true)
    }

    fn payload(
        &mut self,
        result: &Map,
        number: usize,
        payload: Option<&Val>,
        base64: Option<&Val>,
    ) -> Result<Payload, String> {
        let is_read = self.program.reads_payload();
        let is_unchanged = |new: &Val, old: &Val| match is_read {
            true => is_same_json(new, old),
            // The input then has null in both fields.
            false => matches!(new, Val::Null) && self.is_edited_input(result),
        };
        let new_base64 = base64.filter(|text| !is_unchanged(text, &self.input.payload_base64));
        let is_new = payload.map(|value| (value, !is_unchanged(value, &self.input.payload)));
        let new_payload = is_new
            .and_then(|(value, is_new)| (is_new || self.repairs(value, number)).then_some(value));
        // Only base64 has the bytes of a binary payload.
        let is_missing = payload.is_none() || self.input.is_binary && base64.is_none();
        let is_deleted = || self.is_edited_input(result) || has_lost_payload(result);
        Ok(Payload::New(match (new_payload, new_base64) {
            (None, None) if is_missing && is_deleted() => return Ok(Payload::Deleted),
            (None, None) if self.input.is_binary && payload.is_some() && self.sets_null(number) => {
                Bytes::from_static(b"null")
            }
            (None, None) => return Ok(Payload::Original),
            (Some(Val::TStr(bytes) | Val::BStr(bytes)), None) => Bytes::clone(bytes),
            (Some(value), None) => to_json(value.clone())?.into(),
            (None, Some(Val::TStr(text))) => STANDARD
                .decode(&text[..])
                .map_err(|error| format!("payload_base64 is not base64: {error}"))?
                .into(),
            (None, Some(other)) => {
                let kind = kind(other);
                return Err(format!("payload_base64 is {kind}; expected a string"));
            }
            (Some(_), Some(_)) => {
                return Err(
                    "a result changes both payload and payload_base64; expected one of them"
                        .to_owned(),
                );
            }
        }))
    }

    /// Tells `del(.payload)` from `{topic: "a"}`: only the former has keys at the addresses of the input's. An object that
    /// has lost all its keys still has their capacity.
    fn is_edited_input(&self, result: &Map) -> bool {
        let address = |key: &Val| match key {
            Val::TStr(bytes) => bytes.as_ptr(),
            _ => std::ptr::null(),
        };
        let is_of_input = |key| self.fields.keys().any(|own| address(own) == address(key));
        result.keys().any(is_of_input) || result.is_empty() && result.capacity() > 0
    }

    /// Whether the program has rebuilt a payload that only jq reads as JSON, such as `{"a":007}`, or a number after a byte order mark.
    fn repairs(&mut self, payload: &Val, number: usize) -> bool {
        let is_json = |text| serde_json::from_str::<&RawValue>(text).is_ok();
        let is_lenient = || !std::str::from_utf8(&self.input.bytes).is_ok_and(is_json);
        match (payload, &self.input.payload) {
            (Val::Obj(new), Val::Obj(old)) => !Rc::ptr_eq(new, old) && is_lenient(),
            (Val::Arr(new), Val::Arr(old)) => !Rc::ptr_eq(new, old) && is_lenient(),
            (Val::Num(_), _) if is_lenient() => {
                self.computes_payload(number, [Val::utf8_str("1"), Val::Null]) == Some(true)
            }
            _ => false,
        }
    }

    /// A binary payload is null, so a result with null has passed it on or replaced it.
    fn sets_null(&mut self, number: usize) -> bool {
        // `false` takes most of the branches that null takes.
        let substitutes = [false.into(), Val::obj(Map::default()), Val::from_iter([])];
        let is_set = self.computes_payload(number, substitutes);
        is_set.unwrap_or_else(|| self.program.writes_null_payload())
    }

    /// Whether a result still has a payload of the input's type if the input has one of another type. The first substitute
    /// with which the program yields that result decides.
    fn computes_payload<const N: usize>(
        &mut self,
        number: usize,
        substitutes: [Val; N],
    ) -> Option<bool> {
        let mut runs = substitutes.into_iter().zip(&mut self.substituted);
        runs.find_map(|(substitute, run)| {
            let run =
                run.get_or_insert_with(|| payload_kinds(self.program, self.fields, substitute));
            Some(*run.get(number)? == Some(kind(&self.input.payload)))
        })
    }

    fn warn(&self, result: &Map, is_sent: bool, warnings: &mut Warnings) {
        let ignored = result.iter().filter(|(name, value)| {
            let is_as_given = self.fields.get(*name).is_some_and(|given| given == *value);
            !is_as_given && !READ.iter().any(|read| is_named(name, read))
        });
        let ignored = ignored.map(|(name, _)| {
            format!("the field {name} of a result is ignored; only topic, retain, payload and payload_base64 are read")
        });
        let deleted = (!is_sent)
            .then(|| "a result is not sent, since the program deletes its payload".to_owned());
        let room = MAX_WARNINGS.saturating_sub(warnings.len());
        warnings.extend(deleted.into_iter().chain(ignored).take(room));
    }
}

/// Of the results of a run with this payload.
fn payload_kinds(program: &Program, fields: &Map, payload: Val) -> PayloadKinds {
    let (mut fields, mut kinds) = (fields.clone(), Vec::new());
    fields.insert(Val::utf8_str("payload"), payload);
    let _ = program.run(Val::obj(fields), &mut |result| {
        kinds.push(match &result {
            Val::Obj(result) => field(result, "payload").map(kind),
            _ => None,
        });
        (kinds.len() < MAX_RESULTS as usize)
            .then_some(())
            .ok_or_else(String::new)
    });
    kinds
}

/// A lookup would allocate its key.
fn field<'a>(fields: &'a Map, name: &str) -> Option<&'a Val> {
    let mut fields = fields.iter();
    fields.find_map(|(key, value)| is_named(key, name).then_some(value))
}

fn is_named(key: &Val, name: &str) -> bool {
    matches!(key, Val::TStr(key) if **key == name)
}

fn topic_of<'a>(topic: &'a Val, original: &str) -> Result<&'a str, String> {
    let Val::TStr(bytes) = topic else {
        return Err(format!("topic is {}; expected a string", kind(topic)));
    };
    let is_valid = |text: &&str| {
        *text == original || text.len() <= TOPIC_BYTES && TopicName::new(text).is_ok()
    };
    std::str::from_utf8(bytes)
        .ok()
        .filter(is_valid)
        .ok_or_else(|| {
            format!("expected a topic of 1 to {TOPIC_BYTES} bytes without wildcards, found {topic}")
        })
}

fn kind(value: &Val) -> &'static str {
    match value {
        Val::Null => "null",
        Val::Bool(_) => "a boolean",
        Val::Num(_) => "a number",
        Val::TStr(_) | Val::BStr(_) => "a string",
        Val::Arr(_) => "an array",
        Val::Obj(_) => "an object",
    }
}
