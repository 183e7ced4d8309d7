//! A file never exceeds its bound, is fair, and gets over damage.

use std::{fs, io::Write, path::Path};

use mainstay_core::{ids::ResourceId, time::WallTime};

use super::{
    Level, Levels, LineId, Order, Query,
    bucket::{BUCKETS, Bucket, bound_of, file_of, number_of},
    read::read,
    record::Record,
};
use tempfile::TempDir;

const BOUND: u64 = 64 * 1024;

/// IDs whose lines are in the same file.
fn neighbours() -> impl Iterator<Item = ResourceId> {
    let ids = (0_u32..).map(|nth| format!("are{nth:017}").parse().unwrap());
    ids.filter(|id| number_of(id) == 3)
}

fn line(resource: ResourceId, seq: u64, message: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let wall = WallTime(i64::try_from(seq).unwrap());
    let record = Record {
        spot: LineId { wall, seq },
        resource,
        level: Level::Info,
        message,
    };
    record.write(&mut bytes);
    bytes
}

fn lines_of(folder: &Path, resource: ResourceId) -> (Vec<u64>, u64) {
    let query = Query {
        resource,
        since: None,
        until: None,
        beyond: None,
        order: Order::OldestFirst,
        limit: 100_000,
        levels: Levels::ALL,
        contains: String::new(),
    };
    let found = read(&file_of(folder, 3), &query).unwrap();
    (
        found.lines.iter().map(|line| line.spot.seq).collect(),
        found.damaged,
    )
}

fn size_of(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).unwrap();
    files
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum()
}

#[test]
fn a_busy_resource_pushes_out_its_own_lines_alone_and_the_bound_holds() {
    let folder = TempDir::new().unwrap();
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    let mut ids = neighbours();
    let (busy, quiet) = (ids.next().unwrap(), ids.next().unwrap());
    let nobody = |_: &ResourceId| false;
    for seq in 1..=3 {
        bucket
            .append(&line(quiet, seq, "connected"), &nobody)
            .unwrap();
    }
    for seq in 10..5_000 {
        bucket
            .append(
                &line(busy, seq, "disconnected: client disconnected"),
                &nobody,
            )
            .unwrap();
        assert!(size_of(folder.path()) <= BOUND, "after {seq}");
        assert_eq!(bucket.size(), size_of(folder.path()));
    }
    assert_eq!(lines_of(folder.path(), quiet).0, [1, 2, 3]);
    let (kept, damaged) = lines_of(folder.path(), busy);
    assert_eq!(damaged, 0);
    let newest: Vec<u64> = (5_000 - u64::try_from(kept.len()).unwrap()..5_000).collect();
    assert_eq!(kept, newest, "its newest lines, without a gap");
    assert!(
        kept.len() > 200,
        "about half of the file at least: {}",
        kept.len()
    );
}

#[test]
fn all_files_and_a_rewrite_are_within_the_size_that_was_set() {
    let max = 1024 * 1024;
    assert!(bound_of(max) * (BUCKETS as u64 + 1) <= max);
    assert!(
        bound_of(max) / 4 > super::record::RECORD_BYTES as u64,
        "a record is a chunk"
    );
}

#[test]
fn lines_of_a_resource_that_is_gone_make_room() {
    let folder = TempDir::new().unwrap();
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    let mut ids = neighbours();
    let (gone, stays) = (ids.next().unwrap(), ids.next().unwrap());
    bucket
        .append(&line(gone, 1, "connected"), &|_| false)
        .unwrap();
    for seq in 2..2_000 {
        bucket
            .append(&line(stays, seq, "connected"), &|id| *id == gone)
            .unwrap();
    }
    assert_eq!(lines_of(folder.path(), gone).0, [0_u64; 0]);
}

#[test]
fn damage_costs_the_damaged_lines_alone() {
    let folder = TempDir::new().unwrap();
    let nobody = |_: &ResourceId| false;
    let id = neighbours().next().unwrap();
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    for seq in 1..=9 {
        bucket.append(&line(id, seq, "connected"), &nobody).unwrap();
    }
    let path = file_of(folder.path(), 3);
    let mut bytes = fs::read(&path).unwrap();
    let len = bytes.len() / 9;
    bytes[len + 20] ^= 0x40;
    bytes[3 * len - 1] = b' ';
    bytes.truncate(bytes.len() - 5);
    fs::write(&path, &bytes).unwrap();
    // The torn last line is not whole, so it is none; the line break that is gone takes two lines.
    assert_eq!(lines_of(folder.path(), id), (vec![1, 5, 6, 7, 8], 2));
    // The next life cuts it off and goes on.
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    bucket.append(&line(id, 10, "connected"), &nobody).unwrap();
    assert_eq!(lines_of(folder.path(), id), (vec![1, 5, 6, 7, 8, 10], 2));
}

#[test]
fn a_file_of_rubbish_larger_than_the_bound_is_used_again() {
    let folder = TempDir::new().unwrap();
    let path = file_of(folder.path(), 3);
    let id = neighbours().next().unwrap();
    let mut file = fs::File::create(&path).unwrap();
    file.write_all(&vec![0; 300_000]).unwrap();
    file.write_all(b"\nno record\n\xff\xfe\n").unwrap();
    file.write_all(&line(id, 1, "connected")).unwrap();
    assert_eq!(lines_of(folder.path(), id), (vec![1], 3));
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    bucket.shrink(&|_| false).unwrap();
    bucket
        .append(&line(id, 2, "connected"), &|_| false)
        .unwrap();
    assert_eq!(lines_of(folder.path(), id), (vec![1, 2], 0));
    assert!(size_of(folder.path()) < 200);
}

#[test]
fn what_is_no_file_is_an_error_and_no_panic() {
    let folder = TempDir::new().unwrap();
    fs::create_dir(file_of(folder.path(), 3)).unwrap();
    let id = neighbours().next().unwrap();
    let mut bucket = Bucket::new(folder.path(), 3, BOUND);
    assert!(
        bucket
            .append(&line(id, 1, "connected"), &|_| false)
            .is_err()
    );
}
