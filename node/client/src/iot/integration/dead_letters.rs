//! `integration dead-letters`.

use clap::{Args, Subcommand, value_parser};
use mainstay_proto::mainstay::v1::{DeadLetter, DeadLetterCount};
use prost_reflect::Value;

use super::selector::WhichIntegration;
use crate::iot::{
    Error,
    args::AsyncFlag,
    cells::{self, shorten},
    fields,
    kind::Kind,
    limit::Limit,
    session::Session,
};

const HEADERS: &[&str] = &[
    "NUMBER",
    "EVENT ID",
    "FAILED AT",
    "TOPIC OR EVENT",
    "PAYLOAD",
    "ERROR",
];
/// Characters of a payload and of an error in the table; the other formats have more.
const PAYLOAD_WIDTH: usize = 32;
const ERROR_WIDTH: usize = 100;

#[derive(Debug, Args)]
pub struct DeadLetters {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List dead letters, oldest first.
    List(List),
    /// Move dead letters to the end of the backlog; they keep their event IDs.
    Replay(Selection),
    /// Delete dead letters.
    Purge(Selection),
}

#[derive(Debug, Args)]
struct List {
    #[command(flatten)]
    which: WhichIntegration,
    #[command(flatten)]
    limit: Limit,
}

#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    which: WhichIntegration,
    /// Only these dead letters, by their numbers in the list; can be repeated (default: all).
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = value_parser!(i64).range(0..))]
    number: Vec<i64>,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl DeadLetters {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        // clap's own check would refuse global flags in that place too.
        if self.action.is_some()
            && (self.list.which.is_given() || self.list.limit != Limit::default())
        {
            return Err(Error::Usage(
                "give the integration and its options after list, replay or purge".into(),
            ));
        }
        match &self.action {
            None => self.list.run(session).await,
            Some(Action::List(list)) => list.run(session).await,
            Some(Action::Replay(chosen)) => {
                chosen.run(session, "ReplayDeadLetters", "replayed").await
            }
            Some(Action::Purge(chosen)) => chosen.run(session, "PurgeDeadLetters", "purged").await,
        }
    }
}

impl List {
    async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let id = self.which.reference()?.id(session).await?;
        let (service, request) = (
            Kind::Integration.service(),
            vec![("integration_id", fields::text(id))],
        );
        let letters = session.list(
            service,
            "ListDeadLetters",
            request,
            "dead_letters",
            self.limit,
        );
        session.print_rows(letters.await?, self.limit, HEADERS, |letter| {
            Ok(row(fields::typed(letter)?))
        })
    }
}

impl Selection {
    async fn run(&self, session: &Session<'_>, method: &str, done: &str) -> Result<(), Error> {
        let report = |count| format!("{done} {}", cells::counted(count, "dead letter"));
        change(
            session,
            &self.which,
            method,
            &self.number,
            &self.waiting,
            report,
        )
        .await
    }
}

/// Calls a method that takes numbers and returns a count. `report` makes a line of the count.
pub(super) async fn change(
    session: &Session<'_>,
    which: &WhichIntegration,
    method: &str,
    numbers: &[i64],
    waiting: &AsyncFlag,
    report: impl FnOnce(i64) -> String,
) -> Result<(), Error> {
    let id = which.reference()?.id(session).await?;
    let numbers = numbers.iter().copied().map(Value::I64).collect();
    let request = vec![
        ("integration_id", fields::text(id)),
        ("numbers", Value::List(numbers)),
    ];
    let operation = session
        .api()
        .call(Kind::Integration.service(), method, request)
        .await?;
    if waiting.no_wait || !session.printer().is_text() {
        return session.finish(operation, waiting.no_wait, None).await;
    }
    let response = session.response(operation).await?;
    let count = response.as_ref().map(fields::typed::<DeadLetterCount>);
    let line = report(count.transpose()?.unwrap_or_default().count);
    Ok(session.printer().raw(format!("{line}\n").as_bytes())?)
}

/// The cells for its topic or event, and for its payload.
pub(super) fn content(message: &DeadLetter) -> [String; 2] {
    let subject = match message.event.as_str() {
        "" => message.mqtt_topic.clone(),
        event => format!("{event}: {}", message.client_id),
    };
    let payload = String::from_utf8_lossy(&message.payload);
    [subject, shorten(&payload, PAYLOAD_WIDTH)]
}

fn row(letter: DeadLetter) -> Vec<String> {
    let [subject, payload] = content(&letter);
    vec![
        letter.number.to_string(),
        letter.event_id,
        cells::moment(letter.failed_at),
        subject,
        payload,
        shorten(&letter.error, ERROR_WIDTH),
    ]
}
