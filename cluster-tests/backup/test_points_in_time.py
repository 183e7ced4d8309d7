"""Restores to chosen times: before a deletion, and at random across changes of the leader, the members and the feature level."""

import contextlib
import os
import random
import shutil
import signal
import time
from datetime import timedelta

import pytest

from backup.archive import MILLISECOND, WAIT, Archive, connection, in_directory, now, sleep_until
from backup.ledger import FILTER, STREAM, TOPIC, Ledger, add_stream, payloads, read_stream, stream_path
from backup.relay import Relay
from backup.restored import Drill, erase_node
from support import admin
from support.client import Mqtt
from support.cluster import LONG, Cluster, binary
from support.polling import until
from support.ports import free_port
from support.released import LATEST, released_binary
from support.spaces import Space

TIMES = 100 if LONG else 8
SECOND = timedelta(seconds=1)
# Marks that are further apart are in different ranges.
MAX_MARK_DISTANCE = timedelta(seconds=10)


def test_a_restore_to_the_second_before_a_deletion_has_the_stream_the_queue_and_the_backlog(key, tmp_path):
    archive, sent = in_directory(tmp_path / "archive", key), [b"message %d" % number for number in range(30)]
    with Cluster(1) as cluster, Space(cluster) as broker:
        with archive.follower(cluster, tmp_path / "follower.log", "--data", cluster.data) as follower:
            # All of it is only in segments.
            follower.wait_past()
            add_stream(broker)
            login = broker.user("worker", "--role", "readonly")
            worker = broker.client(login, "worker", clean=False, seconds=WAIT)
            assert worker.subscribe(FILTER) == [1]
            worker.disconnect()
            url = f"http://127.0.0.1:{free_port()}/"
            hook = broker.cli("integration", "create", "hook", "--topic", FILTER, "--webhook", url)["id"]
            publisher = broker.client(broker.own, seconds=WAIT)
            for payload in sent:
                publisher.publish(f"{TOPIC}/0", payload)
            follower.wait_past()

            sleep_until(now() + SECOND)
            deleted = now()
            broker.cli("stream", "delete", STREAM)
            broker.cli("user", "delete", "worker")
            cluster.iot("integration", "delete", hook)
            follower.wait_past()
            follower.stop()

        drill, status = Drill(cluster), f"/mainstay/v1/integrations/{hook}/status"
        before = archive.restore(tmp_path / "before", deleted - SECOND, "--pause-integrations")
        assert hook in before.error and before.made_at() <= deleted - SECOND
        with drill.node(tmp_path / "before") as node:
            assert payloads(read_stream(node.api, broker.id)) == sent
            backlog = node.api.get(status)
            assert (backlog["state"], int(backlog["backlogMessages"])) == ("PAUSED", len(sent))
            worker = Mqtt(node.addresses, "worker", *login, clean=False, seconds=WAIT)
            assert [message.payload for message in worker.receive(len(sent))] == sent
            worker.drop()

        latest = archive.restore(tmp_path / "latest").good()
        assert [latest[count] for count in ("stream_messages", "queued_messages", "spooled_messages")] == [0, 0, 0]
        with drill.node(tmp_path / "latest") as node:
            assert [node.api.call("GET", path)[0] for path in (stream_path(broker.id), status)] == [404, 404]


@pytest.mark.parametrize(
    ("zone", "at", "is_refused"),
    [
        ("MSK-3", "2027-01-09 16:05:33", True),
        ("MSK-3", "2027-01-09", True),
        ("MSK-3", "16:05:33", True),
        ("MSK-3", "2027-01-09 16:05:33Z", False),
        ("MSK-3", "2027-01-09T16:05:33+03:00", False),
        ("MSK-3", "16:05:33Z", False),
        ("MSK-3", "2h", False),
        ("UTC0", "2027-01-09 16:05:33", False),
    ],
)
def test_a_time_needs_a_zone_unless_the_local_time_is_utc(tmp_path, zone, at, is_refused):
    (empty := tmp_path / "archive").mkdir()
    outcome = Archive(empty).with_variables(TZ=zone).run("restore", "--data", tmp_path / "data", "--at", at)
    assert ("has no zone, and local time is UTC+03" if is_refused else "has no backup") in outcome.failure()


class History:
    """Changes a cluster under traffic. `times` has, for each change, a time for `--at` that lies behind it."""

    def __init__(self, cluster, ledger, relay, follower):
        self.cluster, self.ledger, self.relay, self.follower = cluster, ledger, relay, follower
        self.times = []

    def settle(self):
        self.ledger.wait_progress()
        self.times.append(self.follower.wait_past())

    def roles(self):
        return sorted(member["role"] for member in self.cluster.status()["members"])

    def finish_the_upgrade(self):
        for node in (1, 2):
            self.cluster.restart(node, signal.SIGTERM)
        self.settle()

    def raise_the_feature_level(self):
        def levels():
            return {admin.number_of(node, "mainstay_feature_level") for node in self.cluster.nodes}

        old = levels()
        self.cluster.local("cluster", "finalize")
        until("all nodes have the new level", lambda: old.isdisjoint(levels()), WAIT, 0.1)
        self.settle()

    def replace_the_leader_by_a_new_member(self):
        leader = self.cluster.wait_leader()
        name, other = f"n{leader}", (leader + 1) % 3
        self.cluster.end_node(leader, signal.SIGKILL)
        self.settle()
        # It is refused until the node has been unreachable for some seconds.
        until(f"{name} is removed", lambda: self.cluster.run("cluster", "remove", name, node=other)[0] == 0, WAIT, 0.5)
        erase_node(self.cluster, leader)
        self.cluster.start_node(leader)
        self.cluster.wait_ready(leader)
        until("the new member votes", lambda: self.roles() == ["leader", "voter", "voter"], WAIT, 0.3)
        self.settle()


@contextlib.contextmanager
def frozen(cluster, *nodes):
    for node in nodes:
        cluster.signal(node, signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            cluster.signal(node, signal.SIGCONT)


def random_times(ranges, count):
    seed = int(os.environ.get("MAINSTAY_SEED") or random.randrange(2**32))
    print(f"MAINSTAY_SEED={seed}")
    generator, lengths = random.Random(seed), [(one.end - one.start) // MILLISECOND for one in ranges]
    chosen = generator.choices(range(len(ranges)), lengths, k=count)
    return [ranges[number].start + generator.randint(0, lengths[number]) * MILLISECOND for number in chosen]


def test_restores_to_random_times_agree_with_the_ledger(store, bucket, key, tmp_path):
    archive = Archive(f"s3://{bucket}/mainstay", [key], store.environment())
    environment = os.environ | {"MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
    cluster = Cluster(3, program=released_binary(LATEST), environment=environment, default_timing=True)
    with cluster, Space(cluster) as broker, Relay(cluster) as relay:
        ledger = Ledger(broker, 10 if LONG else 2, 0.05)
        with ledger.traffic():
            ledger.wait_progress()
            by_old_node = archive.run("create", *connection(cluster)).made_at()
            created, (name,) = now(), store.objects(bucket)
            assert not name.endswith(".standalone.backup")

            cluster.program, cluster.environment = binary(), environment | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
            cluster.restart(0, signal.SIGTERM)
            with archive.follower(cluster, tmp_path / "follower.log", *connection(cluster, endpoint=relay.endpoint)) as follower:
                history = History(cluster, ledger, relay, follower)
                history.settle()
                history.finish_the_upgrade()
                history.raise_the_feature_level()
                history.replace_the_leader_by_a_new_member()
                follower.stop()
        original = read_stream(cluster.apis[0], broker.id)
        assert not cluster.panics()
        cluster.kill()

        ranges, drill = archive.ranges(), Drill(cluster)
        # A range starts when the node had finished reading the state of its base.
        assert by_old_node <= ranges[0].start <= created
        # The second base is that of the new feature level.
        assert archive.verify().good()["replay_checked"]
        for at in [*(one.start for one in ranges), *history.times, *random_times(ranges, TIMES)]:
            outcome = archive.restore(tmp_path / "restored", at)
            assert not outcome.warnings()
            with drill.node(tmp_path / "restored") as node:
                found = read_stream(node.api, broker.id)
            ledger.check(payloads(found), outcome.made_at(), at)
            assert found == original[: len(found)], f"offsets and times at {at}"
            assert at - outcome.made_at() <= 2 * MAX_MARK_DISTANCE
            shutil.rmtree(tmp_path / "restored")


@pytest.mark.long
def test_the_follower_leaves_a_node_that_hangs_and_gets_no_mark_without_a_quorum(tmp_path):
    archive = in_directory(tmp_path / "archive")
    with Cluster(3, default_timing=True) as cluster, Relay(cluster) as relay:
        with archive.follower(cluster, tmp_path / "follower.log", *connection(cluster, endpoint=relay.endpoint)) as follower:
            follower.wait_past()
            with frozen(cluster, hanging := relay.node):
                follower.wait_past()
                assert relay.node != hanging
            cluster.wait_ready(hanging)
            with frozen(cluster, *{0, 1, 2} - {relay.node}):
                lost = now()
                time.sleep(3)
                back = now()
            follower.wait_past()
            follower.stop()

    # On a busy machine, the pause can be long enough to split the range.
    at = max(min(one.end, back) for one in archive.ranges() if one.start <= back)
    assert archive.verify(at).made_at() <= lost
    assert len(archive.bases()) == 1
    segments = archive.segments()
    assert all(later.first <= earlier.last + 1 for earlier, later in zip(segments, segments[1:], strict=False)), segments
