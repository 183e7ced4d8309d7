"""Every test of this folder runs four times: on one node alone, and through each of three nodes.

All of them are begun at once, on threads, against one node and one cluster for the whole run; pytest then collects
their outcomes in order. So what one waits for costs the others nothing.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

pytest.register_assert_rewrite("support.client", "case")

from case import Case  # noqa: E402
from support.cluster import Cluster  # noqa: E402

# Nodes of the cluster, and the one under test.
WAYS = {"one": (1, 0), "n0": (3, 0), "n1": (3, 1), "n2": (3, 2)}
# Enough that those who wait for a second or ten do not hold up the rest.
THREADS = 48
OUTCOME = pytest.StashKey()
if os.environ.get("MAINSTAY_LONG") == "1":
    # As short as it may be, for the sessions that expire in `test_4_1_session_model.py`; nodes inherit it.
    os.environ["MAINSTAY_LIMITS_SESSION_EXPIRY_SECONDS"] = "60"


def pytest_addoption(parser):
    parser.addoption("--way", action="append", choices=list(WAYS), help="one node alone, or through n0, n1, n2 of three")


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: waits for a bound of the broker; begun before the others")


def pytest_generate_tests(metafunc):
    if "case" in metafunc.fixturenames:
        metafunc.parametrize("case", metafunc.config.getoption("way") or list(WAYS))


def run(clusters, item):
    """One test on a thread: its arguments are its parameters, and its case."""
    nodes, near = WAYS[item.callspec.params["case"]]
    case = Case(clusters[nodes], near)
    try:
        item.obj(**{**item.callspec.params, "case": case})
    finally:
        case.close()


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session):
    items = [item for item in session.items if "case" in getattr(item, "fixturenames", [])]
    if not items or session.config.option.collectonly:
        return (yield)
    wanted = sorted({WAYS[item.callspec.params["case"]][0] for item in items})
    with ExitStack() as stack:
        clusters = {nodes: stack.enter_context(Cluster(nodes)) for nodes in wanted}
        pool = stack.enter_context(ThreadPoolExecutor(THREADS))
        for item in sorted(items, key=lambda item: item.get_closest_marker("slow") is None):
            item.stash[OUTCOME] = pool.submit(run, clusters, item)
        try:
            result = yield
        finally:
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
