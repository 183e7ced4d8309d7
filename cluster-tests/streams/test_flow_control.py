"""A reader goes as fast as its client, and delays no live message of its connection."""

import contextlib
import queue
import time

import pytest
from history import WAIT, History, numbered, pour
from paho.mqtt import client as paho
from paho.mqtt.enums import CallbackAPIVersion

from support import admin, packets
from support.cluster import LONG, Cluster, time_limit
from support.polling import until
from support.spaces import Space

MESSAGES, SIZE = 200_000, 100
RATE, OTHER_RATES = 200, [50, 500]
# The short form reads for 15 s. A slow consumer would be closed after 10 s.
TO_READ = MESSAGES if LONG else 15 * RATE
ALARM_SECONDS, ALARM_INTERVAL = 2, 0.15
FILTER = "$stream/history@earliest"
# The send window, and what history may take of it on a connection with live subscriptions.
SEND_WINDOW, HISTORY_SHARE = 1_024, 960


class SteadyReader:
    """Paho, which takes `rate` messages of history a second. `delays` are those of the alarms."""

    def __init__(self, space, rate):
        self.rate, self.due, self.received, self.delays, self.subscriptions = rate, 0.0, [], [], 0
        self.client = paho.Client(CallbackAPIVersion.VERSION2)
        self.client.username_pw_set(*space.own)
        self.client.on_connect = lambda *_: self.client.subscribe([("alarms", 1), (FILTER, 1)])
        self.client.on_subscribe, self.client.on_message = self.count_subscription, self.handle
        host, port = space.cluster.nodes[0]["mqtt"].rsplit(":", 1)
        self.client.connect(host, int(port))
        self.client.loop_start()

    def count_subscription(self, *_):
        self.subscriptions += 1

    def handle(self, _client, _data, message):
        now = time.monotonic()
        if message.topic == "alarms":
            self.delays.append(now - float(message.payload))
            return
        self.received.append(message.payload)
        # It makes up for the overshoot of a sleep, but not for a pause.
        self.due = max(self.due, now - 0.05) + 1 / self.rate
        time.sleep(max(0, self.due - now))

    def close(self):
        self.client.on_message = None
        self.client.disconnect()
        self.client.loop_stop()


class BatchReader:
    """Paho with manual acknowledgements, which acknowledges all that it has every `period` seconds. `batches` are the counts."""

    def __init__(self, space, period, *filters):
        self.period, self.unacknowledged, self.batches, self.delays, self.is_subscribed = period, queue.Queue(), [], [], False
        self.client = paho.Client(CallbackAPIVersion.VERSION2, manual_ack=True)
        self.client.username_pw_set(*space.own)
        self.client.on_connect = lambda *_: self.client.subscribe([(one, 1) for one in filters])
        self.client.on_subscribe, self.client.on_message = lambda *_: setattr(self, "is_subscribed", True), self.handle
        host, port = space.cluster.nodes[0]["mqtt"].rsplit(":", 1)
        self.client.connect(host, int(port))
        self.client.loop_start()
        until("the reader has subscribed", lambda: self.is_subscribed, WAIT)
        self.due = time.monotonic() + period

    def handle(self, _client, _data, message):
        if message.topic == "alarms":
            self.delays.append(time.monotonic() - float(message.payload))
        self.unacknowledged.put(message)

    def acknowledge_if_due(self):
        if time.monotonic() >= self.due:
            messages = [self.unacknowledged.get() for _ in range(self.unacknowledged.qsize())]
            for message in messages:
                self.client.ack(message.mid, message.qos)
            self.batches.append(sum(message.topic != "alarms" for message in messages))
            self.due += self.period

    def close(self):
        self.client.disconnect()
        self.client.loop_stop()


@pytest.mark.background
def test_a_reader_that_acknowledges_once_a_second_gets_its_send_window_and_leaves_room_for_alarms():
    with Cluster(1) as cluster, Space(cluster) as broker, contextlib.ExitStack() as stack:
        History(broker, "t")
        pour(broker, "t", numbered(8_000))
        alone, alarmed = (stack.enter_context(contextlib.closing(BatchReader(broker, 1, *filters)))
                          for filters in (["$stream/history@resume:a"], ["$stream/history@resume:b", "alarms"]))

        def fills(reader, count):
            reader.acknowledge_if_due()
            if reader.unacknowledged.qsize() >= count:
                reader.due = float("inf")
            # The limit also grows in silence, so a reader keeps its rhythm until it has the whole count.
            return reader.due == float("inf")

        until(lambda: f"the windows fill: {alone.batches}, {alarmed.batches}",
              lambda: fills(alone, SEND_WINDOW) & fills(alarmed, HISTORY_SHARE), 30)
        broker.client(broker.own).publish("alarms", str(time.monotonic()))
        until("the alarm arrives without an acknowledgement", lambda: alarmed.delays, WAIT)


@pytest.mark.long
def test_readers_that_acknowledge_on_a_timer_keep_up_like_live_subscribers_and_get_alarms_in_time():
    seconds, periods = 30, [0.5, 1, 2, 3]
    with Cluster(1) as cluster, Space(cluster) as broker, contextlib.ExitStack() as stack:
        def start(period, topic_filter):
            return stack.enter_context(contextlib.closing(BatchReader(broker, period, topic_filter, "alarms")))

        History(broker, "t")
        pairs = [(start(period, f"$stream/history@resume:r{at}"), start(period, "t")) for at, period in enumerate(periods)]
        publisher, begun, sent, alarms = broker.client(broker.own), time.monotonic(), 0, 0
        while (elapsed := time.monotonic() - begun) < seconds + ALARM_SECONDS:
            while sent < min(elapsed, seconds) * RATE:
                sent += 1
                publisher.publish("t", bytes(SIZE), wait=False)
            if alarms < min(elapsed, seconds) / ALARM_INTERVAL:
                alarms += 1
                publisher.publish("alarms", str(time.monotonic()))
            for reader in (one for pair in pairs for one in pair):
                reader.acknowledge_if_due()
            time.sleep(0.005)
        received = []
        for reader, live in pairs:
            for one in reader, live:
                one.due = 0
                one.acknowledge_if_due()
            received.append(sum(reader.batches))
            print(f"every {reader.period} s: {sum(reader.batches):,} of {sent:,} (live: {sum(live.batches):,}); "
                  f"the longest delay of {len(reader.delays)} alarms: {max(reader.delays):.2f} s")
        assert received == [sent] * len(periods)
        assert all(len(reader.delays) == alarms and max(reader.delays) <= ALARM_SECONDS for reader, _ in pairs)


@pytest.mark.background
def test_steady_readers_of_qos_0_history_stay_connected_and_get_live_alarms_in_time():
    with Cluster(1) as cluster, Space(cluster) as broker, contextlib.ExitStack() as stack:
        def closed():
            return admin.counted(cluster.nodes[0], "mainstay_connections_closed_total", "reason").get("slow_consumer")

        history, sent = History(broker, "t"), numbered(MESSAGES, SIZE)
        pour(broker, "t", sent)
        assert history.number("messages") == MESSAGES
        # TCP closes a connection that takes nothing for longer than its keep-alive allows.
        paused, publisher = broker.client(broker.own, keep_alive=3_600), broker.client(broker.own, seconds=WAIT)
        assert paused.subscribe(FILTER, qos=0) == [0]
        readers = [stack.enter_context(contextlib.closing(SteadyReader(broker, rate))) for rate in (RATE, *OTHER_RATES)]
        until("all have subscribed", lambda: all(one.subscriptions for one in readers), WAIT)

        alarms, begun = 0, time.monotonic()
        while len(readers[0].received) < TO_READ:
            assert time.monotonic() - begun < TO_READ / RATE * 1.1 + WAIT, f"only {len(readers[0].received)} messages were read"
            publisher.publish("alarms", str(time.monotonic()))
            alarms += 1
            time.sleep(ALARM_INTERVAL)
            assert alarms % 20 or not closed()
        seconds = time.monotonic() - begun
        until(lambda: f"all have {alarms} alarms: {[len(one.delays) for one in readers]}",
              lambda: all(len(one.delays) == alarms for one in readers), time_limit(ALARM_SECONDS))
        print(f"{TO_READ:,} messages in {seconds:.0f} s; the longest delay of {alarms} alarms, by rate: "
              + ", ".join(f"{one.rate}/s {max(one.delays):.2f} s" for one in readers))
        for reader in readers:
            received = reader.received[:]
            assert reader.subscriptions == 1 and received == sent[: len(received)]
            assert max(reader.delays) <= time_limit(ALARM_SECONDS), reader.rate

        expected = b"".join(packets.publish("t", payload) for payload in sent)
        while len(paused.buffer) < len(expected):
            assert paused.fill(time.monotonic() + WAIT), "the reader at QoS 0 does not continue"
        is_complete = paused.buffer == expected
        assert is_complete and not closed() and not cluster.panics()


@pytest.mark.parametrize(("start", "expected"), [("earliest", [0, 0, 0, 1]), ("resume:r", [1])])
def test_history_at_qos_0_is_raised_as_far_as_needed_and_keeps_to_the_receive_maximum(broker, start, expected):
    history = History(broker)
    pour(broker, "t", numbered(100))
    reader = history.reader(start, receive_maximum=2)
    assert [reader.take_message().qos for _ in expected * 2] == expected * 2
    reader.expect_quiet()
