//! The log files of the nodes of `dev`.
//!
//! On a terminal the logs would scroll the commands to paste off the screen, so they go to `logs/nI.log`. Otherwise the
//! nodes inherit standard error, where scripts and supervisors expect the log.

use std::{
    fs::{self, File},
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use mainstay_server::runtime::logging;

/// Lines shown of a node that failed to start: its error, and what led to it.
const LAST_LINES: usize = 5;

#[derive(Debug)]
pub(super) struct NodeLogs {
    pub(super) directory: PathBuf,
}

impl NodeLogs {
    /// `None` if standard error is not a terminal.
    pub(super) fn on_terminal(dev_directory: &Path) -> Option<Self> {
        io::stderr().is_terminal().then(|| Self {
            directory: dev_directory.join("logs"),
        })
    }

    /// Opens a node's log for appending.
    pub(super) fn open(&self, node: u16) -> io::Result<File> {
        fs::create_dir_all(&self.directory)?;
        let mut options = File::options();
        options.create(true).append(true).open(self.file(node))
    }

    /// Prints the end of a node's log, which may be about to be deleted with a temporary directory.
    pub(super) fn print_end(&self, node: u16) {
        let log = fs::read(self.file(node)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let skipped = log.lines().count().saturating_sub(LAST_LINES);
        for line in log.lines().skip(skipped) {
            logging::plain_line(&format!("n{node}: {line}"));
        }
    }

    fn file(&self, node: u16) -> PathBuf {
        self.directory.join(format!("n{node}.log"))
    }
}
