//! The buckets of devices, users and spaces that their connections on this node share with publishes of the API. A
//! connection finds its buckets at login, and those of its user again when a role changes.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, PoisonError},
};

use mainstay_core::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    shard::{Buckets, Quota, Rates},
};

use crate::runtime::tasks::clock;

/// Buckets below which nobody looks for those that are not used any more.
const SWEEP_ABOVE: usize = 1024;

/// What devices and spaces may publish on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaRates {
    pub device: Rates,
    pub space: Rates,
}

/// The buckets in use, and at most as many again that nobody uses. One that is not full stays, so that nobody gets a new
/// one by connecting again, or with each call of the API.
#[derive(Debug)]
pub(super) struct Quotas {
    rates: QuotaRates,
    devices: Mutex<Pool<ResourceId>>,
    spaces: Mutex<Pool<SpaceId>>,
    /// Also by rates, since shards learn of new ones at different moments.
    users: Mutex<Pool<(ResourceId, Rates)>>,
}

#[derive(Debug)]
struct Pool<K> {
    buckets: HashMap<K, Arc<Buckets>>,
    sweep_at: usize,
}

impl<K: Eq + Hash> Pool<K> {
    fn new() -> Self {
        Self {
            buckets: HashMap::new(),
            sweep_at: SWEEP_ABOVE,
        }
    }

    fn get(&mut self, key: K, rates: Rates) -> Arc<Buckets> {
        if self.buckets.len() >= self.sweep_at {
            let now = clock::now();
            self.buckets
                .retain(|_, buckets| Arc::strong_count(buckets) > 1 || !buckets.is_full(now));
            self.sweep_at = (self.buckets.len() * 2).max(SWEEP_ABOVE);
        }
        let new = || Arc::new(Buckets::new(rates));
        Arc::clone(self.buckets.entry(key).or_insert_with(new))
    }
}

impl Quotas {
    pub(super) fn new(rates: QuotaRates) -> Self {
        Self {
            rates,
            devices: Mutex::new(Pool::new()),
            spaces: Mutex::new(Pool::new()),
            users: Mutex::new(Pool::new()),
        }
    }

    /// The quota of a connection of this principal, without the limits of roles; none if nothing is limited.
    pub(super) fn of(&self, principal: &Principal) -> Option<Quota> {
        let device = match principal.actor {
            Actor::Device(id) => get(&self.devices, id, self.rates.device),
            Actor::Registry | Actor::Broker | Actor::User(_) => None,
        };
        let space = get(&self.spaces, principal.space, self.rates.space);
        (device.is_some() || space.is_some()).then_some(Quota {
            device,
            space,
            user: None,
        })
    }

    pub(super) fn of_user(&self, user: ResourceId, rates: Rates) -> Arc<Buckets> {
        let mut pool = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        pool.get((user, rates), rates)
    }
}

fn get<K: Eq + Hash>(pool: &Mutex<Pool<K>>, key: K, rates: Rates) -> Option<Arc<Buckets>> {
    let limited = !rates.is_unlimited();
    limited.then(|| {
        let mut pool = pool.lock().unwrap_or_else(PoisonError::into_inner);
        pool.get(key, rates)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_share_buckets_which_go_when_they_are_full() {
        let rates = Rates {
            messages: 5,
            bytes: 0,
        };
        let quotas = Quotas::new(QuotaRates {
            device: rates,
            space: Rates::default(),
        });
        let principal = |number: usize| Principal {
            space: SpaceId::Registry(format!("{:020}", 1).parse().unwrap()),
            actor: Actor::Device(format!("{number:020}").parse().unwrap()),
        };
        let first = quotas.of(&principal(1)).unwrap();
        let again = quotas.of(&principal(1)).unwrap();
        assert!(first.space.is_none());
        assert!(Arc::ptr_eq(
            first.device.as_ref().unwrap(),
            again.device.as_ref().unwrap()
        ));
        let registry = Principal {
            actor: Actor::Registry,
            ..principal(1)
        };
        assert!(quotas.of(&registry).is_none());
        for number in 2..10 * SWEEP_ABOVE {
            quotas.of(&principal(number));
        }
        assert!(quotas.devices.lock().unwrap().buckets.len() <= 2 * SWEEP_ABOVE);
    }
}
