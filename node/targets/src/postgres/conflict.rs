//! Tells a repeated message from a row that conflicts with another message's row.
//!
//! Only a conflict on a unique key with `event_id` is a repeat. The role may lack SELECT, so the keys come from the catalog.

use tokio_postgres::{
    error::{DbError, SqlState},
    types::Type,
};

use super::{
    connection::{Connection, Error},
    server::Server,
    table::Table,
};

/// Returns the fields of [`Conflict`] for the table `$1`, and the violated index `$3` in the schema `$2`. The keys are those
/// of the table, of its partitions, and of the tables behind a view.
const EXAMINE: &str = "WITH RECURSIVE part (id) AS (SELECT $1::regclass::oid UNION SELECT inner_id FROM part JOIN \
    (SELECT inhparent, inhrelid FROM pg_catalog.pg_inherits UNION ALL \
    SELECT ev_class, refobjid FROM pg_catalog.pg_rewrite own JOIN pg_catalog.pg_depend ON classid = own.tableoid AND objid = own.oid \
    WHERE ev_type = '1' AND refclassid = 'pg_catalog.pg_class'::regclass) link (outer_id, inner_id) ON outer_id = id), \
    keys AS (SELECT nspname = $2 AND relname = $3 AS is_violated, indisunique AND has_id IS TRUE AS has_id, names \
    FROM part JOIN pg_catalog.pg_index ON indrelid = id JOIN pg_catalog.pg_class own ON own.oid = indexrelid \
    JOIN pg_catalog.pg_namespace space ON space.oid = relnamespace, \
    LATERAL (SELECT bool_or(attname = 'event_id'), string_agg(quote_ident(attname), ', ') FROM pg_catalog.pg_attribute \
    WHERE attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])) listed (has_id, names) \
    WHERE indisunique OR indisexclusion) \
    SELECT CASE WHEN bool_and(has_id) THEN 'ON CONFLICT DO NOTHING' \
    ELSE 'ON CONFLICT (' || min(names) FILTER (WHERE has_id) || ') DO NOTHING' END, \
    bool_or(has_id AND is_violated) IS TRUE FROM keys";

#[derive(Default)]
pub(super) struct Conflict {
    /// The clause that makes an insert skip repeats and no other row. `None` if no key has `event_id`.
    pub(super) clause: Option<String>,
    /// The violated key has `event_id`.
    pub(super) is_repeat: bool,
}

impl Conflict {
    pub(super) async fn examine(
        connection: &mut Connection,
        server: &Server,
        table: &Table,
        error: &DbError,
    ) -> Result<Self, Error> {
        let (table, schema, index) = (table.to_string(), error.schema(), error.constraint());
        let found = connection
            .query(
                server,
                EXAMINE,
                &[
                    (&table, Type::TEXT),
                    (&schema, Type::TEXT),
                    (&index, Type::TEXT),
                ],
            )
            .await?;
        let conflict = found.first().and_then(|row| {
            Some(Self {
                clause: row.try_get(0).ok()?,
                is_repeat: row.try_get(1).ok()?,
            })
        });
        Ok(conflict.unwrap_or_default())
    }
}

pub(super) fn is_conflict(error: &DbError) -> bool {
    [SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION].contains(error.code())
}

pub(super) fn is_same_conflict(one: &DbError, other: &DbError) -> bool {
    (one.code(), one.schema(), one.constraint())
        == (other.code(), other.schema(), other.constraint())
}

/// Whether the error may be about [`Conflict::clause`]. The server refuses that for a table with a rule (SQLSTATE class 0A) or a
/// deferrable key (55), and it refuses named columns that the role may not read (42).
pub(super) fn refuses_clause(error: &DbError) -> bool {
    matches!(error.code().code().get(..2), Some("0A" | "42" | "55"))
}
