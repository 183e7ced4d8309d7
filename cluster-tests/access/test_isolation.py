"""A login's name or attribute reaches no topic of another login, and a device learns no other's address or presence."""

import json

import pytest

from support.client5 import Code
from support.cluster import Cluster, binary
from support.polling import until
from support.released import released_binary
from support.spaces import Space

GRANTED, REFUSED = [1], [0x80]
SLASHES = [
    ("ann/door", "site=paris", "users/ann/door/x", "${username}"),
    ("bob", "site=berlin/north", "sites/berlin/north/x", "${attr.site}"),
]


def set_own_role(broker):
    rules = ["allow all users/${username}/#", "allow all sites/${attr.site}/#", "allow all public/#"]
    broker.cli("role", "set", "own", *(word for rule in rules for word in ("--rule", rule)))


def topics_before(reader, marker):
    return [message.topic for message in reader.receive_until(marker)[:-1]]


@pytest.mark.parametrize(("name", "attribute", "topic", "placeholder"), SLASHES)
def test_an_allow_skips_a_value_with_a_slash(broker, name, attribute, topic, placeholder):
    set_own_role(broker)
    login, owner = broker.user(name, "--role", "own", "--attribute", attribute), broker.client(broker.own)
    owner.publish(topic, "retained", retain=True)
    reader = broker.client(login, "reader", clean=False)
    assert reader.subscribe(topic, f"$share/g/{topic}", "#") == REFUSED * 2 + GRANTED
    owner.publish(topic, "live", qos=0)
    owner.publish(topic, "queued")
    owner.publish("public/end", "end")
    assert topics_before(reader, "end") == []
    assert broker.client5(login).try_publish(topic) == Code.NOT_AUTHORIZED

    cause = f"is skipped, since the value of {placeholder} contains /"
    for action in "read", "publish":
        _, out, err = broker.run("user", "check", name, action, topic)
        assert cause in out + err
    _, out, err = broker.run("user", "explain", name, "--topic", topic)
    assert cause in out + err
    _, out, err = broker.run("user", "check", name, "read", "elsewhere")
    assert "no rule matches" in out + err and "skipped" not in out + err


def test_a_deny_takes_a_value_with_a_slash(broker):
    login = broker.user("ann/door", "--rule", "deny all users/${username}/#", "--rule", "allow all #")
    codes = [broker.client5(login).try_publish(topic) for topic in ("users/ann/door/x", "users/ann/x")]
    assert codes == [Code.NOT_AUTHORIZED, Code.SUCCESS]


def test_a_name_with_an_at_sign_reads_no_stream_of_another(broker):
    broker.cli("stream", "add", "ann", "--topic", "#")
    rules = ["--rule", "allow read $stream/${username}", "--rule", "deny read $stream/#", "--rule", "allow read #"]
    codes = [broker.client(broker.user(name, *rules)).subscribe("$stream/ann") for name in ("ann", "ann@example.org")]
    assert codes == [GRANTED, REFUSED]


@pytest.mark.parametrize("prefix", ["", "$share/watchers/"])
def test_a_device_gets_only_its_own_address(registry, prefix):
    device, other = registry.device(), registry.device()
    watcher, back_end = registry.client(device), registry.client(registry.own)
    for client in watcher, back_end:
        assert client.subscribe(f"{prefix}$monitoring/+/json", qos=0) == [0]
    for login in other, device:
        registry.client(login).disconnect(10)

    def addresses(client, login):
        def own():
            payloads = [json.loads(message.payload) for message in client.inbox]
            return [payload for payload in payloads if payload["device_id"] == login.user]

        assert client.read_until(lambda: len(own()) >= 2)
        assert all("last_auth_time" in payload for payload in own())
        return {payload.get("last_auth_ip") for payload in own()}

    assert addresses(watcher, other) == {None}
    assert addresses(watcher, device) == addresses(back_end, other) == {"127.0.0.1"}


@pytest.mark.parametrize("prefix", ["", "$share/watchers/"])
def test_a_device_gets_only_its_own_presence(registry, prefix):
    device, other = registry.device(), registry.device()
    watcher = registry.client(device, "watcher", clean=False)
    assert watcher.subscribe(f"{prefix}$presence/{other.user}", f"{prefix}$presence/+") == REFUSED + GRANTED
    registry.client(other).disconnect(10)
    watcher.disconnect(10)
    returned = registry.client(device, "watcher", clean=False)
    assert {message.topic for message in returned.receive(2)} == {f"$presence/{device.user}"}


def test_sessions_that_0_6_0_stored_lose_what_was_of_others():
    with Cluster(1, program=released_binary("0.6.0")) as cluster, Space(cluster) as broker, Space(cluster, "registry") as fleet:
        device, other = fleet.device(), fleet.device()
        commands = f"$devices/{device.user}/commands"
        stored = {"queue": ("$presence/+", 1), "live": ("$presence/+", 0), "group": ("$share/g/$presence/+", 1)}
        for client_id, subscription in stored.items():
            client = fleet.client(device, client_id, clean=False)
            client.subscribe(subscription, ("$monitoring/+/json", 0), commands)
            client.disconnect(10)
        fleet.client(other).disconnect(10)

        set_own_role(broker)
        login = broker.user("ann/door", "--role", "own")
        reader = broker.client(login, "reader", clean=False)
        assert reader.subscribe("users/ann/door/#", "$share/g/users/ann/door/#", "public/#") == GRANTED * 3
        reader.disconnect(10)
        broker.client(broker.own).publish("users/ann/door/x", "before")

        cluster.stop()
        cluster.program = binary()
        cluster.start()
        until("the upgrade is finalized", lambda: cluster.run("cluster", "finalize")[0] == 0, 60)

        watchers = [fleet.client(device, client_id, clean=False) for client_id in stored]
        back_end = fleet.client(fleet.own)
        back_end.subscribe(f"$presence/{other.user}")
        fleet.client(other).disconnect(10)
        back_end.receive(2)
        back_end.publish(commands, "end")
        for watcher in watchers:
            of_other = [message for message in watcher.receive_until("end") if other.user in message.topic]
            assert {message.topic for message in of_other} == {f"$monitoring/{other.user}/json"}
            assert not any(b"last_auth_ip" in message.payload for message in of_other)

        reader, owner = broker.client(login, "reader", clean=False), broker.client(broker.own)
        owner.publish("users/ann/door/x", "after")
        owner.publish("public/end", "end")
        assert topics_before(reader, "end") == []
        assert not cluster.panics()
