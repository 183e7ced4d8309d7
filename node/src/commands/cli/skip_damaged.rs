//! `mainstay cluster skip-damaged`: drops the messages of spool files that no member can read, and says how many.

use std::path::Path;

use mainstay_client::{
    output::{Printer, Value},
    record,
};
use mainstay_proto::mainstay::v1::{SkipDamagedRequest, SkippedFile};

use crate::commands::{
    cli::{Failure, block_on},
    socket,
};

pub(super) fn run(
    data: &Path,
    request: SkipDamagedRequest,
    printer: &Printer,
) -> Result<(), Failure> {
    let call = async { socket::skip_damaged(&socket::running_node(data).await?, request).await };
    let files = block_on(call)??.files;
    let verb = if request.dry_run {
        "would drop"
    } else {
        "dropped"
    };
    let line =
        |file: &SkippedFile| format!("{verb} {} messages of {}\n", file.messages, file.owner);
    let mut text: String = files.iter().map(line).collect();
    if files.is_empty() {
        text.push_str("every spool file has an intact copy; nothing was dropped\n");
    }
    let files = Value::list(&files, |file| record!(file => owner, messages));
    Ok(printer.report(record!(files = files), &text)?)
}
