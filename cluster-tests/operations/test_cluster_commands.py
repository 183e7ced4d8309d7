"""Caller, statistics, health, restart check, remote drain and membership, and the log level."""

import json
import signal
import time

import pytest
from support import admin
from support.api import Api
from support.cluster import READY_SECONDS, Cluster
from support.polling import until
from support.spaces import Space, cli

V1 = "/mainstay/v1"


def token(cluster, role, folder=""):
    return cluster.apis[0].good("POST", f"{V1}/tokens", {"name": f"a {role}", "grant": {"role": role, "folderId": folder}})


def run_as(cluster, secret, *arguments):
    process = cluster.processes.pipe(
        [cluster.program, *arguments, "--endpoint", cluster.nodes[0]["api"], "--ca", cluster.ca, "--token", secret]
    )
    out, error = process.communicate(timeout=60)
    return process.returncode, out, error


def wait_for_health(cluster, health):
    def status():
        found = cluster.apis[0].get(f"{V1}/cluster", askMembers="true")
        return found if found["health"] == health else None

    return until(f"the cluster is {health}", status, READY_SECONDS, 0.1)


def risks(cluster, node):
    code, out, error = cluster.run("cluster", "can-restart", node, "--json")
    found = json.loads(out)
    assert (code, error) == (0 if found["can_restart"] else 1, "") and found["can_restart"] == (not found["restart_risks"])
    return found["restart_risks"]


def lines_with(cluster, *parts):
    return [line for line in cluster.output().splitlines() if all(part in line for part in parts)]


# The shared clusters are degraded once a group that another test has left counts as stalled.
@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(scope="module")
def three_nodes():
    with Cluster(3) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def healthy(three_nodes):
    wait_for_health(three_nodes, "healthy")
    return three_nodes


def test_any_valid_token_learns_who_it_is(cluster):
    created = token(cluster, "publisher", "tenant")
    expected = {"subject": created["token"]["id"], "name": "a publisher", "role": "publisher", "folderId": "tenant"}
    expected |= {f"{name}Port": int(cluster.nodes[0][name].rsplit(":", 1)[1]) for name in ("mqtt", "mqtts")}
    derived = cluster.apis[0].good("POST", "/iam/v1/tokens", {"yandexPassportOauthToken": created["secret"]})["iamToken"]
    for secret in (created["secret"], derived):
        assert Api(cluster.nodes[0]["api"], secret, cluster.ca).get(f"{V1}/caller") == expected
    for secret in ("", "unknown"):
        assert Api(cluster.nodes[0]["api"], secret, cluster.ca).call("GET", f"{V1}/caller")[0] == 401


def test_statistics_count_the_traffic_of_each_node(healthy):
    def read():
        found = healthy.apis[0].get(f"{V1}/cluster/statistics")
        return found, {node["name"]: node for node in found["nodes"]}

    def grown(node, field):
        return int(after[node].get(field, 0)) - int(before[node].get(field, 0))

    _, before = read()
    with Space(healthy) as broker:
        subscriber, away = broker.client(broker.own, node=2), broker.client(broker.own, clean=False)
        subscriber.subscribe("t")
        away.subscribe("t")
        away.disconnect()
        publisher = broker.client(broker.own, node=1)
        for _ in range(5):
            publisher.publish("t", b"x" * 1000, retain=True)
        subscriber.receive(5)
        until(
            "the deliveries are counted",
            lambda: int(read()[1]["n2"].get("sentMessages", 0)) >= int(before["n2"].get("sentMessages", 0)) + 5,
            10,
        )
        totals, after = read()
    assert list(after) == ["n0", "n1", "n2"] and "missingNodes" not in totals
    assert (grown("n1", "receivedMessages"), grown("n2", "sentMessages"), grown("n2", "receivedMessages")) == (5, 5, 0)
    assert grown("n1", "receivedBytes") > 5000 and grown("n2", "sentBytes") > 5000
    for field, least in [
        ("offlineSessions", 1),
        ("queuedMessages", 5),
        ("queuedBytes", 5000),
        ("retainedMessages", 1),
        ("retainedBytes", 1000),
    ]:
        assert int(totals[field]) >= least, field
    node = after["n1"]
    assert int(node["connections"]) >= 1 and node["uptimeSeconds"] > before["n1"]["uptimeSeconds"] and node["cpuSeconds"] > 0
    assert int(node["residentBytes"]) > 2**20 and int(node["diskFreeBytes"]) > 2**20


def test_an_operator_reads_and_changes_nothing(healthy):
    operator = token(healthy, "operator")["secret"]
    code, out, _ = run_as(healthy, operator, "cluster", "status")
    assert code == 0 and out.splitlines()[1] == "health: healthy" and out.startswith("cluster "), out
    assert run_as(healthy, operator, "cluster", "can-restart", "n2") == (0, "n2 can be restarted now\n", "")
    for command in ("cluster usage", "cluster log-level"):
        assert run_as(healthy, operator, *command.split())[0] == 0, command
    for command in (
        "node drain n1",
        "node undrain n1",
        "node leave n0",
        "cluster remove n1",
        "cluster finalize",
        "cluster rebalance",
        "cluster log-level off",
    ):
        code, _, error = run_as(healthy, operator, *command.split())
        assert code == 1 and "role admin on all folders" in error, (command, error)


@pytest.mark.parametrize(("role", "folder"), [("viewer", ""), ("editor", ""), ("admin", "tenant")])
def test_other_roles_and_tenants_see_no_node(cluster, role, folder):
    api = Api(cluster.nodes[0]["api"], token(cluster, role, folder)["secret"], cluster.ca)
    for verb, path in [
        ("GET", "/cluster/statistics"),
        ("GET", "/cluster/logLevel?node=n9"),
        ("POST", "/cluster:setLogLevel"),
        ("POST", "/nodes/n9:drain"),
    ]:
        status, body = api.call(verb, V1 + path, {} if verb == "POST" else None)
        assert status == 403 and "n0" not in body["message"], (path, body)


def test_any_node_forwards_a_drain(healthy):
    with Space(healthy) as broker:
        client = broker.client(broker.own, node=2)
        try:
            assert cli(healthy, "node", "drain", "n2", "--wait") == {"connections": 0}
            assert client.wait_closed() is not None
            assert [healthy.is_ready(node) for node in range(3)] == [True, True, False]
            status = wait_for_health(healthy, "degraded")
            assert [member.get("draining", False) for member in status["members"]] == [False, False, True]
            assert "n2 is draining" in risks(healthy, "n1")
            until("the drained node can be restarted", lambda: not risks(healthy, "n2"), 10)
        finally:
            healthy.local("node", "undrain", "n2")
    healthy.wait_ready(2)


@pytest.mark.parametrize(
    ("command", "code", "said"),
    [
        (["node", "drain"], 2, "a node is needed"),
        (["node", "drain", ""], 2, "a node is needed"),
        (["node", "drain", "n9"], 1, 'no member has the name "n9"; the members are n0'),
        (["node", "leave", "n9"], 1, 'reached n0 but names "n9"'),
        (["cluster", "can-restart", "n9"], 1, 'no member has the name or ID "n9"; the members are n0'),
        (["cluster", "status", "--data", "d"], 2, "--data cannot be used with --endpoint"),
        (["cluster", "log-level", "loud"], 1, "filter: must be error, warn, info"),
        (["cluster", "log-level", "info,audit=off"], 1, "audit log cannot be changed"),
        (["cluster", "log-level", "info,[{event}]=off"], 1, "spans and fields"),
        (["cluster", "log-level", "debug", "--node", "n9"], 1, 'no member has the name "n9"'),
        (["cluster", "log-level", "debug", "--reset"], 2, "cannot be used with"),
    ],
)
def test_a_wrong_command_says_why_and_changes_nothing(cluster, command, code, said):
    found, _, error = cluster.run(*command)
    assert found == code and said in error, error
    assert cluster.is_ready(0) and cluster.apis[0].get(f"{V1}/cluster/logLevel")["nodes"][0]["filter"] == "info"


def test_a_dev_directory_selects_no_node_and_its_nodes_are_listed(healthy):
    process = healthy.processes.pipe([healthy.program, "node", "drain", "--data", healthy.data])
    _, error = process.communicate(timeout=60)
    assert process.returncode == 1 and all(str(healthy.data / node["name"]) in error for node in healthy.nodes), error
    assert all(healthy.is_ready(node) for node in range(3))


def test_a_single_node_is_healthy_but_its_restart_is_an_outage(cluster):
    wait_for_health(cluster, "healthy")
    expected = "n0 cannot be restarted safely now:\n  it is the only node, so clients cannot connect until it is back\n"
    assert cluster.run("cluster", "can-restart", "n0") == (1, expected, "")


def test_the_log_level_changes_at_run_time_but_the_audit_log_stays(healthy):
    def filters(*arguments):
        return [node["filter"] for node in cli(healthy, "cluster", "log-level", *arguments)["nodes"]]

    def failed_handshakes():
        """A health check by plain HTTP on the API port is logged at the level debug."""
        assert not admin.is_ready({"admin": healthy.nodes[1]["api"]})
        return len(lines_with(healthy, "api handshake failed"))

    verbose = "info,mainstay::api=debug"
    try:
        assert failed_handshakes() == 0
        assert filters(verbose, "--node", "n1") == [verbose]
        assert filters() == ["info", verbose, "info"]
        until("a debug line appears", failed_handshakes, 10)
        assert filters("off") == ["off"] * 3
        written = len(lines_with(healthy, "api handshake failed"))
        failed_handshakes()
        created = healthy.apis[1].broker(healthy.folder_id, "while-off")["id"]
        until("the change is audited", lambda: lines_with(healthy, '"audit"', created), 10)
        assert len(lines_with(healthy, "api handshake failed")) == written
        until("the filter is audited", lambda: lines_with(healthy, "mainstay.SetLogLevel", '"filter":"off"', '"result":"Ok"'), 10)
    finally:
        assert filters("--reset") == ["info"] * 3


def test_health_and_restart_risks_follow_failures():
    with Cluster(default_timing=True) as cluster:
        wait_for_health(cluster, "healthy")
        cluster.end_node(2, signal.SIGKILL)
        # Immediately, before the node is declared down.
        assert "without it, 1 of 3 voters would be available, and a quorum needs 2" in risks(cluster, "n1")
        until("n2 is down", lambda: "health: degraded (n2 is down)" in cluster.local("cluster", "status"), READY_SECONDS, 0.2)
        assert "n2 is down" in risks(cluster, "n0") and risks(cluster, "n2") == []
        assert cluster.apis[0].get(f"{V1}/cluster/statistics")["missingNodes"] == ["n2"]
        code, out, error = cluster.run("cluster", "log-level", "--reset")
        assert code == 1 and "(no response)" in out and "not confirmed by n2" in error
        assert cluster.apis[0].call("POST", f"{V1}/nodes/n2:drain", {})[0] == 503

        until("n2 is removed", lambda: cluster.run("cluster", "remove", "n2")[0] == 0, READY_SECONDS, 0.5)
        until("two members are left", lambda: len(cluster.status()["members"]) == 2, READY_SECONDS, 0.2)
        voters = [member["name"] for member in cluster.status()["members"] if member["role"] != "learner"]
        assert all(any("a quorum needs" in risk for risk in risks(cluster, name)) for name in voters)
        cluster.end_node(1, signal.SIGKILL)
        assert "the cluster has no quorum" in wait_for_health(cluster, "unavailable")["healthReasons"]
        assert cluster.apis[0].get(f"{V1}/caller")["role"] == "admin"


def test_a_command_waits_for_a_node_that_stalls_for_seconds():
    with Cluster(1) as cluster:
        cluster.signal(0, signal.SIGSTOP)
        command = cluster.processes.pipe([cluster.program, "cluster", "status", "--data", cluster.data])
        time.sleep(3)
        cluster.signal(0, signal.SIGCONT)
        output, errors = command.communicate(timeout=60)
        assert command.returncode == 0 and "n0" in output, errors


def test_two_zones_need_attention_but_are_healthy():
    with Cluster(3) as cluster:
        cluster.kill()
        for node, zone in enumerate("aab"):
            cluster.environment = {"MAINSTAY_CLUSTER_ZONE": zone}
            cluster.start_node(node)
        for node in range(3):
            cluster.wait_ready(node)
        risk = "the loss of zone a would stop the metadata log"
        assert risk in wait_for_health(cluster, "healthy")["notes"][0]
        items = cluster.apis[0].get(f"{V1}/attention")["items"]
        assert [item["kind"] for item in items if risk in item["description"]] == ["cluster_warning"]
