"""Logins over TLS and state checks run at a lower priority than consensus, connected clients and probes."""

import collections
import contextlib
import os
import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.client import Client, certificate_context
from support.cluster import Cluster, binary
from support.polling import until

LOGINS = 100
OPERATORS_NICE = 2
NORMAL = min(os.nice(0) + OPERATORS_NICE, 19)
LOW = min(NORMAL + 10, 19)

Thread = collections.namedtuple("Thread", "name nice wakeups")


@pytest.fixture
def cluster(tmp_path):
    program = tmp_path / "mainstay"
    program.write_text(f'#!/bin/sh\nexec nice -n {OPERATORS_NICE} {shlex.quote(binary())} "$@"\n')
    program.chmod(0o755)
    with Cluster(1, program=program) as cluster:
        yield cluster


def threads(cluster):
    """Names are without their numbers."""
    found = []
    for task in Path(f"/proc/{cluster.nodes[0]['pid']}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = re.sub(r"-\d+$", "", (task / "comm").read_text().strip())
            wakeups = int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", (task / "status").read_text(), re.MULTILINE)[1])
            found.append(Thread(name, os.getpriority(os.PRIO_PROCESS, int(task.name)), wakeups))
    return found


@pytest.mark.parametrize("listener", ["mqtts", "mqtt"])
def test_only_logins_over_tls_run_at_the_low_priority(cluster, broker, listener):
    def wakeups():
        return sum(thread.wakeups for thread in threads(cluster) if thread.name == "login")

    broker.client(broker.own)
    context = certificate_context(cluster.ca, None) if listener == "mqtts" else None
    before = wakeups()
    for number in range(LOGINS):
        client = Client(cluster.nodes[0][listener], broker.own, context=context)
        client.connect(f"device-{number}")
        client.disconnect()
    # Between two logins, their thread has nothing to do.
    assert (wakeups() - before >= LOGINS // 2) == (listener == "mqtts")

    found = threads(cluster)
    assert {thread.nice for thread in found if thread.name == "login"} == {LOW}
    # A thread inherits the priority of the thread that starts it.
    assert {thread.name for thread in found if thread.nice != NORMAL} <= {"login", "password-hash", "digest"}
    assert {thread.name for thread in found} >= {"raft", "log-writer", "shard", "general"}


def test_a_state_check_runs_at_the_low_priority(cluster, broker):
    # So that a digest takes long enough to be seen.
    client = Client(cluster.nodes[0]["mqtt"], broker.own)
    client.connect("filler")
    for number in range(100):
        client.publish(f"large/{number}", bytes(200_000), retain=True)

    def verify_and_watch():
        seen = set()
        with ThreadPoolExecutor(1) as pool:
            verify = pool.submit(cluster.local, "cluster", "verify")
            while not verify.done():
                seen |= {thread.nice for thread in threads(cluster) if thread.name == "digest"}
        assert "consistent" in verify.result().split()
        return LOW in seen

    until("a thread of the low priority computes a digest", verify_and_watch, 30)
