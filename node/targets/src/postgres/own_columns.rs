//! Fills the columns of a user's own table from the fields of each payload. PostgreSQL converts the types.

use std::collections::BTreeMap;

use mainstay_core::{
    forwarding::Message,
    state::integrations::{Integration, IntegrationRecord},
};
use serde_json::value::RawValue;
use tokio_postgres::Row;

use super::{
    connection::Error,
    table::{Table, check_name},
};
use crate::{json, sink::Unsendable};

const EVENT_ID: &str = "event_id";
/// The columns of the table `$1`, as [`Column`] reads them. A trigger may fill any column.
pub(super) const DESCRIBE: &str = "SELECT attname::text, \
    CASE WHEN has_schema_privilege(typnamespace, 'USAGE') THEN format_type(atttypid, atttypmod) END, \
    EXISTS (WITH RECURSIVE part (id) AS (SELECT atttypid UNION SELECT inner_id FROM part \
    JOIN pg_catalog.pg_type whole ON whole.oid = part.id \
    LEFT JOIN pg_catalog.pg_range span ON part.id::text IN (span.rngtypid::text, to_jsonb(span) ->> 'rngmultitypid') \
    CROSS JOIN unnest(ARRAY[whole.typelem, whole.typbasetype, span.rngsubtype]) inner_id WHERE inner_id <> 0) \
    SELECT FROM part JOIN pg_catalog.pg_type own ON own.oid = part.id WHERE own.typcategory = 'D'), \
    (attnotnull OR typnotnull) AND relkind <> 'v' AND NOT atthasdef AND typdefault IS NULL AND attidentity = '' \
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = attrelid AND NOT tgisinternal), \
    atthasdef AND has_sequence_privilege(pg_get_serial_sequence($1, attname), 'USAGE, UPDATE') IS FALSE \
    FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type ON pg_type.oid = atttypid \
    JOIN pg_catalog.pg_class ON pg_class.oid = attrelid \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped";

/// Why the table `$1` would refuse every row, or NULL. `$2`: `event_id` is among the columns.
pub(super) const FIND_OBSTACLE: &str = "SELECT CASE \
    WHEN relkind = 'p' AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhparent = own.oid) \
    THEN 'it has no partition' \
    WHEN row_security_active(own.oid) AND NOT EXISTS \
    (SELECT FROM pg_catalog.pg_policy WHERE polrelid = own.oid AND polcmd IN ('a', '*') AND polpermissive) \
    THEN 'it has row security, but no policy for INSERT' \
    WHEN $2 AND EXISTS (SELECT FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type ON pg_type.oid = atttypid \
    WHERE attrelid = own.oid AND attname = 'event_id' AND typcategory IN ('B', 'D', 'N')) \
    THEN 'its column event_id cannot hold a UUID' \
    END FROM pg_catalog.pg_class own WHERE own.oid = $1::regclass";

#[derive(Debug)]
pub(super) struct OwnColumns {
    names: Vec<String>,
}

/// As the table has it now.
pub(super) struct Column {
    name: String,
    /// Quoted as needed by the server. `None` if the role may not name it.
    type_name: Option<String>,
    /// It holds dates or times, also in an array or range.
    is_time: bool,
    /// An insert fails without a value for it.
    is_required: bool,
    /// Its default comes from a sequence that the role may not use.
    is_sequence_denied: bool,
}

impl Column {
    pub(super) fn from_row(row: &Row) -> Option<Self> {
        Some(Self {
            name: row.try_get(0).ok()?,
            type_name: row.try_get(1).ok()?,
            is_time: row.try_get(2).ok()?,
            is_required: row.try_get(3).ok()?,
            is_sequence_denied: row.try_get(4).ok()?,
        })
    }
}

impl OwnColumns {
    /// `None` without names.
    pub(super) fn parse(names: &[String]) -> Result<Option<Self>, String> {
        for (at, name) in names.iter().enumerate() {
            check_name(name)?;
            if name.is_empty() || names[..at].contains(name) {
                return Err(format!(
                    "{name:?} is empty or repeated; expected each column once"
                ));
            }
        }
        let names = names.to_vec();
        Ok((!names.is_empty()).then_some(Self { names }))
    }

    pub(super) fn has_event_id(&self) -> bool {
        self.names.iter().any(|name| name == EVENT_ID)
    }

    /// Fails if every insert would, because of a column that is not listed.
    pub(super) fn check_unlisted(&self, columns: &[Column]) -> Result<(), Error> {
        let is_unlisted = |column: &&Column| !self.names.contains(&column.name);
        for column in columns.iter().filter(is_unlisted) {
            if column.is_required {
                return Err(Error::UnlistedColumn(column.name.clone()));
            }
            if column.is_sequence_denied {
                return Err(Error::SequenceDenied(column.name.clone()));
            }
        }
        Ok(())
    }

    /// Its parameter is [`Self::rows`]. The server reports a column that is missing.
    pub(super) fn insert(&self, table: &Table, columns: &[Column], on_conflict: &str) -> String {
        let definitions = self.names.iter().map(|name| {
            let type_name = find(columns, name).map_or(Some("text"), |it| it.type_name.as_deref());
            Some(format!("\"{name}\" {}", type_name?))
        });
        // The table's row type is the last resort, since it also checks the domains of the other columns.
        let source = match definitions.collect::<Option<Vec<_>>>() {
            Some(all) => format!(
                "jsonb_to_recordset($1::jsonb) AS batch ({})",
                all.join(", ")
            ),
            None => format!("jsonb_populate_recordset(NULL::{table}, $1::jsonb)"),
        };
        let list = format!("\"{}\"", self.names.join("\", \""));
        format!("INSERT INTO {table} ({list}) SELECT {list} FROM {source} {on_conflict}")
    }

    /// A JSON array with an object for each message. Other fields are left out, since PostgreSQL would parse them too.
    pub(super) fn rows(
        &self,
        integration: &Integration,
        columns: &[Column],
        messages: &[Message],
    ) -> Result<String, Unsendable> {
        let is_time = |name| find(columns, name).is_some_and(|column| column.is_time);
        let listed: Vec<_> = self
            .names
            .iter()
            .map(|name| (name, is_time(name)))
            .collect();
        let mut out = vec![b'['];
        Unsendable::find(messages, |message| -> Result<(), String> {
            let (id, record) = message.decode(integration);
            let payload = json::payload(&record);
            let fields = fields(&payload)?;
            out.extend((out.len() > 1).then_some(b','));
            for (at, (name, is_time)) in listed.iter().enumerate() {
                out.push(if at == 0 { b'{' } else { b',' });
                json::write_string(&mut out, name);
                out.push(b':');
                match fields.get(*name).map(|value| value.get()) {
                    _ if *name == EVENT_ID => json::write_string(&mut out, &id.to_string()),
                    Some(value) if *is_time && has_unix_time(value) => {
                        return Err(format!(
                            "the field {name:?} has a number, which PostgreSQL would misread as a date; expected RFC 3339, \
                             which torfc3339 makes of a Unix time"
                        ));
                    }
                    value => out.extend_from_slice(value.unwrap_or("null").as_bytes()),
                }
            }
            out.push(b'}');
            Ok(())
        })?;
        out.push(b']');
        Ok(String::from_utf8_lossy(&out).into_owned())
    }
}

/// What can be checked without the table.
pub(crate) fn check_row(record: &IntegrationRecord<'_>) -> Result<(), &'static str> {
    fields(&json::payload(record)).map(drop)
}

/// Describes the fields without a column, and the columns without a field.
pub(crate) fn unmatched_fields(columns: &[String], record: &IntegrationRecord<'_>) -> Vec<String> {
    let payload = json::payload(record);
    let Some(fields) = fields(&payload).ok().filter(|_| !columns.is_empty()) else {
        return Vec::new();
    };
    let ignored = fields.keys().filter(|name| !columns.contains(name));
    let missing = columns
        .iter()
        .filter(|name| *name != EVENT_ID && !fields.contains_key(*name));
    let ignored = ignored.map(|name| {
        format!("the field {name:?} of a payload is ignored, since it is not among the columns")
    });
    let missing = missing
        .map(|name| format!("the column {name:?} gets NULL, since a payload has no such field"));
    ignored.chain(missing).collect()
}

fn fields(payload: &[u8]) -> Result<BTreeMap<String, &RawValue>, &'static str> {
    serde_json::from_slice(payload)
        .map_err(|_| "the payload is not a JSON object, which the columns need")
}

fn find<'a>(columns: &'a [Column], name: &str) -> Option<&'a Column> {
    columns.iter().find(|column| column.name == name)
}

/// Also in a JSON array, and in the text of an array or range.
fn has_unix_time(json: &str) -> bool {
    let delimiters = ['[', ']', '(', ')', '{', '}', ','];
    let as_string = |part: &str| format!("\"{}\"", part.trim_matches(['"', '\\', ' ']));
    let outside_strings = json
        .split('"')
        .step_by(2)
        .filter(|_| !json.starts_with('"'));
    let mut bare = outside_strings.flat_map(|text| text.split(delimiters));
    bare.any(|part| is_unix_time(part.trim()))
        || json
            .split(delimiters)
            .any(|part| is_unix_time(&as_string(part)))
}

/// Any number, and a string of one that is too long for a time of day. Eight digits are a date, such as `20260131`.
fn is_unix_time(json: &str) -> bool {
    let text = json.trim_matches(['"', ' ']);
    let digits = text
        .split_once(['.', 'e', 'E'])
        .map_or(text, |(whole, _)| whole);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number && (digits.len() > 8 || text == json && text.len() != 8)
}
