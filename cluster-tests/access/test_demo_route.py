"""`dev` without --data sets the default route for its demo user. That route gives way to the operator's."""

import base64
import hashlib
import json
import os
import re
import subprocess

import pytest

from support.client import Mqtt
from support.cluster import Cluster
from support.polling import until
from support.ports import free_base

PLANT = '[[broker]]\nname = "plant"\nroute = [{}]\nuser = [{ name = "ann", password = "1234" }]\n'
BAD_LOGIN = 4


class TemporaryCluster(Cluster):
    def launch(self) -> None:
        command = [self.program, "dev", "--port-base", str(free_base(1))]
        self.process = self.processes.spawn(command, os.environ | {"TMPDIR": str(self.folder)})
        self.data = self.folder / f"mainstay-dev-{self.process.pid}"


@pytest.fixture
def dev():
    with TemporaryCluster(1) as cluster:
        yield cluster


def run(cluster, *arguments):
    """Returns standard output and standard error of a command that must succeed."""
    command = [cluster.program, *arguments, "--data", cluster.data]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout, done.stderr


def load(cluster, command, text):
    file = cluster.folder / "file.toml"
    file.write_text(text)
    return run(cluster, *command, file, "--json")


def code(cluster, user=None, password=None):
    client = Mqtt(cluster.nodes[0], "probe", user, password)
    client.drop()
    return client.code


def test_a_seed_replaces_the_route_of_the_demo_user_but_not_that_of_another_seed(dev):
    out, err = load(dev, ["node", "seed", "--file"], PLANT)
    assert code(dev, "ann", "1234") == 0 and err == ""
    rows = {row["kind"]: row for row in json.loads(out)}
    assert (rows["route"]["id"], rows["route"]["created"]) == (rows["broker"]["id"], True)
    load(dev, ["node", "seed", "--file"], '[[broker]]\nname = "late"\nroute = [{}]\n')
    assert code(dev, "ann", "1234") == 0


def test_the_demo_user_logs_in_by_the_route_and_then_by_its_prefix(dev):
    password = until("the user is printed", lambda: re.search(r"demo, with the password (\S+)\n", dev.output()), 60)[1]
    load(dev, ["node", "seed", "--file"], PLANT.replace("route = [{}]\n", ""))
    assert code(dev, "demo", password) == 0
    load(dev, ["node", "seed", "--file"], PLANT)
    assert (code(dev, "demo", password), code(dev, f"{dev.dev['broker']['id']}/demo", password)) == (BAD_LOGIN, 0)


def test_a_seed_opens_the_demo_broker_to_anonymous_clients(dev):
    text = '[[broker]]\nname = "demo-broker"\nroute = [{ allow_anonymous = true }]\nuser = [{ anonymous = true }]\n'
    load(dev, ["node", "seed", "--file"], text)
    assert code(dev) == 0


def test_apply_replaces_it_and_says_how_the_demo_user_logs_in(dev):
    out, err = load(dev, ["apply"], PLANT)
    assert code(dev, "ann", "1234") == 0 and "refused there" in out + err


def test_once_it_serves_another_user_a_seed_keeps_it_and_apply_warns(dev):
    run(dev, "user", "add", "bob", "--password", "5678")
    assert "already leads to" in load(dev, ["node", "seed", "--file"], PLANT)[1]
    assert (code(dev, "bob", "5678"), code(dev, "ann", "1234")) == (0, BAD_LOGIN)
    assert "refused there" in "".join(load(dev, ["apply"], PLANT))


def test_the_route_of_an_operators_user_named_demo_stays():
    with Cluster(1) as cluster:
        load(cluster, ["node", "seed", "--file"], PLANT.replace("plant", "demo-broker").replace("ann", "demo"))
        assert "already leads to" in load(cluster, ["node", "seed", "--file"], PLANT)[1]
        assert code(cluster, "demo", "1234") == 0


def test_an_import_replaces_it(dev, tmp_path):
    broker = "areb0000000000000062"
    entries = [{"route": {}}, {"user": {"name": "ann", "roles": ["readwrite"], "passwords": [{"text": "1234"}]}}]
    (tmp_path / "brokers.json").write_text(json.dumps([{"id": broker, "folder_id": dev.folder_id}]))
    (tmp_path / "access.json").write_text(json.dumps([{"space_id": broker, **entry} for entry in entries]))
    run(dev, "import", tmp_path)
    assert code(dev, "ann", "1234") == 0


@pytest.mark.parametrize("flags", [[], ["--broker", "plant", "--default"]])
def test_an_import_from_mosquitto_lets_its_users_in(dev, tmp_path, flags):
    salt = "dHdlbHZlIGJ5dGVz"
    digest = base64.b64encode(hashlib.pbkdf2_hmac("sha512", b"1234", base64.b64decode(salt), 101)).decode()
    (tmp_path / "passwords").write_text(f"ann:$7$101${salt}${digest}\n")
    (tmp_path / "mosquitto.conf").write_text(f"listener 1883\npassword_file {tmp_path / 'passwords'}\n")
    run(dev, "import", "mosquitto", tmp_path / "mosquitto.conf", *flags)
    assert code(dev, "ann", "1234") == 0
