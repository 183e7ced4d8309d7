"""Five nodes carry every kind of traffic while they are killed in turn. README.md lists the checks.

    MAINSTAY_BIN=... soak.py [--long]
"""

import argparse
import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SUITES = Path(__file__).resolve().parent.parent
sys.path += [str(SUITES), str(SUITES / "integrations")]

from servers.webhook import Webhook  # noqa: E402
from source import Broker  # noqa: E402
from support.admin import counted, number_of  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.memory import MB  # noqa: E402
from support.polling import until  # noqa: E402
from support.publisher import WAIT  # noqa: E402
from traffic import Traffic  # noqa: E402
from usage import Usage, sample  # noqa: E402

NODES = 5
# The number of kills, and the seconds between two.
SHORT, LONG = (2, 8.0), (15, 120.0)
# Shares of the time between two kills. The outages drift against the kills, so nodes die with and without backlogs.
DOWN_SHARE, OUTAGE_PERIOD_SHARE = 1 / 6, 5 / 12
SAMPLE_SECONDS = 2.0
# Low limits, so that the run passes them early and often. A spool chunk is a sixteenth of `spool_bytes`.
SETTINGS = {
    "MAINSTAY_CONNECTION_LOG_MAX_BYTES": str(1 << 20),
    "MAINSTAY_LIMITS_QUEUE_MEMORY_BYTES": str(1 << 20),
    "MAINSTAY_LIMITS_SPOOL_BYTES": str(16 << 20),
}
# On the spared node. With fewer, the Raft log has not reached its steady size.
LEAST_SNAPSHOTS = 15


class Soak:
    """A restart hides a leak, so one node is never killed."""

    def __init__(self, cluster: Cluster, traffic: Traffic) -> None:
        self.cluster, self.traffic, self.begun = cluster, traffic, time.monotonic()
        self.spared = (self.leader() + 1) % NODES
        # The node that has run longest is first.
        self.victims = [node for node in range(NODES) if node != self.spared]
        self.usages = [Usage(f"n{node}", node == self.spared) for node in range(NODES)]
        # What killed processes have used, less what the start took.
        self.past_cpu_seconds = -sum(map(self.cpu_seconds, range(NODES)))

    def run(self, kills: int, interval: float) -> None:
        print(f"{kills} kills in {kills * interval:g} s; n{self.spared} is spared")
        with self.sampling():
            for nth in range(kills):
                self.sleep_until((nth + 0.5) * interval)
                self.traffic.checkpoint()
                self.kill(self.killable_leader() if nth % 2 == 0 else self.oldest_follower(), interval * DOWN_SHARE)
            self.sleep_until(kills * interval)

    def sleep_until(self, seconds: float) -> None:
        time.sleep(max(0, self.begun + seconds - time.monotonic()))

    @contextlib.contextmanager
    def sampling(self) -> Iterator[None]:
        done = threading.Event()

        def take_samples() -> None:
            while not done.wait(SAMPLE_SECONDS):
                for node, usage in enumerate(self.usages):
                    usage.samples.append(sample(self.cluster, node))

        with ThreadPoolExecutor(1) as pool:
            sampler = pool.submit(take_samples)
            try:
                yield
            finally:
                done.set()
            sampler.result()

    def leader(self) -> int:
        name = until("the cluster has a leader", lambda: self.cluster.status()["leader"], WAIT, 0.2)
        return [node["name"] for node in self.cluster.nodes].index(name)

    def killable_leader(self) -> int:
        while self.leader() == self.spared:
            # A drain transfers the leadership.
            self.cluster.local("node", "drain", f"n{self.spared}")
            until("the spared node stops leading", lambda: self.leader() != self.spared, WAIT, 0.2)
            self.cluster.local("node", "undrain", f"n{self.spared}")
        return self.leader()

    def oldest_follower(self) -> int:
        leader = self.leader()
        return next(node for node in self.victims if node != leader)

    def kill(self, node: int, down_seconds: float) -> None:
        role, at = "leader" if node == self.leader() else "follower", time.monotonic() - self.begun
        self.victims.remove(node)
        self.victims.append(node)
        self.past_cpu_seconds += self.cpu_seconds(node)
        self.cluster.end_node(node, signal.SIGKILL)
        time.sleep(down_seconds)
        started = time.monotonic()
        self.cluster.start_node(node)
        self.cluster.wait_ready(node)
        usage = sample(self.cluster, self.spared)
        assert usage, f"n{self.spared} has exited"
        print(f"{at:5.0f} s: killed n{node} ({role}), ready {time.monotonic() - started:.1f} s after its start; "
              f"MB of n{self.spared}: {', '.join(f'{part} {size / MB:.1f}' for part, size in usage.items())}", flush=True)

    def cpu_seconds(self, node: int) -> float:
        return number_of(self.cluster.nodes[node], "process_cpu_seconds_total")

    def snapshots(self) -> int:
        return sum(counted(self.cluster.nodes[self.spared], "mainstay_raft_snapshots_total", "direction").values())

    def report(self) -> None:
        print(f"{'MB, mean of each third':<22}{'first':>9}{'middle':>9}{'last':>9}{'peak':>9}")
        print("\n".join(line for usage in self.usages for line in usage.report()))
        print(f"snapshots of n{self.spared}: {self.snapshots()}")
        nodes, seconds = self.past_cpu_seconds + sum(map(self.cpu_seconds, range(NODES))), time.monotonic() - self.begun
        print(f"cores used: {nodes / seconds:.2f} by the nodes, {time.process_time() / seconds:.2f} by the clients")

    def growth_problems(self) -> list[str]:
        problems = [problem for usage in self.usages for problem in usage.problems()]
        if self.snapshots() < LEAST_SNAPSHOTS:
            problems.append(f"n{self.spared} wrote {self.snapshots()} snapshots, expected at least {LEAST_SNAPSHOTS}")
        if not number_of(self.cluster.nodes[self.spared], "mainstay_queued_messages_put_away_total"):
            problems.append(f"n{self.spared} spilled no queued message to disk")
        return problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--long", action="store_true", help="run for 30 minutes, and check that memory and disk use level off")
    is_long = parser.parse_args().long
    kills, interval = LONG if is_long else SHORT
    cluster = Cluster(NODES, default_timing=True, environment=os.environ | SETTINGS)
    with cluster, contextlib.closing(Webhook()) as webhook:
        webhook.start()
        traffic = Traffic(Broker(cluster), webhook)
        soak = Soak(cluster, traffic)
        try:
            with traffic.running(interval * OUTAGE_PERIOD_SHARE):
                soak.run(kills, interval)
                problems = traffic.finish()
        except Exception:
            print(cluster.tail(), file=sys.stderr)
            raise
        soak.report()
        problems += cluster.panics() + (soak.growth_problems() if is_long else [])
    if problems:
        sys.exit("\n".join(["FAILED:", *problems]))
    print("passed: no acknowledged message was lost" + (", and memory and disk use leveled off" if is_long else ""))


if __name__ == "__main__":
    main()
