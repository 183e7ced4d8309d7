//! The lines of one of Mosquitto's files, and the tokens of a line as its `strtok` finds them.

use std::{fmt, fs, io, path::Path, sync::Arc};

use mainstay_files::text;

use super::diagnostics::Diagnostics;

#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) path: Arc<Path>,
    /// From 1.
    pub(super) line: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Setting<T> {
    pub(super) value: T,
    pub(super) place: Place,
}

#[derive(Debug)]
pub(super) struct Source {
    path: Arc<Path>,
    text: String,
}

impl Source {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        // Mosquitto accepts comments in any encoding.
        let text = text::decode_lossy(&fs::read(path)?).into_owned();
        let path = path.into();
        Ok(Self { path, text })
    }

    /// Without comments and blank lines. A line of any length stays one line.
    pub(super) fn lines(&self, diagnostics: &mut Diagnostics) -> Vec<(Place, &str)> {
        let mut lines = Vec::new();
        for (index, line) in self.text.lines().enumerate() {
            let place = Place {
                path: self.path.clone(),
                line: index + 1,
            };
            let line = line.trim_end_matches(is_space);
            if line.contains(['\r', '\0']) {
                let text = "the line contains a CR or NUL character; expected lines that end with LF or CRLF";
                diagnostics.problem(place, text);
            } else if line.is_empty() || line.starts_with('#') {
                continue;
            } else if line.contains(char::REPLACEMENT_CHARACTER) {
                diagnostics.problem(place, "the line is neither UTF-8 nor UTF-16");
            } else {
                lines.push((place, line));
            }
        }
        lines
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.path.display(), self.line)
    }
}

/// The first word and the trimmed rest. Only a space ends a word, not a tab.
pub(super) fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches(' ');
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, trim(rest))
}

pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(is_space)
}

/// C's `isspace`: other Unicode spaces are part of a name or topic.
fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}
