"""The tests that take a `site` run concurrently, on threads, against clusters that they share; pytest collects their outcomes.

Each runs in a new broker and in a new registry. The marker `on` names its cluster and its kinds of space.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

pytest.register_assert_rewrite("device_site", "messages", "slow_client")

from device_site import KINDS, Site  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.polling import until  # noqa: E402

# Nodes, data groups and limits.
CLUSTERS = {
    "one": (1, 0, {}),
    "small_queues": (1, 0, {"session_queue_messages": 1_000, "session_queue_bytes": 2**23, "max_payload_bytes": 2**15}),
    "small_space": (1, 0, {"space_queue_bytes": 2**20, "session_queue_bytes": 2**20, "max_payload_bytes": 2**12}),
    "large_payloads": (1, 0, {"max_payload_bytes": 2**21, "session_queue_bytes": 2**29}),
    "one_retained": (1, 0, {"space_retained_topics": 1}),
    "three": (3, 0, {}),
    # For the tests that pause nodes.
    "paused": (3, 0, {}),
    # Each for one test, which ends a node.
    "restarted": (1, 0, {}),
    "drained": (3, 0, {}),
    "data_groups": (6, 2, {"space_retained_topics": 1}),
}
# For the tests that do not wait. More would only add latency, since they share Python's global lock.
THREADS = 4
# Each test begins with new passwords. A busy machine cannot hash those of all tests within the timeout of a login.
WAITING_THREADS = 16
OUTCOME = pytest.StashKey()

# No package registry has the library's source, and a skipped test fails the run.
collect_ignore = [] if "PUBSUBCLIENT_SOURCE" in os.environ else ["test_pubsubclient.py"]


def pytest_configure(config):
    config.addinivalue_line("markers", "on(*clusters, kinds, labels): keys of CLUSTERS, and the kinds and labels of the space")
    config.addinivalue_line("markers", "waits: mostly waits, and so runs in a larger pool of threads")


def pytest_generate_tests(metafunc):
    if "site" in metafunc.fixturenames:
        on = metafunc.definition.get_closest_marker("on") or pytest.mark.on().mark
        places = [(name, kind) for name in on.args or ["one"] for kind in on.kwargs.get("kinds", KINDS)]
        values = [(name, kind, on.kwargs.get("labels", {})) for name, kind in places]
        metafunc.parametrize("site", values, ids=map("-".join, places))


def new_cluster(name):
    nodes, data_groups, limits = CLUSTERS[name]
    settings = {f"MAINSTAY_LIMITS_{key.upper()}": str(value) for key, value in limits.items()}
    return Cluster(nodes, data_groups=data_groups, environment=os.environ | settings | {"MAINSTAY_DRAIN_DELAY_SECONDS": "0"})


def wait_for_data_groups(cluster):
    def states():
        return [group["state"] for group in cluster.status()["data_groups"]]

    until("the data groups are available", lambda: states() == ["available"] * cluster.data_groups, 60, 0.2)


def run(clusters, item):
    name, kind, labels = item.callspec.params["site"]
    partitioned = {"mainstay-spools": "partitioned"} if clusters[name].data_groups else {}
    with Site(clusters[name], kind, labels | partitioned) as site:
        item.obj(**{**item.callspec.params, "site": site})


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session):
    items = [item for item in session.items if "site" in getattr(item, "fixturenames", [])]
    if not items or session.config.option.collectonly:
        return (yield)
    with ExitStack() as stack:
        clusters = {name: new_cluster(name) for name in sorted({item.callspec.params["site"][0] for item in items})}
        for cluster in clusters.values():
            stack.callback(cluster.close)
            cluster.launch()
        for cluster in clusters.values():
            cluster.wait_started()
            if cluster.data_groups:
                wait_for_data_groups(cluster)
        working, waiting = ThreadPoolExecutor(THREADS), ThreadPoolExecutor(WAITING_THREADS)
        for pool in working, waiting:
            stack.callback(pool.shutdown, cancel_futures=True)
        for item in items:
            item.stash[OUTCOME] = (waiting if item.get_closest_marker("waits") else working).submit(run, clusters, item)
        result = yield
        if panics := [line for cluster in clusters.values() for line in cluster.panics()]:
            raise session.Failed(f"a node panicked: {panics}")
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    outcome = pyfuncitem.stash.get(OUTCOME, None)
    if outcome is None:
        return None
    outcome.result()
    return True
