//! The commands of `mainstay backup` with their flags, and those of `mainstay cluster recover`.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Subcommand;
use mainstay_client::api;

use super::data_directory::DataDirectory;

/// Where the packages and the manual have it.
pub(super) const CONFIGURATION: &str = "/etc/mainstay/mainstay.toml";

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Back up resources, credentials, retained messages, sessions and queues while the cluster is running.
    ///
    /// The backup is read from a node on this machine (--data) or through the API of any node (--endpoint). The API requires a
    /// token with the admin role on all folders.
    #[command(after_help = "Example:\n  mainstay backup create /var/backups/mainstay --keep 7")]
    Create {
        /// Output file or pipe, an existing directory (the file is named after cluster and time), or `-` for standard output.
        file: PathBuf,
        /// Keep only the newest N backups of this cluster in the directory.
        #[arg(long, value_name = "N")]
        keep: Option<NonZeroUsize>,
        // Boxed, since the other commands need little room.
        #[command(flatten)]
        remote: Box<api::Flags>,
    },
    /// List the backups in a directory, oldest first.
    #[command(after_help = "Example:\n  mainstay backup list /var/backups/mainstay")]
    List {
        /// Directory with files named *.backup.
        directory: PathBuf,
    },
    /// Copy a backup to standard output, such as from a container that has no other tools.
    #[command(
        after_help = "Example:\n  mainstay backup fetch /var/backups/mainstay > mainstay.backup"
    )]
    Fetch {
        /// Backup file, or a directory for its newest backup.
        path: PathBuf,
    },
    /// Check that a backup can be restored and matches the state that was saved.
    #[command(after_help = "Example:\n  mainstay backup verify mainstay.backup")]
    Verify {
        /// Backup file, or `-` for standard input.
        file: PathBuf,
    },
    /// Restore a backup as the first node of a new cluster; other nodes then join with empty data directories.
    ///
    /// The node must be stopped, and its data directory empty.
    #[command(
        after_help = "Example:\n  mainstay backup restore mainstay.backup --data /var/lib/mainstay"
    )]
    Restore {
        /// Backup file, or `-` for standard input.
        file: PathBuf,
        #[command(flatten)]
        data: DataDirectory,
        /// Pause all integrations; use it for an inspection or a drill, so that the copy does not reach their targets.
        #[arg(long)]
        pause_integrations: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct RecoverOptions {
    #[command(flatten)]
    pub(super) data: DataDirectory,
    /// Configuration file of the node; its certificates are used to check whether other members are running.
    #[arg(long, default_value = CONFIGURATION)]
    pub(super) config: PathBuf,
    /// Show the node's state without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Treat this member as permanently lost although another service responds at its address; can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) lost: Vec<String>,
    /// Abandon this data group and its messages, because no copy of its directory is left; can be repeated.
    #[arg(long, value_name = "ID")]
    pub(super) lost_group: Vec<u32>,
    /// Skip the confirmation prompt.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) yes: bool,
}
