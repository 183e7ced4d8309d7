"""The marker `long`, and a new broker or registry for a test. Each suite defines the fixtures `cluster` and `three_nodes`."""

import gc

import pytest

pytest.register_assert_rewrite("support.client", "support.client5", "support.spaces")

from support.cluster import LONG  # noqa: E402
from support.spaces import Space  # noqa: E402


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """The imported modules stay until the end, so the garbage collector need not scan them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(config, items):
    """Deselects the tests of the long form, because a skipped test fails the run."""
    if not LONG:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("long")])
        items[:] = [item for item in items if not item.get_closest_marker("long")]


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
