//! Whether a request that has the idempotency key of a kept operation is the one that was done.
//!
//! Nothing is stored for it. Each method compares its fields with what the operation returned and with what the resource
//! has; a credential that was removed since cannot be compared.

use mainstay_core::state::{
    catalog::{Operation, Password},
    replica::Replica,
};
use prost::Message;
use prost_types::Any;
use tonic::Status;

use crate::context::change_method::part_of;

/// The request beside the one that was done.
pub(crate) enum Comparison<'a> {
    Same,
    /// This field is another one.
    Differs(&'a str),
    /// The same if each requested password is among the stored ones, which takes hashing.
    ByPassword(Vec<&'a [u8]>, Vec<Password>),
}

impl<'a> Comparison<'a> {
    pub(crate) fn of(field: &'a str, is_same: bool) -> Self {
        if is_same {
            Self::Same
        } else {
            Self::Differs(field)
        }
    }
}

/// `fields` has the name of each field, and whether it is the same.
pub(crate) fn first_difference<'a, const N: usize>(fields: [(&'a str, bool); N]) -> Comparison<'a> {
    let other = fields.into_iter().find(|(_, is_same)| !is_same);
    other.map_or(Comparison::Same, |(field, _)| Comparison::Differs(field))
}

/// Whether a later operation with this description changed the same part of the resource.
pub(crate) fn is_superseded(state: &Replica, kept: &Operation, description: &str) -> bool {
    let (newest_first, part) = (state.operations().list(kept.resource, None), part_of(kept));
    let mut later = newest_first.take_while(|one| one.id != kept.id);
    later.any(|one| *one.description == *description && part_of(one) == part)
}

/// For methods that take nothing but the ID of a resource, which is compared for all.
pub(crate) fn by_id_alone<'a>(_: &Replica, _: &Operation) -> Result<Comparison<'a>, Status> {
    Ok(Comparison::Same)
}

/// What a kept operation returned.
pub(crate) fn response<T: Message + Default>(kept: &Operation) -> Result<T, Status> {
    let any = Any::decode(&kept.response[..]);
    any.and_then(|any| T::decode(&any.value[..]))
        .map_err(|_| Status::internal("a stored operation is malformed"))
}
