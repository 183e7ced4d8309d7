//! The flags of import and export.

use std::path::PathBuf;

/// How a fleet is moved in.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Import {
    /// Directory of export files, or the word mosquitto if FILE follows.
    pub dir: PathBuf,
    /// Known passwords: ID,PASSWORD lines, or a table saved from a spreadsheet.
    #[arg(long, value_name = "CSV")]
    pub passwords: Option<PathBuf>,
    /// Validate the files locally and on the server without importing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Skip entries that conflict with existing resources instead of stopping.
    #[arg(long)]
    pub skip_conflicts: bool,
    /// Import nothing if a file, a certificate or a device's credentials are missing.
    #[arg(long)]
    pub strict: bool,
    /// File for the list of missing items (default: DIR-missing.csv, next to the directory).
    #[arg(long, value_name = "CSV")]
    pub missing_file: Option<PathBuf>,
}

/// How a fleet is written to files.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Export {
    /// Output directory: new, empty, or left by an interrupted export.
    pub dir: PathBuf,
}
