"""A script: a few imperfect clients, and the steps that they take in turn.

Any subsequence of the steps is valid, and so is any field at its default. The shrinker relies on both. A step that needs a
connection first opens one, or ends a stall.
"""

from dataclasses import dataclass, fields, is_dataclass
from typing import Any, Literal

# The send window of the nodes. It is small, so that small bursts exceed it.
WINDOW = 16
# Whatever that setting, a persistent session's queue treats this many messages as possibly in flight.
QUEUE_WINDOW = 128
# By default, a client of MQTT 3.1.1 gets at most so many QoS 2 messages before their PUBREL.
UNRELEASED = 20
# A client that skips messages skips those with a payload above this, like Arduino's PubSubClient.
BUFFER_BYTES = 256
# The first level of the topics that the members get through their shared subscription, and only through it.
JOBS = "jobs"


@dataclass(frozen=True)
class Client:
    """`skips + batch` never exceeds its window, so a broker can always send it more."""

    version: Literal[3, 5] = 3
    persistent: bool = False
    receive_maximum: int = 0
    no_local: bool = False
    # How many large messages it leaves unacknowledged on each connection.
    skips: int = 0
    # It acknowledges this many messages at a time, and never fewer.
    batch: int = 1
    delay_ms: int = 0
    # With this period it acknowledges all that it has, in place of `batch` and `delay_ms`.
    acknowledge_ms: int = 0
    # With this period it resends its oldest unacknowledged PUBLISH on the same connection, each once. MQTT 5 forbids that.
    resend_ms: int = 0
    # A slow reader has a small socket buffer, and reads this much each millisecond.
    read_bytes: int = 0
    # Whether it may subscribe to JOBS.
    member: bool = False


@dataclass(frozen=True)
class Burst:
    """Messages in one write. They go to `spread` topics in turn, from `TREE/first` on."""

    tree: str = "a"
    qos: int = 0
    count: int = 1
    first: int = 0
    spread: int = 1
    retain: bool = False
    # The least size of the first payload.
    size: int = 0
    # With an expiry that no run reaches, in MQTT 5.
    lasting: bool = False


@dataclass(frozen=True)
class Filter:
    """`TREE/#`, with the QoS and Retain Handling of a SUBSCRIBE."""

    tree: str = "a"
    qos: int = 0
    options: int = 0


@dataclass(frozen=True)
class Step:
    client: int


@dataclass(frozen=True)
class Connect(Step):
    """Takes over the client's connection, if it has one. Resends what a resumed session has left, subscribes, and publishes."""

    node: int = 0
    clean_start: bool = False
    will: Burst | None = None
    subscribe: Filter | None = None
    burst: Burst | None = None
    # Without waiting for the CONNACK.
    pipelined: bool = False
    # If it has nothing to send, it stalls after reading this much of its backlog.
    stall_bytes: int = 0


@dataclass(frozen=True)
class Leave(Step):
    """Sends a last burst, and reads no response to it. If this client's Connect is next, no barrier separates them."""

    # A silent connection stays open until that Connect takes it over.
    how: Literal["disconnect", "close", "silence"] = "close"
    burst: Burst | None = None
    # This much of the end, of the burst and the DISCONNECT, is never sent.
    lost_bytes: int = 0
    # It does read the PUBRECs and sends PUBRELs, so it loses the PUBCOMPs instead.
    releases: bool = False


@dataclass(frozen=True)
class PublishAndClose(Step):
    """CONNECT, a burst at QoS 0 or 1 and DISCONNECT in one write; closes without reading."""

    burst: Burst = Burst()
    node: int = 0


@dataclass(frozen=True)
class Publish(Step):
    burst: Burst = Burst()


@dataclass(frozen=True)
class Expire(Step):
    """The observer publishes with an expiry of one second, which then passes."""

    burst: Burst = Burst()


@dataclass(frozen=True)
class DeleteRetained(Step):
    tree: str = "a"
    qos: int = 0


@dataclass(frozen=True)
class Subscribe(Step):
    filter: Filter = Filter()


@dataclass(frozen=True)
class Unsubscribe(Step):
    tree: str = "a"


@dataclass(frozen=True)
class Pipeline(Step):
    """The packets of some Publish, DeleteRetained, Subscribe and Unsubscribe steps of this client, in one write."""

    steps: tuple[Step, ...]


@dataclass(frozen=True)
class Stall(Step):
    """Stops reading after `read_bytes` more, or without them only stops acknowledging."""

    read_bytes: int = 0


@dataclass(frozen=True)
class Resume(Step):
    """Ends a stall."""


@dataclass(frozen=True)
class Script:
    """One more client, the observer, is correct, has a clean session, and subscribes to all topics before the first step."""

    clients: tuple[Client, ...]
    steps: tuple[Step, ...]
    observer_node: int = 0
    observer_qos: int = 1


def show(value: Any) -> str:
    """An expression for `parse`, without the defaults."""
    if isinstance(value, tuple):
        return "(\n" + "".join(f"    {show(item)},\n" for item in value) + ")"
    if not is_dataclass(value):
        return repr(value).replace("'", '"')
    changed = [(field.name, getattr(value, field.name)) for field in fields(value) if getattr(value, field.name) != field.default]
    return f"{type(value).__name__}({', '.join(f'{name}={show(item)}' for name, item in changed)})"


def parse(text: str) -> Script:
    script = eval(text, {kind.__name__: kind for kind in (Script, Client, Burst, Filter, *Step.__subclasses__())})
    assert isinstance(script, Script), "not a script"
    return script
