"""A watched file acts when it changes, and never because of an election, a restart, a restore or an upgrade."""

import os
import signal
import time

import pytest
from test_apply import attempt
from test_seed import code
from watching import (
    NOTICE_SECONDS,
    SECONDS,
    applied,
    attention,
    change,
    elect,
    files,
    is_failing,
    restart_watching,
    restore,
    start_all,
    users,
    write,
)

from support import admin
from support.client import Mqtt
from support.cluster import Cluster, binary
from support.polling import until
from support.ports import free_port
from support.released import released_binary
from support.spaces import cli

BROKER = "arewatchedbroker0000"
HEAD = f'[[broker]]\nid = "{BROKER}"\nname = "plant"\npassword = "own"\nprune = true\n'
ALL = range(3)


def text(*names: str, more: str = "") -> str:
    return HEAD + "".join(f'[[broker.user]]\nname = "{name}"\npassword = "{name}"\n' for name in names) + more


def hook(name: str, port: int, delivery: str = "") -> str:
    table = f'[[broker.integration]]\nname = "{name}"\nmqtt_topics = ["t"]\n'
    return f'{table}target.webhook.url = "http://127.0.0.1:{port}/"\ndelivery = {{ {delivery} }}\n'


def login(cluster: Cluster, name: str, password: str | None = None) -> int | None:
    return code(cluster, f"{BROKER}/{name}", password or name)


def by_hand(cluster: Cluster, *arguments: str) -> str:
    status, _, error = cluster.run(*arguments, "--broker", BROKER)
    assert status == 0, error
    return error


def is_held(cluster: Cluster) -> bool:
    return "cannot apply its apply.file" in str(cluster.status()["warnings"]) and not is_failing(cluster, 0)


def watch(cluster: Cluster, content: str) -> None:
    write(cluster, range(cluster.count), "apply.toml", content)
    restart_watching(cluster)
    until(lambda: f"the file is applied\n{cluster.tail()}", lambda: applied(cluster), SECONDS, 0.1)


@pytest.fixture
def three_nodes():
    with Cluster(3, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def one_node():
    with Cluster(1, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


def test_edits_by_hand_warn_and_last_until_the_file_changes(three_nodes):
    cluster, integration = three_nodes, hook("hook", free_port(), 'backlog_bytes = 1048576, full_backlog = "DROP_OLDEST"')
    watch(cluster, text("leaked", "fired", "quiet", more=integration))
    for arguments, said in [
        (["user", "passwd", "leaked", "--password", "rotated"], 'user "plant/leaked" differs in password'),
        (["user", "delete", "fired"], 'user "plant/fired" was deleted'),
        (["user", "add", "hired", "--password", "hired"], 'user "plant/hired" is not listed'),
        (["integration", "update", "hook", "--backlog-limit", "8MiB"], "differs in delivery.backlog_bytes"),
    ]:
        warning = by_hand(cluster, *arguments)
        assert said in warning and "next change will undo this" in warning and "rotated" not in warning
        assert said in " ".join(attention(cluster, "file_difference"))
    assert "warning" not in by_hand(cluster, "user", "disable", "quiet"), "the file does not set `disabled`"
    by_hand(cluster, "user", "update", "quiet", "--role", "readonly")
    by_hand(cluster, "user", "update", "quiet", "--role", "readwrite")
    publisher = Mqtt(cluster.nodes[0], "publisher", BROKER, "own")
    for _ in range(40):
        publisher.publish("t", b"x" * 50_000)

    before = applied(cluster)
    elect(cluster)
    cluster.kill()
    start_all(cluster)
    time.sleep(NOTICE_SECONDS)
    assert [login(cluster, "leaked"), login(cluster, "fired")] == [4, 4]
    assert [login(cluster, "leaked", "rotated"), login(cluster, "hired")] == [0, 0]
    assert applied(cluster) == before and len(attention(cluster, "file_difference")) == 4

    change(cluster, ALL, text("leaked", "fired", "quiet", more=integration + "# edited\n"))
    assert [login(cluster, name) for name in ("leaked", "fired", "hired", "quiet")] == [0, 0, 4, 5]
    assert not attention(cluster, "file_difference")
    assert "keeps its backlog_bytes" in attention(cluster, "file_change_deferred")[0]
    Mqtt(cluster.nodes[0], "publisher", BROKER, "own").publish("t", b"x")
    assert int(cli(cluster, "integration", "status", "hook", "--broker", BROKER)["backlog_messages"]) == 41


def test_a_new_leader_does_not_repeat_a_reverted_change(three_nodes):
    cluster = three_nodes
    watch(cluster, text("ann", "bob"))
    first = cluster.wait_leader()
    change(cluster, [first], text("ann"))
    change(cluster, [first], text("ann", "bob"))
    others = [node for node in ALL if node != first]
    write(cluster, others, "apply.toml", text("ann"))
    leader = elect(cluster)
    until("the new leader's copy is outdated", lambda: is_failing(cluster, leader), SECONDS, 0.1)
    assert login(cluster, "bob") == 0
    write(cluster, others, "apply.toml", text("ann", "bob"))
    until("it has caught up", lambda: not is_failing(cluster, leader), SECONDS, 0.1)
    change(cluster, ALL, text("ann"))
    assert login(cluster, "bob") == 4


def test_another_leader_finishes_a_version_without_undoing_a_later_edit(three_nodes):
    cluster = three_nodes
    watch(cluster, text("leaked"))
    # The roles are proposed one by one, before the user.
    roles = "".join(f'[[broker.role]]\nname = "r{number}"\nrules = []\n' for number in range(240))
    leader, before = cluster.wait_leader(), applied(cluster)
    survivor = (leader + 1) % 3
    write(cluster, ALL, "apply.toml", text("leaked", "last", more=roles))

    def count() -> int:
        return len(cluster.apis[leader].get(f"/mainstay/v1/spaces/{BROKER}/roles")["roles"])

    until("the version has begun", lambda: count() > 2, SECONDS, 0.002)
    cluster.signal(leader, signal.SIGSTOP)
    assert applied(cluster) == before, "the version was finished before the leader stopped"
    revoke = ["user", "passwd", "leaked", "--password", "rotated", "--broker", BROKER]
    until("the password is replaced", lambda: cluster.run(*revoke, node=survivor)[0] == 0, SECONDS)
    cluster.end_node(leader, signal.SIGKILL)
    until("the version is finished", lambda: applied(cluster) > before, SECONDS, 0.1)
    assert [code(cluster, f"{BROKER}/{name}", name, survivor) for name in ("last", "leaked")] == [0, 4]


def test_a_restored_cluster_applies_no_file_until_it_changes_or_is_confirmed(one_node):
    cluster, port, backup = one_node, free_port(), one_node.folder / "backup"
    watch(cluster, text("billing", more=hook("archive", port)))
    billing = Mqtt(cluster.nodes[0], "billing", f"{BROKER}/billing", "billing", clean=False)
    billing.subscribe("t")
    billing.disconnect(1)
    Mqtt(cluster.nodes[0], "publisher", BROKER, "own").publish("t", "kept")
    cluster.local("backup", "create", backup)
    newer = text("biling", more=hook("archive", port) + hook("gained", port))
    change(cluster, [0], newer)

    assert "applies no watched file" in restore(cluster, backup)
    until("status says so", lambda: "restored from a backup" in str(attention(cluster, "file_not_applied")), SECONDS, 0.2)
    drill = f"http://127.0.0.1:{free_port()}/"
    by_hand(cluster, "integration", "update", "archive", "--webhook", drill)
    cluster.restart(0, signal.SIGKILL)
    until("it still waits", lambda: is_held(cluster), SECONDS, 0.1)
    (only,) = cli(cluster, "integration", "list", "--broker", BROKER)
    assert only["target"]["webhook"]["url"] == drill and users(cluster, BROKER) == ["billing"]

    assert cluster.run("apply", files(cluster, 0) / "apply.toml")[0] == 0
    until("the file counts as applied", lambda: not is_held(cluster), SECONDS, 0.1)
    assert users(cluster, BROKER) == ["biling", "billing"] and not attention(cluster, "file_difference")

    restore(cluster, backup)
    until("it waits again", lambda: is_held(cluster), SECONDS, 0.1)
    change(cluster, [0], text("billing", "new"))
    billing = Mqtt(cluster.nodes[0], "billing", f"{BROKER}/billing", "billing", clean=False)
    assert [message.payload for message in billing.receive()] == [b"kept"] and login(cluster, "new") == 0


def test_an_error_shows_once_and_a_script_can_wait_for_the_file(three_nodes):
    cluster, content = three_nodes, HEAD + '[[broker.user]]\nname = "ann"\npassword = "${secret.ann}"\n'
    write(cluster, ALL, "apply.toml", content)
    restart_watching(cluster)
    error = "The watched file of n0, n1, n2 is not applied: line 8: broker 1, user 1: password: cannot read the secret ann"

    def shown() -> list[str]:
        return attention(cluster, "file_not_applied") + attention(cluster, "cluster_warning")

    until(lambda: f"one item has the error: {shown()}", lambda: [one[:len(error)] for one in shown()] == [error], SECONDS, 0.2)
    waiting = cluster.spawn("apply", files(cluster, 0) / "apply.toml", "--wait-watched")
    write(cluster, ALL, "ann", "ann")
    assert waiting.communicate(timeout=SECONDS)[0] == "the watched file is applied\n" and login(cluster, "ann") == 0
    status, body = cluster.apis[0].call("POST", "/mainstay/v1/fleet:apply", {"content": text("bob"), "checkWatched": True})
    assert status == 400 and "no node has this text" in body["message"] and login(cluster, "bob") == 4


@pytest.mark.long
def test_an_upgrade_keeps_edits_by_hand_and_shows_them():
    with Cluster(1, default_timing=True, program=released_binary("0.4.0")) as cluster:
        watch(cluster, text("leaked", "other"))
        by_hand(cluster, "user", "passwd", "leaked", "--password", "rotated")
        by_hand(cluster, "user", "add", "hired", "--password", "hired")
        cluster.end_node(0, signal.SIGTERM)
        cluster.program = binary()
        start_all(cluster)
        until("the level rises", lambda: admin.number_of(cluster.nodes[0], "mainstay_feature_level") >= 9, SECONDS, 0.2)
        until("both edits show", lambda: len(attention(cluster, "file_difference")) == 2, SECONDS, 0.2)
        assert [login(cluster, "leaked"), login(cluster, "leaked", "rotated"), login(cluster, "hired")] == [4, 0, 0]
        change(cluster, [0], text("leaked"))
        assert users(cluster, BROKER) == ["leaked"] and login(cluster, "leaked") == 0 and not cluster.panics()


def test_an_edit_by_hand_keeps_only_its_own_keys_from_an_earlier_version(three_nodes):
    cluster = three_nodes
    watch(cluster, text("leaked", "fired", "moved"))
    time.sleep(NOTICE_SECONDS)  # A node's first copy is no change, so each must have reported that.
    leader = cluster.wait_leader()
    edited = text("leaked", "moved").replace('password = "leaked"', 'password = "rotated"') + 'roles = ["readonly"]'
    write(cluster, [node for node in ALL if node != leader], "apply.toml", edited)
    time.sleep(NOTICE_SECONDS)
    for name in ("leaked", "fired"):
        by_hand(cluster, "user", "update", name, "--description", "seen")
    by_hand(cluster, "user", "passwd", "moved", "--password", "new")
    change(cluster, [leader], edited)
    assert [login(cluster, name) for name in ("leaked", "fired", "moved")] == [4, 4, 4]
    assert [login(cluster, "leaked", "rotated"), login(cluster, "moved", "new")] == [0, 0]
    assert cli(cluster, "user", "get", "moved", "--broker", BROKER)["roles"] == ["readonly"]
    differences = " ".join(attention(cluster, "file_difference"))
    assert 'leaked" differs in description from' in differences and 'moved" differs in password from' in differences


def test_an_election_gives_no_effect_to_the_copy_of_one_node(three_nodes):
    cluster = three_nodes
    watch(cluster, text("leaked"))
    change(cluster, ALL, text("other"))
    leader = cluster.wait_leader()
    odd, behind = (leader + 1) % 3, (leader + 2) % 3
    time.sleep(NOTICE_SECONDS)
    write(cluster, [odd], "apply.toml", text("leaked"))
    time.sleep(NOTICE_SECONDS)
    cluster.end_node(behind, signal.SIGKILL)
    assert cluster.run("user", "disable", "other", "--broker", BROKER, node=odd)[0] == 0
    cluster.end_node(leader, signal.SIGKILL)
    cluster.start_node(behind)
    until("the node with the longer log leads", lambda: cluster.leader() == odd, SECONDS, 0.1)
    cluster.start_node(leader)
    for node in ALL:
        cluster.wait_ready(node)
    time.sleep(NOTICE_SECONDS)
    assert [login(cluster, "leaked"), login(cluster, "other")] == [4, 5]
    change(cluster, ALL, text("leaked"))
    assert login(cluster, "leaked") == 0


def test_applying_the_watched_text_by_hand_succeeds_beside_the_leader(one_node):
    def devices(prefix: str) -> str:
        tables = (f'[[registry.device]]\nname = "d{number}"\nlogin_name = "{prefix}{number}"\n' for number in range(600))
        return '[[registry]]\nname = "r"\n' + "".join(tables)

    watch(one_node, devices("a"))
    assert attempt(one_node, devices("b"))[0] == 0
    status, out, error = attempt(one_node, devices("a"))
    assert status == 0 and "600 updated" in out, error
    assert not attention(one_node, "file_difference")


@pytest.mark.long
def test_a_restored_cluster_can_be_confirmed_below_feature_level_9():
    environment = os.environ | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
    with Cluster(1, default_timing=True, program=released_binary("0.4.0"), environment=environment) as cluster:
        watch(cluster, text("ann"))
        cluster.local("backup", "create", cluster.folder / "backup")
        cluster.program = binary()
        restore(cluster, cluster.folder / "backup")
        until("the file is held", lambda: is_held(cluster), SECONDS, 0.1)
        assert attempt(cluster, text("ann"))[0] == 0
        until("it is confirmed", lambda: not is_held(cluster), SECONDS, 0.1)
        change(cluster, [0], text("bob"))
        assert login(cluster, "bob") == 0 and admin.number_of(cluster.nodes[0], "mainstay_feature_level") == 8
