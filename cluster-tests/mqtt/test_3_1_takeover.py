"""What a client sent before it closed counts, however soon it connects again. [MQTT-3.1.4-2] [MQTT-3.14.4-3]

MAINSTAY_LONG=1 runs 10,000 rounds of each kind beside busy processes.
"""

import contextlib
import itertools
import signal
import ssl
import subprocess
import sys
import time
from typing import NamedTuple

import pytest

from case import HOUR, TRANSPORTS, WAIT
from support import packets
from support.client import Client
from support.client5 import Client5
from support.cluster import LONG, time_limit
from support.framed import Framed, Framed5
from support.packets import BYE, PUBACK, PUBLISH, Will

ROUNDS = 10_000 if LONG else 200
# Rounds between two looks at the subscriber, which must not fall behind.
BATCH = 100
# How long the old connection's node has for a handover.
HANDOVER = 1.0


class Round(NamedTuple):
    transport: str = "mqtt"
    mqtt5: bool = False
    qos: int = 0
    retain: bool = False
    persistent: bool = False


KINDS = {
    "plain": [Round()],
    "retained": [Round(retain=True)],
    # The session changes slowest, so that it is resumed, replaced and ended.
    "mixed": [Round(transport, mqtt5, qos, retain, persistent) for persistent, retain, qos, mqtt5, transport
              in itertools.product([False, True], [False, True], [0, 1, 2], [False, True], TRANSPORTS)],
}


class Dialer:
    """Connects one client ID to the nodes in turn. It keeps no closed clients, unlike `Case`."""

    def __init__(self, case):
        self.case, self.name, self.nodes = case, case.id(), itertools.cycle(case.cluster.nodes)
        self.context = ssl.create_default_context(cafile=case.cluster.ca)

    def connect(self, kind, **fields):
        classes = (Framed, Framed5) if kind.transport in ("ws", "wss") else (Client, Client5)
        context = self.context if kind.transport in ("mqtts", "wss") else None
        client = classes[kind.mqtt5](next(self.nodes)[kind.transport], self.case.login, context, WAIT)
        expiry = {"session_expiry": HOUR} if kind.mqtt5 and kind.persistent else {}
        client.connect(self.name, clean=not kind.persistent, **expiry, **fields)
        return client


@contextlib.contextmanager
def busy_processes(count):
    processes = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


@contextlib.contextmanager
def frozen(case, node):
    case.cluster.signal(node, signal.SIGSTOP)
    try:
        yield
    finally:
        case.cluster.signal(node, signal.SIGCONT)


def receive(subscriber, count):
    """Topic and payload of so many messages, or of fewer if no more come."""
    found = []
    while len(found) < count and (packet := subscriber.read(WAIT)):
        assert packet[0] & 0xF0 == PUBLISH, packet
        message = subscriber.read_message(*packet)
        found.append((message.topic, message.payload))
    return found


def by_topic(messages):
    return sorted(messages, key=lambda message: message[0])


def use_followers(case):
    """Makes `near` and `far` the two followers, so that one can freeze without an election."""
    leader = case.cluster.wait_leader()
    case.near, case.far = (node for node in range(3) if node != leader)


@pytest.mark.ways("one", "n0")
@pytest.mark.parametrize("kind", KINDS)
def test_a_prompt_reconnect_loses_nothing_and_publishes_no_will(case, kind):
    """Publish, DISCONNECT, close and connect again, without waiting for any answer."""
    will, dialer = Will(case.topic("will")), Dialer(case)
    subscriber = case.client(keep_alive=0)
    subscriber.subscribe(case.topic("#"), qos=0)
    rounds = enumerate(itertools.cycle(KINDS[kind]), 1)
    with busy_processes(1 if LONG else 0):
        for _ in range(ROUNDS // BATCH):
            sent = []
            for number, one in itertools.islice(rounds, BATCH):
                # Order holds among the messages of one topic that take the same path.
                topic, payload = case.topic(f"{one.qos}/{one.retain}/{one.persistent}"), b"%d" % number
                client = dialer.connect(one, will=will)
                client.send(packets.publish(topic, payload, one.qos, number, one.retain, properties={} if one.mqtt5 else None))
                client.send(BYE)
                client.drop()
                sent.append((topic, payload))
            received = receive(subscriber, len(sent))
            assert will.topic not in dict(received)
            assert by_topic(received) == by_topic(sent)
    last = dialer.connect(Round())
    assert case.heard(subscriber, last) == []
    last.disconnect()


@pytest.mark.slow
@pytest.mark.ways("one", "n0")
def test_a_handover_lasts_while_the_old_connection_advances(case):
    """Each change of RETAIN waits for the log, so the old connection needs seconds.

    It starts early, because beside the busy processes of the long form it can exceed the handover's limit of 5 minutes."""
    will, dialer, subscriber = Will(case.topic("will")), Dialer(case), case.client(keep_alive=0)
    subscriber.subscribe(case.topic("#"), qos=0)
    sent = [(case.topic("burst"), b"%d" % number) for number in range(4_000 if LONG else 1_000)]
    old = dialer.connect(Round(), will=will)
    old.send(*(packets.publish(*message, retain=number % 2 == 0) for number, message in enumerate(sent)), BYE)
    new = dialer.connect(Round())
    new.publish(case.topic("burst"), b"new", qos=0)
    began = time.monotonic()
    received = receive(subscriber, len(sent) + 1)
    assert received == [*sent, (case.topic("burst"), b"new")], f"after {time.monotonic() - began:.0f} s"
    old.drop()
    new.disconnect()


@pytest.mark.ways("one", "n0")
def test_the_last_acknowledgement_and_unsubscribe_count(case):
    """The resumed session neither repeats the message nor has the subscription."""
    publisher, dialer, kind = case.client(), Dialer(case), Round(persistent=True)
    client = dialer.connect(kind)
    client.subscribe(case.topic("end"))
    for number in range(20):
        client.subscribe(case.topic(), qos=number % 2)
        publisher.publish(case.topic("end"), b"last")
        last = client.take_message()
        client.send(packets.answer(PUBACK, last.packet_id), packets.unsubscribe(1, case.topic()), BYE)
        client.drop()
        client = dialer.connect(kind)
        # Its UNSUBACK shows that every node has applied what came before.
        client.unsubscribe(case.topic("other"))
        publisher.publish(case.topic(), b"unsubscribed")
        assert case.heard(client, publisher) == []
    client.disconnect()


@pytest.mark.own_cluster("n0")
def test_what_a_stalled_node_has_not_read_comes_first(case):
    """The old node reads the last packets only after the new connection has its CONNACK and has published."""
    use_followers(case)
    will, name = Will(case.topic("will")), case.id()
    subscriber = case.subscriber(case.topic("#"), far=True)
    old = case.client(name, will=will)
    with frozen(case, case.near):
        old.publish(case.topic(), b"old", retain=True, wait=False)
        old.send(BYE)
        old.drop()
        new = case.client(name, far=True)
        packet_id = new.publish(case.topic(), b"new", retain=True, wait=False)
    new.expect_id(PUBACK, packet_id)
    assert [message.payload for message in case.heard(subscriber, new)] == [b"old", b"new"]


@pytest.mark.own_cluster("n0")
@pytest.mark.parametrize("clean", [True, False], ids=["clean", "persistent"])
def test_a_takeover_does_not_wait_for_a_frozen_node(case, clean):
    """The CONNACK waits for nothing. The will, and behind it the new messages, wait only until the handover times out."""
    use_followers(case)
    will, name = Will(case.topic(), qos=1, retain=True), case.id()
    subscriber = case.subscriber(case.topic(), far=True)
    case.client(name, will=will, clean=clean)
    with frozen(case, case.near):
        began = time.monotonic()
        new = case.client(name, far=True, clean=clean)
        assert time.monotonic() - began < time_limit(HANDOVER)
        new.publish(case.topic(), b"new", retain=True)
        assert [subscriber.message().payload for _ in range(2)] == [will.payload, b"new"]
        # Well before the node is declared down.
        assert time.monotonic() - began < time_limit(3 * HANDOVER)
