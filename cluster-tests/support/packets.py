"""MQTT 3.1.1 packets as bytes, written from the standard and independent of the product's codec.

A packet is well formed unless its caller gives it a part that is not.
"""

import struct
from typing import NamedTuple

# First bytes, with the flags that table 2.2 asks for.
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT = 0x82, 0x90, 0xA2, 0xB0, 0xC0, 0xD0, 0xE0
PING, BYE = bytes([PINGREQ, 0]), bytes([DISCONNECT, 0])

# Connect flags, section 3.1.2.3.
RESERVED, CLEAN, WILL, WILL_QOS, WILL_RETAIN, PASSWORD, USER = 0x01, 0x02, 0x04, 0x08, 0x20, 0x40, 0x80

Text = str | bytes
# The first byte and the body.
Packet = tuple[int, bytes]


class Will(NamedTuple):
    topic: Text
    payload: Text = b"will"
    qos: int = 0
    retain: bool = False


class Login(NamedTuple):
    user: Text | None
    password: Text | None = None


class Message(NamedTuple):
    """A received PUBLISH."""

    topic: str
    payload: bytes
    qos: int
    retain: bool
    dup: bool
    packet_id: int | None

    @classmethod
    def read(cls, first: int, body: bytes) -> "Message":
        size = 2 + read_number(body)
        topic, rest, qos = body[2:size].decode(), body[size:], first >> 1 & 3
        packet_id, payload = (read_number(rest), rest[2:]) if qos else (None, rest)
        return cls(topic, payload, qos, bool(first & 1), bool(first & 8), packet_id)


def number(value: int) -> bytes:
    return struct.pack("!H", value)


def read_number(data: bytes) -> int:
    """The two-byte integer at the start of the data."""
    return int(struct.unpack_from("!H", data)[0])


def encoded(value: Text) -> bytes:
    """Lone surrogates pass, so that a test can send invalid UTF-8."""
    return value.encode("utf-8", "surrogatepass") if isinstance(value, str) else value


def text(value: Text) -> bytes:
    data = encoded(value)
    return number(len(data)) + data


def packet(first: int, body: bytes) -> bytes:
    length, size = b"", len(body)
    while True:
        size, digit = divmod(size, 128)
        length += bytes([digit | (0x80 if size else 0)])
        if not size:
            return bytes([first]) + length + body


def take(buffer: bytearray) -> Packet | None:
    """Removes the first packet from the buffer, if it is complete."""
    length = 0
    for place in range(1, min(5, len(buffer))):
        length |= (buffer[place] & 0x7F) << 7 * (place - 1)
        if not buffer[place] & 0x80:
            end = place + 1 + length
            if len(buffer) < end:
                return None
            found = buffer[0], bytes(buffer[place + 1:end])
            del buffer[:end]
            return found
    return None


def connect(client_id: Text, login: Login | None = None, clean: bool = True, keep_alive: int = 60, will: Will | None = None,
            name: Text = "MQTT", level: int = 4, flags: int | None = None, more: bytes = b"") -> bytes:
    """`flags` replace those that the fields imply; `more` follows the last field."""
    implied = CLEAN if clean else 0
    fields = text(client_id)
    if will:
        implied |= WILL | will.qos * WILL_QOS | (WILL_RETAIN if will.retain else 0)
        fields += text(will.topic) + text(will.payload)
    for flag, value in zip((USER, PASSWORD), login or Login(None), strict=True):
        if value is not None:
            implied |= flag
            fields += text(value)
    head = text(name) + bytes([level, implied if flags is None else flags]) + number(keep_alive)
    return packet(CONNECT, head + fields + more)


def publish(topic: Text, payload: Text = b"", qos: int = 0, packet_id: int = 1, retain: bool = False, dup: bool = False) -> bytes:
    first = PUBLISH | (8 if dup else 0) | qos << 1 | int(retain)
    return packet(first, text(topic) + (number(packet_id) if qos else b"") + encoded(payload))


def subscribe(packet_id: int, *filters: tuple[Text, int]) -> bytes:
    """Each filter with its QoS."""
    return packet(SUBSCRIBE, number(packet_id) + b"".join(text(name) + bytes([qos]) for name, qos in filters))


def unsubscribe(packet_id: int, *filters: Text) -> bytes:
    return packet(UNSUBSCRIBE, number(packet_id) + b"".join(text(name) for name in filters))


def answer(first: int, packet_id: int) -> bytes:
    """PUBACK, PUBREC, PUBREL or PUBCOMP."""
    return packet(first, number(packet_id))
