"""A node with as many readers as it admits still serves live traffic."""

import resource
import selectors
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from history import MIB, WAIT, History, numbered, publish

from support import admin, packets
from support.client5 import Code
from support.cluster import LONG, Cluster, time_limit
from support.packets import SUBACK
from support.polling import until
from support.spaces import Space, unique

READERS, STALLED = 1_000, 100
MESSAGES, SIZE = 20_000 if LONG else 300, 200
# A chunk is a sixteenth of it, so most messages are read from files.
MAX_BYTES = (16 if LONG else 1) * MIB
MAX_WAIT = 2
READ_SECONDS = 900 if LONG else 180
FILTER = "$stream/history@earliest/old"


def longest_wait(client, done):
    """For the PUBACK and the delivery of a message that the stream keeps too."""
    topic, longest = unique("live"), 0.0
    client.subscribe(topic)
    while True:
        begun = time.monotonic()
        client.publish(topic, b"x")
        assert client.receive()
        longest = max(longest, time.monotonic() - begun)
        if done.wait(0.1):
            return longest


def receive_on_all(clients, expected):
    """Compares bytes, because decoding them would take longer than the node needs to send them."""
    deadline = time.monotonic() + READ_SECONDS
    with selectors.DefaultSelector() as selector:
        for client in clients:
            selector.register(client.socket, selectors.EVENT_READ, memoryview(expected))
        while selector.get_map():
            assert time.monotonic() < deadline, f"{len(selector.get_map())} readers have not finished"
            for key, _ in selector.select(1):
                data = key.fileobj.recv(MIB)
                is_expected = data and data == key.data[: len(data)].tobytes()
                assert is_expected, f"{len(key.data)} bytes before the end, a reader got {data[:100]!r}"
                if rest := key.data[len(data) :]:
                    selector.modify(key.fileobj, selectors.EVENT_READ, rest)
                else:
                    selector.unregister(key.fileobj)


def test_a_thousand_readers_delay_no_publisher_and_are_the_limit():
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with Cluster(3) as cluster, Space(cluster) as broker, Space(cluster) as neighbor, ThreadPoolExecutor(25) as pool:
        history, sent, done = History(broker, maxBytes=MAX_BYTES), numbered(MESSAGES, SIZE), threading.Event()
        publish(broker, "old", sent)
        # First, to share a shard with the readers: on another one it would get a reserved place.
        refused = broker.client5(broker.own, keep_alive=0)
        stalled = list(pool.map(lambda _: broker.client5(broker.own, keep_alive=0, receive_maximum=1), range(STALLED)))
        readers = list(pool.map(lambda _: broker.client(broker.own, keep_alive=0), range(READERS - STALLED)))
        waits = [pool.submit(longest_wait, broker.client(broker.own, node=node, seconds=WAIT), done) for node in range(3)]
        try:
            for reader in stalled:
                reader.send(packets.subscribe(1, (FILTER, 1), properties={}))
            for reader in readers:
                reader.send(packets.subscribe(1, (FILTER, 0)))
            suback = packets.packet(SUBACK, packets.number(1) + b"\0")
            receive_on_all(readers, suback + b"".join(packets.publish("old", payload) for payload in sent))
        finally:
            done.set()
        longest = max(wait.result() for wait in waits)
        print(f"{READERS:,} readers of {MESSAGES:,} messages: a publisher waited {longest:.2f} s")
        assert longest <= time_limit(MAX_WAIT)

        def count():
            return admin.number_of(cluster.nodes[0], "mainstay_stream_readers")

        until(lambda: f"the metric has {READERS} readers, not {count()}", lambda: count() == READERS, WAIT, 0.1)
        assert refused.subscribe(FILTER) == [Code.QUOTA_EXCEEDED]
        assert "limit of stream readers" in refused.response.properties["reason_string"]
        history.reader("latest", node=1)
        History(neighbor).reader("latest").disconnect()
        readers[0].drop()
        until("a reader's place is free", lambda: refused.subscribe(FILTER) == [1], WAIT, 0.1)
        assert not cluster.panics()
