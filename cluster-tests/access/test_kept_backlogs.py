"""With default settings, the broker's own acts delete no backlog, and `status` names every other loss with its login."""

import signal

import pytest

from support import admin, packets
from support.cluster import Cluster
from support.polling import until
from support.spaces import Space, cli

GROUP = "$share/workers/jobs/#"
WAIT = 30


def rules(*texts):
    return [word for text in texts for word in ("--rule", text)]


def publish(space, topic, count, first=0):
    publisher, sent = space.client(space.own), [f"{topic} {number}".encode() for number in range(first, first + count)]
    for payload in sent:
        publisher.publish(topic, payload)
    return sent


def groups(space):
    return space.cli("group", "list")


def receive(client, count):
    return [message.payload for message in client.receive(count)]


def busy_worker(space, login):
    """Has a clean session, and acknowledges nothing."""
    worker = space.client(login, acknowledge=False)
    assert worker.subscribe(GROUP) == [1]
    return worker


def expect_backlog(space, login, jobs):
    """The group goes on collecting without a member, and the next worker gets all."""
    until("the member has left", lambda: not any(group.get("members") for group in groups(space)), WAIT, 0.1)
    jobs = jobs + publish(space, "jobs/later", 3)
    assert [int(group["backlog_messages"]) for group in groups(space)] == [len(jobs)]
    worker = space.client(login)
    assert worker.subscribe(GROUP) == [1]
    assert receive(worker, len(jobs)) == jobs
    return worker


def offline_reader(space, *filters):
    login = space.user("billing", *rules("allow read meters/#", "allow read news"))
    reader = space.client(login, "billing", clean=False)
    assert reader.subscribe(*filters) == [1] * len(filters)
    reader.disconnect(WAIT)
    return login


def losses(space, reason):
    items = cli(space.cluster, "status")["attention"]
    own = (item for item in items if item["kind"] == "dropped_messages" and item["reason"] == reason)
    return "".join(item["description"] for item in own if space.name in item["description"])


def test_a_group_of_clean_workers_keeps_its_backlog_through_a_restart_and_a_kill():
    with Cluster(1) as cluster:
        for number in (signal.SIGTERM, signal.SIGKILL):
            with Space(cluster) as space:
                busy_worker(space, space.own)
                jobs = publish(space, "jobs/a", 20)
                cluster.restart(0, number)
                expect_backlog(space, space.own, jobs)


def test_a_group_keeps_its_backlog_when_its_only_worker_exceeds_the_acknowledgement_timeout(cluster):
    with Space(cluster, labels={"mainstay-group-ack-timeout": "1s"}) as space:
        worker = busy_worker(space, space.own)
        jobs = publish(space, "jobs/a", 1)
        assert worker.wait_closed(WAIT)
        expect_backlog(space, space.own, jobs)


@pytest.mark.parametrize("leave", [lambda worker: worker.disconnect(WAIT), lambda worker: worker.unsubscribe(GROUP)])
def test_a_reserved_group_outlasts_a_worker_that_leaves_until_an_operator_deletes_it(cluster, leave):
    with Space(cluster) as space:
        login = space.user("worker", *rules("allow read jobs/#", "allow join workers"))
        leave(busy_worker(space, login))
        worker = expect_backlog(space, login, [])
        assert "has members" in space.run("group", "delete", GROUP)[2]
        until("all is acknowledged", lambda: not int(groups(space)[0].get("backlog_messages", 0)), WAIT, 0.1)
        leave(worker)
        until("the member has left", lambda: "none; expires in" in space.run("group", "list")[1], WAIT, 0.1)
        publish(space, "jobs/a", 2)
        assert space.client(space.user("reader", "--role", "readonly")).subscribe(GROUP) == [0x80]
        assert space.run("group", "delete", GROUP)[1] == f'deleted the group "{GROUP}" with 2 messages\n'
        assert "there is no group" in space.run("group", "delete", GROUP)[2]
        assert not groups(space) and not losses(space, "session_ended")


@pytest.mark.parametrize("processed", [5, 20])
def test_status_counts_exactly_what_the_last_worker_of_a_group_leaves_behind(cluster, processed):
    """The acknowledgements and the DISCONNECT come in one write, so the group ends before its progress is stored."""
    def discarded():
        counts = (admin.counted(node, "mainstay_messages_discarded_total", "reason") for node in cluster.nodes)
        return sum(one.get("session_ended", 0) for one in counts)

    with Space(cluster) as space:
        worker, before = busy_worker(space, space.own), discarded()
        jobs = worker.receive(len(publish(space, "jobs/a", 20)))
        worker.send(*(packets.answer(packets.PUBACK, job.packet_id) for job in jobs[:processed]), packets.BYE)
        until("the group has ended", lambda: not groups(space), WAIT, 0.1)
        if processed < len(jobs):
            assert "15 for a former group" in until("the loss is reported", lambda: losses(space, "session_ended"), 10, 0.2)
        assert discarded() - before == len(jobs) - processed


@pytest.mark.long
def test_status_reports_a_backlog_that_a_data_group_has_only_just_stored():
    def is_partitioned():
        statuses = [api.get("/mainstay/v1/cluster") for api in cluster.apis]
        return not any(int(one.get("repartitioningSpools", 0)) for one in statuses)

    with Cluster(6, data_groups=2) as cluster, Space(cluster, labels={"mainstay-spools": "partitioned"}) as space:
        for count in (10, 20, 30):
            worker = busy_worker(space, space.own)
            until("the group is partitioned", is_partitioned, WAIT, 0.1)
            worker.receive(len(publish(space, "jobs/a", 10)))
            worker.disconnect(WAIT)
            until(lambda: losses(space, "session_ended"), lambda n=count: f"{n} " in losses(space, "session_ended"), 10, 0.2)


def test_a_reserved_group_keeps_its_backlog_if_its_worker_restarts_while_the_rule_is_mistyped(cluster):
    with Space(cluster) as space:
        login = space.user("worker", *rules("allow read jobs/#", "allow join workers"))
        worker = busy_worker(space, login)
        space.cli("user", "update", "worker", *rules("allow read jobs/#", "allow join wokers"))
        (first,) = worker.receive(len(publish(space, "jobs/first", 1)))
        worker.send(packets.answer(packets.PUBACK, first.packet_id))
        until("the group is empty", lambda: not any(int(group.get("backlog_messages", 0)) for group in groups(space)), WAIT, 0.1)
        jobs = publish(space, "jobs/a", 20)
        worker.disconnect(WAIT)
        expect_backlog(space, login, jobs)


@pytest.mark.parametrize("others", [[], ["news"]], ids=["alone", "beside another subscription"])
def test_a_queue_waits_while_a_mistyped_rule_refuses_its_subscription(cluster, others):
    with Space(cluster) as space:
        login = offline_reader(space, "meters/#", *others)
        readings = publish(space, "meters/a", 300)
        space.cli("user", "update", "billing", *rules("allow read metres/#", "allow read news"))
        # A Receive Maximum makes the send window smaller than the queue.
        reader = space.client5(login, "billing", clean=False, session_expiry=600, receive_maximum=10)
        readings += publish(space, "meters/a", 5, 300)
        for topic in others:
            assert publish(space, topic, 1) == [reader.message().payload]
        reader.expect_quiet()
        assert int(space.cli("client", "get", "billing", "--user", "billing")["client"]["queue"].get("messages", 0)) >= 305
        space.cli("user", "update", "billing", *rules("allow read meters/#", "allow read news"))
        assert [reader.message().payload for _ in readings] == readings


def test_status_names_the_login_whose_session_expired_with_messages(cluster):
    def discarded():
        return admin.counted(cluster.nodes[0], "mainstay_messages_discarded_total", "reason").get("session_ended", 0)

    with Space(cluster) as space:
        login, before = offline_reader(space, "meters/#"), discarded()
        publish(space, "meters/a", 50)
        space.client5(login, "billing", clean=False, session_expiry=1, receive_maximum=1).drop()
        until("the session expires", lambda: not space.cli("client", "list", "--user", "billing"), WAIT, 0.2)
        assert '50 for the user "billing"' in until("the loss is reported", lambda: losses(space, "session_ended"), 10, 0.2)
        assert discarded() - before == 50


@pytest.mark.parametrize("reason", ["not_authorized", "too_large"])
def test_status_names_the_login_whose_queued_messages_cannot_be_sent(cluster, reason):
    with Space(cluster) as space:
        login = offline_reader(space, "meters/#")
        publish(space, "meters/" + "x" * 100, 4)
        limits = {"maximum_packet_size": 100} if reason == "too_large" else {}
        if reason == "not_authorized":
            space.cli("user", "update", "billing", *rules("allow read meters/other"))
        space.client5(login, "billing", clean=False, session_expiry=600, **limits)
        assert '4 for the user "billing"' in until("the loss is reported", lambda: losses(space, reason), 10, 0.2)
