//! Tells what is wrong, line by line to standard error, and counts; and the summary of an import.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_core::ids::ResourceId;

use crate::{
    fleet::source::{Findings, ItemKind, MAX_PROBLEMS, MissingItem, Position, Problem},
    output::{Error, Printer, Table, Value, note},
};

/// Notes, and lines on what is missing, beyond these are counted: a whole fleet may have one a device.
const NOTES: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) problems: u64,
    notes: u64,
    unknown_fields: u64,
    other_fingerprints: u64,
    pub(super) missing: Vec<MissingItem>,
    /// Registries whose devices can log in through an issuer, and so need no credentials of their own.
    pub(super) with_device_issuer: BTreeSet<ResourceId>,
    /// Registries and brokers that have users, and so need no login of their own.
    pub(super) with_users: BTreeSet<ResourceId>,
    /// Files of certificates that are not there, by their owner.
    without_certificates: BTreeMap<ResourceId, MissingItem>,
    /// Registries and brokers that have neither a password nor a certificate: the first, and how many there are.
    closed_spaces: Option<(ResourceId, u64)>,
}

impl Report {
    /// Tells a problem. Standard error may be closed; the count goes on.
    pub(super) fn problem(&mut self, problem: &Problem) {
        if self.problems < MAX_PROBLEMS as u64 {
            note(&format!("problem: {problem}"));
        } else if !self.has_too_many_problems() {
            note(&format!(
                "note: there are more than {MAX_PROBLEMS} problems, and the rest is not shown or fully counted; fix these first"
            ));
        }
        self.problems += 1;
    }

    /// Whether it is of no use to look for more.
    pub(super) fn has_too_many_problems(&self) -> bool {
        self.problems > MAX_PROBLEMS as u64
    }

    /// Tells and keeps what is missing.
    pub(super) fn missing(&mut self, missing: &MissingItem) {
        if (self.missing.len() as u64) < NOTES {
            note(&format!("missing: {}: {}", missing.at, missing.why));
        }
        self.missing.push(missing.clone());
    }

    /// Takes that nobody can log in as a resource. A registry or broker may do without: its back end can use the API.
    pub(super) fn without_credentials(&mut self, kind: ItemKind, id: ResourceId, at: &Position) {
        if kind != ItemKind::Device {
            if !self.with_users.contains(&id) {
                self.closed_spaces.get_or_insert((id, 0)).1 += 1;
            }
            return;
        }
        if let Some(file) = self.without_certificates.remove(&id) {
            self.missing(&file);
        }
        self.missing(&MissingItem {
            kind: ItemKind::Password,
            owner: Some(id),
            at: at.clone(),
            why: format!(
                "the device {id} cannot log in: it has neither a password nor a certificate"
            ),
        });
    }

    /// Tells what a walk collected.
    pub(super) fn collected(&mut self, collected: &Findings) {
        for problem in &collected.problems {
            self.problem(problem);
        }
        for missing in &collected.missing {
            self.missing(missing);
        }
        for file in &collected.without_certificates {
            let of = file.owner.map(|owner| (owner, file.clone()));
            self.without_certificates.extend(of);
        }
        for text in &collected.notes {
            self.notes += 1;
            if self.notes <= NOTES {
                note(&format!("note: {text}"));
            }
        }
        self.unknown_fields += collected.unknown_fields;
        self.other_fingerprints += collected.other_fingerprints;
    }

    /// As [`Report::finish`], of what the server has said.
    pub(super) fn finish_answers(&self) {
        if let Some(first) = self.without_certificates.values().next() {
            note(&format!(
                "note: missing certificate files, treated as empty: {}; the first is {}",
                self.without_certificates.len(),
                first.at
            ));
        }
        if let Some((first, count)) = self.closed_spaces {
            note(&format!(
                "note: registries and brokers without a password or certificate, as which no back end can log in: \
                 {count}; the first is {first}"
            ));
        }
    }

    /// The counts that have no line of their own.
    pub(super) fn finish(&self) {
        if self.notes > NOTES {
            note(&format!(
                "note: further differences like these: {}",
                self.notes - NOTES
            ));
        }
        if self.unknown_fields > 0 {
            note(&format!(
                "note: unknown fields that were ignored: {}",
                self.unknown_fields
            ));
        }
        if self.other_fingerprints > 0 {
            note(&format!(
                "note: certificates whose fingerprint is a SHA-256 there, and the SHA-1 here: {}",
                self.other_fingerprints
            ));
        }
    }
}

/// What became of items, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) created: u64,
    pub(super) unchanged: u64,
    pub(super) skipped: u64,
    pub(super) failed: u64,
    /// What the files speak of and do not have; a device without a login lacks a password.
    pub(super) missing: u64,
}

/// The tallies of all kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary([Tally; ItemKind::ALL.len()]);

impl Summary {
    pub(super) fn of(&mut self, kind: ItemKind) -> &mut Tally {
        &mut self.0[kind.index()]
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (mine, its) in self.0.iter_mut().zip(&other.0) {
            mine.created += its.created;
            mine.unchanged += its.unchanged;
            mine.skipped += its.skipped;
            mine.failed += its.failed;
            mine.missing += its.missing;
        }
    }

    pub(super) fn add_missing(&mut self, missing: &[MissingItem]) {
        for one in missing {
            self.of(one.kind).missing += 1;
        }
    }

    pub(super) fn total(&self) -> u64 {
        let all = self.0.iter();
        all.map(|t| t.created + t.unchanged + t.skipped + t.failed)
            .sum()
    }

    pub(super) fn failed(&self) -> u64 {
        self.0.iter().map(|tally| tally.failed).sum()
    }

    /// Prints it; kinds that the fleet has none of are left out, and in the table what is missing if nothing is.
    pub(super) fn print(&self, printer: &Printer) -> Result<(), Error> {
        let is_complete = self.0.iter().all(|tally| tally.missing == 0);
        let columns = 6 - usize::from(is_complete);
        let names = [
            "KIND",
            "CREATED",
            "UNCHANGED",
            "SKIPPED",
            "FAILED",
            "MISSING",
        ];
        let mut table = Table::new(&names[..columns]);
        let mut values = Vec::new();
        for kind in ItemKind::ALL {
            let tally = self.0[kind.index()];
            if tally == Tally::default() {
                continue;
            }
            let counts = [
                tally.created,
                tally.unchanged,
                tally.skipped,
                tally.failed,
                tally.missing,
            ];
            let mut cells = vec![kind.plural().to_owned()];
            cells.extend(counts.map(|count| count.to_string()));
            cells.truncate(columns);
            table.push(cells);
            let mut entries = vec![("kind".to_owned(), Value::from(kind.plural()))];
            for (name, count) in names[1..].iter().zip(counts) {
                entries.push((name.to_ascii_lowercase(), count.into()));
            }
            values.push(Value::Map(entries));
        }
        printer.list(&Value::List(values), &table)
    }
}
