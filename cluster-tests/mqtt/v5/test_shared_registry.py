"""Shared subscriptions in a registry: permissions and topic forms. Also the order of a device's messages across members."""

import base64

import pytest

from case import PASSWORD
from group import PERSISTENT_5, Group, kinds, numbered, payloads
from support.client5 import Code
from support.packets import Login

ORDER = "mainstay-group-order"


def registry(case, devices, **fields):
    """The logins of a new registry and of its devices."""
    made = case.api.registry(case.cluster.folder_id, case.id(), password=PASSWORD, **fields)["id"]
    names = [case.api.device(made, case.id(), password=PASSWORD)["id"] for _ in range(devices)]
    return [Login(name, PASSWORD) for name in (made, *names)]


@kinds()
def test_a_shared_filter_has_the_permissions_of_its_filter(case, kind):
    own, other, home = case.device(), case.account("device").user, case.account("registry")
    refused = Code.NOT_AUTHORIZED if kind.is_mqtt5 else 0x80
    for login, allowed, denied in [
        (own, [f"$devices/{own.user}/commands", "$me/device/config", f"$registries/{home.user}/commands"],
         [f"$devices/{other}/commands", f"$devices/{own.user}/events", "$devices/+/events", f"$registries/{home.user}/events"]),
        (home, [f"$devices/{own.user}/events", "$devices/+/state", f"registries/{home.user}/events"],
         [f"$devices/{own.user}/commands", "$me/device/events", "$SYS/#"]),
    ]:
        client = (case if kind.is_mqtt5 else case.v3).client(login=login, **kind.session)
        codes = client.subscribe(*(f"$share/{case.id()}/{name}/{case.topic()}".replace("#/", "") for name in allowed + denied))
        assert codes == [1] * len(allowed) + [refused] * len(denied)


@pytest.mark.parametrize("topic_filter", ["$me/device/commands", "$devices/+/commands", "$devices/#"])
@kinds("persistent")
def test_two_devices_with_the_same_shared_filter_stay_apart(case, kind, topic_filter):
    back_end = case.client(login=case.account("registry"))
    logins = [case.device(), case.device()]
    groups = [Group(case, topic_filter, f"$devices/{login.user}/commands", login=login) for login in logins]
    for group in groups:
        group.join(kind)
    for group in groups:
        group.publish(back_end, [group.login.user] * 4)
    for group in groups:
        topic = topic_filter if topic_filter.startswith("$me") else group.topic
        assert [(m.topic, m.payload.decode()) for _, m in group.receive(4)] == [(topic, group.login.user)] * 4
        group.expect_nothing_more(back_end)


def test_a_device_does_not_join_the_registrys_group_of_the_same_text(case):
    home, login = registry(case, 1)
    events = Group(case, "$devices/#", f"$devices/{login.user}/events", login=home)
    commands = Group(case, "$devices/#", f"$devices/{login.user}/commands", login=login)
    back_end, device = events.join(), commands.join()
    events.publish(device, numbered(4))
    assert payloads(events.receive(4)) == numbered(4)
    commands.expect_nothing_more(back_end)
    events.expect_nothing_more(device)


@kinds()
def test_a_message_arrives_in_the_form_of_the_groups_filter(case, kind):
    login, alias, suffix = case.device(), f"{case.id()}/", f"events/{case.topic()}"
    case.api.aliases(login.user, {alias: "$devices/{id}/"})
    forms = [f"$devices/{login.user}/{suffix}", f"devices/{login.user}/{suffix}", alias + suffix]
    filters = [f"$devices/+/{suffix}", f"devices/+/{suffix}", f"{alias}#"]
    groups = [Group(case, topic_filter, login=case.account("registry")) for topic_filter in filters]
    for group in groups:
        group.join(kind)
    device = case.client(login=login)
    for topic in (*forms, f"$me/device/{suffix}"):
        device.publish(topic, topic)
        assert [(m.topic, m.payload.decode()) for group in groups for _, m in group.receive(1)] == [(f, topic) for f in forms]


def test_a_permanent_topic_reaches_a_group_only_as_it_is_published(case):
    login = case.device()
    group, device = Group(case, topic=f"$devices/{login.user}/state", login=case.account("registry")), case.client(login=login)
    device.publish(group.topic, b"stored")
    group.join()
    group.expect_nothing_more(device)


def test_api_publishes_of_a_device_and_a_registry_reach_groups(case):
    login, home, data = case.device(), case.account("registry"), base64.b64encode(b"api").decode()
    for member, name, path in [(home, "events", f"devices/{login.user}"), (login, "commands", f"registries/{home.user}")]:
        group = Group(case, topic=f"$devices/{login.user}/{name}", login=member)
        offline = group.disconnect(group.join(PERSISTENT_5))
        case.api.good("POST", f"/iot-devices/v1/{path}/publish", {"topic": group.topic, "data": data})
        assert group.resume(offline).message()[:3] == (group.topic, b"api", 1)


def ordered_group(case, space, labels):
    """A group of three members, and two publishers with their topics."""
    if space == "registry":
        login, *sources = registry(case, 2, labels=labels)
        topic_filter, topics = "$devices/+/events", [f"$devices/{source.user}/events" for source in sources]
    else:
        login = case.space(labels=labels)
        sources, topic_filter, topics = [login] * 2, "+", ["a", "b"]
    group = Group(case, topic_filter, login=login)
    for _ in range(3):
        group.join()
    return group, {topic: case.client(login=source) for topic, source in zip(topics, sources, strict=True)}


@pytest.mark.parametrize("space, labels", [("registry", {}), ("broker", {ORDER: "device"})], ids=["registry", "labelled-broker"])
def test_a_devices_messages_go_to_the_member_that_has_an_earlier_one(case, space, labels):
    """When that member leaves, one other member gets them all, in order. In a broker the client ID stands for the device."""
    group, publishers = ordered_group(case, space, labels)
    for payload in numbered(6):
        for topic, publisher in publishers.items():
            publisher.publish(topic, payload)
    deliveries = group.take(12)
    owners = {m.topic: member for member, m in deliveries}
    assert len(set(owners.values())) == 2
    for topic, owner in owners.items():
        assert [(member, m.payload) for member, m in deliveries if m.topic == topic] == [(owner, one) for one in numbered(6)]
    topic, publisher = next(iter(publishers.items()))
    group.reset(owners[topic])
    publisher.publish(topic, b"6")
    again = group.take(7)
    assert [(member, m.topic, m.payload) for member, m in again] == [(again[0].member, topic, one) for one in numbered(7)]


@pytest.mark.parametrize("space, labels", [("registry", {ORDER: "none"}), ("broker", {})], ids=["labelled-registry", "broker"])
def test_without_ordering_one_devices_messages_are_spread(case, space, labels):
    group, publishers = ordered_group(case, space, labels)
    topic, publisher = publishers.popitem()
    for payload in numbered(3):
        publisher.publish(topic, payload)
    assert {member for member, _ in group.take(3)} == set(group.members)


def test_a_device_that_waits_for_its_member_does_not_hold_back_others(case):
    """Order follows the device, not its connection."""
    home, slow, other = registry(case, 2)
    group = Group(case, "$devices/+/events", login=home)
    for _ in range(2):
        group.join(receive_maximum=4)
    for payload in numbered(5):
        case.client(login=slow).publish("$me/device/events", payload)
    window = group.take(4)
    assert [(member, m.payload) for member, m in window] == [(window[0].member, payload) for payload in numbered(4)]
    case.client(login=other).publish("$me/device/events", b"other")
    assert payloads(group.receive(1)) == [b"other"]
    for member, message in window:
        member.answer(message)
    assert payloads(group.receive(1)) == [b"4"]


def test_a_misspelled_order_is_refused(case):
    body = {"folderId": case.cluster.folder_id, "name": case.id(), "labels": {ORDER: "devcie"}}
    status, error = case.api.call("POST", "/iot-broker/v1/brokers", body)
    assert (status, error["message"]) == (400, f'labels: {ORDER} is "devcie"; expected device or none')
