//! Who may publish and subscribe to which topic.
//!
//! For a PUBLISH, [`publish()`] returns a [`Permit`] with the canonical topic. For a SUBSCRIBE, [`subscribe()`] returns
//! the canonical filters that the client may read, and the [`TopicForm`](crate::state::catalog::TopicForm) in which it
//! asked. The shards call both, for wills too. Nothing here keeps state: registries and devices are looked up in the
//! catalog that it is given.
//!
//! For a user they return what rules can allow at most; the caller then applies its
//! [`Permissions`](crate::state::catalog::Permissions). Users and roles are stored in `state/catalog`, and edited in
//! `state/replica/apply/users.rs`.

mod check;
mod intersect;
mod publish;
mod stream;
mod subscribe;

#[cfg(test)]
mod access_test;

pub use check::{AccessCheck, check};
pub(crate) use publish::{LastPermit, Retention};
pub use publish::{Permit, publish};
pub use stream::StreamFilter;
pub(crate) use stream::UnreadableFilter;
pub use subscribe::{DeniedFilter, GrantedFilters, subscribe};
