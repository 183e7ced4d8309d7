"""Sections 3.8 and 3.9: SUBSCRIBE and SUBACK, but for what QoS 2 adds."""

import pytest

from support import packets
from support.packets import PING, PUBACK, SUBACK, SUBSCRIBE, UNSUBACK, number, packet, text


@pytest.mark.parametrize("body", [
    number(1), number(1) + text("a"), number(1) + text("a") + b"\0" + text("b"), number(1) + b"\0\5a\0", b"\1", b"",
], ids=["no filter", "no QoS", "no second QoS", "a filter that is cut", "half an identifier", "empty"])
def test_a_subscribe_that_is_not_whole_closes(case, body):
    """[MQTT-3.8.3-3] [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(packet(SUBSCRIBE, body))
    client.expect_closed()


@pytest.mark.parametrize("asked", [3, 4, 5, 6, 0x80, 0x81, 0xFF])
def test_a_qos_that_there_is_not_closes(case, asked):
    """[MQTT-3.8.3-4]"""
    client = case.client()
    client.send(packets.subscribe(1, (case.topic(), 0), (case.topic("b"), asked)))
    client.expect_closed()


@pytest.mark.parametrize("wrong", ["a#", "a/#/b", "#/a", "##", "a+", "+a/b", "a/++", "a/+b", "a/b#", "/#/"])
def test_a_filter_with_a_misplaced_wildcard_closes(case, wrong):
    """[MQTT-4.7.1-2] [MQTT-4.7.1-3]"""
    client = case.client()
    client.send(packets.subscribe(1, (case.topic(), 0), (wrong, 0)))
    client.expect_closed()


def test_an_empty_filter_closes(case):
    """[MQTT-4.7.3-1]"""
    client = case.client()
    client.send(packets.subscribe(1, ("", 0)))
    client.expect_closed()


def test_each_filter_has_its_code_in_its_place(case):
    """[MQTT-3.8.4-1] [MQTT-3.8.4-4] [MQTT-3.8.4-5] [MQTT-3.9.3-1] [MQTT-3.9.3-2]"""
    client = case.client()
    asked = [(case.topic("a"), 1), ("$SYS/#", 1), (case.topic("b/+"), 0), (case.topic("x" * 1_024), 0), (case.topic("#"), 1)]
    assert client.subscribe(*asked) == [1, 0x80, 0, 0x80, 1]
    client.publish(case.topic("b/c"), b"m")
    assert client.message().payload == b"m"


def test_a_hundred_filters_have_one_answer(case):
    """[MQTT-3.8.4-4]"""
    client = case.client()
    names = [case.topic(str(at)) for at in range(100)]
    assert client.subscribe(*[(name, at % 2) for at, name in enumerate(names)]) == [0, 1] * 50
    publisher = case.client(far=True)
    for name in names[::9]:
        publisher.publish(name, b"m")
        assert client.message().topic == name


def test_a_filter_as_long_as_may_be(case):
    """1,024 bytes; one more is answered 0x80. [MQTT-4.7.3-3]"""
    client, longest = case.client(), case.topic("")
    longest += "/" * (1_024 - len(longest))
    assert client.subscribe(longest, longest + "x", longest[:-1] + "#") == [1, 0x80, 1]


def test_subscriptions_have_a_bound(case):
    """1,000 a session; what is above it is answered 0x80, and the others stand."""
    client = case.client()
    codes = client.subscribe(*[case.topic(str(at)) for at in range(1_003)], qos=0)
    assert codes == [0] * 1_000 + [0x80] * 3
    client.publish(case.topic("999"), b"m")
    assert client.message().payload == b"m"


@pytest.mark.parametrize("asked", [0, 1])
@pytest.mark.parametrize("sent", [0, 1])
def test_a_message_comes_at_the_lower_qos(case, asked, sent):
    """[MQTT-3.8.4-6]"""
    subscriber, publisher = case.client(), case.client(far=True)
    assert subscriber.subscribe(case.topic(), qos=asked) == [asked]
    publisher.publish(case.topic(), b"m", sent)
    assert subscriber.message().qos == min(asked, sent)


@pytest.mark.parametrize("first, second", [(0, 1), (1, 0), (1, 1)])
def test_the_same_filter_replaces_its_subscription(case, first, second):
    """One copy, at the new QoS; what is retained comes again. [MQTT-3.8.4-3]"""
    publisher = case.client(far=True)
    publisher.publish(case.topic("kept"), b"kept", retain=True)
    subscriber = case.subscriber(case.topic("+"), qos=first)
    assert subscriber.message().payload == b"kept"
    assert subscriber.subscribe(case.topic("+"), qos=second) == [second]
    message = subscriber.message()
    assert (message.payload, message.retain, message.qos) == (b"kept", True, second)
    publisher.publish(case.topic("live"), b"live")
    assert [(m.payload, m.qos) for m in case.heard(subscriber, publisher)] == [(b"live", second)]


def test_the_same_filter_twice_in_one_packet_counts_as_the_last(case):
    """[MQTT-3.8.4-4] [MQTT-3.8.4-3]"""
    subscriber, publisher = case.client(), case.client(far=True)
    assert subscriber.subscribe((case.topic(), 1), (case.topic("end"), 1), (case.topic(), 0)) == [1, 1, 0]
    publisher.publish(case.topic(), b"m")
    assert [(m.payload, m.qos) for m in case.heard(subscriber, publisher)] == [(b"m", 0)]


def test_replacing_a_subscription_does_not_interrupt_it(case):
    """Every message of a stream comes, in order, while its filter is subscribed over and over. [MQTT-3.8.4-3]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    for at in range(0, 200, 20):
        publisher.send(*[packets.publish(case.topic(), b"%d" % one, 1, one + 1) for one in range(at, at + 20)])
        subscriber.subscribe(case.topic())
    for at in range(200):
        publisher.expect_id(packets.PUBACK, at + 1)
    assert [int(m.payload) for m in case.heard(subscriber, publisher)] == list(range(200))


def test_a_suback_is_a_barrier(case):
    """What is published through another node after it arrives. [MQTT-3.8.4-1]"""
    publisher = case.client(far=True)
    subscriber = case.client()
    for turn in range(20):
        topic = case.topic(str(turn))
        subscriber.subscribe(topic)
        publisher.publish(topic, b"m", 0)
        assert subscriber.message().topic == topic


def test_what_a_client_publishes_right_behind_its_subscribe_comes_back(case):
    """Ours: many clients do not wait for the SUBACK."""
    client = case.client()
    for turn in range(10):
        topic = case.topic(str(turn))
        client.send(packets.subscribe(1, (topic, 1)), packets.publish(topic, b"own", turn % 2, 2))
        client.expect_id(SUBACK, 1)
        if turn % 2:
            client.expect_id(packets.PUBACK, 2)
        assert client.message().topic == topic


def test_requests_that_wait_are_all_answered(case):
    """More SUBSCRIBEs at once than are worked on at once. [MQTT-3.8.4-1] [MQTT-3.8.4-2]"""
    client, count = case.client(), 60
    client.send(*[packets.subscribe(at + 1, (case.topic(str(at)), 1)) for at in range(count)], PING)
    answers = [client.next() for _ in range(count + 1)]
    expected = {(SUBACK, number(at + 1) + b"\1") for at in range(count)} | {(packets.PINGRESP, b"")}
    assert set(answers) == expected


def test_a_subscription_ends_with_its_clean_session(case):
    """[MQTT-3.1.2-6] [MQTT-3.1.4-3]"""
    name, publisher = case.id(), case.client()
    first = case.subscriber(case.topic(), client_id=name)
    first.disconnect()
    second = case.subscriber(client_id=name, far=True)
    publisher.publish(case.topic(), b"m")
    assert case.heard(second, publisher) == []


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.parametrize("way", ["again", "overlapping"])
def test_a_change_of_qos_neither_interrupts_nor_repeats(case, qos, way):
    """[MQTT-3.8.4-3] [MQTT-3.3.5-1]: of a kept session, while messages are under way through two nodes"""
    topic, subscriber = case.topic("moving/a"), case.subscriber(case.topic("moving/+"), qos=0, clean=False)
    publishers = [case.client(), case.client(far=True)]
    published, got = [0, 0], []

    def burst():
        for which, publisher in enumerate(publishers):
            numbers = range(published[which], published[which] + 20)
            publisher.send(*(packets.publish(topic, b"%d %d" % (which, one), 1, one + 1) for one in numbers))
            published[which] += 20

    for change in range(24):
        burst()
        packet_id, is_above = change + 10, change % 2 == 0
        if way == "overlapping" and not is_above:
            answer, asked = UNSUBACK, packets.unsubscribe(packet_id, topic)
        else:
            changed = topic if way == "overlapping" else case.topic("moving/+")
            answer, asked = SUBACK, packets.subscribe(packet_id, (changed, qos if is_above else 0))
        subscriber.send(asked)
        burst()
        for which, publisher in enumerate(publishers):
            for one in range(published[which] - 40, published[which]):
                publisher.expect_id(PUBACK, one + 1)
        subscriber.expect_id(answer, packet_id)
        got += case.heard(subscriber, publishers[0])
    for which, count in enumerate(published):
        own = [(int(one), message.qos) for message in got for by, one in [message.payload.split()] if int(by) == which]
        assert sorted(one for one, _ in own) == list(range(count))
        for level in {qos for _, qos in own}:
            same = [one for one, qos in own if qos == level]
            assert same == sorted(same), f"at QoS {level} out of order"
