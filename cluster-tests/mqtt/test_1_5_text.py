"""Section 1.5.3: text in packets."""

import pytest

from support import packets
from support.packets import Will

MALFORMED = {
    "a lone continuation byte": b"a\x80",
    "a sequence that is cut": b"\xe2\x82",
    "an overlong slash": b"\xc0\xaf",
    "a surrogate": b"\xed\xa0\x80",
    "above U+10FFFF": b"\xf4\x90\x80\x80",
    "a byte that UTF-8 never has": b"a\xff",
}
# Each makes a packet with the given text in the field.
FIELDS = {
    "topic name": lambda text, _: packets.publish(text, b"m", 1),
    "subscribed filter": lambda text, _: packets.subscribe(1, ("a", 0), (text, 0)),
    "unsubscribed filter": lambda text, _: packets.unsubscribe(1, "a", text),
}
CONNECT_FIELDS = {
    "client ID": lambda text, login: packets.connect(text, login),
    "will topic": lambda text, login: packets.connect("c", login, will=Will(text)),
    "user name": lambda text, login: packets.connect("c", login._replace(user=text)),
}


@pytest.mark.parametrize("text", MALFORMED.values(), ids=list(MALFORMED))
@pytest.mark.parametrize("field", FIELDS.values(), ids=list(FIELDS))
def test_text_that_is_not_utf8_closes(case, field, text):
    """[MQTT-1.5.3-1] [MQTT-3.3.2-1] [MQTT-3.8.3-1] [MQTT-3.10.3-1]"""
    client = case.client()
    client.send(field(text, None))
    client.expect_closed()


@pytest.mark.parametrize("text", MALFORMED.values(), ids=list(MALFORMED))
@pytest.mark.parametrize("field", CONNECT_FIELDS.values(), ids=list(CONNECT_FIELDS))
def test_text_of_connect_that_is_not_utf8_closes_without_an_answer(case, field, text):
    """[MQTT-1.5.3-1] [MQTT-3.1.3-4] [MQTT-3.1.3-10] [MQTT-3.1.3-11] [MQTT-3.1.4-1]"""
    client = case.dial()
    client.send(field(text, case.login))
    client.expect_closed()


@pytest.mark.parametrize("field", FIELDS.values(), ids=list(FIELDS))
def test_a_null_character_closes(case, field):
    """[MQTT-1.5.3-2] [MQTT-4.7.3-2]"""
    client = case.client()
    client.send(field("a\0b", None))
    client.expect_closed()


@pytest.mark.parametrize("field", CONNECT_FIELDS.values(), ids=list(CONNECT_FIELDS))
def test_a_null_character_in_connect_closes_without_an_answer(case, field):
    """[MQTT-1.5.3-2] [MQTT-3.1.4-1]"""
    client = case.dial()
    client.send(field("a\0b", case.login))
    client.expect_closed()


def test_a_byte_order_mark_is_a_character_of_the_topic(case):
    """[MQTT-1.5.3-3]"""
    marked, plain = case.topic("\ufeffa\ufeff"), case.topic("a")
    both, publisher = case.subscriber(marked, plain), case.client(far=True)
    publisher.publish(marked, b"marked")
    publisher.publish(plain, b"plain")
    assert [(m.topic, m.payload) for m in case.heard(both, publisher)] == [(marked, b"marked"), (plain, b"plain")]


@pytest.mark.parametrize("character", [
    " ", "\x01", "\x1f", "\x7f", "\x9f", "é", "ж", "水", "\ue000", "\ufdd0", "\uffff", "\U0001f980", "\U0010ffff",
], ids=lambda character: f"U+{ord(character):04X}")
def test_every_other_character_is_carried_as_it_is(case, character):
    """Control characters and non-characters too, which a server may refuse (section 1.5.3). [MQTT-4.7.3-4]"""
    topic = case.topic(f"{character}/{character}a")
    subscriber = case.subscriber(case.topic(f"{character}/+"))
    case.client(far=True).publish(topic, b"m")
    assert subscriber.message().topic == topic


@pytest.mark.parametrize("field", [b"\0\x05a", b"\xff\xffa", b"\0"], ids=["too short", "much too short", "half a length"])
def test_text_longer_than_its_packet_closes(case, field):
    """[MQTT-4.8.0-1]"""
    client = case.client()
    client.send(packets.packet(packets.PUBLISH, field))
    client.expect_closed()
