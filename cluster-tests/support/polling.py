"""Waiting for a condition with a deadline."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class Timeout(AssertionError):
    """Something that a test waited for did not happen in time."""


def until(what: str | Callable[[], str], condition: Callable[[], T | None], seconds: float, step: float = 0.02) -> T:
    """Polls every `step` seconds and returns the first true value of `condition`, or raises `Timeout`.

    `what` may be a function, so that the error can describe the state at the time of the failure.
    """
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise Timeout(f"not within {seconds:g} s: {what() if callable(what) else what}")
        time.sleep(step)
    return value
