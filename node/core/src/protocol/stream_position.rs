//! A position in a stream, as clients write it.

use crate::time::{WallTime, days_since_epoch, parse_duration};

const NANOS: i64 = 1_000_000_000;
/// A Unix time is at least this many seconds, which tells its unit. A smaller number is rather meant as an offset.
const MIN_SECONDS: u64 = 1_000_000_000;
/// Microseconds were always accepted from 1973 on.
const MIN_MICROS: u64 = 100_000_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPosition {
    Earliest,
    /// Behind the newest message.
    Latest,
    Offset(u64),
    Time(WallTime),
}

impl StreamPosition {
    /// The forms that [`Self::parse`] reads, for errors.
    pub const FORMS: &str = "earliest, latest, offset:N, a duration such as 2h, a date, a time with a zone such as 2026-01-05T08:00Z, or a Unix time";

    /// Whether an RFC 3339 time names its zone. The parser of protobuf would read a local time as UTC.
    pub fn has_zone(text: &str) -> bool {
        let after_date = text.get("2026-01-01".len()..);
        after_date.is_some_and(|time| time.contains(['Z', 'z', '+', '-']))
    }

    pub fn time(self) -> Option<WallTime> {
        match self {
            Self::Time(time) => Some(time),
            Self::Earliest | Self::Latest | Self::Offset(_) => None,
        }
    }

    pub fn parse(text: &str, now: WallTime) -> Option<Self> {
        let text = text.trim();
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            "now" => Some(Self::Time(now)),
            _ if text.starts_with("offset:") => number(&text["offset:".len()..]).map(Self::Offset),
            _ => {
                let time = unix_time(text).or_else(|| ago(text, now));
                time.or_else(|| date_and_time(text)).map(Self::Time)
            }
        }
    }
}

pub(crate) fn number(digits: &str) -> Option<u64> {
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_plain)
}

fn unix_time(text: &str) -> Option<WallTime> {
    let number = number(text)?;
    let is_in = |per_second: u64| (MIN_SECONDS..10 * MIN_SECONDS).contains(&(number / per_second));
    let per_second = [1, 1_000, 1_000_000_000]
        .into_iter()
        .find(|unit| is_in(*unit));
    let per_second = per_second.or((number == 0 || number >= MIN_MICROS).then_some(1_000_000))?;
    let nanos = i64::try_from(number)
        .ok()?
        .checked_mul(NANOS / per_second.cast_signed())?;
    Some(WallTime(nanos))
}

/// Reads `2h`, `ago:2h` or `1w2d ago`.
fn ago(text: &str, now: WallTime) -> Option<WallTime> {
    let span = text
        .strip_prefix("ago:")
        .or_else(|| text.strip_suffix(" ago"));
    let span = span.unwrap_or(text);
    let span = match span.split_once('w') {
        Some((weeks, rest)) => {
            parse_duration(&format!("{}d{rest}", number(weeks)?.checked_mul(7)?))
        }
        None => parse_duration(span),
    };
    let nanos = i64::try_from(span?.as_nanos()).unwrap_or(i64::MAX);
    Some(WallTime(now.0.saturating_sub(nanos)))
}

/// Reads a date, which is in UTC, or a date with a time of day and its zone. Seconds are optional.
fn date_and_time(text: &str) -> Option<WallTime> {
    let (date, rest) = text.split_at(text.find(['T', 't', ' ']).unwrap_or(text.len()));
    let [year, month, day] = fields(date, '-', 3).filter(|_| date.find('-') == Some(4))?;
    let mut seconds = days_since_epoch(year, month, day)? * 86_400;
    let mut nanos = 0;
    if !rest.is_empty() {
        let rest = rest.strip_prefix(['T', 't', ' '])?;
        let (clock, zone) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && !":.".contains(c))?);
        let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
        let [hour, minute, second] =
            fields(clock, ':', 2).filter(|[h, m, s]| *h < 24 && *m < 60 && *s <= 60)?;
        seconds += hour * 3_600 + minute * 60 + second - zone_seconds(zone.trim_start())?;
        nanos = number(&format!("{fraction:0<9.9}"))?.cast_signed();
    }
    // The year 9999 is a common way to say "no end".
    Some(WallTime(
        seconds.saturating_mul(NANOS).saturating_add(nanos),
    ))
}

/// Reads `Z`, `UTC`, `+01`, `+0100` or `+01:00`.
fn zone_seconds(zone: &str) -> Option<i64> {
    if ["Z", "UTC"]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(zone))
    {
        return Some(0);
    }
    let digits = zone.strip_prefix(['+', '-'])?;
    let digits = digits
        .split_at_checked(2)
        .map(|(hours, rest)| [hours, rest.strip_prefix(':').unwrap_or(rest)].concat())?;
    let value = number(&format!("{digits:0<4}")).filter(|_| matches!(digits.len(), 2 | 4))?;
    let (hours, minutes) = (value.cast_signed() / 100, value.cast_signed() % 100);
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    (hours < 24 && minutes < 60).then_some(sign * (hours * 3_600 + minutes * 60))
}

/// From `least` to three numbers of up to four digits; missing ones are 0.
fn fields(text: &str, separator: char, least: usize) -> Option<[i64; 3]> {
    let (mut all, mut count) = ([0; 3], 0);
    for part in text.split(separator) {
        *all.get_mut(count)? = number(part).filter(|_| part.len() <= 4)?.cast_signed();
        count += 1;
    }
    (count >= least).then_some(all)
}

#[cfg(test)]
mod tests {
    use super::{StreamPosition::*, *};

    fn parse(text: &str) -> Option<StreamPosition> {
        StreamPosition::parse(text, WallTime(9 * 86_400 * NANOS))
    }

    #[test]
    fn each_form_is_read() {
        assert_eq!(parse("earliest"), Some(Earliest));
        assert_eq!(parse("latest"), Some(Latest));
        assert_eq!(parse("offset:17"), Some(Offset(17)));
        let eight = 1_767_600_000;
        for (text, seconds) in [
            ("0", 0),
            ("now", 9 * 86_400),
            ("ago:2h", 9 * 86_400 - 7_200),
            ("2h", 9 * 86_400 - 7_200),
            ("1w", 2 * 86_400),
            ("1w1d ago", 86_400),
            ("1767600000", eight),
            ("1767600000000", eight),
            ("1767600000000000", eight),
            ("1767600000000000000", eight),
            ("2026-01-05", eight - 8 * 3_600),
            ("2026-1-5", eight - 8 * 3_600),
            ("2026-01-05T08:00Z", eight),
            ("2026-01-05 8:00 UTC", eight),
            ("2026-01-05t09:00:30+01:00", eight + 30),
            ("2026-01-05 02:30:00 -0530", eight),
            ("2026-01-05 10:00:00+02", eight),
            ("2024-02-29", 1_709_164_800),
        ] {
            assert_eq!(parse(text), Some(Time(WallTime(seconds * NANOS))), "{text}");
        }
        assert_eq!(
            parse("1970-01-01T00:00:00.25Z"),
            Some(Time(WallTime(NANOS / 4)))
        );
        assert_eq!(
            parse("9999-12-31T23:59:59Z"),
            Some(Time(WallTime(i64::MAX)))
        );
    }

    #[test]
    fn what_is_ambiguous_or_impossible_is_refused() {
        let numbers = ["17", "17000000", "17000000000", "99999999999999999999"];
        let times = [
            "2026-01-05T08:00",
            "2026-01-05 08:00 CET",
            "2026-01-05T24:00Z",
            "2026-01-05T08Z",
            "2026-01-05T08:00+0:100",
        ];
        let dates = [
            "2026-02-29",
            "2026-13-01",
            "05-01-2026",
            "10-10-0010",
            "01/05/2026",
            "yesterday",
        ];
        let others = [
            "",
            "offset:",
            "offset:-1",
            "offset:+1",
            "ago:2",
            "first",
            "w",
            "ääääääää",
        ];
        for text in [&numbers[..], &times, &dates, &others].concat() {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
