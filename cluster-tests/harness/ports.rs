//! Reserves ports for tests that run concurrently, in any number of processes, and restart nodes on the same ports.
//!
//! A process reserves a block of ten ports by binding the abstract Unix datagram socket `mainstay-test-ports/<first port>`. The
//! kernel releases the name when the process exits. The Python tests follow the same protocol (`support/ports.py`).

use std::{
    hash::{BuildHasher, RandomState},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self, UnixDatagram},
    },
    sync::{Mutex, PoisonError},
};

/// Below the ephemeral ports of Linux (32,768 and up), so that no outgoing connection takes one while a node is down.
const PORTS: Range<u16> = 12_000..32_000;
/// The nodes in `released/data` can only run on these.
const PINNED: Range<u16> = 21_600..22_300;
/// Node I of a `dev` cluster listens from P + 10 x I.
const BLOCK: u16 = 10;

static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// Reserves consecutive blocks of ten ports, one for each node, until this process exits. Returns the first port.
///
/// # Panics
/// If no such ports are free.
pub fn free_base(nodes: u16) -> u16 {
    let (base, sockets) = search(nodes.max(1));
    let mut reservations = RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner);
    reservations.extend(sockets);
    base
}

fn search(blocks: u16) -> (u16, Vec<UnixDatagram>) {
    let count = (PORTS.end - PORTS.start) / BLOCK;
    let start = (RandomState::new().hash_one(()) % u64::from(count)) as u16;
    (0..count)
        .map(|step| PORTS.start + (start + step) % count * BLOCK)
        .find_map(|base| Some((base, reserve(base, blocks)?)))
        .expect("some ports are free")
}

/// Reserves all of these blocks or none.
fn reserve(base: u16, blocks: u16) -> Option<Vec<UnixDatagram>> {
    let reserve_block = |first: u16| {
        if !PORTS.contains(&first) || PINNED.contains(&first) {
            return None;
        }
        let name = net::SocketAddr::from_abstract_name(format!("mainstay-test-ports/{first}"));
        let socket = UnixDatagram::bind_addr(&name.ok()?).ok()?;
        // Only now: probing the block of another process could make its node fail to start.
        (first..first + BLOCK).all(is_free).then_some(socket)
    };
    (0..blocks)
        .map(|block| reserve_block(base + block * BLOCK))
        .collect()
}

fn is_free(port: u16) -> bool {
    let bind = |address: SocketAddr| TcpListener::bind(address).map(drop);
    if bind((Ipv4Addr::LOCALHOST, port).into()).is_err() {
        return false;
    }
    // A machine without IPv6 refuses any port there, 0 too.
    bind((Ipv6Addr::LOCALHOST, port).into()).is_ok()
        || bind((Ipv6Addr::LOCALHOST, 0).into()).is_err()
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, process::Command};

    use super::*;

    #[test]
    fn every_block_of_a_reservation_is_visible_to_other_processes_and_not_reserved_twice() {
        let base = free_base(3);
        assert_eq!(base % 10, 0);
        let sockets = fs::read_to_string("/proc/net/unix").unwrap();
        for first in [base, base + 10, base + 20] {
            assert!(sockets.contains(&format!(" @mainstay-test-ports/{first}\n")));
            assert!(reserve(first, 1).is_none());
        }
        assert!(reserve(base - 10, 2).is_none());
    }

    #[test]
    fn a_block_with_a_port_in_use_is_skipped() {
        let (base, reservation) = search(1);
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, base + 9)).unwrap();
        drop(reservation);
        assert!(reserve(base, 1).is_none());
    }

    #[test]
    fn ports_out_of_range_and_those_of_released_data_are_skipped() {
        assert!(reserve(31_990, 2).is_none());
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/data");
        let mut manifests = 0;
        for path in directory
            .read_dir()
            .unwrap()
            .map(|file| file.unwrap().path())
        {
            if !path.to_string_lossy().ends_with(".json.gz") {
                continue;
            }
            let unpacked = Command::new("gzip").arg("-dc").arg(&path).output().unwrap();
            let manifest: serde_json::Value = serde_json::from_slice(&unpacked.stdout).unwrap();
            let number = |key: &str| manifest[key].as_u64().unwrap() as u16;
            for first in (0..number("nodes")).map(|node| number("port_base") + node * BLOCK) {
                assert!(reserve(first, 1).is_none(), "{}", path.display());
            }
            manifests += 1;
        }
        assert!(manifests > 0);
    }
}
