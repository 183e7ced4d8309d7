"""The cluster clock keeps time while messages expire and the disk is as slow as the manual allows."""

import contextlib
import time

import pytest

from case5 import PERSISTENT
from support.packets import Will
from support.slow_syncs import slow_syncs

pytestmark = pytest.mark.slow

SYNC_SECONDS, WILL_DELAY = 0.15, 10
# The release of the session, the last step and the will each take a commit.
COMMITS_SECONDS = 4


def assert_will_is_on_time(case):
    will = Will(case.topic("will"), properties={"will_delay": WILL_DELAY})
    watcher, publisher = case.subscriber(will.topic), case.client()
    case.offline(case.topic())
    device = case.client(will=will, **PERSISTENT)
    with contextlib.ExitStack() as stack:
        for node in case.cluster.nodes:
            stack.enter_context(slow_syncs(node["pid"], SYNC_SECONDS))
        lost = time.monotonic()
        device.reset()
        # Each expiry makes the clock take a step.
        while not watcher.read(0.1):
            assert time.monotonic() - lost < WILL_DELAY + COMMITS_SECONDS, "the will is late"
            publisher.publish(case.topic(), b"command", wait=False, message_expiry=1)
        assert time.monotonic() - lost >= WILL_DELAY, "the will is early"


@pytest.mark.own_cluster("one")
def test_a_delayed_will_is_on_time(case):
    assert_will_is_on_time(case)


@pytest.mark.long
@pytest.mark.own_cluster("n0", "n1")
def test_a_delayed_will_is_on_time_on_leader_and_follower(case):
    assert_will_is_on_time(case)
