"""Section 4.3.3: QoS 2, and what it adds to the other sections. Over a lost connection it is in `test_4_1_session.py`."""

import pytest

from support import packets
from support.packets import PUBACK, PUBCOMP, PUBREC, PUBREL, SUBACK, number

WITH_2 = [(2, 2), (2, 1), (2, 0), (1, 2), (0, 2)]
# QoS 2 messages without a PUBCOMP that a client gets by default.
WINDOW = 20


def test_a_subscription_is_granted_qos_2(case):
    """[MQTT-3.8.4-5] [MQTT-3.9.3-2]"""
    client = case.client()
    client.send(packets.subscribe(5, (case.topic("a"), 2), (case.topic("b"), 1), (case.topic("c"), 2), ("$SYS/#", 2)))
    assert client.next() == (SUBACK, number(5) + b"\2\1\2\x80")


@pytest.mark.parametrize("packet_id", [1, 256, 65_535])
def test_the_four_packets_from_a_client(case, packet_id):
    """[MQTT-4.3.3-2] [MQTT-3.3.4-1] [MQTT-2.3.1-6]"""
    subscriber, client = case.subscriber(case.topic(), qos=2), case.client(far=True)
    client.send(packets.publish(case.topic(), b"m", 2, packet_id))
    assert client.next() == (PUBREC, number(packet_id))
    client.send(packets.answer(PUBREL, packet_id))
    assert client.next() == (PUBCOMP, number(packet_id))
    assert [m.payload for m in case.heard(subscriber, client)] == [b"m"]


def test_the_four_packets_to_a_client(case):
    """[MQTT-4.3.3-1] [MQTT-2.3.1-4]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2), case.client(far=True)
    publisher.publish(case.topic(), b"m", 2)
    message = subscriber.take_message()
    assert (message.payload, message.qos, message.dup) == (b"m", 2, False) and message.packet_id > 0
    subscriber.expect_quiet()
    subscriber.send(packets.answer(PUBREC, message.packet_id))
    assert subscriber.next() == (PUBREL, number(message.packet_id))
    subscriber.expect_quiet()
    subscriber.send(packets.answer(PUBCOMP, message.packet_id))
    subscriber.expect_quiet()


@pytest.mark.parametrize("dup", [True, False])
@pytest.mark.parametrize("times", [1, 5])
def test_a_repeated_publish_is_answered_and_not_passed_on(case, dup, times):
    """Its identifier is what counts, until PUBREL. [MQTT-4.3.3-2]"""
    subscriber, client = case.subscriber(case.topic(), qos=2), case.client(far=True)
    client.send(packets.publish(case.topic(), b"m", 2, 9))
    client.expect_id(PUBREC, 9)
    for _ in range(times):
        client.send(packets.publish(case.topic(), b"m", 2, 9, dup=dup))
        client.expect_id(PUBREC, 9)
    client.send(packets.answer(PUBREL, 9))
    client.expect_id(PUBCOMP, 9)
    assert [m.payload for m in case.heard(subscriber, client)] == [b"m"]


@pytest.mark.parametrize("dup", [True, False])
def test_after_pubcomp_an_identifier_names_a_new_message(case, dup):
    """[MQTT-4.3.3-2]"""
    subscriber, client = case.subscriber(case.topic(), qos=2), case.client(far=True)
    for payload, again in (b"first", False), (b"second", dup):
        client.send(packets.publish(case.topic(), payload, 2, 9, dup=again))
        client.expect_id(PUBREC, 9)
        client.send(packets.answer(PUBREL, 9))
        client.expect_id(PUBCOMP, 9)
    assert [m.payload for m in case.heard(subscriber, client)] == [b"first", b"second"]


def test_a_repeated_pubrel_is_answered_again(case):
    """[MQTT-4.3.3-2]"""
    client = case.client()
    client.publish(case.topic(), b"m", 2)
    client.send(packets.answer(PUBREL, 1))
    client.expect_id(PUBCOMP, 1)


def test_a_pubrel_to_nothing_is_answered(case):
    """Ours: a client that has lost track gets on."""
    client = case.client()
    client.send(packets.answer(PUBREL, 4_711))
    client.expect_id(PUBCOMP, 4_711)


def test_a_pubrec_to_nothing_is_answered(case):
    """Ours: as for PUBREL."""
    client = case.client()
    client.send(packets.answer(PUBREC, 4_711))
    client.expect_id(PUBREL, 4_711)


def test_a_pubcomp_to_nothing_is_ignored(case):
    """Ours: as for PUBACK."""
    client = case.client()
    client.send(packets.answer(PUBCOMP, 4_711))
    client.expect_quiet()


@pytest.mark.parametrize("sent, asked", WITH_2)
def test_a_message_comes_at_the_lower_qos(case, sent, asked):
    """[MQTT-3.8.4-6]"""
    subscriber, publisher = case.client(), case.client(far=True)
    assert subscriber.subscribe(case.topic(), qos=asked) == [asked]
    publisher.publish(case.topic(), b"m", sent)
    assert subscriber.message().qos == min(asked, sent)


@pytest.mark.parametrize("sent, asked", WITH_2)
def test_a_retained_message_comes_at_the_lower_qos(case, sent, asked):
    """Its QoS is kept with it. [MQTT-3.3.1-5] [MQTT-3.8.4-6]"""
    publisher = case.client(far=True)
    publisher.publish(case.topic(), b"kept", sent, retain=True)
    publisher.publish(case.topic("after"), b"m", retain=True)
    subscriber = case.client()
    subscriber.subscribe(case.topic(), qos=asked)
    message = subscriber.message()
    assert (message.payload, message.qos, message.retain) == (b"kept", min(sent, asked), True)


@pytest.mark.parametrize("asked, sent", [([0, 2], 2), ([2, 1], 2), ([1, 2, 0], 2), ([2, 1], 1), ([0, 1], 2)], ids=str)
def test_subscriptions_that_overlap_give_one_copy(case, asked, sent):
    """[MQTT-3.3.5-1]"""
    filters = [case.topic("a/b"), case.topic("+/b"), case.topic("a/#")]
    subscriber, publisher = case.subscriber(*zip(filters, asked)), case.client(far=True)
    publisher.publish(case.topic("a/b"), b"m", sent)
    assert [m.qos for m in case.heard(subscriber, publisher)] == [min(max(asked), sent)]


@pytest.mark.parametrize("retain", [False, True])
@pytest.mark.parametrize("asked", [0, 1, 2])
def test_a_will_at_qos_2(case, asked, retain):
    """[MQTT-3.1.2-14] [MQTT-3.1.2-16] [MQTT-3.1.2-17]"""
    will, watcher = case.watched(qos=2, retain=retain)
    subscriber = case.subscriber(will.topic, qos=asked)
    case.client(will=will).reset()
    assert [watcher.message().qos, subscriber.message().qos] == [2, asked]
    late = case.client()
    late.subscribe(will.topic, qos=2)
    late.publish(will.topic, b"live", 2)
    assert [m.qos for m in late.until(b"live")] == [2] * retain


def test_pubrecs_keep_the_order_of_their_publishes(case):
    """[MQTT-4.6.0-3]"""
    client, count = case.client(), 100
    case.subscriber(case.topic("a"), qos=2, far=True)
    client.send(*[packets.publish(case.topic("abc"[at % 3]), b"m", 2, at + 1, retain=at % 3 == 2) for at in range(count)])
    for at in range(count):
        client.expect_id(PUBREC, at + 1)


def test_pubrels_keep_the_order_of_their_pubrecs(case):
    """[MQTT-4.6.0-4]"""
    subscriber, publisher, count = case.subscriber(case.topic(), qos=2), case.client(far=True), WINDOW
    for _ in range(count):
        publisher.publish(case.topic(), b"m", 2)
    ids = [subscriber.take_message().packet_id for _ in range(count)]
    ids = ids[::2] + ids[1::2]
    subscriber.send(*[packets.answer(PUBREC, packet_id) for packet_id in ids])
    for packet_id in ids:
        subscriber.expect_id(PUBREL, packet_id)


@pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])
def test_messages_keep_their_order(case, far):
    """More than may be under way at once. [MQTT-4.6.0-6]"""
    subscriber, publisher, count = case.subscriber(case.topic(), qos=2), case.client(far=far), 200
    publisher.send(*[packets.publish(case.topic(), b"%d" % at, 2, at + 1) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBREC, at + 1)
    publisher.send(*[packets.answer(PUBREL, at + 1) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBCOMP, at + 1)
    assert [int(m.payload) for m in case.heard(subscriber, publisher)] == list(range(count))


def take_window(subscriber, count):
    messages = [subscriber.take_message() for _ in range(count)]
    subscriber.expect_quiet()
    return messages


@pytest.mark.parametrize("path", ["live", "retained", "queued", "resent", "device"])
def test_a_client_gets_20_messages_until_it_completes_one(case, path):
    """A client of this version cannot state the size of its table of packet IDs. Mosquitto has the same default."""
    login = case.device() if path == "device" else None
    publisher = case.client(far=True, login=login and case.account("registry"))
    prefix, name = f"$devices/{login.user}/commands" if login else case.topic(), case.id()
    fields = {"login": login, "clean": path not in ("queued", "resent")}
    subscriber = case.client(name, **fields)
    if path != "retained":
        assert subscriber.subscribe(f"{prefix}/#", qos=2) == [2]
    for at in range(WINDOW + 2):
        publisher.publish(f"{prefix}/{at}", b"m", 2, retain=path == "retained")
    if path == "retained":
        assert subscriber.subscribe(f"{prefix}/#", qos=2) == [2]
    if path == "resent":
        subscriber.take_message()
        subscriber = case.client(name, far=True, **fields)
    first = take_window(subscriber, WINDOW)[0]
    subscriber.send(packets.answer(PUBREC, first.packet_id))
    subscriber.expect_id(PUBREL, first.packet_id)
    subscriber.expect_quiet()
    subscriber.send(packets.answer(PUBCOMP, first.packet_id))
    take_window(subscriber, 1)
    for at in range(WINDOW + 2 if path == "retained" else 0):
        publisher.publish(f"{prefix}/{at}", retain=True)


@pytest.mark.own_cluster("one", limits_send_window=1_024)
def test_an_explicit_send_window_lifts_that_limit_for_back_ends_only(case):
    device, registry = case.account("device"), case.account("registry")
    for receiver, sender, kind, count in (registry, device, "events", WINDOW + 5), (device, registry, "commands", WINDOW):
        topic = f"$devices/{device.user}/{kind}"
        subscriber, publisher = case.client(login=receiver), case.client(login=sender)
        assert subscriber.subscribe(topic, qos=2) == [2]
        for _ in range(WINDOW + 5):
            publisher.publish(topic, b"m", 2)
        take_window(subscriber, count)


def test_an_identifier_is_in_use_until_pubcomp(case):
    """[MQTT-2.3.1-4]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2), case.client(far=True)
    publisher.publish(case.topic(), b"m", 2)
    first = subscriber.take_message()
    subscriber.send(packets.answer(PUBREC, first.packet_id))
    subscriber.expect_id(PUBREL, first.packet_id)
    for _ in range(300):
        publisher.publish(case.topic(), b"m", 1)
        message = subscriber.message()
        assert message.packet_id != first.packet_id
    subscriber.send(packets.answer(PUBCOMP, first.packet_id))
    subscriber.expect_quiet()


def test_an_unsubscribe_does_not_stop_what_has_begun(case):
    """[MQTT-3.10.4-3]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2), case.client(far=True)
    publisher.publish(case.topic(), b"m", 2)
    message = subscriber.take_message()
    subscriber.unsubscribe(case.topic())
    subscriber.answer(message)
    subscriber.expect_quiet()


def test_a_clean_session_forgets_what_was_begun(case):
    """The same identifier is a new message then. [MQTT-3.1.2-6]"""
    subscriber, name = case.subscriber(case.topic(), qos=2, far=True), case.id()
    for payload in b"first", b"second":
        client = case.client(name)
        client.send(packets.publish(case.topic(), payload, 2, 9))
        client.expect_id(PUBREC, 9)
        last = client
    last.send(packets.answer(PUBREL, 9))
    last.expect_id(PUBCOMP, 9)
    got = [m.payload for m in case.heard(subscriber, last)]
    # The first was given up before its PUBREL; a server may have passed it on by then.
    assert got in ([b"second"], [b"first", b"second"])


def test_a_puback_does_not_end_a_message_at_qos_2(case):
    """[MQTT-4.3.3-1]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2), case.client(far=True)
    publisher.publish(case.topic(), b"m", 2)
    message = subscriber.take_message()
    subscriber.send(packets.answer(PUBACK, message.packet_id))
    subscriber.answer(message)
    subscriber.expect_quiet()
