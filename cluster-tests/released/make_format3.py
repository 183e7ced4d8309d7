"""What make_data.py stores from feature level 7 on: the part `format_3` of a manifest, which check_format3.py compares.

All is made twice. Names that end in 0 are made before the snapshot, and those that end in 1 after it, when some of the former are
also changed. Needs the Python package `cryptography` (45 or later) and `mosquitto_passwd`; the check needs neither."""

import base64
import datetime
import glob
import hashlib
import hmac
import ipaddress
import json
import os
import subprocess
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id
from support.packets import NO_LOCAL, NO_RETAINED, PUBACK, PUBCOMP, PUBREC, PUBREL, RETAIN_AS_PUBLISHED
from support.polling import until

from check_data import mark
from check_format3 import V1, call, client_path, entry, read_view, status_of
from mqtt5 import connect
from targets import Targets

SETTINGS = {"MAINSTAY_LIMITS_SPOOL_BYTES": "2097152"}  # chunks of 128 KiB, so that small backlogs lie in files
LONG, SOON = 200_000_000, 30  # seconds: of sessions and delays that outlast the check, and of those that end during it
BEGIN, END = datetime.datetime(2020, 1, 1), datetime.datetime(2099, 1, 1)
PROPERTIES: list[dict[str, Any]] = [
    {
        "format": 1,
        "type": "text/plain; charset=utf-8",
        "response": "replies/to-me",
        "correlation": "00ff10",
        "expiry": 90_000_000,
        "user": [["site", "север"], ["b", ""], ["site", "again"]],
    },
    {},
    {"user": [["only", "this"]]},
    {"expiry": 5_000_000},
    {"correlation": "", "type": ""},
]
BAD_LOGIN, DISABLED = 0x86, 0x87
REGISTRIES, DEVICES, BROKERS = "/iot-devices/v1/registries", "/iot-devices/v1/devices", "/iot-broker/v1/brokers"


def wait(what, condition):
    until(what, condition, 90, 0.3)


def rules(*texts):
    return [
        dict(zip(("effect", "action", "filter"), (effect.upper(), action.upper(), filter), strict=True))
        for effect, action, filter in map(str.split, texts)
    ]


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def payloads(name, first, count):
    """Every fourth has 6 KB, so that 200 of them fill two chunks."""
    return [
        f"{name} {n} ".encode().ljust(6000, b".") if n % 4 == 0 else f"{name} {n}".encode() for n in range(first, first + count)
    ]


# ------------------------------------------------------------------ certificates and JWTs
class Certificate:
    def __init__(self, name, signer=None, ca=False, unit=None, end=END, address=None):
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name(
            [
                x509.NameAttribute(oid, value)
                for oid, value in ((x509.NameOID.ORGANIZATIONAL_UNIT_NAME, unit), (x509.NameOID.COMMON_NAME, name))
                if value
            ]
        )
        signer, self.serial = signer or self, x509.random_serial_number()
        builder = x509.CertificateBuilder(signer.name, self.name, self.key.public_key(), self.serial, BEGIN, end).add_extension(
            x509.BasicConstraints(ca, None), True
        )
        if address:
            builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))]), False)
        self.pem = builder.sign(signer.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
        self.key_pem = self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ).decode()
        self.both = self.pem + self.key_pem

    def crl(self, serials):
        revoked = [x509.RevokedCertificateBuilder(serial, BEGIN).build() for serial in serials]
        return (
            x509.CertificateRevocationListBuilder(self.name, BEGIN, END, [], revoked)
            .sign(self.key, hashes.SHA256())
            .public_bytes(serialization.Encoding.PEM)
        )


def plain(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def jwt(kid, key, **claims):
    alg = (
        "HS256"
        if isinstance(key, bytes)
        else "RS256"
        if isinstance(key, rsa.RSAPrivateKey)
        else "ES256"
        if isinstance(key, ec.EllipticCurvePrivateKey)
        else "EdDSA"
    )
    signed = ".".join(
        plain(json.dumps(one).encode()) for one in ({"alg": alg, "kid": kid}, {"exp": 4_070_908_800, **claims})
    ).encode()  # 2099
    signature = {
        "HS256": lambda: hmac.new(key, signed, hashlib.sha256).digest(),
        "RS256": lambda: key.sign(signed, padding.PKCS1v15(), hashes.SHA256()),
        "ES256": lambda: b"".join(
            n.to_bytes(32, "big") for n in utils.decode_dss_signature(key.sign(signed, ec.ECDSA(hashes.SHA256())))
        ),
        "EdDSA": lambda: key.sign(signed),
    }[alg]()
    return f"{signed.decode()}.{plain(signature)}"


def jwt_key(kid, key):
    if isinstance(key, bytes):
        return {"id": kid, "secret": base64.b64encode(key).decode()}
    return {
        "id": kid,
        "publicKey": key.public_key()
        .public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        .decode(),
    }


class Format3:
    def __init__(self, cluster, make, killed):
        self.cluster, self.make, self.killed, self.folder = cluster, make, killed, cluster.dev["folder_id"]
        self.ca = Certificate("CA of the targets", ca=True)
        tls = {"ca": self.ca.pem, "certificate": Certificate("target", self.ca, address="127.0.0.1").both}
        self.part = {
            "tls": tls,
            **{
                key: []
                for key in (
                    "shapes logins tokens sessions members half_published wills retained webhooks targets jwks views"
                ).split()
            },
        }
        self.targets = Targets(cluster.target_base, tls, cluster.folder)
        self.spaces, self.imported, self.disabled, self.later, self.connected, self.due, self.values, self.turn = (
            [],
            [],
            [],
            [],
            [],
            [],
            {},
            0,
        )

    # -------------------------------------------------------------- tools
    def call(self, method, path, body=None):
        return call(self.cluster, method, path, body)

    def create(self, path, name, **more):
        """A registry, device or broker: its ID and its login."""
        one = self.make.create(path, name, **(more if path == DEVICES else {"folderId": self.folder, **more}))
        if path != DEVICES:
            self.spaces.append((one, path == REGISTRIES))
        return one, {"user": one, "password": self.make.passwords[-1]["password"]}

    def shape(self, shape):
        if shape not in self.part["shapes"]:
            self.part["shapes"].append(shape)
        return self.part["shapes"].index(shape)

    def row(self, topic, qos, payload, properties=(), **more):
        return [
            topic,
            qos,
            mark(payload),
            self.shape({**dict(properties), **{key: value for key, value in more.items() if value}}),
        ]

    def connect(self, login, client, **more):
        self.turn += 1  # each node in turn
        return connect(self.cluster, login, client, self.turn, **more)

    def send(self, login, messages, client="feeder"):
        """(topic, payload, QoS, retain, properties) each."""
        publisher = self.connect(login, client)
        pids = {
            publisher.begin(topic, payload, qos, retain, **properties) for topic, payload, qos, retain, properties in messages
        }
        assert publisher.read_until(lambda: pids <= publisher.seen[PUBACK] | publisher.seen[PUBCOMP], 60), (
            "not all messages are acknowledged"
        )
        if max(publisher.codes.values()) >= 0x80:
            raise RuntimeError(f"a message to {messages[0][0]} was refused: {publisher.codes}")
        publisher.disconnect()

    def expect(self, what, login, code=0, publishes=(), reads=()):
        self.part["logins"].append(
            {"what": what, "login": login, "code": code, "publishes": dict(publishes), "reads": dict(reads)}
        )

    def user(self, name, space=None, **spec):
        """Its ID and its login."""
        space, password = space or self.plant, f"password of {name}"
        made = self.call("POST", f"/spaces/{space}/users", {"user": {"name": name, "passwords": [{"text": password}], **spec}})
        return made["id"], {"user": f"{space}/{name}", "password": password}

    def after_snapshot(self, change):
        """Runs a change to something of the first half in the second, and one to something of the second half at its end."""
        self.later.append(change)

    # -------------------------------------------------------------- the two halves
    def fill(self, h):
        if not h:
            self.plant, self.owner = self.create(BROKERS, "plant")
            self.meters, self.back_end = self.create(REGISTRIES, "meters")
        for step in (
            self.users,
            self.mosquitto,
            self.authorities,
            self.signers,
            self.tokens,
            self.sessions,
            self.wills,
            self.retained,
            self.groups,
            self.webhooks,
            self.others,
        ):
            step(h)
        for change in self.later if h else []:
            change()

    def users(self, h):
        space = f"/spaces/{self.plant}"
        self.call(
            "POST",
            f"{space}/roles/site-{h}",
            {
                "description": "роль",
                "rules": rules(
                    "deny all sites/${attr.site}/closed/#",
                    "allow all sites/${attr.site}/#",
                    "allow publish own/${username}/${clientid}",
                    "allow publish cost/${$}{x}",
                ),
            },
        )
        _, login = self.user(
            f"датчик:{h}/a",
            description="with everything",
            attributes={"site": f"north-{h}", "empty.one": "-"},
            roles=[f"site-{h}", "readonly"],
            rules=rules(f"allow publish sites/north-{h}/closed/door", "deny read secret/#"),
        )
        self.expect(
            f"user датчик:{h}/a",
            login,
            reads={"secret/x": False, "nothing/#": True},
            publishes={
                f"sites/north-{h}/x": True,
                f"sites/north-{h}/closed/x": False,
                f"sites/north-{h}/closed/door": True,
                "sites/south/x": False,
                f"own/датчик:{h}/a/check-login": True,
                "own/other/check-login": False,
                "cost/${x}": True,
            },
        )
        _, login = self.user(
            f"several-{h}", roles=["readwrite"], passwords=[{"text": "1"}, {"binary": base64.b64encode(b"\xff\x00\xfe").decode()}]
        )
        self.expect(
            f"user several-{h} by the route of the listener",
            {"user": f"several-{h}", "password": "1"},
            publishes={"free/x": True},
        )
        self.expect(f"user several-{h} with a binary password", {"user": login["user"], "binary": "ff00fe"})
        self.expect(f"user several-{h} with a wrong password", login, BAD_LOGIN)
        self.expect(f"disabled user {h}", self.user(f"disabled-{h}", disabled=True)[1], DISABLED)
        device, by_id = self.create(DEVICES, f"pump-{h}", registryId=self.meters)
        self.call("PATCH", f"/devices/{device}/login", {"name": f"pump {h}"})
        self.expect(
            f"device pump-{h} by its login name",
            {**by_id, "user": f"{self.meters}/pump {h}"},
            publishes={f"$devices/{device}/events/x": True},
        )
        stopped, login = self.create(DEVICES, f"stopped-{h}", registryId=self.meters)
        self.call("PATCH", f"/devices/{stopped}/login", {"disabled": True})
        self.disabled.append(stopped)
        _, login = self.user(f"reader-{h}", self.meters, rules=rules("allow read $devices/+/events/#"))
        self.expect(f"user reader-{h} of a registry", login, reads={"$devices/+/events/#": True, "$devices/+/state/#": False})
        self.pump = device, by_id
        if not h:
            self.call("POST", f"{space}/users", {"user": {"anonymous": True, "rules": rules("allow read public/#")}})
            self.call("POST", "/routes:set", {"listener": "mqtt", "spaceId": self.plant, "allowAnonymous": True})
            self.expect("the anonymous user", {}, publishes={"public/x": False}, reads={"public/#": True, "sites/#": False})

        # What is changed or deleted afterwards.
        self.call("POST", f"{space}/roles/changed-{h}", {"rules": rules("allow publish before/#")})
        self.call("POST", f"{space}/roles/deleted-{h}", {"rules": rules("allow all #")})
        self.call("POST", "/routes:set", {"serverName": f"deleted-{h}.example.org", "spaceId": self.plant})
        (changed, old), (deleted, gone) = self.user(f"changed-{h}", roles=[f"changed-{h}"]), self.user(f"deleted-{h}")

        def change():
            self.call("POST", f"{space}/roles/changed-{h}", {"rules": rules("allow publish after/#")})
            self.call(
                "PATCH",
                f"/users/{changed}",
                {"updateMask": "name,passwords", "user": {"name": f"renamed-{h}", "passwords": [{"text": "the new one"}]}},
            )
            self.call("DELETE", f"/users/{deleted}"), self.call("DELETE", f"{space}/roles/deleted-{h}")
            self.call("POST", "/routes:delete", {"serverName": f"deleted-{h}.example.org"})

        self.after_snapshot(change)
        self.expect(
            f"user renamed-{h}",
            {"user": f"renamed-{h}", "password": "the new one"},
            publishes={"after/x": True, "before/x": False},
        )
        self.expect(f"user renamed-{h} with its former password", {**old, "user": f"renamed-{h}"}, BAD_LOGIN)
        self.expect(f"deleted user {h}", gone, BAD_LOGIN)

    def mosquitto(self, h):
        """None of these users logs in here, so no node remembers their passwords and the check needs the hashes."""

        def path(name):
            return os.path.join(self.make.work, f"mosquitto-{h}.{name}")

        argon = Argon2id(salt=os.urandom(16), length=32, iterations=2, lanes=1, memory_cost=1024).derive_phc_encoded(
            f"argon2id {h}".encode()
        )
        for name, content in (
            ("passwd", ""),
            ("acl", "user sha512\ntopic write hall/#\ntopic deny hall/safe\npattern readwrite home/%u/#\n"),
            ("conf", f"allow_anonymous false\npassword_file {path('passwd')}\nacl_file {path('acl')}\n"),
        ):
            with open(path(name), "w") as file:
                file.write(content)
        for kind in ("sha512", "sha512-pbkdf2"):
            subprocess.run(
                ["mosquitto_passwd", "-H", kind, "-b", path("passwd"), kind, f"{kind} {h}"], check=True, capture_output=True
            )
        with open(path("passwd"), "a") as file:
            file.write(f"argon2id:{argon}\n")
        self.make.run(
            "import",
            "mosquitto",
            path("conf"),
            "--broker",
            f"mosquitto-{h}",
            "--folder-id",
            self.folder,
            *(["--default"] if h else []),
        )
        broker = next(
            one["id"]
            for one in self.cluster.all(f"{BROKERS}?folderId={self.folder}", "brokers")
            if one["name"] == f"mosquitto-{h}"
        )
        self.spaces.append((broker, False)), self.imported.append(broker)
        if not h:
            self.call("POST", "/routes:set", {"serverName": "mosquitto.example.org", "spaceId": broker})
        route = {"server_name": "localhost" if h else "mosquitto.example.org"}
        for kind in ("sha512", "sha512-pbkdf2", "argon2id"):
            self.expect(
                f"user {kind} of Mosquitto {h}",
                {**route, "user": kind, "password": f"{kind} {h}"},
                publishes={f"home/{kind}/x": True, "home/other/x": False, "hall/lamp": kind == "sha512", "hall/safe": False},
            )
            self.expect(
                f"user {kind} of Mosquitto {h} with a wrong password",
                {**route, "user": kind, "password": f"{kind} {1 - h}"},
                BAD_LOGIN,
            )

    def authorities(self, h):
        root, factory = Certificate(f"root {h}", ca=True), Certificate(f"factory {h}", ca=True)
        middle, issuer = Certificate(f"intermediate {h}", root, ca=True), f"/spaces/{self.plant}/issuers/ca-{h}"
        self.call(
            "POST",
            issuer,
            {
                "spec": {
                    "description": "for users",
                    "ca": {"certificates": root.pem + middle.pem},
                    "attributeFields": {"site": "ou"},
                    "createLimit": 50,
                    "roles": [f"site-{h}"],
                }
            },
        )
        self.call(
            "POST",
            f"/spaces/{self.meters}/issuers/factory-{h}",
            {"spec": {"ca": {"certificates": factory.pem, "ignoreDates": True}, "devices": True, "createLimit": 1000}},
        )
        self.call("POST", "/routes:set", {"serverName": f"meters-{h}.example.org", "spaceId": self.meters})

        def of_user(certificate):
            return {"user": f"{self.plant}/", "certificate": certificate.both}

        ended = datetime.datetime(2021, 1, 1)
        for name, known in (("known", True), ("new", False)):
            user = of_user(Certificate(f"{name}-by-ca-{h}", middle if known else root, unit=f"{name}-{h}"))
            device = {
                "server_name": f"meters-{h}.example.org",
                "certificate": Certificate(f"{name}-meter-{h}", factory, end=ended).both,
            }
            self.expect(f"a {name} user of CA {h}", user, publishes={f"sites/{name}-{h}/x": True, "sites/south/x": False})
            self.expect(f"a {name} device of CA {h}, with an expired certificate", device, publishes={"$me/device/events": True})
            for login in (user, device) if known else ():
                self.connect(login, "first-login").disconnect()
        self.expect(
            f"an expired certificate of CA {h}", of_user(Certificate(f"expired-{h}", root, unit="x", end=ended)), BAD_LOGIN
        )

        def revoke(name, signer):
            certificate = Certificate(f"{name}-{h}", signer, unit="x")
            self.connect(of_user(certificate), "first-login").disconnect()
            crl = signer.crl([certificate.serial, *(x509.random_serial_number() for _ in range(10))])
            self.call("POST", issuer + ":revoke", {"crl": base64.b64encode(crl).decode()})
            self.expect(f"the certificate {name}-{h}", of_user(certificate), BAD_LOGIN)

        revoke("revoked", root)
        self.after_snapshot(lambda: revoke("revoked-later", middle))

    def signers(self, h):
        issuers, path = f"/spaces/{self.plant}/issuers", f"/jwks/{h}"
        keys = {
            "hmac": os.urandom(32),
            "rsa": rsa.generate_private_key(65537, 2048),
            "ec": ec.generate_private_key(ec.SECP256R1()),
            "ed": ed25519.Ed25519PrivateKey.generate(),
        }
        common = {"attributeFields": {"site": "org.site"}, "createLimit": 50, "roles": [f"site-{h}"]}

        def trust(name):
            return {"issuer": f"https://{name}-{h}.example.org", "audience": "mqtt"}

        def login(name, kid, key, **claims):
            return {
                "user": f"{self.plant}/jwt",
                "password": jwt(
                    kid,
                    key,
                    **{
                        "iss": trust(name)["issuer"],
                        "aud": "mqtt",
                        "sub": f"{name}-{kid}-{h}",
                        "name": f"named-{kid}-{h}",
                        "org": {"site": kid},
                        **claims,
                    },
                ),
            }

        self.call(
            "POST",
            f"{issuers}/keys-{h}",
            {"spec": {**common, "loginField": "name", "jwt": {**trust("keys"), "keys": [jwt_key(*one) for one in keys.items()]}}},
        )
        for kid, key in keys.items():
            self.expect(
                f"a JWT of the {kid} key {h}",
                login("keys", kid, key),
                publishes={f"sites/{kid}/x": True, f"own/named-{kid}-{h}/check-login": True, "sites/south/x": False},
            )
        self.connect(login("keys", "hmac", keys["hmac"]), "first-login").disconnect()
        self.expect(f"a JWT {h} for another audience", login("keys", "ec", keys["ec"], aud="other"), BAD_LOGIN)
        self.expect(f"a JWT {h} of another secret", login("keys", "hmac", os.urandom(32)), BAD_LOGIN)

        fetched = ec.generate_private_key(ec.SECP256R1())
        point = fetched.public_key().public_numbers()
        jwks = {
            "keys": [
                {
                    "kty": "EC",
                    "crv": "P-256",
                    "kid": "fetched",
                    "x": plain(point.x.to_bytes(32, "big")),
                    "y": plain(point.y.to_bytes(32, "big")),
                }
            ]
        }
        self.targets.answers[path] = lambda body: (200, json.dumps(jwks).encode())
        url = f"http://fetcher:Jwks-Password-{h}@127.0.0.1:{self.targets.ports['http']}{path}?key=jwks-query-{h}"
        self.call("POST", f"{issuers}/jwks-{h}", {"spec": {**common, "jwt": {**trust("jwks"), "jwksUrl": url}}})
        wait("the JWK set is fetched", lambda: self.call("GET", f"{issuers}/jwks-{h}").get("jwksKeyIds"))
        self.expect(f"a JWT of the fetched key {h}", login("jwks", "fetched", fetched), publishes={"sites/fetched/x": True})
        self.part["jwks"].append(
            {
                "path": path,
                "sends": {"query": f"key=jwks-query-{h}", "headers": {"Authorization": basic("fetcher", f"Jwks-Password-{h}")}},
            }
        )

        secret = os.urandom(32)
        self.call(
            "POST", f"{issuers}/deleted-{h}", {"spec": {**common, "jwt": {**trust("deleted"), "keys": [jwt_key("gone", secret)]}}}
        )
        self.connect(login("deleted", "gone", secret), "first-login").disconnect()
        self.after_snapshot(lambda: self.call("DELETE", f"{issuers}/deleted-{h}"))
        self.expect(f"a JWT of the deleted issuer {h}", login("deleted", "gone", secret), BAD_LOGIN)

    def tokens(self, h):
        for at, role in enumerate(("admin", "editor", "viewer", "operator", "publisher", "admin", "admin")):
            one = {"name": f"by-api-{at}-{h}", "role": role, "folder": self.folder if at % 2 else ""}
            made = self.call(
                "POST",
                "/tokens",
                {
                    "name": one["name"],
                    "grant": {"role": role, "folderId": one["folder"]},
                    "secret": f"a-secret-of-my-own-choice-{h}" if at == 2 else "",
                },
            )
            self.part["tokens"].append({**one, "secret": made["secret"], **({"revoked": True} if at == 6 else {})})
        self.after_snapshot(lambda: self.call("DELETE", f"/tokens/{made['token']['id']}"))

    def session(self, key, owner, login, name, subscriptions, expiry=LONG, **more):
        """Subscribes to (filter, options, identifier) each, and goes away."""
        client = self.connect(login, name, clean=False, session_expiry=LONG)
        for filter, options, identifier in subscriptions:
            if client.subscribe(filter, options, identifier) != options & 3:
                raise RuntimeError(f"{name} cannot subscribe to {filter}")
        client.disconnect(**({} if expiry == LONG else {"session_expiry": expiry}))
        self.part[key].append(
            {
                "owner": owner,
                "login": login,
                "client": name,
                "expiry": expiry,
                "messages": [],
                "probes": [],
                **more,
                "subscriptions": sorted([filter, options & 3] for filter, options, _ in subscriptions),
            }
        )
        return self.part[key][-1]

    def probe(self, topic, qos, identifiers, by=None, retain=False, arrives=None, kept=False):
        return {
            "by": by or self.owner,
            "topic": topic,
            "retain": retain,
            "arrives": [self.row(arrives or topic, qos, b"probe", identifiers=identifiers, retain=kept)],
        }

    def sessions(self, h):
        user, login = self.user(f"worker-{h}", roles=["readwrite"])
        top, most = f"queue-{h}", 268_435_455
        plans = {
            f"{top}/both/x": (2, [7, most], False),
            f"{top}/both/y": (2, [7], False),
            f"{top}/kept/x": (1, [8], True),
            f"{top}/others/x": (1, [], False),
        }
        options = self.session(
            "sessions",
            user,
            login,
            f"options-{h}",
            [
                (f"{top}/both/#", 2, 7),
                (f"{top}/+/x/#", 0, None),
                (f"{top}/both/x", 1, most),
                (f"{top}/kept/#", 1 | RETAIN_AS_PUBLISHED | NO_RETAINED, 8),
                (f"{top}/others/#", 1 | NO_LOCAL, None),
                (f"own-{h}/#", 1 | NO_LOCAL, 9),
            ],
            expiry=100_000_000 + 1_000_000 * h,
        )
        options["probes"] = [
            *(self.probe(topic, qos, identifiers, retain=True, kept=kept) for topic, (qos, identifiers, kept) in plans.items()),
            self.probe(f"own-{h}/x", 1, [9]),
            {"topic": f"own-{h}/x", "arrives": []},
        ]

        def queue(first):
            messages = [
                (
                    list(plans)[n % 4],
                    f"queued {n}".encode() if n % 30 else bytes(range(256)),
                    1 + n // 4 % 2,
                    n % 3 == 0,
                    PROPERTIES[n % 5] if n % 30 else PROPERTIES[2],
                )
                for n in range(first, first + 60)
            ]
            self.send(self.owner, [(f"{top}/both/x", b"expires in the queue", 1, False, {"expiry": 1}), *messages])
            options["messages"] += [
                self.row(
                    topic,
                    min(qos, plans[topic][0]),
                    payload,
                    properties,
                    identifiers=plans[topic][1],
                    retain=retain and plans[topic][2],
                )
                for topic, payload, qos, retain, properties in messages
            ]

        queue(0)
        self.after_snapshot(lambda: queue(60))

        # A device, which names its topics in another form.
        device, by_id = self.pump
        commands = self.session("sessions", device, by_id, f"commands-{h}", [("$me/device/commands/#", 1, 3)])
        self.send(
            self.back_end, [(f"$devices/{device}/commands/x", f"command {n}".encode(), 1, False, PROPERTIES[n]) for n in range(5)]
        )
        commands["messages"] = [
            self.row("$me/device/commands/x", 1, f"command {n}".encode(), PROPERTIES[n], identifiers=[3]) for n in range(5)
        ]
        commands["probes"] = [self.probe(f"$devices/{device}/commands/x", 1, [3], self.back_end, arrives="$me/device/commands/x")]

        # In flight: six were sent. The third is acknowledged; of the second PUBREC has come, and its PUBREL is not answered.
        flight = self.session("sessions", self.plant, self.owner, f"in-flight-{h}", [(f"flight-{h}/#", 2, 5)])
        messages = [(f"flight-{h}/x", f"flight {n}".encode(), 1 + n % 2, False, PROPERTIES[n % 5]) for n in range(20)]
        self.send(self.owner, messages)
        client = self.connect(
            self.owner, flight["client"], clean=False, acknowledge=False, session_expiry=LONG, receive_maximum=6
        )
        sent = client.collect(6, quiet=0.3)
        client.answer(sent[2]), client.answer(sent[1])
        client.expect_id(PUBREL, sent[1].packet_id)
        sent += client.collect(quiet=0.5)
        client.disconnect()
        flight.update(
            sent_before=[m.packet_id for m in sent[:1] + sent[3:]],
            released_before=[sent[1].packet_id],
            messages=[
                self.row(topic, qos, payload, properties, identifiers=[5])
                for topic, payload, qos, _, properties in messages[:1] + messages[3:]
            ],
        )

        half = {
            "login": login,
            "client": f"half-publisher-{h}",
            "pid": 700 + h,
            "topic": f"halves-{h}/x",
            "payload": "published by halves",
        }
        reader = self.session("sessions", user, login, f"half-reader-{h}", [(half["topic"], 2, None)])
        reader["messages"] = [self.row(half["topic"], 2, half["payload"].encode(), PROPERTIES[0])]
        client = self.connect(login, half["client"], clean=False, acknowledge=False, session_expiry=LONG)
        client.begin(half["topic"], half["payload"].encode(), 2, packet_id=half["pid"], **PROPERTIES[0])
        client.expect_id(PUBREC, half["pid"])
        client.disconnect()
        self.part["half_published"].append(half)

        deleted = self.session("sessions", user, login, f"deleted-{h}", [(f"{top}/#", 1, None)])
        del deleted["expiry"]
        self.after_snapshot(lambda: self.call("POST", f"/clients/{user}:deleteSession", {"clientId": deleted["client"]}))

    def will(self, name, topic, delay):
        """A connection with a will, and what its subscribers get."""
        properties = {**PROPERTIES[0], **({"delay": delay} if delay else {})}
        client = self.connect(
            self.owner,
            name,
            clean=False,
            session_expiry=LONG + 1_000_000,
            will=(topic, f"will of {name}".encode(), 2, True, properties),
        )
        return client, self.row(topic, 2, f"will of {name}".encode(), PROPERTIES[0], retain=True)

    def lose(self, client, name):
        client.drop()
        wait(f"{name} is offline", lambda: self.call("GET", client_path(self.plant, name))["client"].get("state") == "OFFLINE")

    def wills(self, h):
        for name, resume in ((f"lost-{h}", False), (f"returns-{h}", True)):
            client, message = self.will(name, f"wills/{name}", LONG)
            self.lose(client, name)
            self.part["wills"].append({"login": self.owner, "client": name, "resume": resume, "message": message})
        if self.killed:
            client, message = self.will(f"connected-{h}", f"due/connected-{h}", 0)
            self.connected.append(client), self.due.append(message)

    def retained(self, h):
        def keep(messages):
            self.send(self.owner, [(topic, payload, qos, True, properties) for topic, payload, qos, properties in messages])
            for topic, payload, qos, properties in messages:
                self.values[topic] = self.row(topic, qos, payload, properties, retain=True) if payload else None

        keep([(f"values/{h}/{n}", f"value {n}".encode(), 1 + n % 2, PROPERTIES[n % 5]) for n in range(8)])
        self.after_snapshot(lambda: keep([(f"values/{h}/5", b"replaced", 1, PROPERTIES[2]), (f"values/{h}/7", b"", 1, {})]))

        def delete():
            self.call("POST", f"/spaces/{self.plant}/retained:delete", {"topic": f"values/{h}/6"})
            self.values[f"values/{h}/6"] = None

        self.after_snapshot(delete)
        device, by_id = self.pump
        self.send(by_id, [("$me/device/state", b"state", 1, False, PROPERTIES[0])])
        self.part["retained"].append(
            {
                "login": self.back_end,
                "filter": f"$devices/{device}/state",
                "messages": [self.row(f"$devices/{device}/state", 1, b"state", PROPERTIES[0], retain=True)],
            }
        )

    def groups(self, h):
        """In a broker, what was acknowledged has gaps. In a registry, the messages of a device stay in order."""
        user, of_user = self.user(f"member-{h}", roles=["readwrite"])
        device, by_id = self.pump
        for space, owner, login, name, topic, by, ordered in (
            (self.plant, user, of_user, f"work-{h}", f"work-{h}/x", self.owner, False),
            (self.meters, self.meters, self.back_end, f"ingest-{h}", f"$devices/{device}/events/group", by_id, True),
        ):
            member = self.session(
                "members",
                owner,
                login,
                name,
                [(f"$share/{name}/{topic}", 1, 11)],
                ordered=ordered,
                probes=[self.probe(topic, 1, [11], by)],
            )
            self.session("members", owner, login, f"{name}-idle", [(f"$share/{name}/{topic}", 1, None)])

            def work(first, count, space=space, member=member, topic=topic, by=by, ordered=ordered):
                messages = [
                    (topic, payload, 1 + n % 2, False, PROPERTIES[n % 5]) for n, payload in enumerate(payloads("job", first, 200))
                ]
                self.send(by, messages)
                member["messages"] += [
                    self.row(topic, 1, payload, properties, identifiers=[11]) for topic, payload, _, _, properties in messages
                ]
                client = self.connect(member["login"], member["client"], clean=False, acknowledge=False, session_expiry=LONG)
                done = [
                    m
                    for n, m in enumerate(client.collect(len(member["messages"]), quiet=0.1)[:count])
                    if ordered or n < count - 20 or n % 3
                ]
                for message in done:
                    client.answer(message)
                member["messages"] = [row for row in member["messages"] if row[2] not in {mark(m.payload) for m in done}]
                wait(
                    f"the progress of {member['client']} is stored",
                    lambda: (
                        [
                            int(one.get("backlogMessages", 0))
                            for one in self.cluster.all(f"{V1}/spaces/{space}/groups", "groups")
                            if one["name"] == member["client"]
                        ]
                        == [len(member["messages"])]
                    ),
                )
                client.disconnect()

            work(0, 110)
            if not h:
                self.after_snapshot(lambda work=work: work(200, 40))

    def integration(self, name, space, target, paused=False, **more):
        made = self.call(
            "POST",
            "/integrations",
            {"registryId" if dict(self.spaces).get(space) else "brokerId": space, "name": name, "target": target, **more},
        )["id"]
        if paused:
            self.call("POST", f"/integrations/{made}:pause", {})
        return made

    def webhook(self, name, space, tls=False, **more):
        """Paused, with every kind of secret."""
        path, secret = f"/hooks/{name}", lambda kind: f"{kind}-of-{name}"
        sends = {
            "query": f"key={secret('query')}",
            "signing_secret": secret("Signing-secret"),
            "headers": {"x-api-key": secret("header")},
        }
        scheme = "https" if tls else "http"
        target = {
            "url": f"{scheme}://127.0.0.1:{self.targets.ports[scheme]}{path}?{sends['query']}",
            "signingSecret": sends["signing_secret"],
            "headers": dict(sends["headers"]),
        }
        if tls:
            client = Certificate(name, self.ca)
            target.update(
                username="hook",
                password=secret("Password"),
                tls={"caCertificate": self.ca.pem, "clientCertificate": client.pem, "clientKey": client.key_pem},
            )
            sends["client_name"], sends["headers"]["Authorization"] = name, basic("hook", secret("Password"))
        else:
            target["bearerToken"], sends["headers"]["Authorization"] = secret("token"), "Bearer " + secret("token")
        made = self.integration(
            name,
            space,
            {"webhook": target},
            True,
            delivery={"batchSize": 20, "batchCutoff": "0.1s", "retryInterval": "1s"},
            **more,
        )
        self.part["webhooks"].append(
            {"name": name, "id": made, "path": path, "sends": sends, "paused": True, "backlog": [], "dead_letters": []}
        )
        return self.part["webhooks"][-1]

    def rows(self, messages):
        return [[payload, event, at, self.shape(shape)] for payload, event, at, shape in map(entry, messages)]

    def peek(self, hook, count, paused, blocking=None):
        """Has at least `count` messages sent in one request, which fails: that shows the event IDs and times that must be kept.
        The `blocking` message, which was failing until now, is delivered first, since it is retried alone."""
        one, before = f"/integrations/{hook['id']}", len(self.targets.requests)

        def whole():
            return [
                messages
                for request in self.targets.requests[before:]
                if request.path == hook["path"]
                for messages in [json.loads(request.body)["messages"]]
                if len(messages) >= count
            ]

        self.targets.answers[hook["path"]] = lambda body: (
            200 if [entry(message)[0] for message in json.loads(body)["messages"]] == [blocking] else 503,
            b"",
        )
        self.call("PATCH", one, {"delivery": {"batchSize": 1000}}), self.call("POST", one + ":resume", {})
        wait(f"the backlog of {hook['name']} is sent", whole)
        self.call("PATCH", one, {"delivery": {"batchSize": 20}})
        if paused:
            self.call("POST", one + ":pause", {})
        hook.update(backlog=self.rows(whole()[0]), paused=paused)

    def webhooks(self, h):
        hook, sent = self.webhook(f"signed-{h}", self.plant, description="вебхук", mqttTopics=[f"hook-{h}/#", "unused/+"]), []
        one, rejected = f"/integrations/{hook['id']}", [f"message {n}" for n in (3, 5, 7, 9)]

        def deliver(limit):
            """200 more. The target takes those below the limit, except four, and fails from there on."""

            def answer(body):
                marks = [entry(message)[0] for message in json.loads(body)["messages"]]
                return 503 if max(map(sent.index, marks)) >= limit else 400 if set(marks) & set(rejected) else 200, b""

            self.targets.answers[hook["path"]] = answer
            messages = [
                (f"hook-{h}/{n % 2}", payload, 1, False, PROPERTIES[n % 5])
                for n, payload in enumerate(payloads("message", len(sent), 200))
            ]
            sent.extend(mark(message[1]) for message in messages)
            self.send(self.owner, messages)
            self.call("POST", one + ":resume", {})
            wait(
                f"{hook['name']} delivers a part",
                lambda: (
                    status_of(self.cluster, hook["id"])
                    == {"backlogMessages": len(sent) - limit, "deadLetters": 4, "delivered": limit - 4}
                ),
            )

            def failed():
                requests = [one for one in self.targets.requests if (one.path, one.status) == (hook["path"], 503)]
                return [[entry(message)[0] for message in json.loads(request.body)["messages"]] for request in requests]

            wait(f"{hook['name']} fails", lambda: [sent[limit]] in failed())
            self.call("POST", one + ":pause", {})

        deliver(100)

        def go_on():
            limit = 101 if h else 141
            if not h:
                deliver(140)
            (
                self.call("POST", one + "/deadLetters:purge", {"numbers": [1]}),
                self.call("POST", one + "/deadLetters:replay", {"numbers": [2]}),
            )
            self.peek(hook, 10, bool(h), sent[limit - 1])
            refused = {row[0]: row for row in self.rows(self.targets.messages(hook["path"], 400))}
            backlog, expected = hook["backlog"], sent[limit:] + rejected[1:2]
            # The node has not read these yet. Shapes repeat after ten messages.
            for payload in expected[len(backlog) :]:
                backlog.append(refused.get(payload) or [payload, None, None, backlog[-10][3]])
            if [row[0] for row in backlog] != expected:
                raise RuntimeError(f"the backlog of {hook['name']} is not what was published")
            hook["dead_letters"] = [refused[payload] for payload in rejected[2:]]

        self.after_snapshot(go_on)

        # Connection events, a will and presence of a registry, over TLS with a client certificate. It is never edited.
        registry, _ = self.create(REGISTRIES, f"watched-{h}")
        device, login = self.create(DEVICES, f"watched-device-{h}", registryId=registry)
        events = self.webhook(
            f"events-{h}", registry, tls=True, mqttTopics=["$devices/+/events/#", "$presence/#"], connectionEvents=True
        )
        client = self.connect(login, "watched", will=("$me/device/events/will", b"gone", 1, False, PROPERTIES[0]))
        client.publish("$me/device/events/x", bytes(range(256)))
        client.disconnect(4)
        wait("all events are stored", lambda: status_of(self.cluster, events["id"])["backlogMessages"] == 6)
        self.peek(events, 6, paused=True)

    def others(self, h):
        """Paused, each with a backlog. Their addresses are those of the listeners in targets.py."""
        ports, topic = self.targets.ports, f"others-{h}/x"
        logins = {
            kind: [kind.replace("stream", "kafka"), f"{kind}-user-{h}", f"Password-for-{kind}-{h}"]
            for kind in ("postgres", "kafka", "mqtt", "stream")
        }

        def kafka(kind):
            return {
                "bootstrapServers": [f"127.0.0.1:{ports['kafka']}"],
                "saslMechanism": "PLAIN",
                "username": logins[kind][1],
                "password": logins[kind][2],
            }

        delivery = {
            "batchSize": 500,
            "batchCutoff": "0.020s",
            "retryAttempts": 1000,
            "retryInterval": "2s",
            "backlogBytes": 1048576,
            "fullBacklog": "HOLD_PUBLISHERS",
        }
        targets = {
            "postgres": {
                "url": f"postgres://{logins['postgres'][1]}:{logins['postgres'][2]}@127.0.0.1:{ports['postgres']}/telemetry?sslmode=disable",
                "table": "iot.Readings",
            },
            "kafka": {**kafka("kafka"), "topic": "telemetry", "format": "RAW", "disableIdempotence": True},
            "mqtt": {
                "url": f"mqtt://127.0.0.1:{ports['mqtt']}",
                "clientId": f"bridge-{h}",
                "username": logins["mqtt"][1],
                "password": "to be replaced",
                "inboundTopics": [f"others-{h}/in/#"],
                "localPrefix": f"others-{h}/",
                "remotePrefix": "remote/",
            },
        }
        for kind, target in targets.items():
            made = self.integration(f"{kind}-{h}", self.plant, {kind: target}, True, mqttTopics=[topic], delivery=delivery)
            self.part["targets"].append({"name": f"{kind}-{h}", "id": made, "login": logins[kind]})
        self.call("PATCH", f"/integrations/{made}", {"target": {"mqtt": {"password": logins["mqtt"][2]}}})
        deleted = self.integration(f"deleted-{h}", self.plant, {"postgres": targets["postgres"]}, True, mqttTopics=[topic])
        self.send(self.owner, [(topic, f"other {n}".encode(), 1 + n % 2, n == 2, PROPERTIES[n % 5]) for n in range(10)])
        self.part["targets"][-1]["messages"] = [
            self.row("remote/x", 1, f"other {n}".encode(), PROPERTIES[n % 5], retain=n == 2) for n in range(10)
        ]
        self.after_snapshot(lambda: self.call("DELETE", f"/integrations/{deleted}"))

        # A data stream export, which runs as an integration once its database has a connection.
        (registry, _), database = self.create(REGISTRIES, f"exported-{h}"), f"/ru-central1/b1g/etn{h}"
        device, login = self.create(DEVICES, f"exported-device-{h}", registryId=registry)
        self.make.run(
            "iot",
            "registry",
            "yds-export",
            "add",
            "--registry-id",
            registry,
            "--name",
            f"archive-{h}",
            "--database",
            database,
            "--stream",
            "archive",
            "--stream-service-account-id",
            "unused",
        )
        self.call(
            "POST",
            "/streamConnections:set",
            {"folderId": self.folder, "database": database, "kafka": kafka("stream"), "delivery": {"batchSize": 100}},
        )
        export = self.cluster.all(f"{V1}/integrations?registryId={registry}", "integrations")[0]["id"]
        self.call("POST", f"/integrations/{export}:pause", {})
        self.send(login, [("$me/device/events", f"exported {n}".encode(), 1, False, {}) for n in range(10)])
        self.part["targets"].append({"name": f"archive-{h}", "id": export, "login": logins["stream"]})

    # -------------------------------------------------------------- the end
    def views(self):
        """(path, field of the list, keys of an item, fields that are not compared) of all that the API must show."""
        views = [
            ("/routes", "routes", ["serverName", "listener"], []),
            (f"/streamConnections?folderId={self.folder}", "connections", ["id"], []),
        ]
        for space, is_registry in self.spaces:
            imported = (
                "?withPasswordHashes=true" if space in self.imported else ""
            )  # a later release may hash its own passwords anew
            views += [
                (f"/spaces/{space}/users{imported}", "users", ["id"], []),
                (f"/spaces/{space}/roles", "roles", ["name"], []),
                (f"/spaces/{space}/issuers", "issuers", ["name"], []),
                (f"/spaces/{space}/groups", "groups", ["name"], ["backlogAge", "backlogBytes", "stall"]),
                (f"/integrations?{'registryId' if is_registry else 'brokerId'}={space}", "integrations", ["id"], []),
            ]
            views += [
                (f"/spaces/{space}/{path}", field, ["deviceId"], [])
                for path, field in (("deviceLogins", "logins"), ("presence", "devices"))
                if is_registry
            ]
            views += [
                (f"/spaces/{space}/issuers/{one['name']}/revoked", "serialHashes", ["value"], [])
                for one in self.call("GET", f"/spaces/{space}/issuers").get("issuers", [])
                if "ca" in one["spec"]
            ]
        for one in self.cluster.all(f"{V1}/integrations?folderId={self.folder}", "integrations"):
            views += [
                (
                    f"/integrations/{one['id']}/status",
                    None,
                    ["integrationId"],
                    [
                        "state",
                        "node",
                        "lastError",
                        "lastErrorAt",
                        "backlogBytes",
                        "backlogAge",
                        "nodes",
                        "stall",
                        "blockingMessage",
                    ],
                ),
                (f"/integrations/{one['id']}/deadLetters", "deadLetters", ["number"], []),
            ]
        return views

    def finish(self, broker, login):
        """The part of the manifest. `broker` is the one in which messages are in flight at a kill."""
        for view in (dict(zip(("path", "field", "keys", "without"), one, strict=False)) for one in self.views()):
            items = {key: one for key, one in read_view(self.cluster, view).items() if not one.get("builtIn")}
            self.part["views"].append({**view, "items": items})
        self.part["retained"].append(
            {"login": self.owner, "filter": "values/#", "messages": [row for row in self.values.values() if row]}
        )

        if self.killed:
            self.at_the_kill = (
                self.session("sessions", broker, login, "at-the-kill-5", [("kill/#", 1, None)]),
                self.session(
                    "members", broker, login, "at-the-kill-member", [("$share/at-the-kill/kill/#", 1, None)], ordered=False
                ),
                self.webhook("at-the-kill", broker, mqttTopics=["kill/#"]),
                broker,
            )
        client, message = self.will("soon", "due/will", SOON)
        self.lose(client, "soon")
        self.connect(self.owner, "expires-soon", clean=False, session_expiry=SOON).disconnect()
        self.send(self.owner, [("due/expires", b"soon", 1, True, {"expiry": SOON})])
        self.part.update(space=self.plant, owner=self.owner, due={"session": "expires-soon", "messages": [*self.due, message]})
        return self.part

    def after_kill(self, messages):
        """`messages`: (payload, "may" or nothing) of all that were published to kill/x."""
        session, member, hook, broker = self.at_the_kill
        session["messages"] = member["messages"] = [["kill/x", 1, payload, self.shape({}), *may] for payload, *may in messages]
        shape = self.shape(
            {"event_type": "yandex.cloud.events.iot.IoTBrokerMessage", "broker_id": broker, "mqtt_topic": "kill/x"}
        )
        hook["backlog"] = [[payload, None, None, shape, *may] for payload, *may in messages]

    def files(self, pattern):
        return [sorted(glob.glob(os.path.join(self.cluster.data, f"n{node}", pattern))) for node in range(self.cluster.count)]

    def all_snapshots(self):
        return set(glob.glob(os.path.join(self.cluster.data, "n*", "**", "*.snapshot"), recursive=True))

    def halved(self, pattern=""):
        """The directories of the nodes, or those in them that match, whose last snapshot is the one between the halves."""
        later = {os.path.dirname(os.path.dirname(path)) for path in self.all_snapshots() - self.snapshots}
        return [folder for folder in map(os.path.normpath, sum(self.files(pattern), [])) if folder not in later]

    def verify(self):
        """Of the stopped nodes: the first half is in the snapshot, the second only in the log, and the spools have files.
        A node that applies slowly writes a second snapshot, which is accepted in a cluster."""

        def has(paths, word):
            return any(word in open(path, "rb").read() for path in paths)

        halved = (os.path.relpath(folder, self.cluster.data) for folder in self.halved() + self.halved("groups/*"))
        print("the second half is in the log alone in:", *halved)
        if (not self.halved() and self.cluster.count == 1) or not all(self.files("spools/*.chunk")):
            raise RuntimeError("the only node has written a second snapshot, or a node has no spool file")
        for folder in self.halved():
            snapshot, log = glob.glob(f"{folder}/snapshots/*.snapshot"), glob.glob(f"{folder}/log/*.segment")
            for name in (
                "several-",
                "site-",
                "ca-",
                "keys-",
                "by-api-1-",
                "options-",
                "will of lost-",
                "queue-",
                "work-",
                "signed-",
                "archive-",
            ):
                if (
                    not has(snapshot, f"{name}0".encode())
                    or has(snapshot, f"{name}1".encode())
                    or not has(log, f"{name}1".encode())
                ):
                    raise RuntimeError(f"{name}0 is not in the snapshot, or {name}1 is not in the log alone")
