//! For tests: the services of all kinds of resources over one replica, and short ways to call them.

use std::collections::BTreeMap;

use mainstay_proto::yandex::cloud::{
    iot::broker::v1::Broker,
    iot::devices::v1::{
        device_service_server::DeviceService, registry_service_server::RegistryService, *,
    },
    operation::{Operation, operation::Result as Done},
};
use prost::{Message, Name};

use crate::{
    services::{operations::OperationHandler, resources::ResourceService},
    tests::test_cluster::{FOLDER, TestNode},
};

pub(super) const PASSWORD: &str = "Passw0rd-of-14";

pub(super) struct Services {
    pub(super) node: TestNode,
    pub(super) registries: ResourceService<Registry>,
    pub(super) devices: ResourceService<Device>,
    pub(super) brokers: ResourceService<Broker>,
    pub(super) operations: OperationHandler,
}

pub(super) fn services() -> Services {
    services_of(TestNode::new())
}

pub(super) fn services_of(node: TestNode) -> Services {
    let context = || node.context.clone();
    Services {
        registries: ResourceService::new(context()),
        devices: ResourceService::new(context()),
        brokers: ResourceService::new(context()),
        operations: OperationHandler { context: context() },
        node,
    }
}

pub(super) fn response<T: Message + Name + Default>(operation: &Operation) -> T {
    assert!(operation.done);
    match &operation.result {
        Some(Done::Response(any)) => {
            assert_eq!(any.type_url, T::type_url());
            T::decode(&any.value[..]).unwrap()
        }
        other => panic!("no response: {other:?}"),
    }
}

pub(super) fn metadata<T: Message + Name + Default>(operation: &Operation) -> T {
    let any = operation.metadata.as_ref().unwrap();
    assert_eq!(any.type_url, T::type_url());
    T::decode(&any.value[..]).unwrap()
}

pub(super) fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()))
        .collect()
}

pub(super) fn certificate(name: &str) -> String {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.self_signed(&key).unwrap().pem()
}

impl Services {
    pub(super) fn create_registry(&self, name: &str) -> CreateRegistryRequest {
        CreateRegistryRequest {
            folder_id: FOLDER.into(),
            name: name.into(),
            ..Default::default()
        }
    }

    pub(super) async fn registry(&self, name: &str) -> Registry {
        let request = self.node.ask(self.create_registry(name));
        response(self.registries.create(request).await.unwrap().get_ref())
    }

    pub(super) fn create_device(
        &self,
        registry: &str,
        name: &str,
        aliases: &[(&str, &str)],
    ) -> CreateDeviceRequest {
        CreateDeviceRequest {
            registry_id: registry.into(),
            name: name.into(),
            topic_aliases: map(aliases),
            ..Default::default()
        }
    }

    pub(super) async fn device(
        &self,
        registry: &str,
        name: &str,
        aliases: &[(&str, &str)],
    ) -> Device {
        let request = self.node.ask(self.create_device(registry, name, aliases));
        response(self.devices.create(request).await.unwrap().get_ref())
    }

    pub(super) async fn add_password(
        &self,
        id: &str,
        password: &str,
    ) -> Result<tonic::Response<Operation>, tonic::Status> {
        let request = AddRegistryPasswordRequest {
            registry_id: id.into(),
            password: password.into(),
        };
        self.registries.add_password(self.node.ask(request)).await
    }

    pub(super) async fn add_certificate(
        &self,
        id: &str,
        pem: &str,
    ) -> Result<tonic::Response<Operation>, tonic::Status> {
        let request = AddDeviceCertificateRequest {
            device_id: id.into(),
            certificate_data: pem.into(),
        };
        self.devices.add_certificate(self.node.ask(request)).await
    }
}
