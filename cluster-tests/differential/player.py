"""Plays a script against one broker, with a barrier after each step.

Mosquitto has one thread, so a PINGRESP with nothing before it shows that a client has everything. That run records what each
client got between barriers. In any other run, a barrier waits until the clients have as much, and compares.
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from dataclasses import replace

from support import packets
from support.packets import NO_LOCAL, Will

from . import differences
from .device import Device, Group, Observation, Outgoing
from .ledger import Failure, Ledger
from .script import (
    JOBS, Burst, Client, Connect, DeleteRetained, Expire, Filter, Leave, Pipeline, Publish, PublishAndClose, Resume, Script,
    Stall, Step, Subscribe, Unsubscribe, show,
)
from .targets import Target

HOUR = 3_600
EXPIRY_SECONDS = 1
# Mosquitto counts whole seconds, and Mainstay removes a retained message up to a second late.
TIMER_SECONDS = EXPIRY_SECONDS + 2
GROUP = "the group"

# For each barrier, what each client has got since its last one.
Record = list[dict[str, Counter[Observation]]]


async def play(script: Script, target: Target, patience: float, expected: Record | None = None) -> Record:
    """Raises `Failure` at the first difference from `expected`, or at the first violation of order or count."""
    player = Player(script, target, patience, expected)
    try:
        await player.play()
    except Failure as failure:
        raise Failure(failure.kind, f"{failure.detail}\nduring {player.stage}", player.steps_begun) from None
    finally:
        await player.clean_up()
    return player.record


class Player:
    def __init__(self, script: Script, target: Target, patience: float, expected: Record | None) -> None:
        self.script, self.target, self.expected = script, target, expected
        self.ledger, self.group = Ledger(target.namespace(), patience), Group()
        self.clients = [Device(f"c{number}", client, self.ledger, self.group) for number, client in enumerate(script.clients)]
        self.observer = Device("observer", Client(5), self.ledger, None)
        self.devices = [*self.clients, self.observer]
        for device in self.clients:
            device.limits_unreleased = differences.limits_unreleased(target.is_mosquitto, device.client)
        self.record: Record = []
        self.stage, self.steps_begun = "the start", 0

    async def play(self) -> None:
        everything = Filter("", self.script.observer_qos)
        await self.connect(self.observer, Connect(0, self.script.observer_node, subscribe=everything, pipelined=True))
        steps = self.script.steps
        for step, following in itertools.zip_longest(steps, steps[1:]):
            self.steps_begun += 1
            self.stage = f"step {self.steps_begun}, {show(step)}"
            await self.take(step, following if isinstance(following, Connect) and following.client == step.client else None)
        self.stage = "the end, when all sessions resume and the observer sends sentinels and subscribes again"
        for device in self.clients:
            if device.connection or device.has_session:
                await self.attend(device)
        sentinels = b"".join(self.burst(self.observer, Burst(tree, 1))[0] for tree in ("a", "b", JOBS))
        await self.request(self.observer, sentinels)
        await self.request(self.observer, self.subscribe(self.observer, replace(everything, qos=0)))

    async def take(self, step: Step, reconnect: Connect | None) -> None:
        device = self.clients[step.client]
        match step:
            case Connect():
                await self.connect(device, step)
            case Leave():
                await self.leave(device, step, reconnect)
            case PublishAndClose():
                await self.publish_and_close(device, step)
            case Stall():
                await self.attend(device)
                self.stall(device, step.read_bytes)
            case Resume():
                await self.attend(device)
            case Expire():
                await self.expire(step.burst)
            case Pipeline() if differences.awaits_each_response(self.target.is_mosquitto):
                await self.attend(device)
                for one in step.steps:
                    device.send(self.encode(device, one))
                    await device.responses()
                await self.request(device, b"")
            case _:
                await self.attend(device)
                await self.request(device, self.encode(device, step))

    # --- Connections

    async def attend(self, device: Device) -> None:
        """Makes it a connected client that reads and acknowledges."""
        if not device.connection:
            await self.connect(device, Connect(0))
        elif device.is_stalled:
            device.resume()
            await self.barrier()

    async def connect(self, device: Device, step: Connect) -> None:
        if device.connection:
            await self.leave(device, Leave(0, "silence"), step)
        data = self.open(device, step)
        if not step.pipelined:
            device.send(data)
            await self.ledger.until(lambda: device.is_accepted, lambda: Failure("no response", f"{device.name} has no CONNACK"))
            data = b""
        is_idle = not (device.outgoing or step.subscribe or step.burst)
        data += device.resends()
        if device.outgoing and differences.completes_resends_first(self.target.is_mosquitto):
            device.send(data)
            await device.responses()
            data = b""
        data += self.subscribe(device, step.subscribe) if step.subscribe else b""
        data += b"".join(self.burst(device, step.burst)) if step.burst else b""
        if step.stall_bytes and is_idle:
            device.send(data)
            await device.responses()
            self.stall(device, step.stall_bytes)
            await self.barrier()
        else:
            await self.request(device, data)

    def open(self, device: Device, step: Connect) -> bytes:
        """Returns the CONNECT."""
        client, is_clean = device.client, self.starts_clean(device, step)
        if is_clean:
            device.discard_session()
        device.has_session = client.persistent and (client.version == 5 or not is_clean)
        device.open(self.target.address(step.node))
        will = None
        if step.will:
            device.will = self.ledger.record(device.name, step.will.qos, is_will=True)
            topic = self.topic(step.will.tree, step.will.first)
            will = Will(topic, device.will.ljust(step.will.size), step.will.qos, step.will.retain)
        window = 0 if differences.omits_receive_maximum(self.target.is_mosquitto, self.script) else client.receive_maximum
        limits = {"session_expiry": HOUR * client.persistent, "receive_maximum": window}
        properties = {name: value for name, value in limits.items() if value} if client.version == 5 else None
        return packets.connect(self.client_id(device), self.target.login, is_clean, HOUR, will, properties=properties)

    def starts_clean(self, device: Device, step: Connect) -> bool:
        return not device.client.persistent or step.clean_start and not differences.keeps_group_backlog(device.client)

    def stall(self, device: Device, read_bytes: int) -> None:
        assert device.connection
        if device.has_session or not differences.keeps_group_backlog(device.client):
            device.is_stalled, device.is_withholding = True, not read_bytes
            device.connection.limit_reading(read_bytes or None)

    async def leave(self, device: Device, step: Leave, reconnect: Connect | None) -> None:
        if not device.connection:
            await self.attend(device)
        assert device.connection
        members = [one for one in self.clients if one.is_in_group]
        if device in members and differences.unsubscribes_before_leaving(any(one.has_session for one in members)):
            await self.request(device, self.encode(device, Unsubscribe(0, JOBS)))
        device.is_leaving = True
        device.connection.limit_reading(None)
        messages = self.burst(device, step.burst) if step.burst else []
        data = b"".join(messages) + (packets.BYE if step.how == "disconnect" else b"")
        data = data[:max(0, len(data) - step.lost_bytes)]
        ends = list(itertools.accumulate(map(len, messages)))
        for message, end in zip(device.outgoing.values(), ends, strict=False):
            message.is_written = end <= len(data)
        complete = max((end for end in ends if end <= len(data)), default=0)
        resumes = reconnect is not None and device.has_session and not self.starts_clean(device, reconnect)
        if step.releases or differences.releases_before_leaving(self.target.is_mosquitto, step, bool(device.will), resumes):
            device.send(data[:complete])
            data = data[complete:]
            await self.ledger.until(
                lambda: all(one.is_released for one in device.outgoing.values() if one.qos == 2 and one.is_written),
                lambda: Failure("no response", f"{device.name} has no PUBREC"),
            )
        device.send(data)
        if device.will:
            self.ledger.sent[device.will].order, device.will = next(self.ledger.clock), None
        awaits_close = not reconnect or differences.awaits_close(self.target.is_mosquitto)
        connection = device.abandon()
        if awaits_close or step.how != "silence":
            connection.shut_down()
        if awaits_close:
            await self.closes(device)
        if not reconnect:
            await self.barrier()

    async def publish_and_close(self, device: Device, step: PublishAndClose) -> None:
        if device.connection:
            await self.leave(device, Leave(0), None)
        connect, unfinished = self.open(device, Connect(0, step.node)), dict(device.outgoing)
        device.send(connect + b"".join(self.burst(device, replace(step.burst, qos=min(step.burst.qos, 1)))) + packets.BYE)
        device.outgoing = unfinished
        device.abandon().shut_down()
        await self.closes(device)
        await self.barrier()

    async def closes(self, device: Device) -> None:
        await self.ledger.until(
            lambda: all(connection.is_closed for connection in device.abandoned),
            lambda: Failure("no response", f"an old connection of {device.name} stays open"),
        )

    async def clean_up(self) -> None:
        """Also ends the members' sessions, since a space has a limit on groups."""
        members = [device for device in self.clients if device.has_session and device.client.member]
        self.ledger.failure = None
        for device in members:
            if device.connection:
                device.abandon().close()
            device.open(self.target.address(0))
            device.send(packets.connect(self.client_id(device), self.target.login, properties=device.properties))
        with contextlib.suppress(Failure):
            await self.ledger.until(lambda: all(device.is_accepted for device in members), lambda: Failure("", ""))
        for device in self.devices:
            if device.connection:
                device.abandon()
            for connection in device.abandoned:
                connection.close()

    # --- Packets

    def client_id(self, device: Device) -> str:
        return f"{self.ledger.namespace}-{device.name}"

    def topic(self, tree: str, number: int) -> str:
        return f"{self.ledger.namespace}/{tree}/{number}"

    def filter(self, tree: str) -> str:
        return "/".join(level for level in ("$share/g" if tree == JOBS else "", self.ledger.namespace, tree, "#") if level)

    def encode(self, device: Device, step: Step) -> bytes:
        match step:
            case Publish():
                return b"".join(self.burst(device, step.burst))
            case DeleteRetained():
                return device.encode(Outgoing(self.topic(step.tree, 0), step.qos, "", retain=True))
            case Subscribe():
                return self.subscribe(device, step.filter)
            case Unsubscribe():
                device.requests += 1
                device.is_in_group &= step.tree != JOBS
                return packets.unsubscribe(next(device.ids), self.filter(step.tree), properties=device.properties)
            case Pipeline():
                return b"".join(self.encode(device, one) for one in step.steps)
        raise ValueError(step)

    def subscribe(self, device: Device, wanted: Filter) -> bytes:
        device.requests += 1
        device.is_in_group |= wanted.tree == JOBS
        for message in device.outgoing.values():
            message.precedes_subscribe = True
        options = wanted.options | (NO_LOCAL if device.client.no_local and wanted.tree != JOBS else 0)
        entry = self.filter(wanted.tree), wanted.qos | (options if device.client.version == 5 else 0)
        return packets.subscribe(next(device.ids), entry, properties=device.properties)

    def burst(self, device: Device, burst: Burst, expiry: int = 0) -> list[bytes]:
        return [
            device.encode(Outgoing(
                self.topic(burst.tree, burst.first + number % burst.spread), burst.qos,
                self.ledger.record(device.name, burst.qos), burst.retain, 0 if number else burst.size,
                expiry or HOUR * burst.lasting,
            ))
            for number in range(burst.count)
        ]

    async def expire(self, burst: Burst) -> None:
        known = len(self.ledger.sent)
        data = b"".join(self.burst(self.observer, replace(burst, qos=burst.qos or 1), EXPIRY_SECONDS))
        for sent in list(self.ledger.sent.values())[known:]:
            sent.expires_for = frozenset(device.name for device in self.devices if device.connection)
        await self.request(self.observer, data)
        await self.outlast_expiry(self.ledger.record("timer", 1))
        await self.barrier()

    async def outlast_expiry(self, name: str) -> None:
        """Mosquitto follows the system's clock. A cluster's clock runs slow under load, so there a delayed will is the timer."""
        if self.target.is_mosquitto:
            await asyncio.sleep(TIMER_SECONDS)
            return
        timer = Device("timer", Client(5), self.ledger, None)
        self.devices.append(timer)
        will = Will(self.topic("timer", 0), name, 1, properties={"will_delay": TIMER_SECONDS})
        connect = packets.connect(self.client_id(timer), self.target.login, will=will, properties={"session_expiry": HOUR})
        timer.open(self.target.address(0)).send(connect)
        await timer.responses()
        timer.abandon().shut_down()
        self.ledger.patience += TIMER_SECONDS + 1
        await self.ledger.until(lambda: self.observer.recent, lambda: Failure("missing: a delayed will", "the timer"))
        self.ledger.patience -= TIMER_SECONDS + 1
        self.observer.recent = [(qos, text) for qos, text in self.observer.recent if not text.startswith(name)]

    # --- Barriers

    async def request(self, device: Device, data: bytes) -> None:
        device.send(data)
        await device.responses()
        if self.expected is None:
            await self.ping([device])
        await self.barrier()

    async def barrier(self) -> None:
        """Stalled and offline clients take no part, nor does the group while one of its members is among them."""
        devices = [device for device in self.devices if device.connection and not device.is_stalled]
        recent = {device.name: device.recent for device in devices}
        if all(device in devices for device in self.clients if device.is_in_group):
            recent[GROUP] = self.group.recent
        if self.expected is None:
            await self.drain(devices)
        else:
            await self.compare(devices, recent, self.expected[len(self.record)])
        self.record.append({name: Counter(observations) for name, observations in recent.items()})
        for observations in recent.values():
            observations.clear()

    async def drain(self, devices: list[Device]) -> None:
        while devices:
            before = [device.packets_read for device in devices]
            await self.ping(devices)
            devices = [one for one, count in zip(devices, before, strict=True) if one.packets_read != count or one.unconfirmed]

    async def ping(self, devices: list[Device]) -> None:
        await self.ledger.until(
            lambda: not any(device.delayed for device in devices), lambda: Failure("the test", "an acknowledgement is not sent")
        )
        acknowledged = [incoming for device in devices for incoming in device.ping()]
        for device in devices:
            await device.responses()
        for incoming in acknowledged:
            incoming.is_confirmed = True

    async def compare(
        self, devices: list[Device], recent: dict[str, list[Observation]], expected: dict[str, Counter[Observation]]
    ) -> None:
        totals = {name: observations.total() for name, observations in expected.items()}

        def is_complete() -> bool:
            has_all = all(len(recent[name]) >= total for name, total in totals.items())
            return has_all and not any(device.awaited_resends() for device in devices)

        await self.ledger.until(is_complete, lambda: self.difference(devices, recent, expected) or Failure("missing", ""))
        # What is still on its way is too much. It must also not meet the next step's subscription.
        await self.target.flush()
        await self.ping([device for device in devices if device.unconfirmed or device.delayed])
        if failure := self.difference(devices, recent, expected):
            raise failure

    def difference(
        self, devices: list[Device], recent: dict[str, list[Observation]], expected: dict[str, Counter[Observation]]
    ) -> Failure | None:
        conditions = {device.name: device.condition() for device in devices}
        for name, observations in recent.items():
            got = Counter(observations)
            if got != expected[name]:
                extra, missing = texts(got - expected[name]), texts(expected[name] - got)
                kind = "different" if extra and missing else "extra" if extra else "missing"
                about = conditions.get(name, name) if kind == "missing" else subject(extra[0])
                return Failure(f"{kind}: {about}", f"{name} lacks {abridged(missing)}, and has in excess {abridged(extra)}")
        for device in devices:
            if names := device.awaited_resends():
                return Failure(f"not resent: {device.condition()}", f"{device.name} lacks {abridged(names)}")
        return None


def texts(observations: Counter[Observation]) -> list[str]:
    return sorted(text for _, text in observations.elements())


def subject(text: str) -> str:
    if "ACK" in text:
        return text.split()[0]
    return "a retained message" if "retained" in text else "a will" if "will" in text else "a message"


def abridged(items: list[str]) -> str:
    return f"[{'; '.join(items[:3])}{f'; and {len(items) - 3} more' if len(items) > 3 else ''}]"
