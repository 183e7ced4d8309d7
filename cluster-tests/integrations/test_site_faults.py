"""PostgreSQL at the center has the true history of three sites, although links and nodes fail. `-s` shows the figures."""

import collections
import contextlib
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from data_groups import PARTITIONED, groups, wait_for_groups
from integration import WAIT, Integration
from plants import Machine, Uplink, publishing
from servers.postgres import Postgres
from source import unique
from support.cluster import LONG, Cluster
from support.polling import until
from support.spaces import Space

MESSAGES = 100_000 if LONG else 900
SHARE = MESSAGES // 5
MACHINES_PER_SITE, BATCH = (4, 100) if LONG else (2, 10)
# The nodes of each site. Only the long form has clusters, whose bridge and publishers move to another node.
SITE_NODES = [3 if LONG else 1, 1, 1]
CENTER_NODES = 3 if LONG else 1
OUTAGE_SECONDS = 1
# A node reads its clock once for all packets that it finds in one pass, so a message's time can precede its PUBLISH.
EARLY_SECONDS = 1
# A node derives the time from its monotonic clock, and a sample of the wall clock.
LATE_SECONDS = 0.05
DRAIN_SECONDS = 180


@pytest.fixture(scope="module")
def postgres():
    with contextlib.closing(Postgres()) as server:
        server.start()
        yield server


def start_clusters(stack, *shapes):
    """Each shape is the number of nodes and of data groups."""
    clusters = [Cluster(nodes, data_groups=data_groups, default_timing=True) for nodes, data_groups in shapes]
    for cluster in clusters:
        stack.callback(cluster.close)
        cluster.launch()
    for cluster in clusters:
        cluster.wait_started()
        wait_for_groups(cluster, ["available"] * cluster.data_groups)
    return clusters


def kill_and_restart(nodes):
    """Each node is a cluster and an index."""
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(lambda node: node[0].restart(node[1], signal.SIGKILL), nodes))


def run_faults(machines, uplinks, center, archive, count_rows):
    """`uplinks` are in the order in which messages pass them."""
    links, begun = [uplink.link for uplink in uplinks], time.monotonic()

    def step(name):
        print(f"{time.monotonic() - begun:5.1f} s: {name}", flush=True)
        return publishing(machines, SHARE)

    def wait_drained():
        for integration in [*(uplink.bridge for uplink in uplinks), archive]:
            status = integration.wait_drained(DRAIN_SECONDS)
            assert (status.dead_letters, status.dropped) == (0, 0), integration.dead_letters()[:1]

    @contextlib.contextmanager
    def lost_responses(name):
        """The block runs once each remote has stored messages that their bridge must repeat."""
        wait_drained()
        for link in links:
            link.drop_responses()
        with step(name):
            until("each link has dropped a PUBACK", lambda: all(link.dropped_pubacks for link in links), WAIT)
            yield

    with step("no fault"):
        pass

    with lost_responses("the links drop the responses, and break"):
        for link in links:
            link.cut()
            link.restore()

    owners = [(uplink.cluster, uplink.bridge.owner()) for uplink in uplinks]
    with lost_responses("the links drop the responses, and the nodes of the bridges are killed"):
        kill_and_restart(owners)
        # A bridge may have moved to another node before the kill.
        for link in links:
            link.cut()
            link.restore()

    wait_drained()
    rows = count_rows()
    for link in links:
        link.cut()
    with step("the links are down"):
        pass
    outage_end = time.monotonic() + OUTAGE_SECONDS
    until("the backlogs have waited", lambda: time.monotonic() > outage_end, WAIT, 0.1)
    assert count_rows() == rows, "messages passed a link that was down"

    # With data groups, n3 is in the second group.
    victims = {center.wait_leader(), *range(3, center.count, 3)}
    for link in links:
        link.restore()
    with step("nodes of the center are killed while the sites catch up"):
        until("the center stores the backlogs", lambda: count_rows() > rows, WAIT)
        kill_and_restart([(center, node) for node in victims])
    wait_drained()
    print(f"{time.monotonic() - begun:5.1f} s: all is delivered", flush=True)


def history_problems(machines, rows):
    """A row is a topic, a payload, a client ID and a Unix time. Returns the rows or messages of each kind of problem."""
    by_topic, problems = {machine.topic: machine for machine in machines}, collections.defaultdict(list)
    missing = {(machine.topic, number) for machine in machines for number in range(machine.acknowledged)}
    for row in rows:
        topic, number, client_id, created_at = row[0].rpartition("/")[0], int(row[1]), row[2], float(row[3])
        machine = by_topic[topic]
        if (topic, number) not in missing:
            problems["repeated"].append(row)
        missing.discard((topic, number))
        if client_id != machine.client_id:
            problems["with another client ID"].append(row)
        sent_at, received_at = machine.sent_at[number], machine.received_at[number]
        if not sent_at - EARLY_SECONDS <= created_at <= received_at + LATE_SECONDS:
            problems["with another time"].append((row, sent_at, received_at))
    return problems | ({"missing": sorted(missing)} if missing else {})


@pytest.mark.parametrize(("data_groups", "has_region"), [
    pytest.param(0, False, id="direct", marks=pytest.mark.long),
    pytest.param(2, False, id="data-groups", marks=pytest.mark.long),
    pytest.param(0, True, id="second-bridge"),
])
def test_each_acknowledged_message_is_one_row_with_the_time_and_publisher_of_its_site(postgres, data_groups, has_region):
    table = unique("history").replace("-", "_")
    with contextlib.ExitStack() as stack:
        shapes = [(3 * data_groups or CENTER_NODES, data_groups), *((nodes, 0) for nodes in SITE_NODES), *[(1, 0)] * has_region]
        clusters = start_clusters(stack, *shapes)
        center = Space(clusters[0], labels=PARTITIONED if data_groups else {})
        remote = Space(clusters[-1]) if has_region else center
        created = center.cli("integration", "add", "archive", "--postgres", postgres.url(), "--table", table)
        archive, machines, uplinks = Integration(center.cluster, created["id"]), [], []
        until("the backlog is partitioned", lambda: groups(center.cluster, "partitions") == [1] * data_groups, WAIT, 0.2)
        for index, cluster in enumerate(clusters[1:4]):
            name, site = f"plant-{index + 1}", Space(cluster)
            uplinks.append(Uplink(name, site, remote, first_node=index))
            machines += [Machine(site, name, number, BATCH) for number in range(MACHINES_PER_SITE)]
        if has_region:
            uplinks.append(Uplink("region", remote, center))
        for one in *uplinks, *machines:
            stack.callback(one.close)

        run_faults(machines, uplinks, center.cluster, archive, lambda: int(postgres.sql(f"SELECT count(*) FROM {table}")[0][0]))

        assert sum(machine.acknowledged for machine in machines) == MESSAGES
        assert any(machine.resent for machine in machines), "no publisher had to resume its session"
        # An integration counts each message that has entered its backlog once, so the counts grow by each link's repeats.
        counts = [MESSAGES, *(uplink.bridge.status().delivered for uplink in uplinks[3:]), archive.status().delivered]
        print(f"messages at each hop: {counts}")
        assert counts == sorted(set(counts)), f"a hop caused no repeats: {counts}"
        assert not [line for cluster in clusters for line in cluster.panics()]

    columns = "topic, convert_from(payload, 'UTF8'), client_id, extract(epoch FROM created_at)"
    problems = history_problems(machines, postgres.sql(f"SELECT {columns} FROM {table}"))
    assert not problems, "\n".join(f"{len(found):,} {kind}, such as {found[0]}" for kind, found in problems.items())
