//! One run of a node's binary. Once it is dead, none of its tasks reaches the disk or the network.

use std::{
    io,
    sync::{Arc, Mutex},
};

use tokio_util::sync::CancellationToken;

use super::checker::{Checker, Promises};

tokio::task_local! {
    /// The process that is starting.
    pub(super) static STARTING: Arc<Process>;
}

/// A directory of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Directory {
    Root,
    Log,
    Snapshots,
    Spools,
}

#[derive(Debug)]
pub(super) struct Process {
    /// Unique in a run.
    pub(super) id: u64,
    pub(super) host: usize,
    pub(super) dead: CancellationToken,
    /// The process dies in place of a later change to a directory: how many changes pass before.
    pub(super) trap: Mutex<Option<(Directory, u64)>>,
    /// Those of its disk.
    pub(super) promises: Arc<Mutex<Promises>>,
    pub(super) checker: Arc<Checker>,
}

impl Process {
    pub(super) fn is_alive(&self) -> bool {
        !self.dead.is_cancelled()
    }

    pub(super) fn before_read(&self) -> io::Result<()> {
        match self.is_alive() {
            true => Ok(()),
            false => Err(io::Error::other("the process is dead")),
        }
    }

    pub(super) fn before_change(&self, directory: Directory) -> io::Result<()> {
        if let Some((trapped, left)) = &mut *self.trap.lock().unwrap()
            && *trapped == directory
        {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => self.dead.cancel(),
            }
        }
        self.before_read()
    }
}
