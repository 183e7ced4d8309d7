//! The bodies of the formats `lines` and `array`, which have the payloads and nothing else.

use bytes::Bytes;
use mainstay_core::{forwarding::Message, state::integrations::IntegrationRecord};
use mainstay_proto::mainstay::v1::webhook_target::Format;

use crate::{json, sink::Unsendable};

pub(super) fn lines(messages: &[Message], is_influxdb: bool) -> Result<Bytes, Unsendable> {
    let mut out = Vec::new();
    Unsendable::find(messages, |message| -> Result<(), &str> {
        let payload = json::payload(&message.record());
        let text = line(&payload)?;
        let mut visible = text.iter().filter(|byte| **byte > b' ');
        if is_influxdb && matches!(visible.next(), None | Some(b'#')) {
            return Err(
                "the payload is blank or a comment, which InfluxDB would confirm and not store",
            );
        }
        out.extend_from_slice(text);
        out.push(b'\n');
        Ok(())
    })?;
    Ok(out.into())
}

/// How many of the messages can share a body of lines. InfluxDB would read those after an unfinished line as part of it.
/// Another store may take that protocol too, unless the line is JSON.
pub(super) fn independent_lines(messages: &[Message], is_influxdb: bool) -> usize {
    let is_open = |line: &[u8]| (is_influxdb || !line.starts_with(b"{")) && is_unfinished(line);
    let is_last = |message: &Message| line(&json::payload(&message.record())).is_ok_and(is_open);
    messages
        .iter()
        .position(is_last)
        .map_or(messages.len(), |at| at + 1)
}

pub(crate) fn check_payload(
    format: Format,
    record: &IntegrationRecord<'_>,
) -> Result<(), &'static str> {
    let payload = json::payload(record);
    match format {
        Format::Lines => line(&payload).map(drop),
        Format::Array => item(&payload).map(drop),
        Format::Unspecified | Format::Trigger | Format::Plain => Ok(()),
    }
}

pub(super) fn array(messages: &[Message]) -> Result<Bytes, Unsendable> {
    let mut out = vec![b'['];
    Unsendable::find(messages, |message| -> Result<(), &str> {
        let payload = json::payload(&message.record());
        let text = item(&payload)?;
        out.extend((out.len() > 1).then_some(b','));
        json::write_value(&mut out, text);
        Ok(())
    })?;
    out.push(b']');
    Ok(out.into())
}

/// Without its final newline.
fn line(payload: &[u8]) -> Result<&[u8], &'static str> {
    let line = payload
        .strip_suffix(b"\r\n")
        .or_else(|| payload.strip_suffix(b"\n"));
    Some(line.unwrap_or(payload))
        .filter(|line| !line.contains(&b'\n'))
        .ok_or("the payload contains a newline before its end; the format lines expects one line")
}

fn item(payload: &[u8]) -> Result<&str, &'static str> {
    std::str::from_utf8(payload)
        .map_err(|_| "the payload is not UTF-8; the format array expects JSON or text")
}

/// Whether InfluxDB takes the newline after it as escaped, or as part of a string field.
fn is_unfinished(line: &[u8]) -> bool {
    // A quote counts only in a field's value, which InfluxDB recognizes by more equals signs than commas.
    let (mut is_in_fields, mut is_quoted, mut open_values) = (false, false, 0_isize);
    let mut bytes = line.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if bytes.next().is_none() => return true,
            b' ' => is_in_fields = true,
            b'=' if is_in_fields && !is_quoted => open_values += 1,
            b',' if is_in_fields && !is_quoted => open_values -= 1,
            b'"' if open_values > 0 => is_quoted = !is_quoted,
            _ => {}
        }
    }
    is_quoted
}
