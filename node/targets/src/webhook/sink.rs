//! Sends batches over a pool of kept-alive connections.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use mainstay_core::{
    forwarding::{Message, Response, TargetFault, TargetLimits},
    state::integrations::Integration,
};
use mainstay_proto::mainstay::v1::{Target, WebhookTarget, target::Kind, webhook_target::Format};
use tokio::time::timeout;

use super::{
    body,
    connection::{Connection, describe},
    endpoint::Endpoint,
    payload_body, plain_body,
    reply::Reply,
};
use crate::{
    secrets::Scrubber,
    sink::{InvalidTarget, LocalNode, Sink, SinkContext, Unsendable},
    transform,
};

/// With base64 and the metadata of 1,000 messages, a body stays below the 3.5 MB that a cloud function accepts.
pub(crate) const LIMITS: TargetLimits = TargetLimits {
    requests: 16,
    request_bytes: 2 * 1024 * 1024,
};
/// Until the headers of the response have arrived, including a new connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two checks for idle connections that have expired.
const IDLE_CHECK: Duration = Duration::from_secs(30);
/// The ends of the paths to which InfluxDB 1, 2 and 3 take lines.
const INFLUXDB_PATHS: [&str; 2] = ["/write", "/api/v3/write_lp"];

pub(crate) struct Webhook {
    integration: Arc<Integration>,
    endpoint: Endpoint,
    format: Format,
    scrubber: Scrubber,
    /// The most recently used one last. A connection is opened only when there is none, so there are as many as requests.
    idle: Mutex<Vec<Connection>>,
}

enum PostError {
    Connect(String),
    /// A handler may hang or crash on one message.
    NoResponse(String),
}

impl Webhook {
    pub(crate) fn new(target: &WebhookTarget, context: SinkContext) -> Result<Self, InvalidTarget> {
        Ok(Self {
            integration: context.integration,
            endpoint: Endpoint::new(target, context.policy)?,
            format: Format::try_from(target.format).map_err(|_| {
                InvalidTarget::new("webhook.format", "expected TRIGGER, PLAIN, LINES or ARRAY")
            })?,
            scrubber: Scrubber::new(&Target {
                kind: Some(Kind::Webhook(target.clone())),
            }),
            idle: Mutex::default(),
        })
    }

    fn encode(&self, messages: &[Message]) -> Result<Bytes, Unsendable> {
        match self.format {
            Format::Unspecified | Format::Trigger => Ok(body::encode(&self.integration, messages)),
            Format::Plain => Ok(plain_body::encode(&self.integration, messages)),
            Format::Lines => payload_body::lines(messages, self.is_influxdb()),
            Format::Array => payload_body::array(messages),
        }
    }

    fn is_influxdb(&self) -> bool {
        let path = self.endpoint.url.path.as_str();
        INFLUXDB_PATHS.iter().any(|end| path.ends_with(end))
    }

    /// A store has its own schema, and would refuse the sample. InfluxDB gets a point, since it may refuse an empty body.
    fn test_body(&self, sample: &Message) -> Bytes {
        let messages = match self.format {
            Format::Lines if self.is_influxdb() => {
                // The URL must not ask for another precision than that of the program's lines.
                let has_nanos =
                    transform::program(&self.integration.settings.target).contains("influx_line");
                let time = has_nanos.then(|| format!(" {}", sample.record().at.0));
                return format!("mainstay_test ok=true{}\n", time.unwrap_or_default()).into();
            }
            Format::Lines | Format::Array => &[],
            _ => std::slice::from_ref(sample),
        };
        self.encode(messages).unwrap_or_default()
    }

    async fn post(&self, body: Bytes) -> Result<Reply, PostError> {
        let Ok(exchanged) = timeout(REQUEST_TIMEOUT, self.exchange(body)).await else {
            // The others are unlikely to do better, and each would cost a timeout.
            self.idle().clear();
            let (origin, seconds) = (self.endpoint.url.origin(), REQUEST_TIMEOUT.as_secs());
            let error = format!("no response from {origin} within {seconds} s");
            return Err(PostError::NoResponse(error));
        };
        let (mut connection, response) = exchanged?;
        let (head, body) = response.into_parts();
        let body = connection.read(body).await;
        if connection.is_reusable() {
            self.idle().push(connection);
        }
        Ok(Reply {
            status: head.status,
            headers: head.headers,
            body,
        })
    }

    async fn exchange(
        &self,
        body: Bytes,
    ) -> Result<(Connection, http::Response<Incoming>), PostError> {
        let endpoint = &self.endpoint;
        // A server may close an idle connection at any time, so a failure on one says nothing about the target.
        if let Some(mut connection) = self.take_idle()
            && let Ok(response) = connection.send(endpoint.request(&body, unix_time())).await
        {
            return Ok((connection, response));
        }
        // Boxed, since the state of a TLS handshake is large and rarely needed.
        let stream = Box::pin(endpoint.connect()).await;
        let stream = stream.map_err(|error| {
            PostError::Connect(format!(
                "cannot connect to {}: {error}",
                endpoint.url.origin()
            ))
        })?;
        let failed = |error: hyper::Error| {
            PostError::NoResponse(format!(
                "the request to {} failed: {}",
                endpoint.url.origin(),
                describe(&error)
            ))
        };
        let mut connection = Connection::new(stream).await.map_err(failed)?;
        let response = connection
            .send(endpoint.request(&body, unix_time()))
            .await
            .map_err(failed)?;
        Ok((connection, response))
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(Connection::is_reusable);
        idle.pop()
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sink for Webhook {
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            let count = match self.format {
                Format::Lines => payload_body::independent_lines(messages, self.is_influxdb()),
                _ => messages.len(),
            };
            let body = match self.encode(&messages[..count]) {
                Ok(body) => body,
                Err(unsendable) => return unsendable.into(),
            };
            match self.post(body).await {
                Ok(reply) => reply
                    .outcome(&self.scrubber, unix_time())
                    .of_first(count, messages.len()),
                Err(PostError::Connect(error)) => TargetFault::new(error).into(),
                Err(PostError::NoResponse(error)) => Response::Deferred(error),
            }
        })
    }

    fn test<'a>(&'a self, sample: &'a Message) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async move {
            let reply = self.post(self.test_body(sample)).await;
            let reply =
                reply.map_err(|(PostError::Connect(text) | PostError::NoResponse(text))| text)?;
            let text = reply.describe(&self.scrubber);
            if reply.status.is_success() {
                Ok(text)
            } else {
                Err(text)
            }
        })
    }

    fn run(&self, _: Arc<dyn LocalNode>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(IDLE_CHECK).await;
                self.idle().retain(Connection::is_reusable);
            }
        })
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook")
            .field("url", &self.endpoint.url)
            .finish_non_exhaustive()
    }
}

fn unix_time() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_secs())
}
