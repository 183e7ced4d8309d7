"""The row that counts the instructions of apply for a returning device, with Valgrind's Callgrind."""

import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from support import admin
from support.devices import Firmware, Fleet
from support.packets import Login
from support.polling import until

from .bench import Bench, Result, summarize
from .brokers import Mainstay
from .lists import scaled
from .load import Cell, run_once
from .machine import Failed, say
from .traffic import against_earlier

SESSIONS, DEVICES, CONCURRENCY = 100_000, 2_000, 64
STEP_SECONDS, QUIET_SECONDS = 600, 4
CALLGRIND = [sys.executable, str(Path(__file__).with_name("without_get_auxv.py")),
             "valgrind", "--tool=callgrind", "--fair-sched=yes", "--instr-atstart=no",
             "--toggle-collect=*::Replica>::apply", "--toggle-collect=*::Replica>::max_copies"]
COST = "instructions"


def apply_cost(bench: Bench, row: str) -> list[Result]:
    """One run of each build, since other programs do not change the count."""
    if not shutil.which("valgrind"):
        raise Failed("valgrind is not on PATH")
    bench.drop_all_but()
    cells = {name: Cell() for name in bench.builds}
    for name, programs in bench.builds.items():
        cells[name].results.append({COST: measure({**bench.programs, **programs})})
        say(f"  {name}: {cells[name].median(COST):,.0f}")
    title = f"instructions of apply per disconnect and return, among {scaled(SESSIONS):,} sessions"
    return [summarize(row, title, cells, COST, COST, {COST: "{:,.0f}"}), *against_earlier(bench, row, cells, COST, unit=COST)]


def measure(programs: Mapping[str, Path]) -> float:
    with Mainstay(programs, variables={"MAINSTAY_TIMING_SCALE": "5"}) as broker:
        options = ["--addr", broker.addresses[0], "--broker-pid", str(broker.pids[0]), "--client-id", "device-{i}", *broker.login]
        make = ["make", "--n", str(scaled(SESSIONS)), "--timeout", str(STEP_SECONDS)]
        made, error = run_once(programs["mqload"], make, options)
        if error or made["done"] != scaled(SESSIONS):
            raise Failed(f"cannot create the sessions: {error or made['faults']}")
        # The expiry of these sessions starts in batches, which must not be counted.
        wait_for_quiet_log(broker)
        profile = broker.folder / "callgrind"
        pid = restart_with_callgrind(broker, profile)
        login = Login(*broker.login[1::2])
        with Fleet(scaled(DEVICES), broker.addresses, Firmware(lambda _: login)) as fleet:
            fleet.reconnect(STEP_SECONDS, CONCURRENCY)
            control(pid, "--instr=on")
            fleet.reconnect(STEP_SECONDS, CONCURRENCY)
            # Work that a storm postpones counts too.
            wait_for_quiet_log(broker)
            control(pid, "--dump")
            broker.kill()
        total = re.search(r"^totals: (\d+)", Path(f"{profile}.1").read_text(), re.MULTILINE)
        if not total or not int(total[1]):
            raise Failed("Callgrind counted nothing; the program needs its symbols")
        return int(total[1]) / scaled(DEVICES)


def restart_with_callgrind(broker: Mainstay, profile: Path) -> int:
    cluster = broker.cluster
    cluster.end_node(0, signal.SIGTERM)
    command = [*CALLGRIND, f"--callgrind-out-file={profile}", cluster.program, "serve", "--config", "mainstay.toml"]
    node = cluster.processes.spawn(command, cluster.environment, cluster.data / "n0")
    pid: int = node.pid
    cluster.nodes[0]["pid"] = pid
    until("the node is ready", lambda: node.poll() is not None or cluster.is_ready(0), STEP_SECONDS)
    if node.poll() is not None:
        raise Failed(f"the node has exited under Valgrind\n{cluster.tail()}")
    return pid


def wait_for_quiet_log(broker: Mainstay) -> None:
    def proposals() -> int:
        return sum(admin.counted(broker.cluster.nodes[0], "mainstay_raft_proposals_total", "result").values())

    def is_quiet() -> bool:
        before = proposals()
        time.sleep(QUIET_SECONDS)
        return proposals() == before

    until("the log is quiet", is_quiet, STEP_SECONDS)


def control(pid: int, option: str) -> None:
    subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True, timeout=STEP_SECONDS)
