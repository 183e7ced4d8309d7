//! A folder of export files as a stream of groups: a resource with its certificates and passwords.
//!
//! Files are read piece by piece, so that memory does not grow with the fleet but for the aliases and passwords of a
//! registry. What is wrong is collected with its position, and reading goes on: `array` and `passwords`
//! count lines, `element` finds the line of a field.

mod access;
mod aliases;
mod array;
mod certificates;
mod element;
mod findings;
mod folder;
mod group;
mod layout;
mod login;
mod owner;
mod passwords;
mod position;
mod rows;
mod table;
mod unicode;
mod walk;

#[cfg(test)]
mod passwords_test;
#[cfg(test)]
mod source_test;

pub(super) use access::{AccessEntry, AccessItem, AccessKey};
pub(super) use findings::{Findings, MAX_PROBLEMS, MissingItem};
pub(super) use folder::Folder;
pub(super) use group::{Entry, Group, ItemKind};
pub(crate) use login::is_strong_password;
pub(super) use owner::UserName;
pub(super) use passwords::{PasswordList, Passwords};
pub(super) use position::{Position, Problem};
pub(super) use walk::Walk;
