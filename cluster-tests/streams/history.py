"""A stream under test, and its messages in one form for the API and for MQTT."""

import base64
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from support import packets
from support.client5 import Client5
from support.packets import Login, Message, Text
from support.spaces import Space

WAIT = 60.0
MIB = 2**20
# Messages that await their PUBACK at a time.
WINDOW = 50
# The reason codes that `Code` does not name.
IMPLEMENTATION_SPECIFIC, ADMINISTRATIVE_ACTION = 0x83, 0x98


class Record(NamedTuple):
    offset: int
    # Unix microseconds.
    time: int
    topic: str
    payload: bytes

    @classmethod
    def of_json(cls, body: dict[str, Any]) -> "Record":
        message = body["message"]
        time = (datetime.fromisoformat(message["time"]) - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1)
        return cls(int(body.get("offset", 0)), time, message["topic"], base64.b64decode(message.get("payload", "")))

    @classmethod
    def of_properties(cls, user: list[tuple[str, str]], topic: str, payload: bytes) -> "Record":
        (first, time), (second, offset) = user[-2:]
        assert (first, second) == ("ts", "offset"), user
        return cls(int(offset), int(time), topic, payload)

    @classmethod
    def of_message(cls, message: Message) -> "Record":
        return cls.of_properties((message.properties or {})["user"], message.topic, message.payload)


class History:
    """Creates a stream. `fields` are those of the API's JSON."""

    def __init__(self, space: Space, topic_filter: str = "#", name: str = "history", **fields: object) -> None:
        self.space, self.name, self.apis = space, name, space.cluster.apis
        self.path = f"/mainstay/v1/spaces/{space.id}/streams/{name}"
        self.apis[0].good("POST", self.path.rpartition("/")[0], {"name": name, "mqttTopics": [topic_filter], **fields})

    def number(self, field: str) -> int:
        """JSON omits zero, and has 64-bit numbers as strings."""
        return int(self.apis[0].get(self.path).get(field, 0))

    def page(self, start: str = "", node: int = 0, **query: object) -> Any:
        return self.apis[node].get(f"{self.path}/messages", **{"from": start, **query})

    def records(self, start: str = "", node: int = 0, **query: object) -> list[Record]:
        """All pages."""
        found: list[Record] = []
        while True:
            page = self.page(start, node, pageSize=1_000, **query)
            found += map(Record.of_json, page.get("messages", []))
            if not page.get("hasMore"):
                return found
            start = f"offset:{page['nextOffset']}"

    def reader(self, start: str, topic_filter: str = "", login: Login | None = None, node: int = 0, **fields: Any) -> Client5:
        """A subscribed client. `fields` are those of its CONNECT."""
        client = self.space.client5(login or self.space.own, node=node, **fields)
        client.seconds = WAIT
        codes = client.subscribe(f"$stream/{self.name}/{topic_filter}".removesuffix("/"), user=[("stream-offset", start)])
        assert codes == [1], client.response
        return client


def take(reader: Client5, count: int) -> list[Record]:
    return [Record.of_message(reader.message()) for _ in range(count)]


def payloads(records: Iterable[Record | Message]) -> list[bytes]:
    return [record.payload for record in records]


def numbered(count: int, size: int = 0) -> list[bytes]:
    return [(b"%d" % number).ljust(size) for number in range(count)]


def publish(space: Space, topic: str, all_payloads: Sequence[Text], login: Login | None = None) -> None:
    """At QoS 1; waits for every PUBACK."""
    client = space.client(login or space.own, seconds=WAIT)
    for first in range(0, len(all_payloads), WINDOW):
        ids = [client.publish(topic, payload, wait=False) for payload in all_payloads[first : first + WINDOW]]
        for packet_id in ids:
            client.expect_id(packets.PUBACK, packet_id)
    client.disconnect()
