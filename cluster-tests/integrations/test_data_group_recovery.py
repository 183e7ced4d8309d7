"""`cluster recover-group` continues a data group that has lost its quorum, while the rest of the cluster runs."""

import contextlib
import json
import re
import signal
import subprocess
from collections.abc import Iterator

import pytest

from data_groups import (
    KEYS,
    PARTITIONED,
    directory,
    empty,
    groups,
    leave_worker,
    publish_by_all_keys,
    shared_backlog,
    wait_for_groups,
    wait_for_hosts,
    wait_for_warning,
    wait_until_serving,
)
from integration import WAIT
from servers.webhook import Webhook
from source import Broker
from support import admin, packets
from support.cluster import Cluster
from support.polling import until


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Cluster(6, data_groups=2, default_timing=True) as cluster:
        wait_for_hosts(cluster, "012", "345")
        # A spool that is created before then starts in the metadata log.
        wait_for_groups(cluster, ["available"] * 2)
        with Broker(cluster, labels=PARTITIONED) as broker:
            leave_worker(broker)
            yield broker
        assert not cluster.panics()


def kill(cluster: Cluster, *nodes: int) -> None:
    for node in nodes:
        cluster.end_node(node, signal.SIGKILL)


def damaged(cluster: Cluster, nodes: range) -> int:
    drops = (admin.counted(cluster.nodes[node], "mainstay_messages_dropped_total", "reason") for node in nodes)
    return sum(by_reason.get("damaged", 0) for by_reason in drops)


def test_a_group_continues_from_its_survivor_and_its_old_replicas_stay_fenced(broker: Broker) -> None:
    cluster, clients = broker.cluster, publish_by_all_keys(broker)
    code, _, error = cluster.run("cluster", "recover-group", "2", "--yes")
    assert code == 1 and "data group 2 has a quorum" in error
    assert "there is no data group 7" in cluster.run("cluster", "recover-group", "7", "--yes")[2]
    # With n5 down, n3 has every message that is acknowledged.
    kill(cluster, 5)
    for key, client in enumerate(clients):
        client.publish(f"t/{key}", b"second".ljust(200_000))
    assert shared_backlog(broker) == 2 * KEYS
    in_second = groups(cluster, "backlog_messages")[1]
    kill(cluster, 4)
    wait_for_warning(cluster, "run `mainstay cluster recover-group 2`")
    wait_for_warning(cluster, "data group 2, on n3, n4 (down), n5 (down), has no quorum; start that group's nodes")
    waiting = [client.publish(f"t/{key}", b"third", wait=False) for key, client in enumerate(clients)]

    code, _, error = cluster.run("cluster", "recover-group", "2")
    assert code == 1 and f"keeps {in_second} messages and loses 0" in error and "add --yes" in error, error
    assert "n3 has a replica" in cluster.run("cluster", "recover-group", "2", "--abandon", "--yes")[2]
    assert groups(cluster, "id") == [1, 2]
    code, body = cluster.apis[0].call("POST", "/mainstay/v1/cluster:recoverDataGroup", {"group": 2, "node": "n4"})
    assert code == 400 and 'would now continue on n3, not on "n4"' in body["message"]
    recovered = json.loads(cluster.local("cluster", "recover-group", "2", "--yes", "--json"))
    assert (recovered["node"], recovered["new_group"], recovered["available"]) == ("n3", 3, True)
    for client, packet_id in zip(clients, waiting, strict=True):
        assert client.read_until(lambda client=client, packet_id=packet_id: packet_id in client.seen[packets.PUBACK])

    # Together they are a majority of the old group.
    for node in (4, 5):
        cluster.start_node(node)

    def hosts() -> list[tuple[str, str]]:
        return sorted((one["node"], one["state"]) for replicas in groups(cluster, "replicas") for one in replicas)

    until(lambda: f"each node has a replica: {hosts()}", lambda: hosts() == [(f"n{node}", "up") for node in range(6)], WAIT, 0.2)
    until("the old replicas are deleted", lambda: not list(cluster.data.glob("n*/groups/2")), WAIT)
    kill(cluster, 3)
    for key in range(KEYS):
        broker.client(f"key-{key}", node=5).publish(f"t/{key}", b"fourth")
    received = broker.client("worker", clean=False, seconds=WAIT).collect(4 * KEYS)
    for key in range(KEYS):
        payloads = dict.fromkeys(one.payload.strip() for one in received if one.topic == f"t/{key}")
        assert list(payloads) == [b"%d" % key, b"second", b"third", b"fourth"]
    assert damaged(cluster, range(3)) == 0


def test_an_older_replica_and_an_abandoned_group_count_what_they_lose(broker: Broker) -> None:
    cluster, clients = broker.cluster, publish_by_all_keys(broker)
    assert shared_backlog(broker) == KEYS
    in_first, in_second = groups(cluster, "backlog_messages")
    until("n3 has all", lambda: groups(cluster, "replicas")[1][0]["lag"] == 0, WAIT, 0.2)
    kill(cluster, 3)
    for key, client in enumerate(clients):
        client.publish(f"t/{key}", b"second")
    assert shared_backlog(broker) == 2 * KEYS
    kill(cluster, 4, 5)
    wait_for_groups(cluster, ["available", "unavailable"])
    code, _, error = cluster.run("cluster", "recover-group", "2", "--yes")
    assert code == 1 and "no running node has a replica" in error and "--abandon" in error
    preview = cluster.local("cluster", "recover-group", "2", "--abandon", "--dry-run")
    assert f"keeps 0 messages and loses {2 * in_second}" in preview

    for node in (3, 4, 5):
        if node != 3:
            empty(cluster, node)
        cluster.start_node(node)
        wait_until_serving(cluster, node)
    cluster.wait_ready(3)
    assert not cluster.is_ready(4) and not cluster.is_ready(5), "a disruption budget must protect the last replica"
    assert f"keeps {in_second} messages and loses {in_second}" in cluster.local("cluster", "recover-group", "2", "--yes")
    until("the loss is counted", lambda: damaged(cluster, range(6)) == in_second, WAIT, 0.2)
    wait_for_hosts(cluster, "012", "345")
    assert shared_backlog(broker) == 2 * in_first + in_second

    kill(cluster, 3, 4, 5)
    wait_for_groups(cluster, ["available", "unavailable"])
    assert "It is data group 4 now, and takes" in cluster.local("cluster", "recover-group", "3", "--abandon", "--yes")
    until("that loss is counted too", lambda: damaged(cluster, range(3)) == in_second, WAIT, 0.2)
    publish_by_all_keys(broker)
    assert len(broker.client("worker", clean=False).collect(2 * in_first + KEYS)) == 2 * in_first + KEYS
    cluster.local("backup", "create", cluster.folder / "backup")


@pytest.mark.long
def test_an_older_replica_does_not_repeat_a_backlog_that_was_consumed(broker: Broker) -> None:
    cluster = broker.cluster
    publish_by_all_keys(broker)
    assert shared_backlog(broker) == KEYS
    until("n3 has all", lambda: groups(cluster, "replicas")[1][0]["lag"] == 0, WAIT, 0.2)
    kill(cluster, 3)
    worker = broker.client("worker", clean=False)
    assert len(worker.receive(KEYS)) == KEYS
    until("the backlog is consumed", lambda: shared_backlog(broker) == 0, WAIT, 0.2)
    kill(cluster, 4, 5)
    cluster.start_node(3)
    wait_until_serving(cluster, 3)
    wait_for_groups(cluster, ["available", "unavailable"])
    assert "keeps 0 messages and loses 0" in cluster.local("cluster", "recover-group", "2", "--yes")
    for key in range(KEYS):
        broker.client(f"key-{key}").publish(f"t/{key}", b"new")
    assert [one.payload for one in worker.collect(KEYS, seconds=WAIT)] == [b"new"] * KEYS


@pytest.mark.long
def test_the_confirmation_counts_the_damaged_files_of_the_survivor(broker: Broker) -> None:
    cluster, clients = broker.cluster, publish_by_all_keys(broker)
    kill(cluster, 5)
    for key, client in 4 * list(enumerate(clients)):
        client.publish(f"t/{key}", bytes(200_000))
    assert shared_backlog(broker) == 5 * KEYS
    in_second = groups(cluster, "backlog_messages")[1]
    kill(cluster, 4)
    wait_for_groups(cluster, ["available", "unavailable"])
    file = min((directory(cluster, 3) / "groups/2/spools").glob("*.chunk"))
    file.write_bytes(file.read_bytes()[::-1])

    (backlog,) = json.loads(cluster.local("cluster", "recover-group", "2", "--dry-run", "--json"))["backlogs"]
    lost = int(backlog["lost_messages"])
    assert 0 < lost == int(backlog["damaged_messages"]) == in_second - int(backlog["kept_messages"])
    command = [cluster.program, "cluster", "recover-group", "2", "--data", cluster.data]
    asked = subprocess.run(command, input="1\n", capture_output=True, text=True, check=False, timeout=WAIT)
    assert asked.returncode == 1 and f"{lost} of the lost ones are in damaged files on n3" in asked.stderr

    # As the confirmation advises.
    cluster.start_node(4)
    assert len(broker.client("worker", clean=False).collect(5 * KEYS, seconds=WAIT)) == 5 * KEYS


@pytest.mark.long
def test_a_stall_names_the_group_instead_of_the_workers_and_the_target(broker: Broker) -> None:
    cluster = broker.cluster
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        hook.mode = "error"
        integration = broker.integration(*hook.flags())
        publish_by_all_keys(broker)
        integration.wait_error("HTTP 500")
        assert shared_backlog(broker) == KEYS
        in_first = groups(cluster, "backlog_messages")[0] // 2
        kill(cluster, 3, 4, 5)
        hook.mode = "healthy"
        assert len(broker.client("worker", clean=False).receive(in_first)) == in_first

        def shown() -> list[str]:
            commands = [("group", "list", "--broker", broker.id), ("integration", "status", integration.id), ("status",)]
            return ["".join(cluster.run(*command)[1:]) for command in commands]

        cause = "data group 2, on n3 (down), n4 (down), n5 (down), has no quorum"
        until(lambda: f"all name the group: {shown()}", lambda: all(cause in text for text in shown()), 30 + WAIT, 1)
        assert not re.search("check the workers|repair the target|RETRYING", "".join(shown()))
