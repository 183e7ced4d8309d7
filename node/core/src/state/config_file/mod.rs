//! What the cluster knows of the files that `apply` reads: the versions of the watched file, the objects that it manages, and
//! the deletions and limits that wait for messages to be delivered. All of it needs feature level 9.

mod command;
mod managed;
mod object;
mod watched_file;

pub(crate) use command::FileLock;
pub use command::{FileCommand, ObjectChange};
pub(crate) use managed::Record;
pub use managed::{Deferral, FileDevice, HandEdit, ManagedObjects};
pub use object::{ObjectKey, ObjectValues, OmittedKeys};
pub use watched_file::{
    AppliedVersion, Digest, FileCopy, NodeFile, NodeReport, Start, VersionState, WatchedFile,
};
