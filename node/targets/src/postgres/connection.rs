//! One connection to PostgreSQL. It has no task: its socket is served only during a statement, and closes when it is
//! dropped.

use std::{future::poll_fn, io, pin::pin, time::Duration};

use futures_util::FutureExt;
use mainstay_outbound::ConnectError;
use tokio::time::timeout;
use tokio_postgres::{
    AsyncMessage, Client, Row,
    error::{DbError, Severity},
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{
    limited_stream::{LimitedStream, ReadBudget},
    rows::Parameter,
    server::Server,
};

/// For TLS and authentication, after the socket is connected.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(20);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);
/// Mostly the server's certificates.
const LOGIN_BYTES: usize = 128 << 10;
/// A response has about 100 bytes, but a trigger may add a notice for each row, and an error may quote a payload.
const RESPONSE_BYTES: usize = 3 << 20;
/// A connection is replaced when all its responses add up to this.
const CONNECTION_BYTES: usize = 1 << 20;

type TlsConnect = <MakeRustlsConnect as MakeTlsConnect<LimitedStream>>::TlsConnect;
type TlsStream = <MakeRustlsConnect as MakeTlsConnect<LimitedStream>>::Stream;
type Driver = tokio_postgres::Connection<LimitedStream, TlsStream>;

pub(super) struct Connection {
    client: Client,
    driver: Box<Driver>,
    budget: ReadBudget,
    /// The server has warned that a commit did not wait for its synchronous standby.
    is_unreplicated: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot connect to PostgreSQL at {address}: {reason}")]
    Connect {
        address: String,
        reason: ConnectError,
    },
    #[error("cannot log in to PostgreSQL: {0}")]
    Login(String),
    #[error("PostgreSQL did not complete the login within {} s", LOGIN_TIMEOUT.as_secs())]
    LoginTimeout,
    #[error("the connection to PostgreSQL was lost: {0}")]
    Lost(String),
    #[error("PostgreSQL did not respond within {} s; check for locks, and that its synchronous standby is connected", STATEMENT_TIMEOUT.as_secs())]
    StatementTimeout,
    #[error("PostgreSQL stopped waiting for its synchronous standby, which may lack the rows")]
    Unreplicated,
    #[error("cannot wait for the synchronous standby; grant EXECUTE on pg_logical_emit_message: {}", describe_response(.0))]
    AwaitStandby(Box<DbError>),
    #[error("PostgreSQL refused the insert: {}", describe_response(.0))]
    Statement(Box<DbError>),
    #[error("the column {0:?} is NOT NULL and has no default; expected it among the columns")]
    UnlistedColumn(String),
    #[error(
        "the column {0:?} takes its default from a sequence; expected the privilege USAGE on it"
    )]
    SequenceDenied(String),
    #[error("the table cannot take any row: {0}")]
    Obstacle(String),
    #[error("the table is missing and cannot be created: {}", describe_response(.0))]
    CreateTable(Box<DbError>),
}

impl Connection {
    pub(super) async fn open(server: &Server) -> Result<Self, Error> {
        let (stream, tls) = connect(server).await?;
        let budget = stream.budget.clone();
        let login = timeout(
            LOGIN_TIMEOUT,
            Box::pin(server.login.connect_raw(stream, tls)),
        )
        .await;
        let (client, driver) = login
            .map_err(|_| Error::LoginTimeout)?
            .map_err(|error| Error::Login(with_advice(describe(error))))?;
        budget.set(RESPONSE_BYTES + CONNECTION_BYTES);
        Ok(Self {
            client,
            driver: Box::new(driver),
            budget,
            is_unreplicated: false,
        })
    }

    pub(super) fn is_reusable(&self) -> bool {
        self.budget.remaining() >= RESPONSE_BYTES
    }

    /// Parses and executes an unnamed statement in one exchange, so that a pooler may assign any server connection to it.
    /// Returns the number of rows.
    pub(super) async fn execute(
        &mut self,
        server: &Server,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<u64, Error> {
        let response = self.client.execute_typed(statement, parameters);
        let exchange = exchange(&mut self.driver, &mut self.is_unreplicated, response);
        let result = timeout(STATEMENT_TIMEOUT, exchange).await;
        self.finish(server, result.ok()).await
    }

    /// As [`Self::execute`], but returns the rows.
    pub(super) async fn query(
        &mut self,
        server: &Server,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, Error> {
        let response = self.client.query_typed(statement, parameters);
        let exchange = exchange(&mut self.driver, &mut self.is_unreplicated, response);
        let result = timeout(STATEMENT_TIMEOUT, exchange).await;
        self.finish(server, result.ok()).await
    }

    /// `result` is `None` after a timeout.
    async fn finish<T>(
        &mut self,
        server: &Server,
        result: Option<Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        let Some(result) = result else {
            // A backend that waits for a lock does not notice a closed socket, so each retry would occupy another one.
            let _ = timeout(CANCEL_TIMEOUT, Box::pin(self.cancel(server))).await;
            return Err(Error::StatementTimeout);
        };
        if result.is_ok() && std::mem::take(&mut self.is_unreplicated) {
            return Err(Error::Unreplicated);
        }
        result.map_err(|error| match error.as_db_error() {
            Some(response)
                if !matches!(
                    response.parsed_severity(),
                    Some(Severity::Fatal | Severity::Panic)
                ) =>
            {
                Error::Statement(Box::new(response.clone()))
            }
            _ => Error::Lost(describe(error)),
        })
    }

    async fn cancel(&mut self, server: &Server) {
        let token = self.client.cancel_token();
        if let Ok((stream, tls)) = connect(server).await {
            let _ = token.cancel_query_raw(stream, tls).await;
        }
    }
}

/// Serves the socket until the response has arrived.
async fn exchange<T>(
    driver: &mut Driver,
    is_unreplicated: &mut bool,
    response: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, tokio_postgres::Error> {
    let mut response = pin!(response);
    let failure = async {
        loop {
            // Notices are not shown: they may quote payloads.
            match poll_fn(|cx| driver.poll_message(cx)).await {
                Some(Ok(AsyncMessage::Notice(notice))) => {
                    *is_unreplicated |= notice.routine() == Some("SyncRepWaitForLSN");
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => return error,
                // Only after the client is dropped.
                None => std::future::pending().await,
            }
        }
    };
    tokio::select! {
        biased;
        result = &mut response => result,
        // The server's last message says more than the closed socket.
        error = failure => response.now_or_never().unwrap_or(Err(error)),
    }
}

async fn connect(server: &Server) -> Result<(LimitedStream, TlsConnect), Error> {
    let stream = mainstay_outbound::connect(&server.host, server.port, &server.policy).await;
    let stream = stream.map_err(|reason| Error::Connect {
        address: server.address.clone(),
        reason,
    })?;
    let Ok(tls) =
        MakeTlsConnect::<LimitedStream>::make_tls_connect(&mut server.tls.clone(), &server.host);
    let budget = ReadBudget::new(LOGIN_BYTES);
    Ok((LimitedStream { stream, budget }, tls))
}

fn describe(error: tokio_postgres::Error) -> String {
    if let Some(response) = error.as_db_error() {
        return describe_response(response);
    }
    let kind = error.to_string();
    match error
        .into_source()
        .map(|cause| cause.downcast::<io::Error>())
    {
        Some(Ok(cause)) => format!("{kind}: {}", ConnectError::from(*cause)),
        Some(Err(cause)) => format!("{kind}: {cause}"),
        None => kind,
    }
}

/// tokio-postgres has no kinds for these errors, only texts.
fn with_advice(error: String) -> String {
    if error.ends_with("password missing") {
        "the server asks for a password, and the target has none".to_owned()
    } else if error.ends_with("server does not support TLS") {
        format!(
            "{error}; enable it there and give its CA with --target-ca-file, or write sslmode=disable in the URL"
        )
    } else if error.contains("its certificate") {
        format!(
            "{error}; check the host and --target-ca-file, or write sslmode=require or sslmode=disable in the URL, without a CA, to trust any server"
        )
    } else {
        error
    }
}

/// Without its detail, which quotes the row: errors reach logs.
fn describe_response(error: &DbError) -> String {
    format!("{} (SQLSTATE {})", error.message(), error.code().code())
}
