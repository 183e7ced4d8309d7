"""What the node's log and `mainstay logs` say of listeners, users and failed handshakes."""

import contextlib
import json
import signal
import ssl
from collections.abc import Iterator
from typing import Any

import pytest

from support import packets
from support.client import Client
from support.cluster import Cluster, time_limit
from support.framed import upgrade_request
from support.polling import until
from support.spaces import PASSWORD, Space


@pytest.fixture
def broker(cluster: Cluster) -> Iterator[Space]:
    with Space(cluster) as space:
        yield space


def log_lines(cluster: Cluster, message: str, **fields: str) -> list[dict[str, Any]]:
    """Waits for at least one line of the node's log."""

    def find() -> list[dict[str, Any]]:
        texts = [text for text in cluster.output().splitlines() if f'"message":"{message}"' in text and text.endswith("}")]
        lines = [json.loads(text[text.index("{"):]) for text in texts]
        return [line for line in lines if line.items() >= fields.items()]

    return until(lambda: f"{message} {fields} in {cluster.tail()}", find, time_limit(1))


def test_each_listener_is_logged_at_startup(cluster: Cluster) -> None:
    for name, scheme in {"mqtt": "mqtt", "mqtts": "mqtts", "ws": "ws", "wss": "wss", "api": "https", "admin": "http"}.items():
        port = cluster.nodes[0][name].rsplit(":", 1)[1]
        assert len(log_lines(cluster, "listening", url=f"{scheme}://127.0.0.1:{port}")) == 1
    log_lines(cluster, "listening", listener="cluster", address=cluster.nodes[0]["peer"])


def test_lines_name_a_known_user_and_never_an_unknown_one(cluster: Cluster, broker: Space) -> None:
    alice = broker.user("alice", "--role", "readonly")
    client = broker.client(alice, "laptop")
    log_lines(cluster, "connected", client_id="laptop", user="alice")
    client.publish("secret/door", wait=False)
    (closed,) = log_lines(cluster, "connection closed by the node", client_id="laptop", user="alice")
    assert (closed["why"], closed["topic"]) == ("not_authorized", "secret/door")

    broker.connect(broker.login("alice", "wrong"), "typo")
    log_lines(cluster, "connection refused", client_id="typo", user="alice", cause="wrong password for alice")
    for client_id, login, hint in [
        ("case", broker.login("Alice "), "differs from the user alice"),
        ("swapped", broker.login(PASSWORD, "alice"), "may be swapped"),
        ("stranger", broker.login(PASSWORD), f"the broker {broker.name} has no such user"),
        ("unrouted", packets.Login(PASSWORD, "x"), "no route"),
    ]:
        broker.connect(login, client_id)
        (line,) = log_lines(cluster, "connection refused", client_id=client_id, cause="unknown user name")
        assert hint in line["remedy"] and "user" not in line
    assert PASSWORD not in cluster.output()


@pytest.mark.parametrize("problem, cause, remedy", [
    ("rsa", "key type (ECDSA)", "--key-type rsa"),
    ("untrusted", "rejected the server certificate", "trusts the CA"),
])
def test_a_failed_handshake_has_cause_and_remedy(cluster: Cluster, problem: str, cause: str, remedy: str) -> None:
    context = ssl.create_default_context(cafile=cluster.ca if problem == "rsa" else None)
    if problem == "rsa":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-RSA-AES128-GCM-SHA256")

    # Other tests may have used up this second's lines.
    def fail() -> list[dict[str, Any]]:
        with pytest.raises(ssl.SSLError):
            Client(cluster.nodes[0]["mqtts"], context=context)
        return [line for line in log_lines(cluster, "connection refused", why="tls_error") if cause in line["cause"]]

    assert remedy in until(cluster.tail, fail, time_limit(1), 0.5)[0]["remedy"]


@pytest.mark.parametrize("listener, data, remedy", [
    ("mqtts", packets.connect("plain", None), "enable TLS in the client"),
    ("mqtt", b"\x16\x03\x01\x00\x00", "the client uses TLS"),
    ("mqtt", upgrade_request(), "connect it to the listener ws or wss"),
    ("ws", packets.connect("plain", None), "does not use WebSocket"),
])
def test_a_client_at_the_wrong_listener_gets_a_remedy(cluster: Cluster, listener: str, data: bytes, remedy: str) -> None:
    def fail() -> bool:
        client = Client(cluster.nodes[0][listener])
        with contextlib.closing(client.socket):
            client.send(data)
            client.socket.recv(1)
        return remedy in cluster.output()

    until(cluster.tail, fail, time_limit(1), 0.3)


def test_logs_selects_a_user_or_a_client(broker: Space) -> None:
    alice, other = broker.user("alice"), broker.user('al"ice')
    for login, client_id in (alice, "phone"), (alice, "phone-2"), (other, "phone"), (other, 'x", user: "alice'):
        broker.client(login, client_id).disconnect()

    def entries(*flags: str) -> list[str]:
        code, out, err = broker.run("logs", *flags)
        assert (code, err) == (0, "")
        return out.splitlines()

    until("all entries", lambda: len(entries()) == 8, time_limit(1), 0.2)
    assert len(entries("--user", "alice")) == len(entries("--user", 'al"ice')) == len(entries("--client-id", "phone")) == 4
    connected, disconnected = entries("--user", "alice", "--client-id", "phone")
    assert "connected, by password, address: " in connected
    assert disconnected.endswith('disconnected: client disconnected, clientID: "phone", user: "alice"')


def test_logs_warns_when_the_part_of_a_node_is_missing(three_nodes: Cluster) -> None:
    with Space(three_nodes, "registry") as registry:
        device = registry.device()
        down = 1 if three_nodes.leader() == 2 else 2
        registry.client(device, node=down)
        three_nodes.end_node(down, signal.SIGKILL)
        code, out, err = three_nodes.run("iot", "device", "logs", str(device.user))
    assert (code, out) == (0, "") and "may be incomplete" in err and f"n{down}" in err, err
