"""The MQTT 5 client of the tests. Like `Client`, it sends only what it is told to.

It checks every packet from the server against the standard and against the limits in its own CONNECT. Properties are
keyword arguments, with the names of `properties.py`: `client.connect("id", clean=False, session_expiry=60)`.
"""

import enum
from typing import Any, NamedTuple

from . import packets
from .client import FROM_SERVER, Client
from .packets import CONNACK, DISCONNECT, PUBACK, PUBCOMP, PUBREC, PUBREL, SUBACK, UNSUBACK, Message, Packet, Text
from .properties import TYPES, Reader, varint


class Code(enum.IntEnum):
    """The reason codes of table 2-6 that tests name."""

    SUCCESS = 0x00
    DISCONNECT_WITH_WILL = 0x04
    NO_MATCHING_SUBSCRIBERS = 0x10
    NO_SUBSCRIPTION_EXISTED = 0x11
    UNSPECIFIED_ERROR = 0x80
    MALFORMED_PACKET = 0x81
    PROTOCOL_ERROR = 0x82
    CLIENT_ID_INVALID = 0x85
    BAD_USERNAME_OR_PASSWORD = 0x86
    NOT_AUTHORIZED = 0x87
    SERVER_UNAVAILABLE = 0x88
    SERVER_BUSY = 0x89
    SERVER_SHUTTING_DOWN = 0x8B
    BAD_AUTHENTICATION_METHOD = 0x8C
    KEEP_ALIVE_TIMEOUT = 0x8D
    SESSION_TAKEN_OVER = 0x8E
    TOPIC_FILTER_INVALID = 0x8F
    TOPIC_NAME_INVALID = 0x90
    PACKET_ID_NOT_FOUND = 0x92
    RECEIVE_MAXIMUM_EXCEEDED = 0x93
    TOPIC_ALIAS_INVALID = 0x94
    PACKET_TOO_LARGE = 0x95
    QUOTA_EXCEEDED = 0x97
    USE_ANOTHER_SERVER = 0x9C


# The reason codes and the properties that a server may send, by packet.
CODES = {kind: bytes.fromhex(codes) for kind, codes in {
    CONNACK: "00 80 81 82 83 84 85 86 87 88 89 8a 8c 90 95 97 99 9a 9b 9c 9d 9f",
    PUBACK: "00 10 80 83 87 90 91 97 99",
    PUBREC: "00 10 80 83 87 90 91 97 99",
    PUBREL: "00 92",
    PUBCOMP: "00 92",
    SUBACK: "00 01 02 80 83 87 8f 91 97 9e a1 a2",
    UNSUBACK: "00 11 80 83 87 8f 91",
    DISCONNECT: "00 80 81 82 83 87 89 8b 8d 8e 8f 90 93 94 95 96 97 98 99 9a 9b 9c 9d 9e 9f a0 a1 a2",
}.items()}
IN_RESPONSES = {"reason_string", "user"}
IN_PUBLISH = {
    "payload_format", "message_expiry", "content_type", "response_topic", "correlation_data", "subscription_id", "topic_alias",
    "user",
}
ALSO_IN = {
    CONNACK: {
        "session_expiry", "assigned_client_id", "server_keep_alive", "response_information", "server_reference",
        "receive_maximum", "topic_alias_maximum", "maximum_qos", "retain_available", "maximum_packet_size",
        "wildcards_available", "subscription_ids_available", "shared_subscriptions_available",
    },
    DISCONNECT: {"server_reference"},
}


class Response(NamedTuple):
    """A packet with reason codes. `head` is its packet ID, or the flags of a CONNACK; `size` includes the fixed header."""

    head: int | None
    codes: list[int]
    properties: dict[str, Any]
    size: int


class Client5(Client):
    """`connack` and `response` are the CONNACK and the last packet with a reason code.

    A message has its full topic even if it arrived with only an alias; `abbreviated` counts those.
    """

    from_server = FROM_SERVER | {DISCONNECT}
    connack: Response
    response: Response

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.requested: dict[str, Any] = {}
        self.aliases: dict[int, str] = {}
        self.abbreviated = 0

    def take_packet(self) -> Packet | None:
        before = len(self.buffer)
        found = super().take_packet()
        if not found:
            return None
        (first, body), size = found, before - len(self.buffer)
        assert size == 1 + len(varint(len(body))) + len(body), "the remaining length is not in its shortest form"
        assert size <= self.requested.get("maximum_packet_size", size), f"{first:#04x} has {size} bytes: {self.requested}"
        if first in CODES:
            self.response = self.read_response(first, Reader(body), size)
        return found

    def read_response(self, kind: int, reader: Reader, size: int) -> Response:
        head = None if kind == DISCONNECT else reader.integer(1 if kind == CONNACK else 2)
        if kind in (SUBACK, UNSUBACK):
            properties = reader.properties()
            codes = list(reader.rest)
        else:
            # Except in CONNACK, a packet may end before its properties or its reason code.
            codes = [reader.integer(1) if reader.rest or kind == CONNACK else 0]
            properties = reader.properties() if reader.rest or kind == CONNACK else {}
            assert not reader.rest, f"{reader.rest!r} follows the properties"
        assert codes and all(code in CODES[kind] for code in codes), f"{kind:#04x} has the reason codes {bytes(codes).hex()}"
        assert properties.keys() <= IN_RESPONSES | ALSO_IN.get(kind, set()), f"{kind:#04x} has {properties}"
        if kind not in (CONNACK, DISCONNECT) and not self.requested.get("request_problem_information", 1):
            assert not properties, f"{kind:#04x} has {properties} although Request Problem Information is 0"
        return Response(head, codes, properties, size)

    def read_message(self, first: int, body: bytes) -> Message:
        message = Message.read(first, body, has_properties=True)
        properties = message.properties or {}
        assert properties.keys() <= IN_PUBLISH, f"PUBLISH has {properties}"
        assert message.qos < 3 and message.packet_id != 0 and (message.qos or not message.dup), message
        if (alias := properties.get("topic_alias")) is None:
            assert message.topic, "PUBLISH has neither a topic nor an alias"
            return message
        assert 1 <= alias <= self.requested.get("topic_alias_maximum", 0), f"topic alias {alias}: {self.requested}"
        if message.topic:
            self.aliases[alias] = message.topic
        else:
            assert alias in self.aliases, f"topic alias {alias} was never set"
            self.abbreviated += 1
        return message._replace(topic=self.aliases[alias])

    def expect_response(self, kind: int, packet_id: int) -> Response:
        self.expect_id(kind, packet_id)
        return self.response

    def expect_success(self, kind: int, packet_id: int) -> None:
        response = self.expect_response(kind, packet_id)
        assert response.codes == [Code.SUCCESS], response

    def expect_end(self, kind: int, code: int) -> Response:
        """A CONNACK or DISCONNECT with this code and a reason string, unless a size limit rules it out; then the close."""
        self.expect(kind)
        response = self.response
        assert response.codes == [code] and not response.head, f"expected code {code:#04x}, received {response}"
        assert response.properties.get("reason_string") or "maximum_packet_size" in self.requested, response
        self.expect_closed()
        return response

    def expect_refused(self, code: int) -> None:
        self.expect_end(CONNACK, code)

    def expect_disconnect(self, code: int) -> Response:
        return self.expect_end(DISCONNECT, code)

    def send_connect(self, client_id: Text, **fields: Any) -> None:
        """Takes properties and the fields of `packets.connect`."""
        self.requested = {name: fields.pop(name) for name in list(fields) if name in TYPES}
        self.send(packets.connect(client_id, **{"login": self.login, "properties": self.requested, **fields}))

    def connect(self, client_id: Text, **fields: Any) -> bool:
        """Logs in; returns whether a session was present."""
        self.send_connect(client_id, **fields)
        first, body = self.next()
        assert first == CONNACK, f"expected CONNACK, received {first:#04x} {body!r}"
        self.connack = self.response
        assert self.connack.codes == [Code.SUCCESS] and self.connack.head in (0, 1), self.connack
        return bool(self.connack.head)

    def subscribe(self, *filters: Text | tuple[Text, int], qos: int = 1, **properties: Any) -> list[int]:
        """The codes of the SUBACK. A QoS may be combined with subscription options."""
        packet_id = next(self.ids)
        entries = (one if isinstance(one, tuple) else (one, qos) for one in filters)
        self.send(packets.subscribe(packet_id, *entries, properties=properties))
        return self.expect_response(SUBACK, packet_id).codes

    def unsubscribe(self, *filters: Text, **properties: Any) -> None:
        """The codes of the UNSUBACK are in `response`."""
        packet_id = next(self.ids)
        self.send(packets.unsubscribe(packet_id, *filters, properties=properties))
        self.expect_id(UNSUBACK, packet_id)

    def publish(self, topic: Text, payload: Text = b"", qos: int = 1, retain: bool = False, dup: bool = False,
                wait: bool = True, **properties: Any) -> int:
        """Publishes and, if `wait`, completes the handshake of the QoS, which must succeed. Returns the packet ID."""
        packet_id = next(self.ids)
        self.send(packets.publish(topic, payload, qos, packet_id, retain, dup, properties))
        if wait and qos == 1:
            self.expect_success(PUBACK, packet_id)
        if wait and qos == 2:
            self.complete(packet_id)
        return packet_id

    def try_publish(self, topic: Text, payload: Text = b"", qos: int = 1, retain: bool = False, dup: bool = False,
                    **properties: Any) -> int:
        """The reason code of the PUBACK or PUBREC. Sends no PUBREL."""
        packet_id = self.publish(topic, payload, qos, retain, dup, False, **properties)
        return self.expect_response(PUBACK if qos == 1 else PUBREC, packet_id).codes[0]

    def complete(self, packet_id: int) -> None:
        self.expect_success(PUBREC, packet_id)
        self.send(packets.answer(PUBREL, packet_id))
        self.expect_success(PUBCOMP, packet_id)

    def disconnect(self, code: int = Code.SUCCESS, **properties: Any) -> None:
        self.send(packets.disconnect(code, properties))
        self.expect_closed()
