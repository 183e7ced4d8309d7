//! A server of the API in memory, over TLS, for tests of its clients: it answers every method by its descriptor, and
//! decides as little as those tests need.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{Router, body::Body, extract::Request};
use prost::Message;
use prost_reflect::{DynamicMessage, MapKey, ReflectMessage, Value};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tonic::{
    Response, Status,
    metadata::MetadataMap,
    transport::{Identity, Server, ServerTlsConfig},
};

use super::{
    Flags, Secret,
    codec::Codec,
    fake_connections::{Break, Connections},
    pool,
};

pub(crate) const TOKEN: &str = "t1.token";
pub(crate) const FOLDER: &str = "b1gfolder00000000000";

/// A running server; it ends with the test's runtime.
pub(crate) struct Fake {
    pub(crate) address: SocketAddr,
    pub(crate) ca: PathBuf,
    pub(crate) connections: Connections,
    state: Arc<Mutex<FakeState>>,
    _folder: TempDir,
}

#[derive(Default)]
pub(crate) struct FakeState {
    /// By list field (`registries`, `devices`, `brokers`), then by ID.
    pub(crate) resources: BTreeMap<&'static str, BTreeMap<String, DynamicMessage>>,
    pub(crate) certificates: BTreeMap<String, Vec<DynamicMessage>>,
    pub(crate) passwords: BTreeMap<String, Vec<DynamicMessage>>,
    pub(crate) lines: Vec<DynamicMessage>,
    /// Passwords in plain text, by owner.
    pub(crate) plain: BTreeMap<String, Vec<String>>,
    /// Paths of all calls, and their idempotency keys.
    pub(crate) calls: Vec<(String, String)>,
    /// Answers of UNAVAILABLE that come first.
    pub(crate) unavailable: u32,
    /// How the connections break when the next calls are done and not answered yet; the last one comes first.
    pub(crate) breaks: Vec<Option<Break>>,
    /// Answers by idempotency key.
    answered: HashMap<String, DynamicMessage>,
    /// Import calls that write and are answered, before all others fail.
    pub(crate) imports_left: Option<u32>,
    /// Resources that are deleted after they were listed, at the next question about what they have.
    pub(crate) vanishing: Vec<String>,
    /// Items written by Import.
    pub(crate) imported: u64,
    made: u64,
}

impl Fake {
    pub(crate) async fn start() -> Self {
        Self::start_as(&["localhost", "127.0.0.1"]).await
    }

    /// With a certificate for these names.
    pub(crate) async fn start_as(names: &[&str]) -> Self {
        let folder = TempDir::new().unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "test CA");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(folder.path().join("ca.crt"), ca.pem()).unwrap();
        let signing_key = KeyPair::generate().unwrap();
        let cert = CertificateParams::new(names)
            .unwrap()
            .signed_by(&signing_key, &ca)
            .unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(FakeState::default()));
        let (connections, incoming) = Connections::accept(listener);
        let shared = (Arc::clone(&state), connections.clone());
        let router = Router::new().fallback(move |request| answer(shared.clone(), request));
        // For tonic's server, so that a handshake takes one round trip, as with a node.
        let _ = mainstay_files::crypto::provider_without_p384().install_default();
        let identity = Identity::from_pem(cert.pem(), signing_key.serialize_pem());
        let server = Server::builder()
            .tls_config(ServerTlsConfig::new().identity(identity))
            .unwrap()
            .add_routes(router.into())
            .serve_with_incoming(incoming);
        tokio::spawn(server);
        Self {
            address,
            ca: folder.path().join("ca.crt"),
            connections,
            state,
            _folder: folder,
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, FakeState> {
        self.state.lock().unwrap()
    }

    pub(crate) fn flags(&self) -> Flags {
        Flags {
            endpoint: Some(self.address.to_string()),
            token: Some(Secret::from(TOKEN.to_owned())),
            ca: Some(self.ca.clone()),
            folder_id: Some(FOLDER.to_owned()),
            retry: Some(2),
            ..Flags::default()
        }
    }
}

async fn answer(
    (state, connections): (Arc<Mutex<FakeState>>, Connections),
    request: Request,
) -> axum::response::Response {
    let path = request.uri().path().trim_start_matches('/').to_owned();
    let (service, method) = path.split_once('/').unwrap_or_default();
    let described = pool()
        .get_service_by_name(service)
        .and_then(|service| service.methods().find(|m| m.name() == method));
    let Some(described) = described else {
        return Status::unimplemented(path).into_http();
    };
    let codec = Codec {
        decodes: described.input(),
    };
    let output = described.output();
    let handler = tower::service_fn(move |request: tonic::Request<DynamicMessage>| {
        let (metadata, _, message) = request.into_parts();
        let mut state = state.lock().unwrap();
        let result = state.call(
            &path,
            &metadata,
            &message,
            DynamicMessage::new(output.clone()),
        );
        if let Some(Some(how)) = state.breaks.pop() {
            connections.break_all(how);
        }
        std::future::ready(result.map(Response::new))
    });
    let answer = tonic::server::Grpc::new(codec)
        .unary(handler, request)
        .await;
    answer.map(Body::new)
}

impl FakeState {
    fn call(
        &mut self,
        path: &str,
        metadata: &MetadataMap,
        request: &DynamicMessage,
        answer: DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        let said = |name| {
            metadata
                .get(name)
                .and_then(|v| v.to_str().ok())
                .unwrap_or_default()
        };
        if said("authorization") != format!("Bearer {TOKEN}") {
            return Err(Status::unauthenticated("the token is not known"));
        }
        let key = said("idempotency-key").to_owned();
        self.calls.push((path.to_owned(), key.clone()));
        if self.unavailable > 0 {
            self.unavailable -= 1;
            return Err(Status::unavailable("no leader"));
        }
        if let Some(answer) = self.answered.get(&key) {
            return Ok(answer.clone());
        }
        let (service, method) = path.split_once('/').unwrap_or_default();
        let (list, id_field) = match service.rsplit('.').next().unwrap_or_default() {
            "RegistryService" => ("registries", "registry_id"),
            "DeviceService" => ("devices", "device_id"),
            "BrokerService" => ("brokers", "broker_id"),
            _ if method == "Import" => return self.import(request, answer),
            _ if method == "ListLog" => return Ok(self.logs(request, answer)),
            _ => return Err(Status::unimplemented(path.to_owned())),
        };
        let answer = self.resource(list, id_field, method, request, answer)?;
        self.answered.insert(key, answer.clone());
        Ok(answer)
    }

    fn resource(
        &mut self,
        list: &'static str,
        id_field: &str,
        method: &str,
        request: &DynamicMessage,
        mut answer: DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        let id = text(request, id_field);
        match method {
            "Get" => self.get(list, &id),
            "GetByName" => {
                let name = match list {
                    "devices" => text(request, "device_name"),
                    _ => text(request, "registry_name"),
                };
                let all = self.resources.entry(list).or_default().values();
                let parent = if list == "devices" {
                    "registry_id"
                } else {
                    "folder_id"
                };
                let mut all = all.filter(|r| text(r, parent) == text(request, parent));
                let found = all.find(|r| text(r, "name") == name).cloned();
                found.ok_or_else(|| Status::not_found(format!("no {name}")))
            }
            "List" | "ListDeviceTopicAliases" => {
                self.list(list, method, request, &mut answer);
                Ok(answer)
            }
            "Create" => self.create(list, request),
            "Update" => {
                let mut resource = self.get(list, &id)?;
                let mask = request
                    .get_field_by_name("update_mask")
                    .unwrap()
                    .into_owned();
                let paths = mask
                    .as_message()
                    .unwrap()
                    .get_field_by_name("paths")
                    .unwrap();
                for path in paths.as_list().unwrap() {
                    let path = path.as_str().unwrap();
                    let value = request.get_field_by_name(path).unwrap().into_owned();
                    resource.set_field_by_name(path, value);
                }
                self.put(list, &resource);
                Ok(operation(Some(&resource)))
            }
            "Enable" | "Disable" => {
                let mut resource = self.get(list, &id)?;
                let status = if method == "Enable" { 2 } else { 4 };
                resource.set_field_by_name("status", Value::EnumNumber(status));
                self.put(list, &resource);
                Ok(operation(Some(&resource)))
            }
            "Delete" => {
                self.get(list, &id)?;
                self.resources.entry(list).or_default().remove(&id);
                Ok(operation(None))
            }
            _ => self.credential(list, id_field, &id, method, request, answer),
        }
    }

    fn credential(
        &mut self,
        list: &'static str,
        id_field: &str,
        id: &str,
        method: &str,
        request: &DynamicMessage,
        mut answer: DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        if self.vanishing.iter().any(|gone| gone == id) {
            self.resources.entry(list).or_default().remove(id);
        }
        self.get(list, id)?;
        let made = self.new_id();
        let (table, message, key, given) = match method {
            m if m.ends_with("Certificate") || m.ends_with("Certificates") => (
                &mut self.certificates,
                "Certificate",
                "fingerprint",
                "fingerprint",
            ),
            m if m.ends_with("Password") || m.ends_with("Passwords") => {
                (&mut self.passwords, "Password", "id", "password_id")
            }
            _ => return Err(Status::unimplemented(method)),
        };
        let all = table.entry(id.to_owned()).or_default();
        if method.starts_with("List") {
            let field = answer.descriptor().fields().next().unwrap();
            answer.set_field(
                &field,
                Value::List(all.iter().cloned().map(Value::Message).collect()),
            );
            return Ok(answer);
        }
        if method.starts_with("Delete") {
            let named = text(request, given);
            let before = all.len();
            all.retain(|one| text(one, key) != named);
            return if all.len() < before {
                Ok(operation(None))
            } else {
                Err(Status::not_found(format!("{named} is not there")))
            };
        }
        let package = if list == "brokers" {
            "broker"
        } else {
            "devices"
        };
        let owner = match list {
            "registries" => "Registry",
            "devices" => "Device",
            _ => "Broker",
        };
        let name = format!("yandex.cloud.iot.{package}.v1.{owner}{message}");
        let mut added = DynamicMessage::new(pool().get_message_by_name(&name).unwrap());
        for field in request.descriptor().fields() {
            if added.descriptor().get_field_by_name(field.name()).is_some() {
                let value = request.get_field(&field).into_owned();
                added.set_field_by_name(field.name(), value);
            }
        }
        added.set_field_by_name(id_field, Value::String(id.to_owned()));
        added.set_field_by_name(key, Value::String(made));
        added.set_field_by_name("created_at", time(1_765_000_000, 500_000_000));
        all.push(added.clone());
        let plain = text(request, "password");
        if !plain.is_empty() {
            self.plain.entry(id.to_owned()).or_default().push(plain);
        }
        Ok(operation(Some(&added)))
    }

    pub(super) fn get(&mut self, list: &'static str, id: &str) -> Result<DynamicMessage, Status> {
        let found = self.resources.entry(list).or_default().get(id).cloned();
        found.ok_or_else(|| Status::not_found(format!("there is no {id:?}")))
    }

    pub(crate) fn put(&mut self, list: &'static str, resource: &DynamicMessage) {
        let all = self.resources.entry(list).or_default();
        all.insert(text(resource, "id"), resource.clone());
    }

    fn list(
        &mut self,
        list: &'static str,
        method: &str,
        request: &DynamicMessage,
        answer: &mut DynamicMessage,
    ) {
        let place = match list {
            "devices" | "registries" if !text(request, "registry_id").is_empty() => "registry_id",
            _ => "folder_id",
        };
        let wanted = text(request, place);
        let items: Vec<Value> = if method == "List" {
            let folders: HashMap<String, String> = self
                .resources
                .entry("registries")
                .or_default()
                .values()
                .map(|r| (text(r, "id"), text(r, "folder_id")))
                .collect();
            let all = self.resources.entry(list).or_default().values();
            let fits = |r: &&DynamicMessage| match (list, place) {
                ("devices", "folder_id") => folders.get(&text(r, "registry_id")) == Some(&wanted),
                _ => text(r, place) == wanted,
            };
            let view = request.get_field_by_name("device_view");
            let is_full = view.and_then(|view| view.as_enum_number()) == Some(1);
            let mut all: Vec<_> = all.filter(fits).cloned().collect();
            if is_full {
                all.iter_mut().for_each(add_monitoring_data);
            }
            all.into_iter().map(Value::Message).collect()
        } else {
            let devices = self.resources.entry("devices").or_default().values();
            let devices = devices.filter(|d| text(d, "registry_id") == wanted);
            devices.flat_map(aliases_of).collect()
        };
        let size = request
            .get_field_by_name("page_size")
            .unwrap()
            .as_i64()
            .unwrap();
        // Pages are small, so that tests turn them.
        let size = usize::try_from(size).unwrap().min(7);
        let from: usize = text(request, "page_token").parse().unwrap_or(0);
        let page: Vec<Value> = items.iter().skip(from).take(size).cloned().collect();
        let to = from + page.len();
        let field = answer.descriptor().fields().next().unwrap();
        answer.set_field(&field, Value::List(page));
        if to < items.len() {
            answer.set_field_by_name("next_page_token", Value::String(to.to_string()));
        }
    }

    fn create(
        &mut self,
        list: &'static str,
        request: &DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        let name = match list {
            "registries" => "yandex.cloud.iot.devices.v1.Registry",
            "devices" => "yandex.cloud.iot.devices.v1.Device",
            _ => "yandex.cloud.iot.broker.v1.Broker",
        };
        let mut resource = DynamicMessage::new(pool().get_message_by_name(name).unwrap());
        for field in request.descriptor().fields() {
            if request.has_field(&field)
                && resource
                    .descriptor()
                    .get_field_by_name(field.name())
                    .is_some()
            {
                let value = request.get_field(&field).into_owned();
                resource.set_field_by_name(field.name(), value);
            }
        }
        let named = text(request, "name");
        let mut others = self.resources.entry(list).or_default().values();
        if !named.is_empty() && others.any(|r| text(r, "name") == named) {
            return Err(Status::already_exists(format!(
                "the name {named:?} is taken"
            )));
        }
        let id = self.new_id();
        resource.set_field_by_name("id", Value::String(id.clone()));
        resource.set_field_by_name("created_at", time(1_764_000_000, 0));
        resource.set_field_by_name("status", Value::EnumNumber(2));
        self.put(list, &resource);
        let plain = text(request, "password");
        if !plain.is_empty() {
            self.plain.entry(id).or_default().push(plain);
        }
        Ok(operation(Some(&resource)))
    }

    fn new_id(&mut self) -> String {
        self.made += 1;
        format!("are{:017}", self.made)
    }
}

fn aliases_of(device: &DynamicMessage) -> Vec<Value> {
    let aliases = device
        .get_field_by_name("topic_aliases")
        .unwrap()
        .into_owned();
    let descriptor = pool()
        .get_message_by_name("yandex.cloud.iot.devices.v1.DeviceAlias")
        .unwrap();
    let mut sorted: Vec<(&MapKey, &Value)> = aliases.as_map().unwrap().iter().collect();
    sorted.sort_by_key(|(key, _)| key.as_str().unwrap().to_owned());
    sorted
        .into_iter()
        .map(|(alias, prefix)| {
            let mut one = DynamicMessage::new(descriptor.clone());
            one.set_field_by_name("device_id", Value::String(text(device, "id")));
            one.set_field_by_name("alias", Value::String(alias.as_str().unwrap().to_owned()));
            one.set_field_by_name("topic_prefix", prefix.clone());
            Value::Message(one)
        })
        .collect()
}

pub(crate) fn text(message: &DynamicMessage, field: &str) -> String {
    let value = message.get_field_by_name(field);
    value
        .and_then(|v| v.as_str().map(str::to_owned))
        .unwrap_or_default()
}

fn add_monitoring_data(device: &mut DynamicMessage) {
    let data = device.get_field_by_name_mut("monitoring_data");
    let data = data.and_then(Value::as_message_mut).unwrap();
    data.set_field_by_name("last_auth_ip", Value::String("192.0.2.7".into()));
    data.set_field_by_name("last_online_time", time(1_765_000_000, 500_000_000));
}

pub(crate) fn time(seconds: i64, nanos: i32) -> Value {
    let descriptor = pool()
        .get_message_by_name("google.protobuf.Timestamp")
        .unwrap();
    let mut time = DynamicMessage::new(descriptor);
    time.set_field_by_name("seconds", Value::I64(seconds));
    time.set_field_by_name("nanos", Value::I32(nanos));
    Value::Message(time)
}

fn operation(response: Option<&DynamicMessage>) -> DynamicMessage {
    let message = |name: &str| DynamicMessage::new(pool().get_message_by_name(name).unwrap());
    let mut operation = message("yandex.cloud.operation.Operation");
    operation.set_field_by_name("id", Value::String("areop000000000000001".into()));
    operation.set_field_by_name("done", Value::Bool(true));
    let empty = message("google.protobuf.Empty");
    let response = response.unwrap_or(&empty);
    let mut any = message("google.protobuf.Any");
    let url = format!("type.googleapis.com/{}", response.descriptor().full_name());
    any.set_field_by_name("type_url", Value::String(url));
    any.set_field_by_name("value", Value::Bytes(response.encode_to_vec().into()));
    operation.set_field_by_name("response", Value::Message(any));
    operation
}
