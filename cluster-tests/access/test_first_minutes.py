"""`mainstay serve --data` and `user add` as the README and home-assistant.md have them, with Mosquitto's clients.

The default ports are opened only in a network namespace of the test's own.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from support.cluster import binary
from support.polling import until
from support.processes import ProcessGroup

ROOT = Path(__file__).parents[2]
WAIT = 60
HINT = "no MQTT client can log in yet"
# Brings up loopback, then keeps the namespace alive.
NAMESPACE = """
import fcntl, signal, socket, struct
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sh14x", b"lo", IFF_UP))
print("up", flush=True)
signal.pause()
"""
# Polls without a pause, and runs a command at the first success.
WHEN_READY = """
import http.client, os, sys
while True:
    try:
        probe = http.client.HTTPConnection("127.0.0.1", 9464)
        probe.request("GET", "/readyz")
        if probe.getresponse().status == 200:
            os.execv(sys.argv[1], sys.argv[1:])
    except OSError:
        pass
"""


class Machine:
    """A directory and a network in which commands run as a user types them."""

    def __init__(self, folder, processes):
        self.folder, self.processes = folder, processes
        self.holder = processes.pipe(["unshare", "-rn", "python3", "-c", NAMESPACE])
        assert self.holder.stdout.readline() == "up\n", self.holder.stderr.read()
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--user", "--net", "--preserve-credentials", f"--wd={folder}"]
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}

    def command(self, line):
        words = shlex.split(line, comments=True)
        return [*self.enter, *(binary() if word == "mainstay" else word for word in words)]

    def attempt(self, line):
        return subprocess.run(self.command(line), check=False, env=self.environment, capture_output=True, text=True, timeout=WAIT)

    def run(self, line):
        done = self.attempt(line)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def serve(self, line="mainstay serve --data data", **variables):
        """Starts a node, and returns it with the status that it has at the moment it is ready."""
        node = self.processes.spawn(self.command(line), self.environment | variables)
        status = self.run(f"python3 -c {shlex.quote(WHEN_READY)} mainstay cluster status --data data")
        return node, status

    def add_user(self, line):
        (password,) = self.run(line).split()
        return password

    def subscribe(self, arguments):
        """A `mosquitto_sub` that has its SUBACK."""
        process = self.processes.pipe(self.command(f"stdbuf -oL mosquitto_sub -d -v -W {WAIT} {arguments}"), self.environment)
        assert any(line.startswith("Subscribed") and "128" not in line for line in process.stdout), process.stderr.read()
        return process

    def ports(self):
        tables = Path(f"/proc/{self.holder.pid}/net").glob("tcp*")
        rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
        return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A"}

    def log(self):
        return self.processes.output()


@pytest.fixture
def machine(tmp_path_factory):
    missing = [tool for tool in ["unshare", "nsenter", "stdbuf", "mosquitto_pub", "mosquitto_sub"] if not shutil.which(tool)]
    if missing or subprocess.run(["unshare", "-rn", "true"], check=False).returncode:
        why = f"the first minutes are NOT tested: they need {', '.join(missing) or 'user and network namespaces'}"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(why)
    # A short path, for the node's socket.
    folder = tmp_path_factory.mktemp("first")
    with ProcessGroup(folder / "log") as processes:
        yield Machine(folder, processes)


def commands(page, heading):
    """The lines of each shell block below a heading."""
    section = (ROOT / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
    return [block.replace("\\\n", " ").replace("/var/lib/mainstay", "data").splitlines() for block in blocks]


def receives(subscriber, message):
    return any(line == f"{message}\n" for line in subscriber.stdout)


def test_the_readme_leads_to_a_message_that_survives_a_restart(machine):
    (_, serve), (add,), (publish, subscribe), _ = commands("README.md", "Quick start")
    node, status = machine.serve(serve)
    assert "feature level 8" in status
    assert machine.ports() == {1883, 9464}
    for login in ["", "-u homeassistant", "-u homeassistant -P guess"]:
        refused = machine.attempt(f"mosquitto_pub {login} -t a -m b")
        assert refused.returncode != 0 and "Connection Refused" in refused.stderr, refused.stderr

    password = machine.add_user(add)
    machine.run(publish.replace("PASSWORD", password).replace(" -r", " -r -q 1"))
    assert machine.attempt("mosquitto_pub -t a -m b").returncode != 0
    node.terminate()
    assert node.wait(WAIT) == 0
    assert machine.log().count(HINT) == 1

    machine.serve(serve)
    assert machine.run(subscribe.replace("PASSWORD", password)) == "world\n"
    assert machine.log().count(HINT) == 1


def test_the_logged_command_works_as_it_is(machine):
    machine.processes.spawn(machine.command("""mainstay serve --data "Ann's data" """), machine.environment)
    line = until("the hint is logged", lambda: re.search(f".*{HINT}.*\n", machine.log()), WAIT)[0]
    entry = json.loads(line)
    command = re.search("`(mainstay user add .*?)`", entry.get("fields", entry)["message"])[1]
    password = machine.add_user(command)
    machine.run(f"mosquitto_pub -V 5 -q 1 -u NAME -P {password} -t a -m b")


FILE = '[node]\nname = "n0"\ndata = "data"\n'


@pytest.mark.parametrize(
    "arguments, variables, ports",
    [
        ("--config node.toml", {}, set()),
        ("--config node.toml --data data", {"MAINSTAY_NODE_DATA": "other"}, set()),
        ("--config node.toml --set listeners.mqtt.addresses=127.0.0.1:1884", {}, {1884}),
        ("--data data --set listeners.ws.addresses=127.0.0.1:8083", {}, {8083}),
        ("--data data", {"MAINSTAY_LISTENERS_MQTT_ADDRESSES": "127.0.0.1:1884"}, {1884}),
    ],
)
def test_port_1883_opens_only_without_a_file_and_a_listener(machine, arguments, variables, ports):
    (machine.folder / "node.toml").write_text(FILE)
    machine.serve(f"mainstay serve {arguments}", **variables)
    assert machine.ports() == ports | {9464}
    until("the hint is logged", lambda: HINT in machine.log(), WAIT)


@pytest.mark.parametrize(
    "arguments, status, said",
    [("", 2, "--data"), ("--data ''", 1, "node.data: must be a path"), ("--config gone.toml --data data", 1, "gone.toml")],
)
def test_serve_says_what_is_missing(machine, arguments, status, said):
    done = machine.attempt(f"mainstay serve {arguments}")
    assert done.returncode == status and said in done.stderr, done.stderr


@pytest.mark.parametrize("is_restricted", [False, True])
def test_home_assistant_and_zigbee2mqtt(machine, is_restricted):
    page = "node/docs/install/home-assistant.md"
    machine.serve()
    (adds,) = commands(page, "Create the users")
    first, second = map(machine.add_user, adds)
    assistant, zigbee = f"-V 5 -u homeassistant -P {first} -q 1", f"-V 311 -u zigbee2mqtt -P {second} -q 1"
    if is_restricted:
        for block in commands(page, "Restrict the users"):
            for line in block:
                machine.run(line)

    offline, online = '{"state":"offline"}', '{"state":"online"}'
    will = f"--will-topic zigbee2mqtt/bridge/state --will-payload '{offline}' --will-retain --will-qos 1"
    bridge = machine.subscribe(f"{zigbee} {will} -t zigbee2mqtt/+/set -t 'homeassistant/#'")
    machine.run(f"mosquitto_pub {zigbee} -r -t zigbee2mqtt/bridge/state -m '{online}'")
    machine.run(f"mosquitto_pub {zigbee} -r -t homeassistant/light/0x01/light/config -m config")
    ((check,),) = commands(page, "Configure Zigbee2MQTT")
    assert machine.run(check.replace("PASSWORD", first)) == f"{online}\n"

    (machine.folder / "devices").write_text("x" * 2**20)
    machine.run(f"mosquitto_pub {zigbee} -r -t zigbee2mqtt/bridge/devices -f devices")
    assert machine.run(f"mosquitto_sub {assistant} -t zigbee2mqtt/bridge/devices -C 1 -F %l") == f"{2**20}\n"

    home = machine.subscribe(f"{assistant} -t homeassistant/light/+/+/config -t zigbee2mqtt/bridge/state")
    assert receives(home, "homeassistant/light/0x01/light/config config")
    for topic, payload in [("homeassistant/status", "online"), ("zigbee2mqtt/lamp/set", "ON")]:
        machine.run(f"mosquitto_pub {assistant} -t {topic} -m {payload}")
        assert receives(bridge, f"{topic} {payload}")
    bridge.kill()
    assert receives(home, f"zigbee2mqtt/bridge/state {offline}")

    for topic in ["homeassistant/status", "cmnd/door/POWER"]:
        assert (machine.attempt(f"mosquitto_pub {zigbee} -t {topic} -m x").returncode != 0) == is_restricted


def test_a_silent_wildcard_in_a_registry_gets_a_hint(cluster, registry, broker):
    def hints():
        return [line for line in cluster.output().splitlines() if "subscribe to $devices/#" in line]

    assert broker.client(broker.own).subscribe("#") == [1]
    assert registry.client(registry.own).subscribe("$devices/#") == [1]
    explorer = registry.client(registry.own, "explorer")
    assert explorer.subscribe("#") == [1]
    until("the hint is logged", lambda: any("explorer" in line for line in hints()), WAIT)
    assert len(hints()) == 1
    registry.client(registry.device()).publish("$me/device/events", "hello")
    explorer.expect_quiet()
