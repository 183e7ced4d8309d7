"""Clusters for the tests of the operator's commands and API.

All files share `cluster` and `three_nodes`, so a test looks only at its own spaces and restores what it changes on a node.
A test that leaves a cluster damaged starts its own.
"""

import pytest

from support.cluster import Cluster


@pytest.fixture(scope="session")
def cluster():
    with Cluster(1) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(scope="session")
def three_nodes():
    with Cluster(3) as cluster:
        yield cluster
        assert not cluster.panics()
