"""The number of data groups goes through 0, 2, 3 and 0 while nodes are killed, and no message is lost or reordered."""

import contextlib
import os
import signal
import time

from fleet import Fleet
from servers.kafka import Kafka
from servers.received import Server
from servers.webhook import Webhook
from source import Registry
from support.cluster import LONG, Cluster
from support.polling import until
from worker import Worker

NODES = 9
COUNTS = [2, 3, 0]
MESSAGES = 100_000 if LONG else 4_000
DEVICES = 100 if LONG else 20
RATE = 1_500 if LONG else 200
# One node of each data group at a time.
WAVES = [[0, 3, 6], [1, 4, 7], [2, 5, 8]]
SPOOLS = 3
WAIT = 180


def settings(count: int) -> dict[str, str]:
    return os.environ | {"MAINSTAY_CLUSTER_DATA_GROUPS": str(count), "MAINSTAY_CLUSTER_MAX_VOTERS": "3"}


def kill_and_start(cluster: Cluster, nodes: list[int]) -> None:
    for node in nodes:
        cluster.end_node(node, signal.SIGKILL)
    for node in nodes:
        cluster.start_node(node)
    for node in nodes:
        cluster.wait_ready(node, WAIT)


def change_count(cluster: Cluster, count: int) -> None:
    def has_begun() -> bool:
        return sum(not group["surplus"] for group in cluster.status()["data_groups"]) == count

    def is_done() -> bool:
        status = cluster.status()
        return not status["repartitioning_spools"] and [one["partitions"] for one in status["data_groups"]] == [SPOOLS] * count

    cluster.environment = settings(count)
    for wave in WAVES:
        kill_and_start(cluster, wave)
    until(lambda: f"{count} data groups are in effect: {cluster.status()}", has_begun, WAIT)
    # While groups are founded, and spools switch and drain.
    kill_and_start(cluster, WAVES[count % len(WAVES)])
    until(lambda: f"the spools are in {count} data groups: {cluster.status()}", is_done, WAIT, 0.2)


def test_no_message_is_lost_or_reordered_while_the_number_of_groups_changes() -> None:
    def wait_for_messages(least: int) -> None:
        until(f"{least} messages are acknowledged", lambda: fleet.acknowledged() >= least, WAIT)

    with contextlib.ExitStack() as stack:
        servers: dict[str, Server] = {"webhook": Webhook(), "kafka": Kafka()}
        for server in servers.values():
            stack.callback(server.close)
            server.start()
        cluster = stack.enter_context(Cluster(NODES, environment=settings(0)))
        labels = {"mainstay-spools": "partitioned", "mainstay-group-order": "device"}
        registry = stack.enter_context(Registry(cluster, labels=labels))
        fleet = Fleet(registry, servers, 5, "--retry-interval", "500ms", size=DEVICES)
        stack.callback(fleet.close)
        worker = stack.enter_context(contextlib.closing(Worker(registry)))

        begun = time.monotonic()
        with fleet.publishing_at(RATE):
            wait_for_messages(MESSAGES // 10)
            for count in COUNTS:
                change_count(cluster, count)
                print(f"{time.monotonic() - begun:5.1f} s, {fleet.acknowledged():,} acknowledged: {count} groups", flush=True)
                wait_for_messages(fleet.acknowledged() + MESSAGES // 10)
            wait_for_messages(MESSAGES)

        fleet.wait_drained(WAIT)
        fleet.check()
        worker.wait_for_all(fleet.sent(), WAIT)
        until("the replicas are deleted", lambda: not list(cluster.data.glob("n*/groups/*")), WAIT)
        assert not cluster.panics()
