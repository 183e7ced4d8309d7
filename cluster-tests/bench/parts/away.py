"""The row of sessions that nobody comes back for: what a message costs for each kept session that is away and takes it.

10 to 100,000 of them on one node, all with the same filter at QoS 1, then one publisher. Each count has a fresh broker, so
that no queue is full; earlier builds (`--before`) are measured in turns with this one.
"""
import random
import statistics

from .bench import Result
from .brokers import Mainstay
from .load import run_once
from .machine import Failed, say
from .traffic import EARLIER

COUNTS = (10, 100, 1_000, 10_000, 100_000)
# Messages that come into queues in one run: a fraction of what a registry's queues have room for.
COPIES = 2_000_000
MOST = 20_000
PAYLOAD = 64
# A message and a session, in microseconds; by the largest count, where all else that a message costs is least of it.
BOUND = 0.3
STEP_SECONDS = 300


def measure(programs, mqload, count):
    """CPU us a message of one publisher for so many sessions, and messages a second."""
    messages = min(MOST, COPIES // count)
    with Mainstay(programs) as broker:
        run = f"away-{random.getrandbits(32):x}"
        options = [*broker.options(), "--run", run, "--timeout", str(STEP_SECONDS)]
        steps = (["make", "--n", str(count), "--filter", "away/{run}/#"],
                 ["give", "--n", "1", "--messages", str(messages), "--size", str(PAYLOAD), "--topic", "away/{run}/x"])
        found = []
        for step, key, wanted in zip(steps, ("done", "acked"), (count, messages)):
            broker.settle()
            result, error = run_once(mqload, step, options)
            if error or result[key] != wanted:
                raise Failed(f"{step[0]} for {count:,} sessions: {error or f'{result[key]:,} of {wanted:,}'}")
            found.append(result)
    made, given = found
    say(f"  {count:,} sessions: {given['broker_us_per_msg']:,.1f} us a message, {given['per_s']:,.0f}/s")
    each, copy = ((one["rss_end_mb"] - one["rss_start_mb"]) * 1024 * 1024 / number
                  for one, number in ((made, count), (given, count * messages)))
    return {**given, "rss_per_session_b": each, "rss_per_copy_b": copy}


def away(bench, row):
    bench.drop_all_but()
    builds = {"Mainstay": bench.programs, **bench.before}
    found = {name: {} for name in builds}
    for number, count in enumerate(COUNTS):
        for name in list(builds) if number % 2 == 0 else list(builds)[::-1]:
            found[name][count] = measure(builds[name], bench.programs["mqload"], count)
    words, most = [], COUNTS[-1]
    for name, results in found.items():
        each = [f"{count:,}: {one['broker_us_per_msg']:,.0f} us, {one['per_s']:,.0f}/s" for count, one in results.items()]
        last = results[most]
        words.append(f"{name} {', '.join(each)}; {last['rss_per_session_b']:,.0f} B a session, "
                     f"{last['rss_per_copy_b']:,.0f} B more for each message in its queue")
    figure = found["Mainstay"][most]["broker_us_per_msg"] / most
    noise = sorted(one["other_cores"] for results in found.values() for one in results.values())
    noise = (noise[len(noise) // 2], noise[-1])
    cost = {name: statistics.geometric_mean(one["broker_us_per_msg"] for one in results.values())
            for name, results in found.items()}
    return [Result(row, f"CPU a message and kept session that is away, {most:,} of them", figure, BOUND, unit="us",
                   noise=noise, remark="; ".join(words), data=found),
            *(Result(f"{row} / {name}", f"{row}: this build / {name}", cost["Mainstay"] / cost[name], EARLIER, noise=noise,
                     remark="geometric mean over the counts of sessions") for name in bench.before)]
