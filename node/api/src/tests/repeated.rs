//! One idempotency key: the same request again has its answer, another one is refused.

use mainstay_core::{
    ids::ResourceId,
    state::{catalog::Edit, replica::Outcome},
    time::WallTime,
};
use mainstay_proto::yandex::cloud::{
    iot::devices::v1::{
        device_service_server::DeviceService, registry_service_server::RegistryService, *,
    },
    operation::Operation,
};
use prost_types::FieldMask;
use tonic::{Code, Response, Status};

use crate::{
    cluster_state::ClusterState,
    tests::{
        test_cluster::{START, keyed, refused},
        test_resources::{PASSWORD, Services, certificate, map, response, services},
    },
};

const OTHER_PASSWORD: &str = "Passw0rd-of-15!";

type Answer = Result<Response<Operation>, Status>;
type Change<'a> = &'a dyn Fn(&mut CreateDeviceRequest);

/// The second answer has to be that of the first request.
#[track_caller]
fn same(first: &Answer, second: Answer) {
    let first = first.as_ref().unwrap().get_ref();
    assert_eq!(second.unwrap().get_ref(), first);
}

#[track_caller]
fn other(answer: Answer, field: &str) {
    let words = ["idempotency-key", "another", field];
    refused(answer, Code::InvalidArgument, &words);
}

impl Services {
    /// Later than all that was done.
    fn wait(&self, seconds: i64) {
        let now = WallTime(START.0 + seconds * 1_000_000_000);
        self.node.cluster.set_now(now);
    }

    async fn create_with_key(&self, request: CreateDeviceRequest) -> Answer {
        self.devices
            .create(keyed("k", self.node.ask(request)))
            .await
    }
}

#[tokio::test]
async fn another_creation_with_the_key_names_the_field() {
    let s = services();
    let registry = s.registry("r").await;
    let (pem, second_pem) = (certificate("d"), certificate("e"));
    let certificates = |pems: &[&String]| {
        let pems = pems.iter().map(|pem| create_device_request::Certificate {
            certificate_data: (*pem).clone(),
        });
        pems.collect::<Vec<_>>()
    };
    let request = CreateDeviceRequest {
        description: "x".into(),
        labels: map(&[("a", "1"), ("b", "2")]),
        certificates: certificates(&[&pem]),
        password: PASSWORD.into(),
        ..s.create_device(&registry.id, "d", &[("a/", "$devices/{id}/")])
    };
    let first = s.create_with_key(request.clone()).await;
    same(&first, s.create_with_key(request.clone()).await);
    let second_registry = s.registry("s").await.id;
    let changes: [(&str, Change<'_>); 10] = [
        ("registry_id", &|r| {
            r.registry_id.clone_from(&second_registry)
        }),
        ("name", &|r| r.name = "e".into()),
        ("description", &|r| r.description.clear()),
        ("labels", &|r| r.labels = map(&[("a", "1")])),
        ("topic_aliases", &|r| {
            r.topic_aliases = map(&[("a/", "$devices/{id}")])
        }),
        ("certificate", &|r| {
            r.certificates = certificates(&[&second_pem])
        }),
        ("certificate", &|r| {
            r.certificates = certificates(&[&pem, &second_pem])
        }),
        ("certificate", &|r| r.certificates.clear()),
        ("password", &|r| r.password = OTHER_PASSWORD.into()),
        ("password", &|r| r.password.clear()),
    ];
    for (field, change) in changes {
        let mut changed = request.clone();
        change(&mut changed);
        other(s.create_with_key(changed).await, field);
    }

    // What became of the device since is no matter.
    s.wait(1);
    let device: Device = response(first.as_ref().unwrap().get_ref());
    let update = UpdateDeviceRequest {
        device_id: device.id.clone(),
        name: "renamed".into(),
        ..Default::default()
    };
    s.devices.update(s.node.ask(update)).await.unwrap();
    s.add_certificate(&device.id, &second_pem).await.unwrap();
    same(&first, s.create_with_key(request.clone()).await);
    let list = ListDeviceCertificatesRequest {
        device_id: device.id.clone(),
    };
    let listed = s.devices.list_certificates(s.node.ask(list)).await.unwrap();
    for one in &listed.get_ref().certificates {
        let delete = DeleteDeviceCertificateRequest {
            device_id: device.id.clone(),
            fingerprint: one.fingerprint.to_uppercase(),
        };
        s.devices
            .delete_certificate(s.node.ask(delete))
            .await
            .unwrap();
    }
    let list = ListDevicePasswordsRequest {
        device_id: device.id.clone(),
    };
    let listed = s.devices.list_passwords(s.node.ask(list)).await.unwrap();
    let delete = DeleteDevicePasswordRequest {
        device_id: device.id.clone(),
        password_id: listed.get_ref().passwords[0].id.clone(),
    };
    s.devices.delete_password(s.node.ask(delete)).await.unwrap();
    same(&first, s.create_with_key(request.clone()).await);
    let delete = DeleteDeviceRequest {
        device_id: device.id,
    };
    s.devices.delete(s.node.ask(delete)).await.unwrap();
    same(&first, s.create_with_key(request).await);
}

/// An earlier release gave the first credentials of a resource times of their own.
#[tokio::test]
async fn a_creation_by_an_earlier_release_is_known_again() {
    let s = services();
    let registry = s.registry("r").await;
    let pem = certificate("d");
    let request = CreateDeviceRequest {
        certificates: vec![create_device_request::Certificate {
            certificate_data: pem,
        }],
        password: PASSWORD.into(),
        ..s.create_device(&registry.id, "d", &[])
    };
    let first = s.create_with_key(request.clone()).await;
    let device: Device = response(first.as_ref().unwrap().get_ref());
    let owner: ResourceId = device.id.parse().unwrap();
    let state = s.node.cluster.newest();
    let made = state.catalog().get(&owner).unwrap();
    let later = WallTime(made.created_at.0 + 1);
    let (mut password, mut certificate) = (made.passwords[0].clone(), made.certificates[0].clone());
    (password.created_at, certificate.created_at) = (later, later);
    let fingerprint = certificate.fingerprint;
    for edit in [
        Edit::RemovePassword {
            owner,
            password: password.id,
        },
        Edit::AddPassword { owner, password },
        Edit::RemoveCertificate { owner, fingerprint },
        Edit::AddCertificate { owner, certificate },
    ] {
        let outcome = s.node.cluster.run(edit);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    same(&first, s.create_with_key(request.clone()).await);
    let changed = CreateDeviceRequest {
        password: OTHER_PASSWORD.into(),
        ..request
    };
    other(s.create_with_key(changed).await, "password");
}

#[tokio::test]
async fn another_update_with_the_key_is_not_answered_as_done() {
    let s = services();
    let registry = s.registry("r").await;
    let update = |paths: &[&str]| UpdateRegistryRequest {
        registry_id: registry.id.clone(),
        update_mask: Some(FieldMask {
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        }),
        description: "d".into(),
        labels: map(&[("a", "1")]),
        log_options: Some(LogOptions {
            min_level: 3,
            ..Default::default()
        }),
        ..Default::default()
    };
    let ask = |request| s.registries.update(keyed("k", s.node.ask(request)));
    let paths = ["description", "log_options.min_level"];
    let first = ask(update(&paths)).await;
    let later = UpdateRegistryRequest {
        description: "later".into(),
        ..update(&["description"])
    };
    s.registries.update(s.node.ask(later)).await.unwrap();
    same(&first, ask(update(&paths)).await);
    let changed = UpdateRegistryRequest {
        description: "e".into(),
        ..update(&paths)
    };
    other(ask(changed).await, "description");
    let mut changed = update(&paths);
    changed.log_options.as_mut().unwrap().min_level = 4;
    other(ask(changed).await, "log_options.min_level");
    other(ask(update(&["labels"])).await, "labels");
    other(ask(update(&[])).await, "name");
    other(ask(update(&["status"])).await, "update_mask");
}

#[tokio::test]
async fn another_credential_or_export_with_the_key_is_refused() {
    let s = services();
    let id = s.registry("r").await.id;
    let password = |password: &str| {
        let request = AddRegistryPasswordRequest {
            registry_id: id.clone(),
            password: password.into(),
        };
        s.registries.add_password(keyed("p", s.node.ask(request)))
    };
    let first = password(PASSWORD).await;
    same(&first, password(PASSWORD).await);
    other(password(OTHER_PASSWORD).await, "password");
    let added: RegistryPassword = response(first.as_ref().unwrap().get_ref());
    let delete = |password_id: &str| {
        let request = DeleteRegistryPasswordRequest {
            registry_id: id.clone(),
            password_id: password_id.into(),
        };
        s.registries
            .delete_password(keyed("d", s.node.ask(request)))
    };
    let deleted = delete(&added.id).await;
    same(&deleted, delete(&added.id).await);
    other(delete(&id).await, "password_id");
    // Nobody can tell any more which password it was.
    same(&first, password(PASSWORD).await);

    let (pem, second_pem) = (certificate("a"), certificate("b"));
    let add = |pem: &str| {
        let request = AddRegistryCertificateRequest {
            registry_id: id.clone(),
            certificate_data: pem.into(),
        };
        s.registries
            .add_certificate(keyed("c", s.node.ask(request)))
    };
    let first = add(&pem).await;
    same(&first, add(&pem).await);
    other(add(&second_pem).await, "certificate");
    let added: RegistryCertificate = response(first.as_ref().unwrap().get_ref());
    let delete = |fingerprint: &str| {
        let request = DeleteRegistryCertificateRequest {
            registry_id: id.clone(),
            fingerprint: fingerprint.into(),
        };
        let request = keyed("e", s.node.ask(request));
        s.registries.delete_certificate(request)
    };
    let deleted = delete(&added.fingerprint).await;
    same(&deleted, delete(&added.fingerprint.to_uppercase()).await);
    other(delete("ab").await, "fingerprint");

    let export = |stream: &str| {
        let request = AddDataStreamExportRequest {
            registry_id: id.clone(),
            name: "e".into(),
            stream: stream.into(),
            ..Default::default()
        };
        let request = keyed("x", s.node.ask(request));
        s.registries.add_data_stream_export(request)
    };
    let first = export("one").await;
    same(&first, export("one").await);
    other(export("two").await, "stream");
    let delete = |export: &str| {
        let request = DeleteDataStreamExportRequest {
            registry_id: id.clone(),
            data_stream_export_id: export.into(),
        };
        let request = keyed("y", s.node.ask(request));
        s.registries.delete_data_stream_export(request)
    };
    let added: DataStreamExport = response(first.as_ref().unwrap().get_ref());
    let deleted = delete(&added.id).await;
    same(&deleted, delete(&added.id).await);
    other(delete(&id).await, "data_stream_export_id");
}

#[tokio::test]
async fn a_change_of_before_is_answered_only_once_all_nodes_have_it() {
    let s = services();
    let registry = s.registry("r").await;
    let request = s.create_device(&registry.id, "d", &[]);
    let first = s.create_with_key(request.clone()).await;
    s.node.cluster.set_others_lag(true);
    let second = s.create_with_key(request.clone()).await;
    refused(second, Code::Unavailable, &["quorum"]);
    s.node.cluster.set_others_lag(false);
    same(&first, s.create_with_key(request).await);
}

#[tokio::test]
async fn a_creation_is_known_again_though_a_later_change_has_an_earlier_time() {
    let s = services();
    let registry = s.registry("r").await;
    s.wait(10);
    let request = CreateDeviceRequest {
        password: PASSWORD.into(),
        ..s.create_device(&registry.id, "d", &[])
    };
    let first = s.create_with_key(request.clone()).await;
    let device: Device = response(first.as_ref().unwrap().get_ref());
    s.wait(5);
    let list = ListDevicePasswordsRequest {
        device_id: device.id.clone(),
    };
    let passwords = s.devices.list_passwords(s.node.ask(list)).await.unwrap();
    let delete = DeleteDevicePasswordRequest {
        device_id: device.id,
        password_id: passwords.get_ref().passwords[0].id.clone(),
    };
    s.devices.delete_password(s.node.ask(delete)).await.unwrap();
    same(&first, s.create_with_key(request).await);
}
