"""A message affects only itself: neither its crash, nor its cost, nor its text reaches others."""

import contextlib
import json
import os
import time
from datetime import datetime

import pytest
from integration import WAIT
from replays import add_stream
from servers.postgres import Postgres
from servers.webhook import Webhook
from source import PASSWORD, Broker, Source, unique
from transforms import REPUBLISH, create

from support.cluster import LONG, Cluster, time_limit
from support.packets import Login
from support.polling import until
from support.spaces import cli

LOOP, RECURSION = "def f: f; f", "def f: 1 + f; f"


@pytest.fixture
def hook():
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


def tenant(cluster, folder):
    return Source(cluster, "broker", cluster.apis[0].broker(folder, unique("broker"), password=PASSWORD)["id"])


@pytest.mark.parametrize("crash", [RECURSION, LOOP])
@pytest.mark.parametrize("target", ["webhook", "postgres"])
def test_crashing_payloads_delay_only_their_publisher(broker, hook, target, crash):
    with contextlib.closing(Postgres()) as postgres:
        if target == "postgres":
            postgres.start()
        settings = {"url": hook.url} if target == "webhook" else {"url": postgres.url(), "table": "messages"}
        integration = create(broker, f'if .payload == "bad" then {crash} end', {target: settings}, batchSize=100)
        broker.publish("t", [b"bad"] * 100)
        good, longest, sent = broker.client(), 0.0, 0
        while sent < 20 or integration.status().dead_letters < (12 if crash == RECURSION else 2):
            start, sent = time.monotonic(), sent + 1
            good.publish("t", b"good")
            integration.wait("the good message is delivered", lambda status, sent=sent: status.delivered == sent)
            longest = max(longest, time.monotonic() - start)
        print(f"{sent} good messages, of which the slowest took {longest:.1f} s")
        assert longest < time_limit(4) and integration.status().backlog_messages > 0


def test_a_message_behind_a_crash_is_run_although_retries_are_limited(broker, hook):
    integration = create(broker, f'if .payload == "bad" then {LOOP} end', {"webhook": {"url": hook.url}}, retryAttempts=1)
    broker.publish("t", [b"bad", b"good"])
    status = integration.wait_drained()
    assert (status.dead_letters, [one.payload for one in hook.received()]) == (1, [b"good"])


@pytest.mark.parametrize("program", ['.topic = "out"', '.topic = "out" | select(.payload | length > 0)'])
def test_a_large_payload_crashes_no_simple_program(broker, program):
    integration, client = create(broker, program, REPUBLISH, "in"), broker.client()
    client.subscribe("out")
    sent = [b"7" * 1_000_000, json.dumps([{"v": 1}] * 100_000, separators=(",", ":")).encode()]
    broker.publish("in", sent)
    assert integration.wait_drained().dead_letters == 0
    assert [message.payload for message in client.receive(2)] == sent


def test_costly_tenants_do_not_starve_another(cluster, hook):
    with contextlib.ExitStack() as stack:
        cheap, *costly = (stack.enter_context(tenant(cluster, folder)) for folder in ("cheap", "costly-1", "costly-2"))
        slow = [create(source, "reduce range(500000) as $n (0; . + 1) | empty", REPUBLISH) for source in costly for _ in range(4)]
        for source in costly:
            source.publish("t", [b"x"] * 500)
        for integration in slow:
            integration.wait("it runs", lambda status: status.filtered + status.dead_letters)

        def costly_runs():
            return sum(status.filtered + status.dead_letters for status in (one.status() for one in slow))

        integration, before, start = create(cheap, ".", {"webhook": {"url": hook.url}}), costly_runs(), time.monotonic()
        cheap.publish("t", [b"x"] * 500)
        integration.wait_drained()
        runs = costly_runs() - before
        print(f"{500 / (time.monotonic() - start):.0f} messages a second, beside {runs} costly ones")
        assert runs < 250, "each cheap message waited for a costly one"


def test_a_result_keeps_the_key_publisher_and_time_of_its_original(cluster, broker, hook):
    cli(cluster, "user", "add", "anna", "--password", PASSWORD, "--broker", broker.id)
    describe = "{payload: [.topic, .client_id, .username, .time]}"
    create(broker, describe, {"webhook": {"url": hook.url}})
    rename = create(broker, '.topic = "new"', REPUBLISH, "old")
    rename.cli("pause")
    broker.client("pump", Login(f"{broker.id}/anna", PASSWORD)).publish("old", b"x")
    until("the original arrives", hook.received, WAIT)
    rename.cli("resume")
    until("the result arrives", lambda: len(hook.received()) == 2, WAIT)
    original, result = (json.loads(one.payload) for one in hook.received())
    assert original[:3] == ["old", "pump", "anna"] and result == ["new", *original[1:]]


def test_a_reader_from_a_time_skips_an_older_result_that_was_stored_after_a_newer_message(cluster, broker):
    stream = add_stream(broker, mqttTopics=["new"])
    rename = create(broker, '.topic = "new"', REPUBLISH, "old")
    rename.cli("pause")
    broker.publish("old", [b"older"])
    # Times have whole milliseconds.
    time.sleep(0.05)
    broker.publish("new", [b"newer"])
    rename.cli("resume")
    rename.wait_drained()
    newer, older = (one["message"]["time"] for one in cluster.apis[0].get(f"{stream}/messages")["messages"])
    assert datetime.fromisoformat(older) < datetime.fromisoformat(newer)
    reader = broker.client()
    assert reader.subscribe(f"$stream/history@{newer}") == [1]
    broker.publish("new", [b"live"])
    assert [one.payload for one in reader.receive_until(b"live")] == [b"newer", b"live"]


def test_republishing_gets_the_whole_of_a_rate_limit():
    rate, count = 100, 1_000 if LONG else 600
    environment = os.environ | {"MAINSTAY_LIMITS_SPACE_MESSAGES_PER_SECOND": str(rate)}
    with Cluster(1, environment=environment) as cluster, Broker(cluster) as broker:
        # A single pause of this length would fail the test.
        program = '{topic: "out", payload: range(10)}'
        integration = create(broker, program, REPUBLISH, "in", retryInterval="600s")
        start = time.monotonic()
        broker.publish("in", [b"x"] * (count // 10))
        assert integration.wait_drained().delivered == count // 10
        took = time.monotonic() - start
        print(f"{count} results in {took:.1f} s")
        assert count / rate - 2 < took < time_limit(1.2 * count / rate)


def test_a_payload_stays_out_of_the_log(cluster, broker):
    integration = create(broker, "select(.payload.temp > 30)", REPUBLISH)
    broker.publish("t", [b"door-code-4711"])
    integration.wait_drained()
    assert "door-code-4711" in integration.dead_letters()[0]["error"]

    def lines():
        return [line for line in cluster.output().splitlines() if integration.id in line and "dead letters" in line]

    until("the node logs the dead letter", lines, WAIT)
    assert "the transform failed" in lines()[0] and "door-code-4711" not in cluster.output()
