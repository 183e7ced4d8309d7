"""What a test in `v5` gets: a `Case` whose clients speak MQTT 5."""

import pytest

from case import HOUR, WAIT, Case
from support.admin import counted
from support.client5 import Client5
from support.framed import Framed5
from support.packets import Will
from support.polling import until

# The CONNECT fields of a persistent session.
PERSISTENT = {"clean": False, "session_expiry": HOUR}
# Clean and persistent sessions get their messages by different paths.
SESSIONS = pytest.mark.parametrize("session", [{}, PERSISTENT], ids=["clean", "persistent"])
# Every property that a server forwards unchanged. The user properties are unsorted and repeat a name and a pair.
PROPERTIES = {
    "payload_format": 1,
    "content_type": "text/plain; charset=utf-8",
    "response_topic": "replies/\ufeffответ",
    "correlation_data": b"\0\xff\xc0\x80",
    "user": [("z", "1"), ("a", "2"), ("z", "0"), ("", ""), ("ключ", "🦀"), ("z", "1")],
}
BROKER_PAYLOAD, REGISTRY_PAYLOAD = 1_048_576, 262_144
# What Maximum Packet Size allows besides the payload: topic, properties and framing.
OVERHEAD = 1_024 + 65_536 + 13
# The settings for `cause_snapshot`, in the long form too. It delays syncs by seconds, and the default lease would expire.
SLOW_SYNCS = {"timing_scale": 5}


class Case5(Case):
    """`v3` is the same case with MQTT 3.1.1 clients."""

    plain, framed = Client5, Framed5

    def __init__(self, cluster, near):
        super().__init__(cluster, near)
        self.v3 = Case(cluster, near)
        self.v3.number, self.v3.names, self.v3.clients = self.number, self.names, self.clients

    def resume(self, name, far=True, login=None, **fields):
        """A client of an existing persistent session, by default on another node."""
        client = self.dial(far, login)
        assert client.connect(name, **PERSISTENT | fields), "the session is gone"
        return client

    def offline(self, *filters, **fields):
        """The client ID of a disconnected persistent session with the subscriptions of `subscriber`."""
        name = self.id()
        self.subscriber(*filters, client_id=name, **PERSISTENT | fields).disconnect()
        return name

    def has_session(self, name):
        return self.dial(far=True).connect(name, clean=False)

    def payloads(self, subscriber, publisher):
        return [message.payload for message in self.heard(subscriber, publisher)]

    def drops(self, reason):
        """The messages that all nodes have dropped for this reason. Only a test with its own cluster can rely on it."""
        return sum(counted(node, "mainstay_messages_dropped_total", "reason").get(reason, 0) for node in self.cluster.nodes)

    def wait_for_drops(self, reason, count):
        until(lambda: f"{count} drops as {reason}, not {self.drops(reason)}", lambda: self.drops(reason) == count, WAIT, 0.1)

    def cause_snapshot(self, node):
        """Fills the log until this node has written a snapshot."""
        directory, publisher = self.cluster.data / f"n{node}", self.client()
        before = set(directory.rglob("*.snapshot"))

        def has_new_snapshot():
            publisher.publish("filler", bytes(BROKER_PAYLOAD), retain=True)
            return set(directory.rglob("*.snapshot")) - before

        until("the log grows until a snapshot is written", has_new_snapshot, 9 * WAIT)

    def outlast(self, seconds):
        """Waits for one second more on the cluster clock, which runs slow under load. A delayed will is the timer."""
        will = Will(self.topic("timer"), properties={"will_delay": seconds + 1})
        watcher = self.subscriber(will.topic)
        watcher.seconds += seconds
        self.client(will=will, **PERSISTENT).reset()
        watcher.message()
