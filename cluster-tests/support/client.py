"""The MQTT 3.1.1 and 3.1 client of the tests, in three layers. Every wait has a deadline. `client5.py` adds MQTT 5.

- `Wire` splits a byte stream into packets.
- `Client` sends only what it is told to, and fails on any packet that it was not told to expect.
- `Mqtt` behaves like an application's client: it logs in, acknowledges messages and accepts packets in any order.
"""

import collections
import contextlib
import itertools
import select
import socket
import ssl
import struct
import time
from collections.abc import Callable, Mapping
from typing import Any

from . import packets
from .packets import (
    CONNACK,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    UNSUBACK,
    Login,
    Message,
    Packet,
    Text,
    Will,
)
from .polling import Timeout

WAIT = 30.0
# What a server sends besides PUBLISH, with the flags of table 2.2.
FROM_SERVER = {CONNACK, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, UNSUBACK, PINGRESP}


class Closed(Exception):
    """The server closed the connection."""


def certificate_context(ca: str | None, certificate: tuple[str, str] | None) -> ssl.SSLContext:
    """A TLS context that logs in with `(certificate file, key file)`."""
    context = ssl.create_default_context(cafile=ca)
    if certificate:
        context.load_cert_chain(*certificate)
    return context


class Wire:
    """A connection as packets. `closed` is when the server closed it, on the monotonic clock."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket, self.buffer = connected, bytearray()
        self.closed: float | None = None

    def address(self) -> str:
        """The local address, as the server logs it."""
        host, port = self.socket.getsockname()[:2]
        return f"{host}:{port}"

    def receive_bytes(self, end: float) -> bytes | None:
        """What the socket has, or None if nothing arrives before `end`."""
        if not (isinstance(self.socket, ssl.SSLSocket) and self.socket.pending()):
            # Unlike select, poll works with thousands of open files.
            readable = select.poll()
            readable.register(self.socket, select.POLLIN)
            if not readable.poll(1000 * max(0.0, end - time.monotonic())):
                return None
        try:
            data = self.socket.recv(65_536)
        except ssl.SSLWantReadError:
            return b""
        except OSError:
            data = b""
        if not data:
            self.closed = self.closed or time.monotonic()
            raise Closed("the server closed the connection")
        return data

    def fill(self, end: float) -> bool:
        """Reads into the buffer; False if nothing arrives before `end`."""
        data = self.receive_bytes(end)
        self.buffer += data or b""
        return data is not None

    def take_packet(self) -> Packet | None:
        return packets.take(self.buffer)

    def read(self, seconds: float) -> Packet | None:
        """The next packet, or None after the timeout."""
        end = time.monotonic() + seconds
        while not (found := self.take_packet()):
            if not self.fill(end) and time.monotonic() >= end:
                return None
        return found

    def drop(self) -> None:
        self.socket.close()

    def reset(self) -> None:
        """Closes with a TCP reset, as a failed network does."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.drop()


class Client(Wire):
    """A connection to `host:port` that has sent nothing yet. `inbox` has the messages received and not taken, in order."""

    from_server = FROM_SERVER

    def __init__(self, address: str, login: Login | None = None, context: ssl.SSLContext | None = None,
                 seconds: float = WAIT) -> None:
        host, port = address.rsplit(":", 1)
        connected = socket.create_connection((host, int(port)), seconds)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().__init__(context.wrap_socket(connected, server_hostname=host) if context else connected)
        self.login, self.seconds = login, seconds
        self.inbox: list[Message] = []
        self.ids = itertools.cycle(range(1, 65_536))

    def send(self, *some: bytes) -> None:
        """Sends all in one write. A closed connection shows at the next read."""
        with contextlib.suppress(OSError):
            self.socket.sendall(b"".join(some))

    def next(self) -> Packet:
        """The next packet. Its flags must be those of the standard [MQTT-2.2.2-1]."""
        found = self.read(self.seconds)
        if not found:
            raise Timeout(f"no packet within {self.seconds} s")
        first = found[0]
        assert first in self.from_server or first & 0xF0 == PUBLISH, f"a server does not send {first:#04x}"
        return found

    def read_message(self, first: int, body: bytes) -> Message:
        return Message.read(first, body)

    def expect(self, kind: int) -> bytes:
        """The body of the next packet that is not a PUBLISH."""
        while True:
            first, body = self.next()
            if first & 0xF0 != PUBLISH:
                assert first == kind, f"expected {kind:#04x}, received {first:#04x} {body!r}"
                return body
            self.inbox.append(self.read_message(first, body))

    def expect_id(self, kind: int, packet_id: int) -> bytes:
        """What follows the packet ID in the expected packet."""
        body = self.expect(kind)
        assert body[:2] == packets.number(packet_id), f"{body.hex()} is not for {packet_id}"
        return body[2:]

    def expect_closed(self) -> None:
        """The server closes the connection, and sends nothing before that."""
        try:
            first, body = self.next()
        except Closed:
            return
        raise AssertionError(f"expected a close, received {first:#04x} {body[:100].hex()}")

    def expect_refused(self, code: int) -> None:
        """CONNACK with this code [MQTT-3.2.2-4], then the close [MQTT-3.2.2-5]."""
        body = self.expect(CONNACK)
        assert body == bytes([0, code]), f"expected code {code}, received CONNACK {body.hex()}"
        self.expect_closed()

    def expect_quiet(self) -> None:
        """No message is in flight: the response to a PINGREQ arrives first."""
        self.ping()
        assert not self.inbox, self.inbox

    def connect(self, client_id: Text, **fields: Any) -> bool:
        """Logs in with the fields of `packets.connect`; returns whether a session was present."""
        self.send(packets.connect(client_id, **{"login": self.login, **fields}))
        present, code = self.expect(CONNACK)
        assert code == 0 and present in (0, 1), (present, code)
        return bool(present)

    def subscribe(self, *filters: Text | tuple[Text, int], qos: int = 1) -> list[int]:
        """The codes of the SUBACK; a filter may come with its own QoS."""
        packet_id = next(self.ids)
        self.send(packets.subscribe(packet_id, *(one if isinstance(one, tuple) else (one, qos) for one in filters)))
        return list(self.expect_id(SUBACK, packet_id))

    def unsubscribe(self, *filters: Text) -> None:
        packet_id = next(self.ids)
        self.send(packets.unsubscribe(packet_id, *filters))
        rest = self.expect_id(UNSUBACK, packet_id)
        assert rest == b"", f"UNSUBACK has a payload: {rest.hex()}"

    def publish(self, topic: Text, payload: Text = b"", qos: int = 1, retain: bool = False, dup: bool = False,
                wait: bool = True) -> int:
        """Publishes and, if `wait`, completes the handshake of the QoS. Returns the packet ID."""
        packet_id = next(self.ids)
        self.send(packets.publish(topic, payload, qos, packet_id, retain, dup))
        if wait and qos == 1:
            self.expect_id(PUBACK, packet_id)
        if wait and qos == 2:
            self.complete(packet_id)
        return packet_id

    def complete(self, packet_id: int) -> None:
        """The publisher's side of the QoS 2 handshake."""
        self.expect_id(PUBREC, packet_id)
        self.send(packets.answer(PUBREL, packet_id))
        self.expect_id(PUBCOMP, packet_id)

    def take_message(self) -> Message:
        """The next message, not acknowledged."""
        if self.inbox:
            return self.inbox.pop(0)
        first, body = self.next()
        assert first & 0xF0 == PUBLISH, f"expected a message, received {first:#04x} {body!r}"
        return self.read_message(first, body)

    def answer(self, message: Message) -> None:
        """The subscriber's side of the handshake of the message's QoS."""
        if message.packet_id is None:
            return
        self.send(packets.answer(PUBACK if message.qos == 1 else PUBREC, message.packet_id))
        if message.qos == 2:
            self.expect_id(PUBREL, message.packet_id)
            self.send(packets.answer(PUBCOMP, message.packet_id))

    def message(self) -> Message:
        """The next message, acknowledged."""
        message = self.take_message()
        self.answer(message)
        return message

    def until(self, payload: bytes) -> list[Message]:
        """The messages before the one with this payload."""
        found = []
        while (message := self.message()).payload != payload:
            found.append(message)
        return found

    def ping(self) -> None:
        self.send(packets.PING)
        body = self.expect(PINGRESP)
        assert body == b"", f"PINGRESP has a body: {body.hex()}"

    def disconnect(self) -> None:
        self.send(packets.BYE)
        self.expect_closed()


class Mqtt(Client):
    """A client that has sent CONNECT to a node of dev.json: to `mqtts` with a certificate or a context, else to `mqtt`.

    `code` is that of the CONNACK, or None if the server closed without one. `seen[PUBACK]` has the packet IDs of the PUBACKs
    received so far, and likewise for PUBREC, PUBREL and PUBCOMP. Read messages with `receive`, `receive_until` or `collect`.
    """

    def __init__(self, node: Mapping[str, Any], client_id: Text, user: Text | None = None, password: Text | None = None,
                 certificate: tuple[str, str] | None = None, ca: str | None = None, clean: bool = True, keep_alive: int = 600,
                 context: ssl.SSLContext | None = None, will: tuple[Text, Text] | Will | None = None, acknowledge: bool = True,
                 seconds: float = WAIT) -> None:
        if certificate and not context:
            context = certificate_context(ca, certificate)
        super().__init__(node["mqtts" if context else "mqtt"], Login(user, password), context, seconds)
        self.acknowledge, self.present = acknowledge, False
        self.code: int | None = None
        self.seen: dict[int, set[int]] = collections.defaultdict(set)
        with contextlib.suppress(Closed, OSError):
            self.send(packets.connect(client_id, self.login, clean, keep_alive, Will(*will) if will else None))
            first, body = self.next()
            assert first == CONNACK, f"expected CONNACK, received {first:#04x}"
            self.present, self.code = bool(body[0] & 1), body[1]

    def send(self, *some: bytes) -> None:
        """Unlike `Client.send`, raises if the connection is closed."""
        self.socket.sendall(b"".join(some))

    def step(self, seconds: float) -> Packet | None:
        """Reads and handles one packet; None after the timeout."""
        found = self.read(seconds)
        if found is None:
            return None
        first, body = found
        if first & 0xF0 == PUBLISH:
            message = Message.read(first, body)
            if self.acknowledge and message.packet_id is not None:
                self.send(packets.answer(PUBACK if message.qos == 1 else PUBREC, message.packet_id))
            self.inbox.append(message)
        elif first in (PUBACK, PUBREC, PUBREL, PUBCOMP):
            packet_id = packets.read_number(body)
            self.seen[first].add(packet_id)
            if self.acknowledge and first in (PUBREC, PUBREL):
                self.send(packets.answer(PUBREL if first == PUBREC else PUBCOMP, packet_id))
        return found

    def read_until(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Handles packets until the condition holds; False after the timeout."""
        end = time.monotonic() + (self.seconds if seconds is None else seconds)
        while not condition():
            left = end - time.monotonic()
            if left <= 0 or self.step(left) is None:
                return False
        return True

    def wait_for(self, kind: int, seconds: float | None = None, packet_id: int | None = None) -> bytes:
        """Handles packets up to one of this kind (and ID), and returns its body."""
        seconds = self.seconds if seconds is None else seconds
        end = time.monotonic() + seconds
        while found := self.step(max(0.0, end - time.monotonic())):
            first, body = found
            if first & 0xF0 == kind & 0xF0 and (packet_id is None or packets.read_number(body) == packet_id):
                return body
        raise Timeout(f"no packet {kind:#x} within {seconds} s")

    def expect(self, kind: int) -> bytes:
        return self.wait_for(kind)

    def expect_id(self, kind: int, packet_id: int) -> bytes:
        return self.wait_for(kind, packet_id=packet_id)[2:]

    def complete(self, packet_id: int) -> None:
        # `step` sends the PUBREL.
        self.expect_id(PUBCOMP, packet_id)

    def take_messages(self) -> list[Message]:
        """Empties the inbox."""
        taken, self.inbox = self.inbox, []
        return taken

    def receive(self, count: int = 1, seconds: float | None = None) -> list[Message]:
        """All messages, once there are `count` or after the timeout."""
        self.read_until(lambda: len(self.inbox) >= count, seconds)
        return self.take_messages()

    def receive_until(self, payload: Text, seconds: float | None = None) -> list[Message]:
        """All messages, once one has this payload or after the timeout."""
        wanted = packets.encoded(payload)
        self.read_until(lambda: any(message.payload == wanted for message in self.inbox), seconds)
        return self.take_messages()

    def collect(self, least: int = 0, quiet: float = 1.0, seconds: float | None = None) -> list[Message]:
        """All messages, once the server closes or pauses: for `seconds` before the first `least`, for `quiet` after them."""
        def has_more_than(count: int) -> Callable[[], bool]:
            return lambda: len(self.inbox) > count

        with contextlib.suppress(Closed, OSError):
            while self.read_until(has_more_than(len(self.inbox)), quiet if len(self.inbox) >= least else seconds):
                pass
        return self.take_messages()

    def wait_closed(self, seconds: float = WAIT) -> float | None:
        """When the server closed, on the monotonic clock; None if it did not."""
        try:
            self.read_until(lambda: False, seconds)
        except (Closed, OSError):
            self.closed = self.closed or time.monotonic()
        return self.closed

    def disconnect(self, seconds: float = 0.0) -> None:
        """Sends DISCONNECT, gives the server `seconds` to close first, and closes."""
        with contextlib.suppress(OSError):
            self.send(packets.BYE)
        self.wait_closed(seconds)
        self.drop()
