//! The flags of every command that calls the API.

use std::{convert::Infallible, path::PathBuf};

use super::Secret;

/// The heading of these flags in `--help`. It is set on each flag, because `next_help_heading` would also apply to the
/// flags that a command declares after these.
const HEADING: &str = "Connection options";

/// Where the API is and who calls. What is not given comes from variables and from a profile: see [`super::Settings`],
/// which reads the variables that the help names.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Flags {
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "DIR",
        help = "Data directory of a node on this machine or of `mainstay dev`; replaces address, token and CA \
                (default: /var/lib/mainstay) [env: MAINSTAY_DATA]"
    )]
    pub data: Option<PathBuf>,
    /// The running node in the data directory, which may be one of `mainstay dev`. The command line looks it up.
    #[arg(skip)]
    pub local_node: Option<PathBuf>,
    /// With `data`, the folders of the cluster, from which the default is chosen. The command line looks them up.
    #[arg(skip)]
    pub local_folders: Option<Vec<String>>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "HOST:PORT",
        help = "API address [env: MAINSTAY_ENDPOINT]"
    )]
    pub endpoint: Option<String>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "HOST:PORT",
        help = "MQTT address for `pub` and `sub` (default: --endpoint) [env: MAINSTAY_MQTT_ENDPOINT]"
    )]
    pub mqtt_endpoint: Option<String>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "TOKEN",
        help = "API token [env: MAINSTAY_TOKEN]"
    )]
    pub token: Option<Secret>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "FILE",
        help = "File that contains the API token [env: MAINSTAY_TOKEN_FILE]"
    )]
    pub token_file: Option<PathBuf>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "FILE",
        help = "CA or server certificate to trust, PEM (default: system CAs) [env: SSL_CERT_FILE]"
    )]
    pub ca: Option<PathBuf>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "ID",
        help = "Folder in which to create, list and look up resources [env: MAINSTAY_FOLDER_ID]"
    )]
    pub folder_id: Option<String>,
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        value_name = "NAME",
        help = "Profile in ~/.config/mainstay/profiles.toml; overrides environment variables \
                (default: `default`) [env: MAINSTAY_PROFILE]"
    )]
    pub profile: Option<String>,
    /// Log each API call to standard error, without tokens or message bodies.
    #[arg(long, global = true, help_heading = HEADING)]
    pub debug: bool,
    /// Retries while the server is unavailable; -1 retries for two minutes (default: 5).
    #[arg(long, global = true, value_name = "N", allow_negative_numbers = true)]
    #[arg(help_heading = HEADING)]
    pub retry: Option<i64>,
    #[command(flatten)]
    pub of_yc: FlagsOfYc,
}

/// The other flags that every command of the service's command line has. Scripts give them, and help does not show them.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct FlagsOfYc {
    /// The same as `--debug`.
    #[arg(long, global = true, hide = true)]
    pub debug_grpc: bool,
    /// Without effect.
    #[arg(long, global = true, hide = true)]
    pub no_user_output: bool,
    /// Without effect: no browser is opened.
    #[arg(long, global = true, hide = true)]
    pub no_browser: bool,
    /// Without effect: a folder is named by its ID alone.
    #[arg(long, global = true, hide = true, value_name = "ID")]
    pub cloud_id: Option<String>,
    /// Without effect: there is one syntax.
    #[arg(long, global = true, hide = true, value_name = "N")]
    pub syntax: Option<String>,
    /// Refused: without it the command would work in another folder.
    #[arg(long, global = true, hide = true, value_name = "NAME", value_parser = refuse_folder_name)]
    pub folder_name: Option<Infallible>,
    /// Refused: without it the command would work with other rights.
    #[arg(long, global = true, hide = true, value_name = "ID", value_parser = refuse_impersonation)]
    pub impersonate_service_account_id: Option<Infallible>,
}

fn refuse_folder_name(_: &str) -> Result<Infallible, &'static str> {
    Err("folder names are not supported; specify the folder's ID with --folder-id")
}

fn refuse_impersonation(_: &str) -> Result<Infallible, &'static str> {
    Err(
        "impersonation is not supported; specify a token that has the permissions with --token or --token-file",
    )
}
