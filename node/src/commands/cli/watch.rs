//! `mainstay cluster status --watch`: shows the cluster again and again.

use std::{
    io::{self, IsTerminal},
    thread,
    time::Duration,
};

use mainstay_client::output::{Printer, redrawn};
use mainstay_proto::mainstay::v1::ClusterStatus;
use mainstay_server::runtime::logging;

use crate::commands::cli::{Failure, block_on, status, target::Target};

/// Between two looks at the status, which a person reads.
const PERIOD: Duration = Duration::from_secs(1);

/// Shows the cluster until a signal ends the process. A node that does not answer is asked again, since it may only restart.
pub(super) fn watch(target: &Target, printer: &Printer) -> Result<(), Failure> {
    let redraws = printer.is_text() && io::stdout().is_terminal();
    let (mut shown, mut fault) = (None, String::new());
    loop {
        match block_on(target.status())? {
            Ok(status) => {
                fault.clear();
                let steady = without_numbers(&status);
                if redraws {
                    printer.raw(&redrawn(status::text(&status).as_bytes()))?;
                } else if shown.as_ref() != Some(&steady) {
                    status::print(&status, printer)?;
                }
                shown = Some(steady);
            }
            Err(error) if shown.is_none() => return Err(error),
            Err(error) => {
                let found = error.to_string();
                if found != fault {
                    logging::plain_line(&found);
                }
                fault = found;
            }
        }
        thread::sleep(PERIOD);
    }
}

/// What has to change for a line to be printed: not what grows all the time.
fn without_numbers(status: &ClusterStatus) -> ClusterStatus {
    let mut steady = status.clone();
    for member in &mut steady.members {
        (member.applied_index, member.lag, member.connections) = (0, None, 0);
    }
    for group in &mut steady.data_groups {
        (
            group.backlog_messages,
            group.backlog_bytes,
            group.relay_bytes,
        ) = (0, 0, 0);
        for replica in &mut group.replicas {
            replica.lag = None;
        }
    }
    for waiting in &mut steady.waiting {
        waiting.silent_seconds = None;
    }
    let text = |line: &String| line.replace(|c: char| c.is_ascii_digit(), "");
    steady.under_way = steady.under_way.iter().map(text).collect();
    steady.warnings = steady.warnings.iter().map(text).collect();
    steady
}

#[cfg(test)]
mod tests {
    use mainstay_proto::mainstay::v1::ClusterMember;

    use super::*;

    #[test]
    fn a_new_role_is_a_change_and_progress_is_none() {
        let status = |role: &str, lag| ClusterStatus {
            members: vec![ClusterMember {
                role: role.into(),
                lag: Some(lag),
                applied_index: 1_000 - lag,
                ..ClusterMember::default()
            }],
            under_way: vec![format!("n1 is catching up: {lag} log entries behind")],
            ..ClusterStatus::default()
        };
        let shown = without_numbers(&status("learner", 900));
        assert_eq!(shown, without_numbers(&status("learner", 8)));
        assert_ne!(shown, without_numbers(&status("voter", 8)));
    }
}
