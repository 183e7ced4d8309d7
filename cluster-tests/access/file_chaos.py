"""The steps of `test_apply_seeded.py`, and the model of what each leaves true."""

import collections
import contextlib
import copy
import dataclasses
import itertools
import random
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from watching import NOTICE_SECONDS, SECONDS, applied, elect, files, is_failing, restart_watching, restore, write

from support import packets
from support.client import Closed, Mqtt, Wire
from support.cluster import Cluster
from support.packets import Login
from support.polling import Timeout, until

BROKER = "arechaosbroker000000"
HEAD = f'[[broker]]\nid = "{BROKER}"\nname = "plant"\npassword = "own"\nprune = true\n'
NODES = range(3)
# Users with a persistent session: the filter of each, and a topic that it matches.
CONSUMERS = {"billing": ("queue/#", "queue/1"), "worker": ("$share/g/jobs/#", "jobs/1")}
# Users whose passwords change. That of the first is a secret reference.
ROTATED = ("kitchen", "door", "guest")
# Hashing their passwords makes planning slow, so that messages arrive meanwhile.
PADDING = "".join(f'[[broker.user]]\nname = "u{number}"\npassword = "p"\n' for number in range(8))
DELIVERY_SECONDS = 20


@dataclasses.dataclass(frozen=True)
class Version:
    text: str
    secret: str
    # The passwords of the users that the text lists, also by a table that lacks them. None if the text is invalid.
    users: dict[str, str | None] | None
    has_integration: bool = True


@dataclasses.dataclass
class Model:
    """What a backup contains too."""

    applied: Version
    # The password of each user that may work.
    passwords: dict[str, set[str]] = dataclasses.field(default_factory=lambda: collections.defaultdict(set))
    revoked: dict[str, list[str]] = dataclasses.field(default_factory=lambda: collections.defaultdict(list))
    # By consumer with a session: the messages that it has yet to get.
    owed: dict[str, set[bytes]] = dataclasses.field(default_factory=dict)

    def set_password(self, user: str, password: str | None) -> None:
        self.revoked[user] = [old for old in [*self.revoked[user], *self.passwords[user]] if old != password]
        self.passwords[user] = {password} if password else set()


class Chaos:
    """`hook` is a `Webhook`. `violations` has the first of each kind: `queue`, `backlog` and `password`."""

    def __init__(self, cluster: Cluster, hook: Any, choices: random.Random) -> None:
        self.cluster, self.hook, self.random = cluster, hook, choices
        self.numbers = itertools.count(1)
        self.violations: dict[str, str] = {}
        self.counts: collections.Counter[str] = collections.Counter()
        self.history: list[str] = []
        self.passwords = {name: name for name in (*CONSUMERS, *ROTATED)}
        self.integration = "hook-0"
        self.current = self.render()
        self.versions = [self.current]
        # The versions that each node has yet to get, oldest first.
        self.missed: list[list[Version]] = [[] for _ in NODES]
        self.forwarded: set[bytes] = set()
        self.model = Model(self.current)
        for node in NODES:
            self.deliver(node, self.current)
        restart_watching(cluster)
        until("the first version is applied", lambda: applied(cluster), SECONDS, 0.1)
        self.note_applied(self.current)
        self.make_backup()

    def step(self, restores: bool) -> None:
        steps: dict[Callable[[], None], int] = {
            self.publish: 20, self.consume: 8, self.edit_by_hand: 14, self.toggle_target: 4, self.make_backup: 2,
            self.rotate: 5, self.rename_integration: 8, self.mistype: 6, self.truncate: 5, self.revert: 12, self.break_file: 2,
            self.catch_up: 7, self.elect: 7,
        }
        (step,) = [self.restore] if restores else self.random.choices(list(steps), list(steps.values()))
        self.history.append(step.__name__)
        self.counts[step.__name__] += 1
        step()
        self.check_passwords(1)

    def finish(self) -> None:
        self.passwords["guest"] = self.fresh("final")
        self.change(self.render(), lags=False)
        for name in CONSUMERS:
            self.drain(name)
        self.check_passwords(5)
        self.check_forwarded()

    # --- The file

    def render(self, renamed: str = "") -> Version:
        users = {name + "x" * (name == renamed): password for name, password in self.passwords.items()}
        tables = [
            f'[[broker.user]]\nname = "{name}"\npassword = "{"${secret.kitchen}" if name == "kitchen" else password}"\n'
            for name, password in users.items()
        ]
        integration = (
            f'[[broker.integration]]\nname = "{self.integration}"\nmqtt_topics = ["events/#"]\n'
            f'target.webhook.url = "{self.hook.url}"\n'
            'delivery = { batch_size = 100, batch_cutoff = "0.3s", retry_interval = "1s" }\n'
        )
        tables.insert(self.random.randrange(len(tables)), integration)
        return Version(f"# {self.fresh('edit')}\n{HEAD}{''.join(tables)}{PADDING}", self.passwords["kitchen"], dict(users))

    def rotate(self) -> None:
        name = self.random.choice(ROTATED)
        self.passwords[name] = self.fresh("file")
        users = self.current.users
        if name == "kitchen" and users and users.get(name):
            secret = self.passwords[name]
            self.change(dataclasses.replace(self.current, secret=secret, users=users | {name: secret}))
        else:
            self.change(self.render())

    def rename_integration(self) -> None:
        # Each old name stays until its backlog is delivered, and a broker has a limit on integrations.
        self.integration = f"hook-{self.random.randrange(8)}"
        self.change(self.render())

    def mistype(self) -> None:
        self.change(self.render(renamed=self.random.choice(list(self.passwords))))

    def truncate(self) -> None:
        """As a copy in place that stalls, after a table or after the name of a user."""
        whole = self.render()
        lines = whole.text.splitlines(keepends=True)
        ends = [at for at, line in enumerate(lines) if line.startswith("[[broker.") or line.startswith("password = ") and at > 5]
        text = "".join(lines[:self.random.choice(ends[:12])])
        assert whole.users
        users = {name: password for name, password in whole.users.items() if f'name = "{name}"\n' in text}
        cut = {name: None for name in users if text.endswith(f'name = "{name}"\n')}
        self.change(Version(text, whole.secret, users | cut, "[[broker.integration]]" in text))

    def break_file(self) -> None:
        mistake = self.random.choice(["[[broker.user]]\nname = ", '[[broker.user]]\nname = "x"\nroles = ["missing"]\n'])
        self.change(Version(self.render().text + mistake, self.current.secret, None))

    def revert(self) -> None:
        """The text of a recent version; secrets are not under version control."""
        earlier = self.random.choice(self.versions[-4:])
        if earlier.text != self.current.text:
            users = earlier.users or {}
            users = users | {"kitchen": self.current.secret} if users.get("kitchen") else users
            self.change(dataclasses.replace(earlier, secret=self.current.secret, users=users))

    def change(self, version: Version, lags: bool = True) -> None:
        """Gives a version to the leader, and to the other nodes that do not lag."""
        cluster, model = self.cluster, self.model
        leader, before = cluster.wait_leader(), applied(cluster)
        if self.missed[leader]:
            # It cannot tell a revert from the versions that it has missed.
            self.missed[leader].clear()
            version = dataclasses.replace(version, text=f"# {self.fresh('comment')}\n{version.text}")
        is_new = (version.text, version.secret) != (model.applied.text, model.applied.secret)
        with self.forwarding(model.applied.has_integration and version.has_integration):
            for node in NODES:
                if node != leader and lags and (self.missed[node] or self.random.random() < 0.15):
                    self.missed[node].append(version)
                else:
                    self.missed[node].clear()
                    self.deliver(node, version)
            self.current = version
            if version.users is None:
                time.sleep(NOTICE_SECONDS)
                until("the error shows", lambda: is_failing(cluster, leader), SECONDS, 0.1)
                return
            self.versions.append(version)
            if is_new:
                until(self.story("the file is applied"), lambda: applied(cluster) > before, SECONDS, 0.05)
            else:
                time.sleep(NOTICE_SECONDS)
        if is_new or applied(cluster) > before:
            self.note_applied(version)

    def note_applied(self, version: Version) -> None:
        model, users = self.model, version.users or {}
        model.applied = version
        for name in ROTATED:
            if users.get(name) or name not in users:
                model.set_password(name, users.get(name))
        # An empty session ends with its user.
        model.owed = {name: owed for name, owed in model.owed.items() if owed or name in users}

    def deliver(self, node: int, version: Version) -> None:
        write(self.cluster, [node], "kitchen", version.secret)
        write(self.cluster, [node], "apply.toml", version.text)

    def catch_up(self) -> None:
        """The nodes that lag get their next version, or skip to the latest."""
        if not any(self.missed):
            return
        for node, missed in enumerate(self.missed):
            if missed:
                del missed[:self.random.choice([0, 0, len(missed) - 1])]
                self.deliver(node, missed.pop(0))
        time.sleep(NOTICE_SECONDS)

    # --- Operators and faults

    def edit_by_hand(self) -> None:
        name, password = self.random.choice(ROTATED), self.fresh("hand")
        command = self.random.choice([["passwd", name, "--password", password]] * 3 + [["add", name, "--password", password]] * 2
                                     + [["delete", name], ["delete", self.random.choice(list(self.passwords))]])
        status, _, error = self.cluster.run("user", *command, "--broker", BROKER, node=self.random.choice(NODES))
        assert status == 0 or "ALREADY_EXISTS" in error or "NOT_FOUND" in error or "no user" in error, error
        if status == 0 and command[1] in CONSUMERS:
            self.model.owed.pop(command[1], None)
        elif status == 0:
            self.model.set_password(command[1], None if command[0] == "delete" else password)

    def toggle_target(self) -> None:
        if self.hook.mode == "healthy":
            self.hook.behave("503")
        else:
            self.check_forwarded()

    def elect(self) -> None:
        elect(self.cluster, self.random.choice([signal.SIGKILL, signal.SIGKILL, signal.SIGTERM]))
        time.sleep(NOTICE_SECONDS)

    def make_backup(self) -> None:
        backup = self.cluster.folder / self.fresh("backup")
        self.cluster.local("backup", "create", backup)
        self.backup = backup, copy.deepcopy(self.model), set(self.forwarded)

    def restore(self) -> None:
        """With the file as it is now, which may be the mistake that the restore undoes."""
        for node in NODES:
            self.missed[node].clear()
            self.deliver(node, self.current)
        backup, model, forwarded = self.backup
        self.model, self.forwarded = copy.deepcopy(model), set(forwarded)
        restore(self.cluster, backup, "--pause-integrations=false")
        time.sleep(NOTICE_SECONDS)
        self.check_passwords(5)
        if self.current.users is not None and self.random.random() < 0.5:
            status, _, error = self.cluster.run("apply", files(self.cluster, 0) / "apply.toml")
            assert status == 0, error
            self.note_applied(self.current)
        else:
            self.change(self.render(), lags=False)

    # --- Messages

    def publish(self) -> None:
        client = Mqtt(self.cluster.nodes[self.random.choice(NODES)], "publisher", BROKER, "own")
        for name, (_, topic) in CONSUMERS.items():
            payload = self.fresh("message").encode()
            client.publish(topic, payload)
            if name in self.model.owed:
                self.model.owed[name].add(payload)
                self.counts["queued messages"] += 1
        client.disconnect()

    def consume(self) -> None:
        self.drain(self.random.choice(list(CONSUMERS)))

    def drain(self, name: str) -> None:
        model, node = self.model, self.cluster.nodes[self.random.choice(NODES)]
        if not (model.applied.users or {}).get(name):
            return
        client, owed = Mqtt(node, name, f"{BROKER}/{name}", name, clean=False), model.owed.get(name, set())
        if client.code == 0:
            client.subscribe(CONSUMERS[name][0])
            client.read_until(lambda: owed <= {one.payload for one in client.inbox}, DELIVERY_SECONDS if client.present else 0)
            owed -= {one.payload for one in client.inbox}
            client.disconnect(SECONDS)
            model.owed[name] = set()
        if owed:
            self.violate("queue", f"{name} lost {len(owed)} messages, and its CONNACK was {client.code}")
            model.owed.pop(name)

    @contextlib.contextmanager
    def forwarding(self, is_owed: bool) -> Iterator[None]:
        """Publishes meanwhile. `is_owed`: the file has an integration both before and after."""
        done = threading.Event()
        client = Mqtt(self.cluster.nodes[self.random.choice(NODES)], "events", BROKER, "own")

        def run() -> None:
            while not done.wait(random.uniform(0.1, 0.6)):
                client.publish("events/1", payload := self.fresh("event").encode())
                if is_owed:
                    self.forwarded.add(payload)
                    self.counts["forwarded messages"] += 1

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
            client.disconnect()

    def check_forwarded(self) -> None:
        def missing() -> set[bytes]:
            return self.forwarded - {one.payload for one in self.hook.received()}

        self.hook.behave()
        with contextlib.suppress(Timeout):
            until("all are forwarded", lambda: not missing(), DELIVERY_SECONDS, 0.1)
        if lost := missing():
            self.violate("backlog", f"the target never got {sorted(lost)}")
            self.forwarded -= lost

    def check_passwords(self, count: int) -> None:
        for name in ROTATED:
            for password in self.model.revoked[name][-count:]:
                self.counts["revoked passwords tried"] += 1
                if self.logs_in(name, password):
                    self.violate("password", f"{name} logs in with {password}")
                    self.model.set_password(name, password)

    def logs_in(self, name: str, password: str) -> bool:
        """From a new address each time, since the limit on guesses would refuse a password without checking it."""
        host, port = self.cluster.nodes[self.random.choice(NODES)]["mqtt"].rsplit(":", 1)
        number = next(self.numbers)
        source = f"127.1.{number // 250 % 250}.{number % 250 + 1}", 0
        with socket.create_connection((host, int(port)), SECONDS, source) as connected, contextlib.suppress(Closed):
            connected.sendall(packets.connect("probe", Login(f"{BROKER}/{name}", password)))
            response = Wire(connected).read(SECONDS)
            assert response and response[1][1] in (0, 4, 5), response
            return response[1][1] == 0
        raise AssertionError("the node closed the connection without a CONNACK")

    def fresh(self, prefix: str) -> str:
        return f"{prefix}-{next(self.numbers)}"

    def story(self, what: str) -> Callable[[], str]:
        return lambda: f"{what}, in step {len(self.history)} after {self.history[-12:]}\n{self.cluster.tail()}"

    def violate(self, kind: str, what: str) -> None:
        self.violations.setdefault(kind, f"{what}, in step {len(self.history)} after {self.history[-12:]}")
