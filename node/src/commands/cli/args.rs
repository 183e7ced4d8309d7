//! The tree of commands and their flags.

use std::{ffi::OsString, path::PathBuf, sync::LazyLock};

use clap::{
    CommandFactory, FromArgMatches, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};
use mainstay_client::{
    access, api, fleet, iot, mosquitto,
    output::{Format, Printer},
};
use mainstay_core::{ids::FolderId, state::replica::FeatureLevel};
use mainstay_proto::mainstay::v1::UsageOrder;

use super::{
    apply::Apply,
    backup_args::{BackupCommand, RecoverOptions},
    can_restart::CanRestart,
    client_flags::FlagsBeforeCommand,
    console::Console,
    data_directory::{self, DataDirectory},
    invite::Invitation,
    log_level::LogLevel,
    move_clients::{Drain, Rebalance},
    serve_args::Serve,
    target::{NodeTarget, Target},
    tree,
};
use crate::commands::{authority::KeyType, dev};

const BEFORE_HELP: &str =
    "Commands call the node in --data DIR, MAINSTAY_DATA or /var/lib/mainstay, or the API at --endpoint. These connection
options may precede the command. `add` and `create` are synonyms, as are `delete` and `remove`.

Examples:
  mainstay serve --data data
  mainstay user add alice --data data
  mainstay sub -u alice -P PASSWORD -t 'demo/#'
  mainstay pub -u alice -P PASSWORD -t demo/hello -m world";

/// The heading in `--help` of the flags that every command has.
const GLOBAL: &str = "Global options";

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
    /// Output format; json has snake_case field names, json-rest has camelCase as in the HTTP API; csv is for `stream read`.
    #[arg(long, global = true, value_enum, default_value_t = FormatArgument::Text, overrides_with = "format")]
    #[arg(help_heading = GLOBAL)]
    format: FormatArgument,
    /// Same as --format json.
    #[arg(long, global = true, overrides_with = "json", help_heading = GLOBAL)]
    json: bool,
    /// Filter the JSON output with a jq program; strings are printed without quotes.
    #[arg(long, global = true, value_name = "PROGRAM", overrides_with = "jq", help_heading = GLOBAL)]
    jq: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum FormatArgument {
    // No doc comments on the values: clap would switch every `--help` to its long layout.
    Text,
    Yaml,
    Json,
    JsonRest,
    Csv,
}

impl Arguments {
    pub(super) fn tree() -> clap::Command {
        tree::complete(Self::command())
    }

    fn from_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let mut command = Self::tree();
        let matches = command.try_get_matches_from_mut(words);
        let mut matches =
            matches.map_err(|error| tree::mosquitto_help(words, &error).unwrap_or(error))?;
        let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let reads_stream =
            Vec::from_iter(path.map(|(name, _)| name)).ends_with(&["stream", "read"]);
        let parsed =
            Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
        if parsed.format == FormatArgument::Csv
            && (!reads_stream || parsed.json || parsed.jq.is_some())
        {
            let text = "--format csv is only for `stream read`, without --json and --jq";
            return Err(command.error(ErrorKind::ArgumentConflict, text));
        }
        Ok(parsed)
    }

    pub(super) fn parse_or_exit() -> Self {
        let words = Vec::from_iter(std::env::args_os());
        Self::from_words(&words).unwrap_or_else(|mut error| {
            // As in --read-password=SECRET.
            if error.kind() == ErrorKind::TooManyValues {
                error.insert(
                    ContextKind::InvalidValue,
                    ContextValue::String("***".into()),
                );
            }
            if may_quote_secret(&error, &words) {
                error.insert(ContextKind::InvalidArg, ContextValue::String("***".into()));
                let tip = "it is not shown, since it may be a secret; quote a value that contains spaces, and give a new password with \
                           --password=TEXT or --read-password";
                error.insert(
                    ContextKind::Suggested,
                    ContextValue::StyledStrs(vec![tip.into()]),
                );
            }
            error.exit()
        })
    }

    pub(super) fn printer(&self) -> Printer {
        let format = match self.format {
            _ if self.json => Format::Json,
            FormatArgument::Text => Format::Text,
            FormatArgument::Yaml => Format::Yaml,
            FormatArgument::Json => Format::Json,
            FormatArgument::JsonRest => Format::JsonRest,
            FormatArgument::Csv => return Printer::csv(),
        };
        Printer::new(format, self.jq.clone())
    }
}

/// As in `user add NAME PASSWORD`, `-P two words` and `--password -secret`.
fn may_quote_secret(error: &clap::Error, words: &[OsString]) -> bool {
    let found = error.get(ContextKind::InvalidArg);
    let found = found.map(ToString::to_string).unwrap_or_default();
    let is_password = |[flag, value]: &[OsString; 2]| {
        flag == "--password" && value.as_encoded_bytes().starts_with(b"-")
    };
    error.kind() == ErrorKind::UnknownArgument
        && (!found.starts_with('-') || words.array_windows().any(is_password))
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run a local development cluster with generated certificates and credentials.
    #[command(after_help = "Examples:
  mainstay dev
  mainstay dev --nodes 3 --data ./cluster")]
    Dev(Dev),
    /// Run a node.
    #[command(
        after_help = "Without --config, a single node serves MQTT without TLS on port 1883 of all addresses, unless --set or a
variable configures a listener; --tls-cert and --ws add to it. It accepts no client until `mainstay user add` has created a user.

Examples:
  mainstay serve --data data
  mainstay serve --data data --tls-cert tls.crt --tls-key tls.key --ws 8083
  mainstay serve -c /etc/mainstay/mainstay.toml"
    )]
    Serve(Serve),
    /// Show the cluster's health, its listeners and clients, and what needs attention.
    #[command(after_help = "Example:\n  mainstay status")]
    Status(Target),
    /// Publish a message, with the flags of mosquitto_pub.
    #[command(
        args_override_self = true,
        after_help = "Examples:
  mainstay pub -u alice -P PASSWORD -t demo/hello -m world -r
  mainstay pub -h mqtt.example.org --cafile ca.crt -u alice -P PASSWORD -q 1 -t demo/firmware -f image.bin"
    )]
    Pub {
        #[command(flatten)]
        options: Box<iot::Pub>,
        #[command(flatten)]
        remote: api::Flags,
    },
    /// Subscribe and print messages, with the flags of mosquitto_sub.
    #[command(
        args_override_self = true,
        after_help = "Examples:
  mainstay sub -u alice -P PASSWORD -t 'demo/#' -v
  mainstay sub -h mqtt.example.org --cafile ca.crt -u alice -P PASSWORD -t demo/hello -t 'home/#' -C 1"
    )]
    Sub {
        #[command(flatten)]
        options: Box<iot::Sub>,
        #[command(flatten)]
        remote: api::Flags,
    },
    /// Inspect and disconnect MQTT clients: connections, sessions and queues.
    #[command(args_override_self = true)]
    Client {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: Box<iot::ClientCommand>,
    },
    /// Inspect topics: retained messages, subscribers and live messages.
    #[command(args_override_self = true)]
    Topic {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: Box<iot::TopicCommand>,
    },
    /// Keep the history of topics, read it, and replay it into an integration.
    #[command(args_override_self = true)]
    Stream {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: Box<iot::StreamCommand>,
    },
    /// List and delete the groups of shared subscriptions.
    #[command(args_override_self = true)]
    Group {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: iot::GroupCommand,
    },
    /// Show the connection log: logins, refusals, denied topics and disconnects.
    #[command(
        args_override_self = true,
        after_help = "Examples:
  mainstay logs --user alice --since 2h
  mainstay logs --client-id kitchen-sensor --follow"
    )]
    Logs {
        #[command(flatten)]
        options: iot::LogFlags,
        #[command(flatten)]
        remote: api::Flags,
    },
    /// Forward messages to a webhook, Kafka, PostgreSQL or another MQTT broker.
    #[command(args_override_self = true)]
    Integration {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: Box<iot::IntegrationCommand>,
    },
    /// Manage brokers: isolated topic spaces, each with its own users.
    #[command(args_override_self = true)]
    Broker {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: iot::BrokerCommand,
    },
    /// Validate a configuration; create TLS certificates.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Show cluster status; add, remove and recover nodes.
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Print a link that opens the console in a browser, signed in.
    ///
    /// The link contains a short-lived token with the permissions of yours. With --data, the command itself serves the console on
    /// loopback until Ctrl-C, so the node needs no API listener.
    #[command(after_help = "Examples:
  mainstay console
  mainstay console --profile production")]
    Console(Console),
    /// Create, verify and restore backups.
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// Drain, decommission or seed a node.
    Node {
        #[command(subcommand)]
        command: NodeCommand,
    },
    /// Make brokers, users, roles, issuers, routes, integrations and streams match a file.
    #[command(
        args_override_self = true,
        after_help = "Each table creates or updates its object. With prune = true in a [[broker]] or [[registry]], what it does not list is
deleted. ${secret.NAME} is read from secrets.directory on the node. An error in the file writes nothing.

Examples:
  mainstay apply mainstay-apply.toml --dry-run
  mainstay apply mainstay-apply.toml"
    )]
    Apply(Apply),
    /// Manage MQTT users: names, passwords and permissions.
    #[command(args_override_self = true)]
    User {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: access::UserCommand,
    },
    /// Manage roles: rules that several users share.
    #[command(args_override_self = true)]
    Role {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: access::RoleCommand,
    },
    /// Manage issuers: trusted CAs, signers of JWTs and login services.
    #[command(args_override_self = true)]
    Issuer {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: access::IssuerCommand,
    },
    /// Manage routes, which select the broker or registry of a connection.
    #[command(args_override_self = true)]
    Route {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: access::RouteCommand,
    },
    // Of a flag that is given again the last counts, as wrappers of the service's command line expect.
    /// Manage registries, devices and brokers with the commands of `yc iot`.
    #[command(args_override_self = true)]
    Iot {
        #[command(flatten)]
        remote: api::Flags,
        #[command(subcommand)]
        command: iot::IotCommand,
    },
    /// Show the busiest clients; on a terminal, refresh until interrupted.
    #[command(args_override_self = true)]
    #[command(after_help = "Example:\n  mainstay top --sort sent")]
    Top {
        #[command(flatten)]
        options: iot::TopFlags,
        #[command(flatten)]
        remote: api::Flags,
    },
    /// Import users from Mosquitto (`import mosquitto`), or the files of an export.
    #[command(
        after_help = "`mainstay import mosquitto --help` describes the import from Mosquitto.

Examples:
  mainstay import ./fleet --dry-run
  mainstay import ./fleet --passwords passwords.csv
  mainstay import mosquitto mosquitto.conf"
    )]
    #[command(args_override_self = true)]
    Import {
        #[command(flatten)]
        remote: api::Flags,
        #[command(flatten)]
        options: fleet::Import,
        #[command(flatten)]
        from_mosquitto: mosquitto::Options,
    },
    /// Export registries, devices and brokers to a directory that `import` can read.
    #[command(after_help = "Example:\n  mainstay export ./fleet")]
    #[command(args_override_self = true)]
    Export {
        #[command(flatten)]
        remote: api::Flags,
        #[command(flatten)]
        options: fleet::Export,
    },
    /// Print a shell completion script.
    #[command(
        after_help = "Example:\n  mainstay completions bash > /etc/bash_completion.d/mainstay"
    )]
    Completions {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Manage API tokens and service accounts.
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Create an API token; the secret is printed once, on the last line.
    #[command(
        after_help = "Example:\n  mainstay token create --role editor --name ci --expires 90d"
    )]
    Create {
        #[command(flatten)]
        grant: GrantOptions,
        /// Display name of the token.
        #[arg(long, default_value = "")]
        name: String,
        /// Time until the token expires, such as 12h or 90d (default: never).
        #[arg(long, value_name = "DURATION", value_parser = lifetime_seconds)]
        expires: Option<u64>,
        #[command(flatten)]
        data: DataDirectory,
    },
    /// List tokens, without their secrets.
    List {
        /// Include tokens that clients obtained in exchange for a key or another token.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        data: DataDirectory,
    },
    /// Revoke a token and all tokens derived from it.
    Revoke {
        /// Token ID, as shown by `token list`.
        #[arg(required_unless_present = "name")]
        id: Option<String>,
        /// Revoke all tokens with this name instead, such as oidc:alice@example.org.
        #[arg(long, conflicts_with = "id", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: Option<String>,
        #[command(flatten)]
        data: DataDirectory,
    },
    /// Manage service accounts, which authenticate with a private key.
    ServiceAccount {
        #[command(subcommand)]
        command: AccountCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum AccountCommand {
    /// Create a service account and print its key file (JSON); the private key is not stored.
    #[command(after_help = "Example:
  mainstay token service-account create --role editor --name terraform > key.json")]
    Create {
        #[command(flatten)]
        grant: GrantOptions,
        /// Account name, unique in the cluster.
        #[arg(long)]
        name: String,
        #[command(flatten)]
        data: DataDirectory,
    },
    /// List service accounts.
    List {
        #[command(flatten)]
        data: DataDirectory,
    },
    /// Delete a service account and revoke its tokens.
    Delete {
        /// Service account ID.
        id: String,
        #[command(flatten)]
        data: DataDirectory,
    },
}

/// What a token or an account may do.
#[derive(Debug, clap::Args)]
pub(super) struct GrantOptions {
    /// Role: admin, editor, viewer, publisher, operator or backup.
    #[arg(long)]
    pub(super) role: String,
    /// Restrict the role to this folder (default: all folders).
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
    /// Number of nodes, 1 to 9 (default: 1).
    #[arg(long)]
    nodes: Option<u16>,
    /// Number of data groups, 2 or 3, with three nodes each; the demo registry and broker use them (default: 0).
    #[arg(long, value_name = "G")]
    data_groups: Option<u16>,
    /// Directory for the cluster's files and data (default: a temporary directory, deleted on exit).
    #[arg(long)]
    data: Option<PathBuf>,
    /// First port; node I uses P + 10 x I for MQTT, +1 MQTT/TLS, +2 API, +3 metrics, +4 peers, +5 WS, +6 WSS.
    #[arg(long, value_name = "P")]
    port_base: Option<u16>,
    /// Restart only node I of the cluster in --data, in the foreground.
    #[arg(long, value_name = "I")]
    node: Option<u16>,
}

impl From<Dev> for dev::Options {
    fn from(
        Dev {
            nodes,
            data_groups,
            data,
            port_base,
            node,
        }: Dev,
    ) -> Self {
        Self {
            nodes,
            data_groups,
            data,
            port_base,
            node,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Validate a configuration file and its certificates and keys without starting a node.
    ///
    /// Unreadable files cause only a warning, because the configuration may be for another machine.
    #[command(after_help = "Example:\n  mainstay config check /etc/mainstay/mainstay.toml")]
    Check {
        /// Configuration file (TOML).
        file: PathBuf,
        /// Override a configuration key, as in `serve`; can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
    },
    /// Create CAs and TLS certificates for the listeners (server/) and for traffic between nodes (peer/).
    #[command(after_help = "Examples:
  mainstay config certs --out certs --names n0,n1,n2,mqtt.example.org
  mainstay config certs --out certs-rsa --names mqtt.example.org --key-type rsa")]
    Certs {
        /// Output directory; an existing CA or certificate in it is kept.
        #[arg(long)]
        out: PathBuf,
        /// Node names, host names and IP addresses for the certificates, separated by commas.
        #[arg(long, value_delimiter = ',', required = true)]
        names: Vec<String>,
        /// Key type of the server certificate and of a new server CA; rsa is for firmware without ECDSA (default: ecdsa).
        #[arg(long, value_enum, value_name = "TYPE")]
        key_type: Option<KeyType>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the cluster's health, the leader, and each member's role, state, replication lag, version, zone and connections.
    #[command(after_help = "Example:\n  mainstay cluster status --watch")]
    Status {
        #[command(flatten)]
        target: Target,
        /// Refresh every second until Ctrl-C; if the output is not a terminal, print only when the status changes.
        #[arg(long)]
        watch: bool,
    },
    /// Check whether a node can be restarted now without interrupting the service.
    ///
    /// If not, or if that is unknown, the command lists the reasons and exits with status 1.
    #[command(after_help = "Example:\n  mainstay cluster can-restart n2")]
    CanRestart(CanRestart),
    /// Show the log filter of running nodes, or change it until they restart.
    #[command(after_help = "Examples:
  mainstay cluster log-level info,mainstay::raft=debug --node n2
  mainstay cluster log-level --reset")]
    LogLevel(LogLevel),
    /// Finish a rolling upgrade by raising the feature level; nodes cannot be rolled back afterwards.
    ///
    /// The new level is the newest that this node supports. If other nodes do not support it or are down, the command lists them,
    /// changes nothing and exits with status 1.
    #[command(after_help = "Example:\n  mainstay cluster finalize")]
    Finalize {
        #[command(flatten)]
        target: Target,
    },
    /// Drop the messages of spool files that no member can read, so that later messages are delivered.
    ///
    /// Every member reads all its spool files first, so all must be running. A file that any member has is repaired instead.
    SkipDamaged {
        #[arg(long, value_name = "DIR", help = data_directory::HELP)]
        data: Option<PathBuf>,
        /// Show what would be dropped, and drop nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Compare the replicated state of all members, and check their spool files.
    ///
    /// A member that differs from a majority of the voters takes itself out of service. The exit status is 0 if all members are
    /// consistent, 1 if one differs or has a damaged file or the check failed, and 3 if none differs but some could not be checked.
    Verify {
        #[arg(long, value_name = "DIR", help = data_directory::HELP)]
        data: Option<PathBuf>,
    },
    /// Show resource usage per registry and broker, highest first.
    #[command(after_help = "Example:\n  mainstay cluster usage --sort queued")]
    Usage {
        #[command(flatten)]
        target: Target,
        /// Show only the registries and brokers in this folder.
        #[arg(long, value_name = "ID", value_parser = folder_id)]
        folder: Option<String>,
        /// Column to sort by.
        #[arg(long, value_enum, default_value_t = UsageColumn::Messages)]
        sort: UsageColumn,
        /// Maximum number of rows, 1 to 1000.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i32).range(1..=1000))]
        limit: i32,
    },
    /// Create a new cluster from one node's data after a majority of the nodes is permanently lost.
    ///
    /// Stop the node first. Run the command with --dry-run on every node whose disk survived, then recover the node with the most
    /// recent log.
    #[command(
        after_help = "Example:\n  mainstay cluster recover --data /var/lib/mainstay --dry-run"
    )]
    Recover(RecoverOptions),
    /// Continue a data group that has permanently lost its quorum, from its best surviving replica; the cluster keeps running.
    ///
    /// Start every node that still has a replica first. The command says which consumers lose how many messages, and asks for a
    /// confirmation.
    #[command(after_help = "Example:\n  mainstay cluster recover-group 2 --dry-run")]
    RecoverGroup(super::recover_group::RecoverGroup),
    /// Disconnect some clients of nodes with more than the average, so that the load balancer redistributes them.
    #[command(after_help = "Example:\n  mainstay cluster rebalance --dry-run")]
    Rebalance(Rebalance),
    /// Permanently remove a failed node; a learner, if there is one, is promoted in its place.
    #[command(after_help = "Example:\n  mainstay cluster remove n2")]
    Remove {
        /// Node name, or node ID if several members have that name.
        member: String,
        #[command(flatten)]
        target: Target,
    },
    /// Create the peer certificate for a new node and print its configuration.
    #[command(after_help = "Example:\n  mainstay cluster invite n3 --ca-key certs/peer/ca.key")]
    Invite(Invitation),
    /// Measure the throughput and latency of the replicated log with no-op commands; this slows clients down.
    MeasureLog {
        #[command(flatten)]
        data: DataDirectory,
        /// Duration in seconds, 1 to 60.
        #[arg(long, default_value_t = 3)]
        seconds: u32,
        /// Size of each command in bytes, 1 to 65536; corresponds to a message's topic and payload.
        #[arg(long, default_value_t = 64)]
        bytes: u32,
        /// Number of concurrent commands, 1 to 4096; use 1 to measure latency.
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
const SEED_HELP: &str = r##"Example:
  mainstay node seed --file seed.toml

A seed file lists any number of registries, devices and brokers:

[[registry]]
name = "sensors"
password = "Registry-pass-01"

[[registry.device]]
name = "pump-1"
password = "Device-pass-0001"

[[broker]]
name = "backend"
password = "Broker-pass-0001"

folder       folder ID (default: the cluster's first folder, or a new one)
name         1 to 50 Latin letters, digits, '-' and '_'; required
id           20 characters; also the MQTT user name (default: generated and printed)
password     any password; or password_hash, a hash from Mosquitto's password file
certificate  client certificate (PEM), as a TOML multi-line string
login_name   MQTT user name of a device, beside its ID

A broker or registry can have users, roles, issuers and routes; see node/docs/use/seed-file.md:

[[broker.route]]

[[broker.user]]
name = "dashboard"
password = "Dashboard-pass-01"
rules = ["allow read sensors/#"]

[[registry.integration]], [[broker.integration]] and [[stream_connection]] have the fields of the API's requests:

[[broker.integration]]
name = "hook"
mqtt_topics = ["#"]
target.webhook.url = "https://example.org/iot"

So do [[registry.stream]] and [[broker.stream]]:

[[broker.stream]]
name = "history"
mqtt_topics = ["sensors/#"]"##;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// Disconnect the node's clients and refuse new ones until `undrain`; the process keeps running.
    #[command(after_help = "Examples:
  mainstay node drain --wait
  mainstay node drain n2 --profile production")]
    Drain(Drain),
    /// Move the votes and data group replicas of nodes to the other members, and wait for that; use it before stopping several.
    ///
    /// The nodes go on serving clients, and are dropped from the cluster once they have been down for 30 s.
    #[command(after_help = "Example:\n  mainstay node evacuate n6 n7 n8")]
    Evacuate(super::members::Evacuate),
    /// Decommission the node: drain it, remove it from the cluster and stop its process.
    ///
    /// Over the network, --endpoint must be the address of that node, and the command does not wait. Without NODE, --data is
    /// required: MAINSTAY_DATA and the default directory do not select the node.
    #[command(after_help = "Example:\n  mainstay node leave --data /var/lib/mainstay")]
    Leave(NodeTarget),
    /// Cancel a drain and accept clients again.
    Undrain(NodeTarget),
    /// Create a folder, registries, devices and brokers from a file; running it again changes nothing.
    #[command(after_help = SEED_HELP)]
    Seed {
        #[command(flatten)]
        data: DataDirectory,
        /// Seed file (TOML), described below.
        #[arg(long)]
        file: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::socket::SeedFile;
    use mainstay_server::config;

    #[test]
    fn the_tree_is_consistent() {
        Arguments::tree().debug_assert();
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
        let mut names = variables(&Arguments::tree());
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
        let start = SEED_HELP.find("[[registry]]").unwrap();
        let end = SEED_HELP.find("\n\nfolder  ").unwrap();
        let example = &SEED_HELP[start..end];
        assert_eq!(SeedFile::parse(example).unwrap().broker.len(), 1);
        assert!(include_str!("../../../docs/use/seed-file.md").contains(example));
    }
}
