//! An error with what caused it, in one line.

use std::{error::Error, fmt};

/// Shows an error and all its sources, which most log formats and `{}` leave out: `error = %WithCauses(&error)` in a log
/// line. A source whose words the error before it ends with is not repeated.
#[derive(Clone, Copy, Debug)]
pub struct WithCauses<'a>(pub &'a (dyn Error + 'static));

impl fmt::Display for WithCauses<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut said = self.0.to_string();
        f.write_str(&said)?;
        let mut next = self.0.source();
        while let Some(cause) = next {
            let text = cause.to_string();
            if !said.ends_with(&text) {
                write!(f, ": {text}")?;
            }
            said = text;
            next = cause.source();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io, path::Path};

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Link {
        text: &'static str,
        #[source]
        source: io::Error,
    }

    #[test]
    fn every_cause_is_shown_once() {
        let link = |text| Link {
            text,
            source: io::Error::other("line 13"),
        };
        assert_eq!(WithCauses(&link("reading")).to_string(), "reading: line 13");
        let repeated = link("reading: line 13");
        assert_eq!(WithCauses(&repeated).to_string(), "reading: line 13");
    }

    /// The JSON form of the log shows nothing but the first message of a field that is recorded as an error.
    #[test]
    fn no_log_line_leaves_the_causes_out() {
        fn look(folder: &Path, found: &mut Vec<String>) {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    look(&path, found);
                } else if path.extension().is_some_and(|end| end == "rs") {
                    let text = fs::read_to_string(&path).unwrap();
                    let lines = text.lines().enumerate();
                    let wrong = lines.filter(|(_, line)| {
                        let field = line.split_once("error = ");
                        field.is_some_and(|(_, value)| value.contains(" as &dyn "))
                    });
                    found.extend(wrong.map(|(at, _)| format!("{}:{}", path.display(), at + 1)));
                }
            }
        }
        let mut found = Vec::new();
        let node = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for source in ["server/src", "api/src", "src"] {
            look(&node.join(source), &mut found);
        }
        found.retain(|place| !place.contains("causes.rs"));
        assert!(found.is_empty(), "log these with WithCauses: {found:?}");
    }
}
