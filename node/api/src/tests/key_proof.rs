//! Certificates on a server that asks for a proof of their keys.

use std::path::{Path, PathBuf};

use mainstay_proto::{
    key_proof::HEADER,
    mainstay::v1::{
        ImportItem, ImportRequest, fleet_service_server::FleetService, import_item::Item,
        item_result::Outcome,
    },
    yandex::cloud::iot::devices::v1::{device_service_server::DeviceService, *},
};
use tonic::{Code, metadata::MetadataValue};

use crate::{
    services::fleet::Fleet,
    tests::{
        test_cluster::{TestNode, refused},
        test_resources::{certificate, services_of},
    },
};

fn file(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/certificates");
    folder.join(name)
}

#[tokio::test]
async fn only_who_has_the_key_can_add_a_certificate() {
    let s = services_of(TestNode::with(|options| options.requires_key_proof = true));
    let registry = s.registry("r").await;
    let device = s.device(&registry.id, "d", &[]).await;
    let add = async |name: &str, proof: Option<Vec<u8>>| {
        let pem = std::fs::read_to_string(file(&format!("{name}.pem"))).unwrap();
        let mut request = s.node.ask(AddDeviceCertificateRequest {
            device_id: device.id.clone(),
            certificate_data: pem,
        });
        if let Some(proof) = proof {
            let proof = MetadataValue::from_bytes(&proof);
            request.metadata_mut().insert_bin(HEADER, proof);
        }
        s.devices.add_certificate(request).await
    };
    let sign = |name: &str, owner: &str| {
        let key = file(&format!("{name}.key"));
        mainstay_client::key_proof::sign(&key, owner).unwrap()
    };
    for name in ["p256", "p384", "ed25519", "rsa2048", "rsa4096"] {
        refused(
            add(name, None).await,
            Code::FailedPrecondition,
            &[HEADER, "--key-file"],
        );
        let of_another = sign(name, &registry.id);
        refused(
            add(name, Some(of_another)).await,
            Code::InvalidArgument,
            &[HEADER, &device.id],
        );
        add(name, Some(sign(name, &device.id))).await.unwrap();
    }
    let by_another_key = sign("rsa4096", &device.id);
    refused(
        add("v1-rsa2048", Some(by_another_key)).await,
        Code::InvalidArgument,
        &[HEADER],
    );

    let create = CreateDeviceRequest {
        certificates: vec![create_device_request::Certificate {
            certificate_data: certificate("x"),
        }],
        ..s.create_device(&registry.id, "x", &[])
    };
    refused(
        s.devices.create(s.node.ask(create)).await,
        Code::FailedPrecondition,
        &["certificates", "create the resource first"],
    );
    let fleet = Fleet {
        context: s.node.context.clone(),
    };
    let import = async |device: &Device, certificate_data: String| {
        let certificate = Item::DeviceCertificate(DeviceCertificate {
            device_id: device.id.clone(),
            certificate_data,
            ..DeviceCertificate::default()
        });
        let items = [Item::Device(device.clone()), certificate];
        let request = ImportRequest {
            dry_run: false,
            items: items.map(|item| ImportItem { item: Some(item) }).into(),
        };
        let imported = fleet.import(s.node.ask(request)).await.unwrap();
        let mut imported = imported.into_inner();
        (imported.results.remove(1), imported.without_credentials)
    };
    let other = s.device(&registry.id, "other", &[]).await;
    let (refused, without_credentials) = import(&other, certificate("y")).await;
    assert_eq!(refused.outcome(), Outcome::Invalid);
    assert!(refused.reason.contains("api.require_key_proof"));
    assert_eq!(without_credentials, [other.id]);
    // An export that is imported once more changes nothing, so it needs no proof.
    let known = std::fs::read_to_string(file("p256.pem")).unwrap();
    let (unchanged, without_credentials) = import(&device, known).await;
    assert_eq!(unchanged.outcome(), Outcome::Unchanged);
    assert!(without_credentials.is_empty());
}
