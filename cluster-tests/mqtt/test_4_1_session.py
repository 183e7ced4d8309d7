"""Section 4.1 and clean session 0: what outlives a connection. Each client comes back on its node and on another one."""

from contextlib import suppress

import pytest

from support import packets
from support.packets import PUBACK, PUBCOMP, PUBREC, PUBREL
from support.client import Closed

BOTH = pytest.mark.parametrize("far", [False, True], ids=["same node", "another node"])


class Stayer:
    """A client whose session is kept. It leaves without a DISCONNECT, and its will tells when it is gone for all nodes."""

    def __init__(self, case, *filters, qos=1):
        self.case, self.name, self.turn = case, case.id(), 0
        self.will, self.watcher = case.watched()
        self.present, self.client = None, None
        self.back()
        if filters:
            assert 0x80 not in self.client.subscribe(*filters, case.topic("end"), qos=qos)

    def back(self, far=False, clean=False):
        self.turn += 1
        self.client = self.case.dial(far)
        will = self.will._replace(payload=b"%d" % self.turn)
        self.present = self.client.connect(self.name, clean=clean, will=will)
        return self.client

    def leave(self):
        self.client.reset()
        assert self.watcher.message().payload == b"%d" % self.turn


def shown(messages):
    return [(m.payload, m.qos, m.dup) for m in messages]


@BOTH
def test_session_present_says_whether_there_was_one(case, far):
    """[MQTT-3.1.2-4] [MQTT-3.2.2-2] [MQTT-3.2.2-3]"""
    stayer = Stayer(case)
    assert stayer.present is False
    for _ in range(2):
        stayer.leave()
        stayer.back(far)
        assert stayer.present is True


@BOTH
def test_a_disconnect_does_not_end_the_session(case, far):
    """[MQTT-3.1.2-4] [MQTT-4.1.0-1]"""
    name = case.id()
    client = case.dial()
    assert client.connect(name, clean=False) is False
    client.subscribe(case.topic())
    client.disconnect()
    publisher, client = case.client(), case.dial(far)
    assert client.connect(name, clean=False) is True
    publisher.publish(case.topic(), b"m")
    assert client.message().payload == b"m"


@BOTH
def test_a_clean_session_ends_the_one_before(case, far):
    """[MQTT-3.1.2-6] [MQTT-3.2.2-1] [MQTT-3.1.4-3]"""
    stayer, publisher = Stayer(case, case.topic()), case.client()
    stayer.leave()
    publisher.publish(case.topic(), b"lost")
    client = stayer.back(far, clean=True)
    assert stayer.present is False
    client.expect_quiet()
    stayer.leave()
    client = stayer.back()
    assert stayer.present is False
    publisher.publish(case.topic(), b"not subscribed")
    client.expect_quiet()


@BOTH
@pytest.mark.parametrize("sent, asked", [(1, 1), (1, 2), (2, 1), (2, 2)])
def test_messages_are_kept_for_who_is_away(case, sent, asked, far):
    """In order, and without DUP, since they were never sent. [MQTT-3.1.2-5] [MQTT-3.3.1-3] [MQTT-4.5.0-1]"""
    stayer, publisher = Stayer(case, case.topic(), qos=asked), case.client()
    stayer.leave()
    for at in range(20):
        publisher.publish(case.topic(), b"%d" % at, sent)
    client = stayer.back(far)
    assert shown(case.heard(client, publisher)) == [(b"%d" % at, min(sent, asked), False) for at in range(20)]


@pytest.mark.parametrize("sent, asked", [(0, 1), (1, 0), (0, 0)])
def test_what_would_come_at_qos_0_is_not_kept(case, sent, asked):
    """Ours: the standard leaves it open."""
    stayer, publisher = Stayer(case, (case.topic(), asked)), case.client()
    stayer.leave()
    publisher.publish(case.topic(), b"m", sent)
    assert shown(case.heard(stayer.back(), publisher)) == []


@BOTH
def test_more_than_may_be_under_way_is_kept(case, far):
    """1,200, with a window of 1,024. [MQTT-3.1.2-5] [MQTT-4.6.0-6]"""
    stayer, publisher, count = Stayer(case, case.topic()), case.client(), 1_200
    stayer.leave()
    publisher.send(*[packets.publish(case.topic(), b"%d" % at, 1, at + 1) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBACK, at + 1)
    assert [int(m.payload) for m in case.heard(stayer.back(far), publisher)] == list(range(count))


@BOTH
@pytest.mark.parametrize("qos", [1, 2])
def test_what_was_not_answered_is_sent_again(case, qos, far):
    """In its order, with its identifier and DUP; the rest is not.

    [MQTT-4.4.0-1] [MQTT-3.3.1-1] [MQTT-2.3.1-3] [MQTT-4.6.0-1]
    """
    stayer, publisher = Stayer(case, case.topic(), qos=qos), case.client()
    for at in range(6):
        publisher.publish(case.topic(), b"%d" % at, qos)
    sent = [stayer.client.take_message() for _ in range(6)]
    for message in sent[:2]:
        stayer.client.answer(message)
    stayer.client.ping()
    stayer.leave()
    client = stayer.back(far)
    again = [client.message() for _ in sent[2:]]
    assert again == [message._replace(dup=True) for message in sent[2:]]
    assert case.heard(client, publisher) == []


@BOTH
def test_what_is_new_follows_what_is_sent_again(case, far):
    """DUP parts them. [MQTT-3.3.1-1] [MQTT-3.3.1-3] [MQTT-4.6.0-6]"""
    stayer, publisher = Stayer(case, case.topic()), case.client()
    for at in range(4):
        publisher.publish(case.topic(), b"%d" % at)
    sent = [stayer.client.take_message() for _ in range(4)]
    stayer.client.answer(sent[0])
    stayer.client.ping()
    stayer.leave()
    publisher.publish(case.topic(), b"4")
    got = case.heard(stayer.back(far), publisher)
    assert shown(got) == [(b"1", 1, True), (b"2", 1, True), (b"3", 1, True), (b"4", 1, False)]


@BOTH
def test_a_pubrel_is_sent_again(case, far):
    """And its PUBLISH is not. [MQTT-4.4.0-1] [MQTT-4.3.3-1]"""
    stayer, publisher = Stayer(case, case.topic(), qos=2), case.client()
    publisher.publish(case.topic(), b"m", 2)
    message = stayer.client.take_message()
    stayer.client.send(packets.answer(PUBREC, message.packet_id))
    stayer.client.expect_id(PUBREL, message.packet_id)
    stayer.leave()
    client = stayer.back(far)
    client.expect_id(PUBREL, message.packet_id)
    client.send(packets.answer(PUBCOMP, message.packet_id))
    assert case.heard(client, publisher) == []


@BOTH
@pytest.mark.parametrize("again", [True, False], ids=["PUBLISH again", "PUBREL at once"])
def test_a_message_at_qos_2_is_passed_on_once_over_two_connections(case, again, far):
    """[MQTT-4.3.3-2] [MQTT-4.4.0-1]"""
    stayer, subscriber = Stayer(case), case.subscriber(case.topic(), qos=2)
    stayer.client.send(packets.publish(case.topic(), b"m", 2, 9))
    stayer.client.expect_id(PUBREC, 9)
    stayer.leave()
    client = stayer.back(far)
    if again:
        client.send(packets.publish(case.topic(), b"m", 2, 9, dup=True))
        client.expect_id(PUBREC, 9)
    client.send(packets.answer(PUBREL, 9))
    client.expect_id(PUBCOMP, 9)
    assert [m.payload for m in case.heard(subscriber, client)] == [b"m"]


@BOTH
def test_a_takeover_goes_on_where_the_older_connection_was(case, far):
    """Nothing is lost or out of order while a client jumps between connections. [MQTT-3.1.4-2] [MQTT-3.1.2-4]"""
    stayer, publisher, got = Stayer(case, case.topic()), case.client(), []
    for turn in range(8):
        publisher.send(*[packets.publish(case.topic(), b"%d" % at, 1, at + 1) for at in range(turn * 10, turn * 10 + 10)])
        for _ in range(5):
            got.append(stayer.client.message())
        older = stayer.client
        stayer.back(far and turn % 2 == 0)
        assert stayer.present is True
        with suppress(Closed):
            while True:
                got.append(older.take_message())
    for at in range(80):
        publisher.expect_id(PUBACK, at + 1)
    got += case.heard(stayer.client, publisher)
    fresh = list(dict.fromkeys(int(m.payload) for m in got))
    assert fresh == list(range(80))


@BOTH
def test_subscriptions_stay_as_they_were(case, far):
    """With their QoS; what was unsubscribed is gone. [MQTT-3.1.2-4] [MQTT-4.1.0-1]"""
    stayer, publisher = Stayer(case, case.topic("a"), case.topic("b/+"), qos=1), case.client()
    stayer.client.subscribe((case.topic("c"), 0), (case.topic("a"), 2))
    stayer.client.unsubscribe(case.topic("b/+"))
    stayer.leave()
    client = stayer.back(far)
    for name in "a", "b/b", "c":
        publisher.publish(case.topic(name), name.encode(), 2)
    assert set(shown(case.heard(client, publisher))) == {(b"a", 2, False), (b"c", 0, False)}


@BOTH
def test_what_is_retained_is_not_sent_again(case, far):
    """It belongs to the SUBSCRIBE; what was retained meanwhile matches a subscription. [MQTT-3.3.1-6] [MQTT-3.3.1-9]"""
    publisher = case.client()
    publisher.publish(case.topic(), b"kept", retain=True)
    stayer = Stayer(case, case.topic())
    assert stayer.client.message().retain is True
    stayer.client.ping()
    stayer.leave()
    publisher.publish(case.topic(), b"new", retain=True)
    got = case.heard(stayer.back(far), publisher)
    assert [(m.payload, m.retain) for m in got] == [(b"new", False)]


def test_a_session_is_its_clients_alone(case):
    """The same ID in another space has another session. [MQTT-3.1.3-2]"""
    name = case.id()
    for login in case.login, case.space(), case.account("device"):
        client = case.dial(login=login)
        assert client.connect(name, clean=False) is False


def test_others_get_their_messages_as_before(case):
    """A clean session and a kept one beside each other. [MQTT-4.5.0-1]"""
    stayer, other, publisher = Stayer(case, case.topic()), case.subscriber(case.topic(), far=True), case.client()
    stayer.leave()
    for at in range(10):
        publisher.publish(case.topic(), b"%d" % at)
    publisher.publish(case.topic("end"), b"end")
    for client in other, stayer.back():
        assert [int(m.payload) for m in client.until(b"end")] == list(range(10))
