"""What the tests need from every target: faults on demand, and the messages that arrived."""

import os
from typing import NamedTuple, NoReturn, Protocol


class Received(NamedTuple):
    # The event ID; None if the target's protocol does not carry it.
    id: str | None
    topic: str
    payload: bytes


class Server(Protocol):
    def start(self) -> None:
        """Returns when it accepts messages. After `stop` it has the same address and everything that it had confirmed."""

    def stop(self) -> None:
        """Kills it."""

    def freeze(self) -> None:
        """Connections stay open, and nothing responds until `thaw`."""

    def thaw(self) -> None: ...

    def close(self) -> None:
        """Ends it in any state and removes its data."""

    def flags(self) -> list[str]:
        """The flags of `iot integration create` that name it as the target."""

    def received(self) -> list[Received]:
        """Everything so far, repeats included, in the order of arrival; for Kafka, in that of each partition."""


def unavailable(reason: str) -> NoReturn:
    """For a server that is not installed: fails the test in CI, and skips it elsewhere."""
    # The benchmarks import this module without pytest.
    if os.environ.get("CI") or "PYTEST_VERSION" not in os.environ:
        raise RuntimeError(reason)
    import pytest

    pytest.skip(reason)
