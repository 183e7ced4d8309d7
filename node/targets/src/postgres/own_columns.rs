//! Fills the columns of a user's own table from the fields of each payload. PostgreSQL converts the types.

use std::collections::BTreeMap;

use mainstay_core::{forwarding::Message, state::integrations::Integration};
use serde_json::value::RawValue;

use super::table::{Table, check_name};
use crate::{json, sink::Unsendable};

const EVENT_ID: &str = "event_id";

#[derive(Debug)]
pub(super) struct OwnColumns {
    names: Vec<String>,
    /// Its parameter is [`Self::rows`].
    pub(super) insert: String,
}

impl OwnColumns {
    /// `None` without names.
    pub(super) fn parse(table: &Table, names: &[String]) -> Result<Option<Self>, String> {
        for (at, name) in names.iter().enumerate() {
            check_name(name)?;
            if name.is_empty() || names[..at].contains(name) {
                return Err(format!(
                    "{name:?} is empty or repeated; expected each column once"
                ));
            }
        }
        let list = format!("\"{}\"", names.join("\", \""));
        Ok((!names.is_empty()).then(|| Self {
            names: names.to_vec(),
            insert: format!(
                "INSERT INTO {table} ({list}) SELECT {list} FROM jsonb_populate_recordset(NULL::{table}, $1::jsonb) \
                 ON CONFLICT DO NOTHING"
            ),
        }))
    }

    /// A JSON array with an object for each message. Other fields are left out, since PostgreSQL would convert them too.
    pub(super) fn rows(
        &self,
        integration: &Integration,
        messages: &[Message],
    ) -> Result<String, Unsendable> {
        let mut out = vec![b'['];
        Unsendable::find(messages, |message| {
            let (id, record) = message.decode(integration);
            let payload = json::payload(&record);
            let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(&payload)
                .map_err(|_| "the payload is not a JSON object, which the columns need")?;
            out.extend((out.len() > 1).then_some(b','));
            for (at, name) in self.names.iter().enumerate() {
                out.push(if at == 0 { b'{' } else { b',' });
                json::write_string(&mut out, name);
                out.push(b':');
                match fields.get(name) {
                    _ if name == EVENT_ID => json::write_string(&mut out, &id.to_string()),
                    Some(value) => out.extend_from_slice(value.get().as_bytes()),
                    None => out.extend_from_slice(b"null"),
                }
            }
            out.push(b'}');
            Ok(())
        })?;
        out.push(b']');
        Ok(String::from_utf8_lossy(&out).into_owned())
    }
}
