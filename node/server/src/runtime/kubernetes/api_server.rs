//! One call of the API server, with the ServiceAccount of this pod.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use mainstay_files::pem;
use mainstay_outbound::{AddressPolicy, ConnectError, connect, handshake, tls};
use rustls::ClientConfig;
use serde::Deserialize;
use tokio::time::timeout;

use super::{Error, Pod, PodCount, Rollout, Update};

/// For connection and answer together.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The store of Kubernetes takes no larger object.
const MAX_ANSWER: usize = 4 * 1024 * 1024;
/// So much of a refusal is shown.
const MAX_REASON: usize = 500;

/// The variable with the host of the API server, which every pod has.
const HOST: &str = "KUBERNETES_SERVICE_HOST";

/// Whether this process runs in a pod.
pub fn is_pod() -> bool {
    env::var_os(HOST).is_some_and(|host| !host.is_empty())
}

/// The API server, as a pod reaches it.
#[derive(Clone, Debug)]
pub struct ApiServer {
    /// Host and port; nothing outside of a pod.
    place: Option<(String, u16)>,
    /// The folder with `token`, `ca.crt` and `namespace`.
    service_account: PathBuf,
}

impl ApiServer {
    /// The one that the variables of every pod name.
    pub fn of_pod(service_account: PathBuf) -> Self {
        let host = env::var(HOST).ok();
        let port = env::var("KUBERNETES_SERVICE_PORT").ok();
        let port = port.and_then(|port| port.parse().ok());
        Self {
            place: host.filter(|host| !host.is_empty()).zip(port),
            service_account,
        }
    }

    /// The address, to show it.
    pub fn address(&self) -> String {
        let place = self.place.as_ref();
        place.map_or_else(String::new, |(host, port)| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        })
    }

    /// How many pods a StatefulSet in the namespace of this pod has now.
    ///
    /// # Errors
    /// Whatever keeps the answer from coming within two seconds, or the right from this pod.
    pub async fn pod_count(&self, stateful_set: &str) -> Result<PodCount, Error> {
        let body = self.get("/apis/apps/v1", "statefulsets", stateful_set);
        PodCount::parse(&body.await?)
    }

    /// Whether the namespace of this pod has a PersistentVolumeClaim of this name.
    ///
    /// # Errors
    /// As of [`Self::pod_count`].
    pub(crate) async fn has_claim(&self, name: &str) -> Result<bool, Error> {
        match self.get("/api/v1", "persistentvolumeclaims", name).await {
            Ok(_) => Ok(true),
            Err(Error::Refused { status: 404, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The update of a StatefulSet in the namespace of this pod; `None` while the controller has not seen its template.
    ///
    /// # Errors
    /// As of [`Self::pod_count`].
    pub async fn rollout(&self, stateful_set: &str) -> Result<Option<Rollout>, Error> {
        let body = self.get("/apis/apps/v1", "statefulsets", stateful_set);
        let Some(update) = Update::parse(&body.await?)? else {
            return Ok(None);
        };
        let mut pods = BTreeMap::new();
        for ordinal in update.ordinals.clone() {
            let name = format!("{stateful_set}-{ordinal}");
            match self.get("/api/v1", "pods", &name).await {
                Ok(body) => drop(pods.insert(ordinal, Pod::parse(&body)?)),
                Err(Error::Refused { status: 404, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Some(Rollout { update, pods }))
    }

    /// The namespace of this pod.
    ///
    /// # Errors
    /// If its file cannot be read.
    pub async fn namespace(&self) -> Result<String, Error> {
        self.text("namespace").await
    }

    async fn get(&self, group: &str, kind: &str, name: &str) -> Result<Bytes, Error> {
        let answered = timeout(ANSWER_WITHIN, self.ask(group, kind, name)).await;
        let answer = answered.map_err(|_| Error::Silent(ANSWER_WITHIN))??;
        if answer.status() != StatusCode::OK {
            return Err(refused(&answer));
        }
        Ok(answer.into_body())
    }

    async fn ask(&self, group: &str, kind: &str, name: &str) -> Result<Response<Bytes>, Error> {
        let (host, port) = self.place.as_ref().ok_or(Error::NoPod)?;
        let namespace = self.namespace().await?;
        let token = self.text("token").await?;
        let path = format!("{group}/namespaces/{namespace}/{kind}/{name}");
        let request = Request::get(path)
            // It looks at the path alone.
            .header(header::HOST, "kubernetes.default.svc")
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, self.authorization(&token)?)
            .body(Empty::<Bytes>::new())
            .map_err(|error| self.bad_file("namespace", &error))?;

        let tls = self.tls().await?;
        let stream = connect(host, *port, &AddressPolicy::unrestricted()).await;
        let stream = handshake(stream.map_err(Error::Connect)?, host, tls).await;
        let stream = TokioIo::new(stream.map_err(Error::Connect)?);
        let broken = |error: hyper::Error| Error::Broken(error.into());
        let (mut sender, connection) = http1::handshake(stream).await.map_err(broken)?;
        // It ends with the sender, also when this call is given up.
        tokio::spawn(connection);
        let answer = sender.send_request(request).await.map_err(broken)?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, MAX_ANSWER).collect().await;
        Ok(Response::from_parts(
            head,
            body.map_err(Error::Broken)?.to_bytes(),
        ))
    }

    fn authorization(&self, token: &str) -> Result<HeaderValue, Error> {
        let value = HeaderValue::try_from(format!("Bearer {token}"));
        let mut value = value.map_err(|error| self.bad_file("token", &error))?;
        value.set_sensitive(true);
        Ok(value)
    }

    async fn tls(&self) -> Result<Arc<ClientConfig>, Error> {
        let text = self.read("ca.crt").await?;
        let trusted = pem::certificates(&text).map_err(|error| self.bad_file("ca.crt", &error))?;
        let config = tls::trusting(trusted)
            .map_err(|error| Error::Connect(ConnectError::Other(error.to_string())))?;
        Ok(Arc::new(config.with_no_client_auth()))
    }

    async fn text(&self, file: &str) -> Result<String, Error> {
        let text = String::from_utf8(self.read(file).await?);
        let text = text.map_err(|_| self.bad_file(file, &"it is no text"))?;
        match text.trim() {
            "" => Err(self.bad_file(file, &"it is empty")),
            text => Ok(text.to_owned()),
        }
    }

    async fn read(&self, file: &str) -> Result<Vec<u8>, Error> {
        let path = self.service_account.join(file);
        let read = tokio::fs::read(&path).await;
        read.map_err(|source| Error::File { path, source })
    }

    fn bad_file(&self, file: impl AsRef<Path>, why: &impl ToString) -> Error {
        Error::BadFile {
            path: self.service_account.join(file),
            why: why.to_string(),
        }
    }
}

/// What the API server says of a request that it refuses.
#[derive(Deserialize)]
struct Refusal {
    message: String,
}

fn refused(answer: &Response<Bytes>) -> Error {
    let body = answer.body();
    let retry_after = answer.headers().get(header::RETRY_AFTER);
    let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
    let refusal = serde_json::from_slice(body);
    let message = refusal.map_or_else(
        |_| String::from_utf8_lossy(body).trim().to_owned(),
        |refusal: Refusal| refusal.message,
    );
    Error::Refused {
        status: answer.status().as_u16(),
        retry_after: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        message: message.chars().take(MAX_REASON).collect(),
    }
}

#[cfg(test)]
impl ApiServer {
    pub(super) fn at(port: u16, service_account: PathBuf) -> Self {
        Self {
            place: Some(("127.0.0.1".to_owned(), port)),
            service_account,
        }
    }
}
