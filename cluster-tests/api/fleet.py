"""A fleet moves in: a generated export is imported into three nodes, its devices talk, and it is exported again.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/fleet.py

3 registries, 1,000 devices with aliases and certificates, 2 brokers. mosquitto_pub and mosquitto_sub are the clients,
by certificate over TLS and by password. Then files broken in every way, conflicts, dry runs, and an import that is
killed in the middle.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time

import pytest
from exportfiles import BREAKS, Fleet, break_file, content
from support.client import Mqtt
from support.cluster import LONG, Cluster, time_limit
from support.polling import Timeout, until

DEVICES = 5_000 if LONG else 1_000
KILLS = 5 if LONG else 2
CLIENT_SECONDS = 20


class Clients:
    """mosquitto_pub and mosquitto_sub as principals of the fleet."""

    def __init__(self, cluster, fleet):
        self.cluster, self.fleet, self.running = cluster, fleet, []

    def login(self, id, by, node):
        door = self.cluster.nodes[node]["mqtt" if by == "password" else "mqtts"]
        host, port = door.rsplit(":", 1)
        where = ["-h", host, "-p", port]
        if by == "password":
            return where + ["-u", id, "-P", self.fleet.passwords[id]]
        where += ["--cafile", self.cluster.ca]
        if by == "password over TLS":
            return where + ["-u", id, "-P", self.fleet.passwords[id]]
        files = self.fleet.files_of(id)
        return where + ["--cert", files[0], "--key", files[1]]

    def publish(self, id, by, topic, message, node=1):
        command = ["mosquitto_pub", *self.login(id, by, node), "-q", "1", "-t", topic, "-m", message]
        done = subprocess.run(command, capture_output=True, text=True, timeout=CLIENT_SECONDS)
        assert done.returncode == 0, (f"mosquitto_pub as {id} by {by} to {topic}", done.stderr)

    def subscribe(self, id, by, *filters, node=0, count=1):
        """Begins to wait for so many messages; returns once it is subscribed."""
        topics = [part for f in filters for part in ("-t", f)]
        command = ["stdbuf", "-oL", "mosquitto_sub", *self.login(id, by, node), "-q", "1", *topics, "-C", str(count), "-d",
                   "-W", str(CLIENT_SECONDS), "-F", "MESSAGE %t %r %p"]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        told = []
        for line in process.stdout:
            told.append(line)
            if "Subscribed" in line:
                return process, told
        process.wait()
        pytest.fail(f"mosquitto_sub as {id} by {by} to {filters}: {told}")

    def received(self, subscriber):
        """(topic, RETAIN, message) of each, in order of topics."""
        process, told = subscriber
        told += process.stdout.readlines()
        process.wait()
        lines = [line.rstrip("\n").split(" ", 3)[1:] for line in told if line.startswith("MESSAGE ")]
        return sorted((topic, int(retain), message) for topic, retain, message in lines)


def do_import(cluster, folder, *more, node=0):
    code, out, err = cluster.run("import", folder, *more, "--format", "json", node=node)
    try:
        rows = {row["kind"]: row for row in json.loads(out)}
    except ValueError:
        rows = {}
    return code, rows, err


def column(rows, name):
    return sum(row[name] for row in rows.values())


@pytest.fixture(scope="module")
def fleet(cluster, tmp_path_factory):
    """The imported fleet, with a dry run before the import and a second import after it."""
    fleet = Fleet(tmp_path_factory.mktemp("fleet"), devices=DEVICES)
    code, rows, err = do_import(cluster, fleet.export, "--passwords", fleet.csv, "--dry-run")
    total = len(fleet.registries) * 2 + len(fleet.brokers) * 2 + len(fleet.devices) * 2 + len(fleet.passwords)
    assert (code, column(rows, "created")) == (0, total), f"a dry run counts everything {err[-800:]}"
    listed = cluster.apis[0].get("/iot-devices/v1/registries", folderId=fleet.folder_id)
    assert listed.get("registries", []) == [], "a dry run writes nothing"
    begun = time.monotonic()
    code, rows, err = do_import(cluster, fleet.export, "--passwords", fleet.csv)
    took = time.monotonic() - begun
    assert (code, column(rows, "created"), column(rows, "failed")) == (0, total, 0), f"the import {err[-800:]}"
    print(f"imported {total} items ({len(fleet.devices)} devices, {len(fleet.passwords)} passwords) in {took:.1f} s")
    code, rows, err = do_import(cluster, fleet.export, "--passwords", fleet.csv, node=2)
    assert (code, column(rows, "created"), column(rows, "unchanged")) == (0, 0, total), (
        f"the second import changes nothing {err[-800:]}")
    return fleet


def test_listed(cluster, fleet):
    folder = ["--folder-id", fleet.folder_id]
    for kind, ids in ("registry", fleet.registries), ("broker", fleet.brokers):
        rows = cluster.iot(kind, "list", *folder)
        assert sorted(row["id"] for row in rows) == sorted(ids), f"iot {kind} list"
        assert {row["created_at"][:23] for row in rows} == {"2023-04-05T06:07:08.901"}, f"times of iot {kind} list"
    seen = []
    for number, registry in enumerate(fleet.registries):
        rows = cluster.iot("device", "list", "--registry-id", registry, "--limit", "100000", node=number % 3)
        seen += [row["id"] for row in rows]
        assert all(row.get("topic_aliases") for row in rows), ("iot device list shows aliases", rows[:1])
        mine = cluster.iot("registry", "list-device-topic-aliases", "--id", registry, "--limit", "100000")
        assert len(mine) == 2 * len(rows), "iot registry list-device-topic-aliases"
    assert sorted(seen) == sorted(fleet.devices), "iot device list"
    with open(fleet.files_of(fleet.devices[0])[0]) as file:
        pem = "".join(file.read().split())
    rows = cluster.iot("device", "certificate", "list", "--device-id", fleet.devices[0])
    assert ["".join(row["certificate_data"].split()) for row in rows] == [pem], "iot device certificate list"
    code, out, err = cluster.run("iot", "registry", "list", *folder)
    assert code == 0 and all(word in out for word in (" ID ", " NAME ", " STATUS ", "+--", *fleet.registries)), (
        "iot registry list as a table", out + err)


def test_exported(cluster, fleet):
    target = os.path.join(cluster.folder, "exported")
    begun = time.monotonic()
    code, _, err = cluster.run("export", target, "--folder-id", fleet.folder_id, node=1)
    assert code == 0, f"export {err[-800:]}"
    print(f"exported {len(fleet.devices)} devices in {time.monotonic() - begun:.1f} s")
    same_content(content(target), content(fleet.export), "the export equals what was imported")


def same_content(got, expected, what):
    assert sorted(got) == sorted(expected), f"{what}: names of files"
    different = [name for name in expected if name in got and got[name] != expected[name]]
    first = different and [(a, b) for a, b in zip(got[different[0]], expected[different[0]]) if a != b][:1]
    assert not different, (f"{what}: {len(different)} files differ, such as {different[:1]} (got, expected)", first)


def test_talk(cluster, fleet):
    """Device 0 and its registry, over every kind of name."""
    clients = Clients(cluster, fleet)
    device, registry = fleet.devices[0], fleet.registry_of(fleet.devices[0])
    alias, own = "fleet/0/0/", f"$devices/{fleet.devices[0]}/"

    def passes(sender, by, topic, receiver, receiver_by, filters, expected, sent_node=1, node=0):
        subscriber = clients.subscribe(receiver, receiver_by, *filters, node=node, count=len(expected))
        message = f"{by} {topic}"
        clients.publish(sender, by, topic, message, sent_node)
        assert clients.received(subscriber) == sorted((name, 0, message) for name in expected), (
            f"{topic} by {by} to {filters} by {receiver_by}")

    key, word, both = "certificate", "password", "password over TLS"
    # From the device to its registry.
    passes(device, key, f"{alias}events", registry, word, [f"{own}events"], [f"{own}events"])
    passes(device, word, f"{alias}events/a/b", registry, key, ["$devices/+/events/#"], [f"{own}events/a/b"])
    passes(device, both, f"{own}events", registry, both, [f"{alias}events"], [f"{alias}events"], 2, 0)
    passes(device, key, f"{own}events/x", registry, word, ["fleet/+/0/events/#"], [f"{alias}events/x"], 0, 2)
    passes(device, key, "$me/device/events", registry, word, [f"{alias}#", "$devices/#"],
           [f"{alias}events", f"{own}events"])
    passes(device, word, f"devices/{device}/events", registry, key, [f"{own}events"], [f"{own}events"])
    passes(device, key, f"{own}events", registry, word, [f"devices/{device}/events"], [f"devices/{device}/events"])
    # The second alias stands for events/.
    passes(device, key, "fleet/0/1/deep", registry, word, [f"{own}events/deep"], [f"{own}events/deep"])
    # From the registry to the device.
    passes(registry, word, f"{own}commands", device, key, [f"{alias}commands"], [f"{alias}commands"])
    passes(registry, key, f"{alias}commands", device, word, ["$me/device/commands"], ["$me/device/commands"])
    passes(registry, word, f"{alias}config/a", device, key, [f"{own}config/#"], [f"{own}config/a"])
    passes(registry, key, f"$registries/{registry}/commands", device, both, ["$me/registry/commands"],
           ["$me/registry/commands"], 2, 1)
    passes(device, key, f"$registries/{registry}/events", registry, word, ["$registries/#"],
           [f"$registries/{registry}/events"])
    passes(device, key, "$me/registry/events", registry, word, [f"registries/{registry}/events"],
           [f"registries/{registry}/events"])
    # Brokers are plain MQTT.
    broker = fleet.brokers[0]
    passes(broker, key, "any/topic", broker, word, ["any/+"], ["any/topic"], 0, 1)
    passes(broker, word, "any/other", broker, key, ["#"], ["any/other"], 2, 0)


def test_own_clients(cluster, fleet):
    """`mainstay iot mqtt publish|subscribe`, by certificate and by password."""
    device, registry = fleet.devices[0], fleet.registry_of(fleet.devices[0])
    certificate = ["--cert", fleet.files_of(device)[0], "--key", fleet.files_of(device)[1]]
    password = ["-u", registry, "-P", fleet.passwords[registry]]

    def command(node, *arguments):
        return [cluster.program, "iot", "mqtt", *arguments, "--endpoint", cluster.nodes[node]["mqtts"], "--ca", cluster.ca]

    def spawn(node, *arguments):
        return cluster.processes.pipe(command(node, *arguments))

    def passes(subscriber, topic, login, extra, expected, what):
        """Publishes until the first arrives, since a subscriber does not say when it is ready."""
        found, reader = [], Reader(subscriber.stdout)
        for _ in range(40):
            done = subprocess.run(command(1, "publish", *login, "-t", topic, *extra), capture_output=True, text=True,
                                  input="from stdin\n", timeout=CLIENT_SECONDS)
            assert done.returncode == 0, (f"iot mqtt publish: {what}", done.stderr)
            with contextlib.suppress(Timeout):
                found = until(expected, lambda: [line for line in reader.lines if expected in line], 0.5)
                break
        assert found, (f"iot mqtt subscribe gets {expected!r}: {what}", reader.lines)
        subscriber.kill()
        subscriber.communicate()

    passes(spawn(0, "subscribe", *password, "-t", "fleet/0/0/events"), "$me/device/events", certificate, ["-m", "hello"],
           "hello", "by certificate")
    passes(spawn(2, "subscribe", *certificate, "-t", "fleet/0/0/commands/#", "--details", "-q", "1"),
           f"$devices/{device}/commands/x", password, ["-q", "1", "-l"], "fleet/0/0/commands/x", "--details by password")
    for wrong in [["-u", registry, "-P", "wrong-Passw0rd-00"], ["-u", registry]]:
        done = subprocess.run(command(0, "publish", *wrong, "-t", "x", "-m", "x"), capture_output=True, text=True,
                              stdin=subprocess.DEVNULL, timeout=CLIENT_SECONDS)
        assert done.returncode != 0 and done.stderr and "wrong-Passw0rd" not in done.stderr, (
            "iot mqtt publish with a wrong login fails and does not show it", (done.returncode, done.stderr))


class Reader(threading.Thread):
    """Lines of a stream as they come."""

    def __init__(self, stream):
        super().__init__(daemon=True)
        self.stream, self.lines = stream, []
        self.start()

    def run(self):
        for line in self.stream:
            self.lines.append(line)


def test_permanent(cluster, fleet):
    """Stored values come by wildcard and by alias, under the name that was subscribed."""
    clients = Clients(cluster, fleet)
    senders = [d for d in fleet.devices[:6] if fleet.registry_of(d) == fleet.registries[0]]
    for device in senders:
        clients.publish(device, "certificate", "$me/device/state/1", f"state of {device}", node=2)
        clients.publish(fleet.registries[0], "password", f"$devices/{device}/config", f"config of {device}", node=1)
    numbers = {device: fleet.devices.index(device) for device in senders}
    values = [(f"fleet/{numbers[d]}/0/state/1", 1, f"state of {d}") for d in senders]
    subscriber = clients.subscribe(fleet.registries[0], "password", "fleet/+/0/state/#", count=len(senders))
    assert clients.received(subscriber) == sorted(values), "stored values by a wildcard over aliases"
    subscriber = clients.subscribe(fleet.registries[0], "certificate", "$devices/+/state/1", node=1, count=len(senders))
    assert clients.received(subscriber) == sorted((f"$devices/{d}/state/1", 1, f"state of {d}") for d in senders), (
        "stored values by a wildcard")
    for device in senders:
        subscriber = clients.subscribe(device, "certificate", "$me/device/config", node=2)
        assert clients.received(subscriber) == [("$me/device/config", 1, f"config of {device}")], "the stored config by $me"
        subscriber = clients.subscribe(device, "password", f"fleet/{numbers[device]}/0/config", node=0)
        assert clients.received(subscriber) == [(f"fleet/{numbers[device]}/0/config", 1, f"config of {device}")], (
            "the stored config by an alias")


def test_refused(cluster, fleet):
    """Who may not log in, and what may not be read: the table of credentials."""
    device, other = fleet.devices[0], fleet.devices[1]
    files, word, node = fleet.files_of(device), fleet.passwords[device], cluster.nodes[0]
    unknown = Fleet(os.path.join(cluster.folder, "unknown"), 1, 1, 0, keys=1, seed=99)
    stranger = unknown.files_of(unknown.devices[0])
    # (certificate, user, password, code)
    for certificate, user, password, code, what in [
        (stranger, device, "wrong-Passw0rd-00", 4, "certificate invalid, password invalid"),
        (stranger, device, word, 0, "certificate invalid, password correct"),
        (files, device, "wrong-Passw0rd-00", 4, "certificate correct, password invalid"),
        (files, device, word, 0, "both correct"),
        (files, other, fleet.passwords[other], 0, "certificate of another device, password correct"),
        (files, None, None, 0, "certificate alone"),
        (files, device, None, 0, "certificate with its own user name"),
        (files, "", None, 0, "certificate with an empty user name"),
        (files, other, None, 4, "certificate with another user name"),
        (stranger, None, None, 4, "unknown certificate"),
        (None, device, None, 4, "user name alone"),
        (None, device, "wrong-Passw0rd-00", 4, "wrong password"),
        (None, "are00000000000000000", word, 4, "unknown user"),
        (None, None, None, 4, "nothing"),
    ]:
        client = Mqtt(node, "table", user, password, certificate, cluster.ca)
        assert client.code == code, f"CONNACK: {what}"
        client.drop()
    client = Mqtt(node, "deviant", device, word)
    codes = client.subscribe("$devices/+", f"$devices/{device}/events", "$registries/#", f"$devices/{other}/commands",
                             "$me/monitoring/json", f"$monitoring/{device}/json")
    assert codes == [0x80, 0x80, 1, 0x80, 1, 1], "SUBACK codes of a device"
    client.disconnect()
    client = Mqtt(node, "registry", fleet.registries[0], fleet.passwords[fleet.registries[0]])
    codes = client.subscribe("$devices/#", f"$devices/{device}/commands", "$registries/+", "#", "$SYS/#")
    assert codes == [1, 0x80, 0x80, 1, 0x80], "SUBACK codes of a registry"
    client.publish(f"$devices/{device}/events", "not allowed", wait=False)
    assert client.wait_closed() is not None, "a publish that is not allowed closes the connection"


def test_broken(cluster, tmp_path):
    """Each kind of broken file is told with its file and position, and nothing is written."""
    whole = Fleet(os.path.join(tmp_path, "whole"), 2, 4, 1, keys=0, seed=2, folder_id="b1gbroken00000000000")
    told = []
    for name, begins, change, message, has_position in BREAKS:
        copy = os.path.join(tmp_path, "broken", name)
        shutil.copytree(whole.export, copy)
        file = break_file(copy, begins, change)
        code, _, err = do_import(cluster, copy, node=len(told) % 3)
        lines = [line for line in err.splitlines() if line.startswith("problem: ") and message in line]
        assert code == 1 and lines, (f"broken file {name}: a line with {message!r}", err)
        place = r":[1-9][0-9]*:[1-9][0-9]*\b" if has_position else ""
        fits = [line for line in lines if re.match(rf"problem: {re.escape(file)}{place}", line)]
        assert fits, (f"broken file {name}: the line names {file} and the position", lines)
        assert "nothing was written" in err, (f"broken file {name}: says that nothing was written", err[-500:])
        told.append(name)
    for name, text, line in [("unknown ID", "are00000000000000000,Passw0rd-of-nobody", 2),
                             ("password hash", f"{whole.registries[0]},$7$101$short$hash", 2),
                             ("no comma", f"{whole.registries[0]},Passw0rd-of-nobody\njust text", 3)]:
        csv = os.path.join(tmp_path, "broken.csv")
        with open(csv, "w") as file:
            file.write(f"id,password\n{text}\n")
        code, _, err = do_import(cluster, whole.export, "--passwords", csv)
        assert code == 1 and re.search(rf"problem: [^\n]*broken\.csv:{line}\b", err), (f"passwords: {name}", err)
        assert "Passw0rd-of-nobody" not in err and "short" not in err, (f"passwords: {name} is not shown", err)
        told.append(name)
    for node in range(3):
        for kind in "devices/v1/registries", "broker/v1/brokers":
            rows = cluster.apis[node].get(f"/iot-{kind}", folderId=whole.folder_id)
            assert rows == {}, f"broken files write nothing ({kind} on n{node})"
    print(f"{len(told)} kinds of broken files told with file and position")


def test_disabled(cluster, tmp_path):
    """A registry that was disabled arrives disabled, is exported so, and works once it is enabled."""
    fleet = Fleet(os.path.join(tmp_path, "disabled"), 1, 2, 0, keys=2, seed=4, folder_id="b1gdisabled000000000")
    path = os.path.join(fleet.export, "registries.json")
    with open(path) as file:
        text = file.read().replace('"ACTIVE"', '"DISABLED"')
    with open(path, "w") as file:
        file.write(text)
    code, _, err = do_import(cluster, fleet.export, "--passwords", fleet.csv)
    assert code == 0, f"a disabled registry is imported {err[-500:]}"
    logins = [{"user": fleet.devices[0], "password": fleet.passwords[fleet.devices[0]]},
              {"certificate": fleet.files_of(fleet.devices[1]), "ca": cluster.ca},
              {"user": fleet.registries[0], "password": fleet.passwords[fleet.registries[0]]}]

    def codes(node):
        found = []
        for login in logins:
            client = Mqtt(cluster.nodes[node], "disabled", **login)
            found.append(client.code)
            client.drop()
        return found

    assert [codes(node) for node in range(3)] == [[5] * 3] * 3, "nobody logs in to a disabled registry"
    target = os.path.join(tmp_path, "disabled", "exported")
    assert cluster.run("export", target, "--folder-id", fleet.folder_id)[0] == 0, "export of a disabled registry"
    same_content(content(target), content(fleet.export), "a disabled registry")
    code, out, err = cluster.run("iot", "registry", "enable", fleet.registries[0], node=2)
    assert code == 0, f"iot registry enable {err}"
    assert [codes(node) for node in range(3)] == [[0] * 3] * 3, "all log in once it is enabled"


def test_conflicts(cluster, tmp_path):
    """What stands against the fleet stops the import, unless it is to be skipped."""
    fleet = Fleet(os.path.join(tmp_path, "conflicts"), 2, 6, 1, keys=6, seed=3, folder_id="b1gconflicts00000000")
    api = cluster.apis[0]
    api.registry(fleet.folder_id, "registry-1")
    with open(fleet.files_of(fleet.devices[0])[0]) as file:
        pem = file.read()
    holder = api.device(cluster.dev["registry"]["id"], "holder", certificates=[{"certificateData": pem}])["id"]
    arguments = [fleet.export, "--passwords", fleet.csv]
    for more in [], ["--dry-run"]:
        code, _, err = do_import(cluster, *arguments, *more)
        assert code == 1 and "conflict" in err, (f"conflicts stop the import {more}", err)
        assert "registries.json:" in err and f"{fleet.devices[0]}.json:" in err, (
            f"conflicts are told with file and position {more}", err)
        rows = api.get("/iot-devices/v1/registries", folderId=fleet.folder_id)["registries"]
        assert len(rows) == 1, f"conflicts: nothing is written {more}"
    code, rows, err = do_import(cluster, *arguments, "--skip-conflicts")
    assert (code, column(rows, "failed")) == (0, 0), f"--skip-conflicts goes on {err[-800:]}"
    assert column(rows, "skipped") > 0, ("--skip-conflicts counts what it left out", rows)
    status, _ = api.call("GET", f"/iot-devices/v1/registries/{fleet.registries[1]}")
    assert status == 404, "the registry whose name is taken is left out"
    got = api.get("/iot-devices/v1/devices", registryId=fleet.registries[0]).get("devices", [])
    assert sorted(d["id"] for d in got) == sorted(fleet.devices[0::2]), "the devices of the other registry are there"
    owner = Mqtt(cluster.nodes[1], "holder", certificate=fleet.files_of(fleet.devices[0]), ca=cluster.ca)
    assert owner.code == 0, "the certificate logs in"
    assert owner.subscribe(f"$devices/{holder}/commands") == [1], "and still belongs to its first owner"
    owner.disconnect()
    owner = Mqtt(cluster.nodes[2], "d0", fleet.devices[0], fleet.passwords[fleet.devices[0]])
    assert owner.code == 0, "the device without its certificate logs in by its password"
    owner.disconnect()
    code, again, err = do_import(cluster, *arguments, "--skip-conflicts")
    assert (code, column(again, "created")) == (0, 0), f"--skip-conflicts again changes nothing {err[-800:]}"


def test_audited(cluster, tmp_path):
    """The log says who imported or was refused, what, and in which folder."""
    fleet = Fleet(os.path.join(tmp_path, "audited"), 1, 2, 0, keys=2, seed=44, folder_id="b1gaudited0000000000")
    code, _, err = do_import(cluster, fleet.export)
    assert code == 0, f"the import {err[-800:]}"
    status, _ = cluster.apis[0].call("POST", "/iot-devices/v1/registries",
                                     {"folderId": fleet.folder_id, "name": "registry-0"})
    assert status == 409, "a name that is taken is refused"

    def has_line(*words):
        return any(all(word in line for word in words) for line in cluster.output().splitlines())

    for what, words in (
        ("the import with folder and resource", ("audit.iot.devices.Import", fleet.folder_id, fleet.registries[0])),
        ("the refused call", ("audit.iot.devices.CreateRegistry", fleet.folder_id, "AlreadyExists")),
    ):
        until(lambda: f"the log has {what}: {cluster.tail()[-1_000:]}", lambda: has_line(*words), 10, 0.1)


@pytest.mark.parametrize("number", range(KILLS))
def test_killed(cluster, tmp_path, number):
    """An import that is killed in the middle is completed by the same command."""
    place = os.path.join(tmp_path, f"killed-{number}")
    fleet = Fleet(place, 3, 1_000, 2, keys=4, seed=10 + number, folder_id=f"b1gkilled0000000000{number}")
    process = cluster.spawn("import", fleet.export, "--passwords", fleet.csv, node=number % 3)

    def begun():
        """Registries come first, each before its devices: the first is there, or the first has devices, or the second."""
        place = (number + 1) // 2 % 3
        if process.poll() is not None:
            return True
        if number == 0:
            rows = cluster.apis[0].get("/iot-devices/v1/registries", folderId=fleet.folder_id)
            return rows.get("registries")
        status, rows = cluster.apis[0].call("GET", "/iot-devices/v1/devices", query={
            "registryId": fleet.registries[place - 1], "pageSize": 1})
        return status == 200 and rows.get("devices")

    until("the import begins", begun, 60, 0.001)
    process.kill()
    _, err = process.communicate()
    assert process.returncode == -9, ("the import was still running when it was killed", err[-500:])

    def count(node):
        api, found = cluster.apis[node], 0
        for registry in fleet.registries:
            token = ""
            while api.call("GET", f"/iot-devices/v1/registries/{registry}")[0] == 200:
                page = api.get("/iot-devices/v1/devices", registryId=registry, pageSize=1000, pageToken=token)
                found, token = found + len(page.get("devices", [])), page.get("nextPageToken", "")
                if not token:
                    break
        return found

    there = count(0)
    code, rows, err = do_import(cluster, fleet.export, "--passwords", fleet.csv, node=(number + 1) % 3)
    assert (code, column(rows, "failed")) == (0, 0), f"the import goes on after a kill {err[-800:]}"
    assert column(rows, "unchanged") > 0 or there == 0, ("what was there before the kill is unchanged", rows)
    assert [count(node) for node in range(3)] == [len(fleet.devices)] * 3, "all devices are there after the kill"
    target = os.path.join(place, "exported")
    code, _, err = cluster.run("export", target, "--folder-id", fleet.folder_id)
    assert code == 0, f"export {err[-500:]}"
    same_content(content(target), content(fleet.export), "the fleet after a kill")
    for by, login in ("password", {"user": fleet.devices[1], "password": fleet.passwords[fleet.devices[1]]}), (
            "certificate", {"certificate": fleet.files_of(fleet.devices[1]), "ca": cluster.ca}):
        client = Mqtt(cluster.nodes[2], "killed", **login)
        assert client.code == 0, f"login by {by} after the kill"
        client.disconnect()
    listed = cluster.apis[1].get(f"/iot-devices/v1/devices/{fleet.devices[1]}/passwords")["passwords"]
    assert len(listed) == 1, "the password is there once"
    print(f"killed with {there} of {len(fleet.devices)} devices there, then completed")


def test_deleted(cluster, tmp_path):
    """A registry that was deleted with all its devices can be moved in again, under the same IDs."""
    fleet = Fleet(os.path.join(tmp_path, "deleted"), 2, 300, 0, keys=4, seed=5, folder_id="b1gdeleted0000000000")
    arguments = [fleet.export, "--passwords", fleet.csv]
    code, first, err = do_import(cluster, *arguments)
    assert code == 0, f"the first import {err[-500:]}"
    registry, device = fleet.registries[0], fleet.devices[0]
    client = Mqtt(cluster.nodes[1], "deleted", device, fleet.passwords[device])
    client.publish("$me/device/state", "of the deleted device")
    begun = time.monotonic()
    path = f"/iot-devices/v1/registries/{registry}"
    cluster.apis[2].good("DELETE", path)
    took = time.monotonic() - begun
    assert client.wait_closed(time_limit(1)) is not None, "the connection of a deleted registry's device closes"
    gone = [f"/iot-devices/v1/devices/{id}" for id in (device, fleet.devices[298])] + [path]
    until(lambda: f"the registry and its devices are gone: {[cluster.apis[0].call('GET', p) for p in gone]}",
          lambda: all(api.call("GET", p)[0] == 404 for api in cluster.apis for p in gone), 20)
    print(f"deleted a registry with {len(fleet.devices) // 2} devices: answered after {took:.2f} s, gone after "
          f"{time.monotonic() - begun:.2f} s")
    code, rows, err = do_import(cluster, *arguments, node=1)
    half = column(first, "created") // 2
    assert (code, column(rows, "created"), column(rows, "unchanged")) == (0, half, half), (
        f"what was deleted is created again {err[-500:]}")
    target = os.path.join(tmp_path, "deleted", "exported")
    assert cluster.run("export", target, "--folder-id", fleet.folder_id)[0] == 0, "export after the second import"
    same_content(content(target), content(fleet.export), "the fleet that was deleted in between")
    watcher = Mqtt(cluster.nodes[0], "watcher", registry, fleet.passwords[registry])
    assert watcher.subscribe("$devices/#", "#") == [1, 1], "the registry subscribes again"
    assert watcher.receive(1, 0.5) == [], "no stored value of before the deletion"
    watcher.disconnect()


@pytest.fixture
def failover_cluster():
    with Cluster(default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


def test_under_a_pause(failover_cluster, tmp_path):
    """A node stops for a while under an import through n0: it is completed, by itself or when run again."""
    cluster = failover_cluster
    for node in (1, 2) if LONG else (1,):
        place = os.path.join(tmp_path, f"paused-{node}")
        fleet = Fleet(place, 2, 300, 1, keys=2, seed=30 + node, folder_id=f"b1gpaused0000000000{node}")
        arguments = ["import", fleet.export, "--passwords", fleet.csv]
        begun = time.monotonic()
        process = cluster.spawn(*arguments)
        first = f"/iot-devices/v1/registries/{fleet.registries[0]}"
        until("the import begins", lambda: cluster.apis[0].call("GET", first)[0] == 200, 30, 0.001)
        cluster.signal(node, signal.SIGSTOP)
        try:
            time.sleep(6)
        finally:
            cluster.signal(node, signal.SIGCONT)
        _, err = process.communicate(timeout=120)
        assert process.returncode == 0 or "run the same command again" in err, (
            f"an import with n{node} paused ends well, or says how to go on", err[-800:])
        print(f"import with n{node} paused for 6 s: exit code {process.returncode} after {time.monotonic() - begun:.1f} s")
        cluster.wait_ready(node, 30)
        code, rows, err = do_import(cluster, *arguments[1:], node=node)
        assert (code, column(rows, "failed")) == (0, 0), f"the import again, through n{node} {err[-500:]}"
        target = os.path.join(place, "exported")
        code, _, err = cluster.run("export", target, "--folder-id", fleet.folder_id, node=node)
        assert code == 0, f"export {err[-500:]}"
        same_content(content(target), content(fleet.export), f"the fleet after a pause of n{node}")
