"""An ordinary stop logs no error, in whatever order the node's threads run."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import Cluster
from support.spaces import Space


def starve_main_thread(pid):
    """Each thread that the main thread wakes then runs first, as it can on a busy machine."""
    core = {min(os.sched_getaffinity(pid))}
    for thread in os.listdir(f"/proc/{pid}/task"):
        os.sched_setaffinity(int(thread), core)
    os.sched_setscheduler(pid, os.SCHED_IDLE, os.sched_param(0))


# On a busy machine, the starved thread could miss the stop's deadlines.
@pytest.mark.long
def test_a_node_that_stops_while_it_applies_entries_logs_no_error():
    environment = {**os.environ, "MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
    with Cluster(3, environment=environment) as cluster, Space(cluster) as broker, ThreadPoolExecutor(1) as pool:
        leader, done = cluster.wait_leader(), threading.Event()
        follower, publisher = (leader + 1) % 3, broker.client(broker.own, node=leader)

        def publish():
            while not done.is_set():
                publisher.publish("state", b"on", retain=True)

        load = pool.submit(publish)
        try:
            starve_main_thread(cluster.nodes[follower]["pid"])
            cluster.end_node(follower, signal.SIGTERM)
        finally:
            done.set()
        load.result()
        assert [line for line in cluster.output().splitlines() if "ERROR" in line] == []
