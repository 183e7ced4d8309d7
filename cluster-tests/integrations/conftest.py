"""Clusters, registries and brokers for the tests of integrations."""

import pytest

pytest.register_assert_rewrite("integration", "source")

from secret_files import SecretFiles  # noqa: E402
from source import Broker, Registry  # noqa: E402
from support.cluster import Cluster  # noqa: E402


@pytest.fixture(scope="session")
def secrets(tmp_path_factory):
    """Those of `cluster`."""
    return SecretFiles(tmp_path_factory.mktemp("secrets"))


@pytest.fixture(scope="session")
def cluster(secrets):
    """One node that all tests share. A test that stops it must start it again."""
    with Cluster(1, environment=secrets.environment()) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def three_nodes(request):
    """A cluster of the test's own."""
    with Cluster(3, default_timing=bool(request.node.get_closest_marker("failover"))) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def broker(cluster):
    with Broker(cluster) as broker:
        yield broker


@pytest.fixture
def registry(cluster):
    with Registry(cluster) as registry:
        yield registry
