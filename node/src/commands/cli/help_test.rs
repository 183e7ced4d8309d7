//! Rules for the `--help` of every command.

use clap::{Command, CommandFactory, error::ErrorKind};

use super::{args::Arguments, tree};

/// Every command with its full name, global flags included.
fn commands() -> Vec<(String, Command)> {
    let mut root = Arguments::tree();
    root.build();
    let mut all = vec![("mainstay".to_owned(), root)];
    let mut next = 0;
    while let Some((name, command)) = all.get(next).cloned() {
        let below = command.get_subcommands();
        let below = below.filter(|below| below.get_name() != "help");
        all.extend(below.map(|below| (format!("{name} {}", below.get_name()), below.clone())));
        next += 1;
    }
    all
}

fn help(command: &Command) -> String {
    command.clone().render_long_help().to_string()
}

#[test]
fn own_flags_come_first_and_global_ones_have_a_heading() {
    // The root has no flags of its own.
    for (name, command) in commands().into_iter().skip(1) {
        let help = help(&command);
        let own = help.find("\nOptions:\n").expect(&name);
        for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
            let (id, heading) = (flag.get_id(), flag.get_help_heading());
            assert_eq!(heading.is_some(), flag.is_global_set(), "{name}: {id}");
            if let Some(heading) = heading {
                let place = help.find(&format!("\n{heading}:\n"));
                assert!(place > Some(own), "{help}");
            }
        }
    }
}

#[test]
fn everything_is_described_in_the_standard_terms() {
    for (name, command) in commands() {
        let about = command.get_about().expect(&name).to_string();
        let verb = about.split([' ', ',']).next().unwrap();
        assert!(!verb.ends_with('s'), "{name}: not imperative: {about}");
        for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
            assert!(flag.get_help().is_some(), "{name}: {}", flag.get_id());
        }
        let help = help(&command).to_lowercase();
        for paraphrase in [
            "data folder",
            "`dev` folder",
            "unless given",
            "under way",
            "for good",
            "go back",
            "whoever",
            "time-out",
            " ends ",
            " makes ",
            " rights",
            " answer",
        ] {
            assert!(!help.contains(paraphrase), "{name}: {paraphrase:?}");
        }
    }
}

#[test]
fn common_commands_have_examples_and_all_examples_parse() {
    let mut with_example = Vec::new();
    for (name, command) in commands() {
        for line in help(&command).lines() {
            if !line.starts_with("  mainstay ") {
                continue;
            }
            // Every second part is in quotes.
            let words = line
                .split('\'')
                .enumerate()
                .flat_map(|(at, part)| match at % 2 {
                    0 => part.split_whitespace().collect(),
                    _ => vec![part],
                });
            let words = words.take_while(|word| *word != ">");
            let parsed = Arguments::tree().try_get_matches_from(words);
            parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
            if line.trim_start().starts_with(&name) {
                with_example.push(name.clone());
            }
        }
    }
    for common in [
        "dev",
        "serve",
        "config check",
        "config certs",
        "cluster status",
        "cluster remove",
        "backup create",
        "backup restore",
        "node drain",
        "node seed",
        "token create",
        "user add",
        "user check",
        "role set",
        "issuer set",
        "route set",
        "iot registry create",
        "iot device create",
        "iot device list",
        "iot device logs",
        "iot device explain",
        "client list",
        "status",
        "logs",
        "pub",
        "sub",
        "top",
        "broker create",
        "stream add",
        "stream read",
        "stream replay",
        "integration add",
        "integration update",
        "integration dead-letters",
        "integration connection set",
        "iot mqtt publish",
        "iot mqtt subscribe",
        "import",
        "export",
    ] {
        let name = format!("mainstay {common}");
        assert!(with_example.contains(&name), "{name}");
    }
}

#[test]
fn logs_explains_the_password_field() {
    let mut all = commands();
    all.retain(|(name, _)| name.ends_with(" logs") && name != "mainstay logs");
    assert_eq!(all.len(), 4);
    for (name, command) in all {
        let sentence = "`password:` is the ID of the password";
        assert!(help(&command).contains(sentence), "{name}");
    }
}

#[test]
fn the_groups_of_the_help_have_every_command_once() {
    let mut listed: Vec<&str> = tree::GROUPS
        .iter()
        .flat_map(|(_, names)| names.iter().copied())
        .collect();
    let root = Arguments::command();
    let mut all: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
}

#[test]
fn synonyms_and_data_work_in_every_command() {
    let mut root = Arguments::tree();
    for (name, _) in commands() {
        let words: Vec<&str> = name.split(' ').collect();
        let (last, parent) = words.split_last().unwrap();
        let synonyms = match *last {
            "add" | "create" | "set" => vec!["add", "create"],
            "delete" | "remove" => vec!["delete", "remove"],
            _ => Vec::new(),
        };
        let lines = synonyms
            .into_iter()
            .map(|word| [parent, &[word, "--help"]].concat());
        for line in lines.chain([[&words[..], &["--data", "d", "--help"]].concat()]) {
            let error = root.try_get_matches_from_mut(&line).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line:?}");
        }
    }
}
