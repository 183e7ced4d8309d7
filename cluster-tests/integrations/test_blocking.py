"""A message that its target does not take: what it delays, and how an operator gets past it."""

import contextlib

import pytest

from servers.webhook import Webhook
from support.polling import until

# Far more than a delivery takes.
SOON = 20


@pytest.fixture
def hook():
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        hook.behave(reject=[b"bad"], rejection=500)
        yield hook


def numbered(count, size=0):
    return [(b"%d" % number).ljust(size) for number in range(count)]


def text(integration, command, *flags):
    return integration.cluster.run("iot", "integration", command, integration.id, *flags)[1]


def payloads(hook, topic):
    return [message.payload for message in hook.received() if message.topic == topic]


@pytest.mark.parametrize(("publishers", "later"), [
    pytest.param(1, numbered(8300), id="many-behind"),
    pytest.param(1, numbered(60, 100_000), id="large-behind"),
    pytest.param(20, [], id="many-keys"),
])
def test_a_failing_message_delays_only_its_key(broker, hook, publishers, later):
    integration = broker.integration(*hook.flags(), "--batch-size", "200" if later else "1", "--batch-cutoff", "10ms")
    for _ in range(publishers):
        broker.publish("stuck", [b"bad", *later])
    broker.publish("other", numbered(20))
    until("the other publisher's messages arrive", lambda: payloads(hook, "other") == numbered(20), SOON)
    integration.wait_error("HTTP 500")
    assert not payloads(hook, "stuck")

    hook.behave()
    assert integration.wait_drained().dead_letters == 0
    assert payloads(hook, "stuck") == [b"bad", *later] * publishers


def test_only_the_failing_message_of_a_batch_becomes_a_dead_letter(broker, hook):
    integration = broker.integration(*hook.flags(), "--batch-size", "20", "--retry-attempts", "1", "--retry-interval", "100ms")
    integration.cli("pause")
    broker.publish("t", [*numbered(7), b"bad", *numbered(7)])
    integration.cli("resume")
    assert integration.wait_drained().dead_letters == 1
    assert payloads(hook, "t") == numbered(7) * 2


def test_an_operator_moves_the_blocking_messages_to_the_dead_letters(cluster, broker, hook):
    integration = broker.integration(*hook.flags(), "--retry-interval", "1h")
    broker.publish("first", [b"bad", *numbered(3)])
    broker.publish("second", [b"bad", *numbered(3)])
    until("both keys have failed", lambda: len(hook.requests()) == 2, SOON)
    integration.wait_error("HTTP 500")
    assert f"mainstay integration skip {integration.id} --number 1`" in text(integration, "status")
    blocking = integration.cli("blocking")
    assert [(one["number"], one["mqtt_topic"]) for one in blocking] == [("1", "first"), ("5", "second")]
    assert "second" in text(integration, "blocking")

    code, _, error = cluster.run("iot", "integration", "skip", integration.id, "--number", "1,9")
    assert code == 1 and "no message in the backlog has the number 9" in error
    assert text(integration, "skip", "--number", "1,5") == "moved 2 messages to the dead letters\n"
    status = integration.wait("the rest is delivered", lambda now: now.delivered == 6 and now.state == "RUNNING", SOON)
    assert (status.backlog_messages, status.dead_letters, status.dropped) == (0, 2, 0)
    assert payloads(hook, "first") == payloads(hook, "second") == numbered(3)
    assert any("SkipMessages" in line and integration.id in line for line in cluster.output().splitlines())

    hook.behave()
    integration.cli("dead-letters replay")
    integration.wait_drained()
    assert {one.id for one in hook.received() if one.payload == b"bad"} == {one["event_id"] for one in blocking}


def test_under_hold_full_dead_letters_stop_forwarding_and_nothing_is_dropped(cluster, broker, hook):
    hook.behave("422")
    integration = broker.integration(*hook.flags(), "--full-backlog", "hold", "--backlog-limit", "1MiB")
    sent = numbered(12, 100_000)
    broker.publish("t", sent)
    integration.wait_error("dead letters are full", SOON)
    assert "full dead letters" in text(integration, "status")
    # The backlog fills too.
    while not integration.status().holds_publishers:
        sent.append((b"%d" % len(sent)).ljust(100_000))
        broker.publish("t", sent[-1:])
    status = integration.status()
    assert (status.backlog_messages + status.dead_letters, status.dropped) == (len(sent), 0)

    hook.behave()
    code, _, error = cluster.run("iot", "integration", "dead-letters", "replay", integration.id)
    assert code == 0 or "the backlog is full" in error
    integration.wait_drained()
    integration.cli("dead-letters replay")
    assert integration.wait_drained().dropped == 0
    assert sorted(payloads(hook, "t")) == sorted(sent)


def test_edits_keep_the_backlog(broker, hook):
    integration = broker.integration("--webhook", hook.url + "/old")
    integration.cli("pause")
    sent = numbered(30, 100_000)
    broker.publish("t", sent)
    for flags in [
        ["--mqtt-topic", "other"], ["--backlog-limit", "1MiB", "--full-backlog", "hold"], ["--full-backlog", "drop"],
        ["--clear", "backlog-limit", "--new-name", "renamed"], hook.flags(),
    ]:
        integration.cli("update", *flags)
        assert integration.status().backlog_messages == len(sent), flags
    integration.cli("resume")
    assert integration.wait_drained().dropped == 0
    assert payloads(hook, "t") == sent
