"""Properties, expiry, subscription options and delayed wills across restarts, a restore and the loss of a node."""

import shutil
import signal
import subprocess
import time

import pytest

from case import HOUR, WAIT
from case5 import PROPERTIES, SLOW_SYNCS
from support.admin import number_of
from support.client5 import Code
from support.packets import NO_LOCAL, RETAIN_AS_PUBLISHED, Will
from support.polling import until

pytestmark = pytest.mark.slow

SETTINGS = {"limits_queue_memory_bytes": 1_048_576, "limits_session_expiry_seconds": 2 * HOUR}
SESSION = {"clean": False, "session_expiry": HOUR}
# Together they are three times the memory for queues.
QUEUED = [b"%02d" % number * 32_768 for number in range(48)]


class Stored:
    """Stores one of everything through the node under test. `check` looks for it, through the other node."""

    def __init__(self, case):
        self.case, self.begun = case, time.monotonic()
        reader = case.client("reader", **SESSION)
        reader.subscribe("queued/+", "end", qos=2 | RETAIN_AS_PUBLISHED | NO_LOCAL, subscription_id=7)
        reader.subscribe("queued/retained", qos=0, subscription_id=8)
        reader.disconnect()
        watcher = case.client("watcher", **SESSION)
        watcher.subscribe("wills/+", "end", qos=2)
        watcher.disconnect()
        case.v3.client("old", clean=False).disconnect()

        publisher = case.client()
        publisher.publish("queued/expiring", b"m", message_expiry=1)
        publisher.publish("retained/expiring", b"m", retain=True, message_expiry=1)
        publisher.publish("retained/lasting", b"m", retain=True, message_expiry=HOUR, **PROPERTIES)
        publisher.publish("queued/retained", b"m", 2, retain=True, **PROPERTIES)
        for payload in QUEUED:
            publisher.publish("queued/large", payload, message_expiry=HOUR, **PROPERTIES)
        for node in case.cluster.nodes:
            until("messages spill to disk", lambda node=node: number_of(node, "mainstay_queued_messages_put_away_total"), WAIT)

        self.with_will("pending", HOUR).disconnect(Code.DISCONNECT_WITH_WILL)
        self.with_will("cancelled", HOUR).disconnect(Code.DISCONNECT_WITH_WILL)
        self.with_will("timed", 3).disconnect(Code.DISCONNECT_WITH_WILL)
        self.with_will("expiring", HOUR).disconnect(Code.DISCONNECT_WITH_WILL, session_expiry=3)
        self.with_will("connected", 3)
        self.with_will("connected-expiring", HOUR, session_expiry=3)
        self.with_will("connected-resumed", HOUR)
        self.with_will("connected-clean", HOUR, session_expiry=0)

    def with_will(self, name, delay, **fields):
        will = Will(f"wills/{name}", name, 2, properties={**PROPERTIES, "will_delay": delay, "message_expiry": HOUR})
        return self.case.client(name, will=will, keep_alive=0, **SESSION | fields)

    def assert_aged(self, message, expected):
        remaining = message.properties.pop("message_expiry")
        assert HOUR - (time.monotonic() - self.begun) - 1 <= remaining <= HOUR
        assert message.properties == expected

    def check(self):
        case = self.case
        # The wills come first: their delay proves that the messages with an interval of 1 s have expired.
        watcher = case.resume("watcher", **SESSION)
        watcher.seconds = 2 * WAIT
        wills = [watcher.message() for _ in range(5)]
        assert sorted(will.payload for will in wills) == [
            b"connected", b"connected-clean", b"connected-expiring", b"expiring", b"timed"]
        for name in ("cancelled", "connected-resumed"):
            case.resume(name).disconnect(session_expiry=0)
        case.client("pending", far=True)
        wills.append(watcher.message())
        assert wills[-1].payload == b"pending"
        for will in wills:
            self.assert_aged(will, PROPERTIES)
        sessions = {name: case.has_session(name) for name in ("timed", "connected", "expiring", "connected-expiring")}
        assert sessions == {"timed": True, "connected": True, "expiring": False, "connected-expiring": False}
        assert case.client("old", far=True, clean=False).connack.properties["session_expiry"] == 2 * HOUR

        reader, publisher = case.resume("reader", **SESSION), case.client(far=True)
        first = reader.message()
        assert sorted(first.properties.pop("subscription_id")) == [7, 8]
        assert (first.topic, first.qos, first.retain, first.properties) == ("queued/retained", 2, True, PROPERTIES)
        for payload in QUEUED:
            message = reader.message()
            assert (message.payload, message.retain) == (payload, False)
            self.assert_aged(message, {**PROPERTIES, "subscription_id": [7]})
        reader.publish("queued/own", b"own")
        publisher.publish("queued/new", b"new", retain=True)
        message = reader.message()
        assert (message.payload, message.retain) == (b"new", True)
        publisher.publish("end", b"end")
        assert reader.until(b"end") == []
        assert watcher.until(b"end") == []

        [retained] = case.heard(case.subscriber("retained/+", far=True), publisher)
        assert retained.topic == "retained/lasting"
        self.assert_aged(retained, PROPERTIES)


@pytest.mark.own_cluster("one", **SETTINGS)
def test_state_survives_a_crash_and_the_replay_of_the_log(case):
    stored = Stored(case)
    case.cluster.kill_and_start()
    stored.check()


@pytest.mark.own_cluster("one", **SETTINGS, **SLOW_SYNCS)
def test_state_survives_a_restart_from_a_snapshot(case):
    stored = Stored(case)
    case.cause_snapshot(0)
    case.cluster.kill_and_start()
    stored.check()


@pytest.mark.own_cluster("one", **SETTINGS, timing_scale=1)
def test_state_survives_backup_and_restore(case):
    """With the default timeouts, because changes wait until the backup's node is declared down."""
    stored, cluster = Stored(case), case.cluster
    backup, data = cluster.folder / "backup", cluster.data / "n0"
    cluster.local("backup", "create", backup)
    cluster.kill()
    shutil.rmtree(data)
    subprocess.run([cluster.program, "backup", "restore", backup, "--data", data], check=True, timeout=3 * WAIT,
                   stdout=subprocess.DEVNULL)
    cluster.start()
    stored.check()


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.own_cluster("n0", **SETTINGS)
def test_state_survives_the_loss_of_its_clients_node(case, role):
    leader = case.cluster.wait_leader()
    case.near = case.v3.near = leader if role == "leader" else (leader + 1) % 3
    case.far = (case.near + 1) % 3
    stored = Stored(case)
    case.cluster.end_node(case.near, signal.SIGKILL)
    far = case.cluster.nodes[case.far]
    until("the node is declared down", lambda: number_of(far, 'mainstay_sessions{state="online"}') == 0, WAIT, 0.1)
    case.cluster.wait_ready(case.far)
    stored.check()
