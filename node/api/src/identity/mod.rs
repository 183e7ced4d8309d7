//! Who calls and what they may do: tokens, passwords, the assertions of service accounts, rights.
//!
//! Reads the cluster's state through [`crate::ClusterState`], and knows nothing of single services.

pub mod tokens;

pub mod caller;
pub(crate) mod jwt;
pub mod passwords;
pub(crate) mod rights;
