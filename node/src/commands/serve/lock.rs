//! One process a data folder.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use mainstay_server::storage::raft_log;
use rustix::fs::FlockOperation;

use crate::commands::serve::Error;

/// How long a start waits for the process that has the folder: a node that was told to end drains for up to 10 s, and
/// the system needs a moment to end a killed one.
pub(super) const PATIENCE: Duration = Duration::from_secs(15);
/// Between two tries to lock the folder. Short, since a killed process leaves it within milliseconds.
const PAUSE: Duration = Duration::from_millis(20);

/// Held as long as the process uses the data folder; the file `lock` in it names the process.
#[derive(Debug)]
pub(crate) struct DataLock {
    _file: File,
}

impl DataLock {
    /// Takes the lock of a data folder. While another process holds it, waits for its end, and tells `waiting` for whom,
    /// once for each.
    ///
    /// # Errors
    /// If another process still holds it after `patience`. It is named.
    pub(crate) fn acquire(
        data: &Path,
        patience: Duration,
        mut waiting: impl FnMut(&str),
    ) -> Result<Self, Error> {
        let path = data.join("lock");
        let file_error = |source| Error::Data {
            path: path.clone(),
            source,
        };
        let mut file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(file_error)?;
        let deadline = Instant::now() + patience;
        let mut known = String::new();
        loop {
            match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => break,
                Err(rustix::io::Errno::WOULDBLOCK) => {}
                Err(error) => return Err(file_error(error.into())),
            }
            let holder = name_holder(&mut file);
            if Instant::now() >= deadline {
                return Err(Error::InUse {
                    path: data.to_owned(),
                    holder,
                });
            }
            if holder != known {
                waiting(&holder);
                known = holder;
            }
            thread::sleep(PAUSE);
        }
        let write = |file: &mut File| -> io::Result<()> {
            file.rewind()?;
            file.set_len(0)?;
            writeln!(file, "{}", std::process::id())
        };
        match write(&mut file) {
            // The lock is taken all the same; who asks for its holder is told of none.
            Err(error) if raft_log::is_shortage(&error) => {}
            written => written.map_err(file_error)?,
        }
        Ok(Self { _file: file })
    }

    /// Keeps root from running a node on the directory of a service, which could not read the new files afterwards.
    ///
    /// # Errors
    /// If this process is root's, and the directory belongs to the node of another user.
    pub(crate) fn check_owner(data: &Path) -> Result<(), Error> {
        match data.join("lock").metadata() {
            Ok(lock) if lock.uid() != 0 && rustix::process::geteuid().is_root() => {
                Err(Error::OtherOwner {
                    path: data.to_owned(),
                    user: lock.uid(),
                })
            }
            _ => Ok(()),
        }
    }

    /// The process that holds, or last held, the lock of a data folder.
    pub(crate) fn holder(data: &Path) -> Option<u32> {
        read_pid(&mut File::open(data.join("lock")).ok()?)
    }
}

fn name_holder(file: &mut File) -> String {
    match read_pid(file) {
        // Process IDs count from 1 in each container.
        Some(pid) if pid == std::process::id() => "a process in another container".to_owned(),
        Some(pid) => format!("process {pid}"),
        None => "another process".to_owned(),
    }
}

fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Holds the lock of a folder in a process of its own, until its standard input ends.
    fn hold(folder: &Path) -> std::process::Child {
        let name =
            "commands::serve::lock::tests::a_start_waits_for_the_former_process_and_says_for_whom";
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(HELD, folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        while DataLock::holder(folder) != Some(child.id()) {
            assert!(child.try_wait().unwrap().is_none(), "it holds the lock");
            thread::sleep(PAUSE);
        }
        child
    }

    const HELD: &str = "MAINSTAY_TEST_OF_LOCKS";

    #[test]
    fn a_start_waits_for_the_former_process_and_says_for_whom() {
        if let Some(folder) = std::env::var_os(HELD) {
            let _lock = DataLock::acquire(Path::new(&folder), Duration::ZERO, |_| {}).unwrap();
            let _end = io::stdin().read(&mut [0]);
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let mut holder = hold(folder.path());
        let name = format!("process {}", holder.id());
        let refused = DataLock::acquire(folder.path(), Duration::ZERO, |_| {});
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.ends_with(&format!("is used by {name}")),
            "{refused}"
        );

        let mut told = Vec::new();
        let lock = DataLock::acquire(folder.path(), Duration::from_secs(60), |holding| {
            told.push(holding.to_owned());
            drop(holder.stdin.take());
        });
        lock.unwrap();
        assert_eq!(told, [name]);
        assert!(holder.wait().unwrap().success());
    }
}
