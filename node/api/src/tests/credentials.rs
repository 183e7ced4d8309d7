//! Passwords, certificates, exports and rights of the resource services, over one replica.

use mainstay_core::state::catalog::Role;
use mainstay_proto::{
    mainstay::v1::{
        ImportItem, ImportRequest, fleet_service_server::FleetService, import_item::Item,
    },
    yandex::cloud::iot::devices::v1::{
        device_service_server::DeviceService, registry_service_server::RegistryService, *,
    },
};
use tonic::Code;

use crate::{
    services::fleet::Fleet,
    tests::{
        test_cluster::{FOLDER, refused, with},
        test_resources::{PASSWORD, certificate, metadata, response, services},
    },
};

#[tokio::test]
async fn passwords_have_a_rule_a_limit_and_an_end() {
    let s = services();
    let registry = s.registry("r").await;
    refused(
        s.add_password(&registry.id, "short").await,
        Code::InvalidArgument,
        &["14 characters", "5 characters of 1"],
    );
    let mut first = None;
    for _ in 0..10 {
        let operation = s
            .add_password(&registry.id, PASSWORD)
            .await
            .unwrap()
            .into_inner();
        let password: RegistryPassword = response(&operation);
        assert_eq!(
            metadata::<AddRegistryPasswordMetadata>(&operation).password_id,
            password.id
        );
        first.get_or_insert(password.id);
    }
    refused(
        s.add_password(&registry.id, PASSWORD).await,
        Code::FailedPrecondition,
        &["at most 10"],
    );
    let delete = DeleteRegistryPasswordRequest {
        registry_id: registry.id.clone(),
        password_id: first.unwrap(),
    };
    s.registries
        .delete_password(s.node.ask(delete.clone()))
        .await
        .unwrap();
    refused(
        s.registries.delete_password(s.node.ask(delete)).await,
        Code::NotFound,
        &["password_id"],
    );
}

#[tokio::test]
async fn a_certificate_belongs_to_one_principal() {
    let s = services();
    let registry = s.registry("r").await;
    let (a, b) = (
        s.device(&registry.id, "a", &[]).await,
        s.device(&registry.id, "b", &[]).await,
    );
    let pem = certificate("a");
    let added: DeviceCertificate =
        response(s.add_certificate(&a.id, &pem).await.unwrap().get_ref());
    refused(
        s.add_certificate(&b.id, &pem).await,
        Code::AlreadyExists,
        &["certificate_data", &added.fingerprint, &a.id],
    );
    refused(
        s.add_certificate(&b.id, "nonsense").await,
        Code::InvalidArgument,
        &["certificate_data"],
    );
    let one = || create_device_request::Certificate {
        certificate_data: pem.clone(),
    };
    let twice = certificate("c");
    let two = || create_device_request::Certificate {
        certificate_data: twice.clone(),
    };
    let create = |certificates| CreateDeviceRequest {
        certificates,
        ..s.create_device(&registry.id, "", &[])
    };
    refused(
        s.devices.create(s.node.ask(create(vec![one()]))).await,
        Code::AlreadyExists,
        &[&a.id],
    );
    refused(
        s.devices
            .create(s.node.ask(create(vec![two(), two()])))
            .await,
        Code::AlreadyExists,
        &["given twice"],
    );
    // The answer does not name an owner in a folder that the caller cannot see.
    let elsewhere = CreateRegistryRequest {
        folder_id: "other".into(),
        ..Default::default()
    };
    let other: Registry = response(
        s.registries
            .create(s.node.ask(elsewhere))
            .await
            .unwrap()
            .get_ref(),
    );
    let bound = s.node.token(Role::Editor, Some("other"));
    let add = AddRegistryCertificateRequest {
        registry_id: other.id.clone(),
        certificate_data: pem.clone(),
    };
    let hidden = s
        .registries
        .add_certificate(with(&bound, add))
        .await
        .unwrap_err();
    assert_eq!(hidden.code(), Code::AlreadyExists);
    assert!(!hidden.message().contains(&a.id), "{}", hidden.message());
    let delete = DeleteDeviceCertificateRequest {
        device_id: a.id,
        fingerprint: added.fingerprint.to_uppercase(),
    };
    s.devices
        .delete_certificate(s.node.ask(delete))
        .await
        .unwrap();
    s.add_certificate(&b.id, &pem).await.unwrap();
}

#[tokio::test]
async fn one_export_a_registry() {
    let s = services();
    let id = s.registry("r").await.id;
    let add = |filter: &str| AddDataStreamExportRequest {
        registry_id: id.clone(),
        mqtt_topic_filter: filter.into(),
        database: "db".into(),
        stream: "st".into(),
        service_account_id: "sa".into(),
        name: "e".into(),
    };
    let wrong = s
        .registries
        .add_data_stream_export(s.node.ask(add("$devices/+/state")))
        .await;
    refused(
        wrong,
        Code::InvalidArgument,
        &["mqtt_topic_filter", "events"],
    );
    let operation = s
        .registries
        .add_data_stream_export(s.node.ask(add("$devices/+/events")))
        .await
        .unwrap();
    let export: DataStreamExport = response(operation.get_ref());
    let second = s
        .registries
        .add_data_stream_export(s.node.ask(add("")))
        .await;
    refused(second, Code::FailedPrecondition, &["at most 1 export"]);
    let list = || {
        s.node.ask(ListDataStreamExportsRequest {
            registry_id: id.clone(),
        })
    };
    let listed = s
        .registries
        .list_data_stream_exports(list())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(listed.data_stream_exports, std::slice::from_ref(&export));
    let delete = DeleteDataStreamExportRequest {
        registry_id: id.clone(),
        data_stream_export_id: export.id,
    };
    s.registries
        .delete_data_stream_export(s.node.ask(delete.clone()))
        .await
        .unwrap();
    refused(
        s.registries
            .delete_data_stream_export(s.node.ask(delete))
            .await,
        Code::NotFound,
        &["data_stream_export_id"],
    );
}

#[tokio::test]
async fn without_a_quorum_nothing_is_answered() {
    let s = services();
    let id = s.registry("r").await.id;
    s.node.cluster.set_quorum(false);
    let get = GetRegistryRequest {
        registry_id: id.clone(),
    };
    refused(
        s.registries.get(s.node.ask(get)).await,
        Code::Unavailable,
        &["quorum"],
    );
    refused(s.add_password(&id, PASSWORD).await, Code::Unavailable, &[]);
}

#[tokio::test]
async fn rights_are_looked_at_in_every_service() {
    let s = services();
    let id = s.registry("r").await.id;
    let get = || GetRegistryRequest {
        registry_id: id.clone(),
    };
    let nobody = s.registries.get(tonic::Request::new(get())).await;
    refused(nobody, Code::Unauthenticated, &["Bearer"]);
    refused(
        s.registries.get(with("nonsense", get())).await,
        Code::Unauthenticated,
        &["unknown"],
    );
    let viewer = s.node.token(Role::Viewer, Some(FOLDER));
    s.registries.get(with(&viewer, get())).await.unwrap();
    let create = s.create_registry("r2");
    let words = &["role editor", FOLDER, "role viewer"];
    refused(
        s.registries.create(with(&viewer, create.clone())).await,
        Code::PermissionDenied,
        words,
    );
    let stranger = s.node.token(Role::Admin, Some("other"));
    refused(
        s.registries.get(with(&stranger, get())).await,
        Code::NotFound,
        &["registry_id", "no registry has the ID"],
    );
    refused(
        s.registries.create(with(&stranger, create.clone())).await,
        Code::NotFound,
        &["folder_id", "no folder has the ID"],
    );
    let publisher = s.node.token(Role::Publisher, None);
    refused(
        s.registries.get(with(&publisher, get())).await,
        Code::PermissionDenied,
        &["role publisher"],
    );
    let editor = s.node.token(Role::Editor, Some(FOLDER));
    s.registries.create(with(&editor, create)).await.unwrap();
    // Only a caller with the right makes the node hash.
    let add = AddRegistryPasswordRequest {
        registry_id: id.clone(),
        password: PASSWORD.into(),
    };
    refused(
        s.registries.add_password(with(&viewer, add)).await,
        Code::PermissionDenied,
        &[],
    );
}

#[tokio::test]
async fn a_certificate_comes_back_as_it_was_written() {
    let s = services();
    let registry = s.registry("r").await;
    let listed = async |id: &str| {
        let list = ListDeviceCertificatesRequest {
            device_id: id.to_owned(),
        };
        let answer = s.devices.list_certificates(s.node.ask(list)).await;
        let certificates = answer.unwrap().into_inner().certificates.into_iter();
        certificates
            .map(|one| one.certificate_data)
            .collect::<Vec<_>>()
    };
    let add = async |id: &str, text: &str| {
        let added = s.add_certificate(id, text).await.unwrap();
        response::<DeviceCertificate>(added.get_ref()).certificate_data
    };
    // As long as a node of the release before may read the log, it is written anew.
    let plain = certificate("a").replace("\r\n", "\n");
    let early = s.device(&registry.id, "early", &[]).await;
    assert_eq!(add(&early.id, &plain.replace('\n', "\r\n")).await, plain);
    assert_eq!(listed(&early.id).await, [&*plain]);

    s.node.cluster.raise_level();
    let texts = [
        certificate("b").replace("\r\n", "\n"),
        certificate("c").replace("\r\n", "\n").replace('\n', "\r\n"),
        certificate("d").trim_end().to_owned(),
        format!("Certificate:\n  Data: \u{e9}\n{}\n\n", certificate("e")),
    ];
    let create = CreateDeviceRequest {
        certificates: texts[..3]
            .iter()
            .map(|text| create_device_request::Certificate {
                certificate_data: text.clone(),
            })
            .collect(),
        ..s.create_device(&registry.id, "late", &[])
    };
    let created = s.devices.create(s.node.ask(create)).await.unwrap();
    let late = response::<Device>(created.get_ref()).id;
    assert_eq!(add(&late, &texts[3]).await, texts[3]);
    assert_eq!(listed(&late).await, texts);

    let imported = certificate("f") + "\n# the spare one\n";
    let item = DeviceCertificate {
        device_id: early.id.clone(),
        certificate_data: imported.clone(),
        ..Default::default()
    };
    let fleet = Fleet {
        context: s.node.context.clone(),
    };
    let item = Some(Item::DeviceCertificate(item));
    let import = ImportRequest {
        dry_run: false,
        items: vec![ImportItem { item }],
    };
    fleet.import(s.node.ask(import)).await.unwrap();
    assert_eq!(listed(&early.id).await, [plain, imported]);
}
