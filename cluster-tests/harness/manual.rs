//! Runs the shell commands of the manual as they are written, on a test's data directory.

use std::{
    path::Path,
    process::{Command, Output, Stdio},
};

/// The data directory in the manual's commands.
const DATA: &str = "/var/lib/mainstay";

/// One `sh` block of the manual.
#[derive(Clone, Debug)]
pub struct ManualCommands(String);

impl ManualCommands {
    /// The first block of `page` after `heading` that contains `words`.
    ///
    /// # Panics
    /// If there is none before the next heading.
    pub fn find(page: &str, heading: &str, words: &str) -> Self {
        let page = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../node/docs")
            .join(page);
        let page = std::fs::read_to_string(page).expect("the manual is in the repository");
        let (_, rest) = page
            .split_once(&format!("# {heading}\n"))
            .unwrap_or_default();
        let section = rest.split("\n##").next().unwrap_or_default();
        let found = section
            .split("```sh\n")
            .skip(1)
            .filter_map(|block| block.split("```").next())
            .find(|block| block.contains(words));
        let found =
            found.unwrap_or_else(|| panic!("section {heading:?} has no commands with {words:?}"));
        Self(found.to_owned())
    }

    /// Fills in a placeholder.
    pub fn with(self, placeholder: &str, value: &str) -> Self {
        Self(self.0.replace(placeholder, value))
    }

    /// Runs the block in `directory`, with `binary` as `mainstay` and `data` as the node's data directory.
    ///
    /// # Panics
    /// If there is no shell.
    pub fn run(&self, binary: &Path, data: &Path, directory: &Path) -> Output {
        let commands = self.0.replace(DATA, &data.to_string_lossy());
        // Exported, so that it also works in a shell that the block starts.
        let script =
            format!("mainstay() {{ \"$BINARY\" \"$@\"; }}; export -f mainstay\n{commands}");
        Command::new("bash")
            .args(["-c", &script])
            .env("BINARY", binary.canonicalize().expect("the binary exists"))
            // Blocks that older releases run name the directory; the others rely on the default.
            .envs((!self.0.contains(DATA)).then_some(("MAINSTAY_DATA", data)))
            .current_dir(directory)
            .stdin(Stdio::null())
            .output()
            .expect("bash is installed")
    }
}
