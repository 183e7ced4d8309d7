//! Inserts messages and events into a PostgreSQL table.
//!
//! A batch is one statement without a conflict clause, which would also skip rows that are no repeats. After a conflict, the
//! batch is inserted again in a way that skips only the rows whose event ID the table has.

mod conflict;
mod connection;
mod limited_stream;
mod own_columns;
mod rows;
mod server;
mod table;
#[cfg(test)]
mod tests;
mod verifier;

use std::{
    fmt,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use mainstay_core::forwarding::{Message, Response, TargetFault, TargetLimits};
use mainstay_proto::mainstay::v1::PostgresTarget;
use tokio::time::Instant;
use tokio_postgres::{
    error::{DbError, SqlState},
    types::Type,
};

pub(crate) use self::own_columns::{check_row, unmatched_fields};
use self::{
    conflict::{Conflict, is_conflict, is_same_conflict, refuses_clause},
    connection::{Connection, Error},
    own_columns::{Column, OwnColumns},
    server::Server,
    table::Table,
};
use crate::sink::{InvalidTarget, Sink, SinkContext, Unsendable};

/// One statement at a time, so that the column `seq` follows the order of the backlog.
pub(crate) const LIMITS: TargetLimits = TargetLimits {
    requests: 1,
    request_bytes: 1 << 20,
};

/// How long a request inserts single rows before it reports its progress.
const SINGLE_ROWS_TIME: Duration = Duration::from_secs(3);
const HAS_STANDBY: &str = "SELECT WHERE current_setting('synchronous_standby_names', true) <> ''";
/// A transaction that writes to the WAL and to no table. Every user may call the function by default.
const AWAIT_STANDBY: &str = "SELECT pg_logical_emit_message(true, 'mainstay', ''::text)";

pub(crate) struct Postgres {
    server: Server,
    table: Table,
    own_columns: Option<OwnColumns>,
    context: SinkContext,
    /// A request takes the connection out, so dropping the request closes it.
    idle: Mutex<Option<Connection>>,
    /// See [`Sink::take_skipped_rows`].
    skipped_rows: AtomicU64,
}

/// An error if some messages cannot be rows.
type Inserted = Result<Progress, Unsendable>;

#[derive(Debug, Default)]
struct Progress {
    /// How many of the first messages the server has confirmed.
    confirmed: usize,
    /// How many of the confirmed messages added no row.
    skipped: u64,
}

impl Postgres {
    pub(crate) fn new(
        target: &PostgresTarget,
        context: SinkContext,
    ) -> Result<Self, InvalidTarget> {
        let server = Server::new(target, context.policy.clone())?;
        let table = Table::parse(&target.table)
            .map_err(|problem| InvalidTarget::new("postgres.table", problem))?;
        Ok(Self {
            server,
            own_columns: OwnColumns::parse(&target.columns)
                .map_err(|problem| InvalidTarget::new("postgres.columns", problem))?,
            table,
            context,
            idle: Mutex::new(None),
            skipped_rows: AtomicU64::new(0),
        })
    }

    async fn deliver(&self, messages: &[Message]) -> Result<Inserted, Error> {
        let idle = self.idle().take();
        if let Some(connection) = idle {
            match self.insert_and_keep(connection, messages).await {
                // The server may have closed it while it was idle, which is not a fault.
                Err(Error::Lost(_)) => {}
                result => return result,
            }
        }
        let connection = Connection::open(&self.server).await?;
        self.insert_and_keep(connection, messages).await
    }

    async fn insert_and_keep(
        &self,
        mut connection: Connection,
        messages: &[Message],
    ) -> Result<Inserted, Error> {
        let mut result = match self.insert(&mut connection, messages, "").await {
            Err(Error::Statement(error)) if is_conflict(&error) && self.sends_event_id() => {
                Box::pin(self.skip_repeats(&mut connection, messages, error)).await
            }
            result => result,
        };
        if matches!(&result, Ok(Ok(progress)) if progress.skipped > 0) {
            result = self.await_standby(&mut connection).await.and(result);
        }
        // After any other error, a new connection may reach another server, such as a promoted standby.
        if result.as_ref().err().is_none_or(is_rejection) && connection.is_reusable() {
            *self.idle() = Some(connection);
        }
        result
    }

    fn sends_event_id(&self) -> bool {
        self.own_columns
            .as_ref()
            .is_none_or(OwnColumns::has_event_id)
    }

    /// Inserts the messages again after their insert has failed with the conflict `error`.
    async fn skip_repeats(
        &self,
        connection: &mut Connection,
        messages: &[Message],
        error: Box<DbError>,
    ) -> Result<Inserted, Error> {
        let conflict = Conflict::examine(connection, &self.server, &self.table, &error).await?;
        if let Some(clause) = &conflict.clause {
            match self.insert(connection, messages, clause).await {
                Err(Error::Statement(refusal)) if refuses_clause(&refusal) => {}
                result => return result,
            }
        }
        if !conflict.is_repeat {
            return Err(Error::Statement(error));
        }
        self.insert_singly(connection, messages, &error).await
    }

    /// Inserts the first messages with one statement each, and skips those that fail as `repeat` did. Another error ends the
    /// request, so that the next one begins with that message.
    async fn insert_singly(
        &self,
        connection: &mut Connection,
        messages: &[Message],
        repeat: &DbError,
    ) -> Result<Inserted, Error> {
        let (mut all, deadline) = (Progress::default(), Instant::now() + SINGLE_ROWS_TIME);
        for message in messages.chunks(1) {
            match self.insert(connection, message, "").await {
                Ok(Ok(one)) => all.skipped += one.skipped,
                Err(Error::Statement(error)) if is_same_conflict(&error, repeat) => {
                    all.skipped += 1;
                }
                Ok(Err(_)) | Err(Error::Statement(_)) if all.confirmed > 0 => break,
                result => return result,
            }
            all.confirmed += 1;
            if Instant::now() >= deadline || !connection.is_reusable() {
                break;
            }
        }
        Ok(Ok(all))
    }

    async fn insert(
        &self,
        connection: &mut Connection,
        messages: &[Message],
        on_conflict: &str,
    ) -> Result<Inserted, Error> {
        let rows = match &self.own_columns {
            Some(own) => Box::pin(self.insert_own(connection, own, messages, on_conflict)).await?,
            None => Ok(self
                .insert_messages(connection, messages, on_conflict)
                .await?),
        };
        Ok(rows.map(|rows| Progress {
            confirmed: messages.len(),
            skipped: (messages.len() as u64).saturating_sub(rows),
        }))
    }

    /// It reads the columns each time, since the table can be altered at any time.
    async fn insert_own(
        &self,
        connection: &mut Connection,
        own: &OwnColumns,
        messages: &[Message],
        on_conflict: &str,
    ) -> Result<Result<u64, Unsendable>, Error> {
        let (server, table) = (&self.server, self.table.to_string());
        let described = connection
            .query(server, own_columns::DESCRIBE, &[(&table, Type::TEXT)])
            .await?;
        let columns: Vec<_> = described.iter().filter_map(Column::from_row).collect();
        // Only for a test. Otherwise the server decides, since a rule or a view may supply the value.
        if messages.is_empty() {
            own.check_unlisted(&columns)?;
            let has_event_id = own.has_event_id();
            let found = connection
                .query(
                    server,
                    own_columns::FIND_OBSTACLE,
                    &[(&table, Type::TEXT), (&has_event_id, Type::BOOL)],
                )
                .await?;
            if let Some(obstacle) = found.first().and_then(|row| row.try_get(0).ok()) {
                return Err(Error::Obstacle(obstacle));
            }
        }
        let rows = match own.rows(&self.context.integration, &columns, messages) {
            Ok(rows) => rows,
            Err(unsendable) => return Ok(Err(unsendable)),
        };
        let insert = own.insert(&self.table, &columns, on_conflict);
        connection
            .execute(server, &insert, &[(&rows, Type::TEXT)])
            .await
            .map(Ok)
    }

    /// The table is created only after an insert has missed it, because even `IF NOT EXISTS` needs the permission to create it.
    async fn insert_messages(
        &self,
        connection: &mut Connection,
        messages: &[Message],
        on_conflict: &str,
    ) -> Result<u64, Error> {
        let records = rows::decode(&self.context.integration, messages);
        let columns = rows::Columns::new(&self.context.integration, &records);
        let (server, parameters) = (&self.server, columns.parameters());
        let insert = self.table.insert(on_conflict);
        match connection.execute(server, &insert, &parameters).await {
            Err(Error::Statement(error)) if *error.code() == SqlState::UNDEFINED_TABLE => {}
            result => return result,
        }
        match connection.execute(server, &self.table.create(), &[]).await {
            Ok(_) => {}
            Err(Error::Statement(error)) if is_concurrent_creation(&error) => {}
            Err(Error::Statement(error)) => return Err(Error::CreateTable(error)),
            Err(error) => return Err(error),
        }
        connection.execute(server, &insert, &parameters).await
    }

    /// An earlier attempt may have committed the rows on the primary alone, and an insert that writes nothing does not
    /// wait for the standby. A later commit does, and the standby receives commits in order.
    async fn await_standby(&self, connection: &mut Connection) -> Result<(), Error> {
        let waited = async {
            if connection.execute(&self.server, HAS_STANDBY, &[]).await? > 0 {
                connection.execute(&self.server, AWAIT_STANDBY, &[]).await?;
            }
            Ok(())
        };
        waited.await.map_err(|error| match error {
            Error::Statement(error) => Error::AwaitStandby(error),
            error => error,
        })
    }

    fn idle(&self) -> MutexGuard<'_, Option<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sink for Postgres {
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            match self.deliver(messages).await {
                Ok(Ok(Progress { confirmed, skipped })) => {
                    self.skipped_rows.fetch_add(skipped, Ordering::Relaxed);
                    Response::Delivered.of_first(confirmed, messages.len())
                }
                Ok(Err(unsendable)) => unsendable.into(),
                Err(error) if is_rejection(&error) => Response::Rejected(error.to_string()),
                Err(error) if may_be_of_row(&error) => Response::Deferred(error.to_string()),
                Err(error) => TargetFault::new(error).into(),
            }
        })
    }

    fn take_skipped_rows(&self) -> u64 {
        self.skipped_rows.swap(0, Ordering::Relaxed)
    }

    fn test<'a>(&'a self, sample: &'a Message) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async move {
            // The sample has no values for the user's columns. An insert of no rows checks them and the permission.
            let messages = match &self.own_columns {
                None => std::slice::from_ref(sample),
                Some(_) => &[],
            };
            let inserted = async {
                let mut connection = Connection::open(&self.server).await?;
                self.insert(&mut connection, messages, "").await
            };
            match inserted.await.map(Result::unwrap_or_default) {
                Ok(_) if self.own_columns.is_some() => {
                    Ok(format!("can insert these columns into {}", self.table))
                }
                Ok(Progress { skipped: 0, .. }) => {
                    Ok(format!("inserted 1 row into {}", self.table))
                }
                Ok(_) => Ok(format!("inserted 0 rows into {}", self.table)),
                Err(error) => Err(error.to_string()),
            }
        })
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Postgres")
            .field("integration", &self.context.integration.id)
            .finish_non_exhaustive()
    }
}

/// Whether a row is at fault: SQLSTATE classes 22 (data), 23 (constraint) and 54 (limit, such as an index entry's size).
fn is_rejection(error: &Error) -> bool {
    let Error::Statement(error) = error else {
        return false;
    };
    // Two errors in those classes refuse every row: no more sequence values, and no more transaction IDs.
    let is_exhausted = *error.code() == SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED
        || error.routine() == Some("GetNewTransactionId");
    matches!(error.code().code().get(..2), Some("22" | "23" | "54")) && !is_exhausted
}

/// Whether an error may be about one row, or about all: those of triggers (classes 09, 27, 2F, 38, 39 and P0), of a view's
/// check option (44) and of row security. Its SQLSTATE is also that of a missing permission.
fn may_be_of_row(error: &Error) -> bool {
    let Error::Statement(error) = error else {
        return false;
    };
    let class = error.code().code().get(..2);
    matches!(class, Some("09" | "27" | "2F" | "38" | "39" | "44" | "P0"))
        || error.routine() == Some("ExecWithCheckOptions")
}

/// `IF NOT EXISTS` does not see a table whose creation is not yet committed.
fn is_concurrent_creation(error: &DbError) -> bool {
    [
        SqlState::UNIQUE_VIOLATION,
        SqlState::DUPLICATE_TABLE,
        SqlState::DUPLICATE_OBJECT,
    ]
    .contains(error.code())
}
