//! Prints the messages of a stream as text, JSON or CSV.

use std::{
    borrow::Cow,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use mainstay_proto::mainstay::v1::{StreamMessage, TopicMessage};

use super::position;
use crate::{
    api,
    iot::{Error, cells::counted, topic::tail_line},
    output::{self, Names, Printer, Value, base64, escape, note, of_message},
};

const CSV_HEADER: &str = "offset,time,topic,payload,encoding,qos,client_id,username,device_id\r\n";
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// One deeper payload would stop a parser with a limit, such as that of jq, and so hide all later messages.
const MAX_DEPTH: usize = 32;

pub(super) struct Export<'a> {
    printer: &'a Printer,
    /// Shows hidden characters instead of obeying them.
    is_terminal: bool,
    pub(super) printed: i64,
    progress_at: Instant,
}

impl<'a> Export<'a> {
    pub(super) fn new(printer: &'a Printer) -> Result<Self, Error> {
        if printer.is_csv() {
            printer.raw(CSV_HEADER.as_bytes())?;
        }
        Ok(Self {
            printer,
            is_terminal: io::stdout().is_terminal(),
            printed: 0,
            progress_at: Instant::now(),
        })
    }

    pub(super) fn print(&mut self, stored: &StreamMessage) -> Result<(), Error> {
        let Some(message) = &stored.message else {
            return Ok(());
        };
        self.printed += 1;
        if self.printer.is_csv() {
            return Ok(self
                .printer
                .raw(csv_line(stored.offset, message, self.is_terminal).as_bytes())?);
        }
        if self.printer.is_text() {
            let line = format!("{} {}\n", stored.offset, tail_line(message));
            return Ok(self.printer.raw(line.as_bytes())?);
        }
        self.print_value(stored, message)
    }

    /// After a page. Only an export as CSV shows it: scripts may take other output on standard error for a warning.
    pub(super) fn show_progress(&mut self, scanned: u64, total: u64) {
        if self.printer.is_csv()
            && !self.is_terminal
            && self.progress_at.elapsed() >= PROGRESS_EVERY
        {
            let percent = (100 * u128::from(scanned) / u128::from(total.max(1))).min(100);
            note(&format!(
                "exported {}; {percent}% of the range is read",
                counted(self.printed, "message")
            ));
            self.progress_at = Instant::now();
        }
    }

    fn print_value(&self, stored: &StreamMessage, message: &TopicMessage) -> Result<(), Error> {
        let [received_name, json_name, text_name] = match self.printer.names() {
            Names::Rest => ["receivedAt", "payloadJson", "payloadText"],
            _ => ["received_at", "payload_json", "payload_text"],
        };
        let mut fields = of_message(&api::dynamic(message)?, self.printer.names());
        let text = std::str::from_utf8(&message.payload).ok();
        let json = text.filter(|text| {
            self.printer.is_json()
                && serde_json::from_str(text).is_ok_and(|json| depth(&json) <= MAX_DEPTH)
        });
        if let (Value::Map(fields), Some(text), None) = (&mut fields, text, json) {
            fields.push((text_name.to_owned(), text.into()));
        }
        // The protobuf mapping would omit the offset 0.
        let mut entries: Vec<(String, Value)> =
            vec![("offset".to_owned(), stored.offset.to_string().into())];
        if let Some(time) = stored.received_at {
            entries.push((received_name.to_owned(), time.to_string().into()));
        }
        entries.push(("message".to_owned(), fields));
        let value = Value::Map(entries);
        let Some(json) = json else {
            return Ok(self.printer.line(&value, "")?);
        };
        // As it was written, with all digits of its numbers. In JSON, these characters are only ever white space.
        let (json, line) = (
            json.replace(['\r', '\n', '\t'], " "),
            serde_json::to_string(&value).map_err(output::Error::from)?,
        );
        let open = &line[..line.len() - "}}".len()];
        Ok(self
            .printer
            .json_line(&format!("{open},\"{json_name}\":{}}}}}", json.trim()))?)
    }
}

fn depth(json: &serde_json::Value) -> usize {
    match json {
        serde_json::Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        serde_json::Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn csv_line(offset: i64, message: &TopicMessage, is_terminal: bool) -> String {
    let is_text = |text: &&str| !text.contains(|c: char| c.is_control() && !"\t\r\n".contains(c));
    let (payload, encoding) = match std::str::from_utf8(&message.payload).ok().filter(is_text) {
        Some(text) => (Cow::from(text), "text"),
        None => (base64(&message.payload).into(), "base64"),
    };
    let time = message.time.map(|time| position::wall(time).rfc3339());
    let cells: [&str; 8] = [
        &time.unwrap_or_default(),
        &message.topic,
        &payload,
        encoding,
        &message.qos.to_string(),
        &message.client_id,
        &message.username,
        &message.device_id,
    ];
    let cells = cells.map(|text| match is_terminal {
        true => cell(&escape::text(text)),
        false => cell(text),
    });
    format!("{offset},{}\r\n", cells.join(","))
}

/// Also quotes at `;` and tabs, at which spreadsheets of some regions split a line.
fn cell(text: &str) -> String {
    let is_negative =
        text.starts_with('-') && text.parse::<f64>().is_ok() && !text.contains(['n', 'N']);
    let is_formula = text.starts_with(['=', '+', '-', '@', '\t', '\r', '\n', '\'']) && !is_negative;
    // As a number, it would lose a leading zero or its last digits.
    let is_identifier = text.bytes().all(|byte| byte.is_ascii_digit())
        && (text.len() > 15 || text.len() > 1 && text.starts_with('0'));
    let mark = if is_formula || is_identifier { "'" } else { "" };
    match text.contains([',', ';', '"', '\t', '\r', '\n']) {
        true => format!("\"{mark}{}\"", text.replace('"', "\"\"")),
        false => format!("{mark}{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_never_a_formula_and_a_number_stays_one() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("-2+3", "'-2+3"),
            ("-inf", "'-inf"),
            ("'a", "''a"),
            ("-3.5e2", "-3.5e2"),
            ("0", "0"),
            ("0.5", "0.5"),
            ("007", "'007"),
            ("+4917012345", "'+4917012345"),
            ("1234567890123456", "'1234567890123456"),
            ("a;=1", "\"a;=1\""),
            ("@a,\"b\"", "\"'@a,\"\"b\"\"\""),
        ] {
            assert_eq!(cell(text), expected);
        }
    }
}
