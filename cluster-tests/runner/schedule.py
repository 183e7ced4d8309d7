"""Runs jobs concurrently, as far as their dependencies and the CPU allow."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from pathlib import Path

# The exit status of a job whose tool is not available, as in Automake.
UNAVAILABLE = 77
# The sum of the weights that run at once. It is sized for 2 cores; with more, nodes could lose their leases.
CAPACITY = 9
# An idle priority would starve background jobs beside any other program.
BACKGROUND_NICE = 10
STOP_SECONDS = 10
POLL_SECONDS = 0.1


class Load(Enum):
    """What a job asks of the machine."""

    # Runs at a low priority.
    BACKGROUND = auto()
    # Mostly waits for timers.
    LIGHT = auto()
    # Mostly waits, but asserts a tight time limit, so it never runs beside a busy or heavy job. Long form only.
    TIMED = auto()
    # Keeps about half a core busy.
    BUSY = auto()
    # Keeps at least one core busy. Its weight lets only one run at a time.
    HEAVY = auto()
    # Saturates the machine and asserts a time limit, so no other job runs, not even in the background.
    EXCLUSIVE = auto()


WEIGHTS = {Load.BACKGROUND: 0, Load.LIGHT: 1, Load.TIMED: 2, Load.BUSY: 2, Load.HEAVY: 5, Load.EXCLUSIVE: CAPACITY}
SMALL = (Load.LIGHT, Load.BUSY)


class Tier(IntEnum):
    """Each tier includes those before it."""

    FIRST = auto()
    ALL = auto()
    LONG = auto()


class Outcome(Enum):
    PASSED = "ok"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"


@dataclass(frozen=True)
class Job:
    name: str
    part: str
    # For bash, in the root of the repository.
    command: str
    load: Load
    # The job is skipped unless these pass.
    needs: tuple[str, ...] = ()
    # Such jobs run one at a time, in order: Cargo uses all cores and locks the directory of its profile.
    uses_cargo: bool = False
    # These run first, and may fail: they install tools that only some of the job's tests need.
    after: tuple[str, ...] = ()
    tier: Tier = Tier.ALL
    # The job is then stopped and fails. This only ends a hang, so it is far above the job's time on a busy machine.
    timeout_seconds: float = 30 * 60

    @property
    def needs_idle_machine(self) -> bool:
        return self.load in (Load.TIMED, Load.EXCLUSIVE)


@dataclass(frozen=True)
class Result:
    job: Job
    outcome: Outcome
    log: Path
    wall_seconds: float = 0.0
    cpu_seconds: float = 0.0


@dataclass
class Running:
    job: Job
    process: subprocess.Popen[bytes]
    log: Path
    started: float
    timed_out: bool = False


class Scheduler:
    def __init__(
        self,
        jobs: Iterable[Job],
        logs: Path,
        report: Callable[[Result], None],
        watch: Callable[[Iterable[Running]], None] = lambda _: None,
    ) -> None:
        """Jobs start in the order given. A job ignores the needs that are not among `jobs`. `watch` is called while they run."""
        self.waiting = {job.name: job for job in jobs}
        self.running: dict[int, Running] = {}
        self.results: dict[str, Result] = {}
        self.logs = logs
        self.report = report
        self.watch = watch

    def run(self) -> list[Result]:
        try:
            while self.waiting or self.running:
                if job := self.next_job():
                    self.start(job)
                else:
                    self.reap()
        finally:
            self.stop_all()
        return list(self.results.values())

    def next_job(self) -> Job | None:
        running = [one.job for one in self.running.values()]
        unfinished = self.waiting.keys() | {job.name for job in running}
        ready = [job for job in self.waiting.values() if unfinished.isdisjoint(job.needs + job.after)]
        # Heavy jobs run in sequence, which sets the length of a run, so light and busy ones leave them their share.
        if any(job.load is Load.HEAVY for job in ready):
            free = CAPACITY - WEIGHTS[Load.HEAVY] - sum(WEIGHTS[job.load] for job in running if job.load in SMALL)
            ready = [job for job in ready if job.load not in SMALL or WEIGHTS[job.load] <= free]
        return next((job for job in ready if can_overlap([*running, job])), None)

    def start(self, job: Job) -> None:
        del self.waiting[job.name]
        log = self.logs / f"{job.name}.log"
        for need in filter(None, map(self.results.get, job.needs)):
            if need.outcome is not Outcome.PASSED:
                log.write_text(f"it needs '{need.job.name}', which did not pass\n")
                self.finish(Result(job, Outcome.SKIPPED, log))
                return
        shutil.rmtree(node_logs(log), ignore_errors=True)
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", job.command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env={**os.environ, "TEST_LOGS": str(node_logs(log))},
                start_new_session=True,
                preexec_fn=lower_priority if job.load is Load.BACKGROUND else None,
            )
        self.running[process.pid] = Running(job, process, log, time.monotonic())

    def reap(self) -> None:
        self.watch(self.running.values())
        self.stop_late_jobs()
        pid, status, usage = os.wait4(-1, os.WNOHANG)
        if not pid:
            time.sleep(POLL_SECONDS)
            return
        done = self.running.pop(pid, None)
        if done is None:
            # As PID 1 of a container, the runner inherits orphans.
            return
        done.process.returncode = os.waitstatus_to_exitcode(status)
        outcome = {0: Outcome.PASSED, UNAVAILABLE: Outcome.SKIPPED}.get(done.process.returncode, Outcome.FAILED)
        if done.timed_out:
            outcome = Outcome.FAILED
            signal_job(pid, signal.SIGKILL)
            with done.log.open("a") as log:
                log.write(f"\nthe job timed out after {done.job.timeout_seconds:g} s\n")
        if outcome is not Outcome.FAILED:
            shutil.rmtree(node_logs(done.log), ignore_errors=True)
        wall = time.monotonic() - done.started
        self.finish(Result(done.job, outcome, done.log, wall, usage.ru_utime + usage.ru_stime))

    def stop_late_jobs(self) -> None:
        """An interrupt comes first, so that the job shows where it hangs and stops its nodes."""
        for pid, running in self.running.items():
            late = time.monotonic() - running.started - running.job.timeout_seconds
            if late > 0 and not running.timed_out:
                running.timed_out = True
                signal_job(pid, signal.SIGINT)
            elif late > STOP_SECONDS:
                signal_job(pid, signal.SIGKILL)

    def finish(self, result: Result) -> None:
        self.results[result.job.name] = result
        self.report(result)

    def stop_all(self) -> None:
        """Interrupts the jobs first, so that they stop the nodes that they started."""
        for pid in self.running:
            signal_job(pid, signal.SIGINT)
        for pid, running in self.running.items():
            with contextlib.suppress(subprocess.TimeoutExpired):
                running.process.wait(STOP_SECONDS)
            signal_job(pid, signal.SIGKILL)


def signal_job(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, number)


def node_logs(log: Path) -> Path:
    """Where the tests of a job copy the logs of their nodes. It is kept only if the job fails."""
    return log.with_suffix("")


def can_overlap(jobs: list[Job]) -> bool:
    loads = [job.load for job in jobs]
    return len(jobs) == 1 or (
        Load.EXCLUSIVE not in loads
        and (Load.TIMED not in loads or {Load.BUSY, Load.HEAVY}.isdisjoint(loads))
        and sum(WEIGHTS[load] for load in loads) <= CAPACITY
        and sum(job.uses_cargo for job in jobs) <= 1
    )


def lower_priority() -> None:
    """Gives the calling process a low priority, also against other sessions where Linux groups by session."""
    os.nice(BACKGROUND_NICE)
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(BACKGROUND_NICE))
