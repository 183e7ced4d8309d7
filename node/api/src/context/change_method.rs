//! The names of a method that changes something, derived from its request's type.
//!
//! The API names all messages of a method alike. So the operation of an `AddDevicePasswordRequest` has the metadata
//! `AddDevicePasswordMetadata`, which has to be in the same `.proto` file. Its first field is the ID of the resource. Its second, if it has one, is the ID of what
//! was added or removed.

use mainstay_core::{ids::ResourceId, state::catalog::Operation};
use prost::{Message, Name};
use prost_types::Any;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeMethod {
    package: &'static str,
    /// `AddDevicePassword`.
    name: &'static str,
}

/// The fields that the metadata of all methods have.
#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(string, tag = "1")]
    resource: String,
    #[prost(string, tag = "2")]
    part: String,
}

impl ChangeMethod {
    /// The method that takes a `T`.
    pub(crate) fn of<T: Name>() -> Self {
        Self {
            package: T::PACKAGE,
            name: T::NAME.strip_suffix("Request").unwrap_or(T::NAME),
        }
    }

    /// Whether it changes nothing.
    pub(crate) fn is_read(self) -> bool {
        self.name.starts_with("Get") || self.name.starts_with("List")
    }

    /// Whether it replaces settings of a registry, device or broker.
    pub(crate) fn is_resource_update(self) -> bool {
        self.name.starts_with("Update") && self.package.starts_with("yandex.")
    }

    /// `Add device password`, as the operation says it.
    pub(crate) fn description(self) -> String {
        let mut text = String::new();
        for letter in self.name.chars() {
            if letter.is_uppercase() && !text.is_empty() {
                text.push(' ');
                text.push(letter.to_ascii_lowercase());
            } else {
                text.push(letter);
            }
        }
        text
    }

    /// `devices.AddDevicePassword`, as the audit line says it.
    pub(crate) fn event(self) -> String {
        let package = self.package.trim_start_matches("yandex.cloud.iot.");
        format!("{}.{}", package.trim_end_matches(".v1"), self.name)
    }

    /// The operation's metadata; `part` is a password, certificate, export or integration of the resource, or empty.
    pub(crate) fn metadata(self, resource: ResourceId, part: String) -> Any {
        let fields = Metadata {
            resource: resource.to_string(),
            part,
        };
        Any {
            type_url: format!("type.googleapis.com/{}.{}Metadata", self.package, self.name),
            value: fields.encode_to_vec(),
        }
    }
}

/// The password, certificate, export or integration that a kept operation changed; empty if it was none.
pub(crate) fn part_of(kept: &Operation) -> String {
    let metadata = Any::decode(&kept.metadata[..]);
    let metadata = metadata.and_then(|any| Metadata::decode(&any.value[..]));
    metadata.map(|metadata| metadata.part).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mainstay_proto::yandex::cloud::iot::{
        broker::v1::DeleteBrokerRequest, devices::v1::AddDataStreamExportRequest,
    };
    use prost_reflect::Kind;

    use super::*;
    use crate::transport::descriptors::Descriptors;

    #[test]
    fn a_method_is_described_by_its_name() {
        let export = ChangeMethod::of::<AddDataStreamExportRequest>();
        assert_eq!(export.description(), "Add data stream export");
        assert_eq!(export.event(), "devices.AddDataStreamExport");
        let broker = ChangeMethod::of::<DeleteBrokerRequest>();
        assert_eq!(broker.event(), "broker.DeleteBroker");
    }

    #[test]
    fn the_metadata_of_all_methods_have_the_expected_names_and_fields() {
        let descriptors = Descriptors::public().unwrap();
        // Without its metadata an operation could not be written as JSON.
        let changes = descriptors.methods().filter(|method| {
            method.service != "yandex.cloud.operation.OperationService"
                && method.output.name() == "Operation"
        });
        let mut count = 0;
        for method in changes {
            let request = method.input.full_name();
            let name = request.replace("Request", "Metadata");
            let metadata = descriptors.pool.get_message_by_name(&name).unwrap();
            let fields: Vec<_> = metadata.fields().collect();
            assert!((1..=2).contains(&fields.len()), "{name}");
            for (field, number) in fields.iter().zip(1..) {
                assert_eq!((field.number(), field.kind()), (number, Kind::String));
            }
            let kinds = [
                "registry_id",
                "device_id",
                "broker_id",
                "resource_id",
                "connection_id",
                "user_id",
                "space_id",
            ];
            assert!(kinds.contains(&fields[0].name()), "{name}");
            count += 1;
        }
        assert_eq!(count, 7 * 3 + 4 + 11 + 11 + 7);
    }
}
