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
