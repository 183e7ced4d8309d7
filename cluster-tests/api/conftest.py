"""One cluster of three nodes for the tests of the API in one run."""

import pytest
import rig
from bindings import Door
from support.cluster import Cluster


@pytest.fixture(scope="session")
def cluster(request):
    with Cluster(default_timing=any(item.get_closest_marker("failover") for item in request.session.items)) as cluster:
        yield cluster
        cluster.stop()
        assert not cluster.panics()


@pytest.fixture(scope="module")
def admin(cluster):
    door = Door(cluster, 0, cluster.token)
    yield door
    door.close()


@pytest.fixture(scope="module")
def powerless(cluster):
    """A viewer of another folder: past the limits, it is let do nothing."""
    door = Door(cluster, 1, rig.token(cluster, "viewer", "another-folder"))
    yield door
    door.close()


@pytest.fixture(scope="session")
def key(cluster):
    """The key of a service account that may do everything."""
    return rig.service_account(cluster, "sdk-tests", "admin")
