//! One result of a diagnosis, and the response that all of them make.

use std::{cmp::Reverse, collections::HashSet, time::Duration};

use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::{self, finding::Severity};

use super::subject::Subject;
use crate::context::{prose::capitalized, to_proto};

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
    /// Whole sentences without a command. The last one leads to `command`, if there is one.
    advice: String,
    command: String,
    client_id: String,
    topic: String,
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
            advice: String::new(),
            command: String::new(),
            client_id: String::new(),
            topic: String::new(),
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

    pub(super) fn advice(self, advice: impl Into<String>) -> Self {
        Self {
            advice: advice.into(),
            ..self
        }
    }

    pub(super) fn command(self, command: impl Into<String>) -> Self {
        Self {
            command: command.into(),
            ..self
        }
    }

    pub(super) fn client_id(self, client_id: &str) -> Self {
        Self {
            client_id: client_id.to_owned(),
            ..self
        }
    }

    pub(super) fn topic(self, topic: &str) -> Self {
        Self {
            topic: topic.to_owned(),
            ..self
        }
    }

    pub(super) fn is_fault(&self) -> bool {
        self.severity > Severity::Info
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
        let advice = without_backticks(&self.advice);
        let remedy = match self.command.as_str() {
            "" => advice.clone(),
            command => format!("{}: `{command}`.", advice.trim_end_matches('.')),
        };
        v1::Finding {
            code: self.code.to_owned(),
            severity: self.severity.into(),
            description: without_backticks(description.trim_end()),
            evidence: without_backticks(&self.evidence),
            remedy,
            advice,
            command: self.command,
            client_id: self.client_id,
            topic: self.topic,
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
    let ignores_denied = subject.catalog.ignores_denied(&subject.principal);
    let summary = match findings.first() {
        // It is not why the client is offline.
        Some(first) if !online && ignores_denied && first.code == "publish_denied" => {
            format!("{name} is offline, and {}.", first.cause)
        }
        Some(first) if !online => format!("{name} is offline: {}.", first.cause),
        None if !online => format!("{name} is offline."),
        Some(first) if first.is_fault() => {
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
fn without_backticks(text: &str) -> String {
    text.replace('`', r"\u{60}")
}
