"""The row of the time from SUBSCRIBE to SUBACK on idle brokers."""
import random
import statistics
import time

from support import packets
from support.client import Client

from .bench import Result
from .machine import Failed

COUNT = 200
AIM_MS = 10
TIMEOUT = 30
# Between two subscribes, so that each meets an idle broker at another moment of its timers.
PAUSE = 0.02


def subscribe(client, number, topic):
    """Subscribes and waits for the answer; returns the time in milliseconds."""
    data = packets.subscribe(number, (topic, 1))
    start = time.perf_counter()
    client.send(data)
    granted = client.expect_id(packets.SUBACK, number)
    taken = time.perf_counter() - start
    if granted != b"\x01":
        raise Failed(f"SUBACK {granted.hex()}")
    return taken * 1e3


def measure(address, login):
    """Times in ms of filters that are new on the node, then of the same ones by a second client."""
    run = f"suback-{random.getrandbits(48):x}"
    found = []
    first, second = (Client(address, packets.Login(*login), seconds=TIMEOUT) for _ in range(2))
    with first.socket, second.socket:
        first.connect(run + "-a", keep_alive=0)
        second.connect(run + "-b", keep_alive=0)
        for client in (first, second):
            times = []
            for number in range(1, COUNT + 1):
                time.sleep(PAUSE * random.uniform(0.5, 1.5))
                times.append(subscribe(client, number, f"{run}/{number}"))
            found.append(sorted(times))
    return found


def suback(bench, row, nodes):
    """SUBACK on one idle node or cluster; every node of it is asked, the slowest median is the figure."""
    broker = bench.single if nodes == 1 else bench.cluster
    broker.settle()
    login = broker.login[1::2]
    words, figure, data = [], 0.0, {}
    for index, address in enumerate(broker.addresses):
        new, known = measure(address, login)
        figure = max(figure, statistics.median(new))
        data[f"n{index}"] = {"new_ms": new, "known_ms": known}
        words.append(f"n{index}: new filter p50 {statistics.median(new):.2f}, p99 {new[int(COUNT * 0.99) - 1]:.2f}; "
                     f"known filter p50 {statistics.median(known):.2f}, p99 {known[int(COUNT * 0.99) - 1]:.2f}")
    if nodes > 1:
        words.append(f"the leader is {broker.leader()}")
    title = "SUBACK p50, idle " + ("single node" if nodes == 1 else f"cluster of {nodes} (slowest node)")
    return Result(row, title, figure, AIM_MS, unit="ms", remark="; ".join(words), data=data)
