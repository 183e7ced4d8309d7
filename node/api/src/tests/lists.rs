//! Pages, aliases and deletion in the resource services, over one replica.

use std::collections::BTreeSet;

use mainstay_core::{
    state::catalog::{Edit, Resource, Role},
    time::WallTime,
};
use mainstay_proto::yandex::cloud::{
    iot::devices::v1::{
        device_service_server::DeviceService, list_devices_request::Id,
        registry_service_server::RegistryService, *,
    },
    operation::operation::Result as Done,
};
use prost_types::FieldMask;
use tonic::Code;

use crate::{
    context::paging::PageRequest,
    tests::{
        test_cluster::{FOLDER, START, refused, with},
        test_resources::{PASSWORD, map, response, services},
    },
};

#[tokio::test]
async fn aliases_keep_their_rules() {
    let s = services();
    let registry = s.registry("r").await;
    let device = s
        .device(&registry.id, "d", &[("my/alias/", "$devices/{id}/")])
        .await;
    assert_eq!(
        device.topic_aliases["my/alias/"],
        format!("$devices/{}/", device.id)
    );
    let create = |aliases: &[(&str, &str)]| s.node.ask(s.create_device(&registry.id, "", aliases));
    let own = "$devices/{id}/events";
    for (alias, prefix, code, word) in [
        ("my/", own, Code::AlreadyExists, "my/alias/"),
        ("my/alias/2/", own, Code::AlreadyExists, "my/alias/2/"),
        ("", own, Code::InvalidArgument, "empty"),
        ("$me/x", own, Code::InvalidArgument, "$"),
        ("a/+", own, Code::InvalidArgument, "+"),
        (
            "x",
            "$devices/are00000000000000000/events",
            Code::InvalidArgument,
            "$devices/",
        ),
        (
            "x",
            "$monitoring/{id}/json",
            Code::InvalidArgument,
            "$devices/",
        ),
        ("x", "$devices/{id}x", Code::InvalidArgument, "$devices/"),
    ] {
        let result = s.devices.create(create(&[(alias, prefix)])).await;
        refused(result, code, &["topic_aliases", word]);
    }
    // Names without the $ by which other devices publish, now or later.
    let other = format!("devices/{}/", device.id);
    let later = "devices/are00000000000000000/";
    for alias in ["d", "devices/", "devices/a", &other, later, "registries/"] {
        let result = s.devices.create(create(&[(alias, own)])).await;
        refused(result, Code::AlreadyExists, &["topic_aliases", alias]);
    }
    // Names that are no ID, also one of as many characters, and one that begins like an ID.
    for alias in [
        "devices/kitchen/",
        "devices/livingroomthermostat/",
        "devices/area-1",
    ] {
        s.devices.create(create(&[(alias, own)])).await.unwrap();
    }
    let clash = s.devices.create(create(&[("a", own), ("ab", own)])).await;
    refused(clash, Code::AlreadyExists, &["\"a\"", "\"ab\""]);
    s.devices
        .create(create(&[
            ("my/alias1/", own),
            ("my/alias2/", own),
            ("my/ali/", own),
        ]))
        .await
        .unwrap();
    let many: Vec<String> = (0..6).map(|n| format!("m{n}")).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|alias| (alias.as_str(), own)).collect();
    s.devices.create(create(&many[..5])).await.unwrap();
    refused(
        s.devices.create(create(&many)).await,
        Code::FailedPrecondition,
        &["at most 5", "found 6"],
    );
    let update = |aliases, paths: &[&str]| UpdateDeviceRequest {
        device_id: device.id.clone(),
        update_mask: Some(FieldMask {
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        }),
        topic_aliases: aliases,
        ..Default::default()
    };
    let request = update(map(&[("n/", own)]), &["topic_aliases"]);
    let after: Device = response(
        s.devices
            .update(s.node.ask(request))
            .await
            .unwrap()
            .get_ref(),
    );
    assert_eq!((after.topic_aliases.len(), after.name.as_str()), (1, "d"));
    let request = update(map(&[]), &["log_options"]);
    refused(
        s.devices.update(s.node.ask(request)).await,
        Code::InvalidArgument,
        &["topic_aliases"],
    );
}

#[tokio::test]
async fn a_deleted_registry_is_gone_with_its_devices_when_the_answer_comes() {
    let s = services();
    let registry = s.registry("r").await;
    let mut devices = Vec::new();
    for _ in 0..300 {
        devices.push(s.device(&registry.id, "", &[]).await.id);
    }
    let delete = || {
        s.node.ask(DeleteRegistryRequest {
            registry_id: registry.id.clone(),
        })
    };
    let operation = s.registries.delete(delete()).await.unwrap().into_inner();
    match operation.result {
        Some(Done::Response(any)) => {
            assert_eq!(any.type_url, "type.googleapis.com/google.protobuf.Empty")
        }
        other => panic!("{other:?}"),
    }
    refused(
        s.registries.delete(delete()).await,
        Code::NotFound,
        &[&registry.id],
    );
    let get = GetDeviceRequest {
        device_id: devices[299].clone(),
        ..Default::default()
    };
    refused(s.devices.get(s.node.ask(get)).await, Code::NotFound, &[]);
}

#[tokio::test]
async fn what_is_being_deleted_is_shown_so_and_takes_no_change() {
    let s = services();
    let registry = s.registry("r").await;
    let device = s.device(&registry.id, "d", &[]).await;
    s.node.cluster.run(Edit::Delete {
        id: registry.id.parse().unwrap(),
    });
    let get = GetRegistryRequest {
        registry_id: registry.id.clone(),
    };
    let shown = s
        .registries
        .get(s.node.ask(get))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(shown.status, i32::from(registry::Status::Deleting));
    let get = GetDeviceRequest {
        device_id: device.id.clone(),
        ..Default::default()
    };
    let shown = s.devices.get(s.node.ask(get)).await.unwrap().into_inner();
    assert_eq!(shown.status, i32::from(device::Status::Deleting));
    refused(
        s.add_password(&registry.id, PASSWORD).await,
        Code::FailedPrecondition,
        &["being deleted"],
    );
    let create = s.create_device(&registry.id, "e", &[]);
    refused(
        s.devices.create(s.node.ask(create)).await,
        Code::FailedPrecondition,
        &["being deleted"],
    );
    let delete = DeleteRegistryRequest {
        registry_id: registry.id,
    };
    refused(
        s.registries.delete(s.node.ask(delete)).await,
        Code::FailedPrecondition,
        &["being deleted"],
    );
}

#[tokio::test]
async fn pages_of_devices_join_while_others_come_and_go() {
    let s = services();
    let registry = s.registry("r").await;
    let other = s.registry("r2").await;
    let mut stay = BTreeSet::new();
    for _ in 0..25 {
        stay.insert(s.device(&registry.id, "", &[]).await.id);
        stay.insert(s.device(&other.id, "", &[]).await.id);
    }
    let mut passing = s.device(&registry.id, "", &[]).await.id;
    for id in [
        Id::FolderId(FOLDER.into()),
        Id::RegistryId(registry.id.clone()),
    ] {
        let (mut seen, mut token) = (Vec::new(), String::new());
        loop {
            let list = ListDevicesRequest {
                id: Some(id.clone()),
                page_size: 7,
                page_token: token,
                ..Default::default()
            };
            let page = s.devices.list(s.node.ask(list)).await.unwrap().into_inner();
            assert!(page.devices.len() <= 7);
            seen.extend(page.devices.into_iter().map(|device| device.id));
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
            assert!(token.len() <= 100, "{token}");
            let delete = DeleteDeviceRequest { device_id: passing };
            s.devices.delete(s.node.ask(delete)).await.unwrap();
            passing = s.device(&registry.id, "", &[]).await.id;
        }
        let set: BTreeSet<String> = seen.iter().cloned().collect();
        assert_eq!(set.len(), seen.len(), "none comes twice");
        let expected = match id {
            Id::FolderId(_) => stay.len(),
            Id::RegistryId(_) => stay.len() / 2,
        };
        assert_eq!(set.intersection(&stay).count(), expected, "none is lost");
    }
    let list = ListDevicesRequest {
        id: Some(Id::RegistryId(registry.id)),
        page_token: "x".into(),
        ..Default::default()
    };
    refused(
        s.devices.list(s.node.ask(list)).await,
        Code::InvalidArgument,
        &["page_token"],
    );
}

#[tokio::test]
async fn pages_of_aliases_and_operations_join() {
    let s = services();
    let registry = s.registry("r").await;
    let long = "x".repeat(900);
    for n in 0..6 {
        let (a, b) = (format!("{long}{n}a"), format!("{long}{n}b"));
        s.device(
            &registry.id,
            "",
            &[(&a, "$devices/{id}"), (&b, "$devices/{id}/events")],
        )
        .await;
    }
    let (mut seen, mut token) = (Vec::new(), String::new());
    loop {
        let list = ListDeviceTopicAliasesRequest {
            registry_id: registry.id.clone(),
            page_size: 5,
            page_token: token,
        };
        let page = s
            .registries
            .list_device_topic_aliases(s.node.ask(list))
            .await
            .unwrap()
            .into_inner();
        seen.extend(page.aliases.into_iter().map(|alias| alias.alias));
        token = page.next_page_token;
        assert!(token.len() <= 100);
        if token.is_empty() {
            break;
        }
    }
    assert_eq!(seen.len(), 12);
    assert!(seen.is_sorted());
    for n in 0..5 {
        s.node.cluster.set_now(WallTime(START.0 + n));
        s.add_password(&registry.id, PASSWORD).await.unwrap();
    }
    let list = |token: String, filter: &str| ListRegistryOperationsRequest {
        registry_id: registry.id.clone(),
        page_size: 4,
        page_token: token,
        filter: filter.into(),
    };
    let first = s
        .registries
        .list_operations(s.node.ask(list(String::new(), "")))
        .await
        .unwrap()
        .into_inner();
    let rest = s
        .registries
        .list_operations(s.node.ask(list(first.next_page_token, "")))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((first.operations.len(), rest.operations.len()), (4, 2));
    assert_eq!(rest.next_page_token, "");
    let times: Vec<_> = first
        .operations
        .iter()
        .map(|one| one.created_at.unwrap().nanos)
        .collect();
    assert!(
        times.is_sorted_by(|a, b| a >= b),
        "the newest first: {times:?}"
    );
    let filter = "description = \"Create registry\"";
    let found = s
        .registries
        .list_operations(s.node.ask(list(String::new(), filter)))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(found.operations.len(), 1);
    let wrong = s
        .registries
        .list_operations(s.node.ask(list(String::new(), "done")))
        .await;
    refused(wrong, Code::InvalidArgument, &["filter"]);
}

#[tokio::test]
async fn a_page_token_shows_nothing_of_another_folder() {
    let s = services();
    let here = s.registry("r").await;
    for _ in 0..3 {
        s.device(&here.id, "", &[]).await;
    }
    let elsewhere = CreateRegistryRequest {
        folder_id: "other".to_owned(),
        ..s.create_registry("r")
    };
    let elsewhere = s.registries.create(s.node.ask(elsewhere)).await.unwrap();
    let elsewhere: Registry = response(elsewhere.get_ref());
    s.device(&elsewhere.id, "theirs", &[]).await;
    let viewer = s.node.token(Role::Viewer, Some(FOLDER));
    let list = |page_token: String| {
        let request = ListDevicesRequest {
            id: Some(Id::FolderId(FOLDER.to_owned())),
            page_size: 1,
            page_token,
            ..Default::default()
        };
        s.devices.list(with(&viewer, request))
    };
    // What a client can make by hand: the check of the token has no secret.
    let place = format!("{}{}", elsewhere.id, "a".repeat(20));
    let page = PageRequest {
        list: "devices of a folder",
        of: FOLDER,
        size: 1,
        token: "",
    };
    let forged = page
        .read(|_| Ok(()), |_| 0..2, |_| place.clone().into_bytes(), |_| 1)
        .unwrap()
        .1;
    let seen = list(forged).await.unwrap().into_inner();
    assert!(
        seen.devices
            .iter()
            .all(|device| device.registry_id == here.id)
    );
    // The registry at which a page ended moves to another folder, under its ID.
    let first = list(String::new()).await.unwrap().into_inner();
    let (id, name) = (here.id.parse().unwrap(), "moved");
    s.registries
        .delete(s.node.ask(DeleteRegistryRequest {
            registry_id: here.id.clone(),
        }))
        .await
        .unwrap();
    let moved = Resource::registry(id, "other".parse().unwrap(), name);
    s.node.cluster.run(Edit::Create(Box::new(moved)));
    s.device(&here.id, "theirs", &[]).await;
    let next = list(first.next_page_token).await.unwrap().into_inner();
    assert_eq!(next.devices, []);
}
