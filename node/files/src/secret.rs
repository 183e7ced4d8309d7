//! Secret references: `${secret.NAME}` stands for the file NAME of the node's `secrets.directory`.
//!
//! Nothing is cached, so a reader always gets the current value. No error has a value or a path, since tenants see them.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::text;

/// How every reference begins.
pub const PREFIX: &str = "${secret.";
/// As much as the largest field that takes a reference, a bundle of CA certificates.
const MAX_BYTES: u64 = 64 * 1024;
/// As for the keys of a Kubernetes Secret.
const NAME_BYTES: usize = 253;

/// The default one has no directory.
#[derive(Clone, Debug, Default)]
pub struct SecretDirectory {
    path: Option<Arc<Path>>,
    node: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the secret {name} on node {node}: {problem}")]
pub struct UnreadableSecret {
    name: String,
    node: Arc<str>,
    problem: String,
}

/// It does not quote the text, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected ${{secret.NAME}} as the whole value, with a NAME of letters, digits, _, . and - that begins with a letter or digit"
)]
pub struct InvalidReference;

/// The name in a reference, or `None` for a literal value.
///
/// # Errors
/// The text contains [`PREFIX`] and is no reference. Taking it literally would hide the mistake.
pub fn reference(text: &str) -> Result<Option<&str>, InvalidReference> {
    if !text.contains(PREFIX) {
        return Ok(None);
    }
    let name = text
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.strip_suffix('}'));
    name.filter(|name| is_name(name))
        .map(Some)
        .ok_or(InvalidReference)
}

/// How much a literal secret resembles a variable. Nothing expands one, so every reader of the file would know the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookalike {
    /// A real secret can look like this, such as `$ECRET_PASS` or `{{Winter2026}}`.
    Possible,
    /// A whole `${NAME}`, or a near miss of a reference, such as `${secrets.NAME}` or `{{secret.NAME}}`.
    Certain,
}

/// `None` for a reference, and for an ordinary secret.
pub fn lookalike(text: &str) -> Option<Lookalike> {
    if text.contains(PREFIX) {
        return None;
    }
    let (text, lowercase) = (text.trim(), text.trim().to_ascii_lowercase());
    let between = |start: &str, end: &str| text.strip_prefix(start)?.strip_suffix(end);
    let is_variable = |name: &str| is_name(name.trim().trim_start_matches('_'));
    let names_secret = |rest: &str, separators: &[char]| {
        let rest = rest.trim_start().strip_prefix("secret");
        rest.is_some_and(|rest| {
            rest.strip_prefix('s')
                .unwrap_or(rest)
                .starts_with(separators)
        })
    };
    let bare = lowercase.trim_start_matches(['$', '#', '{', '(', ' ']);
    let sigils = &lowercase[..lowercase.len() - bare.len()];
    let mut expansions = lowercase.split("${").skip(1);
    if between("${", "}").is_some_and(|name| name.split(':').next().is_some_and(is_variable))
        || sigils.contains(['$', '{']) && names_secret(bare, &['.'])
        || expansions
            .clone()
            .any(|rest| names_secret(rest, &['.', ':', '/', '[', ' ']))
    {
        return Some(Lookalike::Certain);
    }
    let is_shell_variable = text.strip_prefix('$').is_some_and(|name| {
        name.contains('_')
            && name
                .bytes()
                .all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    });
    let brackets = [("${", "}"), ("$(", ")"), ("{{", "}}")];
    let is_possible = is_shell_variable
        || brackets
            .into_iter()
            .any(|(start, end)| between(start, end).is_some())
        || !sigils.is_empty() && names_secret(bare, &['.'])
        || expansions.any(|rest| {
            rest.split_once('}')
                .is_some_and(|(name, _)| is_variable(name))
        });
    is_possible.then_some(Lookalike::Possible)
}

/// The argument of a flag that takes a file, if it is meant as a reference.
pub fn in_place_of_file(argument: &Path) -> Option<&str> {
    argument.to_str().filter(|text| text.starts_with(PREFIX))
}

impl SecretDirectory {
    /// `node` is this node's name, for errors.
    pub fn new(path: Option<PathBuf>, node: &str) -> Self {
        Self {
            path: path.map(Arc::from),
            node: node.into(),
        }
    }

    /// `None` without a directory, and for an invalid name.
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        let directory = self.path.as_ref().filter(|_| is_name(name))?;
        Some(directory.join(name))
    }

    /// The text of the file, without a byte order mark and trailing white space. It blocks.
    ///
    /// # Errors
    /// The file is missing, empty, too large or not text.
    pub fn read(&self, name: &str) -> Result<String, UnreadableSecret> {
        let value = match self.path(name) {
            Some(path) => read_file(&path),
            None if self.path.is_none() => Err("secrets.directory is not set".to_owned()),
            None => Err(InvalidReference.to_string()),
        };
        value.map_err(|problem| self.unreadable(name, problem))
    }

    /// The error for a secret whose value its reader cannot use. `problem` must not quote the value.
    pub fn unreadable(&self, name: &str, problem: String) -> UnreadableSecret {
        UnreadableSecret {
            name: name.to_owned(),
            node: Arc::clone(&self.node),
            problem,
        }
    }
}

/// Excludes paths, and the hidden entries of a Kubernetes volume.
fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    name.len() <= NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}

fn read_file(path: &Path) -> Result<String, String> {
    let describe = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => "secrets.directory has no such file".to_owned(),
        _ => error.to_string(),
    };
    // Opening a pipe would wait for its writer.
    if !fs::metadata(path).map_err(describe)?.is_file() {
        return Err("expected a regular file".to_owned());
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(describe)?.take(MAX_BYTES + 1);
    file.read_to_end(&mut bytes).map_err(describe)?;
    if file.limit() == 0 {
        return Err(format!("the file is larger than {} KiB", MAX_BYTES / 1024));
    }
    let text = text::decode(&bytes).map_err(|_| "expected text in UTF-8 or UTF-16".to_owned())?;
    match text.trim_end() {
        // An empty value would turn authentication off while the file is rewritten.
        "" => Err("the file is empty".to_owned()),
        value => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_variable_or_a_near_miss_is_certainly_a_mistake() {
        let certain = [
            "${secrets.hook}",
            "${HOOK_PASSWORD}",
            "${PASSWORD:-x}",
            "${secret[hook]}",
            "${ secret.hook }",
            "$secret.hook",
            "{{secret.hook}}",
            "$(secrets.hook)",
            "${Secret.hook",
            "#{secret.hook}",
            "key=${secret:hook}",
        ];
        let possible = [
            "${Winter 2026!}",
            "Bearer ${TOKEN}",
            "$(HOOK)",
            "$ECRET_PASS",
            "{{ .Values.password }}",
            "{{Winter2026}}",
            "#secret.garden9",
            "x9${a}Kq2-long",
        ];
        let ordinary = [
            "${secret.hook}",
            "secret.1",
            "pa$$word",
            "$UPER",
            "a${b",
            "x${%}y",
            "{json}",
            "${secretary",
        ];
        for (texts, expected) in [
            (&certain[..], Some(Lookalike::Certain)),
            (&possible, Some(Lookalike::Possible)),
            (&ordinary, None),
        ] {
            for text in texts {
                assert_eq!(lookalike(text), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_reference_is_a_whole_value_with_a_plain_name() {
        assert_eq!(reference("${secret.db-1_a.key}"), Ok(Some("db-1_a.key")));
        for literal in ["", "hunter2", "${other}", "$secret.a"] {
            assert_eq!(reference(literal), Ok(None));
        }
        for invalid in [
            "${secret.}",
            "${secret.a",
            "${secret...data}",
            "${secret.a/../../b}",
            "${secret./a}",
            "Bearer ${secret.a}",
            "${secret.a}${secret.b}",
        ] {
            assert_eq!(reference(invalid), Err(InvalidReference), "{invalid}");
        }
    }

    #[test]
    fn a_file_is_read_as_text_and_an_error_names_secret_and_node() {
        let directory = tempfile::tempdir().unwrap();
        let secrets = SecretDirectory::new(Some(directory.path().to_owned()), "n1");
        let read = |bytes: &[u8]| {
            fs::write(directory.path().join("a"), bytes).unwrap();
            secrets.read("a").map_err(|error| error.problem)
        };
        for saved in [
            &b" p w\n"[..],
            b"\xef\xbb\xbf p w \r\n",
            b"\xff\xfe \0p\0 \0w\0\r\0\n\0",
        ] {
            assert_eq!(read(saved).unwrap(), " p w");
        }
        assert_eq!(read(&vec![b'x'; 65_536]).unwrap().len(), 65_536);
        assert!(read(&vec![b'x'; 65_537]).unwrap_err().contains("64 KiB"));
        assert_eq!(read(b"\n").unwrap_err(), "the file is empty");
        assert!(read(b"a\xcf\xf0").unwrap_err().contains("UTF-8"));
        assert_eq!(
            secrets.read("b").unwrap_err().to_string(),
            "cannot read the secret b on node n1: secrets.directory has no such file"
        );
        assert_eq!(secrets.path("../a"), None);
    }
}
