"""Section 4.8.2: shared subscriptions in a broker, with members of MQTT 5 and 3.1.1."""

import base64
import collections

import pytest

from case import HOUR
from case5 import PERSISTENT, PROPERTIES
from group import CLEAN_3, KINDS, PERSISTENT_3, PERSISTENT_5, Group, kinds, numbered, payloads
from support import packets
from support.client5 import Code
from support.packets import NO_LOCAL, NO_RETAINED, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, Will


def test_each_message_goes_to_one_member_of_any_version_and_session(case):
    """Members that acknowledge nothing get equal shares. [MQTT-4.8.2-1]"""
    group, publisher = Group(case), case.client()
    members = [group.join(kind) for kind in KINDS.values()]
    group.publish(publisher, numbered(40))
    deliveries = group.take(40)
    assert sorted(payloads(deliveries), key=int) == numbered(40)
    assert {(m.topic, m.qos, m.retain, m.dup) for _, m in deliveries} == {(group.topic, 1, False, False)}
    assert collections.Counter(member for member, _ in deliveries) == dict.fromkeys(members, 10)
    group.expect_nothing_more(publisher)


def test_a_message_goes_to_the_member_with_the_fewest_unacknowledged(case):
    group, publisher = Group(case), case.client()
    busy = group.join()
    group.publish(publisher, numbered(5))
    group.take(5)
    idle = group.join(CLEAN_3)
    group.publish(publisher, numbered(5))
    assert [member for member, _ in group.take(5)] == [idle] * 5
    busy.expect_quiet()


@kinds()
def test_each_group_and_each_ordinary_subscription_gets_a_copy(case, kind):
    """A group is named by its share name and its filter. [MQTT-4.8.2-2]"""
    groups = [Group(case), Group(case, name="другие workers"), Group(case, case.topic("+"))]
    for group in groups:
        group.join(kind)
    ordinary, publisher = case.subscriber(case.topic()), case.client()
    publisher.publish(case.topic(), b"m")
    assert [payloads(group.receive(1)) for group in groups] == [[b"m"]] * 3
    assert case.payloads(ordinary, publisher) == [b"m"]


def test_groups_of_different_brokers_stay_apart(case):
    groups = [Group(case, login=case.space()) for _ in range(2)]
    for group in groups:
        group.join()
    publishers = [case.client(login=group.login) for group in groups]
    groups[0].publish(publishers[0], numbered(4))
    groups[1].expect_nothing_more(publishers[1])
    assert payloads(groups[0].receive(4)) == numbered(4)


def test_a_shared_wildcard_matches_no_dollar_topic(case):
    """[MQTT-4.7.2-1]"""
    group = Group(case, "#", login=case.space())
    member, publisher = group.join(), case.client(login=group.login)
    assert member.subscribe("$share/workers/$SYS/#") == [Code.NOT_AUTHORIZED]
    publisher.publish("$SYS/broker/connection/a/state", b"1")
    group.expect_nothing_more(publisher)


def test_a_shared_filter_is_no_topic_name(case):
    group, publisher = Group(case), case.client()
    group.join()
    assert publisher.try_publish(group.filter, b"m") == Code.NOT_AUTHORIZED
    group.expect_nothing_more(publisher)


@kinds("5")
def test_no_local_on_a_shared_subscription_is_a_protocol_error(case, kind):
    """Without it, a member gets its own messages. [MQTT-3.8.3-4]"""
    group = Group(case)
    member = group.join(kind)
    group.expect_nothing_more(member)
    member.send(packets.subscribe(9, (group.filter, 1 | NO_LOCAL), properties={}))
    member.expect_disconnect(Code.PROTOCOL_ERROR)


@kinds()
def test_each_member_gets_messages_at_its_own_granted_qos(case, kind):
    """[MQTT-4.8.2-3] [MQTT-3.8.4-8]"""
    group, publisher = Group(case), case.client()
    granted = {group.join(kind, qos): qos for qos in (0, 1)}
    for qos in range(3):
        waiting = set(granted)
        for number in range(100):
            publisher.publish(group.topic, b"%d" % number, qos)
            [(member, message)] = group.receive(1)
            assert (message.payload, message.qos) == (b"%d" % number, min(qos, granted[member]))
            if not (waiting := waiting - {member}):
                break
        assert not waiting, f"a member got none of 100 messages at QoS {qos}"


@kinds()
def test_a_member_never_has_a_qos_2_delivery(case, kind):
    """QoS 1 is granted instead, so the message may go to another member. [MQTT-4.8.2-4] [MQTT-4.8.2-5]"""
    group, publisher = Group(case), case.client()
    first = group.join(kind, qos=2)
    publisher.publish(group.topic, b"m", 2)
    assert first.take_message().qos == 1
    group.join(kind, qos=2)
    group.reset(first)
    assert [(m.payload, m.qos) for _, m in group.receive(1)] == [(b"m", 1)]


@kinds("5")
def test_a_repeated_qos_2_publish_reaches_the_group_once(case, kind):
    """`kind` is the publisher's. [MQTT-4.3.3-10]"""
    group, publisher = Group(case), case.client(**kind.session)
    group.join()
    for dup in (False, True):
        publisher.send(packets.publish(group.topic, b"m", 2, 7, dup=dup, properties={}))
        publisher.expect_success(packets.PUBREC, 7)
    publisher.send(packets.answer(packets.PUBREL, 7))
    publisher.expect_success(packets.PUBCOMP, 7)
    assert payloads(group.receive(1)) == [b"m"]
    group.expect_nothing_more(publisher)


@kinds("5")
def test_a_message_that_a_member_refuses_goes_to_no_other(case, kind):
    """[MQTT-4.8.2-6]"""
    group, publisher = Group(case), case.client()
    first = group.join(kind)
    group.publish(publisher, [b"refused", b"unanswered"])
    (_, refused), _ = group.take(2)
    group.join(kind)
    first.send(packets.answer(packets.PUBACK, refused.packet_id, Code.UNSPECIFIED_ERROR))
    group.disconnect(first)
    assert payloads(group.receive(1)) == [b"unanswered"]
    group.expect_nothing_more(publisher)


@kinds()
def test_only_what_a_member_left_unacknowledged_goes_to_another(case, kind):
    group, publisher = Group(case), case.client()
    first = group.join(kind)
    group.publish(publisher, numbered(6))
    for _, message in group.take(6)[1::2]:
        first.answer(message)
    group.join(kind)
    group.disconnect(first)
    assert payloads(group.receive(3)) == numbered(6)[::2]
    group.expect_nothing_more(publisher)


@kinds("persistent")
def test_a_resumed_member_gets_what_it_left_unacknowledged(case, kind):
    """Also in the other version, and when it takes over its own connection."""
    group, publisher = Group(case), case.client()
    member = group.join(kind)
    group.publish(publisher, numbered(3))
    group.take(3)
    member = group.resume(group.reset(member), PERSISTENT_3 if kind.is_mqtt5 else PERSISTENT_5)
    assert payloads(group.take(3)) == numbered(3)
    group.members.remove(member)
    group.resume(member, kind)
    assert payloads(group.receive(3)) == numbered(3)
    group.expect_nothing_more(publisher)


@kinds("5")
def test_receive_maximum_covers_a_members_groups_and_ordinary_subscriptions_together(case, kind):
    """[MQTT-3.3.4-9] [MQTT-4.9.0-2]"""
    member, publisher = case.client(far=True, receive_maximum=3, **kind.session), case.client()
    topics = [case.topic(name) for name in "abc"]
    assert member.subscribe(f"$share/one/{topics[0]}", f"$share/two/{topics[1]}", topics[2]) == [1, 1, 1]
    for payload in numbered(5):
        for topic in topics:
            publisher.publish(topic, payload)
    found = []
    for _ in range(5):
        window = [member.take_message() for _ in range(3)]
        member.expect_quiet()
        for message in window:
            member.answer(message)
        found += window
    assert [[m.payload for m in found if m.topic == topic] for topic in topics] == [numbered(5)] * 3


@pytest.mark.parametrize("window", [1, 4])
def test_two_backlogs_and_a_queue_take_turns_in_one_window(case, window):
    """None of them waits until another is empty."""
    name, publisher, topics = case.id(), case.client(), [case.topic(name) for name in "abc"]
    member = case.client(name, **PERSISTENT)
    assert member.subscribe(f"$share/one/{topics[0]}", f"$share/two/{topics[1]}", topics[2]) == [1, 1, 1]
    member.disconnect()
    for packet_id in [publisher.publish(topic, payload, wait=False) for topic in topics for payload in numbered(100)]:
        publisher.expect_success(packets.PUBACK, packet_id)
    member, found = case.resume(name, receive_maximum=window), []
    while len(found) < 300:
        found.append(member.take_message())
        if len(found) <= 60:
            # Groups send only after a commit, so a faster member would find only the queue ready.
            publisher.publish(case.topic("commit"), b"m", retain=True)
        member.answer(found[-1])
    assert {message.topic for message in found[:30]} == {message.topic for message in found[30:60]} == set(topics)
    assert [[m.payload for m in found if m.topic == topic] for topic in topics] == [numbered(100)] * 3


@kinds("persistent")
def test_a_member_can_also_have_an_ordinary_persistent_subscription(case, kind):
    """Its queue stays with the session and keeps its packet IDs; the group's messages go to another member."""
    group, publisher, own = Group(case), case.client(), case.topic("own")
    member = group.join(kind)
    member.subscribe(own)
    for payload in numbered(10):
        publisher.publish(group.topic, payload)
        publisher.publish(own, payload)
    taken = [message for _, message in group.take(20)]
    assert len({message.packet_id for message in taken}) == 20
    other = group.join(kind)
    group.reset(member)
    assert [(m.topic, m.payload) for _, m in group.receive(10)] == [(group.topic, payload) for payload in numbered(10)]
    group.disconnect(other)
    group.publish(publisher, numbered(10, 10))
    group.resume(member)
    again = [message for _, message in group.take(20)]
    assert len({message.packet_id for message in again}) == 20
    assert [m for m in again if m.topic == own] == [m._replace(dup=True) for m in taken if m.topic == own]
    assert [m.payload for m in again if m.topic == group.topic] == numbered(10, 10)


@pytest.mark.ways("one")
def test_the_packet_ids_of_a_group_are_far_ahead_of_those_of_the_queue(case):
    """The queue's IDs count from 1, and the group's from a number that differs for each connection. Where they meet, the
    queue waits, and after a reconnect a late PUBACK for the group's message would count for the queue's."""
    group, publisher, own = Group(case), case.client(), case.topic("own")
    member = group.join(PERSISTENT_5)
    member.subscribe(own)
    publisher.publish(group.topic, b"job")
    ids = []
    for _ in range(20):
        ids.append(group.next().message.packet_id)
        member = group.resume(group.disconnect(member))
    assert min(ids) > 32_768 and len(set(ids)) > 1, ids

    for payload in numbered(10):
        publisher.publish(own, payload)
    assert sorted(message.packet_id for _, message in group.take(11))[:10] == list(range(1, 11))


@kinds("5")
def test_a_session_gets_a_copy_for_each_group_and_one_for_its_ordinary_subscriptions(case, kind):
    """Each has the identifier of its own subscription. [MQTT-3.3.4-3] [MQTT-3.3.4-5]"""
    member, publisher, topic = case.subscriber(far=True, **kind.session), case.client(), case.topic()
    for identifier, topic_filter in enumerate([topic, f"$share/one/{topic}", f"$share/two/{topic}"], 1):
        member.subscribe(topic_filter, subscription_id=identifier)
    publisher.publish(topic, b"m")
    assert sorted(member.message().properties["subscription_id"] for _ in range(3)) == [[1], [2], [3]]
    assert case.heard(member, publisher) == []


@kinds("5")
def test_subscribing_again_replaces_the_options_and_adds_no_member(case, kind):
    """[MQTT-3.8.4-3]"""
    group, publisher = Group(case), case.client()
    twice, once = group.join(kind, subscription_id=1), group.join(kind)
    assert twice.subscribe(group.filter, subscription_id=2) == [1]
    group.publish(publisher, numbered(12))
    found = collections.Counter((member, *m.properties.get("subscription_id", [])) for member, m in group.take(12))
    assert found == {(twice, 2): 6, (once,): 6}


@kinds()
def test_a_member_that_unsubscribes_gets_no_new_messages(case, kind):
    """The filter alone, or under another share name, is another subscription. [MQTT-3.10.4-1] [MQTT-3.10.4-2]"""
    group, publisher = Group(case), case.client()
    leaving = group.join(kind)
    leaving.unsubscribe(group.topic, f"$share/other/{group.topic}")
    assert not kind.is_mqtt5 or leaving.response.codes == [Code.NO_SUBSCRIPTION_EXISTED] * 2
    group.expect_nothing_more(publisher)
    staying = group.join(kind)
    leaving.unsubscribe(group.filter)
    assert not kind.is_mqtt5 or leaving.response.codes == [Code.SUCCESS]
    group.publish(publisher, numbered(6))
    assert [(member, m.payload) for member, m in group.receive(6)] == [(staying, payload) for payload in numbered(6)]


@kinds()
def test_a_message_in_flight_at_unsubscribe_is_not_lost(case, kind):
    """The member may still acknowledge it; otherwise another member gets it. [MQTT-3.10.4-3]"""
    group, publisher = Group(case), case.client()
    leaving = group.join(kind)
    group.publish(publisher, [b"answered", b"unanswered"])
    (_, answered), _ = group.take(2)
    staying = group.join(kind)
    leaving.unsubscribe(group.filter)
    leaving.answer(answered)
    leaving.ping()
    group.disconnect(leaving)
    assert [message.payload for message in staying.until(b"unanswered")] in ([], [b"answered"])


@pytest.mark.parametrize("end", ["unsubscribe", "clean start", "no expiry", "expiry"])
def test_a_group_ends_with_its_last_member(case, end):
    """A new group of the same name has nothing of its backlog."""
    group, publisher = Group(case), case.client()
    member = group.join(PERSISTENT_5, receive_maximum=1, session_expiry={"no expiry": 0, "expiry": 1}.get(end, HOUR))
    client_id, _ = group.sessions[member]
    group.publish(publisher, numbered(3))
    group.take(1)
    if end == "unsubscribe":
        member.unsubscribe(group.filter)
    group.disconnect(member)
    if end == "expiry":
        case.outlast(1)
    elif end != "unsubscribe":
        # The CONNACK follows the end of the earlier session.
        case.client(client_id, clean=end == "clean start")
    publisher.publish(group.topic, b"between")
    group.join()
    group.expect_nothing_more(publisher)


@kinds("persistent")
def test_a_new_member_gets_the_backlog_that_an_offline_member_kept(case, kind):
    group, publisher = Group(case), case.client()
    group.disconnect(group.join(kind))
    for qos in (1, 2):
        group.publish(publisher, [b"%d" % qos], qos=qos)
    group.join(CLEAN_3)
    assert payloads(group.receive(2)) == [b"1", b"2"]
    group.expect_nothing_more(publisher)


@kinds("5")
def test_a_group_gets_no_retained_message_at_subscribe(case, kind):
    """Whatever the Retain Handling. A retained publish is stored, and reaches the group once. [MQTT-3.3.1-5] [MQTT-3.3.1-11]"""
    group, publisher = Group(case), case.client()
    publisher.publish(group.topic, b"old", retain=True)
    for handling in (0, RETAINED_IF_NEW, NO_RETAINED):
        group.join(kind, 1 | handling)
    group.join(CLEAN_3)
    for qos in (0, 1, 2):
        publisher.publish(group.topic, b"new", qos, retain=True)
        assert [(m.payload, m.retain) for _, m in group.receive(1)] == [(b"new", False)]
    group.expect_nothing_more(publisher)
    assert [(m.payload, m.retain) for m in case.heard(case.subscriber(group.topic), publisher)] == [(b"new", True)]


@kinds("5")
def test_retain_as_published_is_that_of_the_chosen_member(case, kind):
    """[MQTT-3.3.1-12] [MQTT-3.3.1-13]"""
    group, publisher = Group(case), case.client()
    keeping, clearing = group.join(kind, 1 | RETAIN_AS_PUBLISHED), group.join(kind)
    for payload, retain in [(b"m", True), (b"m", False), (b"", True)]:
        group.publish(publisher, [payload] * 2, retain=retain)
        assert {member: m.retain for member, m in group.take(2)} == {keeping: retain, clearing: False}


@pytest.mark.parametrize("fields", [{"qos": 0}, {"qos": 1}, {"qos": 2}, {"retain": True}], ids=["0", "1", "2", "retained"])
def test_properties_reach_members_unchanged(case, fields):
    """[MQTT-3.3.2-4] [MQTT-3.3.2-15] [MQTT-3.3.2-16] [MQTT-3.3.2-17] [MQTT-3.3.2-18] [MQTT-3.3.2-20]"""
    new, old = Group(case), Group(case, name="old")
    new.join()
    old.join(CLEAN_3)
    case.client().publish(case.topic(), b"m", **fields, **PROPERTIES)
    assert [(m.payload, m.properties) for _, m in new.receive(1) + old.receive(1)] == [(b"m", PROPERTIES), (b"m", None)]


def test_topic_aliases_apply_to_a_groups_messages(case):
    """[MQTT-3.3.2-11]"""
    group, publisher = Group(case), case.client()
    member = group.join(topic_alias_maximum=1)
    publisher.publish(group.topic, b"m", topic_alias=1)
    publisher.publish("", b"m", topic_alias=1)
    assert [m.topic for _, m in group.receive(2)] == [group.topic] * 2
    assert member.abbreviated == 1


@kinds("persistent")
def test_messages_expire_in_the_backlog(case, kind):
    """[MQTT-3.3.2-5] [MQTT-3.3.2-6]"""
    group, publisher = Group(case), case.client()
    member = group.disconnect(group.join(kind))
    publisher.publish(group.topic, b"stale", message_expiry=1)
    publisher.publish(group.topic, b"fresh", message_expiry=600, **PROPERTIES)
    case.outlast(1)
    message = group.resume(member).message()
    assert message.payload == b"fresh"
    if kind.is_mqtt5:
        assert 500 < message.properties.pop("message_expiry") < 600
        assert message.properties == PROPERTIES
    group.expect_nothing_more(publisher)


def test_a_message_above_a_members_maximum_packet_size_does_not_block_the_group(case):
    """[MQTT-3.1.2-24] [MQTT-3.1.2-25]"""
    group, publisher = Group(case), case.client()
    group.join(receive_maximum=1, maximum_packet_size=100)
    group.publish(publisher, [bytes(200)] * 3)
    group.expect_nothing_more(publisher)


@pytest.mark.parametrize("delay", [0, 1])
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_will_reaches_one_member(case, qos, delay):
    """The will is that of another member. [MQTT-3.1.2-8]"""
    group = Group(case)
    group.join()
    group.reset(group.join(PERSISTENT_5, will=Will(group.topic, qos=qos, properties={**PROPERTIES, "will_delay": delay})))
    assert [(m.payload, m.qos, m.properties) for _, m in group.receive(1)] == [(b"will", min(qos, 1), PROPERTIES)]
    group.expect_nothing_more(case.client())


def test_a_will_and_an_api_publish_wait_in_the_backlog(case):
    group, (will, watcher) = Group(case, topic=case.topic("will")), case.watched(qos=1)
    member = group.disconnect(group.join(PERSISTENT_5))
    case.v3.client(will=will).reset()
    watcher.message()
    body = {"topic": group.topic, "data": base64.b64encode(b"api").decode()}
    case.api.good("POST", f"/iot-broker/v1/brokers/{case.login.user}/publish", body)
    group.resume(member)
    assert sorted((m.payload, m.qos) for _, m in group.receive(2)) == [(b"api", 1), (b"will", 1)]
    group.expect_nothing_more(case.client())
