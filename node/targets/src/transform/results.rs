//! Makes a message of each result of a program.

use std::collections::BTreeSet;

use bytes::Bytes;
use mainstay_core::{
    limits::TOPIC_BYTES,
    protocol::{body::BodyRef, topic::TopicName},
    state::integrations::IntegrationRecord,
};
use mainstay_jq::{Map, Observations, Val, parse_json_bytes};

use super::{
    input::{Input, InputObject},
    payload::{changed_payload, field, is_named, kind},
    properties::properties_of,
    protocol::JobMessage,
    stored::Compiled,
};

const MAX_RESULTS: u32 = 10_000;
/// Of the results of one message, beside twice its own size.
const MAX_BYTES: usize = 4 << 20;
/// The fields of a result that are read.
const READ: [&str; 4] = ["topic", "retain", "user_properties", "payload"];
pub(super) const MAX_WARNINGS: usize = 10;

/// What a trial reports about results that are valid, but hardly meant.
pub(super) type Warnings = BTreeSet<String>;

/// Runs the program on a message, and appends the encoded records of its results. Returns their number.
///
/// # Errors
/// The program failed or yielded something invalid.
pub(super) fn transform(
    (compiled, sent_properties): (&Compiled, u64),
    message: JobMessage<'_>,
    object: &mut InputObject,
    out: &mut Vec<u8>,
    mut warnings: Option<&mut Warnings>,
) -> Result<u32, String> {
    let program = &compiled.program;
    let record = Bytes::copy_from_slice(message.record);
    let input = Input::new(&record, program);
    if input.is_binary && compiled.expects_null {
        return Err("the payload is neither JSON nor text, and the release that stored this program showed such a payload as null; \
            make sure that the program handles bytes, and put `strict |` in front of it".to_owned());
    }
    let fields = input.to_fields(message, object);
    let (mut count, max_bytes) = (0, MAX_BYTES + 2 * record.len());
    let outcome = program.run(Val::Obj(fields.clone()), &mut |result| {
        if count == MAX_RESULTS {
            return Err(format!("it yields more than {MAX_RESULTS} results"));
        }
        let Val::Obj(result) = &result else {
            let kind = kind(&result);
            return Err(format!(
                "a result is {kind}; expected an object such as {{payload: VALUE}}"
            ));
        };
        encode((compiled, sent_properties), &input, &fields, result, out)?;
        if let Some(warnings) = &mut warnings {
            warn_of_ignored_fields(&fields, result, warnings);
        }
        count += 1;
        if out.len() > max_bytes {
            return Err("its results exceed 4 MiB plus twice the size of the message".to_owned());
        }
        Ok(())
    });
    let observed = Observations::take();
    // The null that such a field reads as may have caused the program's own error.
    if let Some(name) = observed.missing_field {
        return Err(missing_field(&name));
    }
    outcome?;
    if input.is_binary && observed.has_skipped_bytes {
        return Err(
            "it edits or deletes a field of a payload that is neither JSON nor text; \
            to filter such a payload, begin with `select(.payload | type == \"object\") |`"
                .to_owned(),
        );
    }
    Ok(count)
}

/// `fields`: what the program got.
fn encode(
    (compiled, sent_properties): (&Compiled, u64),
    input: &Input<'_>,
    fields: &Map,
    result: &Map,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let changed = changed_payload(&compiled.program, input, result)?;
    check_ignored_fields(input, fields, result, changed.is_some())?;
    let properties = properties_of(
        input,
        (fields, result),
        changed.is_some(),
        (!compiled.may_add_properties).then_some(sent_properties),
    )?;
    let original = &input.record;
    let topic = field(result, "topic")
        .map_or(Ok(original.topic), |topic| topic_of(topic, original.topic))?;
    let is_retained = match field(result, "retain") {
        None => original.is_retained,
        Some(Val::Bool(retain)) => *retain,
        Some(other) => {
            return Err(format!("retain is {}; expected true or false", kind(other)));
        }
    };
    let mut record = IntegrationRecord {
        topic,
        is_retained,
        ..*original
    };
    // An event stays one only if the program leaves it as it is.
    if changed.is_some() || topic != original.topic || *properties != *input.properties.as_bytes() {
        record.event = None;
        record.body = BodyRef {
            payload: changed.as_ref().unwrap_or(&input.bytes),
            properties: &properties,
            expiry: original.body.expiry,
        };
    }
    record.encode(out);
    Ok(())
}

/// The fields that a result sets, and that are not read. `fields`: what the program got.
fn ignored_fields<'a>(
    fields: &'a Map,
    result: &'a Map,
) -> impl Iterator<Item = (&'a Val, &'a Val)> {
    result.iter().filter(|(name, value)| {
        !READ.iter().any(|read| is_named(name, read)) && fields.get(*name) != Some(*value)
    })
}

/// Refuses a result such as that of `.pin = "***"`, which would send the value that its author meant to replace.
fn check_ignored_fields(
    input: &Input<'_>,
    fields: &Map,
    result: &Map,
    is_payload_changed: bool,
) -> Result<(), String> {
    let mut ignored = ignored_fields(fields, result).peekable();
    if ignored.peek().is_none() {
        return Ok(());
    }
    // The payload is still bytes if the program does not read it.
    let original = match &input.payload {
        Val::BStr(_) => parse_json_bytes(&input.bytes),
        parsed => Some(parsed.clone()),
    };
    let Some(Val::Obj(original)) = &original else {
        return Ok(());
    };
    let sent = match field(result, "payload") {
        _ if !is_payload_changed => original,
        Some(Val::Obj(sent)) => sent,
        _ => return Ok(()),
    };
    let is_misplaced = |(name, value): &(&Val, &Val)| {
        let old = original.get(*name);
        old.is_some_and(|old| old != *value) && sent.get(*name) == old
    };
    match ignored.find(is_misplaced) {
        None => Ok(()),
        Some((name, _)) => Err(format!(
            "a result sets {name} beside its payload, which still has the original {name}; set it under .payload"
        )),
    }
}

fn warn_of_ignored_fields(fields: &Map, result: &Map, warnings: &mut Warnings) {
    let ignored = ignored_fields(fields, result).map(|(name, _)| {
        format!("the field {name} of a result is ignored; only topic, retain, user_properties and payload are read")
    });
    let room = MAX_WARNINGS.saturating_sub(warnings.len());
    warnings.extend(ignored.take(room));
}

fn missing_field(name: &str) -> String {
    let is_word = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let key = match is_word {
        true => name.to_owned(),
        false => format!("\"{name}\""),
    };
    format!("a message has no field .{key}; that of its payload is .payload.{key}")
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
