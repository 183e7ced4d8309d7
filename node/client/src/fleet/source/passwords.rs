//! Known passwords: a table of IDs or user names and passwords, as people and spreadsheets save it.
//!
//! All forms give the logins of a clean list. Where a file can mean two things, a message names the line and the cause.
//! No message shows a field below the header, not even an ID: where columns are swapped it is a password.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    sync::Arc,
};

use mainstay_core::ids::ResourceId;
use mainstay_files::{
    code_page::{self, CodePage},
    password_hash::{self, PasswordHash},
    text,
};

use super::{
    MAX_PROBLEMS, Position, Problem,
    layout::{self, Content, Layout},
    login,
    owner::Owner,
    table::{self, BadRow, Cell, Row, Table, is_blank},
};
use mainstay_core::plural::counted;

use crate::api::Secret;

/// The whole file, so that each password can go with its resource: 100,000 lines are 5 MB.
const MAX_FILE: u64 = 256 * 1024 * 1024;
/// How files begin that hold a table and no text, and what they are.
const OTHER_FILES: [(&[u8], &str); 4] = [
    (b"PK\x03\x04", "a workbook or an archive"),
    (b"\xd0\xcf\x11\xe0", "a workbook"),
    (b"{\\rtf", "a rich text document"),
    (b"%PDF", "a PDF"),
];

/// Passwords by the ID of their principal.
pub(in crate::fleet) type Passwords = PasswordList<ResourceId>;

#[derive(Clone, Debug)]
pub(in crate::fleet) struct PasswordList<O> {
    of: BTreeMap<O, Vec<(Secret, Position)>>,
    pub(in crate::fleet) disabled: BTreeSet<O>,
}

impl<O> Default for PasswordList<O> {
    fn default() -> Self {
        Self {
            of: BTreeMap::new(),
            disabled: BTreeSet::new(),
        }
    }
}

/// What came up while a file was read.
#[derive(Debug, Default)]
pub(in crate::fleet) struct ReadNotes {
    /// Lines that cannot work.
    pub(in crate::fleet) problems: Vec<Problem>,
    /// What was understood in one of several ways.
    pub(in crate::fleet) notes: Vec<String>,
}

/// How the letters of a file are stored.
enum Letters {
    Utf8,
    /// In one of these code pages.
    CodePages(Vec<CodePage>),
}

impl<O: Owner> PasswordList<O> {
    /// Reads a file; a line that cannot work is a problem, and the others count.
    pub(in crate::fleet) fn read(path: &Path) -> io::Result<(Self, ReadNotes)> {
        let name = path.file_name().unwrap_or(path.as_os_str());
        let name = name.to_string_lossy().into_owned();
        if fs::metadata(path)?.len() > MAX_FILE {
            let why = format!("the file is longer than {MAX_FILE} bytes");
            let mut told = ReadNotes::default();
            told.problems.push(Problem::new(Position::file(&name), why));
            return Ok((Self::default(), told));
        }
        Ok(Self::parse(&name, &fs::read(path)?))
    }

    /// As [`Passwords::read`], of the file's bytes.
    pub(super) fn parse(name: &str, bytes: &[u8]) -> (Self, ReadNotes) {
        let mut passwords = Self::default();
        let mut told = ReadNotes::default();
        let file: Arc<str> = name.into();
        let other = OTHER_FILES
            .iter()
            .find(|(start, _)| bytes.starts_with(start));
        if let Some((_, what)) = other {
            let why = format!("the file is {what}; save the table as CSV UTF-8");
            told.problems.push(Problem::new(Position::file(name), why));
            return (passwords, told);
        }
        let (text, letters) = match text::decode(bytes) {
            // Joined files have more marks than the one at the beginning.
            Ok(text) => (
                text.replace('\u{feff}', "").into_bytes().into(),
                Letters::Utf8,
            ),
            Err(error) if text::form(bytes).0.is_some() => {
                let why = "the text is not valid UTF-16; save the file again, as UTF-8";
                told.problems
                    .push(Problem::new(at(&file, error.line, 1), why));
                return (passwords, told);
            }
            Err(_) => {
                let pages = code_page::all_that_fit(bytes);
                (Cow::Borrowed(bytes), Letters::CodePages(pages))
            }
        };
        let (text, declared) = plain(&text);
        let layout = match Layout::find::<O>(&text, declared, |cell| letters.read_lossy(cell)) {
            Ok(layout) => layout,
            Err((line, why)) => {
                told.problems.push(Problem::new(at(&file, line, 1), why));
                return (passwords, told);
            }
        };
        if !layout.ignored.is_empty() {
            let ignored = layout.ignored.join(", ");
            told.notes.push(format!("{name}: ignored {ignored}"));
        }
        let text = table::without_spaces_before_quotes(&text, layout.separator);
        let reader = RowReader {
            layout: &layout,
            letters: &letters,
        };
        let mut spaced = Vec::new();
        let mut guessed = false;
        for row in Table::new(&text, layout.separator) {
            if told.problems.len() > MAX_PROBLEMS {
                break;
            }
            let row = match row {
                Ok(row) if row.line < layout.first_line => continue,
                Ok(row) => row,
                Err(BadRow { line, column, why }) => {
                    told.problems
                        .push(Problem::new(at(&file, line, column), why));
                    continue;
                }
            };
            let login = match reader.read::<O>(&row) {
                Ok(Some(login)) => login,
                Ok(None) => continue,
                Err((column, why)) => {
                    let place = at(&file, row.line, column);
                    told.problems.push(Problem::new(place, why));
                    continue;
                }
            };
            guessed |= !login.password.is_ascii() || !row.cells[layout.name].text.is_ascii();
            if login.password.trim() != login.password {
                spaced.push(row.line);
            }
            told.problems
                .extend(passwords.add(login, at(&file, row.line, 1)).err());
        }
        if passwords.of.is_empty() && told.problems.is_empty() {
            told.notes
                .push(format!("{name}: there is no password in the file"));
        }
        if let (Letters::CodePages(pages), true) = (&letters, guessed)
            && let Some(page) = pages.first()
        {
            told.notes.push(format!(
                "{name}: the text is not UTF-8 and was read as {}; where that is wrong, save the file as UTF-8",
                page.name()
            ));
        }
        if layout.is_padded {
            told.notes.push(format!(
                "{name}: the space after a separator is not part of the password"
            ));
        }
        if let Some(first) = spaced.first() {
            told.notes.push(format!(
                "{name}: {} with a space at the beginning or end, which belongs to it; the first is in line {first}",
                counted(spaced.len(), "password")
            ));
        }
        (passwords, told)
    }

    fn add(&mut self, login: Login<O>, place: Position) -> Result<(), Problem> {
        if login.is_disabled {
            self.disabled.insert(login.owner.clone());
        }
        let known = self.of.entry(login.owner).or_default();
        let why = match (
            known.iter().find(|(one, _)| one.reveal() == login.password),
            known.first(),
        ) {
            (Some((_, before)), _) => format!(
                "the same {} and password as in line {}",
                O::NOUN,
                before.line
            ),
            // One of the two may have been replaced.
            (None, Some((_, before))) if O::IS_USER => {
                format!(
                    "line {} has another password for this name; keep one of them",
                    before.line
                )
            }
            (None, _) => {
                known.push((login.password.into(), place));
                return Ok(());
            }
        };
        Err(Problem::new(place, why))
    }

    /// Those of a principal; they are gone from here then.
    pub(super) fn take(&mut self, id: O) -> Vec<(Secret, Position)>
    where
        O: Copy,
    {
        self.of.remove(&id).unwrap_or_default()
    }

    pub(in crate::fleet) fn into_entries(
        self,
    ) -> impl Iterator<Item = (O, Vec<(Secret, Position)>)> {
        self.of.into_iter()
    }

    /// Where those stand whose principal did not come.
    pub(super) fn left(&self) -> impl Iterator<Item = &Position> {
        self.of.values().flatten().map(|(_, at)| at)
    }
}

/// A place; both count from 1.
fn at(file: &Arc<str>, line: usize, column: usize) -> Position {
    Position {
        file: Arc::clone(file),
        line: u32::try_from(line).unwrap_or(u32::MAX),
        column: u32::try_from(column).unwrap_or(u32::MAX),
        path: String::new(),
    }
}

/// The text with `\n` at the end of each line, and the separator that its first line declares for spreadsheets, as
/// `sep=;`. That line is empty then.
fn plain(text: &[u8]) -> (Vec<u8>, Option<u8>) {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, after)) = rest.split_first() {
        // Some programs write the end of a line twice: `\r\r\n`.
        let end = [&b"\r\r\n"[..], b"\r\n", b"\r"];
        let end = end
            .into_iter()
            .find(|end| *first == b'\r' && rest.starts_with(end));
        plain.push(if end.is_some() { b'\n' } else { *first });
        rest = end.map_or(after, |end| &rest[end.len()..]);
    }
    let end = plain.iter().position(|byte| *byte == b'\n');
    let line = plain[..end.unwrap_or(plain.len())].to_ascii_lowercase();
    let line = line.strip_prefix(b"\"").unwrap_or(&line);
    let declared = line
        .strip_prefix(b"sep=")
        .and_then(|rest| rest.first().copied());
    if declared.is_some() {
        plain.drain(..end.unwrap_or(plain.len()));
    }
    (plain, declared)
}

impl Letters {
    /// For the names of columns.
    fn read_lossy(&self, cell: &[u8]) -> String {
        let page = match self {
            Self::CodePages(pages) => pages.first(),
            Self::Utf8 => None,
        };
        let text = page.and_then(|page| page.decode(cell));
        text.unwrap_or_else(|| String::from_utf8_lossy(cell).into_owned())
    }

    /// The text of a cell, if it is one.
    fn read(&self, cell: &[u8]) -> Result<String, String> {
        const SAVE: &str = "save the file as UTF-8";
        let pages = match self {
            Self::CodePages(pages) if !cell.is_ascii() => pages,
            _ => return Ok(String::from_utf8_lossy(cell).into_owned()),
        };
        let mut texts = pages
            .iter()
            .filter_map(|page| Some((page, page.decode(cell)?)));
        let Some((page, text)) = texts.next() else {
            return Err(format!(
                "the text is neither UTF-8, UTF-16 nor in a detectable code page; {SAVE}"
            ));
        };
        match texts.find(|(_, other)| *other != text) {
            None => Ok(text),
            Some((other, _)) => Err(format!(
                "the password has other letters in {} than in {}, and the file does not say which it is; {SAVE}",
                page.name(),
                other.name()
            )),
        }
    }
}

/// One line of a list.
struct Login<O> {
    owner: O,
    /// Plain text or a supported hash.
    password: String,
    is_disabled: bool,
}

struct RowReader<'a> {
    layout: &'a Layout,
    letters: &'a Letters,
}

impl RowReader<'_> {
    /// `None` for a comment or a repeated header. An error has the column in the line.
    fn read<O: Owner>(&self, row: &Row) -> Result<Option<Login<O>>, (usize, String)> {
        let layout = self.layout;
        let names = layout::column_names(row, |cell| self.letters.read_lossy(cell));
        if names == layout.header || row.is_comment() && (layout.name == 0 || row.width() == 1) {
            return Ok(None);
        }
        self.check_shape::<O>(row, &names)?;
        let (name, password) = (&row.cells[layout.name], &row.cells[layout.password]);
        let text = self
            .secret::<O>(name, password)
            .map_err(|why| (password.column, why))?;
        let owner = self.owner(name).map_err(|why| (name.column, why))?;
        let is_disabled = match layout.switch {
            Some((index, disabling)) => {
                let cell = &row.cells[index];
                boolean(cell).ok_or_else(|| (cell.column, "expected true or false".to_owned()))?
                    == disabling
            }
            None => false,
        };
        if is_disabled && !O::IS_USER {
            return Err((
                1,
                "the login is disabled, and must get no password; remove the line".to_owned(),
            ));
        }
        Ok(Some(Login {
            owner,
            password: text,
            is_disabled,
        }))
    }

    /// Refuses a row that may be something else than a login, or whose cells may have shifted.
    fn check_shape<O: Owner>(&self, row: &Row, names: &[String]) -> Result<(), (usize, String)> {
        let layout = self.layout;
        let separator = match layout.separator {
            b',' => "comma",
            b';' => "semicolon",
            b'\t' => "tab",
            b':' => "colon",
            _ => "separator",
        };
        if row.cells.len() < layout.width {
            let (width, noun) = (layout.width, O::A_NOUN);
            return Err((
                1,
                format!(
                    "expected {width} columns with {noun} and a password, separated by a {separator}"
                ),
            ));
        }
        let password = &row.cells[layout.password];
        if row.width() > layout.width || row.cells.len() > layout.cells {
            let why = format!(
                "a password with a {separator} must be quoted, and further columns need a header that names them"
            );
            return Err((password.column, why));
        }
        // An ID or a hash in the line proves that it is a login.
        let is_unproven = O::IS_USER
            && layout.content != Content::Hashes
            && !is_meant(&row.cells[layout.name], password);
        let is_label = |index: usize| {
            names
                .get(index)
                .is_some_and(|cell| layout::is_label::<O>(cell))
        };
        let why = if row.is_comment() && !row.cells[0].is_quoted {
            "the line may be a comment; remove it, or put its first cell into double quotes"
        } else if is_unproven
            && (is_label(layout.name)
                || is_label(layout.password)
                || login::is_date(&password.text))
        {
            "the line may be another header or a footer; remove it, or put its password alone into double quotes"
        } else {
            return Ok(());
        };
        Err((1, why.to_owned()))
    }

    fn owner<O: Owner>(&self, cell: &Cell) -> Result<O, String> {
        let text = self.letters.read(&cell.text);
        let text =
            text.map_err(|_| format!("the {} is not UTF-8; save the file as UTF-8", O::NOUN))?;
        let owner = O::parse(&text)?;
        let layout = self.layout;
        if O::IS_USER
            && layout.header.is_empty()
            && layout.content != Content::Hashes
            && !login::is_id(&cell.text)
        {
            return Err(format!(
                "a list of names needs a header, such as {}",
                O::HEADER
            ));
        }
        Ok(owner)
    }

    /// The password, or its hash.
    fn secret<O: Owner>(&self, name: &Cell, cell: &Cell) -> Result<String, String> {
        let content = self.layout.content;
        let written = String::from_utf8_lossy(cell.text.trim_ascii());
        let is_hash = match (content, PasswordHash::parse(&written)) {
            (Content::Hashes, _) | (_, Ok(_)) => true,
            (Content::Passwords, Err(error)) => error != password_hash::Error::Unsupported,
            (Content::PlainPasswords, Err(_)) => false,
        };
        if is_hash {
            O::check_hash(&written)?;
            return Ok(written.into_owned());
        }
        let text = self.password(name, cell)?;
        if content == Content::Passwords && login::resembles_hash(&text) {
            return Err(format!(
                "the password looks like a hash; if it is none, name its column plain_password. Otherwise, {}",
                if O::IS_USER {
                    login::FOREIGN_HASHES
                } else {
                    "remove the line"
                }
            ));
        }
        login::check_password(&text)?;
        Ok(text)
    }

    fn password(&self, id: &Cell, cell: &Cell) -> Result<String, String> {
        let mut text = self.letters.read(&cell.text)?;
        let is_meant = is_meant(id, cell);
        if self.layout.is_padded && !cell.is_quoted {
            if text.starts_with(' ') {
                text.remove(0);
            } else if self.layout.header.is_empty() {
                // Without a header, the space in the first line may belong to its password.
                let why = "the first password follows a space, and this one does not; write all lines alike";
                return Err(why.to_owned());
            }
        }
        if is_blank(text.as_bytes()) {
            return Ok(String::new());
        }
        if text.trim() != text && !is_meant {
            return Err(
                "the password begins or ends with a space: put this cell alone into quotes if the space belongs \
                 to it, else remove the space"
                    .to_owned(),
            );
        }
        login::password(&text, &self.letters.read_lossy(&id.text), is_meant)
    }
}

/// Whether quotes mark the password as literal. Quotes around every cell come from a program, and say nothing.
fn is_meant(name: &Cell, password: &Cell) -> bool {
    password.is_quoted && !name.is_quoted
}

fn boolean(cell: &Cell) -> Option<bool> {
    match &cell.text.trim_ascii().to_ascii_lowercase()[..] {
        b"true" | b"t" | b"yes" | b"y" | b"1" => Some(true),
        b"false" | b"f" | b"no" | b"n" | b"0" => Some(false),
        _ => None,
    }
}
