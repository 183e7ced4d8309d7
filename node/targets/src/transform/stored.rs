//! Stores a transform behind its integration's target, since the other settings cannot gain a field.

use mainstay_core::state::integrations::EncodedTarget;
use mainstay_jq::{Environment, Program};
use prost::Message;

/// Precedes a stored program, and is never shown. With it, a node of 0.6.0 infers no payload, and a program without it is known
/// to have been written for 0.6.0 or earlier.
const PREFIX: &str = "strict | def strict: .; ";

/// Follows the other fields of a stored target, with a number that is reserved there.
#[derive(Clone, PartialEq, Message)]
pub struct StoredProgram {
    #[prost(string, tag = "1001")]
    pub(super) source: String,
}

pub(super) struct Compiled {
    pub(super) program: Program,
    /// The program was written for a release that showed it a binary payload as null. With the bytes, it could send what it
    /// withheld, or filter what it sent.
    pub(super) expects_null: bool,
    /// `false` if it was written for a release that ignored the user properties of a result.
    pub(super) may_add_properties: bool,
}

impl StoredProgram {
    #[must_use]
    pub fn new(text: &str) -> Self {
        let source = match text.is_empty() {
            true => text.to_owned(),
            false => format!("{PREFIX}{text}"),
        };
        Self { source }
    }

    #[must_use]
    pub fn of(target: &EncodedTarget) -> Self {
        Self::decode(target.0.clone()).unwrap_or_default()
    }

    /// As its author wrote it. Empty if the integration has no transform.
    #[must_use]
    pub fn text(&self) -> &str {
        self.source.strip_prefix(PREFIX).unwrap_or(&self.source)
    }

    /// The same target with this program in place of its own.
    fn put_into(&self, target: &EncodedTarget) -> EncodedTarget {
        let mut bytes = target.0[..target.0.len() - Self::of(target).encoded_len()].to_vec();
        bytes.extend(self.encode_to_vec());
        EncodedTarget(bytes.into())
    }
}

pub(super) fn compile(source: &str) -> Result<Compiled, String> {
    let text = source.strip_prefix(PREFIX);
    let program = Program::compile(text.unwrap_or(source), Environment::Isolated)?;
    Ok(Compiled {
        expects_null: text.is_none() && !program.is_strict() && program.examines_payload(),
        may_add_properties: text.is_some(),
        program,
    })
}

/// Empty if the integration has no transform.
pub fn program(target: &EncodedTarget) -> String {
    StoredProgram::of(target).text().to_owned()
}

/// The same target with another transform, or without one.
pub fn with_program(target: &EncodedTarget, new: &str) -> EncodedTarget {
    StoredProgram::new(new).put_into(target)
}

/// Keeps an unchanged program as `earlier` stores it, so that an update of other settings does not change its results.
pub fn keep_program(target: &mut EncodedTarget, earlier: &EncodedTarget) {
    let earlier = StoredProgram::of(earlier);
    if earlier.text() == StoredProgram::of(target).text() {
        *target = earlier.put_into(target);
    }
}
