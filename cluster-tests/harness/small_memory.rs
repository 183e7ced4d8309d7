//! A cgroup of a test's own with a memory limit.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::Temporary;

/// The cgroup, removed with this value once its processes have ended.
#[derive(Debug)]
pub struct SmallMemory {
    cgroup: PathBuf,
    limit_file: &'static str,
    folder: Temporary,
}

impl SmallMemory {
    /// Creates one with a limit of so many bytes. `None` where that is not allowed: it needs root.
    pub fn create(bytes: u64) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let path_after = |mark| own.lines().find_map(|line| Some(line.split_once(mark)?.1));
        let (parent, limit_file) = match path_after(":memory:/") {
            Some(path) => (
                Path::new("/sys/fs/cgroup/memory").join(path),
                "memory.limit_in_bytes",
            ),
            // In version 2 a cgroup with processes cannot pass controllers to children, so this becomes a sibling.
            None => {
                let parent = Path::new(path_after("0::/")?).parent()?;
                (Path::new("/sys/fs/cgroup").join(parent), "memory.max")
            }
        };
        let folder = Temporary::new("memory");
        let cgroup = parent.join(folder.path().file_name()?);
        fs::create_dir(&cgroup).ok()?;
        let memory = Self {
            cgroup,
            limit_file,
            folder,
        };
        memory.set_limit(bytes).then_some(memory)
    }

    /// Changes the limit; whether the kernel took it.
    pub fn set_limit(&self, bytes: u64) -> bool {
        fs::write(self.cgroup.join(self.limit_file), bytes.to_string()).is_ok()
    }

    /// Writes a program that runs `mainstay` in this cgroup.
    ///
    /// # Panics
    /// If the test's folder cannot be written.
    pub fn program(&self, mainstay: &Path) -> PathBuf {
        let (cgroup, mainstay) = (self.cgroup.display(), mainstay.display());
        let text =
            format!("#!/bin/sh -e\necho $$ >'{cgroup}/cgroup.procs'\nexec '{mainstay}' \"$@\"\n");
        let program = self.folder.path().join("mainstay");
        fs::write(&program, text).expect("the test's folder is writable");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))
            .expect("it is the test's file");
        program
    }
}

impl Drop for SmallMemory {
    fn drop(&mut self) {
        // A process that was killed is in it for a moment longer.
        for _ in 0..50 {
            if fs::remove_dir(&self.cgroup).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
