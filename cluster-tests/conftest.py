"""A new broker or registry for a test. Each suite defines the fixtures `cluster` and `three_nodes`."""

import pytest

pytest.register_assert_rewrite("support.client", "support.client5", "support.spaces")

from support.spaces import Space  # noqa: E402


@pytest.fixture
def cluster_of_spaces(request):
    return request.getfixturevalue("three_nodes" if request.node.get_closest_marker("spaces_on_three_nodes") else "cluster")


@pytest.fixture
def broker(cluster_of_spaces):
    with Space(cluster_of_spaces, "broker") as broker:
        yield broker


@pytest.fixture
def registry(cluster_of_spaces):
    with Space(cluster_of_spaces, "registry") as registry:
        yield registry
