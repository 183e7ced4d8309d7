//! The arguments that `mainstay import` has for Mosquitto.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;

/// How Mosquitto's users and permissions are imported.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Options {
    /// After the word mosquitto: the mosquitto.conf whose users and permissions are imported.
    #[arg(
        id = "mosquitto_file",
        value_name = "FILE",
        conflicts_with_all = ["passwords", "skip_conflicts", "strict", "missing_file"]
    )]
    pub file: Option<PathBuf>,
    /// With FILE: the broker to import into; it is created if it does not exist.
    #[arg(long, value_name = "NAME|ID", requires = "mosquitto_file")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub broker: Option<String>,
    /// With FILE: point the default route to the broker, so that user names need no prefix.
    #[arg(long, requires = "mosquitto_file")]
    pub default: bool,
    /// With FILE: route this listener to the broker and accept anonymous clients; can be repeated.
    #[arg(long, value_name = "LISTENER", value_delimiter = ',', value_parser = ["mqtt", "mqtts", "ws", "wss"])]
    #[arg(requires = "mosquitto_file")]
    pub anonymous_on: Vec<String>,
}

impl Options {
    /// Whether the import is from Mosquitto instead of a directory.
    pub fn is_given(&self) -> bool {
        self.file.is_some()
            || self.broker.is_some()
            || self.default
            || !self.anonymous_on.is_empty()
    }
}
