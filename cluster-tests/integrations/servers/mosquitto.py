"""A real Mosquitto as the other end of a bridge, with a subscriber that records what it gets."""

import getpass
import itertools
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from support.client import Client
from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

from .received import Received, unavailable

WAIT = 120.0
# `#` does not match it, so no bridge fetches it.
BARRIER = "$recorder/barrier"
RECORDED = ["#", "$devices/#", "$registries/#", BARRIER]
CONFIG = """\
user {user}
allow_anonymous true
persistence true
persistence_location {directory}/
max_queued_messages 0
max_inflight_messages 100
set_tcp_nodelay true
log_type error
log_type warning
log_type notice
log_type subscribe
listener {port} 127.0.0.1
"""


class Mosquitto:
    """`settings` are more lines of mosquitto.conf; they apply from the next `start`. Its first listener needs no login.

    The recorder has a persistent session, and writes each message to a file.
    """

    def __init__(self, settings: Sequence[str] = ()) -> None:
        program = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin")
        if not program or not shutil.which("mosquitto_sub"):
            unavailable("mosquitto and mosquitto_sub are not installed")
        self.program, self.settings, self.port = program, list(settings), free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.directory = Path(tempfile.mkdtemp(prefix="mosquitto-"))
        self._processes = ProcessGroup(self.directory / "log")
        self._recorder = ProcessGroup(self.directory / "record")
        self._server: subprocess.Popen[bytes] | None = None
        self._is_frozen = False
        self._received: list[Received] = []
        # Bytes of the record that are in `_received`, and the last barrier among them.
        self._read, self._barrier = 0, b""
        self._numbers = itertools.count()

    def start(self) -> None:
        config = self.directory / "mosquitto.conf"
        head = CONFIG.format(user=getpass.getuser(), directory=self.directory, port=self.port)
        config.write_text(head + "".join(f"{line}\n" for line in self.settings))
        self._server = self._processes.spawn([self.program, "-c", config])
        until(lambda: f"Mosquitto starts: {self.log()[-1_000:]}", self._accepts, WAIT)
        if not self._recorder.log.exists():
            filters = [word for name in RECORDED for word in ("-t", name)]
            # -R leaves out the retained messages that it gets again after each restart.
            self._recorder.spawn(["mosquitto_sub", "-h", "127.0.0.1", "-p", str(self.port), "-i", "recorder", "-c", "-q", "1",
                                  "-R", "--quiet", "-F", r"%l %t\n%p", *filters])
            until("the recorder subscribes", lambda: f"recorder 1 {BARRIER}" in self.log(), WAIT)

    def stop(self) -> None:
        """By SIGTERM: Mosquitto acknowledges from memory, and saves its sessions only when it exits cleanly."""
        if server := self._server:
            server.terminate()
            self.thaw()
            server.wait(WAIT)
            self._server = None

    def reload(self) -> None:
        """Has it read its password and ACL files again."""
        assert self._server, "Mosquitto is not running"
        self._server.send_signal(signal.SIGHUP)

    def freeze(self) -> None:
        assert self._server, "Mosquitto is not running"
        self._server.send_signal(signal.SIGSTOP)
        self._is_frozen = True

    def thaw(self) -> None:
        if self._server:
            self._server.send_signal(signal.SIGCONT)
        self._is_frozen = False

    def close(self) -> None:
        if self._server:
            self._server.kill()
        self._recorder.close()
        self._processes.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def flags(self) -> list[str]:
        return ["--mqtt", f"mqtt://{self.address}"]

    def log(self) -> str:
        """Of all runs. It has a line for each connection, and `CLIENT_ID QOS FILTER` for each subscription."""
        return self._processes.output()

    def received(self) -> list[Received]:
        """The messages of all publishers. While the server is stopped or frozen, the newest may be missing."""
        if self._server and not self._is_frozen:
            barrier, client = str(next(self._numbers)).encode(), Client(self.address, seconds=WAIT)
            client.connect("")
            client.publish(BARRIER, barrier)
            client.disconnect()
            client.drop()
            until("the recorder catches up", lambda: self._read_record() == barrier, WAIT)
        else:
            self._read_record()
        return list(self._received)

    def _accepts(self) -> bool:
        assert self._server and self._server.poll() is None, f"Mosquitto exited: {self.log()[-1_000:]}"
        try:
            client = Client(self.address, seconds=WAIT)
        except ConnectionRefusedError:
            return False
        client.connect("")
        client.disconnect()
        client.drop()
        return True

    def _read_record(self) -> bytes:
        """Reads the new entries that are complete, and returns the last barrier."""
        if not self._recorder.log.exists():
            return self._barrier
        with self._recorder.log.open("rb") as record:
            record.seek(self._read)
            while (head := record.readline()).endswith(b"\n"):
                length, topic = head[:-1].decode().split(" ", 1)
                payload = record.read(int(length) + 1)
                if len(payload) <= int(length):
                    break
                self._read += len(head) + len(payload)
                if topic == BARRIER:
                    self._barrier = payload[:-1]
                else:
                    self._received.append(Received(None, topic, payload[:-1]))
        return self._barrier
