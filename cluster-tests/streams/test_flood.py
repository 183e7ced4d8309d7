"""Publishers at QoS 0 that are faster than the log."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

from history import MIB, WAIT, History

from support import admin, packets
from support.cluster import LONG, Cluster, time_limit
from support.spaces import Space

PUBLISHERS, BURST, SIZE = 3, 1_000, 1_000
# In all, more than a node lets wait for the log.
BURSTS = 200 if LONG else 25
MAX_WAIT = 3


def flood(client):
    client.socket.settimeout(10 * WAIT)
    for _ in range(BURSTS):
        client.socket.sendall(packets.publish("flood", bytes(SIZE), qos=0) * BURST)
    client.seconds = 10 * WAIT
    client.publish("flood", b"last")


def longest_wait(client, done):
    longest = 0.0
    while not done.wait(0.1):
        begun = time.monotonic()
        client.publish("stored", b"x", retain=True)
        longest = max(longest, time.monotonic() - begun)
    return longest


def test_a_flood_is_slowed_down_instead_of_dropped_and_another_tenant_gets_its_turns():
    with Cluster(3, default_timing=LONG) as cluster, Space(cluster) as broker, Space(cluster) as neighbor:
        history, done = History(broker, maxBytes=16 * MIB), threading.Event()
        first = history.number("nextOffset")
        with ThreadPoolExecutor(PUBLISHERS + 1) as pool:
            wait = pool.submit(longest_wait, neighbor.client(neighbor.own, seconds=10 * WAIT), done)
            try:
                list(pool.map(flood, [broker.client(broker.own, keep_alive=0) for _ in range(PUBLISHERS)]))
            finally:
                done.set()
        print(f"the other tenant waited at most {wait.result():.2f} s")
        assert history.number("nextOffset") - first == PUBLISHERS * (BURSTS * BURST + 1)
        assert not admin.counted(cluster.nodes[0], "mainstay_messages_dropped_total", "reason").get("spool_full")
        assert wait.result() < time_limit(MAX_WAIT) and not cluster.panics()
