//! `mainstay iot mqtt publish` and `subscribe` with MQTT 5, against a real node.

use std::{process::Command, time::Duration};

use cluster_tests::harness::{Login, Process, SingleNode, mainstay, run_test, until};
use serde_json::json;

const SOON: Duration = Duration::from_secs(30);

/// `line` has the subcommand and its flags, separated by spaces.
fn command(node: &SingleNode, login: &Login, line: &str) -> Command {
    let mut command = Command::new(mainstay());
    // Neither the variables nor the profiles of the user who runs the tests.
    command.env_clear().env("HOME", node.file(""));
    command.current_dir(node.file(""));
    command.args(["iot", "mqtt"]).args(line.split(' '));
    command.args(["--plain", "--mqtt-endpoint", &node.mqtt()]);
    command.args(["-u", &login.username, "-P", &login.password]);
    command
}

/// What a command that must fail prints.
fn error(mut command: Command) -> String {
    let output = command.output().expect("it runs");
    assert!(!output.status.success(), "{command:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Publishes until the subscriber has printed a message, and returns its output.
async fn exchange(node: &SingleNode, publish: &str, subscribe: &str) -> String {
    let (login, output) = (node.broker(), node.file("subscriber"));
    std::fs::write(&output, "").expect("the directory is writable");
    let subscribe = format!("subscribe -t t -q 1 --count 1 {subscribe}");
    let mut subscriber = Process::start(&mut command(node, &login, &subscribe), &output);
    until("the subscriber has a message", SOON, || {
        let published = command(node, &login, &format!("publish -t t {publish}")).output();
        let published = published.expect("it runs");
        assert!(published.status.success(), "{published:?}");
        std::future::ready((!subscriber.is_running()).then_some(()))
    })
    .await;
    subscriber.output()
}

async fn start(settings: &str) -> (SingleNode, Process) {
    let node = SingleNode::new("mqtt-cli", settings);
    let process = Process::start(&mut node.serve(), &node.file("log"));
    node.ready().await;
    (node, process)
}

#[test]
fn properties_and_large_payloads_arrive() {
    run_test(Duration::from_secs(120), async {
        let (node, _process) = start("").await;
        let publish = "--mqtt5 -m hi --utf8-payload --content-type text/plain --response-topic re \
                       --correlation-data 7 --user-property b=1=2 --user-property a= --user-property b=3";
        let printed = exchange(&node, publish, "--mqtt5 --details").await;
        let line = "topic: t, qos: 0, message-id: 0, payload-format: 1, content-type: \"text/plain\", \
                    response-topic: \"re\", correlation-data: \"7\", user-property: \"b\"=\"1=2\", \
                    user-property: \"a\"=\"\", user-property: \"b\"=\"3\", payload: hi\n";
        assert_eq!(printed, line);
        let printed = exchange(&node, publish, "--details").await;
        assert_eq!(printed, "topic: t, qos: 0, message-id: 0, payload: hi\n");

        let publish = "--mqtt5 -q 1 -m hi --message-expiry 3600 --user-property a=b";
        let printed = exchange(&node, publish, "--mqtt5 --format json").await;
        let printed: serde_json::Value = serde_json::from_str(&printed).expect("it is JSON");
        let properties = &printed["properties"];
        let pairs = json!([{"name": "a", "value": "b"}]);
        assert_eq!(properties["user_properties"], pairs);
        let left = properties["message_expiry"].as_u64();
        assert!(matches!(left, Some(3_500..=3_600)), "{printed}");

        let payload = "x".repeat(1024 * 1024);
        std::fs::write(node.file("large"), &payload).expect("the directory is writable");
        for version in ["--format text", "--mqtt5"] {
            let printed = exchange(&node, &format!("-q 1 -f large {version}"), version).await;
            assert!(printed.trim_end() == payload, "{version}");
        }
    });
}

#[test]
fn refusals_are_reported_with_code_and_reason() {
    run_test(Duration::from_secs(120), async {
        let (node, _process) = start("[limits]\nmax_payload_bytes = 10").await;
        let login = node.broker();
        std::fs::write(node.file("large"), [0; 100_000]).expect("the directory is writable");
        let denied = "not authorized (0x87): \"no permission to publish to this topic\"";
        let too_large = "quota exceeded (0x97): \"the payload exceeds";
        for (line, expected) in [
            ("publish --mqtt5 -t $SYS/a -m x -q 1", denied),
            ("publish --mqtt5 -t $SYS/a -m x", "not authorized (0x87)"),
            ("publish --mqtt5 -t t -m 12345678901 -q 1", too_large),
            (
                "publish --mqtt5 -t t -f large",
                "the broker accepts at most",
            ),
            ("subscribe --mqtt5 -t $SYS/#", "not authorized (0x87)"),
            ("publish -t t -m x --content-type a", "--mqtt5"),
            ("publish --mqtt5 -t t -m x --user-property a", "NAME=VALUE"),
            (
                "publish --mqtt5 -t t -m x --response-topic a/#",
                "\"a/#\" cannot be used",
            ),
        ] {
            let printed = error(command(&node, &login, line));
            assert!(printed.contains(expected), "{line}: {printed}");
        }
        let wrong = Login {
            password: "wrong".into(),
            ..login
        };
        let printed = error(command(&node, &wrong, "publish --mqtt5 -t t -m x"));
        let expected = "bad user name or password (0x86): \"the credential is unknown";
        assert!(printed.contains(expected), "{printed}");

        let (node, _process) = start("[login]\nmqtt5 = false").await;
        let printed = error(command(&node, &node.broker(), "subscribe --mqtt5 -t t"));
        assert!(printed.contains("does not accept MQTT 5 (1)"), "{printed}");
    });
}
