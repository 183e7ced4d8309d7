"""Every reader gets the same sequence on every node, through kills and an upgrade."""

import contextlib
import os
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from history import IMPLEMENTATION_SPECIFIC, MIB, WAIT, History, Record, mosquitto_sub, numbered, payloads, publish, take
from paho.mqtt import client as paho
from paho.mqtt.enums import CallbackAPIVersion

from support import packets
from support.client import Closed
from support.client5 import Client5
from support.cluster import LONG, Cluster, binary
from support.packets import DISCONNECT, SUBACK, Will
from support.polling import until
from support.processes import has_ended
from support.publisher import Publisher
from support.released import released_binary
from support.spaces import Space

MESSAGES = 100_000 if LONG else 3_600
PUBLISHERS, SIZE = 4, 200
# A chunk is a sixteenth of it, so most messages are read from files.
MAX_BYTES = (64 if LONG else 4) * MIB
READ_SECONDS = 600 if LONG else 120
LAST = b"last"


@pytest.fixture(scope="module")
def three_nodes():
    """A test that kills a node must start it again."""
    with Cluster(3, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


class Follower:
    """Reads up to `LAST`. When it loses its connection, it resumes by offset on the next node."""

    def __init__(self, space, node):
        self.space, self.node, self.records, self.connections = space, node, [], 0
        self.is_cancelled = threading.Event()

    def run(self):
        while not self.is_done():
            client = until("the follower connects", self.connect, WAIT, 0.1)
            with client.socket, contextlib.suppress(Closed):
                self.read(client)
            self.node = (self.node + 1) % 3

    def is_done(self):
        return self.is_cancelled.is_set() or payloads(self.records[-1:]) == [LAST]

    def connect(self):
        with contextlib.suppress(AssertionError, Closed, OSError):
            client = Client5(self.space.cluster.nodes[self.node]["mqtt"], self.space.own)
            client.connect("follower", keep_alive=0)
            return client
        self.node = (self.node + 1) % 3
        return None

    def read(self, client):
        start = f"offset:{self.records[-1].offset + 1}" if self.records else "earliest"
        client.send(packets.subscribe(1, (f"$stream/history@{start}", 1), properties={}))
        while not self.is_done():
            match client.read(0.2):
                case None:
                    pass
                case (first, _) if first == SUBACK:
                    assert client.response.codes == [1] and not client.response.properties, client.response
                    self.connections += 1
                case (first, _) if first == DISCONNECT:
                    assert client.response.codes != [IMPLEMENTATION_SPECIFIC], client.response
                case packet:
                    message = client.read_message(*packet)
                    self.records.append(Record.of_message(message))
                    client.answer(message)


def read_with_mosquitto(space, node, count, *flags):
    command = mosquitto_sub(space.cluster.nodes[node]["mqtt"], space.own, "-C", str(count), *flags)
    done = subprocess.run(command, capture_output=True, check=True, timeout=READ_SECONDS)
    return done.stdout.splitlines()


def read_with_paho(space, node, count):
    host, port = space.cluster.nodes[node]["mqtt"].rsplit(":", 1)
    client, records = paho.Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5), []
    client.username_pw_set(*space.own)
    client.on_connect = lambda *_: client.subscribe("$stream/history@earliest", 1)
    client.on_message = lambda _client, _data, message: records.append(
        Record.of_properties(message.properties.UserProperty, message.topic, message.payload))
    client.connect(host, int(port))
    until(lambda: f"Paho has {count} messages, not {len(records)}", lambda: client.loop() or len(records) >= count,
          READ_SECONDS, 0)
    client.disconnect()
    return records


def publish_through_kills(cluster, publishers, follower):
    def kill_one(node):
        cluster.end_node(node, signal.SIGKILL)
        return [node]

    def kill_all():
        for node in range(3):
            cluster.signal(node, signal.SIGKILL)
        return range(3)

    def kill_leader():
        return kill_one(cluster.wait_leader())

    def kill_other():
        return kill_one((cluster.wait_leader() + 1) % 3)

    faults = [lambda: kill_one(follower.node), kill_leader, *([kill_other, kill_all, kill_leader] if LONG else [])]
    share = MESSAGES // len(faults) // PUBLISHERS
    with ThreadPoolExecutor(PUBLISHERS) as pool:
        for fault in faults:
            injected, due = threading.Event(), len(follower.records) + share
            running = [pool.submit(one.publish, share, injected) for one in publishers]
            until("messages flow", lambda due=due: len(follower.records) >= due, WAIT)
            killed = fault()
            injected.set()
            # Without a quorum the publishers wait for the restart. Otherwise they finish, and the node has to catch up.
            for future in running if len(killed) == 1 else []:
                future.result()
            for node in killed:
                until(f"n{node} exits", lambda node=node: has_ended(cluster.nodes[node]["pid"]), WAIT)
                cluster.start_node(node)
            for future in running:
                future.result()
            for node in range(3):
                cluster.wait_ready(node)


def assert_complete(kept, publishers):
    """A message whose PUBACK was lost may be kept too, but each attempt at most once."""
    assert [one.offset for one in kept] == list(range(kept[0].offset, kept[0].offset + len(kept)))
    assert len(set(payloads(kept))) == len(kept)
    assert sum(one.acknowledged for one in publishers) == MESSAGES
    for publisher in publishers:
        acknowledged = [publisher.payload(*pair) for pair in enumerate(publisher.attempts)]
        wanted = set(acknowledged)
        assert [one.payload for one in kept if one.payload in wanted] == acknowledged
    assert len(kept) <= MESSAGES + sum(one.resent for one in publishers) + 1


@pytest.mark.spaces_on_three_nodes
def test_all_readers_get_every_acknowledged_message_in_one_order(three_nodes, broker):
    history = History(broker, "sensors/#", maxBytes=MAX_BYTES)
    publishers = [Publisher(three_nodes, index, broker.own, f"sensors/{index}", size=SIZE) for index in range(PUBLISHERS)]
    follower = Follower(broker, (three_nodes.wait_leader() + 1) % 3)
    with ThreadPoolExecutor(1) as pool:
        following = pool.submit(follower.run)
        try:
            publish_through_kills(three_nodes, publishers, follower)
            publish(broker, "sensors/end", [LAST])
            following.result(READ_SECONDS)
        finally:
            follower.is_cancelled.set()
            for publisher in publishers:
                publisher.close()
            following.result()

    kept = history.records()
    assert_complete(kept, publishers)
    assert follower.records == kept and follower.connections > 1
    lines = [b"ts:%d offset:%d %b %b" % (one.time, one.offset, one.topic.encode(), one.payload) for one in kept]
    mqtt5 = ["-V", "5", "-t", "$stream/history", "-D", "subscribe", "user-property", "stream-offset", "earliest"]
    for node in range(3):
        assert list(three_nodes.data.glob(f"n{node}/spools/*.chunk"))
        assert history.records(node=node) == kept
        assert read_with_paho(broker, node, len(kept)) == kept
        assert read_with_mosquitto(broker, node, len(kept), *mqtt5, "-F", "%P %t %p") == lines
        assert read_with_mosquitto(broker, node, len(kept), "-V", "311", "-t", "$stream/history@earliest") == payloads(kept)


@pytest.mark.spaces_on_three_nodes
def test_the_wills_of_a_killed_node_are_kept_once(three_nodes, broker):
    # Their copies are more than one log entry takes.
    histories, wills = [History(broker, "wills", f"history-{number}") for number in range(4)], numbered(120, 60_000)
    killed = three_nodes.wait_leader()
    for payload in wills:
        broker.client(broker.own, node=killed, will=Will("wills", payload, 1))
    three_nodes.restart(killed, signal.SIGKILL)
    until("the wills are kept", lambda: all(one.number("messages") >= len(wills) for one in histories), WAIT, 0.1)
    assert sorted(payloads(histories[-1].records(node=killed))) == sorted(wills)


@pytest.mark.long
def test_streams_wait_for_the_finalization_of_an_upgrade():
    with Cluster(1, program=released_binary("0.4.0")) as cluster, Space(cluster) as broker:
        cluster.stop()
        cluster.program, cluster.environment = binary(), os.environ | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
        cluster.start_node(0)
        cluster.wait_ready(0)
        with pytest.raises(AssertionError, match="streams need feature level 9.*mainstay cluster finalize"):
            History(broker)
        cluster.local("cluster", "finalize")
        history = History(broker)
        publish(broker, "t", ["first"])
        assert payloads(take(history.reader("earliest"), 1)) == [b"first"]


@pytest.mark.long
def test_stored_positions_wait_for_the_finalization_of_an_upgrade():
    with Cluster(1, program=released_binary("0.5.0")) as cluster, Space(cluster) as broker:
        history = History(broker)
        publish(broker, "t", ["old"])
        cluster.stop()
        cluster.program, cluster.environment = binary(), os.environ | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
        cluster.start_node(0)
        cluster.wait_ready(0)
        client = broker.client5(broker.own)
        assert client.subscribe("$stream/history@resume:billing") == [IMPLEMENTATION_SPECIFIC]
        assert "finaliz" in client.response.properties["reason_string"]
        code, _, error = broker.run("stream", "reader", "set", "history", "billing", "--login", broker.id, "--at", "latest")
        assert code == 1 and "need a finalized upgrade" in error
        assert payloads(take(history.reader("last:1"), 1)) == [b"old"]
        cluster.local("cluster", "finalize")
        assert payloads(take(history.reader("resume:billing"), 1)) == [b"old"]
        history.wait_positions({("billing", "#"): 1})
