//! The secrets of a target can be written, but not read or sent to another server.

use mainstay_core::state::catalog::Role;
use mainstay_proto::mainstay::v1::{WebhookTarget, target::Kind};
use serde_json::{Value as Json, json};
use tonic::Code;

use crate::{
    ClusterState,
    tests::{
        test_cluster::{FOLDER, refused},
        test_integrations::{BROKER, Caller, URL},
        test_resources::{certificate, map},
    },
};

fn webhook(fields: Json) -> Json {
    let mut body = json!({});
    body["target"]["webhook"] = fields;
    body
}

fn stored_webhook(caller: &Caller, path: &str) -> WebhookTarget {
    match mainstay_targets::decode(&caller.stored(path)).kind {
        Some(Kind::Webhook(webhook)) => webhook,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn responses_and_operations_have_no_secret() {
    let admin = Caller::admin().await;
    let fields = webhook(json!({
        "url": "http://hooks.invalid/in?key=hidden", "headers": {"X-Key": "hidden"},
        "bearerToken": "hidden", "signingSecret": "hidden",
    }));
    let path = admin.create(fields.clone()).await;
    admin.patch(&path, fields).await.unwrap();
    admin
        .post(&format!("{path}:pause"), json!({}))
        .await
        .unwrap();
    let shown = admin.get(&path).await.unwrap();
    let masked = json!({
        "url": "http://hooks.invalid/in?***", "headers": {"X-Key": "***"}, "bearerToken": "***", "signingSecret": "***",
    });
    assert_eq!(shown["target"]["webhook"], masked);
    let listed = admin
        .get(&format!("integrations?brokerId={BROKER}"))
        .await
        .unwrap();
    assert_eq!(listed["integrations"], json!([shown]));
    let state = admin.node.cluster.newest();
    assert_eq!(state.operations().len(), 3);
    for operation in state.operations().iter() {
        let response = String::from_utf8_lossy(&operation.response);
        assert!(
            response.contains("***") && !response.contains("hidden"),
            "{response}"
        );
    }
    refused(
        admin.patch(&path, webhook(masked)).await,
        Code::InvalidArgument,
        &["target.webhook.url", "***"],
    );
    assert_eq!(stored_webhook(&admin, &path).bearer_token, "hidden");
}

#[tokio::test]
async fn errors_have_no_secret() {
    let admin = Caller::admin().await;
    let long = "hidden".repeat(3_000);
    for fields in [
        json!({"target": "http://u:hidden@hooks.invalid"}),
        webhook(json!("http://u:hidden@hooks.invalid")),
        webhook(json!({"url": "gopher://u:hidden@hooks.invalid?hidden"})),
        webhook(json!({"url": long})),
        webhook(json!({"url": URL, "bearerToken": long})),
        webhook(json!({"url": URL, "bearerToken": "hidden\n"})),
        webhook(json!({"url": URL, "signingSecret": long})),
        webhook(json!({"url": URL, "headers": {"X-Key": long}})),
        webhook(json!({"url": URL, "headers": {"X-Key": "hidden\n"}})),
        webhook(json!({"url": URL, "tls": "hidden"})),
        webhook(json!({"url": URL, "tls": {"clientKey": long}})),
        webhook(
            json!({"url": "https://hooks.invalid", "tls": {"clientCertificate": certificate("c"), "clientKey": "hidden"}}),
        ),
        json!({"target": {"postgres": {"url": "postgres://u:hidden@db.invalid/d?password=hidden", "table": "t"}}}),
    ] {
        let status = admin.try_create(fields).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        assert!(
            status.message().contains("target") && !status.message().contains("hidden"),
            "{status}"
        );
    }
}

#[tokio::test]
async fn a_private_key_among_certificates_is_refused_since_those_are_shown() {
    let admin = Caller::admin().await;
    let key = rcgen::KeyPair::generate().unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["client".to_owned()]).unwrap();
    let both = parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    for tls in [
        json!({"caCertificate": both}),
        json!({"clientCertificate": both, "clientKey": key.serialize_pem()}),
    ] {
        let created = admin
            .try_create(webhook(json!({"url": "https://hooks.invalid", "tls": tls})))
            .await;
        refused(
            created,
            Code::InvalidArgument,
            &["target.webhook.tls", "private key"],
        );
    }
}

#[tokio::test]
async fn an_update_keeps_the_secrets_that_it_does_not_name() {
    let admin = Caller::admin().await;
    let headers = json!({"X-A": "a", "X-B": "b", "X-C": "c"});
    let path = admin
        .create(webhook(
            json!({"url": URL, "bearerToken": "t", "headers": headers}),
        ))
        .await;
    admin
        .patch(&path, webhook(json!({"url": format!("{URL}?other")})))
        .await
        .unwrap();
    let mut one_header = webhook(json!({"headers": {"x-a": "new", "X-C": "ignored"}}));
    one_header["updateMask"] = json!("target.webhook.headers.x-a,target.webhook.headers.x-b");
    admin.patch(&path, one_header).await.unwrap();
    let stored = stored_webhook(&admin, &path);
    assert_eq!(stored.bearer_token, "t");
    assert_eq!(stored.headers, map(&[("x-a", "new"), ("X-C", "c")]));

    let mut whole = webhook(json!({"url": URL}));
    whole["updateMask"] = json!("target");
    assert_eq!(
        admin.patch(&path, whole).await.unwrap()["target"],
        json!({"webhook": {"url": URL}})
    );
}

#[tokio::test]
async fn a_new_address_needs_each_secret_again_or_cleared() {
    let tenant = Caller::admin().await.as_role(Role::Editor, Some(FOLDER));
    let first = json!({"url": "https://hooks.invalid/", "bearerToken": "t", "headers": {"x-a": "a", "x-b": "b"}});
    let path = tenant.create(webhook(first)).await;
    let words = [
        "its address changes",
        "target.webhook.headers, target.webhook.bearer_token",
    ];
    for url in [
        "https://other.invalid/",
        "https://hooks.invalid:444/",
        "https://hooks.invalid/another-function",
        "http://hooks.invalid:443/",
    ] {
        refused(
            tenant.patch(&path, webhook(json!({"url": url}))).await,
            Code::InvalidArgument,
            &words,
        );
    }
    let mut moved = webhook(json!({"url": URL, "headers": {"x-a": "new"}}));
    let mask = "target.webhook.url,target.webhook.bearerToken,target.webhook.headers.x-a";
    moved["updateMask"] = json!(mask);
    refused(
        tenant.patch(&path, moved.clone()).await,
        Code::InvalidArgument,
        &["target.webhook.headers"],
    );
    moved["updateMask"] = json!(format!("{mask},target.webhook.headers.x-b"));
    tenant.patch(&path, moved).await.unwrap();
    let stored = stored_webhook(&tenant, &path);
    assert_eq!(
        (&*stored.bearer_token, stored.headers),
        ("", map(&[("x-a", "new")]))
    );
}

#[tokio::test]
async fn weaker_protection_needs_each_secret_again() {
    let admin = Caller::admin().await;
    let database = |mode| format!("postgres://u@db.invalid/d?sslmode={mode}");
    let kafka = json!({"kafka": {
        "bootstrapServers": ["kafka.invalid:9093"], "topic": "t", "tls": {}, "username": "u", "password": "p",
    }});
    let ca = json!({"caCertificate": certificate("ca")});
    let cases = [
        (
            kafka.clone(),
            json!({"updateMask": "target.kafka.tls"}),
            "kafka.password",
        ),
        (
            kafka,
            json!({"target": {"kafka": {"saslMechanism": "PLAIN"}}}),
            "kafka.password",
        ),
        (
            json!({"postgres": {"url": database("verify-full"), "table": "t", "password": "p"}}),
            json!({"target": {"postgres": {"url": database("disable")}}}),
            "postgres.password",
        ),
        (
            json!({"postgres": {"url": "postgres://u:p@db.invalid/d", "table": "t", "tls": ca}}),
            json!({"updateMask": "target.postgres.tls"}),
            "postgres.url",
        ),
        (
            json!({"mqtt": {"url": "mqtts://u:p@old.invalid"}}),
            json!({"target": {"mqtt": {"tls": ca}}}),
            "mqtt.url",
        ),
    ];
    for (target, update, secret) in cases {
        let path = admin.create(json!({"target": target})).await;
        refused(
            admin.patch(&path, update).await,
            Code::InvalidArgument,
            &["TLS or authentication", secret],
        );
        admin.delete(&path).await.unwrap();
    }
}

#[tokio::test]
async fn updates_cannot_add_headers_beyond_the_limit() {
    let admin = Caller::admin().await;
    let headers: serde_json::Map<_, _> = (0..32).map(|n| (format!("x-{n}"), json!("v"))).collect();
    let path = admin
        .create(webhook(json!({"url": URL, "headers": headers})))
        .await;
    let mut more = webhook(json!({"headers": {"x-more": "v"}}));
    more["updateMask"] = json!("target.webhook.headers.x-more");
    refused(
        admin.patch(&path, more).await,
        Code::InvalidArgument,
        &["target.webhook.headers", "at most 32"],
    );
}
