"""Devices with small buffers: no TLS record is larger than the configuration says, over MQTT and over WebSocket.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/records.py

60 retained messages come at once to a client that reads the headers of the records itself, over TLS 1.2 and 1.3.
"""

import os
import socket
import ssl
import struct

import pytest
from support import packets
from support.client import WAIT, Mqtt, Wire
from support.cluster import Cluster

MOST = 1_024
# What encryption adds to the text: a type and a tag, or a number and a tag.
MORE = {ssl.TLSVersion.TLSv1_3: 17, ssl.TLSVersion.TLSv1_2: 24}
MESSAGES, PAYLOAD = 60, b"x" * 400


class Stream:
    """TLS over a socket whose bytes are kept as they came."""

    def __init__(self, address, ca, version):
        host, port = address.rsplit(":", 1)
        context = ssl.create_default_context(cafile=ca)
        context.minimum_version = context.maximum_version = version
        self.socket, self.seen = socket.create_connection((host, int(port)), WAIT), b""
        self.come, self.go = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.come, self.go, server_hostname=host)
        self.until_done(self.tls.do_handshake)

    def until_done(self, step, *arguments):
        while True:
            try:
                result = step(*arguments)
                self.socket.sendall(self.go.read())
                return result
            except ssl.SSLWantReadError:
                self.socket.sendall(self.go.read())
                data = self.socket.recv(65_536)
                if not data:
                    raise ConnectionResetError from None
                self.seen += data
                self.come.write(data)

    def fileno(self):
        return self.socket.fileno()

    def sendall(self, data):
        self.until_done(self.tls.write, data)

    def recv(self, _):
        """All that is there; waits for the first byte."""
        data = self.until_done(self.tls.read, 65_536)
        while True:
            try:
                data += self.tls.read(65_536)
            except ssl.SSLWantReadError:
                return data

    def close(self):
        self.socket.close()

    def records(self):
        """The lengths of all whole records that came."""
        found, at = [], 0
        while at + 5 <= len(self.seen):
            length = struct.unpack("!H", self.seen[at + 3:at + 5])[0]
            found.append(length)
            at += 5 + length
        return found


class WebSocket(Stream):
    """The same with frames of binary data."""

    def __init__(self, address, ca, version):
        super().__init__(address, ca, version)
        self.held = b""
        request = (f"GET /mqtt HTTP/1.1\r\nHost: {address}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                   "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n"
                   "Sec-WebSocket-Protocol: mqtt\r\n\r\n")
        super().sendall(request.encode())
        answer = b""
        while b"\r\n\r\n" not in answer:
            answer += super().recv(0)
        head, self.held = answer.split(b"\r\n\r\n", 1)
        assert head.startswith(b"HTTP/1.1 101"), head

    def sendall(self, data):
        # A mask of zeros changes nothing.
        super().sendall(bytes([0x82, 0x80 | 126]) + struct.pack("!H", len(data)) + bytes(4) + data)

    def recv(self, _):
        data = b""
        while not data:
            self.held += super().recv(0)
            while len(self.held) >= 2:
                length, at = self.held[1] & 127, 2
                if length >= 126:
                    size = 2 if length == 126 else 8
                    length, at = int.from_bytes(self.held[2:2 + size], "big"), 2 + size
                if len(self.held) < at + length:
                    break
                data += self.held[at:at + length]
                self.held = self.held[at + length:]
        return data


@pytest.fixture(scope="module")
def cluster():
    """One node with small records and the retained messages."""
    with Cluster(1, environment=os.environ | {"MAINSTAY_TLS_MAX_RECORD_BYTES": str(MOST)}) as cluster:
        publisher = Mqtt(cluster.nodes[0], "publisher", cluster.dev["broker"]["id"], cluster.dev["broker"]["password"])
        for number in range(MESSAGES):
            publisher.publish(f"records/{number}", PAYLOAD, retain=True)
        yield cluster
        publisher.disconnect()
        assert not cluster.panics()


@pytest.mark.parametrize("version", MORE, ids=lambda version: version.name)
@pytest.mark.parametrize(("listener", "kind"), [("mqtts", Stream), ("wss", WebSocket)])
def test_no_record_exceeds_the_limit(cluster, listener, kind, version):
    login = packets.Login(cluster.dev["broker"]["id"], cluster.dev["broker"]["password"])
    stream = kind(cluster.nodes[0][listener], cluster.ca, version)
    wire = Wire(stream)
    stream.sendall(packets.connect("small", login, keep_alive=0))
    assert wire.read(WAIT) == (packets.CONNACK, b"\0\0"), "it logs in"
    stream.sendall(packets.subscribe(1, ("records/#", 0)))
    found = []
    while len(found) < MESSAGES and (got := wire.read(WAIT)):
        found += [got[1]] if got[0] & 0xF0 == packets.PUBLISH else []
    assert len(found) == MESSAGES, "all messages come"
    assert all(one.endswith(PAYLOAD) for one in found), "they are whole"
    assert max(stream.records()) == MOST + MORE[version], "the largest record is full"
    wire.drop()
