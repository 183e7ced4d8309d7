"""A bridge on an unreliable uplink: the expiry of what waits, the origin of each message, and the state of the link.

The center is a second broker of the same node.
"""

import contextlib
import json
import signal
import time
from datetime import datetime

import pytest
from integration import WAIT
from servers.mosquitto import Mosquitto
from servers.mqtt_relay import MqttRelay
from servers.webhook import Webhook
from source import PASSWORD, Broker, new_api, unique
from support.client5 import Client5
from support.cluster import Cluster
from support.packets import PUBACK, Login
from support.polling import until
from support.released import LATEST, released_binary

STATE_TOPIC = "$SYS/broker/connection/plant/state"
# The promised 5 s, and time for the test's own steps.
RESUMES_WITHIN = 7


class Uplink(MqttRelay):
    def go_down(self):
        self.closes = 1_000_000
        self.cut()

    def come_up(self):
        self.closes = 0


class MutedUplink(Uplink):
    """After `mute`, the present connections stay open and carry no more responses."""

    def __init__(self, broker):
        super().__init__(broker)
        self._mutes = 0

    def mute(self):
        self._mutes += 1

    def _copy(self, source, sink, counts):
        read, before = source.read, self._mutes

        def read_unless_muted(seconds):
            packet = read(seconds)
            return packet if self._mutes == before else None

        if counts is self.from_broker:
            source.read = read_unless_muted
        super()._copy(source, sink, counts)


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def center(cluster):
    with Broker(cluster) as center:
        yield center


@pytest.fixture(scope="module")
def mosquitto():
    with contextlib.closing(Mosquitto()) as server:
        server.start()
        yield server


def closed_later(stack, thing):
    return stack.enter_context(contextlib.closing(thing))


def address_of(space):
    return space.cluster.nodes[0]["mqtt"]


def client5(stack, address, login=None, *filters):
    client = Client5(address, login, seconds=WAIT)
    stack.callback(client.drop)
    client.connect(unique("five"))
    if filters:
        client.subscribe(*filters)
    return client


def add_user(space, *flags):
    code, _, err = space.cluster.run("user", "add", "plant", "--password", PASSWORD, "--broker", space.id, *flags)
    assert code == 0, err
    return Login(f"{space.id}/plant", PASSWORD)


def add_bridge(site, relay, login=None, *flags):
    """Returns once it has logged in."""
    credentials = ["--username", login.user, "--password", PASSWORD, "--client-id", "plant"] if login else []
    bridge = site.integration("--mqtt", relay.url, *credentials, *flags)
    until("the bridge logs in", lambda: bridge.get("/status").get("protocol"), WAIT, 0.1)
    return bridge


def wait_for_age(integration, seconds):
    def age():
        return float(integration.get("/status").get("backlogAge", "0s").removesuffix("s"))

    until(f"the oldest message is {seconds} s old", lambda: age() > seconds, WAIT, 0.2)


def status_text(integration):
    code, out, err = integration.cluster.run("iot", "integration", "status", integration.id)
    assert code == 0, err
    return out


def publish_commands(stack, site):
    publisher = client5(stack, address_of(site), site.login)
    publisher.publish("door", "open", message_expiry=2)
    publisher.publish("door", "lock", message_expiry=600, user=[("by", "alice")])


def expect_only_the_valid_command(subscriber, integration, delivered):
    message = subscriber.message()
    assert message.payload == b"lock"
    assert 500 < message.properties.pop("message_expiry") <= 598
    assert message.properties == {"user": [("by", "alice")]}
    status = integration.wait_drained()
    assert (status.delivered, status.dead_letters, integration.get("/status").get("expired")) == (delivered, 0, "1")


# --- Expiry


@pytest.mark.parametrize("kind", ["mosquitto", "released", "center"])
def test_a_command_that_expires_during_an_outage_is_not_delivered(request, stack, broker, kind):
    if kind == "mosquitto":
        address, login = request.getfixturevalue("mosquitto").address, None
    else:
        cluster = broker.cluster if kind == "center" else stack.enter_context(Cluster(1, program=released_binary(LATEST)))
        remote = stack.enter_context(Broker(cluster))
        address, login = address_of(remote), add_user(remote)
    relay, subscriber = closed_later(stack, Uplink(address)), client5(stack, address, login, "door")
    bridge = add_bridge(broker, relay, login)
    relay.go_down()
    bridge.wait_error()
    publish_commands(stack, broker)
    wait_for_age(bridge, 3)
    relay.come_up()
    # A center gets the expired command as history.
    expect_only_the_valid_command(subscriber, bridge, delivered=2 if kind == "center" else 1)
    assert bridge.get("/status")["origins"] == ("ACCEPTED" if kind == "center" else "UNSUPPORTED")


def test_an_expired_result_is_republished_only_as_history(stack, broker):
    hook = closed_later(stack, Webhook())
    hook.start()
    broker.integration(*hook.flags(), "--mqtt-topic", "lock")
    subscriber = client5(stack, address_of(broker), broker.login, "lock")
    integration = broker.integration("--republish", "--mqtt-topic", "door", "--transform", '.topic = "lock"')
    integration.cli("pause")
    publish_commands(stack, broker)
    wait_for_age(integration, 3)
    integration.cli("resume")
    expect_only_the_valid_command(subscriber, integration, delivered=2)
    until("the archive has both", lambda: [one.payload for one in hook.received()] == [b"open", b"lock"], WAIT)


def test_the_wait_in_the_socket_of_a_frozen_center_counts(stack, broker):
    frozen = stack.enter_context(Cluster(1))
    center = stack.enter_context(Broker(frozen))
    subscriber = client5(stack, address_of(center), center.login, "door")
    bridge = add_bridge(broker, closed_later(stack, Uplink(address_of(center))), add_user(center))
    frozen.signal(0, signal.SIGSTOP)
    try:
        publish_commands(stack, broker)
        wait_for_age(bridge, 3)
    finally:
        frozen.signal(0, signal.SIGCONT)
    message = subscriber.message()
    assert message.payload == b"lock" and message.properties["message_expiry"] <= 598


def test_the_wait_for_the_rate_counts(stack, broker, mosquitto):
    subscriber = client5(stack, mosquitto.address, None, "door")
    bridge = broker.integration(*mosquitto.flags(), "--max-rate", "1")
    broker.publish("other", ["a", "b", "c", "d"])
    publish_commands(stack, broker)
    expect_only_the_valid_command(subscriber, bridge, delivered=5)


def test_the_time_that_the_site_was_down_counts(stack, mosquitto):
    relay, subscriber = closed_later(stack, Uplink(mosquitto.address)), client5(stack, mosquitto.address, None, "door")
    with Cluster(1) as cluster, Broker(cluster) as site:
        bridge = add_bridge(site, relay)
        relay.go_down()
        bridge.wait_error()
        client5(stack, address_of(site), site.login).publish("door", "open", message_expiry=5)
        expires = time.monotonic() + 5
        cluster.kill()
        until("the command expires", lambda: time.monotonic() > expires, WAIT, 0.2)
        relay.come_up()
        cluster.start()
        bridge.wait("the bridge is back", lambda status: status.state == "RUNNING")
        site.publish("door", ["lock"])
        assert subscriber.message().payload == b"lock"
        assert (bridge.wait_drained().delivered, bridge.get("/status").get("expired")) == (1, "1")


def test_the_wait_of_an_inbound_dead_letter_counts(stack, cluster, registry, mosquitto):
    absent = "are" + registry.device().id[:2:-1]
    bridge = registry.integration(*mosquitto.flags(), "--inbound-topic", "$devices/+/events")
    until("the bridge subscribes", lambda: f"mainstay-{bridge.id} 1 $devices" in mosquitto.log(), WAIT)
    remote, backend = client5(stack, mosquitto.address), client5(stack, address_of(registry), registry.login, "$devices/+/events")
    remote.publish(f"$devices/{absent}/events", "late", message_expiry=2)
    remote.publish(f"$devices/{absent}/events", "valid", message_expiry=600)
    bridge.wait("both are dead letters", lambda status: status.dead_letters == 2)
    bridge.cli("pause")
    bridge.cli("dead-letters replay")
    items = [{"device": {"id": absent, "registryId": registry.id, "name": "imported"}}]
    code, body = new_api(cluster).call("POST", "/mainstay/v1/fleet:import", {"items": items})
    assert code == 200 and "CREATED" in json.dumps(body), body
    wait_for_age(bridge, 3)
    bridge.cli("resume")
    message = backend.message()
    assert message.payload == b"valid" and message.properties["message_expiry"] <= 598


# --- Origins


def test_the_center_keeps_time_and_identity_of_repeated_results(stack, broker, center):
    hook, relay, login = closed_later(stack, Webhook()), closed_later(stack, Uplink(address_of(center))), add_user(center)
    hook.start()
    center.integration(*hook.flags(), "--batch-size", "10", "--batch-cutoff", "10ms")
    bridge = add_bridge(broker, relay, login, "--transform", "{payload: .payload[]}")
    relay.go_down()
    bridge.wait_error()
    client5(stack, address_of(broker), broker.login).publish("oven", '["a","b"]', message_expiry=600)
    published = time.time()
    wait_for_age(bridge, 1)
    relay.drops_pubacks = True
    relay.come_up()
    until("the center has both results", lambda: len(hook.received()) == 2, WAIT)
    relay.drops_pubacks = False
    relay.cut()
    until("the center has the repeats", lambda: len(hook.received()) == 4, WAIT)
    received = hook.received()
    assert received[:2] == received[2:] and received[0].id != received[1].id
    for message in hook.messages():
        assert datetime.fromisoformat(message["event_metadata"]["created_at"]).timestamp() <= published
    assert "keeps times and event IDs" in status_text(bridge)


def test_the_center_knows_the_state_of_the_link(stack, broker, center):
    relay, login = closed_later(stack, Uplink(address_of(center))), add_user(center)
    bridge = add_bridge(broker, relay, login)
    broker.publish("oven", ["180"])
    bridge.wait_drained()
    watcher = client5(stack, address_of(center), login, STATE_TOPIC, "last")
    watcher.publish("last", "no state")
    assert watcher.message().payload == b"1"
    assert watcher.message().topic == "last"
    relay.go_down()
    assert watcher.message().payload == b"0"
    relay.come_up()
    assert watcher.message().payload == b"1"


def test_a_narrow_login_forwards_without_origins_and_learns_the_missing_rule(stack, broker, center):
    relay, subscriber = closed_later(stack, Uplink(address_of(center))), client5(stack, address_of(center), center.login, "oven")
    bridge = add_bridge(broker, relay, add_user(center, "--rule", "allow publish oven"))
    broker.publish("oven", ["180"])
    assert subscriber.message().properties == {}
    until("the status names the rule", lambda: f"publish {STATE_TOPIC}" in status_text(bridge), RESUMES_WITHIN)

    def set_rules(*topics):
        rules = [word for topic in topics for word in ("--rule", f"allow publish {topic}")]
        code, _, err = center.cluster.run("user", "update", "plant", "--broker", center.id, *rules)
        assert code == 0, err

    subscriber.subscribe(STATE_TOPIC)
    set_rules("oven", STATE_TOPIC)
    assert subscriber.message().payload == b"1"
    set_rules("oven")
    assert subscriber.message().payload == b"0"


# --- The link


def test_a_link_that_is_down_blames_nothing_else_and_resumes_soon(stack, broker, mosquitto):
    relay = closed_later(stack, Uplink(mosquitto.address))
    bridge = add_bridge(broker, relay)
    relay.go_down()
    broker.publish("oven", ["180"])
    until("the bridge is stalled", lambda: bridge.get("/status").get("stall"), WAIT, 0.5)
    text = status_text(bridge)
    assert "mqtts://" not in text and "skip" not in text and "the other broker cannot be reached" in text
    relay.come_up()
    assert bridge.wait_drained(RESUMES_WITHIN).delivered == 1


def test_a_connection_that_loses_its_responses_is_replaced_soon_each_time(stack, broker, mosquitto):
    relay = closed_later(stack, MutedUplink(mosquitto.address))
    bridge = add_bridge(broker, relay)
    for count in (1, 2, 3):
        relay.mute()
        broker.publish("oven", ["180"])
        assert bridge.wait_drained(RESUMES_WITHIN).delivered == count


def test_repeated_cuts_make_no_dead_letter(stack, broker, mosquitto):
    relay = closed_later(stack, Uplink(mosquitto.address))
    relay.drops_pubacks = True
    bridge = add_bridge(broker, relay)
    broker.publish("oven", ["180"])
    for count in range(1, 5):
        bridge.wait("the message is sent", lambda status, count=count: status.dead_letters or relay.from_broker[PUBACK] >= count)
        relay.cut()
    relay.drops_pubacks = False
    status = bridge.wait_drained()
    assert (status.delivered, status.dead_letters) == (1, 0)


def test_a_bridge_that_starts_again_during_an_outage_keeps_mqtt_5(stack, broker, mosquitto):
    relay = closed_later(stack, Uplink(mosquitto.address))
    bridge = add_bridge(broker, relay)
    bridge.cli("pause")
    until("the bridge disconnects", lambda: f"Client mainstay-{bridge.id} closed" in mosquitto.log(), WAIT)
    relay.closes = 2
    bridge.cli("resume")
    broker.publish("oven", ["180"])
    bridge.wait_drained()
    assert relay.levels == [5, 5]
