"""By default a password goes to no server that is not verified.

The product runs in a mount namespace whose /etc/hosts gives HOST to 127.0.0.1, so it takes servers on loopback for remote ones.
"""

import contextlib
import shlex
import socketserver
import ssl
import struct
import subprocess
import threading

import pytest
from integration import WAIT
from servers.postgres import PASSWORD, Postgres
from source import Broker

from support.cluster import Cluster, binary
from support.polling import until

HOST = "db.example.org"
SSL_REQUEST = struct.pack(">II", 8, 80877103)


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    directory = tmp_path_factory.mktemp("program")
    (directory / "hosts").write_text(f"127.0.0.1 localhost {HOST}\n")
    inside = f'mount --bind {directory / "hosts"} /etc/hosts && exec {shlex.quote(binary())} "$@"'
    script = directory / "mainstay"
    script.write_text(f'#!/bin/sh\nexec unshare --map-current-user --keep-caps --mount sh -c {shlex.quote(inside)} sh "$@"\n')
    script.chmod(0o755)
    return script


@pytest.fixture(scope="module")
def cluster(program):
    with Cluster(1, program=program) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    directory = tmp_path_factory.mktemp("certificates")
    leaf = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext"]
    names = {"ca": [], "server": [*leaf, f"subjectAltName=DNS:{HOST}"], "impostor": [*leaf, "subjectAltName=DNS:other.test"]}
    for name, more in names.items():
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt", *more]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
    return directory


class Impostor(socketserver.BaseRequestHandler):
    """Speaks as much of a protocol as it takes to be told the password, and keeps all that it receives."""

    def read(self, size):
        data = b""
        while len(data) < size:
            if not (more := self.request.recv(size - len(data))):
                raise EOFError
            data += more
        self.server.received += data
        return data

    def sized(self, own=0):
        size = self.read(4)
        if size[0]:  # A TLS record.
            raise EOFError
        return self.read(int.from_bytes(size) - own)

    def handle(self):
        with contextlib.suppress(EOFError, OSError):
            self.speak()
        self.request.close()


class PostgresImpostor(Impostor):
    def speak(self):
        if self.sized(4) == SSL_REQUEST[4:]:
            self.request.sendall(b"S" if self.server.tls else b"N")
            if self.server.tls:
                self.request = self.server.tls.wrap_socket(self.request, server_side=True)
            self.sized(4)
        # AuthenticationCleartextPassword.
        self.request.sendall(b"R" + struct.pack(">II", 8, 3))
        self.read(1)
        self.sized(4)


class KafkaImpostor(Impostor):
    # The key and the range of versions of Produce, Metadata, SaslHandshake, ApiVersions and SaslAuthenticate.
    APIS = ((0, 3, 8), (3, 1, 8), (17, 0, 1), (18, 0, 2), (36, 0, 1))

    def speak(self):
        while True:
            key, version, number = struct.unpack_from(">HHI", self.sized())
            if key == 18 and version >= 3:
                apis = b"".join(struct.pack(">HHHx", *api) for api in self.APIS)
                response = struct.pack(">HB", 0, len(self.APIS) + 1) + apis + bytes(5)
            elif key == 18:
                apis = b"".join(struct.pack(">HHH", *api) for api in self.APIS)
                response = struct.pack(">HI", 0, len(self.APIS)) + apis + bytes(4 if version else 0)
            elif key == 17:
                response = struct.pack(">HIH", 0, 1, 5) + b"PLAIN"
            else:
                return
            self.request.sendall(struct.pack(">II", len(response) + 4, number) + response)


class MqttImpostor(Impostor):
    def speak(self):
        first, size = self.read(2)
        if first == 0x10:
            self.read(size)


@contextlib.contextmanager
def impostor(handler, tls=None):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.received, server.tls, server.port, server.daemon_threads = b"", tls, server.server_address[1], True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def is_told(server):
    return PASSWORD.encode() in server.received


@pytest.mark.parametrize("has_tls", [False, True])
def test_postgres_tells_an_impostor_the_password_only_with_a_written_mode(cluster, certificates, has_tls):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificates / "impostor.crt", certificates / "impostor.key")
    with impostor(PostgresImpostor, tls if has_tls else None) as server, Broker(cluster) as broker:
        url = f"postgres://mainstay:{PASSWORD}@{HOST}:{server.port}/telemetry"
        integration = broker.integration("--postgres", url, "--table", "messages")
        broker.publish("t", ["1"])
        status = integration.wait_error()
        assert not is_told(server)
        assert "--target-ca-file" in status.last_error and "sslmode=disable" in status.last_error
        assert status.backlog_messages == 1
        integration.cli("update", "--postgres", f"{url}?sslmode=prefer")
        until("the written mode applies", lambda: is_told(server), WAIT)


def test_postgres_with_a_private_ca_gets_the_backlog_once_that_is_given(cluster, certificates):
    files = {name: (certificates / name).read_text() for name in ["server.crt", "server.key"]}
    with contextlib.closing(Postgres({"ssl": "on"}, files)) as postgres, Broker(cluster) as broker:
        postgres.start()
        remote, local = (
            broker.integration("--postgres", postgres.url(host=host), "--table", table)
            for host, table in [(HOST, "remote"), ("localhost", "loopback")]
        )
        broker.publish("t", ["1"])
        local.wait_drained()
        remote.wait("it has tried", lambda status: status.last_error or status.delivered)
        assert postgres.received("remote") == []
        remote.cli("update", "--postgres", postgres.url(host=HOST), "--target-ca-file", certificates / "ca.crt")
        remote.wait_drained()
        assert [[row.payload for row in postgres.received(table)] for table in ("remote", "loopback")] == [[b"1"]] * 2


@pytest.mark.parametrize("host", [HOST, "localhost"])
def test_kafka_sends_a_plain_password_without_tls_only_if_that_is_allowed(cluster, host):
    """Loopback is no exception, since a bootstrap server can advertise any address."""
    with impostor(KafkaImpostor) as server, Broker(cluster) as broker:
        login = ["--sasl-mechanism", "plain", "--username", "mainstay", "--password", PASSWORD]
        integration = broker.integration("--kafka", f"{host}:{server.port}", "--kafka-topic", "t", *login)
        broker.publish("t", ["1"])
        status = integration.wait_error()
        assert not is_told(server)
        assert "--allow-plaintext" in status.last_error and status.backlog_messages == 1
        code, _, err = cluster.run("integration", "update", integration.id, "--allow-plaintext")
        assert code != 0 and "give each stored secret again" in err
        integration.cli("update", "--allow-plaintext", "--password", PASSWORD)
        until("the permission applies", lambda: is_told(server), WAIT)


@pytest.mark.parametrize(("flags", "expected"), [([HOST], False), ([HOST, "--plain"], True), (["localhost"], True)])
@pytest.mark.parametrize("command", [["pub", "-m", "1"], ["sub"]])
def test_pub_and_sub_send_a_password_without_tls_only_on_loopback_or_request(program, command, flags, expected):
    with impostor(MqttImpostor) as server:
        words = [program, *command, "-t", "t", "-u", "ann", "-P", PASSWORD, "-p", str(server.port), "--retry", "0", "-h", *flags]
        done = subprocess.run(words, capture_output=True, text=True, timeout=WAIT, check=False)
        assert done.returncode == 1 and server.received, done.stderr
        assert is_told(server) == expected


def test_pub_names_the_flag_for_a_listener_without_tls(program, cluster, broker):
    port = cluster.nodes[0]["mqtt"].rpartition(":")[2]
    login = ["-u", broker.id, "-P", broker.login.password]
    words = [program, "pub", "-t", "t", "-m", "1", *login, "-h", HOST, "-p", port, "--retry", "0"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=WAIT, check=False)
    assert done.returncode == 1 and "--plain" in done.stderr, done.stderr
    subprocess.run([*words, "--plain"], timeout=WAIT, check=True)
