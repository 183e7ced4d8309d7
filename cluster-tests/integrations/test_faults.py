"""Every acknowledged message reaches all four targets through failures of nodes and of the targets. `-s` shows the figures."""

import contextlib
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fleet import Fleet
from servers.kafka import Kafka
from servers.mosquitto import Mosquitto
from servers.postgres import Postgres
from servers.webhook import Webhook
from source import Registry
from support.cluster import LONG
from support.memory import MB, PeakMemory, anonymous_bytes

FAULT_MESSAGES = 100_000 if LONG else 8_000
BACKLOG_MESSAGES = 1_000_000 if LONG else 10_000
# New messages per second while the integrations catch up. No target catches up on a machine that is too busy for this rate.
RATE = 1_000 if LONG else 100
DRAIN_SECONDS = 900 if LONG else 180
# The short form does not wait for the default backoff of up to 30 s.
RETRIES = [] if LONG else ["--retry-interval", "500ms"]


@pytest.fixture(scope="module")
def servers():
    with contextlib.ExitStack() as stack:
        kinds = {"webhook": Webhook, "kafka": Kafka, "postgres": Postgres, "mosquitto": Mosquitto}
        servers = {name: stack.enter_context(contextlib.closing(kind())) for name, kind in kinds.items()}
        each(servers, "start")
        yield servers


def each(servers, method):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda server: getattr(server, method)(), servers.values()))


@contextlib.contextmanager
def new_fleet(cluster, servers, batch):
    with Registry(cluster) as registry, contextlib.closing(Fleet(registry, servers, batch, *RETRIES)) as fleet:
        yield fleet


def start_node(cluster, node):
    cluster.start_node(node)
    cluster.wait_ready(node)


def assert_backlogs(fleet, least):
    for name, integration in fleet.integrations.items():
        assert integration.status().backlog_messages >= least, f"{name} has lost its backlog"


def has_caught_up(status):
    return status.delivered > BACKLOG_MESSAGES and status.backlog_messages < RATE


@pytest.mark.failover
def test_no_message_is_lost_while_nodes_and_targets_fail(three_nodes, servers):
    cluster, share, begun = three_nodes, FAULT_MESSAGES // 8, time.monotonic()

    def step(name):
        print(f"{time.monotonic() - begun:5.1f} s, {fleet.acknowledged():,} acknowledged: {name}", flush=True)
        return fleet.publishing(share)

    with new_fleet(cluster, servers, batch=5) as fleet:
        for node in range(3):
            with step(f"n{node} is killed"):
                cluster.end_node(node, signal.SIGKILL)
            # The other two deliver everything without it.
            fleet.wait_drained(DRAIN_SECONDS)
            start_node(cluster, node)

        with step("the targets freeze"):
            each(servers, "freeze")
        if LONG:
            for integration in fleet.integrations.values():
                integration.wait_error(seconds=DRAIN_SECONDS)
        # Its requests are still in the targets' sockets, so the next owner repeats them.
        owner = fleet.integrations["postgres"].owner()
        with step(f"n{owner}, which waits for a frozen target, is killed"):
            cluster.end_node(owner, signal.SIGKILL)
        start_node(cluster, owner)
        assert_backlogs(fleet, share)
        each(servers, "thaw")

        with step("the targets are killed"):
            each(servers, "stop")
        with step("all nodes are killed"):
            cluster.kill_and_start()
        assert_backlogs(fleet, share)
        each(servers, "start")
        with step("all nodes are killed while the targets catch up"):
            cluster.kill_and_start()

        fleet.wait_drained(DRAIN_SECONDS)
        assert fleet.acknowledged() == FAULT_MESSAGES
        fleet.check()


def test_integrations_catch_up_while_new_messages_arrive(three_nodes, servers):
    pids = [node["pid"] for node in three_nodes.nodes]
    with new_fleet(three_nodes, servers, batch=50) as fleet:
        each(servers, "stop")
        empty, begun = max(map(anonymous_bytes, pids)), time.monotonic()
        with PeakMemory(lambda: pids) as filling:
            fleet.publish(BACKLOG_MESSAGES)
        print(f"{BACKLOG_MESSAGES:,} messages for stopped targets in {time.monotonic() - begun:.1f} s", flush=True)
        assert_backlogs(fleet, BACKLOG_MESSAGES)

        def catch_up(name):
            servers[name].start()
            started = time.monotonic()
            fleet.integrations[name].wait(f"{name} is less than a second behind", has_caught_up, DRAIN_SECONDS)
            print(f"{name} caught up {time.monotonic() - started:.1f} s after its start", flush=True)

        with PeakMemory(lambda: pids) as draining, fleet.publishing_at(RATE), ThreadPoolExecutor() as pool:
            list(pool.map(catch_up, servers))
        print(f"{fleet.acknowledged() - BACKLOG_MESSAGES:,} new messages arrived meanwhile")
        print(f"memory of the largest node: {empty / MB:.0f} MB before, at most {filling.bytes / MB:.0f} MB while filling "
              f"and {draining.bytes / MB:.0f} MB while catching up")
        fleet.wait_drained(DRAIN_SECONDS)
        fleet.check()
