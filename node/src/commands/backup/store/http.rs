//! Blocking HTTP/1.1 requests to one server of S3 or STS, over connections that are reused.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use mainstay_client::api::authorities;
use mainstay_outbound::{Address, AddressPolicy, Proxy, ProxyVariables, STEP_TIMEOUT, Stream, tls};
use mainstay_server::runtime::causes::WithCauses;
use rustls::ClientConfig;
use tokio::{runtime::Handle, task::block_in_place, time::timeout};

/// For the start of a response, and for each further piece of it.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A request's body gets the time that it needs at this rate, in addition.
const MIN_BYTES_PER_SECOND: u64 = 32 * 1024;
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// The first of these environment variables that is not empty.
pub(super) fn variable(names: &[&str]) -> Option<String> {
    let values = names.iter().filter_map(|name| std::env::var(name).ok());
    values
        .map(|value| value.trim().to_owned())
        .find(|value| !value.is_empty())
}

/// Of Amazon's endpoints.
pub(super) fn domain_of(region: &str) -> &'static str {
    match region.starts_with("cn-") {
        true => "amazonaws.com.cn",
        false => "amazonaws.com",
    }
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The text of the first XML element with this name. Servers differ in the namespaces of errors and credentials.
    pub(super) fn element(&self, name: &str) -> Option<String> {
        let text = std::str::from_utf8(&self.body).ok()?;
        let (text, _) = text.split_once(&format!("<{name}>"))?.1.split_once('<')?;
        let entities = [
            ("&lt;", "<"),
            ("&gt;", ">"),
            ("&quot;", "\""),
            ("&apos;", "'"),
            ("&amp;", "&"),
        ];
        let unescape = |text: String, (entity, plain): (&str, &str)| text.replace(entity, plain);
        Some(entities.into_iter().fold(text.trim().to_owned(), unescape))
    }

    /// Only the code and the message: other elements of an error repeat the credentials.
    pub(super) fn problem(&self) -> String {
        let parts = [
            Some(format!("HTTP {}", self.status.as_u16())),
            self.element("Code"),
            self.element("Message"),
        ];
        let text = Vec::from_iter(parts.into_iter().flatten()).join(": ");
        text.chars().take(500).collect()
    }
}

pub(super) struct Server {
    address: Address,
    tls: Option<Arc<ClientConfig>>,
    proxy: Option<Proxy>,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
    runtime: Handle,
}

impl Server {
    pub(super) fn new(url: &str, runtime: &Handle) -> Result<Self, String> {
        let invalid = || "expected an endpoint such as https://HOST[:PORT]".to_owned();
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let authority = uri.authority().ok_or_else(invalid)?.as_str();
        let is_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        let address =
            Address::parse(authority, if is_tls { 443 } else { 80 }).map_err(|_| invalid())?;
        let (mut tls, mut proxy) = (None, None);
        if is_tls {
            let bundle = variable(&["AWS_CA_BUNDLE"]).map(PathBuf::from);
            let trusted = authorities(bundle.as_deref()).map_err(|error| match bundle {
                Some(_) => format!("AWS_CA_BUNDLE: {}", WithCauses(&error)),
                None => "this system has no CA certificates; set AWS_CA_BUNDLE".to_owned(),
            })?;
            let config = tls::trusting(trusted).map_err(|error| error.to_string())?;
            let config = Arc::new(config.with_no_client_auth());
            let found =
                ProxyVariables::of_environment().proxy_to(&address, || Ok(Arc::clone(&config)));
            (tls, proxy) = (Some(config), found.map_err(|error| error.to_string())?);
        }
        Ok(Self {
            address,
            tls,
            proxy,
            idle: Mutex::default(),
            runtime: runtime.clone(),
        })
    }

    /// The error never has the URL, which holds a signature.
    pub(super) fn send(&self, request: Request<Bytes>) -> Result<Response, String> {
        let response = block_in_place(|| self.runtime.block_on(Box::pin(self.exchange(request))));
        response.map_err(|problem| {
            // The other connections are probably as dead as this one.
            self.idle
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clear();
            format!("{}: {problem}", self.address)
        })
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response, String> {
        let (mut head, body) = request.into_parts();
        let host = head
            .uri
            .authority()
            .and_then(|host| host.as_str().parse().ok());
        head.headers.extend(host.map(|host| (header::HOST, host)));
        head.uri = head
            .uri
            .path_and_query()
            .cloned()
            .map(Uri::from)
            .unwrap_or_default();
        if head.method == http::Method::PUT || head.method == http::Method::POST {
            head.headers
                .insert(header::CONTENT_LENGTH, body.len().into());
        }
        let limit = TIMEOUT + Duration::from_secs(body.len() as u64 / MIN_BYTES_PER_SECOND);
        let (timed_out, failed) = (
            |_| "timed out".to_owned(),
            |error: hyper::Error| WithCauses(&error).to_string(),
        );
        let mut connection = self.connection().await?;
        let response = async {
            connection.ready().await?;
            connection
                .send_request(Request::from_parts(head, Full::new(body)))
                .await
        };
        let (head, mut incoming) = timeout(limit, response)
            .await
            .map_err(timed_out)?
            .map_err(failed)?
            .into_parts();
        let mut body = Vec::new();
        while let Some(frame) = timeout(TIMEOUT, incoming.frame())
            .await
            .map_err(timed_out)?
        {
            body.extend_from_slice(&frame.map_err(failed)?.into_data().unwrap_or_default());
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(format!(
                    "the response exceeds {} MiB",
                    MAX_RESPONSE_BYTES >> 20
                ));
            }
        }
        // S3 asks for a new connection after an error.
        if head.status.is_success() {
            self.idle
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(connection);
        }
        Ok(Response {
            status: head.status,
            headers: head.headers,
            body: body.into(),
        })
    }

    async fn connection(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let reusable = {
            let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
            idle.retain(|connection| !connection.is_closed());
            idle.pop()
        };
        if let Some(connection) = reusable {
            return Ok(connection);
        }
        let stream = self
            .connect()
            .await
            .map_err(|error| format!("cannot connect: {error}"))?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        self.runtime.spawn(connection);
        Ok(sender)
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, mainstay_outbound::ConnectError> {
        let Address { host, port } = &self.address;
        let stream: Box<dyn Stream> = match &self.proxy {
            Some(proxy) => proxy.connect(&self.address, STEP_TIMEOUT).await?,
            None => Box::new(
                mainstay_outbound::connect(host, *port, &AddressPolicy::unrestricted()).await?,
            ),
        };
        Ok(match &self.tls {
            Some(config) => {
                Box::new(mainstay_outbound::handshake(stream, host, Arc::clone(config)).await?)
            }
            None => stream,
        })
    }
}
