"""What one test gets: clients through the node under test and through another, and names that are its own.

Tests run beside one another on the same nodes. Names keep them apart; where a filter would see the topics of others
(a wildcard in the first level), `space` makes a broker of its own.
"""

import itertools

from support.client import Client
from support.framed import Framed
from support.packets import Login, Will

PASSWORD = "Conformance-Passw0rd"
# Far beyond what anything takes; a test that fails may wait so long.
WAIT = 20.0


class Case:
    """One run of one test. `near` is the index of the node under test, `far` another one where there is one."""

    numbers = itertools.count(1)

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

    def dial(self, far=False, login=None):
        """A client that has not sent anything."""
        client = Client(self.cluster.nodes[self.far if far else self.near]["mqtt"], login or self.login, seconds=WAIT)
        self.clients.append(client)
        return client

    def dial_websocket(self, protocols="mqtt"):
        """The same, after the WebSocket handshake."""
        client = Framed(self.cluster.nodes[self.near]["ws"], self.login, seconds=WAIT, protocols=protocols)
        self.clients.append(client)
        return client

    def client(self, client_id=None, far=False, login=None, **fields):
        """A client that is logged in."""
        client = self.dial(far, login)
        client.connect(client_id or self.id(), **fields)
        return client

    def subscriber(self, *filters, qos=1, **fields):
        """A client with these subscriptions, and one to what `heard` ends with."""
        client = self.client(**fields)
        codes = client.subscribe(*filters, (self.topic("end"), 1), qos=qos)
        assert 0x80 not in codes, codes
        return client

    def heard(self, subscriber, publisher):
        """What a subscriber got of all that was published and answered before."""
        publisher.publish(self.topic("end"), b"end")
        return subscriber.until(b"end")

    def watched(self, **will):
        """A will, and a client through another node that sees it."""
        will = Will(self.topic("will"), **will)
        return will, self.subscriber(will.topic, far=True, qos=2)

    def space(self):
        """The login of a new broker, whose topics nobody else sees."""
        name = f"case-{self.number}-{next(self.names)}"
        made = self.api.broker(self.cluster.dev["folder_id"], name, password=PASSWORD)
        return Login(made["id"], PASSWORD)

    def account(self, name):
        """The login of the registry or the device."""
        return Login(self.cluster.dev[name]["id"], self.cluster.dev[name]["password"])

    def close(self):
        for client in self.clients:
            client.drop()
