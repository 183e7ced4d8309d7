"""Each packet of a client sees the effects of its earlier ones, even if it waits for no response in between."""

import pytest
from messages import acknowledgement
from support import packets
from support.packets import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, UNSUBACK

SESSIONS = pytest.mark.parametrize("clean", [True, False], ids=["clean", "persistent"])


class Pipeliner:
    """A device with a subscription for a sentinel, which takes the same path as its other messages."""

    def __init__(self, site, client_id, node, clean, qos):
        self.client, self.qos = site.connect_device(client_id, node, clean=clean), qos
        self.topic, self.sentinel = f"{site.state}/{client_id}", f"{site.state}/{client_id}-end"
        assert self.client.subscribe(self.sentinel, qos=qos) == [qos]
        self.subscribe, self.unsubscribe = packets.subscribe(901, (self.topic, qos)), packets.unsubscribe(902, self.topic)

    def publish(self, payload, qos=1):
        return packets.publish(self.topic, payload, qos, 903, retain=True)

    def exchange(self, *pipeline):
        """Sends the packets in one write, and returns the payload and RETAIN flag of each message that they cause."""
        seen = self.read(pipeline, lambda _: True)
        sentinel = packets.publish(self.sentinel, b"end", 1, 904, retain=True)
        return (seen + self.read([sentinel], lambda seen: (b"end", False) in seen))[:-1]

    def read(self, pipeline, is_complete):
        self.client.send(*pipeline)
        due, seen = sum(packet[0] & 0xF6 != PUBLISH for packet in pipeline), []
        while due or not is_complete(seen):
            first, body = self.client.next()
            if first & 0xF0 == PUBLISH:
                message = self.client.read_message(first, body)
                seen.append((message.payload, bool(message.retain)))
                self.client.send(acknowledgement(message))
            elif first == PUBREC:
                self.client.send(packets.answer(PUBREL, packets.read_number(body)))
            due -= first in (PUBACK, PUBCOMP, SUBACK, UNSUBACK)
        return seen


@SESSIONS
@pytest.mark.parametrize("is_known", [True, False], ids=["known_filter", "new_filter"])
@pytest.mark.on("one", "three", kinds=["broker"])
def test_a_subscribe_sees_the_retained_message_before_it(site, clean, is_known):
    for qos in range(3):
        for subscription_qos in range(2):
            device = Pipeliner(site, f"pump-{qos}-{subscription_qos}", qos, clean, subscription_qos)
            if is_known:
                site.connect_back_end(node=qos).subscribe(device.topic)
            assert device.exchange(device.publish(b"reboot")) == []
            assert device.exchange(device.publish(b"", qos), device.subscribe) == []
            # A persistent session repeats a subscription without a log entry, if no retained message matches.
            assert device.exchange(device.publish(b"new", qos), device.subscribe) == [(b"new", False), (b"new", True)]


@SESSIONS
@pytest.mark.parametrize("subscription_qos", [0, 1], ids=["qos0", "qos1"])
@pytest.mark.on("three", kinds=["broker"])
def test_an_unsubscribe_ends_exactly_the_messages_behind_it(site, clean, subscription_qos):
    for qos in range(3):
        device = Pipeliner(site, f"pump-{qos}", qos, clean, subscription_qos)
        assert device.exchange(device.subscribe, device.publish(b"first", qos)) == [(b"first", False)]
        assert device.exchange(device.publish(b"before", qos), device.unsubscribe) == [(b"before", False)]
        assert device.exchange(device.subscribe, device.unsubscribe) == [(b"before", True)]
        assert device.exchange(device.subscribe) == [(b"before", True)]
        assert device.exchange(device.unsubscribe, packets.publish(device.topic, b"behind", qos, 903)) == []


@pytest.mark.parametrize("retain", [False, True], ids=["plain", "retained"])
@pytest.mark.on("three", kinds=["broker"])
def test_a_stream_subscription_starts_after_the_messages_before_it(site, retain):
    site.cli("stream", "add", "history", "--topic", f"{site.events}/#")
    for node in range(3):
        for qos in range(2):
            device, own = site.connect_device(node=node), b"%d %d" % (node, qos)
            device.send(packets.publish(site.events, own, qos, 1, retain), packets.subscribe(2, ("$stream/history@last:1", 0)))
            if qos:
                device.expect_id(PUBACK, 1)
            assert list(device.expect_id(SUBACK, 2)) == [0]
            assert device.message().payload == own
