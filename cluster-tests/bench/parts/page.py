"""Renders a stored run: the marked blocks of the benchmark pages, the sizing page and the README, and the two charts."""

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from . import charts, sizing
from .machine import REPOSITORY, Failed
from .record import Figure, Record, figure, number, ratio

PAGE = REPOSITORY / "node/docs/reference/benchmarks.md"
SCALING_PAGE = PAGE.with_name("scaling-benchmarks.md")
SIZING = REPOSITORY / "node/docs/install/sizing.md"
README = REPOSITORY / "README.md"
BLOCK = re.compile(r"(<!--bench:([a-z-]+)-->\n).*?(<!--/bench-->)", re.DOTALL)

CPU, RATE, CONNECT_CPU = "broker_us_per_dlv", "dlv_per_s", "broker_us_per_conn"
OURS, SESSION = "Mainstay", "one persistent session"
# The names in the record, and on the page.
SINGLE = {OURS: OURS, "mosquitto": "Mosquitto"}
CLUSTERED = {OURS: OURS, "nats-server": "NATS", "nats-server, sync always": "NATS, sync always"}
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
    "Seconds until the killed leader's devices are back": ("relogin_s", 1),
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
        SIZING: fill(SIZING, {"examples": examples(run)}),
        README: fill(README, {"performance": headline(run)}),
        PAGE.with_name("benchmarks-peers.svg"): peers_chart(run),
        PAGE.with_name("benchmarks-scaling.svg"): scaling_chart(run),
    }


def fill(path: Path, texts: Mapping[str, str]) -> str:
    text = path.read_text()
    if sorted(found[2] for found in BLOCK.finditer(text)) != sorted(texts):
        raise Failed(f"{path} must have one block `<!--bench:NAME-->` to `<!--/bench-->` for each of: {' '.join(texts)}")
    return BLOCK.sub(lambda found: f"{found[1]}\n{texts[found[2]]}\n\n{found[3]}", text)


def table(heads: Sequence[str], rows: Iterable[Sequence[object]], labels: int = 1) -> str:
    """The columns after the first `labels` are right-aligned."""
    head, *body = ("| " + " | ".join(map(str, cells)) + " |" for cells in (heads, *rows))
    return "\n".join([head, "|" + "---|" * labels + "---:|" * (len(heads) - labels), *body])


def pair(run: Record, result: str, key: str, unit: float = 1) -> list[Figure]:
    return [figure(run, result, broker, key, unit) for broker in SINGLE]


def blocks(run: Record) -> dict[str, str]:
    def beside_session(result: str, name: str) -> list[Figure]:
        return [figure(run, result, name, CPU), ratio(run, result, name, SESSION, CPU)]

    cost_and_rate = ["Mainstay, µs", "Mosquitto, µs", "Mainstay, 1,000/s", "Mosquitto, 1,000/s"]
    targets = {"integration-kafka": "Kafka", "integration-webhook": "Webhook", "integration-postgres": "Postgres"}
    return {
        "setup": setup(run),
        "peers-chart": "![CPU time beside Mosquitto and NATS](benchmarks-peers.svg)",
        "throughput": table(["load", *cost_and_rate], [
            *([title, *pair(run, row, CPU), *pair(run, row, RATE, 1000)] for row, title in MESSAGES.items()),
            *([title, *pair(run, row, CONNECT_CPU), *pair(run, row, "conns_per_s", 1000)] for row, title in CONNECTS.items()),
        ]),
        "rules": "A user with 20 rules costs {} times the CPU of a login without rules, at QoS 1 and window 64.".format(
            ratio(run, "rules-q1", "user with 20 rules", "broker login", CPU)),
        "latency": table(["load", "Mainstay, p50", "Mosquitto, p50", "Mainstay, p99", "Mosquitto, p99"], [
            [MESSAGES[row], *pair(run, row, "lat_p50_us", 1000), *pair(run, row, "lat_p99_us", 1000)]
            for row in ("q0w1", "rate", "q1")
        ]),
        "open-suite": open_suite(run),
        "stored": stored(run),
        "groups": table(["consumer", "CPU, µs", "ratio to one session"], [
            ["Group of nine, three nodes", *beside_session("group3", "group of 9")],
            *([f"{name.replace('Postgres', 'PostgreSQL')} integration, one node", *beside_session(row, name)]
              for row, name in targets.items()),
        ]),
        "stream": (
            f"A message costs {figure(run, 'stream', 'stream', CPU)} µs in the stream and {figure(run, 'stream', 'group', CPU)} "
            f"µs in the group, a ratio of {ratio(run, 'stream', 'stream', 'group', CPU)}."
        ),
        "transform": (
            f"With that transform a message costs {figure(run, 'integration-transform', 'Transform', CPU)} µs, workers included: "
            f"{ratio(run, 'integration-transform', 'Transform', 'Webhook', CPU)} times as much as without."
        ),
        "memory": table(["resident memory", *SINGLE.values()], [
            ["Empty broker, MiB", *pair(run, "idle", "rss_start_mb")],
            ["Per idle connection, of 9,000, KiB", *pair(run, "idle", "rss_per_conn_b", 1024)],
            ["Per idle TLS connection, of 1,000, KiB", *pair(run, "idle-tls", "rss_per_conn_b", 1024)],
        ]),
        "small": table(["one node, 50 clients", *SINGLE.values()], [
            ["Anonymous memory, MB", *pair(run, "small", "anonymous_mb")],
            ["Resident memory, with the program's file, MB", *pair(run, "small", "resident_mb")],
            ["Wake-ups per second, idle", *pair(run, "small", "wakeups_per_s")],
            ["CPU under load, ms/s", *pair(run, "small", "cpu_ms_per_s")],
            ["Written to the device per message, kB", *pair(run, "small", "disk_kb_per_message")],
        ]),
    }


def scaling_blocks(run: Record) -> dict[str, str]:
    def ours(result: str, key: str, unit: float = 1) -> Figure:
        return figure(run, result, OURS, key, unit)

    return {
        "scaling": scaling(run),
        "data-groups": partitioned(run),
        "large-fleet": table(["", "a tenth", "full size"], [
            [title, *(figure(run, "large-fleet", size, key, unit) for size in ("a tenth", OURS))]
            for title, (key, unit) in LARGE_FLEET.items()
        ]),
        "storm": storm(run),
        "leader": table(["CPU of the leader", "measured"], [
            ["Idle, three nodes, ms/s", ours("idle3", "leader_ms_per_s")],
            ["Idle, nine nodes, ms/s", ours("idle9", "leader_ms_per_s")],
            ["Saturated, nine nodes, µs per stored message", ours("leader9-durable", "leader_us")],
            ["Saturated, nine nodes, µs per connect and disconnect", ours("leader9-connect", "leader_us")],
        ]),
        "fleet": (
            f"The import takes {ours('fleet', 'import_s')} s, and a device {ours('fleet', 'rss_per_device_b', 1024)} KiB of "
            f"memory on each node. The cluster is ready {ours('fleet', 'restart_s')} s after `kill -9` of all nodes.\n"
            f"A backup has {ours('fleet', 'backup_mb')} MB; it takes {ours('fleet', 'create_s')} s to create, "
            f"{ours('fleet', 'verify_s')} s to verify and {ours('fleet', 'restore_s')} s to restore."
        ),
    }


def setup(run: Record) -> str:
    amended = ", ".join(f"`{row}` on {date}" for row, date in run["setup"].get("amended", {}).items())
    return (
        "Mainstay {mainstay}, Mosquitto {mosquitto} and nats-server {nats}, measured on {date} on Linux with {cores} cores\n"
        "({processor}) and {memory_gib} GiB, with {rounds} alternating rounds for most figures. "
    ).format(**run["setup"]) + losses(run) + (f"\nMeasured with a later build: {amended}." if amended else "")


def open_suite(run: Record) -> str:
    columns = {"CPU, µs": (CPU, 1), "delivered/s": (RATE, 1), "p50 latency, ms": ("lat_p50_us", 1000),
               "p99 latency, ms": ("lat_p99_us", 1000), "peak memory, MiB": ("rss_peak_mb", 1)}
    return table(["scenario", "broker", *columns], [
        [title, name, *(figure(run, row, broker, key, unit) for key, unit in columns.values())]
        for row, title in OPEN_SUITE.items() for broker, name in SINGLE.items()
    ], labels=2)


def storm(run: Record) -> str:
    def ours(key: str) -> Figure:
        return figure(run, "storm", OURS, key)

    def seconds(broker: str, step: str) -> object:
        online = run["results"]["storm"][broker].get(f"{step}_online")
        if online is None:
            return "not reached"
        took = figure(run, "storm", broker, f"{step}_s")
        return took if min(online) == ours("devices").median else f"{min(online):,} devices after {took}"

    def cost(broker: str) -> object:
        return figure(run, "storm", broker, "cut_us") if "cut_us" in run["results"]["storm"][broker] else "not reached"

    brokers = {OURS: "Mainstay, three nodes", "mosquitto": "Mosquitto, one process", "nats-server": "NATS, three nodes"}
    heads = [f"{ours('devices')} devices", "first connect, s", "back after the cut, s", "its CPU per device, busiest process, µs"]
    text = table(heads, [[name, seconds(one, "connect"), seconds(one, "cut"), cost(one)] for one, name in brokers.items()])
    return (
        f"{text}\n\nWhen Mainstay's leader is then killed, its devices are back in {ours('failover_s')} s.\n"
        f"Each costs the busiest node {ours('failover_us')} µs."
    )


def lost(run: Record) -> int:
    peers = {*SINGLE, *CLUSTERED} - {OURS}
    return sum(cell["lost"] for cells in run["results"].values() for name, cell in cells.items() if name not in peers)


def losses(run: Record) -> str:
    count = lost(run)
    return f"**Mainstay lost {count:,} messages or connects.**" if count else "Mainstay lost no message."


def stored(run: Record) -> str:
    def disk(result: str, broker: str) -> object:
        # Only a block device has a counter.
        key = "disk_bytes_per_message"
        return figure(run, result, broker, key, 1024) if key in run["results"][result][broker] else "not measured"

    text = table(["load", "broker", "CPU, µs", "delivered/s", "p50 latency, ms", "disk writes, KiB"], [
        [title, name, figure(run, result, broker, CPU), figure(run, result, broker, RATE),
         figure(run, result, broker, "lat_p50_us", 1000), disk(result, broker)]
        for result, title in STORED.items() for broker, name in CLUSTERED.items()
    ], labels=2)
    faulty = dict.fromkeys(
        name for broker, name in CLUSTERED.items() for result in STORED
        if run["results"][result][broker]["lost"] or any(run["results"][result][broker]["conn_lost"])
    )
    note = f"\n\nSome rounds ended with undelivered messages or closed connections: {'; '.join(faulty)}."
    return text + note if faulty else text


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


def examples(run: Record) -> str:
    fleets = sizing.FLEETS.values()
    return table(["devices", *sizing.FLEETS], [
        ["Memory limit per node, GB", *(sizing.memory_limit_gb(run, *fleet) for fleet in fleets)],
        ["Seconds for a failed node's devices to log in again", *(sizing.relogin_seconds(run, *fleet) for fleet in fleets)],
        ["Seconds for all devices to log in again", *(sizing.storm_seconds(run, *fleet) for fleet in fleets)],
    ])


def headline(run: Record) -> str:
    def line(title: str, result: str, peer: str, key: str, unit: str) -> list[str]:
        ours, theirs = (number(figure(run, result, broker, key).median) + unit for broker in (OURS, peer))
        return [title, ours, f"{(SINGLE | CLUSTERED)[peer]}: {theirs}"]

    return table(["", OURS, "peer"], [
        line("CPU per QoS 1 message, 64 in flight per publisher", "q1", "mosquitto", CPU, " µs"),
        line("CPU per QoS 1 message at a steady 10,000/s", "rate", "mosquitto", CPU, " µs"),
        line("256-byte messages stored on three nodes, 64 in flight per publisher", "nats in bulk", "nats-server", RATE, "/s"),
        line("Memory of an empty broker", "idle", "mosquitto", "rss_start_mb", " MiB"),
    ])


def peers_chart(run: Record) -> str:
    def bars(result: str, brokers: Mapping[str, str], key: str) -> dict[str, Figure]:
        return {name: figure(run, result, broker, key) for broker, name in brokers.items()}

    return charts.bars("CPU per message or connect, in µs (lower is better)", {
        **{title: bars(row, SINGLE, CPU) for row, title in MESSAGES.items()},
        **{title: bars(row, SINGLE, CONNECT_CPU) for row, title in CONNECTS.items()},
        **{f"Stored on 3 nodes, {title.lower()}": bars(result, CLUSTERED, CPU) for result, title in STORED.items()},
    })


def scaling_chart(run: Record) -> str:
    def gains(row: Sequence[Figure]) -> list[float]:
        return [row[0].median / cost.median for cost in row]

    lines = {title.removesuffix(" µs"): gains(costs(run, title)) for title in SCALING}
    return charts.lines("Gain in capacity over three nodes (higher is better)", SIZES, lines)
