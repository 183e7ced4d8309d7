"""Calls between nodes after one of them has restarted, and what a node logs about the queries that fail."""

import contextlib
import json
import re
import signal
import socket
import threading
import time

import pytest

from support.cluster import Cluster
from support.polling import until
from support.ports import free_port


class Host:
    """Relays a node's cluster port. While it is down, connections are neither served nor reset, and they never recover."""

    def __init__(self, port, target):
        self.listener, self.target = socket.create_server(("127.0.0.1", port)), target
        self.up = threading.Event()
        self.up.set()
        self.sockets = []
        threading.Thread(target=self.accept, daemon=True).start()

    def go_down(self):
        self.up.clear()

    def come_up(self):
        # Earlier connections keep the cleared event.
        up = threading.Event()
        up.set()
        self.up = up

    def close(self):
        for one in [self.listener, *self.sockets]:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
            one.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                self.sockets.append(near)
                if (up := self.up).is_set():
                    self.connect(near, up)

    def connect(self, near, up):
        try:
            far = socket.create_connection(("127.0.0.1", self.target))
        except ConnectionError:
            near.close()
            return
        self.sockets.append(far)
        for source, sink in (near, far), (far, near):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.relay, args=(source, sink, up), daemon=True).start()

    @staticmethod
    def relay(source, sink, up):
        with contextlib.suppress(OSError):
            while (data := source.recv(65_536)) and up.is_set():
                sink.sendall(data)
        if up.is_set():
            with contextlib.suppress(OSError):
                sink.shutdown(socket.SHUT_WR)


@pytest.fixture
def nodes():
    with Cluster(3) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def host(nodes):
    """Takes over the address of n2, which moves to another port."""
    nodes.end_node(2, signal.SIGTERM)
    config, port = nodes.data / "n2" / "mainstay.toml", free_port()
    config.write_text(re.sub(r"(?m)^listen = .*$", f'listen = ["127.0.0.1:{port}"]', config.read_text()))
    with contextlib.closing(Host(int(nodes.nodes[2]["peer"].rpartition(":")[2]), port)) as host:
        start_n2(nodes)
        yield host


def start_n2(nodes):
    nodes.start_node(2)
    nodes.wait_ready(2)
    until("n0 knows that all members are up", lambda: all_up(nodes), 60)


def all_up(nodes):
    code, out, _ = nodes.run("cluster", "status", "--json")
    return code == 0 and all(member["state"] == "up" for member in json.loads(out)["members"])


def missing_from_rebalance(nodes):
    code, out, err = nodes.run("cluster", "rebalance", "--dry-run", "--json")
    assert code == 0, err
    return json.loads(out)["missing_nodes"]


def test_a_query_that_was_cancelled_while_a_node_was_down_does_not_fail_the_next_one(nodes, host):
    nodes.end_node(2, signal.SIGTERM)
    host.go_down()
    # This command also asks members that are down. It is interrupted while n0 connects to n2.
    command = nodes.spawn("cluster", "log-level")
    time.sleep(1)
    command.kill()
    # The connection attempt expires.
    time.sleep(2)
    host.come_up()
    start_n2(nodes)
    assert missing_from_rebalance(nodes) == []


def test_verify_does_not_wait_for_the_connection_to_a_host_that_has_crashed(nodes, host):
    nodes.local("cluster", "verify")
    host.go_down()
    nodes.end_node(2, signal.SIGKILL)
    host.come_up()
    crashed = time.monotonic()
    start_n2(nodes)
    # The pings of the previous connection would expire 60 s after the crash.
    nodes.local("cluster", "verify", seconds=crashed + 55 - time.monotonic())


def test_failed_queries_to_a_node_are_logged_once_with_their_cause(nodes):
    nodes.end_node(2, signal.SIGTERM)
    for _ in range(3):
        _, out, err = nodes.run("cluster", "log-level")
        assert "n2" in out + err
    # The log is written in order, so the audit line of a later command follows all lines of the queries.
    missing_from_rebalance(nodes)
    until("n0 logs the rebalance", lambda: "RebalanceCluster" in nodes.output(), 60)
    [line] = [line for line in nodes.output().splitlines() if "a query to a node failed" in line]
    for part in "WARN", "n2", "log_filter", "Connection refused":
        assert part in line
