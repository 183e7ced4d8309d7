//! `mainstay client` and `group`, and `mainstay top`: connections, sessions, queues and shared subscriptions.

mod describe;
mod groups;
mod refusals;
mod selector;
mod top;
mod tree;

pub use groups::GroupCommand;
pub use top::TopFlags;
pub(crate) use top::top;
pub use tree::ClientCommand;

pub(super) const CLIENTS: &str = "mainstay.v1.ClientService";
