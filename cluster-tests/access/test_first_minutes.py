"""The first commands of a user with one broker, as the README and home-assistant.md have them.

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


# Prints the body of each request.
WEBHOOK = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["content-length"])).decode(), flush=True)
        self.send_response(204)
        self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", 8000), Handler)
print("up", flush=True)
server.serve_forever()
"""
GENERATED_ID = re.compile(r"\bare[0-9a-v]{17}\b")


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

    def attempt(self, line, stdin=""):
        return subprocess.run(
            self.command(line), check=False, env=self.environment, input=stdin, capture_output=True, text=True, timeout=WAIT
        )

    def export(self, line):
        name, value = line.removeprefix("export ").split("=")
        self.environment[name] = value

    def run(self, line, stdin=""):
        done = self.attempt(line, stdin)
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
    tools = ["unshare", "nsenter", "stdbuf", "script", "mosquitto_pub", "mosquitto_sub"]
    missing = [tool for tool in tools if not shutil.which(tool)]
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
    (_, export, serve), (_, add), (publish, subscribe), *_ = commands("README.md", "Quick start")
    machine.export(export)
    node, status = machine.serve(serve)
    newest = re.search(r"feature levels 1 to (\d+)", subprocess.check_output([binary(), "--version"], text=True))[1]
    assert f"feature level {newest}" in status
    assert machine.ports() == {1883, 9464}
    for login in ["", "-u alice", "-u alice -P guess"]:
        refused = machine.attempt(f"mosquitto_pub {login} -t a -m b")
        assert refused.returncode != 0 and "Connection Refused" in refused.stderr, refused.stderr

    password = machine.add_user(add)
    machine.run(publish.replace("PASSWORD", password).replace(" -r", " -r -q 1"))
    assert machine.attempt("mosquitto_pub -t a -m b").returncode != 0
    node.terminate()
    assert node.wait(WAIT) == 0
    assert machine.log().count(HINT) == 1

    machine.serve(serve)
    assert machine.run(subscribe.replace("PASSWORD", f"{password} -C 1")) == "world\n"
    assert machine.log().count(HINT) == 1


def test_the_readme_needs_no_other_program_and_its_tables_show_no_generated_id(machine):
    (_, export, serve), (_, add), (publish, subscribe), daily, *_ = commands("README.md", "Quick start")
    export_again, status, clients, get, integrate, keep, publish_again, read = daily
    assert export_again == export
    machine.export(export)
    machine.serve(serve)
    added = machine.attempt(add)
    assert added.stderr.startswith("created the user alice with the role readwrite\n"), added.stderr
    assert "route" not in added.stderr
    publish, subscribe = (line.replace("PASSWORD", added.stdout.strip()) for line in (publish, subscribe))
    subscriber = machine.processes.pipe(machine.command(subscribe), machine.environment)
    machine.run(publish)
    assert receives(subscriber, "world")
    until("only the subscriber is connected", lambda: "clients: 1 connected" in machine.run(status), WAIT)
    listed = machine.run(clients)
    assert "| user alice |" in listed and "REGISTRY OR BROKER" not in listed, listed
    assert machine.run(get) == "world"

    webhook = machine.processes.pipe(machine.command(f"python3 -c {shlex.quote(WEBHOOK)}"), machine.environment)
    assert webhook.stdout.readline() == "up\n"
    created = machine.attempt(integrate.replace("URL", "http://localhost:8000/hook"))
    assert created.stderr.startswith("created the integration hook") and "\nname: hook\n" in created.stdout
    on_terminal = machine.run(f"script -qec {shlex.quote(keep.replace('mainstay', binary()))} /dev/null")
    assert re.fullmatch(r"created the stream demo, which keeps demo/# for 7d, up to [\d.]+ [GT]iB\n", on_terminal), on_terminal
    empty = machine.attempt(read)
    assert (empty.returncode, empty.stdout) == (0, "") and "the stream demo is empty" in empty.stderr
    machine.run(publish_again.replace("PASSWORD", added.stdout.strip()))
    assert json.loads(webhook.stdout.readline())["payload"] == "again"
    assert machine.run(read).endswith(" again\n")

    client_id = re.search(r"mainstay-\w+", listed)[0]
    logs = f"logs --user alice --client-id {client_id}"
    until("the login is logged", lambda: client_id in machine.run(f"mainstay {logs}"), WAIT)
    assert machine.attempt("mainstay pub -i guesser -u alice -P guess -t a -m b").returncode == 1
    until("the refusal is listed", lambda: "guesser" in machine.run("mainstay client refusals"), WAIT)
    lines = [
        "status", f"client get {client_id}", logs, "top", "user list", "user explain alice", "topic subscribers demo/a",
        "group list", "integration list", "integration status hook",
    ]
    printed = "".join(machine.run(f"mainstay {line}") for line in lines)
    assert not GENERATED_ID.search(printed + added.stderr + listed), printed
    hook = json.loads(machine.run("mainstay integration get hook --json"))["id"]
    assert GENERATED_ID.fullmatch(hook)
    assert f"id: {hook}\n" in machine.run("mainstay integration update hook --topic a --broker default")
    assert "REGISTRY OR BROKER" in machine.run("mainstay iot client list")
    for change, has_column in [("add", True), ("remove", False)]:
        machine.run(f"mainstay broker {change} second")
        assert ("REGISTRY OR BROKER" in machine.run(clients)) == has_column


def test_pub_and_sub_on_the_listeners_of_the_flags_of_serve(machine):
    machine.export("export MAINSTAY_DATA=data")
    machine.run("mainstay config certs --out certs --names localhost")
    machine.serve("mainstay serve --tls-cert certs/server/tls.crt --tls-key certs/server/tls.key --ws 8083")
    assert machine.ports() == {1883, 8883, 8083, 9464}
    login = f"-u alice -P {machine.add_user('mainstay user create alice')}"
    assert machine.run("mainstay broker list --jq '.[].name'") == "default\n"
    machine.run(f"mainstay pub {login} -q 1 -t other -m '- a list' -V 5 --content-type text/markdown")
    machine.run(f"mainstay pub {login} -q 1 -r -t a/ready -m yes")
    subscribers = [
        machine.processes.pipe(machine.command(f"{client} {login} -t b -t 'a/#' -C 7 {flags}"), machine.environment)
        for flags in ["", "-v"]
        for client in ["stdbuf -oL mosquitto_sub", "mainstay sub -h localhost --cafile certs/server/ca.crt -V 5"]
    ]
    assert [one.stdout.readline() for one in subscribers] == ["yes\n"] * 2 + ["a/ready yes\n"] * 2
    (machine.folder / "payload").write_text("file")
    for flags in ["-t a/1 -m -5", "-t b -n", "-t a/2 -l", "-t a/3 -s", "-t a/4 -f payload -p 8883 --cafile certs/server/ca.crt"]:
        machine.run(f"mainstay pub {login} -q 1 {flags}", "one\ntwo")
    printed = [one.stdout.read() for one in subscribers]
    assert printed[0] == printed[1] == "-5\none\ntwo\none\ntwo\nfile\n" and printed[2] == printed[3], printed
    for line, status, said in [
        (f"iot mqtt publish --mqtt-endpoint localhost:1883 --retry 0 {login} -t a -m b", 1, "add --plain"),
        (f"pub -p 1884 --retry 0 {login} -t a -m b", 1, "-h and -p"),
        (f"pub {login} -t a -m b -n", 2, "cannot be used with"),
        (f"pub {login} -t a -m b -V 311 --content-type text/plain", 2, "need MQTT 5"),
        (f"sub {login} -t nothing -W 1", 1, "timed out"),
    ]:
        done = machine.attempt(f"mainstay {line}")
        assert done.returncode == status and said in done.stderr, done.stderr


def test_the_data_directory_comes_from_any_position_a_variable_or_a_profile(machine):
    (machine.folder / "node.toml").write_text('[listeners.mqtt]\naddresses = ["127.0.0.1:1884"]\n')
    assert "node.name" not in machine.run("mainstay config check node.toml")
    machine.serve("mainstay --data data serve -c node.toml")
    assert '"WARN"' not in machine.log().splitlines()[0]
    for line in ["--data data token list", "token --data data list", "--data data cluster status", "cluster --data data verify"]:
        machine.run(f"mainstay {line}")
    profiles = machine.folder / ".config/mainstay/profiles.toml"
    profiles.parent.mkdir(parents=True)
    profiles.write_text('[default]\ndata = "data"\n')
    for line in ["user add alice", "token list", "cluster status", "backup create backup"]:
        machine.run(f"mainstay {line}")
    machine.export("export MAINSTAY_DATA=other")
    assert "other" in machine.attempt("mainstay user list").stderr
    machine.export("export MAINSTAY_DATA=data")
    for line, said in [
        ("user list --endpoint localhost:1", "a token"),
        ("user list --token t", "an address"),
        ("node leave", "its name"),
    ]:
        done = machine.attempt(f"mainstay {line}")
        assert done.returncode == 2 and said in done.stderr, done.stderr


def test_rules_take_the_words_of_mosquitto_and_warn_if_they_only_deny(machine):
    machine.export("export MAINSTAY_DATA=data")
    machine.serve("mainstay serve")
    warning = "only deny rules"
    assert warning in machine.attempt("mainstay user add bob --rule 'deny readwrite secret/#'").stderr
    done = machine.attempt("mainstay user update bob --rule 'allow write a' --rule 'allow subscribe b' --rule 'deny readwrite c'")
    assert "- allow publish a\n- allow read b\n- deny all c\n" in done.stdout and warning not in done.stderr, done
    assert machine.run("mainstay user check bob write a").startswith("allowed")


def test_dev_prints_a_user(machine):
    machine.processes.spawn(machine.command("mainstay dev"), machine.environment | {"TMPDIR": str(machine.folder)})
    publish = until(lambda: f"the commands are printed:\n{machine.log()}",
                    lambda: re.search(r"mosquitto_pub .* -u demo .*", machine.log()), WAIT)[0]
    machine.run(f"{publish} -q 1")


def test_the_help_has_groups_and_a_page_for_mosquitto(machine):
    groups = re.findall(r"^ (\w+)", machine.run("mainstay --help"), re.MULTILINE)
    assert groups == ["Run", "Access", "Traffic", "Move", "Operate", "Tenants", "Yandex"]
    for line in ["import mosquitto --help", "help import mosquitto"]:
        page = machine.run(f"mainstay {line}")
        assert "Usage: mainstay import mosquitto" in page and "--anonymous-on" in page and "--skip-conflicts" not in page, page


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
        ("--config node.toml", {"MAINSTAY_DATA": "other"}, set()),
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
    if not arguments and Path("/var/lib/mainstay").exists():
        pytest.skip("this machine has the default data directory")
    done = machine.attempt(f"mainstay serve {arguments}")
    assert done.returncode == status and said in done.stderr, done.stderr


@pytest.mark.parametrize("is_restricted", [False, True])
def test_home_assistant_and_zigbee2mqtt(machine, is_restricted):
    page = "node/docs/install/home-assistant.md"
    machine.export("export MAINSTAY_DATA=data")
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
