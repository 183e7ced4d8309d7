"""Message expiry counts the time in which the cluster was down, and a wrong wall clock deletes no message."""

import os
import signal
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from integrations.servers.mosquitto import Mosquitto
from support.client5 import Client5
from support.cluster import Cluster, binary
from support.packets import Login, Will
from support.polling import until

WAIT = 30
HOUR = 3_600
# Longer than it takes to store the messages and to restart, so that the cluster clock alone does not end it.
SHORT = 8
FIRST_SECONDS = 3
PERSISTENT = {"clean": False, "session_expiry": 24 * HOUR}
READERS = {"queue": "doors/#", "group": "$share/workers/doors/#"}


class Doors:
    """Commands for an offline session and an offline group, and retained ones."""

    def __init__(self, address, login=None, readers=READERS):
        self.address, self.login, self.readers = address, login, readers
        for name, topic_filter in readers.items():
            client = self.client(name, **PERSISTENT)
            client.subscribe(topic_filter)
            client.disconnect()

    @classmethod
    def of(cls, cluster):
        return cls(cluster.nodes[0]["mqtt"], Login(cluster.dev["broker"]["id"], cluster.dev["broker"]["password"]))

    def client(self, name, **fields):
        client = Client5(self.address, self.login, None, WAIT)
        client.connect(name, **fields)
        return client

    def publish(self, name, seconds=None, retain=True, count=1):
        client = self.client("publisher")
        for _ in range(count):
            client.publish(f"doors/{name}", name, retain=retain, **({"message_expiry": seconds} if seconds else {}))
        client.disconnect()

    def publish_will(self, seconds):
        watcher = self.client("watcher")
        watcher.subscribe("doors/will")
        self.client("lost", will=Will("doors/will", "will", 1, True, properties={"message_expiry": seconds})).reset()
        watcher.message()
        watcher.disconnect()

    def resume(self):
        return {name: self.client(name, **PERSISTENT) for name in self.readers}

    def retained(self):
        client = self.client("newcomer")
        client.subscribe("doors/#")
        client.subscribe("end")
        client.publish("end", b"end")
        messages = before_end(client)
        client.disconnect()
        return messages

    def received(self):
        """By path, the remaining interval of each message that a client gets now."""
        found, readers = {"retained": self.retained()}, self.resume()
        self.publish("end", retain=False)
        return found | {name: before_end(client) for name, client in readers.items()}


def before_end(client):
    remaining = {}
    while (message := client.message()).payload != b"end":
        remaining[message.payload] = message.properties.get("message_expiry")
    return remaining


def pass_time(seconds):
    end = time.monotonic() + seconds
    until("the outage ends", lambda: time.monotonic() >= end, seconds + WAIT, 0.1)


def check_outage(doors, stop, start):
    begun = time.monotonic()
    doors.publish("lasting", HOUR)
    doors.publish("retained", SHORT)
    doors.publish("plain", SHORT, retain=False)
    doors.publish_will(SHORT)
    stop()
    pass_time(SHORT + 1)
    start()
    received = doors.received()
    assert {path: list(messages) for path, messages in received.items()} == {path: [b"lasting"] for path in received}
    for messages in received.values():
        assert HOUR - (time.monotonic() - begun) - 2 <= messages[b"lasting"] <= HOUR - SHORT


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.long)])
def test_an_outage_counts_towards_the_expiry(nodes):
    with Cluster(nodes, default_timing=True) as cluster:
        check_outage(Doors.of(cluster), cluster.kill, cluster.start)


def test_a_stopped_process_counts_towards_the_expiry():
    def start():
        cluster.signal(0, signal.SIGCONT)
        cluster.wait_ready(0)

    with Cluster(1, default_timing=True) as cluster:
        check_outage(Doors.of(cluster), lambda: cluster.signal(0, signal.SIGSTOP), start)


@pytest.mark.long
def test_mosquitto_counts_an_outage_too():
    """Without the group, which Mosquitto does not store."""
    server = Mosquitto()
    try:
        server.start()
        check_outage(Doors(server.address, readers={"queue": READERS["queue"]}), server.stop, server.start)
    finally:
        server.close()


@contextmanager
def shiftable(nodes, offset):
    """A cluster whose wall clock is ahead by the seconds in the file `offset`."""
    environment = os.environ | {"TIME_OF_DAY_OFFSET_FILE": str(offset)}
    with Cluster(nodes, program=Path(binary()).with_name("mainstay-shiftable"), environment=environment) as cluster:
        yield cluster


def restart_with(cluster, offset, seconds):
    cluster.stop()
    offset.write_text(str(seconds))
    cluster.start()


def test_a_clock_that_is_ahead_at_boot_withholds_until_it_is_corrected_or_a_message_overtakes(tmp_path):
    offset = tmp_path / "offset"
    with shiftable(1, offset) as cluster:
        doors = Doors.of(cluster)
        doors.publish("first", HOUR)
        restart_with(cluster, offset, 2 * HOUR)
        readers = doors.resume()
        assert doors.retained() == {}
        for client in readers.values():
            client.expect_quiet()
        offset.write_text("0")
        for client in readers.values():
            assert client.message().payload == b"first"
            client.disconnect()
        assert list(doors.retained()) == [b"first"]

        # More than the send window of a queue.
        doors.publish("overtaken", HOUR, retain=False, count=300)
        restart_with(cluster, offset, 2 * HOUR)
        assert doors.received() == {"retained": {}, "queue": {}, "group": {}}


def test_a_clock_that_is_behind_at_boot_never_lengthens_an_interval(tmp_path):
    offset = tmp_path / "offset"
    with shiftable(1, offset) as cluster:
        doors = Doors.of(cluster)
        doors.publish("lasting", HOUR)
        doors.publish("short", 3)
        restart_with(cluster, offset, -2 * HOUR)
        until("the cluster clock ends the short interval", lambda: b"short" not in doors.retained(), WAIT, 0.5)
        for messages in doors.received().values():
            assert list(messages) == [b"lasting"]
            assert messages[b"lasting"] <= HOUR - 2


def test_the_correction_of_a_clock_that_was_behind_at_boot_costs_no_later_message(tmp_path):
    offset = tmp_path / "offset"
    with shiftable(1, offset) as cluster:
        doors = Doors.of(cluster)
        restart_with(cluster, offset, -2 * HOUR)
        pass_time(1)
        doors.publish("command", HOUR)
        offset.write_text("0")
        # The node reads its wall clock several times a second.
        pass_time(2)
        for messages in doors.received().values():
            assert list(messages) == [b"command"]


@pytest.mark.long
def test_a_node_whose_clock_jumps_in_a_running_cluster_loses_nothing(tmp_path):
    offset = tmp_path / "offset"
    with shiftable(3, tmp_path / "none") as cluster:
        cluster.environment = os.environ | {"TIME_OF_DAY_OFFSET_FILE": str(offset)}
        cluster.restart(0, signal.SIGTERM)
        doors = Doors.of(cluster)
        # A node cannot tell whether the messages of its first seconds preceded its start.
        pass_time(FIRST_SECONDS)
        doors.publish("command", HOUR)
        offset.write_text(str(2 * HOUR))
        until("the skew is noticed", lambda: "one of the two clocks is wrong" in cluster.output(), WAIT)
        for messages in doors.received().values():
            assert list(messages) == [b"command"]
            assert messages[b"command"] > HOUR - 2 * WAIT
