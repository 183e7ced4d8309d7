"""Revocation on three nodes: from the call to the closed connection, and that nothing is served after the answer.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/revocation.py    8 rounds; 100 with MAINSTAY_LONG=1

Each round removes a password, removes a certificate, disables a registry or deletes a device through one node while
the connection is on another one. Then the same with a paused node, and aliases that change under live subscriptions.
"""

import signal
import threading
import time

import pytest
from identities import certificate, fingerprint
from support.client import Closed, Mqtt, certificate_context
from support.cluster import LONG, time_limit
from support.polling import until

ROUNDS = 100 if LONG else 8
ALIAS_ROUNDS = 30 if LONG else 6
CLOSED_SECONDS = time_limit(1.0)
# The answer waits until a paused node is down, which the leader decides; far beyond that something is wrong.
PAUSED_SECONDS = 40.0
PASSWORD, OTHER_PASSWORD = "Revoked-Passw0rd-1", "Another-Passw0rd-2"
KINDS = ["password", "certificate", "disable", "delete"]
REGISTRIES, DEVICES, BROKERS = "/iot-devices/v1/registries", "/iot-devices/v1/devices", "/iot-broker/v1/brokers"


class Stall(threading.Thread):
    """How long this process was kept from running at most: what of a measured time may be its own."""

    def __init__(self):
        super().__init__(daemon=True)
        self.worst, self.ended = 0.0, False

    def run(self):
        last = time.monotonic()
        while not self.ended:
            time.sleep(0.005)
            now = time.monotonic()
            self.worst = max(self.worst, now - last - 0.005)
            last = now

    def take(self):
        worst, self.worst = self.worst, 0.0
        return worst


@pytest.fixture(scope="module")
def stall():
    stall = Stall()
    stall.start()
    yield stall
    stall.ended = True


class Call(threading.Thread):
    """A call beside the one who watches the connection."""

    def __init__(self, api, method, path):
        super().__init__(daemon=True)
        self.arguments = api, method, path
        self.begun = self.answered = self.answer = None

    def run(self):
        api, method, path = self.arguments
        self.begun = time.monotonic()
        self.unavailable = []
        while True:
            try:
                answer = api.call(method, path)
            except OSError as error:
                answer = 0, str(error)
            self.answered = time.monotonic()
            if answer[0] != 503 or self.took() > PAUSED_SECONDS:
                break
            # A client tries again, as the SDK does; it may have been done the first time.
            self.unavailable.append(round(self.took(), 2))
            time.sleep(0.2)
        if self.unavailable and answer[0] == 404:
            answer = 200, answer[1]
        self.answer = answer

    def took(self):
        return self.answered - self.begun


class Storm(threading.Thread):
    """Logs in through one node over and over, and publishes the time on each connection that was accepted."""

    def __init__(self, victim, node):
        super().__init__(daemon=True)
        self.victim, self.node, self.ended, self.accepted, self.codes = victim, node, False, [], []
        self.start()

    def run(self):
        number = 0
        while not self.ended:
            number += 1
            begun = time.monotonic()
            client = self.victim.login(self.node, f"storm-{self.node}-{number}")
            self.codes.append((begun, client.code))
            if client.code == 0:
                self.accepted.append(client)
            for old in self.accepted[-20:]:
                try:
                    old.publish(self.victim.topic("events"), repr(time.monotonic()), qos=0)
                except OSError:
                    pass


class Victim:
    """A device with a credential, a way to revoke it, and a login."""

    def __init__(self, cluster, kind, number):
        self.cluster, self.kind, self.context = cluster, kind, None
        api = cluster.apis[number % 3]
        self.registry = api.registry(cluster.dev["folder_id"], f"revocation-{number}", password=PASSWORD)["id"]
        more = {} if kind == "certificate" else {"password": PASSWORD}
        self.device = api.device(self.registry, f"victim-{number}", **more)["id"]
        self.code = 5 if kind == "disable" else 4
        if kind == "certificate":
            pem, files = certificate(f"victim-{number}", cluster.folder)
            api.good("POST", f"{DEVICES}/{self.device}/certificates", {"certificateData": pem})
            self.context = certificate_context(cluster.ca, files)
            self.call = "DELETE", f"{DEVICES}/{self.device}/certificates/{fingerprint(pem)}"
        elif kind == "password":
            listed = api.get(f"{DEVICES}/{self.device}/passwords")["passwords"]
            self.call = "DELETE", f"{DEVICES}/{self.device}/passwords/{listed[0]['id']}"
        elif kind == "disable":
            self.call = "POST", f"{REGISTRIES}/{self.registry}:disable"
        else:
            self.call = "DELETE", f"{DEVICES}/{self.device}"
        self.pilot = api.device(self.registry, f"pilot-{number}", password=PASSWORD)["id"]

    def login(self, node, client_id="victim", **more):
        if self.context:
            return Mqtt(self.cluster.nodes[node], client_id, context=self.context, **more)
        return Mqtt(self.cluster.nodes[node], client_id, self.device, PASSWORD, **more)

    def watch(self, node):
        watcher = Mqtt(self.cluster.nodes[node], "watcher", self.registry, PASSWORD)
        assert watcher.code == 0 and watcher.subscribe("$devices/#") == [1], ("the registry watches its devices", watcher.code)
        return watcher

    def topic(self, rest):
        return f"$devices/{self.device}/{rest}"

    def send_late(self, client):
        """A publish on the old connection, whatever has become of that."""
        try:
            client.publish(self.topic("state"), "late", qos=0)
        except (OSError, Closed):
            pass

    def check_late(self, watcher, node, what):
        """Nothing that was sent after the answer has arrived, live or stored."""
        if self.kind == "disable":
            self.cluster.apis[0].good("POST", f"{REGISTRIES}/{self.registry}:enable")
            watcher = self.watch(node)
        else:
            pilot = Mqtt(self.cluster.nodes[node], "pilot", self.pilot, PASSWORD)
            pilot.publish(f"$devices/{self.pilot}/events", "marker")
            got = watcher.receive_until("marker")
            assert any(m[1] == b"marker" for m in got), (f"{what}: the marker arrives", got)
            assert not any(m[1] == b"late" for m in got), (f"{what}: a publish after the answer does not arrive", got)
            pilot.disconnect()
            watcher.disconnect()
            watcher = self.watch(node)
        stored = watcher.receive(1, 0.3)
        assert all(m[1] != b"late" for m in stored), (f"{what}: a publish after the answer is not stored", stored)
        watcher.disconnect()


def one_round(cluster, number, stall):
    kind = KINDS[number % 4]
    victim = Victim(cluster, kind, number)
    at = number % 3
    api, node, third = at, (at + 1 + number // 4 % 2) % 3, (at + 2 - number // 4 % 2) % 3
    client = victim.login(node, will=(victim.topic("events"), "late"))
    assert client.code == 0, f"{kind}: login before"
    client.subscribe(victim.topic("commands"))
    client.publish(victim.topic("state"), "before")
    watcher = victim.watch(third)
    stall.take()
    call = Call(cluster.apis[api], *victim.call)
    call.start()
    closed = client.wait_closed()
    call.join(60)
    own = stall.take()
    assert call.answer[0] == 200, f"{kind}: the call is good {call.answer[1]}"
    assert closed is not None, f"{kind}: the connection closes"
    lasted = closed - call.begun
    assert lasted - own <= CLOSED_SECONDS, (f"{kind}: closed within {CLOSED_SECONDS} s", lasted)
    victim.send_late(client)
    for again in range(3):
        assert victim.login(again, f"again-{again}").code == victim.code, f"{kind}: CONNECT on n{again} afterwards"
    victim.check_late(watcher, node, kind)
    client.drop()
    return kind, lasted, call.took(), own


def test_the_connection_closes_in_time(cluster, stall):
    rounds = [one_round(cluster, number, stall) for number in range(ROUNDS)]
    for kind in KINDS:
        mine = [r for r in rounds if r[0] == kind]
        print(f"{kind}: {len(mine)} rounds, worst close {max(r[1] for r in mine):.3f} s, "
              f"worst answer {max(r[2] for r in mine):.3f} s")
    worst = max(rounds, key=lambda r: r[1])
    print(f"worst close of {len(rounds)}: {worst[1]:.3f} s ({worst[0]}, own stall then {worst[3]:.3f} s)")


@pytest.mark.parametrize("number", range(16 if LONG else 4))
def test_at_the_answer(cluster, number):
    """The old connection is not looked at before the answer; then it publishes at once."""
    kind = KINDS[number % 4]
    victim = Victim(cluster, kind, 1_000 + number)
    client, watcher = victim.login((number + 1) % 3), victim.watch((number + 2) % 3)
    client.publish(victim.topic("state"), "before")
    method, path = victim.call
    assert cluster.apis[number % 3].call(method, path)[0] == 200, f"{kind}: the call is good"
    victim.send_late(client)
    assert victim.login((number + 1) % 3, "again").code == victim.code, f"{kind}: CONNECT right after the answer"
    assert client.wait_closed(CLOSED_SECONDS) is not None, f"{kind}: closed after the answer"
    victim.check_late(watcher, (number + 1) % 3, f"{kind}, at the answer")


@pytest.mark.parametrize("number", range(20 if LONG else 4))
def test_in_a_storm(cluster, number):
    """Logins through all nodes while the credential goes: none of them is served after the answer."""
    kind = KINDS[number % 4]
    victim = Victim(cluster, kind, 3_000 + number)
    watcher = victim.watch(number % 3)
    storms = [Storm(victim, node) for node in range(3)]
    try:
        until("every node accepts logins", lambda: all(len(storm.accepted) >= 5 for storm in storms), 10)
        method, path = victim.call
        status, answer = cluster.apis[(number + 1) % 3].call(method, path)
        answered = time.monotonic()
        assert status == 200, f"storm, {kind}: the call is good {answer}"
        until("every node gets more logins", lambda: all(storm.codes[-5][0] > answered for storm in storms), 30)
    finally:
        for storm in storms:
            storm.ended = True
    for storm in storms:
        storm.join(20)
    accepted = [client for storm in storms for client in storm.accepted]
    still = [client for client in accepted if client.wait_closed(max(0.0, answered + CLOSED_SECONDS - time.monotonic())) is None]
    assert not still, (f"storm, {kind}: all {len(accepted)} connections are closed within {CLOSED_SECONDS} s", len(still))
    codes = {code for storm in storms for at, code in storm.codes if at > answered}
    assert codes == {victim.code}, f"storm, {kind}: CONNECTs after the answer"
    if kind != "disable":
        pilot = Mqtt(cluster.nodes[0], "pilot", victim.pilot, PASSWORD)
        pilot.publish(f"$devices/{victim.pilot}/events", "marker")
        got = [message[1] for message in watcher.receive_until("marker")]
        assert b"marker" in got, f"storm, {kind}: the marker arrives"
        late = [float(payload) - answered for payload in got if payload != b"marker" and float(payload) > answered]
        assert not late, (f"storm, {kind}: of {len(got)} messages none was sent after the answer", late)
        pilot.disconnect()
    for client in accepted + [watcher]:
        client.drop()
    print(f"{len(accepted)} connections of a storm of logins: none is served after the answer")


def test_only_that(cluster):
    """All connections of the credential close, on every node; those of others stay. Registries and brokers too."""
    api, folder = cluster.apis[0], cluster.dev["folder_id"]
    for kind, path in ("device", DEVICES), ("registry", REGISTRIES), ("broker", BROKERS):
        if kind == "device":
            id = api.device(cluster.dev["registry"]["id"], "only-that", password=PASSWORD)["id"]
        else:
            id = (api.registry if kind == "registry" else api.broker)(folder, "only-that", password=PASSWORD)["id"]
        first = api.get(f"{path}/{id}/passwords")["passwords"][0]["id"]
        second = api.good("POST", f"{path}/{id}/passwords", {"password": OTHER_PASSWORD})["id"]
        pem, files = certificate(f"only-that-{kind}", cluster.folder)
        api.good("POST", f"{path}/{id}/certificates", {"certificateData": pem})
        context = certificate_context(cluster.ca, files)

        def ways(node):
            at = cluster.nodes[node]
            return {first: Mqtt(at, f"first-{node}", id, PASSWORD), second: Mqtt(at, f"second-{node}", id, OTHER_PASSWORD),
                    "certificate": Mqtt(at, f"certificate-{node}", context=context),
                    "both": Mqtt(at, f"both-{node}", id, OTHER_PASSWORD, context=context)}

        clients = [ways(node) for node in range(3)]
        assert {c.code for some in clients for c in some.values()} == {0}, f"{kind}: every way logs in"

        def stay(words, what):
            for some in clients:
                for word, client in some.items():
                    if word in words:
                        try:
                            client.socket.sendall(b"\xc0\x00")
                            client.wait_for(0xD0)
                        except (Closed, OSError, AssertionError) as error:
                            pytest.fail(f"{kind}: {what}: the connection by {word} stays: {error!r}")
                    elif client.closed is None:
                        assert client.wait_closed(CLOSED_SECONDS) is not None, f"{kind}: {what}: the connection by {word} closes"

        api.good("DELETE", f"{path}/{id}/passwords/{first}")
        stay([second, "certificate", "both"], "first password removed")
        cluster.apis[1].good("DELETE", f"{path}/{id}/certificates/{fingerprint(pem)}")
        stay([second, "both"], "certificate removed")
        cluster.apis[2].good("DELETE", f"{path}/{id}/passwords/{second}")
        stay([], "second password removed")
    # Deleting a space ends all in it.
    registry = api.registry(folder, "to be deleted".replace(" ", "-"), password=PASSWORD)["id"]
    devices = [api.device(registry, f"d{n}", password=PASSWORD)["id"] for n in range(6)]
    broker = api.broker(folder, "to-be-deleted", password=PASSWORD)["id"]
    for path, ids in (f"{REGISTRIES}/{registry}", [registry] + devices), (f"{BROKERS}/{broker}", [broker]):
        clients = [Mqtt(cluster.nodes[n % 3], "all", id, PASSWORD) for n, id in enumerate(ids)]
        assert {client.code for client in clients} == {0}, "all of a space log in"
        api.good("DELETE", path)
        for id, client in zip(ids, clients):
            assert client.wait_closed(CLOSED_SECONDS) is not None, f"deleted space: the connection of {id} closes"
            assert Mqtt(cluster.nodes[1], "again", id, PASSWORD).code == 4, "CONNECT to a deleted space"
        until(lambda: f"the deleted space is gone: {api.call('GET', path)}", lambda: api.call("GET", path)[0] == 404, 10)


def test_reused(cluster):
    """What a deleted device had is free at once, on every node: name, alias, certificate; its stored values are gone."""
    registry = cluster.apis[0].registry(cluster.dev["folder_id"], "reused", password=PASSWORD)["id"]
    pem, files = certificate("reused", cluster.folder)
    context = certificate_context(cluster.ca, files)
    for number in range(6):
        api = cluster.apis[number % 3]
        device = api.device(registry, "reused", password=PASSWORD, certificates=[{"certificateData": pem}])["id"]
        api.aliases(device, {"reused/": f"$devices/{device}/"})
        owner = Mqtt(cluster.nodes[(number + 1) % 3], "owner", context=context)
        assert owner.code == 0, "the certificate logs in as its new device"
        owner.publish("reused/state", f"state {number}")
        owner.publish("$me/device/state/deep", f"deep {number}")
        watcher = Mqtt(cluster.nodes[(number + 2) % 3], "watcher", registry, PASSWORD)
        watcher.subscribe("reused/#", "$devices/#")
        got = sorted(message[:2] for message in watcher.receive(4) + watcher.receive(1, 0.1))
        state, deep = f"state {number}".encode(), f"deep {number}".encode()
        expected = [(f"$devices/{device}/state", state), (f"$devices/{device}/state/deep", deep),
                    ("reused/state", state), ("reused/state/deep", deep)]
        assert got == sorted(expected), "stored values are those of the present device alone"
        cluster.apis[(number + 1) % 3].good("DELETE", f"{DEVICES}/{device}")
        again = Mqtt(cluster.nodes[number % 3], "again", registry, PASSWORD)
        again.subscribe("reused/#", "$devices/#")
        assert again.receive(1, 0.2) == [], "no stored value of a deleted device"
        watcher.disconnect()
        again.disconnect()


def test_aliases(cluster):
    """Subscribed through one node, changed through another, published through the third."""
    api = cluster.apis[1]
    registry = api.registry(cluster.dev["folder_id"], "aliases", password=PASSWORD)["id"]
    device = api.device(registry, "aliased", password=PASSWORD)["id"]
    sender = Mqtt(cluster.nodes[0], "sender", device, PASSWORD)
    watcher = Mqtt(cluster.nodes[2], "watcher", registry, PASSWORD)
    assert watcher.subscribe("#", "$devices/+/events/end") == [1, 1], "a registry subscribes to all aliases"
    worst = 0.0
    for number in range(ALIAS_ROUNDS):
        for alias in (f"car/{number}/", f"bus/{number}/", None):
            begun = time.monotonic()
            api.aliases(device, {alias: f"$devices/{device}/"} if alias else {})
            worst = max(worst, time.monotonic() - begun)
            sender.publish(f"$devices/{device}/events/x", f"{number} {alias}")
            sender.publish(f"$devices/{device}/events/end", "end")
            got = []
            while not any(m[0] == f"$devices/{device}/events/end" for m in got):
                more = watcher.receive(1)
                if not more:
                    break
                got += more
            if alias:
                got += watcher.receive(3 - len(got))
                got += watcher.receive_until("nothing", 0.05)
            topics = sorted(m[0] for m in got)
            expected = sorted([f"$devices/{device}/events/end"]
                              + ([f"{alias}events/x", f"{alias}events/end"] if alias else []))
            assert topics == expected, f"alias {alias} of round {number}"
    print(f"{3 * ALIAS_ROUNDS} changes of an alias took effect with the answer; the slowest answer {worst:.3f} s")
    sender.disconnect()
    watcher.disconnect()


@pytest.mark.parametrize(("number", "kind"), list(enumerate(KINDS * 2 if LONG else ["password", "disable"])))
@pytest.mark.failover
def test_paused(cluster, stall, number, kind):
    """With the connection's node stopped, the answer waits until it counts as down; it serves nothing afterwards."""
    leader = cluster.leader(30)
    node = leader if number % 2 else (leader + 1) % 3
    print(f"pausing n{node}, {'the leader' if node == leader else 'a follower'}")
    victim = Victim(cluster, kind, 2_000 + number)
    client, watcher = victim.login(node), victim.watch((node + 1) % 3)
    client.publish(victim.topic("state"), "before")
    watcher.receive_until("before")
    stall.take()
    cluster.signal(node, signal.SIGSTOP)
    try:
        call = Call(cluster.apis[(node + 2) % 3], *victim.call)
        call.start()
        call.join(PAUSED_SECONDS)
        assert call.answer is not None and call.answer[0] == 200, (f"paused, {kind}: the call is answered", call.answer)
        print(f"n{node} paused, {kind}: answered after {call.took():.2f} s (own stall {stall.take():.3f} s; "
              f"503 and tried again at {call.unavailable} s)")
        for other in ((node + 1) % 3, (node + 2) % 3):
            code = victim.login(other, "again").code
            assert code == victim.code, f"paused, {kind}: CONNECT on n{other} after the answer"
        victim.send_late(client)
    finally:
        cluster.signal(node, signal.SIGCONT)
    begun = time.monotonic()
    closed = client.wait_closed()
    assert closed is not None, f"paused, {kind}: the connection closes once the node goes on"
    print(f"n{node} continued: closed after {closed - begun:.3f} s")
    client.drop()
    began = time.monotonic()
    cluster.wait_ready(node, 30)
    print(f"n{node} ready again {time.monotonic() - began:.2f} s after that")
    assert victim.login(node, "again").code == victim.code, f"paused, {kind}: CONNECT on n{node} itself"
    victim.check_late(watcher, node, f"paused, {kind}")
