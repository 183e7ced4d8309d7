"""What the GitHub workflows run. A hosted runner is shared, and has only cgroup v2."""

import ast
import functools
import os
import re
import shlex
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from runner.jobs import all_jobs
from runner.lint import GENERATED
from runner.main import select
from runner.schedule import Job, Load, Tier

WORKFLOWS = Path(".github/workflows")
RUNNERS = (".ci/run", "cluster-tests/run")
# Any job may use these.
SHARED_SOURCES = [Path("cluster-tests", name) for name in ("support", "harness", "tests")]
CGROUP_V1 = re.compile(r"/sys/fs/cgroup/(memory|cpu|pids)\b|memory\.limit_in_bytes|cpu\.cfs_quota_us")
CGROUP_V2 = re.compile(r"cgroup\.controllers|memory\.max|cpu\.max")


def load_workflows():
    return {path.name: yaml.safe_load(path.read_text()) for path in WORKFLOWS.glob("*.yml")}


def expand(value, **contexts):
    """Evaluates the few kinds of expression that select tests."""
    def evaluate(found):
        names = {name: SimpleNamespace(**values) for name, values in contexts.items()}
        return str(eval(found[1].replace("&&", "and").replace("||", "or"), names))

    return re.sub(r"\$\{\{ (.*?) \}\}", evaluate, value) if isinstance(value, str) else value


def runs(workflows, file, inputs=None):
    """The arguments of each call of the runner, and whether its environment selects the long form."""
    workflow = workflows[file]
    for job in workflow["jobs"].values():
        matrix = job.get("strategy", {}).get("matrix", {"": [""]})
        ((key, values),) = matrix.items()
        for contexts in ({"inputs": inputs or {}, "matrix": {key: value}} for value in values):
            if "uses" in job:
                given = {name: expand(value, **contexts) for name, value in job.get("with", {}).items()}
                yield from runs(workflows, Path(job["uses"]).name, {"long": False} | given)
            for step in job.get("steps", []):
                if set(RUNNERS) & set(step.get("run", "").split()):
                    program, *names = shlex.split(expand(step["run"], **contexts))
                    assert program in RUNNERS, f"expected only a call of the runner in the step: {step['run']}"
                    variables = workflow.get("env", {}) | job.get("env", {}) | step.get("env", {})
                    is_long = "long" in names or str(expand(variables.get("MAINSTAY_LONG", "0"), **contexts)) != "0"
                    yield names or ["all" if program == ".ci/run" or is_long else "first"], is_long


def jobs_of(workflows, file, jobs=all_jobs):
    for names, is_long in runs(workflows, file):
        yield from ((job, is_long) for job in select(jobs(is_long), names, has_binary=False, is_long=is_long))


def sources(*paths):
    for path in paths:
        for directory, children, names in os.walk(path):
            children[:] = set(children) - GENERATED
            yield from (file for name in names if (file := Path(directory, name)).suffix in ("", ".py", ".rs", ".sh"))


@functools.cache
def needs_cgroup_v1(file):
    text = file.read_text(errors="replace")
    return bool(CGROUP_V1.search(text)) and not CGROUP_V2.search(text)


@functools.cache
def asserts_cpu_ratio(file):
    """Whether an assertion compares one CPU time with another, as far as their names show."""
    def is_cpu_ratio(node):
        return isinstance(node, ast.Compare) and len(node.ops) == 1 and ast.unparse(node).lower().count("cpu") > 1

    tree = ast.parse(file.read_text() if file.suffix == ".py" else "")
    asserts = [node for node in ast.walk(tree) if isinstance(node, ast.Assert)]
    return any(is_cpu_ratio(node) for one in asserts for node in ast.walk(one.test))


def obstacles(workflows, jobs=all_jobs):
    """Why a hosted runner may not pass what a release waits for."""
    found, paths = set(), set(SHARED_SOURCES)
    for job, is_long in jobs_of(workflows, "release.yml", jobs):
        if is_long or job.needs_idle_machine or job.tier is Tier.LONG or "MAINSTAY_LONG=1" in job.command:
            found.add(f"{job.name} needs an idle machine")
        # With the whole directory of a file, which has its fixtures.
        named = (Path(word) for word in re.findall(r"[\w./-]*cluster-tests/[\w./-]+", job.command))
        paths |= {path if path.is_dir() else path.parent for path in named}
    for file in sources(*paths):
        if needs_cgroup_v1(file):
            found.add(f"{file.name} needs cgroup v1")
        if asserts_cpu_ratio(file):
            found.add(f"{file.name} asserts a ratio of CPU time")
    return found


def test_every_script_runs_in_bash():
    """Without `shell`, GitHub uses `sh` in a container, and elsewhere a Bash that ignores failures in a pipeline."""
    shells = {}
    for file, workflow in load_workflows().items():
        for name, job in workflow["jobs"].items():
            defaults = workflow.get("defaults", {}).get("run", {}) | job.get("defaults", {}).get("run", {})
            scripts = [defaults | step for step in job.get("steps", []) if "run" in step]
            shells |= {(file, name, step["run"]): step.get("shell", "") for step in scripts}
    assert shells and [step for step, shell in shells.items() if not shell.startswith("bash")] == []


def test_a_release_needs_no_cgroup_v1_no_idle_machine_and_no_ratio_of_cpu_time():
    assert obstacles(load_workflows()) == set()


def test_a_release_waits_for_the_checks_of_loss_order_permissions_and_outages():
    workflows = load_workflows()
    checks = {"sim", "durability", "mqtt", "permissions", "access", "process-kills", "process-upgrade", "integrations-faults"}
    assert checks <= {job.name for job, _ in jobs_of(workflows, "release.yml")}
    jobs = workflows["release.yml"]["jobs"]

    def awaited(name):
        needs = jobs[name].get("needs", [])
        return {name}.union(*map(awaited, [needs] if isinstance(needs, str) else needs))

    assert awaited("publish") == set(jobs)


@pytest.mark.parametrize(("inputs", "job"), [
    ({"names": "gate", "long": True}, "sim"),
    ({"names": "long"}, "large-fleet"),
    ({"names": "all"}, "reconnect-fan-out"),
    ({"names": "gate soak-long"}, "soak-long"),
])
def test_a_workflow_that_waits_for_too_much_is_found(inputs, job):
    workflows = load_workflows()
    workflows["release.yml"]["jobs"]["test"]["with"] = inputs
    assert f"{job} needs an idle machine" in obstacles(workflows)


def test_a_dependency_on_a_timed_job_is_found():
    def jobs(is_long):
        return [replace(job, load=Load.TIMED) if job.name == "build" else job for job in all_jobs(is_long)]

    assert obstacles(load_workflows(), jobs) == {"build needs an idle machine"}


@pytest.mark.parametrize(("name", "text", "obstacle"), [
    ("up", f"[ -d /sys/fs/cgroup/{'memory'} ] || exit 77", "needs cgroup v1"),
    ("test_cost.py", "assert cpu_seconds(large) < 1.3 * cpu_seconds(small)", "asserts a ratio of CPU time"),
])
def test_a_planted_requirement_is_found(tmp_path, name, text, obstacle):
    (suite := tmp_path / "cluster-tests/planted").mkdir(parents=True)
    (suite / name).write_text(text)
    planted = Job("planted", "process", f"pytest {suite}", Load.LIGHT)
    assert obstacles(load_workflows(), lambda is_long: [*all_jobs(is_long), planted]) == {f"{name} {obstacle}"}


def test_the_nightly_workflow_runs_the_whole_long_form():
    nightly = {(job.name, is_long) for job, is_long in jobs_of(load_workflows(), "nightly.yml")}
    assert nightly == {(job.name, True) for job in all_jobs(is_long=True)}


def test_no_suite_of_the_long_form_needs_cgroup_v1_or_asserts_a_ratio_of_cpu_time():
    assert [str(file) for file in sources(Path("cluster-tests")) if needs_cgroup_v1(file) or asserts_cpu_ratio(file)] == []


@pytest.fixture
def release_notes(tmp_path):
    (tmp_path / ".github").mkdir()
    script = shutil.copy(".github/release-notes", tmp_path / ".github")
    (tmp_path / "Cargo.toml").write_text('[workspace.package]\nversion = "1.2.0"\n')

    def run(tag, changelog):
        (tmp_path / "CHANGELOG.md").write_text(changelog)
        return subprocess.run([script, tag, "https://example.org/r"], capture_output=True, text=True)

    return run


def test_the_release_notes_are_the_section_of_the_changelog(release_notes):
    section = "### New\n[a](docs/a.md#b), [c](#c) and [d](https://example.org/d)\n"
    assert release_notes("v1.2.0", f"## 1.3.0\nlater\n## 1.2.0\n{section}## 1.1.0\nearlier\n").stdout == (
        "### New\n[a](https://example.org/r/blob/v1.2.0/docs/a.md#b), [c](https://example.org/r/blob/v1.2.0/CHANGELOG.md#c) "
        "and [d](https://example.org/d)\n"
    )


@pytest.mark.parametrize(("tag", "message"), [("v1.2.1", "expected v1.2.0"), ("v1.2.0", "has no section '## 1.2.0'")])
def test_a_tag_needs_its_version_and_its_section(release_notes, tag, message):
    refused = release_notes(tag, "## 1.2.0 (unreleased)\ntext\n")
    assert refused.returncode == 1 and message in refused.stderr
