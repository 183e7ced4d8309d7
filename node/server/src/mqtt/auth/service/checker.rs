//! Asks one login service about one login, without a cache or a limit.

use std::{fmt, time::Duration};

use http::StatusCode;
use mainstay_files::secret::SecretDirectory;
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::{Target, WebhookTarget, http_trust::Reply, target::Kind};
use mainstay_targets::{
    HttpCaller, InvalidTarget, MqttServer,
    secrets::{self, Scrubber},
};
use tokio::time::timeout;

use super::{
    CLIENT_ID_FIELD, ServiceSettings,
    answer::{Answer, Credentials},
    http_reply,
    http_request::RequestTemplate,
    old_broker,
};
use crate::{
    mqtt::auth::ServiceRefusal,
    runtime::tasks::{blocking, clock},
};

/// Enough for the most rules that a user can have, with topics of ordinary length.
const RESPONSE_BYTES: usize = 64 * 1024;

pub struct Checker {
    protocol: Protocol,
    /// The client ID is the login name.
    names_by_client_id: bool,
    timeout: Duration,
    scrubber: Scrubber,
}

enum Protocol {
    /// With the format of replies, and whether requests carry credentials of the issuer.
    Http(Box<(HttpCaller, RequestTemplate, (Reply, bool))>),
    Mqtt(MqttServer),
}

impl Checker {
    /// `target` is that of `settings`, without references.
    ///
    /// # Errors
    /// The path of an invalid setting, such as `http.url`, and its problem.
    pub fn new(
        settings: &ServiceSettings,
        target: &Target,
        login_field: &str,
        policy: AddressPolicy,
    ) -> Result<Self, String> {
        let protocol = match (settings, &target.kind) {
            (ServiceSettings::Http(http), Some(Kind::Webhook(webhook))) => {
                let caller =
                    HttpCaller::new(webhook, policy).map_err(|error| Self::describe(&error))?;
                let template =
                    RequestTemplate::new(http.request(), caller.path_and_query(), &http.fields);
                let template = template.map_err(|problem| format!("http.{problem}"))?;
                Protocol::Http(Box::new((
                    caller,
                    template,
                    (http.reply(), has_credentials(webhook)),
                )))
            }
            (ServiceSettings::Mqtt(_), Some(Kind::Mqtt(mqtt))) => Protocol::Mqtt(
                MqttServer::new(mqtt, policy).map_err(|error| Self::describe(&error))?,
            ),
            _ => return Err("trust: the target is of another kind".to_owned()),
        };
        Ok(Self {
            protocol,
            names_by_client_id: login_field == CLIENT_ID_FIELD,
            timeout: settings.timeout(),
            scrubber: Scrubber::new(target),
        })
    }

    /// The target of `settings`, with the secrets that its references name.
    ///
    /// # Errors
    /// Which secret cannot be read.
    pub async fn resolve(
        settings: &ServiceSettings,
        directory: &SecretDirectory,
    ) -> Result<Target, String> {
        let (target, directory) = (settings.target(), directory.clone());
        if secrets::references(&target).is_empty() {
            return Ok(target);
        }
        let resolved = blocking(move || secrets::resolve(&target, &directory)).await;
        resolved
            .map_err(|error| error.to_string())?
            .map_err(|error| Self::describe(&error))
    }

    /// Names the field as an issuer has it.
    pub fn describe(invalid: &InvalidTarget) -> String {
        format!(
            "{}: {}",
            invalid.field.replacen("webhook.", "http.", 1),
            invalid.problem
        )
    }

    /// # Errors
    /// Why the login is refused, or why there is no answer within the issuer's timeout.
    pub async fn check(&self, credentials: &Credentials<'_>) -> Answer {
        self.check_with_status(credentials, &mut None).await
    }

    /// `status` is set to that of an HTTP response, also if its body does not arrive.
    pub(super) async fn check_with_status(
        &self,
        credentials: &Credentials<'_>,
        status: &mut Option<StatusCode>,
    ) -> Answer {
        match timeout(self.timeout, Box::pin(self.ask(credentials, status))).await {
            Ok(Err(ServiceRefusal::Failed(why))) => {
                Err(ServiceRefusal::failed(self.scrubber.scrub(&why)))
            }
            Ok(answer) => answer,
            Err(_) => Err(ServiceRefusal::failed(format_args!(
                "no response within {:?}",
                self.timeout
            ))),
        }
    }

    async fn ask(&self, credentials: &Credentials<'_>, status: &mut Option<StatusCode>) -> Answer {
        let (caller, template, reply) = match &self.protocol {
            Protocol::Http(http) => &**http,
            Protocol::Mqtt(server) => return old_broker::check(server, credentials).await,
        };
        let call = template
            .call(credentials)
            .map_err(ServiceRefusal::refused)?;
        let response = caller
            .call(&call, RESPONSE_BYTES, status)
            .await
            .map_err(ServiceRefusal::failed)?;
        let username = self.names_by_client_id.then_some(credentials.username);
        http_reply::answer(*reply, &response, username, clock::wall())
    }
}

fn has_credentials(webhook: &WebhookTarget) -> bool {
    let authority = webhook.url.split(['/', '?']).nth(2).unwrap_or_default();
    let is_authorization = |name: &String| name.eq_ignore_ascii_case("authorization");
    !webhook.username.is_empty()
        || !webhook.bearer_token.is_empty()
        || authority.contains('@')
        || webhook.headers.keys().any(is_authorization)
}

impl fmt::Debug for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checker").finish_non_exhaustive()
    }
}
