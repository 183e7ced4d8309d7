//! The digest of a replica's state.

use std::{fmt, io};

use mainstay_core::state::replica::Replica;

use crate::{
    runtime::tasks::ThrottledWriter,
    storage::backup_file::{StateDigest, StateHasher},
};

/// SHA-256 of [`Replica::write_digest_input`]. Another algorithm needs a new [`Replica::DIGEST_VERSION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub(super) StateDigest);

impl Digest {
    /// Blocks: it reads the whole state, with the contents that are on disk.
    pub(super) fn of(replica: &Replica) -> io::Result<Self> {
        let mut hasher = StateHasher::default();
        replica.write_digest_input(&mut ThrottledWriter::new(&mut hasher))?;
        Ok(Self(hasher.finish()))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::Index;

    use super::*;
    use crate::cluster::raft::markers::MARKER;

    /// The core pins the input for larger states.
    #[test]
    fn marker_and_digest_are_stable_across_releases() {
        assert_eq!(*MARKER.encode(), [4, 1, 0, 0, 0, 0]);
        let mut replica = Replica::default();
        assert_eq!(replica.apply(Index(7), &MARKER).effects, []);
        assert_eq!(
            (
                Replica::DIGEST_VERSION,
                Digest::of(&replica).unwrap().to_string()
            ),
            (
                1,
                "ae1d0e9d365b434b884b26bbf6ed98407f313a93a2f56478d2a3cfbe6677798e".to_owned()
            )
        );
    }
}
