"""The memory of other processes."""

import contextlib
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Self

MB = 1_000_000


class PeakMemory:
    """A context manager. `bytes` is the most that any one of the processes has had since it was entered."""

    def __init__(self, pids: Callable[[], Iterable[int]]) -> None:
        self.pids, self.bytes = pids, 0
        self._done = threading.Event()
        self._sampler = threading.Thread(target=self._sample)

    def __enter__(self) -> Self:
        self._sampler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._sampler.join()

    def _sample(self) -> None:
        while True:
            self.bytes = max([self.bytes, *map(anonymous_bytes, self.pids())])
            if self._done.wait(0.05):
                return


def anonymous_bytes(pid: int) -> int:
    """Resident memory that is not backed by files; 0 for a process that has exited."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) * 1024
    return 0
