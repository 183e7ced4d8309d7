//! Times of day as text, in UTC (RFC 3339).

use prost_types::Timestamp;

const SECOND: i64 = 1_000_000_000;

/// Nanoseconds since 1970 as text, with as many digits behind the second as are needed.
pub fn text(nanos: i64) -> String {
    Timestamp {
        seconds: nanos.div_euclid(SECOND),
        nanos: i32::try_from(nanos.rem_euclid(SECOND)).unwrap_or_default(),
    }
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_and_their_parts() {
        assert_eq!(text(0), "1970-01-01T00:00:00Z");
        assert_eq!(text(1_700_000_000_500_000_000), "2023-11-14T22:13:20.500Z");
    }
}
