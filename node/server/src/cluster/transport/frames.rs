//! Frames over TLS, without a socket: a length before each frame, and nothing else.
//!
//! [`super::Stream`] greets with it, and a shard carries a link with it. A frame is its length (u32, little-endian) and
//! its bytes; an empty one says only that its sender lives. All that is to be sent leaves in as few calls to the socket as
//! it takes: live messages cost by the call. Nothing here knows what frames mean.

use std::io::{self, BufRead, IoSlice, Write};

use rustls::Connection;

use crate::cluster::transport::error::StreamError;

/// Bytes of one message or frame: a single command may carry the largest payload of MQTT 3.1.1 (256 MiB, section
/// 2.2.3), and a caller has proven to be a node of this cluster. Usual messages stay below 4 MiB.
pub(crate) const MESSAGE_BYTES: usize = 288 * 1024 * 1024;

/// Buffers that grew beyond this for a large message are given back when it has passed: a frame is 256 KiB as a rule.
const KEPT_BYTES: usize = 512 * 1024;
const LENGTH_BYTES: usize = 4;

/// Both directions of one stream, after its handshake.
pub struct Frames {
    tls: Connection,
    /// Decrypted, from `at` on not looked at.
    plain: Vec<u8>,
    at: usize,
    /// The head of a frame to be sent, before it is encrypted; kept for its memory.
    scratch: Vec<u8>,
    ended: bool,
}

impl Frames {
    pub(super) fn new(mut tls: Connection) -> Self {
        // Who pushes looks first whether something waits; that is the bound.
        tls.set_buffer_limit(None);
        Self {
            tls,
            plain: Vec::new(),
            at: 0,
            scratch: Vec::new(),
            ended: false,
        }
    }

    /// Whether something waits for the socket.
    pub(crate) fn is_sending(&self) -> bool {
        self.tls.wants_write()
    }

    /// Encrypts a frame: what `write` appends, and `rest` after it.
    ///
    /// # Errors
    ///
    /// [`StreamError::Tls`] if keys are used up, [`StreamError::TooLong`] for a frame that the peer would not take.
    pub(crate) fn push(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>),
        rest: &[u8],
    ) -> Result<(), StreamError> {
        let head = &mut self.scratch;
        head.clear();
        head.extend_from_slice(&[0; LENGTH_BYTES]);
        write(head);
        let bytes = head.len() - LENGTH_BYTES + rest.len();
        let length = u32::try_from(bytes)
            .ok()
            .filter(|_| bytes <= MESSAGE_BYTES)
            .ok_or(StreamError::TooLong { bytes })?;
        head[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        let pieces = [IoSlice::new(head), IoSlice::new(rest)];
        let written = self.tls.writer().write_vectored(&pieces);
        // It has no limit of its own.
        if written.map_err(StreamError::Tls)? != LENGTH_BYTES + bytes {
            return Err(StreamError::Tls(io::ErrorKind::WriteZero.into()));
        }
        if head.capacity() > KEPT_BYTES {
            *head = Vec::new();
        }
        Ok(())
    }

    /// Shows that this side lives.
    ///
    /// # Errors
    ///
    /// As `push`.
    pub(crate) fn push_sign(&mut self) -> Result<(), StreamError> {
        self.push(|_| {}, &[])
    }

    /// Writes some of what waits, in one call.
    ///
    /// # Errors
    ///
    /// The socket's; [`io::ErrorKind::WouldBlock`] too.
    pub(crate) fn write_to(&mut self, socket: &mut impl Write) -> io::Result<usize> {
        self.tls.write_tls(socket)
    }

    /// Takes what was read from the socket; nothing: the peer has ended its side. Ends what [`Frames::next_frame`] gave.
    ///
    /// # Errors
    ///
    /// [`StreamError::Tls`]; the stream is then of no use.
    pub(crate) fn receive(&mut self, cipher: &[u8]) -> Result<(), StreamError> {
        self.ended |= cipher.is_empty();
        self.forget_seen();
        let mut rest = cipher;
        while !rest.is_empty() {
            if self.tls.read_tls(&mut rest).map_err(StreamError::Tls)? == 0 {
                // The peer has closed TLS; what comes behind its end means nothing.
                self.ended = true;
                return Ok(());
            }
            let processed = self.tls.process_new_packets();
            processed.map_err(|error| StreamError::Tls(io::Error::other(error)))?;
            self.take_plain()?;
        }
        Ok(())
    }

    /// The next whole frame that is not empty.
    ///
    /// # Errors
    ///
    /// [`StreamError::TooLong`], or [`StreamError::Closed`] if none will come any more.
    pub(crate) fn next_frame(&mut self) -> Result<Option<&[u8]>, StreamError> {
        // Decrypted with the end of the handshake.
        if self.plain.is_empty() {
            self.take_plain()?;
        }
        loop {
            let rest = &self.plain[self.at..];
            let length = rest.first_chunk().map(|length| u32::from_le_bytes(*length));
            let bytes = length.map_or(0, |length| length as usize);
            if bytes > MESSAGE_BYTES {
                return Err(StreamError::TooLong { bytes });
            }
            let start = self.at + LENGTH_BYTES;
            if length.is_none() || self.plain.len() < start + bytes {
                return if self.ended {
                    Err(StreamError::Closed)
                } else {
                    Ok(None)
                };
            }
            self.at = start + bytes;
            if bytes > 0 {
                return Ok(Some(&self.plain[start..self.at]));
            }
        }
    }

    fn take_plain(&mut self) -> Result<(), StreamError> {
        let mut reader = self.tls.reader();
        loop {
            let taken = match reader.fill_buf() {
                Ok([]) => {
                    self.ended = true;
                    return Ok(());
                }
                Ok(chunk) => {
                    self.plain.extend_from_slice(chunk);
                    chunk.len()
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(StreamError::Tls(error)),
            };
            reader.consume(taken);
        }
    }

    /// Gives room for what is read next.
    fn forget_seen(&mut self) {
        if self.at == self.plain.len() {
            self.plain.clear();
            if self.plain.capacity() > KEPT_BYTES {
                self.plain = Vec::new();
            }
        } else {
            self.plain.drain(..self.at);
        }
        self.at = 0;
    }
}

impl std::fmt::Debug for Frames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Frames")
            .field("plain", &self.plain.len())
            .field("sending", &self.is_sending())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::transport::testing::linked;

    #[tokio::test]
    async fn bytes_behind_the_end_of_tls_end_the_stream() {
        let (ours, theirs) = linked().await;
        let ((_from, mut a), (_to, mut b)) =
            (ours.into_parts().unwrap(), theirs.into_parts().unwrap());
        let mut wire = Vec::new();
        a.push(|out| out.push(7), &[]).unwrap();
        a.tls.send_close_notify();
        while a.is_sending() {
            a.write_to(&mut wire).unwrap();
        }
        b.receive(&wire).unwrap();
        assert_eq!(b.next_frame().unwrap(), Some(&[7][..]));
        b.receive(b"more").unwrap();
        assert!(matches!(b.next_frame(), Err(StreamError::Closed)));
    }
}
