//! Serves the console on loopback without TLS, and passes its API calls to a node's local socket.
//!
//! A caller on the socket is an admin, and every user and web page of this machine can reach loopback. So a call needs this
//! process's random secret as its bearer token, and a loopback name in `Host`, which defeats DNS rebinding.

use std::{
    convert::Infallible,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use http::{HeaderValue, Request, Response, StatusCode, header, uri::Authority};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use mainstay_api::{console, tokens};
use mainstay_server::runtime::{
    causes::WithCauses,
    http_server::{self, IdleLimits},
    random,
    tasks::{Kind, Tasks},
};
use tokio::{
    net::{TcpListener, UnixStream},
    runtime::Handle,
};
use tonic::{Code, body::Body};

use crate::commands::socket;

const SECRET_CHARS: usize = 32;
/// With any port, since a tunnel may use another.
const HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];
const IDLE_LIMITS: IdleLimits = IdleLimits {
    first: Duration::from_secs(10),
    next: Duration::from_secs(60),
    goodbye: Duration::from_secs(5),
};
/// After a failed accept, which would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
#[error("serving the console at {address}")]
pub(crate) struct Error {
    address: SocketAddr,
    #[source]
    source: io::Error,
}

/// Serves until the current runtime stops, and returns the sign-in link. `data` is the data directory of a node or of
/// `mainstay dev`; port 0 selects a free port.
///
/// # Errors
/// If the port cannot be bound.
pub(crate) async fn start(data: &Path, port: u16) -> Result<String, Error> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let failed = |source| Error { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let origin = format!("http://{}", listener.local_addr().map_err(failed)?);
    let secret = random::text(SECRET_CHARS).map_err(failed)?;
    let link = console::link(&origin, Some(&secret));
    let tasks = Tasks::new(Handle::current());
    let proxy = Arc::new(Proxy {
        data: data.to_owned(),
        secret,
        tasks: tasks.clone(),
    });
    tasks.spawn(Kind::Watch, proxy.accept(listener));
    Ok(link)
}

struct Proxy {
    data: PathBuf,
    secret: String,
    tasks: Tasks,
}

impl Proxy {
    async fn accept(self: Arc<Self>, listener: TcpListener) -> Result<(), Infallible> {
        let builder = Arc::new(http_server::builder(&self.tasks).http1_only());
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (proxy, builder) = (self.clone(), builder.clone());
            self.tasks.spawn(Kind::Request, async move {
                let call = |request: Request<Incoming>| proxy.clone().respond(request);
                let stop = proxy.tasks.stop();
                // A closed tab needs no response.
                let _ = http_server::serve(&builder, stream, IDLE_LIMITS, stop, None, call).await;
                Ok::<(), Infallible>(())
            });
        }
    }

    async fn respond(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        if !names_loopback(&request) {
            let message = "the header Host must be 127.0.0.1, localhost or [::1]";
            return error(StatusCode::FORBIDDEN, Code::PermissionDenied, message);
        }
        if let Some(response) = console::respond(&request) {
            return response;
        }
        let authorization = request.headers_mut().remove(header::AUTHORIZATION);
        if !authorization.is_some_and(|value| self.is_secret(&value)) {
            let message = "expected the token of the link that `mainstay console` or `mainstay dev` printed last";
            return error(StatusCode::UNAUTHORIZED, Code::Unauthenticated, message);
        }
        match self.forward(request).await {
            Ok(response) => response.map(Body::new),
            Err(cause) => {
                let message = WithCauses(&*cause).to_string();
                error(StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable, &message)
            }
        }
    }

    /// Compares hashes, so that the time reveals nothing about the secret.
    fn is_secret(&self, authorization: &HeaderValue) -> bool {
        let text = authorization.to_str().unwrap_or_default();
        let (scheme, token) = text.split_once(' ').unwrap_or_default();
        scheme.eq_ignore_ascii_case("bearer") && tokens::hash(token) == tokens::hash(&self.secret)
    }

    /// Selects a node for each request, so that the console survives the failure of one node of `mainstay dev`.
    async fn forward(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, Box<dyn std::error::Error + Send + Sync>> {
        let node = socket::running_node(&self.data).await?;
        let stream = UnixStream::connect(socket::socket_path(&node)).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        self.tasks.spawn(Kind::Request, async move {
            // The response reports a failure.
            let _ = connection.await;
            Ok::<(), Infallible>(())
        });
        Ok(sender.send_request(request).await?)
    }
}

fn names_loopback(request: &Request<Incoming>) -> bool {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| HOSTS.contains(&host.host()))
}

/// In the format of the API's errors.
fn error(status: StatusCode, code: Code, message: &str) -> Response<Body> {
    let body = serde_json::json!({"code": code as i32, "message": message, "details": []});
    let mut response = Response::new(Body::new(body.to_string()));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
