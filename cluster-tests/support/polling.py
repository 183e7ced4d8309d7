"""Waiting for a condition with a deadline."""

import resource
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
# The longest pause that the processes of a condition cause.
MAX_PAUSE_SECONDS = 0.25


class Timeout(AssertionError):
    """Something that a test waited for did not happen in time."""


def until(what: str | Callable[[], str], condition: Callable[[], T | None], seconds: float, step: float = 0.02) -> T:
    """Polls every `step` seconds and returns the first true value of `condition`, or raises `Timeout`.

    `what` may be a function, so that the error can describe the state at the time of the failure. A condition that runs a
    program is polled less often, so that it uses about a fifth of a core.
    """
    deadline = time.monotonic() + seconds
    while True:
        before = _cpu_seconds_of_children()
        if value := condition():
            return value
        if time.monotonic() > deadline:
            raise Timeout(f"not within {seconds:g} s: {what() if callable(what) else what}")
        time.sleep(max(step, min(4 * (_cpu_seconds_of_children() - before), MAX_PAUSE_SECONDS)))


def _cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
