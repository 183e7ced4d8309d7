"""What the runner prints while jobs run."""

import re
import time
from collections.abc import Iterable
from pathlib import Path

from runner.schedule import Result, Running

STATUS_SECONDS = 30
# Cargo draws its progress bar into a file only if it is told to.
CARGO_SETTINGS = {"CARGO_TERM_PROGRESS_WHEN": "always", "CARGO_TERM_PROGRESS_WIDTH": "120"}
CARGO_BAR = re.compile(r"\s*(?:Building )?\[[=> ]*\] (?P<units>\d+/\d+)(?P<crates>: .*)?")


class Progress:
    """Prints a line for each finished job, and every `interval` seconds one that names the running jobs."""

    def __init__(self, total: int, interval: float = STATUS_SECONDS) -> None:
        self.total, self.done, self.interval = total, 0, interval
        self.started = self.last_status = time.monotonic()

    def finished(self, result: Result) -> None:
        self.done += 1
        self.print(f"{result.job.name}: {result.outcome.value}, {result.wall_seconds:.0f} s, CPU {result.cpu_seconds:.0f} s")

    def running(self, jobs: Iterable[Running]) -> None:
        if time.monotonic() - self.last_status >= self.interval:
            self.last_status = time.monotonic()
            names = ", ".join(one.job.name + build_state(one.log) for one in jobs)
            self.print(f"{self.done} of {self.total} jobs done; running {names}")

    def print(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"[{minutes:02}:{seconds:02}] {text}", flush=True)


def build_state(log: Path) -> str:
    """Cargo's latest progress bar as ` (DONE/ALL: CRATES)`, or nothing if no build is in progress."""
    for line in reversed(log.read_text(errors="replace").splitlines()):
        if bar := CARGO_BAR.match(line):
            return f" ({bar['units']}{(bar['crates'] or '').rstrip()})"
        if line.lstrip().startswith("Finished "):
            break
    return ""


def output(log: Path) -> list[str]:
    """The lines of a log without progress bars."""
    return [line for line in log.read_text(errors="replace").splitlines() if not CARGO_BAR.match(line)]
