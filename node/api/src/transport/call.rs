//! One call of a method, the same for both bindings: bounds, limits of fields, deadline, handler, metrics.
//!
//! Both bindings bring an encoded message and take an encoded answer or a status. The handler is the tonic service that
//! [`super::builder::ApiBuilder::with`] was given. Only [`CANCELLABLE`] depends on the names of methods.
//!
//! The bytes of a message are read twice: by the check of its limits, and by the generated decoder in front of the
//! handler. The check cannot use what the decoder makes: it bounds the memory that decoding takes, and a
//! generated message does not know the names and limits of its fields.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::pin,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use mainstay_proto::mainstay::v1::PublishRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::{Code, Status, body::Body, service::Routes};
use tower::ServiceExt;

use super::{
    body::{Bodies, WholeBody, run_blocking_if},
    caller_record::CallerRecord,
    descriptors::{Descriptors, Error, Method},
    metrics,
    token_check::TokenCheck,
    validate::Validator,
};
use crate::runtime::tasks::{Kind, Tasks};

/// Requests at once whose token is checked or that are under way, from the whole body to the answer. A small one holds at
/// most 64 KiB, so 64 MiB.
const AT_ONCE: usize = 1_024;
/// The longest that a call over the network may take, whatever its client allows. The slowest wait is that of a revocation for a node
/// to be declared down, a few seconds; an import of 2,000 items takes less than this on a slow disk.
const LONGEST: Duration = Duration::from_secs(120);
/// Methods with these prefixes are canceled when the caller disconnects, its deadline passes or its token becomes invalid. They
/// change no resource, and some wait or generate load for long. All others run to completion, or a caller could make a change
/// without its audit line.
const CANCELLABLE: [&str; 5] = ["Get", "List", "Measure", "Publish", "Tail"];
/// Length prefix and flag of a message of gRPC.
pub(super) const PREFIX: usize = 5;

/// Where a request came from. Handlers find it among the extensions of their `tonic::Request`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The API's port.
    Network {
        /// The `host:port` that the client asked for, from `:authority` or `Host`; unproven, for discovery only.
        authority: Option<String>,
    },
    /// The node's Unix socket. Its file permissions replace the token.
    LocalSocket,
}

impl Origin {
    /// The origin is an extension, which only the server sets: no header makes a caller local.
    pub(crate) fn is_local<T>(request: &tonic::Request<T>) -> bool {
        request.extensions().get::<Self>() == Some(&Self::LocalSocket)
    }
}

/// One request of either binding.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) method: Arc<Method>,
    pub(super) headers: HeaderMap,
    pub(super) origin: Origin,
    pub(super) message: WholeBody,
    pub(super) bulk: Option<Arc<Bulk>>,
}

/// The messages of a bulk request, which has no method of its own. The handler of `TopicService.Publish` finds them among the
/// extensions of its request, and publishes them instead.
#[derive(Debug)]
pub(crate) struct Bulk {
    pub(crate) messages: Vec<PublishRequest>,
    /// Of the messages that were tried.
    pub(crate) results: OnceLock<Vec<Result<(), Status>>>,
}

impl Bulk {
    /// Names the message for which the whole request is refused.
    pub(crate) fn error(index: usize, status: &Status) -> Status {
        Status::new(
            status.code(),
            format!("message {}: {}", index + 1, status.message()),
        )
    }
}

/// An extension of a request that runs on after its caller has gone.
#[derive(Clone, Debug)]
pub(crate) struct Waiter(Weak<()>);

impl Waiter {
    pub(crate) fn has_gone(&self) -> bool {
        self.0.strong_count() == 0
    }
}

/// What a handler answered.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) headers: HeaderMap,
    pub(super) message: Bytes,
}

/// Calls methods. A clone shares everything.
#[derive(Clone, Debug)]
pub(super) struct Dispatcher {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    descriptors: Descriptors,
    validator: Validator,
    routes: Routes,
    tasks: Tasks,
    at_once: Arc<Semaphore>,
    bodies: Bodies,
    tokens: Option<Arc<dyn TokenCheck>>,
}

impl Dispatcher {
    pub(super) fn new(
        descriptors: Descriptors,
        routes: Routes,
        tokens: Option<Arc<dyn TokenCheck>>,
        tasks: Tasks,
    ) -> Result<Self, Error> {
        let inner = Inner {
            validator: Validator::new(&descriptors)?,
            descriptors,
            routes: routes.prepare(),
            tasks,
            at_once: Arc::new(Semaphore::new(AT_ONCE)),
            bodies: Bodies::new(),
            tokens,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    pub(super) fn descriptors(&self) -> &Descriptors {
        &self.inner.descriptors
    }

    pub(super) fn validator(&self) -> &Validator {
        &self.inner.validator
    }

    pub(super) fn bodies(&self) -> &Bodies {
        &self.inner.bodies
    }

    pub(super) fn needs_token(&self, method: &Method) -> bool {
        let tokens = self.inner.tokens.as_ref();
        tokens.is_none_or(|tokens| tokens.is_needed(&method.path))
    }

    fn routes(&self) -> Routes {
        self.inner.routes.clone()
    }

    /// Calls a method outside the public descriptors: health, reflection, or one that only the local socket has.
    pub(super) async fn pass(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let waiting = Arc::new(());
        request
            .extensions_mut()
            .insert(Waiter(Arc::downgrade(&waiting)));
        let is_local = request.extensions().get() == Some(&Origin::LocalSocket);
        let is_detached = is_local && !is_cancellable(request.uri().path());
        let work = self.routes().oneshot(request);
        let Ok(response) = match is_detached {
            true => self.detached(self.permit()?, work).await?,
            false => work.await,
        };
        Ok(response)
    }

    /// Refuses a call of somebody who has no token where one is needed. Comes before all that looks at the request.
    pub(super) async fn admit(
        &self,
        method: &Method,
        headers: &HeaderMap,
        origin: &Origin,
    ) -> Result<(), Status> {
        let (Some(tokens), Origin::Network { .. }) = (&self.inner.tokens, origin) else {
            return Ok(());
        };
        let began = Instant::now();
        let admitted = match self.permit() {
            // Without a quorum, the check of an unknown token takes seconds.
            Ok(_running) => tokens.check(&method.path, headers).await,
            Err(busy) => Err(busy),
        };
        if let Err(status) = &admitted {
            metrics::answered(method, status.code(), began.elapsed());
        }
        admitted
    }

    /// Checks the message, calls the handler and waits for its answer.
    pub(super) async fn call(&self, call: Call) -> Result<Answer, Status> {
        let method = call.method.clone();
        let began = Instant::now();
        let result = self.within_bounds(call).await;
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        metrics::answered(&method, code, began.elapsed());
        result
    }

    /// Calls a method that responds with a stream. The stream lasts while the client reads and its token is valid.
    pub(super) async fn stream(&self, call: Call) -> Result<Response<Body>, Status> {
        let method = call.method.clone();
        let began = Instant::now();
        let result = self.begin_stream(call).await;
        let code = match &result {
            // What a handler refuses has its status among the headers.
            Ok(answer) => Status::from_header_map(answer.headers()).map_or(Code::Ok, |s| s.code()),
            Err(status) => status.code(),
        };
        metrics::answered(&method, code, began.elapsed());
        result
    }

    async fn begin_stream(&self, call: Call) -> Result<Response<Body>, Status> {
        let _running = self.permit()?;
        self.check(&call).await?;
        let request = request(&call)?;
        let Ok(response) = within(LONGEST, self.routes().oneshot(request)).await?;
        Ok(response.map(|body| self.end_with_token(body)))
    }

    /// The connection polls a body outside its call, so each frame restores the caller.
    fn end_with_token(&self, body: Body) -> Body {
        // The trailers of a refusal are in the head, and no frame may follow them.
        if hyper::body::Body::is_end_stream(&body) {
            return body;
        }
        let (dispatcher, caller) = (self.clone(), CallerRecord::current());
        let frames = stream::unfold(Some(body), move |body| {
            let dispatcher = dispatcher.clone();
            Arc::clone(&caller).scope(async move {
                let mut body = body?;
                match dispatcher.while_token_is_valid(body.frame()).await {
                    Ok(frame) => Some((frame?, Some(body))),
                    Err(status) => {
                        let mut trailers = HeaderMap::new();
                        let added = status.add_header(&mut trailers);
                        Some((added.map(|()| Frame::trailers(trailers)), None))
                    }
                }
            })
        });
        Body::new(StreamBody::new(frames))
    }

    /// Checks the caller's token whenever `work` wakes, so that it does nothing after a wait in which the token has ended.
    async fn while_token_is_valid<T>(&self, work: impl Future<Output = T>) -> Result<T, Status> {
        let mut work = pin!(work);
        poll_fn(|context| {
            if let Some(tokens) = &self.inner.tokens {
                tokens.check_current()?;
            }
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// One of [`AT_ONCE`].
    fn permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let permit = Arc::clone(&self.inner.at_once).try_acquire_owned();
        permit.map_err(|_| Status::resource_exhausted("too many requests in progress"))
    }

    async fn within_bounds(&self, call: Call) -> Result<Answer, Status> {
        let running = self.permit()?;
        self.check(&call).await?;
        let longest = match call.origin {
            Origin::Network { .. } => LONGEST,
            // `mainstay node leave` waits for a whole drain.
            Origin::LocalSocket => Duration::MAX,
        };
        let allowed = timeout(&call.headers)?.map_or(longest, |asked| asked.min(longest));
        let waiting = Arc::new(());
        let waiter = Waiter(Arc::downgrade(&waiting));
        if is_cancellable(&call.method.path) {
            let work = self.while_token_is_valid(self.handle(call, waiter));
            return within(allowed, work).await??;
        }
        let dispatcher = self.clone();
        let work = async move { within(longest, dispatcher.handle(call, waiter)).await? };
        within(allowed, self.detached(running, work)).await??
    }

    /// Runs `work` to its end even if this future is dropped. It keeps its permit, so abandoned calls are bounded too.
    async fn detached<T: Send + 'static>(
        &self,
        running: OwnedSemaphorePermit,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Status> {
        let (sender, result) = oneshot::channel();
        let work = CallerRecord::current().scope(work);
        self.inner.tasks.spawn(Kind::Request, async move {
            let output = work.await;
            drop(running);
            // The caller may be gone.
            let _ = sender.send(output);
            Ok::<(), Infallible>(())
        });
        result
            .await
            .map_err(|_| Status::unavailable("the node is shutting down"))
    }

    /// Refuses a message that breaks the limits of its fields, and a token that has ended since [`Self::admit`].
    async fn check(&self, call: &Call) -> Result<(), Status> {
        let inner = self.inner.clone();
        let (method, bytes) = (call.method.clone(), call.message.bytes.clone());
        run_blocking_if(call.message.large.is_some(), move || {
            inner.validator.check(&method, &bytes)
        })
        .await
        .unwrap_or_else(|| Err(Status::unavailable("the node is shutting down")))?;
        match (&self.inner.tokens, &call.origin) {
            (Some(tokens), Origin::Network { .. }) => {
                tokens.check(&call.method.path, &call.headers).await
            }
            _ => Ok(()),
        }
    }

    async fn handle(&self, call: Call, waiter: Waiter) -> Result<Answer, Status> {
        let mut request = request(&call)?;
        request.extensions_mut().insert(waiter);
        let Ok(response) = self.routes().oneshot(request).await;
        let (head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return if status.code() == Code::Ok {
                Err(Status::internal("the handler returned no response"))
            } else {
                Err(status)
            };
        }
        let collected = body.collect().await?;
        let trailers = collected.trailers().cloned().unwrap_or_default();
        match Status::from_header_map(&trailers) {
            Some(status) if status.code() != Code::Ok => return Err(status),
            Some(_) => {}
            None => return Err(Status::internal("a handler ended without a status")),
        }
        let mut message = collected.to_bytes();
        if message.len() < PREFIX {
            return Err(Status::internal("the handler returned no response"));
        }
        let mut headers = head.headers;
        headers.remove(header::CONTENT_TYPE);
        Ok(Answer {
            headers,
            message: message.split_off(PREFIX),
        })
    }
}

/// `path` is `/package.Service/Method`.
fn is_cancellable(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    CANCELLABLE.iter().any(|verb| name.starts_with(verb))
}

async fn within<T>(time: Duration, work: impl Future<Output = T>) -> Result<T, Status> {
    let output = tokio::time::timeout(time, work).await;
    output.map_err(|_| Status::deadline_exceeded("deadline exceeded"))
}

/// The request as a client of gRPC would send it.
fn request(call: &Call) -> Result<Request<Body>, Status> {
    let body = Full::new(framed(&call.message.bytes)?);
    let mut request = Request::post(call.method.path.as_str())
        .version(http::Version::HTTP_2)
        .body(Body::new(body))
        .map_err(|error| Status::internal(error.to_string()))?;
    *request.headers_mut() = call.headers.clone();
    let headers = request.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    // A client may name one though it compresses nothing, and a message that is compressed does not come here.
    headers.remove("grpc-encoding");
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    );
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    request.extensions_mut().insert(call.origin.clone());
    if let Some(bulk) = &call.bulk {
        request.extensions_mut().insert(Arc::clone(bulk));
    }
    Ok(request)
}

/// A message behind its prefix.
pub(super) fn framed(message: &Bytes) -> Result<Bytes, Status> {
    let length =
        u32::try_from(message.len()).map_err(|_| Status::internal("the response exceeds 4 GiB"))?;
    let mut framed = BytesMut::with_capacity(PREFIX + message.len());
    framed.put_u8(0);
    framed.put_u32(length);
    framed.extend_from_slice(message);
    Ok(framed.freeze())
}

/// The header `grpc-timeout`: at most eight digits and a unit.
fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get("grpc-timeout") else {
        return Ok(None);
    };
    let wrong = || Status::invalid_argument("the header grpc-timeout is not a valid duration");
    let text = value.to_str().map_err(|_| wrong())?;
    let unit = text.chars().last().ok_or_else(wrong)?;
    let digits = text.strip_suffix(unit).unwrap_or_default();
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(wrong());
    }
    let number: u64 = digits.parse().map_err(|_| wrong())?;
    let time = match unit {
        'H' => Duration::from_secs(number * 3_600),
        'M' => Duration::from_secs(number * 60),
        'S' => Duration::from_secs(number),
        'm' => Duration::from_millis(number),
        'u' => Duration::from_micros(number),
        'n' => Duration::from_nanos(number),
        _ => return Err(wrong()),
    };
    Ok(Some(time))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Checks tokens without an end, as if there were no quorum.
    #[derive(Debug)]
    struct EndlessCheck;

    #[tonic::async_trait]
    impl TokenCheck for EndlessCheck {
        async fn check(&self, _: &str, _: &HeaderMap) -> Result<(), Status> {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn a_check_of_a_token_counts_among_the_requests_at_once() {
        let descriptors = Descriptors::public().unwrap();
        let method = descriptors.methods().next().unwrap().clone();
        let tokens = Some(Arc::new(EndlessCheck) as Arc<dyn TokenCheck>);
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let caller = Dispatcher::new(descriptors, Routes::default(), tokens, tasks).unwrap();
        let (headers, origin) = (HeaderMap::new(), Origin::Network { authority: None });
        let others = u32::try_from(AT_ONCE - 1).unwrap();
        let _others = caller.inner.at_once.try_acquire_many(others).unwrap();
        let mut last = pin!(caller.admit(&method, &headers, &origin));
        assert!(last.as_mut().now_or_never().is_none());
        let refused = caller.admit(&method, &headers, &origin).now_or_never();
        let refused = refused.expect("one too many does not wait");
        assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
    }

    #[test]
    fn every_unit_of_a_timeout_is_read_and_nonsense_is_refused() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_str(text).unwrap());
            timeout(&headers).ok().flatten()
        };
        assert_eq!(read("2H"), Some(Duration::from_secs(7_200)));
        assert_eq!(read("3M"), Some(Duration::from_secs(180)));
        assert_eq!(read("4S"), Some(Duration::from_secs(4)));
        assert_eq!(read("99999999m"), Some(Duration::from_millis(99_999_999)));
        assert_eq!(read("6u"), Some(Duration::from_micros(6)));
        assert_eq!(read("7n"), Some(Duration::from_nanos(7)));
        for wrong in ["", "S", "123456789S", "-1S", "1x", "1.5S", "+1S"] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
    }
}
