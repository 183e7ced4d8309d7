//! A standing stream of a link, on its shard's epoll.

use std::{io, io::Read};

use mainstay_core::{cluster::link::Link, time::Moment};
use mio::{Interest, Registry, Token, event::Event, net::TcpStream};
use tokio::sync::oneshot;

use super::shard_interface::{EndedStream, StreamEnd};
use crate::{
    cluster::transport::{Frames, StreamError},
    runtime::tasks::clock,
};

/// The peer's sign of life may be missed so often before the stream is given up: with the pause between them below a
/// fence of 3 s.
const SIGNS_MISSED: u32 = 4;

/// The stream: socket, frames, and what epoll has said and will not say again.
#[derive(Debug)]
pub(super) struct LinkSocket {
    pub(super) token: Token,
    socket: TcpStream,
    pub(super) frames: Frames,
    ended: oneshot::Sender<EndedStream>,
    /// There may be something to read.
    pub(super) readable: bool,
    /// The peer has ended its side: everything must be read until the end shows.
    closed: bool,
    /// The socket takes no more; a writable event will come.
    blocked: bool,
    /// What waits for the socket must not leave without a lease.
    guarded: bool,
    /// Something came since the last look for a sign of life.
    heard: bool,
    missed: u32,
}

impl LinkSocket {
    pub(super) fn new(
        registry: &Registry,
        token: Token,
        socket: std::net::TcpStream,
        frames: Frames,
        ended: oneshot::Sender<EndedStream>,
    ) -> io::Result<Self> {
        let mut socket = TcpStream::from_std(socket);
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            token,
            socket,
            frames,
            ended,
            // Bytes may have come before the registration, also behind the hello.
            readable: true,
            closed: false,
            blocked: false,
            guarded: false,
            heard: true,
            missed: 0,
        })
    }

    pub(super) fn handle_event(&mut self, event: &Event) {
        self.closed |= event.is_read_closed() || event.is_error();
        self.readable |= event.is_readable() || self.closed;
        self.blocked &= !event.is_writable();
    }

    /// Reads once; what came is in `frames`.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Result<usize, StreamError> {
        let bytes = match self.socket.read(buffer) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(0),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.readable = false;
                return Ok(0);
            }
            Err(error) => return Err(StreamError::Socket(error)),
        };
        self.heard = true;
        // A short read has emptied the socket, and an event will say when there is more.
        self.readable = self.closed || bytes == buffer.len();
        self.frames.receive(&buffer[..bytes])?;
        Ok(bytes)
    }

    /// Sends what the link has and the socket takes, with a look at the lease right before each call.
    pub(super) fn send(
        &mut self,
        link: &mut Link,
        may_send: &impl Fn() -> bool,
    ) -> Result<(), StreamError> {
        while !self.blocked {
            if !self.frames.is_sending() {
                self.guarded = false;
                if !link.has_frame() || !may_send() {
                    break;
                }
                link.set_time(clock::now());
                let Some(frame) = link.poll_frame() else {
                    break;
                };
                self.guarded = true;
                let head = |out: &mut Vec<u8>| frame.encode_head(out);
                self.frames.push(head, frame.batch.as_bytes())?;
            }
            if self.guarded && !may_send() {
                break;
            }
            match self.frames.write_to(&mut self.socket) {
                Ok(0) => return Err(StreamError::Closed),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.blocked = true,
                Err(error) => return Err(StreamError::Socket(error)),
            }
        }
        Ok(())
    }

    /// Gives a sign of life, and looks for the peer's; where nothing was read none can be seen.
    pub(super) fn exchange_signs(&mut self, was_read: bool) -> Result<(), StreamEnd> {
        let heard = std::mem::take(&mut self.heard);
        self.missed = if heard || !was_read {
            0
        } else {
            self.missed + 1
        };
        if self.missed > SIGNS_MISSED {
            return Err(StreamEnd::Silent);
        }
        if !self.frames.is_sending() {
            self.frames.push_sign()?;
        }
        Ok(())
    }

    /// Sends a sign of life, and no frame.
    pub(super) fn send_sign(&mut self, link: &mut Link) -> Result<(), StreamError> {
        if !self.frames.is_sending() {
            self.guarded = false;
            self.frames.push_sign()?;
        }
        self.send(link, &|| false)
    }

    /// When to send again, unless an event comes before: only a lease can hold what the socket would take, and it wakes
    /// nobody.
    pub(super) fn next_deadline(&self, link: &Link, retry: Moment) -> Option<Moment> {
        (!self.blocked && (self.frames.is_sending() || link.has_frame())).then_some(retry)
    }

    /// Gives the stream up.
    pub(super) fn end(self, link: &Link, why: StreamEnd) {
        let expects = link.expects();
        // Who opened it may be gone with the link.
        let _ = self.ended.send(EndedStream { expects, why });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mainstay_core::{
        cluster::link::LinkFrame,
        ids::{Incarnation, Index, LogPosition},
    };

    use super::*;
    use crate::cluster::transport::testing::linked;

    #[tokio::test]
    async fn what_is_encrypted_stays_while_there_is_no_lease() {
        let (ours, theirs) = linked().await;
        let (socket, frames) = ours.into_parts().unwrap();
        let (mut peer, mut heard) = theirs.into_parts().unwrap();
        let poll = mio::Poll::new().unwrap();
        let ended = oneshot::channel().0;
        let mut wire = LinkSocket::new(poll.registry(), Token(1), socket, frames, ended).unwrap();
        let [me, you] = [1, 2].map(|life| Incarnation(LogPosition(life)));
        let mut link = Link::new(me, you);
        link.set_report(Index(7));
        // The lease ends between the encryption and the call to the socket.
        let looks = Cell::new(0);
        let once = || looks.replace(looks.get() + 1) == 0;
        wire.send(&mut link, &once).unwrap();
        assert!(wire.frames.is_sending() && looks.get() == 2);
        wire.send(&mut link, &|| false).unwrap();
        let mut buffer = [0; 4096];
        let early = peer.read(&mut buffer).unwrap_err();
        assert_eq!(early.kind(), io::ErrorKind::WouldBlock, "it left");

        wire.send(&mut link, &|| true).unwrap();
        peer.set_nonblocking(false).unwrap();
        let bytes = peer.read(&mut buffer).unwrap();
        heard.receive(&buffer[..bytes]).unwrap();
        let frame = LinkFrame::decode(heard.next_frame().unwrap().unwrap()).unwrap();
        assert_eq!(frame.report, Index(7));
    }
}
