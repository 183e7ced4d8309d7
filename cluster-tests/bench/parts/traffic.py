"""The message rows: CPU a delivered message of Mainstay beside mosquitto and the bare relay, and within Mainstay.

Rows that compare Mainstay with itself (two nodes against one, registry space against broker space) are here too.
"""
import dataclasses

from .bench import Result, faults, noise_of, raw
from .brokers import BULK_BUFFER, login
from .load import Target, ratios, rounds
from .machine import Failed

# Row: title, scenario, bound of the ratio Mainstay / mosquitto, seconds in units of --secs.
PEERS = {
    "q0": ("QoS 0, 64 B, 10 pairs, window 64", ["pubsub", "--qos", "0", "--n", "10", "--window", "64"], 0.15, 1),
    "q1": ("QoS 1, 64 B, 10 pairs, window 64", ["pubsub", "--qos", "1", "--n", "10", "--window", "64"], 0.12, 1),
    "q1k": ("QoS 1, 1 KiB, 10 pairs, window 32",
            ["pubsub", "--qos", "1", "--n", "10", "--window", "32", "--size", "1024"], 0.15, 1),
    "q0w1": ("QoS 0, 64 B, 10 pairs, one at a time",
             ["pubsub", "--qos", "0", "--n", "10", "--window", "1"], 1.15, 1),
    "fanout": ("fan-out 1 to 500, QoS 0, window 4",
               ["fanout", "--qos", "0", "--n", "500", "--window", "4"], 0.45, 1),
    "fanin": ("fan-in 500 to 1, QoS 0, window 1", ["fanin", "--qos", "0", "--n", "500", "--window", "1"], 0.8, 1),
    # Few messages a second: twice the time for the same confidence.
    "rate": ("open loop, QoS 1, 10,000/s over 100 pairs",
             ["rate", "--qos", "1", "--n", "100", "--rate", "10000"], 1.15, 2),
    "qos2": ("QoS 2, 64 B, 10 pairs, window 64", ["pubsub", "--qos", "2", "--n", "10", "--window", "64"], None, 1),
}
COST = "broker_us_per_dlv"
# What a message may cost more than with an earlier build.
EARLIER = 1.05
# How much longer the median PUBACK may take than with an earlier build, in ms.
PUBACK_DELAY = 2.0
QOS1 = PEERS["q1"][1]
# Devices of the row `rights`, one a pair; with the number of the pair their IDs have 20 characters.
DEVICE, REGISTRY, PASSWORD = "arebenchdevice00000", "arebenchregistry0000", "Bench-password-1"


def peers(bench, row):
    """Mainstay against mosquitto, with FlashMQ, the relay and earlier builds beside them."""
    if not bench.has_peers:
        return beside(bench, row, bench.single)
    with bench.fresh_peers(buffer=BULK_BUFFER) as theirs:
        return beside(bench, row, *theirs, *([bench.relay] if bench.has_relay else []), bench.single)


def qos2(bench, row):
    """Without the relay, which knows no QoS 2, and with a mosquitto that takes the whole window: it holds back what is
    above its bound of 20, and leaves it lying when the publisher ends."""
    if not bench.has_peers:
        return beside(bench, row, bench.single)
    with bench.fresh_peers(inflight=64, buffer=BULK_BUFFER) as theirs:
        return beside(bench, row, *theirs, bench.single)


def beside(bench, row, *brokers):
    title, scenario, bound, times = PEERS[row]
    targets = [Target(broker.name, broker, broker.options()) for broker in [*brokers, *bench.others]]
    targets += [Target(name, broker, broker.options()) for name, broker in bench.earlier.items()]
    cells = rounds(bench, [*scenario, "--secs", str(bench.secs * times)], targets)
    found = result(row, title, cells, "Mainstay", "mosquitto", bound)
    if not bench.has_peers:
        found = dataclasses.replace(found, figure=cells["Mainstay"].median(COST), bound=None, unit="us")
    pubacks = puback_against_earlier(bench, row, cells) if row == "rate" else []
    return [found, *against_earlier(bench, row, cells, COST), *pubacks, *against_others(bench, row, cells)]


def against_others(bench, row, cells):
    """The same cells, Mainstay against each broker of BENCH_BROKERS; no bound."""
    return [result(f"{row} / {name}", f"{row}: Mainstay / {name}", {of: cells[of] for of in ("Mainstay", name)},
                   "Mainstay", name, None) for name in (other.name for other in bench.others)]


def against_earlier(bench, row, cells, cost, ours="Mainstay", unit="us"):
    """The same cells, this build (the cell `ours`) against each earlier one: what it may cost more at most."""
    found = []
    for name in bench.before:
        ratio = ratios(cells, cost, ours, name)
        now, before = (cells[of].median(cost) for of in (ours, name))
        remark = f"{now:,.3f} {unit}, {before:,.3f} {unit}; range {ratio[1]:.2f} to {ratio[2]:.2f}" if ratio else ""
        found.append(Result(f"{row} / {name}", f"{row}: this build / {name}", ratio and ratio[0], EARLIER,
                            is_enforced=unit in ("B", "instructions"), noise=noise_of(cells), remark=remark))
    return found


def puback_against_earlier(bench, row, cells):
    """The same cells of an open loop: how much later the median PUBACK arrives than with each earlier build."""
    found = []
    for name in bench.before:
        now, before = (cells[of].median("puback_p50_us") for of in ("Mainstay", name))
        delay, remark = ((now - before) / 1000, f"{now:,.0f} us, {before:,.0f} us") if now and before else (None, "")
        found.append(Result(f"{row} PUBACK - {name}", f"{row}: median PUBACK, this build - {name}", delay, PUBACK_DELAY,
                            unit="ms", noise=noise_of(cells), remark=remark))
    return found


def nodes(bench, row):
    """Publishers and subscribers on two nodes of three, against both on one; CPU of all three processes."""
    cluster = bench.cluster
    targets = [Target("one node", cluster, cluster.options(0, 0)), Target("two nodes", cluster, cluster.options(0, 1))]
    targets += [Target(name, broker, broker.options(0, 1)) for name, broker in bench.earlier_clusters.items()]
    cells = rounds(bench, [*QOS1, "--secs", str(bench.secs)], targets)
    found = result(row, "three nodes, QoS 1, window 64: two nodes / one node", cells, "two nodes", "one node", 2.5)
    found.remark += f"; the leader is {cluster.leader()}"
    return [found, *against_earlier(bench, row, cells, COST, "two nodes")]


def rights(bench, row):
    """The same load in a registry space, where every topic is judged, and in a broker space; no bound."""
    single = bench.single
    seed = f'[[registry]]\nid = "{REGISTRY}"\nname = "bench"\npassword = "{PASSWORD}"\n'
    for number in range(10):
        seed += (f'[[registry.device]]\nid = "{DEVICE}{number}"\nname = "bench-{number}"\n'
                 f'password = "{PASSWORD}"\n')
    as_device = login({"id": DEVICE + "{i}", "password": PASSWORD})
    as_registry = ["--sub-user", REGISTRY, "--sub-password", PASSWORD]
    targets = [Target("broker space", single, single.options())]
    for name, broker in {"registry space": single, **bench.earlier}.items():
        broker.seed(seed)
        where = broker.options()[:-len(broker.login)]
        targets.append(Target(name, broker,
                              [*where, *as_device, *as_registry, "--topic", "$devices/" + DEVICE + "{i}/events/{run}"]))
    cells = rounds(bench, [*QOS1, "--secs", str(bench.secs)], targets)
    found = result(row, "QoS 1, window 64: registry space / broker space", cells, "registry space", "broker space", None)
    return [found, *against_earlier(bench, row, cells, COST, "registry space")]


def websocket(bench, row):
    """The row `q1` over WebSocket and over TCP alone."""
    single = bench.single
    targets = [Target("TCP", single, single.options())]
    for name, broker in {"WebSocket": single, **bench.earlier}.items():
        if not broker.websocket:
            raise Failed(f"{name} has no WebSocket listener")
        targets.append(Target(name, broker, ["--addr", broker.websocket, *broker.options()[2:], "--ws", "/mqtt"]))
    cells = rounds(bench, [*QOS1, "--secs", str(bench.secs)], targets)
    found = result(row, "QoS 1, window 64: over WebSocket / over TCP", cells, "WebSocket", "TCP", None)
    return [found, *against_earlier(bench, row, cells, COST, "WebSocket")]


def result(row, title, cells, over, under, bound):
    ratio = ratios(cells, COST, over, under)
    columns, words = {}, []
    for name, cell in cells.items():
        cost, rate, p50 = (cell.median(key) for key in (COST, "dlv_per_s", "lat_p50_us"))
        columns[name] = (cost, rate, p50)
        if cost is not None:
            words.append(f"{name} {cost:.3f} us, {rate:,.0f}/s, p50 {p50:,.0f} us")
    return Result(row, title, ratio and ratio[0], bound, lost=sum(cell.lost for cell in cells.values()),
                  noise=noise_of(cells), columns=columns, remark="; ".join(words), errors=faults(cells),
                  data={"range": ratio and ratio[1:], "cells": raw(cells)})
