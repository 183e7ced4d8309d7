"""Clusters, brokers and registries for the tests of users, permissions and issuers."""

import pytest

pytest.register_assert_rewrite("support.client", "support.client5", "support.spaces")

from support.cluster import Cluster  # noqa: E402
from support.spaces import Space  # noqa: E402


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
