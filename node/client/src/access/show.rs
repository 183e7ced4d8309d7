//! How users, roles, issuers and routes are printed. JSON has the API's fields; text has rules as they are typed.

use mainstay_proto::mainstay::v1::Rule;
use prost::Name;

use super::{Error, rule_text};
use crate::{
    api,
    iot::Session,
    output::{Printer, Table, Value, escape, of_message},
};

/// A table lists this many rules of a row, and counts the rest.
const RULES_IN_CELL: usize = 3;

pub(super) fn value(printer: &Printer, message: &impl Name) -> Result<Value, Error> {
    Ok(of_message(&api::dynamic(message)?, printer.names()))
}

/// Replaces or appends a field.
pub(super) fn set_field(value: &mut Value, name: &str, new: Value) {
    if let Value::Map(fields) = value {
        match fields.iter_mut().find(|(key, _)| key == name) {
            Some((_, old)) => *old = new,
            None => fields.push((name.to_owned(), new)),
        }
    }
}

/// Prints a message whose field `rules`, if it has one, holds these.
pub(super) fn one(session: &Session<'_>, message: &impl Name, rules: &[Rule]) -> Result<(), Error> {
    let printer = session.printer();
    let mut value = value(printer, message)?;
    if printer.is_text() && !rules.is_empty() {
        let texts = rules.iter().map(|rule| rule_text(rule).into());
        set_field(&mut value, "rules", Value::List(texts.collect()));
    }
    Ok(printer.one(&value)?)
}

/// Prints the result of a change: `line` as text, otherwise `value`.
pub(super) fn result(printer: &Printer, value: &Value, line: &str) -> Result<(), Error> {
    if printer.is_text() {
        return Ok(printer.line(value, &escape::text(line))?);
    }
    Ok(printer.one(value)?)
}

pub(super) fn deleted(printer: &Printer, what: &str) -> Result<(), Error> {
    result(printer, &Value::Map(Vec::new()), &format!("deleted {what}"))
}

pub(super) fn list<T: Name, const N: usize>(
    printer: &Printer,
    items: &[T],
    headers: [&'static str; N],
    row: impl Fn(&T) -> [String; N],
) -> Result<(), Error> {
    let values = items.iter().map(|item| value(printer, item));
    let values = Value::List(values.collect::<Result<_, _>>()?);
    Ok(printer.list(&values, &Table::of(headers, items, row))?)
}

pub(super) fn rules_cell(rules: &[Rule]) -> String {
    let mut parts: Vec<String> = rules.iter().take(RULES_IN_CELL).map(rule_text).collect();
    if rules.len() > RULES_IN_CELL {
        parts.push(format!("{} more", rules.len() - RULES_IN_CELL));
    }
    parts.join("; ")
}
