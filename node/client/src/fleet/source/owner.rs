//! Whom the passwords of a list belong to: a resource with an ID, or a user with a name.

use mainstay_core::{ids::ResourceId, limits::LOGIN_NAME_BYTES};
use mainstay_files::password_hash::{self, PasswordHash};

use super::{
    login::{self, FOREIGN_HASHES},
    table::Row,
};

pub(in crate::fleet) trait Owner: Clone + Ord {
    /// In messages: `ID`, and `an ID`.
    const NOUN: &str;
    const A_NOUN: &str;
    const HEADER: &str;
    /// The normalized names of its column, in order of preference.
    const COLUMN_NAMES: &[&str];
    /// A list can disable a user, and gives it one password. A resource stays as exported, and can have several.
    const IS_USER: bool;

    fn parse(cell: &str) -> Result<Self, String>;

    fn check_hash(hash: &str) -> Result<(), String>;

    /// The column with a resource ID, by which a list without a header is recognized.
    fn id_column(first: &Row) -> Option<usize>;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::fleet) struct UserName(pub(in crate::fleet) String);

impl Owner for ResourceId {
    const NOUN: &str = "ID";
    const A_NOUN: &str = "an ID";
    const HEADER: &str = "id,password";
    const COLUMN_NAMES: &[&str] = &[
        "deviceid",
        "id",
        "идентификатор",
        "username",
        "login",
        "user",
        "логин",
    ];
    const IS_USER: bool = false;

    fn parse(cell: &str) -> Result<Self, String> {
        login::id(cell)
    }

    fn check_hash(_: &str) -> Result<(), String> {
        Err("this is a password hash, not a password; import Mosquitto's files with `mainstay import mosquitto \
             mosquitto.conf`, or its password file alone with `mainstay user import FILE`"
            .to_owned())
    }

    fn id_column(first: &Row) -> Option<usize> {
        (0..2).find(|column| login::is_id(&first.cells[*column].text))
    }
}

impl Owner for UserName {
    const NOUN: &str = "name";
    const A_NOUN: &str = "a name";
    const HEADER: &str = "name,password";
    const COLUMN_NAMES: &[&str] = &[
        "username",
        "mqttusername",
        "loginname",
        "login",
        "логин",
        "имяпользователя",
        "user",
        "name",
        "userid",
        "id",
        "deviceid",
    ];
    const IS_USER: bool = true;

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
        match PasswordHash::parse(hash) {
            Ok(_) => Ok(()),
            Err(password_hash::Error::Unsupported) => {
                Err(format!("not a supported password hash; {FOREIGN_HASHES}"))
            }
            Err(error) => Err(format!("{error}; {FOREIGN_HASHES}")),
        }
    }

    /// An ID in the second column may be the password of a user, and 20 letters may be the name of a column.
    fn id_column(first: &Row) -> Option<usize> {
        let text = &first.cells[0].text;
        (login::is_id(text) && text.iter().any(u8::is_ascii_digit)).then_some(0)
    }
}
