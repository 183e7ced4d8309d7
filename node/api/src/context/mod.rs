//! What the services share: [`api_context::ApiContext`], the way to change a resource, and the texts and messages that
//! all of them use. It imports no service.

pub mod audit;

pub(crate) mod access_conflict;
pub mod api_context;
pub(crate) mod authenticated_request;
pub(crate) mod change_method;
pub(crate) mod changed_fields;
pub(crate) mod command_line;
pub(crate) mod conflict;
pub(crate) mod consequences;
pub(crate) mod etag;
pub(crate) mod field_mask;
pub(crate) mod managed;
pub(crate) mod node_services;
pub(crate) mod paging;
pub(crate) mod permissions;
pub(crate) mod prose;
pub(crate) mod repeated_request;
pub(crate) mod resource_kind;
pub(crate) mod secret_lookalikes;
pub(crate) mod sorted_list;
pub(crate) mod split_group;
pub(crate) mod stalls;
pub(crate) mod to_proto;
pub(crate) mod topic_argument;
pub(crate) mod topic_message;
