"""The rows of CPU per plain connect and per subscribe, on one node."""

from .bench import Bench, Result, summarize
from .load import Cell, Target, rounds
from .traffic import against_earlier

CONNECTS = 5_000
STEPS = (10_000, 100_000)


def connect(bench: Bench, row: str) -> list[Result]:
    cells = measure(bench, ["connect", "--n", str(CONNECTS), "--concurrency", "64", "--hold", "0"])
    cost = "broker_us_per_conn"
    found = summarize(row, f"CPU per plain connect, {CONNECTS:,} clients, 64 at a time", cells, cost, "us",
                      {cost: "{:.1f} us", "conns_per_s": "{:,.0f}/s", "connect_p50_ms": "p50 {:.1f} ms"})
    return [found, *against_earlier(bench, row, cells, cost)]


def subscribe(bench: Bench, row: str) -> list[Result]:
    """The short probe after each step checks that the subscriptions receive messages."""
    cells = measure(bench, ["subscribe", "--n", "100", "--steps", ",".join(map(str, STEPS)), "--per-packet", "10",
                            "--probe-pause", "0", "--probe-secs", "0"])
    for cell in cells.values():
        for run in cell.results:
            if "stopped" in run or any(step["failed"] for step in run["steps"]):
                cell.errors.append(run.get("stopped", "filters were refused"))
            else:
                run.update(run["steps"][-1])
    cost = "broker_us_per_sub"
    found = summarize(row, f"CPU per subscribed filter, from {STEPS[0]:,} to {STEPS[1]:,}, ten per packet", cells, cost, "us",
                      {cost: "{:.2f} us", "subs_per_s": "{:,.0f}/s"})
    return [found, *against_earlier(bench, row, cells, cost)]


def measure(bench: Bench, scenario: list[str]) -> dict[str, Cell]:
    brokers = {**bench.peers, "Mainstay": bench.single, **bench.earlier}
    return rounds(bench, scenario, [Target(name, broker, broker.options()) for name, broker in brokers.items()])
