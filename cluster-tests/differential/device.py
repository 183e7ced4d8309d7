"""One imperfect client over all its connections: its session state, its acknowledgements, and what it has received."""

import asyncio
import itertools
from collections import deque
from dataclasses import dataclass, field

from support import packets
from support.packets import CONNACK, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, UNSUBACK, Message
from support.properties import Reader

from . import differences
from .connection import Address, Connection
from .ledger import Arrivals, Failure, Ledger
from .script import BUFFER_BYTES, JOBS, UNRELEASED, Client

# The QoS of a message or None for a response, and the text that is compared.
Observation = tuple[int | None, str]


@dataclass
class Outgoing:
    topic: str
    qos: int
    name: str
    retain: bool = False
    size: int = 0
    expiry: int = 0
    is_written: bool = True
    is_released: bool = False
    precedes_subscribe: bool = False


@dataclass
class Incoming:
    name: str
    message: Message
    connection: Connection
    is_acknowledged: bool = False
    # A PINGRESP has shown that the broker read the acknowledgement.
    is_confirmed: bool = False


@dataclass
class Group:
    """The last copy of each message that a member got, and the first copies since the group's last barrier."""

    copies: dict[str, Incoming] = field(default_factory=dict)
    recent: list[Observation] = field(default_factory=list)


class Device:
    def __init__(self, name: str, client: Client, ledger: Ledger, group: Group | None) -> None:
        self.name, self.client, self.ledger, self.group = name, client, ledger, group
        self.properties: dict[str, int] | None = {} if client.version == 5 else None
        self.ids = itertools.count(1)
        self.connection: Connection | None = None
        # Connections that it has left, and that the broker has yet to close.
        self.abandoned: list[Connection] = []
        self.will: str | None = None
        self.has_session = self.is_stalled = self.limits_unreleased = False
        # What it has got since its last barrier.
        self.recent: list[Observation] = []
        self.clear_session()

    def clear_session(self) -> None:
        self.outgoing: dict[int, Outgoing] = {}
        self.incoming: dict[int, Incoming] = {}
        self.arrivals = Arrivals(self.ledger, self.name)
        self.is_in_group = False

    def open(self, address: Address) -> Connection:
        def handle_packet(first: int, body: bytes) -> None:
            if self.connection is connection and (first == PUBREC or not self.is_leaving):
                try:
                    self.handle_packet(connection, first, body)
                except (AssertionError, KeyError, ValueError) as error:
                    self.ledger.fail("unexpected packet", f"{self.name} got {first:#04x} {body[:60]!r}: {error!r}")

        def handle_read() -> None:
            if self.connection is connection and connection.is_closed:
                self.ledger.fail("closed by the broker", self.name)
            self.ledger.wake()

        self.connection = connection = Connection(address, handle_packet, handle_read, self.client.read_bytes)
        self.connected_at = next(self.ledger.clock)
        self.is_accepted = self.is_leaving = self.is_stalled = self.is_withholding = self.has_retained_qos0 = False
        self.requests = self.skipped = self.delayed = self.packets_read = 0
        self.batch: list[Incoming] = []
        self.unconfirmed: list[Incoming] = []
        self.unreleased: set[int] = set()
        # The packet IDs that it has resent on its timer, and for each unanswered PINGREQ the one that it follows, or 0.
        self.resent: set[int] = set()
        # `resends` covers these packet IDs. Mosquitto closes a connection at the third copy of a QoS 2 message.
        self.inherited = set(self.outgoing)
        self.pings: deque[int] = deque()
        self.is_resend_due = False
        return connection

    def abandon(self) -> Connection:
        """From now on, it discards what arrives on its connection."""
        assert self.connection
        connection, self.connection = self.connection, None
        connection.read_bytes, connection.is_abandoned = 0, True
        connection.limit_reading(None)
        self.abandoned.append(connection)
        self.recent = [(qos, text) for qos, text in self.recent if qos is None or differences.outlasts_connection(qos, True)]
        if not self.has_session:
            self.discard_session()
        return connection

    def discard_session(self) -> None:
        self.recent = [(qos, text) for qos, text in self.recent if qos is None or differences.outlasts_connection(qos, False)]
        self.clear_session()

    def send(self, data: bytes) -> None:
        assert self.connection
        self.connection.send(data)
        if self.client.resend_ms and self.client.version == 3 and not self.is_resend_due and self.next_resend():
            self.is_resend_due = True
            asyncio.get_running_loop().call_later(self.client.resend_ms / 1000, self.resend, self.connection)

    def next_resend(self) -> int:
        """The packet ID of the oldest message that its timer may resend, or 0."""
        for packet_id, one in self.outgoing.items():
            if packet_id in self.resent or packet_id in self.inherited or one.is_released:
                continue
            if one.qos == 2 or differences.may_resend_at_qos_1(one.retain, f"/{JOBS}/" in one.topic, one.precedes_subscribe):
                return packet_id
        return 0

    def resend(self, connection: Connection) -> None:
        """A PINGREQ follows. If its response precedes the PUBACK, the broker has read the resend of an unanswered message."""
        if self.connection is not connection or self.is_leaving:
            return
        self.is_resend_due = False
        if packet_id := self.next_resend():
            message = self.outgoing[packet_id]
            if message.qos == 1:
                sent = self.ledger.sent[message.name]
                sent.is_resent = sent.may_repeat = True
            self.resent.add(packet_id)
            self.pings.append(packet_id)
            self.requests += 1
            self.send(self.encode(message, packet_id) + packets.PING)

    def encode(self, message: Outgoing, packet_id: int = 0) -> bytes:
        """The PUBLISH of a new message, or with a packet ID its resend."""
        is_resend, packet_id = bool(packet_id), packet_id or next(self.ids)
        if message.qos:
            self.outgoing[packet_id] = message
        properties = {"message_expiry": message.expiry} if message.expiry and self.client.version == 5 else self.properties
        payload = message.name.ljust(message.size)
        return packets.publish(message.topic, payload, message.qos, packet_id, message.retain, is_resend, properties)

    def resends(self) -> bytes:
        data = b""
        for packet_id, message in self.outgoing.items():
            if message.is_released:
                data += packets.answer(PUBREL, packet_id)
                continue
            # A resend at QoS 1 is a further message to a broker, so it gets a name of its own.
            if message.qos == 1 or not message.is_written:
                message.name, message.is_written = self.ledger.record(self.name, message.qos), True
            data += self.encode(message, packet_id)
        return data

    def resume(self) -> None:
        assert self.connection
        self.is_stalled = self.is_withholding = False
        self.connection.limit_reading(None)
        self.acknowledge_batches(self.connection)
        self.connection.send()

    async def responses(self) -> None:
        """Waits for the response to all that it has sent."""
        await self.ledger.until(
            lambda: self.is_accepted and not self.requests and not self.outgoing,
            lambda: Failure("no response", f"{self.name} waits for {self.requests} requests and {list(self.outgoing.values())}"),
        )

    def ping(self) -> list[Incoming]:
        """Returns the messages whose acknowledgements the PINGRESP will confirm."""
        self.requests += 1
        self.pings.append(0)
        self.send(packets.PING)
        acknowledged, self.unconfirmed = self.unconfirmed, []
        return acknowledged

    def awaited_resends(self) -> list[str]:
        """The messages of earlier connections that it has neither acknowledged nor got again."""
        return [
            one.name for one in self.incoming.values()
            if one.connection is not self.connection and not one.is_acknowledged
            and not (one.name and self.ledger.sent[one.name].expires_for)
        ]

    def condition(self) -> str:
        """What a broker might be waiting for."""
        session = "persistent" if self.has_session else "clean"
        if self.skipped:
            return f"{session} session with a skipped message"
        if self.batch:
            return f"{session} session with an incomplete batch{' and retained QoS 0 messages' if self.has_retained_qos0 else ''}"
        return f"{session} session"

    def handle_packet(self, connection: Connection, first: int, body: bytes) -> None:
        self.packets_read += first != PINGRESP
        if first & 0xF0 == PUBLISH:
            self.handle_publish(connection, Message.read(first, body, self.client.version == 5))
        elif first == CONNACK:
            self.is_accepted = True
            self.recent.append((None, f"CONNACK with code {body[1]} and Session Present {body[0]}"))
        elif first == PINGRESP:
            self.requests -= 1
            if (unanswered := self.outgoing.get(self.pings.popleft())) and unanswered.qos == 1:
                self.ledger.forbid_repeat(unanswered.name)
        elif first in (SUBACK, UNSUBACK):
            self.requests -= 1
            reader = Reader(body[2:])
            if self.client.version == 5:
                reader.properties()
            self.recent.append((None, f"{'SUBACK' if first == SUBACK else 'UNSUBACK'} with codes {reader.rest.hex()}"))
        elif first == PUBREL:
            self.incoming.pop(packets.read_number(body), None)
            self.unreleased.discard(packets.read_number(body))
            connection.output += packets.answer(PUBCOMP, packets.read_number(body))
        elif first in (PUBACK, PUBREC, PUBCOMP):
            packet_id = packets.read_number(body)
            # A resent PUBREL may find its packet ID released.
            assert first == PUBCOMP or body[2:3] < b"\x80", "the message is refused"
            if packet_id in self.resent and packet_id not in self.outgoing:
                return
            if first == PUBREC:
                self.outgoing[packet_id].is_released = True
                connection.output += packets.answer(PUBREL, packet_id)
            else:
                del self.outgoing[packet_id]
        else:
            self.ledger.fail("closed by the broker", f"{self.name} got {first:#04x} {body!r}")

    def handle_publish(self, connection: Connection, message: Message) -> None:
        incoming = Incoming(message.payload.decode().rstrip(), message, connection)
        topic = message.topic.removeprefix(f"{self.ledger.namespace}/")
        has_expiry = "message_expiry" in (message.properties or {})
        text = f"{incoming.name or 'deletion'} on {topic} at QoS {message.qos} with {len(message.payload)} bytes"
        if self.group and topic.startswith(JOBS):
            self.add_to_group(self.group, incoming, text)
        elif not self.is_resend(incoming):
            self.add(incoming, f"{text}{', retained' if message.retain else ''}{', expiring' if has_expiry else ''}")
        if message.qos == 2 and message.packet_id:
            self.unreleased.add(message.packet_id)
            if self.limits_unreleased and len(self.unreleased) > UNRELEASED:
                self.ledger.fail("too many unreleased messages", f"{self.name} has {len(self.unreleased)}")
        if not message.qos:
            self.has_retained_qos0 |= message.retain and bool(self.batch)
        elif len(message.payload) > BUFFER_BYTES and self.skipped < self.client.skips:
            self.skipped += 1
        else:
            self.batch.append(incoming)
            self.acknowledge_batches(connection)

    def is_resend(self, incoming: Incoming) -> bool:
        """Also notes the packet ID."""
        message = incoming.message
        if message.packet_id is None:
            return False
        earlier, self.incoming[message.packet_id] = self.incoming.get(message.packet_id), incoming
        if not earlier:
            return False
        is_same = (earlier.name, earlier.message.retain) == (incoming.name, message.retain)
        is_resend = is_same and message.dup and earlier.connection is not incoming.connection and not earlier.is_confirmed
        is_in_use = earlier.message.qos == 2 or not earlier.is_acknowledged
        if is_in_use and not is_resend:
            detail = f"{self.name} got {incoming.name}, DUP {message.dup:d}, with that of {earlier.name}"
            self.ledger.fail("packet ID in use", detail)
        return is_resend

    def add(self, incoming: Incoming, text: str) -> None:
        # An empty payload has no name to follow it by. Later subscriptions show its effect.
        if not incoming.name:
            return
        message = incoming.message
        if not message.retain and not self.arrivals.add(incoming.name, message):
            return
        if not differences.is_optional(message, self.ledger.sent[incoming.name], self.name, self.connected_at):
            self.recent.append((message.qos, text))

    def add_to_group(self, group: Group, incoming: Incoming, text: str) -> None:
        earlier, group.copies[incoming.name] = group.copies.get(incoming.name), incoming
        if not earlier:
            group.recent.append((incoming.message.qos, text))
        elif not differences.may_repeat_in_group(not earlier.connection.is_abandoned, earlier.is_confirmed):
            qos = self.ledger.sent[incoming.name].qos
            self.ledger.fail(f"repeat: a group gets a QoS {qos} message twice", f"{self.name} got {incoming.name}")

    def acknowledge_batches(self, connection: Connection) -> None:
        if self.client.acknowledge_ms:
            if self.batch and not self.delayed and not self.is_withholding:
                loop, period = asyncio.get_running_loop(), self.client.acknowledge_ms / 1000
                self.delayed += 1
                loop.call_later(period - loop.time() % period, self.acknowledge_all, connection)
            return
        while len(self.batch) >= self.client.batch and not self.is_withholding:
            batch, self.batch = self.batch[:self.client.batch], self.batch[self.client.batch:]
            self.has_retained_qos0 = False
            if self.client.delay_ms:
                self.delayed += 1
                asyncio.get_running_loop().call_later(self.client.delay_ms / 1000, self.acknowledge_late, connection, batch)
            else:
                self.acknowledge(connection, batch)

    def acknowledge_all(self, connection: Connection) -> None:
        if self.connection is connection and not self.is_leaving:
            batch, self.batch, self.has_retained_qos0 = self.batch, [], False
            self.acknowledge_late(connection, batch)

    def acknowledge_late(self, connection: Connection, batch: list[Incoming]) -> None:
        if self.connection is connection and not self.is_leaving:
            self.delayed -= 1
            self.acknowledge(connection, batch)
            connection.send()
            self.ledger.wake()

    def acknowledge(self, connection: Connection, batch: list[Incoming]) -> None:
        for incoming in batch:
            incoming.is_acknowledged = True
            connection.output += packets.answer(PUBACK if incoming.message.qos == 1 else PUBREC, incoming.message.packet_id or 0)
        self.unconfirmed += batch
