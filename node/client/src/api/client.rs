//! Calls of the API's methods by name, with messages made from descriptors.

use std::{
    io::{self, Write},
    path::Path,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use http::uri::PathAndQuery;
use mainstay_outbound::{ProxyVariables, STEP_TIMEOUT, tls};
use mainstay_proto::WARNING_HEADER;
use mainstay_proto::{
    PUBLIC_DESCRIPTORS, key_proof,
    mainstay::v1::{
        BackupPart, CreateBackupRequest, FollowBackupRequest, FollowBackupResponse,
        ListFoldersRequest, backup_service_client::BackupServiceClient,
        fleet_service_client::FleetServiceClient,
    },
};
use percent_encoding::percent_decode;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, Value};
use rustls::pki_types::ServerName;
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::{AsciiMetadataValue, KeyAndValueRef, MetadataMap, MetadataValue},
};

use super::{
    API_PORT, Error, Retries, Settings,
    call_fault::{CallFault, MAX_ANSWER},
    channel::{ApiChannel, Limits, MapRequest, NetworkRoute, Route},
    codec::Codec,
    error::code_name,
    trust,
};
use crate::output::note;
use crate::random;

/// Longer than an answer that waits for a node to be declared down (4.5 s), and than hashing a batch of passwords. The server
/// keeps to it.
const CALL_WITHIN: Duration = Duration::from_secs(60);
/// A server that is there has said by then that the time of a call is over.
const LIMITS: Limits = Limits {
    step: STEP_TIMEOUT,
    answer: CALL_WITHIN.saturating_add(Duration::from_secs(10)),
};
/// Waits between tries: doubled from the first, up to the last.
const FIRST_WAIT: Duration = Duration::from_millis(250);
const LAST_WAIT: Duration = Duration::from_secs(4);
/// Between two looks at an operation that is not done yet.
const POLL: Duration = Duration::from_secs(1);
const OPERATIONS: &str = "yandex.cloud.operation.OperationService";

/// The descriptors of the API.
pub(crate) fn pool() -> &'static DescriptorPool {
    static POOL: OnceLock<DescriptorPool> = OnceLock::new();
    POOL.get_or_init(|| {
        DescriptorPool::decode(PUBLIC_DESCRIPTORS).expect("the build wrote these descriptors")
    })
}

/// A connection to the API with its token; a clone is cheap.
#[derive(Clone, Debug)]
pub struct ApiClient {
    channel: ApiChannel,
    authorization: Option<AsciiMetadataValue>,
    retries: Retries,
    debug: bool,
}

/// The fields of a request: only those that are set.
pub(crate) type Dynamic<'a> = Vec<(&'a str, Value)>;

impl ApiClient {
    /// A connection that is made with the first call.
    ///
    /// # Errors
    /// If address, CA, proxy or token are missing or unusable.
    pub fn connect(settings: &Settings) -> Result<Self, Error> {
        Self::with(settings, &ProxyVariables::of_environment(), LIMITS)
    }

    /// Connects to a node's local socket, for calls without retries whose timeout the caller sets.
    /// `map_request` can redirect a method to the path under which an earlier release serves it.
    ///
    /// # Errors
    /// If the socket does not accept the connection.
    pub async fn local(socket: &Path, map_request: MapRequest) -> io::Result<Self> {
        Ok(Self {
            channel: ApiChannel::local(socket, map_request).await?,
            authorization: None,
            retries: Retries::Times(0),
            debug: false,
        })
    }

    pub(super) fn with(
        settings: &Settings,
        proxies: &ProxyVariables,
        limits: Limits,
    ) -> Result<Self, Error> {
        if let Some(socket) = &settings.socket {
            return Ok(Self {
                channel: ApiChannel::new(Route::LocalSocket(socket.clone()), limits),
                authorization: None,
                retries: settings.retries,
                debug: settings.debug,
            });
        }
        let address = settings.address(API_PORT)?;
        let token = settings.token()?;
        let authorities = trust::authorities(settings.ca.as_deref())?;
        let name = ServerName::try_from(address.host.clone()).map_err(|_| Error::Address {
            found: address.to_string(),
        })?;
        let proxy = proxies.proxy_to(&address, || {
            // The CA that was given is that of the cluster, if not of both.
            let mut all = trust::authorities(None).unwrap_or_default();
            all.extend(authorities.iter().cloned());
            Ok(Arc::new(tls::trusting(all)?.with_no_client_auth()))
        })?;
        let tls = tls::trusting(authorities).map_err(Error::Tls)?;
        let mut tls = tls.with_no_client_auth();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let mut authorization: AsciiMetadataValue = format!("Bearer {}", token.reveal())
            .parse()
            .map_err(|_| Error::Token)?;
        authorization.set_sensitive(true);
        let route = Route::Network(Box::new(NetworkRoute {
            address,
            name,
            tls: Arc::new(tls),
            ca: settings.ca.clone(),
            proxy,
        }));
        Ok(Self {
            channel: ApiChannel::new(route, limits),
            authorization: Some(authorization),
            retries: settings.retries,
            debug: settings.debug,
        })
    }

    /// The channel, for generated clients.
    pub fn channel(&self) -> ApiChannel {
        self.channel.clone()
    }

    /// A request of a generated client, with the token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(CALL_WITHIN);
        if let Some(authorization) = &self.authorization {
            let metadata = request.metadata_mut();
            metadata.insert("authorization", authorization.clone());
        }
        request
    }

    /// Calls a method; while the server is unavailable, and if the connection breaks, it is called again, with the same
    /// idempotency key, so that it is done once.
    ///
    /// # Errors
    /// The server's status.
    pub(crate) async fn call(
        &self,
        service: &str,
        method: &str,
        fields: Dynamic<'_>,
    ) -> Result<DynamicMessage, Error> {
        self.call_with_proof(service, method, fields, None).await
    }

    /// As [`Self::call`], with the proof that the caller has the key of a certificate.
    ///
    /// # Errors
    /// The server's status.
    pub(crate) async fn call_with_proof(
        &self,
        service: &str,
        method: &str,
        fields: Dynamic<'_>,
        proof: Option<&[u8]>,
    ) -> Result<DynamicMessage, Error> {
        let mut headers = MetadataMap::new();
        if let Some(proof) = proof {
            headers.insert_bin(key_proof::HEADER, MetadataValue::from_bytes(proof));
        }
        let answer = self.call_with_headers(service, method, fields, &headers);
        Ok(answer.await?.into_inner())
    }

    /// As [`Self::call`], with further headers, and with those of the answer.
    ///
    /// # Errors
    /// The server's status.
    pub(crate) async fn call_with_headers(
        &self,
        service: &str,
        method: &str,
        fields: Dynamic<'_>,
        headers: &MetadataMap,
    ) -> Result<Response<DynamicMessage>, Error> {
        let described = descriptor(service, method)?;
        let mut message = DynamicMessage::new(described.input());
        for (name, value) in fields {
            message
                .try_set_field_by_name(name, value)
                .map_err(|_| Error::Unknown {
                    name: format!("{service}.{method} with {name}"),
                })?;
        }
        let key = idempotency_key();
        self.retrying(&format!("{service}/{method}"), || {
            let mut request = self.request(message.clone());
            if let Some(key) = &key {
                request
                    .metadata_mut()
                    .insert("idempotency-key", key.clone());
            }
            for header in headers.iter() {
                match header {
                    KeyAndValueRef::Ascii(name, value) => {
                        request.metadata_mut().insert(name, value.clone());
                    }
                    KeyAndValueRef::Binary(name, value) => {
                        request.metadata_mut().insert_bin(name, value.clone());
                    }
                }
            }
            self.once(&described, request)
        })
        .await
    }

    /// Calls until there is an answer, as often as the settings say, unless another try can only fail again. A server that
    /// said nothing for the time of a whole step is asked once more: it may have been one of several.
    ///
    /// # Errors
    /// The last status, or why there is no answer.
    pub(crate) async fn retrying<T, F>(&self, name: &str, call: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut wait = FIRST_WAIT;
        let (mut repeated, began) = (0, Instant::now());
        let mut was_silent = false;
        loop {
            let started = Instant::now();
            let result = call().await.map_err(|status| self.error(status));
            if self.debug {
                let code = result.as_ref().err().and_then(Error::code);
                let took = started.elapsed();
                // Nobody reading it is no reason to stop.
                let _ = writeln!(
                    io::stderr(),
                    "debug: {name}: {} in {} ms",
                    code_name(code.unwrap_or(Code::Ok)),
                    took.as_millis()
                );
            }
            match result {
                Err(error) if self.retries.allow(repeated, began) && !error.lasts() => {
                    if error.is_silence() {
                        if was_silent && matches!(self.retries, Retries::Times(_)) {
                            return Err(error);
                        }
                        was_silent = true;
                    }
                    repeated += 1;
                    tokio::time::sleep(wait).await;
                    wait = (wait * 2).min(LAST_WAIT);
                }
                result => return result,
            }
        }
    }

    /// What a status means: it is of the server, or made here of a [`CallFault`].
    fn error(&self, status: Status) -> Error {
        let address = self.channel.address();
        let cause = std::error::Error::source(&status);
        match cause.and_then(|cause| cause.downcast_ref()) {
            Some(CallFault::NoConnection(fault)) => Error::NoConnection {
                address,
                fault: fault.clone(),
            },
            Some(fault) => Error::NoAnswer {
                address,
                fault: fault.clone(),
            },
            None => Error::Status {
                status: Box::new(status),
                address,
            },
        }
    }

    async fn once(
        &self,
        method: &MethodDescriptor,
        request: Request<DynamicMessage>,
    ) -> Result<Response<DynamicMessage>, Status> {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path =
            PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
        let mut client =
            tonic::client::Grpc::new(self.channel()).max_decoding_message_size(MAX_ANSWER);
        let codec = Codec {
            decodes: method.output(),
        };
        let response = client.unary(request, path, codec).await?;
        for warning in response.metadata().get_all(WARNING_HEADER) {
            note(&format!(
                "warning: {}",
                percent_decode(warning.as_bytes()).decode_utf8_lossy()
            ));
        }
        Ok(response)
    }

    /// The state of the whole cluster in parts. The token needs the role backup, or admin on all folders.
    ///
    /// # Errors
    /// The server's status.
    pub async fn backup(&self) -> Result<Streaming<BackupPart>, Error> {
        self.retrying("mainstay.v1.BackupService/Create", || {
            let client = BackupServiceClient::new(self.channel.streaming());
            let mut client = client.max_decoding_message_size(MAX_ANSWER);
            let mut request = self.request(CreateBackupRequest {});
            // How long it takes depends on the state.
            request.metadata_mut().remove("grpc-timeout");
            async move { Ok(client.create(request).await?.into_inner()) }
        })
        .await
    }

    /// The log after an index, until the stream fails. The call is not retried.
    ///
    /// # Errors
    /// The server's status.
    pub fn follow_backup(
        &self,
        request: FollowBackupRequest,
    ) -> Pin<Box<dyn Future<Output = Result<Streaming<FollowBackupResponse>, Status>> + Send>> {
        let client = BackupServiceClient::new(self.channel.streaming());
        let mut client = client.max_decoding_message_size(MAX_ANSWER);
        let mut request = self.request(request);
        request.metadata_mut().remove("grpc-timeout");
        Box::pin(async move { Ok(client.follow(request).await?.into_inner()) })
    }

    /// The folders that have a registry or broker and that the caller may read.
    ///
    /// # Errors
    /// The server's status.
    pub async fn folders(&self) -> Result<Vec<String>, Error> {
        self.retrying("mainstay.v1.FleetService/ListFolders", || {
            let client = FleetServiceClient::new(self.channel());
            let mut client = client.max_decoding_message_size(MAX_ANSWER);
            let request = self.request(ListFoldersRequest {});
            async move { Ok(client.list_folders(request).await?.into_inner().folder_ids) }
        })
        .await
    }

    /// Waits until an operation is done.
    ///
    /// # Errors
    /// As [`ApiClient::call`].
    pub(crate) async fn finished(
        &self,
        operation: DynamicMessage,
    ) -> Result<DynamicMessage, Error> {
        let mut operation = operation;
        loop {
            let done = operation.get_field_by_name("done");
            if done.and_then(|done| done.as_bool()) == Some(true) {
                return Ok(operation);
            }
            tokio::time::sleep(POLL).await;
            let id = operation
                .get_field_by_name("id")
                .map(|id| id.into_owned())
                .ok_or(Error::Answer {
                    what: "an operation without ID",
                })?;
            operation = self
                .call(OPERATIONS, "Get", vec![("operation_id", id)])
                .await?;
        }
    }
}

pub(crate) fn descriptor(service: &str, method: &str) -> Result<MethodDescriptor, Error> {
    pool()
        .get_service_by_name(service)
        .and_then(|service| service.methods().find(|known| known.name() == method))
        .ok_or_else(|| Error::Unknown {
            name: format!("{service}.{method}"),
        })
}

/// None if the system has no randomness: then a repeated call is one more call.
fn idempotency_key() -> Option<AsciiMetadataValue> {
    let hex = format!("{:032x}", u128::from_le_bytes(random::bytes().ok()?));
    let uuid = [
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ]
    .join("-");
    uuid.parse().ok()
}
