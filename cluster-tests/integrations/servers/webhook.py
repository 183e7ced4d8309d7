"""An HTTP server as the target of a webhook. It is a process of its own, so that it can be killed and frozen."""

import base64
import json
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

from .received import Received

START_SECONDS = 60
# A mode may also be a status, such as "401", for every request.
MODES = {
    "healthy",
    # Always 500.
    "error",
    # Reads the request and never responds.
    "hang",
    # 200, then a body that never ends, or never begins.
    "endless",
    "stall",
    # Closes a connection without notice: after each response, or instead of responding to its second request.
    "close-idle",
    "close-reused",
}


class Request(NamedTuple):
    # 0 if there was no response.
    status: int
    time: float
    # The client's port, which identifies the connection.
    connection: int
    path: str
    # With names in lower case.
    headers: dict[str, str]
    length: int
    # Empty unless the status is 2xx.
    body: bytes

    def messages(self) -> list[Any]:
        return list(json.loads(self.body)["messages"]) if self.body else []


class Webhook:
    """`tls`: the files of its certificate and key, and optionally that of a CA whose client certificate it demands."""

    process: subprocess.Popen[bytes]

    def __init__(self, *tls: Path) -> None:
        self.tls, self.port = tls, free_port()
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/hook"
        self.directory = Path(tempfile.mkdtemp(prefix="mainstay-webhook-"))
        self.processes = ProcessGroup(self.directory / "output")
        self._log = self.directory / "requests"
        self._log.touch()
        self._received: list[Received] = []
        self._parsed = 0
        self.behave()

    def behave(
        self, mode: str = "healthy", *, reject: Iterable[bytes] = (), rejection: int = 422,
        headers: Mapping[str, str] | None = None, echo: str = "",
    ) -> None:
        """Applies from the next request on, also after a restart.

        `reject`: a request with one of these payloads gets the status `rejection`. `headers` are added to responses. `echo` is
        what the body of a response quotes: "path", "credentials" or the name of a header.
        """
        assert mode in MODES or mode.isdigit(), f"unknown mode {mode!r}"
        self._mode, rejected = mode, [base64.b64encode(payload).decode() for payload in reject]
        new = self.directory / "behavior.new"
        behavior = {"mode": mode, "rejected": rejected, "rejection": rejection, "headers": dict(headers or {}), "echo": echo}
        new.write_text(json.dumps(behavior))
        new.replace(self.directory / "behavior")

    @property
    def mode(self) -> str:
        return self._mode

    @mode.setter
    def mode(self, mode: str) -> None:
        self.behave(mode)

    def start(self) -> None:
        # A kill may have left half a line, of a request that got no response.
        with open(self._log, "rb+") as log:
            log.seek(self._parsed)
            log.truncate(self._parsed + sum(len(line) for line in log if line.endswith(b"\n")))
        script = Path(__file__).with_name("webhook_process.py")
        self.process = self.processes.spawn([sys.executable, "-I", script, self.directory, str(self.port), *self.tls])
        until("the webhook listens", self._is_listening, START_SECONDS)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self.processes.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def flags(self) -> list[str]:
        return ["--webhook", self.url]

    def requests(self) -> list[Request]:
        with open(self._log, "rb") as log:
            return [_parse(line) for line in log if line.endswith(b"\n")]

    def messages(self) -> list[Any]:
        """The JSON of all messages and events that were confirmed."""
        return [message for request in self.requests() for message in request.messages()]

    def received(self) -> list[Received]:
        """Without connection events."""
        with open(self._log, "rb") as log:
            log.seek(self._parsed)
            while (line := log.readline()).endswith(b"\n"):
                self._parsed += len(line)
                for message in _parse(line).messages():
                    if "payload" in (details := message["details"]):
                        topic, payload = sys.intern(details["mqtt_topic"]), base64.b64decode(details["payload"])
                        self._received.append(Received(message["event_metadata"]["event_id"], topic, payload))
        return list(self._received)

    def _is_listening(self) -> bool:
        assert self.process.poll() is None, f"the webhook exited: {self.processes.output()}"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0


def _parse(line: bytes) -> Request:
    head, _, body = line[:-1].partition(b"\t")
    return Request._make([*json.loads(head), body.replace(b"\x1e", b"\n")])
