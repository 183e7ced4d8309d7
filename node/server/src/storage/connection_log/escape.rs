//! Text of a client between quotes, so that it can break neither a line nor a terminal.
//!
//! The text is a JSON string. Characters that a reader could not see or tell apart are written as `\uXXXX`: control
//! characters, line breaks, invisible characters, those that turn the direction of writing, spaces other than the plain
//! one, and marks that combine with the character before.

use std::fmt::Write;

use super::excerpt::Excerpt;

/// Appends the text in quotes, at most `max` bytes between them; what was cut is said behind the quotes, where no
/// client can write.
pub(super) fn push_quoted(line: &mut String, excerpt: &Excerpt, max: usize) {
    line.push('"');
    let start = line.len();
    let mut shown = 0;
    for c in excerpt.text.chars() {
        let before = line.len();
        push_escaped(line, c);
        if line.len() - start > max {
            line.truncate(before);
            break;
        }
        shown += c.len_utf8();
    }
    line.push('"');
    if shown < excerpt.whole {
        // Writing to a String does not fail.
        let _ = write!(line, "... ({} bytes)", excerpt.whole);
    }
}

fn push_escaped(line: &mut String, c: char) {
    match c {
        '"' => line.push_str("\\\""),
        '\\' => line.push_str("\\\\"),
        '\n' => line.push_str("\\n"),
        '\r' => line.push_str("\\r"),
        '\t' => line.push_str("\\t"),
        c if shows(c) => line.push(c),
        c => {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(line, "\\u{unit:04x}");
            }
        }
    }
}

/// Whether a character has a form of its own. `escape_debug` knows categories of Unicode: it leaves alone what is
/// neither Cc, Cf, Cs, Co, Cn, Zl, Zp, a Zs other than the space, nor a mark that extends what stands before.
pub(super) fn shows(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    !is_blank(c) && c.escape_debug().len() == 1
}

/// Letters and symbols by category that show nothing: fillers of Hangul, the empty Braille pattern.
fn is_blank(c: char) -> bool {
    matches!(
        c,
        '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' | '\u{2800}'
    )
}
