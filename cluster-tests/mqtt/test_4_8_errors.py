"""Section 4.8: what breaks a rule ends its connection, and nobody else's."""

import pytest

from case import WAIT
from support import packets
from support.packets import packet
from support.polling import until

# Well formed, but a server's.
SERVERS = {
    "CONNACK": packet(packets.CONNACK, b"\0\0"),
    "SUBACK": packet(packets.SUBACK, b"\0\1\0"),
    "UNSUBACK": packets.answer(packets.UNSUBACK, 1),
    "PINGRESP": packet(packets.PINGRESP, b""),
}


@pytest.mark.parametrize("some", SERVERS.values(), ids=list(SERVERS))
def test_what_only_a_server_sends_closes(case, some):
    """Table 2.1. [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(some)
    client.expect_closed()


def test_others_of_the_same_login_go_on(case):
    """[MQTT-4.8.0-1]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    for _ in range(5):
        client = case.client()
        client.subscribe(case.topic())
        client.send(b"\xf0\0")
        client.expect_closed()
    publisher.publish(case.topic(), b"m")
    assert [m.payload for m in case.heard(subscriber, publisher)] == [b"m"]


def test_what_came_before_the_error_is_done(case):
    """And nothing after it. [MQTT-4.8.0-1]"""
    subscriber, client = case.subscriber(case.topic()), case.client(far=True)
    client.send(packets.publish(case.topic(), b"before", 1, 1), b"\x36\0", packets.publish(case.topic(), b"after", 1, 2))
    assert subscriber.message().payload == b"before"
    assert case.heard(subscriber, case.client(far=True)) == []


def test_an_id_may_be_used_again_after_an_error(case):
    """[MQTT-3.1.4-4]"""
    name = case.id()
    for _ in range(5):
        client = case.client(name)
        client.send(b"\0\0")
        client.expect_closed()
    case.client(name, far=True).ping()


@pytest.mark.parametrize("sent, reason", [
    (packets.connect("again"), "protocol error"),
    (b"\xc1\0", "protocol error"),
    (b"\xc0\xff\xff\xff\xff", "protocol error"),
    (packets.publish(b"\xff", b"m"), "protocol error"),
    (packets.publish("a/+", b"m"), "protocol error"),
    (packets.subscribe(1, ("a/#/b", 0)), "protocol error"),
    (packets.unsubscribe(1, "a+"), "protocol error"),
    (packets.answer(packets.UNSUBACK, 1), "protocol error"),
    (packets.publish("x" * 1_025, b"m"), "message too large"),
    (packets.publish("a", b"x" * 1_048_577), "message too large"),
    (b"\x30\xff\xff\xff\x7f", "message too large"),
    (packets.publish("$SYS/a", b"m"), 'publish to topic "$SYS/a" not allowed'),
    (packets.BYE, "client disconnected"),
], ids=["CONNECT", "flags", "length", "text", "topic", "filter", "unsubscribed filter", "UNSUBACK", "long topic",
        "long payload", "long packet", "no right", "DISCONNECT"])
def test_a_close_has_its_reason(case, sent, reason):
    """As the table in `node/docs/reference/disconnect-reasons.md` says; the log of the login tells it."""
    login = case.space()
    client = case.client(login=login)
    client.send(sent)
    client.expect_closed()

    def told():
        lines = case.api.get(f"/mainstay/v1/logs/{login.user}").get("lines", [])
        return [line["message"] for line in lines if line["message"].startswith("disconnected: ")]

    assert until("the close is in the connection log", told, WAIT, 0.05) == [f"disconnected: {reason}"]
