//! What an import changes, by kind.

use crate::output::{Error, Printer, Table, Value};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) created: u64,
    pub(super) updated: u64,
    pub(super) unchanged: u64,
    /// No longer in the files.
    pub(super) removed: u64,
}

impl Tally {
    /// Counts one item, and returns whether it must be written. `is_equal` is `None` if the item is new.
    pub(super) fn count(&mut self, is_equal: Option<bool>) -> bool {
        match is_equal {
            None => self.created += 1,
            Some(false) => self.updated += 1,
            Some(true) => self.unchanged += 1,
        }
        is_equal != Some(true)
    }
}

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) brokers: Tally,
    pub(super) users: Tally,
    pub(super) roles: Tally,
    pub(super) issuers: Tally,
    pub(super) routes: Tally,
}

impl Summary {
    /// A dry run has no ID for a new broker.
    pub(super) fn print(&self, broker_id: Option<&str>, printer: &Printer) -> Result<(), Error> {
        let mut table = Table::new(&["KIND", "CREATED", "UPDATED", "UNCHANGED", "REMOVED"]);
        let mut fields =
            Vec::from_iter(broker_id.map(|id| ("broker_id".to_owned(), Value::from(id))));
        for (kind, tally) in [
            ("brokers", self.brokers),
            ("users", self.users),
            ("roles", self.roles),
            ("issuers", self.issuers),
            ("routes", self.routes),
        ] {
            let counts = [
                ("created", tally.created),
                ("updated", tally.updated),
                ("unchanged", tally.unchanged),
                ("removed", tally.removed),
            ];
            if counts.iter().any(|(_, count)| *count > 0) {
                table.push(
                    [kind.to_owned()]
                        .into_iter()
                        .chain(counts.map(|(_, count)| count.to_string())),
                );
            }
            let counts = counts.map(|(name, count)| (name.to_owned(), Value::from(count)));
            fields.push((kind.to_owned(), Value::Map(counts.into())));
        }
        printer.list(&Value::Map(fields), &table)
    }
}
