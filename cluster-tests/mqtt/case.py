"""What one test gets: clients through the node under test and through another, and names that are its own.

Tests run beside one another on the same nodes. Names keep them apart; where a filter would see the topics of others
(a wildcard in the first level), `space` makes a broker of its own.
"""

import itertools
import ssl

from support.client import Client
from support.framed import Framed
from support.packets import Login, Will
from support.polling import until

PASSWORD = "Conformance-Passw0rd"
# Far beyond what anything takes; a test that fails may wait so long.
WAIT = 20.0
# A keep-alive, delay or expiry that must not pass before the test's next step, even on a busy machine.
MARGIN = 15
# A session expiry that no test reaches, even on a busy machine.
HOUR = 3_600
TRANSPORTS = ["mqtt", "mqtts", "ws", "wss"]


class Case:
    """One run of one test. `near` is the index of the node under test, `far` another one where there is one."""

    numbers = itertools.count(1)
    plain, framed = Client, Framed

    def __init__(self, cluster, near):
        self.cluster, self.near, self.far = cluster, near, (near + 1) % cluster.count
        self.number, self.names, self.clients = next(self.numbers), itertools.count(1), []
        self.login = Login(cluster.dev["broker"]["id"], cluster.dev["broker"]["password"])
        self.api = cluster.apis[near]

    def id(self):
        """A client ID that nobody else has."""
        return f"case{self.number}client{next(self.names)}"

    def topic(self, name="topic"):
        return f"case{self.number}/{name}"

    def dial(self, far=False, login=None, transport="mqtt", **websocket):
        """A client that has not sent anything."""
        address = self.cluster.nodes[self.far if far else self.near][transport]
        context = ssl.create_default_context(cafile=self.cluster.ca) if transport in ("mqtts", "wss") else None
        kind = self.framed if transport in ("ws", "wss") else self.plain
        client = kind(address, login or self.login, context, WAIT, **websocket)
        self.clients.append(client)
        return client

    def dial_websocket(self, protocols="mqtt"):
        """The same, after the WebSocket handshake."""
        return self.dial(transport="ws", protocols=protocols)

    def client(self, client_id=None, far=False, login=None, transport="mqtt", **fields):
        """A client that is logged in."""
        client = self.dial(far, login, transport)
        client.connect(client_id or self.id(), **fields)
        return client

    def subscriber(self, *filters, qos=1, **fields):
        """A client with these subscriptions, and one to what `heard` ends with."""
        client = self.client(**fields)
        codes = client.subscribe(*filters, (self.topic("end"), 1), qos=qos)
        assert max(codes) < 0x80, codes
        return client

    def heard(self, subscriber, publisher):
        """What a subscriber got of all that was published and answered before.

        Messages arrive through the Raft log or over a link, and either can be faster, so each path gets an end marker.
        The empty retained message passes through the log and stores nothing.
        """
        end, markers, found = self.topic("end"), {b"", b"end"}, []
        publisher.publish(end, b"", retain=True)
        publisher.publish(end, b"end")
        while markers:
            message = subscriber.message()
            if message.topic == end and message.payload in markers:
                markers.remove(message.payload)
            else:
                found.append(message)
        return found

    def watched(self, **will):
        """A will, and a client through another node that sees it."""
        will = Will(self.topic("will"), **will)
        return will, self.subscriber(will.topic, far=True, qos=2)

    def space(self, **fields):
        """The login of a new broker, whose topics nobody else sees."""
        name = f"case-{self.number}-{next(self.names)}"
        made = self.api.broker(self.cluster.dev["folder_id"], name, password=PASSWORD, **fields)
        return Login(made["id"], PASSWORD)

    def device(self):
        """The login of a new device in the registry of `account`."""
        name = f"case-{self.number}-{next(self.names)}"
        return Login(self.api.device(self.account("registry").user, name, password=PASSWORD)["id"], PASSWORD)

    def logged(self, login, word):
        """The lines of a login's connection log that contain the word, once there is one."""
        def lines():
            return [line["message"] for line in self.api.get(f"/mainstay/v1/logs/{login.user}").get("lines", [])]

        return until(lambda: f"{word!r} is in {lines()}", lambda: [line for line in lines() if word in line], WAIT, 0.1)

    def account(self, name):
        """The login of the registry or the device."""
        return Login(self.cluster.dev[name]["id"], self.cluster.dev[name]["password"])

    def close(self):
        for client in self.clients:
            client.drop()
