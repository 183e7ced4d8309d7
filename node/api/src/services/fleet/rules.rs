//! Rules of names, texts and labels of an import. Those of single requests are options in the `.proto` files.

use std::collections::BTreeMap;

use crate::context::to_proto::quoted;

const NAME: usize = 50;
const DESCRIPTION: usize = 256;
const LABELS: usize = 64;
const LABEL: usize = 63;

/// Whether a resource can have these.
pub(crate) fn check(
    name: &str,
    description: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if name.chars().count() > NAME || !name.chars().all(plain) {
        return Err(format!(
            "name: {} must be at most {NAME} characters from a-z, A-Z, 0-9, _ and -",
            quoted(name)
        ));
    }
    if description.chars().count() > DESCRIPTION {
        return Err(format!("description: longer than {DESCRIPTION} characters"));
    }
    if labels.len() > LABELS {
        return Err(format!("labels: at most {LABELS}, found {}", labels.len()));
    }
    let low = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-';
    for (key, value) in labels {
        let begins = key.starts_with(|c: char| c.is_ascii_lowercase());
        if !begins || key.len() > LABEL || !key.chars().all(low) {
            return Err(format!(
                "labels: the key {} must be 1 to {LABEL} characters from a-z, 0-9, _ and -, and begin with a letter",
                quoted(key)
            ));
        }
        if value.len() > LABEL || !value.chars().all(low) {
            return Err(format!(
                "labels: the value {} must be at most {LABEL} characters from a-z, 0-9, _ and -",
                quoted(value)
            ));
        }
    }
    Ok(())
}
