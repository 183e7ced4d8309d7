//! Shares the worker processes of a node among its tenants.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use mainstay_core::{forwarding::Message, ids::FolderId};
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    time::Instant,
};

use super::{
    process::{JobError, Process, Replies},
    protocol::Job,
    turns::{TenantId, Turns},
};

const WORKERS: usize = 4;
/// One worker is always left to the other tenants.
const TENANT_WORKERS: usize = WORKERS - 1;
/// Of a tenant's results that wait for their targets.
const TENANT_RESULT_BYTES: usize = 64 << 20;
const MAX_MEMORY: u64 = 256 << 20;
const MIN_MEMORY: u64 = 64 << 20;
/// Of a job whose worker is lost each time.
const ATTEMPTS: usize = 3;

/// A clone shares everything. A process starts when it is first needed, and ends with the last transform of the node.
#[derive(Clone, Debug)]
pub struct Workers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    memory_bytes: u64,
    turns: Mutex<Turns>,
    /// When a job has started or ended.
    turn_changed: Notify,
    tenants: Mutex<BTreeMap<Option<FolderId>, Weak<Tenant>>>,
}

/// What the transforms of one folder share.
#[derive(Debug)]
pub(super) struct Tenant {
    id: TenantId,
    pool: Arc<Shared>,
    /// Shared by all tenants.
    idle: Arc<Mutex<Vec<Process>>>,
    slots: Semaphore,
    result_bytes: Semaphore,
}

/// The end of a job.
pub(super) struct Finished<'a> {
    pub(super) replies: Replies,
    /// [`JobError::Crashed`] is about the step after the last reply.
    pub(super) error: Option<JobError>,
    /// How long it had a worker.
    pub(super) took: Duration,
    /// To be kept as long as the results are.
    pub(super) permit: Option<SemaphorePermit<'a>>,
}

/// A job that waits for a worker, or has one.
struct Turn<'a> {
    tenant: &'a Tenant,
    started: Option<Instant>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let Tenant { id, pool, .. } = self.tenant;
        lock(&pool.turns).end(Instant::now(), id, self.started);
        pool.turn_changed.notify_waiters();
    }
}

impl Workers {
    /// `memory_limit` is that of the node's container. All workers together get a quarter of it.
    pub fn new(memory_limit: Option<u64>) -> Self {
        let share = memory_limit.map_or(MAX_MEMORY, |limit| limit / 4 / WORKERS as u64);
        Self(Arc::new(Shared {
            memory_bytes: share.clamp(MIN_MEMORY, MAX_MEMORY),
            turns: Mutex::new(Turns::new(WORKERS)),
            turn_changed: Notify::new(),
            tenants: Mutex::default(),
        }))
    }

    pub(super) fn tenant(&self, folder: Option<FolderId>) -> Arc<Tenant> {
        let mut tenants = lock(&self.0.tenants);
        tenants.retain(|_, tenant| tenant.strong_count() > 0);
        if let Some(tenant) = tenants.get(&folder).and_then(Weak::upgrade) {
            return tenant;
        }
        let other = tenants.values().find_map(Weak::upgrade);
        let tenant = Arc::new(Tenant {
            id: folder.clone(),
            pool: Arc::clone(&self.0),
            idle: other
                .map(|other| Arc::clone(&other.idle))
                .unwrap_or_default(),
            slots: Semaphore::new(TENANT_WORKERS),
            result_bytes: Semaphore::new(TENANT_RESULT_BYTES),
        });
        tenants.insert(folder, Arc::downgrade(&tenant));
        tenant
    }
}

impl Tenant {
    /// Waits for a worker.
    pub(super) async fn run(&self, job: Job<'_>, messages: &[Message]) -> Finished<'_> {
        let _own_slot = self.slots.acquire().await;
        let turn = self.turn().await;
        let (replies, error) = self.attempt(job, messages).await;
        let took = turn.started.map_or(Duration::ZERO, |at| at.elapsed());
        drop(turn);
        let results = replies.transformed.iter().flatten().flatten();
        let bytes: usize = results.map(|result| result.as_bytes().len()).sum();
        let permit = self
            .result_bytes
            .acquire_many(bytes.min(TENANT_RESULT_BYTES) as u32);
        Finished {
            permit: permit.await.ok(),
            replies,
            error,
            took,
        }
    }

    async fn turn(&self) -> Turn<'_> {
        let Shared {
            turns,
            turn_changed,
            ..
        } = &*self.pool;
        lock(turns).wait(Instant::now(), &self.id);
        let mut turn = Turn {
            tenant: self,
            started: None,
        };
        loop {
            let changed = turn_changed.notified();
            if lock(turns).start(Instant::now(), &self.id) {
                turn.started = Some(Instant::now());
                turn_changed.notify_waiters();
                return turn;
            }
            changed.await;
        }
    }

    /// Only a new process that replies stepwise shows which message a crash is due to: one that was used before may lack
    /// memory because of another program.
    async fn attempt(&self, mut job: Job<'_>, messages: &[Message]) -> (Replies, Option<JobError>) {
        let mut attempts = 0;
        loop {
            // A new process replaces an idle one, which bounds their number.
            let idle = lock(&self.idle).pop().filter(|_| !job.is_stepwise);
            let mut replies = Replies::default();
            let mut process = match idle.map_or_else(|| Process::start(self.pool.memory_bytes), Ok)
            {
                Ok(process) => process,
                Err(error) => {
                    return (
                        replies,
                        Some(JobError::Lost(format!("cannot start it: {error}"))),
                    );
                }
            };
            attempts += 1;
            match process.run(&job, messages, &mut replies).await.err() {
                error @ (None | Some(JobError::Invalid(_))) => {
                    lock(&self.idle).push(process);
                    return (replies, error);
                }
                error @ Some(JobError::Crashed(_)) if job.is_stepwise => return (replies, error),
                error @ Some(JobError::Lost(_)) if attempts >= ATTEMPTS => return (replies, error),
                Some(_) => job.is_stepwise = true,
            }
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
