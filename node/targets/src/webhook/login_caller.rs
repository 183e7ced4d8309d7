//! Requests whose whole response matters, with the URL syntax, headers, TLS settings and address policy of a webhook. The node
//! calls login services with it.

use std::{
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header, uri::PathAndQuery};
use http_body_util::Full;
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::WebhookTarget;

use super::{
    connection::{Connection, describe},
    endpoint::Endpoint,
};
use crate::sink::InvalidTarget;

pub struct HttpCaller {
    endpoint: Endpoint,
    /// At most as many as calls ran at the same time.
    idle: Mutex<Vec<Connection>>,
}

/// A POST if it has a body, else a GET.
pub struct HttpCall {
    pub path_and_query: String,
    pub body: Option<Bytes>,
    /// Replaces that of the target's headers, whose default is JSON.
    pub content_type: Option<&'static str>,
}

impl HttpCaller {
    /// # Errors
    /// The first setting that is not valid.
    pub fn new(target: &WebhookTarget, policy: AddressPolicy) -> Result<Self, InvalidTarget> {
        Ok(Self {
            endpoint: Endpoint::new(target, policy)?,
            idle: Mutex::default(),
        })
    }

    /// Of the target's URL, as they are written.
    pub fn path_and_query(&self) -> (&str, Option<&str>) {
        (&self.endpoint.url.path, self.endpoint.url.query.as_deref())
    }

    /// Sends a request without following redirects; the caller limits the time. The server may get the request twice.
    /// `status` is set as soon as it arrives, so also if the body is too large or never ends.
    ///
    /// # Errors
    /// Why there is no complete response of at most `max_bytes`.
    pub async fn call(
        &self,
        call: &HttpCall,
        max_bytes: usize,
        status: &mut Option<StatusCode>,
    ) -> Result<Response<Vec<u8>>, String> {
        let origin = self.endpoint.url.origin();
        let failed = |error| format!("the request to {origin} failed: {}", describe(&error));
        // The server may have closed an idle connection, so a failure on one does not count.
        let mut reused = None;
        if let Some(mut connection) = self.take_idle() {
            let response = connection.send(self.request(call)?).await;
            reused = response.ok().map(|response| (connection, response));
        }
        let (mut connection, response) = match reused {
            Some(reused) => reused,
            None => {
                let stream = Box::pin(self.endpoint.connect()).await;
                let stream =
                    stream.map_err(|error| format!("cannot connect to {origin}: {error}"))?;
                let mut connection = Connection::new(stream).await.map_err(failed)?;
                let response = connection.send(self.request(call)?).await.map_err(failed)?;
                (connection, response)
            }
        };
        let (head, body) = response.into_parts();
        *status = Some(head.status);
        let body = connection.read_all(body, max_bytes).await.map_err(failed)?;
        let body = body
            .ok_or_else(|| format!("the response of {origin} has more than {max_bytes} bytes"))?;
        if connection.release().await {
            self.idle().push(connection);
        }
        Ok(Response::from_parts(head, body))
    }

    fn request(&self, call: &HttpCall) -> Result<Request<Full<Bytes>>, String> {
        let mut request = match &call.body {
            // Requests to a login service are not signed, so their time is not used.
            Some(body) => self.endpoint.request(body, 0),
            None => self.endpoint.get_request(),
        };
        let target = call.path_and_query.parse::<PathAndQuery>();
        *request.uri_mut() = target
            .map_err(|error| format!("the URL is invalid: {error}"))?
            .into();
        // As EMQX sends them. Some frameworks respond with HTML or a redirect without the first.
        for (name, default) in [
            (header::ACCEPT, "application/json"),
            (header::CACHE_CONTROL, "no-cache"),
        ] {
            let value = HeaderValue::from_static(default);
            request.headers_mut().entry(name).or_insert(value);
        }
        if let Some(content_type) = call.content_type {
            let value = HeaderValue::from_static(content_type);
            request.headers_mut().insert(header::CONTENT_TYPE, value);
        }
        Ok(request)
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

impl fmt::Debug for HttpCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpCaller")
            .field(&self.endpoint.url)
            .finish()
    }
}

impl fmt::Debug for HttpCall {
    /// It has a client's password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpCall").finish_non_exhaustive()
    }
}
