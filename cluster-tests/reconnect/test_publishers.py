"""Publishers send far more than the log takes at a time. They wait, and lose neither a message nor their connection."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from storm import WAIT, retained, small_cluster, undisturbed

from support import admin, packets
from support.client import Client
from support.packets import PUBACK, Will
from support.polling import until
from support.processes import has_ended
from support.spaces import Space


@pytest.fixture(scope="module")
def cluster():
    with small_cluster() as cluster:
        yield cluster


def publishers(space, count, **fields):
    clients = [Client(space.cluster.nodes[0]["mqtt"], space.own, seconds=WAIT) for _ in range(count)]
    space.clients += clients
    for number, client in enumerate(clients):
        client.connect(f"publisher-{number}", **fields)
    return clients


def test_more_bytes_for_a_group_than_the_proposer_holds(cluster):
    def publish_all(client):
        ids = [client.publish("images", bytes(200_000), wait=False) for _ in range(16)]
        for packet_id in ids:
            client.expect_id(PUBACK, packet_id)

    with Space(cluster) as space:
        member = space.client(space.own, "member", clean=False)
        member.subscribe("$share/back-end/images")
        member.disconnect()
        clients = publishers(space, 50)
        with undisturbed(cluster), ThreadPoolExecutor(len(clients)) as pool:
            list(pool.map(publish_all, clients))
        [group] = cluster.apis[0].get(f"/mainstay/v1/spaces/{space.id}/groups")["groups"]
        assert int(group["backlogMessages"]) == 50 * 16


def test_the_last_packets_of_waiting_publishers_that_close_at_once(cluster):
    def connections():
        return sum(admin.counted(cluster.nodes[0], "mainstay_connections", "listener").values())

    with Space(cluster) as space:
        before, clients = connections(), publishers(space, 200, will=Will("wills", "lost"))
        observer = space.client(space.own)
        observer.subscribe("wills")
        for number, client in enumerate(clients):
            client.send(*(packets.publish(f"last/{number}", str(value), retain=True) for value in range(200)),
                        packets.packet(packets.DISCONNECT, b""))
            client.socket.shutdown(socket.SHUT_WR)
        until("they are read to their ends", lambda: connections() == before + 1, WAIT)
        observer.publish("wills", "end", retain=True)
        assert [message.payload for message in observer.receive_until("end")] == [b"end"]
        assert set(retained(space, "last/#", len(clients))) == {b"199"}


def test_the_last_packets_of_publishers_that_close_where_queues_could_hold_them(cluster):
    with Space(cluster, labels={"mainstay-full-queue": "hold"}) as space:
        observer = space.client(space.own)
        observer.subscribe("events")
        clients = publishers(space, 20, will=Will("events", "lost"))
        for client in clients:
            # Each message changes the path, so it waits for the one before, whose PUBACK meets the closed socket.
            client.send(*(packets.publish("events", b"%d" % number, 1, number, retain=number % 2 == 1) for number in (1, 2, 3)),
                        packets.BYE)
            client.drop()
        payloads = [message.payload for message in observer.receive(3 * len(clients))]
        assert sorted(payloads) == sorted([b"1", b"2", b"3"] * len(clients))


@pytest.mark.parametrize("is_reset", [True, False], ids=["reset", "orderly"])
def test_a_closed_member_whose_results_are_held_gives_up_its_job_and_has_no_will(is_reset):
    labels = {"mainstay-full-queue": "hold", "mainstay-group-ack-timeout": "5s"}
    with small_cluster(MAINSTAY_LIMITS_SESSION_QUEUE_MESSAGES="1000") as cluster, Space(cluster, labels=labels) as space:
        sink, source = space.client(space.own, clean=False, acknowledge=False), space.client(space.own)
        sink.subscribe("results")
        source.subscribe("wills")
        for packet_id in [source.publish("results", wait=False) for _ in range(1_000)]:
            source.expect_id(PUBACK, packet_id)
        closed, other = space.client(space.own, acknowledge=False, will=Will("wills", "lost")), space.client(space.own)
        closed.subscribe("$share/workers/jobs")
        source.publish("jobs", "job")
        [job] = closed.receive()
        # Each result changes the path, so it waits for the one before.
        results = [packets.publish("results", b"x", 1, number, retain=number % 2 == 1) for number in range(1, 100)]
        closed.send(*results, packets.answer(PUBACK, job.packet_id), packets.BYE)
        # A member that stays connected is read ahead, and under a full queue its PUBACK counts.
        if is_reset:
            closed.reset()
        else:
            closed.socket.shutdown(socket.SHUT_WR)
        other.subscribe("$share/workers/jobs")
        # Space for one result a second keeps the closed member advancing for longer than this loop.
        for _ in range(30):
            sink.read_until(lambda: sink.inbox)
            sink.send(packets.answer(PUBACK, sink.inbox.pop(0).packet_id))
            if jobs := other.receive(seconds=1):
                break
        assert [job.payload for job in jobs] == [b"job"]
        other.publish("wills", "end", retain=True)
        assert [message.payload for message in source.receive_until("end")] == [b"end"]


def test_the_last_packets_of_a_rate_limited_publisher_that_closes_at_once():
    with small_cluster(MAINSTAY_LIMITS_SPACE_MESSAGES_PER_SECOND="2") as cluster, Space(cluster) as space:
        observer = space.client(space.own)
        observer.subscribe("events")
        [client] = publishers(space, 1, will=Will("events", "lost"))
        payloads = [b"%d" % number for number in range(20)]
        client.send(*(packets.publish("events", payload) for payload in payloads), packets.packet(packets.DISCONNECT, b""))
        client.socket.shutdown(socket.SHUT_WR)
        assert [message.payload for message in observer.receive(len(payloads))] == payloads


def test_a_drain_reads_the_last_packets_of_waiting_publishers():
    with small_cluster() as cluster, Space(cluster) as space:
        leader = cluster.wait_leader()
        drained, other = (leader + 1) % 3, (leader + 2) % 3
        observer = space.client(space.own, node=other)
        observer.subscribe("wills")
        clients = [space.client(space.own, node=drained, will=Will("wills", "lost")) for _ in range(80)]
        cluster.signal(leader, signal.SIGSTOP)
        try:
            for number, client in enumerate(clients):
                client.send(*(packets.publish(f"last/{number}", str(value), retain=True) for value in range(400)),
                            packets.packet(packets.DISCONNECT, b""))
                client.socket.shutdown(socket.SHUT_WR)
            cluster.signal(drained, signal.SIGTERM)
            until("the drain has begun", lambda: not admin.is_ready(cluster.nodes[drained]), WAIT)
        finally:
            cluster.signal(leader, signal.SIGCONT)
        until("the node has stopped", lambda: has_ended(cluster.nodes[drained]["pid"]), WAIT)
        observer.publish("wills", "end", retain=True)
        assert [message.payload for message in observer.receive_until("end")] == [b"end"]
        observer.subscribe("last/#", qos=0)
        assert {message.payload for message in observer.receive(len(clients))} == {b"399"}
