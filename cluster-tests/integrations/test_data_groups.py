"""What users and operators see of partitioned spools: the guarantees of MQTT and of integrations, backlogs and the status."""

import base64
import contextlib
import signal
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from data_groups import FILTER, KEYS, PARTITIONED, groups, leave_worker, publish_by_all_keys, shared_backlog, wait_for_groups
from integration import WAIT
from servers.webhook import Webhook
from source import Broker, new_api
from support import admin, packets
from support.client import Mqtt
from support.client5 import Client5
from support.cluster import Cluster, binary
from support.packets import Will
from support.polling import until


@pytest.fixture(scope="module")
def six_nodes() -> Iterator[Cluster]:
    """A test that stops nodes must start them again."""
    with Cluster(6, data_groups=2, default_timing=True) as cluster:
        wait_for_groups(cluster, ["available"] * 2)
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def labelled(six_nodes: Cluster) -> Iterator[Broker]:
    with Broker(six_nodes, labels=PARTITIONED) as broker:
        yield broker
    new_api(six_nodes).call("DELETE", f"/iot-broker/v1/brokers/{broker.id}")


@pytest.fixture
def hook() -> Iterator[Webhook]:
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


def wait_for_metric(nodes: list[dict[str, Any]], series: str, value: int) -> None:
    def is_shown() -> bool:
        return any(line.startswith(series) and line.endswith(f" {value}") for node in nodes for line in admin.metrics(node))

    until(f"{series} is {value}", is_shown, WAIT, 0.2)


def test_without_the_setting_there_is_no_group_and_the_label_is_explained(cluster: Cluster, broker: Broker) -> None:
    code, _, error = cluster.run("broker", "add-labels", broker.id, "--labels", "mainstay-spools=partitioned")
    assert code == 0 and f"of broker {broker.id} has no effect while the cluster has no data groups" in error
    leave_worker(broker)
    publish_by_all_keys(broker)
    assert shared_backlog(broker) == KEYS
    status = cluster.status()
    assert (status["data_groups"], status["health"]) == ([], "healthy")
    assert "note: the label mainstay-spools=partitioned" in cluster.local("cluster", "status")
    assert not list(cluster.data.glob("n*/groups"))
    code, _, error = cluster.run("broker", "add-labels", broker.id, "--labels", "mainstay-spools=sharded")
    assert code != 0 and "partitioned or replicated" in error


@pytest.mark.parametrize("flags", ["--data-groups 2", "--nodes 9 --data-groups 1", "--nodes 8 --data-groups 3"])
def test_dev_refuses_groups_that_do_not_fit(flags: str) -> None:
    done = subprocess.run([binary(), "dev", *flags.split()], check=False, capture_output=True, text=True, timeout=WAIT)
    assert done.returncode != 0 and "expected 0, or 2 with at least 6 nodes, or 3 with 9" in done.stderr


def test_dev_labels_its_resources_and_the_status_shows_the_groups(six_nodes: Cluster) -> None:
    for kind in ("registry", "broker"):
        assert six_nodes.iot(kind, "get", six_nodes.dev[kind]["id"])["labels"] == PARTITIONED

    def settled() -> Any:
        found = six_nodes.status()["data_groups"]
        return all(group["leader"] and group["consumer"] for group in found) and found

    for group, nodes in zip(until("all have leaders", settled, WAIT, 0.2), (["n0", "n1", "n2"], ["n3", "n4", "n5"]), strict=True):
        assert [(one["node"], one["state"]) for one in group["replicas"]] == [(node, "up") for node in nodes]
        assert group["leader"] in nodes and group["consumer"] in nodes
    assert "available  n3, n4, n5" in six_nodes.local("cluster", "status")
    wait_for_metric(six_nodes.nodes, "mainstay_data_groups", 2)


def test_every_backlog_is_the_sum_of_its_partitions(six_nodes: Cluster, labelled: Broker, hook: Webhook) -> None:
    integration = labelled.integration(*hook.flags())
    integration.cli("pause")
    leave_worker(labelled)
    clients = publish_by_all_keys(labelled)
    # Each read follows a PUBACK at once, long before the periodic report.
    status = integration.get("/status")
    assert int(status["backlogMessages"]) == KEYS and status["nodes"] == groups(six_nodes, "consumer")
    assert all(groups(six_nodes, "backlog_messages")) and sum(groups(six_nodes, "backlog_messages")) == 2 * KEYS
    clients[0].publish("t/0")
    assert shared_backlog(labelled) == KEYS + 1
    clients[1].publish("t/1")
    attention = new_api(six_nodes).get("/mainstay/v1/attention")
    assert int(attention["groupBacklogMessages"]) == int(attention["integrationBacklogMessages"]) == KEYS + 2
    wait_for_metric(six_nodes.nodes, "mainstay_group_backlog_messages", KEYS + 2)
    series = f'mainstay_integration_backlog_messages{{integration="{integration.id}"'
    wait_for_metric(six_nodes.nodes, series, KEYS + 2)

    bridge = {"updateMask": "target", "target": {"mqtt": {"url": f"mqtt://127.0.0.1:{hook.port}"}}}
    code, body = new_api(six_nodes).call("PATCH", integration.path, bridge)
    assert code == 400 and "cannot become an MQTT bridge" in body["message"], body

    clients[2].publish("t/2")
    code, _, error = six_nodes.run("broker", "delete", labelled.id)
    assert code == 0 and f"{KEYS + 3} messages of shared subscriptions" in error and f"{KEYS + 3} undelivered messages" in error


def test_wills_retained_messages_and_qos_2(labelled: Broker) -> None:
    leave_worker(labelled)
    for key in range(6):
        topic = f"t/{key}"
        client = labelled.client(f"key-{key}", node=key, clean=False, will=Will(topic, b"will", 1))
        client.publish(topic, b"retained", retain=True)
        client.publish(topic, b"once", qos=2)
        client.publish(topic, b"last", wait=False)
        client.drop()
    received = labelled.client("worker", clean=False).collect(6 * 4, seconds=WAIT)
    for key in range(6):
        assert [one.payload for one in received if one.topic == f"t/{key}"] == [b"retained", b"once", b"last", b"will"]
    reader = labelled.client(node=5)
    reader.subscribe("t/#")
    assert [(one.payload, one.retain) for one in reader.receive(6)] == [(b"retained", True)] * 6


def test_one_full_partition_holds_publishers_and_nothing_is_dropped(labelled: Broker, hook: Webhook) -> None:
    integration = labelled.integration(*hook.flags(), "--backlog-limit", "4MiB", "--full-backlog", "hold")
    integration.cli("pause")
    client, sent = labelled.client("fills"), []

    def is_acknowledged_or_held() -> bool:
        client.step(0.1)
        return len(client.seen[packets.PUBACK]) == len(sent) or integration.status().holds_publishers

    while not integration.status().holds_publishers:
        assert len(sent) < 40, "twice the limit was accepted"
        sent.append((b"%d" % len(sent)).ljust(200_000))
        client.publish("t", sent[-1], wait=False)
        until("it is acknowledged or held", is_acknowledged_or_held, WAIT)
    assert len(sent) >= 20

    def held() -> tuple[Mqtt, int] | None:
        """Nodes learn of the hold one after another."""
        other = labelled.client()
        packet_id = other.publish("other", wait=False)
        return None if other.read_until(lambda: other.seen[packets.PUBACK], 1) else (other, packet_id)

    other, packet_id = until("another client is held", held, WAIT)
    integration.cli("resume")
    other.expect_id(packets.PUBACK, packet_id)
    until("all arrive in order", lambda: [one.payload for one in hook.received() if one.topic == "t"] == sent, WAIT, 0.2)
    assert integration.wait_drained().dropped == 0


def test_dead_letters_of_all_partitions_are_replayed_with_their_ids(labelled: Broker, hook: Webhook) -> None:
    hook.behave(reject=[b"%d" % key for key in range(KEYS)])
    integration = labelled.integration(*hook.flags())
    publish_by_all_keys(labelled)
    integration.wait("all are dead letters", lambda status: (status.dead_letters, status.backlog_messages) == (KEYS, 0))
    ids = {one["eventId"]: one["mqttTopic"] for one in integration.dead_letters()}
    assert len(ids) == KEYS
    hook.behave()
    integration.cli("dead-letters replay")
    status = integration.wait("all are delivered", lambda status: status.delivered == KEYS)
    assert {one.id: one.topic for one in hook.received()} == ids and (status.dead_letters, status.dropped) == (0, 0)


def test_removing_the_label_shows_what_the_spool_waits_for(six_nodes: Cluster, labelled: Broker) -> None:
    leave_worker(labelled)
    clients = publish_by_all_keys(labelled)
    assert six_nodes.run("broker", "remove-labels", labelled.id, "--labels", "mainstay-spools")[0] == 0
    reason = f"is being repartitioned: its former partitions are consumed first, and have {KEYS} messages left"
    until(lambda: six_nodes.local("cluster", "status"), lambda: reason in six_nodes.local("cluster", "status"), WAIT, 0.2)
    wait_for_metric(six_nodes.nodes, "mainstay_spools_repartitioning", 1)
    clients[0].publish("t/0", b"later")
    assert shared_backlog(labelled) == KEYS + 1
    received = labelled.client("worker", clean=False).receive(KEYS + 1)
    assert len(received) == KEYS + 1 and received[-1].payload == b"later"
    until("the partitions are gone", lambda: groups(six_nodes, "partitions") == [0, 0], WAIT, 0.2)
    assert six_nodes.status()["repartitioning_spools"] == 0


def test_a_group_without_a_quorum_delays_only_the_publishes_that_need_it(six_nodes: Cluster, labelled: Broker) -> None:
    cluster = six_nodes
    leave_worker(labelled)
    clients = publish_by_all_keys(labelled)
    assert shared_backlog(labelled) == KEYS
    in_first, in_second = groups(cluster, "backlog_messages")
    learners = [member["name"] for member in cluster.status()["members"] if member["role"] == "learner"]
    assert {"n4", "n5"} <= set(learners), "the metadata log keeps its quorum"
    for node in (4, 5):
        cluster.end_node(node, signal.SIGKILL)
    try:
        wait_for_groups(cluster, ["available", "unavailable"])
        wait_for_metric(cluster.nodes[:4], 'mainstay_data_group_unavailable{group="2"}', 1)
        assert "n3, n4 (down), n5 (down)" in cluster.local("cluster", "status")
        sent = [(client, client.publish(f"t/{key}", b"second", wait=False)) for key, client in enumerate(clients)]

        def acknowledged() -> int:
            for client in clients:
                client.step(0.005)
            return sum(packet_id in client.seen[packets.PUBACK] for client, packet_id in sent)

        until("the first group acknowledges", lambda: acknowledged() == in_first, WAIT)
        labelled.publish("unshared", [b"1"])
        with Broker(cluster) as other:
            leave_worker(other)
            publish_by_all_keys(other)
        assert shared_backlog(labelled) == 2 * in_first + in_second and acknowledged() == in_first
    finally:
        for node in (4, 5):
            cluster.start_node(node)
    until("the second group acknowledges", lambda: acknowledged() == KEYS, WAIT)
    received = labelled.client("worker", clean=False).receive(2 * KEYS)
    for key in range(KEYS):
        assert [one.payload for one in received if one.topic == f"t/{key}"] == [b"%d" % key, b"second"]
    wait_for_groups(cluster, ["available"] * 2)


def test_transforms_filter_split_and_republish_in_every_partition(labelled: Broker, hook: Webhook) -> None:
    program = r'select(.payload % 2 == 0) | {topic: "out/\(.levels[1])", payload: ("a", "b")}'
    republisher = labelled.integration("--republish", "--transform", program)
    forwarder = labelled.integration(*hook.flags(), "--mqtt-topic", "out/#", "--transform", ".payload |= ascii_upcase")
    publish_by_all_keys(labelled)
    status = republisher.wait("all are transformed", lambda now: now.delivered + now.filtered >= KEYS)
    forwarder.wait("all results are delivered", lambda now: now.delivered >= KEYS)
    # More would be results that the republisher took again.
    assert (status.filtered, republisher.wait_drained().delivered, republisher.status().dead_letters) == (KEYS // 2, KEYS // 2, 0)
    arrived = dict.fromkeys((one.topic, one.payload) for one in hook.received())
    for key in range(0, KEYS, 2):
        assert [payload for topic, payload in arrived if topic == f"out/{key}"] == [b"A", b"B"]


def test_messages_without_a_client_spread_over_the_groups(six_nodes: Cluster, labelled: Broker) -> None:
    def stored() -> list[int]:
        shared_backlog(labelled)  # Has the groups report.
        return [now - then for now, then in zip(groups(six_nodes, "backlog_messages"), before, strict=True)]

    leave_worker(labelled)
    shared_backlog(labelled)
    before = groups(six_nodes, "backlog_messages")
    publish_by_all_keys(labelled)
    direct = stored()
    republisher = labelled.integration("--republish", "--mqtt-topic", "in", "--transform", '{topic: "t/one", payload}')
    for key in range(KEYS):
        labelled.client(f"key-{key}").publish("in")
    republisher.wait("all are republished", lambda now: (now.delivered, now.backlog_messages) == (KEYS, 0))
    assert all(direct) and stored() == [2 * count for count in direct], "a result has the key of its original"

    before = groups(six_nodes, "backlog_messages")
    for key in range(KEYS):
        body = {"topic": f"t/{key}", "qos": 1, "payload": base64.b64encode(b"x").decode()}
        assert new_api(six_nodes).call("POST", f"/mainstay/v1/spaces/{labelled.id}/messages:publish", body)[0] == 200
    assert all(stored()) and sum(stored()) == KEYS


def test_a_job_does_not_wait_while_a_worker_is_idle(six_nodes: Cluster, labelled: Broker) -> None:
    workers = [Client5(six_nodes.nodes[node]["mqtt"], labelled.login, seconds=WAIT) for node in (0, 1)]
    labelled.clients += workers
    for number, worker in enumerate(workers):
        worker.connect(f"worker-{number}", receive_maximum=1)
        assert worker.subscribe(FILTER) == [1]
    for pair in range(KEYS // 2):
        for key in (pair, KEYS - 1 - pair):
            labelled.client(f"key-{key}").publish("t/job", b"%d" % key)
        jobs = [worker.take_message() for worker in workers]
        assert {job.payload for job in jobs} == {b"%d" % pair, b"%d" % (KEYS - 1 - pair)}
        for worker, job in zip(workers, jobs, strict=True):
            worker.answer(job)


@pytest.mark.parametrize("labels", [{}, PARTITIONED], ids=["adding", "removing"])
def test_a_stuck_key_delays_only_itself_during_a_switch(six_nodes: Cluster, hook: Webhook, labels: dict[str, str]) -> None:
    def payloads(topic: str) -> list[bytes]:
        return [one.payload for one in hook.received() if one.topic == topic]

    hook.behave(reject=[b"bad"], rejection=500)
    with Broker(six_nodes, labels=labels | {"mainstay-group-order": "device"}) as broker:
        integration = broker.integration(*hook.flags(), "--retry-interval", "1h")
        worker, stuck = broker.client("worker", acknowledge=False), broker.client("stuck")
        worker.subscribe(FILTER)
        stuck.publish("t/stuck", b"bad")
        (held,) = worker.receive()
        worker.acknowledge = True
        integration.wait_error("HTTP 500")
        edit = ["remove-labels", "mainstay-spools"] if labels else ["add-labels", "mainstay-spools=partitioned"]
        assert six_nodes.run("broker", edit[0], broker.id, "--labels", edit[1])[0] == 0
        until("both spools have switched", lambda: str(six_nodes.status()).count("former partitions") == 2, WAIT, 0.2)

        stuck.publish("t/stuck", b"later")
        publish_by_all_keys(broker)
        assert {one.topic for one in worker.collect(KEYS, seconds=WAIT)} == {f"t/{key}" for key in range(KEYS)}
        status = integration.wait("the other keys are delivered", lambda now: now.delivered == KEYS)
        assert (status.state, payloads("t/stuck")) == ("RETRYING", [])
        (blocking,) = integration.cli("blocking")

        worker.answer(held)
        assert [one.payload for one in worker.receive()] == [b"later"]
        integration.cli("skip", "--number", blocking["number"])
        integration.wait("it works again", lambda now: (now.state, now.backlog_messages) == ("RUNNING", 0))
        assert payloads("t/stuck") == [b"later"]
        until("the switch is over", lambda: six_nodes.status()["repartitioning_spools"] == 0, WAIT, 0.2)


def test_a_message_that_waits_for_a_frozen_leader_does_not_follow_a_newer_one(six_nodes: Cluster, labelled: Broker) -> None:
    leave_worker(labelled)
    watcher = labelled.client()
    watcher.subscribe("t/#")
    devices = [labelled.client(f"moves-{key}") for key in range(KEYS)]
    for key, device in enumerate(devices):
        device.publish(f"t/{key}", b"early")
    leader = int(groups(six_nodes, "leader")[1].removeprefix("n"))
    six_nodes.signal(leader, signal.SIGSTOP)
    try:
        for key, device in enumerate(devices):
            device.publish(f"t/{key}", b"first", wait=False)
        assert len(watcher.receive(2 * KEYS)) == 2 * KEYS
        # Another replica learns of the next leader while node 0 still waits for the frozen one.
        devices = [labelled.client(f"moves-{key}", node=3 if leader != 3 else 4) for key in range(KEYS)]
        for key, device in enumerate(devices):
            device.publish(f"t/{key}", b"last")
    finally:
        six_nodes.signal(leader, signal.SIGCONT)
    worker = labelled.client("worker", clean=False)
    assert worker.read_until(lambda: len({one.topic for one in worker.inbox if one.payload == b"last"}) == KEYS)
    received = worker.collect(quiet=5.0)
    assert {one.topic: one.payload for one in received} == {one.topic: b"last" for one in received}
    six_nodes.wait_ready(leader)
    wait_for_groups(six_nodes, ["available"] * 2)


def test_no_message_of_an_ended_connection_follows_its_will_or_its_successor(six_nodes: Cluster, labelled: Broker) -> None:
    def count_dropped() -> int:
        reasons = (admin.counted(node, "mainstay_messages_dropped_total", "reason") for node in six_nodes.nodes[:4])
        return sum(counts.get("session_ended", 0) for counts in reasons)

    leave_worker(labelled)
    watcher = labelled.client()
    watcher.subscribe("t/#")
    dropped_before = count_dropped()
    for node in (4, 5):
        six_nodes.end_node(node, signal.SIGKILL)
    try:
        # Clients move in a circle, so whichever node reaches the group first has a newer message than another node.
        dying = [labelled.client(f"dies-{key}", node=key % 4, will=Will(f"t/dies-{key}", b"last", 1)) for key in range(KEYS)]
        moving = [labelled.client(f"moves-{key}", node=key % 4) for key in range(KEYS)]
        for key in range(KEYS):
            dying[key].publish(f"t/dies-{key}", b"first", wait=False)
            moving[key].publish(f"t/moves-{key}", b"first", wait=False)
        assert len(watcher.receive(2 * KEYS)) == 2 * KEYS
        for key in range(KEYS):
            dying[key].drop()
            labelled.client(f"moves-{key}", node=(key + 1) % 4).publish(f"t/moves-{key}", b"last", wait=False)
        assert [one.payload for one in watcher.receive(2 * KEYS)] == [b"last"] * 2 * KEYS
    finally:
        for node in (4, 5):
            six_nodes.start_node(node)
    worker = labelled.client("worker", clean=False)
    assert worker.read_until(lambda: sum(one.payload == b"last" for one in worker.inbox) == 2 * KEYS)
    received = worker.collect(quiet=5.0)
    assert {one.topic: one.payload for one in received} == {one.topic: b"last" for one in received}
    assert count_dropped() > dropped_before
    wait_for_groups(six_nodes, ["available"] * 2)


@pytest.mark.long
def test_a_slow_worker_that_takes_the_partitions_in_turn_is_not_stalled(labelled: Broker) -> None:
    def is_stalled() -> bool:
        lines = labelled.cluster.run("cluster", "status")[1].splitlines()
        return any("is stalled" in line and labelled.id in line for line in lines)

    leave_worker(labelled)
    publish_by_all_keys(labelled)
    worker = Client5(labelled.cluster.nodes[0]["mqtt"], labelled.login)
    worker.connect("worker", clean=False, keep_alive=0, session_expiry=3_600, receive_maximum=1)
    for _ in range(4):
        job, done_at = worker.take_message(), time.monotonic() + 12
        while time.monotonic() < done_at:
            assert not is_stalled()
            time.sleep(0.5)
        worker.answer(job)
    until("a worker that stops is stalled", is_stalled, WAIT, 0.5)
    worker.drop()
