"""A node accepts connections slowly while its lease renewals are late."""

import os
import signal
import time

from support import packets
from support.client import Client
from support.cluster import Cluster
from support.polling import until
from support.spaces import Space

WARNING = "accepting connections slowly because lease renewals are late"
CONNECTIONS_BEFORE_WARNING = 250
CONNECTIONS_PER_SECOND = 50
# The lease lasts 60 s, and renewals are late after a quarter of it.
LONG_LEASE = {"MAINSTAY_TIMING_SCALE": "10", "MAINSTAY_TIMING_FENCE_AFTER_MS": "6000", "MAINSTAY_TIMING_DOWN_AFTER_MS": "9000"}


def probe(node, count):
    """Returns the seconds until the node has accepted that many connections, and closed them for a wrong first packet."""
    begun = time.monotonic()
    clients = [Client(node["mqtt"], seconds=60) for _ in range(count)]
    for client in clients:
        client.send(packets.publish("first", "not a CONNECT"))
    for client in clients:
        client.expect_closed()
        client.drop()
    return time.monotonic() - begun


def test_accepts_are_throttled_once_renewals_are_late():
    # A third node would elect another leader.
    with Cluster(2, environment=os.environ | LONG_LEASE, default_timing=True) as cluster, Space(cluster) as space:
        leader = cluster.wait_leader()
        follower = 1 - leader
        node = cluster.nodes[follower]
        bystander = space.client(space.own, node=follower)
        probe(node, 2 * CONNECTIONS_BEFORE_WARNING)
        assert WARNING not in cluster.output()

        def has_warned():
            probe(node, CONNECTIONS_PER_SECOND)
            return WARNING in cluster.output()

        cluster.signal(leader, signal.SIGSTOP)
        try:
            until("the node warns of throttling", has_warned, 60, step=0.2)
            # The pause before the first connection may already be over.
            assert probe(node, CONNECTIONS_PER_SECOND + 1) >= 1
            bystander.ping()
        finally:
            cluster.signal(leader, signal.SIGCONT)
