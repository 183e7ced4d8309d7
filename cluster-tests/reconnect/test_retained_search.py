"""A search of retained messages skips what its filter and its login's rules exclude, and a long one delays no other client."""

import itertools
import json
import resource
import signal
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from storm import WAIT

from support import admin, packets
from support.client import Client
from support.cluster import Cluster
from support.packets import CONNACK, SUBACK
from support.polling import until
from support.spaces import Space, unique

KINDS, BATCH = 10, 500
# The topics that one command visits without a match, and that one page of the API visits.
STEP_TOPICS, PAGE_TOPICS = 2_048, 20_000
OWN_TOPICS = "allow read fleet/+/${clientid}"


def connect(space, name, login=None, node=0, **fields):
    client = Client(space.cluster.nodes[node]["mqtt"], login or space.own, seconds=WAIT)
    space.clients.append(client)
    client.connect(name, keep_alive=0, **fields)
    return client


def topics_of(device):
    return [f"fleet/kind{kind}/{device}" for kind in range(KINDS)]


def retain(space, topics):
    writer = connect(space, unique("writer"))
    for batch in itertools.batched(topics, BATCH, strict=False):
        writer.send(*(packets.publish(topic, "on", retain=True) for topic in batch[:-1]))
        writer.publish(batch[-1], "on", retain=True)


def retain_fleet(space, devices):
    retain(space, (topic for number in range(devices) for topic in topics_of(f"device{number}")))


def proposed_entries(node):
    return sum(admin.counted(node, "mainstay_raft_commit_duration_seconds_count", "group_kind").values())


@pytest.fixture(scope="module")
def fleet():
    with Cluster(1) as cluster, Space(cluster) as space:
        retain_fleet(space, PAGE_TOPICS // KINDS + 100)
        yield space
        assert not cluster.panics()


@pytest.mark.parametrize("clean", [True, False], ids=["clean", "persistent"])
def test_a_device_gets_its_topics_by_a_wildcard_or_by_a_rule(fleet, clean):
    login = fleet.user(unique("devices"), "--rule", OWN_TOPICS)
    for device in connect(fleet, "device7", clean=clean), connect(fleet, "device7", login, clean=clean):
        assert device.subscribe("fleet/#" if device.login == login else "fleet/+/device7") == [1]
        assert [device.message().topic for _ in range(KINDS)] == topics_of("device7")
        device.expect_quiet()


@pytest.mark.parametrize(("topic_filter", "rule"), [("fleet/+/new", "allow read #"), ("fleet/#", OWN_TOPICS)])
def test_a_repeated_subscribe_that_matches_nothing_needs_no_log_entry(fleet, topic_filter, rule):
    device, repeats = connect(fleet, "new", fleet.user(unique("devices"), "--rule", rule), clean=False), 20
    device.subscribe(topic_filter)
    before = proposed_entries(fleet.cluster.nodes[0])
    for _ in range(repeats):
        assert device.subscribe(topic_filter) == [1]
    # The cluster's clock has entries too.
    assert proposed_entries(fleet.cluster.nodes[0]) - before < repeats / 2


def test_one_page_of_the_api_has_all_topics_of_a_device(fleet):
    page = fleet.cluster.apis[0].get(f"/mainstay/v1/spaces/{fleet.id}/retained", filter="fleet/+/device7")
    assert [message["topic"] for message in page["messages"]] == topics_of("device7")
    assert not page.get("nextPageToken")


def test_a_search_that_can_skip_nothing_takes_many_commands(fleet):
    device, before = connect(fleet, "slow", clean=False), proposed_entries(fleet.cluster.nodes[0])
    filters = [f"fleet/+/+/config{number}" for number in range(3)]
    device.subscribe(*filters, "fleet/kind0/device7")
    assert device.take_message().topic == "fleet/kind0/device7"
    assert proposed_entries(fleet.cluster.nodes[0]) - before >= len(filters) * PAGE_TOPICS / STEP_TOPICS


@pytest.mark.parametrize("interruption", ["disconnect", "takeover", pytest.param("kill", marks=pytest.mark.long)])
def test_an_interrupted_search_continues_on_another_node(interruption):
    with Cluster(3, default_timing=interruption == "kill") as cluster, Space(cluster) as space:
        retain(space, [*(f"fleet/{number}/state" for number in range(STEP_TOPICS)), "fleet/last/config"])
        first = cluster.wait_leader()
        device = connect(space, "device", node=first, clean=False)
        device.subscribe(*(f"fleet/+/unused{number}" for number in range(60)), "fleet/+/config")
        if interruption == "kill":
            cluster.end_node(first, signal.SIGKILL)
            until("another node leads", lambda: cluster.leader() not in (None, first), WAIT)
            cluster.wait_ready((first + 1) % 3)
        elif interruption == "disconnect":
            device.drop()
        assert connect(space, "device", node=(first + 1) % 3, clean=False).message().topic == "fleet/last/config"


def test_status_reports_commands_that_wait_for_apply():
    """Each SUBSCRIBE is applied quickly, so no entry lags. The commands wait before they are proposed."""
    def is_reported():
        for client in clients:
            client.send(*subscribes)
        for client in clients:
            for _ in subscribes:
                client.expect(SUBACK)
        items = json.loads(cluster.local("status", "--format", "json")).get("attention", [])
        return [item for item in items if item.get("reason") == "apply"]

    with Cluster(1, default_timing=True) as cluster, Space(cluster) as space:
        retain_fleet(space, STEP_TOPICS // KINDS)
        clients = [connect(space, f"reader{number}", clean=False) for number in range(300)]
        subscribes = [packets.subscribe(1 + number, (f"fleet/+/+/unused{number}", 1)) for number in range(16)]
        [item] = until("status reports the overload", is_reported, 30)
        assert item["kind"] == "overloaded" and "applies its log too slowly" in str(item) and "more CPU" in str(item)


def cpu_seconds(cluster):
    return sum(admin.number_of(node, "process_cpu_seconds_total") for node in cluster.nodes)


def subscribe_all(clients, filters_of):
    for number, client in enumerate(clients):
        client.send(packets.subscribe(1, *((one, 1) for one in filters_of(f"device{number}"))))


def receive_all(clients):
    for client in clients:
        client.expect(SUBACK)
        for _ in range(KINDS):
            client.message()


def searches(space):
    """The login and the filters of a device, for each way to get its ten topics."""
    def user(rule):
        return space.user(unique("devices"), "--rule", rule)

    return {
        "exact": (user("allow read fleet/#"), topics_of),
        "plus": (user("allow read fleet/#"), lambda device: [f"fleet/+/{device}"]),
        "rule": (user(OWN_TOPICS), lambda _: ["fleet/#"]),
    }


def print_ratios(what, unit, samples):
    medians = {name: statistics.median(values) for name, values in samples.items()}
    figures = (f"{name} {value:.0f} {unit} ({value / medians['exact']:.2f})" for name, value in medians.items())
    print(f"\n{what}:", ", ".join(figures))


@pytest.fixture
def many_files():
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


@pytest.mark.long
def test_cost_of_a_subscribe_among_100_000_topics(many_files):
    """Prints the node's CPU time for a SUBSCRIBE and its ten messages, and its ratio to that of exact filters."""
    def measure(login, filters_of, clean):
        with ThreadPoolExecutor(50) as pool:
            clients = list(pool.map(lambda number: connect(space, f"device{number}", login, clean=clean), range(2_000)))
        before = cpu_seconds(cluster)
        subscribe_all(clients, filters_of)
        receive_all(clients)
        clients[-1].ping()
        seconds = cpu_seconds(cluster) - before
        for client in clients:
            client.drop()
        return seconds / len(clients) * 1e6

    with Cluster(1) as cluster, Space(cluster) as space:
        retain_fleet(space, 10_000)
        for clean in True, False:
            samples = {}
            for _ in range(3):
                for name, search in searches(space).items():
                    samples.setdefault(name, []).append(measure(*search, clean))
            print_ratios(f"SUBSCRIBE, {'clean' if clean else 'persistent'} session", "µs", samples)


@pytest.mark.long
def test_wait_of_a_bystander_while_2_000_devices_reconnect(many_files):
    """Prints another tenant's slowest PUBACK, and its ratio to that with exact filters."""
    def slowest_puback(done):
        slowest = 0
        while not done.wait(0.01):
            start = time.monotonic()
            bystander.publish("own", "ping")
            slowest = max(slowest, time.monotonic() - start)
            bystander.message()
        return slowest * 1e3

    def reconnect(login, filters_of):
        clients, done = [], threading.Event()
        with ThreadPoolExecutor(1) as pool:
            slowest = pool.submit(slowest_puback, done)
            try:
                for number in range(2_000):
                    clients.append(Client(cluster.nodes[number % 3]["mqtt"], seconds=WAIT))
                    clients[-1].send(packets.connect(f"device{number}", login, False, keep_alive=0))
                for client in clients:
                    assert client.expect(CONNACK)[1] == 0
                subscribe_all(clients, filters_of)
                receive_all(clients)
            finally:
                done.set()
        for client in clients:
            client.disconnect()
            client.drop()
        return slowest.result()

    with Cluster(3) as cluster, Space(cluster) as space, Space(cluster) as other:
        retain_fleet(space, 10_000)
        bystander, ways, samples = connect(other, "bystander", clean=False), searches(space), {}
        bystander.subscribe("own")
        for search in ways.values():
            reconnect(*search)
        for _ in range(3):
            for name, search in ways.items():
                samples.setdefault(name, []).append(reconnect(*search))
        print_ratios("slowest PUBACK", "ms", samples)
