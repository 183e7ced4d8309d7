"""Sections 3.8 to 3.11 and 4.7: subscriptions, No Local and subscription identifiers."""

import pytest
from test_4_7_topics import BELOW

from case5 import PERSISTENT, SESSIONS
from support import packets
from support.client5 import Code
from support.packets import NO_LOCAL, Will

MAX_IDENTIFIER = 268_435_455


def identifiers(message):
    return sorted(message.properties.get("subscription_id", []))


@SESSIONS
def test_suback_and_unsuback_have_a_code_for_each_filter(case, session):
    """[MQTT-3.8.4-5] [MQTT-3.8.4-6] [MQTT-3.8.4-7] [MQTT-3.9.3-1] [MQTT-3.9.3-2] [MQTT-3.10.4-5] [MQTT-3.10.4-6]
    [MQTT-3.11.3-1] [MQTT-3.11.3-2]
    """
    client, (a, b, c) = case.subscriber(**session), map(case.topic, "abc")
    codes = client.subscribe((a, 2), "$SYS/#", (b, 0), "x" * 1_025, (f"$share/group/{a}/b", 2), (c, 1 | NO_LOCAL))
    assert codes == [2, Code.NOT_AUTHORIZED, 0, Code.TOPIC_FILTER_INVALID, 1, 1]
    assert client.response.properties["reason_string"]
    client.unsubscribe(a, case.topic("+"), b, a, "$SYS/#")
    absent = Code.NO_SUBSCRIPTION_EXISTED
    assert client.response.codes == [0, absent, 0, absent, absent]
    publisher = case.client(far=True)
    for topic in (a, b, c):
        publisher.publish(topic, b"m")
    assert [m.topic for m in case.heard(client, publisher)] == [c]


def test_a_device_is_refused_filters_that_it_may_not_read(case):
    """[MQTT-3.9.3-2]"""
    client = case.client(login=case.account("device"))
    codes = client.subscribe(f"$me/device/commands/{case.topic()}", "$me/device/events", "$share/group/$me/device/events")
    assert codes == [1, Code.NOT_AUTHORIZED, Code.NOT_AUTHORIZED]


@SESSIONS
def test_a_message_has_the_lower_of_its_own_and_the_granted_qos(case, session):
    """[MQTT-3.8.4-8]"""
    subscriber, publisher = case.client(**session), case.client(far=True)
    for granted in range(3):
        assert subscriber.subscribe(case.topic(), qos=granted) == [granted]
        for qos in range(3):
            publisher.publish(case.topic(), b"m", qos)
            assert subscriber.message().qos == min(qos, granted)


@SESSIONS
def test_subscribing_again_replaces_options_and_identifier(case, session):
    """[MQTT-3.8.4-3]"""
    client, other = case.subscriber(**session), case.client(far=True)
    for options, identifier in [(0, [1]), (NO_LOCAL, [MAX_IDENTIFIER]), (0, []), (NO_LOCAL, [])]:
        client.subscribe(case.topic(), qos=1 | options, subscription_id=identifier)
        client.publish(case.topic(), b"own")
        other.publish(case.topic(), b"other")
        expected = [b"other"] if options else [b"own", b"other"]
        assert [(m.payload, identifiers(m)) for m in case.heard(client, other)] == [(one, identifier) for one in expected]


@SESSIONS
def test_replacing_a_subscription_loses_no_message(case, session):
    """[MQTT-3.8.4-4]"""
    subscriber, publisher = case.subscriber(case.topic(), **session), case.client(far=True)
    for turn in range(10):
        for number in range(10):
            publisher.publish(case.topic(), b"%d" % (10 * turn + number), wait=False)
        subscriber.subscribe(case.topic(), subscription_id=turn + 1)
    assert [int(subscriber.message().payload) for _ in range(100)] == list(range(100))


@SESSIONS
@pytest.mark.parametrize("qos", [0, 2])
def test_overlapping_subscriptions_get_one_copy_with_all_identifiers(case, qos, session):
    """Another subscriber of the same message gets only its own. [MQTT-3.3.4-2] [MQTT-3.3.4-3] [MQTT-3.3.4-4]"""
    client, other, publisher = case.subscriber(**session), case.subscriber(**session), case.client(far=True)
    client.subscribe(case.topic("a/b"), qos=0, subscription_id=1)
    client.subscribe(case.topic("a/+"), qos=2, subscription_id=MAX_IDENTIFIER)
    client.subscribe(case.topic("a/#"), qos=1)
    client.subscribe(case.topic("+/b"), case.topic("c"), qos=1, subscription_id=128)
    other.subscribe(case.topic("a/b"), subscription_id=2)
    for name, granted, expected in [("a/b", 2, [1, 128, MAX_IDENTIFIER]), ("a", 1, []), ("c", 1, [128])]:
        publisher.publish(case.topic(name), b"m", qos)
        message = client.message()
        assert (message.topic, message.qos, identifiers(message)) == (case.topic(name), min(qos, granted), expected)
    assert case.heard(client, publisher) == []
    assert [identifiers(m) for m in case.heard(other, publisher)] == [[2]]


@SESSIONS
def test_each_form_of_a_registry_topic_has_its_own_identifier(case, session):
    """A device gets one copy for each form. [MQTT-3.3.4-5]"""
    login = case.account("device")
    forms = [f"{prefix}/commands/{case.topic()}" for prefix in (f"$devices/{login.user}", f"devices/{login.user}", "$me/device")]
    device = case.client(login=login, **session)
    for identifier, topic in enumerate(forms, 1):
        device.subscribe(topic, subscription_id=identifier)
    case.client(far=True, login=case.account("registry")).publish(forms[0], b"m")
    found = {message.topic: identifiers(message) for message in (device.message() for _ in forms)}
    assert found == {topic: [identifier] for identifier, topic in enumerate(forms, 1)}


def test_offline_sessions_with_equal_filters_keep_their_own_identifiers(case):
    """[MQTT-3.3.4-3]"""
    names = [case.id() for _ in range(3)]
    for identifier, name in enumerate(names, 1):
        client = case.client(name, **PERSISTENT)
        client.subscribe(case.topic(), subscription_id=identifier)
        client.disconnect()
    case.client().publish(case.topic(), b"m")
    assert [identifiers(case.resume(name).message()) for name in names] == [[1], [2], [3]]


@SESSIONS
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_no_local_is_decided_for_each_message(case, qos, session):
    """Two clients publish at once, as reported in https://github.com/emqx/emqx/issues/10545. [MQTT-3.8.3-3]"""
    clients = [case.subscriber(case.topic(), far=far, qos=2 | NO_LOCAL, **session) for far in (False, False, True)]
    for packet_id in range(1, 11):
        for number, client in enumerate(clients):
            client.send(packets.publish(case.topic(), b"%d" % number, qos, packet_id, properties={}))
    for client in clients:
        for packet_id in range(1, 11) if qos else []:
            client.expect_success(packets.PUBACK if qos == 1 else packets.PUBREC, packet_id)
    for number, client in enumerate(clients):
        others = [other for other in range(3) if other != number]
        assert sorted(int(client.message().payload) for _ in range(20)) == sorted(others * 10)
    case.client().publish(case.topic("end"), b"end")
    assert [client.until(b"end") for client in clients] == [[]] * 3


@SESSIONS
def test_no_local_applies_to_each_subscription(case, session):
    """The client's own message arrives for its other subscription, with that one's QoS. [MQTT-3.8.3-3]

    A queue does not store the publisher, so in a persistent session that message has both identifiers.
    """
    client = case.client(**session)
    client.subscribe(case.topic("a/b"), qos=2 | NO_LOCAL, subscription_id=1)
    client.subscribe(case.topic("a/+"), qos=1, subscription_id=2)
    for publisher, expected in [(client, (1, [1, 2] if session else [2])), (case.client(far=True), (2, [1, 2]))]:
        publisher.publish(case.topic("a/b"), b"m", 2)
        message = client.message()
        assert (message.qos, identifiers(message)) == expected


def test_no_local_applies_to_the_sessions_own_will(case):
    """[MQTT-3.8.3-3]"""
    name, (will, watcher) = case.id(), case.watched(qos=1)
    case.subscriber(will.topic, client_id=name, qos=1 | NO_LOCAL, will=will, **PERSISTENT).reset()
    watcher.message()
    assert case.heard(case.resume(name), case.client()) == []


@SESSIONS
def test_no_local_tells_logins_with_the_same_client_id_apart(case, session):
    name, login = case.id(), case.account("device")
    topic = f"$devices/{login.user}/events/{case.topic()}"
    back_end = case.client(name, login=case.account("registry"), **session)
    back_end.subscribe(topic, qos=1 | NO_LOCAL)
    device = case.client(name, login=login, will=Will(topic, qos=1), **session)
    device.publish(topic, b"m")
    device.reset()
    assert [back_end.message().payload for _ in range(2)] == [b"m", b"will"]


@SESSIONS
def test_unsubscribe_stops_new_messages_and_completes_those_in_flight(case, session):
    """[MQTT-3.10.4-1] [MQTT-3.10.4-2] [MQTT-3.10.4-3]"""
    subscriber, publisher = case.subscriber(case.topic("a/+"), qos=2, **session), case.client(far=True)
    subscriber.unsubscribe(case.topic("a/b"), case.topic("a/#"), case.topic("A/+"))
    publisher.publish(case.topic("a/b"), b"in flight", 2)
    packet_id = subscriber.take_message().packet_id
    subscriber.unsubscribe(case.topic("a/+"))
    publisher.publish(case.topic("a/b"), b"later", 2)
    subscriber.send(packets.answer(packets.PUBREC, packet_id))
    subscriber.expect_success(packets.PUBREL, packet_id)
    assert case.heard(subscriber, publisher) == []


def test_filters_match_as_in_3_1_1(case):
    """Subscription identifiers show which filters matched. [MQTT-3.3.2-3] [MQTT-4.7.1-1] [MQTT-4.7.1-2] [MQTT-4.7.3-4]"""
    subscriber, publisher = case.subscriber(), case.client(far=True)
    for identifier, (topic_filter, name, _) in enumerate(BELOW, 1):
        subscriber.subscribe(case.topic(f"{identifier}/{topic_filter}"), subscription_id=identifier)
        publisher.publish(case.topic(f"{identifier}/{name}"), b"m")
    found = [identifiers(message) for message in case.heard(subscriber, publisher)]
    assert found == [[identifier] for identifier, (*_, matches) in enumerate(BELOW, 1) if matches]


def test_a_leading_wildcard_matches_no_dollar_topic(case):
    """[MQTT-4.7.2-1]"""
    subscriber, publisher = case.client(login=(login := case.space())), case.client(far=True, login=login)
    subscriber.subscribe("#", "+/broker/#", subscription_id=1)
    subscriber.subscribe("$SYS/broker/connection/#", subscription_id=2)
    publisher.publish("$SYS/broker/connection/a/state", b"1")
    assert identifiers(subscriber.message()) == [2]
    publisher.publish("a", b"end")
    assert subscriber.until(b"end") == []
