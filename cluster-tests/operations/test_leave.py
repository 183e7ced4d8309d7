"""`mainstay node leave` on every member."""

import os

from support.client import Client
from support.cluster import READY_SECONDS, Cluster
from support.packets import Login
from support.polling import until
from support.processes import has_ended


def test_an_evacuation_warns_if_no_failure_is_tolerated_afterwards():
    with Cluster(3) as cluster:
        code, output, error = cluster.run("node", "evacuate", "n2", "n2", seconds=2 * READY_SECONDS)
        assert code == 0 and "tolerates no failure" in error, error
        assert output.count("n2") == 1


def test_an_evacuation_that_leaves_three_voters_gives_no_warning():
    with Cluster(4) as cluster:
        code, _, error = cluster.run("node", "evacuate", "n3", seconds=2 * READY_SECONDS)
        assert code == 0 and "warning" not in error, error


def test_a_follower_evacuates_two_nodes_and_status_awaits_no_further_voter():
    with Cluster(3) as cluster:
        leader = cluster.leader()
        staying, other = {0, 1, 2} - {leader}
        code, _, error = cluster.run("node", "evacuate", f"n{leader}", f"n{other}", node=staying, seconds=2 * READY_SECONDS)
        assert code == 0, error

        def status():
            return cluster.run("cluster", "status", node=staying)[1]

        until(status, lambda: status().count("is evacuated: stop it") == 2, READY_SECONDS)
        assert "voters so far" not in status()


def test_the_last_member_stays_although_the_leader_changes_while_the_others_drain():
    # Long enough that all three ask before the first has finished its drain.
    with Cluster(3, default_timing=True, environment=os.environ | {"MAINSTAY_DRAIN_DELAY_SECONDS": "3"}) as cluster:
        def leave(node):
            return cluster.run("node", "leave", f"n{node}", node=node)

        def leader_seen_by(node):
            return cluster.apis[node].get("/mainstay/v1/cluster").get("leader")

        first = cluster.leader()
        second, last = (node for node in range(3) if node != first)
        until("the first may leave", lambda: leave(first)[0] == 0, READY_SECONDS, 0.1)
        until("another node leads", lambda: leader_seen_by(last) in (f"n{second}", f"n{last}"), READY_SECONDS, 0.05)
        until("the second may leave", lambda: leave(second)[0] == 0, READY_SECONDS, 0.1)
        answer = until("the leader answers", lambda: "quorum" not in (found := leave(last))[2] and found, READY_SECONDS, 0.1)
        assert answer[0] == 1 and "the last member" in answer[2], answer

        for node in (first, second):
            until(f"n{node} has exited", lambda node=node: has_ended(cluster.nodes[node]["pid"]), 60, 0.1)
        cluster.wait_ready(last)
        broker = cluster.dev["broker"]
        client = Client(cluster.nodes[last]["mqtt"], Login(broker["id"], broker["password"]))
        client.connect("client")
        client.publish("topic", b"stored", retain=True)
        client.disconnect()
