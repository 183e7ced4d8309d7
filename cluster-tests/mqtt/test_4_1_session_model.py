"""Sessions in random order against a small model: subscribe, publish, leave, come back elsewhere, end, expire.

Each run has a seed of its own and prints it when it fails. `MAINSTAY_SEED` repeats that one, `MAINSTAY_STEPS` says how many
steps there are. With `MAINSTAY_LONG=1` there are more, and sessions expire, which takes the broker a minute at least.
"""

import os
import random
import time

import pytest

from case import WAIT
from session_model import Session
from support import packets
from support.client import Client, Closed
from support.cluster import LONG

STEPS = int(os.environ.get("MAINSTAY_STEPS") or (5_000 if LONG else 250))
# The shortest session expiry that can be configured, and how long the leader may take to notice it.
EXPIRY_SECONDS, SEEN_SECONDS = 60, 5
if LONG:
    pytestmark = pytest.mark.own_cluster("one", "n0", "n1", "n2", limits_session_expiry_seconds=EXPIRY_SECONDS)
EXPIRIES = 2
NAMES = 4
TOPICS = ["a", "b", "a/c", "a/c/d"]
FILTERS = ["a", "b", "+", "a/#", "a/+", "#", "+/c", "a/c/d"]


class Returner(Client):
    """A client that answers a PUBREL that it answered before, on a connection that broke."""

    released = frozenset()

    def next(self):
        while True:
            first, body = super().next()
            packet_id = int.from_bytes(body[:2], "big")
            if first != packets.PUBREL or packet_id not in self.released:
                return first, body
            self.released -= {packet_id}
            self.send(packets.answer(packets.PUBCOMP, packet_id))


class Story:
    """The clients of one run, and what the model says of their sessions."""

    def __init__(self, case, seed):
        self.case, self.random = case, random.Random(seed)
        self.names = [case.id() for _ in range(NAMES)]
        self.sessions, self.clients = {}, {}
        self.publishers = [self.dial(node) for node in range(case.cluster.count)]
        for publisher in self.publishers:
            publisher.connect(case.id())
        self.published, self.told = 0, []

    def dial(self, node):
        client = Returner(self.case.cluster.nodes[node]["mqtt"], self.case.login, seconds=WAIT)
        client.near = node
        self.case.clients.append(client)
        return client

    def step(self, do=None, name=None):
        name = name or self.random.choice(self.names)
        if do is None and name not in self.clients:
            do = self.random.choices([self.come, self.publish], [1, 2])[0]
        elif do is None:
            ways = {self.publish: 8, self.subscribe: 3, self.unsubscribe: 1, self.read: 3, self.leave: 2, self.flee: 1,
                    self.come: 1}
            do = self.random.choices(list(ways), list(ways.values()))[0]
        self.told.append(f"{do.__name__} {self.names.index(name)}")
        do(name)

    def come(self, name):
        """Connects, maybe while the old connection is still there; that one is closed."""
        is_kept, node = self.random.random() < 0.8, self.random.randrange(self.case.cluster.count)
        old, session = self.clients.pop(name, None), self.sessions.get(name)
        self.told[-1] += f" at n{node}" + ("" if is_kept else ", clean")
        client = self.clients[name] = self.dial(node)
        present = client.connect(name, clean=not is_kept)
        if old:
            session.leave(is_broken=True)
            old.drop()
        is_there = bool(is_kept and session and session.is_kept)
        assert present == is_there, f"session present is {present}"
        if not is_there:
            self.sessions[name] = Session(is_kept)
        self.sessions[name].come()
        client.released = frozenset(self.sessions[name].released)

    def publish(self, _):
        """Through any node, and answered before anything else happens."""
        topic, qos = self.random.choice(TOPICS), self.random.choice([0, 1, 1, 2])
        node = self.random.randrange(len(self.publishers))
        self.published += 1
        payload = b"%d" % self.published
        self.told[-1] = f"publish {self.published} to {topic} at QoS {qos} at n{node}"
        self.publishers[node].publish(self.case.topic(topic), payload, qos)
        for name, session in self.sessions.items():
            session.give(topic, payload, qos, name in self.clients)
        if qos == 0:
            # Nothing tells when it is over, so whoever is there takes it before anything changes for him.
            for name in self.clients:
                if self.sessions[name].loose:
                    self.read(name)

    def subscribe(self, name):
        asked = {one: self.random.randrange(3) for one in self.random.sample(FILTERS, self.random.randint(1, 2))}
        self.told[-1] += f" {asked}"
        codes = self.clients[name].subscribe(*((self.case.topic(one), qos) for one, qos in asked.items()))
        assert codes == list(asked.values()), codes
        self.sessions[name].filters.update(asked)

    def unsubscribe(self, name):
        one = self.random.choice(FILTERS)
        self.told[-1] += f" {one}"
        self.clients[name].unsubscribe(self.case.topic(one))
        self.sessions[name].filters.pop(one, None)

    def read(self, name):
        """Takes and answers all that must come, and no more comes."""
        session, client = self.sessions[name], self.clients[name]
        while not session.is_empty():
            self.take(name)
            self.answer(name)
        client.ping()
        while client.inbox:
            # Only what was acknowledged on a broken connection may still come.
            self.take(name)
            self.answer(name)

    def take(self, name):
        message = self.clients[name].take_message()
        message = message._replace(topic=message.topic.removeprefix(self.case.topic("")))
        wrong = self.sessions[name].take(message)
        assert not wrong, f"client {self.names.index(name)} got {message}: {wrong}"
        self.last = message

    def answer(self, name):
        if self.last.qos:
            self.clients[name].answer(self.last)
            self.sessions[name].acknowledge(self.last.packet_id)

    def leave(self, name):
        """DISCONNECT, with whatever is unread; then all nodes know it."""
        client, session = self.clients.pop(name), self.sessions[name]
        client.send(packets.BYE)
        self.wait_closed(client)
        # A stored message takes the same way through the log as the end of the session's connection, behind it.
        self.publishers[client.near].publish(f"left{self.case.number}", b"", retain=True)
        self.end(name, session)
        session.leave()

    def flee(self, name):
        """A message is seen but not answered, then the network fails."""
        session = self.sessions[name]
        is_seen = any(not copy.is_doubtful for copy in session.queue)
        while is_seen:
            self.take(name)
            if self.last.qos and not session.queue[0].is_doubtful:
                break
            self.answer(name)
        self.clients.pop(name).reset()
        self.end(name, session)
        session.leave(is_seen, is_broken=True)

    def end(self, name, session):
        if not session.is_kept:
            del self.sessions[name]

    def expire(self):
        """All who are away have been so for long enough; the others keep what they have."""
        self.told.append("expire")
        time.sleep(EXPIRY_SECONDS + SEEN_SECONDS)
        for name in set(self.sessions) - set(self.clients):
            del self.sessions[name]

    @staticmethod
    def wait_closed(client):
        """Messages may still be on their way before the close."""
        end = time.monotonic() + WAIT
        while time.monotonic() < end:
            try:
                client.next()
            except Closed:
                return client.drop()
        raise AssertionError("not closed after DISCONNECT")


@pytest.mark.slow
def test_sessions_do_what_a_small_model_does(case):
    """[MQTT-3.1.2-4] [MQTT-3.1.2-6] [MQTT-3.1.4-2] [MQTT-3.2.2-2] [MQTT-3.2.2-3] [MQTT-4.4.0-1] [MQTT-4.6.0-1]"""
    seed = int(os.environ.get("MAINSTAY_SEED") or random.randrange(1 << 32))
    story = Story(case, seed)
    try:
        for number in range(STEPS):
            story.step()
            if LONG and number % (STEPS // EXPIRIES) == STEPS // EXPIRIES - 1:
                story.expire()
        for name in story.names:
            if name not in story.clients:
                story.step(story.come, name)
            story.step(story.read, name)
    except BaseException as error:
        last = "\n  ".join(story.told[-30:])
        error.add_note(f"MAINSTAY_SEED={seed}, step {len(story.told)}; the last steps:\n  {last}")
        raise
