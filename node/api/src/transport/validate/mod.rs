//! The limits of fields, once for every request of either binding and before any handler.
//!
//! Generic over the descriptors' options: required, length, pattern, value, size, map_key, exactly_one. What only a
//! catalog knows (that an ID exists, that a password is good) is not checked here.

mod range;
mod rules;
#[cfg(test)]
mod validate_test;
mod violation;
mod walk;

use tonic::Status;

pub(crate) use self::violation::shown;
pub(super) use self::violation::{Violations, is_secret};
use self::{
    rules::Table,
    walk::{ELEMENTS, Stop, Walk},
};
use super::descriptors::{Descriptors, Error, Method};

/// Checks requests against the limits of all methods.
#[derive(Debug)]
pub(super) struct Validator {
    table: Table,
}

impl Validator {
    /// Reads the limits.
    ///
    /// # Errors
    ///
    /// One that it could not check.
    pub(super) fn new(descriptors: &Descriptors) -> Result<Self, Error> {
        let inputs = descriptors.methods().map(|method| &method.input);
        let table = Table::build(&descriptors.pool, inputs)?;
        Ok(Self { table })
    }

    /// Checks one encoded request.
    ///
    /// # Errors
    ///
    /// INVALID_ARGUMENT that names each field, its value unless it is a secret, and the rule.
    pub(super) fn check(&self, method: &Method, message: &[u8]) -> Result<(), Status> {
        let Some(index) = self.table.index(method.input.full_name()) else {
            return Err(Status::internal("the method has no validation rules"));
        };
        let mut walk = Walk::new(&self.table);
        match walk.message(index, message, "", 0) {
            Ok(()) if walk.found.is_empty() => Ok(()),
            Ok(()) => Err(walk.found.into_status()),
            Err(Stop::Malformed) => Err(Status::invalid_argument(format!(
                "the request is not a {}",
                method.input.name()
            ))),
            Err(Stop::TooMany) => Err(Status::invalid_argument(format!(
                "the request has more than {ELEMENTS} list elements"
            ))),
        }
    }
}
