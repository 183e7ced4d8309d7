"""Chapters 1 and 2, and section 4.13: encodings, properties, and the response to an invalid packet."""

import pytest

from case5 import BROKER_PAYLOAD, OVERHEAD
from support import packets
from support.client5 import IN_PUBLISH, Code
from support.packets import AUTH, DISCONNECT, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, UNSUBACK, Will, packet, text
from support.properties import TYPES, encode

INVALID_TEXT = {"not UTF-8": b"a\xff", "surrogate": "a\ud800", "overlong": b"a\xc0\xaf", "U+0000": "a\0"}
ACKS = (PUBACK, PUBREC, PUBREL, PUBCOMP)


def publish(topic="a", qos=0, properties=b"", **fields):
    return packets.publish(topic, b"m", qos, properties=properties, **fields)


def subscribe(*filters, packet_id=1, properties=b""):
    return packets.subscribe(packet_id, *filters, properties=properties)


def unsubscribe(*filters, packet_id=1, properties=b""):
    return packets.unsubscribe(packet_id, *filters, properties=properties)


def example(name):
    """One valid property."""
    return encode({name: {"text": "a", "binary": b"a", "pair": ("a", "b")}.get(TYPES[name][1], 1)})


def assert_each_disconnects(case, code, *invalid):
    for sent in invalid:
        client = case.client()
        client.send(sent)
        try:
            client.expect_disconnect(code)
        except Exception as error:
            error.add_note(f"after {sent[:80]!r}")
            raise


@pytest.mark.parametrize("invalid", INVALID_TEXT.values(), ids=list(INVALID_TEXT))
def test_invalid_text_in_a_packet_is_malformed(case, invalid):
    """[MQTT-1.5.4-1] [MQTT-1.5.4-2] [MQTT-1.5.7-1] [MQTT-3.3.2-1] [MQTT-3.3.2-13] [MQTT-3.3.2-19] [MQTT-3.8.3-1]
    [MQTT-3.10.3-1] [MQTT-4.7.3-2]
    """
    in_properties = [{"content_type": invalid}, {"response_topic": invalid}, {"user": (invalid, "a")}, {"user": ("a", invalid)}]
    assert_each_disconnects(
        case, Code.MALFORMED_PACKET, publish(invalid), subscribe((invalid, 0)), unsubscribe(invalid),
        packets.disconnect(0, {"reason_string": invalid}), *(publish(properties=one) for one in in_properties))


@pytest.mark.parametrize("invalid", INVALID_TEXT.values(), ids=list(INVALID_TEXT))
def test_invalid_text_in_a_connect_is_malformed(case, invalid):
    """[MQTT-1.5.4-1] [MQTT-1.5.4-2] [MQTT-3.1.3-4] [MQTT-3.1.3-11] [MQTT-3.1.3-12]"""
    for fields in [{"client_id": invalid}, {"will": Will(invalid)}, {"login": case.login._replace(user=invalid)},
                   {"user": ("a", invalid)}, {"will": Will("a", properties={"content_type": invalid})}]:
        client = case.dial()
        client.send_connect(**{"client_id": case.id(), **fields})
        client.expect_refused(Code.MALFORMED_PACKET)


def test_a_byte_order_mark_is_kept(case):
    """[MQTT-1.5.4-3]"""
    topic, properties = "\ufeff" + case.topic(), {"content_type": "\ufeffa", "user": [("\ufeff", "\ufeffb")]}
    subscriber, publisher = case.subscriber(topic), case.client(far=True)
    publisher.publish(case.topic(), b"without")
    publisher.publish(topic, b"with", **properties)
    assert [(m.topic, m.properties) for m in case.heard(subscriber, publisher)] == [(topic, properties)]


def test_a_variable_byte_integer_must_have_its_shortest_form(case):
    """As remaining length, property length and subscription identifier. [MQTT-1.5.5-1]"""
    assert_each_disconnects(
        case, Code.MALFORMED_PACKET, b"\xc0\x80\0", b"\xc0\xff\xff\xff\xff\1", packet(PUBLISH, text("a") + b"\x80\0"),
        subscribe(("a", 0), properties=b"\x0b\x81\0"))


def test_lengths_at_the_edges_of_a_variable_byte_integer(case):
    """The client checks the form of each length that it reads. [MQTT-1.5.5-1]"""
    subscriber, publisher = case.subscriber(case.topic()), case.client(far=True)
    sent = [{"correlation_data": bytes(size)} for edge in (128, 16_384) for size in range(edge - 30, edge)]
    for properties in sent:
        publisher.publish(case.topic(), qos=0, **properties)
    assert [m.properties for m in case.heard(subscriber, publisher)] == sent


@pytest.mark.parametrize("valid", [
    *(packets.answer(kind, 1) for kind in ACKS), subscribe(("a", 0)), unsubscribe("a"), packets.PING, packets.BYE,
    packet(AUTH, b""),
], ids=["PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE", "UNSUBSCRIBE", "PINGREQ", "DISCONNECT", "AUTH"])
def test_wrong_reserved_flags_are_malformed(case, valid):
    """[MQTT-2.1.3-1] [MQTT-3.6.1-1] [MQTT-3.8.1-1] [MQTT-3.10.1-1] [MQTT-3.14.1-1] [MQTT-3.15.1-1]"""
    assert_each_disconnects(case, Code.MALFORMED_PACKET, *(bytes([valid[0] ^ bit]) + valid[1:] for bit in (1, 2, 4, 8)))


def test_invalid_publish_flags_are_malformed(case):
    """[MQTT-3.3.1-2] [MQTT-3.3.1-4]"""
    assert_each_disconnects(case, Code.MALFORMED_PACKET, publish(qos=3), publish(dup=True))


def test_a_packet_id_of_zero_is_a_protocol_error(case):
    """[MQTT-2.2.1-3]"""
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, publish(qos=1, packet_id=0), publish(qos=2, packet_id=0), subscribe(("a", 0), packet_id=0),
        unsubscribe("a", packet_id=0))


def test_a_response_has_the_packet_id_of_its_request(case):
    """[MQTT-2.2.1-5] [MQTT-2.2.1-6] [MQTT-3.3.4-1] [MQTT-3.8.4-1] [MQTT-3.8.4-2] [MQTT-3.10.4-4] [MQTT-3.10.4-5]
    [MQTT-3.12.4-1] [MQTT-4.3.2-4] [MQTT-4.3.3-8] [MQTT-4.3.3-11]
    """
    client, topic = case.client(), case.topic()
    for packet_id in (1, 256, 65_535):
        for sent, kind in [
            (publish(topic, 1, packet_id=packet_id), PUBACK),
            (publish(topic, 2, packet_id=packet_id), PUBREC),
            (packets.answer(PUBREL, packet_id), PUBCOMP),
            (subscribe((topic, 0), packet_id=packet_id), SUBACK),
            (unsubscribe(topic, packet_id=packet_id), UNSUBACK),
        ]:
            client.send(sent)
            client.expect_success(kind, packet_id)
    client.publish(topic, qos=0)
    client.expect_quiet()


def test_a_message_without_properties_has_a_property_length_of_zero(case):
    """[MQTT-2.2.1-2] [MQTT-2.2.2-1] [MQTT-4.3.1-1]"""
    subscriber = case.subscriber(case.topic())
    case.client(far=True).publish(case.topic(), b"\0\1m", qos=0)
    assert subscriber.next() == (PUBLISH, text(case.topic()) + b"\0" + b"\0\1m")
    assert_each_disconnects(case, Code.MALFORMED_PACKET, packets.publish("a"), packet(packets.SUBSCRIBE, b"\0\1"))


def test_unknown_and_truncated_properties_are_malformed(case):
    """[MQTT-4.13.1-1] [MQTT-4.13.2-1] [MQTT-3.14.4-1] [MQTT-3.14.4-2]"""
    truncated = [example(name)[:-1] for name in ("payload_format", "message_expiry", "content_type", "user")]
    assert_each_disconnects(
        case, Code.MALFORMED_PACKET, b"\0\0", packet(PUBLISH, text("a") + b"\5\1\1"),
        *(publish(properties=one) for one in [b"\0\0", b"\4\0", b"\x2b\0", b"\x81\0\1", *truncated]))


def test_a_property_of_another_packet_is_malformed(case):
    """Table 2-4. [MQTT-4.13.1-1]"""
    assert_each_disconnects(
        case, Code.MALFORMED_PACKET, subscribe(("a", 0), properties=example("topic_alias")),
        unsubscribe("a", properties=example("subscription_id")), packets.answer(PUBACK, 1, 0, example("content_type")),
        packets.disconnect(0, example("will_delay")),
        *(publish(properties=example(name)) for name in TYPES if name not in IN_PUBLISH))


def test_a_repeated_property_is_a_protocol_error(case):
    """[MQTT-4.13.1-1]"""
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, subscribe(("a", 0), properties=example("subscription_id") * 2),
        packets.answer(PUBACK, 1, 0, example("reason_string") * 2),
        *(publish(properties=example(name) * 2) for name in sorted(IN_PUBLISH - {"user", "subscription_id"})))


def test_a_client_may_not_publish_a_subscription_identifier(case):
    """[MQTT-3.3.4-6]"""
    assert_each_disconnects(case, Code.PROTOCOL_ERROR, publish(properties={"subscription_id": 1}))


def test_a_reason_code_of_another_packet_is_a_protocol_error(case):
    """[MQTT-3.4.2-1] [MQTT-3.5.2-1] [MQTT-3.6.2-1] [MQTT-3.7.2-1] [MQTT-3.14.2-1]"""
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, packets.answer(PUBACK, 1, 0x92), packets.answer(PUBREC, 1, 0x01),
        packets.answer(PUBREL, 1, 0x80), packets.answer(PUBCOMP, 1, 0x10), packets.disconnect(0x03))


def test_a_wildcard_in_a_topic_name_disconnects(case):
    """[MQTT-3.3.2-2] [MQTT-3.3.2-14] [MQTT-4.7.0-1]"""
    assert_each_disconnects(case, Code.TOPIC_NAME_INVALID, publish("a/+"), publish("a#", 1))
    assert_each_disconnects(case, Code.PROTOCOL_ERROR, *(publish(properties={"response_topic": one}) for one in ("a/+", "#")))


def test_a_misplaced_wildcard_is_malformed(case):
    """[MQTT-4.7.1-1] [MQTT-4.7.1-2]"""
    assert_each_disconnects(
        case, Code.MALFORMED_PACKET, unsubscribe("a+"), *(subscribe((one, 0)) for one in ("a/#/b", "a#", "a+", "a/+b")))


def test_an_empty_topic_filter_or_list_is_a_protocol_error(case):
    """[MQTT-3.8.3-2] [MQTT-3.10.3-2] [MQTT-4.7.3-1]"""
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, publish(""), publish(properties={"response_topic": ""}), subscribe(("", 0)), unsubscribe(""),
        subscribe(), unsubscribe())


def test_invalid_subscription_options_disconnect(case):
    """[MQTT-3.8.3-4] [MQTT-3.8.3-5]"""
    assert_each_disconnects(case, Code.MALFORMED_PACKET, subscribe(("a", 0x40)), subscribe(("a", 0x80)))
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, subscribe(("a", 3)), subscribe(("a", 0x30)), subscribe(("$share/g/a", packets.NO_LOCAL)),
        subscribe(("a", 0), properties={"subscription_id": 0}))


def test_a_second_connect_or_a_servers_packet_is_a_protocol_error(case):
    """[MQTT-3.1.0-2] [MQTT-3.2.0-2]"""
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, packets.connect(case.id(), case.login, properties={}), packet(packets.CONNACK, b"\0\0\0"),
        packet(SUBACK, b"\0\1\0\0"), packet(UNSUBACK, b"\0\1\0\0"), packet(packets.PINGRESP, b""))


def test_auth_is_a_protocol_error(case):
    """[MQTT-4.12.0-7] [MQTT-4.12.1-2]"""
    method = example("authentication_method")
    assert_each_disconnects(
        case, Code.PROTOCOL_ERROR, packet(AUTH, b""), *(packet(AUTH, bytes([code, len(method)]) + method) for code in (24, 25)))


def test_a_packet_above_the_servers_maximum_is_refused_at_its_header(case):
    """[MQTT-3.2.2-15]"""
    above = packet(PUBLISH, bytes(BROKER_PAYLOAD + OVERHEAD + 1 - 4))
    assert_each_disconnects(case, Code.PACKET_TOO_LARGE, above[:4], b"\x30\xff\xff\xff\x7f")


def test_every_form_of_an_acknowledgement_and_a_disconnect_is_accepted(case):
    """The reason code and the properties may each be omitted."""
    details = {"reason_string": "why", "user": [("a", "b"), ("a", "c")]}
    for tail in [(), (0,), (0, {}), (0, details)]:
        client = case.client(receive_maximum=1, user=details["user"])
        assert client.subscribe(case.topic(), qos=2, user=details["user"]) == [2]
        for qos in (1, 2, 1):
            client.publish(case.topic(), qos=qos)
            packet_id = client.take_message().packet_id
            client.send(packets.answer(PUBACK if qos == 1 else PUBREC, packet_id, *tail))
            if qos == 2:
                client.expect_success(PUBREL, packet_id)
                client.send(packets.answer(PUBCOMP, packet_id, *tail))
        client.unsubscribe(case.topic(), user=details["user"])
        client.send(packets.disconnect(*tail) if tail else packet(DISCONNECT, b""))
        client.expect_closed()


def test_packets_after_an_invalid_one_are_not_processed(case):
    """[MQTT-4.13.1-1]"""
    subscriber, client = case.subscriber(case.topic()), case.client(far=True)
    client.send(publish(case.topic(), properties={"content_type": "before"}), b"\x36\0", publish(case.topic()))
    client.expect_disconnect(Code.MALFORMED_PACKET)
    assert subscriber.message().properties == {"content_type": "before"}
    assert case.heard(subscriber, case.client(far=True)) == []
