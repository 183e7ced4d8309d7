//! What a run did that its results do not show. The library gives functions no state, so it is kept for the thread.
//!
//! Unlike an error, an observation cannot be hidden by `?`, `//` or `try`.

use std::cell::RefCell;

#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The first field that the run read from a message that lacks it.
    pub missing_field: Option<String>,
    /// An assignment or a deletion looked for a field in bytes.
    pub has_skipped_bytes: bool,
    /// The paths that are being collected looked for a field in bytes.
    pub(crate) has_indexed_bytes: bool,
}

thread_local! {
    static OF_RUN: RefCell<Observations> = RefCell::default();
}

impl Observations {
    /// Returns those of this thread since the last call.
    #[must_use]
    pub fn take() -> Self {
        OF_RUN.take()
    }

    pub(crate) fn update(change: impl FnOnce(&mut Self)) {
        OF_RUN.with_borrow_mut(change);
    }
}
