"""A mock Kafka broker with one partition and a race of Redpanda, which here always happens.

When a producer raises its epoch, the broker still remembers the sequence numbers of that producer's last batch. It takes a
later batch with those numbers for a repeat, and confirms it at the old offset without storing it.
"""

import io
import itertools
import socketserver
import struct
import threading
from typing import Any, NamedTuple

TOPIC = "events"
PRODUCE, METADATA, API_VERSIONS, INIT_PRODUCER_ID = 0, 3, 18, 22
# The one version of each API, apart from ApiVersions.
VERSIONS = {PRODUCE: 3, METADATA: 1, INIT_PRODUCER_ID: 0}
MESSAGE_TOO_LARGE = 10
# The producer ID, epoch, first sequence number and count of records in a batch.
BATCH_HEADER = struct.Struct(">43xqhii")


class Stored(NamedTuple):
    sequence: int
    records: int
    offset: int


class Redpanda(socketserver.ThreadingTCPServer):
    """Refuses a batch of more than `max_bytes`. `log` has the stored batches as they were sent."""

    daemon_threads = True

    def __init__(self, max_bytes: int) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.max_bytes, self.log, self.port = max_bytes, b"", self.server_address[1]
        self._producer_ids, self._next_offset = itertools.count(1), 0
        # By producer ID: its epoch and last batch, and the last batches of its earlier epochs.
        self._last: dict[int, tuple[int, Stored]] = {}
        self._remembered: dict[int, list[Stored]] = {}
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def flags(self) -> list[str]:
        return ["--kafka", f"127.0.0.1:{self.port}", "--kafka-topic", TOPIC]

    def respond(self, key: int, version: int, request: io.BytesIO) -> bytes:
        if key == API_VERSIONS:
            apis = [struct.pack(">hhh", api, only, only) for api, only in VERSIONS.items()]
            if version >= 3:
                return struct.pack(">hB", 0, len(apis) + 1) + b"".join(api + b"\0" for api in apis) + bytes(5)
            return struct.pack(">hi", 0, len(apis)) + b"".join(apis) + bytes(4 if version else 0)
        if key == METADATA:
            brokers = struct.pack(">ii", 1, 0) + _text("127.0.0.1") + struct.pack(">ih", self.port, -1)
            partitions = struct.pack(">ihiiiiii", 1, 0, 0, 0, 1, 0, 1, 0)
            return brokers + struct.pack(">iih", 0, 1, 0) + _text(TOPIC) + b"\0" + partitions
        if key == INIT_PRODUCER_ID:
            return struct.pack(">ihqh", 0, 0, next(self._producer_ids), 0)
        # The transactional ID, acks, timeout, topic, partition and size precede the batch.
        request.seek(2 + 2 + 4 + 4 + len(_text(TOPIC)) + 4 + 4 + 4, io.SEEK_CUR)
        code, offset = self._append(request.read())
        return struct.pack(">i", 1) + _text(TOPIC) + struct.pack(">iihqqi", 1, 0, code, offset, -1, 0)

    def _append(self, batch: bytes) -> tuple[int, int]:
        """The error code and offset of the response."""
        if len(batch) > self.max_bytes:
            return MESSAGE_TOO_LARGE, -1
        producer, epoch, sequence, records = BATCH_HEADER.unpack_from(batch)
        remembered = self._remembered.setdefault(producer, [])
        if (last := self._last.get(producer)) and last[0] < epoch:
            remembered[:] = [last[1]]
        for earlier in remembered:
            if (earlier.sequence, earlier.records) == (sequence, records):
                return 0, earlier.offset
        stored = Stored(sequence, records, self._next_offset)
        self._last[producer] = epoch, stored
        self.log += batch
        self._next_offset += records
        return 0, stored.offset


class _Connection(socketserver.StreamRequestHandler):
    server: Any

    def handle(self) -> None:
        while size := self.rfile.read(4):
            request = io.BytesIO(self.rfile.read(int.from_bytes(size)))
            key, version, number, client_id_bytes = struct.unpack(">hhih", request.read(10))
            request.seek(max(client_id_bytes, 0), io.SEEK_CUR)
            response = self.server.respond(key, version, request)
            self.wfile.write(struct.pack(">ii", len(response) + 4, number) + response)


def _text(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()
