"""Section 3.14: DISCONNECT."""

import pytest

from support import packets
from support.packets import BYE, DISCONNECT, PING, packet


def test_the_server_closes_the_connection(case):
    """Without waiting for the client to do it (section 3.14.4)."""
    client = case.client()
    client.send(BYE)
    client.expect_closed()


@pytest.mark.parametrize("retain", [False, True])
def test_nothing_after_it_is_looked_at(case, retain):
    """[MQTT-3.14.4-2]"""
    subscriber, client = case.subscriber(case.topic()), case.client(far=True)
    client.send(BYE, packets.publish(case.topic(), b"m", 1, 1, retain), PING)
    client.expect_closed()
    assert case.heard(subscriber, case.client(far=True)) == []


def test_what_was_published_before_it_arrives(case):
    """In one piece with it, at each QoS, retained too."""
    subscriber, client = case.subscriber(case.topic("a"), case.topic("b"), case.topic("c")), case.client(far=True)
    client.send(packets.publish(case.topic("a"), b"m"), packets.publish(case.topic("b"), b"m", 1, 1),
                packets.publish(case.topic("c"), b"m", 1, 2, retain=True), BYE)
    assert {subscriber.message().topic for _ in range(3)} == {case.topic(name) for name in "abc"}


def test_a_disconnect_with_a_body_closes_and_keeps_the_will(case):
    """It is no DISCONNECT of 3.1.1. [MQTT-4.8.0-1]"""
    will, watcher = case.watched()
    client = case.client(will=will)
    client.send(packet(DISCONNECT, b"\0"))
    client.expect_closed()
    assert watcher.message().payload == will.payload


def test_a_disconnect_counts_when_a_reset_follows(case):
    """A client that leaves without reading what came ends by one; its will is discarded still. [MQTT-3.14.4-3]"""
    will, watcher = case.watched()
    publisher, flood = case.client(), [packets.publish(case.topic("flood"), bytes(1_000))] * 300
    for _ in range(20):
        client = case.client(will=will)
        client.subscribe(case.topic("flood"), qos=0)
        publisher.send(*flood)
        client.send(BYE)
        client.drop()
    assert case.heard(watcher, case.client(far=True)) == []
