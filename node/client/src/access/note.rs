//! Notes and warnings, which stay out of a command's result.

use std::io::{self, Write};

use crate::output::escape;

/// Writes a line to standard error, which may be closed.
pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::text(line));
}
