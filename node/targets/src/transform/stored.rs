//! Stores a transform behind its integration's target, since the other settings cannot gain a field.

use mainstay_core::state::integrations::EncodedTarget;
use prost::Message;

/// Follows the other fields of a stored target, with a number that is reserved there.
#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(string, tag = "1001")]
    program: String,
}

/// Empty if the integration has no transform.
pub fn program(target: &EncodedTarget) -> String {
    Stored::decode(target.0.clone()).map_or_else(|_| String::new(), |stored| stored.program)
}

/// The same target with another transform, or without one.
pub fn with_program(target: &EncodedTarget, new: &str) -> EncodedTarget {
    let old = Stored {
        program: program(target),
    };
    let mut bytes = target.0[..target.0.len() - old.encoded_len()].to_vec();
    let program = new.to_owned();
    bytes.extend(Stored { program }.encode_to_vec());
    EncodedTarget(bytes.into())
}
