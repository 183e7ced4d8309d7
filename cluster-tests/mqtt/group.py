"""A shared subscription as the tests in `v5` use it: members of both versions, and the messages that reach any of them."""

import contextlib
import itertools
import select
import time
from typing import NamedTuple

import pytest

from case import WAIT
from case5 import PERSISTENT
from support.client import Client, Closed
from support.packets import BYE, Message

# How long a member may leave its oldest message unacknowledged.
STALL_SECONDS = 30


class Kind(NamedTuple):
    """A member's protocol version and the CONNECT fields of its session."""

    is_mqtt5: bool
    session: dict


CLEAN_5, PERSISTENT_5 = Kind(True, {}), Kind(True, PERSISTENT)
CLEAN_3, PERSISTENT_3 = Kind(False, {}), Kind(False, {"clean": False})
KINDS = {"5-clean": CLEAN_5, "5-persistent": PERSISTENT_5, "3-clean": CLEAN_3, "3-persistent": PERSISTENT_3}


def kinds(word=""):
    """Runs a test for each kind of member whose name has this word."""
    names = [name for name in KINDS if word in name]
    return pytest.mark.parametrize("kind", [KINDS[name] for name in names], ids=names)


def numbered(count, first=0):
    return [b"%d" % number for number in range(first, first + count)]


def payloads(deliveries):
    return [delivery.message.payload for delivery in deliveries]


class Delivery(NamedTuple):
    member: Client
    message: Message


class Group:
    """`members` are the connected ones. They join through the other node and the node under test in turn.

    `topic` is where `publish` sends to, and by default also the group's filter.
    """

    def __init__(self, case, topic_filter=None, topic=None, name="workers", login=None):
        self.case, self.login, self.topic = case, login, topic or case.topic()
        self.filter = f"$share/{name}/{topic_filter or self.topic}"
        self.members, self.sessions, self.sides = [], {}, itertools.cycle([True, False])

    def join(self, kind=CLEAN_5, qos=1, subscription_id=None, **fields):
        member = self.connect(self.case.id(), kind, fields)
        codes = member.subscribe(self.filter, qos=qos, **({"subscription_id": subscription_id} if subscription_id else {}))
        assert codes == [min(qos & 3, 1)], codes
        return member

    def resume(self, member, kind=None, **fields):
        """A new connection to a member's session, which does not subscribe again."""
        client_id, previous = self.sessions[member]
        return self.connect(client_id, kind or previous, fields, is_resumed=True)

    def connect(self, client_id, kind, fields, is_resumed=False):
        member = (self.case if kind.is_mqtt5 else self.case.v3).dial(next(self.sides), self.login)
        assert member.connect(client_id, **kind.session | fields) == is_resumed, "wrong Session Present"
        self.members.append(member)
        self.sessions[member] = client_id, kind
        return member

    def disconnect(self, member):
        """Discards the messages that arrive before the close, without acknowledging them."""
        self.members.remove(member)
        member.send(BYE)
        with contextlib.suppress(Closed):
            while True:
                member.take_message()
        return member

    def reset(self, member):
        self.members.remove(member)
        member.reset()
        return member

    def publish(self, publisher, some, **fields):
        for payload in some:
            publisher.publish(self.topic, payload, **fields)

    def take(self, count):
        """The next messages of any members, not acknowledged."""
        return [self.next() for _ in range(count)]

    def receive(self, count):
        """The next messages of any members, each acknowledged before the next is read."""
        deliveries = []
        for _ in range(count):
            deliveries.append(self.next())
            deliveries[-1].member.answer(deliveries[-1].message)
        return deliveries

    def expect_nothing_more(self, publisher):
        """The next message is one that is published now."""
        publisher.publish(self.topic, b"end")
        assert payloads(self.receive(1)) == [b"end"]
        for member in self.members:
            member.expect_quiet()

    def next(self):
        deadline = time.monotonic() + WAIT
        while not (ready := [member for member in self.members if member.inbox or member.buffer or member.fill(0)]):
            left = deadline - time.monotonic()
            assert left > 0, f"no member of {self.filter} received a message within {WAIT} s"
            readable = select.poll()
            for member in self.members:
                readable.register(member.socket, select.POLLIN)
            readable.poll(1000 * left)
        return Delivery(ready[0], ready[0].take_message())
