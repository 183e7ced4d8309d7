"""MQTT clients that nobody here wrote, each as a process behind one line protocol; used by `clients.py`.

A line to the process, {"session": NAME, "do": ..., ...}, is answered by one line, in order: {"answer": ...} or
{"error": TEXT}. Between the answers come messages: {"session": NAME, "message": {topic, payload, qos, retain}}.

    open     host port ca websocket username password id clean will filters qos -> {code, present, granted}
             connects, and subscribes to the filters if there are any; `ca` is a file and means TLS. `code` is that of
             CONNACK, `granted` those of SUBACK; `present` is null where the client hides session present
    publish  topic payload qos retain -> null, once the message is acknowledged as its QoS says
    close    -> null, after DISCONNECT

Payloads are in hex.
"""

import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from api import npm

HERE = Path(__file__).resolve().parent
# A little more than a client itself waits, so that its own word on what is missing comes first.
ANSWER_SECONDS = 12
MESSAGE_SECONDS = 10


class Missing(Exception):
    """What a client runs on is not on this machine, and need not be."""


def python(name):
    return lambda: ([sys.executable, str(HERE / f"with_{name}.py")], {})


def rumqttc():
    """Built into a folder of its own: the workspace's lock file and caches know nothing of it."""
    command = ["cargo", "build", "--quiet", "--locked", "--manifest-path", str(HERE / "rumqttc/Cargo.toml"),
               "--target-dir", str(npm.TARGET / "rumqttc")]
    subprocess.run(command, check=True)
    return [str(npm.TARGET / "rumqttc/debug/with-rumqttc")], {}


def mqttjs():
    packages = npm.install(HERE / "mqttjs")
    if packages is None:
        raise Missing("there is no npm")
    return ["node", str(HERE / "mqttjs/adapter.js")], {"NODE_PATH": str(packages)}


# How each is made ready: a function that returns its command and what it wants in the environment.
CLIENTS = {
    "mosquitto": python("mosquitto"),
    "paho-mqtt": python("paho"),
    "gmqtt": python("gmqtt"),
    "aiomqtt": python("aiomqtt"),
    "rumqttc": rumqttc,
    "mqtt.js": mqttjs,
}
# mosquitto's programs learnt it in 2.1, which the distribution does not have yet.
WITHOUT_WEBSOCKET = ("mosquitto", "gmqtt")


class Client:
    """One client's process; a context manager. Commands from several threads are carried out one by one."""

    def __init__(self, name, command, environment, folder):
        self.name, self.made = name, (name, command, environment, folder)
        self.sessions, self.asking = {}, threading.Lock()
        self.start()

    def start(self):
        name, command, environment, folder = self.made
        self.log = os.path.join(folder, f"{name}.log")
        environment = {**os.environ, **environment}
        with open(self.log, "a") as log:
            # A group of its own, so that its children end with it.
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                            text=True, env=environment, start_new_session=True)
        self.answers = queue.Queue()
        threading.Thread(target=self.read, args=[self.process.stdout, self.answers], daemon=True).start()

    def another(self):
        """A second process of the same client."""
        return Client(*self.made)

    def read(self, output, answers):
        for line in output:
            told = json.loads(line)
            if "message" in told:
                self.sessions[told["session"]].take(told["message"])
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


class Session:
    """One connection of a client, and what has arrived in it."""

    def __init__(self, client, door, login, id, filters=(), qos=0, clean=True, will=None):
        self.client, self.name = client, f"{id} {time.monotonic_ns()}"
        self.arrived, self.messages = threading.Condition(), []
        client.sessions[self.name] = self
        will = will and {**will, "payload": will["payload"].hex()}
        answer = client.ask(self.name, "open", **door, **login, id=id, filters=list(filters), qos=qos, clean=clean,
                            will=will)
        self.code, self.present, self.granted = answer["code"], answer["present"], answer["granted"]

    def take(self, message):
        payload = bytes.fromhex(message["payload"])
        with self.arrived:
            self.messages.append((message["topic"], payload, message["qos"], message["retain"]))
            self.arrived.notify_all()

    def publish(self, topic, payload, qos=0, retain=False):
        self.client.ask(self.name, "publish", topic=topic, payload=payload.hex(), qos=qos, retain=retain)

    def expect(self, *wanted):
        """The next messages, each (topic, payload, QoS, retained); their order counts within a topic only."""
        with self.arrived:
            self.arrived.wait_for(lambda: len(self.messages) >= len(wanted), MESSAGE_SECONDS)
            got, self.messages = self.messages[:len(wanted)], self.messages[len(wanted):]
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
