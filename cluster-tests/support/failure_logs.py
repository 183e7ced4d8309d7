"""A pytest hook that adds the end of the nodes' log to a failure. A conftest.py enables it by importing it."""

from collections.abc import Generator

import pytest

from .cluster import Cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Cluster):
                report.sections.append((f"log of {name}", value.tail()))
    return report
