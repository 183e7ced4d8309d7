//! Mosquitto's `password_file`. No message quotes a line, which may contain a password.
//!
//! Where version 2.0 drops an entry and 2.1 refuses to start, this reports a problem.

use std::collections::BTreeMap;

use mainstay_core::limits::LOGIN_NAME_BYTES;
use mainstay_files::password_hash::PasswordHash;
use mainstay_proto::mainstay::v1::{NewPassword, new_password::Value};

use super::{
    diagnostics::Diagnostics,
    source::{Source, trim},
};

/// The passwords by user name.
pub(super) fn parse(
    source: &Source,
    diagnostics: &mut Diagnostics,
) -> BTreeMap<String, NewPassword> {
    let mut entries = BTreeMap::new();
    for (place, line) in source.lines(diagnostics) {
        if !line.contains(':') {
            diagnostics.warning(
                place,
                "the line has no colon and is skipped, as in Mosquitto",
            );
            continue;
        }
        let mut fields = line.split(':').filter(|field| !field.is_empty()).map(trim);
        let (name, password) = (fields.next().unwrap_or(""), fields.next().unwrap_or(""));
        if name.is_empty() || password.is_empty() {
            diagnostics.problem(place, "expected NAME:HASH, but one of them is empty");
        } else if fields.next().is_some() && !resembles_hash(password) {
            diagnostics.problem(
                place,
                "a plain text password cannot contain a colon: Mosquitto ignores what follows it",
            );
        } else if let Err(text) = check_name(name) {
            diagnostics.problem(place, text);
        } else if let Some((first, _)) = entries.insert(name, (place.clone(), password)) {
            diagnostics.problem(
                place,
                format!(
                    "the user {name:?} is also in line {}; keep one of them",
                    first.line
                ),
            );
        }
    }
    // Only a Mosquitto without TLS support reads plain text, and then in every line.
    let is_plain = !entries
        .values()
        .any(|(_, password)| resembles_hash(password));
    if is_plain && let Some((place, _)) = entries.values().next() {
        let text = "the passwords are plain text and will be hashed; a Mosquitto with TLS support accepts none of them";
        diagnostics.warning(place.path.display(), text);
    }
    let mut passwords = BTreeMap::new();
    for (name, (place, password)) in entries {
        let value = if is_plain {
            Value::Text(password.to_owned())
        } else {
            if let Err(error) = PasswordHash::parse(password) {
                diagnostics.problem(
                    place,
                    format!("the password of {name:?}: {error}; set it with mosquitto_passwd"),
                );
            }
            Value::Hash(password.to_owned())
        };
        passwords.insert(name.to_owned(), NewPassword { value: Some(value) });
    }
    passwords
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.len() > LOGIN_NAME_BYTES {
        return Err(format!(
            "the user name has {} bytes; the limit is {LOGIN_NAME_BYTES}",
            name.len()
        ));
    }
    if name.contains(char::is_control) {
        return Err("the user name contains a control character".to_owned());
    }
    Ok(())
}

/// Also a damaged hash, or one of another program, which must not become the password itself.
fn resembles_hash(password: &str) -> bool {
    password.starts_with("PBKDF2$")
        || password.starts_with('$') && password.matches('$').count() >= 2
}
