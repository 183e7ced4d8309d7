//! Registries, devices and brokers over one replica: creation, names, updates, keys, operations.

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Change, Edit, Role, Settings},
    time::WallTime,
};
use mainstay_proto::yandex::cloud::{
    iot::{
        broker::v1::{CreateBrokerRequest, GetBrokerRequest, broker_service_server::BrokerService},
        devices::v1::{
            device_service_server::DeviceService, registry_service_server::RegistryService, *,
        },
    },
    operation::{
        CancelOperationRequest, GetOperationRequest, Operation,
        operation_service_server::OperationService,
    },
};
use prost_types::FieldMask;
use tonic::Code;

use crate::{
    cluster_state::ClusterState,
    tests::{
        test_cluster::{FOLDER, START, keyed, refused, with},
        test_resources::{PASSWORD, certificate, map, metadata, response, services},
    },
};

#[tokio::test]
async fn a_registry_is_created_with_all_that_it_has_and_read_back() {
    let s = services();
    let pem = certificate("r");
    let request = CreateRegistryRequest {
        description: "d".into(),
        labels: map(&[("a", "b")]),
        certificates: vec![create_registry_request::Certificate {
            certificate_data: pem.clone(),
        }],
        password: PASSWORD.into(),
        log_options: Some(LogOptions {
            disabled: true,
            min_level: 4,
            destination: Some(log_options::Destination::LogGroupId("lg".into())),
        }),
        ..s.create_registry("r")
    };
    let operation = s
        .registries
        .create(s.node.ask(request))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(operation.description, "Create registry");
    let created: Registry = response(&operation);
    assert_eq!(
        metadata::<CreateRegistryMetadata>(&operation).registry_id,
        created.id
    );
    assert!(created.id.starts_with("are") && created.id.len() == 20);
    assert_eq!(created.status, i32::from(registry::Status::Active));
    let get = GetRegistryRequest {
        registry_id: created.id.clone(),
    };
    assert_eq!(
        s.registries
            .get(s.node.ask(get))
            .await
            .unwrap()
            .into_inner(),
        created
    );
    let by_name = GetByNameRegistryRequest {
        folder_id: FOLDER.into(),
        registry_name: "r".into(),
    };
    assert_eq!(
        s.registries
            .get_by_name(s.node.ask(by_name))
            .await
            .unwrap()
            .into_inner(),
        created
    );
    let list = ListRegistryCertificatesRequest {
        registry_id: created.id.clone(),
    };
    let certificates = s
        .registries
        .list_certificates(s.node.ask(list))
        .await
        .unwrap()
        .into_inner()
        .certificates;
    let text = |pem: &str| pem.replace("\r\n", "\n").trim().to_owned();
    assert_eq!(text(&certificates[0].certificate_data), text(&pem));
    assert_eq!(certificates[0].fingerprint.len(), 40);
    let list = ListRegistryPasswordsRequest {
        registry_id: created.id.clone(),
    };
    let passwords = s
        .registries
        .list_passwords(s.node.ask(list))
        .await
        .unwrap()
        .into_inner()
        .passwords;
    assert_eq!(passwords.len(), 1);
    let get = GetOperationRequest {
        operation_id: operation.id.clone(),
    };
    assert_eq!(
        s.operations
            .get(s.node.ask(get))
            .await
            .unwrap()
            .into_inner(),
        operation
    );
    let cancel = CancelOperationRequest {
        operation_id: operation.id.clone(),
    };
    refused(
        s.operations.cancel(s.node.ask(cancel)).await,
        Code::FailedPrecondition,
        &["is done"],
    );
    s.node
        .cluster
        .set_now(WallTime(START.0 + 25 * 3600 * 1_000_000_000));
    let get = GetOperationRequest {
        operation_id: operation.id,
    };
    refused(
        s.operations.get(s.node.ask(get)).await,
        Code::NotFound,
        &["24 h"],
    );
}

#[tokio::test]
async fn a_request_with_a_key_is_done_once() {
    let s = services();
    let ask = || keyed("k", s.node.ask(s.create_registry("r")));
    let first = s.registries.create(ask()).await.unwrap().into_inner();
    assert_eq!(
        s.registries.create(ask()).await.unwrap().into_inner(),
        first
    );
    // Another caller's key is another key.
    let other = s.node.token(Role::Admin, None);
    let request = keyed("k", with(&other, s.create_registry("r2")));
    assert_ne!(
        s.registries.create(request).await.unwrap().get_ref().id,
        first.id
    );
    let id = metadata::<CreateRegistryMetadata>(&first).registry_id;
    let delete = || DeleteRegistryRequest {
        registry_id: id.clone(),
    };
    let misused = s.registries.delete(keyed("k", s.node.ask(delete()))).await;
    refused(
        misused,
        Code::InvalidArgument,
        &["idempotency-key", "Create registry"],
    );
    let other = s.registry("other").await;
    let disable = |id: &str| {
        let registry_id = id.to_owned();
        let request = s.node.ask(DisableRegistryRequest { registry_id });
        s.registries.disable(keyed("twice", request))
    };
    disable(&other.id).await.unwrap();
    disable(&other.id).await.unwrap();
    refused(
        disable(&s.registry("third").await.id).await,
        Code::InvalidArgument,
        &["idempotency-key", "another resource"],
    );
    // After a delete its key still answers, though the registry is gone.
    let ask = || keyed("gone", s.node.ask(delete()));
    let done = s.registries.delete(ask()).await.unwrap().into_inner();
    assert_eq!(s.registries.delete(ask()).await.unwrap().into_inner(), done);
}

#[tokio::test]
async fn names_are_unique_in_their_place() {
    let s = services();
    let registry = s.registry("r").await;
    let again = s
        .registries
        .create(s.node.ask(s.create_registry("r")))
        .await;
    refused(
        again,
        Code::AlreadyExists,
        &["name", "\"r\"", &registry.id, FOLDER],
    );
    s.registry("").await;
    s.registry("").await;
    let broker = CreateBrokerRequest {
        folder_id: FOLDER.into(),
        name: "r".into(),
        ..Default::default()
    };
    s.brokers.create(s.node.ask(broker.clone())).await.unwrap();
    refused(
        s.brokers.create(s.node.ask(broker)).await,
        Code::AlreadyExists,
        &["broker's name"],
    );
    let other = s.registry("r2").await;
    s.device(&registry.id, "d", &[]).await;
    s.device(&other.id, "d", &[]).await;
    let again = s
        .devices
        .create(s.node.ask(s.create_device(&registry.id, "d", &[])))
        .await;
    refused(again, Code::AlreadyExists, &["device's name", &registry.id]);
    let rename = UpdateRegistryRequest {
        registry_id: other.id,
        name: "r".into(),
        update_mask: Some(FieldMask {
            paths: vec!["name".into()],
        }),
        ..Default::default()
    };
    refused(
        s.registries.update(s.node.ask(rename)).await,
        Code::AlreadyExists,
        &["\"r\""],
    );
}

#[tokio::test]
async fn what_does_not_exist_is_not_found_by_kind() {
    let s = services();
    let registry = s.registry("r").await;
    for id in ["", "x", "are00000000000000000"] {
        let get = GetRegistryRequest {
            registry_id: id.into(),
        };
        refused(
            s.registries.get(s.node.ask(get)).await,
            Code::NotFound,
            &["registry_id"],
        );
    }
    let device = GetDeviceRequest {
        device_id: registry.id.clone(),
        ..Default::default()
    };
    refused(
        s.devices.get(s.node.ask(device)).await,
        Code::NotFound,
        &["device_id", &registry.id],
    );
    let broker = GetBrokerRequest {
        broker_id: registry.id.clone(),
    };
    refused(
        s.brokers.get(s.node.ask(broker)).await,
        Code::NotFound,
        &["broker_id"],
    );
    let orphan = s.create_device("are00000000000000000", "d", &[]);
    refused(
        s.devices.create(s.node.ask(orphan)).await,
        Code::NotFound,
        &["registry_id"],
    );
    let delete = DeleteRegistryPasswordRequest {
        registry_id: registry.id.clone(),
        password_id: "x".into(),
    };
    refused(
        s.registries.delete_password(s.node.ask(delete)).await,
        Code::NotFound,
        &["password_id"],
    );
    let delete = DeleteRegistryCertificateRequest {
        registry_id: registry.id,
        fingerprint: "00".into(),
    };
    refused(
        s.registries.delete_certificate(s.node.ask(delete)).await,
        Code::NotFound,
        &["fingerprint"],
    );
}

#[tokio::test]
async fn an_update_changes_what_its_mask_names() {
    let s = services();
    let registry = s.registry("r").await;
    let update = |paths: &[&str]| UpdateRegistryRequest {
        registry_id: registry.id.clone(),
        update_mask: Some(FieldMask {
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        }),
        name: "new".into(),
        description: "new".into(),
        labels: map(&[("k", "v")]),
        log_options: Some(LogOptions {
            disabled: true,
            min_level: 3,
            destination: None,
        }),
    };
    let after = |operation: tonic::Response<Operation>| response::<Registry>(operation.get_ref());
    let one = after(
        s.registries
            .update(s.node.ask(update(&["description"])))
            .await
            .unwrap(),
    );
    assert_eq!(
        (
            one.name.as_str(),
            one.description.as_str(),
            one.labels.len()
        ),
        ("r", "new", 0)
    );
    let part = after(
        s.registries
            .update(s.node.ask(update(&["log_options.min_level"])))
            .await
            .unwrap(),
    );
    let log = part.log_options.unwrap();
    assert_eq!((log.disabled, log.min_level), (false, 3));
    let unknown = s
        .registries
        .update(s.node.ask(update(&["name", "folder_id"])))
        .await;
    refused(
        unknown,
        Code::InvalidArgument,
        &["update_mask", "\"folder_id\"", "description"],
    );
    let all = after(s.registries.update(s.node.ask(update(&[]))).await.unwrap());
    assert_eq!((all.name.as_str(), all.labels.len()), ("new", 1));
    let wrong = UpdateRegistryRequest {
        log_options: Some(LogOptions {
            min_level: 7,
            ..Default::default()
        }),
        ..update(&["log_options"])
    };
    refused(
        s.registries.update(s.node.ask(wrong)).await,
        Code::InvalidArgument,
        &["min_level", "7"],
    );
    let got = GetRegistryRequest {
        registry_id: registry.id.clone(),
    };
    assert_eq!(
        s.registries
            .get(s.node.ask(got))
            .await
            .unwrap()
            .into_inner(),
        all
    );
}

#[tokio::test]
async fn an_update_that_another_overtook_is_made_anew_on_what_is_there() {
    let s = services();
    let registry = s.registry("r").await;
    let id: ResourceId = registry.id.parse().unwrap();
    let state = s.node.cluster.newest();
    s.node.cluster.set_before(Change {
        at: START,
        edit: Edit::Update {
            id,
            expected: state.catalog().get(&id).unwrap().version,
            settings: Box::new(Settings {
                name: "other".into(),
                ..Settings::default()
            }),
        },
        operation: None,
    });
    let update = UpdateRegistryRequest {
        registry_id: registry.id,
        update_mask: Some(FieldMask {
            paths: vec!["description".into()],
        }),
        description: "mine".into(),
        ..Default::default()
    };
    let operation = s.registries.update(s.node.ask(update)).await.unwrap();
    let after: Registry = response(operation.get_ref());
    assert_eq!(
        (after.name.as_str(), after.description.as_str()),
        ("other", "mine")
    );
}

#[tokio::test]
async fn a_registry_is_disabled_and_enabled() {
    let s = services();
    let id = s.registry("r").await.id;
    let disable = || {
        s.node.ask(DisableRegistryRequest {
            registry_id: id.clone(),
        })
    };
    for _ in 0..2 {
        let operation = s.registries.disable(disable()).await.unwrap();
        let after: Registry = response(operation.get_ref());
        assert_eq!(after.status, i32::from(registry::Status::Disabled));
    }
    let enable = EnableRegistryRequest {
        registry_id: id.clone(),
    };
    let after: Registry = response(
        s.registries
            .enable(s.node.ask(enable))
            .await
            .unwrap()
            .get_ref(),
    );
    assert_eq!(after.status, i32::from(registry::Status::Active));
}
