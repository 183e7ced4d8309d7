//! `stream read`. It never skips messages without a warning.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use mainstay_core::{protocol::stream_position::StreamPosition, time::WallTime};
use mainstay_proto::mainstay::v1::{
    GetStreamRequest, ListStreamMessagesRequest, ListStreamMessagesResponse, Stream, StreamMessage,
};
use tokio::time::sleep;

use super::{STREAMS, position, selector::WhichStream};
use crate::{
    api,
    iot::{
        Error,
        cells::counted,
        session::{PAGE, Session},
        topic::tail_line,
    },
    output::{Printer, Value, note, of_message},
};

/// The longest poll that the API allows.
const WAIT_SECONDS: u64 = 20;
/// After the end of the stream was reached: a busy stream would cost a call and an audit line for each message.
const PAUSE: Duration = Duration::from_millis(100);
/// How long `--follow` goes on after the time of `--until`, for messages that are still being stored.
const GRACE_NANOS: i64 = 2_000_000_000;

#[derive(Debug, Args)]
pub struct Read {
    #[command(flatten)]
    which: WhichStream,
    /// MQTT topic filter [default: all topics of the stream]
    filter: Option<String>,
    /// Where to start, inclusive.
    #[arg(long, value_name = "START", default_value = "earliest", value_parser = position::parse)]
    from: StreamPosition,
    /// Where to stop, exclusive [default: latest, or never with --follow]
    #[arg(long, value_name = "END", value_parser = position::parse)]
    until: Option<StreamPosition>,
    /// Exit after N messages.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Keep printing new messages, and wait while the node is unavailable.
    #[arg(short, long)]
    follow: bool,
    /// Only the messages that were published with this client ID.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
}

impl Read {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        if let (StreamPosition::Offset(from), Some(StreamPosition::Offset(until))) =
            (self.from, self.until)
            && until < from
        {
            return Err(Error::Usage(format!(
                "--until: expected an offset from {from} on, found {until}"
            )));
        }
        let get = GetStreamRequest {
            space_id: self.which.space.resolve(session).await?.id,
            name: self.which.name.clone(),
        };
        let stream: Stream = session.api().query(STREAMS, "Get", &get).await?;
        if stream.messages == 0 && !self.follow {
            note(&format!(
                "note: the stream {} is empty; it keeps what is published to {} from now on",
                stream.name,
                stream.mqtt_topics.join(", ")
            ));
        }
        position::note_early_start(session, &get.space_id, &get.name, self.from).await?;
        match self.print_pages(session, &stream).await? {
            0 => Ok(()),
            lost => Err(Error::Incomplete(format!(
                "the output is incomplete: the stream dropped {} while it was being read",
                counted(lost, "unread message")
            ))),
        }
    }

    /// Returns how many messages were lost after the first page.
    async fn print_pages(&self, session: &Session<'_>, stream: &Stream) -> Result<i64, Error> {
        let until = self.end(stream);
        let mut request = ListStreamMessagesRequest {
            space_id: stream.space_id.clone(),
            name: stream.name.clone(),
            from: position::text(self.from),
            until: until.map(position::text).unwrap_or_default(),
            filter: self.filter.clone().unwrap_or_default(),
            client_id: self.client_id.clone().unwrap_or_default(),
            ..Default::default()
        };
        let (mut left, mut lost, mut is_first) = (self.count.unwrap_or(u64::MAX), 0, true);
        loop {
            request.page_size = i32::try_from(left.min(PAGE as u64)).unwrap_or_default();
            let asked_at = position::now();
            let fetch = || Box::pin(page(session, stream, &request));
            let page = match self.follow {
                true => when_available(fetch).await?,
                false => fetch().await?,
            };
            if page.missed > 0 {
                note(&format!(
                    "warning: missed {} from {}, which the stream no longer has",
                    counted(page.missed, "message"),
                    request.from
                ));
                lost += if is_first { 0 } else { page.missed };
            }
            for message in &page.messages {
                print(session.printer(), message)?;
                left = left.saturating_sub(1);
            }
            let next = page.next_offset.unsigned_abs();
            let wait = match self.follow {
                true => wait_seconds(until, next, asked_at),
                false => 0,
            };
            if left == 0 || !page.has_more && wait == 0 {
                return Ok(lost);
            }
            if !page.has_more {
                sleep(PAUSE).await;
            }
            // The time that this page took no longer has to be waited for.
            let wait = wait.min(wait_seconds(until, next, position::now()));
            request.wait_seconds = i32::try_from(wait).unwrap_or_default();
            request.from = position::text(StreamPosition::Offset(next));
            is_first = false;
        }
    }

    /// `latest` becomes an offset, or else a stream that grows faster than it is read would have no end.
    fn end(&self, stream: &Stream) -> Option<StreamPosition> {
        match self.until {
            None if self.follow => None,
            None | Some(StreamPosition::Latest) => {
                Some(StreamPosition::Offset(stream.next_offset.unsigned_abs()))
            }
            given => given,
        }
    }
}

/// Repeats a call for as long as the node is unavailable, with one warning.
pub(super) async fn when_available<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut has_warned = false;
    loop {
        match call().await {
            Err(Error::Remote(error)) if error.is_outage() => {
                if !std::mem::replace(&mut has_warned, true) {
                    note(&format!("warning: waiting for the cluster: {error}"));
                }
                sleep(Duration::from_secs(1)).await;
            }
            result => return result,
        }
    }
}

/// A page of this very stream: the offsets of another one with its name mean other messages.
async fn page(
    session: &Session<'_>,
    stream: &Stream,
    request: &ListStreamMessagesRequest,
) -> Result<ListStreamMessagesResponse, Error> {
    let api = session.api();
    let page = match api.query(STREAMS, "ListMessages", request).await {
        Err(error) if error.is_outage() => return Err(error.into()),
        other => other,
    };
    let get = GetStreamRequest {
        space_id: stream.space_id.clone(),
        name: stream.name.clone(),
    };
    let what = match api.query::<Stream>(STREAMS, "Get", &get).await {
        Ok(present) if present.created_at == stream.created_at => return Ok(page?),
        Ok(_) => "deleted and created again",
        Err(error) if error.code() == Some(tonic::Code::NotFound) => "deleted",
        Err(error) => return Err(error.into()),
    };
    Err(Error::Incomplete(format!(
        "the stream {:?} was {what} while it was being read",
        stream.name
    )))
}

/// How long `--follow` polls for the offset `next`; 0 if no further message can be before `until`.
fn wait_seconds(until: Option<StreamPosition>, next: u64, now: WallTime) -> u64 {
    match until {
        None => WAIT_SECONDS,
        Some(StreamPosition::Offset(end)) if next < end => WAIT_SECONDS,
        Some(StreamPosition::Time(WallTime(end))) => {
            let left = WallTime(end.saturating_add(GRACE_NANOS)).since(now);
            (left.as_secs() + u64::from(left.subsec_nanos() > 0)).min(WAIT_SECONDS)
        }
        Some(_) => 0,
    }
}

fn print(printer: &Printer, stored: &StreamMessage) -> Result<(), Error> {
    let Some(message) = &stored.message else {
        return Ok(());
    };
    if printer.is_text() {
        let line = format!("{} {}\n", stored.offset, tail_line(message));
        return Ok(printer.raw(line.as_bytes())?);
    }
    // The protobuf mapping would omit the offset 0.
    let message = of_message(&api::dynamic(message)?, printer.names());
    let value = Value::Map(vec![
        ("offset".to_owned(), stored.offset.to_string().into()),
        ("message".to_owned(), message),
    ]);
    Ok(printer.line(&value, "")?)
}

#[cfg(test)]
mod tests {
    use super::{StreamPosition::*, *};

    #[test]
    fn following_stops_at_an_offset_or_shortly_after_a_time() {
        let seconds = |count: i64| WallTime(count * 1_000_000_000);
        let wait = |until| wait_seconds(until, 7, seconds(100));
        assert_eq!(wait(None), 20);
        assert_eq!([8, 7].map(|end| wait(Some(Offset(end)))), [20, 0]);
        assert_eq!(wait(Some(Earliest)), 0);
        let by_time = [500, 103, 99, 98].map(|end| wait(Some(Time(seconds(end)))));
        assert_eq!(by_time, [20, 5, 1, 0]);
    }
}
