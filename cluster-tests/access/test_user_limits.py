"""The limits that roles set for each of their users: connections and publish rates."""

import json
import shutil
import subprocess
import time

import pytest

from support import admin, packets
from support.client5 import Client5
from support.cluster import Cluster
from support.polling import until
from support.spaces import Space, cli

UNAVAILABLE, QUOTA_EXCEEDED = 3, 0x97


def flood(client, topic, count, size=0):
    """Sends QoS 1 messages without waiting for their PUBACKs, and returns the payloads."""
    payloads = [str(number).encode().ljust(size) for number in range(count)]
    client.send(*(packets.publish(topic, payload, 1, number) for number, payload in enumerate(payloads, 1)))
    return payloads


def test_a_surplus_connection_is_refused_unless_it_takes_over(cluster, broker):
    broker.cli("role", "set", "pair", "--max-connections", "2")
    login, other = (broker.user(name, "--role", "pair", "--role", "readwrite") for name in ("ann", "bob"))
    first, second = broker.client(login, "first"), broker.client(login, "second")
    assert broker.connect(login).code == UNAVAILABLE
    surplus = Client5(cluster.nodes[0]["mqtt"], login)
    surplus.send_connect("third")
    surplus.expect_refused(QUOTA_EXCEEDED)
    broker.client(other)
    with Space(cluster) as tenant:
        tenant.cli("role", "set", "pair", "--rule", "allow all #")
        namesake = tenant.user("ann", "--role", "pair")
        for _ in range(3):
            tenant.client(namesake)
    until("the diagnosis names the limit", lambda: "--max-connections" in broker.run("user", "explain", "ann")[1], 10, 0.1)

    replacement = broker.client(login, "first")
    assert first.wait_closed()
    broker.cli("role", "set", "pair", "--max-connections", "1")
    for client in (replacement, second):
        client.ping()
        client.disconnect(10)
    until("the connections are given back", lambda: broker.connect(login).code == 0, 10, 0.05)
    assert broker.connect(login).code == UNAVAILABLE
    broker.cli("role", "set", "pair", "--max-connections", "0")
    broker.client(login)


@pytest.mark.parametrize("limit", [("--messages-per-second", "20"), ("--bytes-per-second", "20KiB")])
def test_a_flooding_user_is_held_to_its_rate_and_loses_nothing(cluster, broker, limit):
    broker.cli("role", "set", "slow", "--rule", "allow all #", *limit)
    login = broker.user("ann", "--role", "slow")
    clients = {topic: broker.client(login) for topic in ("a", "b")}
    free, reader = broker.client(broker.user("bob")), broker.client(broker.own)
    reader.subscribe("#")
    start = time.monotonic()
    sent = {topic: flood(client, topic, 30, 1024) for topic, client in clients.items()}
    sent["free"] = flood(free, "free", 200)
    received = reader.receive(260)
    # Both connections share 20 messages at once, and then 20 per second.
    assert time.monotonic() - start > 1.9
    assert {topic: [one.payload for one in received if one.topic == topic] for topic in sent} == sent
    assert received[-1].topic != "free"
    until("it is counted", lambda: admin.counted(cluster.nodes[0], "mainstay_rate_limited_total", "scope").get("user"), 10, 0.1)


def test_new_rates_apply_to_open_connections_on_every_node(three_nodes):
    with Space(three_nodes) as broker:
        broker.cli("role", "set", "site", "--rule", "allow all #")
        client, reader = broker.client(broker.user("ann", "--role", "site"), node=2), broker.client(broker.own, node=1)
        reader.subscribe("#")
        for undo in (["role", "set", "site", "--clear", "bytes-per-second"], ["user", "update", "ann", "--role", "readwrite"]):
            # The first message takes the budget of 1,000 s, and the next would wait 22 s.
            broker.cli("role", "set", "site", "--rule", "allow all #", "--bytes-per-second", "1")
            sent = flood(client, "t", 5, 1000)
            early = reader.receive(2, 0.5)
            assert len(early) < 2
            broker.cli(*undo)
            assert [one.payload for one in early + reader.receive(5 - len(early), 10)] == sent


def test_each_limit_comes_from_the_first_role_that_sets_it(broker):
    broker.cli("role", "set", "first", "--max-connections", "0", "--messages-per-second", "5")
    second = broker.cli("role", "set", "second", "--max-connections", "1", "--bytes-per-second", "64KiB")
    assert second["limits"] == {"max_connections": "1", "bytes_per_second": "65536"}
    login = broker.user("ann", "--role", "first", "--role", "second")
    limits = {"max_connections": "0", "messages_per_second": "5", "bytes_per_second": "65536"}
    assert broker.cli("user", "get", "ann")["limits"] == limits
    assert "messages_per_second" in broker.run("user", "get", "ann")[1]
    for _ in range(2):
        broker.client(login)
    broker.cli("user", "update", "ann", "--role", "readonly")
    assert "limits" not in broker.cli("user", "get", "ann")


@pytest.mark.parametrize(("flags", "error"), [
    ([], "--rule"),
    (["--max-connections", "many"], "--max-connections"),
    (["--bytes-per-second", "1M"], "such as 64KiB"),
    (["--bytes-per-second", "5GiB"], "limits.bytes_per_second"),
])
def test_an_invalid_limit_is_refused(broker, flags, error):
    code, _, err = broker.run("role", "set", "site", *flags)
    assert code != 0 and error in err, err


SEED = """
[[broker]]
name = "plant"
role = [{ name = "one", rules = [], max_connections = 1, messages_per_second = 0, bytes_per_second = 1000 }]
user = [{ name = "ann", password = "1234", roles = ["one"] }]
route = [{}]

[[broker.issuer]]
name = "sso"
strict_attributes = true
jwt = { keys = [{ public_key = '%s' }], audience = "app", audience_claim = "client_id" }
""" % json.dumps({"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"})


def test_seeded_limits_and_issuer_options_survive_a_restore_and_an_import(cluster, tmp_path):
    def check(one):
        limits = {"max_connections": "1", "messages_per_second": "0", "bytes_per_second": "1000"}
        assert cli(one, "role", "get", "one")["limits"] == limits
        spec = cli(one, "issuer", "get", "sso")["spec"]
        assert spec["strict_attributes"] and spec["jwt"]["audience_claim"] == "client_id"
        with Space(one) as clients:
            assert [clients.connect(packets.Login("ann", "1234")).code for _ in range(2)] == [0, UNAVAILABLE]

    seed, backup, export = tmp_path / "seed.toml", tmp_path / "backup", tmp_path / "export"
    seed.write_text(SEED)
    with Cluster(1, default_timing=True) as old:
        old.local("node", "seed", "--file", seed)
        old.local("backup", "create", backup)
        old.kill()
        shutil.rmtree(old.data / "n0")
        subprocess.run([old.program, "backup", "restore", backup, "--data", old.data / "n0"], check=True, timeout=60)
        old.start()
        cli(old, "export", export, "--folder-id", old.folder_id)
        check(old)
    cli(cluster, "import", export, "--skip-conflicts")
    try:
        check(cluster)
    finally:
        cli(cluster, "route", "delete", "--default")


def granted(client, count, prefix="home"):
    filters = [f"{prefix}/sensor-{number}/state" for number in range(count)]
    return sum(client.subscribe(*filters[first:first + 1000], qos=0).count(0) for first in range(0, count, 1000))


def test_a_user_has_100_000_subscriptions_unless_its_session_is_persistent(broker):
    login = broker.user("homeassistant")
    client = broker.client(login)
    assert granted(client, 100_001) == 100_000
    client.unsubscribe(*(f"home/sensor-{number}/state" for number in range(20_000)))
    client.publish("home/sensor-0/state", "unsubscribed")
    client.publish("home/sensor-99999/state", "21")
    assert client.message().payload == b"21"
    assert granted(broker.client(login, clean=False), 1_001) == 1_000


def test_releasing_more_filters_than_the_log_takes_at_once_closes_no_other_client(broker):
    login = broker.user("homeassistant")
    bystander, *clients = (broker.client(login, keep_alive=0) for _ in range(3))
    for number, client in enumerate(clients):
        assert granted(client, 100_000, f"home-{number}") == 100_000
    for client in clients:
        client.drop()
    until("both are closed", lambda: len(broker.cli("client", "list")) == 1, 60)
    bystander.subscribe("after")
    bystander.publish("after", "served")
    assert bystander.message().payload == b"served"
