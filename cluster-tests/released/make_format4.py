"""What make_data.py stores from feature level 8 on: the part `format_4` of a manifest, which check_format4.py compares.

It extends make_format3.py, and is made in the same two halves. Registries and brokers with the label
`mainstay-spools=partitioned` have their backlogs in data groups if the cluster has some, and otherwise in the metadata log."""

import glob
import json
import os
from typing import Any

from check_data import mark
from check_format3 import V1, client_path
from check_format4 import OVER_QUOTA, apply, counts, read_data_groups, serve_logins, units, user_names, write, write_secret
from make_format3 import (
    BAD_LOGIN,
    BROKERS,
    DEVICES,
    DISABLED,
    LONG,
    PROPERTIES,
    REGISTRIES,
    Certificate,
    Format3,
    basic,
    jwt,
    rules,
    wait,
)

PARTITIONED, KEYS = {"mainstay-spools": "partitioned"}, 8  # so many publishers, so that each partition gets messages
FIRST = "First-value-of-"  # begins each secret that is replaced before the check

APPLIED = """folder = "{folder}"

[[broker]]
name = "applied-{h}"
labels = {{ site = "north" }}
prune = true

[[broker.route]]
server_name = "applied-{h}.example.org"

[[broker.role]]
name = "kept"
rules = ["allow publish kept/${{username}}"]
max_connections = 5

[[broker.role]]
name = "changed"
rules = ["allow publish {version}/#"]

[[broker.user]]
name = "kept"
password = "${{secret.client-{h}}}"
roles = ["kept", "changed"]

[[broker.user]]
name = "changed"
password = "Password-{version}-{h}"

[[broker.user]]
name = "listed"
roles = ["kept"]

[[broker.integration]]
name = "kept"
mqtt_topics = ["unused/#"]
target.webhook = {{ url = "{url}", bearer_token = "${{secret.applied-token-{h}}}", format = "ARRAY" }}
transform = 'select(.payload.temp > 30)'

[[broker.issuer]]
name = "tokens"
jwt.audience = "app"
jwt.audience_claim = "client_id"
jwt.acl_claim = "acl"
jwt.keys = [{{ id = "file", secret_reference = "${{secret.hmac-{h}}}" }}]
strict_attributes = true
create_limit = 10
"""
ONLY_BEFORE = """roles = ["in-use"]

[[broker.issuer]]
name = "dropped"
jwt.issuer = "https://dropped.example.org"
jwt.keys = [{{ id = "dropped", secret = "dGhlIEhNQUMgc2VjcmV0IG9mIGEgZHJvcHBlZCBpc3N1ZXI=" }}]

[[broker.route]]
server_name = "dropped-{h}.example.org"

[[broker.role]]
name = "dropped"
rules = []

[[broker.role]]
name = "in-use"
rules = ["allow publish in-use/#"]

[[broker.user]]
name = "dropped"
password = "Password-dropped-{h}"

[[broker.integration]]
name = "dropped"
mqtt_topics = ["unused/#"]
target.webhook = {{ url = "{url}" }}

[[broker.integration]]
name = "with-backlog"
mqtt_topics = ["backlog/#"]
target.webhook = {{ url = "{url}" }}
"""
ONLY_AFTER = """
[[broker.user]]
name = "added"
password = "Password-added-{h}"
"""
WATCHED = """folder = "{folder}"

[[broker]]
name = "followed"
prune = true

[[broker.user]]
name = "always"
password = "${{secret.followed}}"

[[broker.user]]
name = "version-{version}"
password = "Password-of-version-{version}"
"""


def padded(name, n):
    """Every third has 12 KB, so that 96 of them fill a chunk in each of two partitions."""
    return f"{name} {n} ".encode().ljust(12_000, b".") if n % 3 == 0 else f"{name} {n}".encode()


def compact(value):
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def grants(topic):
    return [{"permission": "allow", "action": "publish", "topic": topic}]


class Format4(Format3):
    def __init__(self, cluster, make, killed, data_groups):
        super().__init__(cluster, make, killed)
        self.data_groups, self.separate = data_groups, []
        self.new: dict[str, Any] = {
            "secrets": {},
            "old_broker": {"passwords": {}, "asked": []},
            **{key: [] for key in "webhooks republished services suspended limits applied".split()},
        }

    # -------------------------------------------------------------- tools
    def secret(self, name, first=None, later=None):
        """Its reference. The file has one value now, and another during the check."""
        write_secret(self.cluster, name, first or FIRST + name)
        self.new["secrets"][name] = later or f"Second-value-of-{name}"
        return f"${{secret.{name}}}"

    def url(self, path, scheme="http"):
        return f"{scheme}://127.0.0.1:{self.targets.ports[scheme]}{path}"

    def role(self, space, name, *texts, **limits):
        self.call("POST", f"/spaces/{space}/roles/{name}", {"rules": rules(*texts), **({"limits": limits} if limits else {})})

    def broker_named(self, name):
        """One that a file has made."""
        found = [one["id"] for one in self.cluster.all(f"{BROKERS}?folderId={self.folder}", "brokers") if one["name"] == name]
        if found and (found[0], False) not in self.spaces:
            self.spaces.append((found[0], False))
        return found and found[0]

    def backlogs(self):
        return [one["backlog_messages"] for one in read_data_groups(self.cluster)["groups"]]

    def spread(self, logins, messages, must_divide=True):
        """Sends (key, topic, payload, properties) each, with one client for each key. With data groups, each must get some."""
        before = self.backlogs()
        for key in sorted({message[0] for message in messages}):
            login = logins[key] if isinstance(logins, list) else logins
            self.send(
                login,
                [(topic, payload, 1, False, properties) for own, topic, payload, properties in messages if own == key],
                f"feeder-{key}",
            )
        if must_divide:
            wait(
                f"each data group has messages like {messages[0][1]}",
                lambda: all(now > then for now, then in zip(self.backlogs(), before, strict=True)),
            )

    def backlog_of(self, space, name):
        return [
            int(one.get("backlogMessages", 0))
            for one in self.cluster.all(f"{V1}/spaces/{space}/groups", "groups")
            if one["name"] == name
        ]

    def wait_for(self, integration, **want):
        wait(f"{integration} has {want}", lambda: want.items() <= counts(self.cluster, integration).items())

    def expect_later(self, *logins):
        """As `expect`, for logins that follow a step of the check."""
        for login in logins:
            self.expect(*login)
        return [self.part["logins"].pop(-len(logins) + at) for at in range(len(logins))]

    # -------------------------------------------------------------- the two halves
    def fill(self, h):
        if not h:
            wait(
                "the data groups are available",
                lambda: [one["state"] for one in read_data_groups(self.cluster)["groups"]] == ["available"] * self.data_groups,
            )
            self.works, self.foreman = self.create(BROKERS, "works", labels={**PARTITIONED, "mainstay-group-ack-timeout": "10m"})
            self.field, self.collector = self.create(REGISTRIES, "field", labels=PARTITIONED)
            self.probes = [self.create(DEVICES, f"probe-{key}", registryId=self.field) for key in range(KEYS)]
        for step in (
            self.partitioned_groups,
            self.switches,
            self.orders,
            self.plain,
            self.lines,
            self.republish,
            self.other_targets,
            self.suspended,
            self.limits,
            self.reserved,
            self.any_login,
            self.http_logins,
            self.old_broker,
            self.applied,
            self.watched,
        ):
            step(h)
        super().fill(h)

    # -------------------------------------------------------------- groups
    def partitioned_groups(self, h):
        """In the broker, what was acknowledged has gaps, and a will is among the messages.
        In the registry, each device's messages stay in order."""
        devices = [device for device, _ in self.probes]
        for space, login, name, filter, topic, logins, ordered in (
            (self.works, self.foreman, f"tasks-{h}", f"tasks-{h}/+", lambda key: f"tasks-{h}/{key}", self.foreman, False),
            (
                self.field,
                self.collector,
                f"readings-{h}",
                f"$devices/+/events/{h}",
                lambda key: f"$devices/{devices[key]}/events/{h}",
                [login for _, login in self.probes],
                True,
            ),
        ):
            probes = [self.probe(topic(key), 1, [12], logins[key] if ordered else login) for key in (0, 1)]
            member = self.session(
                "members", space, login, name, [(f"$share/{name}/{filter}", 1, 12)], ordered=ordered, probes=probes
            )

            def work(first, count, space=space, member=member, topic=topic, logins=logins, ordered=ordered):
                messages = [
                    (n % KEYS, topic(n % KEYS), padded(member["client"], n), PROPERTIES[n % 5]) for n in range(first, first + 144)
                ]
                self.spread(logins, messages)
                member["messages"] += [
                    self.row(own, 1, payload, properties, identifiers=[12]) for _, own, payload, properties in messages
                ]
                client = self.connect(member["login"], member["client"], clean=False, acknowledge=False, session_expiry=LONG)
                got = client.collect(len(member["messages"]), quiet=0.1)
                numbered = [(int(m.payload.split()[1]), m) for m in got if m.payload != b"gone"]
                done = [m for n, m in numbered if n < count and (ordered or n % 5)]
                for message in done:
                    client.answer(message)
                member["messages"] = [row for row in member["messages"] if row[2] not in {mark(m.payload) for m in done}]
                wait(
                    f"the progress of {member['client']} is stored",
                    lambda: self.backlog_of(space, member["client"]) == [len(member["messages"])],
                )
                client.disconnect()

            work(0, 44)
            if not h:
                self.after_snapshot(lambda work=work: work(144, 100))
            if not ordered:
                self.connect(login, "dying", will=(topic("will"), b"gone", 1, False, PROPERTIES[2])).disconnect(4)
                member["messages"].append(self.row(topic("will"), 1, b"gone", PROPERTIES[2], identifiers=[12]))
                wait(
                    "the will is stored",
                    lambda space=space, name=name, member=member: self.backlog_of(space, name) == [len(member["messages"])],
                )

    def switches(self, h):
        """The label changes while there is a backlog, so the spool has two generations. Each publisher's order must hold."""

        def switched():
            return sum("former partitions" in text for text in self.cluster.status()["under_way"])

        for name, before, after in ((f"split-{h}", "replicated", "partitioned"), (f"joined-{h}", "partitioned", "replicated")):

            def labels(value):
                return {"mainstay-spools": value, "mainstay-group-order": "device"}

            space, login = self.create(BROKERS, name, labels=labels(before))
            member = self.session(
                "members",
                space,
                login,
                name,
                [(f"$share/{name}/steps/+", 1, None)],
                probes=[self.probe("steps/0", 1, None, login)],
            )
            for first, label in ((0, before), (32, after)):
                if first:
                    waiting = switched()
                    status, answer = self.cluster.api(
                        "PATCH", f"{BROKERS}/{space}", {"updateMask": "labels", "labels": labels(label)}
                    )
                    if status != 200:
                        raise RuntimeError(f"labels of {name}: {status} {answer}")
                    wait(f"{name} has switched", lambda waiting=waiting: not self.data_groups or switched() > waiting)
                messages = [(n % KEYS, f"steps/{n % KEYS}", f"{name} {n}".encode(), {}) for n in range(first, first + 32)]
                self.spread(login, messages, label == "partitioned")
                member["messages"] += [self.row(topic, 1, payload) for _, topic, payload, _ in messages]

    def suspended(self, h):
        """By an edit of a role, by disabling, and by a reservation.
        The last member has a clean session, so its group is kept without it."""
        roles, topic = f"/spaces/{self.works}/roles", f"held-{h}/x"

        def set_role(name, *texts):
            return ["POST", f"{roles}/{name}", {"rules": rules(*texts)}]

        def set_disabled(user, value):
            return ["PATCH", f"/users/{user}", {"updateMask": "disabled", "user": {"disabled": value}}]

        edits, members = [], []
        for kind in ("narrowed", "disabled", "excluded", "locked-out"):
            name, filter = f"{kind}-{h}", f"$share/{kind}-{h}/{topic}"
            self.call(*set_role(name, f"allow read held-{h}/#"))
            user, login = self.user(name, self.works, roles=[name])
            edit, undo = {
                "narrowed": (set_role(name, "allow read other/#"), set_role(name, f"allow read held-{h}/#")),
                "excluded": (
                    set_role(f"reserves-{h}", f"allow join {name}"),
                    set_role(name, f"allow read held-{h}/#", f"allow join {name}"),
                ),
            }.get(kind) or (set_disabled(user, True), set_disabled(user, False))
            client = self.connect(
                login,
                name,
                **({"acknowledge": False} if kind == "locked-out" else {"clean": False, "session_expiry": LONG}),
                maximum_packet_size=100_000,
            )
            client.subscribe(filter, 1)
            members.append(
                {"login": login, "client": name, "code": DISABLED if edit[0] == "PATCH" else 0, "undo": undo, "messages": []}
            )
            if kind == "locked-out":
                members[-1]["subscribe"] = filter
            else:
                client.disconnect()
            edits.append(edit)

        def publish(first):
            messages = [(n % KEYS, topic, f"held {n}".encode(), PROPERTIES[n % 5]) for n in range(first, first + 16)]
            self.spread(self.foreman, messages)
            for member in members:
                member["messages"] += [self.row(topic, 1, payload, properties) for _, _, payload, properties in messages]

        publish(0)
        for edit in edits:
            self.call(*edit)
        wait(
            "the clean session has ended",
            lambda: self.cluster.api("GET", V1 + client_path(user, name))[1].get("client", {}).get("state") != "CONNECTED",
        )
        client.drop()
        publish(16)
        self.after_snapshot(lambda: publish(32))
        self.new["suspended"] += members

    def reserved(self, h):
        filter, other = f"$share/reserved-{h}/nothing/#", f"$share/free-{h}/nothing/#"
        self.role(self.works, f"joins-{h}", "allow read nothing/#", f"allow join reserved-{h}")
        for name, spec, reads in (
            ("joiner", {"roles": [f"joins-{h}"]}, (True, True)),
            ("outsider", {"roles": ["readonly"]}, (False, True)),
            ("barred", {"roles": [f"joins-{h}"], "rules": rules(f"deny join free-{h}")}, (True, False)),
        ):
            self.expect(
                f"user {name}-{h}",
                self.user(f"{name}-{h}", self.works, **spec)[1],
                reads=zip((filter, other), reads, strict=True),
            )

    # -------------------------------------------------------------- integrations
    def hook(self, name, space, format, topics, tls=False, **more):
        """Paused; every secret is a reference."""
        path, reference, value = (
            f"/hooks/{name}",
            lambda kind, *values: self.secret(f"{name}.{kind}", *values),
            lambda kind: self.new["secrets"][f"{name}.{kind}"],
        )
        target = {
            "url": self.url(path, "https" if tls else "http"),
            "format": format,
            "signingSecret": reference("signing"),
            "headers": {"x-api-key": reference("header")},
        }
        sends = {"query": "", "signing_secret": value("signing"), "headers": {"x-api-key": value("header")}}
        if tls:
            first, later = Certificate(FIRST + name, self.ca), Certificate(name, self.ca)
            target.update(
                username="hook",
                password=reference("password"),
                tls={
                    "caCertificate": self.ca.pem,
                    "clientCertificate": reference("crt", first.pem, later.pem),
                    "clientKey": reference("key", first.key_pem, later.key_pem),
                },
            )
            sends["client_name"], sends["headers"]["Authorization"] = name, basic("hook", value("password"))
        else:
            target["bearerToken"] = reference("token")
            sends["headers"]["Authorization"] = "Bearer " + value("token")
        made = self.integration(
            name,
            space,
            {"webhook": target},
            True,
            mqttTopics=topics,
            delivery={"batchSize": 500, "batchCutoff": "0.1s", "retryInterval": "0.2s"},
            **more,
        )
        self.new["webhooks"].append(
            {
                "name": name,
                "id": made,
                "path": path,
                "format": format,
                "sends": sends,
                "fields": [],
                "backlog": [],
                "dead_letters": [],
            }
        )
        return self.new["webhooks"][-1]

    def run(self, hook, answer, done):
        """Resumes it until `done` holds for what the target has seen, and returns that. `answer` gives the status for a batch."""
        one, before = f"/integrations/{hook['id']}", len(self.targets.requests)

        def seen():
            return list(
                {
                    json.dumps(unit): unit
                    for request in self.targets.requests[before:]
                    if request.path == hook["path"]
                    for unit in units(hook["format"], request.body)
                }.values()
            )

        self.targets.answers[hook["path"]] = lambda body: (answer(units(hook["format"], body)), b"")
        self.call("POST", one + ":resume", {})
        wait(f"{hook['name']} has sent what it should", lambda: done(seen()))
        self.call("POST", one + ":pause", {})
        return seen()

    def look(self, hook, count):
        """The backlog as the target sees it in requests that fail, with the IDs and times that must be kept."""
        return self.run(hook, lambda batch: 503, lambda seen: len(seen) == count)

    def keep(self, hook, key, backlog, dead_letters=()):
        hook["fields"] = list(dict.fromkeys(name for unit in backlog for name in unit))
        for part, some in (("backlog", backlog), ("dead_letters", dead_letters)):
            hook[part] = [[key(unit), *(unit.get(name) for name in hook["fields"])] for unit in some]

    def orders(self, h):
        """The target rejects four messages and fails on one key, so the progress has gaps.
        One message is skipped, and one replayed."""
        hook, sent, seen = self.hook(f"orders-{h}", self.works, "TRIGGER", [f"orders-{h}/+"]), [], {}
        one, rejected, blocked = f"/integrations/{hook['id']}", [8, 13, 22, 31], list(range(34, 96, KEYS))

        def publish(count):
            messages = [
                (n % KEYS, f"orders-{h}/{n % KEYS}", padded(hook["name"], n), PROPERTIES[n % 5])
                for n in range(len(sent), len(sent) + count)
            ]
            sent.extend(mark(message[2]) for message in messages)
            self.spread(self.foreman, messages)

        def answer(batch):
            numbers = {sent.index(unit["payload"]) for unit in batch}
            return 400 if numbers & set(rejected) else 503 if numbers & set(blocked) else 200

        publish(96)
        partly = {
            "backlogMessages": len(blocked),
            "deadLetters": len(rejected),
            "delivered": 96 - len(blocked) - len(rejected),
            "filtered": 0,
        }
        seen.update(
            (sent.index(unit["payload"]), unit)
            for unit in self.run(hook, answer, lambda _: counts(self.cluster, hook["id"]) == partly)
        )
        self.call(
            "POST",
            one + "/blockingMessages:skip",
            {"numbers": [message["number"] for message in self.call("GET", one + "/blockingMessages")["messages"]]},
        )
        self.wait_for(hook["id"], deadLetters=len(rejected) + 1)
        publish(96)

        def go_on():
            if not h:
                publish(48)
            dead = {letter["eventId"]: letter["number"] for letter in self.cluster.all(f"{V1}{one}/deadLetters", "deadLetters")}
            self.call("POST", one + "/deadLetters:replay", {"numbers": [dead[seen[rejected[0]]["id"]]]})
            waiting = [*blocked[1:], *range(96, len(sent)), rejected[0]]
            self.wait_for(hook["id"], backlogMessages=len(waiting))
            now = {sent.index(unit["payload"]): unit for unit in self.look(hook, len(waiting))}
            self.keep(
                hook, lambda unit: unit["mqtt_topic"], [now[n] for n in waiting], [seen[n] for n in (*rejected[1:], blocked[0])]
            )

        self.after_snapshot(go_on)

    def plain(self, h):
        """Connection events, wills and split messages of users, whose names are in the records.
        Further results have derived IDs."""
        space, _ = self.create(BROKERS, f"shop-{h}", labels=PARTITIONED)
        hook = self.hook(
            f"plain-{h}",
            space,
            "PLAIN",
            ["#"],
            tls=True,
            connectionEvents=True,
            transform='if .event == "message" then .payload = .payload.items[] else . end',
        )
        for key in range(4):
            login = self.user(f"кассир-{key}", space, roles=["readwrite"])[1]
            client = self.connect(login, f"till-{key}", will=(f"tills/{key}", compact({"items": ["gone"]}), 1, False, {}))
            client.publish(f"sales/{key}", compact({"items": [1, "two", 3.5]}), 2)
            client.disconnect(4)
        self.wait_for(hook["id"], backlogMessages=4 * 4)
        backlog = self.look(hook, 4 * 6)
        if any(unit["username"] != f"кассир-{unit['client_id'][-1]}" for unit in backlog):
            raise RuntimeError(f"{hook['name']} has a wrong user name")
        self.keep(hook, lambda unit: unit["client_id"], backlog)

    def lines(self, h):
        """One message gives two lines, with its event ID and time. Before the pause, some were delivered, filtered and dead."""
        hook = self.hook(
            f"lines-{h}",
            self.works,
            "LINES",
            [f"lines-{h}/+"],
            transform=r'.payload.values[] as $value | .payload = "\(.levels[1]) \($value) \(.id) \(.timestamp)"',
        )
        values = []

        def publish():
            first = len(values) // 2
            self.spread(
                self.foreman,
                [(n % KEYS, f"lines-{h}/{n % KEYS}", compact({"values": [n, n + 0.5]}), {}) for n in range(first, first + 24)],
            )
            values.extend([str(n % KEYS), str(value)] for n in range(first, first + 24) for value in (n, n + 0.5))

        self.spread(
            self.foreman,
            [(n % KEYS, f"lines-{h}/{n % KEYS}", compact({"values": [n][: n % 2]}) if n else b"offline", {}) for n in range(16)],
        )
        self.run(
            hook,
            lambda batch: 200,
            lambda _: counts(self.cluster, hook["id"]) == {"backlogMessages": 0, "deadLetters": 1, "delivered": 8, "filtered": 7},
        )
        publish()

        def go_on():
            publish()
            found = {tuple(unit["line"].split()[:2]): unit for unit in self.look(hook, len(values))}
            self.keep(hook, lambda unit: unit["line"].split()[0], [found[tuple(one)] for one in values])

        self.after_snapshot(go_on)

    def republish(self, h):
        """Of every six messages, two are hot. The first of each round is no JSON object, and becomes a dead letter."""
        payload = "[.payload.temp, .username, .client_id, .user_properties.only]"
        program = rf'select(.payload.temp > 30) | {{topic: "alerts-{h}/\(.levels[1])", payload: {payload}}}'
        login = self.user(f"sensor-{h}", self.works, roles=["readwrite"])[1]
        made = self.integration(f"alerts-{h}", self.works, {"republish": {}}, mqttTopics=[f"sensors-{h}/+"], transform=program)
        one = {
            "name": f"alerts-{h}",
            "id": made,
            "login": self.foreman,
            "filter": f"alerts-{h}/#",
            "messages": [],
            "counts": dict.fromkeys(counts(self.cluster, made), 0),
        }

        def publish(first, is_paused=True):
            temps = {n: 31 + n if n % 6 > 3 else 20 for n in range(first + 1, first + 48)}
            self.spread(
                login,
                [
                    (
                        n % KEYS,
                        f"sensors-{h}/{n % KEYS}",
                        compact({"temp": temps[n]}) if n in temps else b"offline",
                        PROPERTIES[2],
                    )
                    for n in range(first, first + 48)
                ],
                is_paused,
            )
            hot = {n: temp for n, temp in temps.items() if temp > 30}
            for key, more in (("deadLetters", 1), ("delivered", len(hot)), ("filtered", len(temps) - len(hot))):
                one["counts"][key] += more
            one["messages"] += [
                self.row(f"alerts-{h}/{n % KEYS}", 1, compact([temp, f"sensor-{h}", f"feeder-{n % KEYS}", "this"]), PROPERTIES[2])
                for n, temp in hot.items()
                if is_paused
            ]

        publish(0, False)
        self.wait_for(made, **one["counts"])
        self.call("POST", f"/integrations/{made}:pause", {})
        publish(48)
        self.after_snapshot(lambda: publish(96))
        self.new["republished"].append(one)

    def other_targets(self, h):
        """Paused, with a backlog, a transform, the new settings and a reference as the password. The check reads the rows for
        the typed columns through a webhook, so that it does not depend on the SQL."""
        ports, top, rows = self.targets.ports, f"typed-{h}", []
        targets = {
            "postgres": {
                "url": f"postgres://columns-{h}@127.0.0.1:{ports['postgres']}/telemetry?sslmode=disable",
                "table": "readings",
                "columns": ["event_id", "sensor", "temp"],
            },
            "kafka": {
                "bootstrapServers": [f"127.0.0.1:{ports['kafka']}"],
                "saslMechanism": "PLAIN",
                "username": f"bounded-{h}",
                "topic": "telemetry",
                "maxRequestBytes": 65536,
            },
            "mqtt": {"url": f"mqtt://127.0.0.1:{ports['mqtt']}", "username": f"paced-{h}", "maxMessagesPerSecond": 5000},
        }
        for (kind, target), name in zip(targets.items(), (f"columns-{h}", f"bounded-{h}", f"paced-{h}"), strict=True):
            made = self.integration(
                name,
                self.works,
                {kind: {**target, "password": self.secret(name)}},
                mqttTopics=[f"{top}/+"],
                delivery={"batchSize": 500},
                transform="select(.payload.t) | .payload = {sensor: .levels[1], temp: .payload.t}",
            )
            if kind == "mqtt":
                wait(f"{name} has logged in", lambda made=made: self.call("GET", f"/integrations/{made}/status").get("protocol"))
            self.call("POST", f"/integrations/{made}:pause", {})
            self.part["targets"].append({"name": name, "id": made, "login": [kind, name, self.new["secrets"][name]]})
        columns, _, bridge = self.part["targets"][-3:]
        hook = {
            "name": columns["name"],
            "id": columns["id"],
            "path": f"/hooks/{columns['name']}",
            "format": "ARRAY",
            "sends": {"query": "", "headers": {}},
        }
        hook["update"] = {"target": {"webhook": {"url": self.url(hook["path"]), "format": "ARRAY"}}}
        self.new["webhooks"].append(hook)

        def publish(first):
            numbers = range(first, first + 24)
            self.spread(
                self.foreman, [(n % KEYS, f"{top}/{n % KEYS}", compact({"t": n + 0.25} if n % 5 else {}), {}) for n in numbers]
            )
            rows.extend({"sensor": str(n % KEYS), "temp": n + 0.25} for n in numbers if n % 5)
            self.keep(hook, lambda row: row["sensor"], rows)
            bridge["messages"] = [self.row(f"{top}/{row['sensor']}", 1, compact(row)) for row in rows]

        publish(0)
        self.after_snapshot(lambda: publish(24))

    # -------------------------------------------------------------- access
    def limits(self, h):
        """The first role that sets a limit decides, also with 0."""
        self.role(self.works, f"metered-{h}", maxConnections=9)
        self.role(self.works, f"metered-{h}", maxConnections=2, messagesPerSecond=20, bytesPerSecond=65536)
        self.role(self.works, f"unlimited-{h}", maxConnections=0)
        for name, roles, want in (
            ("metered", [], {"codes": [0, 0, OVER_QUOTA], "messages_per_second": 20}),
            ("unlimited", [f"unlimited-{h}"], {"codes": [0, 0, 0]}),
        ):
            self.new["limits"].append(
                {"login": self.user(f"{name}-{h}", self.works, roles=[*roles, f"metered-{h}", "readwrite"])[1], **want}
            )

    def any_login(self, h):
        """An anonymous client and a user subscribe to the same group, and are in two."""
        (space, owner), (anybody, strict) = (
            self.create(BROKERS, f"open-{h}"),
            ({"server_name": f"{name}-{h}.example.org"} for name in ("open", "strict")),
        )
        anonymous = self.call(
            "POST", f"/spaces/{space}/users", {"user": {"anonymous": True, "rules": rules("allow read public/#")}}
        )["id"]
        self.call("POST", "/routes:set", {"serverName": anybody["server_name"], "spaceId": space, "allowAnyLogin": True})
        self.call("POST", "/routes:set", {"serverName": strict["server_name"], "spaceId": space, "allowAnonymous": True})
        (user, login), stranger = self.user("known", space, roles=["readwrite"]), {"user": "whoever", "password": "whatever"}
        self.expect(
            f"an unknown user on the route for any login {h}",
            {**anybody, **stranger},
            publishes={"free/x": False},
            reads={"public/#": True, "free/#": False},
        )
        self.expect(f"a known user with a wrong password on that route {h}", {**anybody, **stranger, "user": "known"}, BAD_LOGIN)
        self.expect(f"an unknown user on the route for anonymous clients {h}", {**strict, **stranger}, BAD_LOGIN)
        members = []
        for at, (principal, own) in enumerate(((user, login), (anonymous, {**anybody, **stranger}))):
            members.append(
                self.session("members", principal, own, f"apart-{at}", [("$share/apart/public/x", 1, None)], ordered=False)
            )
            self.send(owner, [("public/x", f"public {at} {n}".encode(), 1, False, {}) for n in range(10)])
            for member in members:
                member["messages"] += [self.row("public/x", 1, f"public {at} {n}".encode()) for n in range(10)]
        self.separate.append(f"/spaces/{space}/groups")

    def http_logins(self, h):
        """A reply without rules removes those of an earlier reply, and no others, so the origin of a user's rules is stored."""
        space, _ = self.create(BROKERS, f"portal-{h}")
        names, more = (
            (("user", "secret"), {"from": "check-login at 127.0.0.1"})
            if h
            else (("username", "password"), {"clientid": "check-login"})
        )
        service = {"path": f"/logins/{h}", "form": bool(h), "names": names, "replies": {}, "asked": []}
        trust = {
            "url": self.url(f"/logins/{h}?key=login-query-{h}"),
            "bearerToken": self.secret(f"portal-{h}"),
            "headers": {"x-api-key": f"header-of-portal-{h}"},
            "timeout": "7s",
            "cacheOnError": "3600s",
        }
        if h:
            trust.update(
                request="POST_FORM", fields={"user": "${username}", "secret": "${password}", "from": "${clientid} at ${peerhost}"}
            )
        service["sends"] = {
            "query": f"key=login-query-{h}",
            "headers": {**trust["headers"], "Authorization": "Bearer " + self.new["secrets"][f"portal-{h}"]},
        }
        self.role(space, "by-service", "allow publish role/#")
        self.call(
            "POST", f"/spaces/{space}/issuers/service-{h}", {"spec": {"http": trust, "createLimit": 10, "roles": ["by-service"]}}
        )
        self.user("own-rules", space, passwords=[], rules=rules("allow publish own/#"))
        bare, granted = (
            {"result": "allow"},
            {"result": "allow", "client_attrs": {"site": "north"}, "acl": grants("${client_attrs.site}/${clientid}")},
        )
        for name, first, later, publishes in (
            ("granted", granted, granted, {"north/check-login": True, "role/x": True, "south/check-login": False}),
            ("no-longer-granted", granted, bare, {"north/check-login": False, "role/x": True}),
            ("own-rules", bare, bare, {"own/x": True, "role/x": False}),
            ("new", None, granted, {"north/check-login": True, "role/x": True}),
            ("refused", bare, None, {}),
        ):
            login = {"user": f"{space}/{name}", "password": f"password & {name}"}
            if first:
                serve_logins(self.targets, service, {f"{name}:{login['password']}": first})
                self.connect(login, "first-login").disconnect()
            service["replies"].update({f"{name}:{login['password']}": later} if later else {})
            service["asked"].append({**dict(zip(names, (name, login["password"]), strict=True)), **more})
            self.expect(f"user {name} of the login service {h}", login, 0 if later else BAD_LOGIN, publishes)
        self.new["services"].append(service)

    def old_broker(self, h):
        """During the check, the old broker knows only the users that have not moved yet."""
        space, _ = self.create(BROKERS, f"moved-{h}")
        self.call(
            "POST",
            f"/spaces/{space}/issuers/old-{h}",
            {
                "spec": {
                    "mqtt": {"url": f"mqtt://127.0.0.1:{self.targets.ports['old']}", "timeout": "7s"},
                    "createLimit": 10,
                    "roles": ["readwrite"],
                }
            },
        )
        self.user(f"prepared-{h}", space, passwords=[], rules=rules("allow publish own/#"))
        for name in (f"taken-over-{h}", f"prepared-{h}", f"not-yet-{h}"):
            login = {"user": f"{space}/{name}", "password": f"old password of {name}"}
            if name.startswith("not-yet"):
                self.new["old_broker"]["passwords"][name] = login["password"]
                self.new["old_broker"]["asked"].append(name)
            else:
                self.targets.old_passwords[name] = login["password"]
                self.connect(login, "first-login").disconnect()
                self.expect(f"user {name} with a wrong password", {**login, "password": "another"}, BAD_LOGIN)
            self.expect(
                f"user {name} of the old broker", login, publishes={"own/x": True, "free/x": not name.startswith("prepared")}
            )

    # -------------------------------------------------------------- apply
    def applied(self, h):
        """Besides what the file lists, the broker has a user made by hand, one that an issuer made, and a backlog."""

        def text(template, version):
            return template.format(h=h, folder=self.folder, version=version, url=self.url("/hooks/applied"))

        one = {
            "name": f"applied-{h}",
            "before": text(APPLIED + ONLY_BEFORE, "before"),
            "after": text(APPLIED + ONLY_AFTER, "after"),
        }
        self.secret(f"client-{h}", f"Password-kept-{h}", f"Password-kept-{h}"), self.secret(f"applied-token-{h}")
        first, later = (f"{start}the HMAC key {h}, which needs 32 bytes" for start in (FIRST, "Second-value-of-"))
        self.secret(f"hmac-{h}", first, later)
        apply(self.cluster, one["before"])
        space = self.broker_named(one["name"])
        for made in self.cluster.all(f"{V1}/integrations?brokerId={space}", "integrations"):
            self.call("POST", f"/integrations/{made['id']}:pause", {})
        by_hand = self.user("by-hand", space, roles=["readwrite"])[1]
        self.send(by_hand, [("backlog/x", b"waits", 1, False, {})])

        def user(name, password):
            return {"server_name": f"applied-{h}.example.org", "user": name, "password": password}

        def token(name, key=later, **claims):
            return user(
                "jwt",
                jwt("file", key.encode(), **{"sub": name, "client_id": "app", "acl": grants("claimed/${username}"), **claims}),
            )

        for name in ("listed", "created"):
            self.connect(token(name, first), "first-login").disconnect()
        self.expect(
            f"a JWT of the referenced key {h}",
            token("created"),
            publishes={"claimed/created": True, "claimed/listed": False, "in-use/x": True},
        )
        self.expect(f"a JWT of the former value of that key {h}", token("created", first), BAD_LOGIN)
        self.expect(f"a JWT {h} with the audience in another claim", token("created", client_id="other", aud="app"), BAD_LOGIN)
        self.expect(f"a JWT {h} with a slash in its name", token("a/b"), BAD_LOGIN)
        self.expect(
            f"user kept of the applied file {h}",
            user("kept", f"Password-kept-{h}"),
            publishes={"kept/kept": True, "before/x": True, "after/x": False},
        )

        changes = sorted(
            [
                "CREATED user added",
                "UPDATED role changed",
                "UPDATED user changed",
                "UPDATED issuer tokens",
                "DELETED user by-hand",
                f"DELETED route dropped-{h}.example.org",
                *(f"DELETED {kind} dropped" for kind in ("user", "role", "issuer", "integration")),
            ]
        )
        one["steps"] = [
            {
                "what": "the same file",
                "file": "before",
                "dry_run": True,
                "changes": ["DELETED user by-hand"],
                "unchanged": 16,
                "kept": [],
            },
            {
                "what": "the next file",
                "file": "after",
                "dry_run": False,
                "changes": changes,
                "unchanged": 6,
                "kept": ["in-use", "with-backlog"],
            },
            {
                "what": "the next file again",
                "file": "after",
                "dry_run": False,
                "changes": [],
                "unchanged": 10,
                "kept": ["in-use", "with-backlog"],
            },
        ]
        one["logins"] = self.expect_later(
            (f"user kept after the next file {h}", user("kept", f"Password-kept-{h}"), 0, {"before/x": False, "after/x": True}),
            (f"user changed after the next file {h}", user("changed", f"Password-after-{h}")),
            (f"user changed with its former password {h}", user("changed", f"Password-before-{h}"), BAD_LOGIN),
            (f"the pruned user {h}", by_hand, BAD_LOGIN),
            (f"the issuer's user after the next file {h}", token("created"), 0, {"in-use/x": True}),
        )
        self.new["applied"].append(one)

    def watched_text(self, version):
        return WATCHED.format(folder=self.folder, version=version)

    def watched(self, h):
        """The nodes follow `apply.file` through two versions, whose digests are stored. The check writes a third."""
        self.secret("followed", "Password-of-always", "Password-of-always")
        content, later = self.watched_text(h), self.watched_text(2)
        write(self.cluster.environment["MAINSTAY_APPLY_FILE"], content)
        wait(
            "the watched file is applied",
            lambda: (
                self.broker_named("followed")
                and user_names(self.cluster, self.broker_named("followed")) == ["always", f"version-{h}"]
            ),
        )
        space = self.broker_named("followed")
        logins = self.expect_later(
            *(
                (f"user {name} of the watched file", {"user": f"{space}/{name}", "password": f"Password-of-{name}"}, code)
                for name, code in (("always", 0), ("version-1", BAD_LOGIN), ("version-2", 0))
            )
        )
        self.new["watched"] = {
            "space": space,
            "content": content,
            "next": later,
            "users": ["always", "version-2"],
            "logins": logins,
        }

    # -------------------------------------------------------------- the end
    def views(self):
        """Groups of the same name differ in their backlogs."""
        return [
            (path, field, [*keys, "backlogMessages"] if path in self.separate else keys, without)
            for path, field, keys, without in super().views()
        ]

    def finish(self, broker, login):
        self.new["data_groups"] = read_data_groups(self.cluster)
        part = super().finish(broker, login)
        if self.killed:
            self.killed_hook = self.hook(
                "lines-at-the-kill", broker, "LINES", ["kill/#"], transform=r'.payload = "seen \(.payload)"'
            )
        return part

    def after_kill(self, messages):
        super().after_kill(messages)
        self.keep(self.killed_hook, lambda unit: "", [{"line": f"seen {payload}"} for payload, *_ in messages])
        self.killed_hook["may"] = [at for at, (_, *may) in enumerate(messages) if may]

    def verify(self):
        """As for format 3, and likewise in each replica of a data group. No file has the value of a reference."""
        super().verify()

        def content(*patterns):
            return b"".join(open(path, "rb").read() for pattern in patterns for path in glob.glob(pattern))

        def halves(folder, names):
            snapshot, log = content(f"{folder}/snapshots/*.snapshot"), content(f"{folder}/log/*.segment")
            for name in names:
                if (
                    name.format(0).encode() not in snapshot
                    or name.format(1).encode() in snapshot
                    or name.format(1).encode() not in log
                ):
                    raise RuntimeError(
                        f"{folder}: {name.format(0)} is not in the snapshot, or {name.format(1)} is not in the log alone"
                    )
            if FIRST.encode() in snapshot + log or not glob.glob(f"{folder}/spools/*.chunk"):
                raise RuntimeError(f"{folder} has the value of a secret reference, or no spool file")

        backlogs = ["tasks-{}/", "orders-{}/", "lines-{}/", "sensors-{}/", "typed-{}/", "held-{}/"]
        for folder in self.halved():
            halves(
                folder,
                [
                    "metered-{}",
                    "joins-{}",
                    "narrowed-{}",
                    "open-{}.example",
                    "service-{}",
                    "taken-over-{}",
                    "applied-{}",
                    "version-{}",
                    "secret.orders-{}",
                    "alerts-{}/",
                    *([] if self.data_groups else backlogs),
                ],
            )
        if len({os.path.basename(replica) for replica in self.halved("groups/*")}) < self.data_groups:
            raise RuntimeError("every replica of a data group has written a second snapshot")
        for replica in self.halved("groups/*"):
            halves(replica, backlogs)
