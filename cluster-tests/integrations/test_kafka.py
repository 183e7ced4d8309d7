"""The Kafka target and data stream exports, against one real Kafka broker."""

import contextlib
import json
import time
import uuid

import pytest
from integration import Integration
from servers.kafka import MAX_REQUEST_BYTES, PASSWORD, USERNAME, Kafka
from servers.redpanda import Redpanda
from source import Registry, new_api, unique
from support.client5 import Client5


@pytest.fixture(scope="module")
def kafka():
    kafka = Kafka()
    try:
        kafka.start()
        yield kafka
    finally:
        kafka.close()


def new_topic(kafka, partitions=1, settings=None):
    topic = unique("topic")
    kafka.create_topic(topic, partitions, settings)
    return topic


def sasl_flags(kafka, topic, password=PASSWORD):
    login = ["--username", USERNAME, "--password", password]
    return ["--kafka", kafka.sasl, "--kafka-topic", topic, "--target-ca-file", kafka.ca, *login]


def numbered(numbers, size=0):
    return [str(number).ljust(size, ".") for number in numbers]


def payloads(kafka, topic):
    return [json.loads(record.value)["payload"] for record in kafka.records(topic)]


def murmur2(data):
    """As `Utils.murmur2` of Kafka's Java client, but unsigned."""
    def mix(value):
        return value * 0x5BD1E995 & 0xFFFFFFFF

    state, whole = 0x9747B28C ^ len(data), len(data) // 4 * 4
    for at in range(0, whole, 4):
        word = mix(int.from_bytes(data[at:at + 4], "little"))
        state = mix(state) ^ mix(word ^ word >> 24)
    if data[whole:]:
        state = mix(state ^ int.from_bytes(data[whole:], "little"))
    state = mix(state ^ state >> 13)
    return state ^ state >> 15


def test_the_default_record_is_that_of_an_export(kafka, registry):
    topic, device = new_topic(kafka), registry.device()
    integration = registry.integration(*kafka.flags(topic))
    before = time.time()
    device.publish(['é "x"\n'.encode(), b"\xff\x00", b""])
    registry.publish(f"$devices/{device.id}/commands", [b"on"])
    integration.wait_drained()

    records, head = kafka.records(topic), f'{{"device_id":"{device.id}","mqtt_topic":"{device.topic}",'
    assert [record.value.decode() for record in records] == [
        head + r'"payload":"é \"x\"\n","is_base64":false}',
        head + '"payload":"/wA=","is_base64":true}',
        head + '"payload":"","is_base64":false}',
        f'{{"device_id":"","mqtt_topic":"$devices/{device.id}/commands","payload":"on","is_base64":false}}',
    ]
    assert {record.key for record in records} == {device.id.encode()}
    assert all([name for name, _ in record.headers] == ["event_id"] for record in records)
    assert len({uuid.UUID(record.headers[0][1].decode()) for record in records}) == 4
    assert all(before - 1 <= record.time_ms / 1000 <= time.time() for record in records)


def test_a_raw_record_has_the_payload_and_headers_and_events_stay_json(kafka, cluster, registry):
    topic, device = new_topic(kafka), registry.device()
    integration = registry.integration(*kafka.flags(topic), "--kafka-format", "raw", "--mqtt-topic", "#", "--connection-events")
    client = Client5(cluster.nodes[0]["mqtt"], device.login)
    client.connect("sensor")
    client.publish(device.topic, b"\xff\x00", user=[("unit", "C"), ("device_id", "forged"), ("unit", "K")])
    client.disconnect()
    integration.wait("two events and the message are delivered", lambda status: status.delivered == 3)

    connected, message, disconnected = kafka.records(topic)
    assert message.value == b"\xff\x00"
    assert message.headers[0][0] == "event_id"
    assert [(name, value.decode()) for name, value in message.headers[1:]] == [
        ("mqtt_topic", device.topic), ("device_id", device.id), ("client_id", "sensor"), ("qos", "1"),
        ("user.unit", "C"), ("user.device_id", "forged"), ("user.unit", "K"),
    ]
    for record, event in (connected, "connected"), (disconnected, "disconnected"):
        body = json.loads(record.value)
        assert (body["event"], body["device_id"], body["client_id"]) == (event, device.id, "sensor")
        assert body["created_at"].endswith("Z")
        assert record.headers[1:] == [("event", event.encode())]
        assert record.key == message.key == device.id.encode()


def test_keys_are_partitioned_as_by_the_java_client(kafka, broker):
    # From the tests of Kafka's Java client.
    assert [murmur2(text) - 2**32 for text in (b"21", b"foobar")] == [-973932308, -790332482]
    topic, keys = new_topic(kafka, partitions=7), ["k" * length + str(length) for length in range(20)]
    integration = broker.integration(*kafka.flags(topic), "--no-idempotence")
    integration.cli("pause")
    for key in keys:
        client = broker.client(key)
        for payload in numbered(range(5)):
            client.publish("t", payload, 1)
    integration.cli("resume")
    integration.wait_drained()

    records = kafka.records(topic)
    for key in map(str.encode, keys):
        own = [record for record in records if record.key == key]
        assert [json.loads(record.value)["payload"] for record in own] == numbered(range(5))
        assert {record.partition for record in own} == {(murmur2(key) & 0x7FFFFFFF) % 7}


def test_a_message_without_a_publisher_reaches_a_compacted_topic(kafka, cluster, broker):
    topic = new_topic(kafka, settings={"cleanup.policy": "compact"})
    integration = broker.integration(*kafka.flags(topic))
    new_api(cluster).good("POST", f"/iot-broker/v1/brokers/{broker.id}/publish", {"topic": "t", "data": "b24="})
    assert integration.wait_drained().delivered == 1
    assert [record.key for record in kafka.records(topic)] == [b""]


@pytest.mark.parametrize("mechanism", ["plain", "scram-sha-256", "scram-sha-512"])
def test_sasl_over_tls(kafka, broker, mechanism):
    topic = new_topic(kafka)
    integration = broker.integration(*sasl_flags(kafka, topic), "--sasl-mechanism", mechanism)
    broker.publish("t", [mechanism])
    integration.wait_drained()
    assert payloads(kafka, topic) == [mechanism]


def test_tls_needs_the_ca_and_the_client_certificate(kafka, broker):
    topic = new_topic(kafka)
    flags = ["--kafka", kafka.mutual, "--kafka-topic", topic]
    trusting = [*flags, "--target-ca-file", kafka.ca]
    failing = {
        "check the CA": broker.integration(*flags, "--kafka-tls"),
        "client certificate": broker.integration(*trusting),
        "needs TLS": broker.integration(*flags),
    }
    working = broker.integration(*trusting, "--target-cert-file", kafka.certificate, "--target-key-file", kafka.key)
    broker.publish("t", ["once"])
    working.wait_drained()
    for advice, integration in failing.items():
        assert integration.wait_error(advice).backlog_messages == 1
    assert payloads(kafka, topic) == ["once"]


def test_a_wrong_password_is_shown_and_can_be_corrected(kafka, cluster, broker):
    topic, wrong = new_topic(kafka), "Wrong-password-2"
    integration = broker.integration(*sasl_flags(kafka, topic, wrong))
    broker.publish("t", numbered(range(3)))
    status = integration.wait_error("check the username, password")
    assert (status.backlog_messages, status.dead_letters) == (3, 0)

    integration.cli("update", "--password", PASSWORD)
    integration.wait("it recovers", lambda status: status.state == "RUNNING" and status.delivered == 3)
    assert payloads(kafka, topic) == numbered(range(3))
    shown = status.last_error + json.dumps(integration.cli("get")) + cluster.output()
    assert wrong not in shown and PASSWORD not in shown
    assert "krafka" not in cluster.output()


def test_a_password_is_rotated_by_file(kafka, cluster, broker, secrets):
    topic = new_topic(kafka)
    integration = broker.integration(*sasl_flags(kafka, topic, secrets.write("kafka", "Wrong-password-2")))
    broker.publish("t", numbered(range(3)))
    integration.wait_error("check the username, password")
    secrets.write("kafka", PASSWORD)
    integration.wait_drained()
    assert payloads(kafka, topic) == numbered(range(3))
    assert PASSWORD not in json.dumps(integration.cli("get")) + cluster.output()


def test_a_missing_topic_and_a_missing_permission_are_shown_until_they_are_fixed(kafka, broker):
    missing, forbidden = unique("topic"), new_topic(kafka)
    kafka.allow(forbidden, "DESCRIBE")
    first, second = (broker.integration(*sasl_flags(kafka, topic)) for topic in (missing, forbidden))
    broker.publish("t", numbered(range(3)))
    second.wait_error(f"no permission to write to the Kafka topic {forbidden}")
    kafka.allow(forbidden, "WRITE")
    first.wait_error(f"topic {missing} does not exist")
    kafka.create_topic(missing)
    for integration, topic in (first, missing), (second, forbidden):
        assert integration.wait_drained().dead_letters == 0
        assert payloads(kafka, topic) == numbered(range(3))


def test_the_sample_names_its_partition_and_offset(kafka, broker):
    topic = new_topic(kafka)
    result = broker.integration(*kafka.flags(topic)).cli("test")
    assert result["response"] == f"stored in the Kafka topic {topic}, partition 0, offset 0"
    assert len(kafka.records(topic)) == 1


def test_requests_keep_to_their_limit_after_encoding(kafka, cluster, broker):
    topic = new_topic(kafka, partitions=4)
    create = ["iot", "integration", "create", "--name", "small", *broker.flags, *kafka.flags(topic)]
    code, _, err = cluster.run(*create, "--max-request-bytes", "1000")
    assert code != 0 and "kafka.max_request_bytes: expected at least 16384" in err, err
    integration = broker.integration(*kafka.flags(topic), "--max-request-bytes", str(MAX_REQUEST_BYTES))
    integration.cli("pause")
    # JSON has six bytes for each of these. The first fills a request, and the second exceeds it.
    broker.publish("t", [b"\1" * 174_200, b"\1" * 174_500, b"after"])
    # One request of the forwarder, and three times the limit.
    for _ in range(5):
        broker.publish("t", [b"\1" * 20_000] * 5)
    integration.cli("resume")
    status = integration.wait_drained()
    assert (status.delivered, status.dead_letters, len(kafka.records(topic))) == (27, 1, 27)
    assert "--max-request-bytes" in integration.dead_letters()[0]["error"]


def test_a_record_that_is_too_large_fails_alone_and_can_be_replayed(kafka, broker):
    """https://github.com/emqx/emqx/pull/15906. The backlog is also far larger than a batch that this topic takes."""
    topic = new_topic(kafka, settings={"max.message.bytes": "4000"})
    integration = broker.integration(*kafka.flags(topic))
    integration.cli("pause")
    # Each of the medium ones fits, and no two fit together.
    sizes = {0: 5_000, 100: 50_000, 101: 4_000, 599: 5_000} | dict.fromkeys([*range(200, 210), 400, 401], 2_500)
    sent = [str(number).ljust(sizes.get(number, 0), ".") for number in range(600)]
    fitting, large = [one for one in sent if len(one) < 4_000], [one for one in sent if len(one) >= 4_000]
    broker.publish("t", sent)
    integration.cli("resume")
    integration.wait_drained()
    assert payloads(kafka, topic) == fitting
    letters = integration.dead_letters()
    assert [int(letter["payloadBytes"]) for letter in letters] == list(map(len, large))
    assert all("max.message.bytes" in letter["error"] for letter in letters)

    kafka.set_topic(topic, "max.message.bytes", "100000")
    integration.cli("dead-letters replay")
    integration.wait("the dead letters are delivered", lambda status: status.delivered == len(sent))
    assert payloads(kafka, topic) == fitting + large
    replayed = kafka.records(topic)[len(fitting):]
    assert [record.headers[0][1].decode() for record in replayed] == [letter["eventId"] for letter in letters]


@pytest.mark.parametrize("sizes", [[0, 0, 0, 0, 5_000] * 8, [2_500] * 12], ids=["rejections", "splits"])
def test_no_record_is_lost_to_a_server_that_confuses_the_epochs_of_a_producer(broker, sizes):
    with contextlib.closing(Redpanda(max_bytes=4_000)) as redpanda:
        integration = broker.integration(*redpanda.flags())
        integration.cli("pause")
        sent = [f"<{number}>".ljust(size, ".") for number, size in enumerate(sizes)]
        broker.publish("t", sent)
        integration.cli("resume")
        status = integration.wait_drained()
        fitting = [payload for payload in sent if len(payload) < redpanda.max_bytes]
        assert (status.delivered, status.dead_letters) == (len(fitting), len(sent) - len(fitting))
        assert [payload[:4] for payload in fitting if payload.encode() not in redpanda.log] == []


def test_a_quota_delays_messages_and_repeats_none(kafka, broker):
    topic = new_topic(kafka)
    integration = broker.integration(*kafka.flags(topic))
    kafka.set_quota(f"mainstay-{integration.id}", 10_000)
    # Kafka allows ten seconds' worth at once. The rest of this throttles for longer than the timeout of a silent cluster.
    sent = numbered([0], 340_000) + numbered(range(1, 200), 100)
    broker.publish("t", sent)
    integration.wait_error("producer_byte_rate")
    kafka.set_quota(f"mainstay-{integration.id}", 10_000_000)
    status = integration.wait("it catches up", lambda status: status.state == "RUNNING" and status.delivered == len(sent))
    assert "producer_byte_rate" in status.last_error
    assert payloads(kafka, topic) == sent


def test_messages_are_queued_while_kafka_is_silent(kafka, broker):
    """https://github.com/emqx/emqx/issues/17916"""
    integration = broker.integration(*kafka.flags())
    client = broker.client()

    def publish(numbers):
        for payload in numbered(numbers):
            client.publish("t", payload, 1)

    publish(range(20))
    integration.wait_drained()
    kafka.freeze()
    try:
        publish(range(20, 40))
        integration.wait_error("did not confirm")
        publish(range(40, 60))
        assert integration.status().backlog_messages == 40
    finally:
        kafka.thaw()
    # No new message is needed to resume.
    assert integration.wait_drained().dead_letters == 0
    # A repeated message has the same ID, so it is the same key here.
    assert [one.payload.decode() for one in dict.fromkeys(kafka.received())] == numbered(range(60))


def test_an_export_collects_until_its_database_has_a_connection(kafka, cluster, registry):
    topic, database, device = new_topic(kafka), unique("/ru-central1/cloud/database"), registry.device()
    api = new_api(cluster)
    stream = ["--database", database, "--stream", topic, "--stream-service-account-id", "unused"]
    export = cluster.iot("registry", "yds-export", "add", *registry.flags, "--name", "export", *stream)
    integration = Integration(cluster, export["id"])
    device.publish(["before"])
    assert integration.status().backlog_messages == 1
    assert integration.get("")["delivery"]["fullBacklog"] == "DROP_OLDEST"
    assert "no stream connection" in str(api.get("/mainstay/v1/attention")["items"])

    connection = ["--folder-id", cluster.folder_id, "--database", database]
    cluster.iot("integration", "connection", "set", *connection, "--kafka", kafka.plain)
    device.publish(["event"])
    registry.publish(f"$devices/{device.id}/state", ["not exported"], device.login)
    registry.publish(f"$devices/{device.id}/commands", ["command"])
    integration.wait_drained()
    assert payloads(kafka, topic) == ["before", "event", "command"]

    cluster.iot("integration", "connection", "delete", *connection)
    device.publish(["between"])
    assert integration.get("")["delivery"]["fullBacklog"] == "HOLD_PUBLISHERS"
    cluster.iot("integration", "connection", "set", *connection, "--kafka", kafka.plain)
    integration.wait_drained()
    assert payloads(kafka, topic)[3:] == ["between"]
    cluster.iot("integration", "connection", "delete", *connection)


@pytest.mark.parametrize(("flags", "problem"), [
    (["--kafka", "127.0.0.1", "--kafka-topic", "t"], "HOST:PORT"),
    (["--kafka", "127.0.0.1:1", "--kafka-topic", "a/b"], "expected a Kafka topic name"),
    (["--kafka", "127.0.0.1:1", "--kafka-topic", "t", "--username", "u"], "password"),
])
def test_an_invalid_target_is_refused(cluster, broker, flags, problem):
    code, _, error = cluster.run("iot", "integration", "create", "--name", "invalid", *broker.flags, *flags)
    assert code != 0 and problem in error, error


def test_each_result_of_a_transform_is_a_record_with_the_key_of_its_device(kafka: Kafka, registry: Registry) -> None:
    topic, device = new_topic(kafka), registry.device()
    integration = registry.integration(*kafka.flags(topic), "--transform", '{topic: "split", payload: .payload[]}')
    device.publish([b'["a","b"]', b"[]"])
    assert integration.wait_drained().filtered == 1
    records = kafka.records(topic)
    assert payloads(kafka, topic) == ["a", "b"] and {record.key for record in records} == {device.id.encode()}
    assert records[0].headers != records[1].headers
