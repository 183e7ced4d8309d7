"""The command line of `cluster-tests/run`: selects jobs, and reports their results."""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from runner import jobs
from runner.progress import CARGO_SETTINGS, Progress, output
from runner.schedule import Job, Outcome, Result, Scheduler, Tier, node_logs

# Of a failed job's log, so that several failures fit the output that CI keeps.
FAILURE_LINES = 120
# As our scripts and Rust tests print it, or pytest.
SKIP = re.compile(r"SKIPPED(: | \[\d+\] ).*")
# `quick` is an earlier name of the first tier.
TIERS = {"first": {Tier.FIRST}, "quick": {Tier.FIRST}, "rest": {Tier.ALL}, "all": {Tier.FIRST, Tier.ALL}, "long": set(Tier)}
# What a release waits for: the jobs of `all` that can pass on a shared machine.
GATE = "gate"
# The variables for the tests. Any other with the prefix would configure the brokers and commands under test.
TEST_VARIABLES = re.compile(r"MAINSTAY_(LONG|SEED|STEPS|KEEP|DISTURB|WRITE|COMMIT|OLD_.*|RAFT_SEEDS|POWER_CUT.*|KUBE.*|RIGS_DIR)")
BUILD_TOOLS = {"cargo": "Rust", "cc": "a C compiler", "make": "make"}
OTHER_TIERS = """
This was the first of three tiers of tests (node/docs/develop/testing.md):
  cluster-tests/run all    adds faults, upgrades, the API, integrations, the console, the chart and linters; needs root
  cluster-tests/run long   also adds time limits, Kubernetes, the soak test and planted bugs; needs an idle machine"""


def main() -> int:
    root = Path(__file__).resolve().parents[2]
    os.chdir(root)
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target").resolve()
    names = parse_arguments()
    is_long = "long" in names or os.environ.get("MAINSTAY_LONG", "0") not in ("", "0")
    selected = select(jobs.all_jobs(is_long), names, is_built(target / "release"), is_long)
    if missing := [f"{tool} ({command})" for command, tool in BUILD_TOOLS.items() if not shutil.which(command)]:
        sys.exit(f"not found on the PATH: {', '.join(missing)}")
    remove_broker_variables()
    os.environ.update(jobs.environment(root, target, is_ci=bool(os.environ.get("CI"))) | CARGO_SETTINGS)
    os.environ["MAINSTAY_LONG"] = str(int(is_long))
    logs = target / "test-logs"
    logs.mkdir(parents=True, exist_ok=True)
    announce_installations(selected)
    print(f"{len(selected)} jobs; their output goes to {logs}", flush=True)

    # As an exception, so that the running jobs are stopped.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    progress = Progress(len(selected))
    try:
        results = Scheduler(selected, logs, progress.finished, progress.running).run()
    except KeyboardInterrupt:
        print("interrupted")
        return 130
    status = summarize(results, time.monotonic() - progress.started)
    if not is_long and all(TIERS.get(name) == {Tier.FIRST} for name in names):
        print(OTHER_TIERS)
    return status


def parse_arguments() -> list[str]:
    everything = jobs.all_jobs(is_long=True)
    parts = list(dict.fromkeys(job.part for job in everything))
    parser = argparse.ArgumentParser(
        prog="cluster-tests/run",
        description="Runs tests. The tiers are first (the default), all (the first and the rest) and long. "
        "gate is what a release waits for: all without the jobs that need an idle machine. "
        "The exit status is 0 only if nothing failed and nothing was skipped.",
        epilog=f"Parts: {' '.join(parts)}. Jobs: {' '.join(job.name for job in everything if job.name not in parts)}.",
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="first, rest, all, gate, long, a part or a job")
    names: list[str] = parser.parse_args().names
    for name in set(names) - {*TIERS, GATE} - set(parts) - {job.name for job in everything}:
        known = f"first rest all gate long {' '.join(parts)}"
        parser.error(f"no tier or part '{name}'; there are: {known} (--help also lists the jobs)")
    return names


def is_built(release: Path) -> bool:
    """Whether the broker is still the one that the job `build` linked; `cargo run --release` replaces it."""
    broker, stamp = release / "mainstay", release / "built"
    return broker.exists() and stamp.exists() and broker.stat().st_mtime_ns == stamp.stat().st_mtime_ns


def select(everything: list[Job], names: list[str], has_binary: bool, is_long: bool = False) -> list[Job]:
    """The named jobs with all that they need. The binaries of an earlier run will do unless `build` is among them."""
    names = names or ["long" if is_long else "first"]
    tiers = {tier for name in names for tier in TIERS.get("long" if is_long and name == "all" else name, ())}
    by_name = {job.name: job for job in everything}
    pending = [
        job for job in everything
        if job.tier in tiers or job.name in names or (job.part in names and (is_long or job.tier is not Tier.LONG))
        or (GATE in names and job.tier is not Tier.LONG and not job.needs_idle_machine)
    ]
    wanted = set()
    while pending:
        job = pending.pop()
        wanted.add(job.name)
        pending += [by_name[need] for need in job.needs + job.after if need != "build" or not has_binary]
    return [job for job in everything if job.name in wanted]


def remove_broker_variables() -> None:
    """The quick start exports MAINSTAY_DATA, for example."""
    for name in [name for name in os.environ if name.startswith("MAINSTAY_") and not TEST_VARIABLES.fullmatch(name)]:
        del os.environ[name]


def announce_installations(selected: list[Job]) -> None:
    if tools := [job.name for job in selected if job.part == "tools"]:
        print("This run installs what is missing of these tools:", flush=True)
        subprocess.run(["cluster-tests/runner/install", "--describe", *tools], check=True)
        if {"api", "clients", "integrations"} & {job.part for job in selected}:
            print("  Kafka, SDKs and MQTT clients, by Maven, npm and Go, into the target directory and their caches")


def skips(result: Result) -> list[str]:
    """Why the job was skipped, or what it says that it skipped."""
    if result.outcome is Outcome.SKIPPED:
        return [f"SKIPPED: {result.job.name}: {''.join(output(result.log)[-1:])}"]
    return [found[0] for found in map(SKIP.search, output(result.log)) if found]


def verdict(result: Result) -> str:
    return "PARTLY SKIPPED" if result.outcome is Outcome.PASSED and skips(result) else result.outcome.value


def summarize(results: list[Result], seconds: float) -> int:
    failed = [result for result in results if result.outcome is Outcome.FAILED]
    passed = [result for result in results if verdict(result) == Outcome.PASSED.value]
    for result in failed:
        print(f"\n=== {result.job.name} failed; the end of {result.log}:")
        print("\n".join(output(result.log)[-FAILURE_LINES:]))
        if node_logs(result.log).exists():
            print(f"The logs of its nodes are in {node_logs(result.log)}")
    for result in results:
        sys.stdout.writelines(f"{line}\n" for line in skips(result))

    print(f"\n{'part':<14}{'jobs':>5}{'wall s':>8}{'CPU s':>8}  result")
    for part in dict.fromkeys(result.job.part for result in results):
        own = [result for result in results if result.job.part == part]
        wall, cpu = sum(result.wall_seconds for result in own), sum(result.cpu_seconds for result in own)
        problems = [f"{result.job.name} {verdict(result)}" for result in own if result not in passed]
        print(f"{part:<14}{len(own):>5}{wall:>8.0f}{cpu:>8.0f}  {', '.join(problems) or 'ok'}")
    print(f"{'all':<14}{len(results):>5}{seconds:>8.0f}{sum(result.cpu_seconds for result in results):>8.0f}  (parts overlap)")
    print(f"jobs: {len(passed)} passed, {len(failed)} failed, {len(results) - len(passed) - len(failed)} skipped")
    return int(len(passed) < len(results))
