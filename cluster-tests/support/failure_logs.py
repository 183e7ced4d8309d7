"""A pytest plugin that adds the end of the nodes' log to a failure, and keeps the logs in temporary directories."""

from collections.abc import Generator, Iterator

import pytest

from .cluster import Cluster
from .kept_logs import keep_below


@pytest.fixture(scope="session", autouse=True)
def logs_in_temporary_directories(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """For nodes that run outside a `ProcessGroup`."""
    yield
    if request.session.testsfailed:
        keep_below(tmp_path_factory.getbasetemp())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Cluster):
                report.sections.append((f"log of {name}", value.tail()))
    return report
