//! Decides which tenant gets the next worker: the one whose programs have run least of late.

use std::{collections::BTreeMap, time::Duration};

use mainstay_core::ids::FolderId;
use tokio::time::Instant;

/// Past use counts half after this time. A tenant is active for as long after its last job.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// In half-lives: when a tenant without jobs is forgotten.
const FORGOTTEN_AFTER: u32 = 10;

pub(super) type TenantId = Option<FolderId>;

#[derive(Debug)]
pub(super) struct Turns {
    free_workers: usize,
    tenants: BTreeMap<TenantId, Usage>,
}

#[derive(Debug)]
struct Usage {
    /// Of workers, as of `at`.
    seconds: f64,
    /// When its last job ended.
    at: Instant,
    waiting: usize,
    running: usize,
}

impl Turns {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            free_workers: workers,
            tenants: BTreeMap::new(),
        }
    }

    /// Must be followed by [`Self::end`].
    pub(super) fn wait(&mut self, now: Instant, tenant: &TenantId) {
        let is_kept =
            |usage: &Usage| usage.has_jobs() || now < usage.at + HALF_LIFE * FORGOTTEN_AFTER;
        self.tenants.retain(|_, usage| is_kept(usage));
        let new = Usage {
            seconds: 0.0,
            at: now,
            waiting: 0,
            running: 0,
        };
        self.tenants.entry(tenant.clone()).or_insert(new).waiting += 1;
    }

    /// Whether a waiting job gets a worker now. The last one is kept for an active tenant that has used less, whose short
    /// jobs would otherwise each wait for a long one.
    pub(super) fn start(&mut self, now: Instant, tenant: &TenantId) -> bool {
        let used = self.tenants.get(tenant).map_or(0.0, |own| own.used(now));
        let goes_first = |other: &Usage| {
            let is_active = other.has_jobs() || now < other.at + HALF_LIFE;
            other.used(now) < used && (other.waiting > 0 || is_active && self.free_workers == 1)
        };
        if self.free_workers == 0 || self.tenants.values().any(goes_first) {
            return false;
        }
        self.free_workers -= 1;
        if let Some(own) = self.tenants.get_mut(tenant) {
            (own.waiting, own.running) = (own.waiting - 1, own.running + 1);
        }
        true
    }

    /// `started`: when the job got its worker, if it did.
    pub(super) fn end(&mut self, now: Instant, tenant: &TenantId, started: Option<Instant>) {
        let Some(own) = self.tenants.get_mut(tenant) else {
            return;
        };
        match started {
            None => own.waiting -= 1,
            Some(started) => {
                own.seconds = own.used(now) + (now - started).as_secs_f64();
                (own.at, own.running) = (now, own.running - 1);
                self.free_workers += 1;
            }
        }
    }
}

impl Usage {
    fn used(&self, now: Instant) -> f64 {
        self.seconds / (now - self.at).div_duration_f64(HALF_LIFE).exp2()
    }

    fn has_jobs(&self) -> bool {
        self.waiting + self.running > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> TenantId {
        Some(name.parse().unwrap())
    }

    /// Returns the time at which the job ends.
    fn run(turns: &mut Turns, now: Instant, name: &str, millis: u64) -> Instant {
        turns.wait(now, &tenant(name));
        assert!(turns.start(now, &tenant(name)), "{name}");
        let end = now + Duration::from_millis(millis);
        turns.end(end, &tenant(name), Some(now));
        end
    }

    #[test]
    fn the_last_worker_is_kept_while_a_cheaper_tenant_is_active() {
        let mut turns = Turns::new(2);
        let now = run(&mut turns, Instant::now(), "costly", 1_000);
        let now = run(&mut turns, now, "cheap", 1);
        turns.wait(now, &tenant("costly"));
        turns.wait(now, &tenant("costly"));
        assert!(turns.start(now, &tenant("costly")));
        assert!(!turns.start(now, &tenant("costly")));
        let now = run(&mut turns, now, "cheap", 1);
        assert!(turns.start(now + HALF_LIFE, &tenant("costly")));
    }

    #[test]
    fn a_cheaper_tenant_goes_first_until_it_stops_waiting() {
        let mut turns = Turns::new(4);
        let now = run(&mut turns, Instant::now(), "costly", 1_000);
        turns.wait(now, &tenant("costly"));
        turns.wait(now, &tenant("cheap"));
        assert!(!turns.start(now, &tenant("costly")));
        turns.end(now, &tenant("cheap"), None);
        assert!(turns.start(now, &tenant("costly")));
    }
}
