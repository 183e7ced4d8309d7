//! Reads a request that does not come from the API's port, such as a part of a seed file, by the rules of the JSON binding.

use prost::{Message, Name};
use prost_reflect::DynamicMessage;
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

    /// Checks the names, types and limits of fields.
    pub fn read<T: Name + Default>(&self, object: &Map<String, Json>) -> Result<T, Status> {
        let method = self.method_of::<T>()?;
        let mut message = DynamicMessage::new(method.input.clone());
        gateway::fill(&mut message, object, "").map_err(Violations::into_status)?;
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
