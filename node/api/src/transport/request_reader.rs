//! Reads a request that does not come from the API's port, such as a part of a seed file, by the rules of the JSON binding.

use mainstay_core::{limits::parse_size, time::parse_duration};
use prost::{Message, Name};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Map, Value as Json};
use tonic::Status;

use super::{
    descriptors::{Descriptors, Error, Method},
    gateway,
    validate::{Validator, Violations, shown},
};

const DURATION_FORMS: &str =
    r#"whole numbers with the units d, h, m, s or ms, such as "7d" or "1h30m""#;
const SIZE_FORMS: &str = r#"a size such as "1GiB", "500MB" or 1048576"#;

#[derive(Debug)]
pub(crate) struct RequestReader {
    descriptors: Descriptors,
    validator: Validator,
}

impl RequestReader {
    pub(crate) fn new() -> Result<Self, Error> {
        let descriptors = Descriptors::public()?;
        let validator = Validator::new(&descriptors)?;
        Ok(Self {
            descriptors,
            validator,
        })
    }

    /// Checks the names, types and limits of fields. Durations and sizes may have the units of the command line.
    pub(crate) fn read<T: Name + Default>(&self, object: &Map<String, Json>) -> Result<T, Status> {
        let method = self.method_of::<T>()?;
        let mut message = DynamicMessage::new(method.input.clone());
        let mut object = object.clone();
        resolve_units(&method.input, &mut object, "").map_err(Violations::into_status)?;
        gateway::fill(&mut message, &object, "").map_err(Violations::into_status)?;
        let bytes = message.encode_to_vec();
        self.validator.check(method, &bytes)?;
        T::decode(&bytes[..]).map_err(|error| Status::internal(error.to_string()))
    }

    /// Checks the limits of fields.
    pub(crate) fn check<T: Name>(&self, request: &T) -> Result<(), Status> {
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

/// Rewrites `"7d"` and `"4MiB"` in the forms of the JSON binding. `prefix` is the path of the object.
fn resolve_units(
    message: &MessageDescriptor,
    object: &mut Map<String, Json>,
    prefix: &str,
) -> Result<(), Violations> {
    for (name, json) in object {
        let Some(field) = gateway::named(message, name) else {
            continue;
        };
        let path = format!("{prefix}{name}");
        let is_size = field.name().split('_').any(|word| word == "bytes");
        let (resolved, expected) = match (field.kind(), &mut *json) {
            (Kind::Message(inner), Json::Object(object)) => {
                resolve_units(&inner, object, &format!("{path}."))?;
                continue;
            }
            (Kind::Message(inner), Json::String(_) | Json::Number(_))
                if inner.full_name() == "google.protobuf.Duration" =>
            {
                (json.as_str().and_then(duration), DURATION_FORMS)
            }
            (Kind::Int64, Json::String(text)) if is_size => {
                let bytes = parse_size(text).map(|bytes| bytes.to_string());
                (
                    bytes.or_else(|| is_number(text).then(|| text.clone())),
                    SIZE_FORMS,
                )
            }
            _ => continue,
        };
        let found = json.as_str().map_or_else(|| json.to_string(), shown);
        let refused = || Violations::one(path, format!("expected {expected}, found {found}"));
        *json = Json::String(resolved.ok_or_else(refused)?);
    }
    Ok(())
}

/// The binding's own form, such as `1.5s`, stays as it is.
fn duration(text: &str) -> Option<String> {
    match parse_duration(text) {
        Some(time) => Some(format!("{}.{:03}s", time.as_secs(), time.subsec_millis())),
        None => text
            .strip_suffix('s')
            .is_some_and(is_number)
            .then(|| text.to_owned()),
    }
}

fn is_number(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(f64::is_finite)
}
