"""A slow disk for a running node."""

import contextlib
import subprocess
from collections.abc import Iterator


@contextlib.contextmanager
def slow_syncs(pid: int, seconds: float) -> Iterator[None]:
    """Delays each sync of the process by `seconds`."""
    inject = f"inject=fsync,fdatasync:delay_exit={seconds * 1e6:.0f}"
    command = ["strace", "-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync", "-e", inject, "-p", str(pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert strace.stderr and "attached" in strace.stderr.readline()
            yield
        finally:
            strace.terminate()
