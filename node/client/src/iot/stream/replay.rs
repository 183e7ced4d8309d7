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
        position::note_early_start(session, &get.space_id, &get.name, self.from).await?;
        position::note_start_before_creation(&stream, self.from);
        let started: StreamReplay = api.change(STREAMS, "StartReplay", &request).await?;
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
        let ended = wait(session, &request.integration_id, &started).await?;
        print(session, &ended)?;
        Err(Error::Incomplete(match (ended.state(), ended.missed) {
            (State::Done, 0) => return Ok(()),
            (State::Done, missed) => format!(
                "the replay missed {}, which the stream no longer had",
                counted(missed, "message")
            ),
            _ => "the replay was stopped before its end".to_owned(),
        }))
    }
}

/// Shows the progress on standard error until the replay has ended.
async fn wait(
    session: &Session<'_>,
    integration_id: &str,
    started: &StreamReplay,
) -> Result<StreamReplay, Error> {
    let fetch = || async move {
        let request = vec![("integration_id", fields::text(integration_id))];
        let service = Kind::Integration.service();
        let status = Box::pin(session.api().call(service, "GetStatus", request)).await?;
        fields::typed::<IntegrationStatus>(&status).map_err(Error::from)
    };
    let (mut shown, mut shown_at) = (String::new(), Instant::now());
    loop {
        let mut status = when_available(fetch).await?;
        let replay = status.replay.take();
        let Some(replay) = replay.filter(|replay| replay.started_at == started.started_at) else {
            return Err(Error::Incomplete(
                "the result of the replay is unknown: its status was removed, or replaced by that of another replay".into(),
            ));
        };
        if replay.state() != State::Running {
            return Ok(replay);
        }
        // A replay waits for the backlog to shrink.
        let line = describe_replay(&replay)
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

fn print(session: &Session<'_>, replay: &StreamReplay) -> Result<(), Error> {
    if !session.printer().is_text() {
        return session.print(&api::dynamic(replay)?);
    }
    let line = format!("{}\n", escape::text(&describe_replay(replay)));
    Ok(session.printer().raw(line.as_bytes())?)
}
