//! When devices were last active: what one node knows, and how the knowledge of several is joined.

use std::{collections::HashMap, net::IpAddr};

use mainstay_core::{ids::ResourceId, time::WallTime};

/// Devices in one question to a node: as many as the largest page of the API.
pub(super) const DEVICES: usize = 1_000;

/// The times of one device; `None`: never, as far as is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The last accepted CONNECT, and the address that it came from.
    pub last_auth: Option<(WallTime, IpAddr)>,
    /// The last publish, within a second.
    pub last_pub: Option<WallTime>,
    /// The last SUBSCRIBE or UNSUBSCRIBE, within a second.
    pub last_sub: Option<WallTime>,
    /// The last of these, or the last end of a connection. A client that only receives stays at its login.
    pub last_online: Option<WallTime>,
    /// The last end of a connection.
    pub last_disconnect: Option<WallTime>,
}

impl Activity {
    /// The later of each time; the address is that of the later login.
    #[must_use]
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            last_auth: self.last_auth.max(other.last_auth),
            last_pub: self.last_pub.max(other.last_pub),
            last_sub: self.last_sub.max(other.last_sub),
            last_online: self.last_online.max(other.last_online),
            last_disconnect: self.last_disconnect.max(other.last_disconnect),
        }
    }
}

/// What a node knows of its devices. Must not wait: it is asked on the runtime.
pub trait ActivitySource: Send + Sync + 'static {
    /// What is known of a device, if anything is.
    fn activity(&self, device: &ResourceId) -> Option<Activity>;
}

/// What all nodes together know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activities {
    /// Only devices of which something is known.
    pub devices: HashMap<ResourceId, Activity>,
    /// The names of nodes that did not answer.
    pub missing: Vec<String>,
}

impl Activities {
    pub(super) fn add(&mut self, device: ResourceId, activity: Activity) {
        let known = self.devices.entry(device).or_default();
        *known = known.merge(activity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_each_time_counts_and_the_address_is_that_of_the_later_login() {
        let ip = |last: u8| IpAddr::from([192, 0, 2, last]);
        let one = Activity {
            last_auth: Some((WallTime(5), ip(9))),
            last_pub: Some(WallTime(7)),
            last_disconnect: Some(WallTime(1)),
            ..Activity::default()
        };
        let other = Activity {
            last_auth: Some((WallTime(6), ip(1))),
            last_pub: Some(WallTime(3)),
            last_sub: Some(WallTime(2)),
            ..Activity::default()
        };
        let both = Activity {
            last_auth: Some((WallTime(6), ip(1))),
            last_pub: Some(WallTime(7)),
            last_sub: Some(WallTime(2)),
            last_online: None,
            last_disconnect: Some(WallTime(1)),
        };
        assert_eq!(one.merge(other), both);
        assert_eq!(other.merge(one), both);
    }
}
