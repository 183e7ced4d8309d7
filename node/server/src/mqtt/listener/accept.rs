//! The accept loops.

use std::{
    convert::Infallible,
    io,
    net::{TcpListener, TcpStream},
    sync::Arc,
    time::Duration,
};

use tokio::{task::yield_now, time::Instant};

use super::context::{ClientListener, ListenerContext, Options};
use super::{
    admission, arrival,
    backlog::Backlog,
    login_queue::QUEUE_TIMEOUT,
    metrics, pipe,
    refusal_report::{NO_FILE, Refusal, TOO_MANY_LOGINS},
};
use crate::{
    mqtt::{listener::reject::Reject, shards::ListenerKind},
    runtime::{
        logging::{self, Throttle},
        overload, sockets,
        tasks::{Kind, clock, is_renewal_late},
    },
};

/// Between two tries when accepting fails for want of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Between two connections while lease renewals are late. Even refusing a storm can take half of a small node's CPU.
const THROTTLE_PAUSE: Duration = Duration::from_millis(20);
/// So many throttled connections in a row take 5 s, which is longer than an election.
const THROTTLED_BEFORE_WARNING: u32 = 250;
/// For this long after a timeout in the kernel's backlog, one connection is admitted in each pass of the runtime. The node then
/// lacks the CPU to queue every attempt, so it admits those whose handshakes can begin, and the others cost only a close.
const BEHIND_FOR: Duration = Duration::from_secs(1);
static THROTTLE_WARNINGS: Throttle = Throttle::per_minute();

impl ClientListener {
    /// Accepts on the sockets that [`super::bind()`] opened, until the node stops. Between [`Gate::close`](super::Gate::close)
    /// and [`Gate::open`](super::Gate::open) connections are refused.
    ///
    /// # Errors
    ///
    /// If a socket cannot be made non-blocking.
    pub fn spawn(
        sockets: Vec<TcpListener>,
        options: Options,
        context: ListenerContext,
    ) -> io::Result<()> {
        let listener = Arc::new(Self::new(options, context));
        metrics::limit(listener.kind(), &listener.context.gate.bounds);
        let logins = listener.context.gate.logins.clone();
        listener.context.tasks.spawn(Kind::Acceptor, async move {
            logins.serve().await;
            Ok::<(), Infallible>(())
        });
        if listener.options.tls.is_some() {
            let handshakes = listener.context.gate.handshakes.clone();
            listener.context.tasks.spawn(Kind::Acceptor, async move {
                handshakes.serve().await;
                Ok::<(), Infallible>(())
            });
        }
        for socket in sockets {
            socket.set_nonblocking(true)?;
            arrival::enable(&socket);
            let accepting = listener.clone().accept_while_open(socket);
            listener.context.tasks.spawn(Kind::Acceptor, accepting);
        }
        Ok(())
    }

    async fn accept_while_open(self: Arc<Self>, socket: TcpListener) -> io::Result<()> {
        let socket = mio::net::TcpListener::from_std(socket);
        let mut is_open = self.context.gate.is_open.subscribe();
        loop {
            tokio::select! {
                () = self.accept(Backlog::new(&socket)) => {}
                // Its sender lives as long as this.
                _ = is_open.wait_for(|is_open| !is_open) => {}
            }
            if !sockets::CAN_REFUSE {
                tokio::select! {
                    () = self.close_each(Backlog::new(&socket)) => {}
                    _ = is_open.wait_for(|is_open| *is_open) => {}
                }
                continue;
            }
            // The backlog is dropped by now: watching a socket that does not listen would wake the runtime without end.
            sockets::refuse(&socket)?;
            drop(is_open.wait_for(|is_open| *is_open).await);
            sockets::listen_again(&socket)?;
        }
    }

    async fn accept(self: &Arc<Self>, mut backlog: Backlog<'_>) {
        let gate = &self.context.gate;
        let mut throttled = 0;
        let mut last_timeout = None;
        loop {
            self.pause_for_renewals(&mut throttled).await;
            let (stream, peer) = match backlog.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.accept_failed(&error).await;
                    continue;
                }
            };
            let peer = pipe::canonical(peer);
            // A plain CONNECT is read however old it is, since messages may follow it.
            if self.options.tls.is_some() && backlog.has_waited(&stream, QUEUE_TIMEOUT) {
                last_timeout = Some(Instant::now());
                overload::note(overload::Cause::Logins);
                Refusal::new(Reject::Busy, TOO_MANY_LOGINS).report(self, peer);
                continue;
            }
            let Some(file) = gate.files.for_connection() else {
                Refusal::new(Reject::OpenFiles, NO_FILE).report(self, peer);
                continue;
            };
            // While it waits no more are accepted: the backlog waits too.
            let place = gate.half_open.enter(peer.ip()).await;
            // On other listeners, a CONNECT follows the node's first response.
            let is_plain = self.kind() == ListenerKind::Plain;
            let (first, arrived) = is_plain
                .then(|| backlog.read_first(&stream))
                .flatten()
                .unzip();
            let newcomer = admission::NewConnection {
                peer,
                accepted: clock::now(),
                place,
                file,
                queued: Duration::ZERO,
                first: first.unwrap_or_default(),
                arrived,
                applied: self.context.connected.applied(),
            };
            self.admit(stream, newcomer);
            if last_timeout.is_some_and(|at| at.elapsed() < BEHIND_FOR) {
                yield_now().await;
            }
        }
    }

    /// Takes the place of [`sockets::refuse`], so that clients do not wait in the backlog of a node that is draining.
    async fn close_each(&self, mut backlog: Backlog<'_>) {
        loop {
            if let Err(error) = backlog.accept().await {
                self.accept_failed(&error).await;
            }
        }
    }

    /// `throttled` counts the pauses since renewals were last on time.
    async fn pause_for_renewals(&self, throttled: &mut u32) {
        if !is_renewal_late() {
            *throttled = 0;
            return;
        }
        *throttled += 1;
        let listener = self.kind().label();
        if throttled.is_multiple_of(THROTTLED_BEFORE_WARNING)
            && let Some(left_out) = THROTTLE_WARNINGS.take(listener)
        {
            tracing::warn!(
                listener,
                left_out,
                "accepting connections slowly because lease renewals are late; check the CPU of this node and the leader, and the network between them"
            );
        }
        tokio::time::sleep(THROTTLE_PAUSE).await;
    }

    fn admit(self: &Arc<Self>, stream: TcpStream, newcomer: admission::NewConnection) {
        let listener = self.clone();
        // Boxed, since spawning and ending a task would copy this large future many times.
        let login = Box::pin(async move {
            admission::admit(&listener, stream, newcomer).await;
            Ok::<(), Infallible>(())
        });
        self.context.tasks.spawn(Kind::Login, login);
    }

    async fn accept_failed(&self, error: &io::Error) {
        // A client that was gone before it was accepted is none of our business.
        if error.kind() == io::ErrorKind::ConnectionAborted {
            return;
        }
        if let Some(left_out) = logging::client_line() {
            tracing::warn!(listener = self.kind().label(), %error, left_out, "cannot accept connections");
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
