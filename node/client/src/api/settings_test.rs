//! Which of several given values counts, and which token goes to which address.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Parser;
use tempfile::TempDir;

use super::{Error, Flags, Retries, Settings};

const PROFILES: &str = "
[default]
endpoint = 'home:1'
mqtt-endpoint = 'home:2'
token = 'token-of-home'
ca = 'ca-of-home'
folder-id = 'folder-of-home'
[prod]
endpoint = 'prod:1'
token = 'token-of-prod'
ca = 'ca-of-prod'
[address]
endpoint = 'prod:1'
[local]
data = 'of-profile'
[token]
token = 'token-of-nobody'
";

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: Flags,
}

/// What a command with these flags and variables, as `A=B C=D`, is told.
fn settings(flags: &str, variables: &str) -> Result<Settings, Error> {
    let folder = TempDir::new().unwrap();
    std::fs::create_dir(folder.path().join("mainstay")).unwrap();
    std::fs::write(folder.path().join("mainstay/profiles.toml"), PROFILES).unwrap();
    let words = std::iter::once("line").chain(flags.split_whitespace());
    let line = Line::try_parse_from(words).unwrap_or_else(|error| panic!("{flags}: {error}"));
    Settings::resolve(&line.flags, &|name| {
        if name == "XDG_CONFIG_HOME" {
            return Some(folder.path().as_os_str().to_owned());
        }
        let mut variables = variables.split_whitespace();
        let value = variables.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        value.map(OsString::from)
    })
}

fn address(flags: &str, variables: &str) -> String {
    settings(flags, variables)
        .and_then(|settings| settings.address(1))
        .unwrap_or_else(|error| panic!("{flags}, {variables}: {error}"))
        .to_string()
}

fn token(flags: &str, variables: &str) -> Result<String, String> {
    let token = settings(flags, variables).and_then(|settings| settings.token());
    let token = token.map(|token| token.reveal().to_owned());
    token.map_err(|error| {
        assert!(error.is_usage(), "{error}");
        error.to_string()
    })
}

#[test]
fn flags_count_more_than_variables_and_these_more_than_the_default_profile() {
    let variables = "MAINSTAY_ENDPOINT=variable:1 MAINSTAY_FOLDER_ID=folder-of-variable";
    for (flags, variables, expected) in [
        ("", "", "home:1"),
        ("", variables, "variable:1"),
        ("--profile prod", variables, "prod:1"),
        ("--profile token", variables, "variable:1"),
        ("--profile prod --endpoint flag:1", variables, "flag:1"),
        ("", "MAINSTAY_PROFILE=prod", "prod:1"),
        ("--profile default", "MAINSTAY_PROFILE=prod", "home:1"),
        (
            "",
            "MAINSTAY_PROFILE=prod MAINSTAY_ENDPOINT=variable:1",
            "variable:1",
        ),
    ] {
        assert_eq!(address(flags, variables), expected, "{flags}, {variables}");
    }
    for (flags, expected) in [
        ("", "folder-of-variable"),
        ("--profile default", "folder-of-home"),
        ("--profile prod", "folder-of-variable"),
        ("--folder-id flag", "flag"),
    ] {
        let settings = settings(flags, variables).unwrap();
        assert_eq!(settings.folder().unwrap(), expected, "{flags}");
    }
}

#[test]
fn an_empty_variable_is_as_none() {
    let empty = "MAINSTAY_ENDPOINT= MAINSTAY_MQTT_ENDPOINT= MAINSTAY_TOKEN= MAINSTAY_TOKEN_FILE= SSL_CERT_FILE= \
                 MAINSTAY_FOLDER_ID= MAINSTAY_PROFILE=";
    let settings = settings("", empty).unwrap();
    assert_eq!(settings.address(1).unwrap().to_string(), "home:1");
    assert_eq!(settings.mqtt_address(1).unwrap().to_string(), "home:2");
    assert_eq!(settings.token().unwrap().reveal(), "token-of-home");
    assert_eq!(settings.ca, Some(PathBuf::from("ca-of-home")));
    assert_eq!(settings.folder().unwrap(), "folder-of-home");
}

#[test]
fn a_profile_that_was_asked_for_is_never_passed_over() {
    let flags = Flags {
        profile: Some("prod".to_owned()),
        ..Flags::default()
    };
    let error = Settings::resolve(&flags, &|_| None).unwrap_err();
    assert!(error.to_string().contains("HOME"), "{error}");
    let error = settings("--profile other", "MAINSTAY_ENDPOINT=variable:1").unwrap_err();
    assert!(error.to_string().contains("\"other\""), "{error}");
}

#[test]
fn a_token_of_a_flag_counts_more_than_one_of_a_variable() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "token-of-file\r\n").unwrap();
    let by_file = format!("--token-file {}", file.display());
    let variable = format!("MAINSTAY_TOKEN_FILE={}", file.display());
    for (flags, variables, expected) in [
        (&*by_file, "MAINSTAY_TOKEN=variable", "token-of-file"),
        ("--token flag", &variable, "flag"),
        ("", &variable, "token-of-file"),
        ("--profile prod", "MAINSTAY_TOKEN=variable", "token-of-prod"),
    ] {
        assert_eq!(token(flags, variables).unwrap(), expected, "{flags}");
    }
    let printed = "ID   ROLE    NAME\ne5f  viewer  dashboard\ntoken-below\n\n";
    std::fs::write(&file, printed).unwrap();
    assert_eq!(token(&by_file, "").unwrap(), "token-below");
    let both = token(&format!("{by_file} --token a"), "").unwrap_err();
    assert!(both.contains("--token and --token-file"), "{both}");
    let both = token("", &format!("{variable} MAINSTAY_TOKEN=a")).unwrap_err();
    assert!(both.contains("MAINSTAY_TOKEN and"), "{both}");
    std::fs::write(&file, "\n").unwrap();
    let empty = token(&by_file, "").unwrap_err();
    assert!(empty.contains("is empty"), "{empty}");
}

#[test]
fn a_token_is_not_sent_to_an_address_that_it_was_not_given_for() {
    let both = "MAINSTAY_ENDPOINT=variable:1 MAINSTAY_TOKEN=secret";
    for (flags, variables, names) in [
        ("", "MAINSTAY_ENDPOINT=variable:1", ["home:1", "variable:1"]),
        (
            "",
            "MAINSTAY_PROFILE=prod MAINSTAY_ENDPOINT=variable:1",
            ["prod:1", "variable:1"],
        ),
        ("--profile address", both, ["variable:1", "prod:1"]),
    ] {
        let refused = token(flags, variables).unwrap_err();
        let is_named = names.iter().all(|name| refused.contains(name));
        assert!(is_named, "{flags}, {variables}: {refused}");
        assert!(!refused.contains("secret") && !refused.contains("token-of"));
    }
    // The profile that was asked for has no token, and no other profile lends one.
    assert!(token("--profile address", "").is_err());
    for (flags, variables, expected) in [
        ("--profile address", "MAINSTAY_TOKEN=variable", "variable"),
        ("", "MAINSTAY_TOKEN=variable", "variable"),
        ("--endpoint flag:1", "MAINSTAY_TOKEN=variable", "variable"),
        ("--endpoint flag:1", both, "secret"),
        ("--endpoint flag:1", "", "token-of-home"),
        (
            "--profile token",
            "MAINSTAY_ENDPOINT=variable:1",
            "token-of-nobody",
        ),
        ("--token flag", "MAINSTAY_ENDPOINT=variable:1", "flag"),
        // The same address in another form.
        ("", "MAINSTAY_ENDPOINT=https://HOME:1/", "token-of-home"),
    ] {
        let given = token(flags, variables);
        assert_eq!(given.as_deref(), Ok(expected), "{flags}, {variables}");
    }
}

#[test]
fn the_ca_of_a_profile_counts_more_than_that_of_the_system() {
    for (flags, variables, expected) in [
        ("", "SSL_CERT_FILE=system", "ca-of-home"),
        ("--profile prod", "SSL_CERT_FILE=system", "ca-of-prod"),
        ("--profile address", "SSL_CERT_FILE=system", "system"),
        ("--ca flag", "SSL_CERT_FILE=system", "flag"),
        (
            "",
            "MAINSTAY_ENDPOINT=home:1 SSL_CERT_FILE=system",
            "ca-of-home",
        ),
        // The profile's server is not the one that is called.
        (
            "",
            "MAINSTAY_ENDPOINT=variable:1 SSL_CERT_FILE=system",
            "system",
        ),
        (
            "--endpoint home:1",
            "MAINSTAY_ENDPOINT=variable:1 SSL_CERT_FILE=system",
            "ca-of-home",
        ),
        (
            "--endpoint flag:1",
            "MAINSTAY_ENDPOINT=variable:1 SSL_CERT_FILE=system",
            "system",
        ),
        ("--endpoint flag:1", "SSL_CERT_FILE=system", "system"),
        ("", "MAINSTAY_ENDPOINT=variable:1", "ca-of-home"),
    ] {
        let ca = settings(flags, variables).unwrap().ca;
        assert_eq!(ca, Some(expected.into()), "{flags}, {variables}");
    }
}

#[test]
fn mqtt_has_an_address_of_its_own() {
    for (flags, variables, expected) in [
        ("", "", "home:2"),
        ("--endpoint flag:8883 --profile prod", "", "flag:8883"),
        ("--profile prod", "", "prod:1"),
        ("--endpoint api:1 --mqtt-endpoint flag", "", "flag:8883"),
        ("--mqtt-endpoint mqtts://flag:2/", "", "flag:2"),
        (
            "",
            "MAINSTAY_ENDPOINT=api:1 MAINSTAY_MQTT_ENDPOINT=variable:2",
            "variable:2",
        ),
        (
            "--endpoint api:1",
            "MAINSTAY_ENDPOINT=api:1 MAINSTAY_MQTT_ENDPOINT=variable:2",
            "variable:2",
        ),
        // Nothing says that the listener belongs to the cluster that is called.
        (
            "--endpoint other:1883",
            "MAINSTAY_MQTT_ENDPOINT=variable:2",
            "other:1883",
        ),
        (
            "--profile prod",
            "MAINSTAY_MQTT_ENDPOINT=variable:2",
            "prod:1",
        ),
        (
            "--mqtt-endpoint flag:2",
            "MAINSTAY_MQTT_ENDPOINT=variable:2",
            "flag:2",
        ),
        // The profile's listener is that of the profile's API.
        ("--endpoint other:8883", "", "other:8883"),
        ("", "MAINSTAY_ENDPOINT=other:8883", "other:8883"),
        ("", "MAINSTAY_ENDPOINT=home:1", "home:2"),
    ] {
        let settings = settings(flags, variables).unwrap();
        let address = settings.mqtt_address(8883).unwrap().to_string();
        assert_eq!(address, expected, "{flags}, {variables}");
    }
    let error = Settings::resolve(&Flags::default(), &|_| None).unwrap();
    let error = error.mqtt_address(1).unwrap_err().to_string();
    assert!(error.contains("MAINSTAY_MQTT_ENDPOINT"), "{error}");
}

#[test]
fn retries_are_bounded_by_number_or_by_time() {
    for (flags, expected) in [
        ("", Retries::Times(5)),
        ("--retry 0", Retries::Times(0)),
        ("--retry 7", Retries::Times(7)),
        ("--retry -1", Retries::Within(Duration::from_secs(120))),
        ("--retry=-3", Retries::Within(Duration::from_secs(120))),
    ] {
        assert_eq!(settings(flags, "").unwrap().retries, expected, "{flags}");
    }
}

#[test]
fn flags_of_the_services_command_line_are_taken() {
    let ignored = "--no-user-output --no-browser --cloud-id b1g --syntax 1 --debug-grpc";
    assert!(settings(ignored, "").unwrap().debug);
    for (flag, hint) in [
        ("--folder-name", "--folder-id"),
        ("--impersonate-service-account-id", "--token"),
    ] {
        let error = Line::try_parse_from(["line", flag, "x"]).map(|_| ());
        let error = error.unwrap_err().to_string();
        assert!(error.contains(flag) && error.contains(hint), "{error}");
    }
}

#[test]
fn the_first_source_selects_the_socket_or_the_network() {
    for (flags, variables, data) in [
        ("", "MAINSTAY_DATA=d", Some("d")),
        ("--data flag", "MAINSTAY_DATA=d", Some("flag")),
        (
            "--profile local",
            "MAINSTAY_ENDPOINT=prod:1",
            Some("of-profile"),
        ),
        ("", "MAINSTAY_PROFILE=local MAINSTAY_DATA=d", Some("d")),
        ("", "MAINSTAY_PROFILE=local MAINSTAY_ENDPOINT=prod:1", None),
        ("", "MAINSTAY_DATA=d MAINSTAY_ENDPOINT=prod:1", None),
        ("--endpoint prod:1", "MAINSTAY_DATA=d", None),
        ("--profile prod", "MAINSTAY_DATA=d", None),
        ("", "MAINSTAY_PROFILE=prod MAINSTAY_DATA=d", None),
        ("--token t", "MAINSTAY_DATA=d", None),
        ("", "MAINSTAY_DATA=", None),
    ] {
        let settings = settings(flags, variables).unwrap();
        assert_eq!(
            settings.data(),
            data.map(AsRef::as_ref),
            "{flags} {variables}"
        );
    }
    // The default profile has the folder of another cluster.
    assert_eq!(
        settings("", "MAINSTAY_DATA=d").unwrap().folder_if_any(),
        None
    );
}

#[test]
fn data_reads_no_profile_and_refuses_flags_for_the_network() {
    let local = settings("--data d", "MAINSTAY_ENDPOINT=prod:1 MAINSTAY_PROFILE=none").unwrap();
    assert_eq!(local.socket, Some(PathBuf::from("d/local.sock")));
    assert_eq!(settings("--data d", "").unwrap().folder_if_any(), None);
    let with_variable = settings("--data d", "MAINSTAY_FOLDER_ID=plant").unwrap();
    assert_eq!(with_variable.folder_if_any(), Some("plant"));
    for flag in ["--endpoint", "--token", "--token-file", "--profile"] {
        let error = settings(&format!("--data d {flag} prod"), "").unwrap_err();
        let expected = format!("--data cannot be used with {flag}:");
        assert!(
            error.is_usage() && error.to_string().starts_with(&expected),
            "{error}"
        );
    }
}
