"""Chapter 6: MQTT over WebSocket."""

import pytest

from support import packets
from support.framed import CLOSE, CONTINUED, PING, PONG, TEXT, frame


@pytest.mark.parametrize("offered", ["mqtt", "mqttv3.1, mqtt", "mqtt,other"])
def test_the_server_selects_mqtt(case, offered):
    """[MQTT-6.0.0-4]"""
    client = case.dial_websocket(protocols=offered)
    assert (client.status, client.headers["sec-websocket-protocol"]) == (101, "mqtt")
    client.connect(case.id())
    client.disconnect()
    assert client.others[0][0] == CLOSE


def test_a_client_that_does_not_offer_mqtt_is_refused(case):
    """[MQTT-6.0.0-3]"""
    assert case.dial_websocket(protocols="other").status == 400


@pytest.mark.parametrize("kind", [TEXT, 3])
def test_a_frame_that_is_not_binary_closes(case, kind):
    """[MQTT-6.0.0-1]"""
    will, watcher = case.watched()
    client = case.dial_websocket()
    client.connect(case.id(), will=will)
    client.send_raw(frame(packets.PING, kind))
    client.expect_closed()
    assert watcher.message().payload == will.payload


@pytest.mark.parametrize("size", [1, 2, 7, 125, 1_000])
def test_packets_may_be_cut_anywhere(case, size):
    """[MQTT-6.0.0-2]"""
    subscriber, client = case.subscriber(case.topic(), far=True), case.dial_websocket()
    data = packets.connect(case.id(), case.login)
    data += b"".join(packets.publish(case.topic(), b"%d" % at * 20, 1, at + 1) for at in range(20))
    client.send_raw(b"".join(frame(data[at:at + size]) for at in range(0, len(data), size)))
    assert client.expect(packets.CONNACK) == b"\0\0"
    for at in range(20):
        client.expect_id(packets.PUBACK, at + 1)
    assert [m.payload for m in case.heard(subscriber, client)] == [b"%d" % at * 20 for at in range(20)]


def test_a_message_of_several_frames_with_a_ping_between(case):
    """[MQTT-6.0.0-2]"""
    client = case.dial_websocket()
    data = packets.connect(case.id(), case.login)
    client.send_raw(frame(data[:9], last=False) + frame(b"here", PING) + frame(data[9:], CONTINUED))
    assert client.expect(packets.CONNACK) == b"\0\0"
    client.ping()
    assert client.others == [(PONG, b"here")]


def test_a_session_is_the_same_over_either_door(case):
    """It is taken over, and messages go both ways."""
    name, plain = case.id(), case.subscriber(case.topic("a"), far=True)
    first, second = case.client(name), case.dial_websocket()
    second.connect(name)
    first.expect_closed()
    second.subscribe(case.topic("b"))
    second.publish(case.topic("a"), b"from WebSocket")
    plain.publish(case.topic("b"), b"x" * 70_000)
    assert plain.message().payload == b"from WebSocket"
    assert second.message().payload == b"x" * 70_000
