"""Clusters with data groups."""

from support import admin
from support.polling import until

from .brokers import Mainstay

READY_SECONDS = 120


def opt_in(broker: Mainstay, kind: str, space: str) -> None:
    """`kind` is `broker` or `registry`."""
    broker.cluster.iot(kind, "add-labels", "--id", space, "--labels", "mainstay-spools=partitioned")


def wait_partitioned(broker: Mainstay, groups: int) -> None:
    """Waits until the groups are in effect on every node, and every spool has its layout."""
    wanted = {f"mainstay_data_groups {groups}", "mainstay_spools_repartitioning 0"}
    until(f"every node reports {' and '.join(sorted(wanted))}",
          lambda: all(wanted <= set(admin.metrics(node)) for node in broker.cluster.nodes), READY_SECONDS, 0.2)
