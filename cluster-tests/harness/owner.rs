//! Which process has a TCP socket, by the system's tables: the proxy must know which node is calling.

use std::{
    net::{SocketAddr, SocketAddrV4},
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

/// Which of the processes has the socket from `near` to `far` (IPv4; nodes dial 127.0.0.1). Both ends are looked at:
/// other sockets, and those that were closed a minute ago, may have the same port. Blocks for milliseconds: the kernel
/// goes through all its sockets for the table.
pub(super) fn find(pids: &[u32], near: SocketAddr, far: SocketAddr) -> Option<usize> {
    let (SocketAddr::V4(near), SocketAddr::V4(far)) = (near, far) else {
        return None;
    };
    let wanted = format!("socket:[{}]", inode_of(near, far)?);
    let has_it = |pid: &u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
        files.into_iter().flatten().flatten().any(|file| {
            std::fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == wanted.as_str())
        })
    };
    pids.iter().position(has_it)
}

fn inode_of(near: SocketAddrV4, far: SocketAddrV4) -> Option<u64> {
    // The kernel prints an address as a number of the machine's own byte order.
    let column = |end: SocketAddrV4| {
        let address = u32::from_ne_bytes(end.ip().octets());
        format!("{address:08X}:{:04X}", end.port())
    };
    let wanted = format!(" {} {} ", column(near), column(far));
    let table = socket_table()?;
    let line = &table[table.find(&wanted)?..];
    line.split_whitespace().nth(8)?.parse().ok()
}

/// The table as of this call or later. Concurrent callers share one read: other tests leave tens of thousands of closed
/// sockets in it, and with a read each, the nodes' connection attempts would time out and be repeated without end.
fn socket_table() -> Option<Arc<String>> {
    static LAST: Mutex<Option<(Instant, Arc<String>)>> = Mutex::new(None);
    let called = Instant::now();
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.as_ref().is_none_or(|(read, _)| *read <= called) {
        let read = Instant::now();
        *last = Some((read, std::fs::read_to_string("/proc/net/tcp").ok()?.into()));
    }
    last.as_ref().map(|(_, table)| Arc::clone(table))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_is_found_with_its_process() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, far) = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
        assert_eq!(find(&[1, std::process::id()], near, far), Some(1));
        assert_eq!(find(&[1], near, far), None);
    }
}
