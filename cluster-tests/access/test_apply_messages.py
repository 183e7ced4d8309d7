"""No file discards a message: pruning and lower limits wait until the messages are delivered."""

import contextlib
import os
import threading
import time

import pytest
from integrations.servers.webhook import Webhook
from test_apply import apply, attempt, ids
from watching import SECONDS, attention, elect, users

from support.client import Mqtt
from support.cluster import Cluster
from support.packets import PUBACK
from support.polling import until
from support.spaces import cli, unique

PAYLOADS = [b"%d" % number for number in range(50)]
BILLING = '[[broker.role]]\nname = "reader"\nrules = ["allow read #"]\n[[broker.user]]\nname = "billing"\npassword = "p"\n'
BILLING += 'roles = ["reader"]\n'
# Hashing their passwords makes planning slow.
SLOW = "".join(f'[[broker.user]]\nname = "u{number}"\npassword = "p"\n' for number in range(100))


class Plant:
    """A pruned broker, whose own login publishes."""

    def __init__(self, cluster: Cluster, tables: str, labels: str = "") -> None:
        self.cluster, self.name = cluster, unique("plant")
        self.head = f'[[broker]]\nname = "{self.name}"\npassword = "own"\nprune = true\nlabels = {{ {labels} }}\n'
        self.id = ids(cluster, self.head + tables)[self.name]

    def apply(self, tables: str) -> str:
        """Returns the warnings."""
        status, _, error = attempt(self.cluster, self.head + tables)
        assert status == 0, error
        return error

    def connect(self, client_id: str, clean: bool = False, **options) -> Mqtt:
        return Mqtt(self.cluster.nodes[0], client_id, f"{self.id}/billing", "p", clean=clean, **options)

    def subscribe(self, client_id: str, topics: str) -> None:
        client = self.connect(client_id)
        assert client.subscribe(topics) == [1]
        client.disconnect(SECONDS)

    def publish(self, topic: str, payloads: list[bytes]) -> None:
        client = Mqtt(self.cluster.nodes[0], unique("publisher"), self.id, "own")
        for payload in payloads:
            client.publish(topic, payload)
        client.drop()

    def deferred(self) -> list[str]:
        return [text for text in attention(self.cluster, "file_change_deferred") if f'"{self.name}' in text]

    def integrations(self) -> list[str]:
        return [one["name"] for one in cli(self.cluster, "integration", "list", "--broker", self.id)]

    def wait_integrations(self, names: list[str]) -> None:
        until(lambda: f"only {names} are left: {self.deferred()}", lambda: self.integrations() == names, SECONDS, 0.2)


@pytest.fixture
def hook():
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


def integration(hook: Webhook, name: str, delivery: str = "") -> str:
    table = f'[[broker.integration]]\nname = "{name}"\nmqtt_topics = ["t/#"]\ntarget.webhook.url = "{hook.url}"\n'
    return f'{table}delivery = {{ retry_interval = "1s", {delivery or "batch_size = 50"} }}\n'


def payloads(messages) -> list[bytes]:
    return [message.payload for message in messages]


@contextlib.contextmanager
def publishing(plant: Plant):
    """Yields the acknowledged payloads."""
    done, acknowledged = threading.Event(), []

    def run() -> None:
        client = Mqtt(plant.cluster.nodes[-1], unique("publisher"), plant.id, "own")
        while not done.wait(0.005):
            client.publish(f"t/{len(acknowledged) % 8}", payload := b"%d" % len(acknowledged))
            acknowledged.append(payload)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield acknowledged
    finally:
        assert thread.is_alive(), "the publisher failed"
        done.set()
        thread.join()


def wait_received(hook: Webhook, expected: list[bytes]) -> None:
    def missing() -> set[bytes]:
        return set(expected) - set(payloads(hook.received()))

    until(lambda: f"{len(missing())} of {len(expected)} messages are missing", lambda: not missing(), SECONDS, 0.1)


def test_a_pruned_user_keeps_its_messages_until_the_file_lists_it_again(cluster):
    plant = Plant(cluster, BILLING)
    plant.subscribe("queue", "t")
    plant.subscribe("member", "$share/g/t")
    plant.publish("t", PAYLOADS)
    connected = plant.connect("other", clean=True)
    typo = BILLING.replace("billing", "biling").replace("reader", "raeder")
    assert apply(cluster, plant.head + typo, "--dry-run")[:2] == [f"updated user {plant.name}/billing", "  changes disabled"]
    assert "it has 100 undelivered messages; it cannot log in" in plant.apply(typo)
    assert connected.wait_closed() and plant.connect("queue").code == 5 and len(plant.deferred()) == 2
    plant.publish("t", [b"meanwhile"])

    plant.apply(BILLING)
    assert not plant.deferred() and users(cluster, plant.id) == ["billing"]
    for client_id in ("queue", "member"):
        assert payloads(plant.connect(client_id).receive(51)) == [*PAYLOADS, b"meanwhile"]


def test_a_spared_user_stays_disabled_if_it_was_and_an_explicit_deletion_needs_no_flag(cluster):
    plant = Plant(cluster, BILLING)
    plant.subscribe("queue", "t")
    plant.publish("t", PAYLOADS)
    cli(cluster, "user", "disable", "billing", "--broker", plant.id)
    plant.apply("")
    plant.apply(BILLING)
    assert plant.connect("queue").code == 5
    plant.apply("")
    status, _, error = cluster.run("user", "delete", "billing", "--broker", plant.id)
    assert status == 0 and "discarded 50 messages" in error
    until("its role is pruned too", lambda: not plant.deferred(), SECONDS, 0.2)


def test_the_backlog_of_a_connected_member_with_a_clean_session_outlasts_a_typo(cluster):
    plant = Plant(cluster, BILLING)
    member = plant.connect("member", clean=True, acknowledge=False)
    member.subscribe("$share/g/t")
    plant.publish("t", PAYLOADS)
    plant.apply("")
    until("the user is deleted", lambda: not users(cluster, plant.id), SECONDS, 0.2)
    plant.apply(BILLING)
    member = plant.connect("member", clean=True)
    member.subscribe("$share/g/t")
    assert payloads(member.receive(50)) == PAYLOADS


def test_another_leader_prunes_what_has_become_empty(hook):
    with Cluster(3, default_timing=True) as cluster:
        plant = Plant(cluster, BILLING + integration(hook, "old"))
        plant.subscribe("queue", "t")
        hook.behave("503")
        plant.publish("t", PAYLOADS)
        assert "backlog: 50" in plant.apply(integration(hook, "new"))
        assert len(plant.deferred()) == 3
        elect(cluster)
        hook.behave()
        cli(cluster, "client", "delete-session", "queue", "--broker", plant.id)
        plant.wait_integrations(["new"])
        until("the user and its role are pruned", lambda: not plant.deferred(), SECONDS, 0.2)
        plant.publish("t", [b"once", b"last"])
        wait_received(hook, [*PAYLOADS, b"last"])
        assert payloads(hook.received()).count(b"once") == 1 and not users(cluster, plant.id)
        assert f"deleted integration {plant.name}/old" in cluster.output() and not cluster.panics()


def test_messages_that_arrive_while_a_file_is_planned_are_kept(cluster, hook):
    plant = Plant(cluster, integration(hook, "old"))
    hook.behave("503")
    (file := cluster.folder / "renamed.toml").write_text(plant.head + integration(hook, "new") + SLOW)
    renaming = cluster.spawn("apply", file)
    time.sleep(0.3)
    with publishing(plant) as acknowledged:
        assert "not deleted" in renaming.communicate(timeout=SECONDS)[1]
    hook.behave()
    wait_received(hook, acknowledged)
    plant.wait_integrations(["new"])


@pytest.mark.parametrize("data_groups", [0, 2])
def test_an_integration_that_is_never_empty_is_renamed_without_a_gap(hook, data_groups):
    labels, batches = 'mainstay-spools = "partitioned"' * bool(data_groups), 'batch_size = 1000, batch_cutoff = "0.2s"'
    environment = os.environ | {"MAINSTAY_CLUSTER_MAX_VOTERS": "3"}
    with Cluster(6 if data_groups else 3, data_groups=data_groups, environment=environment) as cluster:
        plant = Plant(cluster, BILLING + integration(hook, "old", batches), labels)
        plant.subscribe("member", "$share/g/unused")
        until("the spools have their layout", lambda: not cluster.status()["repartitioning_spools"], SECONDS, 0.2)
        with publishing(plant) as acknowledged:
            until("messages flow", hook.received, SECONDS)
            plant.apply(integration(hook, "new", batches))
            plant.wait_integrations(["new"])
        wait_received(hook, acknowledged)
        until("the idle member is pruned", lambda: not users(cluster, plant.id), SECONDS, 0.2)
        assert not cluster.panics()


def test_dead_letters_keep_an_integration_that_takes_no_more_messages(cluster, hook):
    plant = Plant(cluster, integration(hook, "old"))
    hook.behave(reject=[b"bad"])
    plant.publish("t", [b"bad"])

    def status() -> dict:
        return cli(cluster, "integration", "status", "old", "--broker", plant.id)

    until("it is a dead letter", lambda: int(status().get("dead_letters", 0)) == 1, SECONDS, 0.1)
    assert "dead letters: 1" in plant.apply("")
    plant.publish("t", [b"unwanted"])
    hook.behave()
    cli(cluster, "integration", "update", "old", "--webhook", hook.url + "?repaired", "--broker", plant.id)
    cli(cluster, "integration", "dead-letters", "replay", "old", "--broker", plant.id)
    plant.wait_integrations([])
    assert payloads(hook.received()) == [b"bad"]


@pytest.mark.parametrize("before", ["backlog_bytes = 8388608", 'backlog_bytes = 1048576, full_backlog = "HOLD_PUBLISHERS"'])
def test_a_stricter_limit_waits_until_the_backlog_fits(cluster, hook, before):
    plant, stricter = Plant(cluster, integration(hook, "hook", before)), 'backlog_bytes = 1048576, full_backlog = "DROP_OLDEST"'
    hook.behave("503")
    large = [b"%d" % number + b"x" * 220_000 for number in range(5)]
    plant.publish("t", large)
    assert "keeps its backlog_bytes and full_backlog" in plant.apply(integration(hook, "hook", stricter)) and plant.deferred()
    assert apply(cluster, plant.head + integration(hook, "hook", stricter), "--dry-run") == []
    plant.apply(integration(hook, "hook", before))
    assert not plant.deferred()
    plant.apply(integration(hook, "hook", stricter))
    hook.behave()
    wait_received(hook, large)
    until("the limit applies", lambda: not plant.deferred(), SECONDS, 0.2)
    assert apply(cluster, plant.head + integration(hook, "hook", stricter)) == []


def test_rules_that_make_queued_messages_unreadable_warn_unless_the_queue_waits(cluster):
    plant = Plant(cluster, BILLING)
    plant.subscribe("queue", "t/#")
    plant.publish("t", PAYLOADS)
    assert not plant.apply(BILLING.replace("read #", "read typo"))
    assert "some of its 50 queued messages may be dropped" in plant.apply(BILLING.replace("read #", "read t/other"))
    assert not plant.apply(BILLING)
    assert payloads(plant.connect("queue").receive(50)) == PAYLOADS


@pytest.mark.parametrize("topics", ["t", "$share/g/t"])
def test_publishers_stay_held_until_the_full_queue_has_drained(topics):
    limits = {f"MAINSTAY_LIMITS_{name}_BYTES": str(4 << 20) for name in ("SPOOL", "SESSION_QUEUE")}
    with Cluster(1, environment=os.environ | limits) as cluster:
        label = 'mainstay-full-queue = "hold"'
        plant = Plant(cluster, BILLING, label)
        plant.subscribe("queue", topics)
        publisher, sent = Mqtt(cluster.nodes[0], "publisher", plant.id, "own"), []
        while len(publisher.seen[PUBACK]) == len(sent):
            sent.append(b"%d" % len(sent) + b"x" * 100_000)
            publisher.publish("t", sent[-1], wait=False)
            publisher.read_until(lambda: len(publisher.seen[PUBACK]) == len(sent), 2)
        assert len(sent) > 10
        plant.head = plant.head.replace('"hold"', '"drop"')
        assert "keeps holding publishers" in plant.apply(BILLING) and plant.deferred()
        assert payloads(plant.connect("queue").receive(len(sent))) == sent
        until("the label is removed", lambda: not plant.deferred(), SECONDS, 0.2)
        assert apply(cluster, plant.head + BILLING) == []


def test_the_group_of_a_pruned_anonymous_user_is_kept():
    with Cluster(1) as cluster:
        route, user = "[[broker.route]]\nallow_anonymous = true\n", "[[broker.user]]\nanonymous = true\n"
        plant = Plant(cluster, route + user)
        member = Mqtt(cluster.nodes[0], "member", acknowledge=False)
        assert member.subscribe("$share/g/t") == [1]
        plant.publish("t", PAYLOADS)
        assert "not deleted" in plant.apply(route) and member.wait_closed()
        # The group outlasts the clean session, so the leader deletes the user while this is planned.
        plant.apply(route + user + SLOW)
        member = Mqtt(cluster.nodes[0], "member")
        member.subscribe("$share/g/t")
        assert sorted(payloads(member.receive(50))) == sorted(PAYLOADS)


def test_edits_by_hand_take_precedence_over_what_is_deferred(cluster, hook):
    plant = Plant(cluster, BILLING + integration(hook, "hook"))
    plant.subscribe("queue", "t")
    hook.behave("503")
    plant.publish("t", PAYLOADS)
    assert "backlog of 50 messages" in plant.apply(BILLING + integration(hook, "hook") + 'transform = "."')
    plant.apply("")
    cli(cluster, "user", "disable", "billing", "--broker", plant.id)
    cli(cluster, "integration", "update", "hook", "--topic", "t", "--broker", plant.id)
    assert not [text for text in plant.deferred() if "integration" in text]
    plant.apply(BILLING)
    assert plant.connect("queue").code == 5
