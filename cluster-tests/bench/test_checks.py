"""The checks of the large fleet and of data groups find what they are for. Nothing is measured here."""

import pytest

from bench.parts import partitioned
from bench.parts.fleet_events import Events
from bench.parts.load import Cell

KILLED = 0
# Device a loses its node and moves to node 2. Device b stays on node 1.
CORRECT = [
    "connecting a 1 0", "accepted a 1 0", "subscribed a",
    "connecting b 1 1", "accepted b 1 0", "subscribed b",
    "published a 1", "acknowledged a 1", "received member-1 message a 1",
    "closed a 1 end of stream", "connecting a 2 2", "accepted a 2 1",
    "received member-2 will a 1", "received observer will a 1",
]


def violations(lines: list[str]) -> dict[str, list[tuple[str, int]]]:
    events = Events()
    for line in lines:
        events.add(line)
    return {what: list(cases) for what, cases in events.violations(KILLED).items()}


@pytest.mark.parametrize("more", [
    [],
    ["received member-2 message a 1"],
    ["published b 1"],
    ["connecting c 1 1", "closed c 1 end of stream", "received observer will c 1"],
])
def test_repeated_and_unacknowledged_messages_and_failed_connects_are_allowed(more: list[str]) -> None:
    assert violations(CORRECT + more) == {}


@pytest.mark.parametrize(("missing", "what"), [
    ("received member-1 message a 1", "acknowledged messages were lost"),
    ("received member-2 will a 1", "wills did not reach the group"),
    ("received observer will a 1", "wills did not reach an ordinary subscriber"),
])
def test_what_does_not_arrive_is_a_violation(missing: str, what: str) -> None:
    assert violations([line for line in CORRECT if line != missing]) == {what: [("a", 1)]}


@pytest.mark.parametrize(("more", "what", "case"), [
    (["received member-3 will a 1"], "wills reached the group more than once", ("a", 1)),
    (["received observer will a 1"], "wills reached an ordinary subscriber more than once", ("a", 1)),
    (["received member-1 will a 2"], "wills of open connections reached the group", ("a", 2)),
    (["connecting b 2 2", "accepted b 2 0"], "sessions were lost", ("b", 2)),
    (["closed b 1 reset", "received member-1 will b 1", "received observer will b 1"],
     "clients of surviving nodes were disconnected", ("b", 1)),
])
def test_what_must_not_happen_is_a_violation(more: list[str], what: str, case: tuple[str, int]) -> None:
    assert violations(CORRECT + more) == {what: [case]}


def counters(records: int, metadata: int, data: int) -> dict[str, int]:
    return {
        "mainstay_spool_records_applied_total": records,
        'mainstay_log_appended_bytes_total{log="metadata"}': metadata,
        'mainstay_log_appended_bytes_total{log="data"}': data,
    }


@pytest.mark.parametrize(("nodes", "missed"), [
    ([counters(300, 900, 90_000)] * 3, []),
    ([counters(400, 900, 120_000), counters(250, 900, 75_000), counters(250, 900, 75_000)], ["records applied", "log bytes"]),
    ([counters(300, 2_700, 90_000)] * 3, ["metadata"]),
])
def test_a_skewed_partition_or_a_busy_metadata_log_misses_its_limit(nodes: list[dict[str, int]], missed: list[str]) -> None:
    cells = {layout: Cell() for layout in (partitioned.THREE, partitioned.NINE, partitioned.GROUPS)}
    cells[partitioned.THREE].results = [partitioned.counted({"sent": 300, "node_counters": [counters(300, 90_000, 0)] * 3})]
    cells[partitioned.GROUPS].results = [partitioned.counted({"sent": 900, "node_counters": nodes})]
    results = partitioned.report("scale-partitioned", cells)
    assert [result.row.partition(" ")[2] for result in results if result.is_out()] == missed
