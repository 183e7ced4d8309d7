//! The file in which a node keeps the times of its devices' activity for its next start.
//!
//! Not in the replicated state: no login and no message writes to the log for it. Changes are added at the end, so that a
//! process that is killed loses seconds of them; now and then the file is written anew. Damaged records are left out.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    net::{IpAddr, Ipv6Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_core::{ids::ResourceId, time::WallTime};
use mainstay_files::atomic::{self, AtomicFile, Durability};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::ActivityTable;
use crate::{cluster::monitoring::Activity, runtime::tasks::sleep_aligned};

/// Between two writes; what a killed node has not written yet is lost.
const INTERVAL: Duration = Duration::from_secs(2);
/// After a write that failed: the disk may be full, and what is left of it is the Raft log's.
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// Devices that one of them adds: 80 KiB a second at most. Where more devices are active, each waits for its turn.
const DEVICES: usize = 2_048;
/// The file is written anew when it has grown by as many records as it had then, and at least by so many.
const LEAST_GROWTH: usize = 16 * 1024;
/// The first bytes of the file.
const HEADER: &[u8; 16] = b"mainstay-seen-1\n";
/// An ID, five times, an address and a checksum.
const RECORD: usize = 20 + 5 * 8 + 16 + 4;
/// The place of a time that is not known.
const NEVER: i64 = i64::MIN;

/// The file of one node. Nothing else writes to it.
#[derive(Debug)]
pub struct ActivityFile {
    path: PathBuf,
    /// `None` if the file has to be written anew, since it is missing or damaged.
    file: Option<File>,
    /// Records in the file when it was written anew, and those that were added since.
    records: usize,
    added: usize,
}

impl ActivityFile {
    /// Reads what an earlier process left, into the table. A file that cannot be read is written anew.
    pub async fn open(path: PathBuf, table: &ActivityTable) -> io::Result<Self> {
        let table = table.clone();
        spawn_blocking(move || Self::read(path, &table))
            .await
            .map_err(io::Error::other)
    }

    fn read(path: PathBuf, table: &ActivityTable) -> Self {
        let mut opened = Self {
            path,
            file: None,
            records: 0,
            added: 0,
        };
        let bytes = match fs::read(&opened.path) {
            Ok(bytes) => bytes,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    opened.warn(&error, "cannot be read and will be recreated");
                }
                return opened;
            }
        };
        let (records, rest) = bytes
            .strip_prefix(HEADER)
            .unwrap_or_default()
            .as_chunks::<RECORD>();
        for (device, activity) in records.iter().filter_map(decode) {
            opened.records += 1;
            table.restore(&device, activity);
        }
        if opened.records == records.len() && !records.is_empty() && rest.is_empty() {
            opened.file = OpenOptions::new().append(true).open(&opened.path).ok();
        }
        opened
    }

    /// Writes what changes until the node stops. `is_known` tells whether a device still exists; those that do not are
    /// forgotten when the file is written anew.
    pub async fn keep(
        mut self,
        table: ActivityTable,
        is_known: impl Fn(&ResourceId) -> bool + Clone + Send + 'static,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let mut has_failed = false;
        loop {
            let interval = match has_failed {
                true => INTERVAL_AFTER_FAILURE,
                false => INTERVAL,
            };
            let ends = stop
                .run_until_cancelled(sleep_aligned(interval))
                .await
                .is_none();
            if !ends && self.file.is_some() && !table.has_unsaved() {
                continue;
            }
            let (table, is_known) = (table.clone(), is_known.clone());
            let saved = spawn_blocking(move || {
                let saved = self.save(&table, &is_known, ends);
                (self, saved)
            });
            let saved = saved.await.map_err(io::Error::other)?;
            self = saved.0;
            if let Err(error) = &saved.1
                && !has_failed
            {
                self.warn(error, "cannot be written");
            }
            has_failed = saved.1.is_err();
            if ends {
                return Ok(());
            }
        }
    }

    /// `is_last`: everything is written, also what would have to wait.
    fn save(
        &mut self,
        table: &ActivityTable,
        is_known: &dyn Fn(&ResourceId) -> bool,
        is_last: bool,
    ) -> io::Result<()> {
        let has_grown = self.added > self.records.max(LEAST_GROWTH);
        if let Some(file) = self.file.as_mut().filter(|_| !is_last && !has_grown) {
            let changed = table.take_unsaved(DEVICES);
            let records: Vec<u8> = changed.iter().flat_map(encode).collect();
            let written = file.write_all(&records);
            self.added += changed.len();
            if written.is_err() {
                // It may end within a record.
                self.file = None;
            }
            return written;
        }
        let mut all = table.take_all();
        all.retain(|(device, _)| is_known(device));
        self.file = None;
        self.file = Some(replace(&self.path, &all)?);
        (self.records, self.added) = (all.len(), 0);
        Ok(())
    }

    fn warn(&self, error: &io::Error, what: &str) {
        let path = self.path.display();
        tracing::warn!(%path, %error, "the device activity file {what}");
    }
}

/// Returns the new file, open for appending.
fn replace(path: &Path, all: &[(ResourceId, Activity)]) -> io::Result<File> {
    let mut bytes = HEADER.to_vec();
    bytes.extend(all.iter().flat_map(encode));
    let mut file = AtomicFile::create(path, atomic::PUBLIC)?;
    file.write_all(&bytes)?;
    file.commit(Durability::Unsynced)
}

fn encode((device, activity): &(ResourceId, Activity)) -> [u8; RECORD] {
    let (auth, address) = activity.last_auth.unzip();
    let address = match address {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped(),
        Some(IpAddr::V6(address)) => address,
        None => Ipv6Addr::UNSPECIFIED,
    };
    let times = [
        auth,
        activity.last_pub,
        activity.last_sub,
        activity.last_online,
        activity.last_disconnect,
    ];
    let mut record = [0; RECORD];
    let times = times.map(|time| time.map_or(NEVER, |time| time.0).to_be_bytes());
    let fields = [
        device.as_str().as_bytes(),
        times.as_flattened(),
        &address.octets(),
    ]
    .concat();
    record[..RECORD - 4].copy_from_slice(&fields);
    let sum = crc32c::crc32c(&fields);
    record[RECORD - 4..].copy_from_slice(&sum.to_be_bytes());
    record
}

/// `None` if the record is damaged.
fn decode(record: &[u8; RECORD]) -> Option<(ResourceId, Activity)> {
    let (fields, sum) = record.split_last_chunk::<4>()?;
    if crc32c::crc32c(fields) != u32::from_be_bytes(*sum) {
        return None;
    }
    let (device, rest) = fields.split_first_chunk::<20>()?;
    let device = std::str::from_utf8(device).ok()?.parse().ok()?;
    let (rest, address) = rest.split_last_chunk::<16>()?;
    let mut times = rest.as_chunks::<8>().0.iter().map(|time| {
        let time = i64::from_be_bytes(*time);
        (time != NEVER).then_some(WallTime(time))
    });
    let mut time = || times.next().flatten();
    let address = IpAddr::from(*address).to_canonical();
    let activity = Activity {
        last_auth: time().map(|time| (time, address)),
        last_pub: time(),
        last_sub: time(),
        last_online: time(),
        last_disconnect: time(),
    };
    Some((device, activity))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::monitoring::ActivitySource;

    fn id(number: i64) -> ResourceId {
        format!("{number:020}").parse().unwrap()
    }

    fn seen(number: i64) -> Activity {
        let address = if number % 2 == 0 {
            "192.0.2.7"
        } else {
            "2001:db8::7"
        };
        Activity {
            last_auth: Some((WallTime(number), address.parse().unwrap())),
            last_online: Some(WallTime(number + 1)),
            ..Activity::default()
        }
    }

    fn note(table: &ActivityTable, number: i64) {
        table.change(&id(number), |activity| *activity = seen(number));
    }

    fn read(path: &Path) -> (ActivityFile, ActivityTable) {
        let table = ActivityTable::default();
        (ActivityFile::read(path.to_owned(), &table), table)
    }

    fn knows(table: &ActivityTable, numbers: impl IntoIterator<Item = i64>) -> bool {
        let mut numbers = numbers.into_iter();
        numbers.all(|number| table.activity(&id(number)) == Some(seen(number)))
    }

    #[test]
    fn a_killed_process_leaves_what_it_saved_and_a_damaged_record_costs_itself_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seen");
        let (mut file, table) = read(&path);
        for number in 0..4 {
            note(&table, number);
            file.save(&table, &|_| true, false).unwrap();
        }
        drop(file);
        let (_, restored) = read(&path);
        assert!(knows(&restored, 0..4));

        let mut bytes = fs::read(&path).unwrap();
        bytes[HEADER.len() + RECORD + 30] ^= 1;
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        let (mut file, restored) = read(&path);
        assert!(knows(&restored, [0, 2]));
        assert!(
            restored
                .activity(&id(1))
                .or(restored.activity(&id(3)))
                .is_none()
        );
        // What follows is not written behind half a record.
        note(&restored, 5);
        file.save(&restored, &|_| true, false).unwrap();
        assert!(knows(&read(&path).1, [0, 2, 5]));
    }

    #[test]
    fn the_file_stays_small_and_the_last_write_has_everything_but_deleted_devices() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seen");
        let (mut file, table) = read(&path);
        let many = 2 * DEVICES as i64;
        let size = || fs::metadata(&path).unwrap().len() as usize;
        for _ in 0..20 {
            for number in 0..many {
                note(&table, number);
            }
            file.save(&table, &|_| true, false).unwrap();
            assert!(size() <= HEADER.len() + 2 * (LEAST_GROWTH + 2 * DEVICES) * RECORD);
        }
        file.save(&table, &|device| *device != id(7), true).unwrap();
        assert_eq!(size(), HEADER.len() + (many as usize - 1) * RECORD);
        let (_, restored) = read(&path);
        assert!(knows(&restored, (0..many).filter(|number| *number != 7)));
        assert_eq!(restored.activity(&id(7)), None);
    }

    #[test]
    fn a_file_of_another_kind_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seen");
        for content in [&b""[..], HEADER, b"something else, longer than the header"] {
            fs::write(&path, content).unwrap();
            let (mut file, table) = read(&path);
            note(&table, 3);
            file.save(&table, &|_| true, false).unwrap();
            assert!(knows(&read(&path).1, [3]));
        }
    }

    #[test]
    fn a_write_that_fails_leaves_no_part_and_loses_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seen");
        // A file cannot take the place of a folder.
        fs::create_dir(&path).unwrap();
        let (mut file, table) = read(&path);
        note(&table, 3);
        file.save(&table, &|_| true, false).unwrap_err();
        assert!(!path.with_extension("part").exists());
        fs::remove_dir(&path).unwrap();
        file.save(&table, &|_| true, false).unwrap();
        assert!(knows(&read(&path).1, [3]));
    }
}
