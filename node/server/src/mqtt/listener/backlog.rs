//! Takes connections from the backlog of a listening socket: at once normally, in batches during a storm.
//!
//! Each accept on its own wakes the listener twice, then a shard and control, which costs more than the login. A batch shares
//! those wake-ups, and most of its CONNECTs have already arrived.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use mainstay_core::time::WallTime;
use mio::net::TcpListener;
use rustix::io::ioctl_fionread;
use tokio::{
    io::{Interest, unix::AsyncFd},
    task::coop,
    time::{Instant, sleep},
};

use super::{arrival, bounds::SHORT_WAIT};
use crate::runtime::tcp_info;

/// While connections follow each other within this time, the backlog is polled at this interval.
const BATCH_INTERVAL: Duration = Duration::from_millis(1);
/// A backlog that empties within this time is no overload, however old its connections are after a pause of the node.
const STANDING_BACKLOG: Duration = Duration::from_secs(1);

pub(super) struct Backlog<'a> {
    socket: &'a TcpListener,
    /// `None` while polling, or each connection would still wake the runtime.
    registration: Option<AsyncFd<BorrowedFd<'a>>>,
    last_accept: Option<Instant>,
    is_storm: bool,
    /// The first accept since the backlog was empty.
    busy_since: Option<Instant>,
}

impl<'a> Backlog<'a> {
    pub(super) fn new(socket: &'a TcpListener) -> Self {
        Self {
            socket,
            registration: None,
            last_accept: None,
            is_storm: false,
            busy_since: None,
        }
    }

    /// The stream is non-blocking, and not registered with the runtime.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        coop::consume_budget().await;
        let (stream, peer) = loop {
            match self.socket.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait().await?,
                accepted => break accepted?,
            }
        };
        let now = Instant::now();
        let previous = self.last_accept.replace(now);
        self.is_storm = previous.is_some_and(|previous| now - previous < BATCH_INTERVAL);
        self.busy_since.get_or_insert(now);
        Ok((stream.into(), peer))
    }

    /// The first bytes of the last accepted connection and their arrival, if there are any yet.
    pub(super) fn read_first(&self, stream: &TcpStream) -> Option<(Vec<u8>, WallTime)> {
        let (bytes, stamp) = arrival::read(stream).ok()?;
        match self
            .busy_since
            .is_some_and(|since| since.elapsed() >= SHORT_WAIT)
        {
            true => Some((bytes, arrival::before_close(stream, stamp))),
            false => Some((bytes, stamp)),
        }
    }

    /// Whether the first bytes of the last accepted connection have waited for `limit` in a standing backlog.
    pub(super) fn has_waited(&self, stream: &TcpStream, limit: Duration) -> bool {
        self.busy_since
            .is_some_and(|since| since.elapsed() >= STANDING_BACKLOG)
            && tcp_info::time_since_data(stream).is_some_and(|age| age >= limit)
            // A slow modem that has sent nothing yet keeps its connect timeout.
            && ioctl_fionread(stream).is_ok_and(|bytes| bytes > 0)
    }

    async fn wait(&mut self) -> io::Result<()> {
        self.busy_since = None;
        if std::mem::take(&mut self.is_storm) {
            self.registration = None;
            sleep(BATCH_INTERVAL).await;
            return Ok(());
        }
        let registration = match &mut self.registration {
            Some(registration) => registration,
            absent @ None => absent.insert(register(self.socket.as_fd())?),
        };
        registration.readable().await?.clear_ready();
        Ok(())
    }
}

#[expect(
    deprecated,
    reason = "it is unsound only if the descriptor is closed first, which the borrow prevents; its replacement is unsafe"
)]
fn register(socket: BorrowedFd<'_>) -> io::Result<AsyncFd<BorrowedFd<'_>>> {
    AsyncFd::with_interest(socket, Interest::READABLE)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_storm_is_polled() {
        let socket = TcpListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let connect = || TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let mut backlog = Backlog::new(&socket);
        for is_storm in [false, true] {
            let client = connect();
            let (_, peer) = backlog.accept().await.unwrap();
            assert_eq!(peer, client.local_addr().unwrap());
            assert!(backlog.accept().now_or_never().is_none());
            assert_eq!(backlog.registration.is_none(), is_storm);
        }

        let later = async {
            sleep(BATCH_INTERVAL * 10).await;
            connect()
        };
        let (accepted, client) = tokio::join!(backlog.accept(), later);
        assert_eq!(accepted.unwrap().1, client.local_addr().unwrap());
        assert!(backlog.registration.is_some() && !backlog.is_storm);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(start_paused = true)]
    async fn only_bytes_in_a_standing_backlog_have_waited() {
        let socket = TcpListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let mut client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let _silent = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        io::Write::write_all(&mut client, b"hello").unwrap();
        let mut backlog = Backlog::new(&socket);
        let (stream, _) = backlog.accept().await.unwrap();
        stream.set_nonblocking(false).unwrap();
        stream.peek(&mut [0]).unwrap();
        assert!(!backlog.has_waited(&stream, Duration::ZERO));

        sleep(STANDING_BACKLOG).await;
        assert!(backlog.has_waited(&stream, Duration::ZERO));
        assert!(!backlog.has_waited(&stream, Duration::from_secs(3_600)));
        let (silent, _) = backlog.accept().await.unwrap();
        assert!(!backlog.has_waited(&silent, Duration::ZERO));
    }
}
