//! The plugins of Mosquitto 2.1 that read its ordinary files, and the listeners that use them.

use std::path::PathBuf;

use super::{
    diagnostics::Diagnostics,
    source::{Place, Setting},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PluginKind {
    PasswordFile,
    AclFile,
    PersistSqlite,
    /// It stops the import.
    Other,
}

#[derive(Debug)]
pub(super) struct Plugin {
    pub(super) kind: PluginKind,
    pub(super) place: Place,
    /// From `plugin_load`.
    pub(super) name: Option<String>,
    pub(super) file: Option<Setting<PathBuf>>,
    pub(super) is_global: bool,
    /// The indexes of the listeners that use it.
    pub(super) listeners: Vec<usize>,
}

impl PluginKind {
    pub(super) fn of_library(path: &str) -> Self {
        let file = path.rsplit(['/', '\\']).next().unwrap_or(path);
        match file.split('.').next() {
            Some("mosquitto_password_file") => Self::PasswordFile,
            Some("mosquitto_acl_file") => Self::AclFile,
            Some("mosquitto_persist_sqlite") => Self::PersistSqlite,
            _ => Self::Other,
        }
    }

    /// Its only option, which is named like the setting that the plugin replaces.
    pub(super) fn option(self) -> Option<&'static str> {
        match self {
            Self::PasswordFile => Some("password_file"),
            Self::AclFile => Some("acl_file"),
            Self::PersistSqlite | Self::Other => None,
        }
    }
}

impl Plugin {
    pub(super) fn applies_to(&self, listener: usize) -> bool {
        self.is_global || self.listeners.contains(&listener)
    }

    pub(super) fn check(&self, diagnostics: &mut Diagnostics) {
        if self.kind == PluginKind::PersistSqlite {
            let text = "mosquitto_persist_sqlite is not needed, since the node always persists to `node.data`; \
                        sessions are not imported, and --retained-from copies retained messages";
            diagnostics.note(&self.place, text);
        }
        let Some(option) = self.kind.option() else {
            return;
        };
        if !self.is_global && self.listeners.is_empty() {
            let text = "no plugin_use names this plugin, so it is skipped, as in Mosquitto";
            diagnostics.warning(&self.place, text);
        } else if self.file.is_none() {
            let text = format!("expected plugin_opt_{option} after this plugin");
            diagnostics.problem(&self.place, text);
        }
    }
}
