"""The test client over WebSocket (RFC 6455); a test may cut its bytes into frames anywhere."""

import ssl

from . import packets
from .client import WAIT, Client, Closed
from .client5 import Client5

KEY = "dGhlIHNhbXBsZSBub25jZQ=="
MASK = b"\1\2\3\4"
CONTINUED, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10


def upgrade_request(host: str = "broker", protocols: str = "mqtt", path: str = "/mqtt", cookie: str = "") -> bytes:
    cookie = cookie and f"Cookie: {cookie}\r\n"
    return (f"GET {path} HTTP/1.1\r\nHost: {host}\r\n{cookie}Connection: Upgrade\r\nUpgrade: websocket\r\n"
            f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\nSec-WebSocket-Protocol: {protocols}\r\n\r\n").encode()


def frame(payload: bytes, kind: int = BINARY, last: bool = True) -> bytes:
    """A frame as a client sends it: masked."""
    length = len(payload)
    size = bytes([0x80 | length]) if length < 126 else b"\xfe" + packets.number(length)
    masked = bytes(byte ^ MASK[at % 4] for at, byte in enumerate(payload))
    return bytes([(0x80 if last else 0) | kind]) + size + MASK + masked


def take_frame(buffer: bytearray) -> tuple[int, bytes] | None:
    """Removes a server's first frame from the buffer, if it is complete; returns its kind and payload."""
    if len(buffer) < 2:
        return None
    length, at = buffer[1], 2
    if length > 125:
        at = 4 if length == 126 else 10
        length = int.from_bytes(buffer[2:at], "big")
    if len(buffer) < at + length:
        return None
    found = buffer[0] & 15, bytes(buffer[at:at + length])
    del buffer[:at + length]
    return found


class Framed(Client):
    """`buffer` has the MQTT bytes of the binary frames; `others` has the kind and payload of every other frame."""

    def __init__(self, address: str, login: packets.Login | None = None, context: ssl.SSLContext | None = None,
                 seconds: float = WAIT, protocols: str = "mqtt", path: str = "/mqtt", cookie: str = "") -> None:
        super().__init__(address, login, context, seconds)
        self.frames = bytearray()
        self.others: list[tuple[int, bytes]] = []
        self.send_raw(upgrade_request(protocols=protocols, path=path, cookie=cookie))
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            byte = self.socket.recv(1)
            if not byte:
                raise Closed(f"the server closed the connection after {head!r}")
            head += byte
        status, *lines = head.decode().strip().split("\r\n")
        self.status = int(status.split()[1])
        self.headers = {name.lower(): value.strip() for name, value in (line.split(":", 1) for line in lines)}

    def send(self, *some: bytes) -> None:
        """All in one frame."""
        self.send_raw(frame(b"".join(some)))

    def send_raw(self, data: bytes) -> None:
        super().send(data)

    def fill(self, end: float) -> bool:
        data = self.receive_bytes(end)
        self.frames += data or b""
        while found := take_frame(self.frames):
            if found[0] in (CONTINUED, BINARY):
                self.buffer += found[1]
            else:
                self.others.append(found)
        return data is not None


class Framed5(Client5, Framed):
    """The MQTT 5 client over WebSocket."""
