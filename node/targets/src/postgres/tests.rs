//! Settings, and servers that misbehave. `cluster-tests/integrations` tests against PostgreSQL itself.

use std::sync::Arc;

use mainstay_core::{
    ids::{LogPosition, ResourceId, SpaceId},
    state::{
        integrations::{EncodedTarget, Integration, IntegrationRecord, IntegrationSettings},
        spools::SpoolId,
    },
    time::WallTime,
};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::TargetTls;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;

const LOGGED_IN: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
const INSERTED: &[u8] = b"C\0\0\0\x0fINSERT 0 1\0Z\0\0\0\x05I";
const SYNC: &[u8] = b"S\0\0\0\x04";

fn target(url: &str, table: &str) -> PostgresTarget {
    PostgresTarget {
        url: url.to_owned(),
        table: table.to_owned(),
        ..PostgresTarget::default()
    }
}

fn open(target: &PostgresTarget, policy: AddressPolicy) -> Result<Postgres, InvalidTarget> {
    let integration = Arc::new(Integration {
        id: ResourceId::LOWEST,
        space: SpaceId::Broker(ResourceId::HIGHEST),
        spool: SpoolId(LogPosition(1)),
        created_at: WallTime(0),
        version: LogPosition(1),
        is_paused: false,
        stream: None,
        settings: IntegrationSettings::new("test", Vec::new(), EncodedTarget::default()),
    });
    Postgres::new(
        target,
        SinkContext {
            integration,
            policy,
        },
    )
}

fn problem(target: &PostgresTarget) -> String {
    open(target, AddressPolicy::admin())
        .unwrap_err()
        .to_string()
}

fn batch() -> [Message; 1] {
    let mut bytes = Vec::new();
    IntegrationRecord::default().encode(&mut bytes);
    [Message::new(0, bytes.into())]
}

async fn sink_and_listener() -> (Postgres, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "postgres://u@{}/d?sslmode=disable",
        listener.local_addr().unwrap()
    );
    (
        open(&target(&url, "t"), AddressPolicy::admin()).unwrap(),
        listener,
    )
}

async fn read_until(socket: &mut TcpStream, end: &[u8]) {
    let mut request = Vec::new();
    while !request.ends_with(end) {
        request.push(socket.read_u8().await.unwrap());
    }
}

/// Returns when the first statement has arrived.
async fn accept_statement(listener: &TcpListener) -> TcpStream {
    let (mut socket, _) = listener.accept().await.unwrap();
    read_until(&mut socket, b"mainstay\0\0").await;
    socket.write_all(LOGGED_IN).await.unwrap();
    read_until(&mut socket, SYNC).await;
    socket
}

fn error_response(code: &str, routine: &str) -> Vec<u8> {
    let fields = format!("SERROR\0VERROR\0C{code}\0Mrefused\0Dthe row\0R{routine}\0\0");
    [
        b"E",
        &(fields.len() as u32 + 4).to_be_bytes()[..],
        fields.as_bytes(),
    ]
    .concat()
}

#[test]
fn an_invalid_url_is_explained_without_its_secrets() {
    for (url, expected) in [
        ("mysql://u:hunter2@db/d", "the scheme is mysql"),
        ("postgres://db/d", "the user is missing"),
        ("postgres://u:hunter2@db/%ff", "not UTF-8"),
        ("postgres://u:hunter2@db/a%00", "NUL"),
        (
            "postgres://u@db/d?password=hunter2",
            "expected only sslmode",
        ),
        (
            "postgres://u@db/d?sslmode=require&hunter2=1",
            "expected only sslmode",
        ),
        (
            "postgres://u@db/d?sslmode=hunter2",
            "expected disable, prefer",
        ),
        ("postgres://u@db/d?hunter2", "has no value"),
    ] {
        let error = problem(&target(url, "t"));
        assert!(
            error.starts_with("target.postgres.url: ") && error.contains(expected),
            "{url}: {error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn certificates_must_fit_the_mode() {
    assert!(
        problem(&target("postgres://u@db/d?sslmode=verify-ca", "t"))
            .contains("needs a CA certificate")
    );
    let tls = Some(TargetTls {
        ca_certificate: "text".to_owned(),
        ..TargetTls::default()
    });
    for (mode, expected) in [
        ("disable", "sslmode=disable"),
        ("require", "no certificate"),
    ] {
        let target = PostgresTarget {
            tls: tls.clone(),
            ..target(&format!("postgres://u@db/d?sslmode={mode}"), "t")
        };
        assert!(problem(&target).contains(expected), "{mode}");
    }
}

#[test]
fn a_table_name_is_quoted_or_refused() {
    assert_eq!(
        Table::parse("My schema.a;b").unwrap().to_string(),
        r#""My schema"."a;b""#
    );
    assert!(Table::parse(&"a".repeat(63)).is_ok());
    for name in [
        "",
        ".t",
        "s.",
        "d.s.t",
        "a\"b",
        "a\0b",
        "a\nb",
        &"é".repeat(32),
    ] {
        let error = problem(&target("postgres://u@db/d", name));
        assert!(
            error.starts_with("target.postgres.table: ") && error.contains("expected"),
            "{error}"
        );
    }
}

#[test]
fn the_manual_shows_the_definition_of_the_table() {
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/integrate/postgresql.md"
    ));
    assert!(page.unwrap().contains(table::COLUMNS));
}

#[tokio::test]
async fn a_tenant_reaches_loopback_neither_by_address_nor_by_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let as_tenant = |host| {
        open(
            &target(&format!("postgres://u@{host}:{port}/d"), "t"),
            AddressPolicy::tenant([].into()),
        )
    };
    assert_eq!(as_tenant("127.0.0.1").unwrap_err().field, "postgres.url");
    let error = as_tenant("localhost")
        .unwrap()
        .deliver(&batch())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            Error::Connect {
                reason: mainstay_outbound::ConnectError::Forbidden(_),
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn only_the_fault_of_a_row_is_a_rejection() {
    for (code, routine, is_rejected) in [
        ("22P02", "any", true),
        ("23514", "any", true),
        ("54000", "any", true),
        ("54000", "GetNewTransactionId", false),
        ("2200H", "any", false),
        ("25006", "any", false),
        ("42501", "any", false),
        ("53100", "any", false),
        ("", "any", false),
    ] {
        let ((sink, listener), messages) = (sink_and_listener().await, batch());
        let server = async {
            accept_statement(&listener)
                .await
                .write_all(&error_response(code, routine))
                .await
                .unwrap()
        };
        let error = format!("PostgreSQL refused the insert: refused (SQLSTATE {code})");
        let expected = if is_rejected {
            Response::Rejected(error)
        } else {
            TargetFault::new(error).into()
        };
        assert_eq!(tokio::join!(sink.send(&messages), server).0, expected);
    }
}

#[tokio::test]
async fn an_endless_response_ends_the_connection() {
    let one_message = (&b"E\x7f\xff\xff\xff"[..], vec![b'x'; 1 << 16]);
    let many_messages = (&b""[..], b"S\0\0\0\x08a\0b\0".repeat(1 << 12));
    for (start, repeated) in [one_message, many_messages] {
        let ((sink, listener), messages) = (sink_and_listener().await, batch());
        let server = async {
            let mut socket = accept_statement(&listener).await;
            socket.write_all(start).await.unwrap();
            while socket.write_all(&repeated).await.is_ok() {}
        };
        let error = tokio::join!(sink.deliver(&messages), server)
            .0
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("its response is too large"), "{error}");
    }
}

#[tokio::test]
async fn a_connection_is_replaced_before_its_responses_add_up() {
    let ((sink, listener), messages) = (sink_and_listener().await, batch());
    let server = async {
        let mut socket = accept_statement(&listener).await;
        let response = [&b"S\0\0\0\x08a\0b\0".repeat(1 << 17)[..], INSERTED].concat();
        socket.write_all(&response).await.unwrap();
        assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
    };
    assert_eq!(
        tokio::join!(sink.send(&messages), server).0,
        Response::Delivered
    );
}

#[tokio::test]
async fn a_dropped_request_closes_its_connection() {
    let ((sink, listener), messages) = (sink_and_listener().await, batch());
    let mut socket = tokio::select! {
        response = sink.send(&messages) => panic!("{response:?}"),
        socket = accept_statement(&listener) => socket,
    };
    assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
}
