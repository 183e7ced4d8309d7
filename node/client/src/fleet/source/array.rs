//! The elements of a JSON array in a file, one after the other, each with its position.
//!
//! It looks for brackets and strings alone; whether an element is JSON, its reader finds out.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_files::code_page::{self, CodePage};

use super::{Position, Problem, element::Element, unicode};

/// Bytes of one element: a certificate of 16 KiB as PEM in JSON, or a device with all that it may have, stay far
/// below; more is not from an export.
const MAX_ELEMENT: usize = 256 * 1024;
const BUFFER: usize = 64 * 1024;
/// So much of a file tells its code page.
const SAMPLE: u64 = 16 * 1024 * 1024;

/// An array that is being read.
pub(super) struct Array {
    input: BufReader<Box<dyn Read + Send>>,
    file: Arc<str>,
    line: u32,
    column: u32,
    index: usize,
    max_element: usize,
    state: State,
    path: PathBuf,
    /// Those that fit the file, found when an element is not UTF-8.
    pages: Option<Vec<CodePage>>,
}

impl std::fmt::Debug for Array {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Array")
            .field("file", &self.file)
            .field("line", &self.line)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Start,
    Inside,
    Done,
}

impl Array {
    /// Opens a file; `name` is what it is called in messages.
    pub(super) fn open(path: &Path, name: &str) -> io::Result<Self> {
        Ok(Self {
            input: BufReader::with_capacity(BUFFER, unicode::open(path)?),
            file: name.into(),
            line: 1,
            column: 1,
            index: 0,
            max_element: MAX_ELEMENT,
            state: State::Start,
            path: path.to_owned(),
            pages: None,
        })
    }

    pub(super) fn with_element_limit(self, max_element: usize) -> Self {
        Self {
            max_element,
            ..self
        }
    }

    /// The next element; after a problem that is not an element's own, none.
    pub(super) fn next(&mut self) -> Option<Result<Element, Problem>> {
        if self.state == State::Start
            && let Err(problem) = self.begin()
        {
            self.state = State::Done;
            return Some(Err(problem));
        }
        if self.state == State::Done {
            return None;
        }
        match self.element() {
            Ok(Some(element)) => Some(Ok(element)),
            Ok(None) => {
                self.state = State::Done;
                None
            }
            Err(problem) => {
                self.state = State::Done;
                Some(Err(problem))
            }
        }
    }

    fn begin(&mut self) -> Result<(), Problem> {
        match self.skip_space()? {
            Some(b'[') => {
                self.take()?;
                self.state = State::Inside;
                Ok(())
            }
            // What the service's tool prints of an empty list in some versions.
            Some(b'n') => {
                if !self.buffered()?.starts_with(b"null") {
                    return Err(self.here("expected an array of resources"));
                }
                for _ in 0..4 {
                    self.take()?;
                }
                self.end_of_file()?;
                self.state = State::Done;
                Ok(())
            }
            Some(_) => Err(self.here("expected an array of resources")),
            None => Err(self.here("the file is empty; an empty list is []")),
        }
    }

    fn element(&mut self) -> Result<Option<Element>, Problem> {
        match self.skip_space()? {
            Some(b']') => {
                self.take()?;
                self.end_of_file()?;
                return Ok(None);
            }
            Some(b',') if self.index > 0 => {
                self.take()?;
                // People leave the last comma.
                if self.skip_space()? == Some(b']') {
                    self.take()?;
                    self.end_of_file()?;
                    return Ok(None);
                }
            }
            Some(_) if self.index > 0 => return Err(self.here("expected , or ]")),
            Some(_) => {}
            None => return Err(self.here("unexpected end of file; it may be truncated")),
        }
        let mut at = self.position();
        at.path = format!("$[{}]", self.index);
        let mut bytes = Vec::new();
        let (mut depth, mut in_string, mut escaped) = (0_u32, false, false);
        loop {
            let Some(byte) = self.peek()? else {
                return Err(self.here("unexpected end of file; it may be truncated"));
            };
            if in_string {
                match byte {
                    _ if escaped => escaped = false,
                    b'\\' => escaped = true,
                    b'"' => in_string = false,
                    _ => {}
                }
            } else {
                match byte {
                    b'"' => in_string = true,
                    b'{' | b'[' => depth += 1,
                    b'}' | b']' if depth > 0 => depth -= 1,
                    b',' | b']' | b'}' if depth == 0 => break,
                    _ => {}
                }
            }
            if bytes.len() >= self.max_element {
                let why = format!("the element is longer than {} bytes", self.max_element);
                return Err(Problem::new(at, why));
            }
            bytes.push(byte);
            self.take()?;
        }
        self.index += 1;
        let (text, page) = match String::from_utf8(bytes) {
            // A redirect of PowerShell reads what a program prints in the code page of the console.
            Ok(text) => (code_page::before_misreading(&text).unwrap_or(text), None),
            Err(error) => match self.in_code_page(error.as_bytes()) {
                Ok((text, page)) => (text, Some(page)),
                Err(why) => return Err(Problem::new(at, why)),
            },
        };
        Ok(Some(Element { text, at, page }))
    }

    /// An element of a file that PowerShell has saved with `Set-Content`, in the code page of the machine. A single element
    /// has too few letters to tell which that is, so the file does.
    fn in_code_page(&mut self, bytes: &[u8]) -> Result<(String, CodePage), String> {
        if self.pages.is_none() {
            let mut sample = Vec::new();
            let read =
                File::open(&self.path).and_then(|file| file.take(SAMPLE).read_to_end(&mut sample));
            read.map_err(|error| format!("cannot be read: {error}"))?;
            self.pages = Some(code_page::all_that_fit(&sample));
        }
        let pages = self.pages.iter().flatten();
        let mut texts = pages.filter_map(|page| Some((page, page.decode(bytes)?)));
        let Some((page, text)) = texts.next() else {
            return Err("the text is not UTF-8; save the file as UTF-8".to_owned());
        };
        match texts.find(|(_, other)| *other != text) {
            None => Ok((text, *page)),
            Some((other, _)) => Err(format!(
                "the text is not UTF-8, and has other letters in {} than in {}; save the file as UTF-8",
                page.name(),
                other.name()
            )),
        }
    }

    fn end_of_file(&mut self) -> Result<(), Problem> {
        match self.skip_space()? {
            None => Ok(()),
            Some(_) => Err(self.here("unexpected data after the array")),
        }
    }

    fn skip_space(&mut self) -> Result<Option<u8>, Problem> {
        while let Some(byte) = self.peek()? {
            if !matches!(byte, b' ' | b'\t' | b'\r' | b'\n') {
                return Ok(Some(byte));
            }
            self.take()?;
        }
        Ok(None)
    }

    fn peek(&mut self) -> Result<Option<u8>, Problem> {
        Ok(self.buffered()?.first().copied())
    }

    fn take(&mut self) -> Result<(), Problem> {
        let Some(byte) = self.peek()? else {
            return Ok(());
        };
        self.input.consume(1);
        if byte == b'\n' {
            self.line = self.line.saturating_add(1);
            self.column = 1;
        } else if byte & 0xc0 != 0x80 {
            // Characters count, not the bytes that continue one.
            self.column = self.column.saturating_add(1);
        }
        Ok(())
    }

    /// What is buffered: at the beginning of a file all of its first bytes.
    fn buffered(&mut self) -> Result<&[u8], Problem> {
        if let Err(error) = self.input.fill_buf() {
            return Err(self.here(&format!("cannot be read: {error}")));
        }
        Ok(self.input.buffer())
    }

    fn here(&self, why: &str) -> Problem {
        Problem::new(self.position(), why)
    }

    fn position(&self) -> Position {
        Position {
            file: Arc::clone(&self.file),
            line: self.line,
            column: self.column,
            path: String::new(),
        }
    }
}
