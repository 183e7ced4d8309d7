//! The target table: its name, and the statements that create and fill it.

use std::fmt;

/// PostgreSQL silently truncates longer names.
const NAME_BYTES: usize = 63;

/// The manual shows the same definition.
pub(super) const COLUMNS: &str = "(
  event_id    uuid PRIMARY KEY,
  seq         bigint GENERATED ALWAYS AS IDENTITY,
  created_at  timestamptz NOT NULL,
  event       text NOT NULL,
  resource_id text NOT NULL,
  device_id   text,
  client_id   text,
  topic       text,
  qos         smallint,
  payload     bytea,
  details     jsonb
)";

/// The parameters are [`super::rows::Columns::parameters`].
const INSERT: &str = "(resource_id, event_id, created_at, event, device_id, client_id, topic, qos, payload, details) \
    SELECT $1, event_id, created_at, event, device_id, client_id, topic, qos, payload, details::jsonb \
    FROM unnest($2, $3, $4, $5, $6, $7, $8, $9, $10) WITH ORDINALITY \
    AS batch (event_id, created_at, event, device_id, client_id, topic, qos, payload, details, n) \
    ORDER BY n";

#[derive(Debug)]
pub(super) struct Table {
    quoted: String,
}

impl Table {
    /// `TABLE` or `SCHEMA.TABLE`, each taken literally.
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let parts: Vec<_> = name.split('.').collect();
        if parts.len() > 2 || parts.contains(&"") {
            return Err(format!(
                "{name:?} is not a table name; expected TABLE or SCHEMA.TABLE"
            ));
        }
        parts.iter().copied().try_for_each(check_name)?;
        let quoted = format!("\"{}\"", parts.join("\".\""));
        Ok(Self { quoted })
    }

    pub(super) fn insert(&self, on_conflict: &str) -> String {
        format!("INSERT INTO {self} {INSERT} {on_conflict}")
    }

    pub(super) fn create(&self) -> String {
        format!("CREATE TABLE IF NOT EXISTS {self} {COLUMNS}")
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.quoted)
    }
}

/// Whether it can stand between double quotes as it is.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.contains(|c: char| c == '"' || c.is_control()) {
        return Err(format!(
            "{name:?} contains a double quote or a control character; expected the name without quoting"
        ));
    }
    if name.len() > NAME_BYTES {
        return Err(format!(
            "{name:?} has {} bytes; expected at most {NAME_BYTES}",
            name.len()
        ));
    }
    Ok(())
}
