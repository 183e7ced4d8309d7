"""The process behind `webhook.Webhook`: an HTTP/1.1 server that appends each request to a file before it responds.

Usage: webhook_process.py DIRECTORY PORT [CERTIFICATE KEY [CLIENT_CA]]
"""

import base64
import contextlib
import json
import os
import ssl
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

CHUNK = b"4000\r\n" + b"x" * 0x4000 + b"\r\n"
POLL_SECONDS = 0.2


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, directory: Path, port: int, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.directory, self.tls = directory, tls
        self.log = os.open(directory / "requests", os.O_WRONLY | os.O_APPEND)

    def behavior(self) -> Any:
        return json.loads((self.directory / "behavior").read_bytes())

    def finish_request(self, request: Any, client_address: Any) -> None:
        """The handshake is done here, in the connection's thread."""
        with contextlib.suppress(OSError), self.tls.wrap_socket(request, server_side=True) if self.tls else request as stream:
            super().finish_request(stream, client_address)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server
    served = 0

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return
        behavior = self.server.behavior()
        mode, self.served = behavior["mode"], self.served + 1
        if mode == "hang" or mode == "close-reused" and self.served > 1:
            self.record(0, body)
            while self.server.behavior()["mode"] == "hang":
                time.sleep(POLL_SECONDS)
            self.close_connection = True
            return
        is_rejected = any(b'"payload":"%s"' % payload.encode() in body for payload in behavior["rejected"])
        status = int(mode) if mode.isdigit() else 500 if mode == "error" else behavior["rejection"] if is_rejected else 200
        self.record(status, body)
        self.send_response(status)
        for name, value in behavior["headers"].items():
            self.send_header(name, value)
        if mode in ("endless", "stall"):
            self.send_without_end(mode)
            return
        text = self.echo(behavior["echo"]) if behavior["echo"] else b"invalid payload" if is_rejected else b""
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)
        self.close_connection |= mode == "close-idle"

    def record(self, status: int, body: bytes) -> None:
        """One line, with the record separator for each newline of the body."""
        headers = {name.lower(): value for name, value in self.headers.items()}
        head = json.dumps([status, time.time(), self.client_address[1], self.path, headers, len(body)])
        # The body of a failure is not kept: a benchmark would fill the disk with repeats.
        os.write(self.server.log, b"%s\t%s\n" % (head.encode(), body.replace(b"\n", b"\x1e") if 200 <= status < 300 else b""))

    def send_without_end(self, mode: str) -> None:
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        while mode == "endless":
            self.wfile.write(CHUNK)
        self.rfile.read()

    def echo(self, part: str) -> bytes:
        """Quotes a part of the request, as careless error pages do."""
        if part == "path":
            return self.path.encode()
        if part == "credentials":
            return base64.b64decode(self.headers["Authorization"].split()[1])
        return str(self.headers[part]).encode()

    def log_message(self, format: str, *args: Any) -> None:
        pass


def main() -> None:
    directory, port, *files = sys.argv[1:]
    tls = None
    if files:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(files[0], files[1])
        if files[2:]:
            tls.load_verify_locations(files[2])
            tls.verify_mode = ssl.CERT_REQUIRED
    Server(Path(directory), int(port), tls).serve_forever()


if __name__ == "__main__":
    main()
