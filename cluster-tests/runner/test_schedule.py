"""The scheduler and the verdict, with real processes."""

import itertools
import json
import os
import shlex
import sys
from pathlib import Path

import pytest

from runner import cargo_tests, jobs, schedule
from runner.main import select, summarize
from runner.progress import Progress, output
from runner.schedule import CAPACITY, UNAVAILABLE, Job, Load, Outcome, Scheduler, can_overlap
from support.polling import until
from support.processes import has_ended


def run(tmp_path, *selected):
    return Scheduler(selected, tmp_path, lambda result: None).run()


def job(name, command="true", load=Load.LIGHT, **more):
    return Job(name, "part", command, load, **more)


def test_a_failure_skips_what_needs_it_and_fails_the_run(tmp_path, capsys):
    results = run(tmp_path, job("b", needs=("a",)), job("a", "echo why; false; true"), job("c", after=("a",)))
    outcomes = {result.job.name: result.outcome for result in results}
    assert outcomes == {"a": Outcome.FAILED, "b": Outcome.SKIPPED, "c": Outcome.PASSED}
    assert summarize(results, 1) == 1
    assert "why\n" in capsys.readouterr().out


@pytest.mark.parametrize("command, said", [
    (f"echo no such tool; exit {UNAVAILABLE}", "SKIPPED: a: no such tool"),
    ("echo 'test disk ... SKIPPED: needs root'", "SKIPPED: needs root"),
    ("echo 'SKIPPED [2] test_a.py:7: needs root'", "SKIPPED [2] test_a.py:7: needs root"),
])
def test_a_run_that_skipped_something_does_not_succeed(tmp_path, capsys, command, said):
    assert summarize(run(tmp_path, job("a", command), job("b", "echo '| CREATED | SKIPPED |'")), 1) == 1
    printed = capsys.readouterr().out
    assert said in printed and "jobs: 1 passed, 0 failed, 1 skipped" in printed


@pytest.mark.parametrize("handler", ["exit 0", ""], ids=["exits with 0", "ignores the interrupt"])
def test_a_job_that_hangs_is_stopped_with_its_children_and_fails(tmp_path, monkeypatch, handler):
    monkeypatch.setattr(schedule, "STOP_SECONDS", 1)
    command = f"trap '{handler}' INT; sleep 600 & echo $! >{tmp_path}/child; wait"
    (result,) = run(tmp_path, job("a", command, timeout_seconds=3))
    assert result.outcome is Outcome.FAILED and output(result.log)[-1] == "the job timed out after 3 s"
    until("the child is killed", lambda: has_ended(int((tmp_path / "child").read_text())), 20)


def test_only_a_failed_job_keeps_the_logs_of_its_nodes(tmp_path, capsys):
    (tmp_path / "test_node.py").write_text("""
import os
from support.processes import ProcessGroup

def test_node(tmp_path):
    (tmp_path / "n0.log").write_text("of a plain process")
    with ProcessGroup(tmp_path / "output") as group:
        group.spawn(["printf", "of a group"]).wait()
    (tmp_path / "output").unlink()
    assert os.environ["OUTCOME"] == "passes"
""")
    settings = Path(__file__).parents[1] / "pytest.ini"
    command = shlex.join([sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-c", str(settings), str(tmp_path)])
    results = run(tmp_path, *(job(name, f"OUTCOME={name} {command}") for name in ("passes", "fails")))
    assert {result.job.name for result in results if result.outcome is Outcome.PASSED} == {"passes"}
    assert not (tmp_path / "passes").exists()
    assert {log.read_text() for log in tmp_path.glob("fails/test_node-*/*")} == {"of a plain process", "of a group"}
    summarize(results, 1)
    assert f"nodes are in {tmp_path / 'fails'}" in capsys.readouterr().out


def test_jobs_cache_bytecode_also_where_the_environment_forbids_it(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    monkeypatch.setattr(os, "environ", os.environ | jobs.environment(tmp_path, tmp_path, is_ci=False))
    (result,) = run(tmp_path, job("a", '"$SYSTEM_PYTHON" -c "import keyword"'))
    assert result.outcome is Outcome.PASSED and list(tmp_path.glob("pycache/**/keyword.*.pyc"))


def test_light_jobs_run_concurrently(tmp_path):
    pipe = tmp_path / "pipe"
    both = [job("r", f"timeout 20 cat {pipe}", needs=("f",)), job("w", f"timeout 20 tee {pipe}", needs=("f",))]
    assert {result.outcome for result in run(tmp_path, job("f", f"mkfifo {pipe}"), *both)} == {Outcome.PASSED}


def test_light_jobs_do_not_delay_a_heavy_one(tmp_path):
    # The light jobs wait for the heavy one, which waits for the timed one.
    wait = f"timeout 20 sh -c 'until [ -e {tmp_path}/done ]; do sleep 0.05; done'"
    light = [job(f"light-{number}", wait) for number in range(CAPACITY + 1)]
    results = run(tmp_path, job("timed", load=Load.TIMED), job("heavy", f"touch {tmp_path}/done", Load.HEAVY), *light)
    assert {result.outcome for result in results} == {Outcome.PASSED}


def test_a_background_job_has_a_low_priority_but_not_the_idle_one(tmp_path):
    check = f"import os; assert os.nice(0) > {os.nice(0)} and os.sched_getscheduler(0) != os.SCHED_IDLE"
    (result,) = run(tmp_path, job("a", shlex.join([sys.executable, "-c", check]), Load.BACKGROUND))
    assert result.outcome is Outcome.PASSED, output(result.log)


def test_the_status_names_running_jobs_and_the_state_of_their_builds(tmp_path, capsys):
    bars = r"   Compiling a\n    Building [>   ] 1/9: a  \r    Building [==> ] 7/9: b, c(build)   \r"
    build = job("build", f"printf '{bars}'; timeout 20 sh -c 'until [ -e {tmp_path}/seen ]; do sleep 0.05; done'")
    progress = Progress(total=1, interval=0)

    def watch(running):
        progress.running(running)
        if "0 of 1 jobs done; running build (7/9: b, c(build))\n" in capsys.readouterr().out:
            (tmp_path / "seen").touch()

    (result,) = Scheduler([build], tmp_path, progress.finished, watch).run()
    assert result.outcome is Outcome.PASSED
    assert output(result.log) == ["   Compiling a"]


def test_a_time_limit_is_never_asserted_beside_a_heavy_job():
    pairs = itertools.combinations_with_replacement(Load, 2)
    apart = {(a, b) for a, b in pairs if not can_overlap([job("a", load=a), job("b", load=b)])}
    assert apart == {
        (Load.TIMED, Load.BUSY),
        (Load.TIMED, Load.HEAVY),
        (Load.HEAVY, Load.HEAVY),
        *((load, Load.EXCLUSIVE) for load in Load),
    }
    assert not can_overlap([job("heavy", load=Load.HEAVY), *(job(name, load=Load.BUSY) for name in "abc")])
    assert not can_overlap([job("a", uses_cargo=True), job("b", uses_cargo=True)])


def test_a_part_brings_its_needs_and_builds_only_a_missing_binary():
    everything = jobs.all_jobs(is_long=True)
    assert {need for one in everything for need in one.needs + one.after} <= {one.name for one in everything}
    assert {one.name for one in select(everything, ["operations"], has_binary=True)} == {"operations", "packages", "python"}
    assert "build" in {one.name for one in select(everything, ["operations"], has_binary=False)}


def test_a_failing_test_binary_fails_and_so_does_a_filter_without_a_match(tmp_path):
    binary, messages = tmp_path / "tests", tmp_path / "messages"
    binary.write_text('#!/bin/sh\ncase "$*" in "none --list") ;; *--list) echo "a: test" ;; bad) exit 1 ;; esac\n')
    binary.chmod(0o755)
    artifact = {"executable": str(binary), "profile": {"test": True}, "manifest_path": str(binary), "target": {"src_path": "a"}}
    messages.write_text(json.dumps(artifact))
    assert [cargo_tests.main(str(messages), name) for name in ("good", "bad", "none")] == [0, 1, 1]
