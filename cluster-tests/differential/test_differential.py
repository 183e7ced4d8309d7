"""Mainstay serves imperfect clients as Mosquitto does."""

import asyncio
import os

import pytest

from support.cluster import LONG
from support.released import released_binary

from . import campaign
from .generate import generate
from .ledger import RESEND_STORED

FIRST_SEED = int(os.environ.get("MAINSTAY_SEED", "0"))


def scripts(count, first=FIRST_SEED):
    return ((seed, generate(seed)) for seed in range(first, first + count))


def assert_no_difference(targets, count):
    async def run(running):
        if findings := await running.run(scripts(count)):
            pytest.fail(await running.report(findings, shrinks=int(LONG)), pytrace=False)

    with campaign.start(targets) as running:
        asyncio.run(run(running))


def test_one_node_and_three_nodes_agree_with_mosquitto():
    assert_no_difference(["one", "three"], 5_000 if LONG else 100)


@pytest.mark.long
def test_the_default_windows_agree_with_mosquitto():
    assert_no_difference(["defaults"], 1_000)


@pytest.mark.long
def test_mosquitto_agrees_with_itself():
    assert_no_difference(["mosquitto"], 1_000)


@pytest.mark.long
def test_the_scripts_find_the_stalls_and_the_repeat_of_0_5_0():
    # Below the 10 s after which that release closes a client as a slow consumer.
    with campaign.start(["one"], released_binary("0.5.0"), patience=8) as running:
        findings = asyncio.run(running.run(scripts(500, first=0)))
    assert {finding.failure.kind for finding in findings} >= {
        "missing: persistent session with a skipped message",
        "missing: persistent session with an incomplete batch and retained QoS 0 messages",
        "repeat: a group gets a QoS 2 message twice",
    }


@pytest.mark.long
def test_the_scripts_find_the_stale_values_the_stored_resends_and_the_flood_of_0_6_0():
    with campaign.start(["defaults"], released_binary("0.6.0"), patience=8) as running:
        findings = asyncio.run(running.run(scripts(300, first=0)))
    kinds = {finding.failure.kind for finding in findings}
    assert kinds >= {"extra: a retained message", RESEND_STORED, "too many unreleased messages"}
