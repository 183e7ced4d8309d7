//! The flags of `iot`, `import` and `export` before the command, where scripts keep them: `mainstay --folder-id ID iot …`.
//!
//! Part of [`super::args::Arguments`]. The parser itself hands values down to a command that has the flag, where the same
//! flag behind the command counts more; other commands refuse them here, except for `--data`.

use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use mainstay_client::api;

/// Holds nothing: the commands have the values.
#[derive(Debug)]
pub(super) struct FlagsBeforeCommand;

impl Args for FlagsBeforeCommand {
    fn augment_args(command: Command) -> Command {
        let flags = api::Flags::augment_args(Command::default());
        // Global ones are flags of every command, which only --data is.
        let flags = flags.get_arguments().cloned();
        command.args(flags.map(|flag| {
            let id = flag.get_id().clone();
            flag.global(id == "data").hide(true).overrides_with(id)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for FlagsBeforeCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Some((name, command)) = matches.subcommand() else {
            return Ok(Self);
        };
        let flags = api::Flags::augment_args(Command::default());
        for flag in flags.get_arguments() {
            let id = flag.get_id();
            let is_given = matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
            if is_given && !command.ids().any(|known| known == id) {
                let flag = flag.get_long().unwrap_or_default();
                let text =
                    format!("unexpected argument '--{flag}' found: {name} does not call the API");
                return Err(clap::Error::raw(ErrorKind::UnknownArgument, text));
            }
        }
        Ok(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|_| ())
    }
}
