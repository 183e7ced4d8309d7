"""The node that the tests of streams share. A test that stops a node or needs other settings starts its own."""

import pytest

pytest.register_assert_rewrite("history")

from support.cluster import Cluster  # noqa: E402


@pytest.fixture(scope="session")
def cluster():
    with Cluster(1) as cluster:
        yield cluster
        assert not cluster.panics()
