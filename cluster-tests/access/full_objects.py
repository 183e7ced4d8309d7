"""Objects of every kind with all their fields set, for the tests that change one field and compare the others."""

import base64
import contextlib
import hashlib
import socket
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped]
from google.protobuf import descriptor_pool, json_format, message_factory  # type: ignore[import-untyped]
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (  # type: ignore[import-untyped]
    ProtoReflectionDescriptorDatabase,
)

from support import pki
from support.cluster import Cluster
from support.spaces import Space, unique

ACCESS, INTEGRATIONS, STREAMS = (f"mainstay.v1.{name}Service" for name in ("Access", "Integration", "Stream"))
BROKERS = "yandex.cloud.iot.broker.v1.BrokerService"
REGISTRIES, DEVICES = (f"yandex.cloud.iot.devices.v1.{name}Service" for name in ("Registry", "Device"))
MASK = "***"
WAIT = 60

# By their paths, such as `jwt.audience`. A list or a map is one value.
type Fields = dict[str, Any]
# Two values of each field. An object is created with the first, which is never the field's default.
type Pairs = dict[str, tuple[Any, Any]]


class Grpc:
    """Calls any method of a node, by the descriptors that the node serves."""

    def __init__(self, cluster: Cluster, channel: grpc.Channel) -> None:
        self.channel, self.token = channel, cluster.token
        database = ProtoReflectionDescriptorDatabase(channel)
        pool = descriptor_pool.DescriptorPool(database)
        services = [pool.FindServiceByName(name) for name in database.get_services() if not name.startswith("grpc.")]
        self.methods = {method.full_name: method for service in services for method in service.methods}

    def call(self, name: str, fields: Fields, mask: list[str] | None = None) -> Any:
        method = self.methods[name]
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        message = json_format.ParseDict(nested(fields), request())
        if mask:
            message.update_mask.paths.extend(mask)
        stub = self.channel.unary_unary("/{}/{}".format(*name.rsplit(".", 1)), request.SerializeToString, response.FromString)
        return stub(message, metadata=[("authorization", f"Bearer {self.token}")], timeout=WAIT)


@dataclass
class FullObject:
    api: Grpc
    method: str
    # The fields of a request that select the object.
    key: Fields
    pairs: Pairs
    # The method and request that show it, and the list in the response that has only this object.
    reader: tuple[str, Fields, str]
    # The message of a request to which paths are relative, with a dot.
    prefix: str = ""
    # The options of a command that select it.
    selector: list[str] = field(default_factory=list)

    def write(self, fields: Fields, mask: list[str] | None) -> None:
        self.api.call(self.method, self.key | {self.prefix + path: value for path, value in fields.items()}, mask)

    def reset(self) -> Fields:
        self.write({path: first for path, (first, _) in self.pairs.items()}, list(self.pairs))
        return self.read()

    def read(self) -> Fields:
        method, request, items = self.reader
        response = self.api.call(method, request)
        shown = flattened(getattr(response, items)[0] if items else response)
        return {path.removeprefix(self.prefix): value for path, value in shown.items()}

    def changed_since(self, before: Fields) -> set[str]:
        after = self.read()
        return {path for path in before | after if before.get(path) != after.get(path)}


def nested(fields: Fields) -> dict[str, Any]:
    message: dict[str, Any] = {}
    for path, value in fields.items():
        *parents, name = path.split(".")
        inner = message
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[name] = value
    return message


def has_parts(descriptor: Any) -> bool:
    inner = descriptor.message_type
    return inner is not None and not descriptor.is_repeated and inner.file.package != "google.protobuf"


def flattened(message: Any) -> Fields:
    fields: Fields = {}
    for descriptor, value in message.ListFields():
        if has_parts(descriptor):
            fields |= within(descriptor.name, flattened(value))
        else:
            fields[descriptor.name] = dict(value) if isinstance(value, Mapping) else str(value)
    return fields


def within(parent: str, fields: Fields) -> Fields:
    return {f"{parent}.{path}": value for path, value in fields.items()}


def texts(*paths: str) -> Pairs:
    return dict.fromkeys(paths, ("one", "two"))


def switches(*paths: str) -> Pairs:
    return dict.fromkeys(paths, (True, False))


def password_hash(password: bytes) -> str:
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", password, salt, 101)
    return f"$7$101${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


RULES = ([{"effect": "DENY", "action": "ALL", "filter": "one/#"}], [{"effect": "DENY", "action": "ALL", "filter": "two/#"}])
ROLES = (["readonly"], ["readwrite"])
TOPICS = (["one/#"], ["two/#"])
HEADERS = ({"x-one": "1"}, {"x-two": "2"})
LABELS = ({"mainstay-on-denied": "ignore", "team": "one"}, {"team": "two"})
DELIVERY: Pairs = within(
    "delivery",
    {
        "batch_size": (5, 6),
        "batch_cutoff": ("2s", "3s"),
        "retry_attempts": (5, 6),
        "retry_interval": ("60s", "70s"),
        "backlog_bytes": (2 << 20, 3 << 20),
        "full_backlog": ("DROP_OLDEST", "HOLD_PUBLISHERS"),
    },
)
KINDS = [
    "broker",
    "broker with a log folder",
    "registry",
    "registry with a log folder",
    "device",
    "device login",
    "user",
    "role",
    "route",
    "route for any login",
    "stream",
    "connection",
    "issuer of certificates",
    "issuer of devices",
    "issuer of JWTs",
    "issuer by HTTP",
    "issuer by HTTP with a token",
    "issuer by MQTT",
    "webhook",
    "webhook with a token",
    "Kafka",
    "PostgreSQL",
    "bridge",
]


class Factory:
    """Creates the objects of `KINDS`. Their servers are at two ports that the test holds and that accept no connection."""

    def __init__(self, cluster: Cluster, api: Grpc, ports: list[int], directory: Path) -> None:
        self.cluster, self.api, self.directory = cluster, api, directory
        self.servers = [f"127.0.0.1:{port}" for port in ports]
        self.ca, self.other_ca = pki.root(directory, "CN=One"), pki.root(directory, "CN=Two")
        self.client = self.ca.issue("CN=client")
        self.cas = (self.ca.pem().decode(), self.other_ca.pem().decode())
        certificate, key = (Path(file).read_text() for file in self.client.files())
        self.tls: Pairs = within(
            "tls",
            {
                "ca_certificate": self.cas,
                "client_certificate": (certificate, certificate + self.cas[0]),
                "client_key": (key, key),
            },
        )

    @contextlib.contextmanager
    def create(self, kind: str) -> Iterator[FullObject]:
        is_in_registry = kind.startswith(("registry", "device")) or kind == "issuer of devices"
        space = Space(self.cluster, "registry" if is_in_registry else "broker")
        if kind.startswith(("broker", "registry", "device")):
            one = self.resource(kind, space)
        elif kind.startswith(("user", "role", "route", "issuer")):
            one = self.access(kind, space)
        else:
            one = self.consumer(kind, space)
        one.reset()
        yield one
        if not is_in_registry:
            self.api.call(f"{BROKERS}.Delete", {"broker_id": space.id})

    def urls(self, template: str) -> tuple[str, str]:
        return template.format(self.servers[0]), template.format(self.servers[1])

    def resource(self, kind: str, space: Space) -> FullObject:
        pairs: Pairs = {"name": (unique("one"), unique("two")), "labels": LABELS} | texts("description")
        if kind.startswith("device"):
            device = self.cluster.apis[0].device(space.id, "meter")["id"]
            key, selector = {"device_id": device}, ["--id", device]
            if kind == "device login":
                reader = (f"{ACCESS}.GetDeviceLogin", key, "")
                return FullObject(
                    self.api, f"{ACCESS}.UpdateDeviceLogin", key, texts("name") | switches("disabled"), reader, "", selector
                )
            pairs["topic_aliases"] = ({"one": "$devices/{id}/events"}, {"two": "$devices/{id}/events"})
            return FullObject(self.api, f"{DEVICES}.Update", key, pairs, (f"{DEVICES}.Get", key, ""), "", selector)
        destination = texts("folder_id" if kind.endswith("log folder") else "log_group_id")
        pairs |= within("log_options", {"min_level": ("WARN", "ERROR")} | switches("disabled") | destination)
        service, key = (
            (BROKERS, {"broker_id": space.id}) if kind.startswith("broker") else (REGISTRIES, {"registry_id": space.id})
        )
        return FullObject(self.api, f"{service}.Update", key, pairs, (f"{service}.Get", key, ""), "", ["--id", space.id])

    def access(self, kind: str, space: Space) -> FullObject:
        key, selector = {"space_id": space.id, "name": "one"}, ["one", *space.flags]
        pairs = texts("description")
        if kind == "user":
            key = {"user_id": space.cli("user", "add", "one", "--no-password")["id"]}
            pairs |= (
                texts("name")
                | switches("disabled")
                | {
                    "rules": RULES,
                    "roles": ROLES,
                    "attributes": ({"site": "one"}, {"site": "two"}),
                    "passwords": ([{"hash": password_hash(b"one")}], [{"hash": password_hash(b"two")}]),
                }
            )
            return FullObject(self.api, f"{ACCESS}.UpdateUser", key, pairs, (f"{ACCESS}.GetUser", key, ""), "user.", selector)
        if kind == "role":
            limits = dict.fromkeys(["max_connections", "messages_per_second", "bytes_per_second"], (5, 6))
            pairs |= {"rules": RULES} | within("limits", limits)
            return FullObject(self.api, f"{ACCESS}.SetRole", key, pairs, (f"{ACCESS}.GetRole", key, ""), "", selector)
        if kind.startswith("route"):
            # Server names come first in the list of routes.
            key, selector = {"space_id": space.id, "server_name": "one.test"}, ["--server-name", "one.test"]
            pairs = switches("allow_any_login" if kind == "route for any login" else "allow_anonymous")
            return FullObject(self.api, f"{ACCESS}.SetRoute", key, pairs, (f"{ACCESS}.ListRoutes", {}, "routes"), "", selector)
        pairs |= {"create_limit": (5, 6)} | switches("strict_attributes") | self.trust(kind)
        if kind != "issuer of devices":
            pairs["roles"] = ROLES
        return FullObject(self.api, f"{ACCESS}.SetIssuer", key, pairs, (f"{ACCESS}.GetIssuer", key, ""), "spec.", selector)

    def trust(self, kind: str) -> Pairs:
        ca = within("ca", {"certificates": self.cas} | switches("ignore_dates"))
        fields: Pairs = {"login_field": ("o", "ou"), "attribute_fields": ({"site": "o"}, {"site": "ou"})}
        service = self.tls | {"timeout": ("2s", "3s")} | switches("allow_slash_in_names")
        match kind:
            case "issuer of certificates":
                return ca | fields
            case "issuer of devices":
                return ca | switches("devices")
            case "issuer of JWTs":
                keys = tuple([{"public_key": text}, {"secret": "c2VjcmV0" * 6}] for text in self.cas)
                claims = texts("issuer", "audience", "audience_claim", "acl_claim")
                return fields | within(
                    "jwt", {"keys": keys, "jwks_url": self.urls("https://{}/keys"), "jwks_ca": self.cas} | claims
                )
            case "issuer by MQTT":
                return within("mqtt", service | {"url": self.urls("mqtts://{}")})
        return {"login_field": ("clientid", "username")} | within(
            "http",
            service
            | self.http(kind)
            | {
                "request": ("POST_FORM", "GET"),
                "reply": ("JSON", "TEXT"),
                "cache": ("5s", "6s"),
                "cache_on_error": ("5s", "6s"),
                "fields": tuple({name: "${username} ${password} ${clientid}"} for name in ("one", "two")),
            },
        )

    def http(self, kind: str) -> Pairs:
        login = texts("bearer_token") if kind.endswith("with a token") else texts("username", "password")
        return {"url": self.urls("https://{}/path"), "headers": HEADERS} | login

    def consumer(self, kind: str, space: Space) -> FullObject:
        pairs = texts("description") | {"mqtt_topics": TOPICS}
        kafka = (
            self.tls
            | texts("username", "password")
            | switches("disable_idempotence", "allow_plaintext")
            | {
                "bootstrap_servers": (self.servers[:1], self.servers[1:]),
                "format": ("RAW", "JSON"),
                "sasl_mechanism": ("PLAIN", "SCRAM_SHA_256"),
                "max_request_bytes": (20_000, 30_000),
            }
        )
        if kind == "stream":
            key = {"space_id": space.id, "name": "one"}
            self.api.call(f"{STREAMS}.Create", key | {"mqtt_topics": ["#"], "max_age": "60s"})
            pairs |= {"max_age": ("3600s", "7200s"), "max_bytes": (8 << 20, 9 << 20)}
            return FullObject(self.api, f"{STREAMS}.Update", key, pairs, (f"{STREAMS}.Get", key, ""), "", ["one", *space.flags])
        if kind == "connection":
            folder = {"folder_id": unique("folder")}
            return FullObject(
                self.api,
                f"{INTEGRATIONS}.SetStreamConnection",
                folder | {"database": "one"},
                within("kafka", kafka) | DELIVERY,
                (f"{INTEGRATIONS}.ListStreamConnections", folder, "connections"),
                "",
                ["--database", "one", "--folder-id", folder["folder_id"]],
            )
        targets = {
            "webhook": within("webhook", self.tls | self.http(kind) | texts("signing_secret") | {"format": ("PLAIN", "ARRAY")}),
            "Kafka": within("kafka", kafka | texts("topic")),
            "PostgreSQL": within(
                "postgres",
                self.tls
                | texts("table", "password")
                | {
                    "url": self.urls("postgres://user@{}/db?sslmode=verify-full"),
                    "columns": (["one"], ["two"]),
                },
            ),
            "bridge": within(
                "mqtt",
                self.tls
                | texts("client_id", "username", "password")
                | {
                    "url": self.urls("mqtts://{}"),
                    "inbound_topics": (["one/in/1"], ["one/in/2"]),
                    "local_prefix": ("one/", "one/in/"),
                    "remote_prefix": ("one/", "two/"),
                    "max_messages_per_second": (5, 6),
                },
            ),
        }
        pairs |= texts("name") | switches("connection_events") | DELIVERY | within("target", targets[kind.split()[0]])
        pairs |= {"mqtt_topics": (["one/in/a"], ["one/in/b"]), "transform": (".payload = 1", ".payload = 2")}
        if kind == "bridge":
            del pairs["connection_events"]
        self.api.call(f"{INTEGRATIONS}.Create", {"broker_id": space.id} | {path: first for path, (first, _) in pairs.items()})
        (created,) = self.api.call(f"{INTEGRATIONS}.List", {"broker_id": space.id}).integrations
        key = {"integration_id": created.id}
        return FullObject(
            self.api, f"{INTEGRATIONS}.Update", key, pairs, (f"{INTEGRATIONS}.Get", key, ""), "", ["--id", created.id]
        )


@contextlib.contextmanager
def factory_of(cluster: Cluster) -> Iterator[Factory]:
    credentials = grpc.ssl_channel_credentials(Path(cluster.ca).read_bytes())
    with (
        grpc.secure_channel(cluster.nodes[0]["api"], credentials, [("grpc.enable_http_proxy", 0)]) as channel,
        socket.socket() as first,
        socket.socket() as second,
    ):
        first.bind(("127.0.0.1", 0))
        second.bind(("127.0.0.1", 0))
        yield Factory(cluster, Grpc(cluster, channel), [one.getsockname()[1] for one in (first, second)], cluster.folder)
