"""The command line of `cluster-tests/run`: selects jobs, and reports their results."""

import argparse
import os
import signal
import sys
import time
from pathlib import Path

from runner import jobs
from runner.progress import CARGO_SETTINGS, Progress, output
from runner.schedule import Job, Outcome, Result, Scheduler, node_logs

# Of a failed job's log, so that several failures fit the output that CI keeps.
FAILURE_LINES = 120
SKIP_MARK = "SKIPPED: "


def main() -> int:
    root = Path(__file__).resolve().parents[2]
    os.chdir(root)
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target").resolve()
    is_ci = bool(os.environ.get("CI"))
    is_long = os.environ.get("MAINSTAY_LONG", "0") != "0"
    everything = jobs.all_jobs(is_long)
    selected = select(everything, parse_arguments(everything), is_built(target / "release"), is_long)
    os.environ.update(jobs.environment(root, target, is_ci) | CARGO_SETTINGS)
    logs = target / "test-logs"
    logs.mkdir(parents=True, exist_ok=True)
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
    return summarize(results, time.monotonic() - progress.started, is_ci)


def parse_arguments(everything: list[Job]) -> list[str]:
    parts = list(dict.fromkeys(job.part for job in everything))
    parser = argparse.ArgumentParser(
        prog="cluster-tests/run",
        description="Installs what the tests need and runs them. A missing tool skips its tests, or fails them if CI is set.",
        epilog=f"Parts: {' '.join(parts)}. Jobs: {' '.join(job.name for job in everything if job.name not in parts)}.",
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"a part or a job (default: all but {jobs.QUICK})")
    names: list[str] = parser.parse_args().names
    for name in set(names) - set(parts) - {job.name for job in everything}:
        parser.error(f"no part '{name}'; there are: {' '.join(parts)} (--help also lists the jobs)")
    return names


def is_built(release: Path) -> bool:
    """Whether the broker is still the one that the job `build` linked; `cargo run --release` replaces it."""
    broker, stamp = release / "mainstay", release / "built"
    return broker.exists() and stamp.exists() and broker.stat().st_mtime_ns == stamp.stat().st_mtime_ns


def select(everything: list[Job], names: list[str], has_binary: bool, is_long: bool = False) -> list[Job]:
    """The named jobs with all that they need. The binaries of an earlier run will do unless `build` is named."""
    by_name = {job.name: job for job in everything}
    names_or_all = names or {job.part for job in everything} - {jobs.QUICK}
    pending = [job for job in everything if job.name in names or (job.part in names_or_all and (is_long or not job.is_long))]
    wanted = set()
    while pending:
        job = pending.pop()
        wanted.add(job.name)
        pending += [by_name[need] for need in job.needs + job.after if need != "build" or not has_binary]
    return [job for job in everything if job.name in wanted]


def skips(result: Result) -> list[str]:
    """Why the job was skipped, or what it says that it skipped."""
    if result.outcome is Outcome.SKIPPED:
        return [f"{SKIP_MARK}{result.job.name}: {line}" for line in output(result.log)[-1:]]
    return [line[line.index("SKIPPED") :] for line in output(result.log) if "SKIPPED" in line]


def summarize(results: list[Result], seconds: float, is_ci: bool) -> int:
    failed = [result for result in results if result.outcome is Outcome.FAILED]
    skipped = [result for result in results if result.outcome is Outcome.SKIPPED]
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
        problems = [f"{result.job.name} {result.outcome.value}" for result in own if result.outcome is not Outcome.PASSED]
        print(f"{part:<14}{len(own):>5}{wall:>8.0f}{cpu:>8.0f}  {', '.join(problems) or 'ok'}")
    print(f"{'all':<14}{len(results):>5}{seconds:>8.0f}{sum(result.cpu_seconds for result in results):>8.0f}  (parts overlap)")
    print(f"parts: {len(results) - len(failed) - len(skipped)} passed, {len(failed)} failed, {len(skipped)} skipped")
    return int(bool(failed) or (is_ci and bool(skipped)))
