"""gmqtt behind the line protocol. It speaks MQTT 5 unless told otherwise, and has no WebSocket.

With `version` null it keeps that default, and `open` answers with the version that it ended up with.
"""

import asyncio
import ssl

import gmqtt
from gmqtt.storage import PersistentStorage

from lines import serve


class Session:
    def __init__(self, tell):
        self.tell, self.client = tell, None
        # It holds what is not acknowledged yet: the one way to learn when a message is.
        self.unacknowledged = PersistentStorage()

    async def open(self, version, host, port, ca, websocket, username, password, id, clean, will, filters, qos):
        client = self.client = gmqtt.Client(id, clean, will_message=gmqtt.Message(**will) if will else None,
                                            persistent_storage=self.unacknowledged)
        if not version:
            # It waits 6 s before it falls back.
            client.set_config({"reconnect_delay": 0.1})
        client.set_auth_credentials(username, password)
        connected, subscribed = asyncio.Future(), asyncio.Future()
        client.on_connect = lambda _client, present, _code, _properties: connected.set_result(bool(present))
        client.on_subscribe = lambda _client, _mid, granted, _properties: subscribed.set_result(granted)
        client.on_message = self.on_message
        try:
            await client.connect(host, port, ssl.create_default_context(cafile=ca) if ca else False,
                                 **({"version": version} if version else {}))
        except gmqtt.MQTTConnectError as refused:
            return {"code": refused._code, "present": None, "granted": []}
        if filters:
            client.subscribe([gmqtt.Subscription(filter, qos) for filter in filters])
        return {"code": 0, "present": await connected, "granted": list(await subscribed) if filters else [],
                "version": client._connection_state.protocol_version}

    def on_message(self, _client, topic, payload, qos, properties):
        self.tell(topic, payload, qos, properties["retain"])
        return 0

    async def publish(self, topic, payload, qos, retain):
        self.client.publish(topic, payload, qos, retain)
        await self.unacknowledged.wait_empty()

    async def close(self):
        try:
            await self.client.disconnect()
        except ssl.SSLError as error:
            # It does not wait for the end of QoS 2: the PUBREL of the last message may cross its close, which Python's
            # TLS takes for an error.
            if error.reason != "APPLICATION_DATA_AFTER_CLOSE_NOTIFY":
                raise


if __name__ == "__main__":
    serve(Session)
