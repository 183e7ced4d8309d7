"""What common programs expect of a server with its default settings."""

import pytest

from support import packets
from support.packets import PUBACK, Will


@pytest.mark.parametrize("name, window", [("broker", 1_024), ("registry", 1_024), ("device", 128)])
def test_a_back_end_that_acknowledges_late_gets_a_large_window(case, name, window):
    """Telegraf acknowledges batches of 1,000 messages. Devices keep the small window."""
    device = case.account("device").user
    source, prefix = {
        "broker": ("broker", ""), "registry": ("device", f"$devices/{device}/events/"),
        "device": ("registry", f"$devices/{device}/commands/"),
    }[name]
    topic, ids = prefix + case.topic(), range(1, window + 11)
    subscriber, publisher = case.client(login=case.account(name), clean=False), case.client(far=True, login=case.account(source))
    subscriber.subscribe(topic)
    publisher.send(*(packets.publish(topic, b"%d" % packet_id, 1, packet_id) for packet_id in ids))
    for packet_id in ids:
        publisher.expect_id(PUBACK, packet_id)
    batch = [subscriber.take_message() for _ in range(window)]
    subscriber.expect_quiet()
    subscriber.send(*(packets.answer(PUBACK, message.packet_id) for message in batch))
    assert [int(message.payload) for message in batch + [subscriber.message() for _ in range(10)]] == list(ids)


def test_a_broker_retains_and_queues_a_large_device_list(case):
    """Zigbee2MQTT publishes 280,000 bytes for about 75 devices."""
    name, payload = case.id(), b"x" * 280_000
    case.subscriber(case.topic(), client_id=name, clean=False).disconnect()
    case.client().publish(case.topic(), payload, retain=True)
    assert case.client(name, far=True, clean=False).message().payload == payload
    assert case.subscriber(case.topic(), far=True).message().payload == payload


def test_a_registry_keeps_the_payload_limit_of_256_kib(case):
    client, topic = case.client(login=case.account("device")), f"$me/device/events/{case.topic()}"
    client.publish(topic, bytes(262_144))
    client.publish(topic, bytes(262_145), wait=False)
    client.expect_closed()


@pytest.mark.parametrize("path", ["/", "/ws", "/mqtt/"])
@pytest.mark.parametrize("transport", ["ws", "wss"])
def test_websocket_is_served_at_any_path(case, transport, path):
    client = case.dial(transport=transport, path=path)
    assert client.status == 101
    client.connect(case.id())


@pytest.mark.parametrize("transport", ["ws", "wss"])
def test_a_websocket_request_may_have_32_kib(case, transport):
    client = case.dial(transport=transport, cookie="x" * 32_000)
    assert client.status == 101
    client.connect(case.id())
    assert case.dial(transport=transport, cookie="x" * 32_768).status == 431


def test_a_dropped_will_is_in_the_devices_log(case):
    """The device still connects, in every version."""
    login = case.device()
    for topic, version in [("tele/v311/LWT", {}), ("tele/v31/LWT", packets.V3_1), ("tele/v5/LWT", {"properties": {}})]:
        client = case.dial()
        client.send(packets.connect(case.id(), login, will=Will(topic), **version))
        assert client.expect(packets.CONNACK)[:2] == b"\0\0"
        [line] = case.logged(login, topic)
        assert "will" in line
