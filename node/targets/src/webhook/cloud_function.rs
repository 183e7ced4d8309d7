//! Refuses the URL at which a Yandex Cloud function confirms messages that its handler has not seen.
//!
//! Without `?integration=raw`, the handler gets an HTTP envelope. One that was written for a trigger finds no messages in that.

use mainstay_files::secret;
use mainstay_proto::mainstay::v1::{Target, target::Kind, webhook_target::Format};

use crate::{sink::InvalidTarget, url::TargetUrl};

const HOST: &str = "functions.yandexcloud.net";

/// # Errors
/// The target would send a trigger's body in an envelope, and `stored` does not already do that with the same URL.
pub fn check_function_url(target: &Target, stored: Option<&Target>) -> Result<(), InvalidTarget> {
    match enveloping_url(target) {
        Some(url) if stored.and_then(enveloping_url) != Some(url) => Err(InvalidTarget::new(
            "webhook.url",
            "a Yandex Cloud function gets the body of a trigger only with ?integration=raw; add that, or choose another \
             body, such as plain, for a handler that reads an HTTP request",
        )),
        _ => Ok(()),
    }
}

fn enveloping_url(target: &Target) -> Option<&str> {
    let Some(Kind::Webhook(webhook)) = &target.kind else {
        return None;
    };
    let url = TargetUrl::parse(&webhook.url).ok()?;
    // The value of a secret reference is not known here.
    let may_be_raw = |parameter: &str| {
        let value = parameter.strip_prefix("integration=");
        value == Some("raw") || value.unwrap_or(parameter).starts_with(secret::PREFIX)
    };
    let is_enveloped = url.host.trim_end_matches('.') == HOST
        && matches!(webhook.format(), Format::Unspecified | Format::Trigger)
        && !url.query.unwrap_or_default().split('&').any(may_be_raw);
    is_enveloped.then_some(webhook.url.as_str())
}

#[cfg(test)]
mod tests {
    use mainstay_proto::mainstay::v1::WebhookTarget;

    use super::*;

    fn function(rest: &str, format: Format) -> Target {
        let webhook = WebhookTarget {
            url: format!("https://{HOST}/{rest}"),
            format: format.into(),
            ..WebhookTarget::default()
        };
        Target {
            kind: Some(Kind::Webhook(webhook)),
        }
    }

    #[test]
    fn the_body_of_a_trigger_needs_raw_mode() {
        for (rest, format, is_allowed) in [
            ("id", Format::Unspecified, false),
            ("id?tag=${secret.tag}", Format::Trigger, false),
            ("id?tag=a&integration=raw", Format::Trigger, true),
            ("id?${secret.query}", Format::Trigger, true),
            ("id", Format::Plain, true),
        ] {
            let checked = check_function_url(&function(rest, format), None);
            assert_eq!(checked.is_ok(), is_allowed, "{rest}");
        }
    }

    #[test]
    fn a_stored_url_blocks_no_other_change() {
        let target = function("id", Format::Trigger);
        assert!(check_function_url(&target, Some(&target)).is_ok());
        for stored in [
            function("other", Format::Trigger),
            function("id", Format::Plain),
        ] {
            assert!(check_function_url(&target, Some(&stored)).is_err());
        }
    }
}
