//! `integration blocking` and `skip`.

use clap::{Args, value_parser};
use mainstay_proto::mainstay::v1::DeadLetter;

use super::{dead_letters, selector::WhichIntegration};
use crate::iot::{
    Error, args::AsyncFlag, cells, fields, kind::Kind, limit::Limit, session::Session,
};

const HEADERS: &[&str] = &[
    "NUMBER",
    "EVENT ID",
    "PUBLISHED AT",
    "CLIENT ID",
    "TOPIC OR EVENT",
    "PAYLOAD",
];

#[derive(Debug, Args)]
pub struct Blocking {
    #[command(flatten)]
    which: WhichIntegration,
    #[command(flatten)]
    limit: Limit,
}

#[derive(Debug, Args)]
pub struct Skip {
    #[command(flatten)]
    which: WhichIntegration,
    /// The messages, by the numbers that `blocking` shows; can be repeated.
    #[arg(long, required = true, value_name = "N,…", value_delimiter = ',', value_parser = value_parser!(i64).range(1..))]
    number: Vec<i64>,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Blocking {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let id = self.which.reference()?.id(session).await?;
        let request = vec![("integration_id", fields::text(id))];
        let (service, method) = (Kind::Integration.service(), "ListBlockingMessages");
        let messages = session.list(service, method, request, "messages", self.limit);
        session.print_rows(messages.await?, self.limit, HEADERS, |message| {
            let message: DeadLetter = fields::typed(message)?;
            let [subject, payload] = dead_letters::content(&message);
            Ok(vec![
                message.number.to_string(),
                message.event_id,
                cells::moment(message.created_at),
                message.client_id,
                subject,
                payload,
            ])
        })
    }
}

impl Skip {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let report = |count| {
            let count = cells::counted(count, "message");
            format!("moved {count} to the dead letters")
        };
        let (which, waiting) = (&self.which, &self.waiting);
        dead_letters::change(
            session,
            which,
            "SkipMessages",
            &self.number,
            waiting,
            report,
        )
        .await
    }
}
