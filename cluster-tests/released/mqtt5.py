"""The MQTT 5 client of format 3 and later, with properties in the form that the manifests have."""

import collections
import contextlib
import hashlib
import ssl

from support import packets
from support.client import Client, Closed, Mqtt
from support.packets import CONNACK, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, Login, Message, Will
from support.properties import Reader

from check_data import CLOSE, WAIT, Refused

# From the names of the manifests to those of the support package, where they differ.
NAMES = {
    "format": "payload_format",
    "expiry": "message_expiry",
    "type": "content_type",
    "response": "response_topic",
    "correlation": "correlation_data",
    "identifiers": "subscription_id",
    "delay": "will_delay",
}
MANIFEST_NAMES = {name: short for short, name in NAMES.items()}


class Mqtt5(Mqtt):
    """`will` is (topic, payload, QoS, retain, properties). Raises `Refused` unless the login succeeds."""

    def __init__(self, address, client_id, login, tls, server_name, clean=True, acknowledge=True, will=None, **properties):
        Client.__init__(self, address, login, seconds=WAIT)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=server_name)
        self.acknowledge, self.seen, self.codes, self.code = acknowledge, collections.defaultdict(set), {}, None
        will = will and Will(*will[:4], from_manifest(will[4]))
        with contextlib.suppress(Closed, OSError):
            self.send(packets.connect(client_id, login, clean, 0, will, properties=from_manifest(properties)))
            flags, self.code = self.wait_for(CONNACK)[:2]
            self.present = bool(flags & 1)
        if self.code != 0:
            self.drop()
            raise Refused(self.code)

    def step(self, seconds):
        found = self.read(seconds)
        if found is None:
            return None
        first, body = found
        if first & 0xF0 == PUBLISH:
            self.inbox.append(read_publish(first, body))
            if self.acknowledge:
                self.answer(self.inbox[-1])
        elif first in (PUBACK, PUBREC, PUBREL, PUBCOMP):
            packet_id = packets.read_number(body)
            self.seen[first].add(packet_id)
            if first in (PUBACK, PUBREC):
                self.codes[packet_id] = body[2] if body[2:] else 0
            if self.acknowledge and first in (PUBREC, PUBREL):
                self.send(packets.answer(PUBREL if first == PUBREC else PUBCOMP, packet_id))
        return found

    def answer(self, message):
        """Sends PUBACK or PUBREC, without waiting for the PUBREL."""
        if message.qos:
            self.send(packets.answer(PUBACK if message.qos == 1 else PUBREC, message.packet_id))

    def begin(self, topic, payload, qos=1, retain=False, packet_id=None, dup=False, **properties):
        """Publishes without waiting; returns the packet ID."""
        packet_id = packet_id or next(self.ids)
        self.send(packets.publish(topic, payload, qos, packet_id, retain, dup, from_manifest(properties)))
        return packet_id

    def publish(self, topic, payload, qos=1, retain=False, **properties):
        """At QoS 1 or 2; returns the reason code."""
        packet_id = self.begin(topic, payload, qos, retain, **properties)
        self.expect_id(PUBACK if qos == 1 else PUBCOMP, packet_id)
        return self.codes.pop(packet_id)

    def subscribe(self, filter, options, identifier=None):
        """Returns the reason code."""
        packet_id = next(self.ids)
        self.send(packets.subscribe(packet_id, (filter, options), properties={"subscription_id": identifier or []}))
        reader = Reader(self.expect_id(SUBACK, packet_id))
        reader.properties()
        return reader.integer(1)

    def unsubscribe(self, filter):
        packet_id = next(self.ids)
        self.send(packets.unsubscribe(packet_id, filter, properties={}))
        self.expect_id(packets.UNSUBACK, packet_id)

    def disconnect(self, code=0, **properties):
        with contextlib.suppress(OSError):
            self.send(packets.disconnect(code, from_manifest(properties)))
        self.wait_closed(CLOSE)
        self.drop()


def connect(cluster, login, client_id, node=0, **more):
    """`login` has any of: user, password, binary (a password in hexadecimal), certificate (with its key), server_name."""
    tls = None
    if "certificate" in login or "server_name" in login:
        tls = ssl.create_default_context(cafile=cluster.ca)
        # The names of routes are not in the server's certificate.
        tls.check_hostname = False
        if "certificate" in login:
            tls.load_cert_chain(pem_file(cluster.folder, login["certificate"]))
    password = bytes.fromhex(login["binary"]) if "binary" in login else login.get("password")
    address = f"127.0.0.1:{cluster.port(node % cluster.count, 'mqtts' if tls else 'mqtt')}"
    return Mqtt5(address, client_id, Login(login.get("user"), password), tls, login.get("server_name", "localhost"), **more)


def pem_file(directory, pem):
    path = directory / f"{hashlib.sha256(pem.encode()).hexdigest()[:16]}.pem"
    path.write_text(pem)
    return path


def from_manifest(properties):
    return {NAMES.get(name, name): bytes.fromhex(value) if name == "correlation" else value for name, value in properties.items()}


def read_publish(first, body):
    message = Message.read(first, body, has_properties=True)
    properties = {MANIFEST_NAMES.get(name, name): value for name, value in message.properties.items()}
    if "correlation" in properties:
        properties["correlation"] = properties["correlation"].hex()
    return message._replace(properties=properties)
