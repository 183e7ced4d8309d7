"""A stream whose times are out of order, because sites date their messages."""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest
from history import MIB, WAIT, WINDOW, History, Record, numbered, payloads, publish, take

from support.packets import PUBACK
from support.polling import until

# Times are in Unix microseconds.
MINUTE = 60 * 10**6
HOUR = 60 * MINUTE


def now():
    return time.time_ns() // 10**6 * 1_000


class Site:
    """Publishes as the bridge of another Mainstay does."""

    def __init__(self, broker, name="plant"):
        self.client = broker.client5(broker.user(name, "--role", "readwrite"), name, user=[("mainstay-origin", "1")])
        self.client.seconds, self.serials = WAIT, itertools.count(1)

    def send(self, topic, at, all_payloads, kind="live"):
        for window in itertools.batched(all_payloads, WINDOW, strict=False):
            ids = []
            for payload in window:
                origin = ("mainstay-origin", f"{at * 1_000} {next(self.serials)} 0 {kind} press")
                ids.append(self.client.publish(topic, payload, wait=False, user=[origin]))
            for packet_id in ids:
                self.client.expect_success(PUBACK, packet_id)


def printed(history, *arguments):
    return [line.split()[3].encode() for line in history.read(*arguments).splitlines()]


def add_transform(broker, topic, program):
    """Republishes the program's payloads into the stream that it returns."""
    results = History(broker, "out", name="results")
    transform = f'{{topic: "out", payload: ({program})}}'
    broker.cli("integration", "add", "copy", "--topic", topic, "--republish", "--transform", transform)
    return results


def wait_payloads(history, count):
    until(lambda: f"{count} messages arrive: {history.records()}", lambda: history.number("messages") >= count, WAIT, 0.1)
    return payloads(history.records())


def test_a_range_has_the_same_messages_in_every_interface(broker):
    history, site, present = History(broker, "t/#", maxBytes=MIB), Site(broker), now()
    start, end = str(present - 2 * HOUR), str(present - 30 * MINUTE)
    site.send("t/few", present + 4 * MINUTE, ["ahead"])
    # Whole chunks of older messages, and then more than a page of the range.
    site.send("t/bulk", present - 48 * HOUR, numbered(40, 5_000))
    site.send("t/bulk", present - HOUR, numbered(1_010))
    for at, payload in [(int(start) - 1_000, "before"), (int(start), "start"), (int(end), "end"), (present - 72 * HOUR, "old")]:
        site.send("t/few", at, [payload])
    publish(broker, "t/few", ["local"])
    closed = [*numbered(1_010), b"start"]
    opened = [b"ahead", *closed, b"end", b"local"]

    assert payloads(history.records(start)) == opened
    assert payloads(history.records(start, until=end)) == closed
    assert payloads(history.records(str(present + 3 * MINUTE))) == [b"ahead"]
    assert printed(history, "--from", start) == opened
    assert printed(history, "--from", start, "--until", end) == closed
    assert printed(history, "--from", start, "--last", "2000") == opened[::-1]

    broker.cli("stream", "reader", "set", "history", "billing", "--login", broker.id, "--at", start)
    for position in start, "resume:billing":
        assert payloads(take(history.reader(position), len(opened))) == opened, position

    results, expected = add_transform(broker, "t/few", ".payload"), []
    for flags, copies in [([], [b"ahead", b"start", b"end", b"local"]), (["--until", end], [b"start"])]:
        replay = broker.cli("stream", "replay", "history", "--integration", "copy", "--from", start, *flags)
        expected += copies
        assert int(replay["copied"]) == len(copies)
        assert sorted(wait_payloads(results, len(expected))) == sorted(expected)


def test_a_later_backlog_is_outside_a_followed_range_but_reaches_a_stored_position(cluster, broker):
    history, site, start = History(broker, "t"), Site(broker), now() - HOUR
    site.send("t", start, ["first"])
    broker.cli("stream", "reader", "set", "history", "billing", "--login", broker.id, "--at", str(start))
    by_time, stored = history.reader(str(start)), history.reader("resume:billing")
    process = cluster.spawn("stream", "read", "history", "--follow", "--from", str(start), "--count", "2", *broker.flags)
    with ThreadPoolExecutor(1) as pool:
        try:
            lines = [pool.submit(process.stdout.readline).result(WAIT)]
            site.send("t", start - HOUR, ["backlog"])
            site.send("t", start + MINUTE, ["second"])
            lines.append(pool.submit(process.stdout.readline).result(WAIT))
        finally:
            process.kill()
    assert [line.split()[-1] for line in lines] == ["first", "second"], process.communicate()
    assert payloads(take(by_time, 2)) == [b"first", b"second"]
    assert payloads(take(stored, 3)) == [b"first", b"backlog", b"second"]


def test_an_expired_message_is_history_with_both_its_times(broker):
    history, site, sent = History(broker, "t"), Site(broker), now()
    following, subscriber = history.reader("latest"), broker.client5(broker.own)
    assert subscriber.subscribe("t") == [1]
    site.send("t", sent - HOUR, ["open"], kind="expired")
    publish(broker, "t", ["local"])
    assert subscriber.message().payload == b"local"

    late, local = (json.loads(line) for line in history.read("--json").splitlines())
    arrival = datetime.fromisoformat(late["received_at"]).timestamp()
    assert arrival == pytest.approx(sent / 1e6, abs=WAIT)
    assert local["received_at"] == local["message"]["time"]
    assert history.page()["messages"][0]["receivedAt"] == late["received_at"]
    for reader in following, history.reader("earliest"):
        expired, other = reader.message(), reader.message()
        assert Record.of_message(expired) == Record(0, sent - HOUR, "t", b"open")
        assert expired.properties["user"][:-2] == [("received_at", str(round(arrival * 1_000) * 1_000))]
        assert "message_expiry" not in expired.properties
        assert [name for name, _ in other.properties["user"]] == ["ts", "offset"]


def test_a_transform_tells_sites_apart_and_gives_a_repeat_or_replay_the_same_values(broker):
    History(broker, "t")
    results, sent = add_transform(broker, "t", "{id, timestamp, timestamp_ns, received_at}"), now()
    north, south = Site(broker, "north"), Site(broker, "south")
    north.send("t", sent - HOUR, ["first", "second"])
    south.send("t", sent - HOUR, ["first"])
    north.serials = itertools.count(1)
    north.send("t", sent - HOUR, ["first"])

    live = wait_payloads(results, 4)
    values = [json.loads(payload) for payload in live]
    assert {one["timestamp"] for one in values} == {(sent - HOUR) // 1_000}
    for one in values:
        assert datetime.fromisoformat(one["received_at"]).timestamp() == pytest.approx(sent / 1e6, abs=WAIT)
    assert len({one["id"] for one in values}) == len({one["timestamp_ns"] for one in values}) == 3
    broker.cli("stream", "replay", "history", "--integration", "copy", "--from", "earliest")
    assert sorted(wait_payloads(results, 8)[4:]) == sorted(live)
    assert broker.cli("integration", "try", "--topic", "t", "--transform", "{payload: (.received_at == .time)}")["payload"]
