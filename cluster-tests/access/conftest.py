"""Clusters, brokers and registries for the tests of users, permissions and issuers."""

import pytest

pytest.register_assert_rewrite("support.client", "support.client5", "spaces")

from spaces import Space  # noqa: E402
from support.cluster import Cluster  # noqa: E402


@pytest.fixture(scope="module")
def cluster():
    """One node for the tests of a file. A test that sets a route must delete it."""
    with Cluster(1) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(scope="module")
def three_nodes():
    with Cluster(3) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def broker(cluster):
    with Space(cluster, "broker") as broker:
        yield broker


@pytest.fixture
def registry(cluster):
    with Space(cluster, "registry") as registry:
        yield registry


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Adds the end of the nodes' log to a failure."""
    report = yield
    if report.failed:
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Cluster):
                report.sections.append((f"log of {name}", value.tail()))
    return report
