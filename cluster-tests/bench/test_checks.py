"""The checks of the large fleet, data groups and the storm find their faults, and ignore speed. Nothing is measured here."""

import socket
from collections import defaultdict

import pytest

from bench.parts import large_fleet, partitioned, scaling
from bench.parts.bench import Bench, Result
from bench.parts.fleet_events import Events
from bench.parts.load import ONCE, Cell
from support.devices import Firmware, Fleet
from support.packets import CONNACK, PUBACK, SUBACK
from support.polling import until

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
    assert all(result.fails(checks_bounds=True) for result in results if result.is_out())


def cell(lost: int = 0, errors: tuple[str, ...] = (), **figures: float) -> Cell:
    """One round, in which every figure that is not given is 1."""
    found = Cell()
    defaults = dict.fromkeys([*partitioned.GAINS, partitioned.METADATA], 1)
    found.results, found.lost, found.errors = [defaultdict(lambda: 1, defaults | figures)], lost, list(errors)
    return found


def outcome(results: list[Result]) -> tuple[list[str], list[str]]:
    """The results that the output marks, and those that fail --check."""
    return [one.row for one in results if one.is_out()], [one.row for one in results if one.fails(checks_bounds=True)]


@pytest.mark.parametrize(("full", "marked", "failed"), [
    (cell(), [], []),
    (cell(fleet_connect_us=1.4), ["fleet CPU per connect"], []),
    (cell(fleet_memory_b=1.4), ["fleet memory per connection"], ["fleet memory per connection"]),
    (cell(lost=1), ["fleet"], ["fleet"]),
])
def test_the_large_fleet_fails_on_violations_and_memory_but_not_on_cpu(full: Cell, marked: list[str], failed: list[str]) -> None:
    assert outcome(large_fleet.report("fleet", {large_fleet.TENTH: cell(), large_fleet.FULL: full})) == (marked, failed)


@pytest.mark.parametrize(("groups", "failed"), [
    (cell(), []),
    (cell(lost=1), ["records applied"]),
    (cell(conn_lost=1), ["outages"]),
    (cell(errors=("group: messages or connections were lost",)), ["outages"]),
    (cell(busiest_bytes=3), ["bytes sent"]),
])
def test_data_groups_that_gain_no_cpu_time_fail_only_on_other_faults(groups: Cell, failed: list[str]) -> None:
    three = cell(**dict.fromkeys(partitioned.GAINS, 3) | {scaling.CPU: 1})
    cells = {partitioned.THREE: three, partitioned.NINE: cell(), partitioned.GROUPS: groups}
    marked, failing = outcome(partitioned.report("scale-partitioned", cells))
    assert "scale-partitioned CPU" in marked
    assert failing == [f"scale-partitioned {name}" for name in failed]


def test_nodes_that_gain_nothing_fail_on_bytes_but_not_on_cpu() -> None:
    results = scaling.report(Bench({}, 1, 1, ONCE), "scale-live", [{"Mainstay": cell()} for _ in scaling.SIZES])
    assert outcome(results) == (["scale-live CPU", "scale-live bytes"], ["scale-live bytes"])


def test_a_figure_that_was_not_measured_fails_without_the_check_too() -> None:
    assert Result("q0", "", None, None).fails(checks_bounds=False)
    assert not Result("idle", "", 2, 1, is_enforced=True).fails(checks_bounds=False)


@pytest.mark.parametrize(("codes", "counted"), [([1, 1], "online"), ([1, 0x80], "refusals"), ([0x80, 1], "refusals")])
def test_a_device_is_online_only_if_all_its_subscriptions_are_granted(codes: list[int], counted: str) -> None:
    with (socket.create_server(("127.0.0.1", 0)) as server,
          Fleet(1, [f"127.0.0.1:{server.getsockname()[1]}"], Firmware(lambda _: None)) as fleet):
        server.settimeout(30)
        fleet.counts(concurrency=1)
        with server.accept()[0] as device:
            device.sendall(bytes([CONNACK, 2, 0, 0, SUBACK, 4, 0, 1, *codes, PUBACK, 2, 0, 2]))
            ended = until("the attempt ends", lambda: [key for key in ("online", "refusals") if fleet.counts()[key]], 30)
    assert ended == [counted]
