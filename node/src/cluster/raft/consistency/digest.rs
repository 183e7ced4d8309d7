//! The digest of a replica's state.

use std::{
    fmt,
    io::{self, Write},
};

use mainstay_core::state::replica::Replica;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

/// SHA-256 of [`Replica::write_digest_input`]. Another algorithm needs a new [`Replica::DIGEST_VERSION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub(super) [u8; SHA256_OUTPUT_LEN]);

impl Digest {
    /// Blocks: it reads the whole state, with the contents that are on disk.
    pub(super) fn of(replica: &Replica) -> io::Result<Self> {
        let mut hasher = Hasher(Context::new(&SHA256));
        replica.write_digest_input(&mut hasher)?;
        let mut digest = [0; SHA256_OUTPUT_LEN];
        digest.copy_from_slice(hasher.0.finish().as_ref());
        Ok(Self(digest))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

struct Hasher(Context);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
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
