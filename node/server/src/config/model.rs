//! The keys of the configuration, with unit, default and bounds.

use std::{net::SocketAddr, path::PathBuf};

use mainstay_core::{ids::ShardId, limits::MAX_ALIASES};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{
    Apply, Drain, Finalize, Integrations, Kubernetes, LogFormat, Login, Network, Oidc, Secrets,
    Seed, socket_address,
};

/// The customary path of a WebSocket.
pub(super) const WEBSOCKET_PATH: &str = "/mqtt";
/// More would not fit a frame between nodes with room to spare.
const MAX_PAYLOAD: usize = 16 * 1024 * 1024;
/// The payload limit of Yandex IoT Core.
const DEFAULT_PAYLOAD: usize = 256 * 1024;
/// Brokers serve ready-made software, some of which publishes more.
const DEFAULT_BROKER_PAYLOAD: usize = 1024 * 1024;
const DEFAULT_SEND_WINDOW: u16 = 1_024;
/// A quarter of the packet identifiers.
const MAX_SEND_WINDOW: u16 = 16_384;
/// One `Expire` command ends 16 sessions with all their subscriptions, in one step of apply.
const MAX_SUBSCRIPTIONS: usize = 10_000;
const DEFAULT_SUBSCRIPTIONS: usize = 1_000;
/// Home Assistant subscribes to the topics of each entity, and ignores a refusal.
const DEFAULT_USER_SUBSCRIPTIONS: usize = 100_000;
/// What one client may have unread before it is closed; less than one of them would be of no use.
const LEAST_UNREAD: usize = 64 * 1024 * 1024;
/// A chunk is a sixteenth of a spool: a lower limit would write a file for every few messages.
const LEAST_SPOOL: u64 = 1024 * 1024;
/// Buckets count in nanoseconds: a higher rate would round to nothing.
const MAX_RATE: u64 = 1_000_000_000;

/// The configuration of one node.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub node: Node,
    /// MQTT listeners.
    #[serde(default)]
    pub listeners: Listeners,
    #[serde(default)]
    pub tls: Tls,
    /// Health probes and metrics over HTTP.
    #[serde(default)]
    pub admin: Admin,
    /// The management API; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<Api>,
    /// [Single sign-on](../operate/single-sign-on.md) to the console; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,
    /// Clustering; without this section the node is a single-node cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// The StatefulSet of a pod; set by the Helm chart.
    #[serde(default)]
    pub kubernetes: Kubernetes,
    /// Timeouts for leases and failure detection.
    #[serde(default)]
    pub timing: Timing,
    #[serde(default)]
    pub limits: Limits,
    /// Limits on clients that have not authenticated yet.
    #[serde(default)]
    pub login: Login,
    /// How clients are disconnected before the node shuts down.
    #[serde(default)]
    pub drain: Drain,
    /// Outbound connections of integrations.
    #[serde(default)]
    pub integrations: Integrations,
    /// A file with the cluster's users, roles and integrations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub apply: Apply,
    /// Secrets that stay out of the replicated state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secrets: Secrets,
    /// The log of connection events of devices, registries and brokers.
    #[serde(default)]
    pub connection_log: ConnectionLog,
    #[serde(default)]
    pub log: Log,
}

/// Earlier releases refuse an unknown section in the files that `dev` writes, even an empty one.
fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

/// `[node]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Node name, unique in the cluster: 1 to 63 letters, digits, `-` and `.`, starting with a letter or digit. Required in a
    /// cluster; a single node is `n0` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Data directory. Only one process can use it at a time. Without it, `serve` uses `MAINSTAY_DATA`, else
    /// `/var/lib/mainstay` if that exists.
    pub data: PathBuf,
    /// Number of threads that serve clients; 0 means one per CPU core.
    #[serde(default)]
    #[schemars(range(max = ShardId::MAX))]
    pub shards: u8,
    /// Allow core dumps, as far as the system's limit does. They contain keys, payloads and HMACs of passwords. Default: false.
    #[serde(default)]
    pub core_dumps: bool,
}

/// `[listeners]`
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listeners {
    /// MQTT over TLS; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtts: Option<Listener>,
    /// MQTT without TLS; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<Listener>,
    /// MQTT over WebSocket with TLS; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wss: Option<Listener>,
    /// MQTT over WebSocket without TLS; disabled without this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ws: Option<Listener>,
}

impl Listeners {
    /// Those that are on, each with its name in the configuration.
    pub fn all(&self) -> Vec<(&'static str, &Listener)> {
        let named = [
            ("mqtts", &self.mqtts),
            ("mqtt", &self.mqtt),
            ("wss", &self.wss),
            ("ws", &self.ws),
        ];
        let on = named.into_iter();
        on.filter_map(|(name, listener)| Some((name, listener.as_ref()?)))
            .collect()
    }
}

/// `[listeners.mqtts]`, `[listeners.mqtt]`, `[listeners.wss]` and `[listeners.ws]`
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// Addresses to listen on.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// Server certificate and chain (PEM). Required for the TLS listeners `mqtts` and `wss`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// Private key of the certificate (PEM). Required for `mqtts` and `wss`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Additional server certificates, one table each; only for `mqtts` and `wss`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<ServerCertificate>,
    /// Request a client certificate in the TLS handshake; only for `mqtts` and `wss`. Certificate logins need it, but
    /// [browsers fail](../use/mqtt.md#websocket) with it. Default: true, but for `wss` only while a certificate is registered or a CA
    /// trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_client_certificate: Option<bool>,
    /// Accept only logins by a [client certificate](../use/authentication.md#client-certificates). Passwords and tokens are ignored,
    /// and anonymous clients are refused. For `mqtts` and `wss`, or with `proxy_client_certificates`. Default: false.
    #[serde(default)]
    pub require_client_certificate: bool,
    /// URL path for `wss` and `ws`: `/` followed by letters, digits, `/`, `-`, `.`, `_` and `~`. If it is set, only it
    /// and `/` are accepted. Default: any path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether to accept a PROXY protocol header (version 1 or 2) from a [load balancer](../install/load-balancer.md). `"optional"`:
    /// connections from `trusted_networks` may send one. `"required"`: connections without one, or from other networks, are
    /// closed. Default: off.
    #[serde(default)]
    pub proxy_protocol: ProxyProtocol,
    /// Networks that may send a PROXY header, such as `"10.0.0.0/8"` or `"10.0.0.5"`. Required unless `proxy_protocol`
    /// is `"off"`.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub trusted_networks: Vec<Network>,
    /// Trust the unique ID (TLV type 5) of a PROXY version 2 header as the SHA-256 fingerprint of the client certificate:
    /// hexadecimal, or empty if the client has none. For a proxy that terminates [legacy TLS](../migrate/legacy-tls.md). Any host in
    /// `trusted_networks` can then authenticate as the owner of any certificate. Default: false.
    #[serde(default)]
    pub proxy_client_certificates: bool,
}

impl Listener {
    /// A path at which the WebSocket is accepted.
    pub(crate) fn websocket_path(&self) -> &str {
        self.path.as_deref().unwrap_or(WEBSOCKET_PATH)
    }
}

/// `[[listeners.mqtts.certificates]]` and `[[listeners.wss.certificates]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerCertificate {
    /// Certificate and chain (PEM).
    pub certificate_file: PathBuf,
    /// Private key of the certificate (PEM).
    pub key_file: PathBuf,
    /// Server names (SNI) that select this certificate; a leading `*.` matches one label. Default: the certificate's DNS names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

/// `[tls]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// Treat an expired client certificate as if the client had sent none. Default: false.
    pub refuse_expired_client_certificates: bool,
    /// Maximum plaintext size of a TLS record sent to clients, for devices with small buffers. The header and encryption add up
    /// to 29 bytes. Default: 16,384.
    #[schemars(range(min = 512, max = 16 * 1024))]
    pub max_record_bytes: usize,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            refuse_expired_client_certificates: false,
            max_record_bytes: 16 * 1024,
        }
    }
}

/// Whether a PROXY protocol header is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    /// Never.
    #[default]
    Off,
    /// Connections from trusted networks may send a header.
    Optional,
    /// Connections without a header, or from other networks, are closed.
    Required,
}

/// `[admin]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// Addresses for `/livez`, `/readyz`, `/startupz` and `/metrics`, over HTTP without TLS. Default: 127.0.0.1:9464.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// Number of registries and brokers that each `mainstay_space_*` metric reports, highest usage first, with their IDs as
    /// labels. Default: 0.
    #[schemars(range(max = 100))]
    pub space_metrics: u32,
}

impl Default for Admin {
    fn default() -> Self {
        Self {
            addresses: vec![SocketAddr::from(([127, 0, 0, 1], 9464))],
            space_metrics: 0,
        }
    }
}

/// `[api]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Api {
    /// Addresses for the gRPC and HTTP/JSON API, both over TLS. Default: [::]:8443.
    #[expect(rustdoc::broken_intra_doc_links, reason = "an address, no link")]
    #[serde(default = "default_api_addresses")]
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// Server certificate and chain (PEM).
    pub certificate_file: PathBuf,
    /// Private key of the certificate (PEM).
    pub key_file: PathBuf,
    /// The `host:port` that endpoint discovery returns. Default: the address that the client requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Additional audiences accepted in a service account's JWT, besides that of Yandex Cloud and
    /// `https://iam.ADVERTISE/iam/v1/tokens`. Default: none.
    #[serde(default)]
    pub audiences: Vec<String>,
    /// Require proof of possession of the private key when a client certificate is added (`mainstay iot device certificate add
    /// --key-file FILE`). The Yandex Cloud SDKs, Terraform and `import` send no proof, so they cannot add certificates while this
    /// is set. Default: false.
    #[serde(default)]
    pub require_key_proof: bool,
}

fn default_api_addresses() -> Vec<SocketAddr> {
    vec![SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, 8443))]
}

/// `[cluster]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// Addresses to listen on for other nodes.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub listen: Vec<SocketAddr>,
    /// The `host:port` at which other nodes reach this one. `serve` requires it, in the file or in the environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// The initial members, as `name=host:port`. An empty node bootstraps a cluster only if it is listed here and all seeds are
    /// reachable and empty. A node that joins later needs the address of any one member.
    #[schemars(with = "Vec<String>")]
    pub seeds: Vec<Seed>,
    /// No effect; accepted for compatibility if it is between 1 and the number of seeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_expect: Option<usize>,
    /// Maximum number of Raft voters: 1, 3 or 5. Additional nodes are learners. Default: 3.
    #[serde(default = "default_max_voters")]
    pub max_voters: usize,
    /// Number of [data groups](../operate/data-groups.md) over which labelled spools are partitioned: 0, or 2 to 21. A new value takes effect
    /// when all members have it, and there are 3 nodes per group (5 if `max_voters` is 5). Default: 0.
    #[serde(default)]
    pub data_groups: u16,
    /// How long a learner may be offline before it is removed from the cluster. If it returns later, it joins again. Default:
    /// 86400, a day.
    #[serde(default = "default_forget_after")]
    pub forget_after_seconds: u64,
    /// CA of the peer certificates (PEM). The file holds several CAs during a
    /// [rotation](../operate/tls-and-rotation.md#certificate-rotation).
    pub ca_file: PathBuf,
    /// Peer certificate of this node (PEM). It must be valid for `node.name`.
    pub certificate_file: PathBuf,
    /// Private key of the certificate (PEM).
    pub key_file: PathBuf,
    /// Treat a refused connection to another node as proof that its process has exited, which speeds up
    /// [failover](../operate/high-availability.md#failover). Enable it only if there is no proxy or load balancer between the nodes. Always
    /// enabled on loopback. Default: false.
    #[serde(default)]
    pub trust_refused: bool,
    /// How the [feature level](../operate/rolling-upgrade.md#feature-level) is raised after a rolling upgrade: `"auto"` once all nodes run
    /// the new release, or `"manual"` by `mainstay cluster finalize`. Until then nodes can be rolled back. One node set to
    /// `"manual"` holds the level for the whole cluster. Default: auto.
    #[serde(default)]
    pub finalize: Finalize,
    /// Zone, rack or site of the node, up to 63 characters, shown by `mainstay cluster status`. The voters of the metadata
    /// log and of each data group are chosen from different zones. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

fn default_max_voters() -> usize {
    3
}

fn default_forget_after() -> u64 {
    Cluster::FORGET_AFTER
}

impl Cluster {
    /// The default of `forget_after_seconds`.
    pub const FORGET_AFTER: u64 = 24 * 60 * 60;
    /// A cluster has up to 64 nodes, and a data group needs three.
    pub(crate) const MAX_DATA_GROUPS: u16 = 21;
}

/// With more, a failover would take over half a minute.
const MAX_TIMING_SCALE: u32 = 10;

/// `[timing]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Interval between lease renewals, from 50 to a third of `timing.fence_after_ms`. Default: 300.
    pub renew_ms: u64,
    /// Maximum apply lag: a node gets no lease if it has not applied the entries committed this long ago. Default: 2,000.
    #[schemars(range(min = 500))]
    pub stall_after_ms: u64,
    /// Lease duration, at least 2400 (two elections). Default: 3,000.
    pub fence_after_ms: u64,
    /// How long a node may be unreachable before the leader declares it down, at least 1.5 times `timing.fence_after_ms`.
    /// Default: 4,500.
    pub down_after_ms: u64,
    /// Multiplies the times in this section and Raft's heartbeat and election timeouts, for [slow networks](../operate/timing.md#network-and-disk-latency) and
    /// disks. Failover takes longer by the same factor. Use the same value on all nodes. Default: 1.
    #[schemars(range(min = 1, max = MAX_TIMING_SCALE))]
    pub scale: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            renew_ms: 300,
            stall_after_ms: 2_000,
            fence_after_ms: 3_000,
            down_after_ms: 4_500,
            scale: 1,
        }
    }
}

/// `[limits]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum client connections on this node, counted from CONNECT. Further clients get CONNACK 3. Default: 100,000.
    #[schemars(range(min = 1))]
    pub max_connections: usize,
    /// Maximum connections per device on this node. Further ones get CONNACK 3, unless they take over a connection with the same
    /// client ID. Does not apply to clients that log in as a registry or broker. Default: 1,000.
    #[schemars(range(min = 1))]
    pub device_connections: u32,
    /// Maximum connections per space on this node. Further ones get CONNACK 3, unless they take over a connection with the same
    /// client ID. Default: 1,000,000.
    #[schemars(range(min = 1))]
    pub space_connections: u32,
    /// Maximum payload size of a message. Above 4194304, `limits.session_queue_bytes` must be raised too. Default: 262144 in
    /// registries, 1048576 in brokers.
    #[schemars(range(min = 1, max = MAX_PAYLOAD))]
    pub max_payload_bytes: Option<usize>,
    /// Maximum unacknowledged QoS 1 and 2 messages sent to a client that logs in as a registry, broker or user. Devices keep
    /// their [own window](limits.md#send-window), and an MQTT 5 client can lower its own with Receive Maximum. Default: 1024, of
    /// which 20 at QoS 2 before MQTT 5.
    #[schemars(range(min = 1, max = MAX_SEND_WINDOW))]
    pub send_window: Option<u16>,
    /// Maximum keep-alive of MQTT 5 clients; 0 means no limit. A client that asks for more, or for none, gets this value as its
    /// Server Keep Alive. Earlier protocol versions are not affected. Default: 0.
    pub max_keep_alive_seconds: u16,
    /// Maximum topic aliases per device. Default: 5.
    #[schemars(range(min = 1, max = MAX_ALIASES))]
    pub device_aliases: usize,
    /// [Rate limit](limits.md#rate-limits) on the messages that one device publishes on this node, over all its connections and
    /// the API, with a burst of one second's worth; 0 means no limit. Above it the node pauses reading from the connections, and
    /// the API returns `RESOURCE_EXHAUSTED`. The pause for one message lasts at most three eighths of the client's keep-alive,
    /// and at most 30 s, so that PINGREQ gets a timely response; the message is then accepted. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub device_messages_per_second: u64,
    /// Rate limit on the payload bytes that one device publishes on this node; 0 means no limit. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub device_bytes_per_second: u64,
    /// Rate limit on the messages published in one space on this node; 0 means no limit. Each node counts separately, so clients
    /// on three nodes can publish three times as much. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub space_messages_per_second: u64,
    /// Rate limit on the payload bytes published in one space on this node; 0 means no limit. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub space_bytes_per_second: u64,
    /// Time without a connection after which a [persistent session](../use/persistent-sessions.md) expires. Default: 604,800, a week.
    #[schemars(range(min = 60, max = 315_360_000))]
    pub session_expiry_seconds: u32,
    /// Maximum messages in the queue of one persistent session. A change also applies to existing sessions. Default: 100,000.
    #[schemars(range(min = 1_000, max = 10_000_000))]
    pub session_queue_messages: u32,
    /// Maximum size of the queue of one persistent session, at least 16 times `limits.max_payload_bytes` (262144 if unset). A
    /// value below 256 times that limit is raised to it with a warning. A full queue drops its oldest messages beyond the send
    /// window, or the newest if the window alone fills it. A change also applies to existing sessions. Default: 67,108,864.
    pub session_queue_bytes: u64,
    /// Maximum persistent sessions per space. Default: 1,000,000.
    #[schemars(range(min = 1, max = u32::MAX))]
    pub space_sessions: u32,
    /// Maximum persistent sessions per device. A CONNECT that would exceed it gets CONNACK 3. This keeps a device that uses a new
    /// client ID at each start from exhausting its registry's sessions. The leader's value applies. Default: 1,000.
    #[schemars(range(min = 1))]
    pub device_sessions: u32,
    /// Maximum total size of the queues in one space, at least `limits.session_queue_bytes`. Default: 1,073,741,824.
    pub space_queue_bytes: u64,
    /// Maximum size of one [spool](../operate/spool.md#limits): the backlog of a group or integration, or a stream. The largest
    /// value among the nodes applies. Default: three quarters of the disk's share.
    #[schemars(range(min = LEAST_SPOOL))]
    pub spool_bytes: Option<u64>,
    /// Maximum total size of the spools in one space; enforced like `limits.spool_bytes`. Default: the disk's share, which is two
    /// fifths of what the smallest disk can spare.
    #[schemars(range(min = LEAST_SPOOL))]
    pub space_spool_bytes: Option<u64>,
    /// Maximum total size of all spools, which every node stores on its disk; enforced like `limits.spool_bytes`. Default: the disk's
    /// share and a quarter.
    #[schemars(range(min = LEAST_SPOOL))]
    pub cluster_spool_bytes: Option<u64>,
    /// Maximum total size of the retained messages in one space, including their topics and the values of permanent topics. A
    /// message that would exceed it is not retained: the publisher is disconnected (`quota`), the API returns
    /// `RESOURCE_EXHAUSTED`, and a QoS 0 message is dropped. Existing messages stay, and can be cleared or replaced by ones that
    /// are no larger. Every node keeps retained messages in memory. The leader's value applies. Default: 1,073,741,824.
    #[schemars(range(min = 1024 * 1024))]
    pub space_retained_bytes: u64,
    /// Maximum topics with a retained message in one space; enforced like `limits.space_retained_bytes`. Default: 4,000,000.
    #[schemars(range(min = 1))]
    pub space_retained_topics: u64,
    /// Memory for the newest queued messages. Topics and payloads of older ones are read from disk on delivery. Default:
    /// 67,108,864.
    #[schemars(range(min = 1024 * 1024))]
    pub queue_memory_bytes: usize,
    /// Maximum subscriptions per client, unless `limits.user_subscriptions` applies. Further ones get the SUBACK return code 0x80; existing ones stay. Default: 1,000.
    #[schemars(range(min = 1, max = MAX_SUBSCRIPTIONS))]
    pub session_subscriptions: usize,
    /// The same for a client of a user that has no persistent session. Default: 100,000, or
    /// `limits.session_subscriptions` if that differs from its default.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub user_subscriptions: Option<usize>,
    /// Maximum data buffered on this node for [slow consumers](../use/slow-consumers.md). Above it, the client that has been stalled
    /// longest is disconnected. Held publishers may use as much again. Default: 268,435,456.
    #[schemars(range(min = LEAST_UNREAD))]
    pub unread_bytes: usize,
    /// [Disk space](../operate/disk-space.md) to keep free in the data directory, in addition to space for the next snapshot; capped at a
    /// quarter of the disk. Below it, writes that grow the stored state are refused. The larger of this and
    /// `limits.min_free_disk_percent` applies. Default: 134,217,728.
    #[schemars(range(min = 16 * 1024 * 1024))]
    pub min_free_disk_bytes: u64,
    /// Disk space to keep free, as a percentage of the disk. If unset, 1 % up to a maximum of 1 GiB.
    #[schemars(range(max = 50))]
    pub min_free_disk_percent: Option<u8>,
}

impl Limits {
    /// The payload limit of registries, from which the queue limits are derived.
    pub fn max_payload(&self) -> usize {
        self.max_payload_bytes.unwrap_or(DEFAULT_PAYLOAD)
    }

    /// A configured `session_subscriptions` keeps limiting users.
    pub fn max_user_subscriptions(&self) -> usize {
        self.user_subscriptions
            .unwrap_or(match self.session_subscriptions {
                DEFAULT_SUBSCRIPTIONS => DEFAULT_USER_SUBSCRIPTIONS,
                configured => configured,
            })
    }

    pub fn backend_send_window(&self) -> u16 {
        self.send_window.unwrap_or(DEFAULT_SEND_WINDOW)
    }

    pub fn broker_max_payload(&self) -> usize {
        self.max_payload_bytes.unwrap_or(DEFAULT_BROKER_PAYLOAD)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 100_000,
            device_connections: 1_000,
            space_connections: 1_000_000,
            max_payload_bytes: None,
            send_window: None,
            max_keep_alive_seconds: 0,
            device_aliases: 5,
            device_messages_per_second: 0,
            device_bytes_per_second: 0,
            space_messages_per_second: 0,
            space_bytes_per_second: 0,
            session_expiry_seconds: 7 * 24 * 3600,
            session_queue_messages: 100_000,
            session_queue_bytes: 64 * 1024 * 1024,
            space_sessions: 1_000_000,
            device_sessions: 1_000,
            space_queue_bytes: 1024 * 1024 * 1024,
            spool_bytes: None,
            space_spool_bytes: None,
            cluster_spool_bytes: None,
            space_retained_bytes: 1024 * 1024 * 1024,
            space_retained_topics: 4_000_000,
            queue_memory_bytes: 64 * 1024 * 1024,
            session_subscriptions: DEFAULT_SUBSCRIPTIONS,
            user_subscriptions: None,
            unread_bytes: 256 * 1024 * 1024,
            min_free_disk_bytes: 128 * 1024 * 1024,
            min_free_disk_percent: None,
        }
    }
}

/// `[connection_log]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConnectionLog {
    /// Maximum size of the node's connection log on disk. An entry takes about 150 bytes, and one device can use a sixteenth of
    /// the log. Default: 67,108,864.
    #[schemars(range(min = 1024 * 1024, max = 1024 * 1024 * 1024))]
    pub max_bytes: u64,
}

impl Default for ConnectionLog {
    fn default() -> Self {
        Self {
            max_bytes: 64 * 1024 * 1024,
        }
    }
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// `"text"`, `"json"` (one object per line), or `"auto"`: text on a terminal, JSON otherwise. Default: auto.
    pub format: LogFormat,
    /// `error`, `warn`, `info`, `debug`, `trace` or `off`, or a list with levels for individual modules, such as
    /// `info,mainstay::raft=debug`. Default: info.
    pub level: String,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            format: LogFormat::Auto,
            level: "info".into(),
        }
    }
}
