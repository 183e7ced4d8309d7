"""The command line as scripts use it: exit codes, lists on standard input, output that programs read, and backups.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/commands.py
"""

import json
import os
import random
import subprocess
import threading

import pytest
import rig
import yaml
from support.polling import until

DEVICES = 1_100
GONE = 150
REGISTRY = "arecommands000000000"


class CommandLine:
    """`mainstay` with the address and token of a cluster, and a folder of its own."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("MAINSTAY_", "SSL_"))},
            "MAINSTAY_ENDPOINT": cluster.apis[0].address,
            "MAINSTAY_TOKEN": cluster.token,
            "MAINSTAY_FOLDER_ID": "commands",
            "SSL_CERT_FILE": cluster.ca,
            "MAINSTAY": cluster.program,
        }

    def run(self, *arguments, **more):
        """The ended process."""
        command = [self.cluster.program, *arguments]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=60, **more)

    def good(self, *arguments, **more):
        """What a command printed that must succeed."""
        done = self.run(*arguments, **more)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def publish(self, *arguments, **more):
        """As the device of the cluster."""
        device = self.cluster.dev["device"]
        login = ["--endpoint", self.cluster.nodes[0]["mqtts"], "-u", device["id"], "-P", device["password"]]
        return self.run("iot", "mqtt", "publish", *login, *arguments, **more)


@pytest.fixture(scope="module")
def mainstay(cluster):
    return CommandLine(cluster)


def device_id(number):
    return f"arecmd{number:014}"


def texts():
    """Descriptions that a reader of YAML may take for something else."""
    chance = random.Random(18)
    known = ["null", "No", "~", "1e3", "0x1F", "1_000", "12:30", ".5", "2024-05-06", "<<", "=", "- a", "a: b", "a #b", "'"]
    for alphabet in ["0123456789abcdef", "0123456789._e+-", "0123456789:-T Z", "-?:,[]{}#&*!|>'\"%@` a", "é\u2028\u00a0\ufeff a:"]:
        known += ["".join(chance.choices(alphabet, k=chance.randint(1, 12))) for _ in range(DEVICES // 5)]
    return known[:DEVICES]


@pytest.fixture(scope="module")
def fleet(mainstay, tmp_path_factory):
    """A registry of many devices; their descriptions by their names."""
    folder = tmp_path_factory.mktemp("fleet")
    described = {f"d{number}": text for number, text in enumerate(texts())}
    devices = [
        {"id": device_id(number), "registry_id": REGISTRY, "name": name, "description": text,
         "topic_aliases": {f"{name}/": f"$devices/{device_id(number)}/"}}
        for number, (name, text) in enumerate(described.items())
    ]
    (folder / "registries.json").write_text(json.dumps([{"id": REGISTRY, "folder_id": "commands", "name": "fleet"}]))
    (folder / f"devices-{REGISTRY}.json").write_text(json.dumps(devices))
    mainstay.good("import", str(folder))
    return described


def test_a_message_that_was_refused_is_an_error(mainstay, tmp_path):
    assert mainstay.publish("-t", "$me/device/events", "-m", "taken").returncode == 0
    long = tmp_path / "long"
    long.write_bytes(b"x" * 300_000)
    for arguments, part in [
        # As the shell makes it of "$me/device/events".
        (["-t", "/device/events", "-m", "x"], "single quotes"),
        (["-t", f"$devices/{device_id(0)}/events", "-m", "x"], "may not publish"),
        (["-t", "$me/device/events", "-f", str(long)], "300000 bytes"),
    ]:
        for qos in "0", "1":
            done = mainstay.publish("-q", qos, *arguments)
            assert done.returncode == 1 and part in done.stderr, (arguments, qos, done)
    lines = "\n".join(["taken"] * 500 + [long.read_text()] + ["late"] * 500)
    done = mainstay.publish("-t", "$me/device/events", "-l", input=lines)
    assert done.returncode == 1 and "messages; line " in done.stderr, done
    assert mainstay.publish("-t", "$me/device/events", "-l", input="taken\n" * 500).returncode == 0


def test_a_loop_over_a_list_keeps_its_lines(mainstay, fleet):
    names = [f"d{number}" for number in range(3)]

    def loop(flag, lines):
        script = f"""while read -r name; do
            echo "$name"; "$MAINSTAY" iot device password add --registry-name fleet --device-name "$name" {flag} >&2; echo $?
        done"""
        done = subprocess.run(
            ["bash", "-c", script], env=mainstay.environment, input=lines, capture_output=True, text=True, timeout=60
        )
        return done.stdout.split(), done.stderr

    # Without a flag nobody takes the next name for a password.
    printed, errors = loop("", "\n".join(names) + "\n")
    assert printed == ["d0", "2", "d1", "2", "d2", "2"]
    assert "--read-password" in errors and "--generate-password" in errors
    # The second has no device, and its password is not taken for a name.
    pairs = [(name, f"Password-of-{name}") for name in ["d0", "nobody", "d2"]]
    printed, errors = loop("--read-password", "".join(f"{name}\n{password}\n" for name, password in pairs))
    assert printed == ["d0", "0", "nobody", "1", "d2", "0"], errors
    login = ["--endpoint", mainstay.cluster.nodes[0]["mqtts"], "-u", device_id(2), "-P", "Password-of-d2"]
    mainstay.good("iot", "mqtt", "publish", *login, "-t", "$me/device/events", "-m", "x")


def test_what_is_printed_is_read_back(mainstay, fleet):
    def listed(form):
        return mainstay.good("iot", "device", "list", "--registry-name", "fleet", "--limit", "5000", *form)

    described = {one["name"]: one["description"] for one in yaml.safe_load(listed(["--format", "yaml"]))}
    assert described == fleet
    rows = listed(["--jq", ".[] | [.name, .id] | @tsv"]).splitlines()
    assert sorted(rows) == sorted(f"d{number}\t{device_id(number)}" for number in range(DEVICES))
    pem, _ = rig.certificate()
    arguments = ["certificate", "add", "--device-id", device_id(0), "--certificate-file", "/dev/stdin"]
    shown = mainstay.good("iot", "device", *arguments, input=pem)
    assert f"\nfingerprint: {rig.fingerprint(pem)}\n" in shown


def test_a_list_that_was_cut_says_so(mainstay, fleet):
    for kind in ["device", "list", "--registry-name", "fleet"], ["registry", "list-device-topic-aliases", "fleet"]:
        done = mainstay.run("iot", *kind, "--format", "json")
        assert len(json.loads(done.stdout)) == 1_000 and "--limit" in done.stderr, done.stderr
        for limit, entries in ("1000", 1_000), ("5000", DEVICES):
            done = mainstay.run("iot", *kind, "--format", "json", "--limit", limit)
            assert len(json.loads(done.stdout)) == entries and not done.stderr, done.stderr


def test_an_export_goes_on_while_devices_are_deleted(mainstay, fleet, tmp_path):
    backup = tmp_path / "backup"
    # One that is killed in the middle.
    command = [mainstay.cluster.program, "export", str(backup)]
    export = subprocess.Popen(command, env=mainstay.environment, stderr=subprocess.DEVNULL)
    until("certificates are written", (backup / f"device-certs-{REGISTRY}").exists, 30)
    export.kill()
    export.wait()
    refused = mainstay.run("import", str(backup), "--dry-run")
    assert refused.returncode == 1 and "is not finished" in refused.stderr, refused.stderr

    api = rig.direct()
    api.verify, api.headers["Authorization"] = mainstay.cluster.ca, f"Bearer {mainstay.cluster.token}"

    answers = []

    def delete():
        for number in range(0, GONE * 5, 5):
            url = f"https://{mainstay.cluster.apis[1].address}/iot-devices/v1/devices/{device_id(number)}"
            answers.append(api.delete(url, timeout=rig.CALL_SECONDS).status_code)

    deleting = threading.Thread(target=delete)
    deleting.start()
    try:
        until("the first is gone", lambda: answers, 30)
        counts = json.loads(mainstay.good("export", str(backup), "--format", "json"))
    finally:
        deleting.join()
    assert answers == [200] * GONE
    devices = {one["id"] for one in json.loads((backup / f"devices-{REGISTRY}.json").read_text())}
    assert len(devices) == counts["devices"] < DEVICES
    assert {one["device_id"] for one in json.loads((backup / f"aliases-{REGISTRY}.json").read_text())} == devices
    assert {path.stem for path in (backup / f"device-certs-{REGISTRY}").iterdir()} == devices
    mainstay.good("import", str(backup), "--dry-run")


def test_a_backup_comes_from_the_api_of_any_node(mainstay, fleet, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    made = json.loads(mainstay.good("backup", "create", str(folder), "--keep", "1", "--json"))
    found = json.loads(mainstay.good("backup", "verify", made["file"], "--json"))
    assert found["resources"] > DEVICES - GONE and found["index"] == made["index"], found
    local = tmp_path / "local.backup"
    mainstay.good("backup", "create", str(local), "--data", str(mainstay.cluster.data))
    assert json.loads(mainstay.good("backup", "verify", str(local), "--json"))["cluster_id"] == made["cluster_id"]

    token = tmp_path / "token"
    token.write_text(rig.token(mainstay.cluster, "admin", "commands"))
    endpoint = mainstay.cluster.apis[0].address
    refused = mainstay.run("backup", "create", str(folder), "--endpoint", endpoint, "--token-file", str(token))
    assert refused.returncode == 1 and "admin on all folders" in refused.stderr, refused.stderr
    both = mainstay.run("backup", "create", str(folder), "--data", "x", "--endpoint", "y")
    assert both.returncode == 2 and "cannot be used with" in both.stderr, both.stderr
    mainstay.environment.pop("MAINSTAY_ENDPOINT")
    try:
        nowhere = mainstay.run("backup", "create", str(folder))
    finally:
        mainstay.environment["MAINSTAY_ENDPOINT"] = endpoint
    assert nowhere.returncode == 2 and "--data DIR" in nowhere.stderr, nowhere.stderr
    assert [str(path) for path in folder.iterdir()] == [made["file"]], "what was refused leaves nothing"
