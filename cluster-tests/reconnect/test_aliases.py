"""Pacing charges a SUBSCRIBE to a topic alias for what the alias stands for, and not for the whole registry."""

from concurrent.futures import ThreadPoolExecutor

from storm import WAIT, measured

from support import admin, packets
from support.client import Client
from support.cluster import Cluster
from support.packets import PUBACK, SUBACK, Login
from support.spaces import PASSWORD, Space

RETAINED, BATCH, SESSIONS = 40_000, 500, 500


def proposed_entries(node):
    return sum(admin.counted(node, "mainstay_raft_commit_duration_seconds_count", "group_kind").values())


def test_subscriptions_to_aliases_share_log_entries_beside_many_retained_messages():
    with Cluster(1) as cluster, Space(cluster, "registry") as registry:
        def connect(login, name):
            client = Client(node["mqtt"], login, seconds=WAIT)
            registry.clients.append(client)
            client.connect(name, keep_alive=0, clean=False)
            return client

        node, other = cluster.nodes[0], registry.device()
        writer = connect(other, "writer")
        for first in range(0, RETAINED, BATCH):
            topics = (f"$devices/{other.user}/state/{number}" for number in range(first, first + BATCH))
            for packet_id in [writer.publish(topic, "on", wait=False) for topic in topics]:
                writer.expect_id(PUBACK, packet_id)
        device = cluster.apis[0].device(registry.id, "lamp", password=PASSWORD, topicAliases={"lamp/": "$devices/{id}/commands/"})
        with ThreadPoolExecutor(50) as pool:
            clients = list(pool.map(lambda number: connect(Login(device["id"], PASSWORD), f"lamp-{number}"), range(SESSIONS)))

        before = proposed_entries(node)
        with measured(f"{SESSIONS} SUBSCRIBEs"):
            for client in clients:
                client.send(packets.subscribe(1, ("lamp/#", 1)))
            for client in clients:
                assert client.expect(SUBACK)[2:] == b"\x01"
        entries = proposed_entries(node) - before
        print(f"in {entries:.0f} entries")
        assert 0 < entries < SESSIONS
