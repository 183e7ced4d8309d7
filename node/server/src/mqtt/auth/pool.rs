//! The threads that hash passwords: one at the normal priority, and at a low priority one fewer than cores, 1 to 8.
//!
//! `cpu_budget` decides which thread starts the next hash, and `fair_queue` whose hash that is. The listener limits the
//! logins that wait here, and so the length of the queue.

use std::{
    convert::Infallible,
    slice,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::oneshot;

use super::{
    cpu_budget::{CpuBudget, Priority, STALL},
    fair_queue::{FairQueue, Tenant},
    password::{HashError, Scratch},
    remembered::KnownPasswords,
};
use crate::runtime::{
    overload,
    tasks::{Kind, Tasks, clock, lower_priority},
};

/// How long a login waits for its hash before it is told that the server is unavailable: below the CONNECT
/// time-out, so that the client gets an answer.
const MAX_WAIT: Duration = Duration::from_secs(8);
/// Newer logins overtake one that has waited this long.
const LATE: Duration = Duration::from_secs(2);
/// One core stays free of hashes: a thread that hashes does not always give way at once, whatever its priority, and
/// messages would wait for it. No more threads than this: each needs 8 MiB, and eight hash about a thousand logins
/// with different passwords a second.
const MAX_THREADS: usize = 8;
/// A thread that has had no work for this long frees its memory. Getting it again costs about half a hash.
const IDLE: Duration = Duration::from_secs(1);

/// The hash was not done in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many pending password checks")]
pub(crate) struct HashTimeout;

/// The hashing threads. A clone shares them.
#[derive(Clone)]
pub(super) struct Pool {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    queue: FairQueue<Job>,
    budget: CpuBudget,
    is_closed: bool,
}

struct Job {
    password: Vec<u8>,
    work: Work,
}

/// What is wanted of a password.
enum Work {
    Find {
        hashes: Vec<Arc<str>>,
        /// The index of the hash to compare with in the next turn.
        next: usize,
        since: Moment,
        answer: oneshot::Sender<Option<usize>>,
    },
    /// A new PHC string.
    Hash {
        answer: oneshot::Sender<Result<String, HashError>>,
    },
}

impl Pool {
    pub(super) fn spawn(
        tasks: &Tasks,
        remembered: Option<&Arc<KnownPasswords>>,
    ) -> std::io::Result<Self> {
        let limit = std::thread::available_parallelism()
            .map_or(1, |cores| cores.get() - 1)
            .clamp(1, MAX_THREADS);
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                queue: FairQueue::new(),
                budget: CpuBudget::new(limit),
                is_closed: false,
            }),
            changed: Condvar::new(),
        });
        for number in 0..=limit {
            let priority = match number {
                0 => Priority::Normal,
                _ => Priority::Low,
            };
            let (shared, remembered) = (shared.clone(), remembered.cloned());
            tasks.spawn_thread(Kind::PasswordHash, number, move || {
                shared.work(priority, remembered.as_deref());
                Ok::<(), Infallible>(())
            })?;
        }
        let closing = shared.clone();
        let stop = tasks.stop().clone();
        tasks.spawn(Kind::PasswordHash, async move {
            stop.cancelled().await;
            closing.close();
            Ok::<(), Infallible>(())
        });
        Ok(Self { shared })
    }

    /// Which of these PHC strings is that of the password.
    pub(super) async fn find(
        &self,
        tenant: Tenant,
        hashes: Vec<Arc<str>>,
        password: &[u8],
    ) -> Result<Option<usize>, HashTimeout> {
        let work = |answer| Work::Find {
            hashes,
            next: 0,
            since: clock::now(),
            answer,
        };
        self.submit(tenant, password, work).await
    }

    /// A PHC string of a new password.
    pub(super) async fn hash(
        &self,
        password: &[u8],
    ) -> Result<Result<String, HashError>, HashTimeout> {
        self.submit(None, password, |answer| Work::Hash { answer })
            .await
    }

    async fn submit<T>(
        &self,
        tenant: Tenant,
        password: &[u8],
        work: impl FnOnce(oneshot::Sender<T>) -> Work,
    ) -> Result<T, HashTimeout> {
        let (answer, answered) = oneshot::channel();
        let job = Job {
            password: password.to_owned(),
            work: work(answer),
        };
        self.shared.push(tenant, job);
        let answered = tokio::time::timeout(MAX_WAIT, answered).await;
        if answered.is_err() {
            overload::note(overload::Cause::Logins);
        }
        answered.ok().and_then(Result::ok).ok_or(HashTimeout)
    }
}

impl Shared {
    fn push(&self, tenant: Tenant, job: Job) {
        let mut state = self.lock();
        if !state.is_closed {
            state.queue.push(tenant, job);
            drop(state);
            self.changed.notify_all();
        }
    }

    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.queue = FairQueue::new();
        drop(state);
        self.changed.notify_all();
    }

    fn work(&self, priority: Priority, remembered: Option<&KnownPasswords>) {
        if priority == Priority::Low {
            lower_priority();
        }
        let mut scratch = None;
        while let Some((tenant, job)) = self.next(priority, &mut scratch) {
            let scratch = scratch.get_or_insert_with(Scratch::new);
            let start = thread_cpu_time();
            let unfinished = job.advance(scratch, remembered);
            let cost = thread_cpu_time().saturating_sub(start);
            let mut state = self.lock();
            state.budget.finish(priority, cost, clock::now());
            state.queue.charge(tenant, cost, unfinished);
        }
    }

    fn next(&self, priority: Priority, scratch: &mut Option<Scratch>) -> Option<(Tenant, Job)> {
        let mut state = self.lock();
        let mut has_notified = false;
        while !state.is_closed {
            let now = clock::now();
            if state.queue.is_empty() && scratch.is_some() {
                let woken = self.changed.wait_timeout(state, IDLE);
                let (guard, waited) = woken.unwrap_or_else(PoisonError::into_inner);
                drop(guard);
                if waited.timed_out() {
                    *scratch = None;
                }
                state = self.lock();
            } else if state.queue.is_empty() {
                let woken = self.changed.wait(state);
                state = woken.unwrap_or_else(PoisonError::into_inner);
            } else if state.budget.allows(priority, now) {
                state.budget.start(priority, now);
                self.changed.notify_all();
                return state.queue.pop(|job| job.is_late(now));
            } else {
                // The hash that this thread has just finished may let another one start.
                if !std::mem::replace(&mut has_notified, true) {
                    self.changed.notify_all();
                }
                let woken = self.changed.wait_timeout(state, STALL);
                state = woken.unwrap_or_else(PoisonError::into_inner).0;
            }
        }
        None
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Job {
    /// Work that has begun is not overtaken, and an abandoned job leaves the queue at no cost.
    fn is_late(&self, now: Moment) -> bool {
        matches!(&self.work, Work::Find { next: 0, since, answer, .. }
            if !answer.is_closed() && now.since(*since) >= LATE)
    }

    /// Computes at most one whole hash, so that a user with many does not delay other tenants. Returns what is left to do.
    fn advance(self, scratch: &mut Scratch, remembered: Option<&KnownPasswords>) -> Option<Self> {
        let Self { password, work } = self;
        match work {
            Work::Find {
                hashes,
                next,
                since,
                answer,
            } if !answer.is_closed() => {
                let found = compare(scratch, remembered, &hashes, next, &password);
                let next = next + 1;
                if found.is_none() && next < hashes.len() {
                    let work = Work::Find {
                        hashes,
                        next,
                        since,
                        answer,
                    };
                    return Some(Self { password, work });
                }
                let _ = answer.send(found);
            }
            Work::Hash { answer } if !answer.is_closed() => {
                let _ = answer.send(scratch.hash(&password));
            }
            // The caller has given up.
            Work::Find { .. } | Work::Hash { .. } => {}
        }
        None
    }
}

/// Compares the password with the hash at `index`, and returns the index of a hash that matches.
fn compare(
    scratch: &mut Scratch,
    remembered: Option<&KnownPasswords>,
    hashes: &[Arc<str>],
    index: usize,
    password: &[u8],
) -> Option<usize> {
    let hash = hashes.get(index)?;
    let Some(remembered) = remembered else {
        return scratch.verify(hash, password).then_some(index);
    };
    // A remembered second password must not cost the whole hash of the first.
    if index == 0
        && let Some(later) = remembered.recall(scratch, &hashes[1..], password)
    {
        return Some(1 + later);
    }
    let found = remembered.find(scratch, slice::from_ref(hash), password);
    found.map(|_| index)
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
