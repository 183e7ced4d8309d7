//! The wire types of Mainstay: `internal` is spoken between nodes and on the local socket, `yandex`, `google` and
//! `mainstay` are the public API.
//!
//! Generated code, and what generation cannot say. The modules of the node that read and write these messages turn them into
//! types of their own.

mod erased;
pub mod key_proof;
pub mod rule_text;
mod secret;

pub use public::{google, mainstay, yandex};

/// Replaces a secret in responses.
pub const MASK: &str = "***";

/// The file name of a node's Unix socket in its data directory.
pub const LOCAL_SOCKET: &str = "local.sock";

/// The files of the public API as an encoded `google.protobuf.FileDescriptorSet`: imports included, and with the
/// options that bind methods to HTTP and limit fields.
pub const PUBLIC_DESCRIPTORS: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/public_descriptors.bin"));

/// The comments of the package `mainstay.v1`: file, path as in `google.protobuf.SourceCodeInfo`, and text. They are not in
/// [`PUBLIC_DESCRIPTORS`], which every process decodes.
pub static COMMENTS: &[(&str, &[i32], &str)] = include!(concat!(env!("OUT_DIR"), "/comments.rs"));

/// Packages that only Mainstay's own processes speak.
#[allow(
    missing_docs,
    missing_debug_implementations,
    unreachable_pub,
    clippy::all
)]
pub mod internal {
    /// Version 1 of the internal packages.
    pub mod v1 {
        tonic::include_proto!("mainstay.internal.v1");
    }
}

/// The packages of the public API, nested as they are named.
#[allow(
    missing_docs,
    missing_debug_implementations,
    unreachable_pub,
    clippy::all
)]
mod public {
    include!(concat!(env!("OUT_DIR"), "/public.rs"));
}

/// The response metadata in which a change reports discarded messages and suspended groups: one percent-encoded text each.
pub const WARNING_HEADER: &str = "mainstay-warning";
