"""A reader sees only what it may read now."""

import json

from history import History, payloads, publish, take

from support.api import Api
from support.client5 import Code
from support.spaces import Space


def test_the_present_rules_decide_on_each_message(broker):
    history = History(broker)
    for topic in ("plant/a", "plant/secret", "office", "plant/b"):
        publish(broker, topic, [topic])
    user = broker.user("u", "--rule", "deny read plant/secret", "--rule", "allow read plant/#")
    assert broker.client5(user).subscribe("$stream/history@earliest/office") == [Code.NOT_AUTHORIZED]
    reader = history.reader("earliest", login=user)
    assert payloads(take(reader, 2)) == [b"plant/a", b"plant/b"]

    broker.cli("user", "update", "u", "--rule", "deny read plant/a", "--rule", "allow read plant/#")
    for topic in ("plant/a", "plant/secret"):
        publish(broker, topic, [f"new {topic}"])
    assert payloads(take(reader, 1)) == [b"new plant/secret"]
    assert payloads(take(history.reader("earliest", login=user), 3)) == [b"plant/secret", b"plant/b", b"new plant/secret"]


def test_a_revoked_right_stops_a_reader_in_the_middle_of_the_history(broker):
    history, user = History(broker), broker.user("u", "--role", "readonly")
    publish(broker, "secret", ["first", "second"])
    publish(broker, "public", ["last"])
    reader = history.reader("earliest", login=user, receive_maximum=1)
    first = reader.take_message()
    broker.cli("user", "update", "u", "--rule", "deny read secret")
    reader.answer(first)
    assert payloads([first, reader.message()]) == [b"first", b"last"]


def test_a_device_reads_its_own_commands_and_the_registry_all_events(registry):
    history, (pump, valve) = History(registry, "$devices/#"), (registry.device(), registry.device())
    history.apis[0].aliases(pump.user, {"pump/out": f"$devices/{pump.user}/events"})
    for device in (valve, pump):
        publish(registry, f"$devices/{device.user}/commands", [f"to {device.user}"])
    publish(registry, f"$devices/{valve.user}/events", ["closed"], valve)
    publish(registry, "pump/out", ["running"], pump)
    _, to_pump, of_valve, of_pump = history.records()
    assert (of_pump.topic, of_pump.payload) == (f"$devices/{pump.user}/events", b"running")
    assert [one["message"].get("deviceId") for one in history.page()["messages"]] == [None, None, valve.user, pump.user]

    assert take(history.reader("earliest", login=pump), 1) == [to_pump]
    assert take(history.reader("earliest", "$me/device/commands", pump), 1) == [to_pump]
    assert registry.client5(pump).subscribe(f"$stream/history/$devices/{valve.user}/commands") == [Code.NOT_AUTHORIZED]
    assert take(history.reader("earliest", "$devices/+/events"), 2) == [of_valve, of_pump]
    assert take(history.reader("earliest", "pump/out"), 1) == [of_pump]


def test_a_stream_belongs_to_its_broker(cluster, broker):
    history = History(broker)
    with Space(cluster) as other:
        History(other, name="own")
        publish(other, "t", ["foreign"])
        assert other.client5(other.own).subscribe("$stream/history") == [Code.TOPIC_FILTER_INVALID]
    assert history.records() == []


def test_a_viewer_sees_the_stream_but_no_message(cluster, broker):
    history = History(broker)
    token = json.loads(cluster.local("token", "create", "--role", "viewer", "--folder", cluster.folder_id, "--json"))["token"]
    viewer = Api(cluster.nodes[0]["api"], token, cluster.ca)
    assert viewer.get(history.path)["name"] == "history"
    assert viewer.call("GET", f"{history.path}/messages")[0] == viewer.call("DELETE", history.path)[0] == 403
