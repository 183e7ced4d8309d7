"""`mainstay stream`. The tests of integrations have `stream replay`."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

from history import MIB, WAIT, History, numbered, publish


def shown(output):
    """The offset, topic and payload of each line."""
    return [(int(words[0]), words[2], words[-1].encode()) for words in map(str.split, output.splitlines())]


def expected(records):
    return [(one.offset, one.topic, one.payload) for one in records]


def read(broker, *arguments):
    code, output, error = broker.run("stream", "read", "history", *arguments)
    assert code == 0, error
    return output


def test_a_stream_is_added_updated_and_deleted(broker):
    def settings():
        stream = broker.cli("stream", "get", "history")
        return stream["mqtt_topics"], stream["max_age"], int(stream["max_bytes"]), int(stream.get("messages", 0))

    broker.cli("stream", "add", "history", "--topic", "a/#", "--topic", "b")
    publish(broker, "b", ["kept"])
    assert settings() == (["a/#", "b"], "604800s", 256 * MIB, 1)
    broker.cli("stream", "update", "history", "--max-age", "2h", "--max-bytes", "2MiB")
    assert settings() == (["a/#", "b"], "7200s", 2 * MIB, 1)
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
        (["--from", "latest"], []),
    ]:
        assert shown(read(broker, *arguments)) == expected(records), arguments
    lines = map(json.loads, read(broker, "b", "--format", "json").splitlines())
    assert [(int(one["offset"]), one["message"]["client_id"]) for one in lines] == [(one.offset, "sensor") for one in kept[-3:]]
    for arguments, text in [
        (["--from", "yesterday"], "expected an RFC 3339 time"),
        (["--from", "2026-01-01T12:00:00"], "with a zone"),
        (["--from", "offset:3", "--until", "offset:1"], "--until: expected an offset from 3 on"),
    ]:
        code, _, error = broker.run("stream", "read", "history", *arguments)
        assert code == 2 and text in error, arguments


def test_follow_continues_with_new_messages(cluster, broker):
    history = History(broker)
    publish(broker, "t", ["old"])
    process = cluster.spawn("stream", "read", "history", "--follow", "--count", "2", *broker.flags)
    with ThreadPoolExecutor(1) as pool:
        try:
            first = pool.submit(process.stdout.readline).result(WAIT)
            publish(broker, "t", ["new"])
            rest, error = process.communicate(timeout=WAIT)
        finally:
            process.kill()
    assert process.returncode == 0, error
    assert shown(first + rest) == expected(history.records())


def test_read_warns_of_a_start_that_is_gone(broker):
    history = History(broker, maxBytes=MIB)
    publish(broker, "t", numbered(128, 16_000))
    code, _, error = broker.run("stream", "read", "history", "--from", "offset:0", "--count", "1")
    assert code == 0 and f"missed {128 - history.number('messages')} messages" in error
