//! Opens the listening sockets of all listeners by one rule, and sets the options of every accepted socket: when a peer that is
//! gone without a word is noticed.
//!
//! `node/docs/operate/process.md` and `node/docs/reference/protocol-details.md` state the times that follow from these options.

use std::{
    io,
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener},
    os::fd::AsFd,
    time::Duration,
};

use rustix::{io::Errno, net::sockopt};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::TcpStream;

use crate::config::ListenAddress;

/// Connections that the kernel holds until they are accepted: a reconnect storm of a fleet.
const BACKLOG: i32 = 4096;

/// Silence after which the peer's system is asked whether it is there; longer for a client with an MQTT keep-alive.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The most that Linux accepts as idle time or interval.
const KEEPALIVE_MAX: Duration = Duration::from_secs(32_767);
/// Between two such questions.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 4;
/// A peer that acknowledges nothing of what was sent for so long is dead; so is one that takes nothing for so long. It
/// counts for the questions too, so that the second one finds the peer dead: 75 s after its last packet.
const USER_TIMEOUT: Duration = Duration::from_secs(30);

/// Listens on an address. `[::]` accepts IPv4 too, unless the address says otherwise, whatever the system's default is.
///
/// # Errors
/// The operating system's.
pub fn listen(address: impl Into<ListenAddress>) -> io::Result<TcpListener> {
    let ListenAddress { socket, only_ipv6 } = address.into();
    // An IPv4 address in IPv6 form.
    let address = SocketAddr::new(socket.ip().to_canonical(), socket.port());
    let address = if address.is_ipv4() { address } else { socket };
    match open(address, only_ipv6) {
        // A system without IPv6 still has the other half of `[::]`.
        Err(error)
            if address.ip().is_unspecified()
                && !only_ipv6
                && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) =>
        {
            open((Ipv4Addr::UNSPECIFIED, address.port()).into(), false)
        }
        opened => opened,
    }
}

fn open(address: SocketAddr, only_ipv6: bool) -> io::Result<TcpListener> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_ipv6)?;
    }
    // Connections of an earlier process that still end must not keep the port.
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit these, which saves system calls for each of them.
    set_common_options(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Whether [`refuse`] works. On macOS a socket listens until it is closed.
pub(crate) const CAN_REFUSE: bool = cfg!(target_os = "linux");

/// Has the system refuse connections. The address stays taken until the socket is closed, unless the system chose its port.
///
/// # Errors
/// The operating system's.
pub(crate) fn refuse(listener: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(listener);
    // Others that reuse addresses could take that of a socket that does not listen.
    socket.set_reuse_address(false)?;
    socket.shutdown(Shutdown::Both)
}

/// Lets connections in after [`refuse`].
///
/// # Errors
/// The operating system's.
pub(crate) fn listen_again(listener: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(listener);
    socket.set_reuse_address(true)?;
    socket.listen(BACKLOG)
}

/// Sets the options of an accepted socket, other than that of an MQTT client.
///
/// # Errors
/// The operating system's, as for a socket that is closed already.
pub fn set_options(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    set_common_options(&socket)?;
    set_user_timeout(&socket, USER_TIMEOUT)
}

/// Sets when TCP gives up on an MQTT client. One with a keep-alive may be unreachable until that runs out, as a sleeping modem
/// is, so TCP gives up only later. It still has to: the keep-alive is not enforced while the node does not read from a client.
/// The socket must come from [`listen`].
///
/// # Errors
/// As [`set_options`].
pub(crate) fn set_client_timeouts(stream: &impl AsFd, keep_alive: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    if keep_alive.is_zero() {
        return set_user_timeout(&socket, USER_TIMEOUT);
    }
    let idle = (keep_alive * 3 / 2).max(KEEPALIVE_IDLE);
    if idle > KEEPALIVE_IDLE {
        sockopt::set_tcp_keepidle(stream, idle.min(KEEPALIVE_MAX))?;
    }
    if idle > KEEPALIVE_MAX {
        // These probes begin too early, so they are rare.
        sockopt::set_tcp_keepintvl(stream, KEEPALIVE_MAX)?;
    }
    // Linux closes by this, however many probes were lost, and retransmits for as long.
    set_user_timeout(&socket, idle + USER_TIMEOUT)
}

/// To be called before the node closes a client that may be unreachable. The kernel would otherwise keep the closed socket and
/// its buffer for as long as [`set_client_timeouts`] allowed, which can be a day.
pub(crate) fn shorten_timeout(stream: &impl AsFd) {
    // It fails only for a socket that is gone.
    let _ = set_user_timeout(&SockRef::from(stream), USER_TIMEOUT);
}

/// Lets a socket take bytes only while few are unsent, instead of megabytes. What is in flight does not count, so a fast client
/// is not slowed down.
#[cfg(target_os = "linux")]
pub(crate) fn limit_unsent(stream: &impl AsFd) {
    // It fails only for a socket that is gone.
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(32 * 1024);
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_unsent(_: &impl AsFd) {}

#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

/// macOS lacks TCP_USER_TIMEOUT, so keepalive probes and its own limit on retransmissions decide.
#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &Socket, _: Duration) -> io::Result<()> {
    Ok(())
}

fn set_common_options(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    socket.set_tcp_keepalive(&keepalive)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn takes(listener: &TcpListener, client: &str) -> bool {
        let address = format!("{client}:{}", listener.local_addr().unwrap().port());
        std::net::TcpStream::connect(address).is_ok()
    }

    #[test]
    fn ipv4_and_ipv6_are_accepted_together_or_side_by_side() {
        // Some containers have no IPv6.
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        let any: SocketAddr = "[::]:0".parse().unwrap();
        let both = listen(any).unwrap();
        assert!(takes(&both, "127.0.0.1"));
        assert_eq!(takes(&both, "[::1]"), has_ipv6);

        let ipv4 = listen("0.0.0.0:0".parse::<SocketAddr>().unwrap()).unwrap();
        assert!(takes(&ipv4, "127.0.0.1") && !takes(&ipv4, "[::1]"));
        let ipv6 = ListenAddress {
            socket: SocketAddr::new(any.ip(), ipv4.local_addr().unwrap().port()),
            only_ipv6: true,
        };
        let ipv6 = listen(ipv6).unwrap();
        assert_eq!(takes(&ipv6, "[::1]"), has_ipv6);

        let mapped = listen("[::ffff:127.0.0.1]:0".parse::<SocketAddr>().unwrap()).unwrap();
        assert!(takes(&mapped, "127.0.0.1"));
    }

    #[test]
    fn connections_are_refused_for_a_while_and_the_address_stays_taken() {
        // Of no other test, so that the port is free once it was found.
        let any: SocketAddr = "127.7.7.7:0".parse().unwrap();
        let address = TcpListener::bind(any).unwrap().local_addr().unwrap();
        let listener = listen(address).unwrap();
        assert!(takes(&listener, "127.7.7.7"));
        let _stays = listener.accept().unwrap();
        for _ in 0..2 {
            refuse(&listener).unwrap();
            assert!(!takes(&listener, "127.7.7.7"));
            assert!(listen(address).is_err());
            listen_again(&listener).unwrap();
            assert!(takes(&listener, "127.7.7.7"));
            let (stream, _) = listener.accept().unwrap();
            assert!(stream.nodelay().unwrap() && SockRef::from(&stream).keepalive().unwrap());
        }
    }

    #[test]
    fn the_documentation_has_the_times_that_follow() {
        let idle = (KEEPALIVE_IDLE + KEEPALIVE_INTERVAL).as_secs();
        let sending = USER_TIMEOUT.as_secs();
        let text = include_str!("../../../docs/reference/protocol-details.md");
        assert!(text.contains(&format!("{idle} s after its last packet")));
        assert!(text.contains(&format!("{sending} s after something was sent to it")));
    }

    #[test]
    fn tcp_never_gives_up_on_a_client_before_its_keep_alive_does() {
        let listener = listen(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        listener.set_nonblocking(false).unwrap();
        for seconds in [0, 1, 1_200, 21_844, 21_846, u16::MAX] {
            let keep_alive = Duration::from_secs(seconds.into());
            let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().unwrap();
            set_client_timeouts(&stream, keep_alive).unwrap();
            let socket = SockRef::from(&stream);
            assert!(socket.keepalive().unwrap(), "{seconds}");
            let first_probe = socket.tcp_keepalive_time().unwrap();
            assert!(first_probe >= (keep_alive * 3 / 2).min(KEEPALIVE_MAX));
            assert!(socket.tcp_user_timeout().unwrap() > Some(keep_alive * 3 / 2));
            shorten_timeout(&stream);
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(USER_TIMEOUT));
        }
    }

    #[tokio::test]
    async fn an_accepted_socket_gets_nodelay_keepalive_and_a_user_timeout() {
        let listener = listen(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        set_options(&stream).unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.tcp_nodelay().unwrap() && socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEPALIVE_IDLE);
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), KEEPALIVE_INTERVAL);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(USER_TIMEOUT));
    }
}
