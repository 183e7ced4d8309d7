"""aiomqtt behind the line protocol. It stands on paho-mqtt, with a loop of its own."""

import asyncio
import contextlib

import aiomqtt
from aiomqtt.exceptions import MqttConnectError

from lines import serve
from with_paho import connack_code


class Session:
    def __init__(self, tell):
        self.tell, self.client, self.reader = tell, None, None

    async def open(self, version, host, port, ca, websocket, username, password, id, clean, will, filters, qos):
        self.client = aiomqtt.Client(
            host, port, username=username, password=password, identifier=id, clean_session=clean,
            protocol=aiomqtt.ProtocolVersion(version),
            will=aiomqtt.Will(**will) if will else None,
            tls_params=aiomqtt.TLSParameters(ca_certs=ca) if ca else None,
            transport="websockets" if websocket else "tcp",
        )
        try:
            await self.client.__aenter__()
        except MqttConnectError as refused:
            return {"code": connack_code(refused.rc), "present": None, "granted": []}
        self.reader = asyncio.create_task(self.read())
        granted = await self.client.subscribe([(filter, qos) for filter in filters]) if filters else []
        return {"code": 0, "present": None, "granted": [reason.value for reason in granted]}

    async def read(self):
        with contextlib.suppress(aiomqtt.MqttError):
            async for got in self.client.messages:
                self.tell(str(got.topic), got.payload, got.qos, got.retain)

    async def publish(self, topic, payload, qos, retain):
        await self.client.publish(topic, payload, qos, retain)

    async def close(self):
        await self.client.__aexit__(None, None, None)
        await self.reader


if __name__ == "__main__":
    serve(Session)
