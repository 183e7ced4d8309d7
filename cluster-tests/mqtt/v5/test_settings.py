"""The settings that affect MQTT 5, the reason codes of quotas and of a node's state, and the metrics of drops."""

import signal
import time

import pytest

from case import WAIT
from case5 import OVERHEAD, PERSISTENT, SESSIONS
from support import packets
from support.admin import counted, number_of
from support.client5 import Code
from support.polling import until


@pytest.mark.own_cluster("one", login_mqtt5="false")
def test_mqtt_5_can_be_turned_off(case):
    """A client is refused as by a 3.1.1 server, so it can fall back. The device's log says why."""
    login = case.account("device")
    client = case.v3.dial()
    client.send(packets.connect(case.id(), login, properties={"session_expiry": 60}))
    client.expect_refused(1)
    assert len(case.logged(login, "MQTT 5")) == 1
    for version in ({}, packets.V3_1, {"level": 4 | packets.BRIDGE}):
        case.v3.client(**version).ping()


@pytest.mark.own_cluster("one", "n0", limits_max_keep_alive_seconds=2)
def test_server_keep_alive_replaces_a_longer_or_disabled_one(case):
    """It does not apply to 3.1.1. [MQTT-3.1.2-21] [MQTT-3.2.2-21]"""
    old, begun = case.v3.client(keep_alive=0), time.monotonic()
    clients = [case.client(keep_alive=seconds) for seconds in (0, 600, 2, 1)]
    assert [client.connack.properties.get("server_keep_alive") for client in clients] == [2, 2, None, None]
    for client in clients:
        client.expect_disconnect(Code.KEEP_ALIVE_TIMEOUT)
        assert time.monotonic() - begun >= 3
    old.ping()


@pytest.mark.own_cluster("one", limits_send_window=10)
def test_the_smaller_of_send_window_and_receive_maximum_applies(case):
    """Devices keep their window."""
    device, back_end = case.account("device"), case.account("registry")
    commands, events = (f"$devices/{device.user}/{kind}" for kind in ("commands", "events"))
    for subscriber, topic, source, window in [
        (case.client(), "a", case.login, 10),
        (case.client(receive_maximum=11, **PERSISTENT), "b", case.login, 10),
        (case.client(receive_maximum=9), "c", case.login, 9),
        (case.v3.client(login=back_end, clean=False), events, device, 10),
        (case.client(login=device), commands, back_end, 128),
    ]:
        subscriber.subscribe(topic)
        publisher = case.client(login=source)
        for _ in range(window + 2):
            publisher.publish(topic, b"m")
        for _ in range(window):
            subscriber.take_message()
        subscriber.expect_quiet()


@pytest.mark.parametrize("name", ["broker", "device"])
@pytest.mark.own_cluster("one", limits_max_payload_bytes=500_000)
def test_a_configured_payload_limit_applies_to_brokers_and_registries(case, name):
    client, topic = case.client(login=case.account(name)), "a" if name == "broker" else "$me/device/events"
    assert client.connack.properties["maximum_packet_size"] == 500_000 + OVERHEAD
    assert [client.try_publish(topic, bytes(size)) for size in (500_000, 500_001)] == [0, Code.QUOTA_EXCEEDED]


@pytest.mark.own_cluster("one", limits_session_expiry_seconds=90, limits_session_subscriptions=2, limits_device_sessions=1,
                         limits_device_connections=2)
def test_quotas_on_sessions_and_subscriptions(case):
    assert case.client(session_expiry=91).connack.properties["session_expiry"] == 90
    for session in ({}, PERSISTENT):
        client = case.client(**session)
        assert client.subscribe("a", "b", "c") + client.subscribe("a") == [1, 1, Code.QUOTA_EXCEEDED, 1]
    device = case.account("device")
    for fields in (PERSISTENT, {}):
        case.client(login=device, **fields)
        client = case.dial(login=device)
        client.send_connect(case.id(), **fields)
        client.expect_refused(Code.QUOTA_EXCEEDED)


@pytest.mark.own_cluster("one", login_max_held_bytes=73_728)
def test_a_connect_that_cannot_be_buffered_is_told_that_the_server_is_busy(case):
    large = packets.connect(case.id(), case.login, will=packets.Will("a", bytes(60_000)), properties={})
    clients = [case.dial(), case.dial()]
    for client in clients:
        client.send(large[:-1])
    refused = until("one client is refused", lambda: [one for one in clients if one.fill(time.monotonic())], WAIT)
    refused[0].expect_refused(Code.SERVER_BUSY)


@pytest.mark.own_cluster("one", "n0", limits_space_retained_topics=1)
def test_expired_retained_messages_free_their_quota_without_a_subscriber(case):
    """As reported in https://github.com/eclipse-mosquitto/mosquitto/issues/3221."""
    client = case.client()
    client.publish("a", b"m", retain=True)
    for session in ({}, PERSISTENT):
        publisher = case.client(**session)
        assert [publisher.try_publish("b", b"m", qos, retain=True) for qos in (1, 2)] == [Code.QUOTA_EXCEEDED] * 2
    # The refused QoS 2 message has left its packet ID free.
    subscriber = case.subscriber("c", far=True)
    publisher.send(packets.publish("c", b"new", 2, 2, properties={}))
    publisher.complete(2)
    assert case.payloads(subscriber, publisher) == [b"new"]
    client.publish("b", b"m", 0, retain=True)
    case.wait_for_drops("quota", 1)
    # The gauge is sampled once a second, so its first 0 must not be taken for the removal.
    for node in case.cluster.nodes:
        until("the message is counted", lambda node=node: number_of(node, "mainstay_retained_messages") == 1, WAIT, 0.1)
    client.publish("a", b"m", retain=True, message_expiry=1)
    for node in case.cluster.nodes:
        until("the message is removed", lambda node=node: number_of(node, "mainstay_retained_messages") == 0, WAIT, 0.1)
    client.publish("b", b"m", retain=True)


@pytest.mark.own_cluster("one", limits_space_retained_topics=1)
def test_a_repeat_of_an_accepted_qos_2_message_is_not_refused_for_the_retained_quota(case):
    name, subscriber, other = case.id(), case.subscriber("a"), case.client()
    client = case.client(name, **PERSISTENT)
    assert client.try_publish("a", b"first", 2, retain=True) == Code.SUCCESS
    client.disconnect()
    other.publish("a", b"", retain=True)
    other.publish("b", b"m", retain=True)
    client = case.resume(name)
    client.publish("a", b"first", 2, retain=True, dup=True)
    client.send(packets.publish("a", b"second", 2, 1, properties={}))
    client.complete(1)
    assert case.payloads(subscriber, client) == [b"first", b"", b"second"]


@pytest.mark.own_cluster("one", limits_max_payload_bytes=1_000, limits_space_bytes_per_second=100_000)
def test_refused_messages_count_towards_the_rate_limit(case):
    """The first four exceed the burst by 1.4 s."""
    client, begun = case.client(), time.monotonic()
    assert [client.try_publish("a", bytes(60_000)) for _ in range(5)] == [Code.QUOTA_EXCEEDED] * 5
    assert time.monotonic() - begun >= 1
    until("the pauses are counted", lambda: counted(case.cluster.nodes[0], "mainstay_rate_limited_total", "scope"), WAIT, 0.1)


@pytest.mark.own_cluster("one", limits_session_queue_messages=1_000)
def test_a_full_queue_does_not_hold_its_own_publisher_under_no_local(case):
    login = case.space(labels={"mainstay-full-queue": "hold"})
    client, other = case.client(login=login, receive_maximum=1, **PERSISTENT), case.client(login=login)
    client.subscribe("a", qos=1 | packets.NO_LOCAL)
    for packet_id in [other.publish("a", b"m", wait=False) for _ in range(1_000)]:
        other.expect_success(packets.PUBACK, packet_id)
    held = other.publish("a", b"held", wait=False)
    client.publish("a", b"own")
    other.expect_quiet()
    assert len(client.until(b"held")) == 1_000
    other.expect_success(packets.PUBACK, held)


@pytest.mark.own_cluster("one", limits_space_retained_bytes=1_048_576)
def test_properties_count_towards_byte_quotas(case):
    case.offline("a/+")
    client, node = case.client(), case.cluster.nodes[0]
    codes = [client.try_publish(f"a/{number}", b"m", retain=True, correlation_data=bytes(60_000)) for number in range(18)]
    assert codes == [0] * 17 + [Code.QUOTA_EXCEEDED]
    until("the queue counts them", lambda: number_of(node, "mainstay_queued_bytes") >= 17 * 60_000, WAIT, 0.1)


@SESSIONS
@pytest.mark.own_cluster("one")
def test_skipped_messages_are_counted(case, session):
    subscriber, publisher = case.subscriber("a", receive_maximum=1, maximum_packet_size=100, **session), case.client()
    publisher.publish("a", b"first")
    first = subscriber.take_message()
    for qos in (0, 1):
        publisher.publish("a", bytes(200), qos)
    publisher.publish("a", b"m", message_expiry=1)
    case.outlast(1)
    subscriber.answer(first)
    assert case.heard(subscriber, publisher) == []
    case.wait_for_drops("too_large", 2)
    case.wait_for_drops("expired", 1)


@pytest.mark.slow
@pytest.mark.own_cluster("one", limits_session_queue_messages=1_000)
def test_a_publisher_held_by_its_own_full_queue_is_told_that_the_server_is_busy(case):
    """It gets no refusal for its messages, so it sends them again."""
    client = case.client(login=case.space(labels={"mainstay-full-queue": "hold"}), **PERSISTENT)
    client.subscribe("a")
    for packet_id in [client.publish("a", b"m", wait=False) for _ in range(1_000)]:
        client.expect_success(packets.PUBACK, packet_id)
    # Enough that the server pauses it, and then that its buffer fills.
    payloads = [b"m"] * 1_100 + [bytes(100_000)] * 11
    client.send(*(packets.publish("a", payload, 1, packet_id, properties={}) for packet_id, payload in enumerate(payloads, 1)))
    client.expect_disconnect(Code.SERVER_BUSY)


@pytest.mark.own_cluster("one")
def test_a_shutdown_sends_server_shutting_down(case):
    clients, old = [case.client(), case.client(transport="wss", **PERSISTENT)], case.v3.client()
    case.cluster.signal(0, signal.SIGTERM)
    for client in clients:
        assert "server_reference" not in client.expect_disconnect(Code.SERVER_SHUTTING_DOWN).properties
    old.expect_closed()


@pytest.mark.own_cluster("n0", drain_server_reference="other.example.org:8883")
def test_rebalance_and_drain_send_use_another_server(case):
    """Only a drain names the other server. A Server Reference that does not fit is omitted."""
    clients = [case.client() for _ in range(30)]
    case.cluster.local("cluster", "rebalance", "--rate", "1000")
    moved = until("a client is moved", lambda: [one for one in clients if one.fill(time.monotonic())], WAIT)
    assert "server_reference" not in moved[0].expect_disconnect(Code.USE_ANOTHER_SERVER).properties
    client, limited = case.client(far=True), case.client(far=True, maximum_packet_size=clients[0].connack.size)
    case.cluster.signal(case.far, signal.SIGTERM)
    assert client.expect_disconnect(Code.USE_ANOTHER_SERVER).properties["server_reference"] == "other.example.org:8883"
    assert limited.expect_disconnect(Code.USE_ANOTHER_SERVER).properties == {}


@pytest.mark.slow
@pytest.mark.own_cluster("n0")
def test_a_node_without_a_quorum_closes_silently_and_refuses_clients(case):
    connected = case.client()
    for node in (1, 2):
        case.cluster.end_node(node, signal.SIGKILL)
    connected.expect_closed()
    client = case.dial()
    client.send_connect(case.id())
    client.expect_refused(Code.SERVER_UNAVAILABLE)


@pytest.mark.own_cluster("one")
def test_connections_are_counted_by_protocol_version(case):
    def connections():
        return counted(case.cluster.nodes[0], "mainstay_connections", "protocol")

    leaving, *_staying = case.client(), case.client(), case.v3.client(), case.v3.client(**packets.V3_1)
    assert connections() == {"5": 2, "3.1.1": 1, "3.1": 1}
    leaving.disconnect()
    until("it is counted out", lambda: connections() == {"5": 1, "3.1.1": 1, "3.1": 1}, WAIT, 0.1)
