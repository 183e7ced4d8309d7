//! `mainstay cluster verify`: compares the states of all members, and prints each one's result.

use std::{io::Write, path::Path};

use mainstay_client::output::{Error, Printer, Value};
use mainstay_proto::mainstay::v1::{VerifiedMember, VerifyClusterResponse};

use crate::commands::{
    cli::{
        Failure, block_on,
        output::{map, optional, table},
    },
    socket,
};

/// Hexadecimal digits of a digest in the table: enough to see which members agree.
const SHOWN_DIGITS: usize = 12;

pub(super) fn run(data: &Path, printer: &Printer) -> Result<(), Failure> {
    let response = block_on(async { socket::verify(&socket::running_node(data).await?).await })??;
    match printer.is_text() {
        true => print_table(&response, printer)?,
        false => printer.one(&value(&response, printer))?,
    }
    if !response.warnings.is_empty() {
        return Err(Failure::Inconsistent(response.warnings.join("\n")));
    }
    let members = response.members.iter();
    let unchecked = members.filter(|member| member.result != "consistent");
    let unchecked: Vec<&str> = unchecked.map(|member| member.name.as_str()).collect();
    match unchecked.is_empty() {
        true => Ok(()),
        false => Err(Failure::Unchecked(unchecked.join(", "))),
    }
}

fn print_table(response: &VerifyClusterResponse, printer: &Printer) -> Result<(), Error> {
    let mut out = Vec::new();
    if response.index > 0 {
        writeln!(out, "states at log index {}", response.index)?;
    }
    let mut rows = vec![["NAME", "DIGEST", "RESULT"].map(String::from)];
    rows.extend(response.members.iter().map(|member| {
        let digest = member.digest.get(..SHOWN_DIGITS).unwrap_or("-");
        let result = match member.reason.as_str() {
            "" => member.result.clone(),
            reason => format!("{}: {reason}", member.result),
        };
        [member.name.clone(), digest.to_owned(), result]
    }));
    table(&mut out, &rows)?;
    printer.raw(&out)
}

fn value(response: &VerifyClusterResponse, printer: &Printer) -> Value {
    let member = |member: &VerifiedMember| {
        let entries = [
            ("name", member.name.as_str().into()),
            ("id", format!("{:016x}", member.id).into()),
            ("result", member.result.as_str().into()),
            ("digest", optional(&member.digest)),
            ("reason", optional(&member.reason)),
        ];
        map(printer, entries)
    };
    let index = (response.index > 0).then_some(response.index);
    let members = response.members.iter().map(member);
    let warnings = response.warnings.iter().map(|line| line.as_str().into());
    let entries = [
        ("index", index.map_or(Value::Null, Value::from)),
        ("members", Value::List(members.collect())),
        ("warnings", Value::List(warnings.collect())),
    ];
    map(printer, entries)
}
