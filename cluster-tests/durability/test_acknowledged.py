"""Three real nodes acknowledge a stored message only after its commit, and keep it through `kill -9`."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import packets
from support.client import Client
from support.cluster import Cluster
from support.polling import until
from support.publisher import WAIT, Publisher
from support.spaces import Space

# Per publisher and fault. All of them fit into the queue of a session.
MESSAGES = 500
# By the client ID of an offline persistent session.
FILTERS = {"session": "session/#", "member": "$share/workers/group/#"}


@pytest.fixture
def cluster():
    # In the long form too, so that no lease expires while a majority is frozen.
    with Cluster(3, environment=os.environ | {"MAINSTAY_TIMING_SCALE": "5"}) as cluster:
        yield cluster
        assert not cluster.panics()


def subscribe_and_leave(broker: Space, filters: dict[str, str]) -> None:
    for name, topic_filter in filters.items():
        client = broker.client(broker.own, name, clean=False)
        assert client.subscribe(topic_filter) == [1]
        client.disconnect(WAIT)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_nothing_is_acknowledged_while_a_majority_is_frozen(cluster, broker, role):
    node = (cluster.wait_leader() + (role == "follower")) % 3
    others = [other for other in range(3) if other != node]
    subscribe_and_leave(broker, FILTERS)
    # A connection each, because PUBACKs keep their order.
    publishers = {topic: Client(cluster.nodes[node]["mqtt"], broker.own) for topic in ("session/a", "group/a", "retained/a")}
    broker.clients += publishers.values()
    for topic, client in publishers.items():
        client.connect(topic, keep_alive=0)

    for other in others:
        cluster.signal(other, signal.SIGSTOP)
    try:
        for topic, client in publishers.items():
            client.publish(topic, topic, retain=topic == "retained/a", wait=False)
        assert {topic: client.read(0.5) for topic, client in publishers.items()} == dict.fromkeys(publishers)
    finally:
        for other in others:
            cluster.signal(other, signal.SIGCONT)
    for client in publishers.values():
        client.expect_id(packets.PUBACK, 1)

    cluster.kill_and_start()
    readers = [broker.client(broker.own, name, others[0], clean=False) for name in (*FILTERS, "new")]
    readers[-1].subscribe("retained/#")
    assert [[message.payload.decode() for message in reader.receive()] for reader in readers] == [[one] for one in publishers]


def test_no_acknowledged_message_is_lost_when_nodes_are_killed(cluster, broker):
    filters = {"session": "data/#", "member": "$share/workers/data/#"}
    subscribe_and_leave(broker, filters)
    publishers = [Publisher(cluster, index, broker.own, f"data/{index}", batch=10) for index in range(3)]

    def publish_through(fault):
        before, injected = [publisher.acknowledged for publisher in publishers], threading.Event()
        with ThreadPoolExecutor(len(publishers)) as pool:
            running = [pool.submit(publisher.publish, MESSAGES, injected) for publisher in publishers]
            try:
                until("messages flow", lambda: all(one.acknowledged > before[one.index] for one in publishers), WAIT, 0.001)
                fault()
            finally:
                injected.set()
            for one in running:
                one.result()

    for offset in 0, 1:
        victim = (cluster.wait_leader() + offset) % 3
        publish_through(lambda victim=victim: cluster.end_node(victim, signal.SIGKILL))
        cluster.start_node(victim)
        cluster.wait_ready(victim)
    publish_through(cluster.kill_and_start)
    for publisher in publishers:
        publisher.close()

    for node, name in enumerate(filters):
        reader = broker.client(broker.own, name, node, clean=False)
        assert reader.present
        missing = {one.payload(number, attempt) for one in publishers for number, attempt in enumerate(one.attempts)}
        assert len(missing) == 3 * MESSAGES * len(publishers)
        while missing and (messages := reader.receive()):
            missing -= {message.payload for message in messages}
        assert not missing, f"{name} lacks {len(missing)} acknowledged messages"
