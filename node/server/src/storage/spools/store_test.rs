//! The chunk store on a disk that can lose power, fill up and fail.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_core::{
    ids::LogPosition,
    state::spools::{Chunk, ChunkInfo, SpoolId},
    time::ClusterTime,
};

use super::{ChunkFiles, ChunkStore};
use crate::storage::raft_log::{
    Folder, Index, LEAVE_FREE,
    fake_disk::{FakeDisk, RandomNumbers, TornWrite},
};

const BYTES: u32 = 2_000;

fn data(number: u8) -> Bytes {
    vec![number + 1; BYTES as usize].into()
}

fn info(number: u8) -> ChunkInfo {
    ChunkInfo {
        partition: SpoolId(LogPosition(0x400)).partition(),
        first: number.into(),
        records: 1,
        bytes: BYTES,
        time: ClusterTime(0),
        checksum: crc32c::crc32c(&data(number)),
    }
}

/// As apply gives it.
fn sealed(number: u8) -> Arc<Chunk> {
    Arc::new(Chunk::new(info(number), Some(data(number))))
}

/// As a snapshot gives it.
fn named(number: u8) -> Arc<Chunk> {
    Arc::new(Chunk::new(info(number), None))
}

fn empty() -> (FakeDisk, ChunkStore) {
    let disk = FakeDisk::default();
    let store = ChunkStore::new(disk.folder());
    (disk, store)
}

fn keep(store: &ChunkStore, chunks: &[Arc<Chunk>]) -> ChunkFiles {
    store.keep_all(chunks.iter()).unwrap()
}

fn files_after_sweep(disk: &FakeDisk, store: &ChunkStore) -> usize {
    store.sweep().unwrap();
    disk.list().len()
}

#[test]
fn a_chunk_moves_from_memory_to_a_file_of_a_fixed_name_without_a_sync() {
    let ((disk, store), chunk) = (empty(), sealed(17));
    store.queue(&chunk);
    store.queue(&sealed(1));
    store.write_queued().unwrap();
    assert_eq!((chunk.in_memory(), chunk.read()), (None, Ok(data(17))));
    let checksum = info(17).checksum;
    let name = format!("0000000000000400-0-0-0000000000000011-{checksum:08x}.chunk");
    assert_eq!(disk.content(&name), data(17));
    assert_eq!(disk.list(), [name], "the other was consumed meanwhile");
    assert_eq!(disk.file_syncs(), 0);
}

#[test]
fn a_chunk_stays_in_memory_during_a_shortage_and_leaves_room_for_the_log() {
    let ((disk, store), chunk) = (empty(), sealed(0));
    store.queue(&chunk);
    let is_written = || {
        store.write_queued().unwrap();
        assert_eq!(chunk.read(), Ok(data(0)));
        chunk.in_memory().is_none()
    };
    disk.set_capacity(LEAVE_FREE.0 + u64::from(BYTES) - 1);
    assert!(!is_written());
    assert!(store.keep(&chunk).unwrap_err().is_shortage());
    disk.set_capacity(u64::MAX);
    disk.set_too_many_files(true);
    assert!(!is_written());
    disk.set_too_many_files(false);
    assert!(is_written());
}

#[test]
fn a_file_is_deleted_only_when_no_state_and_no_snapshot_has_it() {
    let (disk, store) = empty();
    let mut state = vec![sealed(0), sealed(1), sealed(2)];
    store.pin(Index(5), &keep(&store, &state[..1]));
    keep(&store, &state);
    assert_eq!(files_after_sweep(&disk, &store), 3);
    state.drain(..2);
    assert_eq!(files_after_sweep(&disk, &store), 2);
    store.pin(Index(9), &keep(&store, &state));
    assert_eq!(files_after_sweep(&disk, &store), 2, "9 is not durable yet");
    store.unpin_before(Index(9));
    drop(state);
    assert_eq!(files_after_sweep(&disk, &store), 1);
    assert_eq!(store.read(&info(2)).unwrap(), Some(data(2)));
    assert_eq!(store.read(&info(0)).unwrap(), None);
    drop(store);
    assert_eq!(disk.list().len(), 1, "an exit deletes nothing");
}

#[test]
fn fetched_chunks_are_kept_for_the_next_attempt() {
    let (disk, store) = empty();
    let first = store.expect(Index(5), &[info(0), info(1)]);
    first[0].write_fetched(&data(0)).unwrap();
    first[1].write_fetched(&data(1)).unwrap();
    drop(first);
    assert_eq!(files_after_sweep(&disk, &store), 2);
    let second = store.expect(Index(8), &[info(1), info(2)]);
    assert!(second[0].is_present() && !second[1].is_present() && store.lost().is_empty());
    drop(second);
    assert_eq!(files_after_sweep(&disk, &store), 1);
    // The node has caught up by the log instead.
    store.unpin_before(Index(9));
    assert_eq!(files_after_sweep(&disk, &store), 0);
}

#[test]
fn synced_files_survive_a_power_cut_and_a_start_removes_the_others() {
    let (disk, store) = empty();
    disk.replace("notes", b"not ours").unwrap();
    store.sync(&keep(&store, &[sealed(0), sealed(1)])).unwrap();
    keep(&store, &[sealed(2)]);
    for seed in 0..20 {
        let cut = FakeDisk::power_cut(&disk.events(), TornWrite::Sectors, &mut RandomNumbers(seed));
        let (store, state) = (ChunkStore::new(cut.folder()), [named(0), named(1)]);
        keep(&store, &state);
        store.remove_leftovers().unwrap();
        assert_eq!(state.map(|chunk| chunk.read()), [Ok(data(0)), Ok(data(1))]);
        assert_eq!(cut.list().len(), 3, "{:?}", cut.list());
    }
}

#[test]
fn missing_and_damaged_files_are_lost_until_they_are_repaired() {
    let (disk, store) = empty();
    let files = keep(&store, &[sealed(0), sealed(1), sealed(2)]);
    disk.remove(&files[0].name()).unwrap();
    disk.set_content(&files[1].name(), vec![2; 100]);
    disk.set_content(&files[2].name(), data(9).into());

    let store = ChunkStore::new(disk.folder());
    let state = [named(0), named(1), named(2)];
    store.sync(&keep(&store, &state)).unwrap();
    assert_eq!(store.lost().len(), 2, "a start checks only lengths");
    assert!(state.iter().all(|chunk| chunk.read().is_err()));
    assert_eq!(store.lost().len(), 3);
    for (number, file) in (0..).zip(store.lost()) {
        file.write_fetched(&data(number)).unwrap();
        assert_eq!(state[usize::from(number)].read(), Ok(data(number)));
    }
    assert!(store.lost().is_empty());
}

#[test]
fn a_power_cut_during_a_repair_leaves_no_torn_file() {
    let (disk, store) = empty();
    let file = store.keep(&named(0)).unwrap();
    file.write_fetched(&data(0)).unwrap();
    let events = disk.events();
    for (end, seed) in (0..=events.len()).flat_map(|end| (0..20).map(move |seed| (end, seed))) {
        let cut = FakeDisk::power_cut(&events[..end], TornWrite::Sectors, &mut RandomNumbers(seed));
        match cut.read(&file.name()) {
            Ok(found) => assert_eq!(found, data(0)),
            Err(_) => assert!(end < events.len()),
        }
    }
}

#[test]
fn too_many_open_files_are_no_damage() {
    let ((disk, store), chunk) = (empty(), sealed(0));
    let files = keep(&store, &[Arc::clone(&chunk)]);
    disk.set_too_many_files(true);
    assert!(chunk.read().is_err() && store.read(&info(0)).is_err());
    assert!(store.sync(&files).unwrap_err().is_shortage());
    disk.set_too_many_files(false);
    assert_eq!(chunk.read(), Ok(data(0)));
}

#[test]
fn a_file_whose_sync_failed_is_never_trusted() {
    let (disk, store) = empty();
    let files = keep(&store, &[sealed(0)]);
    disk.fail_sync(1);
    assert!(!store.sync(&files).unwrap_err().is_shortage());
    assert!(files[0].is_lost());
}
