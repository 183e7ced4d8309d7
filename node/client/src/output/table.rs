//! A table drawn with `+---+` and `|`, upper-case headers in the middle of their columns.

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

    /// The lines, each with its end.
    pub fn drawn(&self) -> String {
        let widths: Vec<usize> = (0..self.headers.len())
            .map(|column| {
                let cells = self.rows.iter().map(|row| row[column].chars().count());
                cells.max().unwrap_or(0).max(self.headers[column].len())
            })
            .collect();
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
