//! A folder of a test's own, removed at its end unless the test failed.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

static NEXT: AtomicU32 = AtomicU32::new(0);

/// The folder; what a failed test left in it is kept and named, for its logs are the only witnesses.
#[derive(Debug)]
pub struct Temporary {
    path: PathBuf,
}

impl Temporary {
    /// Makes one; `test` is part of its name.
    ///
    /// # Panics
    /// If the system's temporary folder cannot be written.
    pub fn new(test: &str) -> Self {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("mainstay-test-{test}-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).expect("the temporary folder is writable");
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if std::thread::panicking() || std::env::var_os("MAINSTAY_KEEP").is_some() {
            eprintln!("kept {}", self.path.display());
            if let Some(logs) = std::env::var_os("TEST_LOGS") {
                let copies = Path::new(&logs).join(self.path.file_name().unwrap_or_default());
                if let Err(error) = copy_logs(&self.path, &copies) {
                    eprintln!("cannot copy its logs to {}: {error}", copies.display());
                }
            }
            return;
        }
        // What cannot be removed is the system's to clean.
        let _unremovable = fs::remove_dir_all(&self.path);
    }
}

/// Copies the files named `log`, `out`, `*.log` or `*.out`, which `cluster-tests/run` keeps with the job's output.
fn copy_logs(from: &Path, to: &Path) -> io::Result<()> {
    for entry in from.read_dir()? {
        let entry = entry?;
        let (kind, name) = (entry.file_type()?, entry.file_name());
        let text = name.to_string_lossy();
        if kind.is_dir() {
            copy_logs(&entry.path(), &to.join(&name))?;
        } else if kind.is_file() && matches!(text.rsplit('.').next(), Some("log" | "out")) {
            fs::create_dir_all(to)?;
            fs::copy(entry.path(), to.join(&name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_copied_and_data_is_not() {
        let (from, to) = (Temporary::new("from"), Temporary::new("to"));
        fs::create_dir_all(from.path().join("n0/log")).unwrap();
        let files = [
            ("log", true),
            ("n0/n0.log", true),
            ("n0/log/0.segment", false),
        ];
        for (name, _) in files {
            fs::write(from.path().join(name), name).unwrap();
        }
        copy_logs(from.path(), to.path()).unwrap();
        for (name, is_log) in files {
            assert_eq!(to.path().join(name).exists(), is_log, "{name}");
        }
    }
}
