//! The credentials for a bucket: keys from the environment, or temporary ones for a web identity. Never instance metadata.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use http::{Request, header};
use mainstay_server::runtime::tasks::clock;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rusty_s3::Credentials;
use tokio::runtime::Handle;

use super::{
    failure::Failure,
    http::{Server, domain_of, variable},
};

/// So that no request is signed with credentials that expire on its way.
const RENEWAL_MARGIN_SECONDS: i64 = 5 * 60;

pub(super) enum CredentialSource {
    Keys(Credentials),
    WebIdentity(Box<WebIdentity>),
}

pub(super) struct WebIdentity {
    url: String,
    server: Server,
    role: String,
    session: String,
    token_file: PathBuf,
    /// With the Unix time of their expiry.
    current: Mutex<Option<(Credentials, i64)>>,
}

impl CredentialSource {
    pub(super) fn of_environment(region: &str, runtime: &Handle) -> Result<Self, String> {
        if let Some(key) = variable(&["AWS_ACCESS_KEY_ID"]) {
            let secret = variable(&["AWS_SECRET_ACCESS_KEY"]);
            let secret =
                secret.ok_or("AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not")?;
            return Ok(Self::Keys(match variable(&["AWS_SESSION_TOKEN"]) {
                Some(token) => Credentials::new_with_token(key, secret, token),
                None => Credentials::new(key, secret),
            }));
        }
        let (role, token_file) = variable(&["AWS_ROLE_ARN"]).zip(variable(&["AWS_WEB_IDENTITY_TOKEN_FILE"])).ok_or(
            "no credentials for the bucket: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_ROLE_ARN and \
             AWS_WEB_IDENTITY_TOKEN_FILE",
        )?;
        let url = variable(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]);
        let url = url.unwrap_or_else(|| format!("https://sts.{region}.{}", domain_of(region)));
        Ok(Self::WebIdentity(Box::new(WebIdentity {
            server: Server::new(&url, runtime).map_err(|problem| format!("STS: {problem}"))?,
            url: format!("{}/", url.trim_end_matches('/')),
            role,
            session: variable(&["AWS_ROLE_SESSION_NAME"])
                .unwrap_or_else(|| "mainstay-backup".to_owned()),
            token_file: token_file.into(),
            current: Mutex::default(),
        })))
    }

    pub(super) fn get(&self) -> Result<Credentials, Failure> {
        let identity = match self {
            Self::Keys(credentials) => return Ok(credentials.clone()),
            Self::WebIdentity(identity) => identity,
        };
        let mut current = identity
            .current
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let now = clock::wall().0 / 1_000_000_000;
        let valid = |seconds| {
            current
                .clone()
                .filter(|(_, expiry)| now + seconds < *expiry)
        };
        let found = match valid(RENEWAL_MARGIN_SECONDS) {
            Some(fresh) => fresh,
            None => identity
                .assume_role()
                .or_else(|failure| valid(0).ok_or(failure))?,
        };
        Ok(current.insert(found).0.clone())
    }

    /// Returns whether [`Self::get`] can replace the credentials.
    pub(super) fn discard(&self) -> bool {
        let Self::WebIdentity(identity) = self else {
            return false;
        };
        *identity
            .current
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = None;
        true
    }
}

impl WebIdentity {
    fn assume_role(&self) -> Result<(Credentials, i64), Failure> {
        // Read each time, since Kubernetes rotates it.
        let token = mainstay_files::text::read(&self.token_file);
        let token = token
            .map_err(|error| Failure::permanent(format!("AWS_WEB_IDENTITY_TOKEN_FILE: {error}")))?;
        let [role, session, token] = [self.role.as_str(), &self.session, token.trim()]
            .map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        let form = format!(
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&RoleSessionName={session}&WebIdentityToken={token}"
        );
        let request = Request::post(&self.url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let request = request
            .body(Bytes::from(form))
            .map_err(Failure::permanent)?;
        let response = self.server.send(request).map_err(Failure::temporary)?;
        if !response.status.is_success() {
            return Err(Failure::of(&response, "AssumeRoleWithWebIdentity: "));
        }
        let parsed = || {
            let [key, secret, token, expiry] = [
                "AccessKeyId",
                "SecretAccessKey",
                "SessionToken",
                "Expiration",
            ]
            .map(|name| response.element(name));
            let expiry: prost_types::Timestamp = expiry?.parse().ok()?;
            Some((
                Credentials::new_with_token(key?, secret?, token?),
                expiry.seconds,
            ))
        };
        parsed().ok_or_else(|| {
            Failure::permanent("the response to AssumeRoleWithWebIdentity has no credentials")
        })
    }
}
