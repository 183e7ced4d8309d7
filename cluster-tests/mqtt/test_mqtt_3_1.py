"""MQTT 3.1 (protocol name `MQIsdp`), where it differs from 3.1.1."""

import pytest

from case import TRANSPORTS
from support import packets
from support.packets import CONNACK, PUBCOMP, PUBREC, PUBREL, SUBACK, UNSUBACK, V3_1


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_3_1_client_publishes_subscribes_and_has_a_will(case, transport):
    will, other = case.watched()
    client = case.subscriber(case.topic(), qos=2, transport=transport, will=will, **V3_1)
    for qos in range(3):
        other.publish(case.topic(), b"to it", qos)
        client.publish(will.topic, b"from it", qos)
        assert [(m.payload, m.qos) for m in (client.message(), other.message())] == [(b"to it", qos), (b"from it", qos)]
    client.reset()
    assert other.message().payload == will.payload


def test_connack_has_no_session_present_flag(case):
    name = case.id()
    case.subscriber(case.topic(), client_id=name, clean=False).disconnect()
    case.client().publish(case.topic(), b"queued")
    client = case.dial(far=True)
    assert not client.connect(name, clean=False, **V3_1)
    assert client.message().payload == b"queued"


def test_refusals_have_their_return_code(case):
    """Paho's clients retry a refused login with 3.1, and report that second result."""
    for code, name, login in [(4, case.id(), case.login._replace(password="Wrong-Passw0rd-1")), (4, case.id(), None),
                              (2, "", case.login)]:
        client = case.dial()
        client.send(packets.connect(name, login, **V3_1))
        client.expect_refused(code)


def test_a_client_id_may_exceed_23_bytes(case):
    case.client(case.id().ljust(100, "x"), **V3_1).ping()


@pytest.mark.parametrize("sent, response", [
    (packets.subscribe(9, ("a", 0)), SUBACK), (packets.unsubscribe(9, "a"), UNSUBACK), (packets.answer(PUBREL, 9), PUBCOMP),
], ids=["SUBSCRIBE", "UNSUBSCRIBE", "PUBREL"])
def test_dup_is_allowed_on_repeated_requests(case, sent, response):
    client = case.client(**V3_1)
    client.expect_id(PUBREC, client.publish(case.topic(), qos=2, wait=False))
    client.send(bytes([sent[0] | 8]) + sent[1:])
    client.expect_id(response, 9)


def test_a_device_logs_in_and_its_log_shows_it(case):
    login = case.device()
    client = case.dial(login=login)
    client.send(packets.connect(case.id(), login, **V3_1))
    assert client.expect(CONNACK) == b"\0\0"
    client.publish("$me/device/events", b"m")
    assert len(case.logged(login, "connected")) == 1


def test_websocket_accepts_the_subprotocol_of_3_1(case):
    """mqtt.js offers no other for this version."""
    client = case.dial_websocket(protocols="mqttv3.1")
    assert (client.status, client.headers.get("sec-websocket-protocol")) == (101, "mqttv3.1")
    client.connect(case.id(), **V3_1)
