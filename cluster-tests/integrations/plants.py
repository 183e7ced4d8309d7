"""Machines that publish exactly once through faults, and the bridges that carry their readings to another cluster."""

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from integration import Integration
from servers.unreliable_link import UnreliableLink
from support import packets
from support.client import Client, Closed
from support.packets import PUBCOMP, PUBREC, PUBREL
from support.polling import until
from support.publisher import WAIT, Publisher
from support.spaces import PASSWORD, Space


class Machine(Publisher):
    """Publishes at QoS 2 in a persistent session, with and without RETAIN. A payload is the message's number.

    `sent_at` has the Unix time before each message's first PUBLISH, and `received_at` the time after its PUBREC.
    """

    def __init__(self, site: Space, name: str, index: int, batch: int) -> None:
        # All sites have the same client IDs, which the center must not take for the same publishers.
        self.client_id = f"press-{index}"
        super().__init__(site.cluster, index, site.own, f"{name}/{self.client_id}", batch)
        self.sent_at: list[float] = []
        self.received_at: list[float] = []

    def send(self, client: Client, numbers: range) -> None:
        """After a reconnect, a message that has its PUBREC gets only its PUBREL again [MQTT-4.3.3-1]."""
        unreceived, first_new = range(len(self.received_at), numbers.stop), len(self.sent_at)
        self.sent_at += [time.time()] * (numbers.stop - first_new)
        client.send(*(self.packet(number, is_resent=number < first_new) for number in unreceived))
        for number in unreceived:
            client.expect_id(PUBREC, _packet_id(number))
            self.received_at.append(time.time())
        client.send(*(packets.answer(PUBREL, _packet_id(number)) for number in numbers))
        for number in numbers:
            client.expect_id(PUBCOMP, _packet_id(number))
            self.attempts.append(self.attempt)

    def packet(self, number: int, is_resent: bool) -> bytes:
        """Every third batch has retained states, and a few readings are retained too.

        The center keeps a connection's order by waiting for a commit when RETAIN changes, so a finer mix would take much longer.
        """
        is_state = number // self.batch % 3 == 0
        topic, retain = f"{self.topic}/{'state' if is_state else 'reading'}", is_state or number % 300 == 40
        return packets.publish(topic, b"%d" % number, 2, _packet_id(number), retain, is_resent)

    def connect(self) -> Client | None:
        try:
            self.client = Client(self.cluster.nodes[self.node]["mqtt"], self.login, seconds=WAIT)
            has_session = self.client.connect(self.client_id, clean=False, keep_alive=0)
        except (AssertionError, Closed, OSError):
            self.close()
            self.node = (self.node + 1) % self.cluster.count
            return None
        assert has_session or not self.sent_at, f"{self.topic} has lost its session"
        return self.client


class Uplink:
    """A bridge of all topics, with default settings and a user of its own at the remote."""

    def __init__(self, name: str, local: Space, remote: Space, first_node: int = 0) -> None:
        addresses = [node["mqtt"] for node in remote.cluster.nodes]
        self.name, self.cluster = name, local.cluster
        self.link = UnreliableLink(addresses[first_node:] + addresses[:first_node])
        login = ["--username", str(remote.user(name).user), "--password", PASSWORD, "--client-id", name]
        created = local.cli("integration", "add", "uplink", "--mqtt", self.link.url, *login)
        self.bridge = Integration(local.cluster, created["id"])

    def close(self) -> None:
        self.link.close()


@contextlib.contextmanager
def publishing(machines: Sequence[Machine], count: int) -> Iterator[None]:
    """Publishes `count` messages. The block runs after a third of them, and before each machine's last batch."""
    def acknowledged() -> int:
        return sum(machine.acknowledged for machine in machines)

    third, may_finish = acknowledged() + count // 3, threading.Event()
    with ThreadPoolExecutor(len(machines)) as pool:
        futures = [
            pool.submit(machine.publish, len(range(index, count, len(machines))), may_finish)
            for index, machine in enumerate(machines)
        ]
        try:
            until("a third of the messages is acknowledged", lambda: acknowledged() >= third, WAIT, 0.005)
            yield
        finally:
            may_finish.set()
            # Also if the block failed: a machine that gave up may be the cause.
            for future in futures:
                future.result()


def _packet_id(number: int) -> int:
    return number % 65_535 + 1
