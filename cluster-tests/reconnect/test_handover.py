"""A pause of the log is no failure of the old connection's node, so it does not end a handover."""

import signal
import time

import pytest
from storm import WAIT

from support import packets
from support.client import Client
from support.cluster import Cluster
from support.packets import BYE, Will
from support.spaces import Space

CLIENTS, BURST = 10, 400
# Longer than the handover timeout, and shorter than a lease.
PAUSE = 1.4


@pytest.fixture
def cluster():
    with Cluster(3, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(params=[{}, {"mainstay-full-queue": "hold"}], ids=["default", "hold"])
def broker(request, cluster):
    with Space(cluster, labels=request.param) as broker:
        yield broker


def test_a_paused_leader_causes_no_will_and_no_loss(cluster, broker):
    def connect(node, name, **fields):
        client = Client(cluster.nodes[node]["mqtt"], broker.own, seconds=WAIT)
        broker.clients.append(client)
        client.connect(name, keep_alive=0, **fields)
        return client

    leader = cluster.wait_leader()
    old_node, new_node = (node for node in range(3) if node != leader)
    subscriber = connect(new_node, "subscriber")
    subscriber.subscribe("#", qos=0)
    names, burst = [f"client-{number}" for number in range(CLIENTS)], [b"%d" % number for number in range(BURST)]
    for name in names:
        old = connect(old_node, name, will=Will(name))
        # Each change of RETAIN waits for the log, so the DISCONNECT stays unread for seconds.
        old.send(*(packets.publish(name, payload, retain=number % 2 == 0) for number, payload in enumerate(burst)), BYE)
        connect(new_node, name).publish(name, b"new", qos=0)
        # Spreads the timeouts over their whole period.
        time.sleep(1 / CLIENTS)
    cluster.signal(leader, signal.SIGSTOP)
    time.sleep(PAUSE)
    cluster.signal(leader, signal.SIGCONT)

    received = {name: [] for name in names}
    while any(payloads[-1:] != [b"new"] for payloads in received.values()):
        message = subscriber.message()
        assert message.payload != b"will", message
        received[message.topic].append(message.payload)
    assert received == dict.fromkeys(names, [*burst, b"new"])
