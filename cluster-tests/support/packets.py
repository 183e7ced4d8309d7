"""MQTT packets as bytes, written from the standards and independent of the product's codec.

A packet is well formed unless its caller gives it a part that is not. It has the format of MQTT 5 if it is given
`properties`, even empty ones, and otherwise that of 3.1.1 and 3.1.
"""

import struct
from typing import Any, NamedTuple

from .properties import Properties, Reader, varint, with_length
from .properties import encoded as encoded
from .properties import text as text

# First bytes, with the flags that table 2.2 asks for.
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT = 0x82, 0x90, 0xA2, 0xB0, 0xC0, 0xD0, 0xE0
AUTH = 0xF0
PING, BYE = bytes([PINGREQ, 0]), bytes([DISCONNECT, 0])

# Connect flags, section 3.1.2.3.
RESERVED, CLEAN, WILL, WILL_QOS, WILL_RETAIN, PASSWORD, USER = 0x01, 0x02, 0x04, 0x08, 0x20, 0x40, 0x80
# Subscription options of MQTT 5, which are combined with the QoS.
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20
# The arguments of `connect` for MQTT 3.1, and the bit of the protocol level that Mosquitto's bridges set.
V3_1: dict[str, Any] = {"name": "MQIsdp", "level": 3}
BRIDGE = 0x80

Text = str | bytes
# The first byte and the body.
Packet = tuple[int, bytes]


class Will(NamedTuple):
    topic: Text
    payload: Text = b"will"
    qos: int = 0
    retain: bool = False
    properties: Properties = b""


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
    # None before MQTT 5.
    properties: dict[str, Any] | None = None

    @classmethod
    def read(cls, first: int, body: bytes, has_properties: bool = False) -> "Message":
        reader, qos = Reader(body), first >> 1 & 3
        topic = reader.text()
        packet_id = reader.integer(2) if qos else None
        properties = reader.properties() if has_properties else None
        return cls(topic, reader.rest, qos, bool(first & 1), bool(first & 8), packet_id, properties)


def number(value: int) -> bytes:
    return struct.pack("!H", value)


def read_number(data: bytes) -> int:
    """The two-byte integer at the start of the data."""
    return int(struct.unpack_from("!H", data)[0])


def packet(first: int, body: bytes) -> bytes:
    return bytes([first]) + varint(len(body)) + body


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


def connect(client_id: Text, login: Login | None = None, clean: bool = True, keep_alive: int = 600, will: Will | None = None,
            name: Text = "MQTT", level: int | None = None, flags: int | None = None, more: bytes = b"",
            properties: Properties | None = None) -> bytes:
    """`level` and `flags` replace those that the fields imply; `more` follows the last field."""
    implied = CLEAN if clean else 0
    fields = with_length(properties) + text(client_id)
    if will:
        implied |= WILL | will.qos * WILL_QOS | (WILL_RETAIN if will.retain else 0)
        fields += with_length(None if properties is None else will.properties) + text(will.topic) + text(will.payload)
    for flag, value in zip((USER, PASSWORD), login or Login(None), strict=True):
        if value is not None:
            implied |= flag
            fields += text(value)
    if level is None:
        level = 4 if properties is None else 5
    head = text(name) + bytes([level, implied if flags is None else flags]) + number(keep_alive)
    return packet(CONNECT, head + fields + more)


def publish(topic: Text, payload: Text = b"", qos: int = 0, packet_id: int = 1, retain: bool = False, dup: bool = False,
            properties: Properties | None = None) -> bytes:
    first = PUBLISH | (8 if dup else 0) | qos << 1 | int(retain)
    return packet(first, text(topic) + (number(packet_id) if qos else b"") + with_length(properties) + encoded(payload))


def subscribe(packet_id: int, *filters: tuple[Text, int], properties: Properties | None = None) -> bytes:
    """Each filter with its QoS and options."""
    entries = b"".join(text(name) + bytes([options]) for name, options in filters)
    return packet(SUBSCRIBE, number(packet_id) + with_length(properties) + entries)


def unsubscribe(packet_id: int, *filters: Text, properties: Properties | None = None) -> bytes:
    return packet(UNSUBSCRIBE, number(packet_id) + with_length(properties) + b"".join(text(name) for name in filters))


def answer(first: int, packet_id: int, code: int | None = None, properties: Properties | None = None) -> bytes:
    """PUBACK, PUBREC, PUBREL or PUBCOMP. In MQTT 5 a reason code may follow, and properties after that."""
    return packet(first, number(packet_id) + (b"" if code is None else bytes([code])) + with_length(properties))


def disconnect(code: int, properties: Properties | None = None) -> bytes:
    """The DISCONNECT of MQTT 5; `BYE` is the normal one of every version."""
    return packet(DISCONNECT, bytes([code]) + with_length(properties))
