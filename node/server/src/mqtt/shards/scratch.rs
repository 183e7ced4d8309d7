//! Memory that the rounds of a shard use again.

/// Buffers that all connections share.
pub(super) struct Scratch {
    pub(super) read: Box<[u8]>,
    pub(super) plain: Vec<u8>,
    pub(super) cipher: Vec<u8>,
}
