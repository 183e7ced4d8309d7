//! `mainstay cluster verify`: compares the states of all members, and prints each one's result.

use std::path::Path;

use mainstay_client::{
    output::{Error, Printer, Table, Value, non_empty},
    record,
};
use mainstay_proto::mainstay::v1::VerifyClusterResponse;

use crate::commands::{
    cli::{Failure, block_on},
    socket,
};

/// Hexadecimal digits of a digest in the table: enough to see which members agree.
const SHOWN_DIGITS: usize = 12;

pub(super) fn run(data: &Path, printer: &Printer) -> Result<(), Failure> {
    let response = block_on(async { socket::verify(&socket::running_node(data).await?).await })??;
    print(&response, printer)?;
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

fn print(response: &VerifyClusterResponse, printer: &Printer) -> Result<(), Error> {
    let index = (response.index > 0).then_some(response.index);
    let heading = index.map(|index| format!("states at log index {index}\n"));
    let has_warning = |name: &str| {
        let mut warnings = response.warnings.iter();
        warnings.any(|warning| warning.split(' ').next() == Some(name))
    };
    let table = Table::of(["NAME", "DIGEST", "RESULT"], &response.members, |member| {
        let digest = member.digest.get(..SHOWN_DIGITS).unwrap_or("-");
        let result = match member.reason.as_str() {
            // The result is of the replicated state; a damaged spool file is a warning that begins with the name.
            "" if member.result == "consistent" && has_warning(&member.name) => {
                "consistent state, but see the error below".to_owned()
            }
            "" => member.result.clone(),
            reason => format!("{}: {reason}", member.result),
        };
        [member.name.clone(), digest.to_owned(), result]
    });
    let members = Value::list(&response.members, |member| {
        record!(member =>
            name, id = format!("{:016x}", member.id), result,
            digest = non_empty(&member.digest), reason = non_empty(&member.reason),
        )
    });
    let value = record!(response => index = index, members = members, warnings);
    printer.report(value, &(heading.unwrap_or_default() + &table.plain()))
}
