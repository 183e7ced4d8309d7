"""A back end that consumes the events of a registry through faults."""

import contextlib
import itertools
import threading
from collections.abc import Iterator, Mapping, Sequence

from audit import audit
from servers.received import Received
from source import Registry
from support.client import Client, Closed
from support.polling import until


class Worker:
    """The only member of a shared subscription. It moves to the next node when its connection ends."""

    def __init__(self, registry: Registry) -> None:
        self.registry, self.is_over = registry, threading.Event()
        self.received: list[Received] = []
        first = registry.client("worker", clean=False)
        assert first.subscribe("$share/workers/$devices/+/events") == [1]
        first.disconnect()
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    def wait_for_all(self, sent: Mapping[str, Sequence[bytes]], seconds: float) -> None:
        def problems() -> list[str]:
            return audit(sent, list(self.received)).problems

        until(lambda: f"the worker has all messages in order: {problems()}", lambda: not problems(), seconds, 0.5)

    def _run(self) -> None:
        for node in itertools.cycle(self.registry.cluster.nodes):
            if self.is_over.wait(0.05):
                return
            # A refused CONNECT and a timeout are assertion errors.
            with contextlib.suppress(OSError, Closed, AssertionError), self._connect(node["mqtt"]) as client:
                while not self.is_over.is_set():
                    message = client.take_message()
                    self.received.append(Received(None, message.topic, message.payload))
                    client.answer(message)

    @contextlib.contextmanager
    def _connect(self, address: str) -> Iterator[Client]:
        client = Client(address, self.registry.login, seconds=5)
        try:
            client.connect("worker", clean=False, keep_alive=0)
            yield client
        finally:
            client.drop()

    def close(self) -> None:
        self.is_over.set()
        self.thread.join()
