//! The keys of the configuration, with unit, default and bounds.

use std::{net::SocketAddr, path::PathBuf};

use mainstay_core::{ids::ShardId, limits::MAX_ALIASES};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Drain, Finalize, Kubernetes, LogFormat, Login, Network, Seed, socket_address};

/// Where clients ask for a WebSocket, unless the configuration says.
pub(super) const WEBSOCKET_PATH: &str = "/mqtt";
/// More would not fit a frame between nodes with room to spare.
const MAX_PAYLOAD: usize = 16 * 1024 * 1024;
/// One `Expire` command ends 16 sessions with all their subscriptions, in one step of apply.
const MAX_SUBSCRIPTIONS: usize = 10_000;
/// What one client may have unread before it is closed; less than one of them would be of no use.
const LEAST_UNREAD: usize = 64 * 1024 * 1024;
/// Buckets count in nanoseconds: a higher rate would round to nothing.
const MAX_RATE: u64 = 1_000_000_000;

/// The whole configuration of one node.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub node: Node,
    /// Where MQTT clients connect.
    #[serde(default)]
    pub listeners: Listeners,
    #[serde(default)]
    pub tls: Tls,
    /// Probes and metrics over HTTP.
    #[serde(default)]
    pub admin: Admin,
    /// The public API; absent: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<Api>,
    /// The other nodes; absent: this node is a cluster of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// What a pod knows of its StatefulSet; the chart sets it.
    #[serde(default)]
    pub kubernetes: Kubernetes,
    /// Time-outs of the cluster.
    #[serde(default)]
    pub timing: Timing,
    #[serde(default)]
    pub limits: Limits,
    /// Bounds for clients that have not logged in.
    #[serde(default)]
    pub login: Login,
    /// How clients are sent to other nodes before this one ends.
    #[serde(default)]
    pub drain: Drain,
    /// What devices, registries and brokers did with their connections.
    #[serde(default)]
    pub connection_log: ConnectionLog,
    #[serde(default)]
    pub log: Log,
}

/// `[node]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// The name of the node, unique in the cluster: 1 to 63 letters, digits, `-` and `.`, the first a letter or digit.
    /// Required to serve, here or in a variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The data folder. Only one process can use it.
    pub data: PathBuf,
    /// Threads that serve clients. 0 is one for each CPU core.
    #[serde(default)]
    #[schemars(range(max = ShardId::MAX))]
    pub shards: u8,
}

/// `[listeners]`
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listeners {
    /// MQTT over TLS; absent: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtts: Option<Listener>,
    /// Plain MQTT; absent: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<Listener>,
    /// MQTT over WebSocket over TLS; absent: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wss: Option<Listener>,
    /// MQTT over WebSocket without TLS; absent: off.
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
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// Addresses to listen on.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// The server certificate with its chain, PEM. Required for `mqtts` and `wss`, the listeners with TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// The private key of the certificate, PEM. Required as the certificate is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Further server certificates, in tables of their own. `mqtts` and `wss` only. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<ServerCertificate>,
    /// The path of the WebSocket, for `wss` and `ws`: `/`, then letters, digits, `/`, `-`, `.`, `_` and `~`. Default: /mqtt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether connections begin with a PROXY protocol header, version 1 or 2. `"off"`: never. `"optional"`: those
    /// from `trusted_networks` can. `"required"`: a connection without one, or from another network, is closed.
    /// Default: off.
    #[serde(default)]
    pub proxy_protocol: ProxyProtocol,
    /// Networks that may send a PROXY header, such as `"10.0.0.0/8"` or `"10.0.0.5"`. Required unless `proxy_protocol`
    /// is `"off"`.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub trusted_networks: Vec<Network>,
    /// Whether the unique ID in a PROXY header of version 2 (type 5) is the SHA-256 of the client's certificate, in
    /// hexadecimal digits, or empty if the client has none. It is for a proxy that ends TLS for
    /// [devices with old TLS](migration.md#old-tls). Whoever sends from `trusted_networks` can then log in as the owner
    /// of any certificate. Default: false.
    #[serde(default)]
    pub proxy_client_certificates: bool,
}

impl Listener {
    /// The path of the WebSocket, given or not.
    pub fn websocket_path(&self) -> &str {
        self.path.as_deref().unwrap_or(WEBSOCKET_PATH)
    }
}

/// `[[listeners.mqtts.certificates]]` and `[[listeners.wss.certificates]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerCertificate {
    /// The certificate with its chain, PEM.
    pub certificate_file: PathBuf,
    /// Its private key, PEM.
    pub key_file: PathBuf,
    /// Server names for which it is used. `*.` at the beginning stands for one label. Default: the certificate's DNS
    /// names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

/// `[tls]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// Whether a client certificate that has expired counts as none. Default: false.
    pub refuse_expired_client_certificates: bool,
    /// Bytes of MQTT in the largest TLS record to clients, for devices with small buffers. Header and encryption add up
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
    /// From trusted networks, if there is one.
    Optional,
    /// Always; a connection without one, or from elsewhere, is closed.
    Required,
}

/// `[admin]`
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// Addresses for `/livez`, `/readyz`, `/startupz` and `/metrics`, over HTTP without TLS. Default: 127.0.0.1:9464.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// How many registries and brokers have metrics of their own: so many of those that use most, for
    /// each metric whose name begins with `mainstay_space_`. Their IDs are labels. Default: 0.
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
    /// Addresses for gRPC and its JSON form, both over TLS. Default: [::]:8443.
    #[expect(rustdoc::broken_intra_doc_links, reason = "an address, no link")]
    #[serde(default = "default_api_addresses")]
    #[serde(deserialize_with = "socket_address::read_all")]
    pub addresses: Vec<SocketAddr>,
    /// The server certificate with its chain, PEM.
    pub certificate_file: PathBuf,
    /// The private key of the certificate, PEM.
    pub key_file: PathBuf,
    /// The `host:port` that endpoint discovery names. Default: the one that the client asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Further audiences that the assertion of a service account can name, beside the service's own and
    /// `https://iam.ADVERTISE/iam/v1/tokens`. Default: none.
    #[serde(default)]
    pub audiences: Vec<String>,
    /// Whether a client certificate can only be added with a proof of its key:
    /// `mainstay iot device certificate add --key-file FILE`. The service's SDKs, Terraform and `import` have no such proof
    /// and cannot add certificates then. Default: false.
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
    /// Addresses to which other nodes connect.
    #[serde(deserialize_with = "socket_address::read_all")]
    pub listen: Vec<SocketAddr>,
    /// The `host:port` at which other nodes reach this one. Required to serve, here or in a variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// The first members with their addresses: `name=host:port`. An empty node founds a cluster only if it is one of them, and
    /// all of them answer and are empty too. For a node that is added later, the address of any member is enough.
    #[schemars(with = "Vec<String>")]
    pub seeds: Vec<Seed>,
    /// No effect. Files with it are valid if it is 1 to the number of seeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_expect: Option<usize>,
    /// The largest number of nodes that vote: 1, 3 or 5. Default: 3.
    #[serde(default = "default_max_voters")]
    pub max_voters: usize,
    /// How long a member that does not vote may be away before the others forget it. If it comes back later, it joins again.
    /// Default: 86400, a day.
    #[serde(default = "default_forget_after")]
    pub forget_after_seconds: u64,
    /// The CA of the certificates between nodes, PEM; several while it is being replaced.
    pub ca_file: PathBuf,
    /// The certificate of this node, PEM. It names `node.name`.
    pub certificate_file: PathBuf,
    /// The private key of the certificate, PEM.
    pub key_file: PathBuf,
    /// Whether a refused connection to another node proves that its process has ended. Set it only where no proxy or
    /// load balancer is between the nodes. On loopback it always does. Default: false.
    #[serde(default)]
    pub trust_refused: bool,
    /// Who raises the [feature level](operations.md#the-feature-level) after an upgrade: `"auto"`, the cluster itself once all
    /// nodes run the new release, or `"manual"`, `mainstay cluster finalize`. Until then nodes can go back to the earlier
    /// release. One node with `"manual"` holds the level for all. Default: auto.
    #[serde(default)]
    pub finalize: Finalize,
    /// The zone, rack or site that the node is in: up to 63 characters, for `mainstay cluster status`. Where the names of nodes do not end
    /// with a number, voters are taken from different zones. Default: none.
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
}

/// With more, a failover would take over half a minute.
const MAX_TIMING_SCALE: u32 = 10;

/// `[timing]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Milliseconds between two renewals of the lease, 50 to a third of `timing.fence_after_ms`. Default: 300.
    pub renew_ms: u64,
    /// Milliseconds. A node that has not applied what was committed this long ago gets no lease.
    /// Default: 2,000.
    #[schemars(range(min = 500))]
    pub stall_after_ms: u64,
    /// Milliseconds that a lease lasts, at least 2400 (two elections). Default: 3,000.
    pub fence_after_ms: u64,
    /// Milliseconds of silence after which the leader declares a node down, at least 1.5 times
    /// `timing.fence_after_ms`. Default: 4,500.
    pub down_after_ms: u64,
    /// Multiplies the times of this section and Raft's heartbeat and election timeouts, for slow networks and disks. Failover
    /// takes longer by the same factor. Use the same value on all nodes. Default: 1.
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
    /// Clients of this node, from their CONNECT on. Further ones get CONNACK 3. Default: 100,000.
    #[schemars(range(min = 1))]
    pub max_connections: usize,
    /// Connections of one device to this node. Further ones get CONNACK 3, unless they replace one of the same
    /// client ID. Clients that log in as a registry or broker have only the other limits. Default: 1,000.
    #[schemars(range(min = 1))]
    pub device_connections: u32,
    /// Connections of one registry with its devices, or of one broker, to this node. Further ones get
    /// CONNACK 3, unless they replace one of the same client ID.
    /// Default: 1,000,000.
    #[schemars(range(min = 1))]
    pub space_connections: u32,
    /// Payload of a message. Above 4194304, `limits.session_queue_bytes` has to be raised too. Default:
    /// 262,144.
    #[schemars(range(min = 1, max = MAX_PAYLOAD))]
    pub max_payload_bytes: usize,
    /// Aliases of a device. Default: 5.
    #[schemars(range(min = 1, max = MAX_ALIASES))]
    pub device_aliases: usize,
    /// Messages per second that one device can publish on this node, over all its connections and through the API, after
    /// a burst of one second's worth. Above it the node does not read from the connections until they can publish again,
    /// and the API answers `RESOURCE_EXHAUSTED`. The wait for one message ends after three eighths of the client's keep-alive, 30 s at
    /// most, so that its PINGREQ is answered in time; what is left of the excess is dropped. 0 is no limit. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub device_messages_per_second: u64,
    /// The same for bytes of payload. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub device_bytes_per_second: u64,
    /// The same for all messages of one registry with its devices, or of one broker. Each node counts for itself: where
    /// clients are connected to three nodes, three times as much can pass. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub space_messages_per_second: u64,
    /// The same for their bytes of payload. Default: 0.
    #[schemars(range(max = MAX_RATE))]
    pub space_bytes_per_second: u64,
    /// Seconds without a connection after which a persistent session ends.
    /// Default: 604,800, a week.
    #[schemars(range(min = 60, max = 315_360_000))]
    pub session_expiry_seconds: u32,
    /// Messages in the queue of one persistent session. A changed value holds for existing sessions too. Default: 100,000.
    #[schemars(range(min = 1_000, max = 10_000_000))]
    pub session_queue_messages: u32,
    /// Bytes in the queue of one persistent session, at least 16 times `limits.max_payload_bytes`. A value below 256 times
    /// that is raised to it, with a warning, so that a full queue drops its oldest messages and not the newest. A changed
    /// value holds for existing sessions too. Default: 67,108,864.
    pub session_queue_bytes: u64,
    /// Persistent sessions of one registry with its devices, or of one broker. Default: 1,000,000.
    #[schemars(range(min = 1, max = u32::MAX))]
    pub space_sessions: u32,
    /// Persistent sessions of one device. A CONNECT that would exceed it gets CONNACK 3. Without this limit, a device
    /// that uses a new client ID at each start would use up the sessions of its registry. The setting of the leader counts.
    /// Default: 1,000.
    #[schemars(range(min = 1))]
    pub device_sessions: u32,
    /// Bytes in all queues of one registry with its devices, or of one broker, at least `limits.session_queue_bytes`.
    /// Default: 1,073,741,824.
    pub space_queue_bytes: u64,
    /// Bytes of the retained messages of one registry with its devices, or of one broker, with their topics; values of
    /// permanent topics count too. A message above it is not retained: its publisher is closed (`quota`), the API answers
    /// `RESOURCE_EXHAUSTED`, and at QoS 0 it is dropped. What is there stays, and can be cleared or replaced by something
    /// no larger. All nodes hold these messages in memory. The setting of the leader counts.
    /// Default: 1,073,741,824.
    #[schemars(range(min = 1024 * 1024))]
    pub space_retained_bytes: u64,
    /// Topics of one registry with its devices, or of one broker, that have a retained message. Above it the same happens as above
    /// `limits.space_retained_bytes`. Default: 4,000,000.
    #[schemars(range(min = 1))]
    pub space_retained_topics: u64,
    /// Bytes of queued messages that stay in memory, the newest. Topics and payloads of the others
    /// are read from disk when they are sent. Default: 67,108,864.
    #[schemars(range(min = 1024 * 1024))]
    pub queue_memory_bytes: usize,
    /// Subscriptions of one client. A further one gets 0x80, and the others stay. Default: 1,000.
    #[schemars(range(min = 1, max = MAX_SUBSCRIPTIONS))]
    pub session_subscriptions: usize,
    /// Bytes that wait on this node for connected clients that do not read. Above it the client
    /// that has taken nothing for longest is closed. Default: 268,435,456.
    #[schemars(range(min = LEAST_UNREAD))]
    pub unread_bytes: usize,
    /// Bytes of the data folder's disk that stay free beside the next snapshot. Below it, commands
    /// that make the stored state larger are refused. It counts for no more than a quarter of the disk. The larger of
    /// this and `limits.min_free_disk_percent` counts. Default: 134,217,728.
    #[schemars(range(min = 16 * 1024 * 1024))]
    pub min_free_disk_bytes: u64,
    /// The same as a percentage of the disk. Without it 1, but no more than 1 GiB.
    #[schemars(range(max = 50))]
    pub min_free_disk_percent: Option<u8>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 100_000,
            device_connections: 1_000,
            space_connections: 1_000_000,
            max_payload_bytes: 256 * 1024,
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
            space_retained_bytes: 1024 * 1024 * 1024,
            space_retained_topics: 4_000_000,
            queue_memory_bytes: 64 * 1024 * 1024,
            session_subscriptions: 1_000,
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
    /// Size of the node's connection log on disk. A line has about 150 bytes, and one device
    /// can use a sixteenth of the log. Default: 67,108,864.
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
    /// `error`, `warn`, `info`, `debug`, `trace` or `off`, or a list with other levels for single modules, such as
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
