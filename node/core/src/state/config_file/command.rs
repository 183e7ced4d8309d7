//! The commands by which a file changes the cluster. None of them discards a message.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, LogPosition, ResourceId, SpaceId},
    state::{
        catalog::Edit,
        config_file::{FileCopy, NodeReport, ObjectKey, OmittedKeys, Start},
    },
    time::WallTime,
};

/// A `version` is the position of a `Begin`. A command is stale once another version has begun. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileCommand {
    Report(NodeReport),
    /// Stale unless the copy is due, or an operator has confirmed it.
    Begin(FileCopy, Start),
    /// Records what the version lists, and what it no longer lists.
    Manage {
        version: LogPosition,
        listed: Vec<(ObjectKey, OmittedKeys)>,
        unlisted: Vec<ObjectKey>,
        /// All registries and brokers with `prune = true`.
        pruned: Vec<SpaceId>,
    },
    /// `Unchanged` if the object was edited by hand after the file, or if its deletion is deferred.
    Change {
        /// For a file that is not the watched one: the position of its `Lock`, or `None`.
        version: Option<LogPosition>,
        at: WallTime,
        object: ObjectKey,
        change: ObjectChange,
    },
    Finish {
        version: LogPosition,
    },
    /// Continues what is deferred for an object, as far as its messages allow.
    Resolve {
        at: WallTime,
        object: ObjectKey,
    },
    /// Begins a run of any file; stale while another one holds the lock. These two need feature level 10.
    Lock {
        run: ResourceId,
    },
    Unlock {
        run: ResourceId,
    },
}

/// Makes files apply one after the other. Another run can take it once the holder's incarnation has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileLock {
    pub(crate) run: ResourceId,
    pub(crate) holder: Incarnation,
    pub(crate) position: LogPosition,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectChange {
    /// The file lists the object, which cancels what is deferred for it.
    Write(Vec<Edit>),
    /// Deletes the object, or defers that. A device is only disabled, from feature level 11.
    Prune,
}

impl FileCommand {
    /// How many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        postcard::serialized_size(self).unwrap_or_default()
    }

    pub fn grows(&self) -> bool {
        match self {
            Self::Change {
                change: ObjectChange::Write(edits),
                ..
            } => edits.iter().any(Edit::grows),
            _ => false,
        }
    }
}
