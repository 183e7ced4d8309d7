//! The arguments that `mainstay import` has for Mosquitto.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;

const HEADING: &str = "Options of `import mosquitto FILE`";

/// How Mosquitto's users and permissions are imported.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Options {
    /// After the word mosquitto: the mosquitto.conf whose users and permissions are imported.
    #[arg(
        id = "mosquitto_file",
        value_name = "FILE",
        requires = "broker",
        conflicts_with_all = ["passwords", "skip_conflicts", "strict", "missing_file"]
    )]
    pub file: Option<PathBuf>,
    /// Name or ID of the broker; it is created if no broker has this name.
    #[arg(long, value_name = "NAME|ID", requires = "mosquitto_file", help_heading = HEADING)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub broker: Option<String>,
    /// Point the default route to the broker, so that user names need no prefix.
    #[arg(long, requires = "mosquitto_file", help_heading = HEADING)]
    pub default: bool,
    /// Route this listener to the broker and accept anonymous clients on it; can be repeated.
    #[arg(long, value_name = "LISTENER", value_delimiter = ',', value_parser = ["mqtt", "mqtts", "ws", "wss"])]
    #[arg(requires = "mosquitto_file", help_heading = HEADING)]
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
