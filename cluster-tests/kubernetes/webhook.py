"""A webhook that requires a password."""

import base64
import contextlib
import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Webhook:
    """`password` may be changed at any time."""

    username: str
    password: str
    url: str = ""
    refused: int = 0
    payloads: set[bytes] = field(default_factory=set)

    @contextlib.contextmanager
    def serve(self, host: str) -> Iterator[None]:
        webhook = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                self.send_response(webhook.receive(self.headers["Authorization"], body))
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        with ThreadingHTTPServer((host, 0), Handler) as server:
            self.url = f"http://{host}:{server.server_port}/messages"
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                server.shutdown()

    def receive(self, authorization: str | None, body: bytes) -> int:
        """The status of the response."""
        if authorization != "Basic " + base64.b64encode(f"{self.username}:{self.password}".encode()).decode():
            self.refused += 1
            return 401
        self.payloads.update([base64.b64decode(message["details"]["payload"]) for message in json.loads(body)["messages"]])
        return 200
