//! The connections that this node has refused recently, in memory only. Listeners add them; the API searches them.
//!
//! Unlike the connection log it has logins that match nobody, and every client ID. Anybody can cause entries, so a flood
//! replaces those of its own registry or broker, and there those of its own address first.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{
    ids::{Principal, SpaceId},
    time::WallTime,
};
use mainstay_proto::internal::v1::RefusalRecord;

use crate::runtime::tasks::clock;

/// With the longest texts they take about 1 MiB.
const ENTRIES: usize = 1_000;
const TEXT_BYTES: usize = 256;
/// A repeat after a longer pause counts from 1 again.
const SERIES_GAP: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy, Debug)]
pub struct RefusalEvent<'a> {
    pub address: SocketAddr,
    pub listener: &'a str,
    /// `None` before a CONNECT.
    pub client_id: Option<&'a str>,
    pub user_name: &'a str,
    /// Whose login it would have been.
    pub principal: Option<Principal>,
    /// Where its user name or route leads.
    pub space: Option<SpaceId>,
    pub reason: &'static str,
    /// Must not contain a user name that matches nobody.
    pub cause: &'a str,
}

/// A clone shares the entries.
#[derive(Clone, Debug, Default)]
pub struct RecentRefusals(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    hasher: RandomState,
    /// The oldest first; none is empty.
    spaces: HashMap<Option<SpaceId>, VecDeque<Entry>>,
    len: usize,
    logins: u64,
}

#[derive(Debug)]
struct Entry {
    /// Of what repeats have in common.
    hash: u64,
    ip: IpAddr,
    record: Box<RefusalRecord>,
}

impl RecentRefusals {
    pub fn add(&self, event: &RefusalEvent<'_>) {
        let space = event
            .principal
            .map(|principal| principal.space)
            .or(event.space);
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES)].to_owned();
        let time = clock::wall_millis().0;
        let record = RefusalRecord {
            time,
            first_time: time,
            count: 1,
            client_id: event.client_id.map(cut),
            user_name: cut(event.user_name),
            address: event.address.to_string(),
            listener: event.listener.to_owned(),
            reason: event.reason.to_owned(),
            cause: cut(event.cause).replace(char::is_control, " "),
            principal_id: event
                .principal
                .map_or_else(String::new, |one| one.resource_id().to_string()),
            space_id: space.map_or_else(String::new, |space| space.id().to_string()),
        };
        self.lock().add(space, event.address.ip(), Box::new(record));
    }

    /// Those that last occurred at this time or later, in no order.
    pub(crate) fn since(&self, time: WallTime) -> Vec<RefusalRecord> {
        let table = self.lock();
        let records = table.spaces.values().flatten().map(|entry| &*entry.record);
        records
            .filter(|record| record.time >= time.0)
            .cloned()
            .collect()
    }

    /// How many CONNECT packets were refused since the process started.
    pub fn logins(&self) -> u64 {
        self.lock().logins
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn add(&mut self, space: Option<SpaceId>, ip: IpAddr, mut record: Box<RefusalRecord>) {
        self.logins += u64::from(record.client_id.is_some());
        let common = (
            ip,
            &record.client_id,
            &record.user_name,
            &record.principal_id,
            &record.reason,
            &record.listener,
        );
        let hash = self.hasher.hash_one(common);
        let entries = self.spaces.entry(space).or_default();
        let same = entries.iter().rposition(|entry| entry.hash == hash);
        match same.and_then(|at| entries.remove(at)) {
            Some(Entry {
                record: earlier, ..
            }) => {
                if WallTime(record.time).since(WallTime(earlier.time)) <= SERIES_GAP {
                    (record.first_time, record.count) = (earlier.first_time, earlier.count + 1);
                }
            }
            None => self.len += 1,
        }
        entries.push_back(Entry { hash, ip, record });
        if self.len > ENTRIES {
            self.evict(ip);
        }
    }

    fn evict(&mut self, ip: IpAddr) {
        let Some((&space, entries)) = self
            .spaces
            .iter_mut()
            .max_by_key(|(_, entries)| entries.len())
        else {
            return;
        };
        let older = entries.len() - 1;
        let own = entries.iter().take(older).position(|entry| entry.ip == ip);
        entries.remove(own.unwrap_or(0));
        self.len -= 1;
        if entries.is_empty() {
            self.spaces.remove(&space);
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::ResourceId;

    use super::*;

    #[test]
    fn a_flood_hides_no_other_tenant_or_address() {
        let refusals = RecentRefusals::default();
        let add = |broker: u8, host: u8, client_id: &str| {
            refusals.add(&RefusalEvent {
                address: ([192, 0, 2, host], 1).into(),
                listener: "mqtt",
                client_id: Some(client_id),
                user_name: &"é".repeat(1_000),
                principal: None,
                space: Some(SpaceId::Broker(ResourceId::from_random([broker; 17]))),
                reason: "unknown_user",
                cause: "",
            });
        };
        add(1, 1, "other tenant");
        add(2, 2, "other address");
        for number in 0..3 * ENTRIES {
            add(2, 1, &number.to_string());
        }
        add(1, 1, "other tenant");
        let kept = refusals.since(WallTime(0));
        let count = |id| {
            kept.iter()
                .find(|one| one.client_id() == id)
                .map(|one| one.count)
        };
        assert_eq!(
            (count("other tenant"), count("other address"), count("0")),
            (Some(2), Some(1), None)
        );
        assert_eq!((kept.len(), kept[0].user_name.len()), (ENTRIES, TEXT_BYTES));
        assert_eq!(refusals.logins(), 3 * ENTRIES as u64 + 3);
    }
}
