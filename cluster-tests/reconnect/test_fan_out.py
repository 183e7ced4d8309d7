"""One event queues about a million messages for persistent sessions, and costs no lease and no connection."""

import contextlib
import resource
import selectors
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from storm import WAIT, measured, undisturbed

from support import admin, packets
from support.client import Client
from support.cluster import Cluster
from support.cores import quota
from support.packets import PUBACK, PUBLISH, SUBACK, Message, Will

WILLS, WILL_SESSIONS = 300, 2_500
RETAINED, RETAINED_SESSIONS = 10_000, 100
BATCH = 500


@pytest.fixture
def cluster():
    """With the default timeouts: a longer lease would outlast a slow entry."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with Cluster(3, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


def connect(space, node, name, **fields):
    client = Client(space.cluster.nodes[node]["mqtt"], space.own, seconds=WAIT)
    space.clients.append(client)
    client.connect(name, keep_alive=0, **fields)
    return client


def sessions(space, nodes, count, topic_filter=None):
    def start(number):
        client = connect(space, nodes[number % len(nodes)], f"session-{number}", clean=False)
        assert not topic_filter or client.subscribe(topic_filter) == [1]
        return client

    with ThreadPoolExecutor(50) as pool:
        return list(pool.map(start, range(count)))


def receive_each_once(clients, count):
    """The payloads are the numbers below `count`. A lost connection raises `Closed`."""
    deadline = time.monotonic() + WAIT
    with selectors.DefaultSelector() as selector:
        for client in clients:
            selector.register(client.socket, selectors.EVENT_READ, (client, set(range(count))))
        while selector.get_map():
            assert time.monotonic() < deadline, f"{len(selector.get_map())} sessions still miss messages"
            for key, _ in selector.select(1):
                client, missing = key.data
                client.fill(deadline)
                client.send(*(acknowledgement(missing, *packet) for packet in iter(client.take_packet, None)))
                if not missing:
                    selector.unregister(client.socket)
    for client in clients:
        client.expect_quiet()


def acknowledgement(missing, first, body):
    if first == SUBACK:
        assert body[2:] == b"\x01"
        return b""
    assert first & 0xF0 == PUBLISH
    message = Message.read(first, body)
    assert int(message.payload) in missing, f"{message} is a repeat"
    missing.remove(int(message.payload))
    return packets.answer(PUBACK, message.packet_id)


def test_the_wills_of_a_killed_leader_match_many_sessions(cluster, broker):
    leader = cluster.wait_leader()
    survivors = [node for node in range(3) if node != leader]
    clients = sessions(broker, survivors, WILL_SESSIONS, "wills/#")
    for number in range(WILLS):
        connect(broker, leader, f"lost-{number}", will=Will(f"wills/{number}", str(number), 1))
    with measured(f"{WILLS} wills for {WILL_SESSIONS} sessions"):
        cluster.end_node(leader, signal.SIGKILL)
        receive_each_once(clients, WILLS)
    assert not any(admin.counted(cluster.nodes[node], "mainstay_fences_total", "cause") for node in survivors)


@pytest.mark.parametrize("cores", [None, pytest.param(0.25, marks=pytest.mark.long)])
def test_many_sessions_subscribe_to_many_retained_messages_at_once(cluster, broker, cores):
    writer = connect(broker, 0, "writer")
    for first in range(0, RETAINED, BATCH):
        ids = [writer.publish(f"r/{number}", str(number), retain=True, wait=False) for number in range(first, first + BATCH)]
        for packet_id in ids:
            writer.expect_id(PUBACK, packet_id)
    clients = sessions(broker, range(3), RETAINED_SESSIONS)
    limit = quota([node["pid"] for node in cluster.nodes], cores) if cores else contextlib.nullcontext()
    with limit, undisturbed(cluster), measured(f"{RETAINED} retained messages for {RETAINED_SESSIONS} sessions"):
        for client in clients:
            client.send(packets.subscribe(1, ("r/#", 1)))
        receive_each_once(clients, RETAINED)
