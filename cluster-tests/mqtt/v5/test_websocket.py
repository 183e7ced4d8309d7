"""Chapter 6: MQTT 5 over WebSocket."""

import pytest

from case5 import PROPERTIES
from support import packets
from support.framed import TEXT, frame


def test_the_subprotocol_is_mqtt(case):
    """[MQTT-6.0.0-3] [MQTT-6.0.0-4]"""
    assert case.dial_websocket(protocols="other").status == 400
    client = case.dial_websocket(protocols="other, mqtt")
    assert (client.status, client.headers["sec-websocket-protocol"]) == (101, "mqtt")
    client.connect(case.id())


def test_a_text_frame_closes_the_connection(case):
    """[MQTT-6.0.0-1]"""
    will, watcher = case.watched()
    client = case.client(transport="ws", will=will)
    client.send_raw(frame(packets.PING, TEXT))
    client.expect_closed()
    assert watcher.message().payload == will.payload


@pytest.mark.parametrize("size", [1, 7, 1_000])
def test_frames_may_split_packets_anywhere(case, size):
    """[MQTT-6.0.0-2]"""
    subscriber, client = case.subscriber(case.topic(), far=True), case.dial_websocket()
    data = packets.connect(case.id(), case.login, properties={"receive_maximum": 5})
    data += b"".join(packets.publish(case.topic(), b"m", 1, packet_id, properties=PROPERTIES) for packet_id in (1, 2, 3))
    client.send_raw(b"".join(frame(data[at:at + size]) for at in range(0, len(data), size)))
    client.expect(packets.CONNACK)
    for packet_id in (1, 2, 3):
        client.expect_success(packets.PUBACK, packet_id)
        assert subscriber.message().properties == PROPERTIES
