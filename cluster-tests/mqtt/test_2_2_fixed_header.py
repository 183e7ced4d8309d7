"""Section 2.2: type, flags and remaining length."""

import pytest

from support import packets
from support.packets import BYE, PING, PINGRESP, packet

# A packet of each type that a client may send, as it should be.
RIGHT = {
    "PUBACK": packets.answer(packets.PUBACK, 9),
    "PUBREC": packets.answer(packets.PUBREC, 9),
    "PUBREL": packets.answer(packets.PUBREL, 9),
    "PUBCOMP": packets.answer(packets.PUBCOMP, 9),
    "SUBSCRIBE": packets.subscribe(9, ("a", 0)),
    "UNSUBSCRIBE": packets.unsubscribe(9, "a"),
    "PINGREQ": PING,
    "DISCONNECT": BYE,
}


@pytest.mark.parametrize("bit", [1, 2, 4, 8])
@pytest.mark.parametrize("name", list(RIGHT))
def test_a_wrong_flag_closes(case, name, bit):
    """The will tells a DISCONNECT that was refused from one that was obeyed.

    [MQTT-2.2.2-1] [MQTT-2.2.2-2] [MQTT-3.6.1-1] [MQTT-3.8.1-1] [MQTT-3.10.1-1] [MQTT-3.14.1-1]
    """
    will, watcher = case.watched()
    client = case.client(will=will)
    first, rest = RIGHT[name][0], RIGHT[name][1:]
    client.send(bytes([first ^ bit]) + rest, PING)
    client.expect_closed()
    assert watcher.message().payload == will.payload


@pytest.mark.parametrize("bit", [1, 2, 4, 8])
def test_a_wrong_flag_of_connect_closes_without_an_answer(case, bit):
    """[MQTT-2.2.2-2] [MQTT-3.1.4-1]"""
    client = case.dial()
    right = packets.connect(case.id(), case.login)
    client.send(bytes([right[0] ^ bit]) + right[1:])
    client.expect_closed()


@pytest.mark.parametrize("flags", [0, 2, 15])
@pytest.mark.parametrize("kind", [0x00, 0xF0], ids=["type 0", "type 15"])
def test_a_reserved_type_closes(case, kind, flags):
    """Table 2.1. [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(bytes([kind | flags, 0]))
    client.expect_closed()


@pytest.mark.parametrize("remaining", [126, 127, 128, 129, 16_383, 16_384, 16_385, 65_535, 65_536, 200_000])
def test_a_remaining_length_at_each_edge(case, remaining):
    """Section 2.2.3, both ways."""
    topic = case.topic()
    subscriber, publisher = case.subscriber(topic), case.client(far=True)
    payload = bytes(index % 251 for index in range(remaining - 2 - len(topic) - 2))
    publisher.publish(topic, payload)
    assert subscriber.message().payload == payload


@pytest.mark.parametrize("digits", [b"\x80\0", b"\x80\x80\0", b"\x80\x80\x80\0"], ids=["2 bytes", "3 bytes", "4 bytes"])
def test_a_length_may_be_written_longer_than_needed(case, digits):
    """Section 2.2.3 does not forbid it in 3.1.1."""
    client = case.client()
    client.send(bytes([packets.PINGREQ]) + digits)
    assert client.expect(PINGRESP) == b""


@pytest.mark.parametrize("digits", [b"\x80\x80\x80\x80\0", b"\xff\xff\xff\xff\x7f", b"\xff\xff\xff\xff"],
                         ids=["zero", "the most", "at its fourth byte"])
def test_a_fifth_length_byte_closes(case, digits):
    """Section 2.2.3. [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(bytes([packets.PUBLISH]) + digits)
    client.expect_closed()


def test_a_packet_above_the_bound_is_refused_at_its_header(case):
    """Section 2.2.3: its body does not have to come."""
    client = case.client()
    client.send(b"\x30\xff\xff\xff\x7f")
    client.expect_closed()


def test_packets_may_come_byte_by_byte(case):
    """Section 4.2: TCP has no bounds between packets."""
    client, topic = case.client(), case.topic()
    for some, answer in ((packets.subscribe(7, (topic, 1)), (packets.SUBACK, b"\0\7\1")),
                         (packets.publish(topic + "s", b"payload", 1, 8), (packets.PUBACK, b"\0\x08")),
                         (PING, (PINGRESP, b""))):
        for byte in some:
            client.send(bytes([byte]))
        assert client.next() == answer


def test_many_packets_may_come_in_one_piece(case):
    """Section 4.2."""
    client = case.client()
    client.send(*[PING] * 500, packets.unsubscribe(3, "a"))
    for _ in range(500):
        client.expect(PINGRESP)
    client.expect_id(packets.UNSUBACK, 3)


@pytest.mark.parametrize("cut", [1, 2, 5, 12])
def test_a_packet_that_never_becomes_whole_does_nothing(case, cut):
    """Its connection ends within it. [MQTT-3.1.2-8]"""
    will, watcher = case.watched()
    client = case.client(will=will)
    client.send(packets.publish(will.topic, b"half", 1, 1)[:-cut])
    client.drop()
    assert watcher.message().payload == will.payload


@pytest.mark.parametrize("name", ["PUBACK", "PUBREC", "PUBREL", "PUBCOMP"])
@pytest.mark.parametrize("body", [b"", b"\1", b"\0\1\0"], ids=["empty", "one byte", "three bytes"])
def test_an_answer_of_another_length_closes(case, name, body):
    """Sections 3.4 to 3.7: an identifier and nothing else. [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(packet(RIGHT[name][0], body))
    client.expect_closed()
