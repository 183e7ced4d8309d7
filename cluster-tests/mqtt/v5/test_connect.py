"""Sections 3.1, 3.2 and 4.12: CONNECT and CONNACK, except for sessions and wills."""

import string
import time

import pytest

from case import HOUR, PASSWORD
from case5 import BROKER_PAYLOAD, OVERHEAD, PERSISTENT, REGISTRY_PAYLOAD, SESSIONS
from support import packets
from support.client5 import Code
from support.packets import CLEAN, CONNACK, PING, RESERVED, USER, WILL, WILL_QOS, WILL_RETAIN, Login, Will, packet, text


def test_connack_announces_the_servers_limits(case):
    """It has no Maximum QoS, Shared Subscription Available, Response Information, Server Keep Alive or Authentication Method.

    [MQTT-3.1.2-28] [MQTT-3.1.4-5] [MQTT-3.2.2-1] [MQTT-3.2.2-9] [MQTT-4.12.0-6]
    """
    for name, payload in [("broker", BROKER_PAYLOAD), ("registry", REGISTRY_PAYLOAD), ("device", REGISTRY_PAYLOAD)]:
        for fields in [{}, {"request_response_information": 0}, {"request_response_information": 1, **PERSISTENT}]:
            connack = case.client(login=case.account(name), **fields).connack
            assert (connack.head, connack.properties) == (0, {
                "receive_maximum": 1_024, "topic_alias_maximum": 64, "maximum_packet_size": payload + OVERHEAD,
            })


@pytest.mark.long
@pytest.mark.own_cluster("one", listeners_mqtt_proxy_protocol="optional")
def test_an_optional_proxy_header_does_not_shorten_the_time_for_a_connect(case):
    client = case.dial()
    time.sleep(6)
    client.connect(case.id())


def test_the_first_packet_must_be_a_connect(case):
    """[MQTT-3.1.0-1] [MQTT-3.14.0-1]"""
    for first in [PING, packet(packets.AUTH, b""), packets.disconnect(0, {}), packets.publish("a", properties={})]:
        client = case.dial()
        client.send(first, packets.connect(case.id(), case.login, properties={}))
        client.expect_closed()


def test_another_protocol_name_or_version_is_refused(case):
    """The server cannot know such a client's format, so it uses the CONNACK of 3.1.1. [MQTT-3.1.2-1] [MQTT-3.1.2-2]"""
    client = case.dial()
    client.send_connect(case.id(), name="mqtt")
    client.expect_closed()
    for fields in [{"level": 6}, {"level": 5 | packets.BRIDGE}, {"name": "MQIsdp"}]:
        client = case.v3.dial()
        client.send(packets.connect(case.id(), case.login, properties={}, **fields))
        client.expect_refused(1)


def test_inconsistent_flags_and_fields_are_malformed(case):
    """[MQTT-3.1.2-3] [MQTT-3.1.2-9] [MQTT-3.1.2-11] [MQTT-3.1.2-12] [MQTT-3.1.2-13] [MQTT-3.1.2-16] [MQTT-3.1.2-17]
    [MQTT-3.1.2-18] [MQTT-3.1.2-19] [MQTT-3.1.3-3] [MQTT-3.1.4-1] [MQTT-3.14.0-1]
    """
    will = b"\0" + text("topic") + text("will")
    invalid = [packets.connect(case.id(), flags=CLEAN | flags, more=more, properties={}) for flags, more in [
        (RESERVED, b""), (WILL_QOS, b""), (2 * WILL_QOS, b""), (WILL_RETAIN, b""), (WILL | 3 * WILL_QOS, will), (0, will),
        (WILL, b""), (WILL, b"\0"), (WILL, b"\0" + text("topic")), (WILL, will[1:]), (0, text("user")), (USER, b""),
        (USER, text("user") + text("password")), (USER | packets.PASSWORD, text("user")),
    ]]
    without_client_id = packet(packets.CONNECT, text("MQTT") + b"\5\2\0\x3c\0")
    for sent in [*invalid, without_client_id]:
        client = case.dial()
        client.send(sent)
        client.expect_refused(Code.MALFORMED_PACKET)


def test_invalid_connect_properties_are_refused(case):
    """[MQTT-3.1.4-1] [MQTT-3.2.2-8]"""
    for code, fields in [
        (Code.PROTOCOL_ERROR, {"receive_maximum": 0}),
        (Code.PROTOCOL_ERROR, {"properties": {"maximum_packet_size": 0}}),
        (Code.PROTOCOL_ERROR, {"request_problem_information": 2}),
        (Code.PROTOCOL_ERROR, {"request_response_information": 2}),
        (Code.PROTOCOL_ERROR, {"session_expiry": [1, 1]}),
        (Code.PROTOCOL_ERROR, {"authentication_data": b"without a method"}),
        (Code.PROTOCOL_ERROR, {"will": Will("a", properties={"will_delay": [1, 1]})}),
        (Code.PROTOCOL_ERROR, {"will": Will("a", properties={"response_topic": "#"})}),
        (Code.PROTOCOL_ERROR, {"will": Will("")}),
        (Code.TOPIC_NAME_INVALID, {"will": Will("a/#")}),
        (Code.MALFORMED_PACKET, {"topic_alias": 1}),
        (Code.MALFORMED_PACKET, {"properties": b"\x7f\0"}),
        (Code.MALFORMED_PACKET, {"will": Will("a", properties={"topic_alias": 1})}),
        (Code.MALFORMED_PACKET, {"will": Will("a", properties={"subscription_id": 1})}),
    ]:
        client = case.dial()
        client.send_connect(case.id(), **fields)
        client.expect_refused(code)


def test_a_connect_above_a_limit_is_refused(case):
    """[MQTT-3.1.3-8] [MQTT-3.2.2-7]"""
    for code, sent in [
        (Code.CLIENT_ID_INVALID, packets.connect("x" * 1_025, case.login, properties={})),
        (Code.PACKET_TOO_LARGE, packets.connect(case.id(), case.login, will=Will("x" * 1_025), properties={})),
        (Code.PACKET_TOO_LARGE, packets.connect(case.id(), more=bytes(80_000), properties={})[:20]),
    ]:
        client = case.dial()
        client.send(sent)
        client.expect_refused(code)


def test_a_wrong_or_missing_credential_is_refused(case):
    """The session of that client ID is neither announced nor harmed.

    [MQTT-3.1.4-2] [MQTT-3.2.2-6] [MQTT-3.2.2-7] [MQTT-3.2.2-8] [MQTT-4.13.2-1]
    """
    name, (user, password) = case.offline(), case.login
    for login in [Login(user, "Wrong-Passw0rd-1"), Login(user), Login(None, password), Login(None), Login("nobody", password)]:
        client = case.dial()
        client.send_connect(name, login=login, **PERSISTENT)
        client.expect_refused(Code.BAD_USERNAME_OR_PASSWORD)
    assert case.has_session(name)


def test_disabling_a_registry_disconnects_and_refuses_its_clients(case):
    """[MQTT-3.1.4-2]"""
    login = Login(case.api.registry(case.cluster.folder_id, f"case-{case.number}", password=PASSWORD)["id"], PASSWORD)
    connected = case.client(far=True, login=login)
    case.api.good("POST", f"/iot-devices/v1/registries/{login.user}:disable")
    connected.expect_disconnect(Code.NOT_AUTHORIZED)
    client = case.dial(login=login)
    client.send_connect(case.id())
    client.expect_refused(Code.NOT_AUTHORIZED)


def test_enhanced_authentication_is_refused(case):
    """Even with a valid password. [MQTT-4.12.0-1] [MQTT-4.12.0-4]"""
    for fields in [{}, {"authentication_data": b"first"}, {"login": None}]:
        client = case.dial()
        client.send_connect(case.id(), authentication_method="SCRAM-SHA-256", **fields)
        client.expect_refused(Code.BAD_AUTHENTICATION_METHOD)


def test_packets_after_a_refused_connect_are_ignored(case):
    """[MQTT-3.1.4-6]"""
    subscriber, client = case.subscriber(case.topic()), case.dial()
    refused = packets.connect(case.id(), case.login._replace(password="Wrong-Passw0rd-1"), properties={})
    client.send(refused, packets.publish(case.topic(), b"m", 1, properties={}), PING)
    client.expect_refused(Code.BAD_USERNAME_OR_PASSWORD)
    assert case.heard(subscriber, case.client()) == []


def test_connack_precedes_the_responses_to_pipelined_packets(case):
    """[MQTT-3.2.0-1] [MQTT-3.2.0-2]"""
    client = case.dial()
    client.send(packets.connect(case.id(), case.login, properties={}), packets.subscribe(1, (case.topic(), 0), properties={}))
    assert client.next()[0] == CONNACK
    client.expect_success(packets.SUBACK, 1)
    client.expect_quiet()


def test_client_ids_that_every_server_accepts(case):
    """[MQTT-3.1.3-5]"""
    login, allowed = case.space(), string.digits + string.ascii_letters
    for name in ["a", allowed[:23], allowed[23:46], allowed[46:]]:
        assert "assigned_client_id" not in case.client(name, login=login).connack.properties


@pytest.mark.parametrize("clean", [True, False])
def test_an_empty_client_id_gets_an_assigned_one(case, clean):
    """It names a session like any other. [MQTT-3.1.3-6] [MQTT-3.1.3-7] [MQTT-3.2.2-16]"""
    clients = [case.dial(far=number % 2 == 1) for number in range(4)]
    assert not any(client.connect("", clean=clean, session_expiry=HOUR) for client in clients)
    names = [client.connack.properties["assigned_client_id"] for client in clients]
    assert len(set(names) - {""}) == 4
    clients[0].subscribe(case.topic())
    clients[0].disconnect()
    clients[1].publish(case.topic(), b"queued")
    assert case.resume(names[0]).message().payload == b"queued"
    case.resume(names[2])
    clients[2].expect_disconnect(Code.SESSION_TAKEN_OVER)


@SESSIONS
@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
def test_a_takeover_disconnects_the_earlier_client(case, far, session):
    """[MQTT-3.1.3-2] [MQTT-3.1.4-3] [MQTT-3.14.2-1] [MQTT-3.14.2-2]"""
    name = case.id()
    first, second = case.client(name, **session), case.client(name, far=far, **session)
    first.expect_disconnect(Code.SESSION_TAKEN_OVER)
    third = case.v3.client(name)
    second.expect_disconnect(Code.SESSION_TAKEN_OVER)
    case.client(name, far=far, **session)
    third.expect_closed()


@pytest.mark.slow
def test_a_silent_client_is_disconnected_after_its_keep_alive(case):
    """[MQTT-3.1.2-22] [MQTT-3.2.2-22]"""
    will, watcher = case.watched()
    endless, begun = case.client(keep_alive=0), time.monotonic()
    case.client(keep_alive=2, will=will).expect_disconnect(Code.KEEP_ALIVE_TIMEOUT)
    assert time.monotonic() - begun >= 3
    assert watcher.message().payload == will.payload
    endless.ping()


def test_a_refusal_omits_a_reason_string_that_does_not_fit(case):
    """[MQTT-3.2.2-19] [MQTT-3.2.2-20]"""
    def refusal(**fields):
        client = case.dial()
        client.send_connect(case.id(), login=None, **fields)
        return client.expect_end(CONNACK, Code.BAD_USERNAME_OR_PASSWORD)

    full = refusal(request_problem_information=0)
    assert refusal(maximum_packet_size=full.size) == full
    assert refusal(maximum_packet_size=full.size - 1).properties == {}


def test_no_connack_exceeds_the_clients_maximum_packet_size(case):
    """A maximum too small for the required properties is refused. [MQTT-3.1.2-24] [MQTT-3.2.0-1]"""
    for name, least in [(case.id(), 13), ("", 53)]:
        client = case.dial()
        client.connect(name, maximum_packet_size=least, session_expiry=0xFFFF_FFFF)
        assert "session_expiry" in client.connack.properties
        client = case.dial()
        client.send_connect(name, maximum_packet_size=least - 1)
        client.expect_refused(Code.PACKET_TOO_LARGE)
    client = case.dial()
    client.send_connect(case.id(), maximum_packet_size=4)
    client.expect_closed()
