//! A bridge to another MQTT broker, the remote.
//!
//! [`Sink::run`] owns the one connection, which carries both directions; [`Sink::send`] hands it a request.

mod server;

mod reconnect;
mod remote;
mod topics;

mod inbox;
mod outbox;
mod subscriptions;

mod link;
mod probe;

use std::{fmt, sync::Arc};

use futures_util::future::BoxFuture;
use mainstay_core::forwarding::{Message, Response, TargetFault, TargetLimits};
use mainstay_proto::mainstay::v1::MqttTarget;
use tokio::sync::{Mutex, mpsc, oneshot};

pub use self::server::MqttServer;
use self::{link::Link, outbox::Request, remote::Remote, topics::Topics};
use crate::sink::{InvalidTarget, LocalNode, Sink, SinkContext};

/// The messages of the one request are pipelined.
pub(crate) const LIMITS: TargetLimits = TargetLimits {
    requests: 1,
    request_bytes: 1024 * 1024,
};

pub(crate) struct Bridge {
    remote: Remote,
    topics: Topics,
    requests: mpsc::Sender<Request>,
    /// Locked by `run`.
    receiver: Mutex<mpsc::Receiver<Request>>,
}

impl Bridge {
    pub(crate) fn new(target: &MqttTarget, context: SinkContext) -> Result<Self, InvalidTarget> {
        let (requests, receiver) = mpsc::channel(LIMITS.requests);
        Ok(Self {
            remote: Remote::new(target, &context.integration, context.policy)?,
            topics: Topics::new(target, context.integration)?,
            requests,
            receiver: Mutex::new(receiver),
        })
    }
}

impl Sink for Bridge {
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            let (reply, response) = oneshot::channel();
            let messages = messages.to_vec();
            // A request that is not taken is dropped with its `reply`.
            let _ = self.requests.send(Request { messages, reply }).await;
            let stopped = |_| TargetFault::new("the bridge has stopped").into();
            response.await.unwrap_or_else(stopped)
        })
    }

    fn test<'a>(&'a self, sample: &'a Message) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(probe::run(&self.remote, &self.topics, sample))
    }

    fn run(&self, node: Arc<dyn LocalNode>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut requests = self.receiver.lock().await;
            let link = Link::new(&self.remote, &self.topics, &*node, &mut requests);
            link.run().await;
        })
    }
}

// The remote has secrets.
impl fmt::Debug for Bridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bridge").finish_non_exhaustive()
    }
}
