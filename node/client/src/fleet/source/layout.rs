//! The separator and the columns of a password list, as its header names them.
//!
//! Any header or title could also be a user with a password. So only two kinds of file, whose lines cannot be mistaken,
//! need no header: Mosquitto's password file, and two columns with resource IDs.

use super::{
    login::{self, FOREIGN_HASHES},
    owner::Owner,
    table::{self, Row, Table, is_blank},
};

const SEPARATORS: [u8; 5] = *b",;\t|:";
/// Titles may precede the header, but not more than this.
const MAX_TITLES: usize = 10;

// Column names are compared in lower case, without spaces, `_` and `-`.
const PASSWORD_NAMES: [&str; 6] = [
    "password",
    "mqttpassword",
    "passwd",
    "pass",
    "pwd",
    "пароль",
];
const HASH_NAMES: [&str; 3] = ["passwordhash", "hashedpassword", "hash"];
const ENABLED_NAMES: [&str; 4] = ["enabled", "isenabled", "active", "isactive"];
const DISABLED_NAMES: [&str; 2] = ["disabled", "isdisabled"];
/// Columns that only describe a login. Any other may restrict it, and ignoring that would grant more than the old broker did.
const HARMLESS_NAMES: &str = "no № name displayname fullname firstname lastname devicename email description comment comments \
                              note notes site location model serial serialnumber registryid created createdat updatedat \
                              issuperuser название имя описание комментарий примечание";
/// Words that mark a line below the header as another header or a footer, besides the column names.
const LABELS: [&str; 9] = [
    "device",
    "secret",
    "token",
    "total",
    "count",
    "sum",
    "rows",
    "итого",
    "всего",
];

/// What the password column contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Passwords or supported hashes. A value that resembles another hash is ambiguous.
    Passwords,
    /// Passwords or supported hashes. The header says that a value which resembles another hash is a password.
    PlainPasswords,
    Hashes,
}

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) separator: u8,
    pub(super) name: usize,
    pub(super) password: usize,
    pub(super) content: Content,
    /// The column that says whether a login is enabled, and the value that disables it.
    pub(super) switch: Option<(usize, bool)>,
    /// The number of columns, without empty ones at the end.
    pub(super) width: usize,
    /// The number of cells in the first row. A row with more may have a password that ends with a separator.
    pub(super) cells: usize,
    /// The first line after titles and header.
    pub(super) first_line: usize,
    /// Whether the first row has a space after the separator, which is then no part of a password.
    pub(super) is_padded: bool,
    /// The normalized column names; empty without a header.
    pub(super) header: Vec<String>,
    /// Descriptions of the columns and titles that are not read.
    pub(super) ignored: Vec<String>,
}

impl Layout {
    /// `declared` is the separator of a `sep=` line, and `decode` turns a cell into text. An error has a line number.
    pub(super) fn find<O: Owner>(
        text: &[u8],
        declared: Option<u8>,
        decode: impl Fn(&[u8]) -> String,
    ) -> Result<Self, (usize, String)> {
        if is_mosquitto_file(text) {
            return Ok(Self {
                content: Content::Hashes,
                ..Self::of_two_columns(b':', 0, 1)
            });
        }
        let separators = declared.into_iter().chain(SEPARATORS);
        let starts = separators.filter_map(|separator| {
            let (titles, row) = first_row::<O>(text, separator, &decode)?;
            let layout = match Self::of_header::<O>(separator, &row, &decode) {
                Some(layout) => layout,
                None => Ok(Self::of_two_columns(
                    separator,
                    O::id_column(&row)?,
                    row.line,
                )),
            };
            let layout = layout.map(|layout| Self {
                cells: row.cells.len(),
                is_padded: row.cells[layout.password].text.starts_with(b" "),
                ..layout
            });
            Some((row.line, titles, layout))
        });
        let Some((line, titles, layout)) = starts.min_by_key(|(line, ..)| *line) else {
            return Err((1, missing_header::<O>(text)));
        };
        let mut layout = layout.map_err(|why| (line, why))?;
        let titles = titles
            .iter()
            .map(|line| format!("the title in line {line}"));
        layout.ignored.extend(titles);
        Ok(layout)
    }

    fn of_two_columns(separator: u8, name: usize, first_line: usize) -> Self {
        Self {
            separator,
            name,
            password: usize::from(name == 0),
            content: Content::Passwords,
            switch: None,
            width: 2,
            cells: 2,
            first_line,
            is_padded: false,
            header: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// `None` if the row is not a header.
    fn of_header<O: Owner>(
        separator: u8,
        row: &Row,
        decode: impl Fn(&[u8]) -> String,
    ) -> Option<Result<Self, String>> {
        let header = column_names(row, &decode);
        let (name, (password, content)) = login_columns::<O>(&header)?;
        let mut layout = Self {
            password,
            content,
            width: header.len(),
            ..Self::of_two_columns(separator, name, row.line + 1)
        };
        for (index, column) in header.iter().enumerate() {
            if index == name || index == password {
                continue;
            }
            let shown = match decode(&row.cells[index].text).trim() {
                "" => format!("column {}", index + 1),
                written => format!("the column {written:?}"),
            };
            let is_disabled = DISABLED_NAMES.contains(&&**column);
            if layout.switch.is_none() && (is_disabled || ENABLED_NAMES.contains(&&**column)) {
                layout.switch = Some((index, is_disabled));
            } else if let Some(why) = refusal::<O>(index, column, &header[name]) {
                return Some(Err(format!("{shown} {why}")));
            } else {
                layout.ignored.push(shown);
            }
        }
        Some(Ok(Self { header, ..layout }))
    }
}

/// The normalized cells of a row, without empty ones at the end.
pub(super) fn column_names(row: &Row, decode: impl Fn(&[u8]) -> String) -> Vec<String> {
    let is_ignored = |c: char| c.is_whitespace() || c == '_' || c == '-';
    let cells = row.cells[..row.width()].iter();
    cells
        .map(|cell| decode(&cell.text).to_lowercase().replace(is_ignored, ""))
        .collect()
}

/// The columns of the name and of the password, if these are the column names of a header.
pub(super) fn login_columns<O: Owner>(header: &[String]) -> Option<(usize, (usize, Content))> {
    let position = |known: &&str| header.iter().position(|column| column == known);
    let name = O::COLUMN_NAMES.iter().find_map(position)?;
    let password = header.iter().enumerate().find_map(|(index, column)| {
        let content = match column.as_str() {
            "plainpassword" => Content::PlainPasswords,
            column if PASSWORD_NAMES.contains(&column) => Content::Passwords,
            column if HASH_NAMES.contains(&column) => Content::Hashes,
            _ => return None,
        };
        Some((index, content))
    })?;
    Some((name, password))
}

/// Whether a normalized cell is a word of headers and footers.
pub(super) fn is_label<O: Owner>(cell: &str) -> bool {
    let lists: [&[&str]; 4] = [O::COLUMN_NAMES, &PASSWORD_NAMES, &HASH_NAMES, &LABELS];
    lists
        .iter()
        .any(|list| list.contains(&cell.trim_end_matches(':')))
}

/// Why a further column cannot be ignored.
fn refusal<O: Owner>(index: usize, column: &str, name_column: &str) -> Option<String> {
    // pandas writes row numbers into a first column without a name.
    if column.starts_with('#') || index == 0 && column.is_empty() {
        return None;
    }
    let has = |parts: &str| parts.split(' ').any(|part| column.contains(part));
    if has("salt") {
        Some(format!(
            "means that the passwords are hashes; {FOREIGN_HASHES}"
        ))
    } else if has("pass pwd hash secret парол") {
        Some(
            "may also contain passwords; remove or rename the one that is not to be imported"
                .to_owned(),
        )
    } else if column == name_column {
        Some("appears twice; remove one".to_owned())
    } else if name_column == "name" && O::COLUMN_NAMES.contains(&column) {
        Some("may be the login, and so may `name`; rename the right one to `username`".to_owned())
    } else if O::COLUMN_NAMES.contains(&column)
        || HARMLESS_NAMES.split(' ').any(|known| known == column)
    {
        None
    } else {
        let why = "may restrict a login, and cannot be imported; remove the lines that it restricts, then remove the column \
                   or put # before its name";
        Some(why.to_owned())
    }
}

/// The first row with several cells that is not a comment, and the lines of the titles above it.
fn first_row<O: Owner>(
    text: &[u8],
    separator: u8,
    decode: impl Fn(&[u8]) -> String,
) -> Option<(Vec<usize>, Row)> {
    let text = table::without_spaces_before_quotes(text, separator);
    let mut titles = Vec::new();
    for row in Table::new(&text, separator) {
        let row = row.ok().filter(|_| titles.len() <= MAX_TITLES)?;
        // A spreadsheet's column of row numbers is named `#`.
        if row.is_comment() && login_columns::<O>(&column_names(&row, &decode)).is_none() {
            continue;
        }
        if row.width() > 1 {
            return Some((titles, row));
        }
        titles.push(row.line);
    }
    None
}

/// Whether the first entry is `NAME:HASH`. This precedes the search for a separator, since an Argon2 hash contains commas.
fn is_mosquitto_file(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n');
    let first = lines.find(|line| !is_blank(line) && !table::is_comment(line));
    let password = first.and_then(|line| line.split(|byte| *byte == b':').nth(1));
    password.is_some_and(|password| login::is_crypt_hash(password.trim_ascii()))
}

fn missing_header<O: Owner>(text: &[u8]) -> String {
    let header = format!(
        "expected a header, such as {}, before any other line with a separator",
        O::HEADER
    );
    match text.trim_ascii_start().first() {
        Some(b'[' | b'{') => {
            format!("JSON cannot be imported: {header}. Of hashes, {FOREIGN_HASHES}")
        }
        _ => header,
    }
}
