//! The order in which waiting hashes run: the tenant that has used the least CPU time goes first.
//!
//! `pool` owns the queue. Imported hashes differ in cost by a factor of 30, so taking turns would not be fair.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mainstay_core::ids::FolderId;

/// A folder, or `None` for all work that belongs to none.
pub(super) type Tenant = Option<FolderId>;

pub(super) struct FairQueue<T> {
    /// Tenants that have jobs, or have used more than `floor`.
    tenants: BTreeMap<Tenant, Share<T>>,
    /// The usage of the tenant that was served last. A tenant that had no jobs starts here, so it cannot save up time.
    floor: Duration,
    len: usize,
}

struct Share<T> {
    used: Duration,
    jobs: VecDeque<T>,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        Self {
            tenants: BTreeMap::new(),
            floor: Duration::ZERO,
            len: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, tenant: Tenant, job: T) {
        self.share(tenant).jobs.push_back(job);
        self.len += 1;
    }

    /// If a tenant's oldest job `is_late`, its newest goes first: that client is the least likely to give up.
    pub(super) fn pop(&mut self, is_late: impl Fn(&T) -> bool) -> Option<(Tenant, T)> {
        let waiting = self.tenants.iter_mut();
        let waiting = waiting.filter(|(_, share)| !share.jobs.is_empty());
        let (tenant, share) = waiting.min_by_key(|(_, share)| share.used)?;
        let job = match is_late(share.jobs.front()?) {
            true => share.jobs.pop_back(),
            false => share.jobs.pop_front(),
        };
        let next = (tenant.clone(), job?);
        self.len -= 1;
        self.floor = self.floor.max(share.used);
        // Usage counts only against tenants that wait at the same time.
        let (floor, is_contended) = (self.floor, self.len > 0);
        self.tenants
            .retain(|_, share| !share.jobs.is_empty() || (is_contended && share.used > floor));
        Some(next)
    }

    /// Charges a tenant for one turn. An unfinished job stays the first of its tenant.
    pub(super) fn charge(&mut self, tenant: Tenant, cost: Duration, unfinished: Option<T>) {
        let share = self.share(tenant);
        share.used += cost;
        if let Some(job) = unfinished {
            share.jobs.push_front(job);
            self.len += 1;
        }
    }

    fn share(&mut self, tenant: Tenant) -> &mut Share<T> {
        self.tenants.entry(tenant).or_insert(Share {
            used: self.floor,
            jobs: VecDeque::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> Tenant {
        Some(name.parse().unwrap())
    }

    /// Runs one job, which is its cost in milliseconds.
    fn turn(queue: &mut FairQueue<u64>) -> u64 {
        let (tenant, cost) = queue.pop(|_| false).unwrap();
        queue.charge(tenant, Duration::from_millis(cost), None);
        cost
    }

    #[test]
    fn tenants_get_equal_time_whatever_their_jobs_cost() {
        let mut queue = FairQueue::new();
        for _ in 0..100 {
            queue.push(tenant("costly"), 200);
            queue.push(tenant("cheap"), 10);
        }
        let turns: Vec<u64> = (0..63).map(|_| turn(&mut queue)).collect();
        assert_eq!(turns.iter().filter(|cost| **cost == 200).count(), 3);
    }

    #[test]
    fn a_tenant_with_one_job_at_a_time_keeps_its_usage() {
        let mut queue = FairQueue::new();
        (0..100).for_each(|_| queue.push(tenant("cheap"), 10));
        queue.push(tenant("costly"), 200);
        while turn(&mut queue) != 200 {}
        turn(&mut queue);
        queue.push(tenant("costly"), 200);
        assert!((0..15).all(|_| turn(&mut queue) == 10));
    }

    #[test]
    fn a_new_tenant_is_next_but_has_saved_no_time() {
        let mut queue = FairQueue::new();
        (0..100).for_each(|_| queue.push(tenant("a"), 10));
        assert!((0..50).all(|_| turn(&mut queue) == 10));
        (0..50).for_each(|_| queue.push(tenant("b"), 11));
        assert_eq!([(); 4].map(|()| turn(&mut queue)), [11, 10, 11, 10]);
    }

    #[test]
    fn the_newest_job_goes_first_while_the_oldest_is_late() {
        let mut queue = FairQueue::new();
        (1..=3).for_each(|job| queue.push(None, job));
        let order = [(); 3].map(|()| queue.pop(|job| *job == 1).unwrap().1);
        assert_eq!(order, [3, 2, 1]);
    }

    #[test]
    fn an_unfinished_job_continues_first_and_idle_tenants_are_forgotten() {
        let mut queue = FairQueue::new();
        queue.push(None, 1);
        queue.push(None, 2);
        let (owner, job) = queue.pop(|_| false).unwrap();
        queue.charge(owner, Duration::from_millis(1), Some(job));
        assert_eq!([turn(&mut queue), turn(&mut queue)], [1, 2]);
        for number in 0..100 {
            queue.push(tenant(&number.to_string()), 1);
            turn(&mut queue);
        }
        assert!(queue.is_empty() && queue.tenants.len() == 1);
    }
}
