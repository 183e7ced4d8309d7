//! The commands of `mainstay stream`, and who runs each.

use clap::Subcommand;
use mainstay_proto::mainstay::v1::Stream;

use super::{
    STREAMS, edit::Edit, read::Read, readers::ReaderCommand, replay::Replay, selector::WhichStream,
};
use crate::{
    iot::{
        Error, args::AsyncFlag, cells, fields, limit::Limit, session::Session, space::SpaceFlags,
    },
    size,
};

const HEADERS: &[&str] = &[
    "NAME", "TOPICS", "MESSAGES", "SIZE", "OLDEST", "MAX AGE", "MAX SIZE",
];

#[derive(Debug, Subcommand)]
pub enum StreamCommand {
    /// Create a stream, which keeps the matching messages that are published from now on.
    #[command(
        mut_arg("topic", |topic| topic.required(true)),
        after_help = "Examples:
  mainstay stream add history --topic 'sensors/#'
  mainstay stream add events --registry sensors --topic '$devices/+/events/#' --max-age 30d --max-bytes 100MiB"
    )]
    Add(Edit),
    /// List the streams of a broker or registry.
    List(SpaceFlags),
    /// Show the settings, size, offsets and stored positions of a stream.
    Get(WhichStream),
    /// Update a stream; only the given options change.
    #[command(
        after_help = "--topic replaces all filters. A lower limit drops messages at once.

Example:
  mainstay stream update history --topic 'sensors/#' --topic 'meters/#' --max-age 14d"
    )]
    Update(Edit),
    /// Delete a stream with its messages, disconnect its readers and stop its replays.
    Delete {
        #[command(flatten)]
        which: WhichStream,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Print the messages of a stream in order: offset, time, topic and payload; needs the role editor.
    #[command(
        after_help = "START and END are earliest, latest, offset:N, a duration such as 2h, a date, a time with a zone, or a Unix time.
The exit code is 1 if the stream dropped unread messages after reading began.

Examples:
  mainstay stream read history 'sensors/+/temperature' --from ago:2h --until ago:1h
  mainstay stream read history --from offset:1200 --count 100 --format json
  mainstay stream read history --from 2026-01-05 --format csv > history.csv
  mainstay stream read history home/door --last 20
  mainstay stream read history --from latest --follow"
    )]
    Read(Read),
    /// Copy messages of a stream into the backlog of an integration, and wait for the result.
    #[command(
        after_help = "START and END are as in `mainstay stream read`. The integration takes the messages that match its own filters.
The replay continues if this command is interrupted; `mainstay integration cancel-replay` stops it.
The exit code is 1 if the replay missed messages, made dead letters, or was stopped or blocked.

Examples:
  mainstay stream replay history --integration db --from earliest
  mainstay stream replay history --integration hook --from ago:3h --until ago:1h --topic 'sensors/kitchen/#' --no-wait"
    )]
    Replay(Replay),
    /// Manage the positions that the cluster stores for subscriptions to $stream/STREAM@resume:NAME.
    #[command(subcommand)]
    Reader(ReaderCommand),
}

impl StreamCommand {
    pub(in crate::iot) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        match self {
            Self::Add(edit) => edit.create(session).await,
            Self::List(space) => list(session, space).await,
            Self::Get(which) => {
                let request = which.request(session).await?;
                session.print(&session.api().call(STREAMS, "Get", request).await?)
            }
            Self::Update(edit) => edit.update(session).await,
            Self::Delete { which, waiting } => {
                let request = which.request(session).await?;
                session
                    .change(STREAMS, "Delete", request, waiting.no_wait)
                    .await
            }
            Self::Read(read) => Box::pin(read.run(session)).await,
            Self::Replay(replay) => Box::pin(replay.run(session)).await,
            Self::Reader(command) => Box::pin(command.run(session)).await,
        }
    }
}

async fn list(session: &Session<'_>, space: &SpaceFlags) -> Result<(), Error> {
    let request = vec![("space_id", fields::text(space.resolve(session).await?.id))];
    let mut response = session.api().call(STREAMS, "List", request).await?;
    let streams = fields::list_of(&mut response, "streams");
    session.print_rows(streams, Limit::default(), HEADERS, |stream| {
        let stream: Stream = fields::typed(stream)?;
        let age = stream.age.map(|age| cells::length(Some(age)));
        Ok(vec![
            stream.name,
            stream.mqtt_topics.join(", "),
            stream.messages.to_string(),
            size::text(stream.bytes as f64),
            age.unwrap_or_default(),
            cells::length(stream.max_age),
            size::text(stream.max_bytes as f64),
        ])
    })
}
