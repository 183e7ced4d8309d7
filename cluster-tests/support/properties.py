"""Properties of MQTT 5 (section 2.2.2), written from the standard and independent of the product's codec.

They are a mapping from the names below to values. `user` is a list of pairs, and `subscription_id` a list of numbers.
"""

from collections.abc import Mapping
from typing import Any

# Bytes are sent as they are, so that a test can send invalid properties.
Properties = Mapping[str, Any] | bytes

# Table 2-4. The type of an integer is its size in bytes.
TYPES: dict[str, tuple[int, int | str]] = {
    "payload_format": (0x01, 1),
    "message_expiry": (0x02, 4),
    "content_type": (0x03, "text"),
    "response_topic": (0x08, "text"),
    "correlation_data": (0x09, "binary"),
    "subscription_id": (0x0B, "varint"),
    "session_expiry": (0x11, 4),
    "assigned_client_id": (0x12, "text"),
    "server_keep_alive": (0x13, 2),
    "authentication_method": (0x15, "text"),
    "authentication_data": (0x16, "binary"),
    "request_problem_information": (0x17, 1),
    "will_delay": (0x18, 4),
    "request_response_information": (0x19, 1),
    "response_information": (0x1A, "text"),
    "server_reference": (0x1C, "text"),
    "reason_string": (0x1F, "text"),
    "receive_maximum": (0x21, 2),
    "topic_alias_maximum": (0x22, 2),
    "topic_alias": (0x23, 2),
    "maximum_qos": (0x24, 1),
    "retain_available": (0x25, 1),
    "user": (0x26, "pair"),
    "maximum_packet_size": (0x27, 4),
    "wildcards_available": (0x28, 1),
    "subscription_ids_available": (0x29, 1),
    "shared_subscriptions_available": (0x2A, 1),
}
NAMES = {identifier: name for name, (identifier, _) in TYPES.items()}
REPEATABLE = {"user", "subscription_id"}


def encoded(value: str | bytes) -> bytes:
    """Lone surrogates pass, so that a test can send invalid UTF-8."""
    return value.encode("utf-8", "surrogatepass") if isinstance(value, str) else value


def text(value: str | bytes) -> bytes:
    data = encoded(value)
    return len(data).to_bytes(2, "big") + data


def varint(value: int) -> bytes:
    data = b""
    while True:
        value, digit = divmod(value, 128)
        data += bytes([digit | (0x80 if value else 0)])
        if not value:
            return data


def encode(properties: Properties) -> bytes:
    """The properties without their length. A list repeats its property."""
    if isinstance(properties, bytes):
        return properties
    data = b""
    for name, values in properties.items():
        identifier, kind = TYPES[name]
        for value in values if isinstance(values, list) else [values]:
            data += bytes([identifier])
            if isinstance(kind, int):
                data += value.to_bytes(kind, "big")
            elif kind == "varint":
                data += varint(value)
            else:
                data += b"".join(map(text, value if kind == "pair" else [value]))
    return data


def with_length(properties: Properties | None) -> bytes:
    """The properties as a packet has them. None, for versions before 5, gives nothing."""
    if properties is None:
        return b""
    data = encode(properties)
    return varint(len(data)) + data


class Reader:
    """Reads the fields of a packet, and fails on a malformed one. `rest` has not been read."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, size: int) -> bytes:
        assert size <= len(self.rest), f"a field of {size} bytes has only {len(self.rest)}"
        taken, self.rest = self.rest[:size], self.rest[size:]
        return taken

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def varint(self) -> int:
        data = self.take(1)
        while data[-1] & 0x80:
            data += self.take(1)
        value = sum((digit & 0x7F) << 7 * place for place, digit in enumerate(data))
        assert len(data) <= 4 and data == varint(value), f"{data.hex()} is not a variable byte integer in its shortest form"
        return value

    def binary(self) -> bytes:
        return self.take(self.integer(2))

    def text(self) -> str:
        value = self.binary().decode()
        assert "\0" not in value, f"U+0000 in {value!r}"
        return value

    def pair(self) -> tuple[str, str]:
        return self.text(), self.text()

    def properties(self) -> dict[str, Any]:
        reader = Reader(self.take(self.varint()))
        found: dict[str, Any] = {}
        while reader.rest:
            name = NAMES[reader.varint()]
            kind = TYPES[name][1]
            value = reader.integer(kind) if isinstance(kind, int) else getattr(reader, kind)()
            if name in REPEATABLE:
                found.setdefault(name, []).append(value)
            else:
                assert name not in found, f"property {name} is repeated"
                found[name] = value
        return found
