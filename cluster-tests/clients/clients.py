"""MQTT clients that nobody here wrote against the broker: on their own, each with each, over three nodes.

    MAINSTAY_BIN=... clients.py [client...]

The cases are written once, for sessions of `adapters.py`; clients run side by side. They speak in the broker space of
`mainstay dev`, which is plain MQTT. A client that cannot be had is named and left out. rumqttc has to be compiled,
so it runs only in the long form or when it is named. The cases here run at every protocol
level; `mqtt5.py` has those of MQTT 5, and `defaults.py` those of programs that choose the level themselves.
"""

import itertools
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import defaults
import mqtt5
from adapters import CLIENTS, MESSAGE_SECONDS, VERSIONS, WITHOUT_WEBSOCKET, Broker, Client, Message, Missing, Session
from support.cluster import LONG, Cluster
from support.polling import until

PAYLOADS = {"empty": b"", "text": "21.5 °C".encode(), "100 KB": bytes(range(256)) * 400}


def say(text):
    """In one piece: several threads speak."""
    sys.stdout.write(f"clients: {text}\n")
    sys.stdout.flush()


class Cases:
    """Counts cases; one that fails is told and does not end the others."""

    def __init__(self):
        self.passed, self.failed, self.counting = 0, 0, threading.Lock()

    def run(self, name, case, *arguments):
        try:
            case(*arguments)
        except Exception as error:
            self.fail(name, error)
        else:
            with self.counting:
                self.passed += 1

    def fail(self, name, error):
        with self.counting:
            self.failed += 1
        say(f"FAILED: {name}: {error or type(error).__name__}"[:1500])


def to_itself(client, broker, door, qos):
    """What it publishes comes back as it was, at the QoS that was asked for."""
    topic = f"{client.name}/{door}/{qos}"
    session = Session(client, broker.door(door), broker.login, f"{client.name}-{door}-{qos}", [topic], qos)
    assert (session.code, session.granted) == (0, [qos]), f"CONNACK {session.code}, SUBACK {session.granted}"
    for payload in PAYLOADS.values():
        session.publish(topic, payload, qos)
        session.expect((topic, payload, qos, False))
    session.close()


def wildcards(client, broker):
    """4.7.1: `+` is one level, also an empty one, `#` any number, the parent among them."""
    base = f"{client.name}/wild"
    filters = [f"{base}/+/state", f"{base}/all/#"]
    session = Session(client, broker.door("mqtt"), broker.login, f"{client.name}-wild", filters, 1)
    assert session.granted == [1, 1], f"SUBACK {session.granted}"
    matching = [f"{base}/{rest}" for rest in ("a/state", "/state", "all", "all/", "all/a/b/c")]
    for topic in (f"{base}/state", f"{base}/a/b/state", f"{base}/a/state/b", f"{base}/al", *matching):
        session.publish(topic, b"wild", 1)
    session.expect(*((topic, b"wild", 1, False) for topic in matching))
    session.close()


def retained(client, broker):
    """3.3.1.3: kept for who subscribes later, replaced, and cleared by an empty payload."""
    topic = f"{client.name}/retained"

    def listener(number):
        return Session(client, broker.door("mqtt"), broker.login, f"{client.name}-retained-{number}", [topic], 1)

    first = listener(1)
    for payload in b"old", b"kept":
        first.publish(topic, payload, 1, retain=True)
    first.expect((topic, b"old", 1, False), (topic, b"kept", 1, False))
    second = listener(2)
    second.expect((topic, b"kept", 1, True))
    first.publish(topic, b"", 1, retain=True)
    for session in first, second:
        session.expect((topic, b"", 1, False))
    third = listener(3)
    first.publish(topic, b"live", 1)
    for session in first, second, third:
        session.expect((topic, b"live", 1, False))
        session.close()


def will(client, broker):
    """3.1.2.5: sent when the client dies, at its QoS and kept if it says so; not after DISCONNECT."""
    base, door = f"{client.name}/will", broker.door("mqtt")
    watcher = Session(client, door, broker.login, f"{client.name}-watcher", [f"{base}/#"], 2)
    wills = [{"topic": f"{base}/{qos}", "payload": b"gone", "qos": qos, "retain": qos == 1} for qos in (0, 1, 2)]
    with client.another() as dying:
        for number, one in enumerate(wills):
            Session(dying, door, broker.login, f"{client.name}-will-{number}", [f"{client.name}/dying"], will=one)
        polite = {"topic": f"{base}/polite", "payload": b"never", "qos": 1, "retain": False}
        Session(dying, door, broker.login, f"{client.name}-polite", [f"{client.name}/dying"], will=polite).close()
        if client.name == "mosquitto-v5":
            # On a signal, mosquitto_sub disconnects with reason code 0x04, which asks for the will.
            watcher.expect((polite["topic"], b"never", 1, False))
        dying.kill()
        watcher.expect(*((f"{base}/{qos}", b"gone", qos, False) for qos in (0, 1, 2)))
    watcher.close()
    late = Session(client, door, broker.login, f"{client.name}-late", [f"{base}/#"], 2)
    late.expect((f"{base}/1", b"gone", 1, True))
    late.publish(f"{base}/1", b"", 1, retain=True)
    late.expect((f"{base}/1", b"", 1, False))
    late.close()


def offline(client, broker):
    """3.1.2.4: clean session 0 keeps subscriptions and messages, clean session 1 forgets them."""
    topic, id, door = f"{client.name}/offline", f"{client.name}-offline", broker.door("mqtt")
    session = Session(client, door, broker.login, id, [f"{topic}/#"], 2, clean=False)
    assert session.granted == [2] and not session.present, f"SUBACK {session.granted}, present {session.present}"
    session.close()
    kept = [(f"{topic}/{qos}", f"{qos} {number}".encode(), qos, False) for qos in (1, 2) for number in range(3)]
    other = Session(client, door, broker.login, f"{id}-other", [f"{topic}/end"], 1)
    for name, payload, qos, _ in kept:
        other.publish(name, payload, qos)
    # Without a filter: the session has its own.
    session = Session(client, door, broker.login, id, clean=False)
    # The CONNACK of MQTT 3.1 has no such flag.
    assert session.present in (None, client.version != 3), f"session present is {session.present}"
    session.expect(*kept)
    other.publish(f"{topic}/end", b"still subscribed", 1)
    for one in session, other:
        one.expect((f"{topic}/end", b"still subscribed", 1, False))
    session.close()
    for clean in True, False:
        session = Session(client, door, broker.login, id, clean=clean)
        assert not session.present, f"present with clean session {clean:d}"
        other.publish(f"{topic}/end", b"forgotten", 1)
        other.expect((f"{topic}/end", b"forgotten", 1, False))
        session.close()
    other.close()


def shared(client, broker):
    """4.8.2 of MQTT 5, at every protocol level: each message goes to one member, and a backlog to the first member back."""
    topic, door = f"{client.name}/shared", broker.door("mqtt")

    def member(number, *filters):
        return Session(client, door, broker.login, f"{client.name}-member-{number}", filters, 1, clean=False)

    members = [member(number, f"$share/workers/{topic}") for number in range(2)]
    assert [one.granted for one in members] == [[1], [1]], f"SUBACK {[one.granted for one in members]}"
    publisher = Session(client, door, broker.login, f"{client.name}-shared-publisher")
    sent = [b"%d" % number for number in range(8)]
    for payload in sent:
        publisher.publish(topic, payload, 1)
    until("the members have all messages", lambda: sum(len(one.messages) for one in members) >= len(sent), MESSAGE_SECONDS)
    shares = [one.receive(len(one.messages)) for one in members]
    assert all(shares) and sorted(sum(shares, [])) == [Message(topic, payload, 1, False) for payload in sent], shares
    for one in members:
        one.close()
    publisher.publish(topic, b"backlog", 1)
    back = member(1)
    back.expect((topic, b"backlog", 1, False))
    for one in back, publisher:
        one.close()


def wrong_password(client, broker):
    """3.2.2.3: return code 4 (0x86 in MQTT 5), and the client understands it."""
    login = {**broker.login, "password": "Not-The-Passw0rd"}
    session = Session(client, broker.door("mqtt"), login, f"{client.name}-stranger", ["#"])
    assert session.code == (0x86 if client.version == 5 else 4), f"CONNACK {session.code}"


def alone(cases, client, broker):
    """All that a client does without the others."""
    doors = ["mqtt"] if client.library in WITHOUT_WEBSOCKET else ["mqtt", "ws", "wss"]
    for door, qos in itertools.product(doors, (0, 1, 2)):
        cases.run(f"{client.name} to itself over {door}, QoS {qos}", to_itself, client, broker, door, qos)
    for case in wildcards, retained, will, offline, shared, wrong_password, *mqtt5.cases_of(client):
        cases.run(f"{client.name}, {case.__name__.replace('_', ' ')}", case, client, broker)


def pair(publisher, subscriber, broker, nodes):
    """From one client to another over TLS, at every QoS. Properties arrive if both speak MQTT 5."""
    name = f"{publisher.name}-to-{subscriber.name}"
    topics = [f"pairs/{len(nodes)}/{name}/{qos}" for qos in (0, 1, 2)]
    listening = Session(subscriber, broker.door("mqtts", nodes[-1]), broker.login, f"{name}-sub", topics, 2)
    assert listening.granted == [2, 2, 2], f"SUBACK {listening.granted}"
    speaking = Session(publisher, broker.door("mqtts", nodes[0]), broker.login, f"{name}-pub", [f"{topics[0]}/none"])
    sent = [(topic, payload, qos, False) for qos, topic in enumerate(topics) for payload in PAYLOADS.values()]
    for topic, payload, qos, _ in sent:
        speaking.publish(topic, payload, qos)
    listening.expect(*sent)
    if publisher.version == 5:
        for qos, topic in enumerate(topics):
            speaking.publish(topic, b"{}", qos, properties=mqtt5.PROPERTIES)
        arriving = mqtt5.DELIVERED if subscriber.version == 5 else {}
        listening.expect(*((topic, b"{}", qos, False, arriving) for qos, topic in enumerate(topics)))
    speaking.close()
    listening.close()


def healthy(cluster):
    found = cluster.panics()
    assert not found, found


def ready(names, cases):
    """The clients that can be had, as arguments of `Client`; the others are named."""
    found = []
    for name in names:
        try:
            found.append((name, *CLIENTS[name]()))
        except Missing as why:
            say(f"SKIPPED: {name}: {why}")
        except subprocess.CalledProcessError as error:
            cases.fail(name, error)
    return found


def rounds_of_pairs(clients):
    """Lists of (publisher, subscriber) that can run at once.

    Each client publishes to one client of each protocol level; within 3.1.1, and in the long form, to all of them.
    """
    levels = [[client for client in clients if client.version == version] for version in VERSIONS]
    for publishers, subscribers in itertools.product(filter(None, levels), repeat=2):
        is_complete = LONG or publishers[0].version == subscribers[0].version == 4
        for shift in range(len(subscribers)) if is_complete else [1]:
            yield [(publisher, subscribers[(at + shift) % len(subscribers)]) for at, publisher in enumerate(publishers)]


def main():
    unknown = [name for name in sys.argv[1:] if name not in CLIENTS]
    if unknown:
        sys.exit(f"no client {unknown[0]!r}; there are: {' '.join(CLIENTS)}")
    cases = Cases()
    found = ready(sys.argv[1:] or [name for name in CLIENTS if LONG or name != "rumqttc"], cases)
    begun = time.monotonic()
    with Cluster(1) as one, Cluster(3) as three, ExitStack() as stack, ThreadPoolExecutor(len(CLIENTS)) as pool:
        clients = [stack.enter_context(Client(*client, one.folder, version))
                   for version, libraries in VERSIONS.items() for client in found if client[0] in libraries]
        beside = [pool.submit(cases.run, *case) for case in defaults.cases_of(clients, Broker(one))]
        list(pool.map(lambda client: alone(cases, client, Broker(one)), clients))
        for pairs in rounds_of_pairs(clients):
            together = lambda a, b: cases.run(f"{a.name} to {b.name}", pair, a, b, Broker(one), [0])
            list(pool.map(together, *zip(*pairs)))
        modern = [client for client in clients if client.version == 5]
        asking = lambda a, b: cases.run(f"{a.name} asks {b.name}", mqtt5.request_response, a, b, Broker(three))
        list(pool.map(asking, modern, modern[1:] + modern[:1]))
        nodes = [(number % 3, (number + 1) % 3) for number in range(len(clients))]
        apart = lambda a, b, nodes: cases.run(f"{a.name} on node {nodes[0]} to {b.name} on node {nodes[1]}", pair, a, b,
                                              Broker(three), nodes)
        list(pool.map(apart, clients, clients[1:] + clients[:1], nodes))
        wait(beside)
        for cluster in one, three:
            cases.run("the nodes", healthy, cluster)
    say(f"{time.monotonic() - begun:.1f} s")
    say(f"{cases.passed} passed, {cases.failed} failed")
    return 1 if cases.failed else 0


if __name__ == "__main__":
    sys.exit(main())
