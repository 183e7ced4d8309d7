//! What a cell says: an ID or a password, and what programs make of either on the way.
//!
//! No message shows a cell.

use mainstay_core::ids::{BadResourceId, ResourceId};
use mainstay_files::code_page;

pub(super) const FOREIGN_HASHES: &str = "only Mosquitto's hashes and Argon2id can be imported; to take over passwords from \
                                         the old broker at each first login, use `mainstay issuer set --mqtt`";

const MIN_LENGTH: usize = 14;
const MIN_CLASSES: usize = 3;
/// An MD5 digest in base64.
const MIN_HASH_LENGTH: usize = 24;
/// Characters that nobody sees: of no width, and marks of direction. Those that join emoji and Persian letters are none.
const INVISIBLE: [char; 8] = [
    '\u{ad}', '\u{200b}', '\u{200e}', '\u{200f}', '\u{202a}', '\u{202c}', '\u{2060}', '\u{feff}',
];
/// What people and programs put around a text, in any language.
const QUOTES: &str = "\"'`´“”„‟«»‘’‚‹›";
/// What exports write in place of a password that is unset.
const NO_VALUE: [&str; 9] = [
    "null",
    "\\n",
    "none",
    "n/a",
    "nil",
    "nan",
    "undefined",
    "redacted",
    "hidden",
];
/// Accents that stand as characters of their own behind their letter.
pub(super) const ACCENTS: std::ops::RangeInclusive<char> = '\u{300}'..='\u{36f}';

/// The text of a cell without what cannot belong to an ID: spaces, and the signs by which a spreadsheet is told to take
/// a number for a text.
pub(super) fn unwrapped(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || is_unseen(c));
    formula(text).unwrap_or_else(|| text.strip_prefix('\'').unwrap_or(text))
}

fn is_unseen(c: char) -> bool {
    INVISIBLE.contains(&c) || (c.is_control() && c != '\t')
}

/// The text of a formula that is nothing but this text: `="text"`.
fn formula(text: &str) -> Option<&str> {
    text.strip_prefix("=\"")?.strip_suffix('"')
}

/// The password of a cell, without the signs by which a spreadsheet is told to take it for a text; `id` is the cell of
/// its ID. Where `is_meant`, quotes around this cell alone say that all in it belongs to the password.
pub(super) fn password(text: &str, id: &str, is_meant: bool) -> Result<String, String> {
    const ELSE: &str = "put this cell alone into double quotes if";
    let is_marked = id.trim_start().starts_with('\'') && text.starts_with('\'');
    let inner = formula(text);
    let is_enclosed =
        text.chars().count() > 1 && text.starts_with(is_quote) && text.ends_with(is_quote);
    if is_enclosed && (is_marked || !is_meant) {
        return Err(format!(
            "the password is in quotes that are not CSV quotes; {ELSE} they belong to it, else remove them"
        ));
    }
    let text = match inner {
        Some(inner) if inner.replace("\"\"", "").contains('"') => {
            return Err("the password is a formula; put its result into the cell".to_owned());
        }
        Some(inner) => inner.replace("\"\"", "\""),
        None if is_marked => text[1..].to_owned(),
        None if text.starts_with('\'') && !is_meant => {
            return Err(format!(
                "the password begins with an apostrophe, as spreadsheets mark a text; {ELSE} it belongs to the \
                 password, else remove it"
            ));
        }
        None => text.to_owned(),
    };
    if text.contains("??") && !is_meant {
        return Err(format!(
            "the password has ?? as programs write for letters that they cannot save; {ELSE} it belongs to the \
             password, else enter it again, and save the file as UTF-8"
        ));
    }
    let bare = text.trim_matches(['(', ')', '<', '>', '[', ']']);
    let is_masked = text.chars().all(|c| "*•!-".contains(c));
    if (is_masked || NO_VALUE.iter().any(|word| bare.eq_ignore_ascii_case(word))) && !is_meant {
        return Err(format!(
            "the password is a placeholder for one that is unset, hidden or locked; {ELSE} it is the password, else \
             remove the line"
        ));
    }
    Ok(text)
}

fn is_quote(c: char) -> bool {
    QUOTES.contains(c)
}

/// The ID of a cell.
pub(super) fn id(text: &str) -> Result<ResourceId, String> {
    let text = unwrapped(text);
    if is_number_of_spreadsheet(text) {
        return Err("a spreadsheet has made a number of the ID; \
                    give its column the format Text there, and enter the ID again"
            .to_owned());
    }
    // No two IDs differ in capitals alone, and programs put them at the beginning of a cell.
    let parsed = text.to_ascii_lowercase().parse();
    parsed.map_err(|error: BadResourceId| error.to_string())
}

pub(super) fn is_id(cell: &[u8]) -> bool {
    let text = std::str::from_utf8(cell).unwrap_or_default();
    unwrapped(text).parse::<ResourceId>().is_ok()
}

/// Such as `1.23457E+19`, of which the rest of the digits is lost.
pub(super) fn is_number_of_spreadsheet(text: &str) -> bool {
    let Some((number, exponent)) = text.split_once(['E', 'e']) else {
        return false;
    };
    let is_digits = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_digit());
    let (whole, rest) = number.split_once(['.', ',']).unwrap_or((number, "0"));
    let whole = whole.strip_prefix('-').unwrap_or(whole);
    exponent.strip_prefix(['+', '-']).is_some_and(is_digits) && is_digits(whole) && is_digits(rest)
}

/// Whether a spreadsheet took the text for a formula and wrote its error: `#NAME?`, `#ИМЯ?`, `#####`.
fn is_error_of_spreadsheet(text: &str) -> bool {
    let is_sign = |c: char| c.is_uppercase() || "#/0!?".contains(c);
    text.len() > 1
        && text.starts_with('#')
        && text.ends_with(['?', '!', '#', 'A', 'Д'])
        && text.chars().all(is_sign)
}

/// Refuses a password that a program has damaged on the way.
pub(super) fn check_password(password: &str) -> Result<(), String> {
    let length = password.chars().count();
    if length == 0 {
        return Err("the password is missing".to_owned());
    }
    let damage = if password.contains(['\n', '\r']) {
        Some("has a line break; does its quote end on another line?")
    } else if is_number_of_spreadsheet(password.trim()) {
        Some(
            "is a number as spreadsheets write long ones; give its column the format Text there, and enter it again",
        )
    } else if length < MIN_LENGTH && is_error_of_spreadsheet(password) {
        Some(
            "was taken for a formula by a spreadsheet; give its column the format Text there, and enter it again",
        )
    } else if password.contains(char::REPLACEMENT_CHARACTER) {
        Some(
            "has lost a letter when the file was saved; enter it again, and save the file as UTF-8",
        )
    } else if code_page::before_misreading(password).is_some()
        || code_page::is_misread_russian(password)
    {
        Some("has other letters since a program read the file in a wrong code page; enter it again")
    } else if password.contains(is_unseen) {
        Some("has an invisible character; enter it again")
    } else if password.contains(|c: char| ACCENTS.contains(&c)) {
        Some("has a combining accent; enter the letter again")
    } else {
        None
    };
    damage.map_or(Ok(()), |damage| Err(format!("the password {damage}")))
}

/// The API's rule for new passwords. Imported ones need not meet it.
pub(crate) fn is_strong_password(password: &str) -> bool {
    let has = |kind: fn(char) -> bool| usize::from(password.chars().any(kind));
    let classes = has(|c| c.is_lowercase())
        + has(|c| c.is_uppercase())
        + has(|c| c.is_ascii_digit())
        + has(|c| !c.is_alphanumeric());
    password.chars().count() >= MIN_LENGTH && classes >= MIN_CLASSES
}

/// Whether a text begins as `$SCHEME$`, like the hashes of crypt(3), `mosquitto_passwd` and `htpasswd`, even damaged ones.
pub(super) fn is_crypt_hash(text: &[u8]) -> bool {
    let is_scheme = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    let mut parts = text.split(|byte| *byte == b'$');
    matches!(
        (parts.next(), parts.next(), parts.next()),
        (Some([]), Some(scheme @ [_, ..]), Some(_)) if scheme.iter().all(is_scheme)
    )
}

/// Whether a text has the form in which some database or broker stores hashes. A random password can have it too.
pub(super) fn resembles_hash(text: &str) -> bool {
    const SCHEMES: [&str; 7] = [
        "pbkdf2", "scram", "scrypt", "bcrypt", "argon2", "sha", "md5",
    ];
    // A `!` locks an account in /etc/shadow.
    let text = text.trim_start_matches('!').to_ascii_lowercase();
    // LDAP, Dovecot and Spring write `{SSHA}…` or `{PLAIN}…`, and Jasypt `ENC(…)`.
    let label = text.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let is_labelled = label.is_some_and(|(scheme, rest)| {
        scheme.len() >= 3
            && !rest.is_empty()
            && scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    });
    let is_encrypted = text.starts_with("enc(") && text.ends_with(')');
    // ASP.NET Identity writes a version and the number of its algorithm, in base64.
    let is_asp_net = text.starts_with("aqaaaa") && text.len() >= MIN_HASH_LENGTH;
    // Django and mosquitto-go-auth write `pbkdf2_sha256$…` and `PBKDF2$…`.
    let is_named =
        SCHEMES.iter().any(|scheme| text.starts_with(scheme)) && text.matches('$').count() >= 2;
    is_labelled
        || is_encrypted
        || is_asp_net
        || text.len() >= MIN_HASH_LENGTH && (is_named || is_crypt_hash(text.as_bytes()))
        || text.split([':', '$']).any(is_digest)
}

/// Whether a text in lower case has the length and alphabet of an MD5, SHA-1 or SHA-2 digest.
fn is_digest(text: &str) -> bool {
    // MySQL and PostgreSQL add a prefix.
    let hex = ["*", "md5", "0x", "\\x"]
        .iter()
        .find_map(|prefix| text.strip_prefix(prefix))
        .unwrap_or(text);
    let is_hex = [32, 40, 56, 64, 96, 128].contains(&hex.len())
        && hex.chars().all(|c| c.is_ascii_hexdigit());
    // Without padding, only SHA-2 counts, and RabbitMQ's salted SHA-256: shorter passwords are too common.
    let lengths: &[usize] = if text.ends_with('=') {
        &[24, 28, 44, 88, 92]
    } else {
        &[43, 48, 86]
    };
    // The URL-safe alphabet counts only with padding, since generated passwords have it too.
    let signs = if text.ends_with('=') { "+/=-_" } else { "+/=" };
    is_hex
        || lengths.contains(&text.len())
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// Whether a cell begins with a date such as `2027-01-09` or `9.1.2027`.
pub(super) fn is_date(cell: &[u8]) -> bool {
    let date = cell
        .trim_ascii()
        .split(|byte| b" T".contains(byte))
        .next()
        .unwrap_or_default();
    let parts = date.split(|byte| b"-./".contains(byte));
    let digits = parts.map(|part| part.iter().all(u8::is_ascii_digit).then_some(part.len()));
    matches!(
        digits.collect::<Option<Vec<_>>>().as_deref(),
        Some([4, 1..=2, 1..=2] | [1..=2, 1..=2, 4])
    )
}
