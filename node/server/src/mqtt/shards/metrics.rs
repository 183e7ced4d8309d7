//! The metrics of connections and messages. What happens to messages is added up by each shard in plain integers, and
//! published once a round; connections are counted at once.

use std::sync::Arc;

use mainstay_core::{
    protocol::{
        codec::Version,
        reason::{CloseReason, DropReason},
    },
    shard::{Counters, Scope},
    state::discards::{Discard, Discards},
    time::Moment,
};
use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

pub use super::traffic_history::Totals;
use super::{
    ListenerKind,
    conn::Conn,
    latency,
    traffic_history::{ShardTotals, increase},
};
use crate::runtime::logging::Throttle;

const CONNECTIONS: &str = "mainstay_connections";
const OPENED: &str = "mainstay_connections_opened_total";
const CLOSED: &str = "mainstay_connections_closed_total";
const CONNECT_DURATION: &str = "mainstay_connect_duration_seconds";
const RECEIVED_BYTES: &str = "mainstay_received_bytes_total";
const SENT_BYTES: &str = "mainstay_sent_bytes_total";
const DROPPED: &str = "mainstay_messages_dropped_total";
const DISCARDED: &str = "mainstay_messages_discarded_total";
const DENIED: &str = "mainstay_authorization_denied_total";
const PACKETS_RECEIVED: &str = "mainstay_packets_received_total";
const PACKETS_SENT: &str = "mainstay_packets_sent_total";
const BEYOND_SUBSCRIPTIONS: &str = "mainstay_subscriptions_refused_total";
const FUTURE_ORIGINS: &str = "mainstay_bridge_future_messages_total";
const UNREAD: &str = "mainstay_unread_bytes";
const STREAM_READERS: &str = "mainstay_stream_readers";
const STREAM_GAPS: &str = "mainstay_stream_gaps_total";
const RATE_LIMITED: &str = "mainstay_rate_limited_total";
const RECEIVED: &str = "mainstay_messages_received_total";
const DELIVERED: &str = "mainstay_messages_delivered_total";
const REDELIVERED: &str = "mainstay_group_redeliveries_total";
const INFLIGHT: &str = "mainstay_inflight_messages";

static SPOOL_FULL_LINES: Throttle = Throttle::per_minute();

/// Messages behind a refused CONNECT. They never reach the core, which counts all other drops.
pub(super) fn dropped_with_login(messages: u64) {
    counter!(DROPPED, "reason" => "login_refused").increment(messages);
}

/// Names, units and zeros.
pub fn describe() {
    describe_gauge!(
        CONNECTIONS,
        Unit::Count,
        "Open client connections; protocol is 3.1, 3.1.1 or 5"
    );
    describe_counter!(OPENED, Unit::Count, "Accepted client connections");
    describe_counter!(CLOSED, Unit::Count, "Closed client connections, by reason");
    describe_histogram!(
        CONNECT_DURATION,
        Unit::Seconds,
        "Latency from accepting a connection to sending CONNACK"
    );
    describe_counter!(RECEIVED_BYTES, Unit::Bytes, "Bytes received from clients");
    describe_counter!(SENT_BYTES, Unit::Bytes, "Bytes sent to clients");
    describe_counter!(
        DROPPED,
        Unit::Count,
        "Messages or copies that were not delivered, by reason"
    );
    dropped_with_login(0);
    describe_counter!(
        DISCARDED,
        Unit::Count,
        "Stored messages that were dropped before their delivery, other than by their own expiry or an operator's command"
    );
    describe_counter!(
        DENIED,
        Unit::Count,
        "Publishes, wills and subscriptions denied for lack of permission, and wills that are too large"
    );
    describe_counter!(
        BEYOND_SUBSCRIPTIONS,
        Unit::Count,
        "Subscriptions refused because the client reached limits.session_subscriptions or limits.user_subscriptions"
    );
    describe_counter!(
        FUTURE_ORIGINS,
        Unit::Count,
        "Messages that a site dated over five minutes ahead, and that got the time of their arrival instead"
    );
    describe_gauge!(
        STREAM_READERS,
        Unit::Count,
        "Subscriptions to streams on this node; limited to 1,111"
    );
    describe_counter!(
        STREAM_GAPS,
        Unit::Count,
        "Times that a subscription to a stream missed messages, or was ended before its next one"
    );
    describe_gauge!(
        UNREAD,
        Unit::Bytes,
        "Bytes buffered for slow consumers; limited by limits.unread_bytes"
    );
    describe_counter!(
        PACKETS_RECEIVED,
        Unit::Count,
        "Packets received from clients, by type; CONNECT is counted after successful authentication"
    );
    describe_counter!(
        PACKETS_SENT,
        Unit::Count,
        "Packets sent to clients, by type"
    );
    describe_counter!(
        RECEIVED,
        Unit::Count,
        "Messages accepted from clients, by QoS"
    );
    describe_counter!(
        DELIVERED,
        Unit::Count,
        "Messages delivered to subscribers, by QoS"
    );
    describe_counter!(
        REDELIVERED,
        Unit::Count,
        "Messages of shared subscription groups that this node took back from a departed member, to send them again"
    );
    describe_counter!(
        RATE_LIMITED,
        Unit::Count,
        "Times that reading from a client was paused by the rate limit of its device, user or space"
    );
    describe_gauge!(INFLIGHT, Unit::Count, "Messages awaiting acknowledgement");
    latency::describe();
    // Making the handles sets all combinations to zero.
    Meter::new(Arc::default());
}

/// The types of packets of section 2.2.1, by number.
const TYPES: [&str; 14] = [
    "connect",
    "connack",
    "publish",
    "puback",
    "pubrec",
    "pubrel",
    "pubcomp",
    "subscribe",
    "suback",
    "unsubscribe",
    "unsuback",
    "pingreq",
    "pingresp",
    "disconnect",
];

/// A shard's handles, and what the round has counted.
pub(super) struct Meter {
    listeners: [ListenerMeter; ListenerKind::ALL.len()],
    dropped: [Counter; DropReason::ALL.len()],
    discarded: [Counter; Discard::REASONS.len()],
    denied: [Counter; 2],
    beyond_subscriptions: Counter,
    future_origins: Counter,
    rate_limited: [Counter; Scope::ALL.len()],
    packets_received: [Counter; TYPES.len()],
    packets_sent: [Counter; TYPES.len()],
    received: [Counter; 3],
    delivered: [Counter; 3],
    redelivered: Counter,
    pub(super) stream_gaps: Counter,
    /// Messages without their acknowledgement in both directions, unread bytes, and stream readers.
    gauges: [Gauge; 4],
    /// What this shard has added to the gauges, which all shards share.
    last: [u64; 4],
    totals: Arc<ShardTotals>,
}

/// The connections of one protocol version on one listener.
struct VersionMeter {
    connections: Gauge,
    opened: Counter,
}

struct ListenerMeter {
    /// By [`Version`]. Only 3.1.1 has its series from the start, so queries that expect one series work until others connect.
    versions: [Option<VersionMeter>; 3],
    closed: Vec<Counter>,
    connect_duration: Histogram,
    received_bytes: Counter,
    sent_bytes: Counter,
    /// Counted in this round.
    received: u64,
    sent: u64,
}

impl Meter {
    pub(super) fn new(totals: Arc<ShardTotals>) -> Self {
        let qos =
            |name: &'static str| ["0", "1", "2"].map(|qos| zero(counter!(name, "qos" => qos)));
        let types = |name: &'static str| TYPES.map(|kind| zero(counter!(name, "type" => kind)));
        Self {
            listeners: ListenerKind::ALL.map(ListenerMeter::new),
            dropped: DropReason::ALL.map(|why| zero(counter!(DROPPED, "reason" => why.label()))),
            discarded: Discard::REASONS
                .map(|why| zero(counter!(DISCARDED, "reason" => why.label()))),
            denied: ["publish", "subscribe"]
                .map(|action| zero(counter!(DENIED, "action" => action))),
            rate_limited: Scope::ALL
                .map(|scope| zero(counter!(RATE_LIMITED, "scope" => scope.label()))),
            packets_received: types(PACKETS_RECEIVED),
            packets_sent: types(PACKETS_SENT),
            received: qos(RECEIVED),
            delivered: qos(DELIVERED),
            redelivered: zero(counter!(REDELIVERED)),
            stream_gaps: zero(counter!(STREAM_GAPS)),
            beyond_subscriptions: zero(counter!(BEYOND_SUBSCRIPTIONS)),
            future_origins: zero(counter!(FUTURE_ORIGINS)),
            gauges: [
                gauge!(INFLIGHT, "direction" => "in"),
                gauge!(INFLIGHT, "direction" => "out"),
                gauge!(UNREAD),
                gauge!(STREAM_READERS),
            ],
            last: [0; 4],
            totals,
        }
    }

    pub(super) fn opened(&mut self, listener: ListenerKind, version: Version) {
        let meter = self.listeners[listener as usize].versions[version as usize]
            .get_or_insert_with(|| VersionMeter::new(listener, version));
        meter.connections.increment(1.0);
        meter.opened.increment(1);
    }

    pub(super) fn closed(&self, listener: ListenerKind, version: Version, why: CloseReason) {
        let listener = &self.listeners[listener as usize];
        if let Some(meter) = &listener.versions[version as usize] {
            meter.connections.decrement(1.0);
        }
        listener.closed[why as usize].increment(1);
    }

    pub(super) fn received(&mut self, listener: ListenerKind, bytes: usize) {
        self.listeners[listener as usize].received += bytes as u64;
    }

    pub(super) fn sent(&mut self, conn: &mut Conn, bytes: usize, now: Moment) {
        let listener = &mut self.listeners[conn.info.listener as usize];
        listener.sent += bytes as u64;
        if !conn.state.greeted {
            conn.state.greeted = true;
            listener
                .connect_duration
                .record(now.since(conn.info.accepted).as_secs_f64());
        }
    }

    /// Publishes the round's counts.
    pub(super) fn add(&mut self, counters: &mut Counters) {
        for listener in &mut self.listeners {
            increase(
                &self.totals.received_bytes,
                add(&listener.received_bytes, &mut listener.received),
            );
            increase(
                &self.totals.sent_bytes,
                add(&listener.sent_bytes, &mut listener.sent),
            );
        }
        if counters.dropped[DropReason::SpoolFull as usize] > 0 {
            warn_of_spool_drops();
        }
        let dropped = self.dropped.iter().zip(&mut counters.dropped);
        for ((meter, count), total) in dropped.zip(&self.totals.dropped) {
            increase(total, add(meter, count));
        }
        if !counters.discards.is_empty() {
            self.add_discards(&std::mem::take(&mut counters.discards));
        }
        add(&self.denied[0], &mut counters.denied_publish);
        add(&self.denied[1], &mut counters.denied_subscribe);
        add(
            &self.beyond_subscriptions,
            &mut counters.beyond_subscriptions,
        );
        add(&self.future_origins, &mut counters.future_origins);
        add_all(&self.rate_limited, &mut counters.rate_limited);
        // The index is the type's number, which begins at 1.
        add_all(&self.packets_received, &mut counters.packets_in[1..]);
        add_all(&self.packets_sent, &mut counters.packets_out[1..]);
        increase(
            &self.totals.received_messages,
            add_all(&self.received, &mut counters.received),
        );
        increase(
            &self.totals.sent_messages,
            add_all(&self.delivered, &mut counters.delivered),
        );
        add(&self.redelivered, &mut counters.redelivered);
        let now = [
            counters.inflight_in,
            counters.inflight_out,
            counters.unread_bytes,
            counters.stream_readers,
        ];
        for ((gauge, last), now) in self.gauges.iter().zip(&mut self.last).zip(now) {
            if *last != now {
                gauge.increment(now as f64 - *last as f64);
                *last = now;
            }
        }
    }

    #[cold]
    fn add_discards(&self, discards: &Discards) {
        for (meter, reason) in self.discarded.iter().zip(Discard::REASONS) {
            meter.increment(discards.total(reason));
        }
        self.totals.discards().merge(discards);
    }
}

impl VersionMeter {
    fn new(listener: ListenerKind, version: Version) -> Self {
        let labels = [
            ("listener", listener.label().to_owned()),
            ("protocol", version.to_string()),
        ];
        Self {
            connections: gauge!(CONNECTIONS, &labels),
            opened: zero(counter!(OPENED, &labels)),
        }
    }
}

impl ListenerMeter {
    fn new(listener: ListenerKind) -> Self {
        let mut versions = [None, None, None];
        versions[Version::V3_1_1 as usize] = Some(VersionMeter::new(listener, Version::V3_1_1));
        let listener = listener.label();
        let closed = CloseReason::ALL
            .map(|why| zero(counter!(CLOSED, "listener" => listener, "reason" => why.label())));
        Self {
            versions,
            closed: closed.into(),
            connect_duration: histogram!(CONNECT_DURATION, "listener" => listener),
            received_bytes: zero(counter!(RECEIVED_BYTES, "listener" => listener)),
            sent_bytes: zero(counter!(SENT_BYTES, "listener" => listener)),
            received: 0,
            sent: 0,
        }
    }
}

#[cold]
fn warn_of_spool_drops() {
    if SPOOL_FULL_LINES.take("").is_some() {
        tracing::warn!(
            "messages for a shared subscription are dropped: its spool is full, or the cluster cannot store them"
        );
    }
}

fn zero(counter: Counter) -> Counter {
    counter.increment(0);
    counter
}

/// Returns what it has added.
fn add(counter: &Counter, count: &mut u64) -> u64 {
    let added = *count;
    if added > 0 {
        counter.increment(std::mem::take(count));
    }
    added
}

fn add_all(meters: &[Counter], counts: &mut [u64]) -> u64 {
    let mut added = 0;
    for (meter, count) in meters.iter().zip(counts) {
        added += add(meter, count);
    }
    added
}
