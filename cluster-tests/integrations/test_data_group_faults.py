"""The faults of the process tests, on the nodes of a further data group: lost data, full disks, replacement and restarts.

n3 to n5 host group 2 and are only learners of the metadata log. Devices publish throughout, and a webhook and a worker must get
every acknowledged message in order.
"""

import contextlib
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from data_groups import (
    KEYS,
    MIB,
    PARTITIONED,
    RESERVE,
    directory,
    empty,
    fill,
    groups,
    hosts,
    leave_worker,
    two_groups,
    wait_for_hosts,
    wait_for_warning,
)
from fleet import Fleet
from integration import WAIT
from servers.webhook import Webhook
from source import Broker, Registry
from support import packets
from support.client import Closed
from support.cluster import Cluster
from support.polling import until
from support.processes import has_ended
from worker import Worker

pytestmark = pytest.mark.long

HOSTS = (3, 4, 5)
RATE = 200
REMEDY = "start this node with an empty one"
REPLACED_WITHIN = 30 + WAIT


@contextlib.contextmanager
def devices(cluster: Cluster) -> Iterator[Fleet]:
    """The integration is paused until the end, so the messages must survive in the group."""
    with contextlib.ExitStack() as stack:
        hook = stack.enter_context(contextlib.closing(Webhook()))
        hook.start()
        registry = stack.enter_context(Registry(cluster, labels=PARTITIONED | {"mainstay-group-order": "device"}))
        fleet = stack.enter_context(contextlib.closing(Fleet(registry, {"webhook": hook}, 2, size=KEYS)))
        fleet.integrations["webhook"].cli("pause")
        worker = stack.enter_context(contextlib.closing(Worker(registry)))
        until("the spools are partitioned", lambda: groups(cluster, "partitions") == [2, 2], WAIT, 0.2)
        fleet.publish(10 * KEYS)
        yield fleet
        fleet.integrations["webhook"].cli("resume")
        fleet.wait_drained(WAIT)
        fleet.check()
        worker.wait_for_all(fleet.sent(), WAIT)


def wait_for_progress(fleet: Fleet) -> None:
    """Until each device, and so each group, has had new messages acknowledged."""
    before = [one.acknowledged + 2 * one.batch for one in fleet.publishers]

    def behind() -> list[int]:
        return [one.index for one, least in zip(fleet.publishers, before, strict=True) if one.acknowledged < least]

    until(lambda: f"the devices {behind()} are acknowledged", lambda: not behind(), WAIT, 0.05)


def leader(cluster: Cluster) -> int:
    return int(until("group 2 has a leader", lambda: groups(cluster, "leader")[1], WAIT, 0.2)[1:])


def follower(cluster: Cluster) -> int:
    return HOSTS[(leader(cluster) + 1) % 3]


def replica(cluster: Cluster, node: int) -> Path:
    return directory(cluster, node) / "groups" / "2"


def assert_needed_for_quorum(cluster: Cluster, fleet: Fleet, node: int) -> None:
    """The group works with this node and one other."""
    other = HOSTS[(node + 1) % 3]
    cluster.end_node(other, signal.SIGKILL)
    wait_for_progress(fleet)
    cluster.start_node(other)
    cluster.wait_ready(other)


def assert_refuses(cluster: Cluster, node: int, *words: str) -> None:
    seen = len(cluster.output())
    cluster.start_node(node)
    until(lambda: f"n{node} exits: {cluster.tail()}", lambda: has_ended(cluster.nodes[node]["pid"]), WAIT)
    said = cluster.output()[seen:]
    assert all(word in said for word in words), said[-3_000:]


def copy_running(cluster: Cluster, node: int, source: Path, target: Path) -> None:
    cluster.signal(node, signal.SIGSTOP)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.sock"))
    cluster.signal(node, signal.SIGCONT)


def change_log(change: Callable[[bytes, int], bytes]) -> Callable[[Path], None]:
    """`change` gets the newest segment and the middle of what was written to it."""
    def damage(path: Path) -> None:
        segment = max((path / "log").glob("*.segment"))
        content = segment.read_bytes()
        segment.write_bytes(change(content, len(content.rstrip(b"\0")) // 2))

    return damage


DAMAGES = {
    "the file was truncated": change_log(lambda log, middle: log[:middle]),
    "had been synced": change_log(lambda log, middle: log[:middle].ljust(len(log), b"\0")),
    "is damaged at offset": change_log(lambda log, middle: log[:middle] + bytes([log[middle] ^ 1]) + log[middle + 1:]),
    "has no log": lambda path: shutil.rmtree(path / "log"),
}


def test_a_damaged_replica_is_refused_and_its_node_rejoins_empty(tmp_path: Path) -> None:
    with two_groups(6, tmp_path / "dev") as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        for turn, (words, damage) in enumerate(DAMAGES.items()):
            node = (leader, follower)[turn % 2](cluster)
            cluster.end_node(node, signal.SIGTERM)
            damage(replica(cluster, node))
            assert_refuses(cluster, node, words, "groups/2", REMEDY)
            empty(cluster, node)
            cluster.start_node(node)
            cluster.wait_ready(node)
            assert_needed_for_quorum(cluster, fleet, node)
            wait_for_hosts(cluster, "012", "345")


@pytest.mark.parametrize("lost", [".", "node.toml"])
def test_a_replica_without_its_data_does_not_elect_one_that_was_offline(tmp_path: Path, lost: str) -> None:
    with two_groups(6, tmp_path / "dev") as cluster, devices(cluster) as fleet:
        cluster.end_node(5, signal.SIGTERM)
        fleet.publish(10 * KEYS)
        for node in (3, 4):
            cluster.end_node(node, signal.SIGKILL)
        (shutil.rmtree if lost == "." else Path.unlink)(replica(cluster, 4) / lost)
        for node in (4, 5):
            cluster.start_node(node)
        with fleet.publishing_at(RATE):
            wait_for_warning(cluster, "data group 2 has no quorum")
            cluster.start_node(3)
            if has_ended(cluster.nodes[4]["pid"]):
                assert REMEDY in cluster.output()
                empty(cluster, 4)
                cluster.start_node(4)
            wait_for_hosts(cluster, "012", "345")
            assert_needed_for_quorum(cluster, fleet, 4)


@pytest.mark.parametrize("role", [leader, follower])
@pytest.mark.parametrize("part", ["groups/2", "."])
def test_a_node_on_an_older_disk_loses_nothing(tmp_path: Path, role: Callable[[Cluster], int], part: str) -> None:
    with two_groups(6, tmp_path / "dev") as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        node = role(cluster)
        path = (directory(cluster, node) / part).resolve()
        copy_running(cluster, node, path, tmp_path / "older")
        wait_for_progress(fleet)
        cluster.end_node(node, signal.SIGKILL)
        shutil.rmtree(path)
        (tmp_path / "older").rename(path)
        cluster.start_node(node)

        def has_stopped() -> bool:
            return has_ended(cluster.nodes[node]["pid"])

        # Only a former leader may catch up: no peer needs to know what it had stored.
        until("the node serves or stops", lambda: has_stopped() or cluster.is_ready(node), WAIT, 0.1)
        assert has_stopped() or role is leader
        if has_stopped():
            assert "is an older copy" in cluster.output() and REMEDY in cluster.output()
            empty(cluster, node)
            cluster.start_node(node)
        cluster.wait_ready(node)
        assert_needed_for_quorum(cluster, fleet, node)


def test_a_clone_of_the_leader_stops_and_the_group_goes_on(tmp_path: Path) -> None:
    with two_groups(7, tmp_path / "dev") as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        node = leader(cluster)
        cluster.end_node(6, signal.SIGTERM)
        config = directory(cluster, 6) / "mainstay.toml"
        renamed = config.read_text().replace('name = "n6"', f'name = "n{node}"')
        shutil.rmtree(config.parent)
        copy_running(cluster, node, directory(cluster, node), config.parent)
        config.write_text(renamed)
        assert_refuses(cluster, 6, "this data directory is a clone")
        assert_needed_for_quorum(cluster, fleet, node)


def wait_for_one_replica_each(cluster: Cluster, nodes: str, seconds: float) -> None:
    """In any division: a group may move to a freed node before the other group has returned to it."""
    def is_settled() -> bool:
        first, second = hosts(cluster)
        return len(first) == len(second) and sorted(first + second) == list(nodes)

    until(lambda: f"the groups divide the nodes {nodes}: {cluster.status()}", is_settled, seconds, 0.2)


def test_disks_are_replaced_in_turn_by_readiness_alone_and_the_nodes_then_leave(tmp_path: Path) -> None:
    with two_groups(9, tmp_path / "dev") as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        for node in (*HOSTS, 0, 1, 2):
            cluster.end_node(node, signal.SIGKILL)
            empty(cluster, node)
            cluster.start_node(node)
            cluster.wait_ready(node)
        wait_for_one_replica_each(cluster, "012345", REPLACED_WITHIN)
        for node in HOSTS:
            code, _, error = cluster.run("node", "leave", f"n{node}", node=node, seconds=2 * WAIT)
            assert code == 0, error
            wait_for_progress(fleet)
        wait_for_one_replica_each(cluster, "012678", WAIT)


def test_a_rolling_restart_moves_each_device_once(tmp_path: Path) -> None:
    with two_groups(6, tmp_path / "dev") as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        for node in (*HOSTS, 0, 1, 2, *HOSTS):
            before = {one: (one.node, one.attempt) for one in fleet.publishers}
            cluster.restart(node, signal.SIGTERM)
            wait_for_progress(fleet)
            moves = {one.index: one.attempt - attempt - (at == node) for one, (at, attempt) in before.items()}
            assert not any(moves.values()), f"only the devices of n{node} reconnect, once: {moves}"


@pytest.mark.parametrize("role", [leader, follower])
def test_one_full_disk_costs_only_its_node(tmp_path: Path, role: Callable[[Cluster], int]) -> None:
    with two_groups(6, tmp_path / "dev", HOSTS) as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        node = role(cluster)
        unrelated = fill(cluster, node, 0)
        until("the disk is named", lambda: cluster.status()["low_disks"] == [f"n{node}"], WAIT, 0.2)
        until("another replica leads", lambda: leader(cluster) != node, WAIT, 0.2)
        wait_for_progress(fleet)
        assert all(cluster.is_ready(other) for other in range(6) if other != node)
        cluster.end_node(node, signal.SIGKILL)
        cluster.start_node(node)
        wait_for_progress(fleet)
        unrelated.unlink()
        cluster.wait_ready(node)
        wait_for_hosts(cluster, "012", "345", seconds=REPLACED_WITHIN)
        assert_needed_for_quorum(cluster, fleet, node)


def test_a_group_whose_disks_were_all_full_continues(tmp_path: Path) -> None:
    with two_groups(6, tmp_path / "dev", HOSTS) as cluster, devices(cluster) as fleet, fleet.publishing_at(RATE):
        files = [fill(cluster, node, 0) for node in HOSTS]
        until("the disks are named", lambda: sorted(cluster.status()["low_disks"]) == ["n3", "n4", "n5"], WAIT, 0.2)
        for node in HOSTS:
            cluster.end_node(node, signal.SIGKILL)
            cluster.start_node(node)
        for file in files:
            file.unlink()
        wait_for_progress(fleet)
        wait_for_hosts(cluster, "012", "345", seconds=REPLACED_WITHIN)


def publish_until_refused(broker: Broker, key: int, topic: str, most: int) -> int:
    """Returns how many messages of 200 kB were acknowledged."""
    client = broker.client(f"key-{key}")
    for number in range(most):
        try:
            client.send(packets.publish(topic, (b"%d %d" % (key, number)).ljust(200_000), 1, 1))
            client.expect_id(packets.PUBACK, 1)
        except (Closed, OSError):
            return number
    return most


def test_consuming_the_backlog_that_filled_a_group_ends_the_shortage(tmp_path: Path) -> None:
    with two_groups(6, tmp_path / "dev", HOSTS) as cluster, Broker(cluster, labels=PARTITIONED) as broker:
        leave_worker(broker)
        other = Broker(cluster)
        offline = other.client("offline", clean=False)
        offline.subscribe("queue")
        offline.disconnect()
        until("the spool is partitioned", lambda: groups(cluster, "partitions") == [1, 1], WAIT, 0.2)
        for node in HOSTS:
            fill(cluster, node, RESERVE + 150 * MIB)
        counts = [publish_until_refused(broker, key, "t/large", 200) for key in range(KEYS)]
        assert min(counts) < max(counts) == 200, "only the group with small disks is full"
        assert publish_until_refused(other, 0, "queue", 400) < 400, "a second tenant cannot take the group's reserve"

        missing = {b"%d %d" % (key, number) for key, count in enumerate(counts) for number in range(count)}
        worker = broker.client("worker", clean=False)
        while missing:
            messages = worker.receive()
            assert messages, f"{len(missing)} messages are missing: {cluster.status()}"
            missing -= {message.payload.rstrip() for message in messages}
        until(lambda: f"the disks have room: {cluster.status()}", lambda: not cluster.status()["low_disks"], WAIT, 0.2)
        # The replicas report to their group's leader twice a second, independently of the reports behind the status.
        refused = counts.index(min(counts))
        until("the group stores again", lambda: publish_until_refused(broker, refused, "t/large", 1), 5, 0.2)
        assert [publish_until_refused(broker, key, "t/large", 5) for key in range(KEYS)] == [5] * KEYS
