//! The problems, warnings and notes of an import, which go to standard error.

use std::fmt::Display;

use crate::output::note;

/// Per kind. A file of the wrong kind would otherwise print each of its lines.
const MAX_LINES: usize = 50;
/// The names that a message about many users shows.
const MAX_NAMES: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// Any of these stops the import.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Diagnostics {
    pub(super) fn problem(&mut self, place: impl Display, text: impl Display) {
        self.problems.push(format!("{place}: {text}"));
    }

    pub(super) fn warning(&mut self, place: impl Display, text: impl Display) {
        self.warnings.push(format!("{place}: {text}"));
    }

    pub(super) fn note(&mut self, place: impl Display, text: impl Display) {
        self.notes.push(format!("{place}: {text}"));
    }

    /// Problems come last, where they are seen first.
    pub(super) fn print(&self) {
        let kinds = [
            ("note", &self.notes),
            ("warning", &self.warnings),
            ("error", &self.problems),
        ];
        for (kind, lines) in kinds {
            for line in lines.iter().take(MAX_LINES) {
                note(&format!("{kind}: {line}"));
            }
            if lines.len() > MAX_LINES {
                note(&format!("{kind}: and {} more", lines.len() - MAX_LINES));
            }
        }
    }
}

/// `"a", "b" and 3 more`.
pub(super) fn abridge(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(MAX_NAMES);
    let shown: Vec<_> = shown
        .map(|name| match name.as_ref() {
            "" => "the anonymous user".to_owned(),
            name => format!("{name:?}"),
        })
        .collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
