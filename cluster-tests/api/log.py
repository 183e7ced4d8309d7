"""The connection log, the monitoring topic and `monitoring_data`, over three nodes.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/log.py

Lines are read with `mainstay iot registry|device|broker logs` through each node, whichever node wrote them.
The tests run in order: later ones read the lines that earlier ones caused.
"""

import glob
import json
import os
import re
import struct
import threading
import time
from datetime import datetime, timezone

import pytest
from identities import certificate, fingerprint
from support.client import Mqtt
from support.polling import until

PASSWORD = "Logged-Passw0rd-1"
# Lines are written behind the event that they tell of.
SETTLE_SECONDS = 10
RFC3339 = re.compile(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$")
DEVICES, REGISTRIES, BROKERS = "/iot-devices/v1/devices", "/iot-devices/v1/registries", "/iot-broker/v1/brokers"


class Principal:
    """A resource with a password and a certificate, and how its log is read."""

    def __init__(self, cluster, kind, path, id, name):
        self.cluster, self.kind, self.id = cluster, kind, id
        pem, self.files = certificate(name, cluster.folder)
        cluster.apis[0].good("POST", f"{path}/{id}/certificates", {"certificateData": pem})
        self.fingerprint = fingerprint(pem)
        listed = cluster.apis[1].get(f"{path}/{id}/passwords")
        self.password_id = listed["passwords"][0]["id"]

    def connect(self, node, client_id, by="certificate", **more):
        nodes = self.cluster.nodes
        if by == "certificate":
            client = Mqtt(nodes[node], client_id, certificate=self.files, ca=self.cluster.ca, **more)
        else:
            client = Mqtt(nodes[node], client_id, self.id, PASSWORD, **more)
        assert client.code == 0, f"{self.kind} connects as {client_id!r} by {by}"
        return client

    def logs(self, *arguments, node=0):
        """Lines as (time, level, message)."""
        code, out, err = self.cluster.run("iot", self.kind, "logs", self.id, *arguments, node=node)
        assert code == 0, f"iot {self.kind} logs {arguments} {err}"
        return [tuple(line.split(" ", 2)) for line in out.splitlines()]

    def has(self, message, level, what, node=0):
        """The line comes, once, in its form."""
        rows = until(lambda: f"{what}: {message} in {self.logs(node=node)[-6:]}",
                     lambda: [row for row in self.logs(node=node) if row[2:] == (message,)], SETTLE_SECONDS, 0.1)
        assert len(rows) == 1 and rows[0][1] == level and RFC3339.match(rows[0][0]), (f"{what}: {level} {message}", rows)


@pytest.fixture(scope="module")
def registry(cluster):
    id = cluster.apis[0].registry(cluster.folder_id, "logged", password=PASSWORD)["id"]
    return Principal(cluster, "registry", REGISTRIES, id, "logged-registry")


@pytest.fixture(scope="module")
def device(cluster, registry):
    id = cluster.apis[0].device(registry.id, "logged-device", password=PASSWORD)["id"]
    return Principal(cluster, "device", DEVICES, id, "logged-device")


@pytest.fixture(scope="module")
def broker(cluster):
    id = cluster.apis[0].broker(cluster.folder_id, "logged-broker", password=PASSWORD)["id"]
    return Principal(cluster, "broker", BROKERS, id, "logged-broker")


@pytest.fixture(params=["registry", "device", "broker"])
def principal(request):
    return request.getfixturevalue(request.param)


def test_lines(cluster, principal, device):
    """The service's four lines, each from every node and read through another."""
    events, commands = f"$devices/{device.id}/events", f"$devices/{device.id}/commands"
    allowed, denied_filters, denied_topic = {
        "registry": ("$devices/#", [commands, "$devices/+"], events),
        "device": ("$me/device/commands", [events, '$devices/a"b/#'], commands),
        "broker": ("any/#", ["$devices/#", "$SYS/#"], "$devices/x/events"),
    }[principal.kind]
    for node in range(3):
        reader, number = (node + 1) % 3, f"{principal.kind}-{node}"
        client = principal.connect(node, f"cert-{number}")
        principal.has(f'connected, cert: "{principal.fingerprint}", address: "{client.address()}", '
                      f'clientID: "cert-{number}"', "INFO", "connected by certificate", reader)
        codes = client.subscribe(allowed, *denied_filters)
        assert codes == [1] + [0x80] * len(denied_filters), "SUBACK"
        before = [row[2] for row in principal.logs(node=reader)].count("disconnected: client disconnected")
        client.disconnect()
        quoted = ", ".join(json.dumps(f) for f in denied_filters)
        found = until("the line of failed subscriptions",
                      lambda: [row for row in principal.logs(node=reader) if row[2].startswith("some of")][node:],
                      SETTLE_SECONDS, 0.1)
        assert found and found[-1][1:] == ("WARN", f"some of subscriptions failed: not allowed to subscribe: [{quoted}]"), (
            "failed subscriptions", found)
        until(lambda: f"disconnected by the client: {principal.logs(node=reader)[-4:]}",
              lambda: [row[2] for row in principal.logs(node=reader)].count("disconnected: client disconnected") == before + 1,
              SETTLE_SECONDS, 0.1)
        client = principal.connect(node, f"word-{number}", "password")
        principal.has(f'connected, password: "{principal.password_id}", address: "{client.address()}", '
                      f'clientID: "word-{number}"', "INFO", "connected by password", reader)
        topic = f"{denied_topic}/{number}"
        client.publish(topic, "x", wait=False)
        assert client.wait_closed() is not None, ("a publish that is not allowed closes", topic)
        principal.has(f'disconnected: publish to topic "{topic}" not allowed', "WARN", "publish not allowed", reader)


def test_escaped(device):
    """What a client calls itself cannot break a line or a terminal, or forge a line."""
    for number, (client_id, shown) in enumerate([
        ('quo"te', '"quo\\"te"'),
        ("back\\slash", '"back\\\\slash"'),
        ("line\nfeed", '"line\\nfeed"'),
        ("\x1b[31mred", '"\\u001b[31mred"'),
        ("r\u202eight", '"r\\u202eight"'),
        ("Zähler-№7", '"Zähler-№7"'),
        ("x" * 1_000, None),
    ]):
        # An earlier client may have had the same port.
        begun = datetime.now(timezone.utc).isoformat(timespec="milliseconds")[:23]
        client = device.connect(number % 3, client_id, "password")
        address = client.address()
        client.disconnect()
        rows = until(f"the line of {client_id!r}",
                     lambda: [row for row in device.logs("--filter", f'"{address}"', node=(number + 2) % 3)
                              if row[0] >= begun], SETTLE_SECONDS, 0.1)
        message = rows[0][2] if len(rows) == 1 else ""
        if shown is None:
            assert len(message) < 500 and message.endswith("(1000 bytes)"), ("a long client ID is cut", rows)
        else:
            assert message.endswith(f"clientID: {shown}"), (f"client ID {client_id!r} is shown as {shown}", rows)
    client = Mqtt(device.cluster.nodes[0], "x" * 1_025, device.id, PASSWORD)
    assert client.code == 2, "a client ID of over 1,024 bytes is refused"


def test_selections(principal):
    """--limit, --since, --until, --levels, --filter, formats, and one order over all nodes."""
    rows = principal.logs()
    assert [row[0] for row in rows] == sorted(row[0] for row in rows), "lines of all nodes in order of time"
    assert principal.logs("--limit", "3", node=1) == rows[-3:], "--limit gives the newest"
    warned = principal.logs("--levels", "warn", node=2)
    assert warned == [row for row in rows if row[1] == "WARN"], "--levels warn"
    middle = rows[len(rows) // 2][0]
    assert principal.logs("--since", middle) == [row for row in rows if row[0] >= middle], "--since"
    assert principal.logs("--until", middle) == [row for row in rows if row[0] < middle], "--until"
    assert principal.logs("--since", "1h") == rows, "--since with a duration"
    assert principal.logs("--filter", "not allowed") == [r for r in rows if "not allowed" in r[2]], "--filter"
    code, out, err = principal.cluster.run("iot", principal.kind, "logs", "--id", principal.id, "--format", "json")
    got = [json.loads(line) for line in out.splitlines()] if code == 0 and out.startswith('{"') else None
    if got is None:
        decoder, got = json.JSONDecoder(), []
        while out.strip():
            value, used = decoder.raw_decode(out.lstrip())
            got += value if isinstance(value, list) else [value]
            out = out.lstrip()[used:]
    assert [(g["time"], g["message"]) for g in got] == [(r[0], r[2]) for r in rows], f"--format json {err}"
    names = {node["name"] for node in principal.cluster.nodes}
    assert names == {g.get("node") for g in got}, ("lines of every node", {g.get("node") for g in got})


def test_followed(broker):
    """--follow prints what other nodes write while it waits."""
    follower = broker.cluster.spawn("iot", broker.kind, "logs", broker.id, "--follow", "--since", "1h", node=0)
    try:
        reader = Lines(follower.stdout)
        until("--follow begins with what is there", lambda: reader.seen, SETTLE_SECONDS)
        for node in (1, 2):
            broker.connect(node, f"followed-{node}", "password").disconnect()
            found = until(f"--follow prints the line of n{node}",
                          lambda: [line for line in reader.seen if f'"followed-{node}"' in line], SETTLE_SECONDS)
            assert len(found) == 1, (f"--follow prints the line of n{node} once", reader.seen[-4:])
    finally:
        follower.kill()
        follower.wait()


class Lines(threading.Thread):
    """Lines of a stream as they come."""

    def __init__(self, stream):
        super().__init__(daemon=True)
        self.stream, self.seen = stream, []
        self.start()

    def run(self):
        for line in self.stream:
            self.seen.append(line)


def test_apart(cluster, registry, device):
    """A registry's log has what was done with its own credentials; a device's log the device's."""
    assert not any("-device-" in row[2] for row in registry.logs()), "a registry's log has no lines of its devices"
    assert not any("-registry-" in row[2] for row in device.logs()), "a device's log has no lines of its registry"
    silent = cluster.apis[0].device(cluster.dev["registry"]["id"], "silent", password=PASSWORD)["id"]
    other = Principal(cluster, "device", DEVICES, silent, "silent")
    assert other.logs(node=1) == [], "a device that never connected has no lines"
    code, out, err = cluster.run("iot", "device", "logs", "are00000000000000000")
    assert code == 1 and "are00000000000000000" in err and not out, ("logs of what is not there", (code, out, err))


def test_refused(cluster, device):
    """A refused login stands in the log of the device that it names, and many of them are few lines."""
    pem, foreign = certificate("foreign", cluster.folder)
    by_certificate = {"certificate": foreign, "ca": cluster.ca}
    for node, user, password, more, why in [
        (0, device.id, "Wrong-Passw0rd-1", {}, "wrong password"),
        (1, device.id, None, by_certificate, "unknown client certificate"),
        (2, device.id, None, {}, "neither password nor client certificate"),
    ]:
        client = Mqtt(cluster.nodes[node], f"refused-{node}", user, password, **more)
        assert client.code == 4, f"refused: {why}"
        device.has(f'login refused: {why}, address: "{client.address()}", clientID: "refused-{node}"', "WARN", why,
                   (node + 1) % 3)
    for _ in range(20):
        Mqtt(cluster.nodes[0], "again", device.id, "Wrong-Passw0rd-1").drop()
    client = device.connect(0, "after-the-refused")
    until("what came later is there", lambda: device.logs("--filter", client.address()), SETTLE_SECONDS, 0.1)
    client.disconnect()
    rows = device.logs("--filter", "login refused: wrong password")
    assert len(rows) == 1, "many refused logins have one line"
    text = json.dumps(device.logs())
    assert "Wrong-Passw0rd-1" not in text, "no line has a password"


def test_monitoring(cluster, registry, device):
    """JSON to whoever subscribed, at connect, activity and disconnect; the same data by the API."""
    topic = f"$monitoring/{device.id}/json"
    watcher = registry.connect(2, "monitor", "password")
    assert watcher.subscribe(topic, qos=0) == [0], "a registry subscribes to a monitoring topic"
    begun = time.time() - 1
    client = device.connect(0, "monitored", keep_alive=30)
    address = client.address()
    first = watcher.receive(1)
    assert first and first[0][0] == topic and not first[0].retain, ("a message at connect", first)
    own = client.subscribe("$me/monitoring/json", f"$devices/{device.id}/commands", qos=0)
    assert own == [0, 0], "a device subscribes to its own"
    time.sleep(1.1)
    client.publish("$me/device/events", "x")
    mine = client.receive(1)
    assert mine and mine[-1][0] == "$me/monitoring/json", ("the device gets it under the name that it subscribed", mine)
    time.sleep(1.1)
    client.disconnect()
    said = []

    def last():
        said.extend(json.loads(message[1]) for message in watcher.receive(1, 0.2))
        return said and said[-1].get("last_disconnect_time", "") > said[-1].get("last_auth_time", "~")

    until(lambda: f"a message at disconnect: {said[-2:]}", last, 10)
    says = said[-1]
    times = ["last_auth_time", "last_pub_activity_time", "last_sub_activity_time", "last_online_time",
             "last_disconnect_time"]
    assert sorted(says) == sorted(times + ["last_auth_ip", "registry_id", "device_id", "online", "presence_time", "presence_reason"]), (
        "fields of the message")
    assert (says["online"], says["presence_reason"]) == (False, "client_disconnect"), "its presence"
    assert (says.get("registry_id"), says.get("device_id")) == (registry.id, device.id), "its IDs"
    assert says.get("last_auth_ip") == address.rsplit(":", 1)[0], "its address"
    for name in times:
        text = says.get(name, "")
        good = RFC3339.match(text)
        assert good, (f"{name} is RFC 3339 in UTC", text)
        now = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(begun))
        assert good and text[:19] >= now, (f"{name} is of now", text)
    camel = {"lastAuthTime": "last_auth_time", "lastPubActivityTime": "last_pub_activity_time",
             "lastSubActivityTime": "last_sub_activity_time", "lastOnlineTime": "last_online_time",
             "lastDisconnectTime": "last_disconnect_time"}
    for node in range(3):
        got = until(f"monitoringData through n{node}",
                    lambda: cluster.apis[node].get(f"{DEVICES}/{device.id}", deviceView="FULL").get("monitoringData"), 30)
        assert got.get("lastAuthIp") == says.get("last_auth_ip"), f"monitoringData.lastAuthIp through n{node}"
        for ours, theirs in camel.items():
            assert got.get(ours, "")[:22] == says.get(theirs, "-")[:22], (
                f"monitoringData.{ours} through n{node}", (got.get(ours), says.get(theirs)))
        plain = cluster.apis[node].get(f"{DEVICES}/{device.id}")
        assert "monitoringData" not in plain, ("none of it in the BASIC view", plain)
    begun = time.monotonic()
    client = device.connect(2, "busy")
    watcher.receive(1)
    for number in range(3 * 20):
        client.publish("$me/device/events", str(number))
        time.sleep(0.05)
    got = watcher.receive(100, 1.5)
    assert 2 <= len(got) <= time.monotonic() - begun + 2, ("at most one a second of a busy device", len(got))
    client.disconnect()
    client = device.connect(1, "publisher")
    client.publish(topic, "forged", wait=False)
    assert client.wait_closed() is not None, "nobody publishes to a monitoring topic"
    assert not any(m[1] == b"forged" for m in watcher.receive(5, 1)), "nor does such a message arrive"
    watcher.subscribe("$monitoring/+/json", f"$monitoring/{cluster.dev['device']['id']}/json", qos=0)
    stranger = Mqtt(cluster.nodes[0], "stranger", cluster.dev["device"]["id"], cluster.dev["device"]["password"])
    stranger.publish("$me/device/events", "x")
    stranger.disconnect()
    got = watcher.receive(50, 1.5)
    assert all(device.id in message[0] for message in got), ("no monitoring of another registry's devices", got)
    watcher.disconnect()


def test_revoked(cluster, device):
    """The line of a connection that was closed by the API."""
    client = device.connect(1, "to be revoked", "password")
    cluster.apis[2].good("DELETE", f"{DEVICES}/{device.id}/passwords/{device.password_id}")
    client.wait_closed()
    device.has("disconnected: access revoked", "INFO", "revoked")


def saved_disconnects(cluster, device):
    """The times at which a device was disconnected, as the nodes' files have them."""
    for path in glob.glob(os.path.join(cluster.data, "**", "device-activity"), recursive=True):
        with open(path, "rb") as file:
            records = file.read()[16:]
        records = records[:len(records) // 80 * 80]
        yield from (times[4] for id, *times, _, _ in struct.iter_unpack(">20s5q16sI", records) if id.decode() == device)


def test_killed(cluster, device):
    """What the API shows of a device is there again after the end of all processes."""
    begun = time.time_ns()
    client = device.connect(1, "before-the-kill")
    client.publish("$me/device/events", "x")
    client.disconnect()
    until("it is written soon", lambda: max(saved_disconnects(cluster, device.id), default=0) > begun, SETTLE_SECONDS, 0.1)

    def shown(node):
        return cluster.apis[node].get(f"{DEVICES}/{device.id}", deviceView="FULL").get("monitoringData")
    before = shown(0)
    assert "lastDisconnectTime" in (before or {}), ("the API shows it", before)
    cluster.kill_and_start()
    for node in range(3):
        until(lambda: f"n{node} shows {before} after the kill, not {shown(node)}", lambda: shown(node) == before, 10)
