"""`iot`, `import` and `export` with `--data`: the API on the local socket, without token, TLS or an `[api]` section.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/local_socket.py
"""

import json
import os
import signal
import subprocess

import pytest
from support import admin
from support.client import Mqtt
from support.cluster import START_SECONDS, Cluster, binary
from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

PASSWORD = "Local-socket-pass-1"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("MAINSTAY_", "SSL_"))}


def run(*arguments, **variables):
    command = [binary(), *map(str, arguments)]
    return subprocess.run(command, env={**ENVIRONMENT, **variables}, capture_output=True, text=True, timeout=60, check=False)


def good(*arguments, **variables):
    done = run(*arguments, "--json", **variables)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def names(resources):
    return sorted(resource["name"] for resource in resources)


class Node:
    """A single node that has only an MQTT listener."""

    def __init__(self, directory):
        directory.mkdir()
        self.data = directory / "data"
        self.addresses = {"mqtt": f"127.0.0.1:{free_port()}", "admin": f"127.0.0.1:{free_port()}"}
        config = directory / "node.toml"
        config.write_text(
            f'[node]\nname = "n0"\ndata = "{self.data}"\n'
            f'[listeners.mqtt]\naddresses = ["{self.addresses["mqtt"]}"]\n'
            f'[admin]\naddresses = ["{self.addresses["admin"]}"]\n'
        )
        self.processes = ProcessGroup(directory / "log")
        self.processes.spawn([binary(), "serve", "--config", config], ENVIRONMENT)

    def good(self, *arguments, **variables):
        return good(*arguments, "--data", self.data, **variables)


@pytest.fixture
def start(tmp_path_factory):
    nodes = []

    def start():
        node = Node(tmp_path_factory.mktemp("local") / "n")
        nodes.append(node)
        until(node.processes.output, lambda: admin.is_ready(node.addresses), START_SECONDS)
        return node

    yield start
    for node in nodes:
        node.processes.close()


def test_a_node_without_an_api_listener_is_managed_and_audited(start):
    node = start()
    broker = node.good("iot", "broker", "create", "--name", "home", "--password", PASSWORD)
    assert broker["folder_id"] == "default"
    client = Mqtt(node.addresses, "c", broker["id"], PASSWORD)
    assert client.code == 0
    client.disconnect()
    assert good("--data", node.data, "iot", "broker", "get", "home")["id"] == broker["id"]
    # Variables for another cluster have no effect.
    elsewhere = {"MAINSTAY_ENDPOINT": f"127.0.0.1:{free_port()}", "MAINSTAY_TOKEN": "wrong", "MAINSTAY_PROFILE": "missing"}
    assert names(node.good("iot", "broker", "list", **elsewhere)) == ["home"]

    def audit_line():
        return next((line for line in node.processes.output().splitlines() if "broker.CreateBroker" in line), None)

    line = until("the audit line is written", audit_line, 10)
    assert "local socket" in line and broker["id"] in line


def test_an_export_is_imported_into_another_node(start, tmp_path):
    source, target = start(), start()
    source.good("iot", "registry", "create", "--name", "sensors")
    device = source.good("iot", "device", "create", "--registry-name", "sensors", "--name", "pump")
    assert source.good("export", tmp_path / "fleet")["devices"] == 1
    passwords = tmp_path / "passwords.csv"
    passwords.write_text(f"{device['id']},{PASSWORD}\n")
    target.good("import", tmp_path / "fleet", "--passwords", passwords)
    assert names(target.good("iot", "device", "list", "--registry-name", "sensors")) == ["pump"]
    client = Mqtt(target.addresses, "c", device["id"], PASSWORD)
    assert client.code == 0
    client.disconnect()


def test_the_only_folder_is_the_default_and_none_of_several_is(start):
    node = start()
    first = node.good("iot", "registry", "create", "--name", "a", "--folder-id", "plant")
    assert node.good("iot", "broker", "create", "--name", "b")["folder_id"] == "plant"
    assert names(node.good("iot", "registry", "list")) == ["a"]
    node.good("iot", "registry", "create", "--name", "c", MAINSTAY_FOLDER_ID="office")
    ambiguous = run("iot", "registry", "list", "--data", node.data)
    assert ambiguous.returncode == 2 and "2 folders (office, plant)" in ambiguous.stderr, ambiguous.stderr
    assert names(node.good("iot", "registry", "list", "--folder-id", "office")) == ["c"]
    assert node.good("iot", "registry", "get", first["id"])["name"] == "a"


def test_a_dev_directory_is_served_by_a_node_that_runs():
    with Cluster() as cluster:
        cluster.end_node(0, signal.SIGTERM)
        created = good("iot", "registry", "create", "--name", "local", "--data", cluster.data)
        assert created["folder_id"] == cluster.folder_id


@pytest.mark.parametrize(
    ("before", "after", "code", "message"),
    [
        ([], [], 1, "is neither the data directory of a running node"),
        ([], ["--token", "secret"], 2, "--data cannot be used with --token"),
        (["--profile", "prod"], [], 2, "--data cannot be used with --profile"),
    ],
)
def test_wrong_arguments_are_named(tmp_path, before, after, code, message):
    done = run(*before, "iot", "registry", "list", "--data", tmp_path, *after)
    assert done.returncode == code and message in done.stderr, done.stderr
