"""Rules on three nodes. Every check follows the API's response at once, on other nodes than the one that was asked."""

import os
import signal

import pytest
from support import admin, packets
from support.client5 import Code
from support.cluster import Cluster
from support.packets import PUBACK, PUBCOMP, PUBREL, Will
from support.polling import until
from support.spaces import Space, unique

GRANTED, REFUSED = [1], [0x80]
IGNORE = {"mainstay-on-denied": "ignore"}

pytestmark = pytest.mark.spaces_on_three_nodes


def rules(*texts):
    return [word for text in texts for word in ("--rule", text)]


def set_rules(space, name, *texts):
    space.cli("user", "update", name, *rules(*texts))


def delivered(publisher, subscriber, *topics, last="end"):
    """Publishes to each topic and then to `last`, which must be readable; returns the topics that arrived before it."""
    marker = unique("marker")
    for topic in topics:
        publisher.publish(topic, b"x")
    publisher.publish(last, marker)
    *before, final = subscriber.receive_until(marker)
    assert final.payload == marker.encode()
    return [message.topic for message in before]


def may_publish(space, login, topic, client_id=None):
    return space.client5(login, client_id, node=1).try_publish(topic) == Code.SUCCESS


def test_the_first_matching_rule_decides_and_own_rules_precede_roles(broker):
    broker.cli("role", "set", "plant", *rules("deny all plant/secret/#", "allow all plant/#"))
    user = broker.user("u", "--role", "plant", *rules("allow publish plant/secret/mine"))
    topics = ["plant", "plant/a", "plant/secret/mine", "plant/secret/other", "other"]
    assert [topic for topic in topics if may_publish(broker, user, topic)] == ["plant", "plant/a", "plant/secret/mine"]
    reader = broker.client(user, node=2)
    assert reader.subscribe("#", "plant/secret/#", "other") == [1, 0x80, 0x80]
    assert delivered(broker.client(broker.own), reader, *topics, last="plant/end") == ["plant", "plant/a"]


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_denied_publish_is_not_acknowledged(broker, qos):
    user, reader = broker.user("u", "--role", "readonly"), broker.client(broker.own)
    reader.subscribe("#")
    client = broker.client(user, node=1)
    client.publish("a", b"x", qos, retain=True, wait=False)
    assert client.wait_closed(10) and not client.seen
    assert delivered(broker.client(broker.own), reader) == []


def test_a_broker_that_ignores_denied_publishes_acknowledges_counts_and_logs_them(three_nodes):
    with Space(three_nodes, labels=IGNORE) as broker:
        user, reader = broker.user("u", *rules("allow publish end")), broker.client(broker.own)
        reader.subscribe("#")
        before = admin.counted(three_nodes.nodes[1], "mainstay_authorization_denied_total", "action")["publish"]
        client = broker.client(user, node=1)
        assert client.subscribe("nothing/#") == GRANTED
        for qos in (0, 1, 2):
            client.publish("denied", b"x", qos, retain=True)
        assert delivered(client, reader) == []
        assert admin.counted(three_nodes.nodes[1], "mainstay_authorization_denied_total", "action")["publish"] == before + 3
        until("the log has it", lambda: "publish ignored" in three_nodes.run("iot", "broker", "logs", broker.id)[1], 10)
        assert broker.client5(user).try_publish("denied") == Code.NOT_AUTHORIZED


@pytest.mark.parametrize("clean", [True, False])
def test_a_change_applies_to_live_subscriptions(broker, clean):
    """https://github.com/emqx/emqx/issues/10396"""
    broker.cli("role", "set", "r", *rules("allow read #"))
    user = broker.user("u", "--role", "r")
    readers = [broker.client(user, node=node, clean=clean) for node in range(3)]
    publisher = broker.client(broker.own, node=1)
    for reader in readers:
        assert reader.subscribe("#") == GRANTED
    for role, expected in [(["allow read b", "allow read end"], ["b"]), (["deny read b", "allow read #"], ["a"]),
                           (["allow read #"], ["a", "b"])]:
        broker.cli("role", "set", "r", *rules(*role))
        marker = unique("marker")
        for topic in ("a", "b"):
            publisher.publish(topic, b"x")
        publisher.publish("end", marker)
        for reader in readers:
            assert [message.topic for message in reader.receive_until(marker)] == [*expected, "end"]


def many_rules(*last):
    return rules(*(f"allow read other/{number}" for number in range(990)), *last)


def test_a_change_that_takes_several_steps_is_complete_when_the_api_responds(broker):
    broker.cli("role", "set", "r", *many_rules("allow read #"))
    user, publisher = broker.user("u", "--role", "r"), broker.client(broker.own)
    subscribers = [broker.client(user) for _ in range(40)]
    for subscriber in subscribers:
        assert subscriber.subscribe("a", "b", "c", "end") == [1] * 4
    broker.cli("role", "set", "r", *many_rules("allow read end"))
    for topic in "a", "end":
        publisher.publish(topic, topic)
    for subscriber in subscribers:
        assert [one.topic for one in subscriber.receive_until("end")] == ["end"]


def test_a_shard_serves_other_clients_during_a_subscribe_with_many_filters():
    with Cluster(1, environment=os.environ | {"MAINSTAY_NODE_SHARDS": "1"}) as cluster, Space(cluster) as broker:
        subscriber, publisher = broker.client(broker.user("u", *many_rules("allow read t"))), broker.client(broker.own)
        assert subscriber.subscribe("t") == [1]
        # The node then finds both packets in one round, the SUBSCRIBE first.
        cluster.signal(0, signal.SIGSTOP)
        subscriber.send(packets.subscribe(9, *((f"denied/{number}", 1) for number in range(1_000))))
        publisher.publish("t", "meanwhile", qos=0)
        cluster.signal(0, signal.SIGCONT)
        assert subscriber.expect_id(packets.SUBACK, 9) == b"\x80" * 1_000
        assert [one.payload for one in subscriber.inbox] == [b"meanwhile"]


def test_a_change_applies_to_a_live_publisher(broker):
    client = broker.client5(broker.user("u"), node=2)
    assert client.try_publish("a") == Code.SUCCESS
    broker.cli("user", "update", "u", "--role", "readonly")
    assert client.try_publish("a") == Code.NOT_AUTHORIZED
    broker.cli("user", "update", "u", "--role", "readwrite")
    assert client.try_publish("a") == Code.SUCCESS


def test_a_change_applies_to_queued_messages(broker):
    user, publisher = broker.user("u", *rules("allow read #")), broker.client(broker.own)
    client = broker.client(user, "c", clean=False)
    client.subscribe("#", qos=2)
    client.disconnect(10)
    for topic in ("a", "b", "a", "b"):
        publisher.publish(topic, b"x", qos=2)
    set_rules(broker, "u", "deny read a", "deny read c", "allow read #")
    # It enters no queue, so it stays missing although it becomes readable.
    publisher.publish("c", b"x")
    set_rules(broker, "u", "deny read a", "allow read #")
    assert delivered(publisher, broker.client(user, "c", node=2, clean=False)) == ["b", "b"]


def test_an_unreadable_qos_2_message_that_was_sent_is_released_without_its_payload(broker):
    user, publisher = broker.user("u", *rules("allow read #")), broker.client(broker.own)
    client = broker.client(user, "c", clean=False, acknowledge=False)
    client.subscribe("#", qos=2)
    publisher.publish("a", b"x", qos=2)
    [sent] = client.receive()
    client.disconnect(10)
    set_rules(broker, "u", "allow read end")
    client = broker.client(user, "c", node=1, clean=False, acknowledge=False)
    client.wait_for(PUBREL, packet_id=sent.packet_id)
    client.send(packets.answer(PUBCOMP, sent.packet_id))
    assert delivered(publisher, client) == []


def test_a_change_applies_to_messages_that_wait_for_the_send_window(broker):
    user, publisher = broker.user("u", *rules("allow read #")), broker.client(broker.own)
    client = broker.client5(user, node=1, receive_maximum=1)
    client.subscribe("#")
    for topic in ("a", "a", "b", "a"):
        publisher.publish(topic, b"x")
    first = client.take_message()
    set_rules(broker, "u", "deny read a", "allow read #")
    client.send(packets.answer(PUBACK, first.packet_id))
    publisher.publish("end", b"end")
    assert [message.topic for message in client.until(b"end")] == ["b"]


@pytest.mark.parametrize("clean", [True, False])
def test_retained_messages_are_filtered(broker, clean):
    user, publisher = broker.user("u", *rules("deny read a/2", "allow read #")), broker.client(broker.own)
    for topic in ("a/1", "a/2", "a/3"):
        publisher.publish(topic, b"x", retain=True)
    client = broker.client(user, node=2, clean=clean)
    client.subscribe("#")
    assert delivered(publisher, client) == ["a/1", "a/3"]


def test_a_will_is_checked_at_connect_and_again_when_it_is_due(broker):
    """https://github.com/emqx/emqx/issues/8978"""
    user, reader = broker.user("u", *rules("allow publish wills/kept", "allow publish wills/revoked")), broker.client(broker.own)
    reader.subscribe("wills/#")
    topics = ["wills/never", "wills/revoked", "wills/kept"]
    for topic in topics:
        broker.client(user, topic, node=1, will=Will(topic, topic, 1, True))
    set_rules(broker, "u", "allow publish wills/kept", "allow publish wills/never")
    # A takeover publishes the will before its CONNACK, so they come in this order.
    for topic in topics:
        broker.client(user, topic, node=2)
    assert [message.topic for message in reader.receive_until("wills/kept")] == ["wills/kept"]


def test_a_shared_subscription_needs_its_whole_filter(broker):
    client = broker.client(broker.user("u", *rules("deny read jobs/secret", "allow read jobs/#")))
    assert client.subscribe("$share/g/jobs/#", "$share/g/jobs/+", "$share/g/jobs/public/#", "jobs/#") == [0x80, 0x80, 1, 1]


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_member_that_loses_the_permission_gets_nothing_of_its_group(broker, is_connected):
    user, publisher = broker.user("u", *rules("allow read #")), broker.client(broker.own)
    losing, staying = broker.client(user, "c", node=1, clean=False), broker.client(broker.user("other"), node=2)
    assert losing.subscribe("$share/g/jobs/#", "end") == [1, 1]
    assert staying.subscribe("$share/g/jobs/#") == GRANTED
    if not is_connected:
        losing.disconnect(10)
    set_rules(broker, "u", "deny read jobs/secret", "allow read #")
    assert not is_connected or losing.wait_closed(10)
    losing = broker.client(user, "c", clean=False)
    topics = [f"jobs/{number}" for number in range(20)]
    assert delivered(publisher, losing, *topics) == []
    assert sorted(message.topic for message in staying.receive(20)) == sorted(topics)


@pytest.mark.parametrize("value", ["#", "+", "a/#", "+/+", "victim/x"])
def test_a_client_id_is_not_a_wildcard(broker, value):
    """https://github.com/nanomq/nanomq/issues/2344"""
    user = broker.user("u", *rules("allow all d/${clientid}/#", "allow read end"))
    assert may_publish(broker, user, "d/victim/x", "victim")
    assert not may_publish(broker, user, "d/victim/x", value)
    client = broker.client(user, value, node=2)
    assert client.subscribe("d/#", "$share/g/d/+/#", "#") == [0x80, 0x80, 1]
    assert delivered(broker.client(broker.own), client, "d/victim/x", "d/a/x", "d/a/b/c") == []


def test_user_names_and_attributes_are_not_wildcards(broker):
    user = broker.user("+", "--attribute", "site=#", *rules("allow all u/${username}/x", "allow all s/${attr.site}",
                                                            "allow all m/${attr.missing}/#", "allow read end"))
    client = broker.client(user)
    client.subscribe("#")
    assert delivered(broker.client(broker.own), client, "u/a/x", "s/a", "s", "m//x") == []


def test_the_client_id_of_an_anonymous_client_is_expanded(broker):
    """https://github.com/vernemq/vernemq/issues/132"""
    broker.cli("user", "add", "--anonymous", *rules("allow all c/${clientid}", "allow all u/${username}"))
    broker.cli("route", "set", "--default", "--allow-anonymous")
    try:
        assert [topic for topic in ("c/me", "c/you", "u/", "u/me") if may_publish(broker, None, topic, "me")] == ["c/me"]
    finally:
        assert broker.cluster.run("route", "delete", "--default")[0] == 0


def test_dollar_topics_need_a_rule_that_names_them(broker):
    """https://github.com/emqx/emqx/issues/15771"""
    for rule in ("deny all #", "allow all #", "allow all +/#", "allow all ${clientid}/#"):
        user = broker.user(unique("u"), *rules(rule))
        assert broker.client(user, "$SYS").subscribe("$SYS/#", "$SYS/broker/uptime", "$app/#") == REFUSED * 3
        assert not may_publish(broker, user, "$app/x", "$app")
    user = broker.user("named", *rules("allow all $app/#", "allow all $SYS/#"))
    assert may_publish(broker, user, "$app/x")
    assert not may_publish(broker, user, "$SYS/broker/uptime")


def test_another_user_does_not_get_a_session_by_its_client_id(broker):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/3553"""
    owner, other, publisher = broker.user("owner"), broker.user("other"), broker.client(broker.own)
    client = broker.client(owner, "c", clean=False)
    client.subscribe("#")
    client.disconnect(10)
    publisher.publish("private", b"x")
    intruder = broker.client(other, "c", node=1, clean=False)
    intruder.subscribe("#")
    assert not intruder.present and delivered(publisher, intruder) == []
    assert [message.topic for message in broker.client(owner, "c", clean=False).receive(2)] == ["private", "end"]


def test_a_restored_session_keeps_its_user(cluster):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/384"""
    with Space(cluster) as broker:
        user = broker.user("u", *rules("allow read ${username}/${clientid}/#"))
        client = broker.client(user, "c", clean=False)
        client.subscribe("#")
        client.disconnect(10)
        cluster.restart(0, signal.SIGKILL)
        publisher = broker.client(broker.own)
        for topic in ("u/c/1", "u/other/1"):
            publisher.publish(topic, b"x")
        assert delivered(publisher, broker.client(user, "c", clean=False), last="u/c/end") == ["u/c/1"]


@pytest.mark.parametrize("clean", [True, False])
def test_a_user_of_a_registry_has_a_part_of_the_registrys_topics(three_nodes, clean):
    with Space(three_nodes, "registry") as registry:
        open_device, hidden = registry.device(), registry.device()
        for name, device in (("open", open_device), ("hidden", hidden)):
            three_nodes.iot("device", "add-topic-aliases", device.user, "--topic-aliases", f"{name}=$devices/{device.user}")
        user = registry.user("u", *rules(f"deny all $devices/{hidden.user}/#", "allow all $devices/#"))
        client = registry.client(user, node=1, clean=clean)
        assert client.subscribe("$devices/+/events", "devices/+/events", "+/events") == GRANTED * 3
        registry.client(hidden).publish("$me/device/events", b"hidden")
        registry.client(open_device, node=2).publish("$me/device/events", b"open")
        expected = [f"$devices/{open_device.user}/events", f"devices/{open_device.user}/events", "open/events"]
        assert sorted(message.topic for message in client.receive(3)) == expected
        assert may_publish(registry, user, "open/commands")
        for topic in ("hidden/commands", f"devices/{hidden.user}/commands", f"$devices/{open_device.user}/events"):
            assert not may_publish(registry, user, topic)
