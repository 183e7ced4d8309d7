"""`mainstay stream`, and reading backwards. The tests of integrations have `stream replay`."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from history import MIB, WAIT, History, Record, numbered, publish

from support import packets


def shown(output):
    """The offset, topic and payload of each line."""
    return [(int(words[0]), words[2], words[-1].encode()) for words in map(str.split, output.splitlines())]


def expected(records):
    return [(one.offset, one.topic, one.payload) for one in records]


def test_a_stream_is_added_updated_and_deleted(broker):
    def settings():
        stream = broker.cli("stream", "get", "history")
        return stream["mqtt_topics"], stream["max_age"], int(stream["max_bytes"]), int(stream.get("messages", 0))

    broker.cli("stream", "add", "history", "--topic", "a/#", "--topic", "b")
    publish(broker, "b", ["kept"])
    topics, age, limit, messages = settings()
    assert (topics, age, messages) == (["a/#", "b"], "604800s", 1)
    broker.cli("stream", "update", "history", "--max-age", "2h", "--max-bytes", "2MiB")
    assert settings() == (["a/#", "b"], "7200s", 2 * MIB, 1)
    broker.cli("stream", "update", "history", "--max-bytes", "0")
    assert settings()[2] > limit / 2
    assert [one["name"] for one in broker.cli("stream", "list")] == ["history"]
    broker.cli("stream", "delete", "history")
    code, _, error = broker.run("stream", "read", "history")
    assert code == 1 and 'has no stream "history"' in error


def test_read_selects_by_position_topic_client_and_count(broker):
    history = History(broker)
    # More than a page.
    publish(broker, "a", numbered(1_100))
    sensor = broker.client(broker.own, "sensor")
    for payload in numbered(3):
        sensor.publish("b", payload)
    kept = history.records()
    last_time = datetime.fromtimestamp(0, UTC) + timedelta(microseconds=kept[-1].time)
    # Consecutive messages can share a millisecond.
    earlier = [record for record in kept[-3:] if record.time < kept[-1].time]
    for arguments, records in [
        ([], kept),
        (["b", "--from", "ago:1h", "--until", last_time.isoformat()], earlier),
        (["b", "--until", (last_time + timedelta(milliseconds=1)).isoformat()], kept[-3:]),
        (["--client-id", "sensor"], kept[-3:]),
        (["--from", f"offset:{kept[5].offset}", "--count", "2"], kept[5:7]),
        (["--follow", "--count", "2"], kept[:2]),
        (["--from", "latest"], []),
    ]:
        assert shown(history.read(*arguments)) == expected(records), arguments
    lines = map(json.loads, history.read("b", "--format", "json").splitlines())
    assert [(int(one["offset"]), one["message"]["client_id"]) for one in lines] == [(one.offset, "sensor") for one in kept[-3:]]
    for arguments, text in [
        (["--from", "yesterday"], "expected earliest, latest"),
        (["--from", "2026-01-01T12:00:00"], "with a zone"),
        (["--from", "offset:3", "--until", "offset:1"], "--until: expected an offset from 3 on"),
    ]:
        code, _, error = broker.run("stream", "read", "history", *arguments)
        assert code == 2 and text in error, arguments


@pytest.mark.parametrize(("flags", "skipped"), [([], 0), (["--last", "2"], 1)])
def test_follow_continues_with_new_messages(cluster, broker, flags, skipped):
    history = History(broker)
    publish(broker, "t", numbered(3))
    process = cluster.spawn("stream", "read", "history", "--follow", *flags, *broker.flags)
    with ThreadPoolExecutor(1) as pool:
        try:
            lines = [pool.submit(process.stdout.readline).result(WAIT) for _ in range(3 - skipped)]
            publish(broker, "t", ["new"])
            lines.append(pool.submit(process.stdout.readline).result(WAIT))
        finally:
            process.kill()
    assert shown("".join(lines)) == expected(history.records()[skipped:]), process.communicate()


def test_last_reads_backwards_through_files_and_pages(broker):
    history = History(broker, maxBytes=4 * MIB)
    publish(broker, "rare", ["first", "second"])
    publish(broker, "busy/a", numbered(1_100, 1_000))
    publish(broker, "busy/b", numbered(3))
    publish(broker, "busy/a", ["newest"])
    newest = [one._replace(payload=one.payload.strip()) for one in reversed(history.records())]
    for arguments, records in [
        (["--last", "3"], newest[:3]),
        (["--last", "1050"], newest[:1_050]),
        (["rare", "--last", "20"], newest[-2:]),
        (["--last", "2", "--until", f"offset:{newest[3].offset}"], newest[4:6]),
        (["--last", "20", "--from", f"offset:{newest[1].offset}"], newest[:2]),
        (["none", "--last", "1"], []),
        (["--last-per-topic"], [newest[0], newest[1], newest[-2]]),
        (["busy/#", "--last-per-topic", "--until", f"offset:{newest[1].offset}"], [newest[2], newest[4]]),
        (["--last-per-topic", "--from", f"offset:{newest[5].offset}"], newest[:2]),
    ]:
        assert shown(history.read(*arguments)) == expected(records), arguments


def test_last_per_topic_has_each_topic_once_across_pages(broker):
    history, client, topics = History(broker), broker.client(broker.own), [f"t/{number}" for number in range(1_100)]
    for payload in "old", "new":
        client.send(*(packets.publish(topic, payload) for topic in topics))
    client.publish("t/0", "newest")
    found = [line[1:] for line in shown(history.read("--last-per-topic"))]
    assert found == [("t/0", b"newest"), *((topic, b"new") for topic in reversed(topics[1:]))]


def test_descending_pages_of_the_api_have_each_message_once(broker):
    def pages(**query):
        found = []
        while True:
            page = history.page(descending="true", pageSize=70, **query)
            assert page["descending"] and "missed" not in page
            found += map(Record.of_json, page.get("messages", []))
            if not page.get("hasMore"):
                return found
            query["until"] = f"offset:{page.get('nextOffset', 0)}"

    history = History(broker, maxBytes=MIB)
    for topic in "a", "b", "a":
        publish(broker, topic, numbered(100, 1_000))
    newest = history.records()[::-1]
    assert pages() == newest and pages(filter="b") == newest[100:200]
    assert pages(start=f"offset:{newest[250].offset}", until=f"offset:{newest[9].offset}") == newest[10:251]
    since, before = newest[250].time, newest[50].time
    assert pages(since=since, before=before) == [one for one in newest if since <= one.time < before]
    assert pages(lastPerTopic="true") == [newest[0], newest[100]]


def test_read_warns_of_a_start_that_is_gone(broker):
    history = History(broker, maxBytes=MIB)
    publish(broker, "t", numbered(128, 16_000))
    code, _, error = broker.run("stream", "read", "history", "--from", "offset:0", "--count", "1")
    assert code == 0 and f"missed {128 - history.number('messages')} messages" in error
