"""Measures the rows that the manual publishes. Each is saved when it ends, so that a later run resumes."""

import hashlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from . import brokers, nats, page, record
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
# What a row must have in common with the run that it amends.
MACHINE = ("processor", "cores", "memory_gib", "mosquitto", "nats", "rounds", "secs")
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
)

Measure = Callable[[Bench, str], list[Result]]


def publish(bench: Bench, measure: Measure, rotated: Mapping[str, Row], again: Sequence[str]) -> int:
    """Returns the exit status. The manual changes only when every row has a result."""
    now = setup(bench)
    run = resume(PROGRESS, now)
    if again and not run["results"]:
        run = amend(record.load(record.FILE), now, again)
    run["results"] = {name: cells for name, cells in run["results"].items() if name.split()[0] not in again}
    for step in STEPS:
        rows = [row for row in step if row in missing(run)]
        bench.rotation = Rotation({row: rotated[row] for row in rows if row in rotated})
        for row in rows:
            bench.rounds = MORE_ROUNDS.get(row, now["rounds"])
            results = measure(bench, row)
            for result in results:
                for error in result.errors:
                    say(f"! {result.row}: {error}")
            run["results"] |= stored(results)
            record.save(PROGRESS, run)
    if rows := missing(run):
        raise Failed(f"not measured: {' '.join(rows)}; run the command again to resume")
    record.save(record.FILE, run)
    page.write(run)
    say(page.losses(run))
    return int(page.lost(run) > 0)


def resume(file: Path, now: dict[str, Any]) -> Record:
    """The saved rows, unless they are of another build, machine, peer or duration."""
    if file.exists():
        saved = record.load(file)
        if {**saved["setup"], "date": now["date"]} == now:
            return saved
        say("the saved rows have another setup, and are not used")
    return {"setup": now, "results": {}}


def amend(published: Record, now: Mapping[str, Any], rows: Sequence[str]) -> Record:
    """The published run, with a note of the rows that are about to be measured with another build."""
    if any(published["setup"][key] != now[key] for key in MACHINE):
        raise Failed("the published run is of another machine, other peers or other rounds; publish all rows")
    published["setup"].setdefault("amended", {}).update(dict.fromkeys([*rows, *missing(published)], now["date"]))
    return published


def missing(run: Record) -> list[str]:
    done = {name.split()[0] for name in run["results"]}
    return [row for row in ROWS if row not in done]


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
        "date": time.strftime("%Y-%m-%d"),
        "mainstay": bench.version("Mainstay"),
        "sha256": hashlib.sha256(Path(bench.programs["mainstay"]).read_bytes()).hexdigest(),
        "mosquitto": version("mosquitto", brokers.mosquitto_program(), "-h"),
        "nats": version("nats-server", nats.program(), "--version"),
        "processor": processor[1] if processor else os.uname().machine,
        "cores": os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        "rounds": bench.rounds,
        "secs": bench.secs,
    }


def version(name: str, program: str | None, flag: str) -> str:
    found = program and re.search(r"\d+\.\d+\.\d+", subprocess.run([program, flag], capture_output=True, text=True).stdout)
    if not found:
        raise Failed(f"{name} is not on PATH; see cluster-tests/bench/README.md")
    return found[0]
