"""Renders the published results: the marked blocks of the benchmark pages, the sizing page and the README, and the two charts.

Every row has results of Mainstay. A peer or a figure that a row lacks is left out.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from . import charts, sizing_page
from .machine import REPOSITORY
from .markdown import fill, table
from .record import Figure, Record, figure, has, number, ratio, row_of

PAGE = REPOSITORY / "node/docs/reference/benchmarks.md"
SCALING_PAGE = PAGE.with_name("scaling-benchmarks.md")
SIZING = REPOSITORY / "node/docs/install/sizing.md"
README = REPOSITORY / "README.md"

CPU, RATE, CONNECT_CPU = "broker_us_per_dlv", "dlv_per_s", "broker_us_per_conn"
OURS, SESSION = "Mainstay", "one persistent session"
# The names in the record, and on the page.
SINGLE = {OURS: OURS, "mosquitto": "Mosquitto", "flashmq": "FlashMQ"}
CLUSTERED = {OURS: OURS, "nats-server": "NATS", "nats-server, sync always": "NATS, sync always"}
NAMES = SINGLE | CLUSTERED
NOT_MEASURED = "not measured"
# A line of a table: its title, result, key and unit.
Line = tuple[str, str, str, float]
MESSAGES = {
    "q0": "QoS 0, window 64",
    "q1": "QoS 1, window 64",
    "v5-mosquitto": "QoS 1, window 64, MQTT 5",
    "group-mosquitto": "QoS 1, window 64, group of nine",
    "fanout": "QoS 0, window 4, 1 to 500 clients",
    "q0w1": "QoS 0, window 1",
    "rate": "QoS 1, 10,000/s, 100 pairs",
}
CONNECTS = {"connect": "Plain connect", "tls-connect": "TLS connect, client certificate"}
STORED = {"nats at 1,000/s": "1,000/s offered", "nats in bulk": "Window 64"}
OPEN_SUITE = {"mqttbs-p2p": "Point to point", "mqttbs-fanout": "Fan-out", "mqttbs-fanin": "Fan-in"}
# The README's lines: title, result, keys and unit.
HEADLINES = [
    ("CPU per QoS 1 message, 64 in flight per publisher", "q1", [CPU], " µs"),
    ("CPU per QoS 1 message at 10,000/s", "rate", [CPU], " µs"),
    ("256-byte messages stored on three nodes, 64 in flight per publisher", "nats in bulk", [RATE], "/s"),
    ("Empty broker's anonymous/resident memory", "idle", ["anonymous_start_mb", "rss_start_mb"], " MiB"),
]
SIZES = (3, 6, 9)
LAYOUTS = ("3 nodes", "9 nodes", "9 nodes, 3 data groups")
PARTITIONED = {"Shared group": "scale-partitioned records applied", "Kafka": "scale-partitioned-kafka records applied"}
DIVIDED = {
    "records applied": "busiest_records", "backlog on disk, bytes": "busiest_backlog_bytes", "log bytes": "busiest_log_bytes",
    "bytes sent": "busiest_bytes", "CPU µs": "busiest_us",
}
# The key and the unit of each figure.
LARGE_FLEET = {
    "Devices": ("devices", 1),
    "Memory per device on each node, KiB": ("device_b", 1024),
    "Further memory per connected device on each node, KiB": ("session_b", 1024),
    "Peak memory of a node, MB": ("peak_mb", 1),
    "CPU per connect and SUBSCRIBE, all nodes, µs": ("fleet_connect_us", 1),
    "CPU per connect and SUBSCRIBE, leader, µs": ("leader_connect_us", 1),
    "CPU per message, leader, µs": ("leader_us", 1),
    "Seconds until the killed leader's devices are back, on the shared cores": ("relogin_s", 1),
}
SCALING = {
    "Live QoS 1, bytes": ("scale-live CPU", "busiest_bytes"),
    "Live QoS 1, CPU µs": ("scale-live CPU", "busiest_us"),
    "TLS connects, CPU µs": ("scale-tls CPU", "busiest_us"),
    "Shared group, CPU µs": ("scale-group CPU", "busiest_us"),
}


def write(run: Record) -> None:
    for path, text in files(run).items():
        path.write_text(text)


def files(run: Record) -> dict[Path, str]:
    return {
        PAGE: fill(PAGE, blocks(run)),
        SCALING_PAGE: fill(SCALING_PAGE, scaling_blocks(run)),
        SIZING: fill(SIZING, sizing_page.blocks(run)),
        README: fill(README, {"performance": headline(run)}),
        PAGE.with_name("benchmarks-peers.svg"): peers_chart(run),
        PAGE.with_name("benchmarks-scaling.svg"): scaling_chart(run),
    }


def runs(run: Record) -> list[dict[str, str]]:
    """The distinct runs, oldest first."""
    distinct = {tuple(one.items()): one for one in run["runs"].values()}
    return sorted(distinct.values(), key=lambda one: (one["date"], one["mainstay"], one["sha256"]))


def cited(run: Record, text: str, results: Iterable[str]) -> str:
    """Adds the peers that lost messages in these results, and unless there is only one run, the runs of the results."""
    results = list(results)
    faulty = dict.fromkeys(
        NAMES[broker] for result in results for broker, cell in run["results"][result].items()
        if broker in NAMES and (cell["lost"] or any(cell.get("conn_lost", ())))
    )
    notes = [f"Some rounds ended with undelivered messages or closed connections: {'; '.join(faulty)}."] if faulty else []
    rows = dict.fromkeys(map(row_of, results))
    sources = {f"run {count} (Mainstay {one['mainstay']})": found for count, one in enumerate(runs(run), 1)
               if (found := [row for row in rows if run["runs"][row] == one])}
    if len(sources) > 1:
        parts = (f"{source} for `{'`, `'.join(found)}`" for source, found in sources.items())
        notes.append(f"From {'; '.join(parts)}.")
    elif len(runs(run)) > 1:
        notes.append(f"From {next(iter(sources))}.")
    return "\n\n".join([text, *notes])


def beside_peers(run: Record, head: str, lines: Sequence[Line]) -> str:
    """One column for each single-node broker that has a figure in any of the lines."""
    lines = [(title, result, key, unit) for title, result, key, unit in lines if has(run, result, OURS, key)]
    brokers = [broker for broker in SINGLE if any(has(run, result, broker, key) for _, result, key, _ in lines)]
    text = table([head, *(SINGLE[broker] for broker in brokers)], [
        [title, *(optional(run, result, broker, key, unit) for broker in brokers)] for title, result, key, unit in lines
    ])
    return cited(run, text, (result for _, result, _, _ in lines))


def optional(run: Record, result: str, broker: str, key: str, unit: float = 1) -> Figure | str:
    return figure(run, result, broker, key, unit) if has(run, result, broker, key) else NOT_MEASURED


def blocks(run: Record) -> dict[str, str]:
    def beside_session(result: str, name: str) -> list[Figure]:
        return [figure(run, result, name, CPU), ratio(run, result, name, SESSION, CPU)]

    def loads(message_key: str, connect_key: str, unit: float) -> list[Line]:
        return [(title, row, message_key if row in MESSAGES else connect_key, unit)
                for row, title in (MESSAGES | CONNECTS).items()]

    targets = {"integration-kafka": "Kafka", "integration-webhook": "Webhook", "integration-postgres": "Postgres"}
    return {
        "setup": setup(run),
        "peers-chart": "![CPU time beside other brokers](benchmarks-peers.svg)",
        "cpu": beside_peers(run, "CPU per delivery or connect, µs", loads(CPU, CONNECT_CPU, 1)),
        "throughput": beside_peers(run, "thousands per second", loads(RATE, "conns_per_s", 1000)),
        "rules": cited(run, (
            f"A user with 20 rules costs {ratio(run, 'rules-q1', 'user with 20 rules', 'broker login', CPU)} times the CPU of "
            "a login without rules, at QoS 1 and window 64."
        ), ["rules-q1"]),
        "latency": beside_peers(run, "latency, ms", [
            (f"{MESSAGES[row]}, {percentile}", row, f"lat_{percentile}_us", 1000)
            for row in ("q0w1", "rate", "q1") for percentile in ("p50", "p99")
        ]),
        "open-suite": cited(run, open_suite(run), OPEN_SUITE),
        "stored": cited(run, stored(run), STORED),
        "groups": cited(run, table(["consumer", "CPU, µs", "ratio to one session"], [
            ["Group of nine, three nodes", *beside_session("group3", "group of 9")],
            *([f"{name.replace('Postgres', 'PostgreSQL')} integration, one node", *beside_session(row, name)]
              for row, name in targets.items()),
        ]), ["group3", *targets]),
        "stream": cited(run, (
            f"A message costs {figure(run, 'stream', 'stream', CPU)} µs in the stream and {figure(run, 'stream', 'group', CPU)} "
            f"µs in the group, a ratio of {ratio(run, 'stream', 'stream', 'group', CPU)}."
        ), ["stream"]),
        "transform": cited(run, (
            f"With that transform a message costs {figure(run, 'integration-transform', 'Transform', CPU)} µs, workers included: "
            f"{ratio(run, 'integration-transform', 'Transform', 'Webhook', CPU)} times as much as without."
        ), ["integration-transform"]),
        "memory": beside_peers(run, "memory", [
            ("Empty broker, anonymous, MiB", "idle", "anonymous_start_mb", 1),
            ("Empty broker, resident, MiB", "idle", "rss_start_mb", 1),
            ("Per idle connection, of 9,000, KiB", "idle", "rss_per_conn_b", 1024),
            ("Per idle TLS connection, of 1,000, KiB", "idle-tls", "rss_per_conn_b", 1024),
        ]),
        "small": beside_peers(run, "one node, 50 clients", [
            ("Anonymous memory, MB", "small", "anonymous_mb", 1),
            ("Resident memory, MB", "small", "resident_mb", 1),
            ("Wake-ups per second, idle", "small", "wakeups_per_s", 1),
            ("CPU under load, ms/s", "small", "cpu_ms_per_s", 1),
            ("Written to the device per message, kB", "small", "disk_kb_per_message", 1),
        ]),
    }


def scaling_blocks(run: Record) -> dict[str, str]:
    def ours(result: str, key: str, unit: float = 1) -> Figure:
        return figure(run, result, OURS, key, unit)

    return {
        "scaling": cited(run, scaling(run), (result for result, _ in SCALING.values())),
        "data-groups": cited(run, partitioned(run), PARTITIONED.values()),
        "large-fleet": cited(run, large_fleet(run), ["large-fleet"]),
        "storm": cited(run, storm(run), ["storm"]),
        "leader": cited(run, table(["CPU of the leader", "measured"], [
            ["Idle, three nodes, ms/s", ours("idle3", "leader_ms_per_s")],
            ["Idle, nine nodes, ms/s", ours("idle9", "leader_ms_per_s")],
            ["Saturated, nine nodes, µs per stored message", ours("leader9-durable", "leader_us")],
            ["Saturated, nine nodes, µs per connect and disconnect", ours("leader9-connect", "leader_us")],
        ]), ["idle3", "idle9", "leader9-durable", "leader9-connect"]),
        "fleet": cited(run, (
            f"The import takes {ours('fleet', 'import_s')} s, and a device {ours('fleet', 'rss_per_device_b', 1024)} KiB of "
            f"memory on each node. The cluster is ready {ours('fleet', 'restart_s')} s after `kill -9` of all nodes.\n"
            f"A backup has {ours('fleet', 'backup_mb')} MB; it takes {ours('fleet', 'create_s')} s to create, "
            f"{ours('fleet', 'verify_s')} s to verify and {ours('fleet', 'restore_s')} s to restore."
        ), ["fleet"]),
    }


def setup(run: Record) -> str:
    def peers(one: Mapping[str, str]) -> str:
        measured = {broker for result, cells in run["results"].items() if run["runs"][row_of(result)] == one for broker in cells}
        return ", ".join(f"{name} {one[broker]}" for broker, name in NAMES.items() if broker in measured and broker in one)

    machine = (
        "Measured on Linux with {cores} cores ({processor}) and {memory_gib} GiB, "
        "with {rounds} alternating rounds for most figures.\n"
    ).format(**run["setup"])
    return f"{machine}{losses(run)}\n\n" + table(["run", "date", "Mainstay", "SHA-256 of the binary", "peers"], [
        [count, one["date"], one["mainstay"], f"`{one['sha256'][:12]}`", peers(one) or "none"]
        for count, one in enumerate(runs(run), 1)
    ], labels=5)


def open_suite(run: Record) -> str:
    columns = {"CPU, µs": (CPU, 1), "delivered/s": (RATE, 1), "p50 latency, ms": ("lat_p50_us", 1000),
               "p99 latency, ms": ("lat_p99_us", 1000), "peak memory, MiB": ("rss_peak_mb", 1)}
    return table(["scenario", "broker", *columns], [
        [title, name, *(figure(run, row, broker, key, unit) for key, unit in columns.values())]
        for row, title in OPEN_SUITE.items() for broker, name in SINGLE.items() if has(run, row, broker, CPU)
    ], labels=2)


def storm(run: Record) -> str:
    def ours(key: str) -> Figure:
        return figure(run, "storm", OURS, key)

    def is_complete(broker: str, step: str) -> bool:
        key = f"{step}_online"
        return has(run, "storm", broker, key) and figure(run, "storm", broker, key).low == ours("devices").low

    def seconds(broker: str, step: str) -> object:
        if not has(run, "storm", broker, f"{step}_s"):
            return "not reached"
        took, online = (figure(run, "storm", broker, f"{step}_{key}") for key in ("s", "online"))
        return took if is_complete(broker, step) else f"{online.low:,.0f} devices after {took}"

    def cost(broker: str) -> object:
        return figure(run, "storm", broker, "cut_us") if is_complete(broker, "cut") else "not reached"

    brokers = {OURS: "Mainstay, three nodes", "mosquitto": "Mosquitto, one process", "flashmq": "FlashMQ, one process",
               "nats-server": "NATS, three nodes"}
    steps = {"connect": "first connect, s", "cut": "back after the cut, s", "paced": "the same, 64 at a time, s"}
    steps = {step: title for step, title in steps.items() if has(run, "storm", OURS, f"{step}_s")}
    text = table([f"{ours('devices')} devices", *steps.values(), "CPU per device after the cut, busiest process, µs"], [
        [name, *(seconds(one, step) for step in steps), cost(one)]
        for one, name in brokers.items() if one in run["results"]["storm"]
    ])
    return (
        f"{text}\n\nWhen Mainstay's leader is then killed, its devices are back in {ours('failover_s')} s.\n"
        f"Each costs the busiest node {ours('failover_us')} µs."
    )


def large_fleet(run: Record) -> str:
    def values(key: str, unit: float = 1) -> list[Figure]:
        return [figure(run, "large-fleet", size, key, unit) for size in ("a tenth", OURS)]

    def connects(key: str) -> list[str]:
        """Each device of the killed leader has one will."""
        return [number(wills.median * cost.median / 1e6) for wills, cost in zip(values("wills"), values(key), strict=True)]

    return table(["", "a tenth", "full size"], [
        *([title, *values(key, unit)] for title, (key, unit) in LARGE_FLEET.items()),
        ["CPU seconds of their connects, all nodes, calculated", *connects("fleet_connect_us")],
        ["CPU seconds of their connects, leader, calculated", *connects("leader_connect_us")],
    ])


def lost(run: Record) -> int:
    peers = NAMES.keys() - {OURS}
    return sum(cell["lost"] for cells in run["results"].values() for name, cell in cells.items() if name not in peers)


def losses(run: Record) -> str:
    count = lost(run)
    return f"**Mainstay lost {count:,} messages or connects.**" if count else "Mainstay lost no message."


def stored(run: Record) -> str:
    # Only a block device counts disk writes.
    return table(["load", "broker", "CPU, µs", "delivered/s", "p50 latency, ms", "disk writes, KiB"], [
        [title, name, figure(run, result, broker, CPU), figure(run, result, broker, RATE),
         figure(run, result, broker, "lat_p50_us", 1000), optional(run, result, broker, "disk_bytes_per_message", 1024)]
        for result, title in STORED.items() for broker, name in CLUSTERED.items()
    ], labels=2)


def costs(run: Record, title: str) -> list[Figure]:
    result, key = SCALING[title]
    return [figure(run, result, f"{OURS}, {nodes} nodes", key) for nodes in SIZES]


def scaling(run: Record) -> str:
    by_load = {title: costs(run, title) for title in SCALING}
    text = table(["load", *(f"{nodes} nodes" for nodes in SIZES), "gain"],
                 [[title, *row, number(row[0].median / row[-1].median)] for title, row in by_load.items()])
    results = {result for result, _ in SCALING.values()}
    discarded = sum(cell["discarded"] for result in results for cell in run["results"][result].values())
    note = f"\n\nOverloaded runs, discarded: {discarded}." if discarded else ""
    return f"![Gain by cluster size](benchmarks-scaling.svg)\n\n{text}{note}"


def partitioned(run: Record) -> str:
    rows = {f"{consumer}, {title}": [figure(run, result, layout, key) for layout in LAYOUTS]
            for consumer, result in PARTITIONED.items() for title, key in DIVIDED.items()}
    return table(["consumer and cost", *LAYOUTS, "gain"],
                 [[title, *row, number(row[0].median / row[-1].median)] for title, row in rows.items()])


def headline(run: Record) -> str:
    """Each line shows the peer with the best median of its first key, and is left out if no peer was measured."""
    rows = []
    for title, result, keys, unit in HEADLINES:
        medians = {broker: [figure(run, result, broker, key).median for key in keys]
                   for broker in NAMES if all(has(run, result, broker, key) for key in keys)}
        if peers := [broker for broker in medians if broker != OURS]:
            best = (max if keys == [RATE] else min)(peers, key=medians.__getitem__)
            ours, theirs = ("/".join(map(number, medians[broker])) + unit for broker in (OURS, best))
            rows.append([title, ours, f"{NAMES[best]}: {theirs}"])
    return table(["", OURS, "best peer"], rows)


def peers_chart(run: Record) -> str:
    def bars(result: str, key: str) -> dict[str, Figure]:
        return {name: figure(run, result, broker, key) for broker, name in NAMES.items() if has(run, result, broker, key)}

    groups = {
        **{title: bars(row, CPU) for row, title in MESSAGES.items()},
        **{title: bars(row, CONNECT_CPU) for row, title in CONNECTS.items()},
        **{f"Stored on 3 nodes, {title.lower()}": bars(result, CPU) for result, title in STORED.items()},
    }
    return charts.bars("CPU per message or connect, in µs (lower is better)",
                       {title: group for title, group in groups.items() if len(group) > 1})


def scaling_chart(run: Record) -> str:
    def gains(row: Sequence[Figure]) -> list[float]:
        return [row[0].median / cost.median for cost in row]

    lines = {title.removesuffix(" µs"): gains(costs(run, title)) for title in SCALING}
    return charts.lines("Gain in capacity over three nodes (higher is better)", SIZES, lines)
