"""Mosquitto's bridge protocol: the top bit of the protocol level, and the state topic."""

import pytest

from support import packets
from support.packets import BRIDGE, Will

LEVELS = pytest.mark.parametrize("bridge", [{"level": 4 | BRIDGE}, {"name": "MQIsdp", "level": 3 | BRIDGE}], ids=["3.1.1", "3.1"])


@LEVELS
@pytest.mark.parametrize("clean", [True, False])
def test_a_bridge_gets_retain_as_published_and_no_echo(case, bridge, clean):
    client, other = case.subscriber(case.topic(), qos=2, clean=clean, **bridge), case.subscriber(case.topic(), far=True, qos=2)
    for qos in range(3):
        client.publish(case.topic(), b"from the bridge", qos)
        assert other.message().payload == b"from the bridge"
        for retain in (True, False):
            other.publish(case.topic(), b"to the bridge", qos, retain)
            assert not other.message().retain
            message = client.message()
            assert (message.payload, message.retain) == (b"to the bridge", retain)
    assert case.heard(client, other) == []


@LEVELS
def test_a_resumed_bridge_session_keeps_both_options(case, bridge):
    name, other = case.id(), case.client()
    case.subscriber(case.topic(), client_id=name, clean=False, **bridge).disconnect()
    other.publish(case.topic(), b"queued", retain=True)
    client = case.client(name, far=True, clean=False, **bridge)
    client.publish(case.topic(), b"own")
    assert [(m.payload, m.retain) for m in case.heard(client, other)] == [(b"queued", True)]


def test_a_bridge_reports_its_state_with_a_retained_message_and_a_will(case):
    """The packets of a Mosquitto bridge with its default settings."""
    name = f"site.{case.id()}"
    state = f"$SYS/broker/connection/{name}/state"
    watcher = case.subscriber(state, far=True)
    client = case.client(name, clean=False, level=4 | BRIDGE, will=Will(state, b"0", 1, True))
    client.publish(state, b"1", retain=True)
    assert watcher.message().payload == b"1"
    client.reset()
    assert watcher.message().payload == b"0"
    message = case.subscriber(state).message()
    assert (message.payload, message.retain) == (b"0", True)


def test_only_the_state_topics_of_sys_are_open_and_only_in_brokers(case):
    filters = ["$SYS/broker/connection/+/state", "$SYS/broker/connection/#", "$SYS/#", "$SYS/broker/#", "$SYS/+/connection/#"]
    assert case.client(login=case.space()).subscribe(*filters) == [1, 1, 0x80, 0x80, 0x80]
    assert case.client(login=case.account("registry")).subscribe(*filters) == [0x80] * 5
    for name, topic in [("broker", "$SYS/broker/connection/a/other"), ("broker", "$SYS/broker/uptime"),
                        ("broker", "$SYS/broker/connection/state"), ("registry", "$SYS/broker/connection/a/state"),
                        ("device", "$SYS/broker/connection/a/state")]:
        client = case.client(login=case.account(name))
        client.send(packets.publish(topic, b"1", 1))
        client.expect_closed()
