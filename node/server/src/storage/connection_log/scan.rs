//! Reading a file line by line in bounded memory, whatever it holds.

use std::io::{self, BufRead};

use super::record::RECORD_BYTES;

/// A line of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) offset: u64,
    /// Bytes with its line break.
    pub(super) len: u64,
    /// Longer than any record: its bytes were not kept.
    pub(super) overlong: bool,
}

/// Goes through the whole lines of a file; what stands behind the last line break is still being written, or was
/// torn, and is none.
#[derive(Debug)]
pub(super) struct Scan<R> {
    input: R,
    offset: u64,
}

impl<R: BufRead> Scan<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, offset: 0 }
    }

    /// Puts the next line without its line break into `line`.
    pub(super) fn next(&mut self, line: &mut Vec<u8>) -> io::Result<Option<Piece>> {
        line.clear();
        let (mut len, mut overlong) = (0, false);
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            if buffer.is_empty() {
                return Ok(None);
            }
            let end = buffer.iter().position(|byte| *byte == b'\n');
            let taken = &buffer[..end.unwrap_or(buffer.len())];
            if line.len() + taken.len() > RECORD_BYTES {
                overlong = true;
            } else if !overlong {
                line.extend_from_slice(taken);
            }
            let consumed = taken.len() + usize::from(end.is_some());
            self.input.consume(consumed);
            len += u64::try_from(consumed).unwrap_or(u64::MAX);
            if end.is_some() {
                let offset = self.offset;
                self.offset += len;
                return Ok(Some(Piece {
                    offset,
                    len,
                    overlong,
                }));
            }
        }
    }
}
