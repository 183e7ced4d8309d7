"""Sections 3.1.2.5 to 3.1.2.7: wills. At QoS 2 they are in `test_4_3_qos2.py`."""

import pytest

from support import packets
from support.packets import BYE, PING, Will


def fail(client):
    """The connection ends as by a failed network."""
    client.reset()


def close(client):
    """The client closes it in order, but without a DISCONNECT."""
    client.drop()


def err(client):
    """The client breaks a rule."""
    client.send(packets.answer(packets.PUBACK, 0))
    client.expect_closed()


@pytest.mark.parametrize("end", [fail, close, err])
@pytest.mark.parametrize("qos", [0, 1])
def test_a_will_is_published_when_its_connection_ends(case, end, qos):
    """At its own QoS, not retained. [MQTT-3.1.2-8] [MQTT-3.1.2-16]"""
    will, watcher = case.watched(qos=qos)
    client = case.client(will=will)
    end(client)
    message = watcher.message()
    assert (message.topic, message.payload, message.qos, message.retain) == (will.topic, will.payload, qos, False)
    late = case.subscriber(will.topic)
    late.expect_quiet()


def test_a_will_is_published_once(case):
    """Seen through both nodes, and the next connection of the same client has none. [MQTT-3.1.2-10]"""
    will, watcher = case.watched(qos=1)
    second, name = case.subscriber(will.topic), case.id()
    case.client(name, will=will).reset()
    assert [watcher.message().payload, second.message().payload] == [b"will", b"will"]
    publisher = case.client(name)
    assert case.heard(watcher, publisher) == []
    assert case.heard(second, publisher) == []


def test_a_disconnect_discards_the_will(case):
    """That of the next connection is the first to come. [MQTT-3.1.2-10] [MQTT-3.14.4-3]"""
    will, watcher = case.watched()
    name = case.id()
    case.client(name, will=will).disconnect()
    case.client(name, will=will._replace(payload=b"second")).reset()
    assert watcher.message().payload == b"second"


def test_a_connection_without_a_will_publishes_none(case):
    """Also where an earlier one of the same client had one. [MQTT-3.1.2-12]"""
    will, watcher = case.watched()
    name = case.id()
    case.client(name, will=will).disconnect()
    case.client(name).reset()
    case.client(name, will=will._replace(payload=b"third")).reset()
    assert watcher.message().payload == b"third"


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
def test_a_takeover_publishes_the_will_of_the_older_connection(case, far):
    """[MQTT-3.1.2-8] [MQTT-3.1.4-2]"""
    will, watcher = case.watched()
    name = case.id()
    case.client(name, will=will)
    second = case.client(name, far=far, will=will._replace(payload=b"second"))
    assert watcher.message().payload == b"will"
    second.reset()
    assert watcher.message().payload == b"second"


def test_a_will_may_be_retained(case):
    """[MQTT-3.1.2-17]"""
    will, watcher = case.watched(qos=1, retain=True)
    case.client(will=will).reset()
    assert watcher.message().retain is False
    late = case.client(far=True)
    late.subscribe(will.topic)
    message = late.message()
    assert (message.payload, message.retain) == (will.payload, True)


def test_a_retained_will_without_a_payload_removes_what_is_retained(case):
    """[MQTT-3.3.1-10]"""
    will, watcher = case.watched(payload=b"", retain=True)
    publisher = case.client()
    publisher.publish(will.topic, b"old", retain=True)
    assert watcher.message().payload == b"old"
    case.client(will=will).reset()
    assert watcher.message().payload == b""
    late = case.subscriber(will.topic, far=True)
    assert case.heard(late, publisher) == []


@pytest.mark.parametrize("payload", [b"", b"\0\xff\xfe", b"x" * 4_097, b"x" * 65_535],
                         ids=["empty", "bytes", "4,097 bytes", "the most"])
def test_a_will_carries_any_bytes(case, payload):
    """[MQTT-3.1.2-9]"""
    will, watcher = case.watched(payload=payload)
    case.client(will=will).reset()
    assert watcher.message().payload == payload


@pytest.mark.parametrize("topic", ["", "a/+", "a/#"], ids=["empty", "+", "#"])
def test_a_will_that_could_not_be_published_closes_without_an_answer(case, topic):
    """[MQTT-3.1.4-1] [MQTT-4.7.1-1] [MQTT-4.7.3-1]"""
    client = case.dial()
    client.send(packets.connect(case.id(), case.login, will=Will(topic)))
    client.expect_closed()


def test_a_will_with_a_longer_topic_than_may_be_is_refused(case):
    """1,025 bytes, a bound of ours. [MQTT-3.2.2-5]"""
    client = case.dial()
    client.send(packets.connect(case.id(), case.login, will=Will("x" * 1_025)))
    client.expect_refused(3)


def test_a_will_without_the_right_to_its_topic_is_dropped(case):
    """The client is let in; its will is published nowhere."""
    name, watcher = case.id(), case.subscriber(case.topic("will"), far=True)
    case.client(name, will=Will("$SYS/will")).reset()
    case.client(name, will=Will(case.topic("will"), b"second")).reset()
    assert watcher.message().payload == b"second"


def test_what_follows_a_disconnect_does_not_bring_the_will_back(case):
    """[MQTT-3.14.4-3]"""
    will, watcher = case.watched()
    name = case.id()
    client = case.client(name, will=will)
    client.send(BYE, b"\0\0", PING)
    client.expect_closed()
    case.client(name, will=will._replace(payload=b"second")).reset()
    assert watcher.message().payload == b"second"
