//! Bugs that a run can plant, to show that the simulation finds them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use mainstay_core::{
    ids::Index,
    state::replica::{Entry, Replica},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A restarted leader resumes its term: the log fork of 0.1.0 and 0.2.0.
    LeaderRestore,
    NoCloneGuard,
    AppendAcknowledgedBeforeSync,
    VoteAcknowledgedBeforeSync,
    /// Conflicting entries stay in the log.
    LostTruncation,
    ShortenedLogAccepted,
    /// Snapshots lack the names of nodes.
    FieldOmittedFromSnapshots,
}

impl Bug {
    pub(super) const ALL: [Self; 7] = [
        Self::LeaderRestore,
        Self::NoCloneGuard,
        Self::AppendAcknowledgedBeforeSync,
        Self::VoteAcknowledgedBeforeSync,
        Self::LostTruncation,
        Self::ShortenedLogAccepted,
        Self::FieldOmittedFromSnapshots,
    ];
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    /// The newest entry at each index, from which a state without names is built.
    static ENTRIES: RefCell<BTreeMap<u64, Entry>> = const { RefCell::new(BTreeMap::new()) };
}

/// For the next run on this thread.
pub(super) fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
    ENTRIES.take();
}

pub(crate) fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

pub(super) fn note_entry(index: u64, payload: &[u8]) {
    if is_planted(Bug::FieldOmittedFromSnapshots) {
        let mut entry = Entry::decode(payload).unwrap();
        if let Entry::NodeUp { name, .. } = &mut entry {
            *name = "".into();
        }
        ENTRIES.with_borrow_mut(|entries| entries.insert(index, entry));
    }
}

/// What a snapshot of the state at `index` contains.
pub(crate) fn state_to_snapshot(state: &Replica, index: u64) -> Replica {
    if !is_planted(Bug::FieldOmittedFromSnapshots) {
        return state.clone();
    }
    let mut state = Replica::default();
    ENTRIES.with_borrow(|entries| {
        for (index, entry) in entries.range(..=index) {
            state.apply(Index(*index), entry);
        }
    });
    state
}
