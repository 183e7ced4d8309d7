//! One HTTP/2 connection to a peer, opened on demand and opened again after it has closed.
//!
//! `channels` keeps one for each peer and purpose. A call never fails because of a connection attempt that began before
//! it, or of a connection that had already closed. A request that may have reached the peer is never sent again.
//!
//! tonic's channel cannot promise that: it suspends a connection attempt whose caller gives up, and fails the next call
//! with the attempt's timeout, however much later that comes.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};

use futures_util::{FutureExt, future::BoxFuture};
use http::{Request, Response, Uri, uri};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{runtime::Handle, sync::watch};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};

use super::{
    connect::{FirstSpeaker, connect},
    endpoint::Endpoint,
    error::Error,
    identity::Credentials,
};

/// Carries the calls of a gRPC client. Clones share the connection.
#[derive(Clone)]
#[cfg_attr(test, allow(unreachable_pub, reason = "tests box it"))]
pub struct Channel(Arc<Shared>);

struct Shared {
    peer: Endpoint,
    /// The scheme and authority of every request.
    origin: Uri,
    credentials: Credentials,
    http2: Builder<TokioExecutor>,
    /// Runs the connection, and attempts to open it.
    runtime: Handle,
    latest: Arc<LatestAttempt>,
}

/// A channel's most recent connection attempt, which holds the connection if it has succeeded.
#[derive(Default)]
pub(super) struct LatestAttempt(Mutex<Option<Attempt>>);

#[derive(Clone)]
struct Attempt {
    /// `None` while the attempt is in progress.
    outcome: watch::Receiver<Option<Result<SendRequest<Body>, Status>>>,
    discarded: CancellationToken,
}

impl Channel {
    pub(super) fn new(
        peer: &Endpoint,
        credentials: Credentials,
        http2: Builder<TokioExecutor>,
        runtime: Handle,
        latest: Arc<LatestAttempt>,
    ) -> Result<Self, Error> {
        let origin = format!("https://{}", peer.address).parse();
        let origin = origin.map_err(|_| Error::BadAddress {
            address: peer.address.clone(),
        })?;
        Ok(Self(Arc::new(Shared {
            peer: peer.clone(),
            origin,
            credentials,
            http2,
            runtime,
            latest,
        })))
    }

    async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let mut target = uri::Parts::from(self.0.origin.clone());
        target.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(target).map_err(status_of)?;

        // Whether the attempt began after this call, so that its failure is the peer's current state.
        let mut is_current = false;
        loop {
            let mut attempt = {
                let mut latest = self.0.latest.lock();
                latest.take_if(|attempt| attempt.is_over());
                is_current |= latest.is_none();
                latest.get_or_insert_with(|| self.begin()).clone()
            };
            let failure = match attempt.connection().await {
                Ok(mut connection) => match connection.try_send_request(request).await {
                    Ok(response) => return Ok(response.map(Body::new)),
                    Err(mut error) => match error.take_message() {
                        Some(unsent) => {
                            request = unsent;
                            status_of(error.into_error())
                        }
                        None => return Err(status_of(error.into_error())),
                    },
                },
                Err(failure) => failure,
            };
            if is_current && !attempt.discarded.is_cancelled() {
                return Err(failure);
            }
            is_current = true;
        }
    }

    /// Connects in a task of its own, since a heartbeat may be cancelled sooner than a connection opens.
    fn begin(&self) -> Attempt {
        let (report, outcome) = watch::channel(None);
        let (shared, discarded) = (Arc::clone(&self.0), CancellationToken::new());
        let opening = async move { report.send_replace(Some(shared.open().await)) };
        let opening = discarded.clone().run_until_cancelled_owned(opening);
        self.0.runtime.spawn(opening);
        Attempt { outcome, discarded }
    }
}

impl tower::Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().send(request).boxed()
    }
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Channel").field(&self.0.peer).finish()
    }
}

impl Shared {
    async fn open(&self) -> Result<SendRequest<Body>, Status> {
        let stream = connect(self.credentials.calls(), &self.peer, FirstSpeaker::Server).await;
        let stream = stream.map_err(|error| {
            let mut status = Status::unavailable(error.to_string());
            status.set_source(Arc::new(error));
            status
        })?;
        let handshake = self.http2.handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(status_of)?;
        // The calls in flight get its error.
        self.runtime.spawn(connection);
        Ok(sender)
    }
}

impl LatestAttempt {
    /// Makes later calls use a new connection. Those that wait for the attempt move to it; those in flight continue.
    pub(super) fn discard(&self) {
        if let Some(attempt) = self.lock().take() {
            attempt.discarded.cancel();
        }
    }

    /// As [`Self::discard`], but keeps a connection that is open.
    pub(super) fn discard_pending(&self) {
        let is_pending = |attempt: &mut Attempt| attempt.outcome.borrow().is_none();
        if let Some(attempt) = self.lock().take_if(is_pending) {
            attempt.discarded.cancel();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Attempt>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// Whether it has failed, or its connection has closed.
    fn is_over(&self) -> bool {
        match &*self.outcome.borrow() {
            None => false,
            Some(Ok(connection)) => connection.is_closed(),
            Some(Err(_)) => true,
        }
    }

    async fn connection(&mut self) -> Result<SendRequest<Body>, Status> {
        let outcome = self.outcome.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(Status::unavailable("the connection attempt was cancelled")))
    }
}

fn status_of(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    Status::from_error(Box::new(error))
}
