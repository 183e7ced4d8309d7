"""Where the messages of integrations come from: a new registry or broker, and its clients."""

import contextlib
import itertools
from collections.abc import Iterable
from typing import Any, Self

from integration import WAIT, Integration
from support import packets
from support.api import Api
from support.client import Client, Mqtt
from support.cluster import Cluster
from support.packets import Login, Text

PASSWORD = "Integration-password-1"
# Messages that await their PUBACK at a time.
WINDOW = 50

_numbers = itertools.count(1)


class Source:
    """A registry or broker. As a context manager it closes its clients and deletes its integrations."""

    def __init__(self, cluster: Cluster, kind: str, source_id: str) -> None:
        self.cluster, self.id, self.login = cluster, source_id, Login(source_id, PASSWORD)
        self.flags, self.field = [f"--{kind}-id", source_id], f"{kind}Id"
        self.clients: list[Client] = []
        self.integrations: list[Integration] = []

    def integration(self, *flags: str, name: str | None = None) -> Integration:
        """Runs `iot integration create` with these flags, and with those for the name and the source."""
        created = self.cluster.iot("integration", "create", "--name", name or unique("integration"), *self.flags, *flags)
        self.integrations.append(Integration(self.cluster, created["id"]))
        return self.integrations[-1]

    def client(self, client_id: str | None = None, login: Login | None = None, node: int = 0, **options: Any) -> Mqtt:
        """A connected client; by default it logs in as the registry or broker. The options are those of `Mqtt`."""
        user, password = login or self.login
        client = Mqtt(self.cluster.nodes[node], client_id or unique("client"), user, password, **{"seconds": WAIT, **options})
        self.clients.append(client)
        assert client.code == 0, f"{user!r} was refused with code {client.code}"
        return client

    def publish(self, topic: str, payloads: Iterable[Text], login: Login | None = None, node: int = 0) -> None:
        """Connects, publishes at QoS 1, waits for every PUBACK and disconnects."""
        client, remaining = self.client(login=login, node=node), iter(payloads)
        while window := list(itertools.islice(remaining, WINDOW)):
            client.send(*(packets.publish(topic, payload, 1, packet_id) for packet_id, payload in enumerate(window, 1)))
            for packet_id in range(1, len(window) + 1):
                client.expect_id(packets.PUBACK, packet_id)
        client.disconnect()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.clients:
            client.drop()
        # They would go on calling a closed target. The test may have deleted them, or stopped the node.
        for integration in self.integrations:
            with contextlib.suppress(OSError):
                new_api(self.cluster).call("DELETE", integration.path)


class Broker(Source):
    def __init__(self, cluster: Cluster, **fields: object) -> None:
        created = new_api(cluster).broker(cluster.folder_id, unique("broker"), password=PASSWORD, **fields)
        super().__init__(cluster, "broker", created["id"])


class Registry(Source):
    def __init__(self, cluster: Cluster, **fields: object) -> None:
        created = new_api(cluster).registry(cluster.folder_id, unique("registry"), password=PASSWORD, **fields)
        super().__init__(cluster, "registry", created["id"])

    def device(self) -> "Device":
        return Device(self, new_api(self.cluster).device(self.id, unique("device"), password=PASSWORD)["id"])


class Device:
    def __init__(self, registry: Registry, device_id: str) -> None:
        self.registry, self.id, self.login = registry, device_id, Login(device_id, PASSWORD)
        self.topic = f"$devices/{device_id}/events"

    def client(self, client_id: str | None = None, node: int = 0, **options: Any) -> Mqtt:
        return self.registry.client(client_id, self.login, node, **options)

    def publish(self, payloads: Iterable[Text], node: int = 0) -> None:
        """As `Source.publish`, to `topic`."""
        self.registry.publish(self.topic, payloads, self.login, node)


def unique(prefix: str) -> str:
    return f"{prefix}-{next(_numbers)}"


def new_api(cluster: Cluster, node: int = 0) -> Api:
    """A connection of `Cluster.apis` may have ended with its node."""
    return Api(cluster.nodes[node]["api"], cluster.token, cluster.ca)
