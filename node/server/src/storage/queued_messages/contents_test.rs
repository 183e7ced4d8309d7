//! Contents with a real sled: out of memory, back, and off the disk.

use std::{
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mainstay_core::{
    protocol::topic::TopicName,
    state::persistent_sessions::{Content, ContentReadError, Message},
};
use tokio::sync::mpsc;

use super::{BATCHES, ContentCache, disk::Disk, writer::Writer};
use crate::storage::raft_log::{ByteCount, DiskSpace};
use tempfile::TempDir;

const MIB: usize = 1024 * 1024;

/// A cache with its writer, and the disk to look at.
fn open(folder: &TempDir, bound: usize) -> (ContentCache, Arc<Disk>) {
    let (cache, disk, _) = start(folder, bound);
    (cache, disk)
}

fn start(folder: &TempDir, bound: usize) -> (ContentCache, Arc<Disk>, JoinHandle<()>) {
    start_with(folder, bound, DiskSpace::of)
}

fn start_with(
    folder: &TempDir,
    bound: usize,
    room: fn(&Path) -> io::Result<DiskSpace>,
) -> (ContentCache, Arc<Disk>, JoinHandle<()>) {
    let (sender, items) = mpsc::channel(BATCHES);
    let disk = Disk::open(&folder.path().join("contents"), sender.downgrade(), room).unwrap();
    let disk = Arc::new(disk);
    let writer = Writer::new(Arc::clone(&disk), items);
    let writing = std::thread::spawn(move || writer.run().unwrap());
    (ContentCache::new(bound, sender), disk, writing)
}

fn payload(number: u64, bytes: usize) -> Bytes {
    let mut payload = number.to_le_bytes().to_vec();
    payload.resize(bytes, u8::try_from(number % 251).unwrap());
    payload.into()
}

fn message(number: u64, bytes: usize) -> Arc<Message> {
    let topic = TopicName::new(&format!("devices/{number}")).unwrap();
    let body = payload(number, bytes).into();
    Arc::new(Message::new(number, Content { topic, body }))
}

fn add(cache: &mut ContentCache, messages: &[Arc<Message>]) {
    for message in messages {
        cache.add(message);
        cache.relieve_blocking().unwrap();
    }
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn in_memory(messages: &[Arc<Message>]) -> usize {
    let here = messages.iter().filter(|message| !message.is_on_disk());
    here.map(|message| message.bytes()).sum()
}

#[test]
fn the_oldest_leave_memory_and_are_read_back_as_they_were() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    // Small ones share chunks, a large one has several pieces.
    let size = |n: u64| if n % 100 == 7 { 200_000 } else { 100 };
    let messages: Vec<_> = (0..5_000).map(|n| message(n, size(n))).collect();
    add(&mut cache, &messages);
    until("within the bound", || in_memory(&messages) <= MIB + 200_000);
    assert!(messages[0].is_on_disk());
    assert!(!messages[4_999].is_on_disk(), "the newest stay");
    for (n, message) in (0..).zip(&messages) {
        let content = message.read().unwrap();
        assert_eq!(content.topic.as_str(), format!("devices/{n}"));
        assert_eq!(content.body.payload, payload(n, size(n)));
    }
    assert!(disk.chunks() > 0);
    drop(messages);
    until("nothing left on disk", || disk.chunks() == 0);
}

#[test]
fn a_chunk_stays_until_its_last_message_is_consumed() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    let mut messages: Vec<_> = (0..10_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("many chunks are written", || messages[5_000].is_on_disk());
    let kept = messages.swap_remove(2_000);
    drop(messages);
    until("one chunk is left", || disk.chunks() == 1);
    until("the writer lets go", || kept.is_left_over());
    assert_eq!(kept.read().unwrap().body.payload, payload(2_000, 100));
}

#[test]
fn what_is_left_over_is_moved_together() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    let mut messages: Vec<_> = (0..30_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("the first are away", || messages[20_000].is_on_disk());
    messages.truncate(20_000);
    let before = disk.chunks();
    messages.retain(|message| message.number() % 50 == 0);
    cache.tidy(&messages).unwrap();
    until("few chunks are left", || disk.chunks() * 10 < before);
    until("all are away again", || {
        messages.iter().all(|m| m.is_on_disk())
    });
    for message in &messages {
        let content = message.read().unwrap();
        assert_eq!(content.body.payload, payload(message.number(), 100));
    }
    assert!(messages.iter().all(|message| !message.is_left_over()));
}

#[test]
fn a_small_message_does_not_keep_the_place_of_a_large_one() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    let size = |n: u64| if n.is_multiple_of(2) { 20 } else { 100_000 };
    let mut messages: Vec<_> = (0..100).map(|n| message(n, size(n))).collect();
    add(&mut cache, &messages);
    until("most are away", || messages[60].is_on_disk());
    messages.retain(|message| message.bytes() < 1_000);
    until("one piece a small message is left at most", || {
        disk.chunks() <= messages.len()
    });
}

#[test]
fn what_is_consumed_soon_never_reaches_the_disk() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    for n in 0..50_000 {
        add(&mut cache, &[message(n, 100)]);
    }
    drop(cache);
    until("the writer has ended", || Arc::strong_count(&disk) == 1);
    assert_eq!(disk.chunks(), 0);
}

#[test]
fn an_old_folder_is_never_read() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("contents");
    std::fs::create_dir_all(&path).unwrap();
    std::fs::write(path.join("db"), b"no database").unwrap();
    std::fs::write(path.join("conf"), b"of any kind").unwrap();
    let (mut cache, disk, writing) = start(&folder, MIB);
    let messages: Vec<_> = (0..10_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    // The writer ends first, so that it removes nothing: the files are whole, and worth nothing.
    drop(cache);
    writing.join().unwrap();
    assert!(messages[0].is_on_disk());
    drop(messages);
    assert!(disk.chunks() > 0);
    drop(disk);
    let (_keeper, disk) = open(&folder, MIB);
    assert_eq!(disk.chunks(), 0);
}

#[test]
fn what_cannot_be_read_back_is_said() {
    let folder = TempDir::new().unwrap();
    let (mut cache, disk) = open(&folder, MIB);
    let messages: Vec<_> = (0..10_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("the first are away", || messages[0].is_on_disk());
    disk.damage();
    assert_eq!(messages[0].read(), Err(ContentReadError));
    assert!(messages[9_999].read().is_ok());
}

#[test]
fn what_is_on_its_way_to_the_disk_has_its_place_there() {
    let folder = TempDir::new().unwrap();
    let (mut cache, _disk) = open(&folder, MIB);
    let messages: Vec<_> = (0..50_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("the first are away", || messages[30_000].is_on_disk());
    let file = std::fs::metadata(folder.path().join("contents/db")).unwrap();
    let reserved = file.blocks() * 512 - file.len();
    // The buffers hold 4 MiB; what was written since the last look is less than one. More would be taken from the log.
    let expected = 3 * 1024 * 1024..=4 * 1024 * 1024 + 4096;
    assert!(expected.contains(&reserved), "{reserved}");
}

/// Free bytes of the disk in the test below.
static FREE: AtomicU64 = AtomicU64::new(u64::MAX);

#[test]
fn nothing_is_written_or_removed_on_a_full_disk() {
    let folder = TempDir::new().unwrap();
    let room = |_: &Path| {
        Ok(DiskSpace {
            free: ByteCount(FREE.load(Ordering::SeqCst)),
            total: ByteCount(u64::MAX),
        })
    };
    let (mut cache, disk, writing) = start_with(&folder, MIB, room);
    let messages: Vec<_> = (0..10_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("the first are away", || messages[5_000].is_on_disk());
    FREE.store(0, Ordering::SeqCst);
    let before = disk.chunks();
    drop(messages);
    // The writer cannot be seen to do nothing, so it gets time for what it must not do.
    std::thread::sleep(Duration::from_millis(300));
    assert!(disk.chunks() + 1 >= before, "one may have been under way");
    FREE.store(u64::MAX, Ordering::SeqCst);
    until("nothing left on disk", || disk.chunks() == 0);

    let messages: Vec<_> = (0..10_000).map(|n| message(n, 100)).collect();
    add(&mut cache, &messages);
    until("the first are away", || messages[5_000].is_on_disk());
    FREE.store(0, Ordering::SeqCst);
    drop(messages);
    drop(cache);
    writing.join().unwrap();
}
