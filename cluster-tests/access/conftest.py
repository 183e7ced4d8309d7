"""Clusters for the tests of users, permissions and issuers."""

import pytest
from login_service import LoginService

from support.cluster import Cluster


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
def service():
    with LoginService() as service:
        yield service
