"""A stream under test, and its messages in one form for the API and for MQTT."""

import base64
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from support import admin, packets
from support.client5 import Client5
from support.packets import Login, Message, Text
from support.polling import until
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

    def positions(self) -> dict[tuple[str, str], int]:
        """The offsets of the stored positions, by name and filter."""
        readers = self.apis[0].get(self.path).get("readers", [])
        return {(one["name"], one.get("filter", "")): int(one.get("offset", 0)) for one in readers}

    def wait_positions(self, expected: dict[tuple[str, str], int]) -> None:
        until(lambda: f"the positions are {expected}, not {self.positions()}", lambda: self.positions() == expected, WAIT, 0.1)

    def position(self, name: str) -> Any:
        """The JSON of the only stored position with this name."""
        (found,) = (one for one in self.apis[0].get(self.path)["readers"] if one["name"] == name)
        return found

    def metric(self, name: str, **labels: str) -> int | None:
        """The value of `mainstay_stream_NAME` with these labels, besides those of the stream."""
        wanted = {"name": self.name, "resource": self.space.id, **labels}
        for line in admin.metrics(self.space.cluster.nodes[0]):
            if line.startswith(f"mainstay_stream_{name}{{") and dict(re.findall(r'(\w+)="([^"]*)"', line)) == wanted:
                return int(line.rpartition(" ")[2])
        return None

    def warnings(self, kind: str) -> list[str]:
        """What `mainstay status` says about its broker or registry."""
        items = self.apis[0].get("/mainstay/v1/attention").get("items", [])
        return [one["description"] for one in items if (one["kind"], one.get("spaceId")) == (kind, self.space.id)]

    def read(self, *arguments: str) -> str:
        """The output of `stream read`, which must succeed."""
        code, output, error = self.space.run("stream", "read", self.name, *arguments)
        assert code == 0, error
        return output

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
            if "since" in page:
                query["since"] = page["since"]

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


def pour(space: Space, topic: str, all_payloads: Sequence[Text]) -> None:
    """At QoS 0, except for the last, whose PUBACK shows that all are stored."""
    client = space.client(space.own, seconds=10 * WAIT)
    for first in range(0, len(all_payloads) - 1, 1_000):
        burst = all_payloads[first : min(first + 1_000, len(all_payloads) - 1)]
        client.send(*(packets.publish(topic, payload) for payload in burst))
    client.publish(topic, all_payloads[-1])
    client.disconnect()


def mosquitto_sub(address: str, login: Login, *flags: str) -> list[str]:
    """The command, for QoS 1."""
    host, port = address.rsplit(":", 1)
    return ["mosquitto_sub", "-h", host, "-p", port, "-u", str(login.user), "-P", str(login.password), "-q", "1", *flags]


def wait_logged(space: Space, client_id: str, pattern: str) -> None:
    def log() -> str:
        return space.run("logs", "--client-id", client_id)[1]

    until(lambda: f"the log has {pattern!r}: {log()}", lambda: re.search(pattern, log()), WAIT, 0.3)
