"""Every test of this folder runs on one node alone and through one of three nodes; in the long form, through each of them.

All of them are begun at once, on threads, against one node and one cluster for the whole run; pytest then collects
their outcomes in order. So what one waits for costs the others nothing. A test marked `own_cluster` gets a cluster of its
own instead, which it may configure and restart. The tests in `v5` get MQTT 5 clients.
"""

import os
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

pytest.register_assert_rewrite("case", "case5", "group")

from case import TRANSPORTS, Case  # noqa: E402
from case5 import Case5  # noqa: E402
from support.cluster import LONG, Cluster  # noqa: E402

# Nodes of the cluster, and the one under test.
WAYS = {"one": (1, 0), "n0": (3, 0), "n1": (3, 1), "n2": (3, 2)}
# Enough to overlap the tests that wait. More threads only add latency to every packet, since they share Python's global lock.
THREADS = 24
OWN_CLUSTERS = 6
OUTCOME = pytest.StashKey()
# A copy, because pytest changes the environment while the threads start clusters. Only `dev` turns the PROXY protocol on.
ENVIRONMENT = os.environ | {f"MAINSTAY_LISTENERS_{name.upper()}_PROXY_PROTOCOL": "off" for name in TRANSPORTS}


def pytest_addoption(parser):
    parser.addoption("--way", action="append", choices=list(WAYS), help="one node alone, or through n0, n1, n2 of three")


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: waits for a bound of the broker; begun before the others")
    config.addinivalue_line("markers", "ways(*ways): runs only in these ways, on the common clusters")
    config.addinivalue_line("markers", "own_cluster(*ways, **settings): a new cluster, with settings such as login_mqtt5")


def pytest_generate_tests(metafunc):
    if "case" in metafunc.fixturenames:
        only = metafunc.definition.get_closest_marker("own_cluster") or metafunc.definition.get_closest_marker("ways")
        short = ["one", f"n{zlib.crc32(metafunc.definition.name.encode()) % 3}"]
        ways = metafunc.config.getoption("way") or (list(WAYS) if LONG or only else short)
        metafunc.parametrize("case", [way for way in ways if not only or way in only.args])


def pytest_collection_modifyitems(items):
    """Drops the tests that `--way` leaves nothing to run on; pytest would report them as skipped."""
    items[:] = [item for item in items if "case" not in item.fixturenames or item.callspec.params["case"] in WAYS]


def run(clusters, item):
    """One test on a thread: its arguments are its parameters, and its case."""
    nodes, near = WAYS[item.callspec.params["case"]]
    case = (Case5 if item.path.parent.name == "v5" else Case)(clusters[nodes], near)
    try:
        item.obj(**{**item.callspec.params, "case": case})
    finally:
        case.close()


def run_on_own_cluster(item):
    nodes = WAYS[item.callspec.params["case"]][0]
    settings = {f"MAINSTAY_{key.upper()}": str(value) for key, value in item.get_closest_marker("own_cluster").kwargs.items()}
    with Cluster(nodes, environment=ENVIRONMENT | settings) as cluster:
        run({nodes: cluster}, item)
        assert not cluster.panics()


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session):
    items = [item for item in session.items if "case" in getattr(item, "fixturenames", [])]
    if not items or session.config.option.collectonly:
        return (yield)
    own = [item for item in items if item.get_closest_marker("own_cluster")]
    items = [item for item in items if not item.get_closest_marker("own_cluster")]
    wanted = sorted({WAYS[item.callspec.params["case"]][0] for item in items})
    with ExitStack() as stack:
        clusters = {nodes: stack.enter_context(Cluster(nodes, environment=ENVIRONMENT)) for nodes in wanted}
        pool = stack.enter_context(ThreadPoolExecutor(THREADS))
        own_pool = stack.enter_context(ThreadPoolExecutor(OWN_CLUSTERS))
        for item in sorted(own, key=lambda item: item.get_closest_marker("slow") is None):
            item.stash[OUTCOME] = own_pool.submit(run_on_own_cluster, item)
        for item in sorted(items, key=lambda item: item.get_closest_marker("slow") is None):
            item.stash[OUTCOME] = pool.submit(run, clusters, item)
        try:
            result = yield
        finally:
            own_pool.shutdown(wait=False, cancel_futures=True)
            pool.shutdown(cancel_futures=True)
        panicked = [line for cluster in clusters.values() for line in cluster.panics()]
        if panicked:
            print("\n".join(panicked))
            raise session.Failed("a node panicked")
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    outcome = pyfuncitem.stash.get(OUTCOME, None)
    if outcome is None:
        return None
    outcome.result()
    return True
