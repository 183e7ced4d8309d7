//! The positions of `--from` and `--until`.

use std::time::{SystemTime, UNIX_EPOCH};

use mainstay_core::{protocol::stream_position::StreamPosition, time::WallTime};
use mainstay_proto::mainstay::v1::Stream;
use prost_types::Timestamp;

use crate::output::note;

const NANOS: i64 = 1_000_000_000;

/// A relative time is resolved here, once, so that it does not move between pages and retries.
pub(super) fn parse(text: &str) -> Result<StreamPosition, String> {
    let time = || {
        let time = text.parse().ok().filter(|_| StreamPosition::has_zone(text));
        time.map(|time| StreamPosition::Time(wall(time)))
    };
    let position = StreamPosition::parse(text, now()).or_else(time);
    position.ok_or_else(|| format!("expected {}", StreamPosition::FORMS))
}

pub(super) fn wall(Timestamp { seconds, nanos }: Timestamp) -> WallTime {
    WallTime(seconds.saturating_mul(NANOS).saturating_add(nanos.into()))
}

/// As the API reads it.
pub(super) fn text(position: StreamPosition) -> String {
    match position {
        StreamPosition::Earliest => "earliest".to_owned(),
        StreamPosition::Latest => "latest".to_owned(),
        StreamPosition::Offset(offset) => format!("offset:{offset}"),
        StreamPosition::Time(WallTime(nanos)) => {
            let since_epoch = std::time::Duration::from_nanos(nanos.max(0).unsigned_abs());
            Timestamp::from(UNIX_EPOCH + since_epoch).to_string()
        }
    }
}

pub(super) fn now() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    WallTime(i64::try_from(since_epoch.unwrap_or_default().as_nanos()).unwrap_or(i64::MAX))
}

/// A replay that is meant to rebuild a table must not look complete.
pub(super) fn note_start_before_creation(stream: &Stream, from: StreamPosition) {
    if let (StreamPosition::Time(start), Some(created)) = (from, stream.created_at)
        && start < wall(created)
    {
        note(&format!(
            "note: the stream has nothing that arrived before its creation at {created}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_is_sent_as_an_absolute_one() {
        let sent = |given| text(parse(given).unwrap());
        for same in ["earliest", "latest", "offset:7", "2026-01-02T03:04:05.500Z"] {
            assert_eq!(sent(same), same);
        }
        assert_eq!(sent("2026-01-02T03:04:05+03:00"), "2026-01-02T00:04:05Z");
        assert_eq!(sent("1700000000000001"), "2023-11-14T22:13:20.000001Z");
        assert_eq!(sent("ago:99999d"), "1970-01-01T00:00:00Z");
        assert_eq!(sent("2026-01-02"), "2026-01-02T00:00:00Z");
        for bad in ["", "17", "offset:-1", "yesterday", "2026-01-02T03:04:05"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
