//! What an HTTP response means for the batch, and its description for the user.

use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use mainstay_core::forwarding::{Response, TargetFault};
use prost_types::Timestamp;

use crate::secrets::Scrubber;

/// Of the body. Each dead letter stores the description.
const EXCERPT_BYTES: usize = 200;
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    /// Its beginning.
    pub(super) body: Vec<u8>,
}

impl Reply {
    /// Only a status that blames the content rejects: otherwise an expired token would turn the backlog into dead letters.
    pub(super) fn outcome(&self, scrubber: &Scrubber, unix_time: u64) -> Response {
        match self.status.as_u16() {
            200..=299 => Response::Delivered,
            400 | 413 | 422 => Response::Rejected(self.describe(scrubber)),
            status => {
                let value = self.headers.get(header::RETRY_AFTER);
                let value = value.and_then(|value| value.to_str().ok());
                let retry_after = value.and_then(|value| retry_after(value, unix_time));
                let error = self.describe(scrubber);
                // Any other status may come from a handler that fails on one message.
                if retry_after.is_some() || matches!(status, 300..=399 | 401 | 407 | 429) {
                    Response::Failed(TargetFault { error, retry_after })
                } else {
                    Response::Deferred(error)
                }
            }
        }
    }

    /// It omits `Location`, which may have secrets that are not known here.
    pub(super) fn describe(&self, scrubber: &Scrubber) -> String {
        let reason = self.status.canonical_reason().unwrap_or_default();
        let status = format!("HTTP {} {reason}", self.status.as_u16());
        let status = status.trim_end();
        if self.status.is_redirection() {
            return format!("{status}: redirects are not followed; use the final URL");
        }
        let body = String::from_utf8_lossy(&self.body);
        let more = if body.len() > EXCERPT_BYTES {
            "..."
        } else {
            ""
        };
        match scrubber.excerpt(&body, EXCERPT_BYTES).trim() {
            "" => status.to_owned(),
            excerpt => format!("{status}: {excerpt}{more}"),
        }
    }
}

/// Seconds, or a date such as `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110, section 10.2.3).
fn retry_after(value: &str, unix_time: u64) -> Option<Duration> {
    let seconds = value
        .parse()
        .ok()
        .or_else(|| http_date(value)?.checked_sub(unix_time));
    seconds.map(Duration::from_secs)
}

fn http_date(text: &str) -> Option<u64> {
    let fields: Vec<_> = text.split([' ', ':']).collect();
    let [_, day, month, year, hour, minute, second, "GMT"] = fields[..] else {
        return None;
    };
    let (month, _) = (1..).zip(MONTHS).find(|(_, name)| *name == month)?;
    let [day, hour, minute, second] =
        [day, hour, minute, second].map(|number| number.parse::<u8>().ok());
    let time = Timestamp::date_time(
        year.parse::<u16>().ok()?.into(),
        month,
        day?,
        hour?,
        minute?,
        second?,
    );
    time.ok()?.seconds.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(status: u16, body: &str) -> Response {
        let reply = Reply {
            status: StatusCode::from_u16(status).unwrap(),
            headers: HeaderMap::new(),
            body: body.into(),
        };
        reply.outcome(&Scrubber::default(), 0)
    }

    #[test]
    fn only_content_errors_reject() {
        for status in 100..600 {
            match outcome(status, "") {
                Response::Delivered => assert_eq!(status / 100, 2),
                Response::Rejected(_) => assert!([400, 413, 422].contains(&status)),
                _ => assert!(status / 100 != 2 && ![400, 413, 422].contains(&status)),
            }
        }
    }

    #[test]
    fn a_status_about_the_caller_fails_the_whole_target() {
        for status in [301, 401, 407, 429] {
            assert!(matches!(outcome(status, ""), Response::Failed(_)));
        }
    }

    #[test]
    fn an_error_has_the_status_and_an_excerpt_on_one_line() {
        assert_eq!(
            outcome(400, "bad\nfield\n"),
            Response::Rejected("HTTP 400 Bad Request: bad field".to_owned())
        );
        assert_eq!(outcome(599, ""), Response::Deferred("HTTP 599".into()));
        let expected = format!("HTTP 404 Not Found: x{}...", "é".repeat(99));
        assert_eq!(
            outcome(404, &format!("x{}", "é".repeat(200))),
            Response::Deferred(expected)
        );
    }

    #[test]
    fn retry_after_is_seconds_or_a_future_date() {
        for (value, expected) in [
            ("120", Some(120)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(77)),
            ("Sat, 05 Nov 1994 08:49:37 GMT", None),
            ("Thu, 31 Nov 1994 08:49:37 GMT", None),
            ("-1", None),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(
                retry_after(value, 784_111_700),
                expected.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
