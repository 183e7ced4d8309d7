"""Presence of devices in the API, the command line, `$presence` and `$monitoring`."""

import json
import signal

import pytest

from support.api import Api
from support.cluster import Cluster
from support.polling import until
from support.spaces import Space

REFUSED = 0x80


@pytest.fixture
def fleet(three_nodes):
    with Space(three_nodes, "registry") as fleet:
        yield fleet


def presence(space, device, node=0):
    return space.cluster.apis[node].get(f"/mainstay/v1/devices/{device.user}/presence")


def state(message):
    return message.get("online", False), message.get("reason", message.get("presence_reason"))


def watch(space, topic="$presence/+", node=0, **options):
    watcher = space.client(space.own, node=node, **options)
    assert watcher.subscribe(topic, qos=1) == [1]
    return watcher


def payloads(watcher, count, seconds=None):
    return [json.loads(message.payload) for message in watcher.receive(count, seconds)]


def states(watcher, count, seconds=None):
    return [state(payload) for payload in payloads(watcher, count, seconds)]


def test_a_takeover_on_another_node_is_no_change(fleet):
    device = fleet.device()
    assert state(presence(fleet, device)) == (False, None)
    watcher, monitor = watch(fleet, node=2), watch(fleet, "$monitoring/#", node=2)
    old = fleet.client(device, "same", node=0)
    (message,) = watcher.receive(1)
    first = presence(fleet, device, node=1)
    assert (message.topic, message.qos, message.retain) == (f"$presence/{device.user}", 1, False)
    ids = {"registry_id": fleet.id, "device_id": device.user}
    assert json.loads(message.payload) == {"online": True, "time": first["time"], "reason": "connected", **ids}

    new = fleet.client(device, "same", node=1)
    assert old.wait_closed()
    monitored = monitor.receive(3)
    assert [(message.topic, message.qos) for message in monitored] == [(f"$monitoring/{device.user}/json", 0)] * 3
    for payload in (json.loads(message.payload) for message in monitored):
        assert (*state(payload), payload["presence_time"]) == (True, "connected", first["time"])
    assert presence(fleet, device) == first

    new.drop()
    assert states(watcher, 1) == states(monitor, 1) == [(False, "io_error")]
    assert state(presence(fleet, device)) == (False, "io_error")


def test_a_device_is_online_until_its_last_connection_ends(fleet):
    device = fleet.device()
    watcher, monitor = watch(fleet), watch(fleet, "$monitoring/#")
    clients = [fleet.client(device, node=node) for node in range(3)]
    clients[0].disconnect(10)
    assert states(monitor, 4) == [(True, "connected")] * 4
    assert state(presence(fleet, device)) == (True, "connected")

    # Each node may still count the other's connection.
    clients[1].drop()
    clients[2].drop()
    assert watcher.read_until(lambda: len(watcher.inbox) >= 2)
    assert states(watcher, 2) == [(True, "connected"), (False, "io_error")]
    assert monitor.read_until(lambda: any(not json.loads(message.payload)["online"] for message in monitor.inbox))


def test_an_offline_back_end_gets_the_changes_in_order(fleet):
    device = fleet.device()
    watch(fleet, client_id="back end", clean=False).disconnect(10)
    watch(fleet, "$share/workers/$presence/#", client_id="worker", clean=False).disconnect(10)
    for node in range(3):
        fleet.client(device, node=node).disconnect(10)
    for name in "back end", "worker":
        back_end = fleet.client(fleet.own, name, node=1, clean=False)
        assert states(back_end, 6) == [(True, "connected"), (False, "client_disconnect")] * 3, name


def test_a_deleted_device_goes_offline(fleet):
    device, watcher = fleet.device(), watch(fleet)
    fleet.client(device, node=1)
    fleet.cluster.iot("device", "delete", "--id", device.user)
    assert watcher.read_until(lambda: len(watcher.inbox) >= 2)
    assert states(watcher, 2) == [(True, "connected"), (False, "auth_revoked")]


def test_a_killed_node_and_a_restart():
    with Cluster(3, default_timing=True) as cluster, Space(cluster, "registry") as fleet:
        victim = (cluster.leader() + 1) % 3
        other = (victim + 1) % 3
        lost, left = fleet.device(), fleet.device()
        fleet.client(left).disconnect(10)
        watcher, monitor = (watch(fleet, topic, other) for topic in ("$presence/+", f"$monitoring/{lost.user}/json"))
        fleet.client(lost, node=victim)
        (online,) = payloads(watcher, 1)
        assert states(monitor, 1) == [(True, "connected")]

        cluster.end_node(victim, signal.SIGKILL)
        (offline,), (monitored,) = payloads(watcher, 1, 30), payloads(monitor, 1)
        assert state(offline) == state(monitored) == (False, "node_down")
        assert online["time"] < offline["time"] == monitored["presence_time"]
        before = [presence(fleet, device, other) for device in (lost, left)]
        assert [state(one) for one in before] == [(False, "node_down"), (False, "client_disconnect")]
        assert before[0]["time"] == offline["time"]

        cluster.kill_and_start()
        assert [presence(fleet, device, victim) for device in (lost, left)] == before
        assert not cluster.panics()


def test_who_may_subscribe_and_nobody_may_publish(cluster, registry):
    device, reader = registry.device(), registry.user("reader", "--role", "readonly")
    narrow = registry.user("narrow", "--rule", "allow read $devices/#")
    with Space(cluster, "registry") as other:
        stranger = watch(other)
        assert stranger.subscribe(f"$presence/{device.user}") == [REFUSED]
        assert registry.client(narrow).subscribe("$presence/+") == [REFUSED]
        watcher = registry.client(reader)
        assert watcher.subscribe("$presence/#", qos=1) == [1]
        for login in registry.own, registry.user("writer", "--role", "readwrite"), device:
            forger = registry.client(login)
            forger.publish(f"$presence/{device.user}", "forged", wait=False)
            assert forger.wait_closed()
        assert watcher.read_until(lambda: len(watcher.inbox) >= 2)
        assert states(watcher, 2) == [(True, "connected"), (False, "not_authorized")]
        own = other.device()
        other.client(own)
        assert [payload["device_id"] for payload in payloads(stranger, 1)] == [own.user]


def test_the_list_has_pages_and_only_the_devices_of_its_registry(cluster, registry, broker):
    devices = sorted(registry.device() for _ in range(3))
    registry.client(devices[1])
    api, path = cluster.apis[0], f"/mainstay/v1/spaces/{registry.id}/presence"
    first = api.get(path, pageSize=2)
    rest = api.get(path, pageSize=2, pageToken=first["nextPageToken"])
    assert first["devices"] + rest["devices"] == [presence(registry, device) for device in devices]
    assert not rest.get("nextPageToken")
    assert api.get(path, deviceIds=devices[1].user)["devices"] == [presence(registry, devices[1])]
    assert not api.get(path, deviceIds=cluster.dev["device"]["id"]).get("devices")
    status, error = api.call("GET", path, query={"deviceIds": "pump"})
    assert status == 400 and "device_ids[0]" in error["message"]
    status, error = api.call("GET", f"/mainstay/v1/spaces/{broker.id}/presence")
    assert status == 400 and "expected a registry" in error["message"]

    for folder, expected in (cluster.folder_id, 200), ("other-tenant", 404):
        token = json.loads(cluster.local("token", "create", "--role", "viewer", "--folder", folder, "--json"))["token"]
        viewer = Api(api.address, token, cluster.ca)
        assert viewer.call("GET", path)[0] == expected
        assert viewer.call("GET", f"/mainstay/v1/devices/{devices[0].user}/presence")[0] == expected


def test_device_list_and_get_show_presence(cluster, registry):
    online, gone, never = (registry.device() for _ in range(3))
    registry.client(online)
    registry.client(gone).drop()
    until("the device is offline", lambda: state(presence(registry, gone)) == (False, "io_error"), 30)
    for place in ["--registry-id", registry.id], ["--folder-id", cluster.folder_id, "--full"]:
        listed = {device["id"]: device["presence"] for device in cluster.iot("device", "list", *place)}
        assert listed[never.user] == {"online": False}
        assert listed[online.user] == {"online": True, "time": presence(registry, online)["time"], "reason": "connected"}
        assert listed[gone.user] == cluster.iot("device", "get", "--id", gone.user)["presence"]
        assert state(listed[gone.user]) == (False, "io_error")
    table = cluster.run("iot", "device", "list", "--registry-id", registry.id)[1]
    rows = [line.split("|") for line in table.splitlines() if line.startswith("|")]
    last_column = {row[1].strip(): row[-2].strip() for row in rows}
    assert last_column == {"ID": "ONLINE", online.user: "yes", gone.user: "no", never.user: "no"}
