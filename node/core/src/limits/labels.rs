//! The valid values of the labels that configure a registry or broker. The API and the command line both check them.

use std::time::Duration;

/// Labels with this prefix are settings, so a command or a file removes one only if it names it.
pub const SETTING_PREFIX: &str = "mainstay-";
/// The label of a registry or broker that says what happens to messages for a full queue.
pub const FULL_QUEUE_LABEL: &str = "mainstay-full-queue";
/// The value of [`FULL_QUEUE_LABEL`] that holds publishers. With `drop`, even reserved groups drop their oldest messages.
pub const HOLD_PUBLISHERS: &str = "hold";
/// The label of a registry or broker that sets the order within its groups: `device` or `none`.
pub const GROUP_ORDER_LABEL: &str = "mainstay-group-order";
/// The label of a registry or broker that replaces [`crate::limits::MEMBER_ACK_TIMEOUT`].
pub(crate) const GROUP_ACK_TIMEOUT_LABEL: &str = "mainstay-group-ack-timeout";
/// The label of a registry or broker that says whether its spools are partitioned over the data groups.
pub const SPOOLS_LABEL: &str = "mainstay-spools";
pub const PARTITIONED: &str = "partitioned";
/// The label of a registry or broker that says what becomes of a denied publish of a user.
pub const ON_DENIED_LABEL: &str = "mainstay-on-denied";
/// The value of [`ON_DENIED_LABEL`] that acknowledges and drops the publish; with any other, it is refused.
pub const IGNORE_DENIED: &str = "ignore";

const MAX_ACK_TIMEOUT_SECS: u64 = 24 * 60 * 60;

/// Refuses a name or value with which a default would silently apply. Labels without [`SETTING_PREFIX`] can have any value.
///
/// # Errors
/// A clause that begins with the label's name, and says what was expected.
pub fn check_label(name: &str, value: &str) -> Result<(), String> {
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
        ON_DENIED_LABEL => (
            matches!(value, IGNORE_DENIED | "refuse"),
            "ignore or refuse",
        ),
        _ if name.starts_with(SETTING_PREFIX) => {
            return Err(format!(
                "{name} is not a setting; expected {FULL_QUEUE_LABEL}, {GROUP_ACK_TIMEOUT_LABEL}, {GROUP_ORDER_LABEL}, \
                 {ON_DENIED_LABEL}, {SPOOLS_LABEL}, or a name that does not begin with {SETTING_PREFIX}"
            ));
        }
        _ => return Ok(()),
    };
    is_valid
        .then_some(())
        .ok_or_else(|| format!("{name} is {value:?}; expected {expected}"))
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
    fn only_known_names_and_values_have_the_prefix() {
        for (name, value) in [
            (FULL_QUEUE_LABEL, HOLD_PUBLISHERS),
            (GROUP_ACK_TIMEOUT_LABEL, "5m"),
            (GROUP_ORDER_LABEL, "device"),
            (ON_DENIED_LABEL, "refuse"),
            (SPOOLS_LABEL, PARTITIONED),
        ] {
            assert_eq!(check_label(name, value), Ok(()));
            assert!(check_label(name, "other").unwrap_err().starts_with(name));
            let unknown = check_label("mainstay-other", value).unwrap_err();
            assert!(unknown.contains(name), "{unknown}");
        }
        assert_eq!(check_label("mainstay", "other"), Ok(()));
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
