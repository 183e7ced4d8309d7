//! A start on a full disk: gives back what no start needs, then waits for room.
//!
//! Called once, before anything else opens a file in the data folder. Without a few bytes a node cannot even say that it
//! takes part, and to end instead would only make somebody start it again and again.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use super::{
    disk::{DiskSpace, LEAVE_FREE},
    janitor::is_spare,
    snapshot::is_part,
};

const PAUSE: Duration = Duration::from_millis(200);
/// Between two lines about it.
const SAY_AGAIN: Duration = Duration::from_secs(60);

/// Returns when the disk of a data folder has room for a start. `log` and `snapshots` are its folders of these; `others` are
/// folders that every start makes anew.
///
/// # Errors
/// What the operating system said of the disk.
pub fn wait_for_room(log: &Path, snapshots: &Path, others: &[&Path]) -> io::Result<()> {
    let mut is_cleared = false;
    let mut said: Option<Instant> = None;
    loop {
        let room = DiskSpace::of(log.parent().unwrap_or(log))?;
        if room.free >= LEAVE_FREE {
            return Ok(());
        }
        if !is_cleared {
            is_cleared = true;
            remove(log, is_spare);
            remove(snapshots, is_part);
            for group in fs::read_dir(log.with_file_name("groups"))
                .into_iter()
                .flatten()
                .flatten()
            {
                remove(&group.path().join("log"), is_spare);
                remove(&group.path().join("snapshots"), is_part);
            }
            for folder in others {
                // It may never have been there; else it is removed later, or the start says why not.
                let _gone = fs::remove_dir_all(folder);
            }
            continue;
        }
        if said.is_none_or(|at| at.elapsed() >= SAY_AGAIN) {
            said = Some(Instant::now());
            tracing::error!(
                folder = %log.parent().unwrap_or(log).display(),
                free = room.free.0,
                needed = LEAVE_FREE.0,
                "the disk is full: startup is waiting for free space"
            );
        }
        thread::sleep(PAUSE);
    }
}

fn remove(folder: &Path, which: fn(&str) -> bool) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    for entry in entries.flatten() {
        if entry.file_name().to_str().is_some_and(which) {
            // What stays is only in the way.
            let _stays = fs::remove_file(entry.path());
        }
    }
}
