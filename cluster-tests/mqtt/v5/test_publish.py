"""Sections 3.3 to 3.7, 4.3, 4.6 and 4.10: properties of messages, QoS flows and refused messages."""

import pytest

from case import TRANSPORTS
from case5 import BROKER_PAYLOAD, OVERHEAD, PERSISTENT, PROPERTIES, REGISTRY_PAYLOAD, SESSIONS
from support import packets
from support.client5 import Code
from support.packets import PUBACK, PUBCOMP, PUBREC, PUBREL

# The reason code, the login, and the topic, payload size and properties of a message that it may not publish.
REFUSED = {
    "no permission": (Code.NOT_AUTHORIZED, "broker", "$SYS/a", 1, {}),
    "no permission in a registry": (Code.NOT_AUTHORIZED, "device", "$me/device/commands", 1, {}),
    "long topic": (Code.TOPIC_NAME_INVALID, "broker", "x" * 1_025, 1, {}),
    "large payload": (Code.QUOTA_EXCEEDED, "broker", "a", BROKER_PAYLOAD + 1, {}),
    "large payload in a registry": (Code.QUOTA_EXCEEDED, "device", "$me/device/events/a", REGISTRY_PAYLOAD + 1, {}),
    "large properties": (Code.QUOTA_EXCEEDED, "broker", "a", 1, {"correlation_data": bytes(65_534)}),
}


@SESSIONS
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_properties_are_forwarded_unchanged(case, qos, session):
    """Each message has only its own, and a 3.1.1 subscriber gets none.

    [MQTT-3.3.2-4] [MQTT-3.3.2-15] [MQTT-3.3.2-16] [MQTT-3.3.2-17] [MQTT-3.3.2-18] [MQTT-3.3.2-20]
    """
    subscribers = [case.subscriber(case.topic(), far=far, qos=2, **session) for far in (False, True)]
    old, publisher = case.v3.subscriber(case.topic(), far=True, qos=2, clean=not session), case.client()
    sent = [PROPERTIES, {}, *({name: value} for name, value in PROPERTIES.items()), {"payload_format": 0, "content_type": ""}]
    for properties in sent:
        publisher.publish(case.topic(), b"m", qos, **properties)
    for subscriber in subscribers:
        assert [(m.payload, m.qos, m.properties) for m in (subscriber.message() for _ in sent)] == [(b"m", qos, p) for p in sent]
    assert [old.message().payload for _ in sent] == [b"m"] * len(sent)


@SESSIONS
def test_a_message_from_an_older_client_has_no_properties(case, session):
    subscriber = case.subscriber(case.topic(), far=True, **session)
    for version in ({}, packets.V3_1):
        case.v3.client(**version).publish(case.topic(), b"\5\1\1")
        message = subscriber.message()
        assert (message.payload, message.properties) == (b"\5\1\1", {})


def test_the_payload_format_is_not_validated(case):
    subscriber = case.subscriber(case.topic())
    case.client(far=True).publish(case.topic(), b"\xff", payload_format=1)
    assert subscriber.message().payload == b"\xff"


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_request_and_response_in_a_registry_on_every_transport(case, transport):
    """Section 4.10. The refusals and the DISCONNECT of the server arrive too. [MQTT-4.2-1]"""
    login, name = case.account("device"), case.id()
    refused = case.dial(transport=transport)
    refused.send_connect(name, login=None)
    refused.expect_refused(Code.BAD_USERNAME_OR_PASSWORD)
    device = case.client(name, login=login, transport=transport, topic_alias_maximum=1)
    back_end = case.client(far=True, login=case.account("registry"), transport=transport)
    commands, events = (f"$devices/{login.user}/{kind}/{case.topic()}" for kind in ("commands", "events"))
    device.subscribe(commands)
    back_end.subscribe(events)
    for correlation in (b"\0\1", b"\0\2"):
        back_end.publish(commands, b"request", response_topic=events, correlation_data=correlation)
        request = device.message().properties
        device.publish(request["response_topic"], b"response", correlation_data=request["correlation_data"])
        assert back_end.message().properties == {"correlation_data": correlation}
    assert device.try_publish(commands) == Code.NOT_AUTHORIZED
    back_end.send(b"\x36\0")
    back_end.expect_disconnect(Code.MALFORMED_PACKET)
    case.client(name, far=True, login=login)
    device.expect_disconnect(Code.SESSION_TAKEN_OVER)


@SESSIONS
def test_the_largest_message_is_delivered(case, session):
    """Topic, properties and payload are all at their limits. [MQTT-4.7.3-3]"""
    topic, payload = case.topic().ljust(1_024, "x"), bytes(range(256)) * (BROKER_PAYLOAD // 256)
    properties = {"correlation_data": bytes(65_533)}
    assert len(packets.publish(topic, payload, 1, properties=properties)) <= BROKER_PAYLOAD + OVERHEAD
    subscriber = case.subscriber(topic, far=True, **session)
    case.client().publish(topic, payload, **properties)
    message = subscriber.message()
    assert (message.topic, message.payload, message.properties) == (topic, payload, properties)


@pytest.mark.parametrize("why", REFUSED)
def test_a_refused_publish_gets_a_reason_code(case, why):
    """The connection stays, except at QoS 0, which has no acknowledgement. [MQTT-3.4.2-1] [MQTT-3.5.2-1]"""
    code, login, topic, size, properties = REFUSED[why]
    client = case.client(login=case.account(login))
    for qos in (1, 2):
        assert client.try_publish(topic, bytes(size), qos, **properties) == code
        assert client.response.properties["reason_string"]
    client.publish(topic, bytes(size), 0, **properties)
    client.expect_disconnect(code)


@SESSIONS
@pytest.mark.parametrize("qos", [1, 2])
def test_acknowledgements_keep_their_order_around_a_refusal(case, qos, session):
    """The refused messages are not delivered. [MQTT-4.6.0-2] [MQTT-4.6.0-3]"""
    subscriber, client = case.subscriber(case.topic("#"), far=True, **session), case.client(**session)
    topics = [case.topic(), case.topic().ljust(1_025, "x"), case.topic(), "$SYS/a", case.topic()]
    client.send(*(packets.publish(topic, b"%d" % at, qos, at, properties={}) for at, topic in enumerate(topics, 1)))
    codes = [client.expect_response(PUBACK if qos == 1 else PUBREC, at).codes[0] for at in range(1, 6)]
    assert codes == [0, Code.TOPIC_NAME_INVALID, 0, Code.NOT_AUTHORIZED, 0]
    assert case.payloads(subscriber, case.client()) == [b"1", b"3", b"5"]


@SESSIONS
def test_a_packet_id_is_free_once_its_flow_has_ended(case, session):
    """After PUBACK, after a refusing PUBREC and after PUBCOMP, even with DUP.

    [MQTT-3.3.1-3] [MQTT-4.3.2-2] [MQTT-4.3.2-5] [MQTT-4.3.3-2] [MQTT-4.3.3-9] [MQTT-4.3.3-12]
    """
    subscriber, client = case.subscriber(case.topic(), far=True, qos=2), case.client(**session)
    client.send(packets.publish("$SYS/a", b"refused", 2, 9, properties={}))
    assert client.expect_response(PUBREC, 9).codes == [Code.NOT_AUTHORIZED]
    for qos in (2, 2, 1, 1):
        client.send(packets.publish(case.topic(), b"m", qos, 9, dup=True, properties={}))
        if qos == 2:
            client.complete(9)
        else:
            client.expect_success(PUBACK, 9)
    assert [(m.qos, m.dup) for m in case.heard(subscriber, client)] == [(2, False), (2, False), (1, False), (1, False)]


@pytest.mark.parametrize("topic, code", [("$SYS/a", Code.NOT_AUTHORIZED), ("x" * 1_025, Code.TOPIC_NAME_INVALID)],
                         ids=["permission", "size"])
def test_a_refused_repeat_frees_the_packet_id_of_a_resumed_session(case, topic, code):
    """The client missed the first PUBREC, and sends no PUBREL after the second. [MQTT-4.3.3-9]"""
    name, subscriber = case.id(), case.subscriber(case.topic())
    client = case.client(name, **PERSISTENT)
    assert client.try_publish(case.topic(), b"first", 2) == Code.SUCCESS
    client.disconnect()
    assert subscriber.message().payload == b"first"
    client = case.resume(name)
    assert client.try_publish(topic, b"first", 2, dup=True) == code
    client.send(packets.publish(case.topic(), b"second", 2, 1, properties={}))
    client.complete(1)
    assert case.payloads(subscriber, client) == [b"second"]


@SESSIONS
def test_a_repeated_qos_2_publish_is_delivered_once(case, session):
    """[MQTT-4.3.3-10]"""
    subscriber, client = case.subscriber(case.topic(), far=True), case.client(**session)
    for dup in (False, True, True):
        client.send(packets.publish(case.topic(), b"m", 2, 9, dup=dup, properties=PROPERTIES))
        client.expect_success(PUBREC, 9)
    client.send(packets.answer(PUBREL, 9))
    client.expect_success(PUBCOMP, 9)
    assert case.payloads(subscriber, client) == [b"m"]


@SESSIONS
def test_pubrel_follows_only_a_successful_pubrec(case, session):
    """[MQTT-4.3.3-4] [MQTT-4.6.0-4]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=2, **session), case.client(far=True)
    codes = [Code.SUCCESS, Code.UNSPECIFIED_ERROR, Code.NO_MATCHING_SUBSCRIBERS, Code.QUOTA_EXCEEDED]
    for _ in codes:
        publisher.publish(case.topic(), b"m", 2)
    ids = [subscriber.take_message().packet_id for _ in codes]
    subscriber.send(*(packets.answer(PUBREC, packet_id, code) for packet_id, code in zip(ids, codes, strict=True)))
    subscriber.expect_success(PUBREL, ids[0])
    subscriber.expect_success(PUBREL, ids[2])
    assert case.heard(subscriber, publisher) == []


@pytest.mark.parametrize("session, code", [({}, Code.PACKET_ID_NOT_FOUND), (PERSISTENT, 0)], ids=["clean", "persistent"])
def test_pubrec_and_pubrel_with_an_unknown_packet_id(case, session, code):
    """A persistent session may have completed the flow on an earlier connection. [MQTT-3.6.2-1] [MQTT-3.7.2-1]"""
    client = case.client(**session)
    for sent, response in [(PUBREC, PUBREL), (PUBREL, PUBCOMP)]:
        client.send(packets.answer(sent, 9))
        assert client.expect_response(response, 9).codes == [code]


@SESSIONS
@pytest.mark.parametrize("qos", [1, 2])
def test_messages_keep_their_order_and_get_distinct_packet_ids(case, qos, session):
    """With and without properties in turn. [MQTT-2.2.1-4] [MQTT-4.3.2-1] [MQTT-4.3.3-1] [MQTT-4.6.0-5] [MQTT-4.6.0-6]"""
    subscriber, publisher = case.subscriber(case.topic(), qos=qos, **session), case.client(far=True)
    sent = [(b"%d" % at, {"user": [("n", str(at))]} if at % 3 else {}) for at in range(200)]
    publisher.send(*(packets.publish(case.topic(), payload, qos, at, properties=p) for at, (payload, p) in enumerate(sent, 1)))
    messages = [subscriber.take_message() for _ in sent]
    assert [(m.payload, m.properties) for m in messages] == sent
    assert len({m.packet_id for m in messages}) == len(sent)


@pytest.mark.parametrize("limit", ["request_problem_information", "maximum_packet_size"])
def test_acknowledgements_omit_reason_strings_on_request(case, limit):
    """The client checks each packet against its limit.

    [MQTT-3.1.2-29] [MQTT-3.4.2-2] [MQTT-3.4.2-3] [MQTT-3.5.2-2] [MQTT-3.5.2-3] [MQTT-3.6.2-2] [MQTT-3.6.2-3] [MQTT-3.7.2-2]
    [MQTT-3.7.2-3] [MQTT-3.9.2-1] [MQTT-3.9.2-2] [MQTT-3.11.2-1] [MQTT-3.11.2-2] [MQTT-3.14.2-3] [MQTT-3.14.2-4]
    """
    client = case.client(**{limit: case.client().connack.size if limit == "maximum_packet_size" else 0})
    assert [client.try_publish("$SYS/a", qos=qos) for qos in (1, 2)] == [Code.NOT_AUTHORIZED] * 2
    assert client.subscribe("$SYS/#") == [Code.NOT_AUTHORIZED]
    client.unsubscribe("a")
    for sent, response in [(PUBREC, PUBREL), (PUBREL, PUBCOMP)]:
        client.send(packets.answer(sent, 9))
        assert client.expect_response(response, 9).codes == [Code.PACKET_ID_NOT_FOUND]
    client.publish("$SYS/a", qos=0)
    client.expect_disconnect(Code.NOT_AUTHORIZED)


def test_a_reason_string_is_sent_if_it_just_fits(case):
    """[MQTT-3.4.2-2] [MQTT-3.14.2-3]"""
    def refusal(qos, **fields):
        client = case.client(**fields)
        packet_id = client.publish("$SYS/a", qos=qos, wait=False)
        return client.expect_response(PUBACK, packet_id) if qos else client.expect_disconnect(Code.NOT_AUTHORIZED)

    for qos in (0, 1):
        full = refusal(qos)
        assert refusal(qos, maximum_packet_size=full.size) == full
        assert refusal(qos, maximum_packet_size=full.size - 1).properties == {}
