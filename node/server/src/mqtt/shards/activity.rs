//! When devices did what, as this node saw it: `Device.monitoring_data`, and what their monitoring topics say.
//!
//! Written by the shards at connect, at disconnect and at most once a second for each connection between; read by the
//! API, for which `cluster::monitoring` merges the tables of all nodes. [`super::ActivityFile`] keeps it for the next start.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use mainstay_core::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    state::replica::{Presence, Replica},
    time::WallTime,
};

use crate::cluster::{
    control::StateReader,
    monitoring::{Activity, ActivitySource},
};

/// Devices of which a node remembers something: more than it has connections by default, at some 170 bytes each. Beyond
/// it those of whom nothing was heard for the longest time are forgotten.
const DEVICES: usize = 256 * 1024;
/// Parts with a lock of their own, so that shards seldom meet.
const PARTS: usize = 64;

/// The message of a device's monitoring topic.
pub(super) fn json(
    activity: &Activity,
    presence: Presence,
    registry: ResourceId,
    device: ResourceId,
) -> String {
    use std::fmt::Write;
    let mut json = String::from("{");
    let mut add = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            // Writing to a string does not fail; no value has a character that JSON escapes.
            let _ = write!(json, "\"{name}\":\"{value}\",");
        }
    };
    let time = |at: Option<WallTime>| at.map(WallTime::rfc3339);
    let (last_auth, ip) = activity.last_auth.unzip();
    add("last_auth_time", time(last_auth));
    add("last_auth_ip", ip.map(|ip| ip.to_string()));
    add("last_pub_activity_time", time(activity.last_pub));
    add("last_sub_activity_time", time(activity.last_sub));
    add("last_online_time", time(activity.last_online));
    add("last_disconnect_time", time(activity.last_disconnect));
    presence.write_json_fields("presence_", &mut json);
    let _ = write!(
        json,
        "\"registry_id\":\"{registry}\",\"device_id\":\"{device}\"}}"
    );
    json
}

/// The table of a node. A clone shares it.
#[derive(Clone, Debug)]
pub struct ActivityTable {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    parts: Vec<Mutex<Part>>,
    hash: RandomState,
    /// Devices in one half of a part.
    half: usize,
    /// Set when control has started, before any client is served.
    state: OnceLock<StateReader>,
}

/// Who was touched since the last turn is in `new`; when that is full it becomes `old`, and what was there is gone.
#[derive(Debug, Default)]
struct Part {
    new: HashMap<ResourceId, KnownDevice>,
    old: HashMap<ResourceId, KnownDevice>,
    /// Those that the file lacks, in the order in which they changed first.
    unsaved: VecDeque<ResourceId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct KnownDevice {
    activity: Activity,
    is_unsaved: bool,
}

impl Default for ActivityTable {
    fn default() -> Self {
        Self::bounded(DEVICES)
    }
}

impl ActivityTable {
    fn bounded(devices: usize) -> Self {
        let inner = Inner {
            parts: (0..PARTS).map(|_| Mutex::default()).collect(),
            hash: RandomState::new(),
            half: (devices / PARTS / 2).max(1),
            state: OnceLock::new(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Monitoring messages take the presence of devices from this state.
    pub fn set_state(&self, state: StateReader) {
        self.inner.state.get_or_init(|| state);
    }

    pub(super) fn state(&self) -> Arc<Replica> {
        let reader = self.inner.state.get();
        reader.map(StateReader::newest).unwrap_or_default()
    }

    /// Changes what is known of a device; what that is then.
    pub(super) fn change(
        &self,
        device: &ResourceId,
        change: impl FnOnce(&mut Activity),
    ) -> Activity {
        let mut part = self.part(device);
        let part = &mut *part;
        let known = part.touch(device, self.inner.half);
        change(&mut known.activity);
        let activity = known.activity;
        if !std::mem::replace(&mut known.is_unsaved, true) {
            part.unsaved.push_back(*device);
        }
        activity
    }

    /// Adds what was saved by an earlier process.
    pub(super) fn restore(&self, device: &ResourceId, saved: Activity) {
        let mut part = self.part(device);
        let known = part.touch(device, self.inner.half);
        known.activity = known.activity.merge(saved);
    }

    pub(super) fn has_unsaved(&self) -> bool {
        self.inner.parts.iter().any(|part| {
            let part = part.lock().unwrap_or_else(PoisonError::into_inner);
            !part.unsaved.is_empty()
        })
    }

    /// What changed since it was saved, about `max` devices at most; they count as saved from now on.
    pub(super) fn take_unsaved(&self, max: usize) -> Vec<(ResourceId, Activity)> {
        let mut taken = Vec::new();
        for part in &self.inner.parts {
            let mut part = part.lock().unwrap_or_else(PoisonError::into_inner);
            let part = &mut *part;
            for _ in 0..max.div_ceil(PARTS) {
                let Some(device) = part.unsaved.pop_front() else {
                    break;
                };
                let known = part.new.get_mut(&device).or(part.old.get_mut(&device));
                if let Some(known) = known.filter(|known| known.is_unsaved) {
                    known.is_unsaved = false;
                    taken.push((device, known.activity));
                }
            }
        }
        taken
    }

    /// All devices that are known; they count as saved from now on.
    pub(super) fn take_all(&self) -> Vec<(ResourceId, Activity)> {
        let mut all = Vec::new();
        for part in &self.inner.parts {
            let mut part = part.lock().unwrap_or_else(PoisonError::into_inner);
            let part = &mut *part;
            part.unsaved.clear();
            // The older ones first, so that a table which reads them in this order forgets them first too.
            for (device, known) in part.old.iter_mut().chain(&mut part.new) {
                known.is_unsaved = false;
                all.push((*device, known.activity));
            }
        }
        all
    }

    fn part(&self, device: &ResourceId) -> MutexGuard<'_, Part> {
        let hash = self.inner.hash.hash_one(device);
        let part = &self.inner.parts[(hash % PARTS as u64) as usize];
        part.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Part {
    /// The entry of a device, which counts as heard of now. There are `half` of these at most, and as many older ones.
    fn touch(&mut self, device: &ResourceId, half: usize) -> &mut KnownDevice {
        if !self.new.contains_key(device) && self.new.len() >= half {
            self.old = std::mem::take(&mut self.new);
            let known = &self.old;
            self.unsaved.retain(|device| known.contains_key(device));
        }
        let old = &mut self.old;
        self.new
            .entry(*device)
            .or_insert_with(|| old.remove(device).unwrap_or_default())
    }
}

impl ActivitySource for ActivityTable {
    fn activity(&self, device: &ResourceId) -> Option<Activity> {
        let part = self.part(device);
        let known = part.new.get(device).or_else(|| part.old.get(device));
        known.map(|known| known.activity)
    }
}

/// The registry and the device that a principal is, if it is one.
pub(super) fn device(principal: &Principal) -> Option<(ResourceId, ResourceId)> {
    match (principal.space, principal.actor) {
        (SpaceId::Registry(registry), Actor::Device(device)) => Some((registry, device)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> ResourceId {
        format!("{number:020}").parse().unwrap()
    }

    #[test]
    fn what_is_absent_is_left_out_and_times_are_rfc_3339() {
        let activity = Activity {
            last_auth: Some((WallTime(0), "192.0.2.7".parse().unwrap())),
            ..Activity::default()
        };
        assert_eq!(
            json(&activity, Presence::default(), id(1), id(2)),
            format!(
                "{{\"last_auth_time\":\"1970-01-01T00:00:00.000Z\",\"last_auth_ip\":\"192.0.2.7\",\"online\":false,\"registry_id\":\"{}\",\"device_id\":\"{}\"}}",
                id(1),
                id(2)
            )
        );
    }

    #[test]
    fn the_table_is_bounded_and_forgets_who_was_silent_longest() {
        let bound = 10 * PARTS;
        let table = ActivityTable::bounded(bound);
        let touch = |number| {
            table.change(&id(number), |activity| {
                activity.last_online = Some(WallTime(number as i64));
            });
        };
        for number in 0..20 * bound {
            touch(number);
            touch(0);
        }
        let known = (0..20 * bound)
            .filter(|number| table.activity(&id(*number)).is_some())
            .count();
        assert!(known <= bound, "{known}");
        assert_eq!(
            table.activity(&id(0)).unwrap().last_online,
            Some(WallTime(0)),
            "it was touched again and again"
        );
        assert!(table.activity(&id(20 * bound - 1)).is_some());
    }
}
