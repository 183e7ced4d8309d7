use mainstay_proto::mainstay::v1::{
    KafkaTarget, MqttTarget, PostgresTarget, Target, TargetTls, WebhookTarget, target::Kind,
};
use prost::Message;

use super::*;

fn target(kind: Kind) -> Target {
    Target { kind: Some(kind) }
}

fn webhook(url: &str) -> Target {
    target(Kind::Webhook(WebhookTarget {
        url: url.to_owned(),
        ..WebhookTarget::default()
    }))
}

fn postgres(url: &str) -> Target {
    target(Kind::Postgres(PostgresTarget {
        url: url.to_owned(),
        ..PostgresTarget::default()
    }))
}

#[test]
fn every_secret_field_is_listed_redacted_and_scrubbed() {
    let secret = || "hunter2".to_owned();
    let tls = || {
        Some(TargetTls {
            client_key: secret(),
            ..TargetTls::default()
        })
    };
    let url = || "any://user:hunter2@host".to_owned();
    let webhook = WebhookTarget {
        url: url(),
        headers: [("a".to_owned(), secret()), ("b".to_owned(), secret())].into(),
        username: String::new(),
        password: secret(),
        bearer_token: secret(),
        signing_secret: secret(),
        format: 0,
        tls: tls(),
    };
    for (kind, expected) in [
        (
            Kind::Webhook(webhook),
            "webhook.url webhook.headers webhook.password webhook.bearer_token webhook.signing_secret webhook.tls.client_key",
        ),
        (
            Kind::Kafka(KafkaTarget {
                password: secret(),
                tls: tls(),
                ..KafkaTarget::default()
            }),
            "kafka.password kafka.tls.client_key",
        ),
        (
            Kind::Postgres(PostgresTarget {
                url: url(),
                password: secret(),
                tls: tls(),
                ..PostgresTarget::default()
            }),
            "postgres.url postgres.password postgres.tls.client_key",
        ),
        (
            Kind::Mqtt(MqttTarget {
                url: url(),
                password: secret(),
                tls: tls(),
                ..MqttTarget::default()
            }),
            "mqtt.url mqtt.password mqtt.tls.client_key",
        ),
    ] {
        let mut target = target(kind);
        assert_eq!(present(&target).join(" "), expected);
        assert_eq!(masked(&target), None);
        assert_eq!(Scrubber::new(&target).scrub("bad hunter2!"), "bad ***!");
        redact(&mut target);
        assert!(!String::from_utf8_lossy(&target.encode_to_vec()).contains("hunter2"));
        assert_eq!(masked(&target), expected.split(' ').next());
    }
}

#[test]
fn only_the_secret_parts_of_a_url_are_redacted() {
    let [webhook, postgres]: [fn(&str) -> Target; 2] = [webhook, postgres];
    for (kind, url, expected) in [
        (webhook, "https://host/path", "https://host/path"),
        (
            webhook,
            "https://u:p@host:1/path?key=k",
            "https://u:***@host:1/path?***",
        ),
        (webhook, "https://key@[::1]?k", "https://***@[::1]?***"),
        (webhook, "https://u:p/w@host", "***"),
        (
            postgres,
            "postgres://u@host/db?sslmode=require",
            "postgres://u@host/db?sslmode=require",
        ),
        (
            postgres,
            "postgres://u:p@host/db?sslmode=require",
            "postgres://u:***@host/db?sslmode=require",
        ),
        (
            postgres,
            "postgres://u@host/db?password=p",
            "postgres://u@host/db?***",
        ),
    ] {
        let mut target = kind(url);
        assert_eq!(present(&target).is_empty(), url == expected, "{url}");
        redact(&mut target);
        assert!(target == kind(expected), "{url}");
    }
}

#[test]
fn encoded_secrets_are_scrubbed() {
    let scrubber = Scrubber::new(&webhook(
        "https://user:p%22ss%2fword@host/?token=t0k%2Ben&v=1",
    ));
    for (text, expected) in [
        ("p\"ss/word", "***"),
        ("p%22ss%2fword p%22ss%2Fword", "*** ***"),
        (r#"{"password":"p\"ss/word"}"#, r#"{"password":"***"}"#),
        ("cCJzcy93b3Jk", "***"),
        ("Basic dXNlcjpwInNzL3dvcmQ=", "Basic ***="),
        ("POST /?token=t0k%2Ben&v=1", "POST /?***"),
        ("token t0k+en expired", "token *** expired"),
        ("401 for v 1", "401 for v ***"),
        ("é\r\n\x1b[0m", "é   [0m"),
    ] {
        assert_eq!(scrubber.scrub(text), expected);
    }
}

#[test]
fn an_excerpt_never_ends_with_part_of_a_secret() {
    let scrubber = Scrubber::new(&webhook("https://host/?hunter2"));
    let text = "é hunter2 é";
    for bytes in 0..text.len() + 2 {
        let excerpt = scrubber.excerpt(text, bytes);
        assert!("é *** é".starts_with(&excerpt), "{bytes}: {excerpt}");
    }
}
