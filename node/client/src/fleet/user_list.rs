//! Reads the list of `mainstay user import`.

use std::path::Path;

use mainstay_files::password_hash::PasswordHash;
use mainstay_proto::mainstay::v1::{NewPassword, UserSpec, new_password::Value};

use super::{
    Error,
    report::Report,
    source::{PasswordList, UserName},
};
use crate::output::note;

/// The users, with their name, password and whether they are disabled. Problems and notes go to standard error.
pub(crate) fn read_user_list(path: &Path) -> Result<Vec<UserSpec>, Error> {
    let (mut list, findings) =
        PasswordList::<UserName>::read(path).map_err(|source| Error::File {
            path: path.to_owned(),
            source,
        })?;
    let mut report = Report::default();
    for problem in &findings.problems {
        report.problem(problem);
    }
    for text in &findings.notes {
        note(&format!("note: {text}"));
    }
    if report.problems > 0 {
        return Err(Error::Problems {
            count: report.problems,
        });
    }
    let disabled = std::mem::take(&mut list.disabled);
    let users = list.into_entries().map(|(name, passwords)| UserSpec {
        disabled: disabled.contains(&name),
        name: name.0,
        passwords: passwords
            .iter()
            .map(|(secret, _)| password(secret.reveal()))
            .collect(),
        ..UserSpec::default()
    });
    Ok(users.collect())
}

fn password(text: &str) -> NewPassword {
    let value = match PasswordHash::parse(text) {
        Ok(_) => Value::Hash(text.to_owned()),
        Err(_) => Value::Text(text.to_owned()),
    };
    NewPassword { value: Some(value) }
}
