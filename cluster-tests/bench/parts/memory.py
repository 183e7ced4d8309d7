"""The rows of resident memory an idle connection, plain and TLS: fresh brokers, one connect run each."""
import functools

from .bench import Result, faults, noise_of, raw
from .brokers import SMALL_BUFFER, Mainstay, rss
from .load import ONCE, Cell, Target, run_quiet
from .traffic import against_earlier

# Row: title, connections, TLS, bound in bytes.
IDLE = {
    "idle": ("RSS an idle connection, plain, 9,000", 9_000, False, 2048),
    "idle-tls": ("RSS an idle connection, TLS, 1,000", 1_000, True, 10_240),
}
CONNECT = ["connect", "--hold", "3", "--timeout", "240", "--concurrency", "64"]
# At most so many rounds: each starts fresh brokers.
ROUNDS = 3


def idle(bench, row):
    """The difference of RSS before the first and after the last client, on a fresh broker each."""
    title, count, tls, bound = IDLE[row]
    # The brokers of the other rows would only take part of the two cores.
    bench.drop_all_but()
    scenario = [*CONNECT, "--n", str(count), *(["--tls"] if tls else [])]
    builds = [(name, functools.partial(Mainstay, programs))
              for name, programs in {"Mainstay": bench.programs, **bench.before}.items()]
    runs = list(bench.peer_starts(buffer=SMALL_BUFFER).items()) if bench.has_peers else []
    runs = (runs + builds) * min(bench.rounds, ROUNDS)
    cells = {}
    for name, make in runs:
        with make() as broker:
            cell = cells.setdefault(name, Cell())
            if tls and not broker.tls:
                cell.errors.append("no certificate for it (openssl is missing)")
                continue
            # Longer than a hashing thread keeps its memory, which would raise the baseline.
            broker.settle(quiet=2)
            if tls:
                broker.addresses = [broker.tls]
            anonymous, count_before = sum(rss(broker.pids, "RssAnon")), len(cell.results)
            # Memory is not noisy, and a second attempt would meet memory that the broker kept.
            run_quiet(bench.programs["mqload"], scenario, Target(name, broker, broker.options()), cell, ONCE)
            for run in cell.results[count_before:]:
                run["anonymous_start_mb"] = anonymous
    errors = faults(cells)
    for name, cell in cells.items():
        alive = cell.median("alive_after_hold")
        if alive is not None and alive != count:
            errors.append(f"{name}: {count - alive:.0f} of {count} connections are missing")
    words = []
    for name, cell in cells.items():
        if cell.results:
            words.append(f"{name} {cell.median('rss_per_conn_b'):,.0f} B, {cell.median('conns_per_s'):,.0f} logins/s, "
                         f"{cell.median('broker_us_per_conn'):,.0f} us each, start {cell.median('rss_start_mb'):.1f} MiB "
                         f"({cell.median('anonymous_start_mb'):.1f} anonymous), "
                         f"idle {cell.median('idle_cores'):.3f} cores")
    found = Result(row, title, cells["Mainstay"].median("rss_per_conn_b"), bound, unit="B", noise=noise_of(cells),
                   is_enforced=True, lost=sum(cell.lost for cell in cells.values()),
                   remark="; ".join(words), errors=errors, data={"cells": raw(cells)})
    return [found, *against_earlier(bench, row, cells, "rss_per_conn_b", unit="B")]
