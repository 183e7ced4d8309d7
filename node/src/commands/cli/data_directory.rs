//! `--data` of the commands that work only on this machine, with its default.

use std::{
    ops::Deref,
    path::{Path, PathBuf},
};

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, value_parser};
use mainstay_client::api::{self, Settings};

/// The flag's value, or else [`configured`]; parsing fails if there is neither.
#[derive(Debug)]
pub(super) struct DataDirectory(PathBuf);

/// The directory of `MAINSTAY_DATA` or the profile, else `/var/lib/mainstay` if it exists and no endpoint is configured.
pub(super) fn configured() -> Result<Option<PathBuf>, api::Error> {
    let settings = Settings::load(&api::Flags::default())?;
    Ok(settings.data_of_local_command().map(Path::to_owned))
}

pub(super) fn required() -> Result<PathBuf, api::Error> {
    configured()?.ok_or(api::Error::Missing {
        what: "a data directory",
        how: "--data DIR, MAINSTAY_DATA or a profile",
    })
}

/// For the commands that have always defaulted to `/var/lib/mainstay`, even beside an endpoint.
pub(super) fn or_packaged(flag: Option<PathBuf>) -> Result<PathBuf, api::Error> {
    match flag {
        Some(data) => Ok(data),
        None => Ok(configured()?.unwrap_or_else(|| api::DEFAULT_DATA.into())),
    }
}

pub(super) const HELP: &str =
    "Data directory of the node (default: /var/lib/mainstay) [env: MAINSTAY_DATA]";

impl Deref for DataDirectory {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Args for DataDirectory {
    fn augment_args(command: Command) -> Command {
        let flag = Arg::new("data").long("data").value_name("DIR");
        command.arg(flag.value_parser(value_parser!(PathBuf)).help(HELP))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for DataDirectory {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flag = matches.get_one::<PathBuf>("data").cloned();
        let data = flag
            .map_or_else(required, Ok)
            .map_err(|error| clap::Error::raw(ErrorKind::MissingRequiredArgument, error));
        data.map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}
