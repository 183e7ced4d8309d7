//! `stream read`. It never skips messages without a warning.

use std::{collections::HashSet, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use mainstay_core::{protocol::stream_position::StreamPosition, time::WallTime};
use mainstay_proto::mainstay::v1::{
    GetStreamRequest, ListStreamMessagesRequest, ListStreamMessagesResponse, Stream, StreamMessage,
};
use tokio::time::sleep;

use super::{STREAMS, export::Export, position, selector::WhichStream};
use crate::{
    iot::{
        Error,
        cells::counted,
        session::{PAGE, Session},
    },
    output::note,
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
    /// Print the last N messages, newest first; with --follow, oldest first.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), conflicts_with = "count")]
    last: Option<u64>,
    /// Print only the last message of each topic, newest first.
    #[arg(long, conflicts_with = "follow")]
    last_per_topic: bool,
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
        let mut export = Export::new(session.printer())?;
        let mut request = self.request(&stream);
        if self.follow && self.last.is_some() {
            let mut oldest = stream.next_offset;
            let find = |message: &StreamMessage| {
                oldest = message.offset;
                Ok(())
            };
            self.read_backwards(session, &stream, request.clone(), find)
                .await?;
            request.from = position::text(StreamPosition::Offset(oldest.unsigned_abs()));
        }
        let lost = if !self.follow && self.last.is_some() || self.last_per_topic {
            let print = |message: &StreamMessage| export.print(message);
            self.read_backwards(session, &stream, request, print)
                .await?;
            0
        } else {
            self.print_pages(session, &stream, request, &mut export)
                .await?
        };
        if export.printed == 0 && self.until.is_some() && stream.first_offset > 0 {
            note(&format!(
                "note: nothing matches, but the stream no longer has the messages before offset {}",
                stream.first_offset
            ));
        }
        match lost {
            0 => Ok(()),
            lost => Err(Error::Incomplete(format!(
                "the output is incomplete: the stream dropped {} while it was being read",
                counted(lost, "unread message")
            ))),
        }
    }

    /// That of the first page. Later ones have offsets in place of its times, so those are repeated.
    fn request(&self, stream: &Stream) -> ListStreamMessagesRequest {
        let time = |position: Option<StreamPosition>| {
            let time = position.filter(|one| one.time().is_some());
            time.map(position::text).unwrap_or_default()
        };
        ListStreamMessagesRequest {
            space_id: stream.space_id.clone(),
            name: stream.name.clone(),
            from: position::text(self.from),
            until: self.end(stream).map(position::text).unwrap_or_default(),
            since: time(Some(self.from)),
            before: time(self.until),
            filter: self.filter.clone().unwrap_or_default(),
            client_id: self.client_id.clone().unwrap_or_default(),
            ..Default::default()
        }
    }

    async fn read_backwards(
        &self,
        session: &Session<'_>,
        stream: &Stream,
        mut request: ListStreamMessagesRequest,
        mut take: impl FnMut(&StreamMessage) -> Result<(), Error>,
    ) -> Result<(), Error> {
        (request.descending, request.last_per_topic) = (true, self.last_per_topic);
        if self.from == StreamPosition::Earliest {
            // Otherwise the start would move with retention, and hide what that drops meanwhile.
            request.from =
                position::text(StreamPosition::Offset(stream.first_offset.unsigned_abs()));
        }
        let (mut left, mut topics) = (self.last.or(self.count).unwrap_or(u64::MAX), HashSet::new());
        loop {
            // A page may repeat the topics of earlier ones.
            let size = if self.last_per_topic { u64::MAX } else { left };
            request.page_size = i32::try_from(size.min(PAGE as u64)).unwrap_or_default();
            let page = Box::pin(page(session, stream, &request)).await?;
            if !page.descending {
                return Err(Error::Usage(
                    "--last and --last-per-topic need a node of 0.6.0 or later".into(),
                ));
            }
            for stored in &page.messages {
                let topic = || stored.message.as_ref().map(|one| one.topic.clone());
                if left > 0 && (!self.last_per_topic || topics.insert(topic())) {
                    take(stored)?;
                    left -= 1;
                }
            }
            if left > 0 || page.has_more {
                warn_of_gaps(&page, &request.from);
            }
            if left == 0 || !page.has_more {
                return Ok(());
            }
            request.until = position::text(StreamPosition::Offset(page.next_offset.unsigned_abs()));
        }
    }

    /// Returns how many messages were lost after the first page.
    async fn print_pages(
        &self,
        session: &Session<'_>,
        stream: &Stream,
        mut request: ListStreamMessagesRequest,
        export: &mut Export<'_>,
    ) -> Result<i64, Error> {
        let until = self.end(stream);
        let (mut left, mut lost, mut first) = (self.count.unwrap_or(u64::MAX), 0, None);
        loop {
            request.page_size = i32::try_from(left.min(PAGE as u64)).unwrap_or_default();
            let asked_at = position::now();
            let fetch = || Box::pin(page(session, stream, &request));
            let page = match self.follow {
                true => when_available(fetch).await?,
                false => fetch().await?,
            };
            warn_of_gaps(&page, &request.from);
            lost += first.map_or(0, |_| page.missed);
            for message in &page.messages {
                export.print(message)?;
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
            // A restore skips offsets, which must not count as progress.
            first = first.filter(|_| !page.restored);
            let start = *first.get_or_insert(next);
            match page.has_more {
                true => export.show_progress(
                    next - start,
                    stream
                        .next_offset
                        .unsigned_abs()
                        .saturating_sub(start)
                        .min(stream.messages.unsigned_abs()),
                ),
                false => sleep(PAUSE).await,
            }
            // The time that this page took no longer has to be waited for.
            let wait = wait.min(wait_seconds(until, next, position::now()));
            request.wait_seconds = i32::try_from(wait).unwrap_or_default();
            request.from = position::text(StreamPosition::Offset(next));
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

fn warn_of_gaps(page: &ListStreamMessagesResponse, from: &str) {
    if page.start_dropped {
        note(&format!(
            "warning: the stream has dropped messages from {from} on; its oldest has the offset {}",
            page.first_offset
        ));
    } else if page.missed > 0 {
        note(&format!(
            "warning: missed {} from {from}, which the stream no longer has",
            counted(page.missed, "message")
        ));
    }
    if page.restored {
        note(
            "warning: the cluster was restored within the range, and lacks the messages that followed its backup",
        );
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
