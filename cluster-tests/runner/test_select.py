"""Which jobs a command line selects."""

from runner.jobs import all_jobs
from runner.main import select
from runner.schedule import Load

SCALE_JOBS = {"large-fleet", "large-fleet-groups", "scale-partitioned", "scale-partitioned-kafka"}
LONG_JOBS = {
    "kubernetes", "api-go", "groups-backlog-long", "integrations-faults-long", "integrations-catch-up-long", "advisories",
    "sim-plants", "monitoring-faults-long", "soak", "soak-long", "groups-backlog", "clients-build", "scale-build", *SCALE_JOBS,
    "codec-long", "cargo-install",
}


def selected(*names: str, is_long: bool = False) -> set[str]:
    return {job.name for job in select(all_jobs(is_long), list(names), has_binary=True, is_long=is_long)}


def test_the_long_form_adds_the_long_jobs() -> None:
    assert selected(is_long=True) - selected() == LONG_JOBS
    assert selected("api", is_long=True) - selected("api") == {"api-go"}
    assert {"build", "workflows"} <= selected() and "quick-test" not in selected()


def test_a_long_job_runs_when_it_is_named() -> None:
    for name in LONG_JOBS:
        assert selected(name) & LONG_JOBS == {name, *(["scale-build"] if name in SCALE_JOBS else [])}


def test_the_long_builds_start_after_those_that_other_tests_need() -> None:
    builds = [job for job in select(all_jobs(is_long=True), [], has_binary=True, is_long=True) if job.uses_cargo]
    assert builds == sorted(builds, key=lambda job: job.is_long)


def test_no_build_delays_that_of_the_process_tests() -> None:
    jobs = select(all_jobs(is_long=True), [], has_binary=False, is_long=True)
    by_name = {job.name: job for job in jobs}

    def waits_for_build(name: str) -> bool:
        return name == "build" or any(map(waits_for_build, by_name[name].needs + by_name[name].after))

    assert jobs[0].name == "process-build"
    assert [job.name for job in jobs if job.uses_cargo and not waits_for_build(job.name)] == ["cargo-deny"]


def test_only_the_long_form_keeps_jobs_apart_for_their_time_limits() -> None:
    def loads(is_long: bool) -> set[Load]:
        return {job.load for job in select(all_jobs(is_long), [], has_binary=True, is_long=is_long)}

    assert loads(is_long=True) - loads(is_long=False) == {Load.TIMED, Load.EXCLUSIVE}
