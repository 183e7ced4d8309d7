//! Makes a message of each result of a program.

use std::collections::BTreeSet;

use bytes::Bytes;
use mainstay_core::{
    limits::TOPIC_BYTES,
    protocol::{body::BodyRef, codec::PropertyId, topic::TopicName},
    state::integrations::IntegrationRecord,
};
use mainstay_jq::{Map, Observations, Program, Val};

use super::{
    input::{Input, InputObject},
    payload::{changed_payload, field, is_named, kind},
    protocol::JobMessage,
    stored::Compiled,
};

const MAX_RESULTS: u32 = 10_000;
/// Of the results of one message, beside twice its own size.
const MAX_BYTES: usize = 4 << 20;
/// They describe the original payload.
const OF_PAYLOAD: u64 = PropertyId::PayloadFormat.bit() | PropertyId::ContentType.bit();
/// The fields of a result that are read.
const READ: [&str; 3] = ["topic", "retain", "payload"];
pub(super) const MAX_WARNINGS: usize = 10;

/// What a trial reports about results that are valid, but hardly meant.
pub(super) type Warnings = BTreeSet<String>;

/// Runs the program on a message, and appends the encoded records of its results. Returns their number.
///
/// # Errors
/// The program failed or yielded something invalid.
pub(super) fn transform(
    Compiled {
        program,
        expects_null,
    }: &Compiled,
    message: JobMessage<'_>,
    object: &mut InputObject,
    out: &mut Vec<u8>,
    mut warnings: Option<&mut Warnings>,
) -> Result<u32, String> {
    let record = Bytes::copy_from_slice(message.record);
    let input = Input::new(&record, program);
    if input.is_binary && *expects_null {
        return Err("the payload is neither JSON nor text, which the release that stored this program showed it as null; \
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
        encode(program, &input, result, out)?;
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
    if input.is_binary && observed.has_skipped_bytes && count > 0 {
        return Err(
            "it edits or deletes a field of a payload that is neither JSON nor text; \
            to filter such a payload, begin with `select(.payload | type == \"object\") |`"
                .to_owned(),
        );
    }
    if let Some((warnings, fields)) = warnings.zip(observed.wide_line) {
        warnings.insert(format!(
            "a line has {fields} fields, and a table of InfluxDB 3 Core has at most 500 columns for all clients"
        ));
    }
    Ok(count)
}

fn encode(
    program: &Program,
    input: &Input<'_>,
    result: &Map,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let changed = changed_payload(program, input, result)?;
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
            payload: changed.as_ref().unwrap_or(&input.bytes),
            properties: input.properties.without(removed, &mut scratch),
            expiry: original.body.expiry,
        };
    }
    record.encode(out);
    Ok(())
}

/// `fields`: what the program got.
fn warn_of_ignored_fields(fields: &Map, result: &Map, warnings: &mut Warnings) {
    let ignored = result.iter().filter(|(name, value)| {
        let is_as_given = fields.get(*name).is_some_and(|given| given == *value);
        !is_as_given && !READ.iter().any(|read| is_named(name, read))
    });
    let ignored = ignored.map(|(name, _)| {
        format!("the field {name} of a result is ignored; only topic, retain and payload are read")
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
