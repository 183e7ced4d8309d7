"""Where a reader starts, what it gets, and what is refused."""

import time
from datetime import UTC, datetime, timedelta, timezone

import pytest
from history import ADMINISTRATIVE_ACTION, IMPLEMENTATION_SPECIFIC, WAIT, History, Record, numbered, payloads, publish, take

from support.client5 import Code
from support.packets import NO_LOCAL, Will
from support.polling import until


def test_each_kind_of_start_gives_the_same_messages_in_mqtt_and_the_api(broker):
    history, before = History(broker, "t/#"), time.time()
    for payload in numbered(6):
        publish(broker, "t/a", [payload])
        publish(broker, "other", [payload])
    kept = history.records()
    assert payloads(kept) == numbered(6)
    assert before - 1 < kept[0].time / 1e6 < kept[-1].time / 1e6 < time.time() + 1
    starts = {"earliest": 0, "ago:1h": 0, f"offset:{kept[2].offset}": 2, str(kept[3].time): 3, str(kept[3].time + 1): 4,
              "latest": 6}
    for start, first in starts.items():
        assert history.records(start) == kept[first:], start
    future = str(kept[-1].time + 10**10)
    assert history.records(future) == []
    assert history.records(f"offset:{kept[1].offset}", until=str(kept[4].time)) == kept[1:4]

    readers, old = {start: history.reader(start) for start in starts}, broker.client(broker.own)
    early = history.reader(future)
    assert old.subscribe(f"$stream/history@offset:{kept[4].offset}/t/+") == [1]
    publish(broker, "t/a", ["live"])
    kept = history.records()
    for start, first in starts.items():
        assert take(readers[start], 7 - first) == kept[first:], start
        readers[start].expect_quiet()
    early.expect_quiet()
    assert payloads(old.receive(3)) == [b"4", b"5", b"live"]


def test_a_time_may_be_written_in_any_unambiguous_form(broker):
    def forms(moment):
        east, west = (moment.astimezone(timezone(timedelta(hours=hours))) for hours in (1, -5))
        return [f"{moment:%Y-%m-%dT%H:%MZ}", f"{moment:%Y-%m-%d %H:%M} UTC", east.isoformat(" ", "seconds"),
                west.isoformat("T", "minutes"), *(str(int(moment.timestamp()) * 1_000**power) for power in range(4))]

    history = History(broker)
    publish(broker, "t", ["old"])
    published, margin = datetime.fromtimestamp(history.records()[0].time / 1e6, UTC), timedelta(minutes=20)
    earlier = [*forms(published - margin), f"{published:%Y-%m-%d}", "2h", "ago:2h", "1h30m ago", "1w", "ago:1w"]
    later = [*forms(published + margin), f"{published + timedelta(days=1):%Y-%m-%d}", "now"]
    for start in earlier + later:
        assert len(history.records(start)) == 1 - len(history.records(until=start)) == (start in earlier), start
    later.remove("now")
    readers = {start: history.reader(start) for start in earlier + later}
    publish(broker, "t", ["new"])
    for start, reader in readers.items():
        if start in earlier:
            assert reader.message().payload == b"old", start
        else:
            reader.expect_quiet()
    assert len(history.read("--from", f"{published:%Y-%m-%d}", "--until", forms(published + margin)[1]).splitlines()) == 2


def test_last_starts_so_many_messages_before_the_end_whatever_the_filter(broker):
    history = History(broker)
    for number in range(6):
        publish(broker, f"t/{number % 2}", [str(number)])
    kept, old = history.records(), broker.client(broker.own)
    for start, topic_filter, expected in ("last:2", "", kept[4:]), ("last:4", "t/0", kept[2::2]), ("last:99", "", kept):
        reader = history.reader(start, topic_filter)
        assert not reader.response.properties and take(reader, len(expected)) == expected
        reader.expect_quiet()
    assert old.subscribe("$stream/history@last:1") == [1]
    publish(broker, "t/0", ["live"])
    assert payloads(old.receive(2)) == [b"5", b"live"]


def test_without_a_filter_a_reader_gets_the_dollar_topics_that_it_may_read(broker):
    history = History(broker, mqttTopics=["#", "$aws/#"])
    anna = broker.user("anna", "--rule", "allow all #", "--rule", "allow all $aws/#")
    shadow = broker.user("shadow", "--rule", "allow read $aws/things/a/#")
    topics = ["$aws/things/a/shadow/update", "$aws/things/b/shadow/update", "t"]
    for topic in topics:
        publish(broker, topic, ["x"], anna)
    for login, expected in (anna, topics), (shadow, topics[:1]), (broker.own, topics[2:]):
        reader = history.reader("earliest", login=login)
        for topic in expected:
            assert reader.message().topic == topic
        reader.expect_quiet()


def test_no_local_skips_the_own_messages_but_not_those_of_another_login_with_the_client_id(broker):
    History(broker)
    for name in "other", "own":
        client = broker.client5(broker.user(name, "--rule", "allow all #"), "same")
        client.publish("t", name)
        if name == "other":
            client.disconnect()
    publish(broker, "t", ["last"])
    assert client.subscribe("$stream/history@earliest", qos=1 | NO_LOCAL) == [1]
    assert payloads(client.until(b"last")) == [b"other"]


def test_a_message_keeps_its_properties_but_not_retain_expiry_or_qos_2(broker):
    history, publisher = History(broker), broker.client5(broker.own, "sensor")
    publisher.publish("t", "x", qos=2, retain=True, message_expiry=600, content_type="text/plain", user=[("offset", "own")])
    reader = broker.client5(broker.own)
    assert reader.subscribe("$stream/history@earliest", qos=2) == [1]
    message = reader.message()
    assert (message.topic, message.payload, message.qos, message.retain) == ("t", b"x", 1, False)
    assert message.properties.keys() == {"content_type", "user"} and message.properties["user"][0] == ("offset", "own")
    assert [Record.of_message(message)] == history.records(clientId="sensor")
    assert history.records(clientId="other") == []


def test_a_will_is_kept_unless_its_client_said_goodbye(broker):
    history = History(broker, "wills/#")
    broker.client5(broker.own, will=Will("wills/polite", "gone", 1)).disconnect()
    broker.client5(broker.own, "lost", will=Will("wills/lost", "gone", 1)).reset()
    kept = until("the will is kept", history.records, WAIT)
    assert [(one.topic, one.payload) for one in kept] == [("wills/lost", b"gone")]
    assert history.records(clientId="lost") == kept


@pytest.mark.parametrize(("topic_filter", "reason"), [
    ("$stream/unknown", "no stream has this name"),
    ("$stream/history@yesterday", "expected earliest, latest"),
    ("$stream/history@17", "expected earliest, latest"),
    ("$stream/history@2026-01-05T08:00", "expected earliest, latest"),
    ("$stream/history@last:x", "expected earliest, latest"),
    ("$stream/history@resume:", "after resume:"),
    ("$stream/history@resume:a.b", "after resume:"),
    (f"$stream/history@resume:{'n' * 51}", "after resume:"),
    ("$stream/history@offset:99", "beyond the end"),
    ("$share/workers/$stream/history", "shared subscription"),
])
def test_a_bad_subscription_is_refused_with_its_reason(broker, topic_filter, reason):
    History(broker)
    client, old = broker.client5(broker.own), broker.client(broker.own)
    assert client.subscribe(topic_filter) == [Code.TOPIC_FILTER_INVALID]
    assert reason in client.response.properties["reason_string"]
    assert old.subscribe(topic_filter, "t") == [0x80, 1]


@pytest.mark.parametrize(("topic_filter", "reason"), [("$stream/unknown", "no stream"), ("$stream/history@offset:99", "beyond")])
def test_the_operator_learns_why_a_client_of_3_1_1_was_refused(broker, topic_filter, reason):
    History(broker)
    assert broker.client(broker.user("reader", "--role", "readonly")).subscribe(topic_filter) == [0x80]

    def findings():
        found = broker.cli("user", "explain", "reader").get("findings", [])
        return [one for one in found if one["code"] == "subscription_refused"]

    (finding,) = until("the refusal is logged", findings, WAIT)
    assert finding["topic"] == topic_filter and reason in finding["evidence"].lower()


def test_without_any_stream_the_refusal_names_no_permission(broker):
    client = broker.client5(broker.own)
    assert client.subscribe("$stream/history") == [Code.TOPIC_FILTER_INVALID]
    assert "no stream has this name" in client.response.properties["reason_string"]


def test_a_persistent_session_is_refused(broker):
    History(broker)
    client = broker.client5(broker.own, clean=False, session_expiry=60)
    assert client.subscribe("$stream/history") == [IMPLEMENTATION_SPECIFIC]
    assert "start at resume:NAME or offset:N" in client.response.properties["reason_string"]


def test_the_api_names_what_it_refuses(broker):
    history, api = History(broker), broker.cluster.apis[0]
    streams, valid = history.path.rpartition("/")[0], {"name": "new", "mqttTopics": ["#"]}
    for method, path, body, code, text in [
        ("POST", streams, valid | {"name": "history"}, 6, "already has a stream"),
        ("POST", streams, valid | {"mqttTopics": []}, 3, "mqtt_topics"),
        ("POST", streams, valid | {"maxAge": "0.5s"}, 3, "max_age"),
        ("POST", streams, valid | {"maxBytes": 1}, 3, "max_bytes"),
        ("GET", f"{streams}/new/messages", None, 5, "has no stream"),
        ("GET", f"{history.path}/messages?from=yesterday", None, 3, "from: expected"),
        ("GET", f"{history.path}/messages?from=2026-01-01T12:00:00", None, 3, "with a zone"),
        ("GET", f"{history.path}/messages?from=last:1", None, 3, "from: expected"),
        ("GET", f"{history.path}/messages?from=resume:billing", None, 3, "from: expected"),
        ("GET", f"{history.path}/messages?from=ago:1h&until=ago:2h", None, 3, "until: expected"),
        ("GET", f"{history.path}/messages?from=offset:99", None, 11, "from: "),
    ]:
        _, error = api.call(method, path, body)
        assert error.get("code") == code and text in error["message"], f"{path} {body}: {error}"
    for number in range(31):
        History(broker, name=f"more-{number}")
    assert "at most 32 streams" in api.call("POST", streams, valid)[1]["message"]


def test_without_a_stream_the_prefix_is_an_ordinary_filter(broker):
    client = broker.client5(broker.user("u", "--rule", "allow all $stream/#"))
    assert client.subscribe("$stream/history") == [1]
    client.publish("$stream/history", "ordinary")
    assert client.message().payload == b"ordinary"


def test_a_message_above_the_maximum_packet_size_is_not_skipped_in_silence(broker):
    history = History(broker)
    publish(broker, "t", [b"small", bytes(1_000), b"next"])
    small, large, last = history.records()
    reader = history.reader("earliest", maximum_packet_size=500)
    reason = reader.expect_disconnect(Code.PACKET_TOO_LARGE).properties["reason_string"]
    assert list(map(Record.of_message, reader.inbox)) == [small] and f"offset {large.offset} " in reason
    assert take(history.reader(f"offset:{large.offset + 1}", maximum_packet_size=500), 1) == [last]


def test_deleting_a_stream_disconnects_its_readers_and_a_new_one_starts_empty(broker):
    history = History(broker)
    publish(broker, "t", ["old"])
    reader = history.reader("latest")
    history.apis[0].good("DELETE", history.path)
    assert "deleted" in reader.expect_disconnect(ADMINISTRATIVE_ACTION).properties["reason_string"]
    history = History(broker)
    publish(broker, "t", ["new"])
    assert payloads(history.records()) == [b"new"]
