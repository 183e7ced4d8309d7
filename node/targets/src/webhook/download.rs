//! One HTTP request with the URL syntax, TLS settings and address policy of a webhook, for JWK sets and OpenID providers.

use std::fmt;

use http::{HeaderValue, Method, StatusCode, header};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::{TargetTls, WebhookTarget};

use super::{
    connection::{Connection, describe},
    endpoint::Endpoint,
};

/// Neither text quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDownload {
    #[error("{0}")]
    Url(String),
    #[error("{0}")]
    Ca(String),
}

pub struct Download(Endpoint);

impl Download {
    /// `ca` is PEM, or empty for the system's CAs.
    ///
    /// # Errors
    /// If the URL or the CA is invalid, or the URL has an IP address that the policy refuses.
    pub fn new(url: &str, ca: &str, policy: AddressPolicy) -> Result<Self, InvalidDownload> {
        let target = WebhookTarget {
            url: url.to_owned(),
            tls: Some(TargetTls {
                ca_certificate: ca.to_owned(),
                ..TargetTls::default()
            }),
            ..WebhookTarget::default()
        };
        Endpoint::new(&target, policy).map(Self).map_err(|invalid| {
            if invalid.field != "webhook.tls" {
                return InvalidDownload::Url(invalid.problem);
            }
            let problem = invalid.problem.trim_start_matches("ca_certificate: ");
            InvalidDownload::Ca(problem.to_owned())
        })
    }

    /// Returns the body. It follows no redirect, and the caller limits the time.
    ///
    /// # Errors
    /// Why there is no complete response with status 200, in words without secrets.
    pub async fn get(&self, max_bytes: usize) -> Result<Vec<u8>, String> {
        let (status, body) = self.send(None, None, max_bytes).await?;
        if status != StatusCode::OK {
            let expected = if status.is_redirection() {
                "redirects are not followed"
            } else {
                "expected 200"
            };
            return Err(format!(
                "{} responded {status}; {expected}",
                self.0.url.origin()
            ));
        }
        Ok(body)
    }

    /// As [`Self::get`], with any status. A `form`, URL-encoded, makes it a POST.
    ///
    /// # Errors
    /// Why there is no complete response, in words without secrets.
    pub async fn send(
        &self,
        authorization: Option<String>,
        form: Option<String>,
        max_bytes: usize,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        let mut request = self.0.get_request();
        if let Some(text) = authorization {
            let value = HeaderValue::from_bytes(text.as_bytes());
            let value = value.map_err(|_| "the credentials have a control character")?;
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        if let Some(form) = form {
            let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
            request
                .headers_mut()
                .insert(header::CONTENT_TYPE, content_type);
            *request.method_mut() = Method::POST;
            *request.body_mut() = form.into();
        }
        let origin = self.0.url.origin();
        let stream = Box::pin(self.0.connect()).await;
        let stream = stream.map_err(|error| format!("cannot connect to {origin}: {error}"))?;
        let failed = |error| format!("the request to {origin} failed: {}", describe(&error));
        let mut connection = Connection::new(stream).await.map_err(failed)?;
        let (head, body) = connection.send(request).await.map_err(failed)?.into_parts();
        let body = connection.read_all(body, max_bytes).await.map_err(failed)?;
        let body = body
            .ok_or_else(|| format!("the response of {origin} has more than {max_bytes} bytes"))?;
        Ok((head.status, body))
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Download").field(&self.0.url).finish()
    }
}
