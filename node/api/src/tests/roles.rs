//! What each role may do, tried with every method of the API. `node/docs/operate/tokens-and-roles.md` has the result as a table.
//!
//! What a token does not reach must look as if it did not exist: the answer for a foreign ID is that for an unknown one.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Request, Version, header};
use http_body_util::{BodyExt, Full};
use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        catalog::{
            AccessEdit, Edit, Grant, IdentitySettings, IdentityUpdate, Resource, Role,
            ServiceAccount,
        },
        integrations::{IntegrationEdit, IntegrationSettings},
    },
};
use mainstay_proto::{
    mainstay::v1::{
        CreateIntegrationRequest, CreateUserRequest, ImportItem, ImportRequest,
        ListIntegrationsRequest, SetIssuerRequest, Target, TryTransformRequest, WebhookTarget,
        import_item::Item, target,
    },
    yandex::cloud::{iot::devices::v1::Device, operation::Operation},
};
use prost::Message;
use prost_reflect::{DynamicMessage, Kind, Value};
use tonic::{Code, Status};

use crate::{
    ApiBindings,
    config::manual_page::compare,
    tests::{
        test_access::{jwt_issuer, user},
        test_cluster::{START, TestNode},
        test_resources::{PASSWORD, certificate},
    },
    transport::{
        descriptors::{Descriptors, Method},
        test_services::{builder, origin, trailers},
    },
};

/// From the one that may do least to the one that may do most, so that a refused call finds everything as it was.
const ROLES: [Role; 5] = [
    Role::Publisher,
    Role::Operator,
    Role::Viewer,
    Role::Editor,
    Role::Admin,
];
/// These authenticate the caller from the request itself, or return only addresses. Backups, files and changes of stream
/// connections and routes need an admin of all folders, and have their own tests, as have the lists of folders and routes.
const WITHOUT_ROLE: [&str; 17] = [
    "AccessService.DeleteRoute",
    "AccessService.ListRoutes",
    "AccessService.SetRoute",
    "ApiEndpointService.Get",
    "ApiEndpointService.List",
    "BackupService.Confirm",
    "BackupService.ConfirmFollower",
    "BackupService.Create",
    "BackupService.Follow",
    "FleetService.Apply",
    "FleetService.ListFolders",
    "IamTokenService.Create",
    "IamTokenService.Revoke",
    "IntegrationService.DeleteStreamConnection",
    "IntegrationService.SetStreamConnection",
    "OidcService.Exchange",
    "OidcService.Get",
];

/// These need a role on all folders; `cluster-tests/api/operations.py` calls them with each role.
const CLUSTER_WIDE: [&str; 2] = ["ClusterService", "TokenService"];

/// The IDs that a request can name.
#[derive(Debug, Default)]
struct Customer {
    folder: String,
    registry: String,
    device: String,
    broker: String,
    user: String,
    integration: String,
    account: String,
    operation: String,
}

impl Customer {
    /// IDs that nothing has.
    fn unknown(letter: char) -> Self {
        let id = |kind: char| format!("are{kind}{}", letter.to_string().repeat(16));
        Self {
            folder: format!("folder-{letter}"),
            registry: id('r'),
            device: id('d'),
            broker: id('b'),
            user: id('u'),
            integration: id('i'),
            account: id('s'),
            operation: id('o'),
        }
    }

    /// One resource of each kind in a folder of its own, and an operation.
    async fn create(node: &TestNode, api: &ApiBindings, letter: char) -> Self {
        let mut made = Self::unknown(letter);
        let id = |text: &str| text.parse::<ResourceId>().unwrap();
        let folder: FolderId = made.folder.parse().unwrap();
        for resource in [
            Resource::registry(id(&made.registry), folder.clone(), "r"),
            Resource::device(id(&made.device), id(&made.registry), "d"),
            Resource::broker(id(&made.broker), folder.clone(), "b"),
        ] {
            node.cluster.run(Edit::Create(Box::new(resource)));
        }
        let user = AccessEdit::CreateUser {
            space: SpaceId::Broker(id(&made.broker)),
            user: IdentityUpdate {
                id: id(&made.user),
                settings: IdentitySettings {
                    login: "u".into(),
                    ..Default::default()
                },
                description: None,
                passwords: None,
            },
        };
        node.cluster.run(Edit::Access(Box::new(user)));
        let filters = vec![TopicFilter::new("#").unwrap()];
        let integration = IntegrationEdit::Create {
            id: id(&made.integration),
            space: SpaceId::Broker(id(&made.broker)),
            settings: IntegrationSettings::new("i", filters, mainstay_targets::encode(&webhook())),
        };
        node.cluster.run(Edit::Integration(Box::new(integration)));
        node.cluster
            .run(Edit::AddServiceAccount(Box::new(ServiceAccount {
                id: id(&made.account),
                key: id(&made.account),
                public_key: Bytes::new(),
                name: "".into(),
                grant: Grant {
                    role: Role::Viewer,
                    folder: Some(folder),
                },
                created_at: START,
            })));
        let descriptors = Descriptors::public().unwrap();
        let path = "/yandex.cloud.iot.devices.v1.RegistryService/Disable";
        let method = descriptors.method(path).unwrap();
        let answer = call(api, method, &node.admin, made.request(method)).await;
        made.operation = Operation::decode(answer.unwrap()).unwrap().id;
        let enable = Edit::SetDisabled {
            registry: id(&made.registry),
            disabled: false,
        };
        node.cluster.run(enable);
        made
    }

    /// A request of this method about these.
    fn request(&self, method: &Method) -> Vec<u8> {
        if method.name == "Import" {
            let device = Device {
                id: "arennnnnnnnnnnnnnnnn".to_owned(),
                registry_id: self.registry.clone(),
                ..Device::default()
            };
            let item = Some(Item::Device(device));
            let items = vec![ImportItem { item }];
            let dry_run = false;
            return ImportRequest { dry_run, items }.encode_to_vec();
        }
        if method.input.name() == "CreateIntegrationRequest" {
            let request = CreateIntegrationRequest {
                broker_id: self.broker.clone(),
                name: "new".to_owned(),
                connection_events: true,
                target: Some(webhook()),
                ..Default::default()
            };
            return request.encode_to_vec();
        }
        if method.name == "TryTransform" {
            let request = TryTransformRequest {
                broker_id: self.broker.clone(),
                transform: ".".to_owned(),
                topic: "t".to_owned(),
                ..Default::default()
            };
            return request.encode_to_vec();
        }
        if method.name == "CreateUser" {
            let (space_id, user) = (self.broker.clone(), Some(user("new", &[])));
            return CreateUserRequest { space_id, user }.encode_to_vec();
        }
        if method.name == "SetIssuer" {
            let request = SetIssuerRequest {
                space_id: self.broker.clone(),
                name: "new".to_owned(),
                spec: Some(jwt_issuer(b'k')),
                update_mask: None,
            };
            return request.encode_to_vec();
        }
        if method.input.name() == "ListIntegrationsRequest" {
            let broker_id = self.broker.clone();
            return ListIntegrationsRequest {
                broker_id,
                ..Default::default()
            }
            .encode_to_vec();
        }
        let mut message = DynamicMessage::new(method.input.clone());
        if method.input.name() == "CreateStreamRequest" {
            let topics = vec![Value::String("#".to_owned())];
            message.set_field_by_name("mqtt_topics", Value::List(topics));
        }
        if method.name == "SkipMessages" {
            message.set_field_by_name("numbers", Value::List(vec![Value::I64(1)]));
        }
        for field in method.input.fields().filter(|field| !field.is_list()) {
            let in_registry = field.name() == "folder_id" && field.containing_oneof().is_some();
            let value = match field.kind() {
                Kind::String if !in_registry => Value::String(self.value(method, field.name())),
                Kind::Bytes => Value::Bytes(Bytes::from_static(b"x")),
                Kind::Enum(_) if field.name() == "action" => Value::EnumNumber(1),
                _ => continue,
            };
            message.set_field(&field, value);
        }
        message.encode_to_vec()
    }

    fn value(&self, method: &Method, field: &str) -> String {
        let value = match field {
            "folder_id" => &self.folder,
            "registry_id" => &self.registry,
            "device_id" | "resource_id" | "password_id" | "data_stream_export_id" => &self.device,
            "space_id" if method.name == "ListPresence" => &self.registry,
            "broker_id" | "space_id" => &self.broker,
            "user_id" | "principal_id" => &self.user,
            "client_id" | "reader" => "c",
            "from" | "position" if method.service.ends_with("StreamService") => "earliest",
            "integration_id" => &self.integration,
            "service_account_id" => &self.account,
            "operation_id" => &self.operation,
            "name" | "registry_name" | "device_name" | "broker_name" => "r",
            "fingerprint" => "0000000000000000000000000000000000000000",
            "password" => PASSWORD,
            "certificate_data" => return certificate("new"),
            "topic" if method.service.contains("broker") => "t",
            "topic" if method.service.ends_with("TopicService") => "t",
            "topic" if method.service.contains("Registry") => {
                return format!("$devices/{}/commands", self.device);
            }
            "topic" => "$me/device/events",
            "mqtt_topic_filter" => "$devices/+/events",
            "database" | "stream" => "s",
            "group" => "$share/g/t",
            _ => "",
        };
        value.to_owned()
    }

    /// An answer without the IDs that were asked for.
    fn without_ids(&self, answer: &Result<Bytes, Status>) -> (Code, String) {
        let Err(status) = answer else {
            return (Code::Ok, String::new());
        };
        let mut text = status.message().to_owned();
        for id in [
            &self.folder,
            &self.registry,
            &self.device,
            &self.broker,
            &self.user,
            &self.integration,
            &self.account,
            &self.operation,
        ] {
            text = text.replace(id.as_str(), "ID");
        }
        (status.code(), text)
    }
}

fn webhook() -> Target {
    let url = "http://hooks.invalid/".to_owned();
    Target {
        kind: Some(target::Kind::Webhook(WebhookTarget {
            url,
            ..Default::default()
        })),
    }
}

async fn call(
    api: &ApiBindings,
    method: &Method,
    token: &str,
    message: Vec<u8>,
) -> Result<Bytes, Status> {
    let mut framed = vec![0];
    framed.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    framed.extend(message);
    let request = Request::post(&method.path)
        .version(Version::HTTP_2)
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .body(Full::new(Bytes::from(framed)))
        .unwrap();
    let (head, answer) = api.answer(request, origin()).await.into_parts();
    let answer = answer.collect().await.unwrap();
    let status = Status::from_header_map(trailers(&head.headers, &answer)).unwrap();
    if status.code() != Code::Ok {
        return Err(status);
    }
    Ok(answer.to_bytes().slice(5..))
}

/// Whether each role may use a method in its folder.
async fn roles_of(method: &Method) -> [bool; ROLES.len()] {
    let node = TestNode::new();
    node.cluster.raise_level();
    let api = node.context.add_to(builder().await).build().unwrap();
    let own = Customer::create(&node, &api, 'a').await;
    let foreign = Customer::create(&node, &api, 'b').await;
    let unknown = Customer::unknown('c');
    let mut may = [false; ROLES.len()];
    for (role, may) in ROLES.into_iter().zip(&mut may) {
        let token = node.token(role, Some(&own.folder));
        let mut answers = Vec::new();
        for customer in [&foreign, &unknown] {
            let answer = call(&api, method, &token, customer.request(method)).await;
            answers.push(customer.without_ids(&answer));
        }
        let (name, role) = (&method.path, role.label());
        assert_eq!(
            answers[0], answers[1],
            "{name} as {role}: foreign and unknown"
        );
        // An import answers for each item.
        let is_import = method.name == "Import";
        let code = if is_import { Code::Ok } else { Code::NotFound };
        assert_eq!(answers[0].0, code, "{name} as {role}");
        let answer = call(&api, method, &token, own.request(method)).await;
        let code = answer.as_ref().map_or_else(Status::code, |_| Code::Ok);
        // These come before the right is looked at, so that the request would show nothing.
        let is_early = [Code::InvalidArgument, Code::Unauthenticated, Code::Internal];
        assert!(!is_early.contains(&code), "{name} as {role}: {answer:?}");
        *may = code != Code::PermissionDenied;
    }
    may
}

#[tokio::test]
async fn the_manual_has_what_each_role_may_do() {
    let mut rows: BTreeMap<(String, [bool; ROLES.len()]), Vec<String>> = BTreeMap::new();
    for method in Descriptors::public().unwrap().methods() {
        let service = method.service.rsplit('.').next().unwrap().to_owned();
        let is_ours = ["iot", "mainstay", "operation", "iam", "endpoint"];
        if !is_ours.iter().any(|part| method.service.contains(part))
            || CLUSTER_WIDE.contains(&&*service)
            || WITHOUT_ROLE.contains(&&*format!("{service}.{}", method.name))
        {
            continue;
        }
        let may = roles_of(method).await;
        rows.entry((service, may))
            .or_default()
            .push(method.name.clone());
    }
    compare("operate/tokens-and-roles.md", |page| {
        let (before, rest) = page
            .split_once("| service | methods |")
            .expect("the table of roles");
        let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
        let names: Vec<&str> = ROLES.iter().rev().map(|role| role.label()).collect();
        let mut table = format!("| service | methods | {} |\n", names.join(" | "));
        table += &format!("| --- | --- |{}\n", " --- |".repeat(ROLES.len()));
        for ((service, may), methods) in &rows {
            let cells = may.iter().rev().map(|may| if *may { "yes" } else { "no" });
            let cells: Vec<&str> = cells.collect();
            table += &format!(
                "| `{service}` | {} | {} |\n",
                methods.join(", "),
                cells.join(" | ")
            );
        }
        format!("{before}{table}\n{after}")
    });
}
