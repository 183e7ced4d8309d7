"""Section 3.3.1.3: retained messages, Retain Handling and Retain As Published."""

import pytest

from case5 import PROPERTIES, SESSIONS
from support.packets import NO_LOCAL, NO_RETAINED, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW


@SESSIONS
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_retained_message_is_replaced_with_its_properties(case, qos, session):
    """[MQTT-3.3.1-5] [MQTT-3.3.1-8] [MQTT-3.3.1-9]"""
    publisher = case.client(far=True)
    for properties in ({"content_type": "first", "message_expiry": 600}, PROPERTIES, {}):
        publisher.publish(case.topic(), b"retained", qos, retain=True, **properties)
        # Also waits for a retained message at QoS 0, which has no acknowledgement.
        publisher.publish(case.topic("other"), b"m", retain=True)
        publisher.publish(case.topic(), b"not retained", content_type="other")
        if "message_expiry" not in properties:
            subscriber = case.subscriber(case.topic(), qos=2, **session)
            found = [(m.payload, m.qos, m.retain, m.properties) for m in case.heard(subscriber, publisher)]
            assert found == [(b"retained", qos, True, properties)]
            assert case.v3.subscriber(case.topic()).message().payload == b"retained"


def test_an_empty_payload_deletes_the_retained_message_despite_properties(case):
    """[MQTT-3.3.1-6] [MQTT-3.3.1-7]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    for payload in (b"m", b""):
        publisher.publish(case.topic(), payload, retain=True, **PROPERTIES)
        # Not `heard`: its last message goes by the links, and may overtake one that goes by the log.
        message = subscriber.message()
        assert (message.payload, message.properties) == (payload, PROPERTIES)
    assert case.heard(subscriber, publisher) == []
    assert case.heard(case.subscriber(case.topic()), publisher) == []


@SESSIONS
@pytest.mark.parametrize("handling, expected", [(0, [1, 1, 1]), (RETAINED_IF_NEW, [1, 0, 1]), (NO_RETAINED, [0, 0, 0])],
                         ids=["always", "if new", "never"])
def test_retain_handling(case, handling, expected, session):
    """For a new subscription, the same again, and again after UNSUBSCRIBE.

    [MQTT-3.3.1-9] [MQTT-3.3.1-10] [MQTT-3.3.1-11] [MQTT-3.8.4-4]
    """
    subscriber, publisher = case.subscriber(**session), case.client(far=True)
    publisher.publish(case.topic("a/b"), b"retained", retain=True)
    for turn, count in enumerate(expected):
        if turn == 2:
            subscriber.unsubscribe(case.topic("a/+"))
        subscriber.subscribe(case.topic("a/+"), qos=1 | handling)
        publisher.publish(case.topic("a/b"), b"live")
        assert case.payloads(subscriber, publisher) == [b"retained"] * count + [b"live"]


def test_a_subscription_of_a_resumed_session_is_not_new(case):
    """[MQTT-3.3.1-10]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"retained", retain=True)
    client = case.resume(case.offline(case.topic(), qos=1 | NO_RETAINED))
    client.subscribe(case.topic(), qos=1 | RETAINED_IF_NEW)
    assert case.heard(client, publisher) == []


@SESSIONS
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_retain_as_published(case, qos, session):
    """Two subscribers of one message, with and without the option. [MQTT-3.3.1-12] [MQTT-3.3.1-13]"""
    plain, as_published = (case.subscriber(case.topic(), qos=2 | option, **session) for option in (0, RETAIN_AS_PUBLISHED))
    publishers = [case.client(far=True), case.v3.client()]
    for publisher, payload, retain in [(one, *sent) for one in publishers for sent in [(b"m", True), (b"m", False), (b"", True)]]:
        publisher.publish(case.topic(), payload, qos, retain)
        assert (plain.message().retain, as_published.message().retain) == (False, retain)


def test_retain_as_published_in_an_offline_queue(case):
    """[MQTT-3.3.1-12] [MQTT-3.3.1-13]"""
    names, publisher = [case.offline(case.topic(), qos=1 | option) for option in (0, RETAIN_AS_PUBLISHED)], case.client()
    for retain in (True, False):
        publisher.publish(case.topic(), b"m", retain=retain)
    clients = [case.resume(name) for name in names]
    assert [[client.message().retain for _ in range(2)] for client in clients] == [[False, False], [True, False]]


@SESSIONS
def test_a_retained_message_at_subscribe_ignores_no_local_and_has_the_identifier(case, session):
    client = case.client(**session)
    client.publish(case.topic(), b"own", retain=True)
    client.subscribe(case.topic(), qos=1 | NO_LOCAL, subscription_id=5)
    message = client.message()
    assert (message.payload, message.retain, message.properties) == (b"own", True, {"subscription_id": [5]})


@SESSIONS
def test_in_a_registry_the_topic_decides_what_is_retained(case, session):
    login = case.account("device")
    state, events = (f"$devices/{login.user}/{kind}/{case.topic()}" for kind in ("state", "events"))
    device, back_end = case.client(login=login), case.client(far=True, login=case.account("registry"), **session)
    back_end.subscribe(state, events, qos=1 | RETAIN_AS_PUBLISHED)
    for topic, retain in [(state, False), (events, True)]:
        device.publish(topic, b"m", retain=retain, **PROPERTIES)
        assert back_end.message().retain == (topic == state)
    back_end.subscribe(events, state)
    message = back_end.message()
    assert (message.topic, message.retain, message.properties) == (state, True, PROPERTIES)
