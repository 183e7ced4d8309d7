"""Flow control makes no load of its own: devices that resend, publishers that are held, and the cost of order."""

import asyncio
import base64
import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from integrations.integration import Integration
from integrations.servers.webhook import Webhook
from messages import PERSISTENT, acknowledgement, numbered, payloads, publish, receive
from support import packets
from support.client import WAIT
from support.cluster import Cluster
from support.packets import PINGRESP, PUBACK, PUBLISH, PUBREC, Message, Will
from support.polling import until
from support.spaces import Space

END = b"end"
HOLD = {"mainstay-full-queue": "hold"}


def create_stream(site, topic_filter):
    """Returns a function that waits for `END`, and returns the payloads before it without their padding."""
    api, streams = site.cluster.apis[0], f"/mainstay/v1/spaces/{site.id}/streams"
    api.good("POST", streams, {"name": "history", "mqttTopics": [topic_filter]})

    def read():
        records = api.get(f"{streams}/history/messages", pageSize=1_000).get("messages", [])
        found = [base64.b64decode(record["message"]["payload"]).rstrip() for record in records]
        return END in found and found

    return lambda: until("the stream has the last message", read, WAIT, 0.2)[:-1]


def leave_backlog(site, count):
    """The session `back-end` is offline, and has so many of the device's events."""
    back_end = site.connect_back_end("back-end", **PERSISTENT)
    assert back_end.subscribe(f"{site.events}/#", f"{site.state}/#") == [1, 1]
    back_end.disconnect()
    publish(site.connect_device5("earlier"), site.events, numbered(count))


def before_pingresp(client, *sent):
    """The types of the packets that precede the response to a PINGREQ, which follows `sent` in the same write."""
    client.send(*sent, packets.PING)
    return list(iter(lambda: client.next()[0], PINGRESP))


@pytest.mark.on("small_queues")
def test_a_back_end_that_catches_up_delays_no_puback(site):
    leave_backlog(site, 400)
    device, other = site.connect_device(), site.connect_back_end()
    assert other.subscribe(site.state) == [1]
    back_end = site.connect_back_end("back-end", **PERSISTENT)
    for number in range(20):
        receive(back_end, 3)
        device.publish(site.state, b"%d" % number, retain=True, wait=False)
        other.message()
        # This message follows the device's in the log.
        other.publish(site.config, b"later", retain=True)
        assert before_pingresp(device) == [PUBACK]


@pytest.mark.on("one", "data_groups")
def test_a_resend_of_an_unanswered_message_is_stored_and_acknowledged_once(site):
    stored, device = create_stream(site, site.events), site.connect_device()
    first, resend, another = (packets.publish(site.events, payload, 1, 7, dup=dup)
                              for payload, dup in [(b"on", False), (b"on", True), (b"no", True)])
    device.send(first, resend, resend, another)
    for _ in range(2):
        device.expect_id(PUBACK, 7)
    device.publish(site.events, END)
    assert stored() == [b"on", b"no"]


def reconnect_while_held(site, topics):
    """Resends a message on each topic over several nodes and kinds of session. Returns the last connection."""
    sent = [packets.publish(topic, (b"held %d" % number).ljust(2_000), 1, number, dup=True)
            for number, topic in enumerate(topics, 1)]
    for node, clean in enumerate([True, False, False]):
        device = site.connect_device(node=node, clean=clean)
        assert before_pingresp(device, *sent) == []
    # More than any buffer takes.
    assert before_pingresp(device, sent[0] * 1_200) == []
    return device


@contextlib.contextmanager
def full_integration(site):
    """A paused integration that holds the publishers of the device's events."""
    with contextlib.closing(Webhook()) as webhook:
        webhook.start()
        flags = ["--name", site.name, f"--{site.kind}-id", site.id, "--mqtt-topic", site.events, *webhook.flags()]
        created = site.cluster.iot("integration", "create", *flags, "--full-backlog", "hold", "--backlog-limit", "1MiB")
        integration, filler = Integration(site.cluster, created["id"]), site.connect_device("earlier")
        integration.cli("pause")
        while not integration.status().holds_publishers:
            filler.publish(site.events, b"filler".ljust(200_000))
        # The SUBACK of a new filter waits until all nodes route by the present state.
        assert site.connect_back_end().subscribe(site.commands) == [1]
        yield integration, webhook


def forwarded(webhook):
    def read():
        found = [payload.rstrip() for payload in payloads(webhook.received())]
        return END in found and found

    return [payload for payload in until("the webhook has the last message", read, WAIT, 0.2) if payload not in (b"filler", END)]


@pytest.mark.waits
@pytest.mark.on("three", kinds=["broker"])
def test_a_publisher_that_an_integration_holds_gets_pingresps_and_adds_no_copies(site):
    with full_integration(site) as (integration, webhook):
        device = reconnect_while_held(site, [site.events] * 2)
        integration.cli("resume")
        for packet_id in 1, 2:
            device.expect_id(PUBACK, packet_id)
        device.publish(site.events, END)
        assert forwarded(webhook) == [b"held 1", b"held 2"]


@pytest.mark.waits
@pytest.mark.on(kinds=["broker"])
def test_a_held_publisher_acknowledges_its_commands_and_loses_nothing_beyond_the_buffer(site):
    sent = numbered(15, 100_000)
    with full_integration(site) as (integration, webhook), ThreadPoolExecutor(1) as pool:
        device = site.connect_device5(receive_maximum=1)
        assert device.subscribe(site.commands) == [1]
        first, *later = (packets.publish(site.events, payload, 1, number, properties={})
                         for number, payload in enumerate(sent, 1))
        device.send(first)
        publish(site.connect_back_end(), site.commands, numbered(3))
        assert payloads(receive(device, 3)) == numbered(3)
        sending = pool.submit(device.send, *later)
        integration.cli("resume")
        for packet_id in range(1, len(sent) + 1):
            device.expect_id(PUBACK, packet_id)
        sending.result()
        device.publish(site.events, END)
        assert forwarded(webhook) == [payload.rstrip() for payload in sent]


@pytest.mark.waits
@pytest.mark.on(kinds=["broker"])
def test_a_job_is_delivered_again_if_its_held_result_ends_with_the_connection(site):
    with full_integration(site) as (integration, webhook):
        source, held, other = site.connect_back_end(), site.connect_device("held"), site.connect_device("other")
        assert held.subscribe("$share/workers/jobs") == [1]
        source.publish("jobs", b"job")
        job = held.take_message()
        assert before_pingresp(held, packets.publish(site.events, b"lost", 1), acknowledgement(job)) == []
        assert other.subscribe("$share/workers/jobs") == [1]
        site.connect_device("held").ping()
        source.publish("jobs", END)
        jobs = [other.take_message() for _ in range(2)]
        assert set(payloads(jobs)) == {b"job", END}

        assert before_pingresp(other, packets.publish(site.events, b"result", 1), *map(acknowledgement, jobs)) == []
        integration.cli("resume")
        other.expect_id(PUBACK, 1)
        source.publish(site.events, END)
        assert forwarded(webhook) == [b"result"]

        def backlog():
            [group] = site.cluster.apis[0].get(f"/mainstay/v1/spaces/{site.id}/groups")["groups"]
            return int(group.get("backlogMessages", 0))

        until("the jobs are done", lambda: backlog() == 0, WAIT, 0.2)


@pytest.mark.waits
@pytest.mark.on(kinds=["broker"])
def test_a_held_publisher_that_closes_at_once_has_its_will_and_leaves_no_copy(site):
    with full_integration(site) as (integration, webhook):
        back_end, device = site.connect_back_end(), site.connect_device(will=Will(site.state, "offline"))
        assert back_end.subscribe(site.state) == [1]
        device.publish(site.events, b"given up", wait=False)
        device.drop()
        assert back_end.message().payload == b"offline"
        integration.cli("resume")
        back_end.publish(site.events, END)
        assert forwarded(webhook) == []


@pytest.mark.waits
@pytest.mark.on(kinds=["broker"])
def test_a_full_integration_passes_qos_0_to_others_and_stores_resends_with_aliases_once(site):
    stored, back_end, sent = create_stream(site, site.events), site.connect_back_end(), [b"first", b"second"]
    with full_integration(site) as (integration, webhook):
        assert back_end.subscribe(site.events) == [1]
        device = site.connect_device5()
        for payload in *sent, END:
            device.publish(site.events, payload, 0)
        assert payloads(back_end.until(END)) == sent and stored()[-2:] == sent

        held = [packets.publish(site.events, payload.ljust(2_000), 1, number, dup=True, properties={"topic_alias": 1})
                for number, payload in enumerate(sent, 1)]
        # More than any buffer takes.
        assert before_pingresp(device, *held * 300) == []
        integration.cli("resume")
        for packet_id in 1, 2:
            device.expect_id(PUBACK, packet_id)
        device.send(packets.publish(site.events, END, 1, 3, properties={}))
        assert forwarded(webhook) == sent


@pytest.mark.waits
@pytest.mark.on("small_queues", kinds=["broker"])
def test_a_back_end_drains_the_full_queue_that_publishers_fill_again(site):
    leave_backlog(site, 1_000)
    back_end = site.connect_back_end("back-end", **PERSISTENT)
    # Beyond the send window, so the queue is no longer full.
    earlier = receive(back_end, 600)
    publish(site.connect_device5(), site.events, numbered(700))
    assert payloads(earlier + receive(back_end, 1_100)) == numbered(1_000) + numbered(700)


@pytest.mark.waits
@pytest.mark.on("small_queues", kinds=["broker"], labels=HOLD)
def test_the_reconnects_of_a_publisher_that_a_queue_holds_add_no_copies_to_a_stream(site):
    leave_backlog(site, 1_000)
    stored = create_stream(site, "pump/#")
    device = reconnect_while_held(site, [site.events, "pump/not-queued"])
    back_end = site.connect_back_end("back-end", **PERSISTENT)
    assert receive(back_end, 1_001)[-1].payload.rstrip() == b"held 1"
    for packet_id in 1, 2:
        device.expect_id(PUBACK, packet_id)
    device.publish(site.events, END)
    assert back_end.until(END) == [] and stored() == [b"held 1", b"held 2"]


@pytest.mark.on("small_queues", kinds=["broker"], labels=HOLD)
def test_qos_0_messages_for_a_stream_pass_a_message_that_a_queue_holds(site):
    leave_backlog(site, 1_000)
    stored, device, sent = create_stream(site, "pump/not-queued"), site.connect_device(), numbered(50)
    device.publish(site.events, b"held", wait=False)
    device.send(*(packets.publish("pump/not-queued", payload, 0) for payload in [*sent, END]))
    assert stored() == sent


@pytest.mark.waits
@pytest.mark.on("small_queues", kinds=["broker"], labels=HOLD)
def test_a_held_publisher_that_reuses_a_packet_id_keeps_its_newest_message(site):
    leave_backlog(site, 1_000)
    device = site.connect_device()
    on, off, end = (packets.publish(site.events, payload, 1, 1) for payload in (b"on", b"off", END))
    # The node buffers what follows 1,024 unacknowledged messages.
    others = [packets.publish("pump/not-queued", b"", 1, packet_id) for packet_id in range(2, 1_100)]
    assert before_pingresp(device, on, *others, off, on, end) == []
    back_end = site.connect_back_end("back-end", **PERSISTENT)
    receive(back_end, 1_000)
    assert payloads(back_end.until(END)) == [b"on", b"off", b"on"]


@pytest.mark.on("one", kinds=["broker"], labels=HOLD)
def test_a_new_reader_of_a_stream_does_not_get_its_own_earlier_message_that_a_queue_takes(site):
    leave_backlog(site, 0)
    create_stream(site, site.events)
    for _ in range(10):
        client = site.connect_back_end()
        earlier = packets.publish(site.events, b"earlier", 1, 1, properties={})
        client.send(earlier, packets.subscribe(2, ("$stream/history", 1), properties={}))
        assert {client.next()[0] for _ in range(2)} == {PUBACK, packets.SUBACK}
        client.publish(site.events, END)
        assert client.until(END) == []
        client.disconnect()


@pytest.mark.on("one", "data_groups", kinds=["broker"], labels=HOLD)
@pytest.mark.parametrize(("logged", "plain"), [({"retain": True}, 1), ({"retain": True}, 0), ({"qos": 2}, 1)],
                         ids=["retained", "beside-qos-0", "qos-2"])
def test_logged_and_other_messages_in_turn_keep_their_order_without_a_commit_each(site, logged, plain):
    stored, member, sent = create_stream(site, "pump/#"), site.connect_back_end(node=2), numbered(100)
    assert member.subscribe("$share/workers/pump/#") == [1]
    device = site.connect_device(clean=False)
    kinds = itertools.cycle([{"topic": site.state, "qos": 1} | logged, {"topic": site.events, "qos": plain}])
    in_turn = [packets.publish(payload=payload, packet_id=number, **next(kinds))
               for number, payload in enumerate([*sent, END], 1)]
    # A connection that waits for each commit answers the PINGREQ last.
    early = before_pingresp(device, *in_turn)
    assert set(early) <= {PUBACK, PUBREC} and len(early) < len(sent) / 4
    assert stored() == sent and payloads(member.until(END)) == sent


async def catch_up(back_end, devices, backlog, capacity, rate):
    """Returns the seconds until the back end has a fresh message, the slowest PUBACK, and the number of repeats."""
    loop, start = asyncio.get_running_loop(), time.monotonic()
    unanswered, waits, seen = {device: {} for device in devices}, [0], []

    def read_pubacks(device):
        while found := device.read(0):
            waits.append(time.monotonic() - unanswered[device].pop(packets.read_number(found[1]), (time.monotonic(),))[0])

    async def send():
        for number, device in enumerate(itertools.cycle(devices)):
            await asyncio.sleep(start + number / rate - time.monotonic())
            fields = "events", b"%f" % time.monotonic(), 1, next(device.ids)
            unanswered[device][fields[-1]] = time.monotonic(), packets.publish(*fields, dup=True)
            device.send(packets.publish(*fields))

    async def resend():
        while True:
            await asyncio.sleep(1)
            for device, messages in unanswered.items():
                for since, packet in itertools.islice(messages.values(), 1):
                    if time.monotonic() - since > 1:
                        device.send(packet)

    for device in devices:
        loop.add_reader(device.socket, read_pubacks, device)
    tasks = [asyncio.create_task(send()), asyncio.create_task(resend())]
    while len(seen) <= backlog or time.monotonic() - float(seen[-1]) > 0.2:
        if time.monotonic() - start > 2 * backlog / (capacity - rate):
            break
        await asyncio.sleep(start + len(seen) / capacity - time.monotonic())
        if (found := back_end.read(0)) and found[0] & 0xF0 == PUBLISH:
            message = Message.read(*found)
            back_end.send(acknowledgement(message))
            seen.append(message.payload)
    for task in tasks:
        task.cancel()
    return time.monotonic() - start, max(waits), len(seen) - len(set(seen))


@pytest.mark.long
def test_a_backlog_clears_beside_devices_that_resend_every_second():
    backlog, capacity, rate = 10_000, 300, 100
    with Cluster(1) as cluster, Space(cluster) as space:
        back_end = space.client(space.own, "back-end", clean=False)
        assert back_end.subscribe("events") == [1]
        back_end.disconnect()
        publish(space.client5(space.own), "events", numbered(backlog))
        devices = [space.client(space.own) for _ in range(500)]
        back_end = space.client(space.own, "back-end", clean=False)
        seconds, slowest, repeats = asyncio.run(catch_up(back_end, devices, backlog, capacity, rate))
        print(f"the backlog lasted {seconds:.1f} s; the slowest PUBACK took {slowest:.3f} s; {repeats} repeats")
        assert seconds <= 1.5 * backlog / (capacity - rate) and slowest < 1 and repeats == 0
