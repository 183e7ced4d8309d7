"""A bridge sends the retained messages that were there before it, as Mosquitto's does."""

import contextlib
import time

import pytest
from integration import WAIT
from servers.mosquitto import Mosquitto
from source import WINDOW, unique
from support import packets
from support.client import Mqtt
from support.client5 import Client5
from support.polling import until

# More than a bridge copies while its remote is down.
MANY = 7_000


@contextlib.contextmanager
def running_mosquitto(*settings):
    with contextlib.closing(Mosquitto(settings)) as server:
        server.start()
        yield server


@pytest.fixture
def remote():
    with running_mosquitto() as server:
        yield server


def client_of(mosquitto):
    return Mqtt({"mqtt": mosquitto.address}, unique("client"), seconds=WAIT)


def retain(client, values):
    items = list(values.items())
    for start in range(0, len(items), WINDOW):
        window = list(enumerate(items[start : start + WINDOW], 1))
        client.send(*(packets.publish(topic, payload, 1, number, retain=True) for number, (topic, payload) in window))
        for number, _ in window:
            client.expect_id(packets.PUBACK, number)


def retained_at(mosquitto):
    client = client_of(mosquitto)
    client.subscribe("#", qos=0)
    client.publish("end", "end", qos=0)
    messages = client.receive_until("end")
    client.disconnect()
    return {one.topic: one.payload for one in messages if one.retain}


def wait_retained(mosquitto, expected):
    until(lambda: f"the remote retains {expected}: {retained_at(mosquitto)}", lambda: retained_at(mosquitto) == expected, 20, 0.1)


@pytest.mark.parametrize("site", ["mosquitto", "mainstay"])
def test_a_new_bridge_sends_the_present_values(site, broker, remote):
    values = {"plant/oven": b"180", "plant/door": b"closed"}
    if site == "mainstay":
        retain(broker.client(), values | {"other": b"local"})
        broker.integration(*remote.flags(), "--mqtt-topic", "plant/#")
        wait_retained(remote, values)
        return
    with running_mosquitto() as control:
        retain(client_of(control), values | {"other": b"local"})
        control.stop()
        control.settings += ["connection uplink", f"address {remote.address}", "notifications false", "topic plant/# out 1"]
        control.start()
        wait_retained(remote, values)


def test_a_copy_has_its_properties_and_the_rest_of_its_expiry(cluster, broker, remote):
    publisher, subscriber = Client5(cluster.nodes[0]["mqtt"], broker.login, seconds=WAIT), Client5(remote.address, seconds=20)
    publisher.connect(unique("publisher"))
    subscriber.connect(unique("subscriber"))
    subscriber.subscribe("#")
    publisher.publish("valid", "open", retain=True, message_expiry=600, content_type="text/plain")
    publisher.publish("expired", "open", retain=True, message_expiry=1)
    published = time.monotonic()
    until("the shorter interval is over", lambda: time.monotonic() > published + 2, WAIT)
    broker.integration(*remote.flags(), "--mqtt-topic", "#")
    message = subscriber.message()
    assert (message.topic, message.properties["content_type"]) == ("valid", "text/plain")
    assert 500 < message.properties["message_expiry"] < 600
    assert retained_at(remote) == {"valid": b"open"}


def test_added_filters_and_send_retained_go_through_the_transform(cluster, broker, remote):
    retain(broker.client(), {"a": b"1", "b": b"2"})
    bridge = broker.integration(*remote.flags(), "--mqtt-topic", "a", "--transform", '.topic = "site/" + .topic')
    wait_retained(remote, {"site/a": b"1"})
    retain(client_of(remote), {"site/a": b"restored"})
    bridge.cli("update", "--mqtt-topic", "a", "--mqtt-topic", "b")
    wait_retained(remote, {"site/a": b"restored", "site/b": b"2"})
    bridge.cli("send-retained")
    wait_retained(remote, {"site/a": b"1", "site/b": b"2"})

    other = broker.integration("--republish", "--mqtt-topic", "unused", "--transform", '.topic = "elsewhere"')
    code, _, error = cluster.run("integration", "send-retained", other.id)
    assert code != 0 and "only an MQTT bridge" in error


def test_a_value_that_the_bridge_also_fetches_is_not_sent_over_a_newer_one(broker, remote):
    local = broker.client()
    retain(local, {"up": b"ours", "down": b"older"})
    local.subscribe("down")
    retain(client_of(remote), {"down": b"old"})
    bridge = broker.integration(*remote.flags(), "--mqtt-topic", "#", "--inbound-topic", "down")
    local.receive_until("old")
    wait_retained(remote, {"up": b"ours", "down": b"old"})
    bridge.wait_drained()

    bridge.cli("pause")
    retain(client_of(remote), {"down": b"new"})
    bridge.cli("send-retained")
    assert bridge.wait("the values are copied", lambda status: status.backlog_messages).backlog_messages == 1
    bridge.cli("resume")
    bridge.wait_drained()
    assert retained_at(remote) == {"up": b"ours", "down": b"new"}


def test_a_retried_copy_does_not_replace_a_newer_value(broker, remote):
    """A dead letter stands for any copy that is sent after a later message of its topic."""
    remote.stop()
    retain(broker.client(), {"door": b"open"})
    bridge = broker.integration(*remote.flags(), "--mqtt-topic", "door")
    (copy,) = until("the copy waits", lambda: bridge.get("/blockingMessages").get("messages"), 20)
    bridge.cli("skip", "--number", str(copy.get("number", 0)))
    remote.start()
    retain(broker.client(), {"door": b"closed"})
    wait_retained(remote, {"door": b"closed"})
    bridge.cli("dead-letters replay")
    bridge.wait("the copy is discarded", lambda status: status.filtered == 1)
    assert retained_at(remote) == {"door": b"closed"}


def test_many_values_wait_outside_the_backlog_and_survive_a_crash(cluster, broker, remote):
    values = {f"meters/{number:04}": b"old" for number in range(MANY)}
    retain(broker.client(), values)
    remote.stop()
    bridge = broker.integration(*remote.flags(), "--mqtt-topic", "meters/#")
    bridge.wait("copies wait", lambda status: status.backlog_messages >= 4_096, 20)
    # Some of these topics are copied already, and some are not.
    changed = dict.fromkeys(list(values)[::100], b"new")
    retain(broker.client(), changed)
    assert bridge.status().backlog_messages < MANY
    cluster.kill()
    remote.start()
    cluster.start()
    until("the remote has the newest values", lambda: retained_at(remote) == values | changed, WAIT, 0.5)
