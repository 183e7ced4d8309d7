"""Section 5.4.2: what a client may do. The topics of a registry have rights; a few of them are tried here."""

import pytest

from support import packets
from support.packets import Login


def own(case, login, kind, name="topic"):
    return f"$devices/{login.user}/{kind}/{case.topic(name)}"


@pytest.mark.parametrize("kind", ["commands", "config", "other"])
@pytest.mark.parametrize("qos", [0, 1])
def test_a_device_that_publishes_without_the_right_is_closed(case, kind, qos):
    """[MQTT-3.3.5-2]"""
    login = case.account("device")
    client = case.client(login=login)
    client.send(packets.publish(own(case, login, kind), b"m", qos, 1))
    client.expect_closed()


def test_a_filter_without_the_right_is_answered_0x80(case):
    """The others of the packet stand. [MQTT-3.8.4-5] [MQTT-3.9.3-2]"""
    login = case.account("device")
    client = case.client(login=login)
    asked = [own(case, login, kind) for kind in ("commands", "events", "config", "state")]
    assert client.subscribe(*asked, f"$devices/{'a' * 20}/commands", "$SYS/#") == [1, 0x80, 1, 0x80, 0x80, 0x80]


def test_a_filter_names_devices_of_the_registry_only(case):
    """As the service's. What a kept session subscribed to outlives the device. [MQTT-3.9.3-2]"""
    word, name = "Named-Passw0rd-1", case.id()
    registry = case.api.registry(case.cluster.dev["folder_id"], f"case-{case.number}", password=word)["id"]
    device = case.api.device(registry, "named")["id"]

    def named(whose):
        return [f"$devices/{whose}/events", f"devices/{whose}/state/#", f"$monitoring/{whose}/json"]

    always = ["$devices/+/events/x", "$monitoring/+/json", "an/alias"]
    login = Login(registry, word)
    back_end = case.client(name, far=True, login=login, clean=False)
    assert back_end.subscribe(*named(device), *always) == [1] * 6
    for foreign in [case.account("device").user, "are" + "0" * 17, "no-id"]:
        assert back_end.subscribe(*named(foreign), *always) == [0x80] * 3 + [1] * 3, foreign
    back_end.disconnect()
    case.api.good("DELETE", f"/iot-devices/v1/devices/{device}")
    back_end = case.dial(login=login)
    assert back_end.connect(name, clean=False), "the session is still there"
    assert back_end.subscribe(*named(device), *always) == [0x80] * 3 + [1] * 3
    items = [{"device": {"id": device, "registryId": registry}}, {"password": {"id": device, "password": word}}]
    case.api.good("POST", "/mainstay/v1/fleet:import", {"items": items})
    assert back_end.subscribe(*named(device)) == [1] * 3
    case.client(far=True, login=Login(device, word)).publish("$me/device/events", b"back")
    # Before it there is what the monitoring tells of the login.
    assert all("$monitoring" in message.topic for message in back_end.until(b"back"))


@pytest.mark.parametrize("payload, expected", [(b"kept", [b"kept"]), (b"", [])], ids=["a payload", "empty"])
def test_a_permanent_topic_keeps_its_last_message_whatever_retain_says(case, payload, expected):
    """Ours, as the service's. [MQTT-3.3.1-8]"""
    login = case.account("device")
    device, registry = case.client(login=login), case.client(far=True, login=case.account("registry"))
    topic, end = own(case, login, "state"), own(case, login, "events", "end")
    device.publish(topic, b"old", retain=True)
    device.publish(topic, payload, retain=False)
    registry.subscribe(topic, end)
    device.publish(end, b"end")
    assert [(m.payload, m.retain) for m in registry.until(b"end")] == [(one, True) for one in expected]


def test_retain_is_ignored_on_the_other_topics_of_a_registry(case):
    """Ours, as the service's."""
    login = case.account("device")
    device, registry = case.client(login=login), case.client(far=True, login=case.account("registry"))
    topic, end = own(case, login, "events"), own(case, login, "events", "end")
    device.publish(topic, b"passing", retain=True)
    registry.subscribe(topic, end)
    device.publish(end, b"end")
    assert registry.until(b"end") == []


def test_spaces_do_not_see_one_another(case):
    """The same topic in two brokers."""
    one, other = case.space(), case.space()
    here, there = case.client(login=one), case.client(login=other, far=True)
    here.subscribe("#")
    there.publish("a", b"there", retain=True)
    there.publish("a", b"there")
    case.client(login=one, far=True).publish("a", b"here")
    assert here.message().payload == b"here"
    here.expect_quiet()
