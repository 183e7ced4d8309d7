//! The commands of `mainstay backup` with their flags, and those of `mainstay cluster recover`.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Subcommand;
use mainstay_client::api;

/// Where the packages and the manual have it.
pub(super) const CONFIGURATION: &str = "/etc/mainstay/mainstay.toml";

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Saves devices, credentials, retained messages, sessions and their queues, while the cluster serves.
    ///
    /// The state comes from a node of this machine (--data), or from the API of any node (--endpoint), which needs a token with
    /// the role admin on all folders.
    Create {
        /// The file or pipe to write. In an existing directory the file is named after cluster and time; `-` is standard output.
        file: PathBuf,
        /// The data folder of a node that runs on this machine, or a `dev` folder. Without it the API is called.
        #[arg(long, conflicts_with_all = ["endpoint", "token", "token_file", "profile"])]
        data: Option<PathBuf>,
        /// Removes older backups of this cluster from the folder, so that so many are left.
        #[arg(long, value_name = "N")]
        keep: Option<NonZeroUsize>,
        // Boxed, since the other commands need little room.
        #[command(flatten)]
        remote: Box<api::Flags>,
    },
    /// Loads a backup as a restore would, and compares the state with what was saved.
    Verify {
        /// The file; `-` is standard input.
        file: PathBuf,
    },
    /// Makes the data folder of a new cluster's first node. Start it, and let other nodes join with empty folders.
    Restore {
        /// The file; `-` is standard input.
        file: PathBuf,
        /// The data folder of a node that does not run; it must be empty.
        #[arg(long)]
        data: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct RecoverOptions {
    /// The data folder of the node: what node.data says in its configuration.
    #[arg(long)]
    pub(super) data: PathBuf,
    /// The node's configuration. Its certificates are needed to ask whether other members run.
    #[arg(long, default_value = CONFIGURATION)]
    pub(super) config: PathBuf,
    /// Shows what the node has, and changes nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// A member that is lost for good, although something answers at its address that is no node of this cluster; can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) lost: Vec<String>,
    /// Does not ask for the ID of the cluster.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) yes: bool,
}
