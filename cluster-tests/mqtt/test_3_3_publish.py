"""Section 3.3: PUBLISH, but for what QoS 2 adds."""

import pytest

from support import packets
from support.packets import PING, PUBACK, PUBLISH, packet

MAX_PAYLOAD = 1_048_576


@pytest.mark.parametrize("dup", [False, True])
@pytest.mark.parametrize("qos", [0, 1])
def test_dup_is_not_passed_on(case, qos, dup):
    """[MQTT-3.3.1-2] [MQTT-3.3.1-3]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    publisher.publish(case.topic(), b"m", qos, dup=dup and qos > 0)
    message = subscriber.message()
    assert (message.qos, message.dup) == (qos, False)


@pytest.mark.parametrize("flags, fields", [(8, b""), (6, b"\0\1"), (14, b"\0\1")],
                         ids=["DUP at QoS 0", "QoS 3", "DUP and QoS 3"])
def test_flags_that_do_not_go_together_close(case, flags, fields):
    """[MQTT-3.3.1-2] [MQTT-3.3.1-4]"""
    subscriber, client = case.subscriber(case.topic()), case.client()
    client.send(packet(PUBLISH | flags, packets.text(case.topic()) + fields + b"m"))
    client.expect_closed()
    assert case.heard(subscriber, case.client()) == []


@pytest.mark.parametrize("qos", [0, 1])
@pytest.mark.parametrize("asked", [0, 1])
def test_a_retained_message_is_sent_to_a_new_subscription(case, qos, asked):
    """At the lower of both QoS, on each node. [MQTT-3.3.1-5] [MQTT-3.3.1-6] [MQTT-3.3.1-8] [MQTT-3.8.4-6]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"kept", qos, retain=True)
    publisher.publish(case.topic("after"), b"m", retain=True)
    for far in False, True:
        subscriber = case.client(far=far)
        subscriber.subscribe(case.topic(), qos=asked)
        message = subscriber.message()
        assert (message.payload, message.retain, message.qos) == (b"kept", True, min(qos, asked))
        subscriber.expect_quiet()


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
@pytest.mark.parametrize("retain", [False, True])
def test_a_subscription_that_is_there_gets_retain_0(case, retain, far):
    """[MQTT-3.3.1-9]"""
    subscriber = case.subscriber(case.topic())
    case.client(far=far).publish(case.topic(), b"m", retain=retain)
    assert subscriber.message().retain is False


@pytest.mark.parametrize("qos", [0, 1])
def test_a_retained_message_replaces_the_one_before(case, qos):
    """Whatever its QoS. [MQTT-3.3.1-5] [MQTT-3.3.1-7]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"old", 1, retain=True)
    publisher.publish(case.topic(), b"new", qos, retain=True)
    publisher.publish(case.topic("after"), b"m", retain=True)
    subscriber = case.subscriber(case.topic(), far=True)
    assert [m.payload for m in case.heard(subscriber, publisher)] == [b"new"]


@pytest.mark.parametrize("qos", [0, 1])
def test_an_empty_retained_message_removes_the_one_before(case, qos):
    """It is passed on like any other, and is not kept itself. [MQTT-3.3.1-10] [MQTT-3.3.1-11]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"old", retain=True)
    present = case.client(far=True)
    present.subscribe(case.topic())
    assert present.message().payload == b"old"
    publisher.publish(case.topic(), b"", qos, retain=True)
    message = present.message()
    assert (message.payload, message.retain) == (b"", False)
    late = case.subscriber(case.topic())
    assert case.heard(late, publisher) == []


def test_an_empty_retained_message_where_there_is_none(case):
    """[MQTT-3.3.1-11]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"", retain=True)
    assert case.heard(case.subscriber(case.topic(), far=True), publisher) == []


@pytest.mark.parametrize("payload", [b"", b"passing"], ids=["empty", "with a payload"])
def test_a_message_that_is_not_retained_changes_nothing(case, payload):
    """[MQTT-3.3.1-12]"""
    publisher = case.client()
    publisher.publish(case.topic("none"), payload)
    publisher.publish(case.topic("one"), b"kept", retain=True)
    publisher.publish(case.topic("one"), payload)
    subscriber = case.subscriber(case.topic("none"), case.topic("one"), far=True)
    assert [m.payload for m in case.heard(subscriber, publisher)] == [b"kept"]


def test_a_wildcard_gets_all_that_is_retained(case):
    """Once each. [MQTT-3.3.1-6]"""
    publisher = case.client()
    names = [case.topic(f"{one}/{two}") for one in "abc" for two in "xyz"]
    for name in names:
        publisher.publish(name, name.encode(), retain=True)
    for rest, expected in ("+/x", names[::3]), ("b/#", names[3:6]), ("#", names):
        subscriber = case.client(far=True)
        subscriber.subscribe(case.topic(rest))
        got = [subscriber.message() for _ in expected]
        assert sorted(m.topic for m in got) == expected
        assert all(m.payload == m.topic.encode() and m.retain for m in got)
        subscriber.expect_quiet()


def test_what_is_retained_outlives_its_publisher(case):
    """[MQTT-3.1.2-7]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"kept", retain=True)
    publisher.disconnect()
    subscriber = case.subscriber(case.topic())
    assert subscriber.message().payload == b"kept"


@pytest.mark.parametrize("wrong", ["+", "#", "a/+/b", "a/b#", "a+b", "é/#"])
def test_a_topic_name_with_a_wildcard_closes(case, wrong):
    """[MQTT-3.3.2-2] [MQTT-4.7.1-1]"""
    client = case.client()
    client.send(packets.publish(wrong, b"m", 1, 1))
    client.expect_closed()


@pytest.mark.parametrize("qos", [0, 1])
def test_an_empty_topic_name_closes(case, qos):
    """[MQTT-4.7.3-1]"""
    client = case.client()
    client.send(packets.publish("", b"m", qos, 1))
    client.expect_closed()


def test_a_topic_name_as_long_as_may_be(case):
    """1,024 bytes; one more closes. [MQTT-4.7.3-3]"""
    longest = case.topic("é/")
    longest += "x" * (1_024 - len(longest.encode()))
    subscriber, publisher = case.subscriber(longest), case.client(far=True)
    publisher.publish(longest, b"m")
    assert subscriber.message().topic == longest
    publisher.send(packets.publish(longest + "x", b"m", 1, 9))
    publisher.expect_closed()


@pytest.mark.parametrize("size", [0, 1, 4_096, 4_097, 65_537, MAX_PAYLOAD])
@pytest.mark.parametrize("retain", [False, True])
def test_a_payload_of_each_size(case, size, retain):
    """Any bytes: empty, copied, shared, the most that is let through."""
    payload = bytes(range(256)) * (size // 256 + 1)
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    publisher.publish(case.topic(), payload[:size], retain=retain)
    assert subscriber.message().payload == payload[:size]


@pytest.mark.parametrize("qos", [0, 1])
def test_a_payload_above_the_limit_closes(case, qos):
    """Nobody gets it."""
    subscriber, client = case.subscriber(case.topic()), case.client()
    client.send(packets.publish(case.topic(), b"x" * (MAX_PAYLOAD + 1), qos, 1))
    client.expect_closed()
    assert case.heard(subscriber, case.client()) == []


def test_the_answer_is_that_of_the_qos(case):
    """None at QoS 0, PUBACK at QoS 1. [MQTT-3.3.4-1]"""
    client = case.client()
    client.send(packets.publish(case.topic(), b"m"), PING)
    assert client.next()[0] == packets.PINGRESP
    client.send(packets.publish(case.topic(), b"m", 1, 5))
    assert client.next() == (PUBACK, b"\0\5")
    client.expect_quiet()


def test_a_client_gets_what_it_publishes_itself(case):
    """3.1.1 has no way to say otherwise."""
    client = case.subscriber(case.topic())
    client.publish(case.topic(), b"own")
    assert client.message().payload == b"own"


@pytest.mark.parametrize("asked, sent, expected", [
    ([0, 1], 1, 1), ([1, 0], 1, 1), ([0, 0], 1, 0), ([1, 1], 0, 0), ([1, 0, 0], 1, 1), ([0, 0, 1], 1, 1),
], ids=str)
def test_subscriptions_that_overlap_give_one_copy(case, asked, sent, expected):
    """At the highest QoS among them. [MQTT-3.3.5-1]"""
    filters = [case.topic("a/b"), case.topic("+/b"), case.topic("#")]
    subscriber, publisher = case.subscriber(*zip(filters, asked)), case.client(far=True)
    publisher.publish(case.topic("a/b"), b"m", sent)
    assert [(m.payload, m.qos) for m in case.heard(subscriber, publisher) if m.payload == b"m"] == [(b"m", expected)]


@pytest.mark.parametrize("qos", [0, 1])
def test_a_publish_without_the_right_closes(case, qos):
    """A broker has no topics that begin with `$`. [MQTT-3.3.5-2]"""
    client = case.client()
    client.send(packets.publish("$SYS/broker", b"m", qos, 1))
    client.expect_closed()
