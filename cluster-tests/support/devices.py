"""A fleet that behaves as common firmware does, in processes of its own.

Each device has a persistent session and a retained will. At every connect it subscribes to its commands and publishes its status.
It waits 10 s for each response, reconnects at once after a lost connection, and otherwise retries after 1 to 3 s.
A refused subscription fails the attempt, as a refused CONNECT does.
"""

import collections
import contextlib
import heapq
import multiprocessing
import random
import resource
import select
import socket
import ssl
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from typing import NamedTuple, Self

from support import packets
from support.cores import DEVICE_CORE, pin
from support.packets import CONNACK, PUBACK, PUBLISH, SUBACK, Login, Message, Will
from support.polling import until

RESPONSE_SECONDS = 10
# Below the limits of open files and of ports for one source address.
DEVICES_PER_PROCESS = 15_000
# So that a burst of connects does not keep a process from reading responses.
CONNECTS_PER_TURN = 500
IP_BIND_ADDRESS_NO_PORT = 24
SUBSCRIPTION_FAILURE = 0x80
MAX_RECORD_BYTES = 16_384
# What a device waits for, besides the types of packets.
ESTABLISHED, NOTHING, SERVER_HELLO, FINISHED = -1, -2, -3, -4
# A device answers this command with `REPORTS` retained messages at once.
REPORT, REPORTS = b"report", 10


class Firmware(NamedTuple):
    """`login` gives that of a device by its name. With `tls`, it computes for `handshake_seconds` before its second flight."""

    login: Callable[[str], Login | None]
    is_clean: bool = False
    tls: ssl.SSLContext | None = None
    handshake_seconds: float = 0


class TlsSession:
    """TLS in memory, so that a ClientHello without a response can serve the next attempt.

    A key share for each retry would make the devices of a long storm slower than the nodes.
    """

    def __init__(self, context: ssl.SSLContext) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing)
        self.is_answered = False
        self.shake_hands(b"")
        self.hello = self.outgoing.read()

    def shake_hands(self, received: bytes) -> bool:
        """Returns whether the handshake is complete. The bytes to send are in `outgoing`."""
        self.is_answered |= bool(received)
        self.incoming.write(received)
        try:
            self.tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def encrypt(self, data: bytes) -> bytes:
        self.tls.write(data)
        return self.outgoing.read()

    def decrypt(self, received: bytes) -> bytes:
        self.incoming.write(received)
        data = b""
        with contextlib.suppress(ssl.SSLWantReadError):
            while self.incoming.pending and (record := self.tls.read(MAX_RECORD_BYTES)):
                data += record
        return data


@dataclass(eq=False)
class Device:
    name: str
    connection: socket.socket | None = None
    session: TlsSession | None = None
    file: int = -1
    awaits: int = NOTHING
    deadline: float = 0
    buffer: bytearray = field(default_factory=bytearray)

    def send(self, data: bytes) -> None:
        assert self.connection
        self.connection.send(self.session.encrypt(data) if self.session else data)


class Generator:
    """One process. `counts` has online, attempts, handshakes, connacks, lost (after a CONNACK), received and reported."""

    def __init__(self, names: Sequence[str], addresses: Sequence[str], firmware: Firmware, source: str) -> None:
        self.addresses = [(host, int(port)) for host, port in (address.rsplit(":", 1) for address in addresses)]
        self.devices, self.firmware, self.source = [Device(name) for name in names], firmware, source
        self.ready: collections.deque[Device] = collections.deque()
        self.deadlines: collections.deque[tuple[float, Device]] = collections.deque()
        self.computing: collections.deque[tuple[float, Device, socket.socket]] = collections.deque()
        self.retries: list[tuple[float, str, Device]] = []
        self.by_file: dict[int, Device] = {}
        self.counts: collections.Counter[str] = collections.Counter()
        self.concurrency = 0

    def run(self, commands: Connection) -> None:
        """A number cuts all connections and lets that many devices connect at once, and an address is no longer used.

        Every command returns the counts.
        """
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        self.epoll = select.epoll()
        self.epoll.register(commands.fileno(), select.EPOLLIN)
        while True:
            self.handle_timers()
            free = self.concurrency - (len(self.by_file) - self.counts["online"]) - len(self.retries)
            for _ in range(min(free, len(self.ready), CONNECTS_PER_TURN)):
                self.connect(self.ready.popleft())
            for file, _ in self.epoll.poll(0 if self.ready and free > CONNECTS_PER_TURN else 0.02, 4_096):
                if file == commands.fileno():
                    match commands.recv():
                        case int(concurrency):
                            self.cut(concurrency)
                        case str(address):
                            self.addresses = [one for one in self.addresses if "{}:{}".format(*one) != address]
                    commands.send(self.counts)
                elif device := self.by_file.get(file):
                    self.advance(device)

    def cut(self, concurrency: int) -> None:
        for device in self.devices:
            self.close(device)
        self.ready, self.retries, self.concurrency = collections.deque(self.devices), [], concurrency

    def handle_timers(self) -> None:
        now = time.monotonic()
        while self.deadlines and self.deadlines[0][0] <= now:
            deadline, device = self.deadlines.popleft()
            if device.deadline == deadline and device.awaits != NOTHING:
                self.fail(device, "timeouts")
        while self.computing and self.computing[0][0] <= now:
            _, device, connection = self.computing.popleft()
            if device.connection is connection:
                self.epoll.register(connection, select.EPOLLIN)
        while self.retries and self.retries[0][0] <= now:
            self.ready.append(heapq.heappop(self.retries)[2])

    def connect(self, device: Device) -> None:
        self.counts["attempts"] += 1
        connection = device.connection = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        connection.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.bind((self.source, 0))
        connection.connect_ex(random.choice(self.addresses))
        device.file = connection.fileno()
        self.by_file[device.file] = device
        self.epoll.register(connection, select.EPOLLOUT)
        self.expect(device, ESTABLISHED)

    def advance(self, device: Device) -> None:
        connection = device.connection
        assert connection
        try:
            if device.awaits in (ESTABLISHED, SERVER_HELLO, FINISHED):
                if device.awaits == ESTABLISHED:
                    self.epoll.modify(connection, select.EPOLLIN)
                if self.firmware.tls and not self.shake_hands(device, connection, self.firmware.tls):
                    return None
                will, login = Will(f"status/{device.name}", "offline", 1, True), self.firmware.login(device.name)
                device.send(packets.connect(device.name, login, clean=self.firmware.is_clean, keep_alive=0, will=will))
                return self.expect(device, CONNACK)
            data = connection.recv(4_096)
            device.buffer += device.session.decrypt(data) if device.session else data
            while packet := packets.take(device.buffer):
                if is_refusal(*packet):
                    return self.fail(device, "refusals")
                if response := self.respond(device, *packet):
                    device.send(response)
        except BlockingIOError:
            return None
        except OSError:
            data = b""
        return None if data else self.fail(device, "closes")

    def shake_hands(self, device: Device, connection: socket.socket, context: ssl.SSLContext) -> bool:
        """Returns whether the handshake is complete."""
        session = device.session = device.session or TlsSession(context)
        if device.awaits == ESTABLISHED:
            connection.send(session.hello)
            self.expect(device, SERVER_HELLO)
            return False
        if device.awaits == SERVER_HELLO and self.firmware.handshake_seconds:
            self.epoll.unregister(connection)
            self.computing.append((time.monotonic() + self.firmware.handshake_seconds, device, connection))
            self.expect(device, FINISHED)
            return False
        if not (received := connection.recv(MAX_RECORD_BYTES)):
            raise ConnectionResetError
        is_complete = session.shake_hands(received)
        if session.outgoing.pending:
            connection.send(session.outgoing.read())
        self.counts["handshakes"] += is_complete
        return is_complete

    def respond(self, device: Device, first: int, body: bytes) -> bytes:
        if first & 0xF0 == PUBLISH:
            self.counts["received"] += 1
            message = Message.read(first, body)
            reports = (packets.publish(f"report/{device.name}", str(number), 1, 3 + number, retain=True)
                       for number in range(REPORTS if message.payload == REPORT else 0))
            return packets.answer(PUBACK, message.packet_id or 0) + b"".join(reports)
        if first == PUBACK and device.awaits == NOTHING:
            self.counts["reported"] += 1
            return b""
        assert first == device.awaits, f"{device.name} received {first:#04x}"
        if first == CONNACK:
            self.counts["connacks"] += 1
            self.expect(device, SUBACK)
            return packets.subscribe(1, (f"command/{device.name}/#", 1), ("all", 1))
        if first == SUBACK:
            self.expect(device, PUBACK)
            return packets.publish(f"status/{device.name}", "online", 1, 2, retain=True)
        device.awaits = NOTHING
        self.counts["online"] += 1
        return b""

    def expect(self, device: Device, response: int) -> None:
        device.awaits, device.deadline = response, time.monotonic() + RESPONSE_SECONDS
        self.deadlines.append((device.deadline, device))

    def fail(self, device: Device, reason: str) -> None:
        is_lost = reason == "closes" and device.awaits not in (ESTABLISHED, SERVER_HELLO, FINISHED, CONNACK)
        self.close(device)
        self.counts["lost" if is_lost else reason] += 1
        if is_lost:
            self.ready.append(device)
        else:
            heapq.heappush(self.retries, (time.monotonic() + random.uniform(1, 3), device.name, device))

    def close(self, device: Device) -> None:
        if device.connection:
            self.counts["online"] -= device.awaits == NOTHING
            del self.by_file[device.file]
            device.connection.close()
        device.connection, device.awaits = None, NOTHING
        device.buffer.clear()
        if device.session and device.session.is_answered:
            device.session = None


def is_refusal(first: int, body: bytes) -> bool:
    """In MQTT 3.1.1, a CONNACK has its code after the flags, and a SUBACK one for each filter after the packet ID."""
    return (first == CONNACK and body[1] != 0) or (first == SUBACK and SUBSCRIPTION_FAILURE in body[2:])


def device_names(count: int) -> list[str]:
    return [f"device-{number}" for number in range(count)]


class Fleet:
    def __init__(self, count: int, addresses: Sequence[str], firmware: Firmware) -> None:
        self.names = device_names(count)
        self.pipes: list[Connection] = []
        self.processes = []
        context, processes = multiprocessing.get_context("fork"), -(-count // DEVICES_PER_PROCESS)
        for number in range(processes):
            generator = Generator(self.names[number::processes], addresses, firmware, f"127.0.0.{2 + number}")
            own, theirs = context.Pipe()
            self.processes.append(context.Process(target=generator.run, args=(theirs,), daemon=True))
            self.processes[-1].start()
            pin(self.processes[-1].pid or 0, DEVICE_CORE)
            theirs.close()
            self.pipes.append(own)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            process.join()

    def counts(self, concurrency: int | None = None) -> collections.Counter[str]:
        return self.command(concurrency)

    def avoid(self, address: str) -> None:
        """As a load balancer does with a failed node. Otherwise the unluckiest device's retries decide the time of a failover."""
        self.command(address)

    def command(self, command: int | str | None) -> collections.Counter[str]:
        for pipe in self.pipes:
            pipe.send(command)
        return sum((pipe.recv() for pipe in self.pipes), collections.Counter())

    def reconnect(self, seconds: float, concurrency: int | None = None) -> None:
        """Cuts every connection, and waits until all devices are back. By default all try at once."""
        self.counts((concurrency or len(self.names) + len(self.pipes)) // len(self.pipes))
        self.wait_for("online", len(self.names), seconds)

    def wait_for(self, what: str, count: int, seconds: float) -> None:
        until(lambda: f"{count} {what}: {dict(self.counts())}", lambda: self.counts()[what] >= count, seconds, 0.1)
