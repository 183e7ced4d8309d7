"""Streams in applied, seed and watched files. No file discards their messages."""

import os
import time

import pytest
from test_apply import apply, attempt
from test_apply_messages import PAYLOADS, Plant
from test_apply_versions import BROKER, HEAD, by_hand, watch
from test_seed import created, seed
from watching import SECONDS, attention, change, start_all

from support.client import Mqtt
from support.cluster import Cluster, binary, time_limit
from support.polling import until
from support.released import released_binary
from support.spaces import cli, unique

MIB = 1 << 20
# Stands for a size limit that follows the disk, and so differs between machines.
BY_DISK = -1
LARGE = [bytes(100_000)] * 15


def stream(name: str = "history", more: str = "", kind: str = "broker", topics: str = "t/#") -> str:
    return f'[[{kind}.stream]]\nname = "{name}"\nmqtt_topics = ["{topics}"]\n{more}\n'


def streams(cluster: Cluster, space: str) -> dict[str, dict]:
    return {one["name"]: one for one in cluster.apis[0].get(f"/mainstay/v1/spaces/{space}/streams").get("streams", [])}


def history(cluster: Cluster, space: str) -> tuple[str, int, int]:
    """The limits of the stream `history`, and its number of messages."""
    found = streams(cluster, space)["history"]
    max_bytes = int(found["maxBytes"])
    return found["maxAge"], BY_DISK if max_bytes > 256 * MIB else max_bytes, int(found.get("messages", 0))


def test_a_file_creates_updates_and_prunes_streams(cluster):
    plant = Plant(cluster, "")
    name, text = f"{plant.name}/history", plant.head + stream()
    assert apply(cluster, text, "--dry-run") == [f"created stream {name}"] and not streams(cluster, plant.id)
    assert apply(cluster, text) == [f"created stream {name}"] and apply(cluster, text) == []
    assert history(cluster, plant.id)[::2] == ("604800s", 0)

    text = plant.head + stream(more=f'description = "d"\nmax_age = "3600s"\nmax_bytes = {MIB}', topics="u")
    keys = "description, max_age, max_bytes, mqtt_topics"
    assert apply(cluster, text, "--dry-run") == [f"updated stream {name}", f"  changes {keys}"]
    assert apply(cluster, text) == [f"updated stream {name}"] and history(cluster, plant.id) == ("3600s", MIB, 0)
    in_units = text.replace('"3600s"', '"1h"').replace(str(MIB), '"1MiB"')
    assert apply(cluster, in_units) == [] and apply(cluster, in_units.replace('"1h"', '"1d2h"')) == [f"updated stream {name}"]
    assert history(cluster, plant.id) == ("93600s", MIB, 0)
    assert apply(cluster, plant.head.replace("prune = true\n", "")) == []
    assert apply(cluster, plant.head) == [f"deleted stream {name}"] and not streams(cluster, plant.id)


def test_a_mistyped_filter_warns_of_what_a_stream_or_its_replay_would_miss(cluster):
    hook = '[[broker.integration]]\nname = "hook"\nmqtt_topics = ["t/#"]\ntarget.webhook.url = "http://127.0.0.1:1"\n'
    hook += f"delivery.backlog_bytes = {MIB}\n"
    plant = Plant(cluster, stream())
    plant.publish("t", LARGE)
    assert 'the filter "t/#" is removed' in plant.apply(stream(topics="tt/#"))
    plant.apply(stream() + hook)
    cli(cluster, "integration", "pause", "hook", "--broker", plant.id)
    cli(cluster, "stream", "replay", "history", "--integration", "hook", "--from", "earliest", "--no-wait", "--broker", plant.id)
    assert "replay again from offset:" in plant.apply(stream() + hook.replace("t/#", "tt/#"))


def test_seed_creates_a_stream_and_leaves_an_existing_one(cluster):
    head = f'[[registry]]\nname = "{(name := unique("fleet"))}"\n'
    rows = seed(cluster, head + stream(more='max_age = "60s"', kind="registry", topics="$devices/+/events"))
    assert created(rows) == {("registry", name), ("stream", "history")}
    assert not created(seed(cluster, head + stream(kind="registry", topics="#")))
    assert history(cluster, rows["registry", name]["id"]) == ("60s", BY_DISK, 0)


@pytest.mark.parametrize(
    ("tables", "error"),
    [
        (stream() + stream(), "line 8: broker 1, stream 2: name: an earlier stream has the same"),
        (stream("a/b"), "line 4: broker 1, stream 1: name: "),
        (stream("n" * 51), "line 4: broker 1, stream 1: name: "),
        (stream(""), "line 4: broker 1, stream 1: name: "),
        (stream(more=f'description = "{"d" * 257}"'), "line 6: broker 1, stream 1: description: "),
        (stream(topics='", "'.join("abcdefghijklmnopq")), "line 5: broker 1, stream 1: mqtt_topics: "),
        (stream(topics="a/#/b"), "line 5: broker 1, stream 1: mqtt_topics"),
        ('[[broker.stream]]\nname = "s"\n', "line 3: broker 1, stream 1: mqtt_topics: the stream would keep nothing"),
        (stream(more='max_age = "a week"'), "line 6: broker 1, stream 1: max_age: expected whole numbers"),
        (stream(more='max_bytes = "4M"'), "line 6: broker 1, stream 1: max_bytes: expected"),
        (stream(more='max_age = "0s"'), "line 6: broker 1, stream 1: max_age: expected whole seconds"),
        (stream(more="max_bytes = 1000"), "line 6: broker 1, stream 1: max_bytes: expected 1048576"),
        (stream(more="max_size = 1"), "line 6: broker 1, stream 1: max_size"),
        (stream(more='space_id = "other"'), "expected no space_id"),
        ("".join(stream(f"s{number}") for number in range(33)), "at most 32 streams"),
    ],
    ids=lambda value: value[-30:],
)
def test_an_error_names_its_place_and_writes_nothing(cluster, tables, error):
    head = f'[[broker]]\nname = "{(name := unique("plant"))}"\n'
    status, _, said = attempt(cluster, head + tables)
    assert status == 1 and error in said, said
    assert apply(cluster, head, "--dry-run") == [f"created broker {name}"]


def test_a_pruned_stream_keeps_recording_until_it_is_listed_again_or_deleted(cluster):
    plant = Plant(cluster, stream())
    plant.publish("t", PAYLOADS)
    command = f"mainstay stream delete history --broker {plant.name}"
    assert apply(cluster, plant.head, "--dry-run") == [] and not plant.deferred()
    said = plant.apply(stream("histroy"))
    assert "not deleted, since it has 50 messages; it keeps recording" in said and f"`{command}` discards them" in said
    assert command in [item.get("command") for item in cluster.apis[0].get("/mainstay/v1/attention")["items"]]
    plant.apply(stream())
    assert not plant.deferred() and list(streams(cluster, plant.id)) == ["history"]

    plant.apply("")
    plant.publish("t", [b"meanwhile"])
    assert history(cluster, plant.id)[2] == 51 and len(plant.deferred()) == 1
    cli(cluster, *command.split()[1:])
    assert not plant.deferred() and not streams(cluster, plant.id)


def test_lower_limits_wait_and_the_other_keys_apply(cluster):
    plant = Plant(cluster, stream())
    plant.publish("t", LARGE)
    smaller = stream(more=f'max_age = "3600s"\nmax_bytes = {MIB}')
    assert "it keeps its max_bytes for now" in plant.apply(smaller)
    assert history(cluster, plant.id) == ("3600s", BY_DISK, 15) and len(plant.deferred()) == 1
    assert apply(cluster, plant.head + smaller, "--dry-run") == apply(cluster, plant.head + smaller) == []
    assert plant.apply(stream(more=f"max_bytes = {2 * MIB}")) == "" and not plant.deferred()

    assert "it keeps its max_age and max_bytes for now" in plant.apply(stream(more=f'max_age = "1s"\nmax_bytes = {MIB}'))
    assert history(cluster, plant.id) == ("604800s", 2 * MIB, 15)
    cli(cluster, "stream", "update", "history", "--max-age", "1h", "--broker", plant.id)
    assert "it keeps its max_bytes for now" in plant.deferred()[0]
    cli(cluster, "stream", "update", "history", "--max-bytes", "1MiB", "--broker", plant.id)
    assert not plant.deferred() and history(cluster, plant.id)[2] < 15


def test_the_leader_completes_both_once_the_messages_have_expired(cluster):
    plant = Plant(cluster, stream(more='max_age = "16s"') + stream("old", 'max_age = "16s"'))
    plant.publish("t", PAYLOADS)
    plant.apply(stream(more='max_age = "1s"'))
    assert len(plant.deferred()) == 2 and history(cluster, plant.id) == ("16s", BY_DISK, 50)
    until(lambda: f"nothing is deferred: {plant.deferred()}", lambda: not plant.deferred(), SECONDS, 0.2)
    assert list(streams(cluster, plant.id)) == ["history"] and history(cluster, plant.id) == ("1s", BY_DISK, 0)


def test_under_steady_traffic_both_end_after_the_old_max_age_as_announced(cluster):
    def with_traffic(condition):
        client.publish("t", b"x")
        return condition

    plant = Plant(cluster, stream(more='max_age = "10s"') + stream("old", 'max_age = "10s"'))
    client = Mqtt(cluster.nodes[0], "publisher", plant.id, "own")
    until("the messages exceed the new limit",
          lambda: with_traffic(float(streams(cluster, plant.id)["history"].get("age", "0s")[:-1]) > 3), SECONDS, 0.2)
    begun = time.monotonic()
    client.publish("t", b"protected")
    said, shown = plant.apply(stream(more='max_age = "2s"')), plant.deferred()
    assert len(shown) == 2 and history(cluster, plant.id)[0] == "10s"
    until(lambda: f"one ends: {plant.deferred()}", lambda: with_traffic(len(plant.deferred()) < 2), time_limit(15), 0.2)
    assert time.monotonic() - begun > 9
    until(lambda: f"both end: {plant.deferred()}", lambda: with_traffic(not plant.deferred()), time_limit(2), 0.2)
    assert list(streams(cluster, plant.id)) == ["history"] and history(cluster, plant.id)[0] == "2s"
    assert said.count("at the latest") == 2 and all("at the latest" in text for text in shown), (said, shown)
    client.drop()


def test_edits_by_hand_differ_from_a_watched_file_until_it_changes():
    with Cluster(1, default_timing=True) as cluster:
        watch(cluster, HEAD + stream() + stream("gone"))
        assert "differs in max_age from the watched file" in by_hand(cluster, "stream", "update", "history", "--max-age", "1h")
        assert "was deleted, but is listed" in by_hand(cluster, "stream", "delete", "gone")
        assert "is not listed, and so is pruned" in by_hand(cluster, "stream", "add", "extra", "--topic", "u")
        assert len(attention(cluster, "file_difference")) == 3
        client = Mqtt(cluster.nodes[0], "publisher", BROKER, "own")
        for payload in LARGE:
            client.publish("t", payload)

        change(cluster, [0], HEAD + stream(more=f"max_bytes = {MIB}") + stream("gone"))
        cluster.kill()
        start_all(cluster)
        assert list(streams(cluster, BROKER)) == ["gone", "history"] and history(cluster, BROKER) == ("604800s", BY_DISK, 15)
        assert not attention(cluster, "file_difference") and len(attention(cluster, "file_change_deferred")) == 1
        assert "watched file" not in by_hand(cluster, "stream", "update", "history", "--max-bytes", "1MiB")
        assert not attention(cluster, "file_difference") and not attention(cluster, "file_change_deferred")

        hook = '[[broker.integration]]\nname = "hook"\nmqtt_topics = ["t"]\ntarget.webhook.url = "http://127.0.0.1:1"\n'
        hook += 'delivery.full_backlog = "DROP_OLDEST"\n'
        change(cluster, [0], HEAD + stream() + hook)
        client = Mqtt(cluster.nodes[0], "publisher", BROKER, "own")
        for payload in LARGE:
            client.publish("t", payload)
        change(cluster, [0], HEAD + stream() + hook + 'delivery.backlog_bytes = "1MiB"')
        assert len(attention(cluster, "file_change_deferred")) == 1
        assert "watched file" not in by_hand(cluster, "integration", "update", "hook", "--backlog-limit", "1MiB")
        assert not attention(cluster, "file_difference") and not cluster.panics()


@pytest.mark.long
def test_streams_are_refused_below_feature_level_9():
    environment = os.environ | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
    with Cluster(1, program=released_binary("0.4.0"), environment=environment) as cluster:
        cluster.kill()
        cluster.program = binary()
        start_all(cluster)
        status, _, said = attempt(cluster, HEAD + stream())
        assert status == 1 and "broker 1, stream 1: streams need" in said, said


def test_an_error_names_the_units(cluster):
    plant = Plant(cluster, "")
    for line, said in [*((f"max_age = {age}", '"7d" or "1h30m"') for age in ('"1w"', '"1.5h"', '"7D"', "7")),
                       *((f'max_bytes = "{size}"', '"1GiB"') for size in ("1Gi", "1G"))]:
        status, _, err = attempt(cluster, plant.head + stream(more=line))
        assert status == 1 and f"{line.split()[0]}: expected" in err and said in err, err
    status, _, err = attempt(cluster, plant.head + stream(more="max_bytes = 0"))
    assert status == 0, err
