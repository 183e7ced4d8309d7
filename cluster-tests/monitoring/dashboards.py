"""The Grafana dashboards. Gauges that every node reports for the whole cluster are aggregated with `max`."""

from grafana_foundation_sdk.builders import timeseries
from grafana_foundation_sdk.models.dashboard import Dashboard

from .panels import board, graph, number, state

NODE = "{{pod}} {{instance}}"
INTEGRATION = "{{name}} ({{integration}})"
DAY = 86_400
ZERO_IS_GOOD = {None: "green", 1.0: "red"}


def rate(counter: str) -> str:
    return f"rate({counter}[$__rate_interval])"


def per_node(expression: str) -> dict[str, str]:
    return {NODE: f"sum by (instance, pod) ({expression})"}


def per_data_group(title: str, unit: str, description: str, gauge: str) -> timeseries.Panel:
    return graph(title, unit, description, {"group {{group}}": f"max by (group) ({gauge})"}).no_value("No data groups")


def per_stream(title: str, unit: str, description: str, gauge: str) -> timeseries.Panel:
    series = {"{{name}} ({{resource}})": f"max by (name, resource) ({gauge})"}
    return graph(title, unit, description, series).no_value("No streams")


def per_integration(expression: str) -> dict[str, str]:
    """`max`, because two nodes report an integration for a moment when it moves."""
    return {INTEGRATION: f"max by (integration, name) ({expression})"}


def occurring(counter: str, *labels: str) -> dict[str, str]:
    """The rate by labels that have many values, without those at zero."""
    return {" ".join("{{" + label + "}}" for label in labels): f"sum by ({', '.join(labels)}) ({rate(counter)}) > 0"}


def quantile(fraction: float, histogram: str, *labels: str) -> str:
    return f"histogram_quantile({fraction}, sum by ({', '.join([*labels, 'le'])}) ({rate(histogram + '_bucket')}))"


def percentiles(histogram: str) -> dict[str, str]:
    return {"median": quantile(0.5, histogram), "99th percentile": quantile(0.99, histogram)}


def cluster() -> Dashboard:
    return board("cluster", "Cluster", "Health, load and resources of the nodes", {
        "Health": [[
            state("Quorum", "Whether any node knows a leader with a quorum",
                  "1 - max(mainstay_raft_has_leader)", "Yes", "Lost"),
            number("Nodes up", "none", "Nodes that Prometheus can scrape", "sum(up)"),
            number("Members", "none", "Voters and learners, whether up or not",
                   "max(sum without (role) (mainstay_raft_members))"),
            state("Writes", "The cluster refuses writes that grow its state while disks or memory are full",
                  "clamp_max(max(mainstay_disks_full) + max(mainstay_memory_full), 1)", "Accepted", "Refused"),
            state("Replicas", "Whether the consistency checks found a node whose state differs",
                  "clamp_max(max(mainstay_consistency_diverged) + max(mainstay_consistency_conflict), 1)", "Equal", "Differ"),
            number("Certificates expire in", "dtdurations", "The earliest expiry of a listener's or peer certificate",
                   "min(mainstay_tls_certificate_not_after_timestamp_seconds) - time()",
                   {None: "red", 2 * DAY: "orange", 14 * DAY: "green"}),
        ]],
        "Load": [[
            graph("Connections", "short", "Open MQTT connections; `mainstay cluster rebalance` evens them out",
                  per_node("mainstay_connections")),
            graph("Messages received", "mps", "Messages accepted from the clients of each node",
                  per_node(rate("mainstay_messages_received_total"))),
            graph("Messages delivered", "mps", "Messages sent to the subscribers of each node",
                  per_node(rate("mainstay_messages_delivered_total"))),
        ]],
        "Processes": [[
            graph("CPU", "percentunit", "100% is one core", per_node(rate("process_cpu_seconds_total"))),
            graph("Resident memory", "bytes", "Physical memory of each process", per_node("process_resident_memory_bytes")),
            graph("Memory limit", "bytes", "Writes are refused when a node needs more than its limit; both are 0 without one",
                  {f"needed {NODE}": "mainstay_memory_needed_bytes", f"limit {NODE}": "mainstay_memory_limit_bytes"}),
        ], [
            graph("Open files", "percentunit", "File descriptors in use, relative to the limit",
                  {NODE: "process_open_fds / process_max_fds"}),
            graph("Uptime", "dtdurations", "Falls to zero at a restart", {NODE: "time() - process_start_time_seconds"}),
            graph("Versions", "none", "Nodes by version", {"{{version}}": "count by (version) (mainstay_build_info)"}),
        ]],
        "API": [[
            graph("API requests", "reqps", "gRPC and HTTP requests by status code",
                  occurring("mainstay_grpc_requests_total", "code")),
            graph("API latency", "s", "From the complete request to the response",
                  percentiles("mainstay_grpc_request_duration_seconds")),
        ]],
    })


def clients() -> Dashboard:
    received, delivered = rate("mainstay_messages_received_total"), rate("mainstay_messages_delivered_total")
    return board("clients", "Clients and messages", "Connections, throughput, latency and backlogs", {
        "Now": [[
            number("Connections", "short", "Open MQTT connections", "sum(mainstay_connections)"),
            number("Offline sessions", "short", "Persistent sessions without a connection",
                   'max(mainstay_sessions{state="offline"})'),
            number("Received", "mps", "Messages accepted from clients", f"sum({received})"),
            number("Delivered", "mps", "Messages sent to subscribers", f"sum({delivered})"),
            number("Queued", "short", "Messages in the queues of persistent sessions", "max(mainstay_queued_messages)"),
            number("Retained", "short", "Topics with a retained message", "max(mainstay_retained_messages)"),
        ]],
        "Messages": [[
            graph("Throughput", "mps", "Messages by direction and QoS",
                  {"received, QoS {{qos}}": f"sum by (qos) ({received})",
                   "delivered, QoS {{qos}}": f"sum by (qos) ({delivered})"}),
            graph("Traffic", "Bps", "Bytes from and to MQTT clients",
                  {"received": f"sum({rate('mainstay_received_bytes_total')})",
                   "sent": f"sum({rate('mainstay_sent_bytes_total')})"}),
            graph("Dropped messages", "mps", "By reason; `no_subscriber` is normal",
                  occurring("mainstay_messages_dropped_total", "reason")).no_value("None"),
        ], [
            graph("PUBLISH to PUBACK", "s", "Sampled; includes replication if the message is stored",
                  percentiles("mainstay_publish_ack_duration_seconds")),
            graph("Delivery latency", "s", "Sampled; from a message's arrival on the subscriber's node to sending it",
                  percentiles("mainstay_delivery_duration_seconds")),
            graph("Rate limiting", "ops", "Times that reading from a client was paused; `mainstay top` shows the busiest",
                  {"{{scope}}": f"sum by (scope) ({rate('mainstay_rate_limited_total')})"}),
        ]],
        "Connections": [[
            graph("Connections by listener", "short", "Open connections by listener and MQTT version",
                  {"{{listener}} {{protocol}}": "sum by (listener, protocol) (mainstay_connections) > 0"}).no_value("None"),
            graph("Logins", "ops", "Authentication attempts by method and result",
                  occurring("mainstay_authentications_total", "method", "result")).no_value("None"),
            graph("Time to CONNACK", "s", "From accepting a connection, including TLS and authentication",
                  percentiles("mainstay_connect_duration_seconds")),
        ], [
            graph("Refused connections", "ops", "By reason; `mainstay iot device explain` diagnoses one device",
                  occurring("mainstay_connection_rejected_total", "reason")).no_value("None"),
            graph("Closed connections", "ops", "By reason",
                  occurring("mainstay_connections_closed_total", "reason")).no_value("None"),
            graph("Denied publishes and subscriptions", "ops", "For lack of permission",
                  {"{{action}}": f"sum by (action) ({rate('mainstay_authorization_denied_total')})"}),
        ], [
            graph("Offline bridges", "none", "Bridges of other brokers that have lost their connection; see `mainstay status`",
                  {"offline": "max(mainstay_bridges_offline)"}),
            graph("Messages dated in the future", "mps", "From sites whose clock is over five minutes ahead",
                  {"messages": f"sum({rate('mainstay_bridge_future_messages_total')})"}),
        ]],
        "Backlogs": [[
            graph("Persistent sessions", "short", "By whether the client is connected",
                  {"{{state}}": "max by (state) (mainstay_sessions)"}),
            graph("Waiting messages", "short", "Not yet acknowledged by a persistent session or a shared subscription",
                  {"session queues": "max(mainstay_queued_messages)", "groups": "max(mainstay_group_backlog_messages)"}),
        ], [
            graph("Slowest group", "s", "Age of the oldest backlog of a shared subscription; see `mainstay group list`",
                  {"age": "max(mainstay_group_backlog_age_seconds)"}),
            graph("Slow consumers", "bytes", "Buffered for clients that read too slowly; limited by `limits.unread_bytes`",
                  {NODE: "mainstay_unread_bytes"}),
        ]],
    })


def storage() -> Dashboard:
    return board("storage", "Storage and Raft", "Disks, stored data and replication", {
        "Now": [[
            number("Least free disk space", "bytes", "On the fullest node", "min(mainstay_disk_free_bytes)"),
            number("Nodes low on disk space", "none", "Nodes with less than they need for the state to grow",
                   "sum(mainstay_disk_low)", ZERO_IS_GOOD),
            number("Voters", "none", "Members that count for the quorum", 'max(mainstay_raft_members{role="voter"})'),
            number("Missing spool files", "none", "Missing or damaged files that no peer has supplied",
                   "sum(mainstay_spool_chunks_missing)", ZERO_IS_GOOD),
        ]],
        "Storage": [[
            graph("Free disk space", "bytes", "A node is low when it has less than it needs",
                  {NODE: "mainstay_disk_free_bytes", "needed": "max(mainstay_disk_needed_bytes)"}),
            graph("Stored messages", "bytes", "Every node stores all of them",
                  {"retained": "max(mainstay_retained_bytes)", "session queues": "max(mainstay_queued_bytes)",
                   "groups": "max(mainstay_group_backlog_bytes)"}),
            graph("Files", "bytes", "The largest of the nodes; `messages` holds queues that were spilled from memory",
                  {"Raft log": "max(mainstay_wal_bytes)", "{{store}}": "max by (store) (mainstay_storage_size_bytes)",
                   "connection log": "max(mainstay_connection_log_bytes)"}),
        ], [
            graph("fsync latency", "s", "99th percentile for the Raft log",
                  {NODE: quantile(0.99, "mainstay_wal_fsync_duration_seconds", "instance", "pod")}),
            graph("fsync rate", "ops", "One fsync can cover many entries",
                  per_node(rate("mainstay_wal_fsync_duration_seconds_count"))),
        ]],
        "Streams": [[
            per_stream("Size", "bytes", "At `max_bytes` a stream drops its oldest messages", "mainstay_stream_bytes"),
            per_stream("History", "s", "Age of the oldest message", "mainstay_stream_age_seconds"),
            graph("Readers", "short", "MQTT subscriptions to streams", per_node("mainstay_stream_readers")),
            per_stream("Lag", "short", "Unread messages of the stored position that is furthest behind",
                       "mainstay_stream_reader_lag_messages"),
        ]],
        "Raft": [[
            graph("Leader", "none", "1 for the node that leads", per_node('mainstay_raft_groups{role="leader"}')).max(1),
            graph("Proposals", "ops", "Changes to the replicated state, by result",
                  {"{{result}}": f"sum by (result) ({rate('mainstay_raft_proposals_total')})"}),
            graph("Commit latency", "s", "From a proposal to its commit", percentiles("mainstay_raft_commit_duration_seconds")),
        ], [
            graph("Replication lag", "short", "Log entries that a peer lacks, as the leader reports it",
                  {"{{peer}}": "max by (peer) (mainstay_raft_replication_lag_entries)"}).no_value("No peers"),
            graph("Apply lag", "short", "Committed entries that a node has not applied",
                  per_node("mainstay_raft_apply_lag_entries")),
            graph("Round-trip time", "s", "99th percentile of the leader's heartbeats to each peer",
                  {"{{peer}}": quantile(0.99, "mainstay_raft_peer_rtt_seconds", "peer")}).no_value("No peers"),
            graph("Clock skew", "s", "Difference from the leader's wall clock", {NODE: "mainstay_clock_difference_seconds"}),
        ]],
        "Data groups": [[
            per_data_group("Unavailable", "none", "1 while a group has no quorum", "mainstay_data_group_unavailable").max(1),
            per_data_group("Backlog", "bytes", "Size of each group's partitions", "mainstay_data_group_backlog_bytes"),
            per_data_group("Relay", "bytes", "Wills, events and commands that wait for a group",
                           "mainstay_data_group_relay_bytes"),
            graph("Repartitioning", "short", "Spools that have yet to follow a change; `mainstay cluster status` says why",
                  {"spools": "max(mainstay_spools_repartitioning)"}),
        ]],
    })


def integrations() -> Dashboard:
    def total(gauge: str) -> str:
        return f"sum(max by (integration) ({gauge}))"

    return board("integrations", "Integrations", "Delivery to webhooks, Kafka, PostgreSQL and other brokers", {
        "Now": [[
            number("Failing", "none", "Integrations whose target fails; `mainstay integration status` shows the error",
                   total("mainstay_integration_failing"), ZERO_IS_GOOD),
            number("Paused", "none", "Their backlogs keep growing", total("mainstay_integration_paused"),
                   {None: "green", 1: "orange"}),
            number("Backlog", "short", "Messages that targets have not confirmed",
                   total("mainstay_integration_backlog_messages")),
            number("Dead letters", "short", "Neither replayed nor purged", total("mainstay_integration_dead_letters"),
                   ZERO_IS_GOOD),
        ]],
        "Delivery": [[
            graph("Delivered", "mps", "Messages that the target confirmed",
                  per_integration(rate("mainstay_integration_delivered_total"))),
            graph("Filtered", "mps", "Messages for which the transform yielded no result",
                  per_integration(rate("mainstay_integration_filtered_total"))),
            graph("Requests", "reqps", "By kind of target and result; one request carries a batch",
                  occurring("mainstay_integration_requests_total", "target", "result")).no_value("None"),
            graph("Inbound messages", "mps", "Messages that bridges fetched from other brokers",
                  {"{{result}}": f"sum by (result) ({rate('mainstay_integration_inbound_messages_total')})"}),
        ]],
        "Backlogs": [[
            graph("Backlog messages", "short", "Messages that the target has not confirmed",
                  per_integration("mainstay_integration_backlog_messages")),
            graph("Backlog age", "s", "Age of the oldest chunk", per_integration("mainstay_integration_backlog_age_seconds")),
            graph("Backlog usage", "percentunit", "At 100% the integration drops messages or holds publishers",
                  per_integration("mainstay_integration_backlog_bytes / mainstay_integration_backlog_limit_bytes")).max(1),
        ]],
        "Failures": [[
            graph("Failing targets", "none", "1 while the target is unreachable or returns errors",
                  per_integration("mainstay_integration_failing")).max(1),
            graph("New dead letters", "mps", "Messages that were rejected, failed in a transform, or ran out of retries",
                  per_integration(rate("mainstay_integration_dead_lettered_total"))),
            graph("Dropped", "mps", "Messages lost at the limit of the backlog or of the dead letters",
                  per_integration(rate("mainstay_integration_dropped_total"))),
        ]],
    })


DASHBOARDS = {"cluster": cluster, "clients": clients, "storage": storage, "integrations": integrations}
