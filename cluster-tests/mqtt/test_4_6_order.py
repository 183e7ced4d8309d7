"""Section 4.6: the order of messages and of answers."""

import pytest

from support import packets
from support.packets import PUBACK

COUNT = 400


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
@pytest.mark.parametrize("qos", [0, 1])
def test_messages_of_a_topic_keep_their_order(case, qos, far):
    """[MQTT-4.6.0-5] [MQTT-4.6.0-6]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=far)
    publisher.send(*[packets.publish(case.topic(), b"%d" % at, qos, at + 1) for at in range(COUNT)])
    got = [int(subscriber.message().payload) for _ in range(COUNT)]
    assert got == list(range(COUNT))


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
def test_retained_and_other_messages_keep_their_order(case, far):
    """They take different ways through the cluster. [MQTT-4.6.0-6]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=far)
    count = 60
    for at in range(count):
        publisher.send(packets.publish(case.topic(), b"%d" % at, 1, at + 1, retain=at % 5 == 0))
    got = [int(subscriber.message().payload) for _ in range(count)]
    assert got == list(range(count))


def test_pubacks_keep_the_order_of_their_publishes(case):
    """Also where some take longer: retained, with and without subscribers. [MQTT-4.6.0-2]"""
    subscriber, publisher = case.subscriber(case.topic("a"), far=True), case.client()
    count = 200
    publisher.send(*[packets.publish(case.topic("abc"[at % 3]), b"m", 1, at + 1, retain=at % 3 == 2) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBACK, at + 1)
    assert len(case.heard(subscriber, publisher)) == (count + 2) // 3


def test_two_publishers_keep_their_own_order(case):
    """[MQTT-4.6.0-6]"""
    subscriber = case.subscriber(case.topic())
    publishers = [case.client(), case.client(far=True)]
    for start in range(0, COUNT, 50):
        for name, publisher in zip(b"ab", publishers):
            publisher.send(*[packets.publish(case.topic(), b"%c%d" % (name, at), 1, at + 1)
                             for at in range(start, start + 50)])
    got = [subscriber.message().payload for _ in range(2 * COUNT)]
    for name in b"ab":
        assert [int(payload[1:]) for payload in got if payload[0] == name] == list(range(COUNT))
