//! Every way in which a folder can be broken or differ, and what is told of it; no server is asked.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{
    check::Check,
    fleet_test::{R1, R2, device_id, sample, write},
    report::Report,
    source::{Folder as Source, Passwords, Walk},
};
use crate::api::fake::FOLDER;
use tempfile::TempDir;

/// All problems of a folder that can be seen without a server.
fn problems(folder: &Path, csv: Option<&Path>) -> Vec<String> {
    let (source, mut all) = Source::open(folder, csv).unwrap();
    let (passwords, told) = csv
        .map(|csv| Passwords::read(csv).unwrap())
        .unwrap_or_default();
    all.extend(told.problems);
    let mut walk = Walk::new(&source, &passwords);
    let mut check = Check::default();
    loop {
        let group = walk.next();
        all.extend(walk.take_collected().problems);
        let Some(group) = group else { break };
        all.extend(check.group(&group));
    }
    all.iter().map(ToString::to_string).collect()
}

/// Every way in which a file can be broken: file, what is replaced by what, and the message.
#[test]
fn each_kind_of_broken_file_has_its_message() {
    let devices = format!("devices-{R1}.json");
    let d0 = device_id(0, 0);
    let d1 = device_id(0, 1);
    let cases: Vec<(String, String, String, &str)> = vec![
        (
            "registries.json".into(),
            format!("\"id\": \"{R1}\""),
            "\"id\": \"UPPER\"".into(),
            "$[0].id: expected an ID of 20 characters",
        ),
        (
            "registries.json".into(),
            format!("\"id\": \"{R2}\""),
            format!("\"id\": \"{R1}\""),
            "$[1]: duplicate ID arer0000000000000001, first used at registries.json:2",
        ),
        (
            "registries.json".into(),
            "\"two\"".into(),
            "\"one\"".into(),
            "$[1]: duplicate name \"one\" in its folder, first used at registries.json:2",
        ),
        (
            "registries.json".into(),
            "\"one\"".into(),
            "\"a b\"".into(),
            "$[0].name: the name \"a b\" must have at most 50",
        ),
        (
            "registries.json".into(),
            "\"INFO\"".into(),
            "\"LOUD\"".into(),
            "$[0].log_options.min_level: unknown log level \"LOUD\"",
        ),
        (
            "registries.json".into(),
            "\"ACTIVE\"".into(),
            "\"DELETING\"".into(),
            "$[0].status: it is being deleted",
        ),
        (
            "registries.json".into(),
            "\"2024-05-06T07:08:09.123Z\"".into(),
            "\"yesterday\"".into(),
            "$[0].created_at: created_at must be a time in RFC 3339",
        ),
        (
            "registries.json".into(),
            "\"a\": \"b\"".into(),
            "\"A\": \"b\"".into(),
            "$[0].labels: the label \"A\"=\"b\"",
        ),
        (
            "registries.json".into(),
            format!("\"{FOLDER}\""),
            "7".into(),
            "$[0].folder_id: folder_id must be a string",
        ),
        (
            "registries.json".into(),
            "\"a\": \"b\"".into(),
            "\"a\": \"b\",,".into(),
            "invalid JSON",
        ),
        (
            "brokers.json".into(),
            "\"broker\"".into(),
            "\"bro".into(),
            "unexpected end of file",
        ),
        (
            devices.clone(),
            "\"d1/\"".into(),
            "\"d0/1/\"".into(),
            "overlap; no alias",
        ),
        (
            devices.clone(),
            format!("\"$devices/{d0}/\""),
            format!("\"$devices/{d1}/\""),
            "it must stand for $devices/ared0000000000000000",
        ),
        (
            devices.clone(),
            "\"d0/\"".into(),
            "\"$me/\"".into(),
            "must not be empty or begin with $",
        ),
        (
            devices.clone(),
            format!("\"registry_id\": \"{R1}\""),
            format!("\"registry_id\": \"{R2}\""),
            "$[0].registry_id: the device is of registry",
        ),
        (
            devices.clone(),
            "\"device-1\"".into(),
            "\"device-0\"".into(),
            "duplicate name \"device-0\" in its registry",
        ),
        (
            devices,
            format!("\"id\": \"{d1}\""),
            format!("\"id\": \"{d0}\""),
            "duplicate ID ared0000000000000000",
        ),
        (
            format!("aliases-{R1}.json"),
            format!("\"$devices/{d0}/\""),
            format!("\"$devices/{d0}/x/\""),
            "here and for",
        ),
        (
            format!("aliases-{R1}.json"),
            format!("\"device_id\": \"{d0}\""),
            "\"device_id\": \"ared9990000000000000\"".into(),
            "it must stand for $devices/ared999",
        ),
        (
            format!("device-certs-{R1}/{d0}.json"),
            "MII".into(),
            "!!!".into(),
            "$[0].certificate_data: malformed PEM",
        ),
        (
            format!("device-certs-{R1}/{d0}.json"),
            "CERTIFICATE".into(),
            "PRIVATE KEY".into(),
            "a private key",
        ),
        (
            format!("device-certs-{R1}/{d0}.json"),
            "-----BEGIN".into(),
            "--BEGIN".into(),
            "the block CERTIFICATE has no BEGIN line",
        ),
        (
            format!("device-certs-{R1}/{d0}.json"),
            format!("\"device_id\": \"{d0}\""),
            format!("\"device_id\": \"{d1}\""),
            "the certificate is of ared000",
        ),
    ];
    let folder = TempDir::new().unwrap();
    sample(folder.path());
    assert_eq!(problems(folder.path(), None), Vec::<String>::new());
    for (file, from, to, message) in cases {
        let path = folder.path().join(&file);
        let good = fs::read_to_string(&path).unwrap();
        let broken = if from == "CERTIFICATE" {
            good.replace(&from, &to)
        } else {
            good.replacen(&from, &to, 1)
        };
        assert_ne!(broken, good, "{file}: {from}");
        fs::write(&path, broken).unwrap();
        let all = problems(folder.path(), None);
        let found = all.iter().find(|problem| problem.contains(message));
        let found = found.unwrap_or_else(|| panic!("{file}: {message:?} is not in {all:#?}"));
        assert!(
            found.contains(".json:") && found.contains(": "),
            "with a position: {found}"
        );
        fs::write(&path, good).unwrap();
    }
}

#[test]
fn files_that_belong_to_nothing_have_their_message() {
    let cases = [
        (
            "devices-arer9990000000000000.json",
            "there is no registry arer9990000000000000 in the export",
        ),
        (
            "registry-certs-short.json",
            "in the file's name: expected an ID of 20 characters",
        ),
        (
            "broker-certs-arer0000000000000001.json",
            "there is no broker arer0000000000000001",
        ),
        (
            "device-certs-arer0000000000000001/ared9990000000000000.json",
            "there is no device ared9990000000000000 in registry",
        ),
        (
            "device-certs-arer0000000000000001/x.txt",
            "not the name of a device's certificates",
        ),
        ("certs/x.json", "no file of an export has this name"),
        ("registry.json", "no file of an export has this name"),
    ];
    for (name, message) in cases {
        let folder = TempDir::new().unwrap();
        sample(folder.path());
        write(folder.path(), name, &json!([]));
        let all = problems(folder.path(), None);
        assert!(
            all.len() == 1 && all[0].contains(message),
            "{name}: {all:#?}"
        );
    }
}

#[test]
fn one_certificate_of_two_principals_and_a_password_of_nobody_are_problems() {
    let folder = TempDir::new().unwrap();
    sample(folder.path());
    let path = |n| {
        folder
            .path()
            .join(format!("device-certs-{R1}/{}.json", device_id(0, n)))
    };
    let text = fs::read_to_string(path(0)).unwrap();
    fs::write(path(1), text.replace(&device_id(0, 0), &device_id(0, 1))).unwrap();
    let csv = folder.path().join("p.csv");
    fs::write(&csv, "ared9990000000000000,Passw0rd-Passw0rd\n").unwrap();
    let all = problems(folder.path(), Some(&csv));
    assert_eq!(all.len(), 2, "{all:#?}");
    assert!(
        all[0].contains("the certificate belongs to ared0000000000000000 already"),
        "{all:#?}"
    );
    assert_eq!(
        all[1],
        "p.csv:1:1: the export has no registry, device or broker with this ID"
    );
}

#[test]
fn aliases_of_both_files_are_put_together_and_differences_are_noted() {
    let folder = TempDir::new().unwrap();
    sample(folder.path());
    let path = folder.path().join(format!("aliases-{R1}.json"));
    let mut listed: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    listed[0]["alias"] = json!("other/");
    fs::write(&path, listed.to_string()).unwrap();
    let (source, _) = Source::open(folder.path(), None).unwrap();
    let mut walk = Walk::new(&source, &Passwords::default());
    let (mut notes, mut aliases) = (Vec::new(), 0);
    let mut report = Report::default();
    while let Some(group) = walk.next() {
        let collected = walk.take_collected();
        report.collected(&collected);
        notes.extend(collected.notes);
        if let mainstay_proto::mainstay::v1::import_item::Item::Device(device) =
            &group.entries[0].item
            && group.id.as_str() == device_id(0, 0)
        {
            aliases = device.topic_aliases.len();
        }
    }
    assert_eq!(aliases, 2);
    assert_eq!(notes.len(), 2, "{notes:#?}");
    assert_eq!(report.problems, 0);
}
