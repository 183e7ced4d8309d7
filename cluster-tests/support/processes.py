"""Child processes that never outlive the test."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from .kept_logs import keep

Argument = str | os.PathLike[str]

# A node drains within 10 s, and `dev` waits 12 s for it.
STOP_SECONDS = 20
# The kernel sends SIGHUP to an orphaned group that has a stopped member; the watchdog must survive that.
WATCHDOG = ["sh", "-c", "trap '' HUP; read -r _; kill -s KILL 0"]


class ProcessGroup:
    """Processes with one log file; a context manager.

    The group's leader is a watchdog that reads a pipe from this process. It kills the group, grandchildren included,
    when the pipe closes, so nothing is left even if the test is killed.
    """

    def __init__(self, log: Path) -> None:
        self.log = log
        self._children: list[subprocess.Popen[Any]] = []
        self._watchdog = subprocess.Popen(WATCHDOG, stdin=subprocess.PIPE, process_group=0)

    def spawn(
        self, command: Sequence[Argument], environment: Mapping[str, str] | None = None, cwd: Argument | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a process whose output goes to the log."""
        with open(self.log, "ab") as log:
            child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=environment,
                cwd=cwd,
                process_group=self._watchdog.pid,
            )
        self._children.append(child)
        return child

    def pipe(self, command: Sequence[Argument], environment: Mapping[str, str] | None = None) -> subprocess.Popen[str]:
        """Starts a process whose output the caller reads, as text."""
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            env=environment,
            process_group=self._watchdog.pid,
        )
        self._children.append(child)
        return child

    def output(self) -> str:
        """Everything in the log."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def stop(self) -> None:
        """Sends SIGTERM to every child, and SIGKILL to those that do not exit in time. The group stays usable."""
        os.killpg(self._watchdog.pid, signal.SIGCONT)
        children, self._children = self._children, []
        for child in children:
            child.terminate()
        for child in children:
            try:
                child.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()

    def close(self) -> None:
        """Stops the children and kills whatever they left, and keeps the log."""
        if self._watchdog.returncode is not None:
            return
        try:
            self.stop()
        finally:
            # The watchdog is not reaped yet, so its ID cannot have been reused.
            os.killpg(self._watchdog.pid, signal.SIGKILL)
            self._watchdog.communicate()
            keep(self.log)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def has_ended(pid: int) -> bool:
    """Whether all threads of a process are gone. The first one stays as a zombie until it is reaped."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        is_zombie = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
        return is_zombie and len(os.listdir(f"/proc/{pid}/task")) == 1
    return True


def is_stopped(pid: int) -> bool:
    """Whether no thread of a process runs any more after SIGSTOP."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return all(stat.read_text().rpartition(")")[2].split()[0] in "Tt" for stat in Path(f"/proc/{pid}/task").glob("*/stat"))
    return False
