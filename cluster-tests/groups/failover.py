"""Nine members of a group on three nodes lose no acknowledged message while members and nodes are killed.

    MAINSTAY_BIN=... failover.py [--messages N]

Each step publishes its own messages, injects at most one fault while they flow, and ends when the group's backlog is empty.
So every repeat belongs to one fault. A payload names its publisher, its number and the attempt: a message that a publisher
sent twice is two messages to the broker, and no repeat.
"""

import argparse
import collections
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import member  # noqa: E402
from support.admin import counted, is_ready, number_of  # noqa: E402
from support.api import Api  # noqa: E402
from support.cluster import LONG, Cluster  # noqa: E402
from support.packets import Login  # noqa: E402
from support.polling import until  # noqa: E402
from support.processes import ProcessGroup  # noqa: E402
from support.publisher import Publisher  # noqa: E402

MESSAGES = 100_000
WINDOW = member.RECEIVE_MAXIMUM
WAIT = 60.0
PASSWORD = "Failover-password-1"
ONLINE = 'mainstay_group_members{state="online"}'

# Library, version and session. Consecutive members connect to different nodes.
Kind = tuple[str, str, str]
IDENTICAL = [("own", "5", "persistent")] * 9
MIXED = [
    ("own", "5", "persistent"), ("paho", "5", "persistent"), ("paho", "3.1.1", "clean"),
    ("mosquitto", "5", "clean"), ("mosquitto", "3.1.1", "persistent"), ("own", "3.1.1", "persistent"),
    ("paho", "3.1.1", "persistent"), ("own", "5", "clean"), ("paho", "5", "clean"),
]
# mosquitto_sub acknowledges before it prints, so its lines prove no order. For the same reason it is never killed.
PRINTING_FIRST = [("own" if library == "mosquitto" else library, version, session) for library, version, session in MIXED]


def say(text: str) -> None:
    print(f"failover: {text}", flush=True)


class Delivery(NamedTuple):
    member: str
    publisher: int
    number: int
    attempt: int


class Group:
    """The members' processes, the publishers, and every delivery so far in the order of its acknowledgement."""

    def __init__(self, cluster: Cluster, processes: ProcessGroup, members: list[member.Options],
                 publishers: list[Publisher]) -> None:
        self.cluster, self.processes, self.members, self.publishers = cluster, processes, members, publishers
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.deliveries: list[Delivery] = []
        self.received: set[tuple[int, int]] = set()
        self.log_offset = 0

    def connect_members(self, count: int = 9) -> None:
        """Starts those that do not run, and waits until every node knows that all are connected."""
        def are_connected() -> bool:
            for index, options in enumerate(self.members[:count]):
                if process := self.running.get(index):
                    if process.poll() is None:
                        continue
                    # mosquitto_sub exits when a starting node refuses it.
                    assert options.library == "mosquitto", f"{options.name} exited: {self.complaints()}"
                self.running[index] = self.processes.spawn(member.command(options))
            return all(number_of(node, ONLINE) == count for node in self.cluster.nodes)

        until(lambda: f"{count} members are connected: {self.complaints()}", are_connected, WAIT, 0.1)

    def kill_members(self, *indexes: int) -> None:
        for index in indexes:
            process = self.running.pop(index)
            process.kill()
            process.wait()

    def step(self, name: str, count: int, fault: Callable[[], object] = lambda: None, windows: int = 0) -> int:
        """Publishes at least `count` messages, with the fault after a third of them. Returns the number of repeats."""
        begun, first, before = time.monotonic(), len(self.deliveries), len(self.received)
        earlier = self.redeliveries()
        share, may_finish = -(-count // len(self.publishers)), threading.Event()
        with ThreadPoolExecutor(len(self.publishers)) as pool:
            publishing = [pool.submit(publisher.publish, share, may_finish) for publisher in self.publishers]
            try:
                self.wait_received(before + count // 3)
                fault()
            finally:
                may_finish.set()
            for future in publishing:
                future.result()
        self.wait_received(self.acknowledged())
        self.wait_drained()
        copies = [delivery[1:] for delivery in self.deliveries]
        repeats = len(copies) - first - len(set(copies[first:]) - set(copies[:first]))
        moved = sum(total - earlier.get(node, total) for node, total in self.redeliveries().items())
        say(f"{name}: {len(self.received) - before:,} messages, none lost, {moved} taken back from members, "
            f"{repeats} repeated (limit {windows * WINDOW}), {time.monotonic() - begun:.1f} s")
        assert repeats <= windows * WINDOW, f"{name}: more than {windows} windows were repeated"
        return repeats

    def redeliveries(self) -> dict[str, int]:
        nodes = filter(is_ready, self.cluster.nodes)
        return {node["name"]: int(number_of(node, "mainstay_group_redeliveries_total")) for node in nodes}

    def acknowledged(self) -> int:
        return sum(publisher.acknowledged for publisher in self.publishers)

    def wait_received(self, count: int) -> None:
        def problem() -> str:
            missing = [(one.index, number) for one in self.publishers for number in range(one.acknowledged)
                       if (one.index, number) not in self.received]
            return f"{count} messages arrive; {len(missing)} acknowledged ones did not: {missing[:10]}\n{self.complaints()}"

        until(problem, lambda: self.read() >= count, WAIT)

    def wait_drained(self) -> None:
        """Waits until nothing can be repeated any more. A gauge can be a second old."""
        node, since = next(filter(is_ready, self.cluster.nodes)), time.monotonic()
        until("the backlog is empty",
              lambda: time.monotonic() > since + 1 and number_of(node, "mainstay_group_backlog_messages") == 0, WAIT, 0.1)
        self.read()

    def read(self) -> int:
        """Takes the new lines of the members; returns the number of distinct messages so far."""
        with self.processes.log.open("rb") as log:
            log.seek(self.log_offset)
            lines, newline, _ = log.read().rpartition(b"\n")
        self.log_offset += len(lines + newline)
        for line in lines.decode().splitlines():
            if line.startswith("message "):
                _, name, publisher, number, attempt = line.split()
                self.deliveries.append(delivery := Delivery(name, int(publisher), int(number), int(attempt)))
                self.received.add((delivery.publisher, delivery.number))
        return len(self.received)

    def complaints(self) -> str:
        return "\n".join([line for line in self.processes.output().splitlines() if not line.startswith("message ")][-20:])

    def shares(self) -> list[int]:
        counts = collections.Counter(delivery.member for delivery in self.deliveries)
        return [counts[options.name] for options in self.members]


@contextmanager
def new_group(cluster: Cluster, kinds: Sequence[Kind], login: Login, topic_filter: str,
              sources: Sequence[tuple[Login, str]]) -> Iterator[Group]:
    """The first member joins alone and through a follower, so that node runs the group's consumer."""
    first = (leader(cluster) + 1) % 3
    members = [member.Options(f"member-{index}", *kind, cluster.nodes[(first + index) % 3]["mqtt"], str(login.user),
                              str(login.password), f"$share/workers/{topic_filter}") for index, kind in enumerate(kinds)]
    publishers = [Publisher(cluster, index, *source) for index, source in enumerate(sources)]
    with ProcessGroup(cluster.folder / f"deliveries-{login.user!s}") as processes:
        group = Group(cluster, processes, members, publishers)
        group.connect_members(1)
        group.connect_members()
        yield group
    for publisher in publishers:
        publisher.close()
    assert not (dropped := drops(cluster)), f"the nodes dropped messages: {dropped}"


def drops(cluster: Cluster) -> list[dict[str, int]]:
    return [found for node in cluster.nodes if (found := counted(node, "mainstay_messages_dropped_total", "reason"))]


def leader(cluster: Cluster) -> int:
    index = cluster.leader()
    assert index is not None, "the cluster has no leader"
    return index


def new_api(cluster: Cluster) -> Api:
    """An earlier connection may have ended with its node."""
    return Api(cluster.nodes[0]["api"], cluster.token, cluster.ca)


def first_members_node(group: Group) -> int:
    return [node["mqtt"] for node in group.cluster.nodes].index(group.members[0].address)


def broker_group(cluster: Cluster, name: str, kinds: Sequence[Kind]) -> AbstractContextManager[Group]:
    login = Login(new_api(cluster).broker(cluster.folder_id, name, password=PASSWORD)["id"], PASSWORD)
    return new_group(cluster, kinds, login, "jobs/+", [(login, f"jobs/{index}") for index in range(6)])


def kill_node(group: Group, name: str, node: int, count: int, windows: int) -> int:
    """The node starts again only after the others have delivered everything."""
    cluster = group.cluster
    repeats = group.step(f"{name} (n{node}) is killed", count, lambda: cluster.end_node(node, signal.SIGKILL), windows)
    cluster.start_node(node)
    cluster.wait_ready(node)
    group.connect_members()
    return repeats


def equal_shares(cluster: Cluster, messages: int) -> None:
    with broker_group(cluster, "shares", IDENTICAL) as group:
        group.step("identical members, no fault", max(messages, MESSAGES) // 5)
        shares, mean = group.shares(), len(group.deliveries) / 9
        deviation = max(abs(share - mean) for share in shares) / mean
        say(f"shares {shares}: within {deviation:.1%} of the mean (limit in the long form: 10%)")
        # On a busy machine, a member that waits for the CPU rightly gets less.
        assert deviation <= 0.1 if LONG else min(shares) > 0, "the shares are unequal"


def kills(cluster: Cluster, messages: int) -> None:
    with broker_group(cluster, "kills", MIXED) as group:
        count, consumer = -(-messages // 5), first_members_node(group)
        repeats = group.step("mixed members, no fault", count)
        repeats += group.step("three members are killed", count, lambda: group.kill_members(1, 2, 5), 3)
        group.connect_members()
        # The loss of the consumer affects every member; that of another node only its own three.
        victim = leader(cluster)
        repeats += kill_node(group, "the leader", victim, count, 9 if victim == consumer else 3)
        repeats += kill_node(group, "the consumer's node", consumer, count, 9)
        repeats += group.step("two members are killed", count, lambda: group.kill_members(0, 8), 2)
        total, distinct = group.acknowledged(), len({delivery[1:] for delivery in group.deliveries})
        say(f"{total:,} acknowledged, none lost, {repeats} repeated: {repeats / total:.2%} (limit 1%); shares {group.shares()}")
        say(f"publishers resent {sum(one.resent for one in group.publishers)}, of which {distinct - total} were already stored")
        assert all(group.shares()), "a member received nothing"
        # The repeats do not shrink with `--messages`.
        assert repeats < 0.01 * max(total, MESSAGES), "too many repeats"


def order(cluster: Cluster, messages: int) -> None:
    """In a registry, where it is the default. Repeats and resends aside, each device's numbers arrive in sequence."""
    api = new_api(cluster)
    registry = api.registry(cluster.folder_id, "order", password=PASSWORD)["id"]
    devices = [Login(api.device(registry, f"device-{index}", password=PASSWORD)["id"], PASSWORD) for index in range(12)]
    sources = [(device, "$me/device/events") for device in devices]
    with new_group(cluster, PRINTING_FIRST, Login(registry, PASSWORD), "$devices/+/events", sources) as group:
        group.step("ordered, no fault", messages // 10)
        group.step("ordered, three members are killed", messages // 10, lambda: group.kill_members(1, 2, 3), 3)
        group.connect_members()
        kill_node(group, "ordered, the consumer's node", first_members_node(group), messages // 10, 9)
        expected: collections.Counter[int] = collections.Counter()
        owners: dict[int, str] = {}
        moves = 0
        for delivery in group.deliveries:
            assert delivery.number <= expected[delivery.publisher], f"{delivery} overtook number {expected[delivery.publisher]}"
            expected[delivery.publisher] += delivery.number == expected[delivery.publisher]
            moves += owners.setdefault(delivery.publisher, delivery.member) != delivery.member
            owners[delivery.publisher] = delivery.member
        say(f"{len(devices)} devices stayed in order through {moves} changes of member; shares {group.shares()}")
        assert moves, "no device changed its member, so the order proves nothing"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=MESSAGES if LONG else 20_000, help="of the run with kills")
    messages, begun = parser.parse_args().messages, time.monotonic()
    # Members of MQTT 3.1.1 cannot set a Receive Maximum.
    with Cluster(3, default_timing=True, environment=os.environ | {"MAINSTAY_LIMITS_SEND_WINDOW": str(WINDOW)}) as cluster:
        try:
            for run in (equal_shares, kills, order):
                run(cluster, messages)
        except AssertionError:
            print(cluster.tail(), file=sys.stderr)
            raise
        assert not cluster.panics(), cluster.panics()
    say(f"passed in {time.monotonic() - begun:.0f} s")


if __name__ == "__main__":
    main()
