//! The rules for login names and attribute values. Everything that stores them checks here, so any export can be imported.

use crate::limits::{ATTRIBUTE_BYTES, LOGIN_NAME_BYTES};

/// It does not quote the text, which may be a misplaced secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidText {
    #[error("expected 1 to {LOGIN_NAME_BYTES} bytes, found {0}")]
    NameLength(usize),
    #[error("expected at most {ATTRIBUTE_BYTES} bytes, found {0}")]
    ValueLength(usize),
    #[error("it contains the control character {0:?}")]
    Control(char),
}

/// # Errors
/// If it is empty or too long, or has a control character.
pub fn check_login_name(name: &str) -> Result<(), InvalidText> {
    if !(1..=LOGIN_NAME_BYTES).contains(&name.len()) {
        return Err(InvalidText::NameLength(name.len()));
    }
    check_printable(name)
}

/// # Errors
/// If it is too long or has a control character.
pub fn check_attribute_value(value: &str) -> Result<(), InvalidText> {
    if value.len() > ATTRIBUTE_BYTES {
        return Err(InvalidText::ValueLength(value.len()));
    }
    check_printable(value)
}

fn check_printable(text: &str) -> Result<(), InvalidText> {
    let control = text.chars().find(|c| c.is_control());
    control.map_or(Ok(()), |c| Err(InvalidText::Control(c)))
}
