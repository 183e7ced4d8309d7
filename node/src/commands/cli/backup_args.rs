//! The commands of `mainstay backup` with their flags, and those of `mainstay cluster recover`.

use std::{
    num::NonZeroUsize,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use clap::{ArgAction, Subcommand};
use jiff::{Timestamp, tz::TimeZone};
use mainstay_client::{api, duration, iot::times};
use mainstay_core::{protocol::stream_position::StreamPosition, time::WallTime};

use super::data_directory::DataDirectory;
use crate::commands::backup::wall_time;

/// Where the packages and the manual have it.
pub(super) const CONFIGURATION: &str = "/etc/mainstay/mainstay.toml";

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Back up resources, credentials, retained messages, sessions and queues while the cluster is running.
    ///
    /// The backup is read from a node on this machine (--data) or through the API of any node (--endpoint). The API requires a
    /// token with the backup role, or the admin role on all folders.
    #[command(
        after_help = "Examples:\n  mainstay backup create /var/backups/mainstay --keep 7\n  \
        mainstay backup create s3://backups/nightly --key-file backup.key"
    )]
    Create {
        /// Output file or pipe, an existing directory (the file is named after cluster and time), s3://BUCKET/PREFIX, or `-` for
        /// standard output.
        file: PathBuf,
        /// Keep only the newest N backups of this cluster in the directory or bucket.
        #[arg(long, value_name = "N")]
        keep: Option<NonZeroUsize>,
        #[command(flatten)]
        keys: KeyFiles,
        // Boxed, since the other commands need little room.
        #[command(flatten)]
        remote: Box<api::Flags>,
    },
    /// Copy the cluster's log to a bucket or directory continuously, so that any second can be restored.
    ///
    /// Runs until it is stopped, and continues behind the last object when it is started again. The AWS_* variables configure the
    /// bucket. The API requires a token with the backup role. With data groups, it takes only a full backup every hour.
    #[command(
        after_help = "Example:\n  mainstay backup follow s3://backups/mainstay --key-file backup.key --keep 7d"
    )]
    Follow {
        /// s3://BUCKET/PREFIX, or a directory.
        location: PathBuf,
        #[command(flatten)]
        keys: KeyFiles,
        /// Delete what no restore within this age needs, such as 7d (default: delete nothing).
        #[arg(long, value_name = "AGE", value_parser = parse_age)]
        keep: Option<Duration>,
        /// Time between uploads, from 1s to 1m; the loss of the site loses about this much.
        #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_interval)]
        interval: Duration,
        #[command(flatten)]
        remote: Box<api::Flags>,
    },
    /// Tell the cluster that `backup follow` was stopped on purpose, which clears the warning and the alert.
    #[command(after_help = "Example:\n  mainstay backup unfollow")]
    Unfollow {
        #[command(flatten)]
        remote: Box<api::Flags>,
    },
    /// List the backups and the ranges of time that can be restored, oldest first.
    #[command(after_help = "Example:\n  mainstay backup list /var/backups/mainstay")]
    List {
        /// Directory with files named *.backup, or the location of `backup follow` or of `backup create s3://…`.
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
        #[command(flatten)]
        source: Source,
    },
    /// Restore a backup as the first node of a new cluster; other nodes then join with empty data directories.
    ///
    /// The node must be stopped, and its data directory empty. Integrations are paused until `mainstay integration resume --all`.
    #[command(
        after_help = "Examples:\n  mainstay backup restore mainstay.backup --data /var/lib/mainstay\n  \
            mainstay backup restore s3://backups/mainstay --key-file backup.key --at 2027-01-04T09:30:00Z --data /var/lib/mainstay"
    )]
    Restore {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        data: DataDirectory,
        /// Pause the integrations, so that a copy does not reach the targets of production; with false, they start with the node.
        #[arg(
            long,
            value_name = "BOOL",
            action = ArgAction::Set,
            num_args = 0..=1,
            require_equals = true,
            default_value = "true",
            default_missing_value = "true"
        )]
        pause_integrations: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct KeyFiles {
    /// File with an encryption key of 32 bytes in Base64; can be repeated: the first key encrypts, and all decrypt.
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Vec<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Source {
    /// Backup file, `-` for standard input, s3://BUCKET/PREFIX, or the directory of `backup follow`.
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) keys: KeyFiles,
    /// Time to restore: RFC 3339, HH:MM:SSZ of today in UTC, or an age such as 2h (default: the latest).
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) at: Option<WallTime>,
    /// ID of the cluster, if the location has the backups of several.
    #[arg(long, value_name = "ID")]
    pub(super) cluster: Option<String>,
}

fn parse_age(text: &str) -> Result<Duration, &'static str> {
    let age = duration::parse(text).filter(|age| !age.is_zero());
    age.ok_or("expected a duration such as 7d or 36h")
}

fn parse_interval(text: &str) -> Result<Duration, &'static str> {
    let interval =
        duration::parse(text).filter(|found| (1_000..=60_000).contains(&found.as_millis()));
    interval.ok_or("expected a duration from 1s to 1m")
}

/// A time without a zone is read as UTC. Where that is not the local time, the restore could include the mistake that it should undo.
fn parse_time(text: &str) -> Result<WallTime, String> {
    let time = times::parse(text, SystemTime::now().into())?;
    let is_unambiguous = duration::parse(text).is_some()
        || text.ends_with(['Z', 'z'])
        || StreamPosition::has_zone(text);
    let instant = Timestamp::from_second(time.seconds).unwrap_or_default();
    let offset = TimeZone::system().to_offset(instant);
    if !is_unambiguous && !offset.is_zero() {
        return Err(format!(
            "the time has no zone, and local time is UTC{offset}; add Z for UTC, or give a date and time with \
             their offset, such as 2027-01-04T09:30:00+03:00"
        ));
    }
    Ok(wall_time(time))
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
