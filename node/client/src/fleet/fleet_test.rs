//! Imports and exports against the server in memory: conflicts, interruptions and concurrent changes.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

use super::{Error, Export, Import, export, import};
use crate::{
    api::fake::{FOLDER, Fake},
    output::{Format, Printer},
};
use tempfile::TempDir;

pub(super) const R1: &str = "arer0000000000000001";
pub(super) const R2: &str = "arer0000000000000002";
const BROKER: &str = "areb0000000000000001";

pub(super) fn device_id(registry: usize, number: usize) -> String {
    format!("ared{registry:03}{number:013}")
}

/// A certificate of its own, PEM; the key is thrown away.
fn certificate(name: &str) -> String {
    let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
        .self_signed(&KeyPair::generate().unwrap())
        .unwrap()
        .pem()
}

pub(super) fn write(folder: &Path, name: &str, value: &Value) {
    let path = folder.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, serde_json::to_string_pretty(value).unwrap()).unwrap();
}

/// Two registries of three devices each and a broker, with certificates and aliases.
pub(super) fn sample(folder: &Path) {
    let time = "2024-05-06T07:08:09.123Z";
    let registry = |id: &str, name: &str| {
        json!({"id": id, "folder_id": FOLDER, "created_at": time, "name": name, "status": "ACTIVE",
            "labels": {"a": "b"}, "log_options": {"min_level": "INFO", "folder_id": "b1g"}})
    };
    write(
        folder,
        "registries.json",
        &json!([registry(R1, "one"), registry(R2, "two")]),
    );
    write(
        folder,
        "brokers.json",
        &json!([{"id": BROKER, "folder_id": FOLDER, "created_at": time,
        "name": "broker", "status": "ACTIVE"}]),
    );
    let cert = |field: &str, id: &str| json!([{field: id, "certificate_data": certificate(id), "created_at": time}]);
    write(
        folder,
        &format!("broker-certs-{BROKER}.json"),
        &cert("broker_id", BROKER),
    );
    for (place, registry) in [R1, R2].into_iter().enumerate() {
        write(
            folder,
            &format!("registry-certs-{registry}.json"),
            &cert("registry_id", registry),
        );
        let (mut devices, mut aliases) = (Vec::new(), Vec::new());
        for number in 0..3 {
            let id = device_id(place, number);
            let (alias, prefix) = (format!("d{number}/"), format!("$devices/{id}/"));
            devices.push(
                json!({"id": id, "registry_id": registry, "created_at": time,
                "name": format!("device-{number}"), "status": "ACTIVE",
                "topic_aliases": {&alias: &prefix}}),
            );
            aliases.push(json!({"device_id": id, "topic_prefix": prefix, "alias": alias}));
            write(
                folder,
                &format!("device-certs-{registry}/{id}.json"),
                &cert("device_id", &id),
            );
        }
        write(folder, &format!("devices-{registry}.json"), &json!(devices));
        write(folder, &format!("aliases-{registry}.json"), &json!(aliases));
    }
}

pub(super) fn options(dir: &Path) -> Import {
    Import {
        dir: dir.to_owned(),
        passwords: None,
        dry_run: false,
        skip_conflicts: false,
        strict: false,
        // Hidden files of a fleet are no part of it.
        missing_file: Some(dir.join(".missing.csv")),
    }
}

pub(super) async fn run(fake: &Fake, options: &Import) -> (Result<(), Error>, String) {
    let printer = Printer::capturing(Format::Text, None);
    let result = Box::pin(import(options, &fake.flags(), &printer)).await;
    (result, String::from_utf8(printer.captured()).unwrap())
}

#[tokio::test]
async fn what_is_deleted_during_an_export_is_not_in_it() {
    let (fake, folder) = (Fake::start().await, TempDir::new().unwrap());
    let (fleet, out) = (folder.path().join("fleet"), folder.path().join("out"));
    sample(&fleet);
    run(&fake, &options(&fleet)).await.0.unwrap();
    fake.state().vanishing = vec![device_id(0, 1), R2.to_owned(), BROKER.to_owned()];
    let deleting = device_id(0, 2);
    let status = prost_reflect::Value::EnumNumber(3);
    let mut device = fake.state().resources["devices"][&deleting].clone();
    device.set_field_by_name("status", status);
    fake.state().put("devices", &device);
    let printer = Printer::capturing(Format::Json, None);
    let options = Export { dir: out.clone() };
    Box::pin(export(&options, &fake.flags(), &printer))
        .await
        .unwrap();
    let printed: Value = serde_json::from_slice(&printer.captured()).unwrap();
    let expected =
        json!({"registries": 1, "devices": 1, "brokers": 0, "aliases": 1, "certificates": 2});
    assert_eq!(printed, expected);
    let file = fs::metadata(out.join("registries.json")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    let second = Box::pin(export(&options, &fake.flags(), &printer)).await;
    assert!(matches!(second, Err(Error::NotEmpty(_))), "{second:?}");
    let (other, again) = (Fake::start().await, self::options(&out));
    let strict = Import {
        strict: true,
        ..again
    };
    run(&other, &strict).await.0.unwrap();
    assert_eq!(other.state().resources["devices"].len(), 1);
    assert_eq!(other.state().resources["registries"].len(), 1);
}

#[tokio::test]
async fn an_export_that_did_not_finish_is_refused_by_import_and_replaced_by_the_next() {
    let (fake, folder) = (Fake::start().await, TempDir::new().unwrap());
    let (fleet, out) = (folder.path().join("fleet"), folder.path().join("out"));
    sample(&fleet);
    run(&fake, &options(&fleet)).await.0.unwrap();
    let printer = Printer::capturing(Format::Json, None);
    let to = Export { dir: out.clone() };
    // A volume of its own, on which the export is ended in the middle.
    fs::create_dir_all(out.join("lost+found")).unwrap();
    let flags = fake.flags();
    let mut begun = Box::pin(export(&to, &flags, &printer));
    let has_begun = || fs::read_dir(&out).unwrap().count() > 3;
    std::future::poll_fn(|context| match begun.as_mut().poll(context) {
        std::task::Poll::Ready(ended) => panic!("not ended in the middle: {ended:?}"),
        std::task::Poll::Pending if has_begun() => std::task::Poll::Ready(()),
        std::task::Poll::Pending => std::task::Poll::Pending,
    })
    .await;
    let second = Box::pin(export(&to, &flags, &printer)).await;
    assert!(matches!(second, Err(Error::Busy(_))), "{second:?}");
    drop(begun);
    for dry_run in [true, false] {
        let import = Import {
            dry_run,
            ..options(&out)
        };
        let refused = run(&fake, &import).await.0.unwrap_err();
        assert!(matches!(refused, Error::Unfinished(_)), "{refused}");
    }

    fs::write(out.join("notes.txt"), "of the user").unwrap();
    let refused = Box::pin(export(&to, &flags, &printer)).await.unwrap_err();
    assert!(refused.to_string().contains("notes.txt"), "{refused}");
    fs::remove_file(out.join("notes.txt")).unwrap();
    let gone = format!("devices-{}.json", "a".repeat(20));
    fs::write(out.join(&gone), "[").unwrap();
    fs::write(out.join(format!(".{gone}")), "[").unwrap();
    Box::pin(export(&to, &flags, &printer)).await.unwrap();
    let left = fs::read_dir(&out).unwrap();
    let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), 3 + 2 * 4 + 1, "{left:?}");
    let (result, printed) = run(&fake, &options(&out)).await;
    result.unwrap();
    assert!(
        printed.contains("| devices               | 0       | 6         |"),
        "{printed}"
    );
}

#[tokio::test]
async fn a_killed_import_goes_on_where_it_was() {
    let (fake, folder) = (Fake::start().await, TempDir::new().unwrap());
    let time = "2024-05-06T07:08:09Z";
    write(
        folder.path(),
        "registries.json",
        &json!([{"id": R1, "folder_id": FOLDER, "created_at": time}]),
    );
    let devices: Vec<Value> = (0..1_600)
        .map(|n| json!({"id": device_id(0, n), "registry_id": R1}))
        .collect();
    write(
        folder.path(),
        &format!("devices-{R1}.json"),
        &json!(devices),
    );
    // The registry and one batch of devices, then the server is gone.
    fake.state().imports_left = Some(2);
    let error = run(&fake, &options(folder.path())).await.0.unwrap_err();
    assert!(
        matches!(error, Error::Interrupted { total: 1_601, .. }),
        "{error}"
    );
    // On another server, which the batches that are still in flight cannot reach.
    let (gone, fake) = (fake, Fake::start().await);
    *fake.state() = std::mem::take(&mut *gone.state());
    let before = fake.state().imported;
    assert!((1..1_601).contains(&before), "{before}");
    fake.state().imports_left = None;
    let (result, printed) = run(&fake, &options(folder.path())).await;
    result.unwrap();
    assert_eq!(fake.state().imported, 1_601);
    let created = 1_601 - before;
    assert!(
        printed.contains(&format!("| devices    | {created} ")),
        "{printed}"
    );
    assert_eq!(fake.state().resources["devices"].len(), 1_600);
}

#[tokio::test]
async fn conflicts_stop_an_import_unless_they_are_skipped() {
    let (fake, folder, other) = (
        Fake::start().await,
        TempDir::new().unwrap(),
        TempDir::new().unwrap(),
    );
    sample(folder.path());
    let devices =
        [device_id(0, 0)].map(|id| json!({"id": id, "registry_id": R2, "name": "elsewhere"}));
    write(
        other.path(),
        "registries.json",
        &json!([{"id": R2, "folder_id": FOLDER, "name": "two"}]),
    );
    write(other.path(), &format!("devices-{R2}.json"), &json!(devices));
    run(&fake, &options(other.path())).await.0.unwrap();
    let before = fake.state().imported;
    let error = run(&fake, &options(folder.path())).await.0.unwrap_err();
    assert!(matches!(error, Error::Conflicts { count: 1 }), "{error}");
    assert_eq!(fake.state().imported, before, "nothing was written");
    let mut options = options(folder.path());
    options.skip_conflicts = true;
    let (result, printed) = run(&fake, &options).await;
    result.unwrap();
    assert!(
        printed.contains("| devices               | 5       | 0         | 1       | 0      |"),
        "{printed}"
    );
    assert!(
        printed.contains("| device certificates   | 5       | 0         | 1       | 0      |"),
        "{printed}"
    );
    assert!(
        !fake.state().certificates.contains_key(&device_id(0, 0)),
        "no credential for a stranger"
    );
}

#[tokio::test]
async fn what_the_server_refuses_stops_before_anything_is_written() {
    let (fake, folder) = (Fake::start().await, TempDir::new().unwrap());
    sample(folder.path());
    let path = folder.path().join("brokers.json");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(
        &path,
        text.replace(
            "\"name\": \"broker\"",
            "\"name\": \"b\", \"description\": \"the server refuses this\"",
        ),
    )
    .unwrap();
    let error = run(&fake, &options(folder.path())).await.0.unwrap_err();
    assert!(matches!(error, Error::Problems { count: 1 }), "{error}");
    assert_eq!(fake.state().imported, 0);
}
