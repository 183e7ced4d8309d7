"""Measures the rows that the manual publishes. Each is saved when it ends, so that a later run resumes."""

import hashlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from . import nats, page, record
from .bench import Bench, Result
from .machine import TARGET, Failed, say
from .record import Record
from .rotation import Rotation, Row

# The rows of a step share their clusters, and end together.
STEPS = [
    *([row] for row in (
        "q0", "q1", "q0w1", "fanout", "rate", "v5-mosquitto", "group-mosquitto", "connect", "rules-q1", "group3", "tls-connect",
        "idle", "idle-tls", "small", "integration-kafka", "integration-webhook", "integration-postgres", "fleet", "nats",
        "integration-transform", "large-fleet", "storm", "scale-partitioned", "scale-partitioned-kafka",
        "stream", "mqttbs-p2p", "mqttbs-fanout", "mqttbs-fanin",
    )),
    ["scale-live", "scale-group", "scale-tls", "idle3", "idle9", "leader9-durable", "leader9-connect"],
]
ROWS = [row for step in STEPS for row in step]
# The CPU time of nine nodes on a few cores varies widely, and a stream differs from a group by less than two rounds do.
MORE_ROUNDS = {"scale-partitioned": 15, "scale-partitioned-kafka": 15, "stream": 15}
PROGRESS = TARGET / "bench/progress.json"
# The fields of a run that are stored: those that the manual shows, and those that tell whether to trust them.
KEYS = (
    "broker_us_per_dlv", "dlv_per_s", "lat_p50_us", "lat_p99_us", "disk_bytes_per_message", "broker_us_per_conn", "conns_per_s",
    "rss_start_mb", "rss_per_conn_b", "busiest_us", "busiest_bytes", "leader_us", "leader_ms_per_s", "rss_per_device_b",
    "import_s", "restart_s", "backup_mb", "create_s", "verify_s", "restore_s", "other_cores", "conn_lost",
    "anonymous_mb", "resident_mb", "wakeups_per_s", "cpu_ms_per_s", "disk_kb_per_message",
    "busiest_records", "busiest_backlog_bytes", "busiest_log_bytes", "devices", "fleet_memory_b", "fleet_connect_us",
    "leader_connect_us", "device_b", "session_b", "peak_mb", "relogin_s", "wills", "messages",
    "connect_s", "connect_online", "cut_s", "cut_online", "cut_us", "failover_s", "failover_us", "rss_peak_mb",
    "paced_s", "paced_online", "anonymous_start_mb",
)

Measure = Callable[[Bench, str], list[Result]]


def publish(bench: Bench, versions: Mapping[str, str], measure: Measure, rotated: Mapping[str, Row], named: Sequence[str]) -> int:
    """Measures the named rows, or else all that are not saved yet. Returns the exit status."""
    machine, now = setup(bench), this_run(bench, versions)
    published = record.load(record.FILE)
    if published["setup"] != machine:
        if named:
            raise Failed(f"the published rows have the setup {published['setup']}, not {machine}; publish all rows")
        published = empty(machine)
    wanted = named or ROWS
    progress = resume(PROGRESS, machine, now)
    progress = only(progress, progress["runs"].keys() - set(named))
    for step in STEPS:
        rows = [row for row in step if row in wanted and row in missing(progress)]
        bench.rotation = Rotation({row: rotated[row] for row in rows if row in rotated})
        for row in rows:
            bench.rounds = MORE_ROUNDS.get(row, machine["rounds"])
            results = measure(bench, row)
            for result in results:
                for error in result.errors:
                    say(f"! {result.row}: {error}")
            if found := stored(results):
                progress["results"] |= found
                progress["runs"][row] = now
                record.save(PROGRESS, progress)
    measured = only(progress, wanted)
    published = merge(published, measured)
    if not missing(published):
        record.save(record.FILE, published)
        page.write(published)
    say(page.losses(measured))
    if rows := [row for row in missing(measured) if row in wanted]:
        raise Failed(f"not measured: {' '.join(rows)}; run the command again")
    return int(page.lost(measured) > 0)


def empty(machine: dict[str, Any]) -> Record:
    return {"setup": machine, "runs": {}, "results": {}}


def resume(file: Path, machine: dict[str, Any], now: Mapping[str, str]) -> Record:
    """The saved rows that have the same machine, rounds, build and peers."""
    saved = record.load(file) if file.exists() else empty(machine)
    if saved["setup"] != machine:
        return empty(machine)
    return only(saved, [row for row, run in saved["runs"].items() if {**run, "date": now["date"]} == now])


def only(found: Record, rows: Collection[str]) -> Record:
    return {
        "setup": found["setup"],
        "runs": {row: run for row, run in found["runs"].items() if row in rows},
        "results": {name: cells for name, cells in found["results"].items() if record.row_of(name) in rows},
    }


def merge(published: Record, measured: Record) -> Record:
    """A row is replaced as a whole, so all brokers in it are always from one run."""
    return {"setup": measured["setup"], "runs": published["runs"] | measured["runs"],
            "results": published["results"] | measured["results"]}


def missing(found: Record) -> list[str]:
    return [row for row in ROWS if row not in found["runs"]]


def stored(results: Sequence[Result]) -> dict[str, dict[str, dict[str, Any]]]:
    """The rounds of one row; nothing if a figure or a peer is missing."""
    found = {result.row: result.data["cells"] for result in results if "cells" in result.data}
    if any(result.figure is None for result in results):
        return {}
    if not all(cell["results"] for cells in found.values() for cell in cells.values()):
        return {}
    return {name: {broker: columns(cell) for broker, cell in cells.items()} for name, cells in found.items()}


def columns(cell: Mapping[str, Any]) -> dict[str, Any]:
    values = {key: [round(run[key], 4) for run in cell["results"] if run.get(key) is not None] for key in KEYS}
    return {"lost": cell["lost"], "discarded": cell["discarded"], **{key: found for key, found in values.items() if found}}


def setup(bench: Bench) -> dict[str, Any]:
    processor = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "processor": processor[1] if processor else os.uname().machine,
        "cores": os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        "rounds": bench.rounds,
        "secs": bench.secs,
    }


def this_run(bench: Bench, versions: Mapping[str, str]) -> dict[str, str]:
    return {
        "date": time.strftime("%Y-%m-%d"),
        "mainstay": bench.version("Mainstay"),
        "sha256": hashlib.sha256(Path(bench.programs["mainstay"]).read_bytes()).hexdigest(),
        **versions,
    }


def peer_versions(mosquitto: Path | None, flashmq: Path | None) -> dict[str, str]:
    if not mosquitto or not flashmq:
        raise Failed("--publish needs --mosquitto FILE and --flashmq FILE; see cluster-tests/bench/README.md")
    if not (nats_server := nats.program()):
        raise Failed("--publish needs nats-server on PATH; see cluster-tests/bench/README.md")
    found = {"mosquitto": version("mosquitto", mosquitto, "-h"), "flashmq": version("flashmq", flashmq, "--version"),
             "nats-server": version("nats-server", nats_server, "--version")}
    if not is_current_mosquitto(found["mosquitto"]):
        raise Failed(f"{mosquitto} is Mosquitto {found['mosquitto']}, but --publish needs 2.1 or later; give it with --mosquitto")
    return found


def is_current_mosquitto(number: str) -> bool:
    """Earlier versions need about twice the CPU time in bulk, which would flatter Mainstay."""
    return tuple(map(int, number.split("."))) >= (2, 1)


def version(name: str, program: Path | str, flag: str) -> str:
    done = subprocess.run([program, flag], capture_output=True, text=True)
    found = re.search(rf"^{name}\D*(\d+\.\d+\.\d+)", done.stdout, re.IGNORECASE | re.MULTILINE)
    if not found:
        raise Failed(f"expected a version of {name} from `{program} {flag}`, found {(done.stdout + done.stderr)[:200]!r}")
    return found[1]
