"""Failures of shared subscriptions that users of other brokers reported."""

import collections
import signal
import time

import pytest

from case import WAIT
from case5 import SLOW_SYNCS
from group import CLEAN_5, PERSISTENT_3, PERSISTENT_5, STALL_SECONDS, Group, kinds, numbered, payloads
from support import packets
from support.client5 import Code


@kinds("persistent")
def test_an_offline_member_gets_no_share(case, kind):
    """As reported in https://github.com/emqx/emqx/issues/3243."""
    group, publisher = Group(case), case.client()
    offline, *_ = [group.join(kind) for _ in range(3)]
    group.disconnect(offline)
    group.publish(publisher, numbered(30))
    assert sorted(payloads(group.receive(30)), key=int) == numbered(30)
    group.resume(offline)
    group.expect_nothing_more(publisher)


@kinds("persistent")
def test_the_first_member_back_gets_the_whole_backlog(case, kind):
    """As reported in https://github.com/vernemq/vernemq/issues/1958."""
    group, publisher = Group(case), case.client()
    members = [group.join(kind) for _ in range(3)]
    for member in members:
        group.disconnect(member)
    group.publish(publisher, numbered(30))
    group.resume(members[1])
    assert payloads(group.receive(30)) == numbered(30)
    group.resume(members[0])
    group.expect_nothing_more(publisher)


def test_a_members_messages_outlive_its_session(case):
    """As reported in https://github.com/emqx/emqx/issues/12257."""
    group, publisher = Group(case), case.client()
    offline = group.disconnect(group.join(PERSISTENT_5))
    expiring = group.join(PERSISTENT_5, session_expiry=1, receive_maximum=3)
    group.publish(publisher, numbered(6))
    group.take(3)
    group.reset(expiring)
    case.outlast(1)
    assert not case.has_session(group.sessions[expiring][0])
    group.resume(offline)
    assert payloads(group.receive(6)) == numbered(6)


@kinds()
@pytest.mark.parametrize("close", [Group.disconnect, Group.reset], ids=["disconnect", "reset"])
def test_a_message_for_a_closed_member_goes_to_another(case, close, kind):
    """As reported in https://github.com/eclipse-mosquitto/mosquitto/issues/2662."""
    group, publisher = Group(case), case.client()
    closing = group.join(kind)
    publisher.publish(group.topic, b"0")
    group.take(1)
    group.join(kind)
    close(group, closing)
    group.publish(publisher, numbered(4, 1))
    assert sorted(payloads(group.receive(5))) == numbered(5)
    group.expect_nothing_more(publisher)


@kinds("5")
def test_a_message_is_redelivered_within_its_own_wildcard_group(case, kind):
    """As reported in https://github.com/emqx/emqx/pull/9094. One member is in two groups that match the topic."""
    plus, every = Group(case, case.topic("+")), Group(case, case.topic("#"))
    both, publisher = plus.join(kind, subscription_id=1), case.client()
    both.subscribe(every.filter, subscription_id=2)
    publisher.publish(case.topic(), b"m")
    copies = {message.properties["subscription_id"][0]: message for _, message in plus.take(2)}
    both.answer(copies[1])
    for group in (plus, every):
        group.join(kind)
    plus.disconnect(both)
    assert payloads(every.receive(1)) == [b"m"]
    plus.expect_nothing_more(publisher)


@pytest.mark.slow
@pytest.mark.ways("n0")
def test_a_stuck_member_holds_one_window_and_is_closed(case):
    """As reported in https://github.com/vernemq/vernemq/issues/2405."""
    group, publisher = Group(case, login=(login := case.space())), case.client(login=login)
    stuck, begun = group.join(PERSISTENT_5, receive_maximum=5), time.monotonic()
    group.publish(publisher, numbered(5))
    group.take(5)
    group.members.remove(stuck)
    group.join(PERSISTENT_3)
    # Pipelined: on a busy machine, 200 round trips can outlast the new member's acknowledgement timeout.
    for packet_id in [publisher.publish(group.topic, payload, wait=False) for payload in numbered(200, 5)]:
        publisher.expect_success(packets.PUBACK, packet_id)
    assert payloads(group.receive(200)) == numbered(200, 5)
    stuck.expect_quiet()
    stuck.seconds = STALL_SECONDS + WAIT
    stuck.expect_disconnect(Code.QUOTA_EXCEEDED)
    assert time.monotonic() - begun >= STALL_SECONDS
    assert payloads(group.receive(5)) == numbered(5)
    group.expect_nothing_more(publisher)
    case.logged(login, "client too slow to receive")


def test_no_message_waits_that_a_connected_member_could_take(case):
    """As reported in https://github.com/hivemq/hivemq-community-edition/issues/558. Members come and go under load."""
    group, publisher = Group(case), case.client()
    for kind in (CLEAN_5, PERSISTENT_5):
        group.join(kind, receive_maximum=8)
    for packet_id in [publisher.publish(group.topic, payload, wait=False) for payload in numbered(10 * 24 - 9 * 8)]:
        publisher.expect_success(packets.PUBACK, packet_id)
    done = []
    for turn in range(10):
        group.join(PERSISTENT_5 if turn % 2 else CLEAN_5, receive_maximum=8)
        window = group.take(24)
        assert collections.Counter(member for member, _ in window) == dict.fromkeys(group.members, 8)
        leaving = group.reset(group.members[turn % 3]) if turn < 9 else None
        for member, message in window:
            if member is not leaving:
                member.answer(message)
                done.append(message.payload)
    assert sorted(done, key=int) == numbered(len(done))
    group.expect_nothing_more(publisher)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["log", "snapshot"])
@pytest.mark.own_cluster("n0", **SLOW_SYNCS)
def test_a_group_works_through_a_node_that_rejoined(case, source):
    """As reported in https://github.com/vernemq/vernemq/issues/1364. The group's consumer ran on that node."""
    cluster, group, publisher = case.cluster, Group(case), case.client()
    case.far = case.v3.far = next(node for node in (1, 2) if node != cluster.wait_leader())
    lost, staying = group.join(PERSISTENT_5), group.join(PERSISTENT_3)
    if source == "snapshot":
        case.cause_snapshot(case.far)
    cluster.end_node(case.far, signal.SIGKILL)
    group.reset(lost)
    group.publish(publisher, numbered(4))
    assert sorted(payloads(group.receive(4))) == numbered(4)
    cluster.start_node(case.far)
    cluster.wait_ready(case.far)
    rejoined = case.client(far=True)
    group.expect_nothing_more(rejoined)
    group.disconnect(staying)
    group.resume(lost)
    for client in (publisher, rejoined):
        group.expect_nothing_more(client)


@kinds("5")
def test_a_message_has_the_subscription_identifier_of_the_chosen_member(case, kind):
    """Also when it is redelivered. As reported in https://github.com/vernemq/vernemq/issues/1294. [MQTT-3.3.4-3]"""
    group, publisher = Group(case), case.client()
    identifiers = {group.join(kind, subscription_id=number): number and [number] for number in (1, 268_435_455, None)}
    group.publish(publisher, numbered(3))
    assert {member: m.properties.get("subscription_id") for member, m in group.take(3)} == identifiers
    first, staying, last = identifiers
    for member in (first, last):
        group.reset(member)
    assert [m.properties["subscription_id"] for _, m in group.take(2)] == [identifiers[staying]] * 2


@kinds()
def test_a_malformed_shared_filter_is_refused_alone(case, kind):
    """As reported in https://github.com/rmqtt/rmqtt/pull/492. [MQTT-4.8.2-1] [MQTT-4.8.2-2]"""
    group, topic = Group(case), case.topic()
    member = group.connect(case.id(), kind, {})
    malformed = ["$share/", "$share/g", "$share/g/", f"$share//{topic}", f"$share/+/{topic}", "$share/#"]
    codes = member.subscribe(*malformed, group.filter)
    assert codes == [Code.TOPIC_FILTER_INVALID if kind.is_mqtt5 else 0x80] * len(malformed) + [1]
    for name in ("g+", "#", "g#"):
        assert member.subscribe(f"$share/{name}/{topic}") == codes[:1]
    group.expect_nothing_more(case.client())
