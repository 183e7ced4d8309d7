//! What the derived command tree cannot express: the groups of the help, synonyms, and the help of renamed commands.

use std::ffi::OsString;

use clap::{Arg, Args, Command, error::ErrorKind};
use mainstay_client::{api, mosquitto};

/// The top-level commands as the help lists them.
pub(super) const GROUPS: [(&str, &[&str]); 7] = [
    ("Run", &["serve", "dev", "status", "console"]),
    ("Access", &["user", "role", "issuer", "apply"]),
    (
        "Traffic",
        &[
            "pub",
            "sub",
            "client",
            "topic",
            "stream",
            "group",
            "top",
            "logs",
            "integration",
        ],
    ),
    ("Move", &["import", "export"]),
    (
        "Operate",
        &[
            "config",
            "cluster",
            "node",
            "backup",
            "token",
            "completions",
        ],
    ),
    ("Tenants", &["broker", "route"]),
    ("Yandex IoT Core", &["iot"]),
];

/// The first of the names that a command has as a subcommand gets the missing aliases.
const SYNONYMS: [(&[&str], &[&str]); 2] = [
    (&["add", "create", "set"], &["add", "create"]),
    (&["delete", "remove"], &["delete", "remove"]),
];

/// The flags that `--broker` and `--registry` replace.
const REPLACED_FLAGS: [&str; 4] = ["broker_id", "broker_name", "registry_id", "registry_name"];

pub(super) fn complete(derived: Command) -> Command {
    let root = derived
        .mut_subcommand("integration", hide_replaced_flags)
        .mut_subcommand("broker", hide_replaced_flags)
        .mut_subcommand("iot", |iot| {
            iot.mut_subcommand("integration", show_released_names)
        });
    let template = help_template(&root);
    add_synonyms(root).help_template(template)
}

/// The help of `import mosquitto`, if the words ask for it. To the parser, `mosquitto` is the first argument of `import`.
pub(super) fn mosquitto_help(words: &[OsString], error: &clap::Error) -> Option<clap::Error> {
    let is_help =
        error.kind() == ErrorKind::DisplayHelp || words.get(1).is_some_and(|word| word == "help");
    let mut from_import = words.iter().skip_while(|word| *word != "import");
    if !is_help || !from_import.any(|word| word == "mosquitto") {
        return None;
    }
    let name = "mainstay import mosquitto";
    let command = mosquitto::Help::augment_args(api::Flags::augment_args(Command::new(name)));
    command.try_get_matches_from([name, "--help"]).err()
}

fn help_template(root: &Command) -> String {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\nCommands:\n".to_owned();
    for (group, names) in GROUPS {
        template += &format!(" {group}\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            template += &format!("  {:<12} {about}\n", command.get_name());
        }
        template += "\n";
    }
    template + "Options:\n{options}{after-help}"
}

fn add_synonyms(mut command: Command) -> Command {
    for (names, aliases) in SYNONYMS {
        let has = |name: &&str| command.find_subcommand(name).is_some();
        let missing: Vec<&str> = aliases
            .iter()
            .copied()
            .filter(|alias| !has(alias))
            .collect();
        if let Some(name) = names.iter().copied().find(has) {
            command = command.mut_subcommands(|below| match below.get_name() == name {
                true => below.aliases(missing.clone()),
                false => below,
            });
        }
    }
    command.mut_subcommands(add_synonyms)
}

fn hide_replaced_flags(command: Command) -> Command {
    let hide = |flag: Arg| match REPLACED_FLAGS.contains(&flag.get_id().as_str()) {
        true => flag.hide(true),
        false => flag,
    };
    command.mut_args(hide).mut_subcommands(hide_replaced_flags)
}

/// The help of `iot integration` keeps `create` and `--mqtt-topic`.
fn show_released_names(integration: Command) -> Command {
    let rename = |flag: Arg| match flag.get_long() {
        Some("topic") => flag.long("mqtt-topic").alias(None).alias("topic"),
        _ => flag,
    };
    integration.mut_subcommands(|command| {
        let is_hidden = command.get_name() == "add";
        command.hide(is_hidden).mut_args(rename)
    })
}
