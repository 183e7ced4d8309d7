"""A TCP proxy between a bridge and a cluster, which can go down or lose only the cluster's responses."""

import contextlib
import itertools
import socket
import threading
from collections.abc import Sequence

from support import packets

READ_BYTES = 65_536


class UnreliableLink:
    """Connections go to the addresses in turn, as through a load balancer. Bytes are copied unparsed, which keeps it cheap."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = itertools.cycle(addresses)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._lock = threading.Lock()
        self._sockets: set[socket.socket] = set()
        self._without_responses: set[socket.socket] = set()
        self._is_up = True
        self.url = f"mqtt://127.0.0.1:{self._listener.getsockname()[1]}"
        self.dropped_pubacks = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def drop_responses(self) -> None:
        """Applies to the present connections, which must be idle, so that the first byte dropped begins a packet."""
        with self._lock:
            self._without_responses, self.dropped_pubacks = set(self._sockets), 0

    def cut(self) -> None:
        """Closes the present connections, and each new one until `restore`."""
        with self._lock:
            self._is_up = False
            _shut_down(*self._sockets)

    def restore(self) -> None:
        self._is_up = True

    def close(self) -> None:
        self.cut()
        _shut_down(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, bridge: socket.socket) -> None:
        host, port = next(self._addresses).rsplit(":", 1)
        with bridge, contextlib.suppress(OSError), socket.socket() as node:
            if not self._is_up:
                return
            node.connect((host, int(port)))
            with self._lock:
                if not self._is_up:
                    return
                self._sockets |= {bridge, node}
            back = threading.Thread(target=self._copy, args=[node, bridge, True], daemon=True)
            back.start()
            self._copy(bridge, node, False)
            back.join()
            with self._lock:
                self._sockets -= {bridge, node}

    def _copy(self, source: socket.socket, sink: socket.socket, is_response: bool) -> None:
        dropped = bytearray()
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(READ_BYTES):
                if is_response and source in self._without_responses:
                    dropped += data
                    while found := packets.take(dropped):
                        self.dropped_pubacks += found[0] == packets.PUBACK
                else:
                    sink.sendall(data)
        _shut_down(source, sink)


def _shut_down(*sockets: socket.socket) -> None:
    for one in sockets:
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)
