//! The tails of this node: rate-limited copies of messages, kept until the API polls them.
//!
//! A message is copied where it is published, so a tail adds no subscription, session or traffic on the links. Shards call
//! this for messages that go by the links, control for those of the log. Both lock only for a message within the rate limit.

use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use mainstay_core::{
    cluster::link::Message,
    ids::{Actor, FolderId, ResourceId, SessionKey},
    protocol::{body::BodyRef, codec::QoS, topic::TopicFilter},
    shard::{Buckets, MessageTap, Rates},
    state::replica::{AppliedEntry, Effect},
    time::{ClusterTime, Moment},
};
use mainstay_proto::internal::v1::{PollTailResponse, TailedMessage};

use crate::runtime::tasks::clock;

/// Of one tail on one node: more than a person reads, and negligible for a shard.
const RATES: Rates = Rates {
    messages: 200,
    bytes: 256 * 1024,
};
/// Of one tail on one node between two polls; 16 MiB for all tails.
const BUFFER_BYTES: usize = 256 * 1024;
/// Each message is compared with every tail. A tail runs on all nodes, so this is the cluster's limit too.
const NODE_TAILS: usize = 64;
/// Of the callers that are limited to one folder; of the other callers, per registry or broker.
const TENANT_TAILS: usize = 16;
/// Of all callers that are limited to a folder. The rest is reserved for the cluster's operators.
const ALL_TENANTS_TAILS: usize = 48;
/// After the last poll. Longer than a poll waits for a node that does not respond, or for the election of a leader.
const LIFETIME: Duration = Duration::from_secs(10);

/// What identifies a tail, and what it copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailSpec {
    /// From [`Self::id`].
    pub id: String,
    pub space: ResourceId,
    /// Canonical; `None` for all topics.
    pub filter: Option<TopicFilter>,
    /// Payloads are truncated to this size.
    pub payload_bytes: usize,
}

impl TailSpec {
    /// `folder` is the one to which the caller is limited. As a part of the ID it reaches every node, and each enforces the limits.
    pub fn id(folder: Option<&FolderId>, subject: &str, cursor: ResourceId) -> String {
        format!("{}/{subject}/{cursor}", folder.map_or("", FolderId::as_str))
    }

    fn folder(&self) -> Option<&str> {
        self.id
            .split('/')
            .next()
            .filter(|folder| !folder.is_empty())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooManyTails {
    #[error(
        "this folder has reached its limit of {TENANT_TAILS} tails; a tail expires {LIFETIME:?} after its last poll"
    )]
    Folder,
    #[error(
        "this registry or broker has reached its limit of {TENANT_TAILS} tails; a tail expires {LIFETIME:?} after its last poll"
    )]
    Space,
    #[error(
        "the cluster has reached its limit of tails; a tail expires {LIFETIME:?} after its last poll"
    )]
    Node,
}

/// A clone shares everything.
#[derive(Clone, Debug, Default)]
pub struct Tails {
    current: Arc<ArcSwap<Vec<Arc<Tail>>>>,
    /// Whether `current` has a tail: all that a message costs without one.
    is_active: Arc<AtomicBool>,
    /// Held while tails are added, renewed or removed.
    changing: Arc<Mutex<()>>,
}

#[derive(Debug)]
struct Tail {
    spec: TailSpec,
    /// A [`Moment`].
    expires_at: AtomicU64,
    includes_log: AtomicBool,
    /// The nodes that did not respond when this node last collected the tail.
    missing: Mutex<Vec<String>>,
    buckets: Buckets,
    skipped: AtomicU64,
    buffer: Mutex<Buffer>,
}

#[derive(Default)]
struct Buffer {
    messages: Vec<TailedMessage>,
    bytes: usize,
}

impl Tails {
    /// For [`mainstay_core::shard::Shard::set_tap`].
    pub(crate) fn active_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_active)
    }

    /// Copies the messages that these entries publish.
    pub(crate) fn handle_applied(
        &self,
        entries: &[AppliedEntry],
        time: impl FnOnce() -> ClusterTime,
    ) {
        if !self.is_active.load(Ordering::Acquire) {
            return;
        }
        let (now, time) = (clock::now(), time());
        let tails = self.unexpired(now);
        for effect in entries.iter().flat_map(|entry| &entry.effects) {
            let Effect::Deliver(message) = effect else {
                continue;
            };
            let (space, topic) = (message.space.id(), message.topic.as_str());
            for tail in tails.iter() {
                if tail.includes_log.load(Ordering::Relaxed) && tail.matches(space, topic) {
                    let (body, client) = (message.body.at(time), message.client.as_ref());
                    tail.push(now, topic, body, message.qos, client);
                }
            }
        }
    }

    /// Starts a tail, or renews it. Returns whether it is new.
    pub(super) fn open(&self, spec: &TailSpec) -> Result<bool, TooManyTails> {
        self.renew(spec).map(|(_, is_new)| is_new)
    }

    /// As [`Self::open`], and takes the tail's messages.
    pub(super) fn poll(
        &self,
        spec: &TailSpec,
        includes_log: bool,
    ) -> Result<PollTailResponse, TooManyTails> {
        let (tail, _) = self.renew(spec)?;
        tail.includes_log.store(includes_log, Ordering::Relaxed);
        let messages = std::mem::take(&mut *lock(&tail.buffer)).messages;
        let skipped = tail.skipped.swap(0, Ordering::Relaxed);
        Ok(PollTailResponse { messages, skipped })
    }

    pub(super) fn last_missing(&self, spec: &TailSpec) -> Vec<String> {
        let tail = self.find(spec);
        tail.map_or_else(Vec::new, |tail| lock(&tail.missing).clone())
    }

    pub(super) fn set_last_missing(&self, spec: &TailSpec, nodes: &[String]) {
        if let Some(tail) = self.find(spec) {
            *lock(&tail.missing) = nodes.to_vec();
        }
    }

    fn find(&self, spec: &TailSpec) -> Option<Arc<Tail>> {
        let tails = self.current.load();
        tails.iter().find(|tail| tail.spec == *spec).cloned()
    }

    fn renew(&self, spec: &TailSpec) -> Result<(Arc<Tail>, bool), TooManyTails> {
        let now = clock::now();
        let expires_at = (now + LIFETIME).0;
        self.change(now, |tails| {
            if let Some(tail) = tails.iter().find(|tail| tail.spec == *spec) {
                tail.expires_at.store(expires_at, Ordering::Relaxed);
                return Ok((Arc::clone(tail), false));
            }
            check_limits(tails, spec)?;
            let tail = Arc::new(Tail {
                spec: spec.clone(),
                expires_at: AtomicU64::new(expires_at),
                includes_log: AtomicBool::new(false),
                missing: Mutex::default(),
                buckets: Buckets::new(RATES),
                skipped: AtomicU64::new(0),
                buffer: Mutex::default(),
            });
            tails.push(Arc::clone(&tail));
            Ok((tail, true))
        })
    }

    /// The next message or poll removes an expired tail, so no timer is needed.
    fn unexpired(&self, now: Moment) -> arc_swap::Guard<Arc<Vec<Arc<Tail>>>> {
        let tails = self.current.load();
        if !tails.iter().any(|tail| tail.is_expired(now)) {
            return tails;
        }
        self.change(now, |_| ());
        self.current.load()
    }

    /// `edit` gets the tails that have not expired.
    fn change<T>(&self, now: Moment, edit: impl FnOnce(&mut Vec<Arc<Tail>>) -> T) -> T {
        let _changing = lock(&self.changing);
        let mut tails = Vec::clone(&self.current.load());
        tails.retain(|tail| !tail.is_expired(now));
        let result = edit(&mut tails);
        let is_active = !tails.is_empty();
        self.current.store(Arc::new(tails));
        self.is_active.store(is_active, Ordering::Release);
        result
    }
}

impl MessageTap for Tails {
    fn handle_message(&self, now: Moment, message: &Message<'_>, client: Option<&SessionKey>) {
        for tail in self.unexpired(now).iter() {
            if tail.matches(message.space.id(), message.topic) {
                tail.push(now, message.topic, message.body, message.qos, client);
            }
        }
    }
}

impl Tail {
    fn is_expired(&self, now: Moment) -> bool {
        self.expires_at.load(Ordering::Relaxed) <= now.0
    }

    fn matches(&self, space: ResourceId, topic: &str) -> bool {
        let filter = self.spec.filter.as_ref();
        self.spec.space == space && filter.is_none_or(|filter| filter.matches(topic))
    }

    fn push(
        &self,
        now: Moment,
        topic: &str,
        body: BodyRef<'_>,
        qos: QoS,
        client: Option<&SessionKey>,
    ) {
        let payload = &body.payload[..body.payload.len().min(self.spec.payload_bytes)];
        let client_id = client.map_or("", |key| &key.client_id.0);
        let bytes = topic.len() + payload.len() + body.properties.len() + client_id.len();
        if self.buckets.try_charge(now, bytes) {
            let mut buffer = lock(&self.buffer);
            if buffer.bytes + bytes <= BUFFER_BYTES {
                buffer.bytes += bytes;
                let (user_id, device_id) = match client.map(|key| key.principal.actor) {
                    Some(Actor::User(id)) => (id.to_string(), String::new()),
                    Some(Actor::Device(id)) => (String::new(), id.to_string()),
                    _ => Default::default(),
                };
                buffer.messages.push(TailedMessage {
                    time: clock::wall().0,
                    topic: topic.to_owned(),
                    payload: Bytes::copy_from_slice(payload),
                    payload_bytes: u32::try_from(body.payload.len()).unwrap_or(u32::MAX),
                    qos: qos.bits().into(),
                    properties: Bytes::copy_from_slice(body.properties),
                    expiry_seconds: body.expiry,
                    user_id,
                    device_id,
                    client_id: client_id.to_owned(),
                });
                return;
            }
        }
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }
}

// Debug output reaches logs, so it has no payloads.
impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer")
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

fn check_limits(tails: &[Arc<Tail>], new: &TailSpec) -> Result<(), TooManyTails> {
    let specs = || tails.iter().map(|tail| &tail.spec);
    let own = specs().filter(|spec| spec.folder() == new.folder());
    if new.folder().is_none() {
        if own.filter(|spec| spec.space == new.space).count() >= TENANT_TAILS {
            return Err(TooManyTails::Space);
        }
    } else if own.count() >= TENANT_TAILS {
        return Err(TooManyTails::Folder);
    } else if specs().filter_map(TailSpec::folder).count() >= ALL_TENANTS_TAILS {
        return Err(TooManyTails::Node);
    }
    if tails.len() >= NODE_TAILS {
        return Err(TooManyTails::Node);
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
