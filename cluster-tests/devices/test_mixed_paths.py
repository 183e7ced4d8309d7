"""Retained and other messages in turn take no commit each. Run the long form with `-s` to compare the times of two binaries."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import packets
from support.cluster import Cluster
from support.polling import until
from support.slow_syncs import slow_syncs
from support.spaces import Space

pytestmark = pytest.mark.long
SYNC_SECONDS = 0.01


def median_seconds(title, space, count, qos, receive=lambda: None):
    sent = [packets.publish("plant/event" if number % 2 else "plant/state", b"%d" % number, qos, number + 1, number % 2 == 0)
            for number in range(count)]
    # The last message takes the log at QoS 1, so its PUBACK follows all others.
    sent.append(packets.publish("plant/state", b"end", 1, count + 1, True))
    times = []
    for _ in range(5):
        client = space.client(space.own)
        with ThreadPoolExecutor(1) as pool:
            start = time.monotonic()
            pool.submit(client.send, *sent)
            client.expect_id(packets.PUBACK, count + 1)
            times.append(time.monotonic() - start)
        receive()
    print(f"\n{title}: {statistics.median(times):.3f} s")
    return statistics.median(times)


def test_under_hold():
    with Cluster(1) as cluster, Space(cluster, labels={"mainstay-full-queue": "hold"}) as space:
        cluster.apis[0].good("POST", f"/mainstay/v1/spaces/{space.id}/streams", {"name": "history", "mqttTopics": ["plant/#"]})
        median_seconds("2,000 at QoS 0", space, 2_000, 0)
        with slow_syncs(cluster.nodes[0]["pid"], SYNC_SECONDS):
            # A commit for each pair would take 500 syncs.
            assert median_seconds("1,000 with syncs of 10 ms", space, 1_000, 0) < 100 * SYNC_SECONDS


def test_with_data_groups():
    with Cluster(6, data_groups=2) as cluster:
        until("data groups", lambda: [group["state"] for group in cluster.status()["data_groups"]] == ["available"] * 2, 60, 0.2)
        with Space(cluster, labels={"mainstay-spools": "partitioned"}) as space:
            member = space.client(space.own, node=2)
            member.subscribe("$share/workers/plant/#")
            assert median_seconds("1,000 at QoS 1", space, 1_000, 1, lambda: member.receive_until("end")) < 1
