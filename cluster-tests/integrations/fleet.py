"""Devices that publish through faults, and an integration for each target."""

import contextlib
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor

from audit import audit
from servers.received import Server
from source import Registry
from support.polling import until
from support.publisher import WAIT, Publisher

DEVICES = 100
PAYLOAD_BYTES = 100


class Fleet:
    def __init__(self, registry: Registry, servers: Mapping[str, Server], batch: int, *flags: str, size: int = DEVICES) -> None:
        """Each device has `batch` messages in flight. The flags are for every integration."""
        self.servers, self.size = servers, size
        devices = [registry.device() for _ in range(size)]
        self.publishers = [
            Publisher(registry.cluster, index, device.login, device.topic, batch, PAYLOAD_BYTES)
            for index, device in enumerate(devices)
        ]
        # A webhook's default is one message in a request, which would only measure the test's server.
        self.integrations = {
            name: registry.integration(*server.flags(), "--batch-size", "500", "--batch-cutoff", "10ms", *flags, name=name)
            for name, server in servers.items()
        }

    def acknowledged(self) -> int:
        return sum(publisher.acknowledged for publisher in self.publishers)

    def sent(self) -> dict[str, list[bytes]]:
        """The acknowledged payloads of each topic, in order."""
        return {one.topic: [one.payload(*pair) for pair in enumerate(one.attempts)] for one in self.publishers}

    def publish(self, count: int) -> None:
        with ThreadPoolExecutor(self.size) as pool:
            list(pool.map(lambda publisher: publisher.publish(count // self.size), self.publishers))

    @contextlib.contextmanager
    def publishing(self, count: int) -> Iterator[None]:
        """Publishes `count` messages. The block runs after a third of them, and before the last ones."""
        third, may_finish = self.acknowledged() + count // 3, threading.Event()
        with ThreadPoolExecutor(self.size) as pool:
            futures = [pool.submit(publisher.publish, count // self.size, may_finish) for publisher in self.publishers]
            try:
                until("a third of the messages is acknowledged", lambda: self.acknowledged() >= third, WAIT, 0.005)
                yield
            finally:
                may_finish.set()
            for future in futures:
                future.result()

    @contextlib.contextmanager
    def publishing_at(self, rate: int) -> Iterator[None]:
        """Publishes at most `rate` messages per second until the block ends."""
        done = threading.Event()
        with ThreadPoolExecutor(self.size) as pool:
            futures = [pool.submit(one.publish_until, done, self.size * one.batch / rate, one.index / self.size)
                       for one in self.publishers]
            try:
                yield
            finally:
                done.set()
                # Also if the block failed: a publisher that gave up may be the cause.
                for future in futures:
                    future.result()

    def wait_drained(self, seconds: float) -> None:
        for integration in self.integrations.values():
            integration.wait_drained(seconds)

    def check(self) -> None:
        """Checks what each target has, once the backlogs are empty."""
        sent, problems = self.sent(), []
        for name, server in self.servers.items():
            found, status = audit(sent, server.received()), self.integrations[name].status()
            print(f"{name}: {self.acknowledged():,} acknowledged, {found.distinct:,} distinct, {found.repeats:,} repeated")
            problems += [f"{name}: {problem}" for problem in found.problems]
            if name == "postgres" and found.repeats:
                problems.append(f"{name}: {found.repeats} duplicate rows")
            if name != "mosquitto" and not found.has_ids:
                problems.append(f"{name}: a message has no ID")
            if (status.delivered, status.dead_letters, status.dropped) != (found.distinct, 0, 0):
                problems.append(f"{name}: {found.distinct} distinct messages arrived, but the status is {status}")
        assert not problems, "\n".join(problems)

    def close(self) -> None:
        for publisher in self.publishers:
            publisher.close()
