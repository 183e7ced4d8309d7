//! Whom the passwords of a list belong to: a resource with an ID, or a user with a name.

use mainstay_core::{ids::ResourceId, limits::LOGIN_NAME_BYTES};
use mainstay_files::password_hash::PasswordHash;

use super::{
    columns::{self, Columns},
    login,
    table::BadRow,
};

pub(in crate::fleet) trait Owner: Ord + Sized {
    /// In messages: `ID`, and `an ID`.
    const NOUN: &str;
    const A_NOUN: &str;

    fn parse(cell: &str) -> Result<Self, String>;

    /// Of a cell that has the form of a password hash.
    fn check_hash(hash: &str) -> Result<(), String>;

    fn separator(text: &[u8], declared: Option<u8>) -> Result<u8, BadRow>;

    fn columns(
        text: &[u8],
        separator: u8,
        read: impl Fn(&[u8]) -> String,
    ) -> Result<Columns, BadRow>;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::fleet) struct UserName(pub(in crate::fleet) String);

impl Owner for ResourceId {
    const NOUN: &str = "ID";
    const A_NOUN: &str = "an ID";

    fn parse(cell: &str) -> Result<Self, String> {
        login::id(cell)
    }

    fn check_hash(_: &str) -> Result<(), String> {
        Err("this is a password hash, not a password; import Mosquitto's files with `mainstay import mosquitto \
             mosquitto.conf`, or its password file alone with `mainstay user import FILE`"
            .to_owned())
    }

    fn separator(text: &[u8], declared: Option<u8>) -> Result<u8, BadRow> {
        Ok(columns::separator(text, declared))
    }

    fn columns(
        text: &[u8],
        separator: u8,
        read: impl Fn(&[u8]) -> String,
    ) -> Result<Columns, BadRow> {
        Columns::find(text, separator, read)
    }
}

impl Owner for UserName {
    const NOUN: &str = "name";
    const A_NOUN: &str = "a name";

    fn parse(cell: &str) -> Result<Self, String> {
        let name = login::unwrapped(cell);
        let why = if name.is_empty() {
            "the name is missing".to_owned()
        } else if name.len() > LOGIN_NAME_BYTES {
            format!("the name is longer than {LOGIN_NAME_BYTES} bytes")
        } else if name.contains(char::is_control) {
            "the name has a control character".to_owned()
        } else if name.contains(char::REPLACEMENT_CHARACTER) {
            "the name has lost a letter; enter it again, and save the file as UTF-8".to_owned()
        } else if name.contains(|c: char| login::ACCENTS.contains(&c)) {
            "the name has a combining accent, which clients rarely send; enter the letter again, or use `user add`"
                .to_owned()
        } else if login::is_number_of_spreadsheet(name) {
            "a spreadsheet has rounded the name as a number; format its column as text, and enter it again".to_owned()
        } else {
            return Ok(Self(name.to_owned()));
        };
        Err(why)
    }

    fn check_hash(hash: &str) -> Result<(), String> {
        PasswordHash::parse(hash)
            .map(drop)
            .map_err(|error| error.to_string())
    }

    fn separator(text: &[u8], declared: Option<u8>) -> Result<u8, BadRow> {
        declared.map_or_else(|| columns::separator_of_names(text), Ok)
    }

    fn columns(
        text: &[u8],
        separator: u8,
        read: impl Fn(&[u8]) -> String,
    ) -> Result<Columns, BadRow> {
        Columns::of_names(text, separator, read)
    }
}
