"""Section 3.3.2.3.3: message expiry."""

import time

import pytest

from case import MARGIN
from case5 import PERSISTENT, PROPERTIES, SESSIONS
from support import packets
from support.packets import PUBCOMP, PUBREC, PUBREL

pytestmark = pytest.mark.slow


def publish_aging(publisher, topic, **fields):
    """Returns a check that a list has only this message, after `outlast(2)`."""
    begun = time.monotonic()
    publisher.publish(topic, b"aging", message_expiry=100, content_type="label", **fields)

    def check(messages):
        assert [(m.payload, m.properties["content_type"]) for m in messages] == [(b"aging", "label")]
        assert 100 - (time.monotonic() - begun) - 1 <= messages[0].properties["message_expiry"] <= 98

    return check


@SESSIONS
def test_a_live_message_keeps_its_interval(case, session):
    """[MQTT-3.3.2-6]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2, **session), case.client(far=True)
    for qos, interval in [(0, 100), (1, 100), (2, 100), (1, 0xFFFF_FFFF)]:
        begun = time.monotonic()
        publisher.publish(case.topic(), b"m", qos, message_expiry=interval)
        remaining = subscriber.message().properties["message_expiry"]
        assert interval - (time.monotonic() - begun) - 1 <= remaining <= interval


@pytest.mark.parametrize("qos", [1, 2])
def test_messages_age_in_an_offline_queue(case, qos):
    """Also for a client that resumes with 3.1.1. [MQTT-3.3.2-5] [MQTT-3.3.2-6]"""
    name, old, publisher = case.offline(case.topic(), qos=2), case.offline(case.topic(), qos=2), case.client()
    publisher.publish(case.topic(), b"expired", qos, message_expiry=1)
    check = publish_aging(publisher, case.topic(), qos=qos)
    publisher.publish(case.topic(), b"expired", qos, message_expiry=1)
    case.outlast(2)
    check(case.heard(case.resume(name), publisher))
    assert case.payloads(case.v3.client(old, clean=False), publisher) == [b"aging"]


@SESSIONS
def test_messages_age_behind_receive_maximum(case, session):
    """[MQTT-3.3.2-5] [MQTT-3.3.2-6]"""
    subscriber, publisher = case.subscriber(case.topic(), receive_maximum=1, **session), case.client(far=True)
    publisher.publish(case.topic(), b"first")
    first = subscriber.take_message()
    publisher.publish(case.topic(), b"expired", message_expiry=1)
    check = publish_aging(publisher, case.topic())
    case.outlast(2)
    subscriber.answer(first)
    check(case.heard(subscriber, publisher))


@SESSIONS
def test_a_waiting_message_gets_its_alias_identifier_and_remaining_interval(case, session):
    """With small payloads, which the server copies, and large ones, which it shares."""
    subscriber, publisher = case.client(receive_maximum=1, topic_alias_maximum=2, **session), case.client(far=True)
    subscriber.subscribe(case.topic("a/+"), subscription_id=300)
    publisher.publish(case.topic("a/first"), b"first")
    first, begun = subscriber.take_message(), time.monotonic()
    aliases = {"a/first": {"topic_alias": 1}, "a/second": {"topic_alias": 2}, "a/third": {}}
    sent = [(name, bytes(range(256)) * count) for count in (20, 1) for name in aliases]
    for name, payload in sent:
        publisher.publish(case.topic(name), payload, message_expiry=100, **PROPERTIES)
    case.outlast(2)
    subscriber.answer(first)
    for name, payload in sent:
        message = subscriber.message()
        assert 100 - (time.monotonic() - begun) - 1 <= message.properties.pop("message_expiry") <= 98
        assert (message.topic, message.payload) == (case.topic(name), payload)
        assert message.properties == {**PROPERTIES, "subscription_id": [300], **aliases[name]}
    assert subscriber.abbreviated == 3


@SESSIONS
def test_retained_messages_age(case, session):
    """As reported in https://github.com/hivemq/hivemq-community-edition/issues/616. [MQTT-3.3.2-5] [MQTT-3.3.2-6]"""
    publisher = case.client(far=True)
    publisher.publish(case.topic("a/expired"), b"older", retain=True)
    publisher.publish(case.topic("a/expired"), b"expired", retain=True, message_expiry=1)
    publisher.publish(case.topic("a/aging"), b"replaced", retain=True, message_expiry=1)
    check = publish_aging(publisher, case.topic("a/aging"), retain=True)
    case.outlast(2)
    check(case.heard(case.subscriber(case.topic("a/+"), **session), publisher))
    assert case.payloads(case.v3.subscriber(case.topic("a/+")), publisher) == [b"aging"]


@pytest.mark.parametrize("qos", [1, 2])
def test_a_message_in_flight_is_resent_after_it_expired(case, qos):
    """[MQTT-4.3.3-7]"""
    name = case.id()
    client = case.subscriber(case.topic(), client_id=name, qos=2, **PERSISTENT)
    case.client(far=True).publish(case.topic(), b"m", qos, message_expiry=MARGIN)
    sent = client.take_message()
    client.disconnect()
    case.outlast(MARGIN)
    assert case.resume(name).message() == sent._replace(dup=True, properties={"message_expiry": 0})


def test_a_qos_2_flow_completes_after_its_message_expired(case):
    """[MQTT-4.3.3-13]"""
    name, publisher = case.offline(case.topic(), qos=2), case.client()
    packet_id = publisher.publish(case.topic(), b"m", 2, wait=False, message_expiry=1)
    publisher.expect_success(PUBREC, packet_id)
    case.outlast(1)
    assert case.heard(case.resume(name), publisher) == []
    publisher.send(packets.answer(PUBREL, packet_id))
    publisher.expect_success(PUBCOMP, packet_id)
