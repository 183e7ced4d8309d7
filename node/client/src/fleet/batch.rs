//! Items of one call, and what the answer says about each.

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{ImportItem, ImportResponse, item_result::Outcome};
use prost::Message;

use super::{
    Error,
    report::{Report, Summary},
    source::{Group, ItemKind, Position, Problem},
};
use crate::output::note;

/// Items of one call. The API takes 2,000; smaller ones keep an answer within seconds, so that progress moves.
const ITEMS: usize = 500;
/// Bytes of one call: far below gRPC's 4 MiB, which an RSA certificate a device would reach with fewer items.
const BYTES: usize = 1024 * 1024;
/// Passwords of one call: each costs the server some milliseconds of hashing.
const PASSWORDS_OF_CALL: usize = 200;

/// What an item is, without it.
#[derive(Debug)]
struct Label {
    kind: ItemKind,
    at: Position,
    /// Of the item's resource.
    id: ResourceId,
    /// Of a device's items.
    registry: Option<ResourceId>,
    /// It stands for the resource itself, and those that follow hang on it.
    is_resource: bool,
    /// It is there for the sake of what follows, and was counted elsewhere.
    repeated: bool,
}

/// Items that go together.
#[derive(Debug, Default)]
pub(super) struct Batch {
    items: Vec<ImportItem>,
    labels: Vec<Label>,
    bytes: usize,
    passwords: usize,
    parent: Option<ResourceId>,
}

/// What a batch's answer came to.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    pub(super) summary: Summary,
    /// Resources that something else stands in the way of; what hangs on them must not be sent.
    pub(super) conflicting: Vec<ResourceId>,
    pub(super) conflicts: u64,
}

/// Whether parents are repeated in each batch: a dry run writes none, so later calls would not find them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    DryRun,
    Write,
}

impl Batch {
    /// Whether nothing is in it.
    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether it is time to send it.
    pub(super) fn is_full(&self) -> bool {
        self.items.len() >= ITEMS || self.bytes >= BYTES || self.passwords >= PASSWORDS_OF_CALL
    }

    /// Adds a group. Groups are never torn apart, so that each item finds its resource.
    pub(super) fn push(&mut self, group: &Group, purpose: Purpose) {
        if let Some(parent) = &group.registry
            && purpose == Purpose::DryRun
            && self.parent != Some(parent.id)
            && let Some(first) = group.entries.first()
        {
            self.parent = Some(parent.id);
            self.add(
                parent.item.clone(),
                Label {
                    kind: ItemKind::Registry,
                    at: first.at.clone(),
                    id: parent.id,
                    registry: None,
                    is_resource: true,
                    repeated: true,
                },
            );
        }
        for (place, entry) in group.entries.iter().enumerate() {
            self.passwords += usize::from(entry.kind == ItemKind::Password);
            self.add(
                entry.to_item(),
                Label {
                    kind: entry.kind,
                    at: entry.at.clone(),
                    id: group.id,
                    registry: group.registry.as_ref().map(|parent| parent.id),
                    is_resource: place == 0,
                    repeated: false,
                },
            );
        }
    }

    fn add(&mut self, item: ImportItem, label: Label) {
        self.bytes += item.encoded_len();
        self.items.push(item);
        self.labels.push(label);
    }

    /// The items, for the call.
    pub(super) fn items(&self) -> Vec<ImportItem> {
        self.items.clone()
    }

    /// Reads the answer; what conflicts or failed is told with its position.
    pub(super) fn read(
        &self,
        answer: &ImportResponse,
        purpose: Purpose,
        report: &mut Report,
    ) -> Result<Outcomes, Error> {
        let ImportResponse {
            results,
            without_credentials,
        } = answer;
        if results.len() != self.items.len() {
            return Err(Error::Results {
                asked: self.items.len(),
                got: results.len(),
            });
        }
        let mut outcomes = Outcomes::default();
        // A resource that was told already; what hangs on it would only say so again.
        let mut told = None;
        for (label, result) in self.labels.iter().zip(results) {
            if label.repeated {
                continue;
            }
            if purpose == Purpose::DryRun
                && label.is_resource
                && !label
                    .registry
                    .is_some_and(|id| report.with_device_issuer.contains(&id))
                && without_credentials.iter().any(|id| id == label.id.as_str())
            {
                report.without_credentials(label.kind, label.id, &label.at);
            }
            let hangs = told == Some(label.id) && !label.is_resource;
            let tally = outcomes.summary.of(label.kind);
            match result.outcome() {
                _ if hangs => tally.skipped += 1,
                Outcome::Created => tally.created += 1,
                Outcome::Unchanged => tally.unchanged += 1,
                Outcome::Conflict => {
                    tally.skipped += 1;
                    outcomes.conflicts += 1;
                    if label.is_resource {
                        told = Some(label.id);
                        outcomes.conflicting.push(label.id);
                    }
                    if purpose == Purpose::DryRun {
                        note(&format!("conflict: {}: {}", label.at, result.reason));
                    }
                }
                Outcome::Invalid | Outcome::Unspecified => {
                    tally.failed += 1;
                    if label.is_resource {
                        told = Some(label.id);
                    }
                    let problem = Problem::new(label.at.clone(), result.reason.clone());
                    report.problem(&problem);
                }
            }
        }
        Ok(outcomes)
    }
}
