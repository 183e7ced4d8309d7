"""PostgreSQL as the distribution installs it, read with psql."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup, has_ended

from .received import Received, unavailable

USER, PASSWORD, DATABASE, TABLE = "mainstay", "Postgres-password-1", "telemetry", "messages"
SECONDS = 60
# PostgreSQL refuses to run as root.
NOBODY = 65534
UNPRIVILEGED = [] if os.geteuid() else ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
# A killed process loses nothing without fsync.
SETTINGS = {"listen_addresses": "127.0.0.1", "fsync": "off", "shared_buffers": "32MB", "dynamic_shared_memory_type": "mmap"}


class Postgres:
    """USER owns DATABASE and logs in over TCP with SCRAM. `sql` runs as the superuser, on a Unix socket.

    `files` are written to the data directory, such as server.crt or pg_hba.conf, and `settings` are the server's.
    """

    def __init__(self, settings: Mapping[str, str] | None = None, files: Mapping[str, str] | None = None) -> None:
        self.programs = _programs()
        self.port = free_port()
        self.directory = Path(tempfile.mkdtemp(prefix="postgres-"))
        self.data = self.directory / "data"
        self.processes = ProcessGroup(self.directory / "log")
        self._settings = SETTINGS | {"port": str(self.port), "unix_socket_directories": str(self.directory), **(settings or {})}
        self._files = files or {}
        self._postmaster: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        is_new = not self.data.exists()
        if is_new:
            self._initialize()
        options = [f"--{name}={value}" for name, value in self._settings.items()]
        self._postmaster = self.processes.spawn([*UNPRIVILEGED, self.programs / "postgres", "-D", self.data, *options], cwd="/")
        until(
            lambda: f"PostgreSQL starts: {self.processes.output()}",
            lambda: self._psql("SELECT", "postgres").returncode == 0,
            SECONDS,
            0.1,
        )
        if is_new:
            self.sql(f"CREATE USER {USER} PASSWORD '{PASSWORD}'; CREATE DATABASE {DATABASE} OWNER {USER}", "postgres")

    def stop(self) -> None:
        if self._postmaster is None:
            return
        children = self._signal(signal.SIGKILL)
        # An immediate shutdown: like a crash, but it frees the shared memory.
        self._postmaster.send_signal(signal.SIGQUIT)
        self._postmaster.send_signal(signal.SIGCONT)
        self._postmaster.wait(SECONDS)
        self._postmaster = None
        until("PostgreSQL's processes end", lambda: all(map(has_ended, children)), SECONDS)

    def freeze(self) -> None:
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        assert self._postmaster
        self._signal(signal.SIGCONT)
        self._postmaster.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self.stop()
        self.processes.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def url(self, user: str = USER, password: str = PASSWORD, host: str = "127.0.0.1", query: str = "") -> str:
        login = f"{user}:{password}" if password else user
        return f"postgres://{login}@{host}:{self.port}/{DATABASE}{query}"

    def flags(self) -> list[str]:
        return ["--postgres", self.url(), "--table", TABLE]

    def received(self, table: str = TABLE) -> list[Received]:
        """`table` is SQL."""
        literal = table.replace("'", "''")
        if self.sql(f"SELECT to_regclass('{literal}') IS NULL") == [["t"]]:
            return []
        columns = "event_id, encode(convert_to(topic, 'UTF8'), 'hex'), encode(payload, 'hex')"
        rows = self.sql(f"SELECT {columns} FROM {table} WHERE event = 'message' ORDER BY seq")
        return [Received(event_id, bytes.fromhex(topic).decode(), bytes.fromhex(payload)) for event_id, topic, payload in rows]

    def sql(self, statements: str, database: str = DATABASE) -> list[list[str]]:
        """The rows as text, in which NULL is "NULL"."""
        result = self._psql(statements, database)
        assert result.returncode == 0, f"{statements}: {result.stderr}"
        return [line.split("\t") for line in result.stdout.splitlines()]

    def psql(self, database: str = DATABASE) -> list[str]:
        """The command of a superuser's session that reads its statements from standard input."""
        login = [
            "-h",
            str(self.directory),
            "-p",
            str(self.port),
            "-U",
            "postgres",
            "-d",
            f"dbname={database} client_encoding=UTF8",
        ]
        return [str(self.programs / "psql"), "-XqAt", "-F", "\t", "-P", "null=NULL", "-v", "ON_ERROR_STOP=1", *login]

    def _psql(self, statements: str, database: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.psql(database), input=statements, capture_output=True, encoding="utf-8", timeout=5 * SECONDS, check=False
        )

    def _initialize(self) -> None:
        _give_away(self.directory)
        options = [
            "--no-sync",
            "--encoding=UTF8",
            "--no-locale",
            "--username=postgres",
            "--auth-local=trust",
            "--auth-host=scram-sha-256",
        ]
        initdb = self.processes.spawn([*UNPRIVILEGED, self.programs / "initdb", *options, self.data], cwd="/")
        assert initdb.wait(2 * SECONDS) == 0, self.processes.output()
        for name, text in self._files.items():
            (self.data / name).write_text(text)
            (self.data / name).chmod(0o600)
            _give_away(self.data / name)

    def _signal(self, number: int) -> list[int]:
        """Stops the postmaster, so that it neither forks nor reaps, and signals its children. Each has its own session."""
        assert self._postmaster
        pid = self._postmaster.pid
        self._postmaster.send_signal(signal.SIGSTOP)
        until("the postmaster stops", lambda: _stat(pid)[:1] in (["T"], ["Z"], []), SECONDS)
        children = [int(name) for name in os.listdir("/proc") if name.isdigit() and _stat(int(name))[1:2] == [str(pid)]]
        for child in children:
            os.kill(child, number)
        return children


def _programs() -> Path:
    """Debian keeps the server's programs out of PATH."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return Path(found or unavailable("PostgreSQL is not installed")).resolve().parent


def _give_away(path: Path) -> None:
    if UNPRIVILEGED:
        os.chown(path, NOBODY, NOBODY)


def _stat(pid: int) -> list[str]:
    """The state of a process, its parent and more; nothing if it is gone."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return []
