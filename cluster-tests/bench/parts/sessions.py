"""The row of many persistent sessions: 100,000 with a filter and 10 queued messages each on three nodes.

They are made in turns, since no process may have so many open files. Then memory, a restart of all nodes after kill -9,
and every session comes back for its messages: all of them, once and in order.
"""
import random

from .bench import Result
from .brokers import Mainstay, rss
from .load import run_once
from .machine import Failed, say

SESSIONS, MESSAGES, PAYLOAD = 100_000, 10, 64
AIM = 2048
RESTART_SECONDS = 120
# More than any of the three steps takes; mqload ends with what it has by then.
STEP_SECONDS = 350


def sessions(bench, row):
    bench.drop_all_but()
    with Mainstay(bench.programs, nodes=3) as broker:
        run = f"sessions-{random.getrandbits(32):x}"

        def step(name, *more):
            options = ["--addr", ",".join(broker.addresses), "--broker-pid", ",".join(map(str, broker.pids)),
                       "--run", run, *broker.login]
            found, error = run_once(bench.programs["mqload"], [name, "--n", str(SESSIONS), "--timeout",
                                                               str(STEP_SECONDS), *more], options)
            if error:
                raise Failed(f"{name}: {error}")
            say(f"  {name}: {found['secs']:.1f} s, {found['per_s']:,.0f}/s")
            broker.settle()
            return found, rss(broker.pids)

        broker.settle()
        empty = rss(broker.pids)
        made, there = step("make")
        given, full = step("give", "--messages", str(MESSAGES), "--size", str(PAYLOAD))
        back = broker.restart_killed(RESTART_SECONDS)
        broker.settle()
        again = rss(broker.pids)
        taken, after = step("take", "--messages", str(MESSAGES))
    each, queued = (max(b - a for a, b in zip(before, now)) * 1024 * 1024 / SESSIONS
                    for before, now in ((empty, there), (there, full)))
    errors = [f"{name}: {what} ({count})" for name, found in (("make", made), ("take", taken))
              for what, count in found["faults"].items()]
    for name, found, key, wanted in (("make", made, "done", SESSIONS), ("give", given, "acked", SESSIONS * MESSAGES),
                                     ("take", taken, "done", SESSIONS)):
        if found[key] != wanted:
            errors.append(f"{name}: {found[key]:,} of {wanted:,}")
    words = [f"{queued:,.0f} B more with {MESSAGES} messages of {PAYLOAD} B each",
             f"RSS a node {max(empty):.0f} MB empty, {max(there):.0f} with the sessions, {max(full):.0f} with the messages, "
             f"{max(again):.0f} after the restart, {max(after):.0f} when all are taken",
             f"made in {made['secs']:.0f} s ({made['per_s']:,.0f}/s), messages {given['per_s']:,.0f}/s",
             f"ready {back:.1f} s after kill -9 of all",
             f"taken in {taken['secs']:.0f} s ({taken['per_s']:,.0f} sessions/s)"]
    return Result(row, f"{SESSIONS:,} persistent sessions on three nodes: RSS a session and node", each, AIM, unit="B", is_enforced=True,
                  lost=taken["lost"], noise=(min(f["other_cores"] for f in (made, given, taken)),
                                             max(f["other_cores"] for f in (made, given, taken))),
                  remark="; ".join(words), errors=errors,
                  data={"make": made, "give": given, "take": taken, "ready_seconds": back})
