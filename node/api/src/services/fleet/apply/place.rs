//! Where a table stands in the file, for errors. Lines are looked up only then, by parsing the text again.

use std::fmt::Display;

use mainstay_files::text;
use toml::de::DeTable;
use tonic::Status;

/// The keys and indexes of a table and its parent. The default is the top of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place([Option<(&'static str, usize)>; 2]);

impl Place {
    pub(super) fn child(self, key: &'static str, index: usize) -> Self {
        match self.0 {
            [None, _] => Self([Some((key, index)), None]),
            [parent, _] => Self([parent, Some((key, index))]),
        }
    }

    /// As `line 5, column 12: PROBLEM`, with the position of a value.
    pub(super) fn of_value(self, text: &str, key: &str, problem: impl Display) -> String {
        match self.offset(text, key) {
            Some(offset) => format!("{}: {problem}", text::place(text, offset)),
            None => problem.to_string(),
        }
    }

    /// As `line 5: broker 1, user 2: MESSAGE`. The line is that of the key with which the message begins, or of the table.
    pub(super) fn error(self, text: &str, status: &Status) -> Status {
        let message = status.message();
        let key = message.split([':', '.', '[']).next().unwrap_or_default();
        let before = self.offset(text, key).and_then(|offset| text.get(..offset));
        let line = before.map(|before| format!("line {}", before.matches('\n').count() + 1));
        let tables = self.0.iter().flatten();
        let tables = Vec::from_iter(tables.map(|(key, index)| format!("{key} {}", index + 1)));
        let parts = [
            line.unwrap_or_default(),
            tables.join(", "),
            message.to_owned(),
        ];
        let parts = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
        Status::new(status.code(), parts.join(": "))
    }

    fn offset(self, text: &str, key: &str) -> Option<usize> {
        let document = DeTable::parse(text).ok()?;
        let (mut table, mut start) = (document.get_ref(), None);
        for (name, index) in self.0.into_iter().flatten() {
            let value = table.get(name)?.get_ref().get(index)?;
            (table, start) = (value.get_ref().as_table()?, Some(value.span().start));
        }
        table.get(key).map(|value| value.span().start).or(start)
    }
}
