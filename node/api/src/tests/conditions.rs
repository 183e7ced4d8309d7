//! Updates of what was read: `etag` and `if-match`, by both bindings.

use clap::Parser;
use futures_util::future::join_all;
use http::{Method as Verb, StatusCode};
use mainstay_client::{
    api::Flags,
    iot::{self, IotCommand},
    output::{Format, Printer},
};
use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Change, Edit, Settings},
};
use mainstay_proto::yandex::cloud::iot::{
    broker::v1::{
        Broker, CreateBrokerRequest, GetBrokerRequest, UpdateBrokerRequest,
        broker_service_server::BrokerService,
    },
    devices::v1::{
        device_service_server::DeviceService, registry_service_server::RegistryService, *,
    },
};
use prost_types::FieldMask;
use tonic::{Code, Request, Response};

use crate::{
    cluster_state::ClusterState,
    context::etag::{ETAG, IF_MATCH},
    tests::{
        server::serve,
        test_cluster::{FOLDER, START, keyed, refused},
        test_resources::{Services, map, response, services},
    },
    transport::test_services::{builder, json_with},
};

fn etag<T>(answer: &Response<T>) -> String {
    let etag = answer.metadata().get(ETAG).expect("an etag");
    etag.to_str().unwrap().to_owned()
}

fn if_match<T>(etag: &str, mut request: Request<T>) -> Request<T> {
    let etag = etag.parse().unwrap();
    request.metadata_mut().insert(IF_MATCH, etag);
    request
}

fn update(id: &str, key: &str) -> UpdateDeviceRequest {
    UpdateDeviceRequest {
        device_id: id.into(),
        update_mask: Some(FieldMask {
            paths: vec!["labels".into()],
        }),
        labels: map(&[(key, "")]),
        ..Default::default()
    }
}

impl Services {
    async fn etag_of(&self, id: &str) -> String {
        let get = GetDeviceRequest {
            device_id: id.into(),
            ..Default::default()
        };
        etag(&self.devices.get(self.node.ask(get)).await.unwrap())
    }
}

#[tokio::test]
async fn an_update_of_what_another_has_changed_is_refused_by_name() {
    let s = services();
    let registry = s.registry("r").await;
    let device = s.device(&registry.id, "d", &[]).await;
    let read = s.etag_of(&device.id).await;
    let by_name = GetByNameDeviceRequest {
        registry_id: registry.id.clone(),
        device_name: "d".into(),
        ..Default::default()
    };
    let named = s.devices.get_by_name(s.node.ask(by_name)).await.unwrap();
    assert_eq!(etag(&named), read);

    let ask = |label, key: &str| {
        let request = s.node.ask(update(&device.id, label));
        s.devices.update(keyed(key, if_match(&read, request)))
    };
    let first = ask("a", "1").await.unwrap().into_inner();
    assert_ne!(s.etag_of(&device.id).await, read);
    refused(
        ask("b", "2").await,
        Code::Aborted,
        &["if-match", &device.id, "has changed", "read it again"],
    );
    // Whoever lost the answer asks again, and it was done.
    assert_eq!(ask("a", "1").await.unwrap().into_inner(), first);
}

#[tokio::test]
async fn a_change_between_the_check_and_the_log_is_seen_too() {
    let s = services();
    let registry = s.registry("r").await;
    let id: ResourceId = s.device(&registry.id, "d", &[]).await.id.parse().unwrap();
    let read = s.etag_of(id.as_str()).await;
    let state = s.node.cluster.newest();
    s.node.cluster.set_before(Change {
        at: START,
        edit: Edit::Update {
            id,
            expected: state.catalog().get(&id).unwrap().version,
            settings: Box::new(Settings {
                description: "other".into(),
                ..Settings::default()
            }),
        },
        operation: None,
    });
    let request = if_match(&read, s.node.ask(update(id.as_str(), "mine")));
    refused(
        s.devices.update(request).await,
        Code::Aborted,
        &["if-match"],
    );
    let state = s.node.cluster.newest();
    let settings = &state.catalog().get(&id).unwrap().settings;
    assert_eq!(
        (&*settings.description, settings.labels.len()),
        ("other", 0)
    );
}

#[tokio::test]
async fn registries_and_brokers_have_etags_and_only_updates_take_them() {
    let s = services();
    let registry = s.registry("r").await;
    let get = || {
        let registry_id = registry.id.clone();
        s.registries
            .get(s.node.ask(GetRegistryRequest { registry_id }))
    };
    let read = etag(&get().await.unwrap());
    let disable = DisableRegistryRequest {
        registry_id: registry.id.clone(),
    };
    s.registries.disable(s.node.ask(disable)).await.unwrap();
    assert_eq!(etag(&get().await.unwrap()), read, "no update disables");
    let delete = DeleteRegistryRequest {
        registry_id: registry.id.clone(),
    };
    refused(
        s.registries
            .delete(if_match(&read, s.node.ask(delete)))
            .await,
        Code::InvalidArgument,
        &["if-match", "only for updates"],
    );

    let create = CreateBrokerRequest {
        folder_id: FOLDER.into(),
        name: "b".into(),
        ..Default::default()
    };
    let created = s.brokers.create(s.node.ask(create)).await.unwrap();
    let broker_id = response::<Broker>(created.get_ref()).id;
    let get = GetBrokerRequest {
        broker_id: broker_id.clone(),
    };
    let read = etag(&s.brokers.get(s.node.ask(get)).await.unwrap());
    let update = || UpdateBrokerRequest {
        broker_id: broker_id.clone(),
        name: "c".into(),
        ..Default::default()
    };
    let again = || if_match(&read, s.node.ask(update()));
    s.brokers.update(again()).await.unwrap();
    refused(s.brokers.update(again()).await, Code::Aborted, &["broker"]);
}

#[tokio::test]
async fn json_has_both_headers() {
    let s = services();
    let registry = s.registry("r").await;
    let api = s.node.context.add_to(builder().await).build().unwrap();
    let token = format!("Bearer {}", s.node.admin);
    let path = format!("/iot-devices/v1/registries/{}", registry.id);
    let authorized = [("authorization", &*token)];
    let (status, head, _) = json_with(&api, Verb::GET, &path, "", &authorized).await;
    assert_eq!(status, StatusCode::OK);
    let etag = head["etag"].to_str().unwrap();
    let headers = [("authorization", &*token), ("if-match", etag)];
    for (name, expected) in [("one", StatusCode::OK), ("two", StatusCode::CONFLICT)] {
        let body = format!(r#"{{"updateMask": "name", "name": "{name}"}}"#);
        let (status, _, answer) = json_with(&api, Verb::PATCH, &path, &body, &headers).await;
        assert_eq!(status, expected, "{answer}");
    }
}

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: IotCommand,
}

#[tokio::test]
async fn what_many_commands_change_at_once_is_all_there() {
    let s = services();
    let registry = s.registry("r").await.id;
    let device = s
        .device(&registry, "d", &[("old/", "$devices/{id}/")])
        .await
        .id;
    let node = serve(s.node.context.add_to(builder().await), 64).await;
    let folder = tempfile::tempdir().unwrap();
    let ca = folder.path().join("ca.crt");
    std::fs::write(&ca, &node.ca).unwrap();
    let run = async |line: String| {
        let (endpoint, ca) = (format!("localhost:{}", node.port), ca.display());
        let flags = format!(
            "iot --endpoint {endpoint} --ca {ca} --token {} ",
            s.node.admin
        );
        let line = Line::parse_from((flags + &line).split(' '));
        let printer = Printer::capturing(Format::Text, None);
        Box::pin(iot::run(&line.command, &line.flags, &printer)).await
    };
    let mut lines = vec![
        format!("device remove-topic-aliases {device} --topic-aliases old/"),
        format!("registry update {registry} --min-log-level warn"),
        format!("registry update {registry} --log-group-id g"),
    ];
    for n in 0..10 {
        lines.push(format!("device add-labels {device} --labels job-{n}=done"));
        lines.push(format!(
            "registry add-labels {registry} --labels job-{n}=done"
        ));
    }
    for n in 0..4 {
        let alias = format!("a{n}/=$devices/{{id}}/");
        lines.push(format!(
            "device add-topic-aliases {device} --topic-aliases {alias}"
        ));
    }
    for result in join_all(lines.into_iter().map(run)).await {
        result.unwrap();
    }
    let state = s.node.cluster.newest();
    let settings = |id: &str| &state.catalog().get(&id.parse().unwrap()).unwrap().settings;
    let (device, registry) = (settings(&device), settings(&registry));
    assert_eq!((device.labels.len(), registry.labels.len()), (10, 10));
    let aliases = device.aliases.iter().map(|alias| &*alias.alias);
    assert_eq!(aliases.collect::<Vec<_>>(), ["a0/", "a1/", "a2/", "a3/"]);
    let log = registry.log.as_ref().unwrap();
    assert!(log.min_level == 4 && log.destination.is_some(), "{log:?}");
}
