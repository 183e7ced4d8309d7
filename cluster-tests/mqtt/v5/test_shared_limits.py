"""The limits and the metrics of shared subscriptions, and their backlog across a crash."""

import time

import pytest

from case import WAIT
from case5 import PROPERTIES
from group import CLEAN_3, PERSISTENT_3, PERSISTENT_5, STALL_SECONDS, Group, numbered, payloads
from support import packets
from support.admin import number_of
from support.client5 import Code
from support.packets import Will
from support.polling import until

MIB = 1_048_576
# Together they are about three times the smallest limit.
LARGE = [b"%04d" % number * 2_500 for number in range(300)]
ONLINE, OFFLINE = (f'group_members{{state="{state}"}}' for state in ("online", "offline"))
BACKLOG = "group_backlog_messages"
# On a busy machine, filling a spool can outlast the default timeout of a member that acknowledges nothing meanwhile.
LONG_ACK_TIMEOUT = {"mainstay-group-ack-timeout": "5m"}
HOLD = {"mainstay-full-queue": "hold", **LONG_ACK_TIMEOUT}


def wait_for_gauges(case, expected):
    """On every node. The names lack the prefix `mainstay_`."""
    def found():
        return [{name: number_of(node, f"mainstay_{name}") for name in expected} for node in case.cluster.nodes]

    until(lambda: f"{found()} are {expected}", lambda: found() == [expected] * case.cluster.count, WAIT, 0.1)


def offline_group(case, **names):
    group = Group(case, **names)
    return group, group.disconnect(group.join(PERSISTENT_5))


def drain(group, member, last):
    """The payloads of the backlog, which ends with this one."""
    return [message.payload for message in group.resume(member).until(last)] + [last]


@pytest.mark.own_cluster("one", "n0")
def test_metrics_count_groups_members_backlog_and_redeliveries(case):
    group, publisher, node = Group(case), case.client(), case.cluster.nodes[case.far]
    first = group.join(PERSISTENT_5, receive_maximum=3)
    Group(case, "other").join(CLEAN_3)
    group.publish(publisher, [bytes(1_000)] * 10)
    group.take(3)
    wait_for_gauges(case, {"groups": 2, ONLINE: 2, OFFLINE: 0, BACKLOG: 10})
    assert 10_000 <= number_of(node, "mainstay_group_backlog_bytes") < 12_000
    until("the backlog ages", lambda: 1 <= number_of(node, "mainstay_group_backlog_age_seconds") < 2 * WAIT, WAIT, 0.1)
    group.join(CLEAN_3)
    group.receive(7)
    group.reset(first)
    group.receive(3)
    wait_for_gauges(case, {"groups": 2, ONLINE: 2, OFFLINE: 1, BACKLOG: 0, "group_backlog_bytes": 0,
                           "group_backlog_age_seconds": 0})
    wait_for_redeliveries(case, 3)


def wait_for_redeliveries(case, count):
    def found():
        return sum(number_of(node, "mainstay_group_redeliveries_total") for node in case.cluster.nodes)

    until(lambda: f"{count} redeliveries, not {found()}", lambda: found() == count, WAIT, 0.1)


@pytest.mark.own_cluster("one", "n0")
def test_what_a_group_does_not_deliver_is_counted(case):
    """QoS 0 is not kept for offline members."""
    (group, member), publisher = offline_group(case), case.client()
    wait_for_gauges(case, {ONLINE: 0, OFFLINE: 1})
    publisher.publish(group.topic, b"unreliable", 0)
    publisher.publish(group.topic, b"stale", message_expiry=1)
    publisher.publish(group.topic, bytes(200))
    case.outlast(1)
    member = group.resume(member, maximum_packet_size=100)
    group.expect_nothing_more(publisher)
    case.wait_for_drops("expired", 1)
    case.wait_for_drops("too_large", 1)
    group.disconnect(member)
    group.publish(publisher, numbered(4))
    wait_for_gauges(case, {BACKLOG: 4})
    case.client(group.sessions[member][0])
    wait_for_gauges(case, {"groups": 0, ONLINE: 0, OFFLINE: 0, BACKLOG: 0})
    case.wait_for_drops("session_ended", 4)


@pytest.mark.own_cluster("one", "n0", limits_spool_bytes=MIB)
def test_a_full_spool_drops_its_oldest_messages_and_counts_them(case):
    """Another group of the same messages, whose member keeps up, loses none."""
    (group, member), reading, publisher = offline_group(case), Group(case, name="reading"), case.client()
    reading.join()
    for payload in LARGE:
        publisher.publish(group.topic, payload)
        assert payloads(reading.receive(1)) == [payload]
    kept = drain(group, member, LARGE[-1])
    assert kept == LARGE[-len(kept):] and 0.8 * MIB < sum(map(len, kept)) < 1.1 * MIB
    case.wait_for_drops("spool_full", len(LARGE) - len(kept))


@pytest.mark.own_cluster("one", limits_space_spool_bytes=MIB, limits_cluster_spool_bytes=3 * MIB // 2, limits_spool_bytes=2 * MIB)
def test_the_limits_of_a_tenant_and_of_the_cluster_shorten_the_largest_spool(case):
    """The first broker reaches its own limit, and then shares the cluster's equally with the second one."""
    groups = [offline_group(case, login=case.space()) for _ in range(2)]
    for group, _ in groups:
        group.publish(case.client(login=group.login), LARGE)
    kept = [drain(group, member, LARGE[-1]) for group, member in groups]
    assert all(some == LARGE[-len(some):] for some in kept)
    first, second = (sum(map(len, some)) for some in kept)
    assert abs(first - second) < 0.3 * MIB and 1.3 * MIB < first + second < 1.6 * MIB
    case.wait_for_drops("spool_full", 2 * len(LARGE) - sum(map(len, kept)))


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.own_cluster("one", "n0", limits_spool_bytes=MIB)
def test_a_full_spool_holds_its_publishers_if_the_label_says_so(case, qos):
    """Publishers of other topics go on. A QoS 0 message cannot wait and is dropped; a will is stored above the limit."""
    login = case.space(labels=HOLD)
    group, publisher, other = Group(case, login=login), case.client(login=login), case.client(login=login)
    member = group.join(PERSISTENT_5, receive_maximum=1)
    sent, packet_id = publish_until_held(case, group, publisher, qos)
    assert 0.8 * MIB < sent * len(LARGE[0]) < 1.2 * MIB
    other.publish("elsewhere", b"m")
    other.publish(group.topic, b"unreliable", 0)
    case.client(login=login, will=Will(group.topic, qos=1)).reset()
    case.wait_for_drops("spool_full", 1)
    wait_for_gauges(case, {BACKLOG: sent})
    assert not publisher.fill(0), "the publisher was not held"

    assert [member.message().payload for _ in range(sent + 1)] == [*LARGE[:sent - 1], b"will", LARGE[sent - 1]]
    finish(publisher, qos, packet_id)
    group.expect_nothing_more(publisher)
    assert case.drops("spool_full") == 1


@pytest.mark.own_cluster("n0", limits_spool_bytes=MIB)
def test_a_full_group_takes_the_publish_of_its_own_member(case):
    """The member acknowledges a job only after the PUBACK for the job that follows from it."""
    login = case.space(labels=HOLD)
    group, publisher = Group(case, login=login), case.client(login=login, keep_alive=0)
    member = group.join(PERSISTENT_5, receive_maximum=50)
    sent, packet_id = publish_until_held(case, group, publisher, 1)
    window = group.take(50)
    member.publish(group.topic, b"again")
    for _, message in window:
        member.answer(message)
    publisher.expect_success(packets.PUBACK, packet_id)
    assert payloads(group.receive(sent - 49)) == [*LARGE[50:sent - 1], b"again", LARGE[sent - 1]]
    group.expect_nothing_more(publisher)


@pytest.mark.slow
@pytest.mark.own_cluster("n0", limits_spool_bytes=MIB)
def test_a_member_that_floods_its_own_group_is_held_and_its_acknowledgements_count(case):
    """At twice the limit, its publishes are skipped. It is told to reconnect and publish again."""
    group = Group(case, login=case.space(labels=HOLD))
    member = group.join(PERSISTENT_5, receive_maximum=1)
    member.publish(group.topic, b"first")
    (_, first), = group.take(1)
    sent, _ = publish_until_held(case, group, member, 1)
    assert 1.8 * MIB < sent * len(LARGE[0]) < 2.3 * MIB
    member.answer(first)
    assert member.take_message().payload == LARGE[0]
    member.seconds = 10 + WAIT
    member.expect_disconnect(Code.SERVER_BUSY)
    group.members.clear()
    group.resume(member)
    assert payloads(group.receive(sent - 1)) == LARGE[:sent - 1]


@pytest.mark.slow
@pytest.mark.own_cluster("one")
def test_a_member_need_not_read_its_socket_while_it_works(case):
    """The messages behind its job fill the socket's buffers."""
    group, publisher = Group(case), case.client(keep_alive=0)
    member = group.disconnect(group.join(PERSISTENT_3))
    jobs = [b"%04d" % number * 25_000 for number in range(100)]
    group.publish(publisher, jobs)
    group.resume(member)
    (job,) = group.take(1)
    assert not publisher.fill(time.monotonic() + 12), "the job takes longer than a client may leave its socket unread"
    job.member.answer(job.message)
    assert payloads([job, *group.receive(99)]) == jobs


@pytest.mark.slow
@pytest.mark.own_cluster("n0")
@pytest.mark.parametrize(("timeout", "is_closed"), [("2s", True), ("5m", False)])
def test_a_label_sets_the_acknowledgement_timeout(case, timeout, is_closed):
    login = case.space(labels={"mainstay-group-ack-timeout": timeout})
    group, publisher = Group(case, login=login), case.client(login=login, keep_alive=0)
    member = group.join(keep_alive=0)
    group.publish(publisher, [b"job"])
    group.take(1)
    if is_closed:
        member.expect_disconnect(Code.QUOTA_EXCEEDED)
    else:
        assert not member.fill(time.monotonic() + STALL_SECONDS + 1)
        member.expect_quiet()


@pytest.mark.parametrize("order", ["none", "device"])
@pytest.mark.own_cluster("n0")
def test_a_large_message_waits_for_a_member_that_can_take_it(case, order):
    login = case.space(labels={"mainstay-group-order": order, **LONG_ACK_TIMEOUT})
    group, publisher = Group(case, login=login), case.client(login=login)
    large = group.disconnect(group.join(PERSISTENT_5))
    small = [group.join(maximum_packet_size=200) for _ in range(2)]
    jobs = [b"%03d" % number * (100 if number % 3 == 1 else 1) for number in range(60)]
    group.publish(publisher, jobs)
    early = group.receive(1 if order == "device" else 40)
    assert {delivery.member for delivery in early} <= set(small)
    group.resume(large)
    received = payloads(early + group.receive(60 - len(early)))
    assert (received if order == "device" else sorted(received)) == jobs
    assert case.drops("too_large") == 0


@pytest.mark.parametrize("order", ["none", "device"])
@pytest.mark.own_cluster("one")
def test_large_messages_that_wait_for_an_offline_member_do_not_delay_small_ones(case, order):
    """They exceed the 16 MiB that a group keeps in memory."""
    login = case.space(labels={"mainstay-group-order": order})
    group, bulky = Group(case, login=login), case.client(login=login)
    large = group.disconnect(group.join(PERSISTENT_5))
    group.join(maximum_packet_size=200)
    jobs = [b"%04d" % number * 250_000 for number in range(20)]
    group.publish(bulky, jobs)
    group.expect_nothing_more(case.client(login=login))
    group.resume(large)
    received = payloads(group.receive(20))
    assert (received if order == "device" else sorted(received)) == jobs
    group.expect_nothing_more(bulky)


def publish_until_held(case, group, publisher, qos):
    """The number of messages including the one that is held, and its packet ID."""
    for sent, payload in enumerate(LARGE, 1):
        packet_id = publisher.publish(group.topic, payload, qos, wait=False)
        if not is_answered(case, publisher):
            return sent, packet_id
        finish(publisher, qos, packet_id)
    raise AssertionError("the publisher was never held")


def is_answered(case, publisher):
    """False if no answer arrives while a second passes on the cluster clock, which needs the log as the answer does."""
    if publisher.fill(time.monotonic() + 0.5):
        return True
    case.outlast(0)
    return publisher.fill(0)


def finish(publisher, qos, packet_id):
    if qos == 1:
        publisher.expect_success(packets.PUBACK, packet_id)
    else:
        publisher.complete(packet_id)


@pytest.mark.own_cluster("one")
def test_a_space_has_at_most_1000_groups(case):
    """An existing group still takes members, and another space is not affected."""
    clients = [case.client() for _ in range(20)]
    for number, client in enumerate(clients):
        assert client.subscribe(*(f"$share/g{number}/{topic}" for topic in range(50))) == [1] * 50
    filters = "$share/more/0", "$share/g0/0", "ordinary"
    assert case.client().subscribe(*filters) == [Code.QUOTA_EXCEEDED, 1, 1]
    assert case.v3.client(clean=False).subscribe(*filters) == [0x80, 1, 1]
    assert case.client(login=case.space()).subscribe(*filters) == [1, 1, 1]
    clients[1].unsubscribe("$share/g1/0")
    assert case.client().subscribe(*filters) == [1, 1, 1]


@pytest.mark.slow
@pytest.mark.own_cluster("one", "n0", limits_spool_bytes=8 * MIB)
def test_members_backlog_and_progress_survive_a_crash_of_all_nodes(case):
    """The backlog has several sealed chunks and an open one."""
    group, publisher = Group(case), case.client()
    old = group.disconnect(group.join(PERSISTENT_3))
    # Offline meanwhile: on a busy machine, publishing takes longer than a member may leave a message unacknowledged.
    new = group.disconnect(group.join(PERSISTENT_5, subscription_id=7))
    group.publish(publisher, LARGE, **PROPERTIES)
    new = group.resume(new, receive_maximum=10)
    group.receive(20)
    wait_for_gauges(case, {BACKLOG: len(LARGE) - 20})
    case.cluster.kill_and_start()
    group.members.clear()
    new = group.resume(new)
    found = [(m.payload, m.properties) for _, m in group.receive(len(LARGE) - 20)]
    assert found == [(payload, {**PROPERTIES, "subscription_id": [7]}) for payload in LARGE[20:]]
    group.disconnect(new)
    group.resume(old)
    group.expect_nothing_more(case.client())
