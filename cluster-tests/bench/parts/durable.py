"""The row of durable QoS 1: messages through 100 persistent sessions on three nodes, beside the raw replicated log.

The raw log is `mainstay cluster measure-log`: the same three processes, commands of the same bytes proposed on the
publishers' node, 1,024 under way, through the same batcher; apply refuses them and does nothing else. Messages are
measured with windows that saturate the nodes, and with as many under way as the raw log has. All alternate.
"""
import json
import statistics
import subprocess

from .bench import Result, faults, noise_of, raw
from .load import QUIET, Cell, Target, rounds, run_quiet, warmup
from .machine import Failed, cpu_seconds
from .traffic import COST, against_earlier

SESSIONS, WINDOW, PAYLOAD = 100, 64, 64
IN_FLIGHT = 1024
# Of each publisher, for as many messages under way in all.
EQUAL = IN_FLIGHT // SESSIONS
# Bytes of the topics that mqload makes: `b/RUN/N`.
TOPIC = 18
BOUND = 0.3
SCENARIO = ["pubsub", "--qos", "1", "--n", str(SESSIONS), "--size", str(PAYLOAD), "--sub-no-clean"]


def measure_log(broker, seconds):
    """Commands a second and CPU us a command of all nodes; the first node proposes."""
    before = cpu_seconds(broker.pids)
    done = subprocess.run([str(broker.program), "cluster", "measure-log", "--data", str(broker.data / "n0"), "--seconds",
                           str(seconds), "--bytes", str(PAYLOAD + TOPIC), "--in-flight", str(IN_FLIGHT), "--json"],
                          capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"mainstay cluster measure-log: {done.stderr.strip()}")
    found = json.loads(done.stdout)
    found["cpu_us"] = (cpu_seconds(broker.pids) - before) * 1e6 / max(1, found["commands"])
    return found


def durable(bench, row):
    """The publishers are on the first node, the sessions on all three."""
    broker = bench.cluster

    def target(name, cluster, window):
        return Target(name, cluster, [*cluster.options(0), "--sub-addr", ",".join(cluster.addresses), "--window", str(window)])

    # First and by themselves, so that all clusters have carried the same load when they are compared.
    builds = [target(name, cluster, WINDOW) for name, cluster in {"Mainstay": broker, **bench.earlier_clusters}.items()]
    compared = rounds(bench, [*SCENARIO, "--secs", str(bench.secs)], builds) if bench.before else {}
    targets = [target(f"window {window}", broker, window) for window in (WINDOW, EQUAL)]
    cells, log = {one.name: Cell() for one in targets}, []
    for number in range(bench.rounds):
        for one in (*targets, None) if number % 2 == 0 else (None, *targets[::-1]):
            if one:
                scenario = [*SCENARIO, *warmup(bench.secs), "--secs", str(bench.secs)]
                run_quiet(bench.programs["mqload"], scenario, one, cells[one.name], bench.patience)
            else:
                broker.settle(QUIET)
                log.append(measure_log(broker, max(1, round(bench.secs))))
    bare = statistics.median(one["commands_per_second"] for one in log)
    cell, equal = cells[f"window {WINDOW}"], cells[f"window {EQUAL}"].median("dlv_per_s")
    rate = cell.median("dlv_per_s")
    words = [f"raw log {bare:,.0f}/s, {statistics.median(one['cpu_us'] for one in log):.1f} us a command",
             f"the leader is {broker.leader()}, publishers are on n0"]
    if rate is not None:
        words.insert(0, f"{rate:,.0f} messages/s, {cell.median('broker_us_per_dlv'):.1f} us each, "
                        f"p50 {cell.median('lat_p50_us') / 1000:.1f} ms")
    if equal is not None:
        words.insert(1, f"with window {EQUAL} {equal:,.0f}/s, {equal / bare:.2f} of the raw log")
    title = (f"durable QoS 1, {PAYLOAD} B, {SESSIONS} publishers with window {WINDOW} to {SESSIONS} persistent sessions on "
             "three nodes: messages/s, part of the raw log's")
    words += [f"the leader of {name} is {cluster.leader()}" for name, cluster in bench.earlier_clusters.items()]
    cells |= compared
    found = Result(row, title, rate and rate / bare, BOUND, is_least=True, lost=sum(one.lost for one in cells.values()),
                   noise=noise_of(cells), remark="; ".join(words), errors=faults(cells),
                   data={"cells": raw(cells), "log": log})
    return [found, *against_earlier(bench, row, compared, COST)]
