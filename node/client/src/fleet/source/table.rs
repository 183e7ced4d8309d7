//! A text as rows of cells, whichever sign separates them.
//!
//! The library reads quotes that do not fit in some way, and with them the lines that follow; here such a line is
//! refused, and reading goes on behind it.

use std::io::{Read, Take};

use csv::{ByteRecord, Reader, ReaderBuilder};

/// Bounds of a row, since a cell takes many times its bytes in memory. Empty cells beyond the last are ignored.
const MAX_ROW_BYTES: usize = 64 * 1024;
const MAX_CELLS: usize = 1_024;
const TOO_LONG: &str = "the line is longer than 64 KiB";
const TOO_WIDE: &str = "the line has more than 1,024 columns";

/// One cell without its quotes, in the bytes of the file. It may be a password, so its `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: Vec<u8>,
    /// Where it begins, from 1.
    pub(super) column: usize,
    pub(super) is_quoted: bool,
}

impl std::fmt::Debug for Cell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cell")
            .field("column", &self.column)
            .finish_non_exhaustive()
    }
}

/// One row that is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::fleet) struct Row {
    /// Where it begins, from 1.
    pub(super) line: usize,
    pub(super) cells: Vec<Cell>,
}

impl Row {
    /// The number of cells, without empty ones at the end.
    pub(super) fn width(&self) -> usize {
        let last = self.cells.iter().rposition(|cell| !is_blank(&cell.text));
        last.map_or(0, |last| last + 1)
    }

    pub(super) fn is_comment(&self) -> bool {
        is_comment(&self.cells[0].text)
    }
}

/// A row whose quotes do not fit, or that is too large.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BadRow {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) why: &'static str,
}

/// Rows of a text whose lines end with `\n`.
pub(super) struct Table<'a> {
    text: &'a [u8],
    separator: u8,
    reader: Reader<Take<&'a [u8]>>,
    /// Where the reader began.
    from: usize,
    /// The line that comes next.
    line: usize,
}

impl<'a> Table<'a> {
    pub(super) fn new(text: &'a [u8], separator: u8) -> Self {
        Self {
            text,
            separator,
            reader: reader(text, separator),
            from: 0,
            line: 1,
        }
    }

    fn at(&self) -> usize {
        let read = self.reader.position().byte();
        self.from + usize::try_from(read).unwrap_or(usize::MAX)
    }
}

fn reader(text: &[u8], separator: u8) -> Reader<Take<&[u8]>> {
    ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.take(u64::MAX))
}

impl Iterator for Table<'_> {
    type Item = Result<Row, BadRow>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut record = ByteRecord::new();
        loop {
            let start = self.at();
            let skipped = self.text[start..]
                .iter()
                .take_while(|byte| **byte == b'\n')
                .count();
            // The reader takes the limit for the end of the text, so a row that reaches it is too long, and ends there.
            self.reader
                .get_mut()
                .set_limit((skipped + MAX_ROW_BYTES + 1) as u64);
            // Bytes in memory can always be read.
            if !self.reader.read_byte_record(&mut record).unwrap_or(false) {
                return None;
            }
            let written = &self.text[start + skipped..self.at()];
            let line = self.line + skipped;
            let read = match cells(&record, written, self.separator) {
                // A quote that is not closed takes the following lines with it.
                Err(misquoted) if written.contains(&b'\n') => Err(misquoted),
                _ if written.len() > MAX_ROW_BYTES => Err((1, TOO_LONG)),
                read => read,
            };
            match read {
                Ok(cells) => {
                    self.line = line + written.iter().filter(|byte| **byte == b'\n').count();
                    if cells.iter().any(|cell| !is_blank(&cell.text)) {
                        return Some(Ok(Row { line, cells }));
                    }
                }
                Err((column, why)) => {
                    let rest = &self.text[start + skipped..];
                    let end = rest.iter().position(|byte| *byte == b'\n');
                    self.from = start + skipped + end.map_or(rest.len(), |end| end + 1);
                    self.line = line + 1;
                    self.reader = reader(&self.text[self.from..], self.separator);
                    return Some(Err(BadRow { line, column, why }));
                }
            }
        }
    }
}

pub(super) fn is_comment(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start(), [b'#', ..] | [b'/', b'/', ..])
}

/// Whether nothing can be seen of a cell.
pub(super) fn is_blank(text: &[u8]) -> bool {
    let seen = |byte: &u8| !byte.is_ascii_whitespace() && !byte.is_ascii_control();
    !text.iter().any(seen)
}

/// The cells of a record, if they stand in the text as they were read.
fn cells(
    record: &ByteRecord,
    written: &[u8],
    separator: u8,
) -> Result<Vec<Cell>, (usize, &'static str)> {
    let mut rest = written.strip_suffix(b"\n").unwrap_or(written);
    if record.iter().skip(MAX_CELLS).any(|text| !is_blank(text)) {
        return Err((1, TOO_WIDE));
    }
    let mut cells = Vec::with_capacity(record.len().min(MAX_CELLS));
    let mut column = 1;
    for text in record.iter().take(MAX_CELLS) {
        let Some((text, length)) = cell(text, rest, separator) else {
            return Err((column, misquoted(rest)));
        };
        cells.push(Cell {
            text: text.to_owned(),
            column,
            is_quoted: rest.first() == Some(&b'"'),
        });
        column += characters(&rest[..length]) + 1;
        rest = rest.get(length + 1..).unwrap_or_default();
    }
    Ok(cells)
}

/// The text of a cell, and how many bytes it takes in `rest`, if it stands there as it was read.
fn cell<'a>(text: &'a [u8], rest: &[u8], separator: u8) -> Option<(&'a [u8], usize)> {
    let length = |form: &[u8]| {
        let after = rest.strip_prefix(form)?;
        let is_end = after.first().is_none_or(|next| *next == separator);
        is_end.then_some(form.len())
    };
    if rest.first() != Some(&b'"') {
        return length(text).map(|length| (text, length));
    }
    if let Some(length) = length(&quoted(text)) {
        return Some((text, length));
    }
    // Spaces behind the last quote are none of the cell's.
    let shorter = text.trim_ascii_end();
    let spaced = [&quoted(shorter), &text[shorter.len()..]].concat();
    length(&spaced).map(|length| (shorter, length))
}

fn quoted(text: &[u8]) -> Vec<u8> {
    let mut quoted = Vec::with_capacity(text.len() + 2);
    quoted.push(b'"');
    for byte in text {
        quoted.extend(std::iter::repeat_n(*byte, 1 + usize::from(*byte == b'"')));
    }
    quoted.push(b'"');
    quoted
}

/// Characters of UTF-8 do not count the bytes that continue one.
fn characters(text: &[u8]) -> usize {
    match std::str::from_utf8(text) {
        Ok(text) => text.chars().count(),
        Err(_) => text.len(),
    }
}

/// Why the first cell of a text cannot be read.
fn misquoted(text: &[u8]) -> &'static str {
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut quotes = 0;
    for part in line.get(1..).unwrap_or_default().chunk_by(|a, b| a == b) {
        quotes += if part[0] == b'"' { part.len() % 2 } else { 0 };
    }
    match quotes {
        0 => "the quote does not end on this line",
        _ => "a quote in a quoted password is written twice",
    }
}

/// The text without spaces between a separator and the quote behind it: the library takes them, and the quotes, for a
/// part of the cell.
pub(super) fn without_spaces_before_quotes(text: &[u8], separator: u8) -> Vec<u8> {
    let mut cleaned = Vec::with_capacity(text.len());
    let (mut at, mut is_start, mut in_quotes) = (0, true, false);
    while let Some(byte) = text.get(at) {
        let spaces = match is_start {
            true => text[at..].iter().take_while(|byte| **byte == b' ').count(),
            false => 0,
        };
        if is_start && text.get(at + spaces) == Some(&b'"') {
            at += spaces;
            in_quotes = true;
        } else if in_quotes && text[at..].starts_with(b"\"\"") {
            cleaned.push(b'"');
            at += 1;
        } else if *byte == b'"' {
            in_quotes = false;
        }
        is_start = !in_quotes && (*byte == separator || *byte == b'\n');
        cleaned.push(text[at]);
        at += 1;
    }
    cleaned
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Line and cells, or line and column of what is wrong.
    type Read = Result<(usize, Vec<String>), (usize, usize)>;

    fn rows(text: &str, separator: u8) -> Vec<Read> {
        let text = without_spaces_before_quotes(text.as_bytes(), separator);
        let table = Table::new(&text, separator);
        let texts = |row: Row| {
            let cells = row.cells.into_iter();
            let texts = cells.map(|cell| String::from_utf8(cell.text).unwrap());
            (row.line, texts.collect())
        };
        table
            .map(|row| row.map(texts).map_err(|bad| (bad.line, bad.column)))
            .collect()
    }

    fn row(line: usize, cells: &[&str]) -> Read {
        Ok((line, cells.iter().map(|cell| (*cell).to_owned()).collect()))
    }

    #[test]
    fn rows_come_with_their_lines() {
        let text = "ä;\"b;\"\"c\"\"\";;d\"e\n\n;;\n\"two\nlines\";x\n  \nlast;";
        let expected = [
            row(1, &["ä", "b;\"c\"", "", "d\"e"]),
            row(4, &["two\nlines", "x"]),
            row(7, &["last", ""]),
        ];
        assert_eq!(rows(text, b';'), expected);
        let columns = |row: Row| row.cells.iter().map(|cell| cell.column).collect::<Vec<_>>();
        let first = Table::new(text.as_bytes(), b';').next().unwrap().unwrap();
        assert_eq!(columns(first), [1, 3, 13, 14]);
        assert_eq!(rows("", b','), []);
    }

    #[test]
    fn a_line_whose_quotes_do_not_fit_takes_no_other_with_it() {
        let text = "a,\"b\nc,d\ne,\"f\"g\nh,\"i\"";
        let expected = [
            Err((1, 3)),
            row(2, &["c", "d"]),
            Err((3, 3)),
            row(4, &["h", "i"]),
        ];
        assert_eq!(rows(text, b','), expected);
    }

    #[test]
    fn spaces_around_quotes_are_ignored() {
        assert_eq!(
            rows("a, \"b, \"\", c\" ,d", b','),
            [row(1, &["a", "b, \", c", "d"])]
        );
    }

    #[test]
    fn a_row_that_is_too_large_is_refused_and_the_next_is_read() {
        let commas = ",".repeat(10 * MAX_ROW_BYTES);
        for (large, expected) in [(commas, TOO_LONG), ("a,".repeat(MAX_CELLS + 1), TOO_WIDE)] {
            let text = format!("{large}\na,b");
            let first = Table::new(text.as_bytes(), b',').next().unwrap();
            assert_eq!(first.unwrap_err().why, expected);
            assert_eq!(rows(&text, b','), [Err((1, 1)), row(2, &["a", "b"])]);
        }
        let empty_lines = "\n".repeat(2 * MAX_ROW_BYTES) + "a,b";
        assert_eq!(
            rows(&empty_lines, b','),
            [row(2 * MAX_ROW_BYTES + 1, &["a", "b"])]
        );
        let padded = "a,b".to_owned() + &",".repeat(16_382);
        assert!(matches!(&rows(&padded, b',')[..], [Ok((1, cells))] if cells[..2] == ["a", "b"]));
        assert_eq!(
            rows(&"a,b\n".repeat(MAX_ROW_BYTES), b',').len(),
            MAX_ROW_BYTES
        );
    }
}
