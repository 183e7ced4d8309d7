//! Prints answers as `--format` and `--jq` say, to standard output.

use std::{
    io::{self, Write},
    sync::{Arc, Mutex, PoisonError},
};

use super::{Error, Format, Names, Table, Value, escape, jq, record, yaml};

/// How this call prints; a clone prints to the same place.
#[derive(Clone, Debug, Default)]
pub struct Printer {
    format: Format,
    jq: Option<String>,
    is_csv: bool,
    /// Instead of standard output.
    captured: Option<Arc<Mutex<Vec<u8>>>>,
}

impl Printer {
    /// By a format, or by a program over what JSON would be.
    pub fn new(format: Format, jq: Option<String>) -> Self {
        Self {
            format,
            jq,
            is_csv: false,
            captured: None,
        }
    }

    /// For a command that writes its own CSV.
    pub fn csv() -> Self {
        Self {
            is_csv: true,
            ..Self::default()
        }
    }

    pub(crate) fn is_csv(&self) -> bool {
        self.is_csv
    }

    /// Whether it prints JSON, or runs a program over it.
    pub(crate) fn is_json(&self) -> bool {
        matches!(self.format, Format::Json | Format::JsonRest) || self.jq.is_some()
    }

    /// Creates a printer that writes to memory, where tests read the output.
    pub fn capturing(format: Format, jq: Option<String>) -> Self {
        Self {
            captured: Some(Arc::default()),
            ..Self::new(format, jq)
        }
    }

    /// What was printed to memory.
    #[cfg(test)]
    pub(crate) fn captured(&self) -> Vec<u8> {
        let Some(captured) = &self.captured else {
            return Vec::new();
        };
        captured
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// How messages' fields are called in this format.
    pub(crate) fn names(&self) -> Names {
        match self.format {
            Format::JsonRest => Names::Rest,
            Format::Text | Format::Yaml | Format::Json => Names::Fields,
        }
    }

    /// Whether people read it.
    pub fn is_text(&self) -> bool {
        self.format == Format::Text && self.jq.is_none()
    }

    /// Prints one value; as text it is YAML, and nothing if it is empty.
    ///
    /// # Errors
    /// [`Error`].
    pub fn one(&self, value: &Value) -> Result<(), Error> {
        if let Some(program) = &self.jq {
            return self.run_jq(program, &serde_json::to_vec(value)?);
        }
        match self.format {
            Format::Text | Format::Yaml if value.is_empty() && !matches!(value, Value::List(_)) => {
                Ok(())
            }
            Format::Text | Format::Yaml => self.raw(yaml::of(value).as_bytes()),
            Format::Json | Format::JsonRest => self.json(&serde_json::to_string_pretty(value)?),
        }
    }

    /// Prints `text` for people, or else a value made of [`record!`](crate::record)s, with the format's field names.
    ///
    /// # Errors
    /// [`Error`].
    pub fn report(&self, mut value: Value, text: &str) -> Result<(), Error> {
        if self.is_text() {
            return self.raw(text.as_bytes());
        }
        if self.names() == Names::Rest {
            record::use_camel_case(&mut value);
        }
        self.one(&value)
    }

    /// Prints a list; as text it is the table.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn list(&self, value: &Value, table: &Table) -> Result<(), Error> {
        if self.is_text() {
            return self.raw(table.drawn().as_bytes());
        }
        self.one(value)
    }

    /// Prints one of many values that come one after the other; as text it is the line, as JSON a line each.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn line(&self, value: &Value, line: &str) -> Result<(), Error> {
        if self.is_text() {
            return self.raw(format!("{line}\n").as_bytes());
        }
        match (&self.jq, self.format) {
            (None, Format::Json | Format::JsonRest) => self.json(&serde_json::to_string(value)?),
            (None, Format::Yaml) => {
                self.raw(yaml::of(&Value::List(vec![value.clone()])).as_bytes())
            }
            _ => self.one(value),
        }
    }

    /// Prints a line of JSON in every format, with its numbers as they are written.
    pub(crate) fn json_line(&self, json: &str) -> Result<(), Error> {
        match &self.jq {
            Some(program) => self.run_jq(program, json.as_bytes()),
            None => self.json(json),
        }
    }

    fn run_jq(&self, program: &str, json: &[u8]) -> Result<(), Error> {
        let mut lines = Vec::new();
        let ended = jq::run(program, json, &mut lines);
        let lines: String = lines.into_iter().map(|line| line + "\n").collect();
        self.raw(lines.as_bytes())?;
        ended
    }

    fn json(&self, json: &str) -> Result<(), Error> {
        self.raw((escape::json(json) + "\n").as_bytes())
    }

    /// Prints bytes as they are.
    ///
    /// # Errors
    /// If standard output is gone.
    pub fn raw(&self, bytes: &[u8]) -> Result<(), Error> {
        if let Some(captured) = &self.captured {
            let mut captured = captured.lock().unwrap_or_else(PoisonError::into_inner);
            captured.extend_from_slice(bytes);
            return Ok(());
        }
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        Ok(out.flush()?)
    }
}
