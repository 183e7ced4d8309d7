//! Decides which connection logs in next when more arrive than the node can serve.
//!
//! A login holds a place until its CONNACK. Without a free place it waits here, before its handshake or hash. Waiting costs far
//! less than a refusal, after which a client retries at once.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::ids::FolderId;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, timeout_at},
};

use crate::runtime::overload;

/// How long a connection may wait for its turn. Many clients give up after 10 s.
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(7);
/// At 10 ms a hash, one thread needs 10 s for this many logins.
const MAX_PLACES: usize = 1_000;
/// Enough to fill log entries, however slow the log is.
const MIN_PLACES: usize = 128;
/// Each login that waits longer for the log takes a place out of use, and each faster one returns a place. Well below the time
/// after which a claim fails.
const SLOW_CLAIM: Duration = Duration::from_millis(1_500);
/// Without a slow claim for this long, all places are in use again.
const RECOVERY: Duration = Duration::from_secs(5);
/// Once the oldest connection has waited this long, the newest goes first: its client is the least likely to give up.
const STANDING_QUEUE: Duration = Duration::from_secs(1);
/// A queue that empties within this many seconds stays in order, or its last refusals would end a storm with idle backoff.
const DRAIN_SECONDS: usize = 3;
/// The order in which the classes of a tenant take turns.
const ROTATION: [Class; 4] = [
    Class::Returning,
    Class::Handshake,
    Class::Returning,
    Class::New,
];

/// A folder, or `None` if the connection names none.
pub(super) type Tenant = Option<FolderId>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// It has a session, or has already cost a handshake.
    Returning,
    New,
    /// It waits for its TLS handshake, so only its server name is known.
    Handshake,
}

/// Clones share the queue.
#[derive(Clone, Debug)]
pub(super) struct LoginQueue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    places: Arc<Semaphore>,
    arrival: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Bounded by `login.max_half_open`, since a connection keeps that place while it waits.
    waiting: BTreeMap<Tenant, TenantQueue>,
    last_served: Tenant,
    withheld: Vec<OwnedSemaphorePermit>,
    last_slow_claim: Option<Instant>,
    turns: TurnRate,
}

#[derive(Debug, Default)]
struct TurnRate {
    second: Option<Instant>,
    current: usize,
    previous: usize,
}

impl TurnRate {
    /// Counts a turn, and returns how many the previous second had.
    fn count(&mut self, now: Instant) -> usize {
        let age = (now - *self.second.get_or_insert(now)).as_secs();
        if age > 0 {
            self.previous = if age == 1 { self.current } else { 0 };
            (self.second, self.current) = (Some(now), 0);
        }
        self.current += 1;
        self.previous
    }
}

#[derive(Debug, Default)]
struct TenantQueue {
    /// By [`Class`], oldest first.
    classes: [VecDeque<Waiter>; 3],
    /// An index of [`ROTATION`].
    next: usize,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    turn: oneshot::Sender<OwnedSemaphorePermit>,
}

/// The place of a login that waits for the log.
#[derive(Debug)]
pub(super) struct ClaimPlace {
    queue: LoginQueue,
    place: Option<OwnedSemaphorePermit>,
    since: Instant,
}

impl LoginQueue {
    pub(super) fn new() -> Self {
        Self::with_places(MAX_PLACES)
    }

    pub(super) fn with_places(places: usize) -> Self {
        Self(Arc::new(Shared {
            places: Arc::new(Semaphore::new(places)),
            arrival: Notify::new(),
            state: Mutex::default(),
        }))
    }

    /// A place, if one is free and no connection waits.
    pub(super) fn try_enter(&self) -> Option<OwnedSemaphorePermit> {
        let is_idle = self.lock().waiting.is_empty();
        is_idle.then(|| self.0.places.clone().try_acquire_owned().ok())?
    }

    /// Waits for a place; `None` after [`QUEUE_TIMEOUT`].
    pub(super) async fn wait(&self, tenant: Tenant, class: Class) -> Option<OwnedSemaphorePermit> {
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        self.wait_until(deadline, tenant, class).await
    }

    pub(super) async fn wait_until(
        &self,
        deadline: Instant,
        tenant: Tenant,
        class: Class,
    ) -> Option<OwnedSemaphorePermit> {
        let (turn, granted) = oneshot::channel();
        let since = Instant::now();
        self.lock().push(tenant, class, Waiter { since, turn });
        self.0.arrival.notify_one();
        let place = timeout_at(deadline, granted).await;
        if place.is_err() {
            overload::note(overload::Cause::Logins);
        }
        place.ok()?.ok()
    }

    /// Gives free places to waiting connections. It never returns.
    pub(super) async fn serve(self) {
        loop {
            while self.lock().waiting.is_empty() {
                self.0.arrival.notified().await;
            }
            let place = self.0.places.clone().acquire_owned().await;
            let next = self.lock().pop(Instant::now());
            if let (Ok(place), Some(next)) = (place, next) {
                // If its connection has just given up, the place is free again.
                let _ = next.turn.send(place);
            }
        }
    }

    pub(super) fn begin_claim(&self, place: Option<OwnedSemaphorePermit>) -> ClaimPlace {
        ClaimPlace {
            queue: self.clone(),
            place,
            since: Instant::now(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, tenant: Tenant, class: Class, waiter: Waiter) {
        let has_recovered = |at: &mut Instant| waiter.since - *at >= RECOVERY;
        if self.last_slow_claim.take_if(has_recovered).is_some() {
            self.withheld.clear();
        }
        let queue = &mut self.waiting.entry(tenant).or_default().classes[class as usize];
        drop_abandoned(queue);
        queue.push_back(waiter);
    }

    /// Tenants take turns in the order of their IDs.
    fn pop(&mut self, now: Instant) -> Option<Waiter> {
        let drainable = self.turns.count(now) * DRAIN_SECONDS / self.waiting.len().max(1);
        loop {
            let later = (Bound::Excluded(&self.last_served), Bound::Unbounded);
            let next = self.waiting.range::<Tenant, _>(later).next();
            self.last_served = next.or(self.waiting.first_key_value())?.0.clone();
            let queue = self.waiting.get_mut(&self.last_served)?;
            let waiter = queue.pop(now, drainable);
            if queue.classes.iter().all(VecDeque::is_empty) {
                self.waiting.remove(&self.last_served);
            }
            if waiter.is_some() {
                return waiter;
            }
        }
    }
}

impl TenantQueue {
    /// `drainable`: how many connections of a tenant get a turn within [`DRAIN_SECONDS`].
    fn pop(&mut self, now: Instant, drainable: usize) -> Option<Waiter> {
        let is_short = self.classes.iter().map(VecDeque::len).sum::<usize>() <= drainable;
        (0..ROTATION.len()).find_map(|_| {
            let queue = &mut self.classes[ROTATION[self.next] as usize];
            self.next = (self.next + 1) % ROTATION.len();
            drop_abandoned(queue);
            match now - queue.front()?.since < STANDING_QUEUE || is_short {
                true => queue.pop_front(),
                false => queue.pop_back(),
            }
        })
    }
}

fn drop_abandoned(queue: &mut VecDeque<Waiter>) {
    let is_abandoned = |waiter: &mut Waiter| waiter.turn.is_closed();
    while queue.pop_front_if(is_abandoned).is_some() {}
}

impl Drop for ClaimPlace {
    fn drop(&mut self) {
        let (now, mut state) = (Instant::now(), self.queue.lock());
        if now - self.since < SLOW_CLAIM {
            state.withheld.pop();
            return;
        }
        state.last_slow_claim = Some(now);
        // A login that asked a login service holds a place of that service instead.
        let is_own =
            |place: &mut OwnedSemaphorePermit| Arc::ptr_eq(place.semaphore(), &self.queue.0.places);
        if state.withheld.len() < MAX_PLACES - MIN_PLACES {
            state.withheld.extend(self.place.take_if(is_own));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::mpsc, time::sleep};

    use super::{Class::*, *};

    /// A queue whose places are all taken, and the labels of the connections in the order of their turns.
    struct Full {
        queue: LoginQueue,
        places: Vec<OwnedSemaphorePermit>,
        turns: mpsc::Sender<(char, bool)>,
        taken: mpsc::Receiver<(char, bool)>,
    }

    impl Full {
        fn new() -> Self {
            let (queue, (turns, taken)) = (LoginQueue::new(), mpsc::channel(16));
            tokio::spawn(queue.clone().serve());
            Self {
                places: take_all(&queue),
                queue,
                turns,
                taken,
            }
        }

        async fn arrive(&self, tenant: &str, class: Class, labels: &str) {
            for label in labels.chars() {
                let (queue, turns) = (self.queue.clone(), self.turns.clone());
                let tenant = Some(tenant.parse().unwrap());
                tokio::spawn(async move {
                    let place = queue.wait(tenant, class).await;
                    turns.try_send((label, place.is_some())).unwrap();
                });
                sleep(Duration::from_millis(1)).await;
            }
        }

        /// Frees one place, which each connection passes on to the next.
        async fn order(&mut self, count: usize) -> String {
            self.places.pop();
            let mut order = String::new();
            while order.len() < count {
                let (label, has_place) = self.taken.recv().await.unwrap();
                order.push(if has_place { label } else { '-' });
            }
            order
        }
    }

    fn take_all(queue: &LoginQueue) -> Vec<OwnedSemaphorePermit> {
        std::iter::from_fn(|| queue.try_enter()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns() {
        let mut full = Full::new();
        full.arrive("large", New, "abcde").await;
        full.arrive("small", New, "12").await;
        assert_eq!(full.order(7).await, "a1b2cde");
    }

    #[tokio::test(start_paused = true)]
    async fn returning_clients_go_first_and_new_ones_keep_a_share() {
        let mut full = Full::new();
        full.arrive("a", New, "abc").await;
        full.arrive("a", Returning, "12345").await;
        assert_eq!(full.order(8).await, "12a34b5c");
    }

    #[tokio::test(start_paused = true)]
    async fn a_standing_queue_serves_the_newest_and_refuses_the_oldest() {
        let mut full = Full::new();
        full.arrive("a", New, "a").await;
        sleep(QUEUE_TIMEOUT - STANDING_QUEUE).await;
        full.arrive("a", New, "bc").await;
        sleep(STANDING_QUEUE).await;
        full.arrive("a", New, "d").await;
        assert_eq!(full.order(4).await, "-dcb");
        assert!(full.queue.lock().waiting.is_empty());
    }

    #[test]
    fn a_standing_queue_that_will_empty_soon_serves_the_oldest() {
        let (mut state, start) = (State::default(), Instant::now());
        let since = |number| start + Duration::from_millis(number);
        let arrive = |number| {
            let (since, (turn, granted)) = (since(number), oneshot::channel());
            state.push(None, New, Waiter { since, turn });
            granted
        };
        let _clients = Vec::from_iter((0..10).map(arrive));
        // Two turns a second empty a queue of six.
        let turns = [(2, 9), (2, 8), (3, 7), (3, 6), (4, 0), (4, 1)];
        for (second, number) in turns {
            let served = state.pop(start + Duration::from_secs(second)).unwrap();
            assert_eq!(served.since, since(number));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_log_lowers_the_number_of_places_until_it_recovers() {
        let queue = LoginQueue::new();
        tokio::spawn(queue.clone().serve());
        let claim_all = async |time| {
            let places = take_all(&queue).into_iter();
            let claims: Vec<_> = places.map(|place| queue.begin_claim(Some(place))).collect();
            sleep(time).await;
            claims.len()
        };
        assert_eq!(claim_all(SLOW_CLAIM).await, MAX_PLACES);
        assert_eq!(claim_all(SLOW_CLAIM).await, MIN_PLACES);
        assert_eq!(claim_all(Duration::ZERO).await, MIN_PLACES);
        assert_eq!(claim_all(SLOW_CLAIM).await, 2 * MIN_PLACES);
        sleep(RECOVERY).await;
        assert!(queue.wait(None, New).await.is_some());
        assert_eq!(take_all(&queue).len(), MAX_PLACES);
    }
}
