"""HAProxy with deploy/haproxy.cfg before stand-ins for nodes: their addresses change, as those of new containers do."""

import contextlib
import os
import pathlib
import random
import shutil
import socket
import socketserver
import struct
import subprocess
import threading

import pytest

from support.cluster import time_limit
from support.polling import until
from support.ports import free_port

CONFIG = pathlib.Path(__file__).parents[2] / "deploy" / "haproxy.cfg"
FOLLOWS_WITHIN = time_limit(3)


class Names(socketserver.BaseRequestHandler):
    """A DNS server that knows one name, `n0`."""

    address = ""

    def handle(self):
        query, answer_to = self.request
        end = query.index(b"\0", 12) + 5
        (kind,) = struct.unpack(">H", query[end - 4 : end - 2])
        known = query[12:15] == b"\x02n0"
        answers = b"\xc0\x0c" + struct.pack(">HHIH", 1, 1, 60, 4) + socket.inet_aton(self.address) if known and kind == 1 else b""
        flags = 0x8180 if known else 0x8183
        header = query[:2] + struct.pack(">HHHHH", flags, 1, bool(answers), 0, 0)
        answer_to.sendto(header + query[12:end] + answers, self.client_address)


class Node(socketserver.BaseRequestHandler):
    """Says that it is ready, and to clients which address it has."""

    def handle(self):
        asked = self.request.recv(4096)
        is_probe = asked.startswith(b"GET /readyz ")
        self.request.sendall(b"HTTP/1.0 200 OK\r\n\r\nok" if is_probe else self.server.server_address[0].encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


@contextlib.contextmanager
def node(address: str, ports: list[int]):
    """A node at this address, until the block ends."""
    servers = [Server((address, port), Node) for port in ports]
    for server in servers:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    try:
        yield
    finally:
        for server in servers:
            server.shutdown()
            server.server_close()


def who_answers(port: int) -> str:
    try:
        with socket.create_connection(("127.0.0.1", port), 1) as client:
            client.sendall(b"hello")
            return client.recv(100).decode()
    except OSError:
        return ""


def test_haproxy_follows_a_node_to_its_new_address(tmp_path):
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")
    network = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
    names = socketserver.UDPServer(("127.0.0.1", 0), Names)
    threading.Thread(target=names.serve_forever, args=[0.05], daemon=True).start()
    port, mqtts, admin = free_port(), free_port(), free_port()
    config = tmp_path / "haproxy.cfg"
    ours = f"nameserver test 127.0.0.1:{names.server_address[1]}"
    config.write_text(CONFIG.read_text().replace("parse-resolv-conf", ours))
    assert ours in config.read_text()
    settings = {f"MAINSTAY_N{n}_MQTTS": f"n{n}:{mqtts}" for n in range(3)} | {f"MAINSTAY_N{n}_ADMIN": str(admin) for n in range(3)}
    Names.address = f"{network}.1"
    with open(tmp_path / "log", "wb") as log:
        command = ["haproxy", "-f", config]
        haproxy = subprocess.Popen(command, env=os.environ | settings | {"MAINSTAY_LB_MQTTS": f"127.0.0.1:{port}"}, stdout=log, stderr=log)
    try:
        with node(f"{network}.1", [mqtts, admin]):
            until("the first address answers", lambda: who_answers(port) == f"{network}.1", 20)
        with node(f"{network}.2", [mqtts, admin]):
            Names.address = f"{network}.2"
            until("the new address answers", lambda: who_answers(port) == f"{network}.2", FOLLOWS_WITHIN)
    finally:
        haproxy.kill()
        haproxy.wait()
        names.shutdown()
        names.server_close()


def test_haproxy_passes_a_connect_that_is_larger_than_its_buffer(tmp_path):
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")

    def field(data: bytes) -> bytes:
        return struct.pack(">H", len(data)) + data

    body = field(b"MQTT") + b"\x04\x06\x00\x3c" + field(b"pump") + field(b"gone") + field(b"w" * 20_000)
    connect = bytes([0x10, len(body) & 0x7F | 0x80, len(body) >> 7 & 0x7F | 0x80, len(body) >> 14]) + body
    port, admin = free_port(), free_port()
    with socket.create_server(("127.0.0.1", 0)) as broker, node("127.0.0.1", [admin]), open(tmp_path / "log", "wb") as log:
        address = f"127.0.0.1:{broker.getsockname()[1]}"
        settings = {"MAINSTAY_LB_MQTT": f"127.0.0.1:{port}", "MAINSTAY_LB_MQTTS": f"127.0.0.1:{free_port()}"}
        for n in range(3):
            settings |= {f"MAINSTAY_N{n}_MQTT": address, f"MAINSTAY_N{n}_MQTTS": address, f"MAINSTAY_N{n}_ADMIN": str(admin)}
        haproxy = subprocess.Popen(["haproxy", "-f", CONFIG], env=os.environ | settings, stdout=log, stderr=log)

        def connected() -> socket.socket | None:
            with contextlib.suppress(ConnectionRefusedError):
                return socket.create_connection(("127.0.0.1", port), 20)
            return None

        try:
            with until("HAProxy listens", connected, 20) as client:
                client.sendall(connect)
                client.shutdown(socket.SHUT_WR)
                broker.settimeout(20)
                with broker.accept()[0] as passed:
                    passed.settimeout(20)
                    assert passed.makefile("rb").read().endswith(connect)
        finally:
            haproxy.kill()
            haproxy.wait()
