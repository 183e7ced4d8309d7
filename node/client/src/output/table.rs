//! Tables: with borders for resources, and as plain columns for the operator commands.

use std::fmt::Write;

use super::escape;

/// A table of texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    headers: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table without rows.
    pub fn new(headers: &[&'static str]) -> Self {
        Self {
            headers: headers.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row; cells that are missing are empty. What would break the line or the terminal is escaped.
    pub fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut row: Vec<String> = cells.into_iter().map(|cell| escape::text(&cell)).collect();
        row.resize(self.headers.len(), String::new());
        self.rows.push(row);
    }

    /// A table with one row for each item.
    pub fn of<T, const N: usize>(
        headers: [&'static str; N],
        items: impl IntoIterator<Item = T>,
        mut row: impl FnMut(T) -> [String; N],
    ) -> Self {
        let mut table = Self::new(&headers);
        items.into_iter().for_each(|item| table.push(row(item)));
        table
    }

    /// Removes the columns with these headers, if it has them.
    pub(crate) fn remove_columns(&mut self, headers: &[&str]) {
        while let Some(at) = self.headers.iter().position(|own| headers.contains(own)) {
            self.headers.remove(at);
            for row in &mut self.rows {
                row.remove(at);
            }
        }
    }

    fn widths(&self) -> Vec<usize> {
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| row[column].chars().count());
            cells.max().unwrap_or(0).max(self.headers[column].len())
        };
        (0..self.headers.len()).map(width).collect()
    }

    /// The lines without borders, with two spaces between columns.
    pub fn plain(&self) -> String {
        let (widths, mut out) = (self.widths(), String::new());
        let headers = self.headers.iter().map(|&header| header.into()).collect();
        for row in std::iter::once(&headers).chain(&self.rows) {
            if let Some((last, cells)) = row.split_last() {
                for (cell, width) in cells.iter().zip(&widths) {
                    let _ = write!(out, "{cell:width$}  ");
                }
                let _ = writeln!(out, "{last}");
            }
        }
        out
    }

    /// The lines, drawn with `+---+` and `|`.
    pub(crate) fn drawn(&self) -> String {
        let widths = self.widths();
        let mut rule = String::from("+");
        for width in &widths {
            rule.extend(std::iter::repeat_n('-', width + 2));
            rule.push('+');
        }
        rule.push('\n');
        let mut out = rule.clone();
        out.push('|');
        for (header, width) in self.headers.iter().zip(&widths) {
            let _ = write!(out, " {header:^width$} |");
        }
        out.push('\n');
        out.push_str(&rule);
        for row in &self.rows {
            out.push('|');
            for (cell, width) in row.iter().zip(&widths) {
                let _ = write!(out, " {cell:<width$} |");
            }
            out.push('\n');
        }
        out.push_str(&rule);
        out
    }
}
