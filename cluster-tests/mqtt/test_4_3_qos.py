"""Sections 4.3.1 and 4.3.2: QoS 0 and 1, and whose the messages are (4.5)."""

import pytest

from support import packets
from support.packets import PUBACK


@pytest.mark.parametrize("sent, asked", [(0, 0), (0, 1), (1, 0)])
def test_qos_0_is_sent_once_without_dup(case, sent, asked):
    """[MQTT-4.3.1-1]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=asked), case.client(far=True)
    for at in range(50):
        publisher.publish(case.topic(), b"%d" % at, sent)
    got = case.heard(subscriber, publisher)
    assert [(int(m.payload), m.qos, m.dup) for m in got] == [(at, 0, False) for at in range(50)]


def test_qos_1_is_sent_with_an_identifier_and_without_dup(case):
    """And stays open until its PUBACK. [MQTT-4.3.2-1] [MQTT-4.1.0-2]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    publisher.publish(case.topic(), b"m")
    message = subscriber.take_message()
    assert (message.qos, message.dup) == (1, False) and message.packet_id > 0
    # It is not sent again while the connection lasts.
    publisher.publish(case.topic("end"), b"end")
    assert subscriber.until(b"end") == []
    subscriber.answer(message)
    subscriber.expect_quiet()


@pytest.mark.parametrize("dup", [False, True])
def test_after_its_puback_an_identifier_names_a_new_message(case, dup):
    """Whatever its DUP flag says. [MQTT-4.3.2-2]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    for payload, again in (b"first", False), (b"second", dup):
        publisher.send(packets.publish(case.topic(), payload, 1, 7, dup=again))
        publisher.expect_id(PUBACK, 7)
    assert [m.payload for m in case.heard(subscriber, publisher)] == [b"first", b"second"]


@pytest.mark.parametrize("packet_id", [1, 4_711, 65_535])
def test_a_puback_to_nothing_is_ignored(case, packet_id):
    """Ours: it may be late, and harms nobody."""
    client = case.client()
    client.send(packets.answer(PUBACK, packet_id))
    client.expect_quiet()


def test_answers_may_come_in_any_order(case):
    """[MQTT-4.3.2-1]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    for at in range(5):
        publisher.publish(case.topic(), b"%d" % at)
    messages = [subscriber.take_message() for _ in range(5)]
    for message in messages[::-1] + messages[:2]:
        subscriber.answer(message)
    subscriber.expect_quiet()


@pytest.mark.parametrize("count", [1, 12])
def test_a_message_reaches_every_session_that_matches(case, count):
    """On both nodes, before the PUBACK comes. [MQTT-4.5.0-1]"""
    subscribers = [case.subscriber(case.topic(), far=at % 2 == 1) for at in range(count)]
    publisher = case.client()
    publisher.publish(case.topic(), b"m")
    for subscriber in subscribers:
        subscriber.ping()
        assert [m.payload for m in subscriber.inbox] == [b"m"]


def test_a_message_without_a_subscriber_is_answered(case):
    """[MQTT-3.3.4-1]"""
    case.client().publish(case.topic("nobody"), b"m")
