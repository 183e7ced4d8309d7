//! Addresses, profiles, and calls against the server in memory.

use std::time::Duration;

use prost_reflect::Value;
use tokio::io::AsyncWriteExt;
use tonic::Code;

use super::{
    API_PORT, Address, ApiClient, ConnectError, Error, Flags, Secret, Settings, fake::Fake,
    profile::Profile,
};
use tempfile::TempDir;

const REGISTRIES: &str = "yandex.cloud.iot.devices.v1.RegistryService";

fn create(name: &str) -> Vec<(&'static str, Value)> {
    vec![
        ("folder_id", Value::String("b1g".into())),
        ("name", Value::String(name.into())),
    ]
}

#[test]
fn addresses_are_read_in_all_their_forms() {
    for (text, host, port) in [
        ("api.example", "api.example", API_PORT),
        ("api.example:443", "api.example", 443),
        ("https://api.example:443/", "api.example", 443),
        ("127.0.0.1:9", "127.0.0.1", 9),
        ("[::1]:9", "::1", 9),
        ("[::1]", "::1", API_PORT),
        ("::1", "::1", API_PORT),
    ] {
        let address = Address::parse(text, API_PORT).unwrap();
        assert_eq!(
            (address.host.as_str(), address.port),
            (host, port),
            "{text}"
        );
    }
    for bad in [
        "",
        ":1",
        "host:",
        "host:99999",
        "a b",
        "[::1",
        "[::1]x",
        "http://x/y",
    ] {
        let error = Error::from(Address::parse(bad, API_PORT).unwrap_err());
        assert!(error.is_usage(), "{bad}: {error}");
    }
}

#[test]
fn a_profile_is_used_where_no_flag_is() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("profiles.toml");
    let text = "[default]\nendpoint = 'a:1'\n[other]\nendpoint = 'b:2'\nfolder-id = 'f'\n";
    std::fs::write(&file, text).unwrap();
    let load = |name| Profile::load(name, Some(&file));
    assert_eq!(load(None).unwrap().endpoint.unwrap(), "a:1");
    assert_eq!(load(Some("other")).unwrap().folder_id.unwrap(), "f");
    assert!(
        load(Some("third"))
            .unwrap_err()
            .to_string()
            .contains("no profile \"third\"")
    );
    std::fs::write(&file, "[default]\nendpont = 'a:1'\n").unwrap();
    let error = load(None).unwrap_err().to_string();
    let expected = "line 2, column 1: unknown key endpont, expected one of `data`, `endpoint`";
    assert!(error.contains(expected), "{error}");
    // A token at the wrong place is not shown.
    for text in [
        "mainstay_secret = 1",
        "token = mainstay_secret",
        "default = 'mainstay_secret'",
    ] {
        std::fs::write(&file, format!("[default]\n{text}\n")).unwrap();
        let error = load(None).unwrap_err().to_string();
        assert!(
            error.contains("line 2") && !error.contains("secret"),
            "{error}"
        );
    }
    let none = folder.path().join("none.toml");
    assert!(Profile::load(None, Some(&none)).unwrap().endpoint.is_none());
    assert!(Profile::load(Some("x"), Some(&none)).is_err());
}

#[test]
fn a_token_is_never_shown() {
    let flags = Flags {
        token: Some(Secret::from("t1.secret".to_owned())),
        ..Flags::default()
    };
    assert!(!format!("{flags:?}").contains("secret"));
    let settings = Settings::load(&flags).unwrap();
    assert!(!format!("{settings:?}").contains("secret"));
}

#[test]
fn a_token_may_come_from_a_file() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "t1.abc\n").unwrap();
    let flags = Flags {
        token_file: Some(file),
        ..Flags::default()
    };
    let token = Settings::load(&flags).unwrap().token().unwrap();
    assert_eq!(token.reveal(), "t1.abc");
}

#[tokio::test]
async fn a_call_is_repeated_with_one_key_while_the_server_is_unavailable() {
    let fake = Fake::start().await;
    fake.state().unavailable = 2;
    let api = ApiClient::connect(&Settings::load(&fake.flags()).unwrap()).unwrap();
    api.call(REGISTRIES, "Create", create("a")).await.unwrap();
    let calls = fake.state().calls.clone();
    assert_eq!(calls.len(), 3);
    assert!(!calls[0].1.is_empty() && calls.iter().all(|call| call.1 == calls[0].1));
    fake.state().unavailable = 3;
    let error = api
        .call(REGISTRIES, "Create", create("b"))
        .await
        .unwrap_err();
    assert_eq!(
        error.code(),
        Some(Code::Unavailable),
        "three tries and no more"
    );
}

#[tokio::test]
async fn errors_name_code_and_text() {
    let fake = Fake::start().await;
    let mut flags = fake.flags();
    flags.token = Some(Secret::from("wrong".to_owned()));
    let api = ApiClient::connect(&Settings::load(&flags).unwrap()).unwrap();
    let error = api
        .call(REGISTRIES, "Create", create("a"))
        .await
        .unwrap_err();
    let error = error.to_string();
    let expected = format!(
        "UNAUTHENTICATED: the token is not known (response from {})",
        fake.address
    );
    assert!(error.starts_with(&expected), "{error}");
    assert!(error.contains("mainstay token create"), "{error}");
    let error = api
        .call(REGISTRIES, "Nothing", Vec::new())
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Unknown { .. }));
}

#[tokio::test]
async fn a_server_with_another_ca_is_not_believed() {
    let (fake, other) = (Fake::start().await, Fake::start().await);
    let mut flags = fake.flags();
    flags.ca = Some(other.ca.clone());
    let fault = fault_of(&flags).await;
    assert_eq!(fault, ConnectError::UnknownAuthority);
    assert!(fake.state().calls.is_empty());

    flags = fake.flags();
    flags.endpoint = Some(format!("[::ffff:127.0.0.1]:{}", fake.address.port()));
    let fault = fault_of(&flags).await;
    assert!(
        matches!(&fault, ConnectError::OtherNames(names) if fault.to_string().contains("localhost") && names.len() == 2),
        "{fault:?}"
    );
}

/// Why there is no connection; found at the first try if another one can only fail again.
async fn fault_of(flags: &Flags) -> ConnectError {
    let mut flags = flags.clone();
    // With the waits between them these would take hours.
    flags.retry = Some(10_000);
    let api = ApiClient::connect(&Settings::load(&flags).unwrap()).unwrap();
    let call = api.call(REGISTRIES, "Create", create("a"));
    let called = tokio::time::timeout(Duration::from_secs(30), call).await;
    match called.expect("it is said at once").unwrap_err() {
        Error::NoConnection { address, fault } => {
            assert_eq!(Some(address), flags.endpoint);
            fault
        }
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn what_is_no_server_of_the_api_is_told_from_one_that_is_away() {
    let fake = Fake::start().await;
    let mut flags = fake.flags();
    // A server that answers without TLS, as the port for metrics does.
    let plain = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = plain.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = plain.accept().await {
            let _ = client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    flags.endpoint = Some(address);
    assert_eq!(fault_of(&flags).await, ConnectError::OtherProtocol);

    let free = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = free.local_addr().unwrap().to_string();
    drop(free);
    flags.endpoint = Some(address.clone());
    flags.retry = Some(1);
    let api = ApiClient::connect(&Settings::load(&flags).unwrap()).unwrap();
    let error = api.call(REGISTRIES, "Create", create("a")).await;
    let error = error.unwrap_err();
    assert_eq!(error.code(), Some(Code::Unavailable));
    let expected = format!("UNAVAILABLE: no connection to {address}: nothing listens there");
    assert!(error.to_string().starts_with(&expected), "{error}");
}
