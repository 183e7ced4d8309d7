//! Durations as people write them.

use std::time::Duration;

use mainstay_core::time::{self, DURATION_UNITS as UNITS};

/// Reads `500ms`, `90s`, `2h`, `1h30m` or `3d`.
pub fn parse(text: &str) -> Option<Duration> {
    time::parse_duration(text)
}

/// As [`parse`], for whole seconds.
pub fn seconds(text: &str) -> Option<i64> {
    let whole = parse(text).filter(|duration| duration.subsec_nanos() == 0)?;
    whole.as_secs().try_into().ok()
}

/// Its two largest units, such as `2h5m` or `1s250ms`.
pub(crate) fn text(duration: Duration) -> String {
    let mut rest = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let largest = UNITS.iter().position(|(_, unit)| rest >= *unit);
    let Some(largest) = largest else {
        return "0ms".to_owned();
    };
    let mut text = String::new();
    for (name, unit) in UNITS.iter().skip(largest).take(2) {
        if rest >= *unit {
            text += &format!("{}{name}", rest / unit);
        }
        rest %= unit;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_read_and_written() {
        for (written, millis) in [
            ("0ms", 0),
            ("1s250ms", 1_250),
            ("1m", 60_000),
            ("2h5m", 7_500_000),
        ] {
            assert_eq!(parse(written), Some(Duration::from_millis(millis)));
            assert_eq!(text(Duration::from_millis(millis)), written);
        }
        assert_eq!(text(Duration::from_secs(86_400 + 59)), "1d");
        assert_eq!((seconds("2000ms"), seconds("1500ms")), (Some(2), None));
        for bad in [
            "",
            "5",
            "s",
            "1.5s",
            "-1s",
            "1 s",
            "1sm",
            "1é",
            "99999999999999999d",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
