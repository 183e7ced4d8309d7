"""Which listeners request a client certificate, and the path and memory of a request for a WebSocket."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from support import pki
from support.client import Client, certificate_context
from support.cluster import Cluster, binary, time_limit
from support.framed import Framed, upgrade_request
from support.packets import Login
from support.polling import until
from support.released import VERSIONS, released_binary
from support.spaces import Space

REQUESTING = "requesting client certificates, since"


def requests_certificate(cluster: Cluster, listener: str) -> bool:
    command = ["openssl", "s_client", "-connect", cluster.nodes[0][listener], "-msg"]
    done = subprocess.run(command, input="", capture_output=True, text=True, errors="replace", timeout=time_limit(5), check=False)
    assert "Finished" in done.stdout, done.stderr
    return "CertificateRequest" in done.stdout


def connect_over_wss(cluster: Cluster, files: tuple[str, str], login: Login | None = None) -> None:
    client = Framed(cluster.nodes[0]["wss"], login, certificate_context(cluster.ca, files))
    with closing(client.socket):
        client.connect("device")


def test_wss_requests_a_certificate_only_while_a_login_can_use_one(cluster: Cluster, tmp_path: Path) -> None:
    broker, ca = Space(cluster), pki.root(tmp_path)
    assert [requests_certificate(cluster, name) for name in ("mqtts", "wss", "api")] == [True, False, False]
    assert REQUESTING not in cluster.output()

    broker.cli("issuer", "set", "factory", "--ca-cert", ca.file(), "--create")
    connect_over_wss(cluster, ca.issue("CN=pump").files(), broker.login("pump", None))
    assert [requests_certificate(cluster, name) for name in ("wss", "api")] == [True, False]
    until("the warning", lambda: REQUESTING in cluster.output(), time_limit(1))
    assert cluster.output().count(REQUESTING) == 1

    broker.cli("issuer", "delete", "factory")
    assert not requests_certificate(cluster, "wss")


@pytest.mark.parametrize("version", VERSIONS)
def test_certificate_logins_over_wss_survive_the_upgrade(tmp_path: Path, version: str) -> None:
    files = pki.root(tmp_path).issue("CN=pump").files()
    with Cluster(1, program=released_binary(version)) as cluster:
        registry = Space(cluster, "registry")
        device = registry.device()
        cluster.iot("device", "certificate", "add", "--device-id", str(device.user), "--certificate-file", files[0])
        connect_over_wss(cluster, files)
        cluster.stop()

        cluster.program, cluster.environment = binary(), {**os.environ, "MAINSTAY_CLUSTER_FINALIZE": "manual"}
        cluster.start_node(0)
        cluster.wait_ready(0)
        connect_over_wss(cluster, files)
        code, _, err = registry.run("route", "set", "--default", "--allow-any-login")
        if version == "0.3.0":
            assert code == 1 and "needs feature level 8" in err, err
        else:
            assert code == 0, err


@pytest.fixture(scope="module")
def configured() -> Iterator[Cluster]:
    settings = {
        "MAINSTAY_LISTENERS_MQTTS_REQUEST_CLIENT_CERTIFICATE": "false",
        "MAINSTAY_LISTENERS_WSS_REQUEST_CLIENT_CERTIFICATE": "true",
        "MAINSTAY_LISTENERS_WS_PATH": "/iot",
        # Two large requests.
        "MAINSTAY_LOGIN_MAX_HELD_BYTES": str(72 * 1024),
    }
    with Cluster(1, environment={**os.environ, **settings}) as cluster:
        yield cluster


def test_the_setting_overrides_the_default(configured: Cluster) -> None:
    assert [requests_certificate(configured, name) for name in ("mqtts", "wss")] == [False, True]


def test_a_listener_without_tls_refuses_the_setting(configured: Cluster) -> None:
    command = [binary(), "config", "check", str(configured.data / "n0/mainstay.toml")]
    environment = {**os.environ, "MAINSTAY_LISTENERS_WS_REQUEST_CLIENT_CERTIFICATE": "true"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=time_limit(5), check=False)
    assert done.returncode != 0 and "applies only to the TLS listeners" in done.stderr, done.stderr


def status(cluster: Cluster, path: str, cookie: str = "") -> int:
    client = Framed(cluster.nodes[0]["ws"], path=path, cookie=cookie)
    client.drop()
    return client.status


def test_a_configured_path_excludes_others_and_the_log_names_them(configured: Cluster) -> None:
    assert [status(configured, path) for path in ("/iot", "/", "/ws?token=hunter2")] == [101, 101, 404]
    until("the path in the log", lambda: "path not found: /ws" in configured.output(), time_limit(1))
    assert "hunter2" not in configured.output()


def test_large_requests_share_a_memory_limit(configured: Cluster) -> None:
    cookie, waiting = "x" * 30_000, []

    def is_full() -> bool:
        waiting.append(Client(configured.nodes[0]["ws"]))
        waiting[-1].send(upgrade_request(path="/iot", cookie=cookie)[:-2])
        return status(configured, "/iot", cookie) == 503

    until("a large request is refused", is_full, time_limit(1), 0.2)
    assert status(configured, "/iot") == 101
    for client in waiting:
        client.drop()
    until("a large request is accepted", lambda: status(configured, "/iot", cookie) == 101, time_limit(1))
