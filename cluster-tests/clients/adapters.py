"""MQTT clients that nobody here wrote, each as a process behind one line protocol; used by `clients.py`.

A line to the process, {"session": NAME, "do": ..., ...}, is answered by one line, in order: {"answer": ...} or
{"error": TEXT}. Between the answers come messages: {"session": NAME, "message": {topic, payload, qos, retain}}.

    open     version host port ca websocket username password id clean will filters qos -> {code, present, granted}
             connects, and subscribes to the filters if there are any; `ca` is a file and means TLS. `code` is that of
             CONNACK, `granted` those of SUBACK; `present` is null where the client hides session present
    publish  topic payload qos retain -> null, once the message is acknowledged as its QoS says
    close    -> null, after DISCONNECT

Payloads are in hex. `version` is the protocol level: 3 (MQTT 3.1), 4 (3.1.1) or 5. Level 5 adds:

    open     expiry (of the session), aliases (use topic aliases in both directions), options (of the subscription: id,
             no_local, retain_as_published, retain_handling), all optional; `assigned`, the client ID, in the answer
    publish  properties -> the reason code of the acknowledgement
    a message or a will
             properties: payload_format, expiry, content_type, response_topic, correlation (text), user (pairs);
             subscription_ids in a message, delay in a will. Those that are absent are left out or null
    {"session": NAME, "disconnect": CODE}, when the server sends DISCONNECT
"""

import hashlib
import json
import os
import queue
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import namedtuple
from pathlib import Path

from api import npm

HERE = Path(__file__).resolve().parent
# A little more than a client itself waits, so that its own word on what is missing comes first.
ANSWER_SECONDS = 32
MESSAGE_SECONDS = 30
# The Session Expiry Interval of an MQTT 5 session that is to be kept.
KEPT_SECONDS = 3600

Message = namedtuple("Message", "topic payload qos retain properties", defaults=[{}])


class Missing(Exception):
    """What a client runs on is not on this machine, and need not be."""


def python(name):
    return lambda: ([sys.executable, str(HERE / f"with_{name}.py")], {})


def rumqttc():
    """Built into a folder of its own: the workspace's lock file and caches know nothing of it."""
    command = ["cargo", "build", "--locked", "--manifest-path", str(HERE / "rumqttc/Cargo.toml"),
               "--target-dir", str(npm.TARGET / "rumqttc")]
    subprocess.run(command, check=True)
    return [str(npm.TARGET / "rumqttc/debug/with-rumqttc")], {}


def mqttjs():
    packages = npm.install(HERE / "mqttjs")
    if packages is None:
        raise Missing("there is no npm")
    return ["node", str(HERE / "mqttjs/adapter.js")], {"NODE_PATH": str(packages)}


def java(main="HiveMq"):
    """The programs of `java/`, compiled again when a file there has changed."""
    if missing := [tool for tool in ("mvn", "javac", "java") if not shutil.which(tool)]:
        raise Missing(f"there is no {missing[0]}")
    project, sources, folder = HERE / "java/pom.xml", sorted((HERE / "java").glob("*.java")), npm.TARGET / "java"
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in (project, *sources))).hexdigest()
    path = f"{folder}:{folder}/lib/*"
    if not (folder / digest).exists():
        shutil.rmtree(folder, ignore_errors=True)
        subprocess.run(["mvn", "--batch-mode", "--quiet", "--file", project, "dependency:copy-dependencies",
                        "-DincludeScope=runtime", f"-DoutputDirectory={folder}/lib"], check=True)
        subprocess.run(["javac", "-Xlint:all,-classfile", "-Werror", "-cp", path, "-d", folder, *sources], check=True)
        (folder / digest).touch()
    # The processes are short-lived: the optimizing compiler would cost more than it saves.
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, main], {}


# How each is made ready: a function that returns its command and what it wants in the environment.
CLIENTS = {
    "mosquitto": python("mosquitto"),
    "paho-mqtt": python("paho"),
    "gmqtt": python("gmqtt"),
    "aiomqtt": python("aiomqtt"),
    "rumqttc": rumqttc,
    "mqtt.js": mqttjs,
    "hivemq": java,
}
# The clients that are tested at each protocol level.
VERSIONS = {
    4: ("mosquitto", "paho-mqtt", "gmqtt", "aiomqtt", "rumqttc", "mqtt.js"),
    5: ("mosquitto", "paho-mqtt", "rumqttc", "mqtt.js", "hivemq"),
    3: ("mosquitto", "paho-mqtt", "mqtt.js"),
}
# mosquitto's programs learnt it in 2.1, which the distribution does not have yet.
WITHOUT_WEBSOCKET = ("mosquitto", "gmqtt")


class Client:
    """One client's process; a context manager. Commands from several threads are carried out one by one."""

    def __init__(self, library, command, environment, folder, version):
        self.library, self.version, self.made = library, version, (library, command, environment, folder)
        self.name = library + {3: "-v3.1", 4: "", 5: "-v5", None: "-defaults"}[version]
        self.sessions, self.asking = {}, threading.Lock()
        self.start()

    def start(self):
        _, command, environment, folder = self.made
        self.log = os.path.join(folder, f"{self.name}.log")
        environment = {**os.environ, **environment}
        with open(self.log, "a") as log:
            # A group of its own, so that its children end with it.
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                            text=True, env=environment, start_new_session=True)
        self.answers = queue.Queue()
        threading.Thread(target=self.read, args=[self.process.stdout, self.answers], daemon=True).start()

    def another(self):
        """A second process of the same client."""
        return Client(*self.made, self.version)

    def read(self, output, answers):
        for line in output:
            told = json.loads(line)
            if "message" in told:
                self.sessions[told["session"]].take(told["message"])
            elif "disconnect" in told:
                self.sessions[told["session"]].disconnects.put(told["disconnect"])
            else:
                answers.put(told)
        with open(self.log, errors="replace") as log:
            answers.put({"error": f"the client's process has ended; its last words: {log.read()[-500:]}"})

    def ask(self, session, do, **more):
        with self.asking:
            self.process.stdin.write(json.dumps({"session": session, "do": do, **more}) + "\n")
            self.process.stdin.flush()
            try:
                told = self.answers.get(timeout=ANSWER_SECONDS)
            except queue.Empty:
                # A late answer would be taken for that of the next command, so the next case begins anew.
                self.kill()
                self.start()
                raise AssertionError(f"{do}: no answer within {ANSWER_SECONDS} s") from None
        if "error" in told:
            raise AssertionError(f"{do}: {told['error']}")
        return told["answer"]

    def kill(self):
        """As a device dies that loses power: without DISCONNECT."""
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


class Broker:
    """The doors of a cluster and the login of its broker space."""

    def __init__(self, cluster):
        self.nodes, self.ca = cluster.nodes, cluster.ca
        self.login = {"username": cluster.dev["broker"]["id"], "password": cluster.dev["broker"]["password"]}

    def door(self, kind, node=0):
        """`mqtt`, `mqtts`, `ws` or `wss`."""
        host, port = self.nodes[node][kind].rsplit(":", 1)
        ca = self.ca if kind in ("mqtts", "wss") else None
        return {"host": host, "port": int(port), "ca": ca, "websocket": kind in ("ws", "wss")}


class Session:
    """One connection of a client, and what has arrived in it."""

    def __init__(self, client, door, login, id, filters=(), qos=0, clean=True, will=None, **mqtt5):
        self.client, self.name = client, f"{id} {time.monotonic_ns()}"
        self.arrived, self.messages = threading.Condition(), []
        self.disconnects = queue.Queue()
        client.sessions[self.name] = self
        if client.version == 5 and not clean:
            mqtt5.setdefault("expiry", KEPT_SECONDS)
        will = will and {**will, "payload": will["payload"].hex()}
        answer = client.ask(self.name, "open", **door, **login, id=id, filters=list(filters), qos=qos, clean=clean,
                            will=will, version=client.version, **mqtt5)
        self.code, self.present, self.granted = answer["code"], answer["present"], answer["granted"]
        self.assigned, self.version = answer.get("assigned"), answer.get("version", client.version)

    def take(self, message):
        payload = bytes.fromhex(message["payload"])
        properties = {name: value for name, value in message.get("properties", {}).items() if value not in (None, [])}
        with self.arrived:
            self.messages.append(Message(message["topic"], payload, message["qos"], message["retain"], properties))
            self.arrived.notify_all()

    def publish(self, topic, payload, qos=0, retain=False, refused=None, **mqtt5):
        """`refused` is the reason code that the message must get, if any."""
        code = self.client.ask(self.name, "publish", topic=topic, payload=payload.hex(), qos=qos, retain=retain, **mqtt5)
        assert (code if code and code >= 0x80 else None) == refused, f"reason code {code} for {topic}"

    def receive(self, count):
        """The next messages; fewer if they do not come in time."""
        with self.arrived:
            self.arrived.wait_for(lambda: len(self.messages) >= count, MESSAGE_SECONDS)
            got, self.messages = self.messages[:count], self.messages[count:]
        return got

    def expect(self, *wanted):
        """The next messages, each the fields of a `Message`; their order counts within a topic only."""
        wanted, got = [Message(*fields) for fields in wanted], self.receive(len(wanted))
        by_topic = lambda message: message[0]
        assert sorted(got, key=by_topic) == sorted(wanted, key=by_topic), f"expected {told(wanted)}, got {told(got)}"

    def close(self):
        """Nothing may have come that was not expected."""
        self.client.ask(self.name, "close")
        assert not self.messages, f"also came {told(self.messages)}"


def told(messages):
    """Short enough for a line: a large payload by its length."""
    short = [(topic, payload if len(payload) < 100 else f"{len(payload)} bytes", *more)
             for topic, payload, *more in messages]
    return str(short)
