//! Clients as text for people.

use mainstay_proto::mainstay::v1::{Client, ClientDetails, Connection, Queue, client::State};

use crate::{
    iot::{
        cells::{self, counted, length, moment},
        session::Session,
    },
    size,
};

pub(super) const HEADERS: &[&str] = &[
    "CLIENT ID",
    "LOGIN",
    "REGISTRY OR BROKER",
    "STATE",
    "NODE",
    "ADDRESS",
    "QUEUED",
];

pub(super) fn row(client: &Client) -> Vec<String> {
    let queued = client.queue.as_ref().map(|queue| {
        format!(
            "{}{}",
            queue.messages,
            if queue.full { " (full)" } else { "" }
        )
    });
    vec![
        client.client_id.clone(),
        login(client),
        space(client).to_owned(),
        client.state().as_str_name().to_owned(),
        client.node.clone(),
        client
            .connection
            .as_ref()
            .map(|connection| connection.address.clone())
            .unwrap_or_default(),
        queued.unwrap_or_default(),
    ]
}

/// Such as `device pump-1`.
pub(super) fn login(client: &Client) -> String {
    match (
        client.principal_kind.as_str(),
        client.principal_name.as_str(),
    ) {
        ("user", "") => "anonymous user".to_owned(),
        (kind, name) => format!("{kind} {}", name_or_id(name, &client.principal_id)),
    }
}

pub(super) fn space(client: &Client) -> &str {
    name_or_id(&client.space_name, &client.space_id)
}

pub(super) fn name_or_id<'a>(name: &'a str, id: &'a str) -> &'a str {
    if name.is_empty() { id } else { name }
}

pub(super) fn queue(queue: Option<&Queue>) -> String {
    let Some(queue) = queue else {
        return "none, since the session is not persistent".to_owned();
    };
    let mut text = format!(
        "{}, {}",
        counted(queue.messages, "message"),
        size::text(queue.bytes as f64)
    );
    if queue.age.is_some() {
        text += &format!(
            ", the oldest is {} {} old",
            if queue.age_is_minimum {
                "at least"
            } else {
                "about"
            },
            length(queue.age)
        );
    }
    text + &format!(
        "; {} {} or {}{}",
        if queue.full {
            "full, at the limit of"
        } else {
            "the limit is"
        },
        counted(queue.max_messages, "message"),
        size::text(queue.max_bytes as f64),
        if queue.full {
            ", or at that of its registry or broker"
        } else {
            ""
        }
    )
}

pub(super) fn details(session: &Session<'_>, details: &ClientDetails) -> String {
    let mut client = details.client.clone().unwrap_or_default();
    if let Some(connection) = &mut client.connection
        && session.omits_ids()
        && connection.credential.starts_with("password ")
    {
        "password".clone_into(&mut connection.credential);
    }
    let state = match (client.state(), client.expires_in) {
        (State::Connected, _) => format!("CONNECTED to node {}", client.node),
        (_, None) => "OFFLINE".to_owned(),
        (_, left) => format!("OFFLINE; the session expires in {}", length(left)),
    };
    let mut login = login(&client);
    if !session.omits_ids() {
        login += &format!(" ({}) in {}", client.principal_id, space(&client));
    }
    let mut lines = vec![
        ("client ID:", client.client_id.clone()),
        ("login:", login),
        ("state:", state),
    ];
    lines.extend(client.connection.iter().flat_map(connection));
    lines.push(("queue:", queue(client.queue.as_ref())));
    let subscriptions = details.subscriptions.iter();
    let subscriptions = subscriptions.map(|one| format!("{} (QoS {})", one.filter, one.qos));
    push_list(&mut lines, "subscriptions:", subscriptions.collect());
    let disconnects = details.disconnects.iter().map(|one| {
        let mut line = format!("{} {}", moment(one.time), one.reason);
        for (word, place) in [("from", &one.address), ("on node", &one.node)] {
            if !place.is_empty() {
                line += &format!(" {word} {place}");
            }
        }
        line
    });
    push_list(&mut lines, "disconnects:", disconnects.collect());
    cells::labelled(&lines)
}

fn connection(connection: &Connection) -> [(&'static str, String); 8] {
    let keep_alive = match connection.keep_alive_seconds {
        0 => "disabled".to_owned(),
        seconds => format!("{seconds}s"),
    };
    let published = format!(
        "{:.1} messages/s, {}/s",
        connection.received_messages_per_second,
        size::text(connection.received_bytes_per_second)
    );
    let delivered = format!(
        "{}/s; {} unacknowledged, {} waiting",
        size::text(connection.sent_bytes_per_second),
        connection.inflight_messages,
        connection.pending_messages
    );
    [
        ("connected at:", moment(connection.connected_at)),
        ("address:", connection.address.clone()),
        ("listener:", connection.listener.clone()),
        ("protocol:", format!("MQTT {}", connection.protocol)),
        ("credential:", connection.credential.clone()),
        ("keep-alive:", keep_alive),
        ("from client:", published),
        ("to client:", delivered),
    ]
}

fn push_list(lines: &mut Vec<(&'static str, String)>, label: &'static str, items: Vec<String>) {
    let mut items = items.into_iter();
    lines.push((label, items.next().unwrap_or_else(|| "none".to_owned())));
    lines.extend(items.map(|item| ("", item)));
}
