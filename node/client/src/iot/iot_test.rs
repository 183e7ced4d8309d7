//! Commands as they are typed, against the server in memory.

use clap::Parser;
use prost_reflect::Value;

use super::{Error, IotCommand, run};
use crate::{
    api::{
        Flags,
        fake::{FOLDER, Fake, text},
    },
    output::{Format, Printer},
};
use tempfile::TempDir;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: Flags,
    #[arg(long, global = true, value_enum, default_value_t = Format::Text)]
    format: Format,
    #[arg(long, global = true)]
    jq: Option<String>,
    #[command(subcommand)]
    command: IotCommand,
}

/// Runs `mainstay iot LINE`; words are split at spaces.
async fn iot(fake: &Fake, line: &str) -> Result<String, Error> {
    iot_in(fake, line, Some(FOLDER)).await
}

async fn iot_in(fake: &Fake, line: &str, folder: Option<&str>) -> Result<String, Error> {
    let words = std::iter::once("iot").chain(line.split_whitespace());
    let mut parsed = Line::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
    let folder = parsed.flags.folder_id.take().or(folder.map(str::to_owned));
    parsed.flags = Flags {
        folder_id: folder,
        ..fake.flags()
    };
    let printer = Printer::capturing(parsed.format, parsed.jq);
    Box::pin(run(&parsed.command, &parsed.flags, &printer)).await?;
    Ok(String::from_utf8(printer.captured()).unwrap())
}

pub(super) async fn ok(fake: &Fake, line: &str) -> String {
    iot(fake, line)
        .await
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn refused(line: &str) -> bool {
    let words = std::iter::once("iot").chain(line.split_whitespace());
    Line::try_parse_from(words).is_err()
}

#[test]
fn the_tree_is_the_services() {
    for line in [
        "registry create --name a --description d --labels k=v,l=w --certificate-file f --password p --async",
        "registry create a --generate-password --no-logging --log-group-id g --min-log-level trace",
        "registry update --id x --new-name b --log-folder-id f --min-log-level fatal --labels a=b",
        "registry list --limit 5",
        "registry yds-export add --registry-name r --name n --database d --stream s --mqtt-topic-filter f --stream-service-account-name a",
        "registry logs r --limit 5 --since 2h --until 10:00:00 --levels info,warn --filter x",
        "device create --registry-name r --name d --topic-aliases a/={id},b=c --read-password",
        "device get --name d --registry-id r",
        "device logs d -f",
        "device add-topic-aliases d --topic-aliases a=b,c=d",
        "device remove-topic-aliases --id d --topic-aliases a,c",
        "device remove-topic-aliases d --topic-alias a,b --topic-alias c",
        "device create d --topic-alias a=b, p --topic-alias c p --topic-aliases d=p",
        "device update d --clear-labels --clear-topic-aliases",
        "broker update b --clear-labels",
        "device certificate add --device-name d --registry-name r --certificate-file f",
        "broker certificate delete --broker-id b --fingerprint f",
        "broker password add --broker-name b --generate-password",
        "registry password delete --registry-id r --password-id p",
        "mqtt publish --cert c --key k -t t -q 1 -m hello --endpoint e",
        "mqtt publish -u u -P p -t t -l",
        "mqtt publish -u u -P p -t t -f file",
        "mqtt subscribe -u u -P p -t t -q 0 --details --profile p --retry 3 --debug",
    ] {
        assert!(!refused(line), "{line}");
    }
    for line in [
        "registry get r --id x",
        "registry create --password p --generate-password",
        "registry create --labels k",
        "registry update r --clear-labels --labels a=b",
        "device update d --clear-topic-aliases --topic-alias a p",
        "device add-topic-aliases d --topic-alias a",
        "device remove-topic-aliases d",
        "device get --registry-id a --registry-name b --id c",
        "mqtt publish -t t -q 2 -m x",
        "mqtt publish --cert c -t t -m x",
        "broker enable b",
    ] {
        assert!(refused(line), "{line}");
    }
}

#[tokio::test]
async fn a_registry_is_created_shown_changed_and_deleted() {
    let fake = Fake::start().await;
    let created = ok(
        &fake,
        "registry create --name demo --labels a=b,c=d --min-log-level warn",
    )
    .await;
    let expected = format!(
        "id: are00000000000000001\nfolder_id: {FOLDER}\ncreated_at: \"2025-11-24T16:00:00Z\"\nname: demo\n\
         labels:\n  a: b\n  c: d\nstatus: ACTIVE\nlog_options:\n  min_level: WARN\n"
    );
    assert_eq!(created, expected);
    for way in [
        "demo",
        "are00000000000000001",
        "--name demo",
        "--id are00000000000000001",
    ] {
        assert_eq!(
            ok(&fake, &format!("registry get {way}")).await,
            expected,
            "{way}"
        );
    }
    ok(&fake, "registry add-labels demo --labels e=f,a=x").await;
    ok(&fake, "registry remove-labels demo --labels c").await;
    let updated = ok(
        &fake,
        "registry update demo --new-name next --description hi --log-group-id g",
    )
    .await;
    assert!(updated.contains("labels:\n  a: x\n  e: f\n"), "{updated}");
    assert!(
        updated.contains("name: next\ndescription: hi\n"),
        "{updated}"
    );
    assert!(
        updated.contains("  log_group_id: g\n  min_level: WARN\n"),
        "{updated}"
    );
    assert!(
        ok(&fake, "registry disable next")
            .await
            .contains("status: DISABLED")
    );
    assert!(
        ok(&fake, "registry enable next")
            .await
            .contains("status: ACTIVE")
    );
    assert_eq!(ok(&fake, "registry delete next").await, "");
    let error = iot(&fake, "registry get next").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("NOT_FOUND: there is no registry named \"next\" in folder {FOLDER}")
    );
    assert!(!error.is_usage());
    let error = iot(&fake, "registry get are00000000000000001")
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "NOT_FOUND: there is no \"are00000000000000001\""
    );
}

#[tokio::test]
async fn labels_and_aliases_are_cleared_by_flags_and_never_by_an_empty_variable() {
    let fake = Fake::start().await;
    ok(&fake, "registry create r --labels a=b").await;
    ok(&fake, "device create d --registry-name r --labels a=b").await;
    let aliases = |text: &str| text.split_once("topic_aliases:").is_some();
    let added = "device add-topic-aliases d --topic-alias a,b=c/ $devices/x/ --topic-aliases d=e";
    let added = ok(&fake, added).await;
    assert!(added.contains("a,b=c/: $devices/x/\n"), "{added}");
    let removed = "device remove-topic-aliases d --topic-alias a,b=c/ --topic-alias gone";
    let removed = ok(&fake, removed).await;
    assert!(aliases(&removed) && !removed.contains("a,b"), "{removed}");
    let cleared = ok(&fake, "device update d --clear-topic-aliases").await;
    assert!(!aliases(&cleared) && cleared.contains("a: b"), "{cleared}");
    for update in ["registry update r", "device update d"] {
        let words = ["iot"].into_iter().chain(update.split(' '));
        let refused = Line::try_parse_from(words.chain(["--labels", ""])).map(|_| ());
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("--clear-labels"), "{refused}");
        let cleared = ok(&fake, &format!("{update} --clear-labels")).await;
        assert!(!cleared.contains("a: b"), "{cleared}");
    }
}

#[tokio::test]
async fn a_device_is_found_by_name_within_its_registry() {
    let fake = Fake::start().await;
    ok(&fake, "registry create r1").await;
    ok(&fake, "registry create r2").await;
    let one = ok(
        &fake,
        "device create --registry-name r1 --name d --topic-aliases my/=$devices/{id}/",
    )
    .await;
    assert!(
        one.contains("topic_aliases:\n  my/: $devices/{id}/\n"),
        "{one}"
    );
    fake.state()
        .resources
        .get_mut("devices")
        .unwrap()
        .values_mut()
        .for_each(|device| {
            device.set_field_by_name("name", Value::String("first".into()));
        });
    ok(&fake, "device create --registry-name r2 --name d").await;
    ok(&fake, "device update first --new-name d").await;
    let error = iot(&fake, "device get d").await.unwrap_err();
    assert!(
        error.is_usage() && error.to_string().contains("--registry-id"),
        "{error}"
    );
    let two = ok(&fake, "device get d --registry-name r2 --jq .registry_id").await;
    assert_eq!(two, "are00000000000000002\n");
    assert_eq!(
        ok(&fake, "device list --registry-name r1 --jq length").await,
        "1\n"
    );
    assert_eq!(ok(&fake, "device list --jq length").await, "2\n");

    ok(
        &fake,
        "device add-topic-aliases d --registry-name r1 --topic-aliases b=x,c=y",
    )
    .await;
    let aliases = ok(&fake, "registry list-device-topic-aliases r1").await;
    assert!(
        aliases.contains("|      DEVICE ID       |  TOPIC PREFIX  | ALIAS |\n"),
        "{aliases}"
    );
    ok(
        &fake,
        "device remove-topic-aliases d --registry-name r1 --topic-aliases my/,c",
    )
    .await;
    let left = ok(&fake, "registry list-device-topic-aliases r1 --format json").await;
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&left).unwrap(),
        serde_json::json!([{"device_id": "are00000000000000003", "topic_prefix": "x", "alias": "b"}])
    );
}

#[tokio::test]
async fn what_needs_a_folder_says_so() {
    let fake = Fake::start().await;
    for line in ["registry list", "registry get name", "broker create b"] {
        let error = iot_in(&fake, line, None).await.unwrap_err();
        assert!(
            error.is_usage() && error.to_string().contains("--folder-id"),
            "{line}: {error}"
        );
    }
}

#[tokio::test]
async fn credentials_are_added_listed_and_removed() {
    let fake = Fake::start().await;
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("cert.pem");
    std::fs::write(
        &file,
        "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n",
    )
    .unwrap();
    ok(&fake, "registry create r").await;
    let added = ok(
        &fake,
        &format!(
            "registry certificate add --registry-name r --certificate-file {}",
            file.display()
        ),
    )
    .await;
    let expected = "registry_id: are00000000000000001\nfingerprint: are00000000000000002\n\
                    certificate_data: |\n  -----BEGIN CERTIFICATE-----\n  AA==\n  -----END CERTIFICATE-----\n\
                    created_at: \"2025-12-06T05:46:40.500Z\"\n";
    assert_eq!(added, expected);
    let listed = ok(&fake, "registry certificate list --registry-name r").await;
    assert!(
        listed.contains("| are00000000000000002 | 2025-12-06 05:46:40 |"),
        "{listed}"
    );
    ok(
        &fake,
        "registry certificate delete --registry-name r --fingerprint are00000000000000002",
    )
    .await;
    assert_eq!(
        ok(
            &fake,
            "registry certificate list --registry-id are00000000000000001 --jq length"
        )
        .await,
        "0\n"
    );

    let added = ok(
        &fake,
        "registry password add --registry-name r --generate-password --format json",
    )
    .await;
    let added: serde_json::Value = serde_json::from_str(&added).unwrap();
    let made = added["password"].as_str().unwrap().to_owned();
    assert_eq!(fake.state().plain["are00000000000000001"], [made]);
    let again = ok(
        &fake,
        "registry password add --registry-name r --password Secret-Secret-1",
    )
    .await;
    assert!(
        !again.contains("Secret"),
        "a known password is not printed: {again}"
    );
    let id = ok(
        &fake,
        "registry password list --registry-name r --jq .[1].id",
    )
    .await;
    ok(
        &fake,
        &format!(
            "registry password delete --registry-name r --password-id {}",
            id.trim()
        ),
    )
    .await;
    let error = iot(
        &fake,
        "registry password delete --registry-name r --password-id gone",
    )
    .await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "NOT_FOUND: gone is not there"
    );
}

#[tokio::test]
async fn certificates_of_windows_are_sent_as_pem() {
    let fake = Fake::start().await;
    ok(&fake, "registry create r").await;
    let folder = TempDir::new().unwrap();
    let made = rcgen::generate_simple_self_signed(["device".to_owned()]).unwrap();
    let (pem, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let utf16 = format!("\u{feff}{pem}");
    let add = async |name: &str, bytes: &[u8]| {
        let file = folder.path().join(name);
        std::fs::write(&file, bytes).unwrap();
        let line =
            "registry certificate add --registry-name r --jq .certificate_data --certificate-file";
        iot(&fake, &format!("{line} {}", file.display())).await
    };
    for (name, bytes) in [
        ("der", made.cert.der().to_vec()),
        (
            "utf-16",
            utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ),
    ] {
        let sent = add(name, &bytes).await.unwrap();
        assert_eq!(
            sent.split_whitespace().collect::<String>(),
            pem.split_whitespace().collect::<String>(),
            "{name}"
        );
    }
    let calls = fake.state().calls.len();
    for (name, bytes, part) in [
        ("key", key.clone().into_bytes(), "private key"),
        ("both", (pem + &key).into_bytes(), "private key"),
        (
            "p12",
            b"\x30\x80\x02\x01\x03\x30\x80".to_vec(),
            "openssl pkcs12",
        ),
        ("text", b"none".to_vec(), "no certificate"),
    ] {
        let error = add(name, &bytes).await.unwrap_err().to_string();
        assert!(error.contains(part) && error.contains(name), "{error}");
    }
    assert_eq!(fake.state().calls.len(), calls, "nothing was sent");
}

#[tokio::test]
async fn an_update_of_nothing_is_wrong_usage() {
    let fake = Fake::start().await;
    ok(&fake, "registry create r").await;
    let error = iot(&fake, "registry update r").await.unwrap_err();
    assert!(error.is_usage());
    assert_eq!(
        text(
            &fake.state().resources["registries"]["are00000000000000001"],
            "name"
        ),
        "r"
    );
}

#[tokio::test]
async fn a_full_device_list_has_monitoring_data_on_every_page() {
    let fake = Fake::start().await;
    ok(&fake, "registry create demo").await;
    for number in 0..9 {
        let create = format!("device create d{number} --registry-name demo");
        ok(&fake, &create).await;
    }
    for list in ["device list", "device list --registry-name demo"] {
        let table = ok(&fake, &format!("{list} --full")).await;
        assert!(table.contains("LAST ONLINE"), "{table}");
        let cells = "| 2025-12-06 05:46:40 |                 | 192.0.2.7 |";
        assert_eq!(table.matches(cells).count(), 9, "{table}");
        let address = "--jq .[8].monitoring_data.last_auth_ip";
        let full = ok(&fake, &format!("{list} --full {address}")).await;
        assert_eq!(full, "192.0.2.7\n");
        assert_eq!(ok(&fake, &format!("{list} {address}")).await, "null\n");
        assert!(!ok(&fake, list).await.contains("LAST"));
    }
}
