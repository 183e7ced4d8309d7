//! Frequent calls to one node, carried by one gRPC stream: it saves the headers, the task and the caller's check of each call.
//!
//! A call behaves like a unary one, but the server starts the calls in order. Releases before 0.3.0 get unary calls.

use std::{
    future::Future,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Either},
    stream::BoxStream,
};
use mainstay_proto::internal::v1::{
    ProposeRequest, ProposeResponse, RaftRequest, RaftResponse, RenewRequest, RenewResponse,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Response, Status, Streaming};

use super::{
    channels::{Channels, ClusterStub},
    endpoint::Endpoint,
};

/// Calls in flight on one stream; further ones fail at once.
const IN_FLIGHT: usize = 16;
/// A node without streams is asked again after this: it may have been upgraded.
const UNARY_PERIOD: Duration = Duration::from_secs(10);

type Reply<T> = BoxFuture<'static, Result<Response<T>, Status>>;
type Waiter<T> = oneshot::Sender<Result<T, Status>>;

/// A request that has both a unary and a streaming RPC.
pub(crate) trait StreamedCall: Clone + Send + Sized + 'static {
    type Response: std::fmt::Debug + Send + 'static;

    fn unary(self, client: ClusterStub) -> Reply<Self::Response>;

    fn stream(
        requests: ReceiverStream<Self>,
        client: ClusterStub,
    ) -> Reply<Streaming<Self::Response>>;
}

macro_rules! streamed_call {
    ($request:ty, $response:ty, $unary:ident, $stream:ident) => {
        impl StreamedCall for $request {
            type Response = $response;

            fn unary(self, mut client: ClusterStub) -> Reply<$response> {
                async move { client.$unary(self).await }.boxed()
            }

            fn stream(
                requests: ReceiverStream<Self>,
                mut client: ClusterStub,
            ) -> Reply<Streaming<$response>> {
                async move { client.$stream(requests).await }.boxed()
            }
        }
    };
}

streamed_call!(RaftRequest, RaftResponse, raft, raft_stream);
streamed_call!(ProposeRequest, ProposeResponse, propose, propose_stream);
streamed_call!(RenewRequest, RenewResponse, renew, renew_stream);

/// The calling side. The stream opens with the first call, and again after it has ended or the peer has changed.
#[derive(Debug)]
pub(crate) struct CallStream<R: StreamedCall> {
    channels: Arc<Channels>,
    open: Option<OpenStream<R>>,
}

#[derive(Debug)]
struct OpenStream<R: StreamedCall> {
    requests: mpsc::Sender<R>,
    waiters: mpsc::Sender<Waiter<R::Response>>,
    shared: Arc<SharedStream>,
}

#[derive(Debug)]
struct SharedStream {
    peer: Endpoint,
    channels: Arc<Channels>,
    reset: CancellationToken,
    /// When the peer turned out to have no streams.
    unimplemented_at: OnceLock<Instant>,
}

impl<R: StreamedCall> CallStream<R> {
    pub(crate) fn new(channels: Arc<Channels>) -> Self {
        Self {
            channels,
            open: None,
        }
    }

    /// Sends a request now; the future gives its response. Dropping the future resets the stream, which discards unsent bytes and
    /// fails the other calls in flight.
    pub(crate) fn call(
        &mut self,
        peer: &Endpoint,
        request: R,
    ) -> impl Future<Output = Result<R::Response, Status>> + Send + use<R> {
        let open = match self.open.take() {
            Some(open) if open.serves(peer) => Ok(open),
            _ => OpenStream::open(&self.channels, peer),
        };
        match open {
            Ok(open) => Either::Left(self.open.insert(open).call(request)),
            Err(status) => Either::Right(std::future::ready(Err(status))),
        }
    }

    /// Sends a request to which the server does not respond, on the stream of the last call. `false` if that has ended, or the
    /// peer has no streams.
    pub(crate) fn notify(&self, request: R) -> bool {
        let open = self.open.as_ref().filter(|open| open.is_running());
        open.is_some_and(|open| open.requests.try_send(request).is_ok())
    }
}

impl<R: StreamedCall> OpenStream<R> {
    fn open(channels: &Arc<Channels>, peer: &Endpoint) -> Result<Self, Status> {
        let shared = Arc::new(SharedStream {
            peer: peer.clone(),
            channels: Arc::clone(channels),
            reset: CancellationToken::new(),
            unimplemented_at: OnceLock::new(),
        });
        let (requests, outgoing) = mpsc::channel(IN_FLIGHT);
        let (waiters, waiting) = mpsc::channel(IN_FLIGHT);
        let opening = R::stream(ReceiverStream::new(outgoing), shared.client()?);
        let reading = read_responses(opening, waiting, Arc::clone(&shared));
        tokio::spawn(shared.reset.clone().run_until_cancelled_owned(reading));
        Ok(Self {
            requests,
            waiters,
            shared,
        })
    }

    fn is_running(&self) -> bool {
        let has_streams = self.shared.unimplemented_at.get().is_none();
        has_streams && !self.waiters.is_closed() && !self.shared.reset.is_cancelled()
    }

    fn serves(&self, peer: &Endpoint) -> bool {
        let is_usable = match self.shared.unimplemented_at.get() {
            Some(at) => at.elapsed() < UNARY_PERIOD,
            None => self.is_running(),
        };
        is_usable && self.shared.peer == *peer
    }

    fn call(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, Status>> + Send + use<R> {
        let (waiter, response) = oneshot::channel();
        let shared = Arc::clone(&self.shared);
        let abandoned = shared.reset.clone().drop_guard();
        // A closed `requests` means that the stream has failed, which the waiter hears.
        let sent = self
            .waiters
            .try_send(waiter)
            .map(|()| self.requests.try_send(request.clone()));
        if matches!(sent, Ok(Err(mpsc::error::TrySendError::Full(_)))) {
            shared.reset.cancel();
        }
        async move {
            let response = response.await;
            abandoned.disarm();
            if shared.unimplemented_at.get().is_some() {
                return Ok(request.unary(shared.client()?).await?.into_inner());
            }
            response.unwrap_or_else(|_| Err(ended()))
        }
    }
}

impl<R: StreamedCall> Drop for OpenStream<R> {
    fn drop(&mut self) {
        self.shared.reset.cancel();
    }
}

impl SharedStream {
    fn client(&self) -> Result<ClusterStub, Status> {
        let client = self.channels.client(&self.peer);
        client.map_err(|error| Status::failed_precondition(error.to_string()))
    }
}

/// Hands each response to the oldest waiter. An error is that of the oldest call: the server may have started the later ones.
async fn read_responses<T>(
    opening: Reply<Streaming<T>>,
    mut waiting: mpsc::Receiver<Waiter<T>>,
    shared: Arc<SharedStream>,
) {
    let failure = match opening.await.map(Response::into_inner) {
        Ok(mut responses) => loop {
            match responses.message().await {
                Ok(Some(response)) => match waiting.try_recv() {
                    Ok(waiter) => drop(waiter.send(Ok(response))),
                    Err(_) => return,
                },
                Ok(None) => return,
                Err(status) => break status,
            }
        },
        Err(status) if status.code() == Code::Unimplemented => {
            shared.unimplemented_at.get_or_init(Instant::now);
            return;
        }
        Err(status) => status,
    };
    waiting.close();
    if let Ok(waiter) = waiting.try_recv() {
        drop(waiter.send(Err(failure)));
    }
}

fn ended() -> Status {
    Status::aborted("the stream ended before the response")
}

/// The responses of a streaming RPC.
pub type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The serving side. Takes no more requests after `stop`, so that open streams do not delay a shutdown.
pub(crate) fn serve_calls<R, T, F>(
    requests: Streaming<R>,
    stop: CancellationToken,
    handle: impl Fn(R) -> F + Send + 'static,
) -> Response<Responses<T>>
where
    R: Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<T, Status>> + Send + 'static,
{
    let calls = requests
        .take_until(stop.cancelled_owned())
        .map(move |request| {
            let call = request.map(&handle);
            async move { call?.await }
        });
    Response::new(calls.buffered(IN_FLIGHT).boxed())
}
