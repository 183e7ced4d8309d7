//! Reads the list of `mainstay user import`.

use std::path::Path;

use mainstay_files::password_hash::PasswordHash;
use mainstay_proto::mainstay::v1::{NewPassword, new_password::Value};

use super::{
    Error,
    report::Report,
    source::{PasswordList, UserName},
};
use crate::output::note;

/// Names and their passwords. Problems and notes go to standard error.
pub(crate) fn read_user_list(path: &Path) -> Result<Vec<(String, Vec<NewPassword>)>, Error> {
    let (list, findings) = PasswordList::<UserName>::read(path).map_err(|source| Error::File {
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
    let users = list.into_entries().map(|(UserName(name), passwords)| {
        let passwords = passwords
            .iter()
            .map(|(secret, _)| password(secret.reveal()));
        (name, passwords.collect())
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
