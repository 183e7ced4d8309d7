"""paho-mqtt behind the line protocol, with its own thread for each connection."""

import queue
import ssl

from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5, convert_connack_rc_to_reason_code
from paho.mqtt.enums import ConnackCode
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions

from lines import ANSWER_SECONDS, serve

# The protocol's names of properties, and paho's.
NAMES = {
    "payload_format": "PayloadFormatIndicator", "expiry": "MessageExpiryInterval", "content_type": "ContentType",
    "response_topic": "ResponseTopic", "correlation": "CorrelationData", "user": "UserProperty",
    "subscription_ids": "SubscriptionIdentifier", "delay": "WillDelayInterval", "session_expiry": "SessionExpiryInterval",
}


def to_paho(packet, **properties):
    """None if there are none, which is all that paho accepts before MQTT 5."""
    made = Properties(packet)
    for name, value in properties.items():
        if value is not None:
            value = value.encode() if name == "correlation" else list(map(tuple, value)) if name == "user" else value
            setattr(made, NAMES[name], value)
    return None if made.isEmpty() else made


def from_paho(properties):
    found = {name: getattr(properties, theirs, None) for name, theirs in NAMES.items()}
    return {**found, "correlation": found["correlation"] and found["correlation"].decode()}


def connack_code(reason):
    """The number that was in the CONNACK: paho shows the reason of MQTT 5 that stands for it."""
    return next(code.value for code in ConnackCode if convert_connack_rc_to_reason_code(code) == reason)


class Session:
    def __init__(self, tell):
        self.tell, self.outcomes, self.client = tell, queue.Queue(), None
        self.reasons = {}

    def open(self, version, host, port, ca, websocket, username, password, id, clean, will, filters, qos, expiry=None,
             options=None):
        is_v5, options = version == MQTTv5, options or {}
        client = self.client = Client(CallbackAPIVersion.VERSION2, id, None if is_v5 else clean, protocol=version,
                                      reconnect_on_failure=False, transport="websockets" if websocket else "tcp")
        client.username_pw_set(username, password)
        if ca:
            client.tls_set_context(ssl.create_default_context(cafile=ca))
        if will:
            client.will_set(**{**will, "properties": to_paho(PacketTypes.WILLMESSAGE, **will.get("properties", {}))})
        client.on_connect = lambda _client, _data, *connack: self.outcomes.put(connack)
        client.on_subscribe = lambda _client, _data, _mid, reasons, _properties: self.outcomes.put(reasons)
        client.on_message = lambda _client, _data, got: self.tell(got.topic, got.payload, got.qos, got.retain,
                                                                  **from_paho(got.properties))
        client.on_publish = lambda _client, _data, mid, reason, _properties: self.reasons.update({mid: reason.value})
        client.on_disconnect = self.on_disconnect
        start = {"clean_start": clean, "properties": to_paho(PacketTypes.CONNECT, session_expiry=expiry)} if is_v5 else {}
        client.connect(host, port, **start)
        client.loop_start()
        flags, reason, properties = self.outcomes.get(timeout=ANSWER_SECONDS)
        answer = {"code": reason.value if is_v5 else connack_code(reason), "present": flags.session_present, "granted": [],
                  "assigned": getattr(properties, "AssignedClientIdentifier", None)}
        if answer["code"] == 0 and filters:
            wanted = qos if not is_v5 else SubscribeOptions(
                qos, options.get("no_local", False), options.get("retain_as_published", False), options.get("retain_handling", 0))
            client.subscribe([(filter, wanted) for filter in filters],
                             properties=to_paho(PacketTypes.SUBSCRIBE, subscription_ids=options.get("id")))
            answer["granted"] = [reason.value for reason in self.outcomes.get(timeout=ANSWER_SECONDS)]
        return answer

    def on_disconnect(self, _client, _data, flags, reason, _properties):
        if flags.is_disconnect_packet_from_server:
            self.disconnected(reason.value)

    def publish(self, topic, payload, qos, retain, properties=None):
        sent = self.client.publish(topic, payload, qos, retain, to_paho(PacketTypes.PUBLISH, **properties or {}))
        sent.wait_for_publish(ANSWER_SECONDS)
        if not sent.is_published():
            raise TimeoutError("the message was not acknowledged")
        return self.reasons.pop(sent.mid)

    def close(self):
        self.client.disconnect()
        self.client.loop_stop()


if __name__ == "__main__":
    serve(Session)
