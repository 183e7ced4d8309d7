//! How many files and sockets the process may have open, and who gets them.
//!
//! Clients and callers of the API share most of them. The rest is the node's own. Its ports get parts of it that leave a
//! third for segments of the log, snapshots, links to other nodes and questions for names. So a node whose ports are all
//! full still answers, and writes.

use std::{io, sync::Arc};

use metrics::{Unit, describe_gauge, gauge};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Kept for the node itself.
const OWN: usize = 512;
/// Where there are few, the node keeps one of so many.
const OWN_PART: usize = 4;
/// Of the node's own: one of so many is for connections to the probes and metrics, …
const PROBES_PART: usize = 8;
/// … to the local socket, …
const COMMANDS_PART: usize = 16;
/// … of other nodes that shake hands, two for each of the 64 nodes of a full cluster where there are enough, …
const HANDSHAKES_PART: usize = 4;
/// … to the API where clients have all of what they share with it, …
const API_PART: usize = 8;
/// … and of clients that are only refused.
const REFUSALS_PART: usize = 16;

/// macOS reports no hard limit, but may refuse a soft limit above this. Its default is only 256.
const MACOS_OPEN_MAX: u64 = 10_240;

const OPEN: &str = "mainstay_open_files";
const LIMIT: &str = "mainstay_open_files_limit";
const CONNECTIONS: &str = "mainstay_connection_files";
const CONNECTIONS_LIMIT: &str = "mainstay_connection_files_limit";

/// The files of this process. A clone counts the same.
#[derive(Clone, Debug)]
pub struct Files {
    limit: usize,
    own: usize,
    connections: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
    for_connections: usize,
}

/// The file of one connection, from its accept to its close.
#[derive(Debug)]
pub struct FilePermit {
    _permit: OwnedSemaphorePermit,
}

/// What there is for a new connection.
#[derive(Debug)]
pub enum ConnectionFile {
    Serve(FilePermit),
    /// It may only be told that it cannot.
    Refuse(FilePermit),
}

impl Files {
    /// Raises the limit of this process as far as it may, and shares it out.
    pub fn claim() -> Self {
        let limit = getrlimit(Resource::Nofile);
        let mut raised = limit;
        raised.current = limit.maximum;
        if cfg!(target_os = "macos") && limit.maximum.is_none() {
            raised.current = limit.current.max(Some(MACOS_OPEN_MAX));
        }
        // What cannot be raised stays as it is; whether that is enough, the caller looks at.
        let limit = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => raised.current,
            Err(_) => limit.current,
        };
        Self::new(limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit).unwrap_or(usize::MAX)
        }))
    }

    /// Shares out so many.
    pub fn new(limit: usize) -> Self {
        let own = OWN.min(limit / OWN_PART);
        let for_connections = (limit - own).min(Semaphore::MAX_PERMITS);
        Self {
            limit,
            own,
            connections: Arc::new(Semaphore::new(for_connections)),
            refusals: Arc::new(Semaphore::new(own / REFUSALS_PART)),
            for_connections,
        }
    }

    /// How many connections of clients and of the API there can be.
    pub fn for_connections(&self) -> usize {
        self.for_connections
    }

    /// How many connections to the probes and metrics there can be.
    pub fn for_probes(&self) -> usize {
        (self.own / PROBES_PART).max(1)
    }

    /// How many connections to the local socket there can be.
    pub fn for_commands(&self) -> usize {
        (self.own / COMMANDS_PART).max(1)
    }

    /// How many connections of other nodes can shake hands at once.
    pub fn for_handshakes(&self) -> usize {
        (self.own / HANDSHAKES_PART).max(1)
    }

    /// How many connections to the API there can be beside those that share their files with clients.
    pub fn for_api(&self) -> usize {
        (self.own / API_PART).max(1)
    }

    /// A file for a connection that was accepted just now; nothing: it must be closed at once.
    pub fn for_connection(&self) -> Option<ConnectionFile> {
        let take = |from: &Arc<Semaphore>| {
            let permit = from.clone().try_acquire_owned().ok()?;
            Some(FilePermit { _permit: permit })
        };
        take(&self.connections)
            .map(ConnectionFile::Serve)
            .or_else(|| take(&self.refusals).map(ConnectionFile::Refuse))
    }

    /// Describes the metrics and sets the limits.
    pub fn describe(&self) {
        describe_gauge!(OPEN, Unit::Count, "Open file descriptors of the process");
        describe_gauge!(LIMIT, Unit::Count, "File descriptor limit of the process");
        describe_gauge!(
            CONNECTIONS,
            Unit::Count,
            "File descriptors used by MQTT and API connections"
        );
        describe_gauge!(
            CONNECTIONS_LIMIT,
            Unit::Count,
            "File descriptors available to MQTT and API connections; the rest are reserved for the node"
        );
        gauge!(LIMIT).set(self.limit as f64);
        gauge!(CONNECTIONS_LIMIT).set(self.for_connections as f64);
        self.measure();
    }

    /// Counts those that are open, which may take milliseconds.
    pub fn measure(&self) {
        let connections = self.for_connections - self.connections.available_permits();
        gauge!(CONNECTIONS).set(connections as f64);
        if let Ok(open) = count() {
            gauge!(OPEN).set(open as f64);
        }
    }
}

/// Linux tells the number as the folder's size since 6.2; before, they must be counted.
pub(super) fn count() -> io::Result<u64> {
    const FOLDER: &str = "/proc/self/fd";
    match std::fs::metadata(FOLDER)?.len() {
        0 => Ok(std::fs::read_dir(FOLDER)?.count() as u64),
        known => Ok(known),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_never_get_the_files_of_the_node() {
        for (limit, connections) in [(1_024, 768), (20_000, 19_488), (64, 48)] {
            let files = Files::new(limit);
            assert_eq!(files.for_connections(), connections);
            let mut open = Vec::new();
            while let Some(file) = files.for_connection() {
                open.push(file);
            }
            let staying = open
                .iter()
                .filter(|file| matches!(file, ConnectionFile::Serve(_)));
            assert_eq!(staying.count(), connections);
            assert!(open.len() <= limit);
            open.pop();
            assert!(files.for_connection().is_some());
        }
    }

    #[test]
    fn full_ports_leave_a_third_of_the_nodes_own_files() {
        for limit in [64, 256, 1_024, 2_048, 1_000_000] {
            let files = Files::new(limit);
            let refusals = files.refusals.available_permits();
            let ports = [
                files.for_probes(),
                files.for_commands(),
                files.for_handshakes(),
                files.for_api(),
                refusals,
            ];
            let taken = files.for_connections() + ports.iter().sum::<usize>();
            assert!(limit - taken >= files.own / 3, "{limit}: {ports:?}");
        }
    }

    #[test]
    fn open_files_are_counted() {
        let before = count().unwrap();
        let more: Vec<_> = (0..100)
            .map(|_| std::fs::File::open("/dev/null").unwrap())
            .collect();
        assert!(count().unwrap() >= before + 50);
        drop(more);
    }
}
