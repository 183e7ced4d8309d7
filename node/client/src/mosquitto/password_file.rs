//! Mosquitto's `password_file`. No message quotes a line, which may contain a password.
//!
//! Where version 2.0 drops an entry and 2.1 refuses to start, this reports a problem.

use std::collections::BTreeMap;

use mainstay_core::protocol::login_text::check_login_name;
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
        } else if let Err(text) = check_name(name) {
            diagnostics.problem(place, text);
        } else if let Err(error) = PasswordHash::parse(password) {
            // Only a Mosquitto without TLS support reads plain text. In any other, `old:!` locks a user out.
            let advice =
                "set it with mosquitto_passwd, or import plain text with `mainstay user import`";
            diagnostics.problem(
                place,
                format!("the password of {name:?}: {error}; {advice}"),
            );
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
    let password = |hash: &str| NewPassword {
        value: Some(Value::Hash(hash.to_owned())),
    };
    let entries = entries.into_iter();
    entries
        .map(|(name, (_, hash))| (name.to_owned(), password(hash)))
        .collect()
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    check_login_name(name).map_err(|reason| format!("invalid user name: {reason}"))
}
