"""Apache Kafka: one broker in KRaft mode on loopback. librdkafka, which Mainstay does not use, reads it back."""

import base64
import fcntl
import hashlib
import importlib
import importlib.util
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from support.polling import until
from support.ports import free_base
from support.processes import ProcessGroup

from .received import Received, unavailable

PROJECT = Path(__file__).with_name("kafka-pom.xml")
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[3] / "target").resolve()
# The optimizing compiler and a concurrent collector would take CPU from the nodes under test.
JAVA = ["java", "-Xms128m", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
START_SECONDS = 600
WAIT = 60

TOPIC = "events"
# The broker closes the connection at a larger request, as Azure Event Hubs does.
MAX_REQUEST_BYTES = 1_046_528
USERNAME, PASSWORD = "mainstay", "Kafka-password-1"

PROPERTIES = """\
node.id=1
process.roles=broker,controller
log.dirs={directory}/data
controller.quorum.voters=1@{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{plain},SASL_SSL://{sasl},SSL://{mutual},CONTROLLER://{controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location={directory}/broker.store
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
listener.name.ssl.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.sasl_ssl.plain.sasl.jaas.config={security}.plain.PlainLoginModule required user_{username}="{password}";
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={security}.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=User:ANONYMOUS
auto.create.topics.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
log.cleaner.dedupe.buffer.size=4194304
num.network.threads=1
num.io.threads=2
socket.request.max.bytes={max_request}
"""


class Record(NamedTuple):
    partition: int
    key: bytes | None
    value: bytes
    headers: list[tuple[str, bytes]]
    time_ms: int


class Kafka:
    """Listens at `plain` without authentication, at `sasl` with TLS and SASL, and at `mutual` with client certificates."""

    def __init__(self) -> None:
        if missing := [tool for tool in ("java", "mvn", "openssl") if not shutil.which(tool)]:
            unavailable(f"the tests with Kafka need {', '.join(missing)}")
        if not importlib.util.find_spec("confluent_kafka"):
            unavailable("the tests with Kafka need the Python package confluent-kafka")
        self._clients: Any = importlib.import_module("confluent_kafka")
        self._admin: Any = importlib.import_module("confluent_kafka.admin")
        self._java = [*JAVA, "-cp", f"{_libraries()}/*"]

        base = free_base(1)
        self.plain, self.sasl, self.mutual, self._controller = (f"127.0.0.1:{base + offset}" for offset in range(4))
        self._directory = Path(tempfile.mkdtemp(prefix="mainstay-kafka-"))
        self.ca, self.certificate, self.key = (str(self._directory / name) for name in ("ca.pem", "client.pem", "client.key"))
        self._properties = self._directory / "server.properties"
        self._processes = ProcessGroup(self._directory / "kafka.log")
        self._broker: subprocess.Popen[bytes] | None = None
        self._received: list[Received] = []
        self._offsets: dict[int, int] = {}

    def start(self) -> None:
        is_new = not self._properties.exists()
        if is_new:
            self._format()
        self._processes.log.write_text("")
        self._broker = broker = self._processes.spawn([*self._java, "kafka.Kafka", self._properties])

        def is_started() -> bool:
            assert broker.poll() is None, f"Kafka has ended: {self._processes.output()[-4000:]}"
            return "Kafka Server started" in self._processes.output()

        until(lambda: f"Kafka starts: {self._processes.output()[-4000:]}", is_started, START_SECONDS, 0.2)
        if is_new:
            self.create_topic(TOPIC, partitions=4)

    def stop(self) -> None:
        assert self._broker
        self._broker.kill()
        self._broker.wait()

    def freeze(self) -> None:
        assert self._broker
        self._broker.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        assert self._broker
        self._broker.send_signal(signal.SIGCONT)

    def close(self) -> None:
        if self._broker:
            self.stop()
        self._processes.close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def flags(self, topic: str = TOPIC) -> list[str]:
        return ["--kafka", self.plain, "--kafka-topic", topic]

    def received(self) -> list[Received]:
        """The messages of `TOPIC`, which must be in the JSON format."""
        for record in self.records(TOPIC, self._offsets):
            headers, body = dict(record.headers), json.loads(record.value)
            if "event" not in headers:
                payload = base64.b64decode(body["payload"]) if body["is_base64"] else body["payload"].encode()
                self._received.append(Received(headers["event_id"].decode(), body["mqtt_topic"], payload))
        return list(self._received)

    def records(self, topic: str, offsets: dict[int, int] | None = None) -> list[Record]:
        """In the order of each partition. It begins at `offsets` and advances them."""
        offsets = {} if offsets is None else offsets
        options = {"group.id": "tests", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        consumer = self._clients.Consumer({**self._client_options(), **options, "fetch.queue.backoff.ms": 10})
        records: list[Record] = []
        try:
            unread = set(consumer.list_topics(topic, WAIT).topics[topic].partitions)
            assert unread, f"Kafka has no topic {topic}"
            consumer.assign([self._clients.TopicPartition(topic, one, offsets.get(one, 0)) for one in unread])
            while unread:
                message = consumer.poll(WAIT)
                assert message is not None, f"partitions {unread} of {topic} were not read to their end within {WAIT} s"
                if error := message.error():
                    assert error.code() == self._clients.KafkaError._PARTITION_EOF, error
                    unread.discard(message.partition())
                    continue
                offsets[message.partition()] = message.offset() + 1
                headers, (_, time_ms) = message.headers() or [], message.timestamp()
                records.append(Record(message.partition(), message.key(), message.value(), headers, time_ms))
        finally:
            consumer.close()
        return records

    def create_topic(self, topic: str, partitions: int = 1, settings: Mapping[str, str] | None = None) -> None:
        admin = self._admin.AdminClient(self._client_options())
        admin.create_topics([self._admin.NewTopic(topic, partitions, 1, config=dict(settings or {}))])[topic].result(WAIT)
        until(f"the broker knows {topic}", lambda: admin.list_topics(topic, WAIT).topics[topic].partitions, WAIT)

    def set_topic(self, topic: str, name: str, value: str) -> None:
        admin = self._admin.AdminClient(self._client_options())
        entry = self._admin.ConfigEntry(name, value, incremental_operation=self._admin.AlterConfigOpType.SET)
        resource = self._admin.ConfigResource("topic", topic, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(WAIT)

        def is_applied() -> bool:
            return bool(admin.describe_configs([resource])[resource].result(WAIT)[name].value == value)

        until(f"the broker knows {name}={value}", is_applied, WAIT)

    def allow(self, topic: str, operation: str) -> None:
        """Grants `USERNAME` an operation, such as WRITE. With the first grant, a topic refuses all others."""
        kinds = self._admin
        admin = kinds.AdminClient(self._client_options())
        binding = kinds.AclBinding("topic", topic, "literal", f"User:{USERNAME}", "*", operation, "allow")
        admin.create_acls([binding])[binding].result(WAIT)

    def set_quota(self, client_id: str, bytes_per_second: int) -> None:
        """Sets producer_byte_rate. librdkafka lacks AlterClientQuotas, and Kafka's own command takes seconds to start."""
        def text(value: str) -> bytes:
            return struct.pack(">h", len(value)) + value.encode()

        one = struct.pack(">i", 1)
        header = struct.pack(">hhi", 49, 0, 1) + text("tests")
        entity = one + text("client-id") + text(client_id)
        change = one + text("producer_byte_rate") + struct.pack(">d?", bytes_per_second, False)
        request = header + one + entity + change + struct.pack(">?", False)
        host, port = self.plain.split(":")
        with socket.create_connection((host, int(port)), WAIT) as connection, connection.makefile("rb") as response:
            connection.sendall(struct.pack(">i", len(request)) + request)
            # The length, correlation ID, throttle time and number of entries precede the error code.
            (code,) = struct.unpack(">16xh", response.read(18))
        assert code == 0, f"AlterClientQuotas failed with the error code {code}"

    def _client_options(self) -> dict[str, object]:
        return {"bootstrap.servers": self.plain, "enable.metrics.push": False, "log_level": 2}

    def _format(self) -> None:
        leaf = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        for name, options in ("ca", []), ("client", leaf), ("broker", [*leaf, "-addext", "subjectAltName=IP:127.0.0.1"]):
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{name}.key"]
            self._run(["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *options])
        store = "".join((self._directory / name).read_text() for name in ("broker.key", "broker.pem"))
        (self._directory / "broker.store").write_text(store)
        self._properties.write_text(PROPERTIES.format(
            directory=self._directory, plain=self.plain, sasl=self.sasl, mutual=self.mutual, controller=self._controller,
            security="org.apache.kafka.common.security", username=USERNAME, password=PASSWORD,
            max_request=MAX_REQUEST_BYTES,
        ))
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USERNAME},password={PASSWORD}]" for bits in (256, 512)]
        storage = ["kafka.tools.StorageTool", "format", "--config", str(self._properties)]
        self._run([*self._java, *storage, "--cluster-id", "mainstay-test-kafka-0A", *users])

    def _run(self, command: list[str]) -> None:
        code = self._processes.spawn(command, cwd=self._directory).wait(START_SECONDS)
        assert code == 0, f"{command[0]} ended with {code}: {self._processes.output()[-4000:]}"


def _libraries() -> Path:
    """The directory of Kafka's JAR files. They are downloaded once for each version of the project file."""
    directory = TARGET / "kafka" / hashlib.sha256(PROJECT.read_bytes()).hexdigest()[:16]
    directory.mkdir(parents=True, exist_ok=True)
    with open(directory / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            download = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={directory}"]
            subprocess.run(["mvn", "--batch-mode", "--quiet", "--file", str(PROJECT), *download], check=True)
            (directory / "complete").touch()
    return directory
