"""A JWT as the MQTT password. PyJWT signs the tokens, and the JWKS servers are on loopback."""

import base64
import datetime
import functools
import hmac
import http.server
import ipaddress
import json
import os
import signal
import ssl
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from support import admin
from support.api import Api
from support.client import Closed
from support.cluster import LONG, Cluster, time_limit
from support.packets import Login, Will
from support.polling import until
from support.spaces import Space, unique

BAD_CREDENTIAL, DISABLED, MAXIMUM_CONNECT_TIME = 4, 5, 0xA0
ISS, AUD = "https://login.test", "mqtt"
FLAGS = ["--iss", ISS, "--aud", AUD, "--create", "--role", "readwrite"]
SECRET = b"a-secret-of-64-bytes-".ljust(64, b"x")
FETCHES = "mainstay_jwks_fetches_total"
KINDS = {"RS": "rsa", "PS": "rsa", "ES256": "p256", "ES384": "p384", "EdDSA": "ed25519"}
ALGORITHMS = [f"{family}{bits}" for family in ("HS", "RS", "PS") for bits in (256, 384, 512)] + ["ES256", "ES384", "EdDSA"]
# Of a token that expires during a test; the login must fit in it.
TOKEN_SECONDS = 6 if LONG else 15


def key(kind="p256", name=""):
    """The same private key for the same kind and name."""
    return generate_key(kind, name)


@functools.cache
def generate_key(kind, _name):
    return {
        "rsa": lambda: rsa.generate_private_key(65537, 2048),
        "rsa1024": lambda: rsa.generate_private_key(65537, 1024),
        "p256": lambda: ec.generate_private_key(ec.SECP256R1()),
        "p384": lambda: ec.generate_private_key(ec.SECP384R1()),
        "p521": lambda: ec.generate_private_key(ec.SECP521R1()),
        "ed25519": ed25519.Ed25519PrivateKey.generate,
    }[kind]()


def key_for(algorithm):
    return SECRET if algorithm.startswith("HS") else key(KINDS.get(algorithm) or KINDS[algorithm[:2]])


def public(private, encoding=Encoding.PEM, form=PublicFormat.SubjectPublicKeyInfo):
    return private.public_key().public_bytes(encoding, form)


def jwk(private, *, is_private=False, **members):
    name = "RS256" if isinstance(private, rsa.RSAPrivateKey) else "ES256" if hasattr(private, "curve") else "EdDSA"
    return jwt.get_algorithm_by_name(name).to_jwk(private if is_private else private.public_key(), as_dict=True) | members


def certificate(private):
    name, now = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "login")]), datetime.datetime.now(datetime.UTC)
    day = datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, private.public_key(), 1, now - day, now + day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]), False)
    return builder.sign(private, hashes.SHA256()).public_bytes(Encoding.PEM)


def claims(**changed):
    """A claim that is set to None is left out."""
    usual = {"iss": ISS, "aud": AUD, "sub": "pump", "exp": int(time.time()) + 600}
    return {name: value for name, value in (usual | changed).items() if value is not None}


def token(signer=None, algorithm="ES256", headers=None, **changed):
    # PyJWS, because PyJWT's own checks refuse some of the wrong claims.
    return jwt.PyJWS().encode(json.dumps(claims(**changed)).encode(), signer or key_for(algorithm), algorithm, headers)


def token_of(kid, **changed):
    return token(key("p256", kid), headers={"kid": kid}, **changed)


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def unsigned(header):
    return ".".join(base64url(json.dumps(part).encode()) for part in (header, claims()))


def public_key(text):
    return {"publicKey": text if isinstance(text, str) else text.decode()}


def secret(data):
    return {"secret": base64.b64encode(data).decode()}


def path(space, name="login"):
    return f"/mainstay/v1/spaces/{space.id}/issuers/{name}"


def request(keys, trust, spec):
    trust = {"keys": list(keys), "issuer": ISS, "audience": AUD} | (trust or {})
    return {"spec": {"jwt": trust, "createLimit": 100, "roles": ["readwrite"]} | spec}


def set_issuer(space, *keys, trust=None, name="login", api=None, **spec):
    return (api or space.cluster.apis[0]).good("POST", path(space, name), request(keys, trust, spec))


def error_of(space, *keys, trust=None, api=None):
    status, response = (api or space.cluster.apis[0]).call("POST", path(space), request(keys, trust, {}))
    assert status == 400, response
    return response["message"]


def key_ids(space, node=0):
    return space.cluster.apis[node].get(path(space)).get("jwksKeyIds", [])


def login(space, password):
    return space.login("jwt", password)


def code(space, password, node=0):
    return space.connect(login(space, password), node=node).code


def wait_for_log(space, text):
    def log():
        status, out, err = space.cluster.run("iot", "broker", "logs", space.id)
        assert status == 0, err
        return out

    until(lambda: f"{text!r} in {log()}", lambda: text in log(), 10, 0.2)


def wait_for_warning(space, text):
    """Returns the node's line about a failed fetch."""
    def lines():
        return [line for line in space.cluster.output().splitlines() if space.id in line and "JWK set" in line]

    return until(lambda: f"{text!r} in {lines()}", lambda: next((line for line in lines() if text in line), None), 15, 0.1)


class Jwks(http.server.ThreadingHTTPServer):
    """Responds with `status`, `headers` and `body` once `is_open` is set; without a status it closes the connection."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            server = self.server
            status, body = server.status, server.body
            server.requests.append((self.path, self.headers.get("Authorization")))
            server.is_open.wait(30)
            if status:
                self.send_response(status)
                for header in server.headers.items():
                    self.send_header(*header)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, *_):
            pass

    def __init__(self, context=None):
        super().__init__(("127.0.0.1", 0), self.Handler)
        if context:
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.server_port}/keys"
        self.requests, self.is_open = [], threading.Event()
        self.is_open.set()
        self.publish("first")
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def publish(self, *keys):
        """Each is a JWK, or the ID of a key for `token_of`."""
        keys = [jwk(key("p256", one), kid=one) if isinstance(one, str) else one for one in keys]
        self.status, self.headers, self.body = 200, {}, json.dumps({"keys": keys}).encode()

    def handle_error(self, *_):
        """A node closes the connection of a response that is too large."""


@pytest.fixture
def serve_jwks():
    """`serve_jwks(space)` starts a server. The issuer is deleted before it stops, so that no node dials a freed port."""
    started = []

    def serve(space, context=None):
        started.append((space, Jwks(context)))
        return started[-1][1]

    yield serve
    for space, _ in started:
        space.cluster.apis[0].call("DELETE", path(space))
    for _, server in started:
        server.is_open.set()
        server.shutdown()
        server.server_close()


def trust_jwks(space, server, **trust):
    set_issuer(space, trust={"jwksUrl": server.url} | trust)
    return until("the keys are fetched without a login", lambda: key_ids(space), 10)


@pytest.fixture(scope="module")
def every_kind(cluster):
    with Space(cluster) as space:
        set_issuer(space, secret(SECRET), *(public_key(public(key(kind))) for kind in sorted(set(KINDS.values()))))
        yield space


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_each_algorithm_logs_in_with_its_key_only(every_kind, algorithm):
    client = every_kind.client(login(every_kind, jwt.encode(claims(), key_for(algorithm), algorithm)))
    assert client.subscribe("t") == [1]
    client.publish("t", algorithm)
    assert [message.payload.decode() for message in client.receive()] == [algorithm]

    other = SECRET[::-1] if algorithm.startswith("HS") else key(KINDS.get(algorithm) or "rsa", "other")
    assert code(every_kind, token(other, algorithm)) == BAD_CREDENTIAL


def expired():
    return [token(None, "RS256", exp=int(time.time()) - seconds) for seconds in (0, 30, 3600)]


def for_another_audience():
    return [token(None, "RS256", aud="billing")]


def with_alg_none():
    return [jwt.encode(claims(), None, "none"), unsigned({"alg": "NONE"}) + "."]


def with_the_public_key_as_hmac_secret():
    """PyJWT refuses to sign these."""
    text, private = unsigned({"alg": "HS256", "typ": "JWT"}), key("rsa")
    forms = [public(private), public(private).strip(), public(private, Encoding.DER)]
    forms.append(public(private, Encoding.DER, PublicFormat.PKCS1))
    return [f"{text}.{base64url(hmac.digest(form, text.encode(), 'sha256'))}" for form in forms]


@pytest.mark.parametrize(("make", "reason"), [
    (expired, "the token expired at"),
    (for_another_audience, "the claim aud does not contain"),
    (with_alg_none, "the header alg is"),
    (with_the_public_key_as_hmac_secret, "no key matches"),
])
def test_invalid_tokens_are_refused_and_the_log_says_why(broker, tmp_path, make, reason):
    (tmp_path / "key.pem").write_bytes(public(key("rsa")))
    broker.cli("issuer", "set", "login", "--jwt-key", tmp_path / "key.pem", *FLAGS)
    assert code(broker, jwt.encode(claims(), key("rsa"), "RS256")) == 0
    refused = make()
    assert [code(broker, one) for one in refused] == [BAD_CREDENTIAL] * len(refused)
    wait_for_log(broker, reason)
    assert refused[0].split(".")[1] not in broker.cluster.output()


def test_a_login_by_token_is_counted_as_such(every_kind):
    def counts():
        return Counter(admin.counted(every_kind.cluster.nodes[0], "mainstay_authentications_total", "method"))

    before = counts()
    assert code(every_kind, token()) == 0
    assert counts() - before == {"token": 1}


def test_claims_and_headers(every_kind):
    now = int(time.time())
    accepted = [{"aud": ["billing", AUD]}, {"nbf": now + 30}, {"iat": now + 9999}, {"exp": now + 600.5}, {"exp": 1e300}]
    for changed in [*accepted, {"sub": 42}]:
        every_kind.client(login(every_kind, token(**changed))).ping()
    refused = [
        {"exp": None}, {"exp": str(now + 600)}, {"exp": -1e300}, {"nbf": now + 120}, {"nbf": "now"},
        {"aud": None}, {"aud": []}, {"aud": ["billing"]}, {"aud": AUD.upper()}, {"iss": None}, {"iss": ISS + "/"},
        {"sub": None}, {"sub": ""}, {"sub": ["pump"]}, {"sub": 1.5}, {"sub": "x" * 257}, {"sub": "a/#"},
        {"headers": {"crit": ["unknown"], "unknown": 1}},
    ]
    for changed in refused:
        assert code(every_kind, token(**changed)) == BAD_CREDENTIAL, changed
    header, _, signature = token().split(".")
    assert code(every_kind, ".".join([header, token(sub="boss").split(".")[1], signature])) == BAD_CREDENTIAL


def test_a_token_may_end_with_a_line_break_and_fill_the_password(every_kind):
    assert code(every_kind, token() + "\r\n") == 0
    large = token(groups="g" * 48_000)
    assert 64_000 < len(large) <= 65_535
    assert code(every_kind, large) == 0


def test_the_user_name_only_selects_the_tenant(cluster, broker):
    set_issuer(broker, public_key(public(key())), roles=[])
    broker.user("boss")
    broker.user("pump", "--rule", "allow read ${username}")
    broker.cli("route", "set", "--listener", "mqtt")
    try:
        for name in "", "unused", "boss", f"{broker.id}/", f"{broker.id}/boss":
            assert broker.client(Login(name, token())).subscribe("pump", "boss") == [1, 0x80], name
        assert broker.client5(Login(None, token())).subscribe("pump") == [1]
        with Space(cluster) as other:
            assert code(other, token()) == BAD_CREDENTIAL
            set_issuer(other, public_key(public(key("p256", "other"))))
            assert code(other, token()) == BAD_CREDENTIAL
    finally:
        cluster.apis[0].good("POST", "/mainstay/v1/routes:delete", {"listener": "mqtt"})


def test_a_password_that_looks_like_a_token_still_logs_in(broker):
    set_issuer(broker, public_key(public(key())))
    for password in token(key("p256", "other")), token(exp=1), "a.b.c":
        assert broker.connect(broker.user(unique("old"), password=password)).code == 0


def test_a_token_needs_an_enabled_user_or_device(broker, registry):
    set_issuer(broker, public_key(public(key())), createLimit=0)
    assert code(broker, token()) == BAD_CREDENTIAL
    broker.cli("user", "add", "pump", "--no-password")
    client = broker.client(login(broker, token()))
    broker.cli("user", "disable", "pump")
    assert client.wait_closed()
    assert code(broker, token()) == DISABLED

    set_issuer(registry, public_key(public(key())), devices=True, roles=[], loginField="device")
    device, other = registry.device().user, registry.device().user
    client = registry.client(login(registry, token(device=device)))
    assert client.subscribe(f"$devices/{device}/commands", f"$devices/{other}/commands") == [1, 0x80]


def test_claims_become_attributes_of_the_session(three_nodes):
    with Space(three_nodes) as broker:
        broker.cli("role", "set", "line", "--rule", "allow all ${attr.site}/${attr.line}/#")
        fields = {"site": "https://login.test/site", "line": "place.line"}
        set_issuer(broker, public_key(public(key())), roles=["line"], attributeFields=fields)

        def at(site):
            return login(broker, token(place={"line": 7}, **{fields["site"]: site}))

        first, second = broker.client(at("north"), node=0), broker.client(at("north"), node=1)
        assert first.subscribe("north/7/#", "north/8/#", "south/7/#") == [1, 0x80, 0x80]
        second.publish("north/7/flow", "same attributes")
        assert [message.payload for message in first.receive()] == [b"same attributes"]
        assert code(broker, token()) == BAD_CREDENTIAL, "a claim is missing"
        first.ping()

        moved = broker.client(at("south"), node=2)
        assert first.subscribe("north/7/x", "south/7/#") == [1, 0x80]
        assert moved.subscribe("north/7/#", "south/7/#") == [0x80, 1]
        assert broker.client(at("+")).subscribe("north/7/#") == [0x80], "a value is not a wildcard"


def test_simultaneous_logins_of_one_name_keep_their_own_attributes(broker):
    broker.cli("role", "set", "site", "--rule", "allow all ${attr.site}/#")
    set_issuer(broker, public_key(public(key())), roles=["site"], attributeFields={"site": "site"})

    def connect(name, site):
        return broker.client(login(broker, token(sub=name, site=site)))

    with ThreadPoolExecutor(2) as pool:
        for name in map(str, range(10)):
            north, south = pool.map(connect, [name] * 2, ["north", "south"])
            assert north.subscribe("north/1", "south/1") == [1, 0x80] and south.subscribe("north/1", "south/1") == [0x80, 1]


def test_a_claim_that_the_api_would_refuse_is_not_stored(broker):
    set_issuer(broker, public_key(public(key())), attributeFields={"name": "name"})
    for wrong in {"name": "a\tb"}, {"name": "x" * 257}, {"name": "a", "sub": "a\tb"}:
        assert code(broker, token(**wrong)) == BAD_CREDENTIAL, wrong
    assert broker.cli("user", "list") == []
    assert code(broker, token(name="a b")) == 0
    assert code(broker, token(name="a\tb")) == BAD_CREDENTIAL
    assert broker.cli("user", "get", "pump")["attributes"] == {"name": "a b"}


def test_expiry_closes_the_connection_and_publishes_the_will(three_nodes):
    """https://github.com/emqx/emqx/issues/13473"""
    with Space(three_nodes) as broker:
        set_issuer(broker, public_key(public(key())))
        watcher, lasting = broker.client(broker.own, node=1), broker.client(login(broker, token()))
        watcher.subscribe("gone/#")
        expires = time.time() + TOKEN_SECONDS
        short = login(broker, token(exp=expires))
        old = broker.client(short, will=Will("gone/3", qos=1))
        new = broker.client5(short, node=2, will=Will("gone/5", qos=1))
        assert old.wait_closed()
        assert expires - 0.05 <= time.time() < expires + time_limit(2)
        new.expect_disconnect(MAXIMUM_CONNECT_TIME)
        assert sorted(message.topic for message in watcher.receive(2)) == ["gone/3", "gone/5"]
        assert broker.connect(short).code == BAD_CREDENTIAL
        lasting.ping()
        assert admin.counted(three_nodes.nodes[0], "mainstay_connections_closed_total", "reason")["token_expired"] >= 1


def test_a_throttled_client_does_not_outlive_its_token():
    limited = {**os.environ, "MAINSTAY_LIMITS_SPACE_MESSAGES_PER_SECOND": "20"}
    with Cluster(1, environment=limited) as cluster, Space(cluster) as broker:
        set_issuer(broker, public_key(public(key())))
        expires = time.time() + TOKEN_SECONDS
        client = broker.client(login(broker, token(exp=expires)))
        for _ in range(1_000):
            client.publish("up", b"x", qos=0)
        assert client.wait_closed() and time.time() < expires + time_limit(2)
        assert sum(admin.counted(cluster.nodes[0], "mainstay_rate_limited_total", "scope").values()) > 0


def test_no_message_is_lost_when_a_token_expires(three_nodes):
    """https://github.com/rabbitmq/rabbitmq-server/issues/2922"""
    with Space(three_nodes) as broker:
        set_issuer(broker, public_key(public(key())))
        reader = broker.client(login(broker, token(sub="reader")), "reader", node=2, clean=False)
        reader.subscribe("up")
        publisher = broker.client(broker.own, node=1)
        client = broker.client(login(broker, token(exp=time.time() + TOKEN_SECONDS)), "pump", clean=False)
        client.subscribe("down")
        sent, acknowledged, deadline = [], [], time.monotonic() + TOKEN_SECONDS + time_limit(7)
        with pytest.raises((Closed, OSError)):
            while time.monotonic() < deadline:
                sent.append(str(len(sent)).encode())
                publisher.publish("down", sent[-1])
                client.publish("up", sent[-1])
                acknowledged.append(sent[-1])
                # Paces the loop, so that the reader's queue stays below its limit.
                client.read_until(lambda: False, 0.02)
        publisher.publish("down", "after")
        publisher.publish("up", "after")

        renewed = broker.client(login(broker, token()), "pump", node=1, clean=False)
        assert renewed.present
        received = [message.payload for message in client.take_messages() + renewed.receive_until("after")]
        assert list(dict.fromkeys(received)) == [*sent, b"after"]
        assert acknowledged and set(acknowledged) <= {message.payload for message in reader.receive_until("after")}


def test_adding_a_static_key_keeps_connections_and_removing_one_closes_them(broker):
    first, second = ({"id": kid} | public_key(public(key("p256", kid))) for kid in ("first", "second"))
    set_issuer(broker, first)
    client = broker.client(login(broker, token_of("first")))
    set_issuer(broker, first, second)
    client.ping()
    assert code(broker, token(key("p256", "second"))) == 0, "without a kid every key is tried"
    assert code(broker, token(key("p256", "second"), headers={"kid": "first"})) == BAD_CREDENTIAL
    set_issuer(broker, second)
    assert client.wait_closed()
    assert [code(broker, token_of(kid)) for kid in ("first", "second")] == [BAD_CREDENTIAL, 0]


def test_each_issuer_has_its_own_keys_and_claims(broker):
    set_issuer(broker, public_key(public(key())))
    set_issuer(broker, secret(SECRET), trust={"issuer": "other", "audience": ""}, name="other")
    assert [code(broker, token()), code(broker, token(None, "HS256", iss="other", aud=None))] == [0, 0]
    assert [code(broker, token(iss="other")), code(broker, token(None, "HS256"))] == [BAD_CREDENTIAL] * 2


def test_public_keys_are_read_in_every_form(broker):
    private = key("rsa")
    pem = public(private).decode()
    encryption = jwk(key("rsa", "other"), use="enc")
    forms = [
        pem, "\ufeff" + pem.replace("\n", "\r\n"), public(private, form=PublicFormat.PKCS1), certificate(private),
        base64.b64encode(public(private, Encoding.DER)), json.dumps(jwk(private)),
        json.dumps({"keys": [encryption, jwk(private)]}),
    ]
    for form in forms:
        (stored,) = set_issuer(broker, public_key(form))["spec"]["jwt"]["keys"]
        assert stored["publicKey"] == pem, form


def test_invalid_settings_are_refused_without_showing_a_secret(broker):
    private = key().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    encrypted = key().private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, BestAvailableEncryption(b"x"))
    private_jwk = jwk(key(), is_private=True)
    hidden = [*private.splitlines()[1:-1], private_jwk["d"], "hunter2"]
    pem = public(key())
    for one, expected in [
        (public_key(private), "private key"),
        (public_key(pem.decode() + private), "private key"),
        (public_key(encrypted), "private key"),
        (public_key(json.dumps(private_jwk)), "private key"),
        (public_key(json.dumps({"kty": "oct", "k": "hunter2"})), "symmetric"),
        (public_key("hunter2"), "expected a PEM public key"),
        (public_key('{"k": hunter2'), "invalid JSON at line 1"),
        (public_key('{"keys": []}'), "no key for signatures"),
        (public_key(json.dumps(jwk(key()) | {"y": "?"})), "member y"),
        (public_key(public(key("rsa1024"))), "RSA with 1024 bits"),
        (public_key(public(key("p521"))), "P-521"),
        (secret(pem), "HMAC secret"),
        (secret(private.encode()), "HMAC secret"),
        (secret(public(key(), Encoding.DER)), "HMAC secret"),
        (secret(public(key("rsa"), Encoding.DER, PublicFormat.PKCS1)), "HMAC secret"),
        (secret(json.dumps(jwk(key())).encode()), "HMAC secret"),
        (secret(b"hunter2" * 200), "1 to 1024 bytes"),
        (secret(b""), "no stored secret"),
        ({"id": "empty"}, "expected public_key or secret"),
    ]:
        message = error_of(broker, one)
        assert message.startswith("spec.jwt.keys[0]") and expected in message, message
        assert not any(text in message for text in hidden)
    assert "at least one key" in error_of(broker)
    assert not any(text in broker.cluster.output() for text in hidden)


def test_invalid_jwks_settings_are_refused(broker, serve_jwks):
    server = serve_jwks(broker)
    for trust, expected in [
        ({"jwksUrl": server.url, "issuer": ""}, "jwt.issuer: required"),
        ({"jwksUrl": server.url, "audience": ""}, "jwt.audience: required"),
        ({"jwksUrl": server.url.replace("http", "ftp") + "?hunter2"}, "jwt.jwks_url: expected http:// or https://"),
        ({"jwksUrl": server.url + "?***"}, "jwt.jwks_url: it contains ***"),
        ({"jwksUrl": server.url, "jwksCa": "ca.pem"}, "jwt.jwks_ca: no certificate"),
        ({"jwksUrl": server.url, "jwksCa": certificate(key()).decode()}, "jwt.jwks_ca: certificates need an https:// URL"),
    ]:
        message = error_of(broker, trust=trust)
        assert expected in message and "hunter2" not in message, message
    assert not server.requests


def test_secrets_are_not_returned_and_survive_a_round_trip(broker, serve_jwks, tmp_path):
    server, api = serve_jwks(broker), broker.cluster.apis[0]
    (tmp_path / "secret").write_bytes(SECRET + b" \r\n\r\n")
    url = server.url.replace("//", "//me:hunter2@") + "?key=hunter3"
    flags = ["--jwt-secret-file", tmp_path / "secret", "--jwks-url", url, *FLAGS]
    shown = json.dumps([broker.cli("issuer", "set", "login", *flags), broker.cli("issuer", "list"), api.get(path(broker))])
    assert code(broker, token_of("first")) == 0
    assert server.requests == [("/keys?key=hunter3", "Basic " + base64.b64encode(b"me:hunter2").decode())]

    spec = api.get(path(broker))["spec"]
    assert spec["jwt"]["jwksUrl"] == server.url.replace("//", "//me:***@") + "?***"
    server.status = 500
    api.good("POST", path(broker), {"spec": spec | {"description": "changed"}})
    wait_for_warning(broker, "500")
    assert server.requests[1] == server.requests[0]
    assert code(broker, token(None, "HS256")) == 0
    for text in "hunter2", "hunter3", SECRET.decode(), secret(SECRET)["secret"]:
        assert text not in shown + broker.cluster.output()


def test_keys_rotate_at_the_jwks_url_on_three_nodes_without_a_restart(three_nodes, serve_jwks):
    with Space(three_nodes) as broker:
        server = serve_jwks(broker)
        broker.cli("issuer", "set", "login", "--jwks-url", server.url, *FLAGS)
        clients = [broker.client(login(broker, token_of("first")), node=node) for node in range(3)]
        until("every node has fetched", lambda: len(server.requests) == 3, 10)

        # Each node meets a new key first once, right after its first fetch.
        for node in range(3):
            server.publish(f"key-{node}")
            assert code(broker, token_of(f"key-{node}"), node) == 0
            assert [key_ids(broker, other) for other in range(3)] == [[f"key-{node}"]] * 3
            assert [code(broker, token_of(f"key-{node}"), other) for other in range(3)] == [0] * 3
        assert [code(broker, token_of("first"), node) for node in range(3)] == [BAD_CREDENTIAL] * 3
        assert len(server.requests) == 6
        for client in clients:
            client.ping()


def test_logins_share_one_fetch_a_minute_and_invalid_tokens_cause_none(broker, serve_jwks):
    server = serve_jwks(broker)
    trust_jwks(broker, server)
    server.publish("second")
    invalid = [token_of("second", exp=1), token_of("second", aud="billing"), token_of("second", iss="other")]
    for one in [*invalid, token(None, "HS256")]:
        assert code(broker, one) == BAD_CREDENTIAL
    assert len(server.requests) == 1

    server.is_open.clear()
    with ThreadPoolExecutor(8) as pool:
        codes = pool.map(lambda _: code(broker, token_of("second")), range(8))
        until("a login fetches", lambda: len(server.requests) == 2, 10)
        assert code(broker, token_of("first")) == 0, "a known key does not wait"
        server.is_open.set()
        assert list(codes) == [0] * 8

    server.publish("second", "third")
    assert code(broker, token_of("third")) == BAD_CREDENTIAL
    assert len(server.requests) == 2


@pytest.mark.parametrize(("status", "body", "warning"), [
    (503, b"", "responded 503"),
    (None, b"", "closed the connection"),
    (200, b"<html>", "invalid JSON"),
    (200, b'{"jwks_uri": "x"}', "expected a JWK set"),
    (200, b'{"keys": []}' + b" " * 300_000, "more than 262144 bytes"),
    (302, b"", "redirects are not followed"),
], ids=["status", "closed", "html", "discovery", "large", "redirect"])
def test_a_failed_fetch_keeps_the_keys(broker, serve_jwks, status, body, warning):
    server, moved, node = serve_jwks(broker), serve_jwks(broker), broker.cluster.nodes[0]
    trust_jwks(broker, server)
    errors = admin.counted(node, FETCHES, "result").get("error", 0)
    moved.publish("second")
    server.status, server.headers, server.body = status, {"Location": moved.url}, body
    assert code(broker, token_of("second")) == BAD_CREDENTIAL
    wait_for_warning(broker, warning)
    assert admin.counted(node, FETCHES, "result")["error"] == errors + 1
    assert code(broker, token_of("first")) == 0
    assert key_ids(broker) == ["first"] and not moved.requests


def test_a_discovery_url_is_explained(broker, serve_jwks):
    server = serve_jwks(broker)
    server.body = b'{"jwks_uri": "elsewhere"}'
    url = server.url + "/.well-known/openid-configuration"
    status, _, err = broker.run("issuer", "set", "login", "--jwks-url", url, "--iss", ISS, "--aud", AUD)
    assert status == 0 and "jwks_uri" in err, err
    assert code(broker, token_of("first")) == BAD_CREDENTIAL
    wait_for_log(broker, "no keys have been fetched for the issuer login")
    assert "no keys have been fetched" in broker.run("issuer", "get", "login")[2]


def test_a_node_that_restarts_while_the_jwks_server_hangs_has_the_keys(three_nodes, serve_jwks):
    with Space(three_nodes) as broker:
        server = serve_jwks(broker)
        trust_jwks(broker, server)
        until("every node has fetched", lambda: len(server.requests) == 3, 10)
        server.is_open.clear()
        three_nodes.restart(2, signal.SIGTERM)
        assert code(broker, token_of("first"), node=2) == 0
        assert code(broker, token_of("second"), node=2) == BAD_CREDENTIAL
        wait_for_warning(broker, "no complete response within 10 s")
        assert code(broker, token_of("first"), node=2) == 0


def test_only_public_signing_keys_of_a_jwks_are_used(broker, serve_jwks):
    server = serve_jwks(broker)
    server.publish(
        *(jwk(key(kind), kid=kind) for kind in [*set(KINDS.values()), "rsa1024", "p521"]),
        {"kty": "oct", "kid": "oct", "k": base64url(SECRET)},
        jwk(key("p256", "private"), is_private=True, kid="private"),
        jwk(key("p256", "enc"), kid="enc", use="enc"),
        {"kty": "RSA", "kid": "broken", "n": 1},
    )
    assert trust_jwks(broker, server) == ["ed25519", "p256", "p384", "rsa"]
    for algorithm in "RS256", "ES256", "ES384", "EdDSA":
        assert code(broker, token(None, algorithm)) == 0, algorithm
    for one in token(None, "HS256", {"kid": "oct"}), token_of("private"), token_of("enc"):
        assert code(broker, one) == BAD_CREDENTIAL


def test_an_https_jwks_needs_a_trusted_certificate(broker, serve_jwks, tmp_path):
    pem = certificate(key("p256", "tls")) + key("p256", "tls").private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "server.pem").write_bytes(pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    server = serve_jwks(broker, context)
    set_issuer(broker, trust={"jwksUrl": server.url})
    wait_for_warning(broker, "not trusted")
    assert code(broker, token_of("first")) == BAD_CREDENTIAL and not server.requests

    trust_jwks(broker, server, jwksCa=pem.decode())
    assert code(broker, token_of("first")) == 0
    assert "PRIVATE" not in json.dumps(broker.cluster.apis[0].get(path(broker)))


def test_only_an_admin_of_all_folders_may_name_a_private_address(cluster, broker, serve_jwks):
    server = serve_jwks(broker)
    created = cluster.local("token", "create", "--role", "admin", "--folder", cluster.folder_id, "--json")
    tenant = Api(cluster.nodes[0]["api"], json.loads(created)["token"], cluster.ca)
    assert "a private address is not allowed" in error_of(broker, trust={"jwksUrl": server.url}, api=tenant)
    set_issuer(broker, trust={"jwksUrl": server.url.replace("127.0.0.1", "localhost")}, api=tenant)
    wait_for_warning(broker, "a private address is not allowed")
    assert code(broker, token_of("first")) == BAD_CREDENTIAL and not server.requests

    trust_jwks(broker, server)
    set_issuer(broker, trust={"jwksUrl": server.url}, api=tenant, description="the URL is still the admin's")
    assert "a private address is not allowed" in error_of(broker, trust={"jwksUrl": server.url + "2"}, api=tenant)


def test_a_claim_sets_the_rules_of_its_user(broker, tmp_path):
    def subscribe(**changed):
        return broker.client(login(broker, token(**changed))).subscribe("a/pump", "b")

    (tmp_path / "key").write_bytes(public(key()))
    broker.cli("issuer", "set", "login", "--jwt-key", tmp_path / "key", "--acl-claim", "mqtt.acl", "--create")
    rule = {"permission": "allow", "action": "subscribe", "topic": "a/${username}"}
    assert subscribe(mqtt={"acl": [rule]}) == [1, 0x80]
    assert subscribe(mqtt={"acl": [rule | {"topic": "b"}]}) == [0x80, 1]
    assert subscribe() == [0x80, 0x80]
    assert subscribe(mqtt={"acl": [rule | {"qos": 0}]}) == [0x80, 0x80]
    assert code(broker, token(mqtt={"acl": [rule | {"ipaddr": "192.0.2.1"}]})) == BAD_CREDENTIAL
    wait_for_log(broker, "a rule cannot depend on ipaddr")


@pytest.mark.parametrize("way", ["import", "same URL"])
def test_an_admin_does_not_make_the_url_of_a_tenant_trusted(cluster, broker, serve_jwks, tmp_path, way):
    server = serve_jwks(broker)
    trust = {"jwksUrl": server.url.replace("127.0.0.1", "localhost")}
    created = cluster.local("token", "create", "--role", "editor", "--folder", cluster.folder_id, "--json")
    set_issuer(broker, trust=trust, api=Api(cluster.nodes[0]["api"], json.loads(created)["token"], cluster.ca))
    wait_for_warning(broker, "a private address is not allowed")
    if way == "import":
        cluster.local("export", tmp_path / "export", "--folder-id", cluster.folder_id)
        broker.cli("issuer", "delete", "login")
        cluster.local("import", tmp_path / "export")
    else:
        set_issuer(broker, trust=trust, description="changed by the admin")
    assert code(broker, token_of("first")) == BAD_CREDENTIAL and not server.requests
    assert cluster.apis[0].get(path(broker))["spec"]["jwt"]["jwksRestricted"]


def test_strict_attributes_keep_a_claim_from_reaching_the_topics_of_another_user(broker, tmp_path):
    (tmp_path / "key").write_bytes(public(key()))
    broker.cli("role", "set", "site", "--rule", "allow all sites/${attr.site}/${username}/#")
    broker.cli("user", "add", "pump/cmd", "--no-password", "--role", "site")
    command = ["issuer", "set", "login", "--jwt-key", tmp_path / "key", "--attribute", "site=site", "--create", "--role", "site"]
    reaching = [token(sub="cmd", site="berlin/pump"), token(sub="pump/cmd", site="berlin")]
    broker.cli(*command)
    clients = [broker.client(login(broker, one)) for one in reaching]
    broker.cli(*command, "--strict-attributes")
    assert all(client.wait_closed() for client in clients)
    assert [code(broker, one) for one in reaching] == [BAD_CREDENTIAL] * 2
    wait_for_log(broker, "the attribute site contains /")
    pump = broker.client(login(broker, token(site="berlin")))
    broker.cli(*command, "--clear", "strict-attributes")
    pump.ping()
    assert code(broker, reaching[0]) == 0


def test_the_issuer_names_the_audience_claim(broker, serve_jwks):
    """The access tokens of Amazon Cognito have client_id, and no aud."""
    server = serve_jwks(broker)
    server.publish("one")
    access = token_of("one", aud=None, client_id=AUD)
    broker.cli("issuer", "set", "login", "--jwks-url", server.url, *FLAGS, "--aud-claim", "client_id")
    client = broker.client(login(broker, access))
    assert code(broker, token_of("one", client_id="another")) == code(broker, token_of("one")) == BAD_CREDENTIAL
    wait_for_log(broker, "the claim client_id does not contain")
    broker.cli("issuer", "set", "login", "--clear", "aud-claim")
    assert client.wait_closed() and code(broker, access) == BAD_CREDENTIAL
    error = error_of(broker, secret(SECRET), trust={"jwksUrl": "", "audience": "", "audienceClaim": "client_id"})
    assert "spec.jwt.audience_claim: requires audience" in error


def test_any_dot_of_a_path_may_end_the_name_of_a_claim(broker):
    fields = {"ns": "kubernetes.io.namespace", "label": "kubernetes.io.labels.app.example.org", "both": "a.b.c"}
    set_issuer(broker, public_key(public(key())), loginField="kubernetes.io.serviceaccount.name", attributeFields=fields)
    account = {"namespace": "plant", "serviceaccount": {"name": "pump-7"}, "labels": {"app.example.org": "x"}}
    ambiguous = {"a": {"b": {"c": "shortest"}, "b.c": "inner"}, "a.b": {"c": "outer"}}
    assert code(broker, token(**{"kubernetes.io": account}, **ambiguous)) == 0
    assert broker.cli("user", "get", "pump-7")["attributes"] == {"ns": "plant", "label": "x", "both": "shortest"}
