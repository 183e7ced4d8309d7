//! `stream replay`.

use std::time::{Duration, Instant};

use clap::{Args, builder::NonEmptyStringValueParser};
use mainstay_core::protocol::stream_position::StreamPosition;
use mainstay_proto::mainstay::v1::{
    GetStreamRequest, IntegrationStatus, StartReplayRequest, Stream, StreamReplay,
    integration_status, stream_replay::State,
};

use super::{STREAMS, position, read::when_available, selector::WhichStream};
use crate::{
    api,
    iot::{
        Error,
        cells::counted,
        fields,
        integration::describe_replay,
        kind::Kind,
        reference::{Reference, ResourceArgument},
        session::Session,
    },
    output::{escape, note},
};

const POLL: Duration = Duration::from_millis(500);
/// The least time between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// How long the command waits for the target to take another message of a replay that is copied.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub struct Replay {
    #[command(flatten)]
    which: WhichStream,
    /// Integration of the same broker or registry.
    #[arg(long, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    integration: String,
    /// Where to start, inclusive.
    #[arg(long, value_name = "START", value_parser = position::parse)]
    from: StreamPosition,
    /// Where to stop, exclusive.
    #[arg(long, value_name = "END", default_value = "latest", value_parser = position::parse)]
    until: StreamPosition,
    /// Only the messages that also match this topic filter.
    #[arg(long, value_name = "FILTER", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// Return once the replay has started; `mainstay integration status` shows its progress.
    #[arg(long)]
    no_wait: bool,
}

impl Replay {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        // As an option with one value, a repeated one would replace the first in silence.
        if self.topic.len() > 1 {
            return Err(Error::Usage(
                "expected one --topic; run a replay for each filter".into(),
            ));
        }
        let space = self.which.space.resolve(session).await?;
        let given = ResourceArgument::Either(self.integration.clone());
        let integration = Reference::new(Kind::Integration, given).within(Some(space.reference()));
        let request = StartReplayRequest {
            integration_id: integration.id(session).await?,
            space_id: space.id,
            name: self.which.name.clone(),
            from: position::text(self.from),
            until: position::text(self.until),
            filter: self.topic.concat(),
        };
        let api = session.api();
        let get = GetStreamRequest {
            space_id: request.space_id.clone(),
            name: request.name.clone(),
        };
        let stream: Stream = api.query(STREAMS, "Get", &get).await?;

        position::note_start_before_creation(&stream, self.from);
        let before = read_status(session, &request.integration_id).await?;
        let started: StreamReplay = api.change(STREAMS, "StartReplay", &request).await?;
        for warning in &started.warnings {
            note(&format!("warning: {warning}"));
        }
        if self.no_wait {
            return print(session, &started);
        }
        let name = match session.omits_ids() {
            true => &self.integration,
            false => &request.integration_id,
        };
        note(&format!(
            "the replay continues if this command is interrupted; `mainstay integration cancel-replay {name}` stops it"
        ));
        let (ended, skipped_rows) = wait(session, &request.integration_id, &started).await?;
        print(session, &ended)?;
        if skipped_rows > before.skipped_rows {
            note(&format!(
                "the table skipped {} during the replay, as repeats or by a trigger or rule",
                counted(skipped_rows - before.skipped_rows, "row")
            ));
        }
        failure(&ended, started.start_dropped, name)
            .map_or(Ok(()), |text| Err(Error::Incomplete(text)))
    }
}

fn failure(replay: &StreamReplay, is_start_dropped: bool, integration: &str) -> Option<String> {
    let dead_letters = format!("see `mainstay integration dead-letters list {integration}`");
    Some(match replay.state() {
        State::Running => format!(
            "the replay waits, since {}; it goes on once they are replayed or purged; {dead_letters}",
            replay.blocked_by
        ),
        State::Done if is_start_dropped => {
            "the replay missed messages from its start on, which the stream no longer had"
                .to_owned()
        }
        State::Done if replay.missed > 0 => format!(
            "the replay missed {}, which the stream no longer had",
            counted(replay.missed, "message")
        ),
        State::Done if replay.dead_letters > 0 => format!(
            "the replay made {}; {dead_letters}",
            counted(replay.dead_letters, "dead letter")
        ),
        State::Done if replay.dropped > 0 => format!(
            "the backlog dropped {} of the replay",
            counted(replay.dropped, "message")
        ),
        State::Done => return None,
        _ => "the replay was stopped before its end".to_owned(),
    })
}

/// Shows the progress on standard error until the replay has ended or is blocked, and its messages have left the backlog or stay there.
/// The result includes the integration's count of skipped rows at that time.
async fn wait(
    session: &Session<'_>,
    integration_id: &str,
    started: &StreamReplay,
) -> Result<(StreamReplay, i64), Error> {
    let fetch = || read_status(session, integration_id);
    let (mut shown, mut shown_at) = (String::new(), Instant::now());
    let (mut pending, mut moved_at) = (0, Instant::now());
    loop {
        let mut status = when_available(fetch).await?;
        let replay = status.replay.take();
        let Some(replay) = replay.filter(|replay| replay.started_at == started.started_at) else {
            return Err(Error::Incomplete(
                "the result of the replay is unknown: its status was removed, or replaced by that of another replay".into(),
            ));
        };
        if std::mem::replace(&mut pending, replay.pending) != replay.pending {
            moved_at = Instant::now();
        }
        let is_delivering =
            status.state() == integration_status::State::Running && moved_at.elapsed() < PATIENCE;
        let goes_on = match replay.state() {
            State::Running => replay.blocked_by.is_empty(),
            State::Done => pending > 0 && is_delivering,
            _ => false,
        };
        if !goes_on {
            return Ok((replay, status.skipped_rows));
        }
        // A replay waits for the backlog to shrink.
        let line = describe_replay(&replay).join("; ")
            + &match status.state() {
                integration_status::State::Paused => "; the integration is paused".to_owned(),
                integration_status::State::Retrying => {
                    format!("; the integration is retrying: {}", status.last_error)
                }
                _ => String::new(),
            };
        if line != shown && shown_at.elapsed() >= PROGRESS_EVERY {
            note(&line);
            (shown, shown_at) = (line, Instant::now());
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn read_status(
    session: &Session<'_>,
    integration_id: &str,
) -> Result<IntegrationStatus, Error> {
    let request = vec![("integration_id", fields::text(integration_id))];
    let service = Kind::Integration.service();
    let status = Box::pin(session.api().call(service, "GetStatus", request)).await?;
    fields::typed::<IntegrationStatus>(&status).map_err(Error::from)
}

fn print(session: &Session<'_>, replay: &StreamReplay) -> Result<(), Error> {
    if !session.printer().is_text() {
        return session.print(&api::dynamic(replay)?);
    }
    // Scripts read the state from the last line of standard output.
    let mut lines = describe_replay(replay).into_iter();
    let state = escape::text(&lines.next().unwrap_or_default()) + "\n";
    session.printer().raw(state.as_bytes())?;
    lines.for_each(|line| note(&line));
    Ok(())
}
