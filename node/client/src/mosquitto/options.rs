//! The arguments that `mainstay import` has for Mosquitto.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;

use crate::api::Secret;

/// Import Mosquitto's users, permissions and retained messages, and print its listeners as configuration.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(after_help = "Examples:
  mainstay import mosquitto /etc/mosquitto/mosquitto.conf --dry-run
  mainstay import mosquitto mosquitto/config/mosquitto.conf --retained-from mqtt://localhost
  MOSQUITTO_USERNAME=admin MOSQUITTO_PASSWORD=PASSWORD mainstay import mosquitto --retained-from mqtts://old.example.org")]
pub struct Help {
    #[command(flatten)]
    pub options: Options,
    /// Read and check everything, and print the result without writing.
    #[arg(long)]
    pub dry_run: bool,
}

// No doc comment: clap would use it for the command into which this is flattened.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Options {
    /// The mosquitto.conf to import; without it, --retained-from copies only messages.
    #[arg(id = "mosquitto_file", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Broker to import into; it is created if it does not exist (default: the only one, or the target of the default route).
    #[arg(long, value_name = "NAME|ID")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub broker: Option<String>,
    /// Point the default route to the broker, so that user names need no prefix.
    #[arg(long, requires = "mosquitto_file")]
    pub default: bool,
    /// Accept anonymous clients on this listener of the node; can be repeated.
    #[arg(long, value_name = "LISTENER", value_delimiter = ',', value_parser = ["mqtt", "mqtts", "ws", "wss"])]
    #[arg(requires = "mosquitto_file")]
    pub anonymous_on: Vec<String>,
    /// Directory that stands for / in the paths of FILE, such as a copy of a container's files.
    #[arg(long, value_name = "DIR", requires = "mosquitto_file")]
    pub root: Option<PathBuf>,
    #[arg(
        long,
        value_name = "URL",
        help = "Copy the retained messages of the Mosquitto at mqtt[s]://[USER[:PASSWORD]@]HOST[:PORT] \
                [env: MOSQUITTO_USERNAME, MOSQUITTO_PASSWORD]"
    )]
    pub retained_from: Option<Secret>,
}

impl Options {
    /// Whether the import is from Mosquitto instead of a directory.
    pub fn is_given(&self) -> bool {
        self.file.is_some() || self.broker.is_some() || self.retained_from.is_some()
    }
}
