"""Every device of a fleet comes back at once to a node that knows none of their passwords, and after a kill to one that
remembers them.

    MAINSTAY_BIN=... storm.py [DEVICES]

200 devices, 10,000 with MAINSTAY_LONG=1, each with a password of its own, over TLS. Printed: logins a second, and the
p99 of a publisher and its subscriber before and meanwhile. A quiet node's cores fall asleep between two messages and
wake slowly; so there is a second "before", with cores that something keeps awake, as the storm does.
Then the node is killed and started again, and all devices come once more: those logins are what a fleet waits for after a
restart. Then 2,000 connections say nothing, and clients still get in.
Time is printed and never judged; every device must get in, and no answer may be other than 0 or 3.
"""

import json
import multiprocessing
import os
import random
import resource
import select
import socket
import ssl
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

from support import packets  # noqa: E402
from support.admin import counted, number_of  # noqa: E402
from support.client import Mqtt  # noqa: E402
from support.cluster import LONG, Cluster  # noqa: E402
from support.polling import until  # noqa: E402

DEVICES = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000 if LONG else 200
FOLDER, REGISTRY = "b1gstorm000000000000", "arestorm000000000000"
PASSWORD = "Passw0rd-of-{}"
# Slower than this is no login at all.
LEAST_RATE = 20
# After so long a device gives up and dials again.
PATIENCE = 30.0
# Begun, and gone on with, in one round.
DIALS = 100
QUIET_SECONDS = 20 if LONG else 1
# Messages a second of the pair: in a short storm, too, some hundreds.
PACE = 500
SILENT, LATECOMERS = 2_000, 20


def say(text):
    print(f"storm: {text}", flush=True)


def device_id(number):
    return f"arestormdev{number:09d}"


def move_in(cluster):
    """The fleet as an import; hashing its passwords takes its own time."""
    export = os.path.join(cluster.folder, "export")
    os.makedirs(export)
    born = {"created_at": "2023-04-05T06:07:08.901Z", "status": "ACTIVE"}
    registry = {"id": REGISTRY, "folder_id": FOLDER, "name": "storm", **born}
    devices = [{"id": device_id(n), "registry_id": REGISTRY, "name": f"device-{n}", **born} for n in range(DEVICES)]
    for name, entries in ("registries", [registry]), (f"devices-{REGISTRY}", devices):
        with open(os.path.join(export, f"{name}.json"), "w") as file:
            json.dump(entries, file)
    passwords = os.path.join(cluster.folder, "passwords.csv")
    with open(passwords, "w") as file:
        file.write("id,password\n")
        file.writelines(f"{id},{PASSWORD.format(id)}\n" for id in [REGISTRY, *(device["id"] for device in devices)])
    begun = time.monotonic()
    code, _, err = cluster.run("import", export, "--passwords", passwords, seconds=60 + DEVICES / LEAST_RATE)
    took = time.monotonic() - begun
    assert code == 0, f"the import: exit code {code}: {err[-800:]}"
    say(f"{DEVICES} devices with passwords imported in {took:.1f} s ({DEVICES / took:.0f} a second)")


class Pair:
    """A publisher and its subscriber in a process of their own: how long each message takes, by when it was sent."""

    def __init__(self, node, login):
        self.ours, theirs = multiprocessing.Pipe()
        self.process = multiprocessing.Process(target=self.run, args=(node, login, theirs), daemon=True)
        self.process.start()

    @staticmethod
    def run(node, login, pipe):
        subscriber = Mqtt(node, "storm-subscriber", *login)
        publisher = Mqtt(node, "storm-publisher", *login)
        subscriber.subscribe("storm/pair")
        try:
            # The pair stands for clients with machines of their own, which never wait for a core of the node's.
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        except PermissionError:
            say("NOT PERMITTED: a priority for the pair; what it waits for a core counts as the node's delay")
        took, number, due = [], 0, time.monotonic()
        while not pipe.poll():
            due += 1 / PACE
            time.sleep(max(0.0, due - time.monotonic()))
            number += 1
            sent = time.monotonic()
            publisher.publish("storm/pair", b"%d" % number, qos=1, wait=False)
            if [message.payload for message in subscriber.receive(1)] != [b"%d" % number]:
                took.append((sent, None))
                break
            took.append((sent, time.monotonic() - sent))
            publisher.wait_for(packets.PUBACK)
        pipe.send(took)

    def end(self):
        self.ours.send("end")
        took = self.ours.recv()
        self.process.join()
        return took


def percentile(took, percent):
    """Of durations, in milliseconds."""
    return 1e3 * sorted(took)[len(took) * percent // 100] if took else float("nan")


def log_in(address, context, number):
    """One device; yields what it waits for, gives the CONNACK's code and the socket, which stays open."""
    raw = socket.socket()
    raw.setblocking(False)
    raw.connect_ex(address)
    yield raw, select.EPOLLOUT
    if error := raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(error, "connect")
    tls = context.wrap_socket(raw, server_hostname="localhost", do_handshake_on_connect=False)

    def wait_in(step, *arguments):
        while True:
            try:
                return step(*arguments)
            except ssl.SSLWantReadError:
                yield tls, select.EPOLLIN
            except ssl.SSLWantWriteError:
                yield tls, select.EPOLLOUT

    yield from wait_in(tls.do_handshake)
    id = device_id(number)
    yield from wait_in(tls.sendall, packets.connect(id, packets.Login(id, PASSWORD.format(id)), keep_alive=0))
    answer = yield from wait_in(tls.recv, 4)
    if len(answer) < 4:
        raise ConnectionResetError
    return answer[3], tls


class Storm:
    """All devices at once; who is refused or loses patience comes again."""

    def __init__(self, node, ca):
        host, port = node["mqtts"].rsplit(":", 1)
        self.address, self.context = (host, int(port)), ssl.create_default_context(cafile=ca)
        self.epoll, self.running, self.inside = select.epoll(), {}, []
        # When who comes (again), the earliest last.
        self.coming = [(0.0, number) for number in range(DEVICES)]
        self.answers, self.took = {}, []

    def run(self):
        begun = time.monotonic()
        end = begun + 60 + DEVICES / LEAST_RATE
        looked, ready = begun, []
        while len(self.inside) < DEVICES and time.monotonic() < end:
            now = time.monotonic()
            # Those under way come first: if they waited for this program, the node would time them out.
            for _ in range(DIALS - len(ready)):
                if not self.coming or self.coming[-1][0] > now:
                    break
                self.begin(self.coming.pop()[1])
            more = self.coming and self.coming[-1][0] <= now
            ready = self.epoll.poll(0 if more else 0.05, DIALS)
            for descriptor, _ in ready:
                self.go_on(descriptor)
            if now - looked > 1:
                looked = now
                for descriptor in [d for d, device in self.running.items() if now - device[2] > PATIENCE]:
                    self.lose(descriptor, "gave up")
        return time.monotonic() - begun

    def begin(self, number):
        steps = log_in(self.address, self.context, number)
        self.wait(steps, number, time.monotonic(), *next(steps))

    def wait(self, steps, number, since, waiting, event):
        descriptor = waiting.fileno()
        self.running[descriptor] = (steps, number, since, waiting)
        self.epoll.register(descriptor, event)

    def go_on(self, descriptor):
        steps, number, since, _ = self.running[descriptor]
        try:
            waiting, event = next(steps)
        except StopIteration as done:
            code, tls = done.value
            self.count(code)
            self.forget(descriptor)
            if code == 0:
                self.took.append(time.monotonic() - since)
                # It stays connected; what TLS keeps for it is not needed any more.
                self.inside.append(tls.detach())
            else:
                tls.close()
                self.come_again(number)
        except OSError as error:
            self.lose(descriptor, type(error).__name__)
        else:
            self.forget(descriptor)
            self.wait(steps, number, since, waiting, event)

    def lose(self, descriptor, why):
        _, number, _, waiting = self.running[descriptor]
        self.count(why)
        self.forget(descriptor)
        waiting.close()
        self.come_again(number)

    def forget(self, descriptor):
        del self.running[descriptor]
        try:
            self.epoll.unregister(descriptor)
        except OSError:
            # It was closed, or went over to the TLS socket.
            pass

    def come_again(self, number):
        self.coming.append((time.monotonic() + random.uniform(1, 3), number))
        self.coming.sort(reverse=True)

    def count(self, answer):
        self.answers[answer] = self.answers.get(answer, 0) + 1

    def close(self):
        for descriptor in self.inside:
            os.close(descriptor)


def take_what_is_left():
    """This process runs only on cores that nobody else wants."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def keep_awake():
    take_what_is_left()
    while True:
        pass


def storm(cluster, login):
    node = cluster.nodes[0]
    pair = Pair(node, login)
    time.sleep(QUIET_SECONDS)
    awake = time.monotonic()
    spinners = [multiprocessing.Process(target=keep_awake, daemon=True) for _ in range(os.cpu_count())]
    for spinner in spinners:
        spinner.start()
    time.sleep(QUIET_SECONDS)
    for spinner in spinners:
        spinner.kill()
        spinner.join()
    begun = time.monotonic()
    # The devices stand for other machines, too. Beside any load, they would starve at this priority.
    if LONG:
        take_what_is_left()
    devices = Storm(node, cluster.ca)
    took = devices.run()
    ended = time.monotonic()
    messages = pair.end()
    assert len(devices.inside) == DEVICES, f"all get in: {devices.answers}"
    refused = {answer for answer in devices.answers if answer not in (0, 3) and isinstance(answer, int)}
    assert not refused, f"no right password is refused: {refused}"
    assert all(message[1] is not None for message in messages), "the pair's messages arrive"

    def sent_in(since, until):
        return [took for sent, took in messages if since <= sent < until and took]

    befores = ("before", sent_in(0, awake)), ("before with cores awake", sent_in(awake, begun))
    meanwhile = sent_in(begun, ended)
    say(f"{DEVICES} logins in {took:.1f} s: {len(devices.inside) / took:.0f} a second; the slowest waited "
        f"{max(devices.took, default=0):.1f} s; answers {devices.answers}")
    for percent in 50, 99:
        loud = percentile(meanwhile, percent)
        say(f"p{percent} of publisher and subscriber: {loud:.2f} ms meanwhile ({len(meanwhile)} messages)")
        for name, before in befores:
            quiet = percentile(before, percent)
            say(f"  {quiet:.2f} ms {name} ({len(before)}): x {loud / quiet:.1f}")
    refused = counted(node, "mainstay_connection_rejected_total", "reason")
    say(f"refused by the node: {refused}")
    devices.close()


def restart(cluster):
    """All of them again, right after a kill."""
    file = os.path.join(cluster.data, "n0", "remembered-passwords")
    # Written every two seconds; it has not changed since then.
    until("the passwords are written", lambda: os.path.exists(file) and time.time() - os.path.getmtime(file) > 5, 60)
    cluster.kill_and_start()
    node = cluster.nodes[0]
    devices = Storm(node, cluster.ca)
    took = devices.run()
    assert len(devices.inside) == DEVICES, f"all get in after the restart: {devices.answers}"
    remembered = number_of(node, "mainstay_passwords_remembered_total")
    assert remembered >= 0.99 * DEVICES, f"hardly any password is hashed again: {remembered} remembered"
    say(f"after a restart {DEVICES} logins in {took:.1f} s: {len(devices.inside) / took:.0f} a second; "
        f"{remembered:.0f} passwords were remembered")
    devices.close()


def slow_loris(cluster, login):
    """Connections that say nothing, some of them after half a CONNECT."""
    node = cluster.nodes[0]
    host, port = node["mqtt"].rsplit(":", 1)
    silent = []
    for number in range(SILENT):
        one = socket.create_connection((host, int(port)), 30)
        one.sendall(packets.packet(packets.CONNECT, packets.text("MQTT") + bytes(60))[:number % 2 * 20])
        silent.append(one)
    slowest = 0.0
    for number in range(LATECOMERS):
        begun = time.monotonic()
        client = Mqtt(node, f"late-{number}", *login)
        assert client.code == 0, f"a client gets in beside {SILENT} silent connections: CONNACK {client.code}"
        slowest = max(slowest, time.monotonic() - begun)
        client.disconnect()
    say(f"beside {SILENT} silent connections {LATECOMERS} clients got in, the slowest within {slowest:.2f} s")
    for one in silent:
        one.close()


def main():
    # For the node too, which inherits it.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with Cluster(nodes=1) as cluster:
        password = PASSWORD.format("the-pair")
        login = cluster.apis[0].broker(FOLDER, "pair", password=password)["id"], password
        move_in(cluster)
        storm(cluster, login)
        restart(cluster)
        slow_loris(cluster, login)
        assert not cluster.panics(), cluster.panics()
    say("passed")


if __name__ == "__main__":
    main()
