"""What make_data.py stores from feature level 9 on: the part `format_5` of a manifest, which check_format5.py compares.

It extends make_format4.py, and is made in the same two halves. Each node writes a snapshot 45 s after a stream is deleted or
has dropped messages of a short age, so the second half does that only at its very end."""

import base64
import glob
import os
import shutil
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from check_data import Subject, mark
from check_format3 import V1, client_path
from check_format4 import apply, counts, read_data_groups, serve_logins, write
from check_format5 import (
    Json,
    ended_replay,
    micros,
    read_attention,
    read_last_backup,
    read_messages,
    read_replay,
    read_stream,
    subscribe_to,
)
from make_format3 import BAD_LOGIN, BROKERS, DEVICES, DISABLED, LONG, PROPERTIES, REGISTRIES, SOON, jwt, jwt_key, wait
from make_format4 import KEYS, PARTITIONED, Format4

# Five full streams reach the limit of their broker, and 2,100 messages fill half of a queue.
SETTINGS = {"MAINSTAY_LIMITS_SPACE_SPOOL_BYTES": "8388608", "MAINSTAY_LIMITS_SESSION_QUEUE_MESSAGES": "4000"}
MIB, YEARS = 1 << 20, "315360000s"

DEFERRING = """folder = "{folder}"

[[broker]]
name = "deferring-{h}"
prune = true
labels = {{ {labels} }}

[[broker.user]]
name = "owner"
password = "Password-of-owner"

[[broker.integration]]
name = "limited"
mqtt_topics = ["large/#"]
target.webhook = {{ url = "{url}/limited" }}
delivery = {{ backlog_bytes = "{size}", batch_size = 10, batch_cutoff = "100ms" }}

[[broker.stream]]
name = "smaller"
mqtt_topics = ["large/#"]
max_age = "3650d"
max_bytes = "{size}"

[[broker.stream]]
name = "shorter"
mqtt_topics = ["jobs/#"]
max_age = "{age}"
"""
LISTED_AGAIN = """
[[broker.user]]
name = "returns"
password = "Password-of-returns"

[[broker.user]]
name = "disabled"
password = "Password-of-disabled"
"""
PRUNED = """
[[broker.user]]
name = "pruned"
password = "Password-of-pruned"
roles = ["in-use"]

[[broker.role]]
name = "in-use"
rules = ["allow read jobs/#"]

[[broker.integration]]
name = "pruned"
mqtt_topics = ["jobs/#"]
target.webhook = {{ url = "{url}/pruned" }}
delivery = {{ batch_cutoff = "100ms" }}

[[broker.stream]]
name = "pruned"
mqtt_topics = ["jobs/#"]
max_age = "3650d"
"""
TRACKED = """
[[broker]]
name = "tracked"
labels = {{ by = "file" }}
prune = true

[[broker.route]]
server_name = "tracked.example.org"

[[broker.role]]
name = "edited"
rules = ["allow publish by-file/#"]

[[broker.user]]
name = "edited"
password = "Password-by-file"
roles = ["edited"]

[[broker.user]]
name = "deleted"
password = "Password-of-deleted"

[[broker.user]]
name = "disabled"
password = "Password-of-disabled"

[[broker.issuer]]
name = "deleted"
jwt.issuer = "https://tracked.example.org"
jwt.keys = [{{ id = "tracked", secret = "dGhlIEhNQUMgc2VjcmV0IG9mIGEgdHJhY2tlZCBpc3N1ZXI=" }}]

[[broker.integration]]
name = "edited"
description = "by file"
mqtt_topics = ["unused/#"]
target.webhook = {{ url = "{url}" }}

[[broker.stream]]
name = "edited"
description = "by file"
mqtt_topics = ["unused/#"]

[[stream_connection]]
database = "/ru-central1/b1g/tracked"
kafka = {{ bootstrap_servers = ["127.0.0.1:{kafka}"] }}
"""


def large(name: str, n: int, size: int = 24_000) -> bytes:
    return f"{name} {n} ".encode().ljust(size, b".")


def outcome(what: str, path: str, keys: Sequence[str] = (), value: Any = None, calls: Sequence[Any] = ()) -> Json:
    return {
        "what": what,
        "path": path if path.startswith(BROKERS) else V1 + path,
        "keys": list(keys),
        "value": value,
        "calls": list(calls),
    }


class Format5(Format4):
    def __init__(self, cluster: Subject, make: Any, killed: bool, data_groups: int) -> None:
        super().__init__(cluster, make, killed, data_groups)
        # By the path of a stream: (topic, payload, QoS, properties) of each message that it has recorded.
        self.sent: dict[str, list[Any]] = {}
        self.earlier: Json | None = None
        self.last_deleted: list[Json] = []
        self.fifth: Json = {
            "attention": {"file_change_deferred": []},
            **{key: [] for key in "streams deleted running new_replays grants wills deferred".split()},
        }

    # -------------------------------------------------------------- tools
    def stream(self, space: str, name: str, topics: list[str], login: Json, probe: str | None = None, **settings: Any) -> Json:
        self.call("POST", f"/spaces/{space}/streams", {"name": name, "mqttTopics": topics, "maxAge": YEARS, **settings})
        return self.listed(space, name, login, probe)

    def listed(self, space: str, name: str, login: Json, probe: str | None = None) -> Json:
        """`login` reads it over MQTT, and publishes to `probe`."""
        stream: Json = {"path": f"/spaces/{space}/streams/{name}", "login": login, "probe": probe}
        self.fifth["streams"].append(stream)
        self.sent[stream["path"]] = []
        return stream

    def delete(self, stream: Json) -> None:
        self.call("DELETE", stream["path"])
        self.fifth["streams"].remove(stream)

    def arrive(self, streams: list[Json], messages: list[Any], publish: Callable[[], object]) -> None:
        """`publish` adds the (topic, payload, QoS, properties) to each of the streams."""
        ends = [read_stream(self.cluster, stream["path"])["nextOffset"] + len(messages) for stream in streams]
        publish()
        for stream, end in zip(streams, ends, strict=True):
            wait(
                f"{stream['path']} has the messages",
                lambda stream=stream, end=end: read_stream(self.cluster, stream["path"])["nextOffset"] >= end,
            )
            self.sent[stream["path"]] += messages

    def record(self, streams: list[Json], login: Json, messages: list[Any], client: str = "feeder") -> None:
        """One client publishes (topic, payload, properties) each at QoS 1."""
        self.arrive(
            streams,
            [(topic, payload, 1, properties) for topic, payload, properties in messages],
            lambda: self.send(login, [(topic, payload, 1, False, properties) for topic, payload, properties in messages], client),
        )

    def patch(self, space: str, **fields: Any) -> None:
        status, answer = self.cluster.api("PATCH", f"{BROKERS}/{space}", {"updateMask": ",".join(fields), **fields})
        if status != 200:
            raise RuntimeError(f"PATCH of the broker {space}: {status} {answer}")

    def users_of(self, space: str) -> dict[str, str]:
        return {one.get("name"): one["id"] for one in self.cluster.all(f"{V1}/spaces/{space}/users", "users")}

    def integrations_of(self, space: str) -> dict[str, str]:
        return {one["name"]: one["id"] for one in self.cluster.all(f"{V1}/integrations?brokerId={space}", "integrations")}

    # -------------------------------------------------------------- the two halves
    def restore_first(self) -> None:
        """A single node is restored from its own backup, so that a stream has a jump in its offsets."""
        (space, login), backup = self.create(BROKERS, "earlier"), os.path.join(self.make.work, "earlier.backup")
        self.earlier = self.stream(space, "restored", ["#"], login, "probe")
        self.record([self.earlier], login, [("before", f"before the restore {n}".encode(), PROPERTIES[n % 5]) for n in range(10)])
        self.make.run("backup", "create", backup)
        self.cluster.stop()
        shutil.rmtree(os.path.join(self.cluster.data, "n0"))
        self.make.run("backup", "restore", backup, "--data", os.path.join(self.cluster.data, "n0"), remote=False)
        write(self.cluster.environment["MAINSTAY_APPLY_FILE"], "# A restored cluster applies only a later text.\n")
        self.cluster.start()

    def fill(self, h: int) -> None:
        super().fill(h)
        before = len(self.later)
        for step in (
            self.mixed,
            self.of_devices,
            self.retention,
            self.crowded,
            self.replays,
            self.stuck,
            self.grants,
            self.deferred,
            self.by_hand,
        ):
            step(h)
        for change in self.later[before:] if h else []:  # those of the first half have run in `super().fill`
            change()
        if self.earlier:
            self.record(
                [self.earlier], self.earlier["login"], [("after", f"after the restore {h} {n}".encode(), {}) for n in range(10)]
            )
        self.call("POST", "/backups:confirm", {})
        if h and self.data_groups:
            self.evacuate()

    def evacuate(self) -> None:
        """The last node gives its replica to a node of the other group."""
        self.fifth["evacuated"] = f"n{self.cluster.count - 1}"
        self.make.run("node", "evacuate", self.fifth["evacuated"])
        wait(
            "each group has three replicas again",
            lambda: {(one["state"], one["replicas"]) for one in read_data_groups(self.cluster)["groups"]} == {("available", 3)},
        )
        wait("the evacuated replica is deleted", lambda: not self.files("groups/*")[-1])

    # -------------------------------------------------------------- streams
    def mixed(self, h: int) -> None:
        """Every optional field of a record: properties, expiry, RETAIN, a user, a will, and messages of the API, of a bridge and
        of republishing. A paused integration has the same messages in its backlog."""
        (space, owner), (remote, far) = (
            self.create(BROKERS, f"history-{h}", labels=PARTITIONED),
            self.create(BROKERS, f"remote-{h}"),
        )
        stream = self.stream(space, f"mixed-{h}", ["mixed/#", "unused/+"], owner, "mixed/probe", description="история")
        hook = self.hook(f"recorded-{h}", space, "PLAIN", ["mixed/#"])
        copies = self.integration(
            f"copies-{h}",
            space,
            {"republish": {}},
            mqttTopics=["mixed/#"],
            transform='select(.topic == "mixed/hot") | .topic = "mixed/copied"',
        )
        bridge = self.integration(
            f"uplink-{h}",
            space,
            {
                "mqtt": {
                    "url": f"mqtt://127.0.0.1:{self.cluster.port(0, 'mqtt')}",
                    "username": remote,
                    "password": far["password"],
                    "inboundTopics": ["mixed/in/#"],
                }
            },
            mqttTopics=["mixed/in/#"],
        )
        wait(
            "the bridge has subscribed",
            lambda: self.call("GET", f"/spaces/{remote}/subscribers?topic=mixed/in/x").get("subscribers"),
        )
        user = self.user(f"историк-{h}", space, roles=["readwrite"])[1]

        def publish(first: int) -> None:
            for n in range(first, first + 12):
                client, topic, payload, properties = (
                    self.connect(user if n % 2 else owner, f"writer-{n % 4}"),
                    f"mixed/{n % 4}",
                    b"" if n % 12 == 5 else f"mixed-{h} {n}".encode(),
                    PROPERTIES[n % 5],
                )
                send = partial(client.publish if n % 3 else client.begin, topic, payload, n % 3, n % 4 == 0, **properties)
                self.arrive([stream], [(topic, payload, n % 3, properties)], send)
                client.disconnect()
            self.record(
                [stream], owner, [("mixed/binary", bytes(range(256)), PROPERTIES[2]), ("mixed/in/local", b"to the remote", {})]
            )
            self.arrive(
                [stream],
                [("mixed/will", b"gone", 2, PROPERTIES[0])],
                lambda: self.connect(user, "dying", will=("mixed/will", b"gone", 2, True, PROPERTIES[0])).disconnect(4),
            )
            for n in range(4):
                body = {"topic": f"mixed/api/{n}", "payload": base64.b64encode(f"by the API {first}".encode()).decode(), "qos": 1}
                self.arrive(
                    [stream],
                    [(body["topic"], f"by the API {first}".encode(), 1, {})],
                    partial(self.call, "POST", f"/spaces/{space}/messages:publish", body),
                )
            self.arrive(
                [stream],
                [("mixed/in/x", b"fetched", 1, PROPERTIES[2])],
                lambda: self.send(far, [("mixed/in/x", b"fetched", 1, False, PROPERTIES[2])]),
            )
            self.arrive(
                [stream],
                [(topic, b"31", 1, {}) for topic in ("mixed/hot", "mixed/copied")],
                lambda: self.send(user, [("mixed/hot", b"31", 1, False, {})]),
            )

        publish(0)

        def go_on() -> None:
            if not h:
                publish(12)
            topics = [message[0] for message in self.sent[stream["path"]]]
            self.wait_for(hook["id"], backlogMessages=len(topics))
            self.keep(hook, lambda unit: f"{unit.get('client_id')} {unit['topic']}", self.look(hook, len(topics)))
            about = {"name": f"mixed-{h}", "path": stream["path"], "space": space, "probe": stream["probe"]}
            for name, made, copied in (
                ("uplink", bridge, topics.count("mixed/in/local")),
                ("copies", copies, len(topics) - topics.count("mixed/copied")),
            ):
                self.wait_for(made, backlogMessages=0)
                self.call("POST", f"/integrations/{made}:pause", {})
                self.fifth["new_replays"].append({"name": f"{name}-{h}", "id": made, "stream": about, "copied": copied})
            self.fifth["new_replays"].append(
                {"name": hook["name"], "id": hook["id"], "stream": about, "copied": len(topics), "hook": hook}
            )

        self.after_snapshot(go_on)

    def of_devices(self, h: int) -> None:
        """Events, state, a will and presence in a registry."""
        registry, back_end = self.create(REGISTRIES, f"recorded-{h}")
        device, login = self.create(DEVICES, f"recorded-device-{h}", registryId=registry)
        stream = self.stream(registry, f"devices-{h}", ["$devices/+/events/#", "$devices/+/state", "$presence/#"], back_end)
        client = self.connect(login, "recorded", will=("$me/device/events/will", b"gone", 1, False, {}))
        client.publish("$me/device/events/x", b"event", **PROPERTIES[0])
        client.publish("$me/device/state", b"state")
        client.disconnect(4)
        wait(
            "the will and two changes of presence are recorded",
            lambda: read_stream(self.cluster, stream["path"])["messages"] == 5,
        )
        self.sent[stream["path"]] = [
            (f"$devices/{device}/{topic}", payload, 1, properties)
            for topic, payload, properties in (
                ("events/x", b"event", PROPERTIES[0]),
                ("state", b"state", {}),
                ("events/will", b"gone", {}),
            )
        ]

    def retention(self, h: int) -> None:
        """First offsets above 0: by size, by age, and after a stream of the same name.
        The first has chunks, and blocks after them."""
        space, login = self.create(BROKERS, f"retention-{h}")

        def add(name: str, **settings: Any) -> Json:
            return self.stream(space, f"{name}-{h}", [f"{name}/#"], login, f"{name}/probe", **settings)

        def small(stream: Json, count: int) -> None:
            self.record(
                [stream],
                login,
                [(stream["probe"].replace("probe", "x"), f"small {n}".encode(), PROPERTIES[n % 5]) for n in range(count)],
            )

        trimmed = add("trimmed", maxBytes=MIB)

        def grow(first: int, count: int) -> None:
            for at in range(first, first + count, 10):
                self.record(
                    [trimmed],
                    login,
                    [(f"trimmed/{n % 2}", large(f"trimmed-{h}", n), PROPERTIES[n % 5]) for n in range(at, at + 10)],
                )
            small(trimmed, 5)

        grow(0, 60)
        if h:
            return
        self.after_snapshot(lambda: grow(60, 20))

        aged = [add(name, maxAge="1s") for name in ("expired", "emptied")]
        for stream in aged:
            small(stream, 12)
        for stream in aged:
            wait("the messages expire", lambda stream=stream: not read_stream(self.cluster, stream["path"])["messages"])
            self.call("PATCH", stream["path"], {"maxAge": YEARS, "description": "changed"})
        small(aged[0], 3)
        add("unused")
        for name in ("again", "gone", "gone-later"):
            stream = add(name)
            small(stream, len(name) + h)
            following = read_stream(self.cluster, stream["path"])["nextOffset"]
            if name == "gone-later":
                self.last_deleted.append(stream)
            else:
                self.delete(stream)
            if name == "again":
                small(add(name), 3)
            else:
                self.fifth["deleted"].append({"space": space, "name": f"{name}-{h}", "next_offset": following})

    def crowded(self, h: int) -> None:
        """The limit of their broker shortens five streams, in both halves."""
        if not h:
            space, login = self.create(BROKERS, "crowded")
            self.crowd = [self.stream(space, f"crowded-{at}", ["#"], login) for at in range(5)]
        for n in range(32, 36) if h else range(32):
            self.record(self.crowd, self.crowd[0]["login"], [("x", large("crowded", n, 60_000), {})])

    # -------------------------------------------------------------- replays
    def replays(self, h: int) -> None:
        """One in each state, into paused integrations.
        The running one begins among dropped messages, and has a filter and a time as its end."""
        space, login = self.create(BROKERS, f"replays-{h}", labels=PARTITIONED)
        stream, doomed = (self.stream(space, f"{name}-{h}", ["bulk/#"], login) for name in ("bulk", "doomed"))
        running = self.hook(f"running-{h}", space, "TRIGGER", ["bulk/#"])
        live: dict[str, Json] = {}
        self.new["webhooks"].remove(running)
        for first in range(0, 4 * 3 * KEYS, 3 * KEYS):
            for key in range(KEYS):
                messages = [
                    (f"bulk/{key}/taken", large(f"bulk-{h}", n), PROPERTIES[n % 5])
                    for n in range(first + 3 * key, first + 3 * key + 3)
                ]
                self.record(
                    [stream, doomed],
                    login,
                    [*messages, (f"bulk/{key}/other", f"other {first} {key}".encode(), {})],
                    f"feeder-{key}",
                )
            total = len(self.sent[stream["path"]])
            live.update(
                (unit["payload"], unit)
                for unit in self.run(
                    running, lambda batch: 200, lambda _, total=total: counts(self.cluster, running["id"])["delivered"] == total
                )
            )
        rows = read_messages(self.cluster, stream["path"])[0]

        def start(hook: Json, source: Json, **more: Any) -> Json:
            """Waits until it has ended, or copies no more."""
            self.call("POST", source["path"] + "/replays", {"integrationId": hook["id"], "from": "earliest", **more})
            wait(f"the replay into {hook['name']} begins", lambda: read_replay(self.cluster, hook["id"])["copied"])
            seen: Json = {}
            while seen != (seen := read_replay(self.cluster, hook["id"])) and seen["state"] == "RUNNING":
                time.sleep(2.5)
            self.wait_for(hook["id"], backlogMessages=seen["copied"])
            return seen

        until = rows[-8][1]
        replay = start(running, stream, filter="bulk/+/taken", until=until, **{"from": "offset:0"})
        wanted = [live[payload] for _, at, topic, payload, _ in rows if topic.endswith("/taken") and micros(at) < micros(until)]
        if replay["state"] != "RUNNING" or not replay["missed"]:
            raise RuntimeError(f"the replay into {running['name']} has ended, or has missed nothing: {replay}")
        self.keep(running, lambda unit: unit["mqtt_topic"], wanted)
        self.fifth["running"].append(
            {
                "hook": running,
                "replay": replay,
                "end": {"state": "DONE", "copied": len(wanted), "missed": replay["missed"], "total": replay["total"]},
            }
        )

        for state, source, more, end in (
            ("DONE", stream, {"until": f"offset:{rows[9][0]}"}, lambda hook: None),
            ("CANCELLED", stream, {}, lambda hook: self.call("DELETE", f"/integrations/{hook['id']}/replay")),
            ("STREAM_DELETED", doomed, {}, lambda hook: self.delete(doomed)),
        )[: 3 - h]:
            hook, kept = (
                self.hook(f"{state.lower().replace('_', '-')}-{h}", space, "TRIGGER", ["bulk/#"]),
                read_messages(self.cluster, source["path"])[0],
            )
            start(hook, source, **more)
            end(hook)
            replay = ended_replay(self.cluster, hook["id"])
            if replay["state"] != state:
                raise RuntimeError(f"the replay into {hook['name']} is {replay}")
            self.wait_for(hook["id"], backlogMessages=replay["copied"])
            self.keep(
                hook,
                lambda unit: unit["mqtt_topic"],
                [{key: live[row[3]][key] for key in ("payload", "time", "mqtt_topic")} for row in kept[: replay["copied"]]],
            )

    def stuck(self, h: int) -> None:
        """The label changes while one key fails.
        With data groups, the former partition has reported that key, so that the others pass it."""
        space, login = self.create(BROKERS, f"stuck-{h}", labels={"mainstay-spools": "partitioned" if h else "replicated"})
        hook, waiting = self.hook(f"stuck-{h}", space, "TRIGGER", ["steps/+"]), []
        for first in (0, 2 * KEYS):
            if first:
                before = read_data_groups(self.cluster)["repartitioning"]
                self.patch(space, labels={"mainstay-spools": "replicated" if h else "partitioned"})
                wait(
                    f"{hook['name']} has switched",
                    lambda before=before: (
                        not self.data_groups
                        or sum("former partitions" in text for text in self.cluster.status()["under_way"]) > before
                    ),
                )
            messages: list[Any] = [
                (n % KEYS, f"steps/{n % KEYS}", f"stuck-{h} {n}".encode(), {}) for n in range(first, first + 2 * KEYS)
            ]
            self.spread(login, messages, False)
            waiting += [{"payload": mark(payload), "mqtt_topic": topic} for key, topic, payload, _ in messages if not key]
            want = {"backlogMessages": len(waiting), "delivered": first + 2 * KEYS - len(waiting)}
            self.run(
                hook,
                lambda batch: 503 if any(unit["mqtt_topic"] == "steps/0" for unit in batch) else 200,
                lambda _, want=want: want.items() <= counts(self.cluster, hook["id"]).items(),
            )
        self.keep(hook, lambda unit: unit["mqtt_topic"], waiting)

    # -------------------------------------------------------------- access
    def grants(self, h: int) -> None:
        """Offline sessions of one user have different rules and attributes, from a login service and from JWTs."""
        (space, owner), key = self.create(BROKERS, f"granting-{h}"), os.urandom(32)
        service: Json = {"path": f"/grants/{h}", "form": False, "names": ("username", "password")}

        def rule(permission: str, action: str, topic: str, **more: Any) -> Json:
            return {"permission": permission, "action": action, "topic": topic, **more}

        self.role(space, "by-site", "allow publish sites/${attr.site}/#")
        common = {"createLimit": 10, "roles": ["by-site"]}
        self.call("POST", f"/spaces/{space}/issuers/service", {"spec": {**common, "http": {"url": self.url(service["path"])}}})
        self.call(
            "POST",
            f"/spaces/{space}/issuers/tokens",
            {
                "spec": {
                    **common,
                    "attributeFields": {"site": "site"},
                    "jwt": {"aclClaim": "acl", "keys": [jwt_key("grants", key)]},
                }
            },
        )
        for name in ("by-service", "by-token"):
            for client, site, other in ((f"phone-{h}", "north", "south"), (f"tablet-{h}", "south", "north")):
                acl = [
                    rule("deny", "subscribe", f"inbox/{site}/secret"),
                    rule("allow", "subscribe", f"inbox/{site}/#"),
                    rule("deny", "publish", "wills/#", qos=[0, 2]),
                    rule("deny", "publish", "wills/#", retain=False),
                    rule("allow", "publish", "wills/${username}/${clientid}", qos=[1], retain=True),
                ]
                login = {
                    "user": f"{space}/{name}",
                    "password": jwt("grants", key, sub=name, site=site, acl=acl)
                    if name == "by-token"
                    else f"password of {client}",
                }
                serve_logins(
                    self.targets,
                    service,
                    {f"{name}:{login['password']}": {"result": "allow", "client_attrs": {"site": site}, "acl": acl}},
                )
                will = (f"wills/{name}/{client}", b"gone", 1, True, {"delay": LONG})
                connection = self.connect(login, client, clean=False, session_expiry=LONG + 1_000_000, will=will)
                if connection.subscribe(f"inbox/{site}/#", 1) != 1:
                    raise RuntimeError(f"{client} of {name} cannot subscribe")
                connection.drop()
                user = self.users_of(space)[name]
                wait(
                    f"{client} is offline",
                    lambda user=user, client=client: (
                        self.call("GET", client_path(user, client))["client"].get("state") == "OFFLINE"
                    ),
                )
                access = [
                    ["READ", f"inbox/{site}/x", True],
                    ["READ", f"inbox/{site}/secret", False],
                    ["READ", f"inbox/{other}/x", False],
                    ["PUBLISH", f"sites/{site}/x", True],
                    ["PUBLISH", f"sites/{other}/x", False],
                ]
                self.fifth["grants"].append({"user": user, "client": client, "access": access})
                self.fifth["wills"].append(
                    {"user": user, "client": client, "watcher": owner, "message": self.row(will[0], 1, will[1], retain=True)}
                )
            # From feature level 10, a user keeps what its last login was granted.
            access = [["READ", f"inbox/{site}/x", self.cluster.status()["feature_level"] >= 10]]
            self.fifth["grants"].append({"user": user, "client": "unknown", "access": access})

    # -------------------------------------------------------------- files
    def deferred(self, h: int) -> None:
        """A second file asks for each change that must wait for messages."""
        name, path = f"deferring-{h}", f"/hooks/deferring-{h}"

        def text(template: str, **more: Any) -> str:
            return template.format(h=h, folder=self.folder, url=self.url(path), **more)

        apply(
            self.cluster, text(DEFERRING + LISTED_AGAIN + PRUNED, labels='mainstay-full-queue = "hold"', size="2MiB", age="3650d")
        )
        space = self.broker_named(name)
        users, integrations = self.users_of(space), self.integrations_of(space)

        def login(user: str) -> Json:
            return {"user": f"{space}/{user}", "password": f"Password-of-{user}"}

        for made in integrations.values():
            self.call("POST", f"/integrations/{made}:pause", {})
        for user in users:
            client = self.connect(login(user), user, clean=False, session_expiry=LONG)
            client.subscribe("many/#" if user == "owner" else "jobs/#", 1)
            client.disconnect()
        jobs = [("jobs/x", f"deferred-{h} {n}".encode(), PROPERTIES[n]) for n in range(5)]
        big: list[Any] = [("large/x", large(name, n, 60_000), {}) for n in range(22)]
        streams = {stream: self.listed(space, stream, login("owner")) for stream in ("pruned", "shorter", "smaller")}
        self.record([streams["pruned"], streams["shorter"]], login("owner"), jobs)
        self.record([streams["smaller"]], login("owner"), big)
        self.send(login("owner"), [("many/x", b"x", 1, False, {})] * 2100)
        self.call("PATCH", f"/users/{users['disabled']}", {"updateMask": "disabled", "user": {"disabled": True}})
        apply(self.cluster, text(DEFERRING, labels="", size="1MiB", age="30s"))

        for user in ("pruned", "returns", "disabled"):
            self.expect(f"user {user} of {name}, whose pruning is deferred", login(user), DISABLED)
        self.fifth["attention"]["file_change_deferred"] += [
            [name],
            *(
                [f"{name}/{own}"]
                for own in ("pruned", "returns", "disabled", "in-use", "pruned", "limited", "pruned", "shorter", "smaller")
            ),
        ]

        def end_session(user: str) -> list[Any]:
            return ["POST", f"/clients/{users[user]}:deleteSession", {"clientId": user}]

        def resume(own: str) -> list[Any]:
            return ["POST", f"/integrations/{integrations[own]}:resume", {}]

        def expire(own: str) -> list[Any]:
            return ["PATCH", streams[own]["path"], {"maxAge": "1s"}]

        self.fifth["deferred"].append(
            {
                "name": name,
                "stays": [f"{name}/shorter"],
                "listed_again": f'folder = "{self.folder}"\n\n[[broker]]\nname = "{name}"\n' + LISTED_AGAIN,
                "hooks": [
                    {"path": f"{path}/{own}", "backlog": [mark(message[1]) for message in messages]}
                    for own, messages in (("pruned", jobs), ("limited", big))
                ],
                "outcomes": [
                    outcome(
                        f"{name}: the pruned user, without its session",
                        f"/users/{users['pruned']}",
                        calls=[end_session("pruned")],
                    ),
                    outcome(f"{name}: the pruned role, without its user", f"/spaces/{space}/roles/in-use"),
                    outcome(
                        f"{name}: the pruned integration, after its backlog",
                        f"/integrations/{integrations['pruned']}",
                        calls=[resume("pruned")],
                    ),
                    outcome(
                        f"{name}: the backlog limit, after the backlog",
                        f"/integrations/{integrations['limited']}",
                        ("delivery", "backlogBytes"),
                        str(MIB),
                        [resume("limited")],
                    ),
                    outcome(
                        f"{name}: the pruned stream, without its messages", streams["pruned"]["path"], calls=[expire("pruned")]
                    ),
                    outcome(
                        f"{name}: the size of a stream, without its messages",
                        streams["smaller"]["path"],
                        ["maxBytes"],
                        str(MIB),
                        [expire("smaller")],
                    ),
                    outcome(
                        f"{name}: the label that holds publishers, without the queue",
                        f"{BROKERS}/{space}",
                        ("labels", "mainstay-full-queue"),
                        None,
                        [end_session("owner")],
                    ),
                ],
                "logins": self.expect_later(
                    (f"user disabled of {name}, which was disabled before and is listed again", login("disabled"), DISABLED)
                ),
                "session": {
                    "login": login("returns"),
                    "client": "returns",
                    "messages": [self.row(topic, 1, payload, properties) for topic, payload, properties in jobs],
                },
            }
        )

    def watched_text(self, version: int) -> str:
        text: str = super().watched_text(version)
        return text + TRACKED.format(url=self.url("/hooks/tracked"), kafka=self.targets.ports["kafka"])

    def by_hand(self, h: int) -> None:
        """Edits of what the watched file manages.
        Its second version undoes those of the first half; the version that the check writes undoes the others."""
        wait(
            "the watched file is applied",
            lambda: (
                self.cluster.api(
                    "POST", V1 + "/fleet:apply", {"content": self.watched_text(h), "dryRun": True, "checkWatched": True}
                )[0]
                == 200
            ),
        )
        space = self.broker_named("tracked")
        users, integration, own = (
            self.users_of(space),
            f"/integrations/{self.integrations_of(space)['edited']}",
            f"/spaces/{space}",
        )
        self.patch(space, labels={"by": "hand"})
        self.role(space, "edited", "allow publish by-hand/#")
        self.call(
            "PATCH",
            f"/users/{users['edited']}",
            {"updateMask": "passwords", "user": {"passwords": [{"text": "Password-by-hand"}]}},
        )
        self.call("PATCH", f"/users/{users['disabled']}", {"updateMask": "disabled", "user": {"disabled": True}})
        self.call("DELETE", f"/users/{users['deleted']}")
        self.call("DELETE", f"{own}/issuers/deleted")
        self.call("POST", "/routes:delete", {"serverName": "tracked.example.org"})
        self.call("PATCH", integration, {"description": "by hand"})
        self.call("PATCH", f"{own}/streams/edited", {"description": "by hand"})
        added = self.user(f"by-hand-{h}", space)[1]
        wait("nine edits are listed", lambda: len(read_attention(self.cluster, "file_difference")) == 9)
        if not h:
            return

        def login(user: str, password: str) -> Json:
            return {"user": f"{space}/{user}", "password": f"Password-{password}"}

        self.expect(
            "the user with a password by hand", login("edited", "by-hand"), publishes={"by-hand/x": True, "by-file/x": False}
        )
        self.expect("that user with the password of the watched file", login("edited", "by-file"), BAD_LOGIN)
        self.expect("the user that was added by hand", added)
        self.fifth["tracked"] = {
            "outcomes": [
                outcome("the label after the next watched file", f"{BROKERS}/{space}", ("labels", "by"), "file"),
                outcome("the issuer after the next watched file", f"{own}/issuers/deleted", ["name"], "deleted"),
                *(
                    outcome(f"{path} after the next watched file", path, ["description"], "by file")
                    for path in (integration, f"{own}/streams/edited")
                ),
            ],
            "logins": self.expect_later(
                (
                    "the user with the file's password and route again",
                    {"server_name": "tracked.example.org", "user": "edited", "password": "Password-by-file"},
                    0,
                    {"by-hand/x": False, "by-file/x": True},
                ),
                ("the user that was deleted by hand", login("deleted", "of-deleted")),
                ("the user that was added by hand, and pruned", added, BAD_LOGIN),
                ("the user that was disabled by hand", login("disabled", "of-disabled"), DISABLED),
            ),
        }

    # -------------------------------------------------------------- the end
    def views(self) -> list[Any]:
        """check_format5.py compares the progress of running replays."""
        running = [f"/integrations/{one['hook']['id']}/status" for one in self.fifth["running"]]
        return [
            (path, field, keys, [*without, "replay", "backlogMessages"] if path in running else without)
            for path, field, keys, without in super().views()
        ]

    def describe(self, stream: Json) -> None:
        """Verifies that the stream has the last messages sent, and takes their offsets, times and publishers from the node."""
        stream["shown"] = read_stream(self.cluster, stream["path"])
        rows, stream["missed"] = read_messages(self.cluster, stream["path"], "offset:0")
        published = [row for row in rows if not row[2].startswith("$presence/")]
        read = {row[0]: row for row in subscribe_to(self.cluster, stream, len(published))}
        sent = self.sent[stream["path"]]
        want = [
            [
                topic,
                mark(payload),
                qos,
                {"qos": min(qos, 1), **{key: value for key, value in properties.items() if key != "expiry"}},
            ]
            for topic, payload, qos, properties in sent[len(sent) - len(published) :]
        ]
        got = [[topic, payload, rest.get("qos", 0), read[offset][4]] for offset, _, topic, payload, rest in published]
        if got != want or len(rows) != stream["shown"]["messages"]:
            difference = next((pair for pair in zip(got, want, strict=False) if pair[0] != pair[1]), len(got))
            raise RuntimeError(f"{stream['path']} has other messages than were sent: {difference}")
        stream["messages"] = [
            [*row[:4], self.shape(row[4]), self.shape(read[row[0]][4]) if row[0] in read else None] for row in rows
        ]

    def finish(self, broker: str, login: Json) -> Any:
        for stream in self.fifth["streams"]:
            self.describe(stream)
        for kind in ("file_difference", "replay_incomplete", "stream_shortened"):
            self.fifth["attention"][kind] = read_attention(self.cluster, kind)
        if not all(self.fifth["attention"].values()):
            raise RuntimeError(f"a kind of attention item is missing: {self.fifth['attention']}")
        self.fifth["backup_before"] = self.fifth["last_backup"] = read_last_backup(self.cluster)
        part = super().finish(broker, login)
        due = self.stream(self.plant, "due", ["expires/#"], self.owner, maxAge=f"{SOON}s")
        self.record([due], self.owner, [("expires/x", large("due", n), {}) for n in range(8)])
        self.fifth["due"] = {"path": self.fifth["streams"].pop()["path"], "messages": 8}
        if self.killed:
            self.stream(broker, "at-the-kill", ["kill/#"], login)
            path = self.fifth["streams"].pop()["path"]
            self.fifth["killed"] = {"path": path, "first": read_stream(self.cluster, path)["nextOffset"]}
        for stream in self.last_deleted:
            self.delete(stream)
        return part

    def after_backup(self) -> None:
        wait("the backup is recorded", lambda: read_last_backup(self.cluster) != self.fifth["backup_before"])
        self.fifth["last_backup"] = read_last_backup(self.cluster)

    def after_kill(self, messages: list[Any]) -> None:
        super().after_kill(messages)
        self.fifth["killed"]["messages"] = messages

    def verify_halves(self, folder: str, names: Sequence[str]) -> None:
        snapshot, log = (
            b"".join(open(path, "rb").read() for path in glob.glob(os.path.join(folder, files)))
            for files in ("snapshots/*.snapshot", "log/*.segment")
        )
        for name in names:
            if f"{name}0".encode() not in snapshot or f"{name}1".encode() not in log or f"{name}1".encode() in snapshot:
                raise RuntimeError(f"{folder}: {name}0 is not in the snapshot, or {name}1 is not in the log alone")

    def verify(self) -> None:
        """As for format 4."""
        super().verify()
        for folder in self.halved():
            self.verify_halves(folder, ["mixed-", "trimmed-", "doomed-", "tablet-", "deferring-", "by-hand-"])
