"""Sections 3.1.2.4, 3.1.2.11.2, 4.1 and 4.4: Clean Start, session expiry, and sessions shared with MQTT 3.1.1."""

import time

import pytest

from case import HOUR
from case5 import PERSISTENT, PROPERTIES
from support import packets
from support.client5 import Code
from support.packets import NO_LOCAL, PUBCOMP, PUBREC, PUBREL

MAX_EXPIRY = 604_800


@pytest.mark.parametrize("clean", [True, False])
def test_a_session_with_an_expiry_outlives_its_connection(case, clean):
    """[MQTT-3.1.2-5] [MQTT-3.1.2-6] [MQTT-3.1.2-23] [MQTT-3.1.3-2] [MQTT-3.2.2-3] [MQTT-4.5.0-1]"""
    name, publisher, client = case.id(), case.client(), case.dial()
    assert not client.connect(name, clean=clean, session_expiry=HOUR)
    client.subscribe(case.topic(), case.topic("end"), qos=2)
    client.disconnect()
    for qos in (1, 2):
        publisher.publish(case.topic(), b"m", qos, **PROPERTIES)
    queued = case.heard(case.resume(name), publisher)
    assert [(m.qos, m.dup, m.properties) for m in queued] == [(1, False, PROPERTIES), (2, False, PROPERTIES)]


def test_clean_start_discards_the_session(case):
    """[MQTT-3.1.2-4] [MQTT-3.1.4-4] [MQTT-3.2.2-2]"""
    name, publisher = case.offline(case.topic()), case.client()
    publisher.publish(case.topic(), b"queued")
    client = case.dial(far=True)
    assert not client.connect(name, session_expiry=HOUR)
    client.subscribe(case.topic("end"))
    publisher.publish(case.topic(), b"subscribed")
    assert case.heard(client, publisher) == []


@pytest.mark.parametrize("fields", [{}, {"session_expiry": 0}], ids=["absent", "0"])
def test_a_session_without_an_expiry_ends_with_its_connection(case, fields):
    """Also at a takeover. [MQTT-3.2.2-3] [MQTT-4.1.0-2]"""
    name = case.id()
    case.client(name, clean=False, **fields).disconnect()
    assert not case.dial().connect(name, clean=False, **fields)
    assert not case.has_session(name)


@pytest.mark.parametrize("ending", ["disconnect", "takeover"])
def test_a_session_resumed_without_an_expiry_delivers_its_queue_and_then_ends(case, ending):
    """[MQTT-3.1.2-5] [MQTT-4.1.0-1] [MQTT-4.1.0-2]"""
    name, publisher = case.offline(case.topic()), case.client()
    publisher.publish(case.topic(), b"queued")
    client = case.dial(far=True)
    assert client.connect(name, clean=False)
    assert "session_expiry" not in client.connack.properties
    publisher.publish(case.topic(), b"live")
    assert case.payloads(client, publisher) == [b"queued", b"live"]
    if ending == "disconnect":
        client.disconnect()
    assert not case.has_session(name)


@pytest.mark.slow
def test_a_session_expires_only_while_it_is_offline(case):
    """[MQTT-4.1.0-1] [MQTT-4.1.0-2]"""
    name, kept, publisher = case.id(), case.offline(), case.client()
    client = case.subscriber(case.topic(), client_id=name, session_expiry=1)
    case.outlast(1)
    publisher.publish(case.topic(), b"m")
    assert case.payloads(client, publisher) == [b"m"]
    client.disconnect()
    case.outlast(1)
    assert (case.has_session(name), case.has_session(kept)) == (False, True)


@pytest.mark.slow
def test_disconnect_and_resume_replace_the_expiry(case):
    """Section 3.14.2.2.2."""
    ended, shortened, extended, resumed = (case.id() for _ in range(4))
    case.client(ended, **PERSISTENT).disconnect(session_expiry=0)
    assert not case.has_session(ended)
    case.client(extended, session_expiry=1).disconnect(session_expiry=HOUR)
    case.client(shortened, **PERSISTENT).disconnect(session_expiry=1)
    case.client(resumed, **PERSISTENT).disconnect()
    case.resume(resumed, session_expiry=1).disconnect()
    case.outlast(1)
    assert [case.has_session(name) for name in (shortened, extended, resumed)] == [False, True, False]


def test_connack_reports_a_capped_expiry(case):
    for requested, reported in [(MAX_EXPIRY, None), (MAX_EXPIRY + 1, MAX_EXPIRY), (0xFFFF_FFFF, MAX_EXPIRY)]:
        assert case.client(session_expiry=requested).connack.properties.get("session_expiry") == reported


def test_a_3_1_1_session_keeps_its_expiry_when_resumed_without_one(case):
    """So a client that used to fall back to 3.1.1 keeps its queue, at every reconnect."""
    name, publisher = case.id(), case.client()
    case.v3.subscriber(case.topic(), client_id=name, clean=False).disconnect()
    for far in (True, False, True):
        publisher.publish(case.topic(), b"queued", **PROPERTIES)
        client = case.dial(far)
        assert client.connect(name, clean=False)
        assert client.connack.properties["session_expiry"] == MAX_EXPIRY
        assert client.message().properties == PROPERTIES
        client.disconnect()


def test_an_explicit_expiry_of_zero_ends_a_3_1_1_session(case):
    name = case.id()
    case.v3.client(name, clean=False).disconnect()
    case.resume(name, session_expiry=0).disconnect()
    assert not case.has_session(name)


@pytest.mark.parametrize("old", [{}, packets.V3_1], ids=["3.1.1", "3.1"])
def test_an_older_client_resumes_a_session_of_version_5(case, old):
    """It gets no properties or identifiers, and the subscription keeps its options."""
    name, publisher = case.id(), case.client()
    client = case.subscriber(client_id=name, **PERSISTENT)
    client.subscribe(case.topic(), qos=1 | NO_LOCAL, subscription_id=7)
    publisher.publish(case.topic(), b"in flight", **PROPERTIES)
    sent = client.take_message()
    client.disconnect()
    publisher.publish(case.topic(), b"queued", **PROPERTIES)
    client = case.v3.client(name, far=True, clean=False, **old)
    assert client.message() == sent._replace(dup=True, properties=None)
    assert case.payloads(client, publisher) == [b"queued"]
    client.disconnect()
    client = case.resume(name)
    client.publish(case.topic(), b"own")
    publisher.publish(case.topic(), b"other")
    assert [(m.payload, m.properties) for m in case.heard(client, publisher)] == [(b"other", {"subscription_id": [7]})]


@pytest.mark.slow
def test_a_session_resumed_by_3_1_1_gets_the_servers_expiry(case):
    name = case.id()
    case.client(name, session_expiry=1)
    case.v3.client(name, far=True, clean=False).disconnect()
    case.outlast(1)
    assert case.has_session(name)


@pytest.mark.parametrize("first", [5, 4], ids=["5 then 3.1.1", "3.1.1 then 5"])
def test_a_qos_2_publish_is_completed_in_the_other_version(case, first):
    name, subscriber = case.id(), case.subscriber(case.topic(), far=True)
    clients = [lambda: case.client(name, **PERSISTENT), lambda: case.v3.client(name, far=True, clean=False)]
    before, after = clients if first == 5 else reversed(clients)
    client = before()
    client.expect_id(PUBREC, client.publish(case.topic(), b"once", 2, wait=False))
    client.disconnect()
    client = after()
    client.publish(case.topic(), b"once", 2, dup=True)
    assert case.payloads(subscriber, client) == [b"once"]


@pytest.mark.parametrize("qos", [1, 2])
def test_unacknowledged_messages_are_resent_in_order_on_resume(case, qos):
    """[MQTT-3.3.1-1] [MQTT-4.3.2-3] [MQTT-4.3.3-3] [MQTT-4.4.0-1] [MQTT-4.6.0-1]"""
    name, publisher = case.id(), case.client()
    client = case.subscriber(case.topic(), client_id=name, qos=qos, **PERSISTENT)
    for number in range(5):
        publisher.publish(case.topic(), b"%d" % number, qos, **PROPERTIES)
    sent = [client.take_message() for _ in range(5)]
    client.answer(sent[0])
    client.expect_quiet()
    client.disconnect()
    assert case.heard(case.resume(name), publisher) == [message._replace(dup=True) for message in sent[1:]]


def test_pubrel_is_resent_instead_of_its_publish(case):
    """[MQTT-4.3.3-5] [MQTT-4.3.3-6] [MQTT-4.4.0-1]"""
    name, publisher = case.id(), case.client()
    client = case.subscriber(case.topic(), client_id=name, qos=2, **PERSISTENT)
    publisher.publish(case.topic(), b"m", 2)
    packet_id = client.take_message().packet_id
    client.send(packets.answer(PUBREC, packet_id))
    client.expect_success(PUBREL, packet_id)
    client.disconnect()
    client = case.resume(name)
    client.expect_success(PUBREL, packet_id)
    client.send(packets.answer(PUBCOMP, packet_id))
    assert case.heard(client, publisher) == []


@pytest.mark.parametrize("qos", [1, 2])
def test_a_message_that_the_client_refused_is_not_resent(case, qos):
    """[MQTT-4.4.0-2]"""
    name, publisher = case.id(), case.client()
    client = case.subscriber(case.topic(), client_id=name, qos=qos, **PERSISTENT)
    publisher.publish(case.topic(), b"m", qos)
    client.send(packets.answer(packets.PUBACK if qos == 1 else PUBREC, client.take_message().packet_id, Code.UNSPECIFIED_ERROR))
    client.disconnect()
    assert case.heard(case.resume(name), publisher) == []


@pytest.mark.slow
def test_nothing_is_resent_while_the_connection_lasts(case):
    """[MQTT-4.4.0-1]"""
    client = case.subscriber(case.topic(), **PERSISTENT)
    case.client(far=True).publish(case.topic(), b"m")
    client.take_message()
    time.sleep(3)
    client.expect_quiet()
