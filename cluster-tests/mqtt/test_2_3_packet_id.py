"""Section 2.3.1: packet identifiers."""

import pytest

from support import packets
from support.packets import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, UNSUBACK

IDS = [1, 255, 256, 0x8000, 65_535]
# Messages that a client may have without a PUBACK: setting `send_window`.
WINDOW = 1_024


@pytest.mark.parametrize("wrong", [
    packets.publish("a", b"", 1, 0), packets.publish("a", b"", 2, 0), packets.subscribe(0, ("a", 0)),
    packets.unsubscribe(0, "a"), packets.answer(PUBACK, 0), packets.answer(PUBREC, 0), packets.answer(PUBREL, 0),
    packets.answer(PUBCOMP, 0),
], ids=["PUBLISH 1", "PUBLISH 2", "SUBSCRIBE", "UNSUBSCRIBE", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP"])
def test_an_identifier_of_zero_closes(case, wrong):
    """[MQTT-2.3.1-1]"""
    client = case.client()
    client.send(wrong)
    client.expect_closed()


@pytest.mark.parametrize("packet_id", IDS)
def test_a_puback_has_the_identifier_of_its_publish(case, packet_id):
    """[MQTT-2.3.1-6] [MQTT-4.3.2-2]"""
    client = case.client()
    client.send(packets.publish(case.topic(), b"m", 1, packet_id))
    assert client.expect_id(PUBACK, packet_id) == b""


@pytest.mark.parametrize("packet_id", IDS)
def test_a_suback_and_an_unsuback_have_the_identifier_of_their_request(case, packet_id):
    """[MQTT-2.3.1-7] [MQTT-3.8.4-2] [MQTT-3.10.4-4]"""
    client = case.client()
    client.send(packets.subscribe(packet_id, (case.topic(), 1)))
    assert client.expect_id(SUBACK, packet_id) == b"\1"
    client.send(packets.unsubscribe(packet_id, case.topic()))
    assert client.expect_id(UNSUBACK, packet_id) == b""


def test_a_message_at_qos_0_has_no_identifier(case):
    """What follows the topic is payload, both ways. [MQTT-2.3.1-5]"""
    subscriber = case.subscriber(case.topic(), qos=0)
    case.client(far=True).publish(case.topic(), b"\0\1payload", qos=0)
    message = subscriber.message()
    assert (message.qos, message.payload) == (0, b"\0\1payload")


def test_both_directions_have_identifiers_of_their_own(case):
    """Section 2.3.1: a client and a server may use the same one at once."""
    client = case.subscriber(case.topic())
    case.client(far=True).publish(case.topic(), b"to it")
    waits = client.take_message()
    client.send(packets.publish(case.topic("other"), b"from it", 1, waits.packet_id))
    client.expect_id(PUBACK, waits.packet_id)
    client.answer(waits)
    client.expect_quiet()


def test_a_server_uses_no_identifier_twice_at_once(case):
    """As many as the window lets go, and one more for each that is answered. [MQTT-2.3.1-4] [MQTT-2.3.1-2]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    count = WINDOW + 20
    publisher.send(*[packets.publish(case.topic(), b"%d" % at, 1, at + 1) for at in range(count)])
    for at in range(count):
        publisher.expect_id(PUBACK, at + 1)
    open_ones = [subscriber.take_message() for _ in range(WINDOW)]
    assert len({message.packet_id for message in open_ones}) == WINDOW
    subscriber.expect_quiet()
    for at in range(WINDOW, count):
        subscriber.answer(open_ones.pop(len(open_ones) // 2))
        open_ones.append(subscriber.take_message())
        assert open_ones[-1].payload == b"%d" % at
        assert len({message.packet_id for message in open_ones}) == WINDOW


@pytest.mark.slow
def test_identifiers_go_round(case):
    """65,600 messages of one connection to another; none is zero, none is used twice at once. [MQTT-2.3.1-1]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    count, step = 65_600, 800
    head = packets.text(case.topic())
    seen = []
    for start in range(0, count, step):
        some = range(start, start + step)
        publisher.send(*[packets.packet(PUBLISH | 2, head + packets.number(at % 65_535 + 1)) for at in some])
        while len(seen) < start + step:
            first, body = subscriber.next()
            assert first == PUBLISH | 2
            seen.append(body[-2:])
            if len(seen) % 64 == 0 or len(seen) == start + step:
                subscriber.send(*[packets.packet(PUBACK, one) for one in seen[-((len(seen) - 1) % 64 + 1):]])
        for at in some:
            assert publisher.next() == (PUBACK, packets.number(at % 65_535 + 1))
    assert b"\0\0" not in seen
    # At most so many are open at once.
    assert all(len(set(seen[at:at + 64])) == 64 for at in range(0, count, 64))
