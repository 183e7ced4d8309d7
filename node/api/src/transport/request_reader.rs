//! Reads a request that does not come from the API's port, such as a part of a seed file, by the rules of the JSON binding.

use mainstay_core::{limits::parse_size, time::parse_duration};
use prost::{Message, Name};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Map, Value as Json};
use tonic::Status;

use super::{
    descriptors::{Descriptors, Error, Method},
    gateway,
    validate::{Validator, Violations},
};

#[derive(Debug)]
pub struct RequestReader {
    descriptors: Descriptors,
    validator: Validator,
}

impl RequestReader {
    pub fn new() -> Result<Self, Error> {
        let descriptors = Descriptors::public()?;
        let validator = Validator::new(&descriptors)?;
        Ok(Self {
            descriptors,
            validator,
        })
    }

    /// Checks the names, types and limits of fields. Durations and sizes may have the units of the command line.
    pub fn read<T: Name + Default>(&self, object: &Map<String, Json>) -> Result<T, Status> {
        let method = self.method_of::<T>()?;
        let mut message = DynamicMessage::new(method.input.clone());
        let mut object = object.clone();
        resolve_units(&method.input, &mut object);
        gateway::fill(&mut message, &object, "").map_err(Violations::into_status)?;
        let bytes = message.encode_to_vec();
        self.validator.check(method, &bytes)?;
        T::decode(&bytes[..]).map_err(|error| Status::internal(error.to_string()))
    }

    /// Checks the limits of fields.
    pub fn check<T: Name>(&self, request: &T) -> Result<(), Status> {
        self.validator
            .check(self.method_of::<T>()?, &request.encode_to_vec())
    }

    fn method_of<T: Name>(&self) -> Result<&Method, Status> {
        let mut methods = self.descriptors.methods();
        let method = methods.find(|method| method.input.full_name() == T::full_name());
        let method =
            method.ok_or_else(|| Status::internal("no method accepts this request type"))?;
        Ok(method)
    }
}

/// Rewrites `"7d"` and `"4MiB"` in the forms of the JSON binding, which reports whatever is left.
fn resolve_units(message: &MessageDescriptor, object: &mut Map<String, Json>) {
    for (name, json) in object {
        let Some(field) = gateway::named(message, name) else {
            continue;
        };
        let resolved = match (field.kind(), &mut *json) {
            (Kind::Message(inner), Json::Object(object)) => {
                resolve_units(&inner, object);
                None
            }
            (Kind::Message(inner), Json::String(text))
                if inner.full_name() == "google.protobuf.Duration" =>
            {
                let duration = parse_duration(text);
                duration.map(|time| format!("{}.{:03}s", time.as_secs(), time.subsec_millis()))
            }
            (Kind::Int64, Json::String(text)) if field.name().ends_with("_bytes") => {
                parse_size(text).map(|bytes| bytes.to_string())
            }
            _ => None,
        };
        if let Some(text) = resolved {
            *json = Json::String(text);
        }
    }
}
