//! A position in a stream, as clients write it.

use crate::time::{WallTime, parse_duration};

/// A smaller number is a time before 1974, so it is rather meant as an offset, or as seconds or milliseconds.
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
    pub const FORMS: &str =
        "earliest, latest, offset:N, a duration such as ago:2h, or Unix microseconds";

    /// Whether an RFC 3339 time names its zone. The parser of protobuf would read a local time as UTC.
    pub fn has_zone(text: &str) -> bool {
        let after_date = text.get("2026-01-01".len()..);
        after_date.is_some_and(|time| time.contains(['Z', 'z', '+', '-']))
    }

    pub fn parse(text: &str, now: WallTime) -> Option<Self> {
        let number = |digits: &str| {
            let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
            digits.parse::<u64>().ok().filter(|_| is_plain)
        };
        match text.split_once(':') {
            Some(("offset", digits)) => number(digits).map(Self::Offset),
            Some(("ago", span)) => {
                let nanos = i64::try_from(parse_duration(span)?.as_nanos()).unwrap_or(i64::MAX);
                Some(Self::Time(WallTime(now.0.saturating_sub(nanos))))
            }
            Some(_) => None,
            None if text == "earliest" => Some(Self::Earliest),
            None if text == "latest" => Some(Self::Latest),
            None => {
                let micros = number(text).filter(|micros| !(1..MIN_MICROS).contains(micros))?;
                let nanos = i64::try_from(micros).ok()?.checked_mul(1_000)?;
                Some(Self::Time(WallTime(nanos)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{StreamPosition::*, *};

    #[test]
    fn each_form_is_read_and_a_number_in_another_unit_is_refused() {
        let parse = |text| StreamPosition::parse(text, WallTime(7_200_000_000_005));
        assert_eq!(parse("earliest"), Some(Earliest));
        assert_eq!(parse("latest"), Some(Latest));
        assert_eq!(parse("offset:17"), Some(Offset(17)));
        assert_eq!(parse("ago:2h"), Some(Time(WallTime(5))));
        assert_eq!(parse("0"), Some(Time(WallTime(0))));
        let nanos = WallTime(1_700_000_000_000_001_000);
        assert_eq!(parse("1700000000000001"), Some(Time(nanos)));
        let numbers = ["17", "1700000000", "1700000000000", "1700000000000000000"];
        let others = ["", "offset:", "offset:-1", "offset:+1", "ago:2", "first"];
        for text in numbers.into_iter().chain(others) {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
