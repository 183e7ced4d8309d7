"""The cases of `clients.py` for programs that choose the protocol level themselves, or speak a variant of it."""

import os
import shutil
import socket
import subprocess
from contextlib import contextmanager
from types import SimpleNamespace

import adapters
from adapters import MESSAGE_SECONDS, Broker, Client, Session
from support.cluster import Cluster
from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

# Settings of a bridge beside its address, login and topic.
BRIDGES = {"defaults": "", "mqtt31": "bridge_protocol_version mqttv31", "mqtt5": "bridge_protocol_version mqttv50"}


def gmqtt_keeps_its_queue(gmqtt):
    """gmqtt tries MQTT 5, names no session expiry, and falls back to 3.1.1. Its queue must survive the arrival of MQTT 5."""

    def visit(broker, *filters, queued=None):
        # A new process each time, because the fallback lasts for the whole process.
        with Client(*gmqtt.made, None) as process:
            session = Session(process, broker.door("mqtt"), broker.login, "gmqtt", filters, 1, clean=False)
            if queued:
                assert session.present, f"no session with the message {queued}"
                session.expect(("orders", queued, 1, False))
            session.close()
        return session.version

    def queue(broker, payload):
        session = Session(gmqtt, broker.door("mqtt"), broker.login, "publisher")
        session.publish("orders", payload, 1)
        session.close()

    with Cluster(1, environment={**os.environ, "MAINSTAY_LOGIN_MQTT5": "false"}) as cluster:
        broker = Broker(cluster)
        assert visit(broker, "orders") == 4, "gmqtt did not fall back to 3.1.1"
        queue(broker, b"before")
        cluster.stop()
        cluster.environment = None
        cluster.start()
        assert visit(broker, queued=b"before") == 5, "gmqtt did not speak MQTT 5"
        for payload in b"after the first resumption", b"after the second":
            queue(broker, payload)
            visit(broker, queued=payload)
        assert not cluster.panics(), cluster.panics()


def paho_java_reports_a_wrong_password(broker):
    """After return code 4 Paho tries MQTT 3.1, and reports what happened to that attempt."""
    command, _ = adapters.java("PahoLogin")
    door, login = broker.door("mqtt"), broker.login
    command += [f"tcp://{door['host']}:{door['port']}", login["username"], "Not-The-Passw0rd", login["password"]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=6 * MESSAGE_SECONDS, check=False)
    assert done.stdout.split() == ["4", "0"], f"reason codes {done.stdout.split()}; {done.stderr}"


def mosquitto_rr(responder, broker):
    """It speaks MQTT 5 by default, and prints the response to its request."""
    door, login = broker.door("mqtt"), broker.login
    serving = Session(responder, door, login, "rr-server", ["rr/requests"])
    command = ["mosquitto_rr", "-h", door["host"], "-p", str(door["port"]), "-u", login["username"], "-P", login["password"]]
    command += ["-t", "rr/requests", "-e", "rr/replies", "-m", "ping", "-W", str(2 * MESSAGE_SECONDS)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as asking:
        serving.expect(("rr/requests", b"ping", 0, False, {"response_topic": "rr/replies"}))
        serving.publish("rr/replies", b"pong")
        assert (printed := asking.communicate()[0]) == "pong\n", f"it printed {printed!r}"
    serving.close()


@contextmanager
def bridged_site(name, broker, directory):
    """A Mosquitto that bridges all topics to the broker in both directions."""
    remote, port = broker.door("mqtt"), free_port()
    config = directory / f"{name}.conf"
    config.write_text(f"""
listener {port} 127.0.0.1
allow_anonymous true
connection {name}
address {remote["host"]}:{remote["port"]}
remote_username {broker.login["username"]}
remote_password {broker.login["password"]}
topic # both 1
{BRIDGES[name]}
""")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with ProcessGroup(directory / f"{name}.log") as group:
        process = group.spawn([shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin") or "mosquitto", "-c", config])
        until(lambda: f"Mosquitto listens: {group.output()}", is_listening, MESSAGE_SECONDS)
        yield SimpleNamespace(door={**remote, "host": "127.0.0.1", "port": port}, process=process)


def bridge(name, client, broker, directory):
    """Messages cross once in each direction and stay retained; the state topic follows the connection."""
    state = f"$SYS/broker/connection/{socket.gethostname()}.{name}/state"

    def session(door, role, topic):
        return Session(client, door, broker.login, f"{name}-{role}", [topic], 1)

    here = broker.door("mqtt")
    watcher, center = session(here, "watcher", state), session(here, "center", f"{name}/#")
    center.publish(f"{name}/ready", b"ready", 1, retain=True)
    center.expect((f"{name}/ready", b"ready", 1, False))
    with bridged_site(name, broker, directory) as site:
        watcher.expect((state, b"1", 1, False))
        edge = session(site.door, "edge", f"{name}/#")
        # It shows that the bridge has subscribed. Its RETAIN flag depends on who subscribed first.
        assert [message.payload for message in edge.receive(1)] == [b"ready"], "the retained message did not cross"
        # An echo would arrive before the next message from the other side.
        for number, publisher in enumerate([edge, center, edge, center]):
            publisher.publish(f"{name}/{number}", b"once", 1, retain=number < 2)
            for reader in edge, center:
                reader.expect((f"{name}/{number}", b"once", 1, False))
        for door in here, site.door:
            late = session(door, "late", f"{name}/+")
            late.expect((f"{name}/0", b"once", 1, True), (f"{name}/1", b"once", 1, True), (f"{name}/ready", b"ready", 1, True))
            late.close()
        edge.close()
        site.process.kill()
        watcher.expect((state, b"0", 1, False))
    late = session(here, "late", state)
    late.expect((state, b"0", 1, True))
    for one in watcher, center, late:
        one.close()


def bridges(paho):
    """On a node of their own, because they subscribe to everything."""
    with Cluster(1) as cluster, paho.another() as client:
        for name in BRIDGES:
            try:
                bridge(name, client, Broker(cluster), cluster.folder)
            except AssertionError as error:
                raise AssertionError(f"{name}: {error}") from error
        assert not cluster.panics(), cluster.panics()


def cases_of(clients, broker):
    """Name, function and arguments of each case whose clients are there."""
    by_name = {client.name: client for client in clients}
    if "gmqtt" in by_name:
        yield "gmqtt with its defaults", gmqtt_keeps_its_queue, by_name["gmqtt"]
    if "hivemq-v5" in by_name:
        yield "Paho for Java, wrong password", paho_java_reports_a_wrong_password, broker
    if "paho-mqtt-v5" in by_name:
        yield "mosquitto_rr", mosquitto_rr, by_name["paho-mqtt-v5"], broker
    if "paho-mqtt" in by_name:
        yield "Mosquitto as a bridge", bridges, by_name["paho-mqtt"]
