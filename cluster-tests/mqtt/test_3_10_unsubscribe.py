"""Sections 3.10 and 3.11: UNSUBSCRIBE and UNSUBACK."""

import pytest

from support import packets
from support.packets import PUBACK, UNSUBACK, UNSUBSCRIBE, number, packet, text


@pytest.mark.parametrize("body", [number(1), number(1) + b"\0\5a", number(1) + text("a") + b"\0", b"\1", b""],
                         ids=["no filter", "a filter that is cut", "half a length", "half an identifier", "empty"])
def test_an_unsubscribe_that_is_not_whole_closes(case, body):
    """[MQTT-3.10.3-2] [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(packet(UNSUBSCRIBE, body))
    client.expect_closed()


@pytest.mark.parametrize("wrong", ["", "a#", "a/#/b", "+a"])
def test_a_filter_that_could_not_be_subscribed_closes(case, wrong):
    """[MQTT-4.7.1-2] [MQTT-4.7.1-3] [MQTT-4.7.3-1]"""
    client = case.client()
    client.send(packets.unsubscribe(1, "a", wrong))
    client.expect_closed()


@pytest.mark.parametrize("names", [["never"], ["$SYS/#"], ["x" * 1_025], ["never", "never", "x/#"]], ids=str)
def test_it_is_answered_where_nothing_ends(case, names):
    """[MQTT-3.10.4-5]"""
    client = case.client()
    client.unsubscribe(*names)
    client.expect_quiet()


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
def test_nothing_new_comes_after_the_answer(case, far):
    """[MQTT-3.10.4-1] [MQTT-3.10.4-2] [MQTT-3.10.4-4]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=far)
    publisher.publish(case.topic(), b"before")
    assert subscriber.message().payload == b"before"
    subscriber.unsubscribe(case.topic())
    publisher.publish(case.topic(), b"after")
    assert case.heard(subscriber, publisher) == []


@pytest.mark.parametrize("other", ["a/b", "a/#", "+/b", "A/+", "a/+/", "/a/+"])
def test_filters_are_compared_by_character(case, other):
    """What matches the same topics is still another filter. [MQTT-3.10.4-1]"""
    subscriber, publisher = case.subscriber(case.topic("a/+")), case.client(far=True)
    subscriber.unsubscribe(case.topic(other))
    publisher.publish(case.topic("a/b"), b"m")
    assert subscriber.message().payload == b"m"


def test_several_filters_end_with_one_answer(case):
    """[MQTT-3.10.4-6]"""
    names = [case.topic(name) for name in "abcd"]
    subscriber, publisher = case.subscriber(*names), case.client(far=True)
    subscriber.unsubscribe(names[0], "never", names[2], names[0])
    for name in names:
        publisher.publish(name, b"m")
    assert [m.topic for m in case.heard(subscriber, publisher)] == [names[1], names[3]]


def test_a_filter_that_overlaps_stays(case):
    """[MQTT-3.10.4-1]"""
    subscriber, publisher = case.subscriber((case.topic("#"), 0), (case.topic("a"), 1)), case.client(far=True)
    subscriber.unsubscribe(case.topic("a"))
    publisher.publish(case.topic("a"), b"m")
    message = subscriber.message()
    assert (message.payload, message.qos) == (b"m", 0)


def test_what_was_sent_may_still_be_answered(case):
    """[MQTT-3.10.4-3]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    count = 140
    publisher.send(*[packets.publish(case.topic(), b"%d" % at, 1, at + 1) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBACK, at + 1)
    begun = [subscriber.take_message() for _ in range(100)]
    subscriber.unsubscribe(case.topic())
    subscriber.inbox[:0] = begun
    assert [int(m.payload) for m in case.heard(subscriber, publisher)] == list(range(count))


def test_a_filter_may_be_subscribed_again(case):
    """And brings what is retained."""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    subscriber.unsubscribe(case.topic())
    publisher.publish(case.topic(), b"kept", retain=True)
    subscriber.subscribe(case.topic())
    message = subscriber.message()
    assert (message.payload, message.retain) == (b"kept", True)


def test_it_overtakes_a_subscribe_that_waits(case):
    """Both are answered, and the subscription has ended. [MQTT-3.10.4-4]"""
    client, publisher = case.client(), case.client(far=True)
    client.subscribe(case.topic("end"))
    client.send(packets.subscribe(1, (case.topic(), 1)), packets.unsubscribe(2, case.topic()))
    assert {client.next()[0], client.next()[0]} == {packets.SUBACK, UNSUBACK}
    publisher.publish(case.topic(), b"m")
    assert case.heard(client, publisher) == []
