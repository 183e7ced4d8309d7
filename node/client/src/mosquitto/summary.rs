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

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetainedTally {
    pub(super) stored: Tally,
    /// Not sent by Mosquitto, or refused by the node.
    pub(super) skipped: u64,
    /// The number received is Mosquitto's count.
    pub(super) is_verified: bool,
}

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) brokers: Tally,
    pub(super) users: Tally,
    pub(super) roles: Tally,
    pub(super) issuers: Tally,
    pub(super) routes: Tally,
    pub(super) retained: Option<RetainedTally>,
    /// TOML, or empty.
    pub(super) listener_config: String,
}

impl Summary {
    /// A dry run has no ID for a new broker.
    pub(super) fn print(&self, broker_id: Option<&str>, printer: &Printer) -> Result<(), Error> {
        let mut table = Table::new(&["KIND", "CREATED", "UPDATED", "UNCHANGED", "REMOVED"]);
        let mut fields =
            Vec::from_iter(broker_id.map(|id| ("broker_id".to_owned(), Value::from(id))));
        let retained = self.retained.map(|tally| ("retained", tally.stored));
        let kinds = [
            ("brokers", self.brokers),
            ("users", self.users),
            ("roles", self.roles),
            ("issuers", self.issuers),
            ("routes", self.routes),
        ];
        for (kind, tally) in kinds.into_iter().chain(retained) {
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
        if let Some(tally) = self.retained {
            fields.push(("retained_skipped".to_owned(), tally.skipped.into()));
            fields.push((
                "retained_verified".to_owned(),
                Value::Bool(tally.is_verified),
            ));
        }
        let config = self.listener_config.as_str();
        if !config.is_empty() {
            fields.push(("listener_config".to_owned(), config.into()));
        }
        printer.list(&Value::Map(fields), &table)?;
        if printer.is_text() && !config.is_empty() {
            let heading =
                "# Mosquitto's listeners. Put them into a file for `mainstay serve -c FILE`:";
            printer.raw(format!("\n{heading}\n{config}").as_bytes())?;
        }
        Ok(())
    }
}
