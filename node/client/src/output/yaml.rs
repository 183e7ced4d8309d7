//! Values as YAML, in the form in which the service's command line prints it: lists at their key's own indentation,
//! quotes only where a reader would take the text for something else.

use super::Value;

/// Texts that YAML 1.1 or 1.2 takes for something else, in lower case.
const WORDS: &[&str] = &[
    "", "~", "null", "true", "false", "yes", "no", "on", "off", "y", "n", "<<", "=", ".nan",
    ".inf", "-.inf", "+.inf",
];

/// The value as YAML, a line end behind it; nothing for an empty map.
pub(super) fn of(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Map(entries) => map(&mut out, entries, 0),
        Value::List(items) if items.is_empty() => out.push_str("[]\n"),
        Value::List(items) => list(&mut out, items, 0),
        scalar => {
            out.push_str(&inline(scalar));
            out.push('\n');
        }
    }
    out
}

fn map(out: &mut String, entries: &[(String, Value)], depth: usize) {
    for (key, value) in entries {
        indent(out, depth);
        entry(out, key, value, depth);
    }
}

fn entry(out: &mut String, key: &str, value: &Value, depth: usize) {
    out.push_str(&text(key));
    out.push(':');
    match value {
        Value::Map(entries) if !entries.is_empty() => {
            out.push('\n');
            map(out, entries, depth + 1);
        }
        Value::List(items) if !items.is_empty() => {
            out.push('\n');
            list(out, items, depth);
        }
        Value::Text(long) if is_block(long) => block(out, long, depth + 1),
        scalar => {
            out.push(' ');
            out.push_str(&inline(scalar));
            out.push('\n');
        }
    }
}

fn list(out: &mut String, items: &[Value], depth: usize) {
    for item in items {
        indent(out, depth);
        out.push_str("- ");
        match item {
            Value::Map(entries) if !entries.is_empty() => {
                for (at, (key, value)) in entries.iter().enumerate() {
                    if at > 0 {
                        indent(out, depth + 1);
                    }
                    entry(out, key, value, depth + 1);
                }
            }
            Value::List(items) if !items.is_empty() => {
                out.push('\n');
                list(out, items, depth + 1);
            }
            scalar => {
                out.push_str(&inline(scalar));
                out.push('\n');
            }
        }
    }
}

fn indent(out: &mut String, depth: usize) {
    out.extend(std::iter::repeat_n("  ", depth));
}

fn inline(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Text(value) => text(value),
        Value::List(_) => "[]".to_owned(),
        Value::Map(_) => "{}".to_owned(),
    }
}

/// Whether a text is printed as lines of its own, as certificates are.
fn is_block(text: &str) -> bool {
    let plain = |c: char| c == '\n' || is_printable(c);
    text.contains('\n')
        && text.chars().all(plain)
        && !text.starts_with([' ', '\n'])
        && !text.ends_with("\n\n")
}

fn block(out: &mut String, text: &str, depth: usize) {
    out.push_str(if text.ends_with('\n') {
        " |\n"
    } else {
        " |-\n"
    });
    for line in text.lines() {
        if !line.is_empty() {
            indent(out, depth);
            out.push_str(line);
        }
        out.push('\n');
    }
}

fn text(text: &str) -> String {
    if !text.chars().all(is_printable) || is_other_type(text) {
        return double(text);
    }
    let mut chars = text.chars();
    let (first, second) = (chars.next(), chars.next());
    let indicator = match first {
        // A word may begin with them, but not the marks of a document; `:word` is a symbol to readers in Ruby.
        Some('-' | '?') => second.is_none_or(|c| c == ' ') || text.starts_with("---"),
        Some('.') => text.starts_with("..."),
        first => first.is_some_and(|c| ":,[]{}#&*!|>'\"%@`".contains(c)),
    };
    let breaks = text.contains(": ") || text.contains(" #") || text.ends_with(':');
    if indicator || breaks || text.trim() != text {
        return format!("'{}'", text.replace('\'', "''"));
    }
    text.to_owned()
}

/// Whether every reader and terminal takes the character as it is.
fn is_printable(c: char) -> bool {
    !super::escape::is_hidden(c)
}

/// Whether a reader of YAML 1.1 or 1.2 takes the text for something else than a text.
fn is_other_type(text: &str) -> bool {
    let word = text.to_ascii_lowercase();
    if WORDS.contains(&&*word) || is_time(&word) {
        return true;
    }
    let unsigned = word.strip_prefix(['+', '-']).unwrap_or(&word);
    let is_whole = |prefix: &str, radix: u32| {
        let digits = unsigned.strip_prefix(prefix);
        digits.is_some_and(|digits| {
            digits.contains(|c: char| c.is_digit(radix))
                && digits
                    .chars()
                    .all(|c| c.is_digit(radix) || "_,".contains(c))
        })
    };
    is_whole("0x", 16)
        || is_whole("0o", 8)
        || is_whole("0b", 2)
        || is_decimal(unsigned)
        // Some readers take `-_3` for a number, but no word that begins with `_`.
        || (unsigned.starts_with('_') && unsigned != word && is_decimal(&format!("0{unsigned}")))
        || is_sexagesimal(unsigned)
}

/// `12`, `1_000`, `1,000`, `.5`, `1.`, `1.5e-3`, `1e3`.
fn is_decimal(text: &str) -> bool {
    let (number, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let exponent = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_part = |part: &str| part.chars().all(|c| c.is_ascii_digit() || "_,".contains(c));
    let is_digit = |c: char| c.is_ascii_digit();
    is_part(whole)
        && is_part(fraction)
        && (whole.starts_with(is_digit) || (whole.is_empty() && number.contains('.')))
        && exponent.starts_with(is_digit)
        && is_part(exponent)
}

/// `190:20:30`, `12:30` and `1:30.5`, which YAML 1.1 counts by sixties.
fn is_sexagesimal(text: &str) -> bool {
    let (text, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = text.split(':');
    let is_part = |part: &str| part.bytes().all(|b| b.is_ascii_digit() || b == b'_');
    let first = parts.next().unwrap_or_default();
    let mut rest = parts.peekable();
    first.starts_with(|c: char| c.is_ascii_digit())
        && is_part(first)
        && is_part(fraction)
        && rest.peek().is_some()
        && rest.all(|part| part.len() <= 2 && part.parse::<u8>().is_ok_and(|part| part < 60))
}

/// `2024-05-06`, alone or with a time behind it.
fn is_time(text: &str) -> bool {
    let (date, time) = match text.find(['t', ' ']) {
        Some(end) => text.split_at(end),
        None => (text, ""),
    };
    let parts: Vec<&str> = date.split('-').collect();
    let is_part = |part: &&str| part.bytes().all(|b| b.is_ascii_digit());
    matches!(parts[..], [year, month, day]
        if year.len() == 4 && matches!((month.len(), day.len()), (1..=2, 1..=2)))
        && parts.iter().all(is_part)
        && time
            .chars()
            .all(|c| c.is_ascii_digit() || "t :.z+-".contains(c))
}

fn double(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            '\r' => quoted.push_str("\\r"),
            c if !is_printable(c) && c > '\u{ffff}' => {
                quoted.push_str(&format!("\\U{:08x}", u32::from(c)));
            }
            c if !is_printable(c) => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
