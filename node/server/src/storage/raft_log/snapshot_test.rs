//! Snapshot files on a fake disk: round trip, damage, interruption.

use super::{
    Error, Index, Snapshot, Snapshots,
    fake_disk::{Event, FakeDisk, RandomNumbers, TornWrite},
};

fn state(length: usize) -> Vec<u8> {
    (0..length).map(|n| (n * 31 % 251) as u8).collect()
}

fn write(snapshots: &Snapshots, index: u64, length: usize) -> Snapshot {
    let mut writer = snapshots.create(Index(index), b"meta").unwrap();
    for piece in state(length).chunks(300_000) {
        writer.write(piece).unwrap();
    }
    writer.finish().unwrap()
}

fn read(snapshot: &Snapshot) -> Result<Vec<u8>, Error> {
    let mut reader = snapshot.reader();
    let mut bytes = Vec::new();
    while let Some(chunk) = reader.next_chunk()? {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

#[test]
fn a_snapshot_comes_back_as_it_was_written() {
    let disk = FakeDisk::default();
    let snapshots = Snapshots::open(disk.folder()).unwrap();
    assert!(snapshots.latest().unwrap().is_none());
    for (n, length) in [0, 1, 1 << 20, (1 << 20) + 1, 2_500_000]
        .into_iter()
        .enumerate()
    {
        let written = write(&snapshots, n as u64, length);
        let found = snapshots.latest().unwrap().unwrap();
        for snapshot in [written, found] {
            assert_eq!(snapshot.index(), Index(n as u64));
            assert_eq!(snapshot.meta(), b"meta");
            assert_eq!(snapshot.length().0, length as u64);
            assert!(read(&snapshot).unwrap() == state(length));
        }
    }
}

#[test]
fn older_snapshots_are_removed_while_a_reader_goes_on() {
    let disk = FakeDisk::default();
    let snapshots = Snapshots::open(disk.folder()).unwrap();
    let old = write(&snapshots, 1, 100);
    let new = write(&snapshots, 2, 100);
    snapshots.remove_older(&new).unwrap();
    assert_eq!(disk.list().len(), 1);
    assert_eq!(read(&old).unwrap(), state(100));
    assert_eq!(snapshots.latest().unwrap().unwrap().index(), Index(2));
}

#[test]
fn every_flipped_byte_is_noticed() {
    let disk = FakeDisk::default();
    write(&Snapshots::open(disk.folder()).unwrap(), 1, 300);
    let name = disk.list().remove(0);
    let content = disk.content(&name);
    for at in 0..content.len() {
        let mut bad = content.clone();
        bad[at] ^= 0x40;
        disk.set_content(&name, bad);
        let snapshots = Snapshots::open(disk.folder()).unwrap();
        let read = snapshots.latest().and_then(|found| read(&found.unwrap()));
        assert!(
            matches!(read, Err(Error::Damaged { .. })),
            "byte {at}: {read:?}"
        );
    }
}

#[test]
fn a_power_cut_leaves_the_old_or_the_new_snapshot_and_never_half_of_one() {
    let disk = FakeDisk::default();
    let snapshots = Snapshots::open(disk.folder()).unwrap();
    write(&snapshots, 1, 5_000);
    let before = disk.events().len();
    let new = write(&snapshots, 2, 9_000);
    let done = disk.events().len();
    snapshots.remove_older(&new).unwrap();
    let events = disk.events();
    let mut dice = RandomNumbers(7);
    for round in 0..50 {
        for at in before..=events.len() {
            let tear = [TornWrite::Sectors, TornWrite::Prefix, TornWrite::LoseAll][round % 3];
            let left = FakeDisk::power_cut(&events[..at], tear, &mut dice);
            let found = Snapshots::open(left.folder()).unwrap().latest().unwrap();
            let found = found.unwrap();
            let length = if found.index() == Index(2) {
                9_000
            } else {
                5_000
            };
            assert_eq!(read(&found).unwrap(), state(length));
            assert!(at < done || found.index() == Index(2), "lost after finish");
        }
    }
}

#[test]
fn a_snapshot_that_is_given_up_leaves_nothing() {
    let disk = FakeDisk::default();
    let snapshots = Snapshots::open(disk.folder()).unwrap();
    let mut writer = snapshots.create(Index(1), b"meta").unwrap();
    writer.write(&state(2_500_000)).unwrap();
    assert!(snapshots.part_bytes().0 > 2_000_000);
    drop(writer);
    assert_eq!(disk.list(), Vec::<String>::new());
    assert_eq!(snapshots.part_bytes().0, 0);
}

#[test]
fn no_sync_of_a_snapshot_has_much_to_write() {
    let disk = FakeDisk::default();
    write(&Snapshots::open(disk.folder()).unwrap(), 1, 10_000_000);
    let (mut unsynced, mut max) = (0, 0);
    for event in disk.events() {
        match event {
            Event::Write { bytes, .. } => unsynced += bytes.len(),
            Event::SyncFile { .. } => unsynced = 0,
            _ => {}
        }
        max = max.max(unsynced);
    }
    assert!(max < 2 << 20, "{max} bytes wait for one sync");
}

#[test]
fn a_snapshot_does_not_take_the_last_room() {
    let disk = FakeDisk::default();
    let snapshots = Snapshots::open(disk.folder()).unwrap();
    let old = write(&snapshots, 1, 100);
    disk.set_capacity(12 << 20);
    let mut writer = snapshots.create(Index(2), b"meta").unwrap();
    let error = writer.write(&state(12_000_000)).unwrap_err();
    assert!(error.is_full(), "{error}");
    drop(writer);
    assert_eq!(disk.list().len(), 1);
    assert_eq!(read(&old).unwrap(), state(100));
}
