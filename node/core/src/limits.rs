//! The bounds on memory and work in core, with the reasons for their values. Those that operators set are in the node's `config/model.rs`,
//! those of API fields in the `.proto` files.
//!
//! What can differ between nodes or tests is in [`Limits`], what the leader puts into the log in
//! `state::replica::SpaceLimits`, everything else is a constant. Nothing here decides what
//! happens at a bound.

pub mod labels;

use std::time::Duration;

/// Commands in one log entry. More made measurements no faster, and a [`crate::ids::LogPosition`] has no place for many
/// more.
pub(crate) const BATCH_COMMANDS: usize = 512;
/// Bytes of one log entry, unless a single command is larger. Larger entries would hold up Raft's heartbeats.
pub const BATCH_BYTES: usize = 64 * 1024;
/// Log entries of one lane that are proposed at once. Under load, further commands wait and make the next entries
/// larger.
pub(crate) const BATCHES_IN_FLIGHT: usize = 4;
/// Commands of a node that wait for the log. Above it, further ones are refused.
pub(crate) const PROPOSER_QUEUE: usize = 64 * 1024;
/// Bytes of these commands.
pub const PROPOSER_BYTES: usize = 64 * 1024 * 1024;
/// The most messages that one grant of credit lets the shards of a node propose.
pub(crate) const MAX_CREDIT: usize = PROPOSER_QUEUE / 8;
/// The bytes that a grant allows for each of its messages.
pub(crate) const CREDIT_BYTES: usize = PROPOSER_BYTES / PROPOSER_QUEUE;
/// The time between two steps of the cluster's clock while no session ends. If the leader fails, up to this much is not
/// counted.
pub const CLOCK_STEP: Duration = Duration::from_secs(60);
/// Bytes of a client identifier.
pub const CLIENT_ID_BYTES: usize = 1024;
/// Bytes of the login name of a user or device.
pub const LOGIN_NAME_BYTES: usize = 256;
/// Bytes of the value of a user's attribute.
pub const ATTRIBUTE_BYTES: usize = 256;
/// Bytes of the properties that a message forwards.
pub const PROPERTY_BYTES: usize = 64 * 1024;

/// Topic aliases of one connection, in each direction.
pub(crate) const TOPIC_ALIASES: u16 = 64;

/// Payloads up to this size are copied into each receiver's buffer; larger ones are shared.
pub const COPY_BYTES: usize = 4 * 1024;
/// Frames of a link that are sent and not acknowledged.
pub(crate) const LINK_WINDOW_FRAMES: usize = 256;
/// Bytes of a link that are sent and not acknowledged.
pub(crate) const LINK_WINDOW_BYTES: usize = 8 * 1024 * 1024;
/// Bytes that wait for a link. Above it, messages at QoS 0 are dropped, and the sockets of publishers at QoS 1 and 2
/// are not read.
pub(crate) const LINK_QUEUE_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of messages in one frame of a link.
pub(crate) const FRAME_BYTES: usize = 256 * 1024;

// What follows, up to `TOPIC_BYTES`, decides what the replicated state becomes: every node must have the same value, so a
// change needs a new feature level. See node/docs/develop/adding-features.md#a-limit-that-apply-checks.

/// Passwords of one principal. Never lower this or the next three: snapshots are read through the same checks. A lower limit is
/// a new constant, checked in `apply/catalog.rs`: `edit`.
pub const MAX_PASSWORDS: usize = 10;
/// Certificates of one principal.
pub const MAX_CERTIFICATES: usize = 100;
/// Aliases of one device. The setting `limits.device_aliases` allows fewer.
pub const MAX_ALIASES: usize = 100;
/// Exports of one registry.
pub const MAX_EXPORTS: usize = 1;
/// How much one command removes, so that it does not take long: `Sweep` sessions and filters of an ended node, `Purge`
/// retained messages and devices, `Expire` messages of ended persistent sessions.
pub(crate) const SWEEP_BATCH: usize = 256;
/// How many retained messages one SUBSCRIBE copies into a persistent session's queue. More follow as the client acknowledges.
pub(crate) const RETAINED_COPIES: usize = 2_048;
/// How many retained topics one SUBSCRIBE or `ScanRetained` visits without copying them. The simulation has few topics.
pub(crate) const RETAINED_MISSES: usize = if cfg!(feature = "plant") { 2 } else { 2_048 };
/// The same for other commands that continue a scan. It is lower because hundreds of acknowledgements can share an entry.
pub(crate) const RETAINED_MISSES_PER_ACK: usize = RETAINED_MISSES.div_ceil(8);
/// How many persistent sessions one `Expire` or `Purge` command ends. Each may have thousands of subscriptions to remove.
pub(crate) const EXPIRY_BATCH: usize = 16;
/// For how many persistent sessions, tokens or operations one `AdvanceClock` command sets an end.
pub(crate) const BEGIN_BATCH: usize = 1024;
/// How many persistent sessions one `Expire` command looks at to give them changed limits.
pub(crate) const LIMIT_BATCH: usize = 1024;
/// How many messages one `Expire` command drops because of changed limits, and after how many its sweep begins no other queue.
pub(crate) const LIMIT_DROPS: usize = 16 * 1024;
/// The longest step of the cluster's clock; apply ignores a longer one.
pub(crate) const CLOCK_STEP_MOST: Duration = Duration::from_secs(120);
/// Session and will deadlines of MQTT 5 are rounded up to this, so that many share one step of the cluster clock.
pub(crate) const DEADLINE_RESOLUTION: Duration = Duration::from_millis(250);

/// The size at which the blocks of a spool are sealed into a chunk. A consumer holds one chunk in memory.
pub(crate) const CHUNK_BYTES: u64 = 4 * 1024 * 1024;
/// Memory for the blocks of all spools. Above it, smaller chunks are sealed.
pub(crate) const OPEN_SPOOL_BYTES: u64 = 32 * 1024 * 1024;
/// Groups of shared subscriptions in one space. Each stores its own copy of a message. Never lower it.
pub(crate) const SPACE_GROUPS: usize = 1_000;
/// Devices create no group in a registry that has this many, so that one of them cannot lock its back end out.
pub(crate) const DEVICE_GROUPS: usize = SPACE_GROUPS / 2;

/// Whether a user may not take more of a limit of its space, of which `used` is taken. The last tenth is kept for other logins:
/// there, a user gets one more only while it has fewer than remain free. `has(n)` tells whether it has at least `n`.
pub(crate) fn is_user_share_used(
    limit: usize,
    used: usize,
    has: impl FnOnce(usize) -> bool,
) -> bool {
    // Bounds the work of `has`.
    const MAX_COUNTED: usize = 1_000;
    let free = limit.saturating_sub(used);
    free <= limit / 10 && has(free.min(MAX_COUNTED))
}
/// Integrations of one registry or broker, beside that of an export. Each message is compared with all of them. Never lower it.
pub const SPACE_INTEGRATIONS: usize = 32;

/// Streams of one registry or broker, for the same reason.
pub const SPACE_STREAMS: usize = 32;

/// Subscriptions to streams on one node. Each holds a piece of a chunk, and looks at every record. One login gets 1,000; see
/// [`is_user_share_used`].
pub(crate) const NODE_STREAM_READERS: usize = 1_111;

/// Stored positions of one stream, and of one login in it.
pub const STREAM_POSITIONS: usize = 10_000;
pub const LOGIN_POSITIONS: usize = 1_000;

/// Rules of one user, with those of its roles. Each message that is checked may be compared with all of them.
pub const MAX_RULES: usize = 1_000;
/// Roles of one user or issuer.
pub(crate) const USER_ROLES: usize = 16;
/// Attributes of one user.
pub const USER_ATTRIBUTES: usize = 32;
/// Roles of one registry or broker, beside the built-in ones.
pub const SPACE_ROLES: usize = 1_000;
/// Issuers of one registry or broker. A login may try all of them.
pub const SPACE_ISSUERS: usize = 32;
/// Revoked certificates of one issuer.
pub const ISSUER_REVOCATIONS: usize = 1_000_000;
/// Routes from server names and listeners to registries and brokers.
pub const LOGIN_ROUTES: usize = 10_000;
/// Bytes that one log entry should add by copying wills and events for further spools; a node that fails leaves hundreds of
/// them. The others wait for a later entry, but before feature level 9 their copies are dropped.
pub(crate) const WILL_COPY_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of the copies of one will, which cannot be spread over entries. A published message has the same bound.
pub(crate) const ONE_WILL_COPY_BYTES: usize = PROPOSER_BYTES;
/// Bytes of a topic name or filter. Stored ones are read through the same check, so never lower it. A lower limit for
/// clients belongs in `shard/subscribe.rs` and `shard/publish.rs`, and for wills in `shard/login.rs`.
pub const TOPIC_BYTES: usize = 1024;

// What follows can be changed in any release.

/// The work of one step of a long task on a shard, in comparisons of a filter or topic with one rule.
pub(crate) const STEP_WORK: usize = 64 * 1024;

/// After this time, a client that reads nothing no longer holds back its publishers. Other clients may read the same
/// topics, and many publishers wait only some seconds for an answer.
pub(crate) const IDLE_READER_DELAY: Duration = Duration::from_secs(1);
/// An answer to a publisher is held back for so long at most for a client that reads, but too slowly. Timers may be a
/// quarter of a second late, so a publisher waits for less than 2 s.
pub(crate) const SLOW_READER_DELAY: Duration = Duration::from_millis(1_700);
/// An answer is held back for so long at most because the queue of a connected persistent session is long. A publisher
/// that waits longer would take the message for lost and send it again.
pub(crate) const LONG_QUEUE_DELAY: Duration = Duration::from_secs(10);

/// A member of a group is closed when the oldest of its group messages has been the oldest for this long, so that
/// another member gets them. A label of its space can set another time.
pub const MEMBER_ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// The bounds that a node is given when it starts.
///
/// An operator can set the fields up to `space_queue_bytes` by the settings under `limits`, whose defaults are in the node's
/// `config::model`; for these fields the defaults below are used by tests only. The others always have the values of [`Limits::default`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a message's payload; a longer one is refused. At most 268,435,455.
    pub max_payload: usize,
    /// A higher limit for payloads in brokers, from feature level 7 on.
    pub broker_max_payload: Option<usize>,
    /// The send window of registry and broker logins. It exceeds [`Self::send_window`] only from feature level 7 on.
    pub backend_send_window: Option<u16>,
    /// Whether an operator has chosen that window. It then replaces [`Self::qos_2_window`] for those logins.
    pub is_backend_window_explicit: bool,
    /// Seconds; an MQTT 5 client that asks for more, or for none, gets this as its Server Keep Alive.
    pub max_keep_alive: Option<u16>,
    /// Subscriptions of one session; a further filter is answered with 0x80. Those that a session already has stay.
    pub max_subscriptions: usize,
    /// The same for a user without a persistent session; `None` is [`Self::max_subscriptions`].
    pub user_subscriptions: Option<usize>,
    /// Bytes that wait on one node for clients that do not read, and whose publishers no longer wait for them. Above
    /// it, the client that has read nothing for longest is closed as `slow_consumer`.
    pub unread_bytes: usize,
    /// A persistent session without a connection ends after this time.
    pub session_expiry: Duration,
    /// Messages in the queue of one persistent session. At this bound the oldest are dropped while the client is away.
    /// A client that lets its queue fill up while it is connected is closed as `slow_consumer`. At least 1,000.
    pub queue_messages: u32,
    /// Bytes in the queue of one persistent session; at least a send window of the largest messages.
    pub queue_bytes: u64,
    /// Persistent sessions of one space; above it a CONNECT is answered with code 3.
    pub space_sessions: u32,
    /// Bytes in all queues of one space.
    pub space_queue_bytes: u64,

    /// Unanswered messages of one publisher. With so many, its socket is not read.
    pub max_inbound_inflight: u16,
    /// Messages sent to one subscriber at QoS 1 or 2 and not acknowledged; more wait in its queue. Those of persistent sessions
    /// are limited by the window of their queue.
    pub send_window: u16,
    /// QoS 2 messages sent to a client before MQTT 5 that have no PUBCOMP yet. Such a client cannot state the size of its table
    /// of packet identifiers, and firmware is written against Mosquitto, which sends 20.
    pub qos_2_window: u8,
    /// The soft bound of a session's queue: above it, the answers to its publishers are held back, but not for longer
    /// than [`IDLE_READER_DELAY`] if the client reads nothing. Messages in the write buffer count by their bytes only, since
    /// many may come at once for a fast client too.
    pub soft_messages: usize,
    /// The soft bound in bytes, those in the write buffer included.
    pub soft_bytes: usize,
    /// Messages queued for one session at which it is closed as `slow_consumer`. This must leave room above the soft
    /// bound for all that publishers may have sent already.
    pub hard_messages: usize,
    /// Bytes queued for one session at which it is closed as `slow_consumer`.
    pub hard_bytes: usize,
    /// A client for which something waits and that takes nothing for this time is closed as `slow_consumer`: it does not read,
    /// or does not acknowledge where messages wait for that. Below the soft bound, its keep-alive can allow more.
    pub no_progress_timeout: Duration,
    /// Bytes that the simulation reads from one socket at a time. A node does not use it.
    pub read_budget: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_payload: 256 * 1024,
            broker_max_payload: None,
            backend_send_window: None,
            is_backend_window_explicit: false,
            max_keep_alive: None,
            max_subscriptions: 1_000,
            user_subscriptions: None,
            unread_bytes: 256 * 1024 * 1024,
            session_expiry: Duration::from_secs(7 * 24 * 3600),
            queue_messages: 100_000,
            queue_bytes: 64 * 1024 * 1024,
            space_sessions: 1_000_000,
            space_queue_bytes: 1024 * 1024 * 1024,
            max_inbound_inflight: 1024,
            send_window: 128,
            qos_2_window: 20,
            soft_messages: 1_000,
            soft_bytes: 1024 * 1024,
            hard_messages: 100_000,
            hard_bytes: 64 * 1024 * 1024,
            no_progress_timeout: Duration::from_secs(10),
            read_budget: 64 * 1024,
        }
    }
}

/// Reads bytes: `1048576`, `100MiB`, `1.5GiB` or `500MB`.
pub fn parse_size(text: &str) -> Option<u64> {
    let unit = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (count, unit) = text.split_at(unit.unwrap_or(text.len()));
    let unit: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return None,
    };
    let bytes = count.parse::<f64>().ok()? * unit as f64;
    (bytes < u64::MAX as f64).then(|| bytes.round() as u64)
}
