"""The cases of `clients.py` that need MQTT 5. Section numbers are those of its standard."""

import time
from dataclasses import dataclass

from adapters import KEPT_SECONDS, MESSAGE_SECONDS, Session


@dataclass(frozen=True, eq=False)
class Between:
    """Equal to any number in a range."""

    least: int
    most: int

    def __eq__(self, other):
        return isinstance(other, int) and self.least <= other <= self.most


PROPERTIES = {
    "payload_format": 1,
    "expiry": 600,
    "content_type": "application/json",
    "response_topic": "replies/pump-1",
    "correlation": "request-17",
    # Not sorted, and with a repeated name.
    "user": [["zone", "west"], ["zone", "east"], ["area", "Küche"]],
}
DELIVERED = {**PROPERTIES, "expiry": Between(600 - 4 * MESSAGE_SECONDS, 600)}
NOT_AUTHORIZED, SESSION_TAKEN_OVER = 0x87, 0x8E


def opener(client, broker, case):
    """The topic of a case, and a function that opens its sessions, in this process of the client or in another."""

    def session(role, *arguments, process=client, **options):
        return Session(process, broker.door("mqtt"), broker.login, f"{client.name}-{case}-{role}", *arguments, **options)

    return f"{client.name}/{case}", session


def will_of(topic, **properties):
    return {"topic": topic, "payload": b"gone", "qos": 1, "retain": False, "properties": properties}


def stored_properties(client, broker):
    """3.3.2.3: a retained message and a queued one keep their properties."""
    topic, session = opener(client, broker, "stored")
    session("away", [topic], 1, clean=False).close()
    publisher = session("publisher")
    publisher.publish(topic, b"{}", 1, retain=True, properties=PROPERTIES)
    for reader, retain in (session("away", clean=False), False), (session("late", [topic], 1), True):
        reader.expect((topic, b"{}", 1, retain, DELIVERED))
        reader.close()
    publisher.publish(topic, b"", 1, retain=True)
    publisher.close()


def expiry(client, broker):
    """3.1.2.11.2, 3.3.2.3.3: sessions and queued messages expire. The end of a session publishes its delayed will."""
    topic, session = opener(client, broker, "expiry")
    watcher = session("watcher", [f"{topic}/will"], 1)
    session("kept", [topic], 1, clean=False).close()
    with client.another() as dying:
        will = will_of(f"{topic}/will", delay=KEPT_SECONDS)
        session("brief", [topic], 1, clean=False, expiry=2, will=will, process=dying)
        watcher.publish(topic, b"stale", 1, properties={"expiry": 1})
        watcher.publish(topic, b"fresh", 1, properties={"expiry": 600})
    watcher.expect((f"{topic}/will", b"gone", 1, False))
    kept, brief = session("kept", clean=False), session("brief", clean=False, expiry=1)
    assert kept.present is not False and not brief.present, f"present: {kept.present} and {brief.present}"
    watcher.publish(topic, b"last", 1)
    kept.expect((topic, b"fresh", 1, False, {"expiry": Between(DELIVERED["expiry"].least, 599)}), (topic, b"last", 1, False))
    for one in watcher, kept, brief:
        one.close()


def will_delay(client, broker):
    """3.1.3.2: a will comes after its delay and with its properties, unless the session is resumed first."""
    topic, session = opener(client, broker, "delay")
    watcher = session("watcher", [f"{topic}/#"], 1)
    with client.another() as dying:
        session("lost", clean=False, will=will_of(f"{topic}/lost", delay=1, **PROPERTIES), process=dying)
        session("back", clean=False, will=will_of(f"{topic}/back", delay=KEPT_SECONDS), process=dying)
        killed = time.monotonic()
    watcher.expect((f"{topic}/lost", b"gone", 1, False, DELIVERED))
    assert (waited := time.monotonic() - killed) >= 1, f"the will came after {waited:.3f} s"
    # The clean start ends the session, which would publish a will that the resumption had left.
    for clean in False, True:
        session("back", clean=clean).close()
    watcher.publish(f"{topic}/last", b"last", 1)
    watcher.expect((f"{topic}/last", b"last", 1, False))
    watcher.close()


def reason_codes(client, broker):
    """2.4: the client shows why a filter or a message was refused, and why it was disconnected."""
    topic, session = opener(client, broker, "reasons")
    first = session("one", [topic, "$SYS/#"], 1)
    assert first.granted == [1, NOT_AUTHORIZED], f"SUBACK {first.granted}"
    first.publish("$SYS/forbidden", b"refused", 1, refused=NOT_AUTHORIZED)
    first.publish(topic, b"still connected", 1)
    first.expect((topic, b"still connected", 1, False))
    second = session("one")
    assert (code := first.disconnects.get(timeout=MESSAGE_SECONDS)) == SESSION_TAKEN_OVER, f"DISCONNECT {code}"
    second.close()


def assigned_id(client, broker):
    """3.2.2.3.7: each client without an ID is given its own."""
    sessions = [Session(client, broker.door("mqtt"), broker.login, "") for _ in range(2)]
    ids = {session.assigned for session in sessions}
    assert len(ids) == 2 and all(ids), f"assigned {ids}"
    for session in sessions:
        session.close()


def retain_as_published(client, broker):
    """3.8.3.1: a live message keeps its RETAIN flag."""
    topic, session = opener(client, broker, "as-published")
    reader = session("reader", [topic], 1, options={"retain_as_published": True})
    for payload, retain in (b"kept", True), (b"live", False), (b"", True):
        reader.publish(topic, payload, 1, retain)
        reader.expect((topic, payload, 1, retain))
    reader.close()


def subscription_id(client, broker):
    """3.8.2.1.2: a message names the subscription that it matched."""
    topic, session = opener(client, broker, "identifier")
    reader = session("reader", [topic], 1, options={"id": 70_000})
    reader.publish(topic, b"{}", 1, properties=PROPERTIES)
    reader.expect((topic, b"{}", 1, False, {**DELIVERED, "subscription_ids": [70_000]}))
    reader.close()


def no_local_and_retain_handling(client, broker):
    """3.8.3.1: neither the retained message nor the client's own comes before that of another client."""
    topic, session = opener(client, broker, "options")
    other = session("other")
    other.publish(topic, b"retained", 1, retain=True)
    reader = session("reader", [topic], 1, options={"no_local": True, "retain_handling": 2})
    reader.publish(topic, b"own", 1)
    other.publish(topic, b"", 1, retain=True)
    reader.expect((topic, b"", 1, False))
    for one in reader, other:
        one.close()


def topic_aliases(client, broker):
    """3.3.2.3.4: topics arrive unchanged when both sides use aliases, and there are more topics than the client has aliases."""
    topic, session = opener(client, broker, "aliases")
    reader = session("reader", [f"{topic}/#"], 1, aliases=True)
    sent = [(f"{topic}/{number % 4}", str(number).encode(), 1, False) for number in range(12)]
    for message in sent:
        reader.publish(*message)
    reader.expect(*sent)
    reader.close()


def request_response(requester, responder, broker):
    """4.10: the responder, on another node, learns from the request alone where to reply."""
    name = f"{requester.name}-asks-{responder.name}"
    serving = Session(responder, broker.door("mqtt", 1), broker.login, f"{name}-server", [f"{name}/requests"], 1)
    asking = Session(requester, broker.door("mqtt", 2), broker.login, f"{name}-client", [f"{name}/replies"], 1)
    asking.publish(f"{name}/requests", b"ping", 1, properties={"response_topic": f"{name}/replies", "correlation": name})
    (request,) = serving.receive(1)
    reply_to, correlation = request.properties["response_topic"], request.properties["correlation"]
    serving.publish(reply_to, b"pong", 1, properties={"correlation": correlation})
    asking.expect((f"{name}/replies", b"pong", 1, False, {"correlation": name}))
    for session in serving, asking:
        session.close()


# The libraries that have no interface for a feature.
WITHOUT = {
    subscription_id: ("hivemq",),
    no_local_and_retain_handling: ("mosquitto",),
    topic_aliases: ("mosquitto", "paho-mqtt", "rumqttc"),
}


def cases_of(client):
    """The cases that a client runs alone."""
    cases = [stored_properties, expiry, will_delay, reason_codes, assigned_id, retain_as_published, *WITHOUT]
    return [case for case in cases if client.version == 5 and client.library not in WITHOUT.get(case, ())]
