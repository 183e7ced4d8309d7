"""The rules for disks, readiness and zones protect the nodes of a further data group as they do the metadata log's voters."""

import contextlib
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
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
    leave_worker,
    publish_by_all_keys,
    shared_backlog,
    two_groups,
    wait_for_groups,
    wait_for_hosts,
    wait_for_warning,
    wait_until_serving,
)
from integration import WAIT
from source import Broker
from support import admin, packets
from support.polling import until

REPLACED_WITHIN = 30 + WAIT


@contextlib.contextmanager
def backlog(nodes: int, data: Path, small_disks: tuple[int, ...] = ()) -> Iterator[Broker]:
    """A cluster with one message of each key for an offline worker."""
    with two_groups(nodes, data, small_disks) as cluster, Broker(cluster, labels=PARTITIONED) as broker:
        leave_worker(broker)
        publish_by_all_keys(broker)
        yield broker


def assert_delivered(broker: Broker, count: int) -> None:
    assert len(broker.client("worker", clean=False).collect(count, seconds=WAIT)) == count


def test_the_metadata_log_spares_the_reserve_of_a_group_that_is_low_on_disk_space(tmp_path: Path) -> None:
    with backlog(6, tmp_path / "dev", (3, 4, 5)) as broker, Broker(broker.cluster) as other:
        cluster, tenant = broker.cluster, other.client()
        files = [fill(cluster, node, RESERVE * 3 // 4) for node in (3, 4, 5)]

        def is_known() -> bool:
            return all(sorted(api.get("/mainstay/v1/cluster").get("lowDisks", [])) == ["n3", "n4", "n5"] for api in cluster.apis)

        until(lambda: f"all nodes name the disks: {cluster.status()}", is_known, WAIT, 0.2)
        wait_for_warning(cluster, "data group 2 is low on disk space")
        tenant.publish("large", bytes(MIB // 2), retain=True, wait=False)
        assert tenant.wait_closed() and not tenant.seen[packets.PUBACK]
        assert_delivered(broker, KEYS)

        def is_stored(key: int) -> bool:
            client = broker.client(f"key-{key}")
            client.publish(f"t/{key}", wait=False)
            client.collect(quiet=0.2)
            return bool(client.seen[packets.PUBACK])

        assert {is_stored(key) for key in range(KEYS)} == {True, False}, "only the full group refuses messages"
        for file in files:
            file.unlink()
        until("the disks have room", lambda: not cluster.status()["low_disks"], WAIT, 0.2)
        other.client().publish("large", bytes(MIB // 2), retain=True)


@pytest.mark.long
def test_a_replica_on_a_full_disk_is_named_and_replaced(tmp_path: Path) -> None:
    with backlog(7, tmp_path / "dev", (5,)) as broker:
        cluster = broker.cluster
        fill(cluster, 5, RESERVE // 4)
        until("the disk is named", lambda: cluster.status()["low_disks"] == ["n5"], WAIT, 0.2)
        publish_by_all_keys(broker)
        wait_for_warning(cluster, "the replica of data group 2 on n5 stores nothing: free disk space")
        wait_for_hosts(cluster, "012", "346", seconds=REPLACED_WITHIN)
        assert_delivered(broker, 2 * KEYS)


@pytest.mark.long
def test_a_node_with_a_new_disk_is_unready_while_another_copies_its_replica(tmp_path: Path) -> None:
    with backlog(7, tmp_path / "dev") as broker:
        cluster = broker.cluster
        # The copy takes as long as this file is in its way.
        obstacle = directory(cluster, 6) / "groups"
        obstacle.touch()
        cluster.end_node(3, signal.SIGKILL)
        empty(cluster, 3)
        wait_for_hosts(cluster, "012", "?45?", seconds=REPLACED_WITHIN)
        cluster.start_node(3)
        wait_until_serving(cluster, 3)
        broker.client(node=3).ping()
        assert not cluster.is_ready(3) and "n6 is copying data group 2" in str(cluster.status()["under_way"])
        cluster.signal(4, signal.SIGSTOP)
        wait_for_groups(cluster, ["available", "unavailable"])
        assert not cluster.is_ready(3), "a short outage of the group must not allow the next replacement"
        cluster.signal(4, signal.SIGCONT)
        cluster.wait_ready(4)
        obstacle.unlink()
        cluster.wait_ready(3)
        cluster.end_node(4, signal.SIGKILL)
        publish_by_all_keys(broker)
        assert_delivered(broker, 2 * KEYS)


def test_every_log_spans_the_zones_and_surplus_nodes_are_evacuated(tmp_path: Path) -> None:
    with backlog(7, tmp_path / "dev") as broker:
        cluster, environment = broker.cluster, broker.cluster.environment or {}
        cluster.kill()
        for node, zone in enumerate("aabbcca"):
            cluster.environment = {**environment, "MAINSTAY_CLUSTER_ZONE": zone}
            cluster.start_node(node)
        for node in range(7):
            cluster.wait_ready(node)

        def zones_of_logs() -> list[str]:
            status = cluster.status()
            zones = {member["name"]: member["zone"] or "?" for member in status["members"]}
            logs = [[member["name"] for member in status["members"] if member["role"] != "learner"]]
            logs += [[replica["node"] for replica in group["replicas"]] for group in status["data_groups"]]
            return ["".join(sorted(zones[name] for name in names)) for names in logs] + status["warnings"] + status["notes"]

        until(lambda: f"all logs span the zones: {cluster.status()}", lambda: zones_of_logs() == ["abc"] * 3, WAIT, 0.2)

        code, _, error = cluster.run("node", "evacuate", "n4", "n44")
        assert code == 1 and 'no member has the name or ID "n44"' in error
        code, _, error = cluster.run("node", "evacuate", "n2", "n3", "n4", "n5", "n6")
        assert code == 1 and "nothing was changed" in error and "evacuated" not in str(cluster.status())
        cluster.local("node", "evacuate", "n4", seconds=WAIT)
        assert "canceled" in cluster.local("node", "evacuate", "n4", "--cancel")
        until(lambda: f"n4 has its votes again: {cluster.status()}", lambda: zones_of_logs() == ["abc"] * 3, WAIT, 0.2)
        evacuated = cluster.local("node", "evacuate", "n4", "n5", "n44", "--ignore-unknown", seconds=2 * WAIT)
        assert "no vote or replica is left" in evacuated
        cluster.restart(5, signal.SIGKILL)
        broker.client(node=5).ping()
        assert "n5 is evacuated" in str(cluster.status()["under_way"])
        for node in (4, 5):
            cluster.end_node(node, signal.SIGKILL)
        publish_by_all_keys(broker)
        assert_delivered(broker, 2 * KEYS)
        for log in ("the metadata log", "data group 1", "data group 2"):
            note = f"would stop {log}, which has 2 of its 3 voters there"
            until(f"a note has {note!r}", lambda note=note: note in str(cluster.status()["notes"]), WAIT, 0.2)


def test_an_unfinished_evacuation_says_so_and_ends_at_a_cancel(tmp_path: Path) -> None:
    with ThreadPoolExecutor(1) as pool, backlog(7, tmp_path / "dev") as broker:
        cluster = broker.cluster
        # The successor cannot create its replica, so the move never ends.
        (directory(cluster, 6) / "groups").touch()
        waiting = pool.submit(cluster.run, "node", "evacuate", "n5", seconds=2 * WAIT)
        until(lambda: f"the evacuation has begun: {cluster.status()}", lambda: "evacuated" in str(cluster.status()), WAIT, 0.2)
        status = str(cluster.status())
        assert "n5 is being evacuated: keep it running" in status and "n5 is evacuated" not in status

        cluster.local("node", "evacuate", "n5", "--cancel")
        code, _, error = waiting.result()
        assert code == 1 and "the evacuation of n5 was canceled" in error
        repeated = cluster.apis[0].call("POST", "/mainstay/v1/nodes:evacuate", {"nodes": ["n5"], "waitOnly": True})
        assert repeated[0] == 400 and "evacuated" not in str(cluster.status())


@pytest.mark.long
def test_a_vote_moves_only_once_a_backlog_of_few_entries_is_copied(tmp_path: Path) -> None:
    def stored(node: int) -> int:
        return sum(file.stat().st_size for file in (directory(cluster, node) / "groups/2/spools").glob("*.chunk"))

    with backlog(7, tmp_path / "dev") as broker:
        cluster = broker.cluster
        for key, client in 25 * list(enumerate(publish_by_all_keys(broker))):
            client.publish(f"t/{key}", bytes(500_000))
        cluster.local("node", "evacuate", "n5", seconds=WAIT)
        assert stored(6) > 0.9 * stored(4) > 10 * MIB


@pytest.mark.long
def test_a_spool_with_an_old_backlog_is_partitioned(tmp_path: Path) -> None:
    with two_groups(6, tmp_path / "dev") as cluster, Broker(cluster) as broker:
        leave_worker(broker)
        publish_by_all_keys(broker)
        time.sleep(62)  # The age at which 0.4.0 no longer switched.
        assert cluster.run("broker", "add-labels", broker.id, "--labels", "mainstay-spools=partitioned")[0] == 0
        until(lambda: f"the spool is partitioned: {cluster.status()}", lambda: groups(cluster, "partitions") == [1, 1], WAIT, 0.2)
        publish_by_all_keys(broker)
        assert shared_backlog(broker) == 2 * KEYS and sum(groups(cluster, "backlog_messages")) == KEYS


@pytest.mark.long
def test_the_discarded_backlog_of_surplus_groups_is_counted(tmp_path: Path) -> None:
    def dropped() -> int:
        return sum(sum(admin.counted(node, "mainstay_messages_dropped_total", "reason").values()) for node in cluster.nodes)

    with backlog(6, tmp_path / "dev") as broker:
        cluster = broker.cluster
        cluster.environment = {**(cluster.environment or {}), "MAINSTAY_CLUSTER_DATA_GROUPS": "0"}
        for node in range(6):
            cluster.restart(node, signal.SIGTERM)
        until("both groups are surplus", lambda: groups(cluster, "surplus") == [True, True], WAIT, 0.2)
        assert shared_backlog(broker) == KEYS
        before = dropped()
        broker.client("worker").disconnect()
        until("the groups are deleted", lambda: not groups(cluster, "id"), WAIT, 0.2)
        until(lambda: f"{KEYS} drops are counted: {dropped() - before}", lambda: dropped() - before == KEYS, WAIT, 0.2)
