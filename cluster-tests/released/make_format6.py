"""What make_data.py stores from feature level 10 on: the part `format_6` of a manifest, which check_format6.py compares.

It extends make_format5.py, and is made in the same two halves."""

import base64
import datetime
import json
import secrets
import shutil
import socket
import subprocess
import threading
import time
from functools import partial

from cryptography.hazmat.primitives.asymmetric import ec
from support import packets
from support.packets import PUBREC, Login

from check_format3 import V1, call, client_path
from check_format4 import apply
from check_format5 import ended_replay, micros, read_messages, read_replay, read_stream
from check_format6 import is_start_dropped, key_flags, read_follower, resume, unacknowledged
from make_format3 import BROKERS, LONG, jwt, plain, wait
from make_format4 import PARTITIONED
from make_format5 import MIB, Format5, large
from targets import OFFSETS

ERASURE = 45  # seconds from the deletion of a stream until each node writes a snapshot
COPIES = 2100  # retained messages: more than half of a queue
PROGRAM = """.levels[1] as $kind | ("NAME/" + $kind) as $topic
| if $kind == "bare" then {$topic}
  elif $kind == "dropped" then del(.payload) | .topic = $topic
  elif $kind == "passed" then {$topic, payload}
  elif $kind == "text" then {$topic, payload: [.payload]}
  elif $kind == "time" then {$topic, payload: (.payload.ts | torfc3339)}
  else {$topic, payload: influx_line("air"; {}; .payload; 1767225600; {typed_keys: true, integers: ["co2"]})} end"""
# The payload of each kind, and the result without `strict`. With it, the first two become dead letters.
RESULTS = {
    "bare": (b'{"pin": "4711"}', b'{"pin": "4711"}'),
    "dropped": (b'{"pin": "4711"}', None),
    "passed": (b"\xff\x00", b"\xff\x00"),
    "text": (b"007", b'["007"]'),
    "time": (b'{"ts": 1767225600123}', b"2026-01-01T00:00:00.123000Z"),
    "line": (b'{"co2": 732, "state": "on"}', b'air co2=732i,state_str="on" 1767225600000000000'),
}


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def sign_in_settings(cluster):
    """Only for making the data. The provider is the HTTP listener of targets.py."""
    return {
        "MAINSTAY_OIDC_ISSUER": f"http://127.0.0.1:{cluster.target_base + OFFSETS['http']}/oidc",
        "MAINSTAY_OIDC_CLIENT_ID": "mainstay",
        "MAINSTAY_OIDC_SESSION_HOURS": "24",
        "MAINSTAY_OIDC_REDIRECT_URL": f"https://localhost:{cluster.port(0, 'api')}/console/",
        "MAINSTAY_OIDC_ROLES": "admins=admin,staff=editor:plant",
    }


class Format6(Format5):
    def __init__(self, cluster, make, killed, data_groups, upgrade_to, has_bucket):
        super().__init__(cluster, make, killed, data_groups)
        self.upgrade_to, self.bucket, self.follower = upgrade_to, has_bucket and make.work / "bucket", None
        self.sixth = {
            "unfinalized": bool(upgrade_to),
            **{key: [] for key in "times keys unacknowledged copies unreleased readers outcomes sign_ins dropped".split()},
        }

    # -------------------------------------------------------------- the two halves
    def fill(self, h):
        if not h:
            self.begin_ticks()
        super().fill(h)
        if not self.upgrade_to:
            for step in (
                self.renumbered,
                self.waiting_copies,
                self.unreleased,
                self.overtaken,
                self.readers,
                self.outcomes,
                self.sign_ins,
                self.confirm,
            ):
                step(h)
        if h or not self.upgrade_to:
            self.transforms(h)

    def between_halves(self):
        """Ends when each node and each replica of a data group has a snapshot of all that was stored."""
        self.tick()
        if self.bucket:
            self.follow()
        if self.upgrade_to:
            self.cluster.stop()
            self.cluster.program = self.upgrade_to
            for variables in (self.cluster.settings, self.cluster.environment):
                variables["MAINSTAY_CLUSTER_FINALIZE"] = "manual"
            self.cluster.start()
        time.sleep(ERASURE if self.killed else 0)  # an earlier deletion must not bring the snapshot forward
        earlier = self.all_snapshots()
        self.delete(self.stream(self.plant, "for-a-snapshot", ["unused/#"], self.owner))
        began = time.monotonic()
        time.sleep(ERASURE - 2)
        while self.killed and time.monotonic() < began + ERASURE + 4:  # so that the snapshot has the lock of files
            apply(self.cluster, self.long_file())
        time.sleep(max(0, began + ERASURE + 10 - time.monotonic()))
        wait("each node has a new snapshot", lambda: all(set(own) - earlier for own in self.files("snapshots/*.snapshot")))
        self.snapshots = self.all_snapshots()

    def long_file(self):
        """It changes a thousand users, one after the other. They are not compared."""
        self.turn += 1
        return f'folder = "{self.folder}"\n[[broker]]\nname = "long"\n' + "".join(
            f'[[broker.user]]\nname = "u{n}"\ndescription = "{self.turn}"\n' for n in range(1000)
        )

    def begin_apply(self):
        """The kill then leaves the lock of files with a process that has ended."""
        space, content = self.broker_named("long"), self.long_file()
        threading.Thread(
            target=subprocess.run,
            args=([self.cluster.program, "apply", "-", "--data", self.cluster.data],),
            kwargs={"input": content.encode(), "capture_output": True},
        ).start()
        while not any(
            user.get("description") == str(self.turn) for user in self.cluster.all(f"{V1}/spaces/{space}/users", "users")
        ):
            time.sleep(0.01)

    # -------------------------------------------------------------- the continuous backup
    def begin_ticks(self):
        """A number that rises is in a retained message, a queue and a stream. It shows which time was restored."""
        space, login = self.create(BROKERS, "ticks")
        self.stream(space, "ticks", ["ticks"], login)
        self.sixth["ticks"] = {"login": login, "path": self.fifth["streams"].pop()["path"], "count": 0}
        client = self.connect(login, "ticks", clean=False, session_expiry=LONG)
        client.subscribe("ticks", 1)
        client.disconnect()
        if not self.upgrade_to:
            self.sixth["backup_token"] = self.call("POST", "/tokens", {"name": "follower", "grant": {"role": "backup"}})["secret"]
        if self.bucket:
            self.follow()
        self.tick()

    def tick(self):
        ticks = self.sixth["ticks"]
        ticks["count"] += 1
        self.send(ticks["login"], [("ticks", b"%d" % ticks["count"], 1, True, {})])
        wait("the tick is recorded", lambda: read_stream(self.cluster, ticks["path"])["messages"] == ticks["count"])
        if self.bucket:  # the log has two marks a second
            time.sleep(2)
            self.sixth["times"].append([now(), ticks["count"]])
            time.sleep(2)

    def follow(self):
        """Starts the follower with a new key, which gives a new base. A directory has the same objects as a bucket."""
        self.stop_follower()
        self.bucket.mkdir(exist_ok=True)
        self.sixth["keys"].insert(0, base64.b64encode(secrets.token_bytes(32)).decode())
        remote = [
            "--endpoint",
            f"localhost:{self.cluster.port(0, 'api')}",
            "--token",
            self.sixth["backup_token"],
            "--ca",
            self.cluster.ca,
        ]
        self.follower = subprocess.Popen(
            [
                self.cluster.program,
                "backup",
                "follow",
                self.bucket,
                *key_flags(self.sixth, self.make.work),
                "--interval",
                "30s",
                *remote,
            ]
        )
        wait("the base is stored", lambda: len(list(self.bucket.rglob("*.backup"))) >= len(self.sixth["keys"]))

    def stop_follower(self):
        if self.follower:
            self.follower.terminate()
            self.follower.wait()

    def copy_bucket(self, target):
        """The manifest holds for the last recorded time. Only another tick follows."""
        while self.sixth.get("follower_before") != read_follower(self.cluster):
            self.sixth["follower_before"] = read_follower(self.cluster)
            self.tick()
        self.tick()
        self.sixth["times"].pop()
        self.stop_follower()
        self.sixth["follower"] = read_follower(self.cluster)
        shutil.copytree(self.bucket, target, copy_function=shutil.copyfile)

    def confirm(self, h):
        for body in ({}, {"restorableUntil": now()}):
            call(self.cluster, "POST", "/backups:confirmFollower", body, token=self.sixth["backup_token"])

    # -------------------------------------------------------------- persistent sessions
    def renumbered(self, h):
        """Six messages stay unacknowledged. Beside a group, packet IDs restart after 24,576, and skip those that are in use."""
        if self.killed or self.cluster.count > 1:  # it takes long
            return
        name, kept = f"forgetful-{h}", []
        user, login = self.user(name, roles=["readwrite"])
        session = self.session("sessions", user, login, name, [(name, 1, None), (f"$share/{name}/unused/x", 1, None)])
        client = self.connect(login, name, clean=False, acknowledge=False, session_expiry=LONG)
        for first in range(0, 24_600, 600):
            self.send(self.owner, [(name, b"%d" % n, 1, False, {}) for n in range(first, first + 600)])
            for message in client.collect(600, quiet=0):
                if int(message.payload) in (1, 5, 24_570, 24_576, 24_579, 24_598):
                    kept.append(message)
                else:
                    client.answer(message)
        client.ping()
        client.disconnect()
        self.sixth["unacknowledged"].append({"user": user, "topic": name})
        if len(kept) != 6 or kept[-1].packet_id > 100 or unacknowledged(self.cluster, user) != [name]:
            raise RuntimeError(f"the packet IDs of {name} did not restart, or `explain` does not name its oldest message: {kept}")
        session.update(
            messages=[self.row(name, 1, message.payload) for message in kept],
            sent_before=[message.packet_id for message in kept],
            released_before=[],
        )

    def waiting_copies(self, h):
        """The retained messages of a subscription do not fit into its queue at once."""
        if not h:
            self.copies = space, login = self.create(BROKERS, "many-values")
            self.send(login, [(f"values/{n}", b"v", 1, True, {}) for n in range(COPIES)])
        (space, login), name = self.copies, f"waits-for-values-{h}"
        client = self.connect(login, name, clean=False, acknowledge=False, session_expiry=LONG, receive_maximum=20)
        client.subscribe("values/#", 1)
        done = client.collect(20, quiet=0.2)[:10]
        for message in done:
            client.answer(message)
        client.collect(10, quiet=0.2)
        client.disconnect()
        if not 0 < int(self.call("GET", client_path(space, name))["client"]["queue"]["messages"]) < COPIES - len(done):
            raise RuntimeError(f"no retained message waits for {name}")
        self.sixth["copies"].append(
            {"login": login, "client": name, "values": COPIES, "acknowledged": [message.topic for message in done]}
        )

    def unreleased(self, h):
        """Two messages at QoS 2 without a PUBREL, which a stream and a group have. The second is retained."""
        space, login = self.create(BROKERS, f"once-{h}", labels=PARTITIONED)
        stream, payloads = self.stream(space, f"once-{h}", ["once"], login), [f"unreleased-{h} {pid}".encode() for pid in (1, 2)]
        member = self.session(
            "members",
            space,
            login,
            f"once-{h}",
            [(f"$share/once-{h}/once", 1, None)],
            messages=[self.row("once", 1, payload) for payload in payloads],
        )
        client = self.connect(login, "unreleased", clean=False, acknowledge=False, session_expiry=LONG)
        for pid, payload in enumerate(payloads, 1):
            self.arrive([stream], [("once", payload, 2, {})], partial(client.begin, "once", payload, 2, pid == 2, packet_id=pid))
        assert client.read_until(lambda: client.seen[PUBREC] == {1, 2}), "not all messages have a PUBREC"
        client.disconnect()
        wait("the group has both", lambda: self.backlog_of(space, member["client"]) == [2])
        self.sixth["unreleased"].append({"login": login, "path": stream["path"], "first": payloads[0].decode()})

    def overtaken(self, h):
        """A CONNECT waits for its login service until a later one has ended. Its retained messages do not replace that one's."""
        (space, owner), path, asked, ended = (
            self.create(BROKERS, f"overtaken-{h}"),
            f"/slow/{h}",
            threading.Event(),
            threading.Event(),
        )

        def answer(body):
            if json.loads(body)["password"] == "slow":
                asked.set()
                ended.wait(8)
            return 200, b'{"result": "allow"}'

        self.targets.answers[path] = answer
        self.call(
            "POST",
            f"/spaces/{space}/issuers/slow",
            {
                "spec": {
                    "http": {"url": self.url(path), "timeout": "8s", "allowSlashInNames": True},
                    "createLimit": 10,
                    "roles": ["readwrite"],
                }
            },
        )
        login = {"user": f"{space}/late", "password": "fast"}
        self.connect(login, "first-login").disconnect()
        with socket.create_connection(("127.0.0.1", self.cluster.port(0, "mqtt"))) as early:
            retained = (packets.publish(topic, b"early", 0, retain=True) for topic in ("both", "early"))
            early.sendall(packets.connect("late", Login(login["user"], "slow"), True, 0) + b"".join(retained))
            asked.wait(8)
            time.sleep(0.1)
            self.send(login, [("both", b"later", 1, True, {})], "late")
            ended.set()
            wait(
                "the early messages are published",
                lambda: len(self.cluster.all(f"{V1}/spaces/{space}/retained", "messages")) == 2,
            )
        self.part["retained"].append(
            {
                "login": owner,
                "filter": "#",
                "messages": [self.row("both", 1, b"later", retain=True), self.row("early", 0, b"early", retain=True)],
            }
        )

    # -------------------------------------------------------------- streams
    def readers(self, h):
        """Stored positions: behind dropped messages, past them after an edit of rules, one for each client, moved, unused and
        deleted."""
        space, owner = self.create(BROKERS, f"readers-{h}")
        stream = self.stream(space, f"resumed-{h}", ["#"], owner, maxBytes=MIB)
        self.role(space, "all", "allow read #")
        self.role(space, "own", "allow read own/${clientid}")
        (user, login), (_, apart), (gone, leaving) = (
            self.user(name, space, roles=[role]) for name, role in (("reader", "all"), ("apart", "own"), ("gone", "all"))
        )
        readers, name = {}, f"resumed-{h}"

        def read(position, count, login=login, filter="#", client="reader"):
            one = readers[position, client] = {
                "login": login,
                "client": client,
                "filter": f"$stream/{name}@resume:{position}/{filter}",
                "path": stream["path"],
            }
            connection, got = resume(self.cluster, one, count, self.turn, acknowledge=False)
            for message, _ in got[:count]:
                connection.answer(message)
            connection.ping()
            connection.disconnect()
            one.update(start=got[count - 1][1] + 1, topic=filter.replace("+", client))
            wait(
                f"the position {position} is stored",
                lambda: any(
                    own["name"] == position
                    and own.get("clientId", client) == client
                    and int(own.get("offset", 0)) >= one["start"]
                    for own in read_stream(self.cluster, stream["path"])["readers"]
                ),
            )

        self.record([stream], owner, [("first", b"%d" % n, {}) for n in range(10)])
        read("behind", 4)
        read("passed", 4)
        for at in range(0, 60, 10):
            self.record([stream], owner, [("large", large(name, n), {}) for n in range(at, at + 10)])
        self.record([stream], owner, [(f"own/{'ab'[n % 2]}", b"%d" % n, {}) for n in range(20)])
        self.role(space, "all", "deny read unused/#", "allow read #")
        read("passed", 3)
        read("own", 2, apart, "own/+", "a")
        read("own", 5, apart, "own/+", "b")
        read("moved", 1)
        read("deleted", 1)
        read("of-deleted-user", 1, leaving)
        end = read_stream(self.cluster, stream["path"])["nextOffset"]
        for position, offset in (("moved", end - 7), ("unused", end - 3)):
            self.call("PATCH", f"{stream['path']}/readers/{position}", {"login": user, "position": f"offset:{offset}"})
            readers[position, "reader"] = {
                **readers["behind", "reader"],
                "filter": f"$stream/{name}@resume:{position}/#",
                "start": offset,
            }
        del readers["of-deleted-user", "reader"]

        def go_on():
            read("passed", 5)
            self.call("DELETE", f"{stream['path']}/readers/deleted")
            self.call("DELETE", f"/users/{gone}")
            readers["deleted", "reader"]["start"], rows = 0, read_messages(self.cluster, stream["path"])[0]
            for one in readers.values():
                start, topic = one.pop("start"), one.pop("topic")
                self.sixth["readers"].append(
                    {**one, "offsets": [row[0] for row in rows if row[0] >= start and topic in ("#", row[2])]}
                )

        if h:
            go_on()
        else:
            self.after_snapshot(go_on)

    def outcomes(self, h):
        """A replay from a time. Its messages are filtered, dead, delivered, or wait behind one that fails."""
        space, login = self.create(BROKERS, f"outcomes-{h}", labels=PARTITIONED)
        stream = self.stream(space, f"outcomes-{h}", ["in/+"], login)
        for client, numbers in (("feeder-0", [2, 3]), ("feeder-0", range(4, 12)), ("feeder-1", [102, 103, 106])):
            time.sleep(0.01)
            self.record([stream], login, [(f"in/{client}", b"%d" % n, {}) for n in numbers], client)
        hook = self.hook(
            f"outcomes-{h}",
            space,
            "LINES",
            ["in/+"],
            transform='strict | select(.payload % 4 > 0) | if .payload % 4 == 1 then error("dead") end',
        )
        self.call(
            "POST",
            stream["path"] + "/replays",
            {"integrationId": hook["id"], "from": read_messages(self.cluster, stream["path"])[0][2][1]},
        )
        ended_replay(self.cluster, hook["id"])
        self.wait_for(hook["id"], backlogMessages=11)
        want = {"delivered": "4", "filtered": "2", "deadLetters": "2", "pending": "3"}
        self.run(
            hook,
            lambda batch: 503 if any(int(unit["line"]) > 100 for unit in batch) else 200,
            lambda _: want.items() <= read_replay(self.cluster, hook["id"]).items(),
        )
        self.keep(hook, lambda unit: "", [{"line": line} for line in ("102", "103", "106")])
        self.sixth["outcomes"].append({"id": hook["id"], "end": {**want, "delivered": "7", "pending": None}})

    # -------------------------------------------------------------- integrations
    def transforms(self, h):
        """One program with and without `strict`, paused with a backlog."""
        for name, prefix in ((f"implied-{h}", ""), (f"strict-{h}", "strict | ")):
            made = self.integration(
                name,
                self.works,
                {"republish": {}},
                True,
                mqttTopics=[f"given-{h}/+"],
                transform=prefix + PROGRAM.replace("NAME", name),
            )
            results = [(kind, result) for kind, (_, result) in list(RESULTS.items())[2 if prefix else 0 :] if result]
            self.new["republished"].append(
                {
                    "name": name,
                    "id": made,
                    "login": self.foreman,
                    "filter": f"{name}/#",
                    "messages": [self.row(f"{name}/{kind}", 1, result) for kind, result in results],
                    "counts": {
                        "backlogMessages": 0,
                        "delivered": len(results),
                        "deadLetters": 2 if prefix else 0,
                        "filtered": 0 if prefix else 1,
                    },
                }
            )
        self.send(self.foreman, [(f"given-{h}/{kind}", payload, 1, False, {}) for kind, (payload, _) in RESULTS.items()])
        for one in self.new["republished"][-2:]:
            self.wait_for(one["id"], backlogMessages=len(RESULTS))

    # -------------------------------------------------------------- tokens
    def sign_ins(self, h):
        """Two sessions, a token that one has created, and the two sessions of a person who is revoked."""
        issuer, key = self.cluster.environment.get("MAINSTAY_OIDC_ISSUER"), ec.generate_private_key(ec.SECP256R1())
        if not issuer:
            return
        point = key.public_key().public_numbers()

        def serve(path, value):
            self.targets.answers["/oidc" + path] = lambda body: (200, json.dumps(value).encode())

        serve(
            "/.well-known/openid-configuration",
            {
                "issuer": issuer,
                "authorization_endpoint": issuer + "/auth",
                "token_endpoint": issuer + "/token",
                "jwks_uri": issuer + "/keys",
            },
        )
        serve(
            "/keys",
            {
                "keys": [
                    {
                        "kty": "EC",
                        "crv": "P-256",
                        "kid": "provider",
                        "x": plain(point.x.to_bytes(32, "big")),
                        "y": plain(point.y.to_bytes(32, "big")),
                    }
                ]
            },
        )

        def sign_in(person, group):
            claims = {
                "iss": issuer,
                "aud": "mainstay",
                "sub": person,
                "nonce": "nonce",
                "iat": int(time.time()),
                "email": f"{person}-{h}@example.org",
                "email_verified": True,
                "groups": [group],
            }
            serve("/token", {"access_token": "unused", "id_token": jwt("provider", key, **claims)})
            answer = call(
                self.cluster, "POST", "/oidc:exchange", {"code": "code", "codeVerifier": "v" * 43, "nonce": "nonce"}, token=""
            )
            return {
                "name": f"oidc:{claims['email']}",
                "secret": answer["token"],
                "ends": micros(answer["expiresAt"][:19] + "Z") // 1_000_000,
            }

        self.sixth["sign_ins"] += [
            {**sign_in("staff", "staff"), "role": "editor", "folder": "plant"},
            {**sign_in("admin", "admins"), "role": "admin", "folder": ""},
        ]
        made = call(
            self.cluster,
            "POST",
            "/tokens",
            {"name": f"by-a-session-{h}", "grant": {"role": "viewer"}},
            token=self.sixth["sign_ins"][-1]["secret"],
        )
        revoked = [{**sign_in("revoked", "admins"), "revoked": True} for _ in range(2)]
        self.part["tokens"] += [{"name": f"by-a-session-{h}", "role": "viewer", "folder": "", "secret": made["secret"]}, *revoked]
        revoke = partial(
            self.make.run, "token", "revoke", "--name", revoked[0]["name"], "--data", self.cluster.data, remote=False
        )
        if h:
            revoke()
        else:
            self.after_snapshot(revoke)

    # -------------------------------------------------------------- the end
    def views(self):
        """Also what the last login of each user granted."""
        paths = [f"/spaces/{space}/users?withLastLogin=true" for space, _ in self.spaces]
        return super().views() + [
            (path, "users", ["id"], [])
            for path in paths
            if any("fromLastLogin" in user for user in self.cluster.all(V1 + path, "users"))
        ]

    def finish(self, broker, login):
        for stream in [] if self.upgrade_to else self.fifth["streams"]:
            rows, missed = read_messages(self.cluster, stream["path"], "offset:0")
            starts = ["2020-01-01", *(row[1] for row in rows[-1:])] if missed else []
            self.sixth["dropped"] += [
                [stream["path"], start, is_start_dropped(self.cluster, stream["path"], start)] for start in starts
            ]
        self.sixth.update(
            first_offset=read_stream(self.cluster, self.sixth["ticks"]["path"])["firstOffset"],
            follower=read_follower(self.cluster),
        )
        if not self.bucket:
            self.sixth["follower_before"] = self.sixth["follower"]
        return super().finish(broker, login)

    def verify(self):
        super().verify()
        for folder in [] if self.upgrade_to else self.halved():
            self.verify_halves(
                folder,
                [
                    "waits-for-values-",
                    "unreleased-",
                    "overtaken-",
                    "resumed-",
                    "outcomes-",
                    "strict-",
                    *(["oidc:admin-"] if self.sixth["sign_ins"] else []),
                ],
            )
