//! A stream of frames to another node before it is a link's: greetings, and refusals.
//!
//! `dial` and `server` make one of a finished handshake, `cluster::links` says hello over it and gives socket and frames to the
//! shard that carries the link.

use std::io::{self, Write};

use rustls::Connection;
use tokio::{io::AsyncReadExt, net::TcpStream};

use super::{frames::Frames, metrics::count_answer};
use crate::cluster::transport::StreamError;

/// The protocol's name in the handshake, beside that of gRPC on the same port.
pub(super) const PROTOCOL: &[u8] = b"mainstay-link/2";
/// The first byte of a refusal, which stands in place of the answer to a greeting; its reason follows.
const REFUSAL: u8 = 0;
/// Bytes of one read: greetings are short, and what comes behind them is the link's.
const READ_BYTES: usize = 4 * 1024;

#[derive(Debug)]
pub struct Stream {
    tcp: TcpStream,
    frames: Frames,
}

impl Stream {
    /// A stream after its handshake.
    pub(super) fn new(tcp: TcpStream, tls: Connection) -> Self {
        let frames = Frames::new(tls);
        Self { tcp, frames }
    }

    /// Sends a greeting: what `write` appends.
    ///
    /// # Errors
    ///
    /// [`StreamError`]; the stream is then of no use.
    pub(crate) async fn greet(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), StreamError> {
        self.frames.push(write, &[])?;
        while self.frames.is_sending() {
            self.tcp.writable().await.map_err(StreamError::Socket)?;
            match self.frames.write_to(&mut SocketWriter(&self.tcp)) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Err(StreamError::Socket(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads one frame: a greeting or its answer.
    ///
    /// # Errors
    ///
    /// [`StreamError`], a refusal of the peer's too.
    pub(crate) async fn greeting(&mut self) -> Result<Vec<u8>, StreamError> {
        let mut cipher = [0; READ_BYTES];
        loop {
            if let Some(frame) = self.frames.next_frame()? {
                return match frame.split_first() {
                    Some((&REFUSAL, why)) => {
                        let why = String::from_utf8_lossy(why).into_owned();
                        count_answer(&why);
                        Err(StreamError::Refused(why))
                    }
                    _ => Ok(frame.to_vec()),
                };
            }
            let read = self.tcp.read(&mut cipher).await;
            self.frames
                .receive(&cipher[..read.map_err(StreamError::Socket)?])?;
        }
    }

    /// Says why there will be no link, as far as the socket takes it at once, and ends the stream.
    pub(crate) fn refuse(mut self, why: &str) {
        let refusal = |out: &mut Vec<u8>| {
            out.push(REFUSAL);
            out.extend_from_slice(why.as_bytes());
        };
        if self.frames.push(refusal, &[]).is_ok() {
            // Whoever is refused and does not hear why tries again, just as if he had.
            let _ = self.frames.write_to(&mut SocketWriter(&self.tcp));
        }
    }

    /// The socket, non-blocking, and the frames, for who carries the link.
    ///
    /// # Errors
    ///
    /// [`StreamError::Socket`], if the runtime does not let go of it.
    pub(crate) fn into_parts(self) -> Result<(std::net::TcpStream, Frames), StreamError> {
        let tcp = self.tcp.into_std().map_err(StreamError::Socket)?;
        Ok((tcp, self.frames))
    }
}

/// Writes what the socket takes at once.
struct SocketWriter<'a>(&'a TcpStream);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
