//! The tree of commands and their flags.

use std::{path::PathBuf, sync::LazyLock};

use clap::{Parser, Subcommand};
use mainstay_client::{
    api, fleet, iot,
    output::{Format, Printer},
};
use mainstay_core::{ids::FolderId, state::replica::FeatureLevel};
use mainstay_proto::mainstay::v1::UsageOrder;

use super::{
    backup_args::{BackupCommand, RecoverOptions},
    client_flags::FlagsBeforeCommand,
    invite::Invitation,
    move_clients::{Drain, Rebalance, Undrain},
};
use crate::commands::dev;

const BEFORE_HELP: &str =
    "The options of iot, import and export, such as --profile, can also stand before the command.";

/// What `--version` prints behind the name. The first line is the same as that of `-V`, since programs read it.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, newest) = (env!("CARGO_PKG_VERSION"), FeatureLevel::NEWEST);
    // Given by `deploy/package`.
    let commit = option_env!("MAINSTAY_COMMIT").filter(|commit| !commit.is_empty());
    let commit = commit.map_or_else(String::new, |commit| format!("\ncommit {commit}"));
    format!("{version}\nfeature levels 1 to {newest}{commit}")
});

/// A clustered MQTT broker for fleets of devices.
#[derive(Debug, Parser)]
#[command(name = "mainstay", version, long_version = LONG_VERSION.as_str(), about, after_help = BEFORE_HELP)]
pub(super) struct Arguments {
    // Before `command`, which takes the subcommand out of what was parsed.
    #[command(flatten)]
    _client_flags: FlagsBeforeCommand,
    #[command(subcommand)]
    pub(super) command: Command,
    /// How answers are printed.
    #[arg(long, global = true, value_enum, default_value_t = Format::Text, overrides_with = "format")]
    format: Format,
    /// The same as --format json.
    #[arg(long, global = true, overrides_with = "json")]
    json: bool,
    /// Prints what this jq program makes of the answer as JSON; texts without quotes.
    #[arg(long, global = true, value_name = "PROGRAM", overrides_with = "jq")]
    jq: Option<String>,
}

impl Arguments {
    pub(super) fn printer(&self) -> Printer {
        let format = if self.json { Format::Json } else { self.format };
        Printer::new(format, self.jq.clone())
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Runs a cluster on loopback with everything made for it.
    Dev(Dev),
    /// Runs one node.
    Serve {
        /// The configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
        /// Overrides one key of the file: --set timing.renew_ms=200.
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
        /// Drains and exits when standard input ends.
        #[arg(long, hide = true)]
        exit_with_stdin: bool,
    },
    /// Checks configurations, makes certificates.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Asks about the cluster.
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Saves the whole state of a cluster, and makes a new cluster of it.
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// Works on one node through its local socket.
    Node {
        #[command(subcommand)]
        command: NodeCommand,
    },
    // Of a flag that is given again the last counts, as wrappers of the service's command line expect.
    /// Manages registries, devices and brokers through the API.
    #[command(args_override_self = true)]
    Iot {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: iot::IotCommand,
    },
    /// Moves a fleet in from a folder of export files.
    #[command(args_override_self = true)]
    Import {
        #[command(flatten)]
        remote: api::Flags,
        #[command(flatten)]
        options: fleet::Import,
    },
    /// Writes a fleet to a folder, in the form that import reads.
    #[command(args_override_self = true)]
    Export {
        #[command(flatten)]
        remote: api::Flags,
        #[command(flatten)]
        options: fleet::Export,
    },
    /// Prints a completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Makes and ends tokens and service accounts of the API.
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Makes a token and prints it last.
    Create {
        #[command(flatten)]
        grant: GrantOptions,
        /// What people know it by.
        #[arg(long, default_value = "")]
        name: String,
        /// When it ends by itself, such as 12h or 90d; never unless given.
        #[arg(long, value_name = "DURATION", value_parser = lifetime_seconds)]
        expires: Option<u64>,
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Lists tokens; never their secrets.
    List {
        /// Also those that clients got in exchange for a key or a token.
        #[arg(long)]
        all: bool,
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Ends a token, and those that were made with it.
    Revoke {
        /// Its ID.
        id: String,
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Accounts of programs, which prove themselves by a key.
    ServiceAccount {
        #[command(subcommand)]
        command: AccountCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum AccountCommand {
    /// Makes an account and prints its key file (JSON), which is kept nowhere else.
    Create {
        #[command(flatten)]
        grant: GrantOptions,
        /// Unique in the cluster.
        #[arg(long)]
        name: String,
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Lists accounts.
    List {
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Ends an account and its tokens.
    Delete {
        /// Its ID.
        id: String,
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
}

/// What a token or an account may do.
#[derive(Debug, clap::Args)]
pub(super) struct GrantOptions {
    /// admin, editor, viewer, publisher or operator.
    #[arg(long)]
    pub(super) role: String,
    /// In this folder only; without the option, in all folders.
    #[arg(long, value_name = "ID", value_parser = folder_id)]
    pub(super) folder: Option<String>,
}

fn lifetime_seconds(text: &str) -> Result<u64, String> {
    let seconds =
        mainstay_client::duration::seconds(text).and_then(|seconds| seconds.try_into().ok());
    let is_some_time = seconds.filter(|seconds| *seconds > 0);
    is_some_time.ok_or_else(|| "expected a duration such as 12h or 90d".to_owned())
}

/// An empty text is refused: it is an unset variable, and means no folder, while a grant without a folder counts in all.
fn folder_id(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("it is empty; leave the option out for all folders".to_owned());
    }
    let id: Result<FolderId, _> = text.parse();
    id.map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

#[derive(Debug, clap::Args)]
pub(super) struct Dev {
    /// How many nodes (1 to 9; 1 unless given).
    #[arg(long)]
    nodes: Option<u16>,
    /// The folder of the cluster; a temporary one unless given.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Node I listens at P + 10 x I: +0 MQTT, +1 MQTT over TLS, +2 API, +3 admin, +4 peers,
    /// +5 MQTT over WebSocket, +6 the same over TLS.
    #[arg(long, value_name = "P")]
    port_base: Option<u16>,
    /// Starts this one node of the folder again, in the foreground.
    #[arg(long, value_name = "I")]
    node: Option<u16>,
}

impl From<Dev> for dev::Options {
    fn from(
        Dev {
            nodes,
            data,
            port_base,
            node,
        }: Dev,
    ) -> Self {
        Self {
            nodes,
            data,
            port_base,
            node,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Checks a configuration with its certificates and keys, without starting anything.
    ///
    /// Warns of files that cannot be read here, since the configuration may be for another machine.
    Check {
        /// The file.
        file: PathBuf,
        /// Overrides a key, as in `serve`: `--set timing.renew_ms=200`.
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
    },
    /// Makes a CA and a certificate for all names, for clients and for other nodes.
    Certs {
        /// The folder; an existing CA in it is used again.
        #[arg(long)]
        out: PathBuf,
        /// The names, separated by commas.
        #[arg(long, value_delimiter = ',', required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Prints leader and members: role, state, version, zone, connections, and how many log entries each lacks.
    Status {
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
        /// Goes on until Ctrl-C: renewed each second on a terminal, else printed when something has changed.
        #[arg(long)]
        watch: bool,
    },
    /// Ends an upgrade: raises the feature level to the newest that this node knows. No node can go back after it.
    ///
    /// If other nodes do not know it or are down, they are named, nothing is changed, and the exit status is 1.
    Finalize {
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Compare the replicated state of all members.
    ///
    /// A member that differs from a majority of the voters takes itself out of service. The exit status is 0 if all members are
    /// consistent, 1 if one differs or the check failed, and 3 if none differs but some could not be checked.
    Verify {
        /// Data directory of any running node, or of `mainstay dev`.
        #[arg(long, default_value = "/var/lib/mainstay")]
        data: PathBuf,
    },
    /// Prints what registries and brokers use, those that use most first.
    Usage {
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
        /// Only registries and brokers of this folder.
        #[arg(long, value_name = "ID", value_parser = folder_id)]
        folder: Option<String>,
        /// What decides which use most.
        #[arg(long, value_enum, default_value_t = UsageColumn::Messages)]
        sort: UsageColumn,
        /// At most so many (1 to 1000).
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i32).range(1..=1000))]
        limit: i32,
    },
    /// Makes a new cluster of what one node has, when a majority of the nodes is lost for good.
    ///
    /// The node must not run. Run it with --dry-run on each node whose disk is left, and then on the one that has most.
    Recover(RecoverOptions),
    /// Has nodes with more clients than the mean close some, once. These connect again, through the load balancer.
    Rebalance(Rebalance),
    /// Removes a dead node for good. Its vote moves to another node first, if there is one.
    Remove {
        /// The node's name; its ID where several have the name.
        member: String,
        /// The data folder of any running node, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
    },
    /// Makes the certificate with which a new node joins, and prints its configuration.
    Invite(Invitation),
    /// Measures how fast the replicated log takes commands that change nothing. Clients are slower meanwhile.
    MeasureLog {
        /// The data folder of the node that proposes them, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
        /// For how long (1 to 60).
        #[arg(long, default_value_t = 3)]
        seconds: u32,
        /// Bytes of a command, as topic and payload of a message have them (1 to 65536).
        #[arg(long, default_value_t = 64)]
        bytes: u32,
        /// Commands under way at once (1 to 4096); 1 shows how long a single one takes.
        #[arg(long, default_value_t = 1024)]
        in_flight: u32,
    },
}

/// By what `cluster usage` sorts.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum UsageColumn {
    Connections,
    Sessions,
    Messages,
    Received,
    Sent,
    Queued,
    Retained,
    Limits,
}

impl From<UsageColumn> for UsageOrder {
    fn from(column: UsageColumn) -> Self {
        match column {
            UsageColumn::Connections => Self::Connections,
            UsageColumn::Sessions => Self::Sessions,
            UsageColumn::Messages => Self::Messages,
            UsageColumn::Received => Self::ReceivedBytes,
            UsageColumn::Sent => Self::SentBytes,
            UsageColumn::Queued => Self::QueuedBytes,
            UsageColumn::Retained => Self::RetainedBytes,
            UsageColumn::Limits => Self::LimitsReached,
        }
    }
}

/// The form of a seed file.
const SEED_HELP: &str = r#"A seed file has any number of registries, devices and brokers:

folder = "plant"

[[registry]]
name = "sensors"
password = "Registry-pass-01"

[[registry.device]]
name = "pump-1"
password = "Device-pass-0001"

[[broker]]
name = "backend"
password = "Broker-pass-0001"

folder       ID of the folder. Without it, the first folder of the cluster, or a new one
name         1 to 50 Latin letters, digits, '-' and '_'; required
id           20 characters, which are also the MQTT user name. Without it, a new one, which is printed
password     at least 14 characters, of three of these kinds: lower case, upper case, digits, others
certificate  a client certificate, PEM, in three quotation marks before and behind"#;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// Sends the clients of a node to other nodes, and takes no more until `undrain`.
    Drain(Drain),
    /// Lets this node leave the cluster: its clients and its vote go to others, and its process ends.
    Leave {
        /// The data folder of the node.
        #[arg(long)]
        data: PathBuf,
    },
    /// Has a node take clients again.
    Undrain(Undrain),
    /// Creates a folder, registries, devices and brokers; run again it changes nothing.
    #[command(after_help = SEED_HELP)]
    Seed {
        /// A node's data folder, or a `dev` folder.
        #[arg(long)]
        data: PathBuf,
        /// The seed file (TOML), as below.
        #[arg(long)]
        file: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::{commands::socket::SeedFile, config};

    #[test]
    fn the_tree_is_consistent() {
        Arguments::command().debug_assert();
    }

    /// The variables that the help of a command's flags names, and of the commands below it.
    fn variables(command: &clap::Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(|flag| {
            let help = flag.get_help()?.to_string();
            let (_, name) = help.split_once("[env: ")?;
            Some(name.trim_end_matches(']').to_owned())
        });
        let below = command.get_subcommands().flat_map(variables);
        own.chain(below).collect()
    }

    #[test]
    fn variables_of_clients_and_of_haproxy_are_no_settings() {
        let mut names = variables(&Arguments::command());
        for name in ["MAINSTAY_TOKEN", "MAINSTAY_MQTT_ENDPOINT"] {
            assert!(names.iter().any(|known| known == name), "{name}");
        }
        let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
        for file in ["haproxy.cfg", "haproxy-old-tls.cfg"] {
            let text = std::fs::read_to_string(format!("{deploy}/{file}")).unwrap();
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            names.extend(
                words
                    .filter(|word| word.starts_with("MAINSTAY_"))
                    .map(str::to_owned),
            );
        }
        assert!(names.iter().any(|name| name == "MAINSTAY_N2_ADMIN"));
        let environment = names.into_iter().map(|name| (name, "1".to_owned()));
        let environment = environment.collect();
        let small =
            "[node]\nname = \"n0\"\ndata = \"d\"\n[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]";
        let config = config::parse("t", small, &environment, &[]).unwrap();
        assert_eq!(config.warnings(&environment), [""; 0]);
    }

    #[test]
    fn the_seed_file_in_the_help_is_one_and_that_of_the_manual() {
        let start = SEED_HELP.find("folder = ").unwrap();
        let end = SEED_HELP.find("\n\nfolder  ").unwrap();
        let example = &SEED_HELP[start..end];
        assert_eq!(SeedFile::parse(example).unwrap().broker.len(), 1);
        assert!(include_str!("../../../docs/operations.md").contains(example));
    }
}
