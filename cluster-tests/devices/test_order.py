"""Whether packets take the log or the links changes neither their order nor their count."""

import contextlib
import json
import signal
import socket
import threading
import time

import pytest
from messages import PERSISTENT, numbered, payloads, publish, publish_each, receive
from support import packets
from support.client import WAIT, Client, Closed
from support.client5 import Client5
from support.cluster import LONG
from support.packets import Will
from support.polling import until

# For each of the 8 variants: 3,000 in all, or about 300.
RECONNECTS = 375 if LONG else 38
# A late message can be missed on a busy machine, but none is invented.
QUIET_SECONDS = 0.5
PAUSE_SECONDS = 0.05
# Long enough for another node to commit a claim meanwhile.
CLAIM_SECONDS = 0.3
ONE_PAUSE = threading.Lock()


@contextlib.contextmanager
def paused(site, node, seconds=PAUSE_SECONDS):
    """As a busy machine pauses a node. It then finds data on all its links, and reads them in any order."""
    with ONE_PAUSE:
        site.cluster.signal(node % 3, signal.SIGSTOP)
        try:
            yield
            time.sleep(seconds)
        finally:
            site.cluster.signal(node % 3, signal.SIGCONT)


def subscribers(site, topic, qos):
    """A clean session on each node, and a persistent one."""
    clients = [*(site.connect_back_end(node=node) for node in range(3)), site.connect_back_end(node=1, **PERSISTENT)]
    for client in clients:
        assert client.subscribe(topic, qos=qos) == [qos]
    return clients


def receive_until_quiet(client):
    messages = []
    while client.inbox or client.buffer or client.fill(time.monotonic() + QUIET_SECONDS):
        messages += receive(client, 1)
    return messages


@pytest.mark.parametrize("ending", ["takeover", "closed_first"])
@pytest.mark.parametrize("step", [0, 1], ids=["same_node", "other_node"])
@pytest.mark.parametrize("qos", [0, 1], ids=["qos0", "qos1"])
@pytest.mark.on("three")
def test_a_will_precedes_the_messages_of_the_next_connection(site, qos, step, ending):
    watchers, expected, old = subscribers(site, site.events, qos), [], None
    for number in range(RECONNECTS + 1):
        online, offline = b"online %d" % number, b"offline %d" % number
        if old and ending == "closed_first":
            old.drop()
        # Also the variant with one node visits each, since the leader applies the log first.
        node = number * step + 3 * number // (RECONNECTS + 1)
        device = site.connect_device(node=node, will=Will(site.events, offline, qos))
        device.publish(site.events, online, qos)
        # A takeover may discard what the node has not read.
        device.ping()
        if old:
            old.drop()
        old, expected = device, [*expected, online, offline]
    old.drop()

    seen = [payloads(receive(watcher, len(expected))) for watcher in watchers]
    late = [sum(one.index(b"offline %d" % n) > one.index(b"online %d" % (n + 1)) for n in range(RECONNECTS)) for one in seen]
    assert late == [0] * len(watchers), f"late wills for each subscriber, in {RECONNECTS} reconnects"
    assert seen == [expected] * len(watchers)


@pytest.mark.parametrize("qos", [0, 1], ids=["qos0", "qos1"])
@pytest.mark.on("paused")
def test_a_will_follows_the_messages_of_its_connection(site, qos):
    # Less than a backlog at which QoS 0 is dropped.
    watchers, sent = subscribers(site, site.events, qos)[:3], numbered(450, 2_000)
    burst = [packets.publish(site.events, payload, qos, packet_id) for packet_id, payload in enumerate(sent, 1)]
    for number in range(90 if LONG else 18):
        device = site.connect_device(f"pump-{number}", node=number, will=Will(site.events, b"offline", qos))
        with paused(site, number + 1):
            device.send(*burst)
            # A close with unread PUBACKs would reset the connection, and discard the rest of the burst.
            device.socket.shutdown(socket.SHUT_WR)
        for watcher in watchers:
            seen = payloads(receive(watcher, len(sent) + 1))
            assert seen.index(b"offline") == len(sent), f"the will overtook messages of connection {number}"
            assert seen[:-1] == sent
        device.drop()


@pytest.mark.on("drained", kinds=["broker"])
def test_messages_to_a_draining_node_precede_those_of_the_next_connection(site):
    leader, sent = site.cluster.wait_leader(), numbered(450, 2_000)
    draining, late = (leader + 1) % 3, (leader + 2) % 3
    watcher = site.connect_back_end(node=late)
    assert watcher.subscribe(site.events, qos=0) == [0]
    # The next login needs no password hash then.
    site.connect_device("other", node=leader)
    old, new = site.connect_device(node=draining), site.open(Client, site.device_login, leader)
    with paused(site, late):
        old.send(*(packets.publish(site.events, payload) for payload in sent))
        old.ping()
        site.cluster.signal(draining, signal.SIGTERM)
        old.expect_closed()
        new.send(packets.connect("pump", site.device_login), packets.publish(site.events, b"next"))
        new.fill(time.monotonic() + QUIET_SECONDS)
    assert payloads(receive(watcher, len(sent) + 1)).index(b"next") == len(sent)


@pytest.mark.waits
@pytest.mark.parametrize("late", [-1, 1], ids=["old_node_is_late", "third_node_is_late"])
@pytest.mark.parametrize("client_id", ["pump", "pump-{}"], ids=["same_client_id", "new_client_id"])
@pytest.mark.on("paused", kinds=["registry"])
def test_monitoring_ends_with_online_after_a_reconnect(site, client_id, late):
    monitors = subscribers(site, "$monitoring/+/json", 0)[:3]
    device, reports = site.connect_device(client_id.format(0)), [[] for _ in monitors]

    def all_end_with_online():
        for monitor, states in zip(monitors, reports, strict=True):
            while found := monitor.read(0):
                states.append(json.loads(monitor.read_message(*found).payload)["online"])
        return all(states[-1:] == [True] for states in reports)

    for node in range(1, 61 if LONG else 13):
        old, device = device, site.open(Client, site.device_login, node)
        with paused(site, node + late):
            old.drop()
            device.send(packets.connect(client_id.format(node), site.device_login))
        assert device.expect(packets.CONNACK) == b"\0\0"
        time.sleep(QUIET_SECONDS)
        until(lambda: f"each node's last report is online: {[states[-2:] for states in reports]}", all_end_with_online, WAIT)


# The pause must outlast the 2 s for which a release waits, and end before the links break after 3 s.
@pytest.mark.long
@pytest.mark.waits
@pytest.mark.on("paused", kinds=["registry"])
def test_monitoring_ends_with_online_if_a_report_of_the_old_node_arrives_last(site):
    """A device that has had two connections is reported once more after its release. Two such devices swap their nodes."""
    leader = site.cluster.wait_leader()
    nodes, logins = (leader, leader + 1), [site.device_login, site.device()]
    near, late = (site.connect_back_end(node=node) for node in (leader, leader + 2))
    last = {near: {}, late: {}}

    def connect(login, client_id, node):
        client = site.open(Client, login, node)
        client.connect(client_id)
        return client

    def have_ended_with(monitor, *states):
        while found := monitor.read(0):
            message = monitor.read_message(*found)
            last[monitor].setdefault(message.topic, []).append(json.loads(message.payload)["online"])
        return [tuple(seen[-len(states):]) for seen in last[monitor].values()] == [states] * len(logins)

    old = [connect(login, "first", node) for login, node in zip(logins, nodes, strict=True)]
    # On the other node, so that no password hash lengthens the pause.
    for login, node in zip(logins, reversed(nodes), strict=True):
        connect(login, "second", node).disconnect()
    for monitor in last:
        assert monitor.subscribe("$monitoring/+/json", qos=0) == [0]
    with paused(site, leader + 2):
        for device in old:
            device.drop()
        until(lambda: f"both releases are reported: {last[near]}", lambda: have_ended_with(near, False, False), WAIT)
        for login, node in zip(logins, reversed(nodes), strict=True):
            connect(login, "third", node)
    time.sleep(QUIET_SECONDS)
    until(lambda: f"the last reports are online: {last[late]}", lambda: have_ended_with(late, True), WAIT)


def assert_newest_comes_last(device, newest):
    """`newest` has the last value of each topic. No value may follow a newer one."""
    values = {}

    def check(messages):
        for message in messages:
            assert int(message.payload) >= values.get(message.topic, 0), f"{message} follows {values[message.topic]}"
            values[message.topic] = int(message.payload)

    while values != newest:
        check(receive(device, 1))
    check(receive_until_quiet(device))


@pytest.mark.parametrize("qos", [0, 1], ids=["qos0", "qos1"])
@pytest.mark.parametrize("clean", [True, False], ids=["clean", "persistent"])
@pytest.mark.on("three", "small_queues")
def test_the_newest_retained_value_comes_last(site, clean, qos):
    """The topics exceed a window and a small queue. Some change during the SUBSCRIBE, and again before the client reads."""
    back_end, topics = site.connect_back_end(), [f"{site.config}/{number:04}" for number in range(1_200)]
    publish_each(back_end, ((topic, b"0") for topic in topics), retain=True)
    changing, device = topics[::40], site.connect_device(node=1, clean=clean)

    def changes(*values):
        return [(topic, b"%d" % value) for value in values for topic in changing]

    racing = site.connect_back_end(node=2)
    ids = [racing.publish(*change, retain=True, wait=False) for change in changes(1, 2, 3)]
    device.send(packets.subscribe(1, (f"{site.config}/#", qos)))
    ids += [racing.publish(*change, retain=True, wait=False) for change in changes(4, 5, 6)]
    for packet_id in ids:
        racing.expect_id(packets.PUBACK, packet_id)
    assert list(device.expect_id(packets.SUBACK, 1)) == [qos]
    publish_each(racing, changes(7), retain=True)
    assert_newest_comes_last(device, dict.fromkeys(topics, 0) | dict.fromkeys(changing, 7))


def test_a_retained_value_at_qos_0_waits_for_an_unsent_message_on_its_topic_and_delays_no_other(site):
    back_end, device = site.connect_back_end(), site.connect_device5(**PERSISTENT, receive_maximum=1)
    assert device.subscribe(site.commands, site.config) == [1, 1]
    publish(back_end, site.config, [b"first", b"older"], retain=True)
    first = device.take_message()
    back_end.publish(site.config, b"newest", 0, retain=True)
    back_end.publish(site.commands, b"other topic", 0)
    assert device.message().payload == b"other topic"
    device.answer(first)
    assert payloads(receive(device, 2)) == [b"older", b"newest"]


@pytest.mark.on("small_queues")
def test_a_value_that_is_retained_while_a_subscription_gets_the_others_arrives_once(site):
    back_end, topics = site.connect_back_end(), [f"{site.config}/{number:04}" for number in range(1_200)]
    # Its copy would come after the first windows, and before the last topic.
    new = topics[-2]
    publish_each(back_end, ((topic, b"stored") for topic in topics if topic != new), retain=True)
    device = site.connect_device5(**PERSISTENT, receive_maximum=20)
    assert device.subscribe(f"{site.config}/#", qos=2) == [2]
    back_end.publish(new, b"once", 2, retain=True)
    messages = receive(device, len(topics))
    assert payloads(message for message in messages if message.topic == new) == [b"once"]
    assert sorted(message.topic for message in messages) == topics


@pytest.mark.parametrize("clean", [True, False], ids=["clean", "persistent"])
@pytest.mark.on("one", "three")
def test_a_burst_of_short_connections_loses_no_message_and_retains_the_last(site, clean):
    watcher, sent = site.connect_back_end(), numbered(300)
    assert watcher.subscribe(site.state, qos=0) == [0]
    connect = packets.connect("pump", site.device_login, clean)
    for node, payload in enumerate(sent):
        device = site.open(Client, site.device_login, node)
        device.send(connect, packets.publish(site.state, payload, retain=True), packets.BYE)
        device.drop()
    assert sorted(payloads(receive(watcher, len(sent)))) == sorted(sent)
    reader = site.connect_back_end()
    assert reader.subscribe(site.state) == [1]
    assert reader.message().payload == sent[-1]


@pytest.mark.waits
@pytest.mark.on("paused")
def test_a_connection_that_is_accepted_before_its_connect_replaces_no_later_value(site):
    def send_and_close(device, payload):
        device.send(packets.connect("pump", site.device_login), packets.publish(site.state, payload, retain=True), packets.BYE)
        device.drop()

    watcher = site.connect_back_end()
    assert watcher.subscribe(site.state, qos=0) == [0]
    earlier = site.open(Client, site.device_login)
    # It follows the earlier connection through the backlog.
    site.connect_device("other")
    with paused(site, 0):
        send_and_close(earlier, b"old")
        time.sleep(PAUSE_SECONDS)
        send_and_close(site.open(Client, site.device_login), b"new")
    receive(watcher, 2)
    reader = site.connect_back_end()
    assert reader.subscribe(site.state) == [1]
    assert reader.message().payload == b"new"


@pytest.mark.on("one", "three")
def test_a_publish_behind_a_connect_counts_if_the_client_returns_before_its_connack(site):
    watcher, device, sent = site.connect_back_end(), site.connect_device(clean=False), numbered(40)
    assert watcher.subscribe(site.events, qos=0) == [0]
    assert device.subscribe(site.commands) == [1]
    for number, payload in enumerate(sent):
        device.disconnect()
        # Its socket stays open, as on a dead link.
        abandoned = site.open(Client, site.device_login)
        abandoned.send(packets.connect("pump", site.device_login, False), packets.publish(site.events, payload))
        time.sleep(number / 10_000)
        device = site.connect_device(node=number, clean=False)
    assert sorted(payloads(receive(watcher, len(sent)))) == sorted(sent)


@pytest.mark.parametrize("clean", [False, True], ids=["persistent", "clean"])
@pytest.mark.on("three", kinds=["broker"])
def test_the_later_of_two_pipelined_subscribes_decides(site, clean):
    """Many at once, so that the first one waits for the next read index."""
    back_end = site.connect_back_end()
    for turn in range(9):
        devices = {topic: site.connect_device(topic, turn, clean=clean) for topic in (f"t/{turn}/{n}" for n in range(20))}
        for topic, device in devices.items():
            assert device.subscribe(topic) == [1]
        for topic, device in devices.items():
            # In a clean session, only a new filter needs a log entry.
            new = [(f"{topic}/new", 0)] if clean else []
            device.send(packets.subscribe(101, (topic, 1)), packets.subscribe(102, (topic, 0), *new))
        for topic, device in devices.items():
            assert [packets.read_number(device.expect(packets.SUBACK)) for _ in range(2)] == [101, 102]
            back_end.publish(topic, b"once")
            assert device.message().qos == 0
            device.disconnect()


@pytest.mark.on("three", kinds=["broker"])
def test_an_overtaken_connect_is_refused_or_told_that_its_session_is_present(site):
    site.leave_session(site.commands)
    for node in range(3):
        site.connect_device("other", node)
    connect = packets.connect("pump", site.device_login, False)
    for _ in range(40):
        devices = [site.open(Client, site.device_login, node) for node in range(6)]
        for device in devices:
            device.send(connect)
        for device in devices:
            with contextlib.suppress(Closed):
                assert device.expect(packets.CONNACK) != b"\0\0"
        for device in devices:
            device.drop()


def wait_leader(site):
    """Also logs in there once, so that the device's next login needs no password hash."""
    leader = site.cluster.wait_leader()
    site.connect_device("other", leader)
    return leader


@pytest.mark.waits
@pytest.mark.on("paused", kinds=["broker"])
def test_a_disconnect_ends_its_session_however_soon_the_client_reconnects(site):
    leader = wait_leader(site)
    old = site.connect_device5(node=leader + 1, **PERSISTENT)
    assert old.subscribe(site.commands) == [1]
    new = site.open(Client5, site.device_login, leader)
    with paused(site, leader + 1, CLAIM_SECONDS):
        old.send(packets.disconnect(0, {"session_expiry": 0}))
        new.send_connect("pump", **PERSISTENT)
    new.expect(packets.CONNACK)
    assert (new.response.head, new.response.codes) == (0, [0])

    # The new session is persistent, and has only its own subscription.
    assert new.subscribe(site.config) == [1]
    new.disconnect()
    back_end = site.connect_back_end()
    back_end.publish(site.commands, b"for the ended session")
    back_end.publish(site.config, b"kept")
    assert site.connect_device5(**PERSISTENT).message().payload == b"kept"


@pytest.mark.waits
@pytest.mark.parametrize("is_member", [False, True], ids=["alone", "member"])
@pytest.mark.on("paused", kinds=["broker"])
def test_the_last_changes_of_subscriptions_count_however_soon_the_client_reconnects(site, is_member):
    leader = wait_leader(site)
    old = site.connect_device(node=leader + 1, clean=False)
    ended = "$share/g/ended" if is_member else "ended"
    assert old.subscribe("end", "lowered", ended) == [1, 1, 1]
    new = site.open(Client, site.device_login, leader)
    last = packets.unsubscribe(1, ended), packets.subscribe(2, ("added", 0), ("lowered", 0), ("$share/g/joined", 0))
    with paused(site, leader + 1, CLAIM_SECONDS):
        old.send(*last, packets.BYE)
        new.send(packets.connect("pump", site.device_login, False))
    assert new.expect(packets.CONNACK) == b"\1\0"
    # The node reads a PUBLISH only when the connection's subscriptions are in effect.
    new.publish("ready")
    back_end = site.connect_back_end(node=leader)
    for topic in "ended", "added", "lowered", "joined":
        back_end.publish(topic, topic)
    messages = receive(new, 3)
    assert sorted((message.topic, message.qos) for message in messages) == [("added", 0), ("joined", 0), ("lowered", 0)]
    back_end.publish("end", b"end")
    assert payloads(receive(new, 1)) == [b"end"]
