//! The port itself, with real TLS: both protocols, discovery, health, reflection, and the drain.

use std::{sync::Arc, time::Duration};

use mainstay_proto::yandex::cloud::endpoint::{
    ListApiEndpointsRequest, api_endpoint_service_client::ApiEndpointServiceClient,
    api_endpoint_service_server::ApiEndpointServiceServer,
};
use prost_reflect::DescriptorPool;
use rustls::{ClientConfig, RootCertStore, ServerConfig, pki_types::PrivateKeyDer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::Handle,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::{v1, v1alpha};

use crate::{
    runtime::{connection_slots::ConnectionSlots, open_files::Files, tasks::Tasks},
    services::endpoint::Endpoints,
    transport::{
        builder::{ApiBuilder, Health},
        server::{ServedPort, Server},
        test_services::builder,
    },
};

/// A node's API with a certificate for `localhost`.
pub(super) struct Node {
    pub(super) port: u16,
    pub(super) ca: String,
    roots: RootCertStore,
    health: Health,
    drain: CancellationToken,
    serving: ServedPort,
}

async fn start() -> Node {
    let discovery = ApiEndpointServiceServer::new(Endpoints::new(None));
    serve(builder().await.with(discovery), 2).await
}

/// Serves an API to so many connections.
pub(super) async fn serve(api: ApiBuilder, connections: usize) -> Node {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(mainstay_files::crypto::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let tasks = Tasks::new(Handle::current());
    let health = api.health();
    let server = Server::bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0)))
        .await
        .unwrap();
    let port = server.address().port();
    let drain = CancellationToken::new();
    let serving = server.serve(
        &tasks,
        (&Files::new(1_000), &ConnectionSlots::new(connections)),
        (&tls, &tls),
        api.build().unwrap(),
        drain.clone(),
    );
    Node {
        port,
        ca: made.cert.pem(),
        roots,
        health,
        drain,
        serving,
    }
}

impl Node {
    async fn channel(&self) -> Channel {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.ca))
            .domain_name("localhost");
        Channel::from_shared(format!("https://localhost:{}", self.port))
            .unwrap()
            .tls_config(tls)
            .unwrap()
            .connect()
            .await
            .unwrap()
    }

    /// A connection of HTTP/1.1.
    async fn plain(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        self.handshake(stream).await
    }

    async fn handshake(&self, stream: TcpStream) -> TlsStream<TcpStream> {
        let provider = Arc::new(mainstay_files::crypto::provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(self.roots.clone())
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        TlsConnector::from(Arc::new(config))
            .connect("localhost".try_into().unwrap(), stream)
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn one_port_serves_both_bindings_and_names_itself() {
    let node = start().await;
    let address = format!("localhost:{}", node.port);
    let mut client = ApiEndpointServiceClient::new(node.channel().await);
    let listed = client
        .list(ListApiEndpointsRequest::default())
        .await
        .unwrap();
    let listed = listed.into_inner().endpoints;
    assert!(listed.iter().all(|endpoint| endpoint.address == address));
    for id in ["broker-data", "iotbroker"] {
        assert!(listed.iter().any(|endpoint| endpoint.id == id), "{id}");
    }
    let mut stream = node.plain().await;
    let request =
        format!("GET /endpoints/iam HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    let body = format!(r#"{{"id":"iam","address":"{address}"}}"#);
    assert!(answer.ends_with(&body), "{answer}");
}

#[tokio::test]
async fn health_says_what_the_node_said() {
    let node = start().await;
    let mut client = HealthClient::new(node.channel().await);
    let registries = "yandex.cloud.iot.devices.v1.RegistryService";
    for (is_serving, expected) in [(None, 2), (Some(true), 1), (Some(false), 2)] {
        if let Some(is_serving) = is_serving {
            node.health.set_serving(is_serving).await;
        }
        for service in ["", registries] {
            let service = service.to_owned();
            let answer = client.check(HealthCheckRequest { service }).await.unwrap();
            assert_eq!(answer.into_inner().status, expected);
        }
    }
}

#[tokio::test]
async fn reflection_answers_under_both_names_with_all_options() {
    let node = start().await;
    let channel = node.channel().await;
    let ask = |asked| v1::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(asked),
    };
    let symbol = "yandex.cloud.iot.devices.v1.RegistryService".to_owned();
    let questions = vec![
        ask(v1::server_reflection_request::MessageRequest::FileContainingSymbol(symbol)),
        ask(
            v1::server_reflection_request::MessageRequest::FileContainingSymbol(
                "no.such.Thing".to_owned(),
            ),
        ),
    ];
    let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel.clone());
    let answers = client
        .server_reflection_info(tokio_stream::iter(questions))
        .await
        .unwrap();
    let mut answers = answers.into_inner();
    let first = answers.message().await.unwrap().unwrap();
    let Some(v1::server_reflection_response::MessageResponse::FileDescriptorResponse(files)) =
        first.message_response
    else {
        panic!("{first:?}")
    };
    let mut pool = DescriptorPool::new();
    for file in files.file_descriptor_proto.iter().rev() {
        let mut set = vec![0x0a];
        prost::encoding::encode_varint(file.len() as u64, &mut set);
        set.extend(file);
        // Files that import later ones come again below.
        pool.decode_file_descriptor_set(set.as_slice()).ok();
    }
    for file in files.file_descriptor_proto.iter().rev() {
        pool.decode_file_descriptor_proto(file.as_slice()).unwrap();
    }
    let service = pool
        .get_service_by_name("yandex.cloud.iot.devices.v1.RegistryService")
        .unwrap();
    let http = pool.get_extension_by_name("google.api.http").unwrap();
    let get = service.methods().next().unwrap();
    assert!(get.options().has_extension(&http));
    let second = answers.message().await.unwrap().unwrap();
    assert!(matches!(
        second.message_response,
        Some(v1::server_reflection_response::MessageResponse::ErrorResponse(_))
    ));
    let list = v1alpha::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(
            v1alpha::server_reflection_request::MessageRequest::ListServices(String::new()),
        ),
    };
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
    let answers = client
        .server_reflection_info(tokio_stream::iter([list]))
        .await
        .unwrap();
    let answer = answers.into_inner().message().await.unwrap().unwrap();
    let Some(v1alpha::server_reflection_response::MessageResponse::ListServicesResponse(list)) =
        answer.message_response
    else {
        panic!("{answer:?}")
    };
    let names: Vec<&str> = list.service.iter().map(|one| one.name.as_str()).collect();
    for name in [
        "grpc.health.v1.Health",
        "grpc.reflection.v1alpha.ServerReflection",
        "mainstay.v1.FleetService",
        "mainstay.v1.IntegrationService",
        "yandex.cloud.iot.broker.v1.BrokerService",
    ] {
        assert!(names.contains(&name), "{name} in {names:?}");
    }
}

#[tokio::test]
async fn a_drain_closes_idle_connections_and_the_port() {
    let node = start().await;
    let mut idle = node.plain().await;
    let channel = node.channel().await;
    let mut client = ApiEndpointServiceClient::new(channel);
    client
        .list(ListApiEndpointsRequest::default())
        .await
        .unwrap();
    node.drain.cancel();
    assert!(node.serving.drained(Duration::from_secs(10)).await);
    let mut rest = Vec::new();
    // With or without a farewell of TLS: it is closed.
    idle.read_to_end(&mut rest).await.ok();
    assert!(rest.is_empty());
    assert!(TcpStream::connect(("127.0.0.1", node.port)).await.is_err());
}

/// Moves the server's clock on, once it has seen what was sent.
async fn skip_seconds(seconds: u64) {
    tokio::time::sleep(Duration::from_millis(50)).await;
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_slow_handshake_has_10_seconds_and_its_timeout_is_counted() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let node = start().await;
    let connect = || TcpStream::connect(("127.0.0.1", node.port));
    let (slow, mut silent) = (connect().await.unwrap(), connect().await.unwrap());
    skip_seconds(6).await;
    node.handshake(slow).await;
    skip_seconds(5).await;
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    let counted = recorder.handle().render();
    assert!(counted.contains("mainstay_api_handshake_timeouts_total 1\n"));
}

#[tokio::test]
async fn an_idle_connection_outlasts_the_600_seconds_of_a_load_balancer() {
    let node = start().await;
    let mut stream = node.plain().await;
    for idle_seconds in [605, 630] {
        let request = b"GET /endpoints/iam HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"}") {
            answer.push(stream.read_u8().await.unwrap());
        }
        skip_seconds(idle_seconds).await;
    }
    let closed = tokio::time::timeout(Duration::from_secs(10), stream.read_u8()).await;
    assert!(closed.unwrap().is_err());
}
