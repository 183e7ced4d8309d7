"""Which jobs a command line selects."""

import os
import re
from pathlib import Path

from runner.jobs import LONG_RELEASED_DATA, all_jobs
from runner.main import remove_broker_variables, select
from runner.schedule import Load, Tier

FIRST_JOBS = {"pytest", "release", "core-build", "core", "sim-build", "sim", "mqtt", "permissions", "durability"}
SCALE_JOBS = {"large-fleet", "large-fleet-groups", "scale-partitioned", "scale-partitioned-kafka"}
LONG_JOBS = {
    "kubernetes", "api-go", "groups-backlog-long", "integrations-faults-long", "integrations-catch-up-long", "advisories",
    "sim-plants", "monitoring-faults-long", "soak", "soak-long", "groups-backlog", "clients-build", "scale-build", *SCALE_JOBS,
    "codec-long", "cargo-install", "deployment", "integrations-data-group-faults", "integrations-data-group-changes",
    "test-core", "test-doc", "macos", "macos-tools", "console-keycloak", *(f"released-{name}" for name in LONG_RELEASED_DATA),
}


def selected(*names: str, is_long: bool = False) -> set[str]:
    return {job.name for job in select(all_jobs(is_long), list(names), has_binary=True, is_long=is_long)}


def test_the_first_tier_is_the_default_and_the_rest_does_not_repeat_it() -> None:
    assert selected() == selected("first") == selected("quick") == FIRST_JOBS
    assert selected("rest") == selected("all") - FIRST_JOBS


def test_the_tools_can_be_installed_beside_the_first_tier() -> None:
    assert "python" in selected("tools") and selected("tools") <= selected("rest")


def test_the_gate_leaves_out_only_the_tests_with_the_default_lease() -> None:
    assert selected("gate") == selected("all") - {"reconnect-fan-out", "reconnect-handover", "reconnect-starvation"}


def test_the_first_tier_has_no_job_at_a_low_priority() -> None:
    assert not [job.name for job in all_jobs(is_long=False) if job.name in FIRST_JOBS and job.load is Load.BACKGROUND]


def test_a_job_whose_tests_use_a_release_waits_for_its_binary() -> None:
    def uses_a_release(word: str) -> bool:
        files = Path(word).glob("test_*.py") if os.path.isdir(word) else [Path(word)] if os.path.isfile(word) else []
        return any(re.search(r"^from support.released import .*released_binary", file.read_text(), re.M) for file in files)

    users = [job for job in all_jobs(is_long=True) if any(map(uses_a_release, job.command.split()))]
    assert users and not [job.name for job in users if "released-binary" not in job.needs]


def test_the_long_form_checks_all_released_data_and_the_short_form_each_format() -> None:
    def cases(tier: str) -> set[str]:
        jobs = select(all_jobs(tier == "long"), [tier], has_binary=True)
        return {case for job in jobs for case in re.findall(r"--case (\S+)", job.command)}

    def formats(names: set[str]) -> set[str]:
        return {name.split("-")[1] if name.startswith("format-") else "1" for name in names}

    stored = {name.removesuffix(".tar.gz") for name in os.listdir("cluster-tests/released/data") if not name.endswith(".json.gz")}
    assert cases("long") == stored and formats(cases("all")) == formats(stored)


def test_the_users_settings_do_not_reach_the_tests(monkeypatch) -> None:
    monkeypatch.setattr(os, "environ", dict.fromkeys(["MAINSTAY_DATA", "MAINSTAY_LIMITS_SEND_WINDOW", "MAINSTAY_SEED", "PATH"]))
    remove_broker_variables()
    assert list(os.environ) == ["MAINSTAY_SEED", "PATH"]


def test_the_long_form_adds_the_long_jobs() -> None:
    assert selected(is_long=True) == selected("long", is_long=True) == selected("all", is_long=True)
    assert selected(is_long=True) - selected("all") == LONG_JOBS
    assert selected("api", is_long=True) - selected("api") == {"api-go"}
    assert {"build", "workflows"} <= selected("all")


def test_a_long_job_runs_when_it_is_named() -> None:
    needs = dict.fromkeys(SCALE_JOBS, "scale-build") | {"macos": "macos-tools"}
    for name in LONG_JOBS:
        assert selected(name) & LONG_JOBS == {name, needs.get(name, name)}


def test_the_long_builds_start_after_those_that_other_tests_need() -> None:
    builds = [job for job in select(all_jobs(is_long=True), [], has_binary=True, is_long=True) if job.uses_cargo]
    assert builds == sorted(builds, key=lambda job: job.tier)


def test_no_build_delays_that_of_the_process_tests() -> None:
    jobs = select(all_jobs(is_long=True), [], has_binary=False, is_long=True)
    by_name = {job.name: job for job in jobs}

    def waits_for_build(name: str) -> bool:
        return name == "build" or any(map(waits_for_build, by_name[name].needs + by_name[name].after))

    jobs = [job for job in jobs if job.tier is not Tier.FIRST]
    assert jobs[0].name == "process-build"
    assert all("process-build" in by_name[name].after for name in ("released-binary", "test-build"))
    assert [job.name for job in jobs if job.uses_cargo and not waits_for_build(job.name)] == ["cargo-deny"]


def test_the_short_form_keeps_only_one_job_apart_for_its_time_limits() -> None:
    def kept_apart(is_long: bool) -> dict[str, Load]:
        jobs = select(all_jobs(is_long), ["all"], has_binary=True, is_long=is_long)
        return {job.name: job.load for job in jobs if job.load in (Load.TIMED, Load.EXCLUSIVE)}

    assert set(kept_apart(is_long=True).values()) == {Load.TIMED, Load.EXCLUSIVE}
    assert kept_apart(is_long=False) == {f"reconnect-{name}": Load.EXCLUSIVE for name in ("fan-out", "handover", "starvation")}
