//! The valid values of the labels that configure a registry or broker. The API and the command line both check them.

use std::time::Duration;

/// Labels with this prefix are settings, so an update removes one only if it names it.
pub const SETTING_PREFIX: &str = "mainstay-";
/// The label of a registry or broker that says what happens to messages for a full queue.
pub const FULL_QUEUE_LABEL: &str = "mainstay-full-queue";
/// The value of [`FULL_QUEUE_LABEL`] that holds publishers; with any other, the oldest messages are dropped.
pub const HOLD_PUBLISHERS: &str = "hold";
/// The label of a registry or broker that sets the order within its groups: `device` or `none`.
pub const GROUP_ORDER_LABEL: &str = "mainstay-group-order";
/// The label of a registry or broker that replaces [`crate::limits::MEMBER_ACK_TIMEOUT`].
pub(crate) const GROUP_ACK_TIMEOUT_LABEL: &str = "mainstay-group-ack-timeout";
/// The label of a registry or broker that says whether its spools are partitioned over the data groups.
pub const SPOOLS_LABEL: &str = "mainstay-spools";
pub const PARTITIONED: &str = "partitioned";

const MAX_ACK_TIMEOUT_SECS: u64 = 24 * 60 * 60;

/// Refuses a value that would silently select the default. Other labels can have any value.
///
/// # Errors
/// The values that were expected.
pub fn check_label(name: &str, value: &str) -> Result<(), &'static str> {
    let (is_valid, expected) = match name {
        FULL_QUEUE_LABEL => (matches!(value, HOLD_PUBLISHERS | "drop"), "hold or drop"),
        GROUP_ORDER_LABEL => (matches!(value, "device" | "none"), "device or none"),
        SPOOLS_LABEL => (
            matches!(value, PARTITIONED | "replicated"),
            "partitioned or replicated",
        ),
        GROUP_ACK_TIMEOUT_LABEL => (
            parse_ack_timeout(value).is_some(),
            "a time from 1s to 24h, such as 90s or 5m",
        ),
        _ => return Ok(()),
    };
    is_valid.then_some(()).ok_or(expected)
}

/// The warning for an unknown value that imports and seed files accept, because release 0.3.0 stored it. That release
/// checked only [`GROUP_ORDER_LABEL`].
pub fn label_warning(name: &str, value: &str) -> Option<String> {
    let expected = check_label(name, value).err()?;
    (name != GROUP_ORDER_LABEL).then(|| {
        format!("the label {name} is {value:?}, so its default applies; expected {expected}")
    })
}

pub(crate) fn parse_ack_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = [("s", 1), ("m", 60), ("h", 3600), ("", 1)]
        .into_iter()
        .find_map(|(suffix, unit)| Some((text.strip_suffix(suffix)?, unit)))?;
    let seconds = number.parse::<u64>().ok()?.checked_mul(unit)?;
    (1..=MAX_ACK_TIMEOUT_SECS)
        .contains(&seconds)
        .then(|| Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_that_release_0_3_stored_are_warnings() {
        for name in [FULL_QUEUE_LABEL, SPOOLS_LABEL, GROUP_ACK_TIMEOUT_LABEL] {
            assert!(label_warning(name, "other").unwrap().contains(name));
        }
        assert_eq!(label_warning(GROUP_ORDER_LABEL, "other"), None);
        assert_eq!(label_warning(FULL_QUEUE_LABEL, HOLD_PUBLISHERS), None);
        assert_eq!(label_warning("site", "other"), None);
    }

    #[test]
    fn an_ack_timeout_is_seconds_minutes_or_hours_up_to_a_day() {
        for (text, seconds) in [("45", 45), ("90s", 90), ("5m", 300), ("24h", 86_400)] {
            assert_eq!(parse_ack_timeout(text), Some(Duration::from_secs(seconds)));
        }
        for text in ["", "0", "s", "5ms", "25h", "-1", "9999999999999999999h"] {
            assert!(
                check_label(GROUP_ACK_TIMEOUT_LABEL, text).is_err(),
                "{text}"
            );
        }
    }
}
