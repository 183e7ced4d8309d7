"""A replay of a stream fills a target with what it has missed, and with nothing twice."""

import contextlib
import json
import signal
import time
from collections.abc import Iterator

import pytest
from data_groups import KEYS, PARTITIONED, wait_for_groups
from integration import WAIT
from replays import (
    DRAIN_SECONDS,
    MIB,
    add_stream,
    numbered,
    outcomes,
    progress,
    run_replay,
    start_replay,
    wait_begun,
    wait_replayed,
    warnings,
)
from servers.influxdb import InfluxDb
from servers.postgres import TABLE, Postgres
from servers.webhook import Webhook
from source import Broker, new_api
from transforms import REPUBLISH, create

from support.cluster import LONG, Cluster
from support.polling import until

# The long form has a day with one reading per second. Both exceed what a replay puts into a backlog at a time.
READINGS = 86_400 if LONG else 6_300
SENSORS = 3
WRONG, CORRECT = "select(.payload.temp > 100)", "select(.payload.temp < 100)"
LINE = ' | .payload = influx_line("readings"; {topic}; .payload)'


@pytest.fixture
def hook() -> Iterator[Webhook]:
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


def publish_readings(broker, numbers):
    for sensor in range(SENSORS):
        broker.publish(f"sensors/{sensor}", (json.dumps({"n": n, "temp": n % 40}) for n in numbers[sensor::SENSORS]), node=sensor)


def payloads(hook):
    return [message.payload for message in hook.received()]


@pytest.mark.failover
def test_a_replay_repairs_what_a_wrong_transform_filtered(three_nodes):
    with contextlib.closing(InfluxDb()) as influxdb, contextlib.closing(Postgres()) as postgres, Broker(three_nodes) as broker:
        def stored():
            return postgres.received(), influxdb.query("SELECT * FROM readings", "telemetry")

        influxdb.start()
        postgres.start()
        influxdb.query("CREATE DATABASE telemetry")
        stream, lines = add_stream(broker), {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}
        to_postgres = create(broker, WRONG, {"postgres": {"url": postgres.url(), "table": TABLE}}, batchSize=1_000)
        to_influxdb = create(broker, WRONG + LINE, {"webhook": lines}, batchSize=1_000)
        both = {to_postgres: CORRECT, to_influxdb: CORRECT + LINE}
        publish_readings(broker, range(READINGS))
        for integration, program in both.items():
            assert integration.wait_drained(DRAIN_SECONDS).filtered == READINGS
            new_api(three_nodes).good("PATCH", integration.path, {"transform": program})
        assert stored() == ([], [])

        # Neither replay can end before its node is killed.
        postgres.freeze()
        to_influxdb.cli("pause")
        for integration in both:
            start_replay(stream, integration)
            wait_begun(integration)
        for owner in {integration.owner() for integration in both}:
            three_nodes.restart(owner, signal.SIGKILL)
        postgres.thaw()
        to_influxdb.cli("resume")
        for integration in both:
            counts = dict.fromkeys(["total", "scanned", "copied"], READINGS)
            assert wait_replayed(integration) == {"state": "DONE", "missed": 0, **counts}

        total = READINGS + 100 * SENSORS
        publish_readings(broker, range(READINGS, total))
        delivered = [integration.wait_drained().delivered for integration in both]
        rows, points = stored()
        for sensor in range(SENSORS):
            topic, expected = f"sensors/{sensor}", [{"n": n, "temp": n % 40} for n in range(sensor, total, SENSORS)]
            assert [json.loads(row.payload) for row in rows if row.topic == topic] == expected
            assert [{"n": one["n"], "temp": one["temp"]} for one in points if one["topic"] == topic] == expected

        # It covers the replayed readings and those that were delivered live.
        for integration in both:
            start_replay(stream, integration)
        for integration, before in zip(both, delivered, strict=True):
            assert wait_replayed(integration)["copied"] == total == integration.status().delivered - before
        assert stored() == (rows, points)


def test_the_command_replays_a_range_of_the_topics_that_both_filters_match(cluster, broker, hook):
    stream = add_stream(broker)
    for number in range(4):
        for topic in ("a/x", "a/y", "b/x"):
            broker.publish(topic, [f"{topic} {number}"])
    offsets = [one.get("offset", 0) for one in cluster.apis[0].get(f"{stream}/messages")["messages"]]
    integration = broker.integration(*hook.flags(), "--topic", "a/#", name="late")
    code, _, error = cluster.run("stream", "replay", "history", "--broker", broker.id, "--integration", "late", "--topic", "+/x",
                                 "--from", f"offset:{offsets[3]}", "--until", f"offset:{offsets[9]}")
    assert code == 0, error
    assert progress(integration) == {"state": "DONE", "total": 6, "scanned": 6, "copied": 2, "missed": 0}
    integration.wait_drained()
    assert sorted(payloads(hook)) == [b"a/x 1", b"a/x 2"]

    replay = ["stream", "replay", "history", "--broker", broker.id, "--integration", "late", "--from", "ago:7d"]
    code, _, error = cluster.run(*replay, "--topic", "a/x", "--topic", "a/y")
    assert code == 2 and "expected one --topic" in error
    code, _, error = cluster.run(*replay, "--until", "ago:6d")
    assert code == 0 and "nothing that arrived before its creation" in error


@pytest.fixture
def waiting(broker, hook):
    """A stream, and a paused integration whose backlog takes only a part of its replay."""
    stream = add_stream(broker, maxBytes=8 * MIB)
    broker.publish("t", numbered(400, 16_000))
    integration = create(broker, "", {"webhook": {"url": hook.url}}, "t", backlogBytes=MIB)
    integration.cli("pause")
    start_replay(stream, integration)
    wait_begun(integration)
    return stream, integration


def test_a_cancelled_replay_leaves_its_backlog_and_can_be_continued(cluster, broker, hook, waiting):
    stream, integration = waiting
    with pytest.raises(AssertionError, match="has a running replay"):
        start_replay(stream, integration)
    code, _, error = cluster.run("integration", "cancel-replay", integration.id)
    assert code == 0, error
    replay = integration.get("/status")["replay"]
    integration.cli("resume")
    integration.wait_drained()
    assert replay["state"] == "CANCELLED" and payloads(hook) == numbered(int(replay["copied"]), 16_000)
    start_replay(stream, integration, **{"from": f"offset:{replay['nextOffset']}"})
    wait_replayed(integration)
    assert payloads(hook) == numbered(400, 16_000)


def test_an_overtaken_replay_counts_what_it_missed_and_status_says_so(cluster, broker, hook, waiting):
    stream, integration = waiting
    cluster.apis[0].good("PATCH", stream, {"maxBytes": MIB})
    integration.cli("resume")
    replay = wait_replayed(integration)
    assert 0 < replay["missed"] == 400 - replay["copied"] == 400 - len(payloads(hook))
    items = cluster.apis[0].get("/mainstay/v1/attention")["items"]
    (item,) = (one for one in items if one["kind"] == "replay_incomplete" and one["integrationId"] == integration.id)
    assert f"missed {replay['missed']} messages" in item["description"]


def test_a_replay_from_a_dropped_time_is_incomplete(broker):
    stream = add_stream(broker, maxBytes=MIB)
    broker.publish("t", numbered(4_000, 1_000))
    integration = create(broker, "empty", REPUBLISH)
    code, output, error = run_replay(broker, integration, "--from", "ago:1h")
    assert code == 1 and "missed" in output + error
    kept = int(broker.cluster.apis[0].get(stream)["messages"])
    assert integration.get("/status")["replay"]["startDropped"] and progress(integration)["copied"] == kept
    assert 0 < progress(integration)["missed"] <= 4_000 - kept and warnings(integration, "replay_incomplete")


def test_a_replay_says_what_became_of_its_own_messages(broker, hook):
    add_stream(broker)
    broker.publish("t", numbered(10))
    program = 'if .payload < 2 then error("bad") else select(.payload >= 5) end'
    integration = create(broker, program, {"webhook": {"url": hook.url}})
    broker.publish("live", ["0", "3", "7"])
    integration.wait_drained()
    code, output, error = run_replay(broker, integration, "--from", "earliest", "--topic", "t")
    assert code == 1 and "5 delivered, 3 filtered, 2 in the dead letters" in error, output + error
    assert outcomes(integration) == {"delivered": 5, "filtered": 3, "deadLetters": 2}
    broker.publish("live", ["0", "3", "7"])
    integration.wait_drained()
    assert outcomes(integration) == {"delivered": 5, "filtered": 3, "deadLetters": 2}
    code, output, error = run_replay(broker, integration, "--from", "offset:5", "--topic", "t")
    assert code == 0 and error.splitlines()[-1] == "5 delivered", output + error
    assert output.splitlines()[-1].startswith("DONE")


def test_messages_in_the_backlog_are_pending_until_they_are_delivered(waiting):
    _, integration = waiting
    until(lambda: f"all are pending: {outcomes(integration)}",
          lambda: outcomes(integration) == {"pending": progress(integration)["copied"]}, WAIT, 0.1)
    integration.cli("resume")
    wait_replayed(integration)
    assert outcomes(integration) == {"delivered": 400}


def test_a_range_between_two_times_has_only_messages_of_that_time(cluster, broker, hook):
    def read(*arguments):
        code, output, error = cluster.run("stream", "read", "history", "out", *arguments, "--broker", broker.id)
        assert code == 0, error
        return [line.split()[-1] for line in output.splitlines()]

    stream = add_stream(broker)
    broker.publish("in", numbered(1_100))
    republisher = create(broker, '.topic = "out"', REPUBLISH, "in")
    broker.publish("in", ["first"])
    republisher.wait_drained()
    # The results have the times of their originals, so older times follow the start, as after a clock that was ahead.
    start_replay(stream, republisher, until="offset:1100")
    wait_replayed(republisher)
    broker.publish("out", ["last"])
    start = cluster.apis[0].get(f"{stream}/messages", filter="out", pageSize=1)["messages"][0]["message"]["time"]
    end = str(time.time_ns() // 1_000 + 600 * 10**6)
    assert read("--from", start, "--until", end) == ["first", "last"]
    assert read("--from", start, "--until", end, "--last", "5") == ["last", "first"]
    assert read("--from", start) == ["first", "last"]

    counter = create(broker, "empty", {"webhook": {"url": hook.url}}, "out")
    start_replay(stream, counter, **{"from": start, "until": end})
    assert wait_replayed(counter)["copied"] == 2


def test_a_replay_selects_the_history_of_a_deleted_device(cluster, registry, hook):
    add_stream(registry, mqttTopics=["$devices/#"])
    kept, deleted = registry.device(), registry.device()
    for device in kept, deleted:
        device.publish([device.id])
    cluster.apis[0].good("DELETE", f"/iot-devices/v1/devices/{deleted.id}")
    integration = create(registry, "", {"webhook": {"url": hook.url}}, "$devices/+/events")
    code, _, error = run_replay(registry, integration, "--from", "earliest", "--topic", deleted.topic)
    assert code == 0, error
    integration.wait_drained()
    assert payloads(hook) == [deleted.id.encode()]


def test_deleting_the_stream_ends_its_replay(cluster, waiting):
    stream, integration = waiting
    cluster.apis[0].good("DELETE", stream)
    assert progress(integration)["state"] == "STREAM_DELETED"


@pytest.fixture(scope="module")
def partitioned():
    with Cluster(6, data_groups=2) as cluster:
        wait_for_groups(cluster, ["available"] * 2)
        yield cluster
        assert not cluster.panics()


def test_with_data_groups_a_replay_keeps_the_order_and_the_ids(partitioned, hook):
    with Broker(partitioned, labels=PARTITIONED) as broker:
        stream, integration = add_stream(broker), create(broker, "", {"webhook": {"url": hook.url}})
        for key in range(KEYS):
            broker.publish(f"t/{key}", numbered(10), node=key % 6)
        until("all are delivered live", lambda: len(hook.received()) >= 10 * KEYS, WAIT, 0.1)
        integration.wait_drained()
        live = hook.received()
        start_replay(stream, integration)
        assert wait_replayed(integration)["copied"] == 10 * KEYS
        until("all are delivered again", lambda: len(hook.received()) >= len(live) + 10 * KEYS, WAIT, 0.1)
        replayed = hook.received()[len(live) :]
        for topic in (f"t/{key}" for key in range(KEYS)):
            again = [one for one in replayed if one.topic == topic]
            assert [one.payload for one in again] == numbered(10) and again == [one for one in live if one.topic == topic]


def test_with_data_groups_a_replay_waits_at_the_same_backlog(partitioned):
    with Broker(partitioned, labels=PARTITIONED) as broker:
        stream = add_stream(broker)
        for key in range(KEYS):
            broker.publish(f"t/{key}", numbered(700))
        integration = create(broker, "empty", REPUBLISH)
        integration.cli("pause")
        start_replay(stream, integration)
        integration.wait("the groups report the backlog", lambda one: 0 < one.backlog_messages == progress(integration)["copied"])
        assert progress(integration)["copied"] <= 4_096
        integration.cli("resume")
        assert wait_replayed(integration)["copied"] == 700 * KEYS
        assert outcomes(integration) == {"filtered": 700 * KEYS}
