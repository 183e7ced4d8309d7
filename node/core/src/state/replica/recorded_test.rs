//! Recorded logs give the states that release 0.6.0 computed for them, at every feature level up to 10.
//!
//! A node applies entries of earlier releases after an upgrade and during a restore, and runs beside nodes of the last release
//! during a rolling upgrade. A failure here is a fork of the replicas: make the new result depend on the newest feature level.
//! `node/docs/develop/storage-formats.md` describes how the logs were recorded.

use std::collections::BTreeSet;

use crate::{
    ids::Index,
    state::replica::{Entry, FeatureLevel, Replica},
};

/// A name, and for each entry its index, its bytes and the CRC-32C of the digest input after it.
type RecordedLog<'a> = (&'a str, Vec<(u64, &'a [u8], u32)>);

const LOGS: &[u8] = include_bytes!("../../../tests/data/logs-of-0.6.0.postcard");

#[test]
fn recorded_logs_give_the_digests_of_0_6_0() {
    let logs: Vec<RecordedLog<'_>> = postcard::from_bytes(LOGS).unwrap();
    let mut levels = BTreeSet::new();
    for (name, entries) in logs {
        let mut replica = Replica::default();
        for (index, bytes, digest) in entries {
            let (entry, level) = (Entry::decode(bytes).unwrap(), replica.level());
            assert_eq!(entry.encode(), bytes, "{name}: entry {index}");
            replica.apply(Index(index), &entry);
            let mut input = Vec::new();
            replica.write_digest_input(&mut input).unwrap();
            assert_eq!(
                crc32c::crc32c(&input),
                digest,
                "{name}: entry {index} at level {level}: {entry:?}"
            );
            levels.insert(level.0);
        }
    }
    assert!(levels.into_iter().eq(1..=FeatureLevel::RELEASE_0_6.0));
}
