//! One connection of HTTP, from its first byte to its end.
//!
//! The API, the probes and the local socket accept connections and hand them in here. A connection
//! that has no request under way is closed after a time, with a word to clients of HTTP/2, which then open another one
//! when they need it. A call may take as long as it likes.

use std::{
    convert::Infallible,
    future::Future,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{
    body::{Body, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::runtime::{
    connection_slots::{ConnectionSlot, RequestGuard},
    tasks::{Kind, Tasks},
};

/// Calls under way at a stop are answered if they take no longer. So long a silent client of HTTP/2 has to answer the word
/// that its connection ends.
const STOP_GRACE: Duration = Duration::from_secs(5);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// How long a connection may be without a request.
#[derive(Clone, Copy, Debug)]
pub struct IdleLimits {
    /// Until its first one.
    pub first: Duration,
    /// Between an answer and the next one.
    pub next: Duration,
    /// After either, for the client to take leave: clients of HTTP/2 are told that the connection ends, and answer.
    pub goodbye: Duration,
}

/// What hyper needs to speak HTTP/1.1 and HTTP/2, without bounds yet.
pub fn builder(tasks: &Tasks) -> auto::Builder<Spawner> {
    let mut builder = auto::Builder::new(Spawner(tasks.clone()));
    // What it takes to send a head counts as silence here.
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(None::<Duration>);
    builder.http2().timer(TokioTimer::new());
    builder
}

/// Serves a connection until its end, until it was silent for too long, or until `stop` is cancelled and what is under
/// way is answered. Where it has a slot, its requests are counted there.
///
/// # Errors
/// What ended it before its time.
pub async fn serve<I, A, F, B>(
    builder: &auto::Builder<Spawner>,
    stream: I,
    patience: IdleLimits,
    stop: &CancellationToken,
    slot: Option<&ConnectionSlot>,
    answer: A,
) -> Result<(), Cause>
where
    I: AsyncRead + AsyncWrite + Unpin + 'static,
    A: Fn(Request<Incoming>) -> F,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Cause>,
{
    let calls = Arc::new(Calls::new(patience));
    let service = service_fn(|request| {
        let call = Call::new(&calls, slot);
        let answer = answer(request);
        async move {
            // The call ends with its body, which owns it.
            let answer = answer
                .await
                .map(|body| body.map_err(move |error| call.pass(error)));
            Ok::<_, Infallible>(answer)
        }
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        ended = connection.as_mut() => return ended,
        () = stop.cancelled() => {}
        () = calls.silence() => {}
    }
    connection.as_mut().graceful_shutdown();
    loop {
        let is_silent = calls.lock().under_way == 0 && !stop.is_cancelled();
        let grace = if is_silent {
            patience.goodbye
        } else {
            STOP_GRACE
        };
        match timeout(grace, connection.as_mut()).await {
            Ok(ended) => return ended,
            // A call that came with the end of the silence goes on.
            Err(_) if calls.lock().under_way > 0 && !stop.is_cancelled() => {}
            Err(_) => return Ok(()),
        }
    }
}

/// The calls of one connection.
#[derive(Debug)]
struct Calls {
    patience: IdleLimits,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    under_way: usize,
    /// Since the connection was made, or its last call ended.
    silent_since: Instant,
    may_be_silent: Duration,
}

impl Calls {
    fn new(patience: IdleLimits) -> Self {
        let state = State {
            under_way: 0,
            silent_since: Instant::now(),
            may_be_silent: patience.first,
        };
        Self {
            patience,
            state: Mutex::new(state),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the connection was without a call for too long.
    async fn silence(&self) {
        loop {
            let now = Instant::now();
            let until = {
                let state = self.lock();
                match state.under_way {
                    0 => state.silent_since + state.may_be_silent,
                    // Its silence begins later, so it cannot end before this.
                    _ => now + self.patience.next,
                }
            };
            if until <= now {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// A request whose answer is not sent yet.
#[derive(Debug)]
struct Call {
    calls: Arc<Calls>,
    _busy: Option<RequestGuard>,
}

impl Call {
    fn new(calls: &Arc<Calls>, slot: Option<&ConnectionSlot>) -> Self {
        calls.lock().under_way += 1;
        Self {
            calls: Arc::clone(calls),
            _busy: slot.map(ConnectionSlot::busy),
        }
    }

    fn pass(&self, error: impl Into<Cause>) -> Cause {
        error.into()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut state = self.calls.lock();
        state.under_way -= 1;
        state.silent_since = Instant::now();
        state.may_be_silent = self.calls.patience.next;
    }
}

/// Spawns what hyper wants beside a connection, as a task of ours.
#[derive(Clone, Debug)]
pub struct Spawner(Tasks);

impl<F> hyper::rt::Executor<F> for Spawner
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(Kind::Request, async move {
            future.await;
            Ok::<(), Infallible>(())
        });
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const IDLE_LIMITS: IdleLimits = IdleLimits {
        first: Duration::from_millis(100),
        next: Duration::from_millis(300),
        goodbye: Duration::from_millis(200),
    };
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    /// The client's end of a connection whose calls take longer than it may be silent.
    fn connection() -> DuplexStream {
        let (client, server) = duplex(64 * 1024);
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        tokio::spawn(async move {
            let stop = CancellationToken::new();
            serve(
                &builder(&tasks),
                server,
                IDLE_LIMITS,
                &stop,
                None,
                |_| async {
                    tokio::time::sleep(IDLE_LIMITS.next * 2).await;
                    Response::new(Full::new(Bytes::from_static(b"done")))
                },
            )
            .await
        });
        client
    }

    async fn ends(client: &mut DuplexStream) -> Vec<u8> {
        let mut rest = Vec::new();
        let end = timeout(Duration::from_secs(10), client.read_to_end(&mut rest));
        end.await.expect("the connection is closed").unwrap();
        rest
    }

    #[tokio::test]
    async fn who_says_nothing_is_closed() {
        assert!(ends(&mut connection()).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn half_a_head_is_silence() {
        let mut client = connection();
        client.write_all(&REQUEST[..10]).await.unwrap();
        let start = Instant::now();
        ends(&mut client).await;
        // Calls under way get that long.
        assert!(start.elapsed() < STOP_GRACE, "{:?}", start.elapsed());
    }

    #[tokio::test]
    async fn a_connection_of_http2_without_a_call_is_closed() {
        let mut client = connection();
        // The preface, and empty settings.
        let hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        client.write_all(hello).await.unwrap();
        let said = ends(&mut client).await;
        let goaway = b"\0\0\x08\x07\0\0\0\0\0";
        assert!(said.windows(9).any(|frame| frame == goaway), "{said:?}");
    }

    #[tokio::test]
    async fn a_long_call_is_answered_and_then_there_is_time_for_another() {
        let mut client = connection();
        for _ in 0..2 {
            client.write_all(REQUEST).await.unwrap();
            let mut answer = Vec::new();
            while !answer.ends_with(b"done") {
                assert!(
                    client.read_buf(&mut answer).await.unwrap() > 0,
                    "{answer:?}"
                );
            }
        }
        assert!(ends(&mut client).await.is_empty());
    }
}
