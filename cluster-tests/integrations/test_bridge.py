"""The MQTT bridge, against a real Mosquitto and against a second Mainstay."""

import base64
import contextlib
import json
import os
import signal
import subprocess
import time

import pytest
from integration import WAIT
from servers.mosquitto import Mosquitto
from servers.mqtt_relay import MqttRelay
from source import PASSWORD, Broker, Registry, new_api, unique
from support import admin, packets
from support.client import Mqtt
from support.client5 import Client5
from support.cluster import Cluster
from support.packets import PUBACK, PUBLISH, SUBSCRIBE
from support.polling import until
from support.ports import free_port

BRIDGE_311 = 4 | packets.BRIDGE
# The protocol levels that the remote refuses, by the level that the bridge must end up with.
REFUSED = {5: [], BRIDGE_311: [5], 4: [5, BRIDGE_311]}
PROPERTIES = {"content_type": "text/plain", "response_topic": "replies", "correlation_data": b"\0\1",
              "user": [("b", "1"), ("a", "2")]}


@pytest.fixture
def closing():
    with contextlib.ExitStack() as stack:
        yield lambda thing: stack.enter_context(contextlib.closing(thing))


@pytest.fixture
def start_mosquitto(closing):
    def start(*settings):
        server = closing(Mosquitto(settings))
        server.start()
        return server

    return start


@pytest.fixture
def mosquitto(start_mosquitto):
    return start_mosquitto()


def numbered(count, start=0):
    return [str(number).encode() for number in range(start, start + count)]


def payloads(messages):
    return [message.payload for message in messages]


def firsts(items):
    return list(dict.fromkeys(items))


def remote_client(mosquitto):
    return Mqtt({"mqtt": mosquitto.address}, unique("remote"), seconds=WAIT)


def client5(address, login=None):
    client = Client5(address, login, seconds=WAIT)
    client.connect(unique("five"))
    return client


def subscribed(client, *filters):
    assert client.subscribe(*filters) == [1] * len(filters)
    return client


def wait_subscribed(mosquitto, integration, remote_filter, times=1):
    line = f"mainstay-{integration.id} 1 {remote_filter}\n"
    until(lambda: f"{line!r} in {mosquitto.log()}", lambda: mosquitto.log().count(line) >= times, WAIT)


def refused_inbound(cluster):
    return admin.counted(cluster.nodes[0], "mainstay_integration_inbound_messages_total", "result").get("refused", 0)


def failure_of_test(integration):
    code, out, err = integration.cluster.run("iot", "integration", "test", integration.id)
    assert code != 0, out
    return out + err


# --- Both directions


def test_outbound_messages_keep_their_order_at_every_qos(broker, mosquitto):
    integration = broker.integration(*mosquitto.flags(), "--mqtt-topic", "out/#")
    broker.publish("other", ["not selected"])
    broker.publish("out/a", numbered(1_500))
    client = broker.client()
    for qos in 0, 2:
        client.publish("out/b", f"qos {qos}", qos)
    integration.wait("all are delivered", lambda status: status.delivered == 1_502)
    expected = [("out/a", payload) for payload in numbered(1_500)] + [("out/b", b"qos 0"), ("out/b", b"qos 2")]
    assert [(one.topic, one.payload) for one in mosquitto.received()] == expected


def test_prefixes_retain_and_properties_in_both_directions(cluster, broker, mosquitto):
    integration = broker.integration(*mosquitto.flags(), "--mqtt-topic", "here/up/#", "--mqtt-topic", "plain", "--inbound-topic",
                                     "here/down/#", "--local-prefix", "here/", "--remote-prefix", "sites/7/")
    wait_subscribed(mosquitto, integration, "sites/7/down/#")
    local, remote = client5(cluster.nodes[0]["mqtt"], broker.login), client5(mosquitto.address)
    for publisher, topic, subscriber, mapped in [
        (local, "here/up/a", remote, "sites/7/up/a"),
        (local, "plain", remote, "plain"),
        (remote, "sites/7/down/b", local, "here/down/b"),
    ]:
        subscriber.subscribe(mapped)
        publisher.publish(topic, b"\0\xff", retain=True, message_expiry=600, **PROPERTIES)
        live = subscriber.message()
        subscriber.subscribe(mapped)
        for message, is_retained in (live, False), (subscriber.message(), True):
            assert (message.topic, message.payload, message.retain) == (mapped, b"\0\xff", is_retained)
            assert 500 < message.properties.pop("message_expiry") <= 600
            assert message.properties == PROPERTIES


def test_inbound_messages_keep_the_order_of_each_topic(broker, mosquitto):
    wait_subscribed(mosquitto, broker.integration(*mosquitto.flags(), "--inbound-topic", "in/#"), "in/#")
    subscriber, remote = subscribed(broker.client(), "#"), remote_client(mosquitto)
    for number in range(1_000):
        remote.publish(f"in/{number % 10}", str(number), qos=number % 2)
    messages = subscriber.receive(1_000)
    for topic in range(10):
        assert payloads(one for one in messages if one.topic == f"in/{topic}") == numbered(1_000)[topic::10]


@pytest.mark.parametrize("level", REFUSED)
def test_overlapping_filters_make_no_loop(broker, mosquitto, closing, level):
    relay = closing(MqttRelay(mosquitto.address, REFUSED[level]))
    integration = broker.integration("--mqtt", relay.url, "--mqtt-topic", "#", "--inbound-topic", "#")
    wait_subscribed(mosquitto, integration, "#")
    subscriber, remote = subscribed(broker.client(), "#"), remote_client(mosquitto)
    seen = []
    # Each message would follow an echo of the one before it.
    for number in range(3):
        broker.publish("t", [f"local {number}"])
        integration.wait_drained()
        remote.publish("t", f"remote {number}")
        seen += payloads(subscriber.receive_until(f"remote {number}"))
    integration.wait_drained()
    once = [f"{side} {number}".encode() for number in range(3) for side in ("local", "remote")]
    assert relay.levels == [level]
    assert payloads(mosquitto.received()) == once
    # An ordinary client of MQTT 3.1.1 cannot refuse its own messages.
    assert seen == [copy for one in once for copy in [one] * (2 if level == 4 and one.startswith(b"local") else 1)]


def test_connection_events_have_a_topic_under_the_remote_prefix(registry, mosquitto):
    integration = registry.integration(*mosquitto.flags(), "--connection-events", "--remote-prefix", "site/")
    device = registry.device()
    device.client("pump").disconnect()
    integration.wait("both events are delivered", lambda status: status.delivered == 2)
    received = mosquitto.received()
    assert [one.topic for one in received] == ["site/mainstay/connections"] * 2
    events = [json.loads(one.payload) for one in received]
    assert [(one["event"], one["device_id"], one["client_id"]) for one in events] == [
        ("connected", device.id, "pump"), ("disconnected", device.id, "pump")]
    assert events[0]["id"] != events[1]["id"] and all(one["time"].endswith("Z") for one in events)


def test_the_test_command_leaves_the_session_alone(broker, mosquitto):
    integration = broker.integration(*mosquitto.flags(), "--mqtt-topic", "out/#", "--inbound-topic", "in/#")
    wait_subscribed(mosquitto, integration, "in/#")
    response = json.dumps(integration.cli("test"))
    assert "MQTT 5" in response and "granted the subscriptions" in response and "acknowledged the sample" in response
    assert [one.topic for one in mosquitto.received()] == ["mainstay/test"]
    subscriber = subscribed(broker.client(), "in/#")
    remote_client(mosquitto).publish("in/a", "after")
    assert payloads(subscriber.receive()) == [b"after"]
    assert mosquitto.log().count(f" as mainstay-{integration.id} ") == 1


@pytest.mark.parametrize(("kind", "flags", "expected"), [
    ("broker", "--mqtt http://127.0.0.1:PORT", "mqtt.url: expected the scheme mqtt:// or mqtts://"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT/path", "mqtt.url: expected no path"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --password hidden-1", "mqtt.password: needs a username"),
    ("broker", "--mqtt mqtt://a:hidden-1@127.0.0.1:PORT --password hidden-2", "mqtt.password: is in the URL too"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --remote-prefix a/+/", "mqtt.remote_prefix:"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic a/#/b", "is not a valid filter"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic $SYS/#", "must not begin with $"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic a/# --local-prefix b/", "must begin with the local prefix"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic # --remote-prefix site", "which is not a valid filter"),
    ("broker", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic # --remote-prefix $share/g/", "cannot share a subscription"),
    ("registry", "--mqtt mqtt://127.0.0.1:PORT --inbound-topic #", "must begin with $devices/ or $registries/"),
    ("registry", "--mqtt mqtt://127.0.0.1:PORT --local-prefix site/", "mqtt.local_prefix:"),
])
def test_invalid_settings_are_refused(cluster, request, kind, flags, expected):
    source, flags = request.getfixturevalue(kind), flags.replace("PORT", str(free_port())).split()
    code, _, err = cluster.run("iot", "integration", "create", "--name", "invalid", *source.flags, *flags)
    assert code != 0 and expected in err and "hidden" not in err, err


# --- TLS and credentials


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    """NAME.crt and NAME.key of `ca`, of `server` and `client` that it signed, and of `other`."""
    directory = tmp_path_factory.mktemp("pki")
    leaf = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    for name, more in ("ca", []), ("other", []), ("server", leaf), ("client", leaf):
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                        f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *more],
                       cwd=directory, check=True, capture_output=True)
    return directory


def tls_listener(pki, port):
    return [f"listener {port} 127.0.0.1", f"cafile {pki}/ca.crt", f"certfile {pki}/server.crt", f"keyfile {pki}/server.key"]


def test_tls_and_password(cluster, broker, start_mosquitto, pki, tmp_path):
    port, passwords = free_port(), tmp_path / "passwords"
    subprocess.run(["mosquitto_passwd", "-c", "-b", passwords, "site", "right-secret"], check=True)
    mosquitto = start_mosquitto(f"password_file {passwords}", *tls_listener(pki, port))
    integration = broker.integration("--mqtt", f"mqtts://127.0.0.1:{port}", "--target-ca-file", f"{pki}/other.crt",
                                     "--username", "site", "--password", "wrong-secret")
    broker.publish("t", numbered(3))
    integration.wait_error("certificate")
    integration.cli("update", "--target-ca-file", f"{pki}/ca.crt", "--password", "wrong-secret")
    assert integration.wait_error("refused the connection").backlog_messages == 3
    assert "refused the connection" in failure_of_test(integration)
    integration.cli("update", "--password", "right-secret")
    assert integration.wait_drained().dead_letters == 0
    assert payloads(mosquitto.received()) == numbered(3)
    assert "u'site'" in mosquitto.log() and "-secret" not in cluster.output()


def test_a_password_is_rotated_by_file(cluster, broker, secrets, start_mosquitto, tmp_path):
    passwords = tmp_path / "passwords"
    subprocess.run(["mosquitto_passwd", "-c", "-b", passwords, "site", "right-secret"], check=True)
    mosquitto = start_mosquitto(f"password_file {passwords}")
    # One byte more than MQTT allows.
    (secrets.directory / "mqtt").write_text("x" * 65_536)
    integration = broker.integration(*mosquitto.flags(), "--username", "site", "--password", "${secret.mqtt}")
    broker.publish("t", numbered(3))
    integration.wait_error("password of 65536 bytes")
    secrets.write("mqtt", "right-secret")
    assert integration.wait_drained().dead_letters == 0
    assert payloads(mosquitto.received()) == numbered(3)
    assert "-secret" not in cluster.output()


def test_client_certificate(broker, start_mosquitto, pki):
    port = free_port()
    mosquitto = start_mosquitto(*tls_listener(pki, port), "require_certificate true", "use_identity_as_username true")
    integration = broker.integration("--mqtt", f"mqtts://127.0.0.1:{port}", "--target-ca-file", f"{pki}/ca.crt")
    broker.publish("t", numbered(3))
    assert "certificate" in integration.wait_error().last_error.lower()
    integration.cli("update", "--target-cert-file", f"{pki}/client.crt", "--target-key-file", f"{pki}/client.key")
    integration.wait_drained()
    assert payloads(mosquitto.received()) == numbered(3)
    assert "u'client'" in mosquitto.log()


# --- Refusals and faults of the remote


@pytest.mark.parametrize(("setting", "level", "error"), [
    ("max_packet_size 1000", 5, "accepts at most 1000"),
    ("message_size_limit 1000", 5, "0x95"),
    ("max_packet_size 1000", BRIDGE_311, "3 connections in a row ended at this message"),
])
def test_a_message_that_is_too_large_becomes_a_dead_letter(broker, start_mosquitto, closing, setting, level, error):
    mosquitto = start_mosquitto(setting)
    integration = broker.integration("--mqtt", closing(MqttRelay(mosquitto.address, REFUSED[level])).url)
    broker.publish("t", [*numbered(20), b"x" * 2_000, *numbered(20, 20)])
    status = integration.wait_drained()
    assert (status.delivered, status.dead_letters) == (40, 1)
    assert error in integration.dead_letters()[0]["error"]
    assert firsts(payloads(mosquitto.received())) == numbered(40)


def test_a_link_that_breaks_inside_a_message_makes_no_dead_letter(broker, mosquitto, closing):
    relay, sent = closing(MqttRelay(mosquitto.address)), [b"x" * 200_000, b"next"]
    relay.breaks_after = 100_000
    integration = broker.integration("--mqtt", relay.url)
    broker.publish("t", sent)
    # More connections than a refusal by closing takes.
    status = integration.wait("the link breaks 4 times", lambda status: status.dead_letters or len(relay.levels) > 4)
    assert status.dead_letters == 0, integration.dead_letters()[0]["error"]
    relay.breaks_after = None
    assert integration.wait_drained().dead_letters == 0
    assert firsts(payloads(mosquitto.received())) == sent


def test_a_missing_permission_is_a_fault_of_the_target(broker, start_mosquitto, tmp_path):
    acl, always = tmp_path / "acl", "topic $recorder/#\ntopic read #\ntopic allowed\n"
    acl.write_text(always)
    mosquitto = start_mosquitto(f"acl_file {acl}")
    integration = broker.integration(*mosquitto.flags())
    broker.publish("allowed", ["first"])
    broker.publish("denied", numbered(5))
    integration.wait_error('"denied": not authorized')
    status = integration.wait("the first is delivered", lambda status: status.delivered == 1)
    assert (status.backlog_messages, status.dead_letters) == (5, 0)
    acl.write_text(always + "topic denied\n")
    mosquitto.reload()
    assert integration.wait_drained().dead_letters == 0
    assert firsts(payloads(mosquitto.received())) == [b"first", *numbered(5)]


def test_a_refused_message_delays_only_its_publisher(broker, start_mosquitto, tmp_path):
    acl = tmp_path / "acl"
    acl.write_text("topic $recorder/#\ntopic read #\ntopic allowed\n")
    mosquitto = start_mosquitto(f"acl_file {acl}")
    integration = broker.integration(*mosquitto.flags())
    integration.cli("pause")
    broker.publish("denied", ["refused"])
    broker.publish("allowed", numbered(20))
    integration.cli("resume")
    status = integration.wait("the others are delivered", lambda status: status.delivered == 20)
    assert (status.backlog_messages, status.dead_letters) == (1, 0)
    assert firsts(payloads(mosquitto.received())) == numbered(20)


def test_a_refused_subscription_is_shown_and_stops_nothing_else(cluster, broker):
    with Registry(cluster) as remote:
        device = remote.device()
        integration = broker.integration(
            "--mqtt", f"mqtt://{cluster.nodes[0]['mqtt']}", "--username", remote.id, "--password", PASSWORD,
            "--remote-prefix", "$", "--mqtt-topic", "devices/+/commands",
            "--inbound-topic", "devices/+/events", "--inbound-topic", "devices/+/config")
        integration.wait_error('refused the subscription to "$devices/+/config": not authorized')
        at_device, backend = subscribed(device.client(), "$me/device/commands"), subscribed(broker.client(), "devices/+/events")
        broker.publish(f"devices/{device.id}/commands", ["command"])
        device.publish(["event"])
        assert (payloads(at_device.receive()), payloads(backend.receive())) == ([b"command"], [b"event"])


def test_a_frozen_remote_times_out(broker, mosquitto):
    integration = broker.integration(*mosquitto.flags())
    broker.publish("t", numbered(1))
    integration.wait_drained()
    mosquitto.freeze()
    broker.publish("t", numbered(300, 1))
    assert integration.wait_error("did not respond within 30 s").backlog_messages == 300
    mosquitto.thaw()
    assert integration.wait_drained().dead_letters == 0
    assert firsts(payloads(mosquitto.received())) == numbered(301)


# --- Inbound messages are safe before they are acknowledged


@pytest.mark.failover
def test_an_inbound_message_is_not_acknowledged_before_it_is_committed(three_nodes, mosquitto, closing):
    cluster, relay = three_nodes, closing(MqttRelay(mosquitto.address))
    with Broker(cluster) as broker:
        subscribed(broker.client("backend", clean=False), "in/#").disconnect()
        integration = broker.integration("--mqtt", relay.url, "--inbound-topic", "in/#")
        wait_subscribed(mosquitto, integration, "in/#")
        owner, remote = integration.owner(), remote_client(mosquitto)
        others = [node for node in range(3) if node != owner]
        for node in others:
            cluster.signal(node, signal.SIGSTOP)
        for number in range(50):
            remote.publish(f"in/{number % 5}", str(number))
        until("the owner gets messages", lambda: relay.from_broker[PUBLISH], WAIT)
        until("the owner is not ready", lambda: not cluster.is_ready(owner), WAIT)
        assert relay.to_broker[PUBACK] == 0
        cluster.end_node(owner, signal.SIGKILL)
        for node in others:
            cluster.signal(node, signal.SIGCONT)
        until("another node acknowledges them", lambda: relay.to_broker[PUBACK] >= 50, WAIT)
        cluster.wait_ready(others[0])
        backend = broker.client("backend", clean=False, node=others[0])
        assert backend.read_until(lambda: set(payloads(backend.inbox)) == set(numbered(50))), payloads(backend.inbox)
        for topic in range(5):
            assert firsts(payloads(one for one in backend.inbox if one.topic == f"in/{topic}")) == numbered(50)[topic::5]


def test_outbound_goes_on_while_inbound_waits_and_overflows(mosquitto, closing):
    """28 MB arrive for a full backlog that holds its publishers. That is more than the bridge keeps."""
    count, padding, relay = 140, b" " * 200_000, closing(MqttRelay(mosquitto.address))
    with Cluster(1) as cluster, Broker(cluster) as broker:
        full = broker.integration("--webhook", f"http://127.0.0.1:{free_port()}/", "--mqtt-topic", "in",
                                  "--backlog-limit", "1MiB", "--full-backlog", "hold")
        subscribed(broker.client("backend", clean=False), "in").disconnect()
        integration = broker.integration("--mqtt", relay.url, "--mqtt-topic", "out", "--inbound-topic", "in")
        wait_subscribed(mosquitto, integration, "in")
        remote = remote_client(mosquitto)
        for payload in numbered(count):
            remote.publish("in", payload + padding)
        until(lambda: f"all are sent to the bridge: {relay.from_broker}", lambda: relay.from_broker[PUBLISH] == count, WAIT)
        broker.publish("out", numbered(10))
        assert integration.wait_drained().delivered == 10
        full.wait("it holds publishers", lambda status: status.holds_publishers)
        assert relay.to_broker[PUBACK] < 30 and len(relay.levels) == 1
        full.cli("delete")
        messages = broker.client("backend", clean=False).receive_until(numbered(count)[-1] + padding)
        assert firsts(payload.rstrip() for payload in payloads(messages)) == numbered(count)
        error = integration.status().last_error
        assert len(relay.levels) == 2 and (error == "" or error.startswith("inbound messages wait"))


# --- One inbound message delays only itself


def test_a_disabled_device_loses_its_messages_and_a_disabled_registry_none(cluster, registry, mosquitto, closing):
    relay, disabled, other = closing(MqttRelay(mosquitto.address)), registry.device(), registry.device()
    subscribed(registry.client("backend", clean=False), "$devices/+/events").disconnect()
    integration = registry.integration("--mqtt", relay.url, "--inbound-topic", "$devices/+/events")
    wait_subscribed(mosquitto, integration, "$devices/+/events")
    remote, before = remote_client(mosquitto), refused_inbound(cluster)
    cluster.iot("device", "disable", disabled.id)
    remote.publish(disabled.topic, "dropped")
    remote.publish(other.topic, "first")
    until("both are acknowledged", lambda: relay.to_broker[PUBACK] == 2, WAIT)
    assert (refused_inbound(cluster), integration.status().dead_letters) == (before + 1, 0)

    cluster.iot("registry", "disable", registry.id)
    remote.publish(other.topic, "second")
    until("the bridge has it", lambda: relay.from_broker[PUBLISH] == 3, WAIT)
    cluster.iot("registry", "enable", registry.id)
    assert payloads(registry.client("backend", clean=False).receive_until("second")) == [b"first", b"second"]
    assert refused_inbound(cluster) == before + 1


def test_a_full_queue_under_hold_causes_no_copies_and_shows_in_the_status(mosquitto):
    environment = os.environ | {"MAINSTAY_LIMITS_SESSION_QUEUE_MESSAGES": "1000"}
    with Cluster(1, environment=environment) as cluster, Broker(cluster) as broker:
        cluster.iot("broker", "add-labels", broker.id, "--labels", "mainstay-full-queue=hold")
        subscribed(broker.client("offline", clean=False), "in/held").disconnect()
        broker.publish("in/held", numbered(1_000))
        plain, member = subscribed(broker.client(), "in/#"), subscribed(broker.client(), "$share/g/in/#")
        integration = broker.integration(*mosquitto.flags(), "--inbound-topic", "in/#")
        wait_subscribed(mosquitto, integration, "in/#")
        command = {"topic": "in/held", "data": base64.b64encode(b"refused").decode()}
        assert new_api(cluster).call("POST", f"/iot-broker/v1/brokers/{broker.id}/publish", command)[0] == 503
        remote = remote_client(mosquitto)
        remote.publish("in/held", "held")
        for payload in numbered(300):
            remote.publish("in/other", payload)
        for subscriber in plain, member:
            assert payloads(subscriber.receive(300)) == numbered(300)

        assert "consume or delete that backlog" in integration.wait_error("holds publishers").last_error
        assert payloads(broker.client("offline", clean=False).receive_until("held")) == [*numbered(1_000), b"held"]
        integration.wait("it recovers", lambda status: status.state == "RUNNING")
        remote.publish("in/held", "last")
        for subscriber in plain, member:
            assert payloads(subscriber.receive_until("last")) == [b"held", b"last"]


def test_a_message_beyond_the_retained_limit_reaches_a_group_once(mosquitto):
    environment = os.environ | {"MAINSTAY_LIMITS_SPACE_RETAINED_TOPICS": "1"}
    with Cluster(1, environment=environment) as cluster, Broker(cluster) as broker:
        broker.client().publish("other", "retained", retain=True)
        subscribers = [subscribed(broker.client(), name) for name in ("in", "$share/g/in")]
        wait_subscribed(mosquitto, broker.integration(*mosquitto.flags(), "--inbound-topic", "in"), "in")
        remote = remote_client(mosquitto)
        remote.publish("in", "not retained", retain=True)
        remote.publish("in", "last")
        for subscriber in subscribers:
            assert payloads(subscriber.receive_until("last")) == [b"not retained", b"last"]


@pytest.mark.parametrize(("level", "topic", "size", "properties"), [
    (5, "in/a", 0, {"response_topic": "wildcard"}),
    (BRIDGE_311, "in/wildcard", 0, {}),
    (BRIDGE_311, "in/a", 17 << 20, {}),
], ids=["property", "topic", "size"])
def test_an_invalid_inbound_message_becomes_a_dead_letter(cluster, broker, mosquitto, closing, level, topic, size, properties):
    relay, subscriber = closing(MqttRelay(mosquitto.address, REFUSED[level])), subscribed(broker.client(), "#")
    relay.replaces[b"wildcard"] = b"answer/#"
    integration = broker.integration("--mqtt", relay.url, "--inbound-topic", "in/#")
    wait_subscribed(mosquitto, integration, "in/#")
    remote, before = client5(mosquitto.address), refused_inbound(cluster)
    remote.publish(topic, b"x" * size, **properties)
    remote.publish("in/a", "next")
    assert payloads(subscriber.receive()) == [b"next"]
    until("both are acknowledged", lambda: relay.to_broker[PUBACK] == 2, WAIT)
    assert (refused_inbound(cluster), relay.levels) == (before + 1, [level])
    (letter,) = integration.dead_letters()
    assert letter["error"].startswith("cannot read an inbound message") and b"in/" in base64.b64decode(letter["payload"])

    integration.cli("dead-letters replay")
    assert integration.wait_drained().delivered == 0
    assert [again["error"] for again in integration.dead_letters()] == [letter["error"]]


def test_what_cannot_be_published_becomes_a_dead_letter_whose_replay_stays_here(cluster, registry, mosquitto, closing):
    relay, device = closing(MqttRelay(mosquitto.address)), registry.device()
    backend, absent = subscribed(registry.client(), "$devices/#"), "are" + device.id[:2:-1]
    integration = registry.integration(
        "--mqtt", relay.url, "--local-prefix", "$devices/", "--remote-prefix", "devices/", "--inbound-topic", "$devices/+/events",
        "--mqtt-topic", "#", "--transform", '.payload = "transformed"')
    wait_subscribed(mosquitto, integration, "devices/+/events")
    remote, sent = remote_client(mosquitto), {absent: b"early", device.id: b"x" * 270_000}
    for device_id, payload in sent.items():
        remote.publish(f"devices/{device_id}/events", payload)
    until("both are acknowledged", lambda: relay.to_broker[PUBACK] == 2, WAIT)
    sizes = {letter["mqttTopic"]: int(letter["payloadBytes"]) for letter in integration.dead_letters()}
    assert sizes == {f"$devices/{device_id}/events": len(payload) for device_id, payload in sent.items()}

    items = [{"device": {"id": absent, "registryId": registry.id, "name": "imported"}}]
    code, body = new_api(cluster).call("POST", "/mainstay/v1/fleet:import", {"items": items})
    assert code == 200 and "CREATED" in json.dumps(body), body
    # The backlog gets outbound messages on both sides of the dead letters.
    integration.cli("pause")
    device.publish(["before"])
    integration.cli("dead-letters replay")
    device.publish(["after"])
    integration.cli("resume")
    status = integration.wait_drained()
    assert payloads(backend.receive(3)) == [b"before", b"after", b"early"]
    assert (status.delivered, relay.to_broker[PUBLISH]) == (3, 2)
    assert [letter["error"] for letter in integration.dead_letters()] == [
        "cannot publish an inbound message: the payload exceeds the limit"]


def test_inbound_messages_wait_while_full_dead_letters_hold(registry, mosquitto, closing):
    relay, device, count = closing(MqttRelay(mosquitto.address)), registry.device(), 7
    integration = registry.integration("--mqtt", relay.url, "--inbound-topic", "$devices/+/events",
                                       "--backlog-limit", "1MiB", "--full-backlog", "hold")
    wait_subscribed(mosquitto, integration, "$devices/+/events")
    backend, remote, other = subscribed(registry.client(), "$devices/#"), remote_client(mosquitto), registry.device()
    for _ in range(count):
        remote.publish(device.topic, b"x" * 270_000)
    integration.wait_error("the dead letters are full")
    remote.publish(other.topic, "passes")
    assert payloads(backend.receive()) == [b"passes"]
    # The fourth has exceeded the limit.
    until("the dead letters are acknowledged", lambda: relay.to_broker[PUBACK] >= 4, WAIT)
    assert (integration.status().dead_letters, relay.to_broker[PUBACK]) == (4, 4)

    integration.cli("dead-letters purge")
    until("all are acknowledged", lambda: relay.to_broker[PUBACK] == count + 1, WAIT)
    status = integration.status()
    assert (status.dead_letters, status.dropped) == (count - 4, 0)


# --- Remotes with limits


@pytest.mark.parametrize("closes", [1, 2, 5])
def test_a_closed_login_does_not_downgrade_the_protocol(broker, mosquitto, closing, closes):
    relay = closing(MqttRelay(mosquitto.address))
    relay.closes = closes
    integration = broker.integration("--mqtt", relay.url)
    broker.publish("t", ["one"])
    integration.wait_drained()
    assert relay.levels[-1] == 5
    until("the status shows it", lambda: integration.get("/status").get("protocol") == "MQTT 5", WAIT)


def test_a_subscribe_has_at_most_8_filters(broker, mosquitto, closing):
    relay, filters = closing(MqttRelay(mosquitto.address)), [f"filter/{number}" for number in range(11)]
    integration = broker.integration("--mqtt", relay.url, *(word for name in filters for word in ("--inbound-topic", name)))
    for name in filters:
        wait_subscribed(mosquitto, integration, name)
    assert "granted the subscriptions" in json.dumps(integration.cli("test"))
    assert [body.count(b"filter/") for body in relay.subscribes] == [8, 3, 8, 3]


def test_outbound_messages_keep_to_the_maximum_rate(broker, mosquitto):
    integration = broker.integration(*mosquitto.flags(), "--max-rate", "50")
    started = time.monotonic()
    broker.publish("t", numbered(101))
    assert integration.wait_drained().last_error == ""
    assert time.monotonic() - started >= 1.95
    assert payloads(mosquitto.received()) == numbered(101)
    assert "max_messages_per_second" not in integration.cli("update", "--clear", "max-rate")["target"]["mqtt"]


# --- A fleet moves device by device


def test_a_fleet_moves_from_another_cluster(tmp_path):
    with Cluster(1) as old, Cluster(1) as new, Registry(old) as registry:
        devices = [registry.device() for _ in range(3)]
        passwords = tmp_path / "passwords.csv"
        passwords.write_text("id,password\n" + "".join(f"{one.id},{PASSWORD}\n" for one in [registry, *devices]))
        for cluster, command, flags in (old, "export", []), (new, "import", ["--passwords", passwords]):
            code, _, err = cluster.run(command, tmp_path / "fleet", "--folder-id", old.folder_id, *flags)
            assert code == 0, err
        url = f"mqtt://{old.nodes[0]['mqtt']}"
        new.iot("integration", "create", "--name", "move", *registry.flags, "--mqtt", url, "--username", registry.id,
                "--password", PASSWORD, "--inbound-topic", "$devices/+/events/#", "--inbound-topic", "$devices/+/state/#",
                "--mqtt-topic", "$devices/+/commands/#", "--mqtt-topic", "$devices/+/config/#")
        backend = subscribed(Mqtt(new.nodes[0], "backend", *registry.login, seconds=WAIT), "$devices/#")
        registry.publish(f"$devices/{devices[0].id}/state", ["before the bridge"], devices[0].login)
        assert payloads(backend.receive()) == [b"before the bridge"]

        def connect(device, has_moved):
            return Mqtt((new if has_moved else old).nodes[0], "pump", *device.login, seconds=WAIT), "$devices/"

        move_one_by_one(devices, backend, connect)


def test_a_fleet_moves_from_mosquitto(registry, mosquitto):
    devices = [registry.device() for _ in range(3)]
    integration = registry.integration(*mosquitto.flags(), "--local-prefix", "$devices/", "--remote-prefix", "devices/",
                                       "--inbound-topic", "$devices/+/#", "--mqtt-topic", "$devices/+/commands/#")
    wait_subscribed(mosquitto, integration, "devices/+/#")
    backend = subscribed(registry.client(), "$devices/#")
    # No principal may publish these, and they must not block the rest.
    for topic in "devices/unknown/events", f"devices/{devices[0].id}/other":
        remote_client(mosquitto).publish(topic, "unpublishable")

    def connect(device, has_moved):
        return device.client() if has_moved else remote_client(mosquitto), "devices/"

    move_one_by_one(devices, backend, connect)


def move_one_by_one(devices, backend, connect):
    """At each stage the backend exchanges exactly one message each way with every device, wherever that is."""
    for moved in range(len(devices) + 1):
        for index, device in enumerate(devices):
            client, root = connect(device, index < moved)
            subscribed(client, f"{root}{device.id}/commands")
            client.publish(f"{root}{device.id}/events", f"event {moved}")
            assert [(one.topic, one.payload) for one in backend.receive()] == [(device.topic, f"event {moved}".encode())]
            backend.publish(f"$devices/{device.id}/commands", f"command {moved}")
            assert payloads(client.receive()) == [f"command {moved}".encode()]
            client.disconnect()


# --- Failures reported of other brokers


def test_three_nodes_run_one_bridge(three_nodes, mosquitto):
    """https://github.com/emqx/emqx/issues/9601"""
    with Broker(three_nodes) as broker:
        integration = broker.integration(*mosquitto.flags(), "--mqtt-topic", "out", "--inbound-topic", "in")
        wait_subscribed(mosquitto, integration, "in")
        subscribers, remote = [subscribed(broker.client(node=node), "in") for node in range(3)], remote_client(mosquitto)
        for node in range(3):
            broker.publish("out", numbered(10, 10 * node), node=node)
        for payload in numbered(30):
            remote.publish("in", payload)
        for subscriber in subscribers:
            assert payloads(subscriber.receive_until(b"29")) == numbered(30)
        integration.wait_drained()
        assert payloads(one for one in mosquitto.received() if one.topic == "out") == numbered(30)
        assert mosquitto.log().count(f" as mainstay-{integration.id} ") == 1


def test_progress_follows_the_remote_puback(broker, start_mosquitto, closing):
    """https://github.com/nanomq/nanomq/issues/2432"""
    mosquitto = start_mosquitto("max_inflight_messages 7")
    relay = closing(MqttRelay(mosquitto.address))
    relay.drops_pubacks = True
    integration = broker.integration("--mqtt", relay.url, "--batch-size", "30", "--batch-cutoff", "60s")
    broker.publish("t", numbered(30))
    until("the Receive Maximum is in flight", lambda: relay.from_broker[PUBACK] >= 7, WAIT)
    assert payloads(mosquitto.received()) == numbered(7)
    relay.cut()
    status = integration.wait("the loss is reported", lambda status: "closed the connection" in status.last_error)
    assert (status.delivered, status.backlog_messages) == (0, 30)
    relay.drops_pubacks = False
    relay.cut()
    assert integration.wait_drained().delivered == 30
    assert payloads(mosquitto.received())[-30:] == numbered(30)


def test_both_backlogs_resume_without_new_traffic(broker, mosquitto):
    """https://github.com/nanomq/nanomq/issues/2423"""
    integration = broker.integration(*mosquitto.flags(), "--mqtt-topic", "out", "--inbound-topic", "in")
    wait_subscribed(mosquitto, integration, "in")
    subscriber, remote = subscribed(broker.client(), "in"), remote_client(mosquitto)
    integration.cli("pause")
    until("the bridge disconnects", lambda: f"Client mainstay-{integration.id} closed" in mosquitto.log(), WAIT)
    for payload in numbered(20):
        remote.publish("in", payload)
    mosquitto.stop()
    integration.cli("resume")
    broker.publish("out", numbered(200))
    integration.wait_error(f"cannot connect to {mosquitto.address}")
    mosquitto.start()
    integration.wait("it recovers", lambda status: (status.state, status.backlog_messages) == ("RUNNING", 0))
    assert payloads(one for one in mosquitto.received() if one.topic == "out") == numbered(200)
    assert payloads(subscriber.receive(20)) == numbered(20)


@pytest.mark.parametrize("level", [5, BRIDGE_311])
def test_reconnects_repeat_no_retained_message(broker, mosquitto, closing, level):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/2248"""
    relay, subscriber = closing(MqttRelay(mosquitto.address, REFUSED[level])), subscribed(broker.client(), "in")
    remote_client(mosquitto).publish("in", "old", retain=True)
    integration = broker.integration("--mqtt", relay.url, "--mqtt-topic", "out", "--inbound-topic", "in")
    broker.client().publish("out", "ours", retain=True)
    assert payloads(subscriber.receive()) == [b"old"]
    until("it is acknowledged", lambda: relay.to_broker[PUBACK] == 1, WAIT)
    integration.wait_drained()

    def restart():
        mosquitto.stop()
        mosquitto.start()

    def new_owner():
        integration.cli("pause")
        until("the bridge disconnects", lambda: mosquitto.log().count(f"Client mainstay-{integration.id} closed") == 3, WAIT)
        integration.cli("resume")

    # A new sink must subscribe, which in MQTT 3.1.1 fetches the retained messages.
    for number, outage in enumerate([relay.cut, relay.cut, restart] + [new_owner] * (level == 5), 1):
        outage()
        # The remote has handled all that the bridge sent before this.
        broker.publish("out", [f"up {number}"])
        integration.wait_drained()
        remote_client(mosquitto).publish("in", f"down {number}")
        assert payloads(subscriber.receive_until(f"down {number}")) == [f"down {number}".encode()]
        until("it is acknowledged", lambda acks=number + 1: relay.to_broker[PUBACK] == acks, WAIT)
    assert payloads(mosquitto.received()).count(b"ours") == 1
    assert level == 5 or relay.to_broker[SUBSCRIBE & 0xF0] == 1


def test_changed_filters_take_effect_in_the_old_session(broker, mosquitto):
    remote, subscriber = remote_client(mosquitto), subscribed(broker.client(), "#")
    for topic in "kept", "added":
        remote.publish(topic, topic, retain=True)
    integration = broker.integration(*mosquitto.flags(), "--inbound-topic", "kept", "--inbound-topic", "removed")
    assert payloads(subscriber.receive()) == [b"kept"]
    integration.cli("update", "--inbound-topic", "kept", "--inbound-topic", "added")
    assert payloads(subscriber.receive()) == [b"added"]
    # More than the bridge's Receive Maximum, so the last arrives only if these are acknowledged.
    for payload in numbered(4_200):
        remote.publish("removed", payload)
    remote.publish("kept", "last")
    assert payloads(subscriber.receive_until("last")) == [b"last"]


def test_the_remote_gets_the_results_of_a_transform(broker: Broker, mosquitto: Mosquitto) -> None:
    remote = subscribed(remote_client(mosquitto), "split/#")
    broker.integration(*mosquitto.flags(), "--transform", r'{topic: "split/\(.topic)", payload: .payload[]}')
    broker.publish("t", [b'["a","b"]', b"[]", b'["c"]'])
    assert [(one.topic, one.payload) for one in remote.receive(3)] == [("split/t", b"a"), ("split/t", b"b"), ("split/t", b"c")]
