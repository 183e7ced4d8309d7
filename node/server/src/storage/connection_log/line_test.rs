//! Lines are the service's, and nothing that a client sends changes their shape.

use mainstay_core::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    protocol::reason::CloseReason,
    shard::PublishRefusal,
    state::catalog::ShownFingerprint,
    time::WallTime,
};
use proptest::prelude::*;

use super::{
    ClientIdText, ConnectionEvent, CredentialUsed, DisconnectCause, EventKind, Level, LoginFailure,
    RefusedFilters, ShortText, TopicText,
    escape::shows,
    line::{CLIENT_ID_BYTES, MESSAGE_BYTES, USER_BYTES, line_of, message_of},
};

const CERT: &str = "0102030405060708090a0b0c0d0e0f1011121314";

fn connected(client_id: &str) -> EventKind {
    let mut fingerprint = [0; 20];
    for (nth, byte) in (1..).zip(&mut fingerprint) {
        *byte = nth;
    }
    EventKind::Connected {
        credential: CredentialUsed::Certificate(Some(ShownFingerprint(fingerprint))),
        address: "192.0.2.7:50123".parse().unwrap(),
        client_id: ClientIdText::new(client_id),
    }
}

#[test]
fn the_name_of_a_user_is_quoted_and_bounded() {
    let id = ResourceId::from_random([1; 17]);
    let line = |name: &str| {
        let event = ConnectionEvent {
            wall: WallTime(0),
            principal: Principal {
                space: SpaceId::Broker(id),
                actor: Actor::User(id),
            },
            user: Some(super::EventUser {
                name: ShortText::new(name),
                client_id: Some(ClientIdText::new(name)),
            }),
            what: denied("t"),
        };
        line_of(&event).1
    };
    let (_, message) = message_of(&denied("t"));
    assert_eq!(
        line("a\n"),
        format!("{message}, clientID: \"a\\n\", user: \"a\\n\"")
    );
    assert!(line(&"\u{202e}".repeat(1_000)).len() <= message.len() + CLIENT_ID_BYTES + USER_BYTES);
}

fn denied(topic: &str) -> EventKind {
    let topic = TopicText::new(topic);
    EventKind::Disconnected {
        reason: DisconnectCause::PublishDenied { topic },
    }
}

fn refused(filters: &[&str]) -> EventKind {
    EventKind::SubscribeFailed {
        filters: RefusedFilters::new(filters.iter().copied()),
    }
}

fn closed(why: CloseReason) -> EventKind {
    EventKind::Disconnected {
        reason: DisconnectCause::Closed(why),
    }
}

#[test]
fn lines_are_those_of_the_service() {
    let cases = [
        (
            connected("sensor"),
            Level::Info,
            format!(
                "connected, cert: \"{CERT}\", address: \"192.0.2.7:50123\", clientID: \"sensor\""
            ),
        ),
        (
            refused(&["$devices/x/commands"]),
            Level::Warn,
            "some of subscriptions failed: not allowed to subscribe: [\"$devices/x/commands\"]"
                .into(),
        ),
        (
            closed(CloseReason::ClientDisconnect),
            Level::Info,
            "disconnected: client disconnected".into(),
        ),
        (
            denied("$devices/x/commands"),
            Level::Warn,
            "disconnected: publish to topic \"$devices/x/commands\" not allowed".into(),
        ),
    ];
    for (what, level, line) in cases {
        assert_eq!(message_of(&what), (level, line));
    }
}

#[test]
fn a_refused_message_and_a_dropped_will_name_the_reason_and_the_topic() {
    let (topic, why) = (TopicText::new("a\"\nb"), PublishRefusal::NotAuthorized);
    let rest = r#"no permission to publish to this topic, topic: "a\"\nb""#;
    let refused = EventKind::MessageRefused {
        topic: topic.clone(),
        why,
        left_out: 2,
    };
    let line = format!("publish refused: {rest}, and 2 more since the last such line");
    assert_eq!(message_of(&refused), (Level::Warn, line));
    let dropped = EventKind::WillDropped { topic, why };
    let line = format!("will dropped: {rest}");
    assert_eq!(message_of(&dropped), (Level::Warn, line));
}

#[test]
fn ours_say_who_came_by_password_and_why_a_connection_ended() {
    let by_password = EventKind::Connected {
        credential: CredentialUsed::Password("arepassword000000001".parse().unwrap()),
        address: "[2001:db8::1]:1".parse().unwrap(),
        client_id: ClientIdText::new(""),
    };
    assert_eq!(
        message_of(&by_password).1,
        "connected, password: \"arepassword000000001\", address: \"[2001:db8::1]:1\", clientID: \"\""
    );
    let refused_login = |left_out| EventKind::LoginRefused {
        cause: LoginFailure::WrongPassword,
        detail: None,
        address: "192.0.2.7:50123".parse().unwrap(),
        client_id: ClientIdText::new("a\"b"),
        left_out,
    };
    let line = "login refused: wrong password, address: \"192.0.2.7:50123\", clientID: \"a\\\"b\"";
    assert_eq!(message_of(&refused_login(0)), (Level::Warn, line.into()));
    assert_eq!(
        message_of(&refused_login(7)).1,
        format!("{line}, and 7 more since the last such line")
    );
    let mut lines: Vec<String> = CloseReason::ALL
        .map(|why| message_of(&closed(why)).1)
        .into();
    assert!(lines.iter().all(|line| line.starts_with("disconnected: ")));
    lines.sort();
    lines.dedup();
    assert_eq!(
        lines.len(),
        CloseReason::ALL.len(),
        "each reason has its own words"
    );
    assert_eq!(
        message_of(&refused(&["a", "b"])).1,
        "some of subscriptions failed: not allowed to subscribe: [\"a\", \"b\"]"
    );
    let filters = RefusedFilters::new(["a"]);
    assert_eq!(
        message_of(&EventKind::TooManySubscriptions { filters }),
        (
            Level::Warn,
            "some of subscriptions failed: too many subscriptions: [\"a\"]".into()
        )
    );
}

#[test]
fn what_does_not_show_is_escaped_and_other_scripts_are_not() {
    let shown = |text: &str| quoted_of(&message_of(&denied(text)).1);
    assert_eq!(shown("дверь/温度/café"), "дверь/温度/café");
    let hidden = [
        ('"', "\\\""),
        ('\\', "\\\\"),
        ('\n', "\\n"),
        ('\r', "\\r"),
        ('\u{1b}', "\\u001b"),
        ('\u{7f}', "\\u007f"),
        ('\u{85}', "\\u0085"),
        ('\u{9b}', "\\u009b"),
        ('\u{a0}', "\\u00a0"),
        ('\u{ad}', "\\u00ad"),
        ('\u{301}', "\\u0301"),
        ('\u{200b}', "\\u200b"),
        ('\u{200d}', "\\u200d"),
        ('\u{202e}', "\\u202e"),
        ('\u{2028}', "\\u2028"),
        ('\u{2029}', "\\u2029"),
        ('\u{2066}', "\\u2066"),
        ('\u{2800}', "\\u2800"),
        ('\u{3164}', "\\u3164"),
        ('\u{fe0f}', "\\ufe0f"),
        ('\u{feff}', "\\ufeff"),
        ('\u{e000}', "\\ue000"),
        ('\u{e0041}', "\\udb40\\udc41"),
    ];
    for (c, escaped) in hidden {
        assert_eq!(
            shown(&format!("a{c}b")),
            format!("a{escaped}b"),
            "{:x}",
            u32::from(c)
        );
    }
}

#[test]
fn what_is_cut_is_said_outside_of_the_quotes() {
    let long = "é".repeat(200);
    let line = message_of(&connected(&long)).1;
    let shown = format!("\"{}\"... (400 bytes)", "é".repeat(128));
    assert!(line.ends_with(&shown), "{line}");
    // Escapes count: six bytes each.
    let line = message_of(&connected(&"\u{1}".repeat(100))).1;
    let shown = format!("\"{}\"... (100 bytes)", "\\u0001".repeat(42));
    assert!(line.ends_with(&shown), "{line}");
    let many = vec!["\u{1}filter"; 5_000];
    let line = message_of(&refused(&many)).1;
    assert!(
        line.ends_with("\"\\u0001filter\", ... (4968 more)]"),
        "{line}"
    );
    let longest = "\u{202e}".repeat(20_000);
    for what in [
        connected(&longest),
        denied(&longest),
        refused(&[longest.as_str(); 99]),
    ] {
        let line = message_of(&what).1;
        assert!(line.len() <= MESSAGE_BYTES, "{}", line.len());
    }
}

/// The first quoted text of a line, without its quotes.
fn quoted_of(line: &str) -> String {
    let start = line.find('"').unwrap();
    let (_, rest) = read_quoted(&line[start..]);
    let end = line.len() - rest.len();
    line[start + 1..end - 1].to_owned()
}

/// Reads a JSON string at the beginning: its text, and what stands behind it.
fn read_quoted(line: &str) -> (String, &str) {
    let mut strings = serde_json::Deserializer::from_str(line).into_iter::<String>();
    let text = strings.next().unwrap().unwrap();
    (text, &line[strings.byte_offset()..])
}

/// What a reader who knows only the form of lines makes of one.
#[derive(Debug, PartialEq)]
enum Read {
    Connected {
        cert: String,
        address: String,
        client_id: String,
    },
    Refused(Vec<String>),
    Denied(String),
    Closed(String),
}

fn read(line: &str) -> Read {
    if let Some(rest) = line.strip_prefix("connected, cert: ") {
        let (cert, rest) = read_quoted(rest);
        let (address, rest) = read_quoted(rest.strip_prefix(", address: ").unwrap());
        let (client_id, rest) = read_quoted(rest.strip_prefix(", clientID: ").unwrap());
        assert_eq!(rest, "");
        return Read::Connected {
            cert,
            address,
            client_id,
        };
    }
    let failed = "some of subscriptions failed: not allowed to subscribe: ";
    if let Some(rest) = line.strip_prefix(failed) {
        return Read::Refused(serde_json::from_str(rest).unwrap());
    }
    let reason = line.strip_prefix("disconnected: ").unwrap();
    if let Some(rest) = reason.strip_prefix("publish to topic ") {
        let (topic, rest) = read_quoted(rest);
        assert_eq!(rest, " not allowed");
        return Read::Denied(topic);
    }
    Read::Closed(reason.to_owned())
}

/// Texts that want to be something else: pieces of lines, quotes, escapes, and characters of every kind.
fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        4 => any::<char>().prop_map(String::from),
        2 => prop::sample::select(vec![
            "\"", "\\", "\\\"", "\n", "\r\n", "\u{2028}", "\u{202e}", "\u{85}", "\u{0}", "\\u0022",
            "\", address: \"", "disconnected: client disconnected", "\"]", "... (9 bytes)",
        ]).prop_map(str::to_owned),
        1 => "[a-z/$+#]{1,8}",
    ];
    prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn a_line_reads_back_as_what_happened_and_shows_every_character(
        client_id in text(),
        topic in text(),
        filters in prop::collection::vec(text(), 1..5),
    ) {
        let lines = [connected(&client_id), denied(&topic)].map(|what| message_of(&what).1);
        prop_assert_eq!(
            read(&lines[0]),
            Read::Connected {
                cert: CERT.into(),
                address: "192.0.2.7:50123".into(),
                client_id,
            }
        );
        prop_assert_eq!(read(&lines[1]), Read::Denied(topic));
        let given: Vec<&str> = filters.iter().map(String::as_str).collect();
        let refused = message_of(&refused(&given)).1;
        prop_assert_eq!(read(&refused), Read::Refused(filters));
        for line in lines.iter().chain([&refused]) {
            prop_assert!(line.chars().all(shows), "{:?}", line);
            prop_assert!(line.len() <= MESSAGE_BYTES);
        }
    }
}
