"""A device that publishes as fast as it is acknowledged, and that pings, resends and reconnects while it is not."""

import contextlib
import itertools
import threading
import time
from typing import Self

from support import packets
from support.client import Client, Closed
from support.cluster import Cluster
from support.packets import Login

RESEND_SECONDS = 1.0
# Like a library that takes a missing PUBACK for a dead connection.
RESENDS_PER_CONNECTION = 4


class ImpatientDevice:
    """`acknowledged` has its payloads in order. `waiting_since` is when it first sent the one that is not acknowledged yet."""

    def __init__(self, cluster: Cluster, login: Login, topic: str, size: int, pause: float = 0.0) -> None:
        self.cluster, self.login, self.topic, self.size, self.pause = cluster, login, topic, size, pause
        self.acknowledged: list[bytes] = []
        self.waiting_since, self.longest_wait = time.monotonic(), 0.0
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        self._is_over.set()
        self._thread.join()

    def waited(self) -> float:
        return time.monotonic() - self.waiting_since

    def _run(self) -> None:
        for node in itertools.cycle(self.cluster.nodes):
            if self._is_over.wait(0.05):
                return
            # A refused CONNECT and a timeout are assertion errors.
            with contextlib.suppress(OSError, Closed, AssertionError):
                client = Client(node["mqtt"], self.login, seconds=5)
                with contextlib.closing(client.socket):
                    client.connect(self.topic, keep_alive=5)
                    while not self._is_over.wait(self.pause) and self._publish(client):
                        pass

    def _publish(self, client: Client) -> bool:
        payload, packet_id = (b"%s %d" % (self.topic.encode(), len(self.acknowledged))).ljust(self.size), next(client.ids)
        for resends in range(RESENDS_PER_CONNECTION):
            client.send(packets.publish(self.topic, payload, 1, packet_id, dup=resends > 0), *[packets.PING][:resends])
            while packet := client.read(RESEND_SECONDS):
                if packet == (packets.PUBACK, packets.number(packet_id)):
                    self.acknowledged.append(payload)
                    self.longest_wait, self.waiting_since = max(self.longest_wait, self.waited()), time.monotonic()
                    return True
            if self._is_over.is_set():
                break
        return False
