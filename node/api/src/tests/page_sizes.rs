//! No page of any list is larger than clients of gRPC take, however many entries are asked for.

use mainstay_core::{
    ids::ResourceId,
    state::{
        catalog::{Alias, Edit, Resource},
        replica::Outcome,
    },
};
use mainstay_proto::yandex::cloud::iot::{
    broker::v1::{ListBrokersRequest, broker_service_server::BrokerService},
    devices::v1::{
        device_service_server::DeviceService, list_devices_request::Id,
        registry_service_server::RegistryService, *,
    },
};
use prost::Message;
use prost_types::FieldMask;
use tonic::{Response, Status};

use crate::{
    runtime::random,
    tests::{
        test_cluster::{FOLDER, TestNode},
        test_resources::{response, services_of},
    },
};

/// What clients of gRPC read unless told otherwise.
const MOST: usize = 4 * 1024 * 1024;
/// Labels of a resource as the API allows them: 64 with 126 bytes.
const LABELS: usize = 64;

/// Reads all pages by their tokens; gives how many there are, and their entries.
async fn read<T: Message, F: Future<Output = Result<Response<T>, Status>>, E>(
    ask: impl Fn(String) -> F,
    take: impl Fn(T) -> (Vec<E>, String),
) -> (usize, Vec<E>) {
    let (mut pages, mut all, mut token) = (0, Vec::new(), String::new());
    loop {
        let page = ask(token).await.unwrap().into_inner();
        assert!(page.encoded_len() < MOST, "{} bytes", page.encoded_len());
        let (entries, next) = take(page);
        pages += 1;
        all.extend(entries);
        token = next;
        if token.is_empty() {
            return (pages, all);
        }
    }
}

fn id() -> ResourceId {
    random::resource_id().unwrap()
}

#[tokio::test]
async fn every_list_ends_its_pages_in_time() {
    let s = services_of(TestNode::with(|options| options.device_aliases = 100));
    let create = |mut resource: Resource, aliases: usize| {
        let own = resource.id;
        let labels = (0..LABELS).map(|n| (format!("{n:a>63}").into(), "v".repeat(63).into()));
        resource.settings.labels = labels.collect();
        let aliases = (0..aliases).map(|n| Alias {
            alias: format!("{own}{n:a>1000}").into(),
            prefix: format!("$devices/{own}/{}", "p".repeat(900)).into(),
        });
        resource.settings.aliases = aliases.collect();
        let outcome = s.node.cluster.run(Edit::Create(Box::new(resource)));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    let folder: mainstay_core::ids::FolderId = FOLDER.parse().unwrap();
    let (registry, device) = (id(), id());
    create(Resource::registry(registry, folder.clone(), ""), 0);
    create(Resource::device(device, registry, ""), 100);
    for _ in 1..25 {
        create(Resource::device(id(), registry, ""), 100);
    }
    for _ in 0..550 {
        create(Resource::registry(id(), folder.clone(), ""), 0);
        create(Resource::broker(id(), folder.clone(), ""), 0);
    }

    for place in [
        Id::RegistryId(registry.to_string()),
        Id::FolderId(FOLDER.into()),
    ] {
        let ask = |page_token| {
            s.devices.list(s.node.ask(ListDevicesRequest {
                id: Some(place.clone()),
                page_size: 20_000,
                page_token,
                device_view: DeviceView::Full.into(),
            }))
        };
        let (pages, devices) = read(ask, |page| (page.devices, page.next_page_token)).await;
        assert_eq!((pages, devices.len()), (2, 25));
    }
    let ask = |page_token| {
        s.registries.list(s.node.ask(ListRegistriesRequest {
            folder_id: FOLDER.into(),
            page_size: 20_000,
            page_token,
        }))
    };
    let (pages, registries) = read(ask, |page| (page.registries, page.next_page_token)).await;
    assert_eq!((pages, registries.len()), (2, 551));
    let ask = |page_token| {
        s.brokers.list(s.node.ask(ListBrokersRequest {
            folder_id: FOLDER.into(),
            page_size: 20_000,
            page_token,
        }))
    };
    let (pages, brokers) = read(ask, |page| (page.brokers, page.next_page_token)).await;
    assert_eq!((pages, brokers.len()), (2, 550));
    let ask = |page_token| {
        let request = ListDeviceTopicAliasesRequest {
            registry_id: registry.to_string(),
            page_size: 20_000,
            page_token,
        };
        s.registries.list_device_topic_aliases(s.node.ask(request))
    };
    let (pages, aliases) = read(ask, |page| (page.aliases, page.next_page_token)).await;
    assert_eq!((pages, aliases.len()), (2, 2_500));

    // Each operation has the whole device. All are of one moment, and still in their order.
    for n in 0..25 {
        let update = UpdateDeviceRequest {
            device_id: device.to_string(),
            update_mask: Some(FieldMask {
                paths: vec!["description".into()],
            }),
            description: format!("{n}"),
            ..Default::default()
        };
        s.devices.update(s.node.ask(update)).await.unwrap();
    }
    let ask = |page_token| {
        let request = ListDeviceOperationsRequest {
            device_id: device.to_string(),
            page_size: 20_000,
            page_token,
            ..Default::default()
        };
        s.devices.list_operations(s.node.ask(request))
    };
    let (pages, operations) = read(ask, |page| (page.operations, page.next_page_token)).await;
    assert_eq!(pages, 2);
    let described = operations
        .iter()
        .map(|one| response::<Device>(one).description);
    let newest_first = (0..25).rev().map(|n| format!("{n}"));
    assert!(described.eq(newest_first));
}
