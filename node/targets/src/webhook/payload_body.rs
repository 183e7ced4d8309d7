//! The bodies of the formats `lines` and `array`, which have the payloads and nothing else.

use bytes::Bytes;
use mainstay_core::forwarding::Message;

use crate::{json, sink::Unsendable};

pub(super) fn lines(messages: &[Message]) -> Result<Bytes, Unsendable> {
    let mut out = Vec::new();
    Unsendable::find(messages, |message| {
        let payload = json::payload(&message.record());
        if payload.contains(&b'\n') {
            return Err("the payload contains a newline; the format lines expects none");
        }
        out.extend_from_slice(&payload);
        out.push(b'\n');
        Ok(())
    })?;
    Ok(out.into())
}

pub(super) fn array(messages: &[Message]) -> Result<Bytes, Unsendable> {
    let mut out = vec![b'['];
    Unsendable::find(messages, |message| {
        let payload = json::payload(&message.record());
        let text = std::str::from_utf8(&payload)
            .map_err(|_| "the payload is not UTF-8; the format array expects JSON or text")?;
        out.extend((out.len() > 1).then_some(b','));
        json::write_value(&mut out, text);
        Ok(())
    })?;
    out.push(b']');
    Ok(out.into())
}
