//! `--retained-from`: reads the retained messages of a running Mosquitto, and stores those that a broker lacks.

mod origin;
mod reader;
mod store;

pub(super) use origin::Origin;
pub(super) use reader::{Snapshot, read};
pub(super) use store::store;
