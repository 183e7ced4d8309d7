"""The Raft groups that store partitions: failover, a lost or outdated replica, and their metrics."""

import os
import re
import shutil
import signal
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support import admin
from support.cluster import READY_SECONDS, Cluster
from support.polling import until
from support.publisher import Publisher
from support.spaces import Space

NODES = 6
HOSTS = {1: [0, 1, 2], 2: [3, 4, 5]}
# Their keys are all but certain to reach both groups.
PUBLISHERS = 12
SIZE = 500
RECORDS = "mainstay_spool_records_applied_total"


class Backlog:
    """A partitioned shared subscription whose only member is offline, with publishers on all nodes."""

    def __init__(self, cluster: Cluster) -> None:
        self.space = Space(cluster, labels={"mainstay-spools": "partitioned"})
        self.publishers = [Publisher(cluster, index, self.space.own, f"t/{index}", 5, SIZE) for index in range(PUBLISHERS)]
        member = self.space.client(self.space.own, "member", clean=False)
        member.subscribe("$share/workers/t/#")
        member.disconnect()

        def is_partitioned() -> bool:
            before = appended_bytes(cluster, "data")
            self.publish(1)
            return all(now - then >= SIZE for now, then in zip(appended_bytes(cluster, "data"), before, strict=True))

        until(lambda: f"both groups store messages: {cluster.tail()}", is_partitioned, READY_SECONDS, 0.3)

    def publish(self, count: int) -> None:
        with ThreadPoolExecutor(PUBLISHERS) as pool:
            list(pool.map(lambda publisher: publisher.publish(count), self.publishers))

    def assert_complete_and_ordered(self) -> None:
        expected = {one.topic: [one.payload(*pair) for pair in enumerate(one.attempts)] for one in self.publishers}
        missing = {payload for payloads in expected.values() for payload in payloads}
        received: dict[str, list[bytes]] = {topic: [] for topic in expected}
        member = self.space.client(self.space.own, "member", clean=False)
        while missing:
            [message] = member.receive(1, READY_SECONDS)
            if message.payload in missing:
                missing.remove(message.payload)
                received[message.topic].append(message.payload)
        assert received == expected


@pytest.fixture
def six_nodes() -> Iterator[Cluster]:
    settings = {"MAINSTAY_CLUSTER_DATA_GROUPS": "2", "MAINSTAY_CLUSTER_MAX_VOTERS": "3"}
    with Cluster(NODES, default_timing=True, environment=os.environ | settings) as cluster:
        yield cluster
        assert not cluster.panics()


def appended_bytes(cluster: Cluster, log: str) -> list[int]:
    return [admin.counted(node, "mainstay_log_appended_bytes_total", "log").get(log, 0) for node in cluster.nodes]


def records(cluster: Cluster) -> list[float]:
    return [admin.number_of(node, RECORDS) for node in cluster.nodes]


def leader(cluster: Cluster, group: int) -> int:
    terms = re.findall(rf'"group":{group},"term":(\d+),"leads":true,"leader":"n(\d)"', cluster.output())
    return max((int(term), int(node)) for term, node in terms)[1]


def replica_directory(cluster: Cluster, node: int, group: int) -> Path:
    folder = cluster.data / f"n{node}"
    return folder / str(tomllib.loads((folder / "mainstay.toml").read_text())["node"]["data"]) / f"groups/{group}"


def replica_id(directory: Path) -> str:
    return str(tomllib.loads((directory / "node.toml").read_text())["node_id"])


def assert_each_record_is_in_one_group(cluster: Cluster, backlog: Backlog) -> None:
    def is_applied(total: float) -> bool:
        now = records(cluster)
        return all(len({now[node] - before[node] for node in nodes}) == 1 for nodes in HOSTS.values()) and (
            now[0] - before[0] + now[3] - before[3] == total
        )

    def is_settled() -> bool:
        return all(len({records(cluster)[node] for node in nodes}) == 1 for nodes in HOSTS.values())

    until(lambda: f"the replicas agree: {records(cluster)}", is_settled, READY_SECONDS, 0.1)
    before, metadata_bytes = records(cluster), appended_bytes(cluster, "metadata")[0]
    backlog.publish(50)
    total = 50 * PUBLISHERS
    until(lambda: f"{total} records since {before}: {records(cluster)}", lambda: is_applied(total), READY_SECONDS, 0.1)
    assert appended_bytes(cluster, "metadata")[0] - metadata_bytes < total * SIZE / 10
    for node in cluster.nodes:
        assert admin.counted(node, "mainstay_raft_members", "role") == {"voter": 3, "learner": 3}


def test_a_group_outlasts_a_failover_a_lost_replica_and_an_older_copy(six_nodes: Cluster, tmp_path: Path) -> None:
    cluster, backlog = six_nodes, Backlog(six_nodes)
    assert_each_record_is_in_one_group(cluster, backlog)
    until("a data leader does not lead the metadata log", lambda: leader(cluster, 1) != cluster.leader(), READY_SECONDS, 0.2)

    lost = leader(cluster, 2)
    directory = replica_directory(cluster, lost, 2)
    former_id = replica_id(directory)
    cluster.end_node(lost, signal.SIGKILL)
    backlog.publish(10)

    shutil.rmtree(directory)
    cluster.start_node(lost)
    replaced = '"group":2,"voters":"(n., ){2}n.","learners":""'
    until(lambda: f"the replica is replaced: {cluster.tail()}", lambda: re.search(replaced, cluster.output()), READY_SECONDS, 0.2)
    assert replica_id(directory) != former_id

    # From here on, the quorum needs the new replica.
    copied = next(node for node in HOSTS[2] if node not in (lost, leader(cluster, 2)))
    directory = replica_directory(cluster, copied, 2)
    cluster.end_node(copied, signal.SIGKILL)
    shutil.copytree(directory, tmp_path / "older")
    cluster.start_node(copied)
    cluster.wait_ready(copied)
    backlog.publish(10)
    until("the replica has caught up", lambda: admin.number_of(cluster.nodes[copied], RECORDS) > 0, READY_SECONDS, 0.1)
    backlog.publish(10)
    cluster.end_node(copied, signal.SIGKILL)
    shutil.rmtree(directory)
    shutil.copytree(tmp_path / "older", directory)
    cluster.start_node(copied)
    refusal = "this node has lost data: in data group 2, .* is an older copy"
    until("the node stops", lambda: re.search(refusal, cluster.output()), READY_SECONDS, 0.2)

    backlog.publish(10)
    backlog.assert_complete_and_ordered()
