"""The traffic scenarios of the Open MQTT Benchmark Suite (https://github.com/emqx/mqttbs) on one node, beside the peers.

The suite's enterprise set is scaled down to 20,000 open files per process, and to what all brokers deliver on two cores.
"""

import functools
from collections.abc import Callable

from .bench import Bench, Result, summarize
from .brokers import SMALL_BUFFER, Broker, Mainstay
from .lists import scaled
from .load import Cell, Target, run_quiet
from .traffic import COST, against_earlier

PAIRS = 9_000
FANOUT_PUBLISHERS, FANOUT_SUBSCRIBERS, FANOUT_RATE = 5, 1_000, 25
FANIN_PUBLISHERS, PUBLISHERS_PER_MEMBER = 18_000, 100
# Every publisher sends at least one message during the warm-up.
COMMON = ["--qos", "1", "--size", "16", "--keepalive", "300", "--warmup", "1", "--concurrency", "256", "--connect-timeout", "240"]
FORMATS = {COST: "{:.1f} us", "broker_cores": "{:.2f} cores", "rss_peak_mb": "{:,.0f} MiB", "dlv_per_s": "{:,.0f}/s",
           "lat_p50_us": "p50 {:,.0f} us", "lat_p99_us": "p99 {:,.0f} us"}

# A title, and mqload's arguments.
Scenario = tuple[str, list[str]]


def point_to_point() -> Scenario:
    pairs = scaled(PAIRS)
    return f"point to point, {pairs:,} pairs at 1/s each", ["rate", "--n", str(pairs), "--rate", str(pairs)]


def fan_out() -> Scenario:
    subscribers = scaled(FANOUT_SUBSCRIBERS)
    return (f"fan-out of {FANOUT_RATE}/s on {FANOUT_PUBLISHERS} topics to {subscribers:,} subscribers",
            ["fanout", "--pubs", str(FANOUT_PUBLISHERS), "--n", str(subscribers), "--rate", str(FANOUT_RATE)])


def fan_in() -> Scenario:
    publishers = scaled(FANIN_PUBLISHERS)
    members = max(1, publishers // PUBLISHERS_PER_MEMBER)
    return (f"fan-in of {publishers:,} publishers at 1/s each to a group of {members}",
            ["group", "--mqtt", "5", "--n", str(publishers), "--members", str(members), "--rate", str(publishers),
             "--topic", "test/{i}", "--sub-topic", "$share/benchmark/test/#"])


ROWS: dict[str, Callable[[], Scenario]] = {"mqttbs-p2p": point_to_point, "mqttbs-fanout": fan_out, "mqttbs-fanin": fan_in}


def beside_peers(bench: Bench, row: str) -> list[Result]:
    """Each run has a fresh broker, so that its memory is that of the scenario."""
    bench.drop_all_but()
    title, arguments = ROWS[row]()
    starts: dict[str, Callable[[], Broker]] = {
        name: functools.partial(Mainstay, programs) for name, programs in bench.builds.items()}
    if bench.has_peers:
        starts |= bench.peer_starts(buffer=SMALL_BUFFER)
    cells = {name: Cell() for name in starts}
    for number in range(bench.rounds):
        for name in starts if number % 2 == 0 else reversed(starts):
            with starts[name]() as broker:
                run_quiet(bench.programs["mqload"], [*arguments, *COMMON, "--secs", str(2 * bench.secs)],
                          Target(name, broker, broker.options()), cells[name], bench.patience)
                broker.kill()
    return [summarize(row, f"CPU per delivery, {title}", cells, COST, "us", FORMATS), *against_earlier(bench, row, cells, COST)]
