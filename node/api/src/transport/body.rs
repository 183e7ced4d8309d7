//! Gathering request bodies within bounds.
//!
//! Small bodies need no permit; a body that grows past [`SMALL`] waits for one of a few permits, which it keeps
//! for as long as the request lives. So what all requests hold together is bounded, however many connections there are.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest message, in both bindings: an import of some thousand certificates.
pub(crate) const MESSAGE_BYTES: usize = 4 * 1024 * 1024;
/// Up to this size a body needs no permit: all methods but imports and large publications are far below.
pub(super) const SMALL: usize = 64 * 1024;
/// Bodies above [`SMALL`] at once. With 4 MiB each, and about eight times that once decoded, below 300 MiB.
const LARGE_AT_ONCE: usize = 8;
/// From the first byte to the last, the wait for a permit included: 4 MiB at 150 KiB a second.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// So much of a refused body is read, so that a client which sends all before it reads gets the reason (RFC 9112, 9.6).
const DISCARD_BYTES: usize = 16 * MESSAGE_BYTES;
/// A client that pauses for so long within a refused body is answered without the rest.
const DISCARD_PAUSE: Duration = Duration::from_secs(2);

/// Why a body is not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyError {
    /// Larger than the bound.
    TooLarge,
    /// The client went away or broke the protocol.
    Broken,
    /// It took longer than [`BODY_TIMEOUT`].
    Slow,
    /// It is not compressed as its headers say.
    Compression,
}

/// A whole body, with the right to hold it.
#[derive(Debug)]
pub(super) struct WholeBody {
    pub(super) bytes: Bytes,
    pub(super) large: Option<OwnedSemaphorePermit>,
}

/// The permits of large bodies; a clone shares them.
#[derive(Clone, Debug)]
pub(super) struct Bodies {
    large: Arc<Semaphore>,
    timeout: Duration,
}

impl Bodies {
    pub(super) fn new() -> Self {
        Self {
            large: Arc::new(Semaphore::new(LARGE_AT_ONCE)),
            timeout: BODY_TIMEOUT,
        }
    }

    /// Reads `body` to its end, if it has at most `limit` bytes.
    pub(super) async fn gather<B>(&self, body: B, limit: usize) -> Result<WholeBody, BodyError>
    where
        B: Body<Data = Bytes>,
    {
        let expected = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let mut body = pin!(body);
        if expected <= limit {
            match tokio::time::timeout(self.timeout, self.read(body.as_mut(), limit)).await {
                Ok(Err(BodyError::TooLarge)) => {}
                read => return read.unwrap_or(Err(BodyError::Slow)),
            }
        }
        self.discard(body).await;
        Err(BodyError::TooLarge)
    }

    /// Reads a body that is of no use, and keeps nothing of it: unread, it would end the connection before the client has the
    /// answer.
    pub(super) async fn discard<B>(&self, body: B)
    where
        B: Body<Data = Bytes>,
    {
        let mut left = DISCARD_BYTES;
        if body.size_hint().lower() > left as u64 {
            return;
        }
        let mut body = pin!(body);
        let read = async {
            while let Ok(Some(Ok(frame))) = tokio::time::timeout(DISCARD_PAUSE, body.frame()).await
            {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                match left.checked_sub(bytes) {
                    Some(rest) => left = rest,
                    None => break,
                }
            }
        };
        // Too slow or too long: the client may miss the answer.
        let _ = tokio::time::timeout(self.timeout, read).await;
    }

    /// The right to hold a large body.
    pub(super) async fn permit(&self) -> Result<OwnedSemaphorePermit, BodyError> {
        let permit = tokio::time::timeout(self.timeout, self.large.clone().acquire_owned()).await;
        permit
            .map_err(|_| BodyError::Slow)?
            .map_err(|_| BodyError::Broken)
    }

    async fn read<B>(&self, body: B, limit: usize) -> Result<WholeBody, BodyError>
    where
        B: Body<Data = Bytes>,
    {
        let mut body = pin!(body);
        let mut bytes = BytesMut::new();
        let mut large = None;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|_| BodyError::Broken)?;
            let Ok(data) = frame.into_data() else {
                continue;
            };
            if bytes.len() + data.len() > limit {
                return Err(BodyError::TooLarge);
            }
            if bytes.len() + data.len() > SMALL && large.is_none() {
                let permit = self.large.clone().acquire_owned().await;
                large = Some(permit.map_err(|_| BodyError::Broken)?);
            }
            bytes.extend_from_slice(&data);
        }
        Ok(WholeBody {
            bytes: bytes.freeze(),
            large,
        })
    }
}

/// Runs `work` over a large body on a thread that may block; over a small one at once.
pub(super) async fn run_blocking_if<T: Send + 'static>(
    is_large: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if is_large {
        tokio::task::spawn_blocking(work).await.ok()
    } else {
        Some(work())
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn a_body_is_taken_up_to_the_bound_and_not_past_it() {
        let bodies = Bodies::new();
        for (size, fits) in [(0, true), (SMALL + 1, true), (SMALL + 2, false)] {
            let body = Full::new(Bytes::from(vec![7; size]));
            let gathered = bodies.gather(body, SMALL + 1).await;
            assert_eq!(gathered.is_ok(), fits, "{size}");
        }
    }

    #[tokio::test]
    async fn a_large_body_waits_until_another_is_gone() {
        let mut bodies = Bodies::new();
        let body = || Full::new(Bytes::from(vec![7; SMALL + 1]));
        let mut held = Vec::new();
        for _ in 0..LARGE_AT_ONCE {
            held.push(bodies.gather(body(), MESSAGE_BYTES).await.unwrap());
        }
        bodies.timeout = Duration::from_millis(20);
        let refused = bodies.gather(body(), MESSAGE_BYTES).await;
        assert_eq!(refused.unwrap_err(), BodyError::Slow);
        held.pop();
        bodies.timeout = BODY_TIMEOUT;
        assert!(bodies.gather(body(), MESSAGE_BYTES).await.is_ok());
    }

    #[tokio::test]
    async fn a_body_that_is_too_large_is_read_to_its_end_within_a_bound() {
        const CHUNK: usize = 1024 * 1024;
        for (chunks, is_drained) in [(5, true), (100, false)] {
            let chunk = Bytes::from(vec![7; CHUNK]);
            let mut frames =
                (0..chunks).map(|_| Ok::<_, ()>(hyper::body::Frame::data(chunk.clone())));
            let body = http_body_util::StreamBody::new(tokio_stream::iter(&mut frames));
            let refused = Bodies::new().gather(body, CHUNK).await;
            assert_eq!(refused.unwrap_err(), BodyError::TooLarge);
            assert_eq!(frames.next().is_none(), is_drained, "{chunks} MiB");
        }
        let mut announced = Full::new(Bytes::from(vec![7; 5 * CHUNK]));
        let refused = Bodies::new().gather(&mut announced, MESSAGE_BYTES).await;
        assert_eq!(refused.unwrap_err(), BodyError::TooLarge);
        assert!(announced.is_end_stream());
    }
}
