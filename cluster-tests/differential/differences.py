"""Every permitted difference between Mosquitto and Mainstay, each with its reason. Any other difference is a failure.

The scripts also leave out what MQTT lets each broker decide, since there would be nothing to compare:

- Overlapping filters of one client: a broker may send one copy, or one for each (MQTT 5, 3.3.4).
- Full queues: Mosquitto drops the newest messages, and Mainstay the oldest.
- QoS 0 and 2 in a shared subscription: Mosquitto may pick an offline member, which loses QoS 0; Mainstay grants at most QoS 1.
- Retained messages that match a shared subscription: Mosquitto 2.0.11 sends them at SUBSCRIBE, against MQTT 5, 4.8.2.
- A change of No Local: Mosquitto 2.0.11 keeps the option of the subscription that it replaces, against MQTT 5, 3.8.4.
- A SUBSCRIBE with an UNSUBSCRIBE or SUBSCRIBE of its filter right behind it: a broker may drop what is unsent (MQTT 5, 3.10.4).
- A reset: TCP then discards data that the broker has not read. A client vanishes by a FIN or by silence.
"""

from dataclasses import dataclass

from support.packets import Message

from .script import Client, Expire, Leave, Script


@dataclass
class Sent:
    """A message that a client has published, or its will."""

    publisher: str
    qos: int
    # Its place among all messages and connects of the run. A will gets its place when its connection ends.
    order: int
    is_will: bool = False
    # For a message that expires during the run: the clients that were connected when it was published.
    expires_for: frozenset[str] = frozenset()
    # At QoS 1, on its connection.
    is_resent: bool = False
    # The broker may have read the resend after its PUBACK, which makes the resend a further message.
    may_repeat: bool = False
    # A client that has got such a further copy.
    repeated_for: str = ""


def is_optional(message: Message, sent: Sent, receiver: str, connected_at: int) -> bool:
    """Whether a client may or may not get this message."""
    # A session may keep QoS 0 messages for its next connection (MQTT 3.1.1, 3.1.2.4).
    is_from_earlier_connection = message.qos == 0 and not message.retain and sent.order < connected_at
    # Whether a message is sent within its one second depends on the machine's speed.
    races_with_expiry = receiver in sent.expires_for and not message.retain
    return is_from_earlier_connection or races_with_expiry


def may_resend_at_qos_1(is_retained: bool, is_job: bool, precedes_subscribe: bool) -> bool:
    """Whether a client resends a QoS 1 message on its connection. A further copy must change nothing that is compared.

    It could replace a later retained message, go to another member of the group, or be the first copy for a later subscription.
    """
    return not (is_retained or is_job or precedes_subscribe)


def outlasts_connection(qos: int, is_resumed: bool) -> bool:
    """Whether a message that arrived since the client's last barrier is compared, although its connection has ended.

    How far a broker got before the client vanished is a matter of timing, unless it has to send the rest later.
    """
    return qos > 0 and is_resumed


def may_repeat_in_group(is_connection_open: bool, is_confirmed: bool) -> bool:
    """Whether a group may get a message again, given the state of its last copy. Its members are compared as one client.

    The broker picks the member. When one leaves, Mosquitto keeps or drops its unacknowledged messages with its session, and
    Mainstay sends them to any member (MQTT 5, 4.8.2).
    """
    return not is_connection_open and not is_confirmed


def unsubscribes_before_leaving(group_has_session: bool) -> bool:
    """Whether a member leaves its group by UNSUBSCRIBE before its connection ends.

    Mainstay keeps a group with a backlog when the connection of its last member breaks. Mosquitto has no such backlog.
    """
    return not group_has_session


def keeps_group_backlog(client: Client) -> bool:
    """Whether a client never starts clean over its session, nor stalls without a persistent one.

    Mosquitto would drop that member's share of the group's messages, for the reason above.
    """
    return client.member


def omits_receive_maximum(is_mosquitto: bool, script: Script) -> bool:
    """Whether the clients connect without their Receive Maximum, which does not change what they should finally get.

    If an expired message takes the last place in its window, Mosquitto 2.0.11 does not send the messages behind it.
    """
    return is_mosquitto and any(isinstance(step, Expire) for step in script.steps)


def awaits_close(is_mosquitto: bool) -> bool:
    """Whether a client closes its connection and waits for the broker's close before it opens the next one.

    At a takeover, Mosquitto 2.0.11 discards the packets that it has not read, and the will of a resumed session. Mainstay must
    give the result of an orderly close without that wait.
    """
    return is_mosquitto


def releases_before_leaving(is_mosquitto: bool, leave: Leave, has_will: bool, resumes_at_once: bool) -> bool:
    """Whether a client sends its PUBRELs although the script loses the PUBRECs.

    Mosquitto forwards a QoS 2 message at PUBREL, and Mainstay at PUBLISH (MQTT 3.1.1, 4.3.3 allows both). So Mosquitto gets the
    resend only if nothing in between can show which it was.
    """
    is_visible = not resumes_at_once or has_will or bool(leave.burst and leave.burst.retain)
    return is_mosquitto and is_visible


def completes_resends_first(is_mosquitto: bool) -> bool:
    """Whether a client completes its resends before it subscribes or publishes, which would otherwise pass them at QoS 2."""
    return is_mosquitto


def awaits_each_response(is_mosquitto: bool) -> bool:
    """Whether a client takes the steps of a Pipeline one by one. Mainstay must give that result without the waits.

    Mosquitto forwards a QoS 2 message at PUBREL, so later packets would pass it.
    """
    return is_mosquitto


def limits_unreleased(is_mosquitto: bool, client: Client) -> bool:
    """Whether a client fails at more than `UNRELEASED` messages. Mosquitto's one window also has to cover the client's bursts."""
    return not is_mosquitto and client.version == 3
