//! `integration list`, `status` and `test`, and their text for people.

use std::collections::BTreeMap;

use mainstay_proto::mainstay::v1::{
    Integration, IntegrationStatus, StreamReplay, TestIntegrationResponse,
    integration_status::{Origins, State},
    stream_replay, target,
};
use prost_reflect::DynamicMessage;
use tonic::Code;

use crate::{
    api,
    iot::{
        Error,
        cells::{counted, labelled, length, moment},
        fields,
        kind::Kind,
        limit::Limit,
        reference::{self, Reference},
        session::Session,
    },
    output::escape,
    size,
};

const HEADERS: &[&str] = &[
    "ID",
    "NAME",
    "REGISTRY OR BROKER",
    "TARGET",
    "STATE",
    "BACKLOG",
    "DEAD LETTERS",
];

/// Lists those of a registry or broker, or else of the folder.
pub(super) async fn list(
    session: &Session<'_>,
    parent: Option<Reference>,
    limit: Limit,
) -> Result<(), Error> {
    const KIND: Kind = Kind::Integration;
    let request = vec![reference::parent(session, parent.as_ref()).await?];
    let items = session
        .list(KIND.service(), "List", request, KIND.list_field(), limit)
        .await?;
    let mut statuses = BTreeMap::<String, IntegrationStatus>::new();
    if session.printer().is_text() {
        for item in &items {
            let id = fields::text_of(item, "id");
            match call(session, "GetStatus", &id).await {
                // It was deleted meanwhile.
                Err(error) if error.code() == Some(Code::NotFound) => {}
                status => statuses.extend([(id, fields::typed(&status?)?)]),
            }
        }
    }
    session.print_rows(items, limit, HEADERS, |item| {
        let integration: Integration = fields::typed(item)?;
        let status = statuses.get(&integration.id);
        let target = integration.target.and_then(|target| target.kind);
        let mut row = vec![
            integration.id,
            integration.name,
            integration.registry_id + &integration.broker_id,
            target.as_ref().map(describe_target).unwrap_or_default(),
        ];
        if let Some(status) = status {
            row.push(status.state().as_str_name().to_owned());
            row.extend(
                [status.backlog_messages, status.dead_letters].map(|count| count.to_string()),
            );
        }
        Ok(row)
    })
}

pub(super) async fn status(session: &Session<'_>, reference: &Reference) -> Result<(), Error> {
    let status = call(session, "GetStatus", &reference.id(session).await?).await?;
    if !session.printer().is_text() {
        return session.print(&status);
    }
    let status: IntegrationStatus = fields::typed(&status)?;
    let integration: Integration = fields::typed(&reference.fetch(session).await?)?;
    let name = match session.omits_ids() {
        true => &integration.name,
        false => &integration.id,
    };
    let text = describe_status(&status, &integration, name);
    Ok(session.printer().raw(text.as_bytes())?)
}

pub(super) async fn test(session: &Session<'_>, reference: &Reference) -> Result<(), Error> {
    let response = call(session, "Test", &reference.id(session).await?).await?;
    let result: TestIntegrationResponse = fields::typed(&response)?;
    if session.printer().is_text() {
        let outcome = if result.delivered {
            "delivered in"
        } else {
            "not delivered after"
        };
        let (took, said) = (length(result.duration), escape::text(&result.response));
        session
            .printer()
            .raw(format!("{outcome} {took}: {said}\n").as_bytes())?;
    } else {
        session.print(&response)?;
    }
    result.delivered.then_some(()).ok_or(Error::NotDelivered)
}

async fn call(session: &Session<'_>, method: &str, id: &str) -> Result<DynamicMessage, api::Error> {
    let request = vec![("integration_id", fields::text(id))];
    session
        .api()
        .call(Kind::Integration.service(), method, request)
        .await
}

/// The server has masked the secrets of URLs.
fn describe_target(target: &target::Kind) -> String {
    match target {
        target::Kind::Webhook(webhook) => webhook.url.clone(),
        target::Kind::Kafka(kafka) => format!(
            "kafka://{}/{}",
            kafka.bootstrap_servers.join(","),
            kafka.topic
        ),
        target::Kind::Postgres(postgres) => format!("{} {}", postgres.url, postgres.table),
        target::Kind::Mqtt(mqtt) => mqtt.url.clone(),
        target::Kind::Republish(_) => "republish".to_owned(),
    }
}

/// `name` selects the integration in commands.
fn describe_status(status: &IntegrationStatus, integration: &Integration, name: &str) -> String {
    let mut state = status.state().as_str_name().to_owned();
    if !status.nodes.is_empty() {
        state += &format!(" on nodes {}", status.nodes.join(", "));
    } else if !status.node.is_empty() {
        state += &format!(" on node {}", status.node);
    }
    let error = match (status.last_error.as_str(), status.state()) {
        ("", _) => "none".to_owned(),
        (error, State::Retrying) => format!("{error} (since {})", moment(status.last_error_at)),
        (error, _) => format!("{error} (at {})", moment(status.last_error_at)),
    };
    let mut backlog = format!(
        "{}, {} of {}",
        counted(status.backlog_messages, "message"),
        size::text(status.backlog_bytes as f64),
        size::text(status.backlog_limit_bytes as f64)
    );
    if status.backlog_age.is_some() {
        backlog += &format!(", the oldest is {} old", length(status.backlog_age));
    }
    if status.holds_publishers {
        backlog += "; it is full, and publishers are held";
    }
    let filtered = match status.filtered {
        0 if integration.transform.is_empty() => String::new(),
        count => count.to_string(),
    };
    let skipped_rows = match status.skipped_rows {
        0 => String::new(),
        count => format!("{count}, as repeats or by a trigger or rule"),
    };
    let expired = match status.expired {
        0 => String::new(),
        count => count.to_string(),
    };
    let mut replay = status.replay.iter().flat_map(describe_replay);
    let lines = [
        ("state:", state),
        ("warning:", status.stall.clone()),
        ("protocol:", status.protocol.clone()),
        ("remote:", describe_origins(status)),
        ("clock:", describe_clock(status.clock_difference_seconds)),
        ("last error:", error),
        ("blocked by:", describe_blocker(status, name)),
        ("backlog:", backlog),
        ("replay:", replay.next().unwrap_or_default()),
        ("replayed:", replay.next().unwrap_or_default()),
        ("dead letters:", status.dead_letters.to_string()),
        ("delivered:", status.delivered.to_string()),
        ("expired:", expired),
        ("skipped rows:", skipped_rows),
        ("filtered:", filtered),
        ("dropped:", status.dropped.to_string()),
    ];
    let lines = lines.into_iter().filter(|(_, text)| !text.is_empty());
    labelled(&lines.collect::<Vec<_>>())
}

fn describe_origins(status: &IntegrationStatus) -> String {
    match status.origins() {
        Origins::Unspecified => String::new(),
        Origins::Accepted => "keeps times and event IDs".to_owned(),
        Origins::Denied => format!(
            "dates messages by their arrival; to keep times and event IDs, allow the bridge's user there to publish {}",
            status.state_topic
        ),
        Origins::Unsupported => {
            "dates messages by their arrival, and assigns new event IDs".to_owned()
        }
    }
}

fn describe_clock(ahead: i64) -> String {
    let side = match ahead {
        0 => return String::new(),
        1.. => "ahead of",
        _ => "behind",
    };
    format!(
        "{} s {side} the remote's at the last login",
        ahead.unsigned_abs()
    )
}

/// With the remedy; empty if nothing blocks.
fn describe_blocker(status: &IntegrationStatus, name: &str) -> String {
    let command = |verb: &str| format!("mainstay integration {verb} {name}");
    match (status.dead_letters_full, status.blocking_message) {
        (true, _) => format!(
            "full dead letters; fix their cause and run `{}`, or purge them",
            command("dead-letters replay")
        ),
        (false, 0) => String::new(),
        (false, number) => format!(
            "message {number}; see `{}`. If the target fails only on it, run `{} --number {number}`",
            command("blocking"),
            command("skip")
        ),
    }
}

/// A line for its progress, and one for what became of its messages if it has any; not escaped.
pub(in crate::iot) fn describe_replay(replay: &StreamReplay) -> Vec<String> {
    let mut text = format!(
        "{} from the stream {}",
        replay.state().as_str_name(),
        replay.stream
    );
    if !replay.filter.is_empty() {
        text += &format!(" ({})", replay.filter);
    }
    text += &format!(
        ": scanned {} of {}, copied {} to the backlog",
        replay.scanned,
        counted(replay.total, "message"),
        replay.copied
    );
    if replay.missed > 0 {
        let bound = if replay.start_dropped {
            "at least "
        } else {
            ""
        };
        text += &format!(", missed {bound}{}", replay.missed);
    }
    if replay.state() == stream_replay::State::Cancelled {
        text += &format!(
            "; to resume it, repeat it with --from offset:{}",
            replay.next_offset
        );
    }
    if !replay.blocked_by.is_empty() {
        text += &format!("; it waits, since {}", replay.blocked_by);
    }
    let outcomes = [
        (replay.delivered, "delivered"),
        (replay.filtered, "filtered"),
        (replay.dead_letters, "in the dead letters"),
        (replay.dropped, "dropped"),
        (replay.pending, "in the backlog"),
    ];
    let outcomes = outcomes.into_iter().filter(|(count, _)| *count > 0);
    let outcomes =
        Vec::from_iter(outcomes.map(|(count, what)| format!("{count} {what}"))).join(", ");
    Vec::from_iter([text, outcomes].into_iter().filter(|line| !line.is_empty()))
}
