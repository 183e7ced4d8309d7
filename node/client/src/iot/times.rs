//! The times of `--since` and `--until` of logs, and of `--at` of backups.

use prost_types::Timestamp;

use crate::duration;

/// Reads `HH:MM:SS` or `HH:MM:SSZ` (of today, UTC), RFC 3339, or how long ago (`90s`, `2h`, `1h30m`, `3d`).
pub fn parse(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    if let Some(seconds) = of_day(text) {
        let midnight = now.seconds - now.seconds.rem_euclid(86_400);
        return Ok(Timestamp {
            seconds: midnight + seconds,
            nanos: 0,
        });
    }
    if let Some(seconds) = duration::seconds(text) {
        return Ok(Timestamp {
            seconds: now.seconds.saturating_sub(seconds),
            nanos: now.nanos,
        });
    }
    text.parse().map_err(|_| {
        format!("invalid time {text:?}: expected HH:MM:SS, RFC 3339, or a duration such as 2h")
    })
}

fn of_day(text: &str) -> Option<i64> {
    let mut parts = text.strip_suffix(['Z', 'z']).unwrap_or(text).split(':');
    let mut part = |max: i64| {
        let digits = parts.next()?;
        let fits = digits.len() <= 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        let value = digits.parse::<i64>().ok()?;
        (fits && value <= max).then_some(value)
    };
    let (hours, minutes, seconds) = (part(23)?, part(59)?, part(59)?);
    parts
        .next()
        .is_none()
        .then_some(hours * 3_600 + minutes * 60 + seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_forms_are_read() {
        // 2026-11-25T17:00:00Z
        let now = Timestamp {
            seconds: 1_795_626_000,
            nanos: 5,
        };
        let said = |text| parse(text, now).map(|time| time.to_string());
        assert_eq!(said("16:01:02").unwrap(), "2026-11-25T16:01:02Z");
        assert_eq!(said("16:01:02Z").unwrap(), "2026-11-25T16:01:02Z");
        assert_eq!(said("2h").unwrap(), "2026-11-25T15:00:00.000000005Z");
        assert_eq!(said("1h30m").unwrap(), "2026-11-25T15:30:00.000000005Z");
        assert_eq!(said("1d").unwrap(), "2026-11-24T17:00:00.000000005Z");
        assert_eq!(
            said("2026-01-02T03:04:05+03:00").unwrap(),
            "2026-01-02T00:04:05Z"
        );
        for bad in ["", "2", "h", "24:00:00", "1:2", "2x", "yesterday"] {
            assert!(said(bad).is_err(), "{bad}");
        }
    }
}
