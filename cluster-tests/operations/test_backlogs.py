"""Backlogs of groups and queues: who pays at a shared limit, how a stall is reported, and how a damaged file is skipped."""

import json
import os
import re
import subprocess

import pytest
from support import admin
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, Space, unique

MIB = 1_048_576
LIMITS = {"SPOOL_BYTES": 2 * MIB, "SPACE_SPOOL_BYTES": 4 * MIB, "CLUSTER_SPOOL_BYTES": 8 * MIB, "SPACE_QUEUE_BYTES": 2 * MIB,
          "SESSION_QUEUE_BYTES": MIB, "MAX_PAYLOAD_BYTES": 32_768, "SPACE_SESSIONS": 40}
HOLD = {"mainstay-full-queue": "hold"}


def limited_cluster(nodes):
    return Cluster(nodes, environment=os.environ | {f"MAINSTAY_LIMITS_{name}": str(value) for name, value in LIMITS.items()})


@pytest.fixture
def limited():
    with limited_cluster(1) as cluster:
        yield cluster
        assert not cluster.panics()


class Backlog:
    """An offline subscriber, by default of a group, and what was published for it."""

    def __init__(self, space, login=None, prefix="$share/g/", topic=None):
        self.space, self.login, self.topic = space, login or space.own, topic or unique("jobs")
        self.id, self.sent = unique("member"), []
        self.filter = prefix + self.topic
        member = space.client(self.login, self.id, clean=False)
        assert member.subscribe(self.filter) == [1]
        member.disconnect(10)

    def fill(self, mebibytes):
        publisher = self.space.client5(self.space.own)
        for _ in range(int(mebibytes * 64)):
            self.sent.append(b"%08d" % len(self.sent) * 2_048)
            publisher.publish(self.topic, self.sent[-1])
        return self

    def connect(self):
        return self.space.client(self.login, self.id, clean=False)

    def drain(self):
        return [message.payload for message in self.connect().until(self.sent[-1])] + self.sent[-1:]


def tenant(cluster, folder, **fields):
    space = Space(cluster)
    space.id = cluster.apis[0].broker(folder, unique("broker"), password=PASSWORD, **fields)["id"]
    space.own, space.flags = Login(space.id, PASSWORD), ["--broker", space.id]
    return space


def test_abandoned_groups_pay_for_the_limit_of_their_broker(limited):
    with Space(limited) as broker:
        abandoned = [Backlog(broker).fill(2) for _ in range(2)]
        healthy = Backlog(broker).fill(0.5)
        assert healthy.drain() == healthy.sent
        assert sum(len(one.drain()) for one in abandoned) < 2 * 128 - 24


def test_a_user_with_many_small_groups_pays_for_them(limited):
    with Space(limited) as broker:
        login = broker.user("reader", "--role", "readonly")
        many = [Backlog(broker, login, f"$share/g{number}/", "public") for number in range(16)]
        many[0].fill(0.25)
        healthy = Backlog(broker).fill(1)
        assert healthy.drain() == healthy.sent


@pytest.mark.parametrize("labels", [{}, HOLD], ids=["drop", "hold"])
def test_a_tenant_that_fills_the_cluster_costs_another_one_nothing(limited, labels):
    """Each of its backlogs is smaller than that of the other tenant."""
    greedy = [Backlog(tenant(limited, "tenant-a", labels=labels)).fill(1) for _ in range(7)]
    greedy.append(Backlog(tenant(limited, "tenant-a", labels=labels)).fill(0.875))
    other = Backlog(tenant(limited, "tenant-b")).fill(1.5)
    assert other.drain() == other.sent
    assert all(one.drain() == one.sent for one in greedy) == (labels == HOLD)


def test_a_user_with_many_sessions_leaves_others_their_sessions_and_queues(limited):
    with Space(limited) as broker:
        login = broker.user("reader", "--role", "readonly")
        many = [Backlog(broker, login, "", "public") for _ in range(36)]
        assert broker.connect(login, clean=False).code == 3
        many[0].fill(0.125)
        healthy = Backlog(broker, broker.user("backend"), "").fill(0.5)
        assert healthy.drain() == healthy.sent


@pytest.mark.parametrize(("label", "expected"), [
    ("mainstay-full-queue=holds", "hold or drop"),
    ("mainstay-group-ack-timeout=5ms", "1s to 24h"),
])
def test_a_mistyped_label_is_refused(three_nodes, label, expected):
    code, _, err = three_nodes.run("iot", "broker", "add-labels", Space(three_nodes).id, "--labels", label)
    assert code != 0 and expected in err


def test_the_built_in_client_takes_only_what_it_prints_from_a_group(three_nodes):
    with Space(three_nodes) as broker:
        backlog = Backlog(broker).fill(0.25)
        login = ["--mqtt-endpoint", three_nodes.nodes[0]["mqtts"], "-u", broker.id, "-P", PASSWORD]
        code, out, err = three_nodes.run("iot", "mqtt", "subscribe", *login, "-t", backlog.filter, "--count", "1")
        assert (code, out) == (0, backlog.sent[0].decode() + "\n"), err
        assert backlog.drain() == backlog.sent[1:]


def damage(cluster, node, name):
    path = cluster.data / f"n{node}" / "spools" / name
    data = bytearray(path.read_bytes())
    data[100] ^= 1
    path.write_bytes(data)


def chunk_files(cluster, count):
    """Their names in the order of their offsets, once every node has them."""
    def names(node):
        files = (cluster.data / f"n{node}" / "spools").glob("*.chunk")
        return sorted(path.name for path in files if path.stat().st_size > MIB / 8)

    until("the files are written", lambda: all(len(names(node)) >= count for node in range(cluster.count)), 10)
    return names(0)


def run_local(cluster, *arguments):
    command = [cluster.program, *arguments, "--data", cluster.data]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    return done.returncode, done.stdout + done.stderr


def test_verify_finds_damaged_files_and_only_those_without_a_copy_are_skipped():
    with limited_cluster(3) as cluster, Space(cluster) as broker:
        backlog = Backlog(broker).fill(0.5)
        names = chunk_files(cluster, 3)
        for node in (0, 1):
            damage(cluster, node, names[0])
        code, text = run_local(cluster, "cluster", "verify")
        assert code == 1 and "n0 has missing or damaged spool files (1)" in text and "n1 has" in text, text
        until("the files are repaired", lambda: run_local(cluster, "cluster", "verify")[0] == 0, 20)
        assert "nothing was dropped" in cluster.local("cluster", "skip-damaged")

        for node in range(3):
            damage(cluster, node, names[1])
        assert "would drop 8 messages of the group" in cluster.local("cluster", "skip-damaged", "--dry-run")
        status = cluster.status()
        assert status["health"] == "degraded" and "skip-damaged" in " ".join(status["warnings"])
        assert "damaged spool files" in run_local(cluster, "cluster", "can-restart", "n2")[1]
        assert json.loads(cluster.local("cluster", "skip-damaged", "--json"))["files"][0]["messages"] == 8
        assert backlog.drain() == backlog.sent[:8] + backlog.sent[16:]
        drops = [admin.counted(node, "mainstay_messages_dropped_total", "reason") for node in cluster.nodes]
        assert sum(counts.get("damaged", 0) for counts in drops) == 8
        until("the warning ends", lambda: "spool files" not in json.dumps(cluster.status()), 10)


def test_a_stall_is_reported_within_30_seconds_with_its_cause_and_ends_with_it(limited):
    def stalled(kind):
        return admin.counted(limited.nodes[0], f"mainstay_stalled_{kind}", "cause")

    with Space(limited) as broker:
        damaged = Backlog(broker).fill(0.25)
        damage(limited, 0, chunk_files(limited, 1)[0])
        offline, silent, suspended = Backlog(broker), Backlog(broker), Backlog(broker, broker.user("u"))
        idle = Backlog(broker)
        hook = limited.iot("integration", "create", "--name", "hook", "--broker-id", broker.id, "--mqtt-topic", offline.topic,
                           "--webhook", f"http://{limited.nodes[0]['admin']}/no-such-path")["id"]
        broker.cli("user", "disable", "u")
        for one in (offline, silent, suspended):
            one.fill(1 / 64)
        workers = [damaged.connect(), silent.connect()]
        causes = dict.fromkeys(["no_member", "suspended", "unacknowledged", "damaged_file"], 1)
        until(lambda: f"{stalled('groups')} are {causes}", lambda: stalled("groups") == causes, 30, 0.5)
        assert stalled("integrations") == {"failing": 1}

        warnings = "\n".join(limited.status()["warnings"])
        listed = broker.run("iot", "group", "list")[2]
        for one, remedy in [(offline, "start a worker"), (silent, "ack-timeout"), (suspended, "undo"), (damaged, "skip-damaged")]:
            assert all(re.search(f"{re.escape(one.filter)}\\b.* stalled for .*{remedy}", text) for text in (warnings, listed))
        assert idle.filter not in warnings and f"integration status hook --broker {broker.name}" in warnings
        assert "keeps failing" in limited.apis[0].get(f"/mainstay/v1/integrations/{hook}/status")["stall"]

        assert "1 undelivered message and 0 dead letters" in limited.run("iot", "integration", "delete", hook)[2]
        broker.cli("user", "enable", "u")
        limited.local("cluster", "skip-damaged")
        workers[0].until(damaged.sent[-1])
        workers[1].message()
        assert all(one.drain() == one.sent for one in (offline, suspended))
        until("the stalls end", lambda: "stalled" not in json.dumps(limited.status()) and not stalled("groups"), 10)
