"""Clients that publish at QoS 1 and one with a persistent session, through a Service of pods that come and go.

It keeps what the brokers have acknowledged, and what has arrived.
"""

import contextlib
import pathlib
import socket
import socketserver
import ssl
import threading
import time
import urllib.request

import paho.mqtt.client as paho

from containers import READY_SECONDS, Server, join
from support.polling import until

TOPIC = "load"


class Service:
    """A port that leads to one ready pod after the other, as a Service does."""

    def __init__(self, pods):
        self._pods, self._next, self._is_over = pods, 0, threading.Event()
        self._ready: list[str] = []
        service = self

        class Forward(socketserver.BaseRequestHandler):
            def handle(handler):
                with contextlib.suppress(OSError, IndexError), socket.create_connection(service._address(), timeout=2) as server:
                    server.settimeout(None)
                    join(handler.request, server)

        self._server = Server(Forward)
        self.port = self._server.server_address[1]
        threading.Thread(target=self._follow, daemon=True).start()

    def _address(self) -> tuple[str, int]:
        self._next += 1
        ready = self._ready
        return ready[self._next % len(ready)] if ready else ready[0]

    def _follow(self) -> None:
        """What the readiness probes say."""
        containers = self._pods.containers
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def is_ready(address):
            with contextlib.suppress(OSError):
                return opener.open(f"http://{address}:{containers.ports[9464]}/readyz", timeout=1).status == 200

        while not self._is_over.wait(0.1):
            addresses = [containers.addresses[self._pods.pod(ordinal)] for ordinal in list(self._pods.processes)]
            self._ready = [(address, containers.ports[8883]) for address in addresses if is_ready(address)]

    def end(self) -> None:
        self._is_over.set()
        self._server.end()


class Traffic:
    """A context manager: it publishes until it is told to stop."""

    def __init__(self, service: Service, user: str, password: str, ca: pathlib.Path, publishers: int, rate: float):
        self._login, self._ca, self._port = (user, password), ca, service.port
        self._pause = publishers / rate
        self._is_over = threading.Event()
        # Numbers by publisher.
        self.acknowledged: set[tuple[int, int]] = set()
        self.arrived: set[tuple[int, int]] = set()
        self.longest_wait = 0.0
        self._subscriber = self._client("keeps", clean=False)
        subscribed = threading.Event()
        self._subscriber.on_connect = lambda client, *_: client.subscribe(f"{TOPIC}/#", 1)
        self._subscriber.on_subscribe = lambda *_: subscribed.set()
        self._subscriber.on_message = lambda _, __, message: self.arrived.add(tuple(map(int, message.payload.split())))
        self._start(self._subscriber)
        until("the persistent session has its subscription", subscribed.is_set, READY_SECONDS)
        self._threads = [threading.Thread(target=self._publish, args=[number], daemon=True) for number in range(publishers)]
        for thread in self._threads:
            thread.start()

    def _client(self, name: str, clean: bool = True) -> paho.Client:
        client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id=name, clean_session=clean)
        client.username_pw_set(*self._login)
        client.tls_set(str(self._ca), tls_version=ssl.PROTOCOL_TLS_CLIENT)
        client.reconnect_delay_set(0.05, 0.5)
        return client

    def _start(self, client: paho.Client) -> None:
        client.connect_async("localhost", self._port, keepalive=10)
        client.loop_start()

    def _publish(self, publisher: int) -> None:
        """One message after the other, each once the one before is acknowledged."""
        client = self._client(f"publisher-{publisher}")
        self._start(client)
        until("a publisher is connected", client.is_connected, READY_SECONDS)
        number = 0
        while not self._is_over.wait(self._pause):
            sent = time.monotonic()
            # The client sends it again after each reconnection, until its acknowledgement is there.
            message = client.publish(f"{TOPIC}/{publisher}", f"{publisher} {number}", qos=1)
            message.wait_for_publish()
            self.longest_wait = max(self.longest_wait, time.monotonic() - sent)
            self.acknowledged.add((publisher, number))
            number += 1
        client.disconnect()
        client.loop_stop()

    def lost(self) -> set[tuple[int, int]]:
        """Acknowledged, and not arrived yet."""
        return self.acknowledged.copy() - self.arrived

    def stop(self) -> None:
        """Ends the publishers, and waits for what they have sent."""
        self._is_over.set()
        for thread in self._threads:
            thread.join(60)
            assert not thread.is_alive(), "a message is not acknowledged within a minute"
        until(lambda: f"{len(self.lost())} of {len(self.acknowledged)} acknowledged messages are lost", lambda: not self.lost(), READY_SECONDS)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._is_over.set()
        self._subscriber.disconnect()
        self._subscriber.loop_stop()
