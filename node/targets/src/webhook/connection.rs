//! One HTTP/1.1 connection. It has no task of its own: the request that uses it drives it, and dropping it closes it.

use std::{
    error::Error,
    future::poll_fn,
    pin::{Pin, pin},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use mainstay_outbound::Stream;
use tokio::time::{Instant, timeout};

/// Of the headers of a response, and of what is read of its body. It is more than the longest secret in any encoding, so
/// that one at the beginning of a body is recognized.
const MAX_RESPONSE: usize = 32 * 1024;
/// The status has decided the result, so a slow body is not worth more.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// A firewall may have forgotten an older connection, and a request on it would wait for its timeout.
const MAX_IDLE: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    io: Io,
    last_used: Instant,
}

type Socket = TokioIo<Box<dyn Stream>>;

/// `None` once the connection has ended.
struct Io(Option<http1::Connection<Socket, Full<Bytes>>>);

impl Connection {
    pub(super) async fn new(stream: Box<dyn Stream>) -> hyper::Result<Self> {
        let mut builder = http1::Builder::new();
        builder.max_buf_size(MAX_RESPONSE).title_case_headers(true);
        let (sender, io) = builder.handshake(TokioIo::new(stream)).await?;
        Ok(Self {
            sender,
            io: Io(Some(io)),
            last_used: Instant::now(),
        })
    }

    /// Returns with the headers of the response.
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<Response<Incoming>> {
        self.io.drive(self.sender.send_request(request)).await
    }

    /// The beginning of the body. It is empty if the body broke off or was too slow: it might end inside a secret.
    pub(super) async fn read(&mut self, mut body: Incoming) -> Vec<u8> {
        let (mut text, sender) = (Vec::new(), &mut self.sender);
        let read = async {
            let mut read = Vec::new();
            while let Some(frame) = body.frame().await {
                read.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
                if read.len() >= MAX_RESPONSE {
                    text = read;
                    return None;
                }
            }
            text = read;
            sender.ready().await.ok()
        };
        let is_ready = matches!(
            timeout(BODY_TIMEOUT, self.io.drive(read)).await,
            Ok(Some(()))
        );
        if !is_ready {
            self.io.0 = None;
        }
        self.last_used = Instant::now();
        text
    }

    /// The whole body, or `None` if it is longer than `max_bytes`.
    pub(super) async fn read_all(
        &mut self,
        mut body: Incoming,
        max_bytes: usize,
    ) -> hyper::Result<Option<Vec<u8>>> {
        let read = async {
            let mut read = Vec::new();
            while let Some(frame) = body.frame().await {
                read.extend_from_slice(&frame?.into_data().unwrap_or_default());
                if read.len() > max_bytes {
                    return Ok(None);
                }
            }
            Ok(Some(read))
        };
        self.io.drive(read).await
    }

    /// After [`Self::read_all`]: whether it can take another request.
    pub(super) async fn release(&mut self) -> bool {
        self.last_used = Instant::now();
        let ready = timeout(BODY_TIMEOUT, self.io.drive(self.sender.ready()));
        matches!(ready.await, Ok(Ok(())))
    }

    /// The server may have closed it nevertheless.
    pub(super) fn is_reusable(&self) -> bool {
        self.io.0.is_some() && self.last_used.elapsed() < MAX_IDLE
    }
}

impl Io {
    /// An error of the connection reaches `work` through hyper's channels.
    async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.0.take_if(|io| Pin::new(io).poll(context).is_ready());
            work.as_mut().poll(context)
        })
        .await
    }
}

/// Why a request got no response.
pub(super) fn describe(error: &hyper::Error) -> String {
    if error.is_parse_too_large() {
        return "the headers of the response are too large".to_owned();
    }
    if error.is_parse() {
        return "the response is not HTTP/1.1; check the scheme and the port".to_owned();
    }
    if error.is_incomplete_message() {
        return "the server closed the connection".to_owned();
    }
    let mut innermost: &dyn Error = error;
    while let Some(cause) = innermost.source() {
        innermost = cause;
    }
    let text = innermost.to_string();
    // One error of rustls ends with a link to its manual.
    text.split(": http").next().unwrap_or_default().to_owned()
}
