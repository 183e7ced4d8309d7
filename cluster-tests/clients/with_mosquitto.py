"""mosquitto_sub and mosquitto_pub behind the line protocol: a process for a subscriber, and one for each message.

A session is mosquitto_sub's; what is published in it comes from mosquitto_pub with the same login and an ID of its own.
"""

import queue
import re
import subprocess
import threading

from lines import ANSWER_SECONDS, serve

# What mosquitto_sub prints of a message: QoS, retained, payload in hex, topic, and the properties.
FORMAT = "\t".join(["message", "%q", "%r", "%x", "%t", "%F", "%E", "%C", "%R", "%D", "%P", "%S"])
VERSIONS = {3: "mqttv31", 4: "mqttv311", 5: "mqttv5"}
# The protocol's names of properties, and those of the option -D.
NAMES = {
    "payload_format": "payload-format-indicator", "expiry": "message-expiry-interval", "content_type": "content-type",
    "response_topic": "response-topic", "correlation": "correlation-data", "user": "user-property",
    "delay": "will-delay-interval",
}
# It wants a filter even where the session has its own.
NOTHING = "nothing/is/sent/here"


def arguments(packet, properties):
    found = []
    for name, value in properties.items():
        for words in value if name == "user" else [[str(value)]]:
            found += ["-D", packet, NAMES[name], *words]
    return found


def parsed(payload_format, expiry, content_type, response_topic, correlation, user, subscription_id):
    return {
        "payload_format": int(payload_format) if payload_format else None, "expiry": int(expiry) if expiry else None,
        "content_type": content_type or None, "response_topic": response_topic or None, "correlation": correlation or None,
        "user": [pair.split(":") for pair in user.split()], "subscription_ids": [int(one) for one in subscription_id.split()],
    }


class Session:
    def __init__(self, tell):
        self.tell, self.said, self.process = tell, queue.Queue(), None

    def open(self, version, host, port, ca, websocket, username, password, id, clean, will, filters, qos, expiry=None,
             options=None):
        options = options or {}
        self.server = ["-h", host, "-p", str(port), "-u", username, "-P", password] + (["--cafile", ca] if ca else [])
        self.server += ["-V", VERSIONS[version], "-d"]
        # Line by line, also into a pipe.
        command = ["stdbuf", "-oL", "mosquitto_sub", *self.server, *(["-i", id] if id else []), "-q", str(qos), "-F", FORMAT]
        for filter in filters or [NOTHING]:
            command += ["-t", filter]
        if not clean:
            command += ["-c"]
        if expiry is not None:
            command += ["-x", str(expiry)]
        if "id" in options:
            command += ["-D", "subscribe", "subscription-identifier", str(options["id"])]
        if options.get("retain_as_published"):
            command += ["--retain-as-published"]
        if will:
            command += arguments("will", will.get("properties", {}))
            command += ["--will-topic", will["topic"], "--will-payload", will["payload"].decode()]
            command += ["--will-qos", str(will["qos"])] + (["--will-retain"] if will["retain"] else [])
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self.read, args=[self.process.stdout], daemon=True).start()
        self.id, code = self.wait_for(r"Client (.+ received CONNACK \(\d+)\)").split(" received CONNACK (")
        code = int(code)
        granted = [] if code else self.wait_for(r"^Subscribed \(mid: \d+\): ([\d, ]+)").split(", ")
        return {"code": code, "present": None, "granted": [int(one) for one in granted] if filters else [],
                "assigned": None if id else self.id}

    def read(self, output):
        for line in output:
            if line.startswith("message\t"):
                _, qos, retain, payload, topic, *properties = line.rstrip("\n").split("\t")
                self.tell(topic, bytes.fromhex(payload), int(qos), int(retain), **parsed(*properties))
            elif found := re.search(r"Received DISCONNECT \((\d+)\)", line):
                # It would reconnect.
                self.process.kill()
                self.disconnected(int(found[1]))
            else:
                self.said.put(line)

    def wait_for(self, pattern):
        while True:
            if found := re.search(pattern, self.said.get(timeout=ANSWER_SECONDS)):
                return found[1]

    def publish(self, topic, payload, qos, retain, properties=None):
        command = ["mosquitto_pub", *self.server, "-i", f"{self.id}-pub", "-q", str(qos), "-t", topic]
        command += (["-s"] if payload else ["-n"]) + (["-r"] if retain else []) + arguments("publish", properties or {})
        done = subprocess.run(command, input=payload, capture_output=True, timeout=ANSWER_SECONDS)
        # A refusal is also a warning on standard error.
        if (found := re.search(rb"received PUBACK \(Mid: \d+, RC:(\d+)\)", done.stdout)) and int(found[1]) >= 0x80:
            return int(found[1])
        if done.returncode or done.stderr:
            said = done.stderr.decode(errors="replace").strip()
            raise ValueError(f"mosquitto_pub ended with {done.returncode}: {said}")

    def close(self):
        self.process.terminate()
        self.process.wait(ANSWER_SECONDS)


if __name__ == "__main__":
    serve(Session)
