"""A nightly job with the command line, while the nodes behind HAProxy are restarted in turn.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/nightly.py    ten minutes with MAINSTAY_LONG=1

Each round exports the fleet and compares it with what is known, adds labels from ten processes at once, rotates
passwords and certificates, and publishes a command to every device. One node after the other gets SIGTERM or is killed,
and comes back. A command that ends with 0 has done its work, once; none fails because of a restart, and none takes
longer than its limit. At the end every device gets its commands from its kept session, and all nodes have the same state.
"""

import csv
import itertools
import json
import os
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from exportfiles import Fleet, content
from identities import certificate, fingerprint
from support.client import Closed, Mqtt, certificate_context
from support.cluster import LONG, binary
from support.polling import until
from support.ports import free_base
from support.processes import ProcessGroup

DEVICES, ROTATED, SECONDS = (1_000, 200, 600) if LONG else (60, 6, 8)
LABELS_AT_ONCE = 10
# For which all nodes serve between two restarts.
SERVED_SECONDS = 3 if LONG else 1
# Of a command, from its start to its end. The longest wait is that for a killed node to be declared down.
COMMAND_SECONDS = 60
EXPORT_SECONDS = 120
SETTLE_SECONDS = 10
WORKERS = 8
DEPLOY = os.path.join(os.path.dirname(__file__), "..", "..", "deploy", "haproxy.cfg")
# The API as HAProxy has it in front of web servers: TLS ends there, and idle connections end after a minute.
HTTP_MODE = """
global
    stats socket {socket}
defaults
    mode http
    log global
    option httplog
    option redispatch 1
    retries 3
    timeout connect 5s
    timeout client 60s
    timeout server 60s
    timeout http-request 10s
    timeout http-keep-alive 60s
    default-server check inter 1s fastinter 500ms fall 2 rise 2 on-marked-down shutdown-sessions
    option httpchk GET /readyz
frontend api-http
    bind 127.0.0.1:{port} ssl crt {certificate} alpn h2,http/1.1
    default_backend api-http
backend api-http
    default-server ssl verify required ca-file {ca} alpn h2 no-check-ssl
{servers}
"""


class HAProxy:
    """`deploy/haproxy.cfg` for MQTT and the API, and a second address of the API in HTTP mode."""

    def __init__(self, cluster):
        base = free_base(1)
        self.mqtt, tcp, http = (f"127.0.0.1:{base + number}" for number in range(3))
        self.apis = [tcp, http]
        self.environment = os.environ | {"MAINSTAY_LB_MQTTS": self.mqtt, "MAINSTAY_LB_API": tcp}
        servers = []
        for number, node in enumerate(cluster.nodes):
            mqtts, api, admin = (node[door].rsplit(":", 1)[1] for door in ("mqtts", "api", "admin"))
            named = {"MQTTS": f"127.0.0.1:{mqtts}", "API": f"127.0.0.1:{api}", "ADMIN": admin}
            self.environment |= {f"MAINSTAY_N{number}_{name}": value for name, value in named.items()}
            servers.append(f"    server n{number} 127.0.0.1:{api} port {admin}")
        pem, self.config = (os.path.join(cluster.folder, name) for name in ("haproxy.pem", "haproxy.cfg"))
        with open(pem, "w") as out:
            for end in "crt", "key":
                with open(os.path.join(cluster.data, "n0", f"server.{end}")) as file:
                    out.write(file.read())
        self.socket = os.path.join(cluster.folder, "haproxy.sock")
        with open(self.config, "w") as file:
            file.write(HTTP_MODE.format(port=base + 2, certificate=pem, ca=cluster.ca, servers="\n".join(servers),
                                        socket=self.socket))

    def has_all(self):
        """Whether it sends clients to every node, by its own health checks."""
        try:
            with socket.socket(socket.AF_UNIX) as asked:
                asked.connect(self.socket)
                asked.sendall(b"show stat\n")
                rows = csv.DictReader(line.decode() for line in asked.makefile("rb"))
                states = [row["status"] for row in rows if row["svname"].startswith("n")]
        except OSError:
            return False
        return len(states) == 9 and set(states) == {"UP"}


@pytest.fixture
def haproxy(cluster):
    haproxy = HAProxy(cluster)
    with ProcessGroup(cluster.folder / "haproxy.log") as processes:
        processes.spawn(["haproxy", "-f", DEPLOY, "-f", haproxy.config], haproxy.environment)
        until(lambda: f"HAProxy finds all nodes: {processes.output()}", haproxy.has_all, 20)
        yield haproxy


class Restarts(threading.Thread):
    """Ends one node after the other, by SIGTERM and by SIGKILL, once the one before has clients again."""

    def __init__(self, cluster, haproxy):
        super().__init__(daemon=True)
        self.cluster, self.haproxy, self.count, self.failure, self.stopped = cluster, haproxy, 0, None, threading.Event()

    def run(self):
        signals = itertools.cycle([signal.SIGTERM, signal.SIGKILL])
        for node, number in zip(itertools.cycle(range(self.cluster.count)), signals):
            if self.stopped.is_set():
                return
            try:
                self.cluster.restart(node, number)
                until(f"HAProxy finds n{node} again", self.haproxy.has_all, 20)
            except Exception as error:  # Whatever it is, the restarts have ended, and the job must not pass.
                self.failure = repr(error)
                return
            self.count += 1
            self.stopped.wait(SERVED_SECONDS)

    def stop(self):
        self.stopped.set()
        self.join()


class Commands:
    """Runs the command line as a pipeline does, its settings in variables; notes how long each took."""

    def __init__(self, cluster, haproxy, fleet):
        self.haproxy, self.turn, self.taken, self.failed = haproxy, itertools.count(), {}, []
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith(("MAINSTAY_", "SSL_"))}
        self.environment |= {"HOME": str(cluster.folder), "MAINSTAY_TOKEN": cluster.token, "SSL_CERT_FILE": cluster.ca,
                             "MAINSTAY_FOLDER_ID": fleet.folder_id}
        self.environment.pop("XDG_CONFIG_HOME", None)

    def run(self, *arguments, seconds=COMMAND_SECONDS, endpoint=None):
        """What it printed; None if it failed. Calls of the API take turns between HAProxy's two addresses."""
        endpoint = endpoint or self.haproxy.apis[next(self.turn) % 2]
        environment = self.environment | {"MAINSTAY_ENDPOINT": endpoint}
        what = " ".join(itertools.takewhile(lambda word: not word.startswith(("-", "/")), arguments))
        begun = time.monotonic()
        try:
            done = subprocess.run([binary(), *arguments], env=environment, capture_output=True, text=True,
                                  stdin=subprocess.DEVNULL, timeout=seconds)
            code, out, told = done.returncode, done.stdout, done.stderr
        except subprocess.TimeoutExpired as error:
            code, out, told = None, None, f"no end after {seconds} s: {error.stderr}"
        took = time.monotonic() - begun
        self.taken.setdefault(what, []).append(took)
        if code != 0:
            self.failed.append(what)
            print(f"{what} at {endpoint} failed with {code} after {took:.1f} s: {told.strip()}")
            return None
        return out

    def json(self, *arguments):
        out = self.run(*arguments, "--format", "json")
        return None if out is None else json.loads(out)

    def tell(self):
        for what, taken in sorted(self.taken.items()):
            print(f"{what}: {len(taken)} times, {self.failed.count(what)} failed, the slowest took {max(taken):.1f} s")


def devices_in(folder):
    """Labels and fingerprints of each device, as the files of an export have them."""
    files, found = content(folder), {}
    for name, entries in files.items():
        if name.startswith("devices-"):
            for entry in entries:
                prints = {one["fingerprint"] for one in files[f"device-certs-{entry['registry_id']}/{entry['id']}.json"]}
                found[entry["id"]] = entry["name"], entry.get("labels", {}), prints
    return found


class Job:
    """The rounds of the job, and what the fleet must look like after the commands that succeeded."""

    def __init__(self, cluster, haproxy, fleet):
        self.cluster, self.haproxy, self.fleet = cluster, haproxy, fleet
        self.commands = Commands(cluster, haproxy, fleet)
        self.devices, self.rounds = devices_in(fleet.export), 0
        self.files = {id: fleet.files_of(id) for id in fleet.devices}
        # By device: the ID of the only password that it must have, and the commands that were published to it.
        self.passwords, self.published = {}, {id: [] for id in fleet.devices}
        # Devices of which a command failed: it may have been done all the same.
        self.unsure = set()
        self.pool = ThreadPoolExecutor(WORKERS)

    def round(self):
        for part in self.export, self.add_labels, self.rotate, self.publish:
            part()
        self.rounds += 1

    def same(self, found, what):
        """Compares an export with what is known."""
        expected, found = ({id: one for id, one in all.items() if id not in self.unsure} for all in (self.devices, found))
        other = {id: (expected.get(id), found.get(id)) for id in expected | found if expected.get(id) != found.get(id)}
        assert not other, (f"{what} is what is known to be there; known and found", dict(itertools.islice(other.items(), 3)))

    def export(self):
        folder = os.path.join(self.cluster.folder, f"export-{self.rounds}")
        if self.commands.run("export", folder, seconds=EXPORT_SECONDS) is not None:
            self.same(devices_in(folder), f"the export of round {self.rounds}")

    def add_labels(self):
        """Ten processes at once, each with a label of its own for the same device."""
        id = self.fleet.devices[self.rounds % len(self.fleet.devices)]
        labels = [f"job-{number}" for number in range(LABELS_AT_ONCE)]
        with ThreadPoolExecutor(LABELS_AT_ONCE) as pool:
            add = lambda label: self.commands.run("iot", "device", "add-labels", "--id", id, "--labels", f"{label}=done")
            for label, out in zip(labels, pool.map(add, labels)):
                if out is None:
                    self.unsure.add(id)
                self.devices[id][1][label] = "done"

    def rotate(self):
        list(self.pool.map(self.rotate_one, self.fleet.devices[:ROTATED]))

    def rotate_one(self, id):
        """New ones are added before the old ones go, so that the device can always log in."""
        of, place = ["--device-id", id], os.path.join(self.cluster.folder, f"secrets-{self.rounds}")
        os.makedirs(place, exist_ok=True)
        pem, files = certificate(id, place)
        device, password = ["iot", "device"], ["iot", "device", "password"]
        old = self.commands.json(*password, "list", *of)
        if id in self.passwords and id not in self.unsure and old is not None:
            assert [one["id"] for one in old] == [self.passwords[id][0]], f"{id} has only its last password"
        added = self.commands.json(*password, "add", *of, "--generate-password")
        done = [old, added, self.commands.run(*device, "certificate", "add", *of, "--certificate-file", files[0])]
        if added:
            done += [self.commands.run(*password, "delete", *of, "--password-id", one["id"]) for one in old or []]
            self.passwords[id] = added["id"], added["password"]
        if done[2] is not None:
            self.files[id] = files
            name, labels, prints = self.devices[id]
            for one in prints:
                done.append(self.commands.run(*device, "certificate", "delete", *of, "--fingerprint", one))
            self.devices[id] = name, labels, {fingerprint(pem)}
        if None in done:
            self.unsure.add(id)

    def publish(self):
        list(self.pool.map(self.publish_one, self.fleet.devices))

    def publish_one(self, id):
        registry, command = self.fleet.registry_of(id), f"command {self.rounds}"
        out = self.commands.run("iot", "mqtt", "publish", "-u", registry, "-P", self.fleet.passwords[registry], "-q", "1",
                                "-t", f"$devices/{id}/commands", "-m", command, endpoint=self.haproxy.mqtt)
        if out is not None:
            self.published[id].append(command)

    def connect(self, id):
        """A connection of the device's kept session through HAProxy."""
        return Mqtt({"mqtts": self.haproxy.mqtt}, id, certificate=self.files[id], ca=self.cluster.ca, clean=False)

    def subscribe(self):
        """Every device has a session that is kept while it is away."""
        def one(id):
            device = self.connect(id)
            granted = device.code == 0 and device.subscribe(f"$devices/{id}/commands") == [1]
            device.disconnect()
            return granted
        assert all(self.pool.map(one, self.fleet.devices)), "every device subscribes"

    def fetch(self):
        """Every device logs in with the certificate that it has now, and gets each command at least once."""
        def missing(id):
            device, left, end = self.connect(id), set(self.published[id]), time.monotonic() + 20
            try:
                while left and time.monotonic() < end:
                    left -= {message.payload.decode() for message in device.receive(1, 1)}
            except (Closed, OSError) as error:
                return id, device.code, repr(error)
            device.disconnect()
            return (id, device.code, sorted(left)) if left else None
        lost = [one for one in self.pool.map(missing, self.fleet.devices) if one]
        assert not lost, (f"{len(self.fleet.devices)} devices get all commands from their sessions; these do not", lost[:5])
        context = certificate_context(self.cluster.ca, None)
        for id, (_, password) in itertools.islice(self.passwords.items(), 5):
            code = Mqtt({"mqtts": self.haproxy.mqtt}, "by-password", id, password, context=context).code
            assert code == 0, f"{id} logs in with its new password"

    def compare_nodes(self):
        """The same state, asked of each node itself."""
        found = []
        for number, node in enumerate(self.cluster.nodes):
            folder, api = os.path.join(self.cluster.folder, f"state-{number}"), self.cluster.apis[number]
            if self.commands.run("export", folder, seconds=EXPORT_SECONDS, endpoint=node["api"]) is None:
                return
            passwords = {id: [one["id"] for one in api.get(f"/iot-devices/v1/devices/{id}/passwords").get("passwords", [])]
                         for id in self.passwords}
            found.append((content(folder), passwords))
            self.same(devices_in(folder), f"the state of {node['name']}")
            expected = {id: [one] for id, (one, _) in self.passwords.items() if id not in self.unsure}
            have = {id: ids for id, ids in passwords.items() if id in expected}
            assert have == expected, f"{node['name']}: each rotated device has the one new password"
        for what, states in zip(("resources", "passwords"), zip(*found)):
            assert all(one == states[0] for one in states), f"all nodes have the same {what}"
        # A node may be a moment behind with what it answers from its own state.
        sessions = lambda: [self.sessions(node["name"]) for node in self.cluster.nodes]
        until(lambda: f"all nodes have the same sessions, with as many bytes in them: {sessions()}",
              lambda: (found := sessions()) == found[:1] * len(found), SETTLE_SECONDS)

    def sessions(self, node):
        """By registry, how many there are and what they hold, as this node knows it."""
        command = [binary(), "cluster", "usage", "--json", "--data", os.path.join(self.cluster.data, node)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=True)
        return {one["id"]: (one["sessions"], one["queued_bytes"]) for one in json.loads(done.stdout)["usages"]}


@pytest.mark.failover
def test_the_job_survives_restarts(cluster, haproxy):
    fleet = Fleet(os.path.join(cluster.folder, "fleet"), devices=DEVICES, keys=DEVICES)
    # A hash takes 50 ms, and only registries log in by password.
    logins = os.path.join(cluster.folder, "logins.csv")
    with open(logins, "w") as file:
        file.write("id,password\n" + "".join(f"{id},{fleet.passwords[id]}\n" for id in fleet.registries))
    job = Job(cluster, haproxy, fleet)
    job.commands.run("import", fleet.export, "--passwords", logins, seconds=EXPORT_SECONDS)
    job.subscribe()
    restarts, end = Restarts(cluster, haproxy), time.monotonic() + SECONDS
    restarts.start()
    try:
        while (job.rounds < 2 or time.monotonic() < end or restarts.count < 3) and not restarts.failure:
            job.round()
    finally:
        restarts.stop()
    assert restarts.count >= 3 and not restarts.failure, f"every node was restarted: {restarts.failure}"
    print(f"{job.rounds} rounds during {restarts.count} restarts")
    job.compare_nodes()
    job.fetch()
    job.commands.tell()
    assert not job.commands.failed, "every command ends with 0"
