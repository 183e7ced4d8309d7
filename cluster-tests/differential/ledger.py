"""What the clients of one run have sent, the checks of order and count, and the run's first failure."""

import asyncio
import itertools
from collections.abc import Callable

from support.packets import Message

from .differences import Sent

RESEND_STORED = "repeat: the resend of an unanswered QoS 1 message"


class Failure(Exception):
    """Failures of one `kind` are reported together, and shrinking keeps the kind."""

    def __init__(self, kind: str, detail: str, steps_begun: int = 0) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind, self.detail, self.steps_begun = kind, detail, steps_begun


class Ledger:
    def __init__(self, namespace: str, patience: float) -> None:
        self.namespace, self.patience = namespace, patience
        self.clock = itertools.count(1)
        # By name, which is the start of the payload.
        self.sent: dict[str, Sent] = {}
        self.failure: Failure | None = None
        self.changed: asyncio.Future[bool] | None = None

    def record(self, publisher: str, qos: int, is_will: bool = False) -> str:
        """The name of a new message."""
        name = f"{publisher}-{'will' if is_will else 'm'}{len(self.sent)}"
        self.sent[name] = Sent(publisher, qos, next(self.clock), is_will)
        return name

    def forbid_repeat(self, name: str) -> None:
        """The broker has read the resend of this message before it acknowledged the first copy."""
        sent = self.sent[name]
        sent.may_repeat = False
        if sent.repeated_for:
            self.fail(RESEND_STORED, f"{sent.repeated_for} got {name} twice")

    def fail(self, kind: str, detail: str) -> None:
        self.failure = self.failure or Failure(kind, detail)

    def wake(self, has_progress: bool = True) -> None:
        if self.changed and not self.changed.done():
            self.changed.set_result(has_progress)

    async def until(self, condition: Callable[[], object], failure: Callable[[], Failure]) -> None:
        """Raises the run's first failure, or `failure` once no client has read anything for `patience` seconds."""
        loop = asyncio.get_running_loop()
        while not self.failure and not condition():
            self.changed = loop.create_future()
            timer = loop.call_later(self.patience, self.wake, False)
            has_progress = await self.changed
            timer.cancel()
            if not has_progress and not condition():
                self.failure = self.failure or failure()
        if self.failure:
            raise self.failure


class Arrivals:
    """The first copies that one session got from its ordinary subscriptions, without those of retained messages.

    Order is checked among messages of one publisher that arrive at one QoS, because QoS 0 may pass a full window. They keep
    their order if they have the same topic and QoS (MQTT 3.1.1, 4.6), or if one is a will.
    """

    def __init__(self, ledger: Ledger, receiver: str) -> None:
        self.ledger, self.receiver = ledger, receiver
        self.seen: dict[tuple[str, int], dict[str, str]] = {}
        self.repeated: set[str] = set()

    def add(self, name: str, message: Message) -> bool:
        """Returns whether it is the first copy."""
        sent = self.ledger.sent[name]
        topics = self.seen.setdefault((sent.publisher, message.qos), {})
        if name in topics:
            if not sent.may_repeat or name in self.repeated:
                kind = RESEND_STORED if sent.is_resent else "repeat"
                self.ledger.fail(kind, f"{self.receiver} got {name} once too often at QoS {message.qos}")
            self.repeated.add(name)
            sent.repeated_for = self.receiver
            return False
        for earlier, topic in topics.items():
            other = self.ledger.sent[earlier]
            if other.order <= sent.order:
                continue
            detail = f"{self.receiver} got {earlier} before {name}"
            is_same_flow = topic == message.topic and other.qos == sent.qos
            if sent.is_will or other.is_will:
                what = "a will after a later message" if sent.is_will else "a will before an earlier message"
                self.ledger.fail(f"order: {what}{'' if is_same_flow else ' of another topic or QoS'}", detail)
            elif is_same_flow:
                self.ledger.fail("order: messages of one topic and QoS", detail)
        topics[name] = message.topic
        return True
