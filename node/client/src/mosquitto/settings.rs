//! The settings of Mosquitto 1.4 to 2.1 that the import does not convert, and why.

#[derive(Clone, Copy, Debug)]
pub(super) enum Handling {
    /// It configures the node, not access. The text says what corresponds to it.
    Report(&'static str),
    /// It affects access or topics and has no equivalent.
    Stop(&'static str),
    /// As `Stop`, if it has this value.
    StopIf(bool, &'static str),
    /// As `Stop`, unless its value lists all of these.
    StopWithout(&'static [&'static str], &'static str),
    /// It belongs to a bridge, which has stopped the import already.
    Dependent,
}

use Handling::{Dependent, Report, Stop, StopIf, StopWithout};

const SETTINGS: &[(&str, Handling)] = &[
    (
        "connection",
        Stop("a bridge is not imported; create it with `mainstay integration add NAME --mqtt URL`"),
    ),
    ("psk_file psk_hint", Stop("TLS-PSK is not supported")),
    (
        "mount_point",
        Stop("topics cannot be prefixed; use a broker for each mount point"),
    ),
    (
        "clientid_prefixes",
        Stop("connections cannot be restricted by client ID"),
    ),
    (
        "use_username_as_clientid",
        StopIf(
            true,
            "the client ID cannot be replaced; use %u instead of %c",
        ),
    ),
    (
        "use_subject_as_username",
        StopIf(
            true,
            "a login name is one field of the subject, such as its CN",
        ),
    ),
    (
        "allow_zero_length_clientid",
        StopIf(false, "an empty client ID cannot be refused"),
    ),
    (
        "address addresses cleansession clientid idle_timeout keepalive_interval local_cleansession local_clientid \
         local_password local_username notification_topic notifications notifications_local_only password \
         remote_clientid remote_password remote_username restart_timeout round_robin start_type threshold topic \
         try_private username",
        Dependent,
    ),
    (
        "enable_proxy_protocol",
        Report("set the listener's `proxy_protocol`"),
    ),
    (
        "proxy_protocol_v2_require_tls",
        StopIf(
            true,
            "a listener cannot require TLS at the proxy; let the proxy refuse other clients",
        ),
    ),
    (
        "tls_version ciphers ciphers_tls1.3 dhparamfile tls_engine tls_engine_kpass_sha1 tls_keyform",
        Report("TLS 1.2 and 1.3 are supported, with fixed cipher suites and keys in PEM files"),
    ),
    (
        "persistence retained_persistence persistence_file persistence_location autosave_interval autosave_on_changes",
        Report(
            "the node always persists to `node.data`; sessions are not imported, and --retained-from copies retained messages",
        ),
    ),
    (
        "log_dest log_type log_facility log_timestamp log_timestamp_format connection_messages websockets_log_level",
        Report("the node logs to standard error; set `log.level` and `log.format`"),
    ),
    (
        "user pid_file memory_limit",
        Report("set this in the service manager or container"),
    ),
    (
        "max_connections global_max_connections",
        Report("set `limits.max_connections`"),
    ),
    ("global_max_clients", Report("set `limits.space_sessions`")),
    (
        "max_inflight_messages max_inflight_bytes",
        Report("set `limits.send_window`"),
    ),
    (
        "max_queued_messages",
        Report("set `limits.session_queue_messages`"),
    ),
    (
        "max_queued_bytes",
        Report("set `limits.session_queue_bytes`"),
    ),
    (
        "max_packet_size message_size_limit",
        Report("set `limits.max_payload_bytes`"),
    ),
    (
        "max_keepalive",
        Report("set `limits.max_keep_alive_seconds`"),
    ),
    (
        "persistent_client_expiration",
        Report("set `limits.session_expiry_seconds`"),
    ),
    (
        "allow_duplicate_messages auth_plugin_deny_special_chars auto_id_prefix \
         check_retain_source enable_control_api http_dir listener_auto_id_prefix max_topic_alias \
         max_topic_alias_broker packet_buffer_size queue_qos0_messages retain_expiry_interval \
         retry_interval set_tcp_nodelay store_clean_interval sys_interval upgrade_outgoing_qos websockets_headers_size",
        Report("not configurable"),
    ),
    (
        "retain_available",
        StopIf(false, "retained messages cannot be turned off"),
    ),
    (
        "max_qos maximum_qos",
        StopWithout(&["2"], "the QoS cannot be limited"),
    ),
    (
        "accept_protocol_versions",
        StopWithout(
            &["3", "4", "5"],
            "MQTT versions cannot be restricted by listener",
        ),
    ),
    (
        "websockets_origin",
        Stop("WebSocket connections cannot be restricted by origin"),
    ),
];

/// `None` for an unknown setting.
pub(super) fn handling(name: &str) -> Option<Handling> {
    if name.starts_with("bridge_") {
        return Some(Dependent);
    }
    let is_listed = |names: &str| names.split(' ').any(|listed| listed == name);
    SETTINGS
        .iter()
        .find(|(names, _)| is_listed(names))
        .map(|(_, handling)| *handling)
}
