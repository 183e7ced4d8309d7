"""Sections 3.1.2.5, 3.1.3.2 and 3.14: wills, their properties and their delay."""

import time

import pytest

from case import HOUR, MARGIN
from case5 import PERSISTENT, PROPERTIES, SESSIONS
from support import packets
from support.client5 import Code
from support.packets import RETAIN_AS_PUBLISHED, Will

# Longer than any test, so only the end of the session publishes such a will.
NEVER = {"will_delay": 3_600}


def assert_no_will(case, watcher, name):
    """The next will that the watcher gets is that of a later connection with the same client ID."""
    case.client(name, will=Will(case.topic("will"), b"later", 1)).reset()
    assert watcher.until(b"later") == []


@SESSIONS
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_will_is_published_once_with_its_properties(case, qos, session):
    """[MQTT-3.1.2-7] [MQTT-3.1.2-8] [MQTT-3.1.2-10] [MQTT-3.1.2-12] [MQTT-3.1.3-1] [MQTT-3.1.3-10]"""
    will, watcher = case.watched(qos=qos, properties={**PROPERTIES, "will_delay": 0})
    name, old = case.id(), case.v3.subscriber(will.topic)
    case.client(name, will=will, **session).reset()
    message = watcher.message()
    assert (message.topic, message.payload, message.qos, message.properties) == (will.topic, will.payload, qos, PROPERTIES)
    assert old.message().payload == will.payload
    assert_no_will(case, watcher, name)


@pytest.mark.parametrize("delay", [0, 1])
@pytest.mark.parametrize("retain", [False, True])
def test_a_will_is_retained_if_its_flag_says_so(case, retain, delay):
    """[MQTT-3.1.2-14] [MQTT-3.1.2-15]"""
    will = Will(case.topic(), qos=1, retain=retain, properties={**PROPERTIES, "will_delay": delay})
    watcher = case.subscriber(will.topic, qos=1 | RETAIN_AS_PUBLISHED)
    case.client(will=will, **PERSISTENT).reset()
    assert watcher.message().retain == retain
    late = case.heard(case.subscriber(will.topic), case.client())
    assert [(m.retain, m.properties) for m in late] == [(True, PROPERTIES)] * retain


@pytest.mark.parametrize("properties", [{}, NEVER], ids=["immediate", "delayed"])
def test_a_normal_disconnect_discards_the_will(case, properties):
    """[MQTT-3.1.2-10] [MQTT-3.14.4-3]"""
    will, watcher = case.watched(qos=1, properties=properties)
    name = case.id()
    case.client(name, will=will, **PERSISTENT).disconnect()
    assert_no_will(case, watcher, name)


def test_a_disconnect_with_another_reason_publishes_the_will(case):
    """[MQTT-3.1.2-8]"""
    will, watcher = case.watched()
    for code in (Code.DISCONNECT_WITH_WILL, Code.UNSPECIFIED_ERROR, Code.PACKET_TOO_LARGE):
        case.client(will=will).disconnect(code)
        assert watcher.message().payload == will.payload


def test_a_disconnect_may_not_make_a_session_persistent(case):
    """Section 3.14.2.2.2: it is a protocol error, so the will is published."""
    will, watcher = case.watched()
    name = case.id()
    client = case.client(name, will=will)
    client.send(packets.disconnect(0, {"session_expiry": HOUR}))
    client.expect_disconnect(Code.PROTOCOL_ERROR)
    assert watcher.message().payload == will.payload
    assert not case.has_session(name)


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["reset", "disconnect with will"])
def test_a_delayed_will_is_published_once_after_its_delay(case, ending):
    """Its expiry counts from then, and the session stays. [MQTT-3.1.2-8] [MQTT-3.1.2-10]"""
    will, watcher = case.watched(qos=1, properties={**PROPERTIES, "will_delay": 3, "message_expiry": 100})
    name = case.id()
    client, begun = case.client(name, will=will, **PERSISTENT), time.monotonic()
    if ending == "reset":
        client.reset()
    else:
        client.disconnect(Code.DISCONNECT_WITH_WILL)
    properties = watcher.message().properties
    late = time.monotonic() - begun - 3
    assert late >= 0
    assert 100 - late - 1 <= properties.pop("message_expiry") <= 100
    assert properties == PROPERTIES
    case.resume(name).disconnect()
    assert_no_will(case, watcher, name)


@pytest.mark.slow
@pytest.mark.parametrize("version", [5, 4])
def test_resuming_the_session_cancels_a_delayed_will(case, version):
    """A later will with the same delay is the first to arrive. [MQTT-3.1.3-9]"""
    will, watcher = case.watched(qos=1, properties={"will_delay": MARGIN})
    name = case.id()
    client = case.client(name, will=will, **PERSISTENT)
    client.disconnect(Code.DISCONNECT_WITH_WILL)
    assert (case if version == 5 else case.v3).dial(far=True).connect(name, clean=False)
    case.client(will=will._replace(payload=b"other"), **PERSISTENT).reset()
    watcher.seconds += MARGIN
    assert watcher.until(b"other") == []
    assert_no_will(case, watcher, name)


@pytest.mark.parametrize("properties, clean, published", [({}, False, True), (NEVER, False, False), (NEVER, True, True)],
                         ids=["no delay", "delay and resume", "delay and clean start"])
def test_a_takeover_publishes_the_will_unless_it_resumes_within_the_delay(case, properties, clean, published):
    """[MQTT-3.1.2-8] [MQTT-3.1.3-9]"""
    will, watcher = case.watched(qos=1, properties=properties)
    name = case.id()
    first = case.client(name, will=will, **PERSISTENT)
    case.client(name, far=True, clean=clean, session_expiry=HOUR)
    first.expect_disconnect(Code.SESSION_TAKEN_OVER)
    if published:
        assert watcher.message().payload == will.payload
    assert_no_will(case, watcher, name)


@pytest.mark.slow
@pytest.mark.parametrize("expiry", [0, 2])
def test_a_will_is_published_when_the_session_expires_before_its_delay(case, expiry):
    """As reported in https://github.com/eclipse-mosquitto/mosquitto/issues/1401. [MQTT-3.1.2-8] [MQTT-4.1.0-2]"""
    will, watcher = case.watched(qos=1, properties=NEVER)
    name = case.id()
    client, begun = case.client(name, will=will, session_expiry=expiry), time.monotonic()
    client.reset()
    assert watcher.message().payload == will.payload
    assert time.monotonic() - begun >= expiry
    assert not case.has_session(name)


@pytest.mark.parametrize("ending", ["clean start", "expiry 0 in DISCONNECT"])
def test_ending_the_session_publishes_a_delayed_will(case, ending):
    """[MQTT-3.1.2-8]"""
    will, watcher = case.watched(qos=1, properties=NEVER)
    name = case.id()
    client = case.client(name, will=will, **PERSISTENT)
    if ending == "clean start":
        client.disconnect(Code.DISCONNECT_WITH_WILL)
        assert case.heard(watcher, case.client()) == []
        case.client(name, far=True)
    else:
        client.disconnect(Code.DISCONNECT_WITH_WILL, session_expiry=0)
    assert watcher.message().payload == will.payload
    assert_no_will(case, watcher, name)


@pytest.mark.slow
def test_a_delayed_will_is_dropped_if_its_password_is_deleted(case):
    revoked, other = case.device(), case.account("device")
    watcher = case.client(far=True, login=case.account("registry"))
    watcher.subscribe(f"$devices/+/events/{case.topic()}")
    passwords = f"/iot-devices/v1/devices/{revoked.user}/passwords"
    password = case.api.get(passwords)["passwords"][0]["id"]
    will = Will(f"$me/device/events/{case.topic()}", b"revoked", 1, properties={"will_delay": MARGIN})
    case.client(login=revoked, will=will, **PERSISTENT).disconnect(Code.DISCONNECT_WITH_WILL)
    case.api.good("DELETE", f"{passwords}/{password}")
    case.client(login=other, will=will._replace(payload=b"other"), **PERSISTENT).reset()
    watcher.seconds += MARGIN
    assert watcher.until(b"other") == []


def test_a_delayed_will_is_queued_for_an_offline_session(case):
    will, watcher = case.watched(qos=1, properties={**PROPERTIES, "will_delay": 1})
    name = case.offline(will.topic)
    case.client(will=will, **PERSISTENT).reset()
    watcher.message()
    assert case.resume(name).message().properties == PROPERTIES
