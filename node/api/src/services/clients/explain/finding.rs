//! One result of a diagnosis, and the response that all of them make.

use std::{cmp::Reverse, collections::HashSet, time::Duration};

use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::{self, finding::Severity};

use super::subject::Subject;
use crate::context::to_proto;

/// Times this close have no reliable order: they come from several nodes, and presence is recorded after the disconnect.
const SIMULTANEOUS: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct Finding {
    code: &'static str,
    severity: Severity,
    /// A clause that also completes the summary, such as `it is disabled`.
    cause: String,
    /// Whole sentences.
    evidence: String,
    remedy: String,
    time: Option<WallTime>,
    /// It happened before the last disconnect, so it is not why the principal is offline.
    is_outdated: bool,
}

impl Finding {
    pub(super) fn new(severity: Severity, code: &'static str, cause: impl Into<String>) -> Self {
        Self {
            code,
            severity,
            cause: cause.into(),
            evidence: String::new(),
            remedy: String::new(),
            time: None,
            is_outdated: false,
        }
    }

    pub(super) fn evidence(self, evidence: impl Into<String>) -> Self {
        Self {
            evidence: evidence.into(),
            ..self
        }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self {
            remedy: remedy.into(),
            ..self
        }
    }

    pub(super) fn at(self, time: WallTime) -> Self {
        Self {
            time: Some(time),
            ..self
        }
    }

    pub(super) fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub(super) fn precedes(&self, other: &Self) -> bool {
        let times = self.time.zip(other.time);
        times.is_some_and(|(own, other)| other.since(own) > SIMULTANEOUS)
    }

    /// An earlier finding with the code of the last disconnect is evidence for it, and keeps its place.
    pub(super) fn outdate_by(&mut self, last_disconnect: &Self) {
        self.is_outdated = self.code != last_disconnect.code;
    }

    fn into_message(self) -> v1::Finding {
        let description = format!("{}. {}", capitalized(&self.cause), self.evidence);
        v1::Finding {
            code: self.code.to_owned(),
            severity: self.severity.into(),
            description: without_backticks(description.trim_end()),
            remedy: self.remedy,
            time: self.time.map(to_proto::time),
        }
    }
}

/// Keeps the most severe finding of each code, and of equally severe ones the first. Outdated findings come last.
pub(super) fn explanation(
    subject: &Subject<'_>,
    online: bool,
    mut findings: Vec<Finding>,
    missing_nodes: Vec<String>,
) -> v1::Explanation {
    findings.sort_by_key(|finding| (finding.is_outdated, Reverse(finding.severity)));
    let mut codes = HashSet::new();
    findings.retain(|finding| codes.insert(finding.code));
    let name = capitalized(&subject.to_string());
    let summary = match findings.first() {
        Some(first) if !online => format!("{name} is offline: {}.", first.cause),
        None if !online => format!("{name} is offline."),
        Some(first) if first.severity > Severity::Info => {
            format!("{name} is online, but {}.", first.cause)
        }
        _ if missing_nodes.is_empty() => format!("{name} is online and healthy."),
        _ => format!("{name} is online, and the nodes that responded know of no fault."),
    };
    v1::Explanation {
        online,
        summary: without_backticks(&summary),
        findings: findings.into_iter().map(Finding::into_message).collect(),
        missing_nodes,
    }
}

/// Backticks mark the commands of a remedy, so text that a client chose must not contain any.
pub(super) fn without_backticks(text: &str) -> String {
    text.replace('`', r"\u{60}")
}

fn capitalized(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
