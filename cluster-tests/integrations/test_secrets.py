"""Secret references of targets and issuers. test_kafka.py and test_bridge.py rotate the passwords of their targets."""

import base64
import contextlib
import gzip
import hmac
import ipaddress
import json
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from cryptography import x509
from integration import WAIT, Integration
from secret_files import SecretFiles, reference
from servers.postgres import TABLE, USER, Postgres
from servers.webhook import Webhook
from source import Broker, new_api, unique
from support import pki
from support.api import Api
from support.cluster import Cluster, binary, time_limit
from support.polling import until
from support.released import released_binary
from support.spaces import Space

INTEGRATIONS = "/mainstay/v1/integrations"
RELOAD_SECONDS = time_limit(10)
# Longer than any wait, so that only a changed file can cause the next attempt.
NO_RETRY = ["--retry-interval", "1h"]
BAD_CREDENTIAL = 4


@pytest.fixture
def webhook():
    with contextlib.closing(Webhook()) as server:
        server.start()
        yield server


def tenant(cluster):
    """An admin, but of one folder."""
    token = cluster.local("token", "create", "--role", "admin", "--folder", cluster.folder_id).split()[-1]
    return Api(cluster.nodes[0]["api"], token, cluster.ca)


def request(broker, **target):
    return {"brokerId": broker.id, "name": unique("api"), "mqttTopics": ["#"], "target": target}


def numbers(start, stop):
    return [str(number).encode() for number in range(start, stop)]


def refusal(response):
    code, body = response
    assert code != 200, body
    return code, body["message"]


def test_a_postgres_password_is_rotated_by_file_and_stored_nowhere(tmp_path):
    secrets, old, new = SecretFiles(tmp_path), "First-password-7f3a", "Second-password-9c1e"
    with contextlib.closing(Postgres()) as postgres, Cluster(3, environment=secrets.environment()) as cluster:
        postgres.start()
        postgres.sql(f"ALTER USER {USER} PASSWORD '{old}'")
        broker = Broker(cluster)
        flags = ["--postgres", postgres.url(password=""), "--table", TABLE, "--password", reference("pg")]
        integration = broker.integration(*flags, *NO_RETRY)
        broker.publish("t", numbers(0, 20))
        missing = integration.wait_error("cannot read the secret pg")
        assert f"on node {missing.node}: secrets.directory has no such file" in missing.last_error
        assert (missing.backlog_messages, missing.dead_letters) == (20, 0)
        secrets.write("pg", old)
        integration.wait_drained(RELOAD_SECONDS)

        # The server changes first, and closes the sessions of the old password.
        postgres.sql(f"ALTER USER {USER} PASSWORD '{new}'")
        postgres.sql(f"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = '{USER}'")
        broker.publish("t", numbers(20, 40))
        integration.wait_error()
        refused = cluster.apis[0].good("POST", integration.path + ":test", {})
        assert "password authentication failed" in refused["response"]
        secrets.write("pg", new)
        broker.publish("t", numbers(40, 60))
        status = integration.wait_drained(RELOAD_SECONDS)
        assert (status.dead_letters, status.dropped) == (0, 0)
        assert [row.payload for row in postgres.received()] == numbers(0, 60)

        shown = [integration.cli("get"), integration.get("/status"), cluster.apis[1].get(INTEGRATIONS, brokerId=broker.id)]
        shown += [refused, cluster.apis[2].get(f"/iot-broker/v1/brokers/{broker.id}/operations")]
        assert shown[0]["target"]["postgres"]["password"] == reference("pg")
        assert reference("pg") in cluster.run("iot", "integration", "get", integration.id)[1]
        backup = cluster.folder / "backup"
        cluster.local("backup", "create", backup)
        cluster.kill()
        found = {"responses": json.dumps(shown).encode(), "log": cluster.output().encode()}
        found["backup"] = gzip.decompress(backup.read_bytes())
        # Log segments are large and mostly empty.
        for text, expected in (reference("pg"), True), (old, False), (new, False):
            files = subprocess.run(["grep", "-rlaF", "-D", "skip", text, cluster.data], capture_output=True, check=False).stdout
            assert [f"/n{node}/".encode() in files for node in range(3)] == [expected] * 3, text
        assert reference("pg").encode() in found["backup"]
        assert [place for place, data in found.items() if old.encode() in data or new.encode() in data] == []

        with Cluster(1, default_timing=True, environment=secrets.environment()) as restored:
            restored.kill()
            shutil.rmtree(restored.data / "n0")
            restore = [restored.program, "backup", "restore", backup, "--data", restored.data / "n0"]
            subprocess.run(restore, check=True, capture_output=True, timeout=WAIT)
            restored.start()
            api = Api(restored.nodes[0]["api"], cluster.token, restored.ca)
            assert api.good("POST", integration.path + ":test", {})["delivered"]
        assert not cluster.panics()


def test_every_secret_of_a_webhook_is_rotated(broker, secrets, webhook):
    def write(version):
        return [secrets.write(name, f"{name}-value-{version}") for name in ("token", "header", "signing")]

    token, header, signing = write(1)
    flags = ["--bearer-token", token, "--header", f"X-Key={header}", "--signing-secret-file", signing, *NO_RETRY]
    webhook.behave("403", echo="x-key")
    integration = broker.integration(*webhook.flags(), *flags)
    broker.publish("t", [b"once"])
    assert "***" in integration.wait_error("HTTP 403").last_error
    assert webhook.requests()[-1].headers["x-key"] == "header-value-1"

    # An empty file must not turn authentication off.
    secrets.write("token", "")
    integration.wait_error("target.webhook.bearer_token: cannot read the secret token on node n0: the file is empty")
    assert "the file is empty" in new_api(broker.cluster).good("POST", integration.path + ":test", {})["response"]
    webhook.behave()
    write(2)
    integration.wait_drained(RELOAD_SECONDS)
    until("all files are in use", lambda: broker.publish("t", [b"x"]) or is_signed(webhook.requests()[-1]), RELOAD_SECONDS, 0.2)
    assert all("authorization" in one.headers for one in webhook.requests())
    assert "-value-" not in json.dumps(integration.cli("get")) + broker.cluster.output()


def is_signed(request):
    signed = f"{request.headers['x-mainstay-timestamp']}.".encode() + request.body
    signature = "sha256=" + hmac.new(b"signing-value-2", signed, "sha256").hexdigest()
    expected = {"authorization": "Bearer token-value-2", "x-key": "header-value-2", "x-mainstay-signature": signature}
    return expected.items() <= request.headers.items()


def test_a_client_certificate_is_rotated_with_its_key(broker, secrets, tmp_path):
    def write(ca):
        files = ca.issue("CN=client").files()
        return [secrets.write(name, Path(file).read_text()) for name, file in zip(("tls.crt", "tls.key"), files, strict=True)]

    ca = pki.root(tmp_path)
    server = ca.issue("CN=hook", x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]))
    with contextlib.closing(Webhook(*map(Path, (*server.files(), ca.file())))) as webhook:
        webhook.start()
        certificate, key = write(pki.root(tmp_path, "CN=Other"))
        flags = ["--target-ca-file", ca.file(), "--target-cert-file", certificate, "--target-key-file", key, *NO_RETRY]
        integration = broker.integration(*webhook.flags(), *flags)
        broker.publish("t", [b"once"])
        integration.wait_error("https://")
        write(ca)
        integration.wait_drained(RELOAD_SECONDS)
        assert [message.payload for message in webhook.received()] == [b"once"]
        assert integration.cli("get")["target"]["webhook"]["tls"]["client_key"] == key


def test_a_tenant_can_neither_name_nor_redirect_a_secret(cluster, broker, secrets, webhook):
    api, admin, token = tenant(cluster), new_api(cluster), secrets.write("operator", "operator-value")
    own_url = webhook.url.replace("127.0.0.1", "localhost")
    for target in (
        {"webhook": {"url": own_url, "bearerToken": token}},
        {"webhook": {"url": own_url, "headers": {"X-Key": token}}},
        {"postgres": {"url": "postgres://u@localhost/d", "table": "t", "password": token}},
        {"mqtt": {"url": "mqtts://localhost", "tls": {"clientCertificate": token, "clientKey": token}}},
    ):
        code, message = refusal(api.call("POST", INTEGRATIONS, request(broker, **target)))
        assert code == 403 and "admin of all folders" in message

    own = Integration(cluster, api.good("POST", INTEGRATIONS, request(broker, webhook={"url": own_url}))["id"])
    broker.integrations.append(own)
    # Nor does an admin send it to an address that a tenant may have changed a moment ago.
    for caller in api, admin:
        assert caller.call("PATCH", own.path, {"target": {"webhook": {"bearerToken": token}}})[0] == 403
    admin.good("PATCH", own.path, {"target": {"webhook": {"url": webhook.url, "bearerToken": token}}})

    assert api.get(own.path)["target"]["webhook"]["bearerToken"] == token
    for body in (
        {"target": {"webhook": {"url": own_url}}},
        {"target": {"webhook": {"url": own_url, "bearerToken": token}}},
        {"target": {"webhook": {"headers": {"X-Forward-To": "elsewhere"}}}},
        {"description": "mine"},
    ):
        assert api.call("PATCH", own.path, body)[0] == 403
    assert api.call("POST", own.path + ":test", {})[0] == 403
    assert webhook.requests() == []

    admin.good("PATCH", own.path, {"description": "the reference stays"})
    assert admin.good("POST", own.path + ":test", {})["delivered"]
    assert webhook.requests()[-1].headers["authorization"] == "Bearer operator-value"
    own.cli("update", "--clear", "bearer-token")
    api.good("PATCH", own.path, {"description": "mine again"})


def test_a_misplaced_reference_is_refused(cluster, broker, webhook):
    for fields, expected in (
        ({"bearerToken": reference("../node.toml")}, "bearer_token: expected ${secret.NAME}"),
        ({"bearerToken": reference("")}, "bearer_token: expected ${secret.NAME}"),
        ({"headers": {"Authorization": f"Bearer {reference('a')}"}}, "headers: expected ${secret.NAME} as the whole value"),
        ({"url": f"{webhook.url}?key={reference('a')}"}, "url: it cannot contain a secret reference"),
        ({"username": reference("a")}, "username: it cannot contain a secret reference"),
        ({"url": webhook.url.replace("http", "https"), "tls": {"clientKey": reference("a")}}, "tls: client_key needs"),
    ):
        body = request(broker, webhook={"url": webhook.url} | fields)
        code, message = refusal(new_api(cluster).call("POST", INTEGRATIONS, body))
        assert code == 400 and f"target.webhook.{expected}" in message


def token_of(key):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    parts = {"alg": "HS256"}, {"sub": "a", "exp": int(time.time()) + 600}
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    return f"{signed}.{encode(hmac.digest(key.encode(), signed.encode(), 'sha256'))}"


def login(space, key):
    return space.connect(space.login("a", token_of(key))).code


def test_an_hmac_key_is_rotated_by_file(cluster, secrets):
    old, new = "first-hmac-key-" * 3, "second-hmac-key-" * 3
    with Space(cluster, "registry") as space:
        name = secrets.write("jwt", old)
        issuer = space.cli("issuer", "set", "app", "--jwt-secret-file", name, "--create")
        assert issuer["spec"]["jwt"]["keys"] == [{"secret_reference": name}]
        assert [login(space, key) for key in (old, name, "jwt")] == [0, BAD_CREDENTIAL, BAD_CREDENTIAL]
        secrets.write("jwt", new)
        assert [login(space, new), login(space, old)] == [0, BAD_CREDENTIAL]

        api, path = tenant(cluster), f"/mainstay/v1/spaces/{space.id}/issuers"
        for key in {"secretReference": name}, {"secret": base64.b64encode(name.encode()).decode()}:
            assert api.call("POST", f"{path}/own", {"spec": {"jwt": {"keys": [key]}}})[0] == 403
        assert api.call("POST", f"{path}/app", {"spec": {"jwt": {"keys": [{"secret": "b3du"}]}}})[0] == 403

        secrets.remove("jwt")
        assert login(space, new) == BAD_CREDENTIAL
        until("the log has the cause", lambda: "cannot read the secret jwt on node n0" in cluster.output(), WAIT)
        assert "hmac-key" not in cluster.output()


def test_the_token_of_an_http_issuer_is_rotated_by_file(cluster, secrets, webhook):
    def sent():
        space.connect(space.login(unique("user")))
        return webhook.requests()[-1].headers["authorization"]

    webhook.behave("403")
    with Space(cluster, "registry") as space:
        token = secrets.write("login", "login-value-1")
        issuer = space.cli("issuer", "set", "app", "--http", webhook.url, "--bearer-token", token, "--create")
        assert token in json.dumps(issuer) and sent() == "Bearer login-value-1"
        secrets.write("login", "login-value-2")
        until("the new token is sent", lambda: sent() == "Bearer login-value-2", RELOAD_SECONDS, 0.5)

        api, path = tenant(cluster), f"/mainstay/v1/spaces/{space.id}/issuers/app"
        spec = api.get(path)["spec"]
        assert api.call("POST", path, {"spec": json.loads(json.dumps(spec).replace("127.0.0.1", "localhost"))})[0] == 403
        assert api.call("POST", f"{path}:test", {"username": "a", "password": "YQ=="})[0] == 403
        secrets.remove("login")
        cause = "cannot read the secret login on node n0"
        until("the log has the cause", lambda: sent() and cause in cluster.output(), WAIT, 0.5)
        assert "login-value" not in cluster.output()


@pytest.mark.long
def test_a_literal_of_0_3_0_never_becomes_a_reference(secrets, webhook):
    text = secrets.write("planted", "operator-value")
    old = released_binary("0.3.0")
    with Cluster(1, program=old) as cluster, Broker(cluster) as broker, Space(cluster, "registry") as space:
        integration = broker.integration(*webhook.flags(), "--header", f"X-Key={text}")
        (cluster.folder / "key").write_text(text)
        space.cli("issuer", "set", "app", "--jwt-secret-file", cluster.folder / "key", "--create")
        cluster.kill()
        cluster.program, cluster.environment = binary(), {**secrets.environment(), "MAINSTAY_CLUSTER_FINALIZE": "manual"}
        cluster.start()
        api = new_api(cluster)

        def sent():
            assert api.good("POST", integration.path + ":test", {})["delivered"]
            return webhook.requests()[-1].headers["x-key"]

        # A node of 0.3.0 could still join, and would send the reference itself.
        code, message = refusal(api.call("POST", INTEGRATIONS, request(broker, webhook={"url": webhook.url, "password": text})))
        assert code == 400 and "needs feature level 8" in message
        code, _, error = space.run("issuer", "set", "new", "--jwt-secret-file", text)
        assert code != 0 and "needs feature level 8" in error
        # It would also ignore a transform, or the new fields of a target.
        columns = {"url": f"postgres://user@127.0.0.1:{webhook.port}/db", "table": "t", "columns": ["a"]}
        for code, message in map(refusal, [
            api.call("PATCH", integration.path, {"transform": "."}),
            api.call("POST", INTEGRATIONS, request(broker, republish={}) | {"transform": "."}),
            api.call("POST", INTEGRATIONS, request(broker, webhook={"url": webhook.url, "format": "LINES"})),
            api.call("POST", INTEGRATIONS, request(broker, postgres=columns)),
        ]):
            assert code == 400 and "feature level 8" in message
        cluster.local("cluster", "finalize")

        integration.cli("update", "--description", "unchanged target")
        assert integration.get("")["target"]["webhook"]["headers"] == {"X-Key": "***"}
        broker.publish("t", [b"x"])
        integration.wait_drained()
        assert [webhook.requests()[-1].headers["x-key"], sent()] == [text, text]
        assert [login(space, text), login(space, "operator-value")] == [0, BAD_CREDENTIAL]
        code, message = refusal(api.call("PATCH", integration.path, {"target": {"webhook": {"bearerToken": "other"}}}))
        assert code == 400 and "target.webhook.headers: the stored value is plain text" in message
        integration.cli("update", "--header", f"X-Key={text}")
        assert sent() == "operator-value"
