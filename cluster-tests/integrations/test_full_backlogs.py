"""What an operator has created holds publishers by default, at a limit that follows the disk, and `status` says when."""

import contextlib
import os
import shutil
import signal

import pytest
from disks import small_disk
from impatient import ImpatientDevice
from replays import add_stream, numbered
from servers.webhook import Webhook
from source import PASSWORD, Broker, new_api
from support import admin
from support.cluster import Cluster, binary
from support.packets import Login
from support.polling import until
from support.released import LATEST, released_binary
from support.spaces import cli

MIB = 2**20
SIZE, WAIT = 16_000, 60
SMALL = {"MAINSTAY_LIMITS_SPOOL_BYTES": str(2 * MIB), "MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
TIME_LEFT = "mainstay_backlog_time_left_seconds"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, environment=os.environ | SMALL) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def hook():
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


class ReservedGroup:
    """Its worker is offline."""

    def __init__(self, broker, topic="t"):
        self.broker, self.login, self.filter = broker, Login(f"{broker.id}/worker", PASSWORD), f"$share/workers/{topic}"
        self.user("add", "--password", PASSWORD, group="workers")
        self.connect().disconnect(5)

    def user(self, command, *flags, group):
        rules = ["--rule", "allow read #", "--rule", f"allow join {group}"]
        cli(self.broker.cluster, "user", command, "worker", *flags, *rules, "--broker", self.broker.id)

    def connect(self):
        worker = self.broker.client("worker", self.login, clean=False)
        assert worker.subscribe(self.filter) == [1]
        return worker


def descriptions(broker):
    items = new_api(broker.cluster).get("/mainstay/v1/attention").get("items", [])
    return " ".join(item["description"] for item in items if item.get("spaceId") == broker.id)


def wait_held(broker, device):
    def is_held():
        assert len(device.acknowledged) * SIZE < 8 * MIB, "the publisher is not held"
        return "is full, and holds its publishers" in descriptions(broker) and device.waited() > 0.5

    until(lambda: f"the publisher is held: {descriptions(broker)}", is_held, WAIT, 0.1)


def wait_released(device):
    held = len(device.acknowledged)
    until("the publisher is released", lambda: len(device.acknowledged) > held + 20, WAIT)
    device.stop()
    return set(device.acknowledged)


@pytest.mark.parametrize("response", ["503", "400"])
def test_an_integration_holds_its_publishers(cluster, broker, hook, response):
    hook.behave(response)
    integration = broker.integration(*hook.flags(), "--retry-interval", "100ms")
    with ImpatientDevice(cluster, broker.login, "t", SIZE) as device:
        wait_held(broker, device)
        lines = admin.metrics(cluster.nodes[0])
        assert any(line.startswith(TIME_LEFT) and broker.id in line and line.endswith(" 0") for line in lines)
        hook.behave()
        # A replay stops when the backlog is full.
        until("the dead letters are replayed",
              lambda: cluster.run("integration", "dead-letters", "replay", integration.id)[0] == 0, WAIT, 0.2)
        sent = wait_released(device)
    assert integration.wait_drained().dropped == 0
    assert not len(sent - {message.payload for message in hook.received()})


def test_a_reserved_group_holds_its_publishers_also_while_its_rule_is_mistyped(cluster, broker):
    group = ReservedGroup(broker)
    with ImpatientDevice(cluster, broker.login, "t", SIZE) as device:
        wait_held(broker, device)
        held = len(device.acknowledged)
        group.user("update", group="wokers")
        until("the publisher has tried another connection", lambda: device.waited() > 5, WAIT)
        group.user("update", group="workers")
        assert len(device.acknowledged) == held
        assert [message.payload for message in group.connect().receive(held)][:held] == device.acknowledged[:held]


def test_a_file_that_chooses_dropping_waits_until_a_reserved_group_has_space(cluster, broker, tmp_path):
    def labels():
        return new_api(cluster).get(f"/iot-broker/v1/brokers/{broker.id}").get("labels", {})

    group, file = ReservedGroup(broker), tmp_path / "fleet.toml"
    name = new_api(cluster).get(f"/iot-broker/v1/brokers/{broker.id}")["name"]
    file.write_text(f'folder = "{cluster.folder_id}"\n[[broker]]\nname = "{name}"\nlabels.mainstay-full-queue = "drop"\n')
    with ImpatientDevice(cluster, broker.login, "t", SIZE) as device:
        wait_held(broker, device)
        code, _, error = cluster.run("apply", file)
        assert code == 0 and "keeps holding publishers" in error and not labels(), error
    assert [message.payload for message in group.connect().receive(len(device.acknowledged))][:1] == device.acknowledged[:1]
    until("the label is set", labels, WAIT, 0.2)


@pytest.mark.parametrize("kind", ["unreserved", "label"])
def test_other_groups_drop(cluster, kind):
    with Broker(cluster, labels={"mainstay-full-queue": "drop"} if kind == "label" else {}) as broker:
        if kind == "label":
            ReservedGroup(broker)
        else:
            worker = broker.client("worker", clean=False)
            assert worker.subscribe("$share/workers/t") == [1]
            worker.disconnect(5)
        broker.publish("t", numbered(200, SIZE))
        [group] = new_api(cluster).get(f"/mainstay/v1/spaces/{broker.id}/groups")["groups"]
        assert 100 < int(group["backlogMessages"]) < 140


def test_status_says_how_much_time_is_left(cluster, broker, hook):
    hook.behave("503")
    broker.integration(*hook.flags(), name="archive")
    broker.publish("t", numbered(64, SIZE))
    until(lambda: descriptions(broker), lambda: "its backlog is full in about" in descriptions(broker), WAIT, 0.2)
    [line] = [line for line in admin.metrics(cluster.nodes[0]) if line.startswith(TIME_LEFT) and 'kind="integration"' in line]
    # Half of the limit is used, so about the backlog's age is left.
    assert 'name="archive"' in line and 4 <= float(line.split()[1]) < 2 * WAIT


def test_limits_follow_the_disk_but_never_fall_below_what_is_stored(tmp_path):
    data = tmp_path / "dev"
    with small_disk(data / "n0", 256 * MIB) as disk, Cluster(1, data=data) as cluster, Broker(cluster) as broker:
        path = add_stream(broker)

        def stream(field):
            return int(new_api(cluster).get(path).get(field, 0))

        assert 48 * MIB < stream("maxBytes") < 96 * MIB
        broker.publish("t", numbered(400, 100_000))
        with (disk / "unrelated").open("wb") as file:
            needed = admin.number_of(cluster.nodes[0], "mainstay_disk_needed_bytes")
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - int(needed) - 24 * MIB)
        until(lambda: f"the limit {stream('maxBytes')} falls", lambda: stream("maxBytes") < 48 * MIB, WAIT, 0.2)
        broker.publish("t", ["one more"])
        assert stream("messages") == 401
        cluster.kill_and_start()
        broker.publish("t", ["after a restart"])
        assert stream("messages") == 402
        (disk / "unrelated").unlink()
        until("the limit rises", lambda: stream("maxBytes") > 48 * MIB, WAIT, 0.2)


@pytest.mark.long
def test_a_stream_without_a_limit_keeps_300_megabytes():
    with Cluster(1) as cluster, Broker(cluster) as broker:
        path = add_stream(broker)
        broker.publish("t", (bytes(1_000_000) for _ in range(300)))
        assert new_api(cluster).get(path)["messages"] == "300"


def test_an_upgrade_with_full_backlogs_holds_no_publisher(hook):
    hook.behave("503")
    with Cluster(3, program=released_binary(LATEST), environment=os.environ | SMALL) as cluster, Broker(cluster) as broker:
        full, idle = (broker.integration(*hook.flags(), "--mqtt-topic", topic) for topic in ("t", "other"))
        group = ReservedGroup(broker)
        broker.publish("t", numbered(200, SIZE))
        old_level, cluster.program = cluster.status()["feature_level"], binary()
        with ImpatientDevice(cluster, broker.login, "t", SIZE, pause=0.05) as device:
            for node in range(3):
                cluster.restart(node, signal.SIGTERM)
            until("the upgrade is finalized", lambda: cluster.status()["feature_level"] > old_level, WAIT, 0.2)
            wait_released(device)
        # More than both backlogs take.
        broker.publish("t", numbered(200, SIZE))
        assert [one.get("")["delivery"]["fullBacklog"] for one in (full, idle)] == ["DROP_OLDEST", "HOLD_PUBLISHERS"]

        worker = group.connect()
        worker.receive_until(numbered(200, SIZE)[-1])
        worker.disconnect(5)
        with ImpatientDevice(cluster, broker.login, "t", SIZE) as device:
            wait_held(broker, device)
        assert not cluster.panics()
