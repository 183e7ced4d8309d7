"""Each refusal and each close that `node/docs/reference/disconnect-reasons.md` names counts its reason, and no other.

One node of its own, and one client after the other: the counts are exact.
"""

from case import WAIT
from support import packets
from support.admin import counted
from support.client import Client
from support.cluster import Cluster
from support.packets import Login, Will
from support.polling import until

REJECTED, CLOSED = "mainstay_connection_rejected_total", "mainstay_connections_closed_total"


def refusals(login):
    """First packets that let nobody in."""
    connect = lambda client_id="c", **fields: packets.connect(client_id, login, **fields)  # noqa: E731
    return [
        ("another protocol name", connect(name="mqtt"), "protocol_error"),
        ("another protocol level", connect(level=3), "unsupported_version"),
        ("another packet", packets.PING, "protocol_error"),
        ("a CONNECT that is too long", packets.packet(packets.CONNECT, bytes(80_000)), "too_large"),
        ("a wrong password", packets.connect("c", Login(login.user, "wrong")), "not_authorized"),
        ("no login", packets.connect("c"), "not_authorized"),
        ("a long client ID", connect("x" * 1_025), "bad_client_id"),
        ("no client ID for a session that is kept", connect("", clean=False), "bad_client_id"),
        ("a will to a wildcard", connect(will=Will("a/#")), "protocol_error"),
        ("a will to nothing", connect(will=Will("")), "protocol_error"),
        ("a will to a long topic", connect(will=Will("x" * 1_025)), "too_large"),
        ("text that is none", connect(b"\xff"), "protocol_error"),
    ]


CLOSES = [
    ("a second CONNECT", packets.connect("again"), "protocol_error"),
    ("a packet of a server", packets.answer(packets.UNSUBACK, 1), "protocol_error"),
    ("a packet above the longest PUBLISH", b"\x30\xff\xff\xff\x7f", "too_large"),
    ("a long payload", packets.publish("a", bytes(1_048_577)), "too_large"),
    ("a long topic", packets.publish("x" * 1_025), "too_large"),
    ("a topic without a right", packets.publish("$SYS/a"), "not_authorized"),
    ("text that is none", packets.publish(b"\xff"), "protocol_error"),
    ("a misplaced wildcard", packets.subscribe(1, ("a/#/b", 0)), "protocol_error"),
    ("an empty filter", packets.subscribe(1, ("", 0)), "protocol_error"),
    ("a misplaced wildcard to be forgotten", packets.unsubscribe(1, "a+"), "protocol_error"),
    ("a DISCONNECT", packets.BYE, "client_disconnect"),
    ("silence above the keep-alive", b"", "keepalive_timeout"),
]


def test_every_refusal_and_close_counts_its_reason():
    with Cluster(1) as cluster:
        node, broker = cluster.nodes[0], cluster.dev["broker"]
        login = Login(broker["id"], broker["password"])
        first = [(what, REJECTED, reason, None, sent) for what, sent, reason in refusals(login)]
        for what, metric, reason, keep_alive, sent in first + [
                (what, CLOSED, reason, 60 if sent else 1, sent) for what, sent, reason in CLOSES]:
            before = counted(node, metric, "reason")
            client = Client(node["mqtt"], login, seconds=WAIT)
            if keep_alive:
                client.connect("c", keep_alive=keep_alive)
            client.send(sent)
            expected = {**before, reason: before.get(reason, 0) + 1}
            # A node adds up its counts once a round.
            until(lambda: f"{what} counts as {reason}: expected {expected}, found {counted(node, metric, 'reason')}",
                  lambda: counted(node, metric, "reason") == expected, WAIT)
            assert counted(node, metric, "reason") == expected, what
            client.drop()
