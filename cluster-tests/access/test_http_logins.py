"""Logins that an HTTP service checks.

The replies are those of `emqx_authn_http.erl` and `emqx_authz_rule_raw.erl` in EMQX (50e04386), and of `backends/http.go` in
mosquitto-go-auth (20ee931).
"""

import contextlib
import ipaddress
import json
import shutil
import ssl
import subprocess
import time

import pytest
from cryptography import x509
from integrations.secret_files import SecretFiles
from login_service import (
    ACCEPTED,
    BAD_CREDENTIAL,
    DISABLED,
    FEWEST_REQUESTS,
    FIRST_REQUESTS,
    FORM,
    UNAVAILABLE,
    LoginService,
    Reply,
    allow,
    begin_logins,
    by_password,
    codes_of,
    final_codes,
    password_of,
)

from support import admin, pki
from support.api import Api
from support.client import Closed
from support.client5 import Client5, Code
from support.cluster import LONG, Cluster
from support.memory import PeakMemory, anonymous_bytes
from support.packets import CONNACK
from support.polling import until
from support.spaces import Space, cli, unique

REQUESTS = "mainstay_login_requests_total"
CLIENTS = 5_000 if LONG else 200
SECRET = "hunter2-of-the-service"


def acl(permission, action, topic, **more):
    return {"permission": permission, "action": action, "topic": topic, **more}


def path(space):
    return f"/mainstay/v1/spaces/{space.id}/issuers/backend"


def set_issuer(space, service, *flags, url=None):
    return space.cli("issuer", "set", "backend", "--http", url or service.url, "--create", *flags)


def login(space, name):
    return space.login(name, password_of(name))


def code(space, name=None, **options):
    return space.connect(login(space, name or unique("user")), **options).code


def expect_closed(client):
    with pytest.raises(Closed):
        client.read_until(lambda: False)


def editor(cluster):
    created = cluster.local("token", "create", "--role", "editor", "--folder", cluster.folder_id, "--json")
    return Api(cluster.nodes[0]["api"], json.loads(created)["token"], cluster.ca)


def wait_for_output(cluster, text):
    until(f"{text!r} in the log", lambda: text in cluster.output(), 10, 0.1)


FAILURES = [(Reply(status), UNAVAILABLE) for status in (302, 429, 500, 503)] + [(Reply(200, b" " * 70_000), UNAVAILABLE)]
REFUSALS = [(Reply(status, {"result": "allow", "ok": True}), BAD_CREDENTIAL) for status in (400, 401, 403, 404)]
REPLIES = {
    "emqx": [
        (Reply(204), ACCEPTED),
        (allow(is_superuser=False, unknown=1), ACCEPTED),
        (Reply(200, b"result=allow&is_superuser=false", FORM), ACCEPTED),
        (Reply(200, b"result=deny", FORM), BAD_CREDENTIAL),
        *((Reply(200, {"result": result}), BAD_CREDENTIAL) for result in ("deny", "ignore", "ALLOW", True)),
        (Reply(200, {"ok": True}), BAD_CREDENTIAL),
        (Reply(201, {"result": "allow"}), BAD_CREDENTIAL),
        (Reply(200, b"deny", "text/plain"), BAD_CREDENTIAL),
        (Reply(200), UNAVAILABLE),
        (Reply(200, b"<html>", "text/html"), UNAVAILABLE),
    ],
    "status": [(Reply(200, {"result": "deny"}), BAD_CREDENTIAL), (Reply(201), ACCEPTED), (Reply(204), ACCEPTED)],
    "json": [
        (Reply(200, {"ok": True, "error": ""}), ACCEPTED),
        (Reply(201, {"Ok": True, "Error": ""}), ACCEPTED),
        *((Reply(200, body), BAD_CREDENTIAL) for body in ({"Ok": False, "Error": "no"}, {}, {"ok": "true"})),
        (Reply(200, b"ok"), UNAVAILABLE),
    ],
    "text": [(Reply(200, b"ok"), ACCEPTED), *((Reply(200, body), BAD_CREDENTIAL) for body in (b"ok\n", b"OK", b"", b"no"))],
}


@pytest.mark.parametrize("reply_format", REPLIES)
def test_each_reply_has_the_effect_that_it_has_at_its_origin(broker, service, reply_format):
    set_issuer(broker, service, "--http-reply", reply_format)
    cases = REPLIES[reply_format] + REFUSALS + FAILURES
    for service.reply, expected in cases:
        assert code(broker) == expected, service.reply[:2]
    assert len(service.requests) == len(cases), "no redirect is followed, and nothing is repeated"
    assert len(broker.cli("user", "list")) == [expected for _, expected in cases].count(ACCEPTED)


@pytest.mark.parametrize(("flags", "method", "content_type"), [
    ([], "POST", "application/json"), (["--http-form"], "POST", FORM), (["--http-get"], "GET", None),
    (["--header", f"Content-Type={FORM}"], "POST", FORM),
])
def test_names_and_passwords_reach_the_service_as_data(broker, service, flags, method, content_type):
    name, password = 'a"b\'&username=root;%41 é ${password}\\', 'x","result":"allow"}\r\nHost: y\n&password=+%00?#${username}'
    service.reply = allow()
    set_issuer(broker, service, *flags)
    broker.client(broker.login(name, password), "id &=")
    request = service.requests[-1]
    assert (request.method, request.path, request.headers["Content-Type"]) == (method, "/auth", content_type)
    assert request.fields == {"username": name, "password": password, "clientid": "id &="}

    # A name with a line break cannot be a login name, but can be sent beside one.
    fields = ["--http-field", "who=<${username}>", "--http-field", "from=${peerhost}", "--login-field", "clientid"]
    set_issuer(broker, service, *flags, *fields, url=service.url + "/${clientid}?key=1&secret=${password}")
    broker.client(broker.login(f"{name}\r\n", password), "a b?c")
    request = service.requests[-1]
    assert request.path == "/auth/a%20b%3Fc"
    assert request.fields == {"key": "1", "secret": password, "who": f"<{name}\r\n>", "from": "127.0.0.1"}
    for refused, client_id in (broker.login(name, b"\xff"), "c"), (broker.login(name, password), ".."):
        assert broker.connect(refused, client_id).code == BAD_CREDENTIAL
    assert len(service.requests) == 2


def test_a_reply_sets_rules_and_attributes_and_no_packet_calls_the_service(broker, service):
    broker.cli("role", "set", "base", "--rule", "allow read news/#")
    set_issuer(broker, service, "--role", "base", "--cache", "0s")
    rules = [acl("deny", "subscribe", "eq news/secret"), acl("allow", "all", "${client_attrs.site}/${clientid}/#", qos=[0, 1, 2])]
    service.reply = allow(acl=rules, client_attrs={"site": "north"})
    client = broker.client(login(broker, "ann"), "c1")
    assert client.subscribe("north/c1/#", "north/c2/#", "news/today", "news/secret") == [1, 0x80, 1, 0x80]
    client.publish("north/c1/t", "hello")
    assert client.read_until(lambda: client.inbox) and len(service.requests) == 1
    broker.client(login(broker, "ann"))
    client.ping()

    service.reply = allow(is_superuser="1")
    superuser = broker.client(login(broker, "ann"))
    assert superuser.subscribe("anything") == [1] and client.subscribe("anything") == [0x80]
    service.reply = Reply(204)
    assert broker.client(login(broker, "ann")).subscribe("anything", "news/today") == [0x80, 1]
    superuser.ping()
    assert not broker.cli("user", "get", "ann").get("attributes")

    broker.cli("user", "add", "bob", "--no-password", "--rule", "allow read own")
    assert broker.client(login(broker, "bob")).subscribe("own") == [1], "a reply without rules keeps the operator's"


def test_a_reply_that_cannot_be_enforced_refuses_the_login(cluster, broker, service):
    set_issuer(broker, service, "--role", "readwrite")
    spec = {"username": "ann", "password": "any"}
    for members, cause in [
        ({"acl": [acl("allow", "publish", "a", qos=[3])]}, "acl[0]: qos: expected 0, 1, 2"),
        ({"acl": [acl("allow", "all", "a"), acl("deny", "pub", "a", retain=1)]}, "acl[1]: retain: expected true"),
        ({"acl": [acl("allow", "all", "a", clientid_re="^a")]}, "cannot depend on clientid_re"),
        ({"acl": [acl("deny", "all", "${cert_common_name}")]}, "invalid placeholder"),
        ({"acl": {"pub": ["a"]}}, "expected a list"),
        ({"acl": [{"permission": "deny", "action": "all", "topics": ["a"] * 1001}]}, "at most 1000"),
        ({"clientid_override": "other"}, "clientid_override is not supported"),
        ({"client_attrs": {"site": 7}}, "client_attrs.site: expected a text"),
        ({"client_attrs": {f"a{number}": "" for number in range(33)}}, "at most 32"),
        ({"expire_at": 1}, "expire_at is in the past"),
        ({"expire_at": int(time.time() * 1000)}, "expected whole seconds"),
    ]:
        service.reply = allow(**members)
        assert code(broker) == BAD_CREDENTIAL, cause
        status, tested = cluster.apis[0].call("POST", f"{path(broker)}:test", spec)
        assert (status, tested["decision"]) == (200, "REFUSED") and cause in tested["reason"], tested
    assert not broker.cli("user", "list")


def test_expire_at_ends_the_connection_and_the_cached_acceptance(broker, service):
    set_issuer(broker, service, "--cache-on-error", "1h")
    service.reply = lambda _: allow(expire_at=int(time.time()) + 4)
    client = broker.client5(login(broker, "ann"))
    service.reply = Reply(500)
    client.expect_disconnect(0xA0)
    until("the acceptance expires", lambda: code(broker, "ann") == UNAVAILABLE, 10)


def test_stored_passwords_and_other_tenants_never_reach_the_service(cluster, broker, service):
    local = broker.user("root")
    service.reply = allow()
    set_issuer(broker, service)
    assert [broker.connect(one).code for one in (local, broker.login("root", "wrong"))] == [ACCEPTED, BAD_CREDENTIAL]
    with Space(cluster) as other:
        assert code(other) == BAD_CREDENTIAL
    set_issuer(broker, service, "--login-field", "clientid")
    assert code(broker, "fleet", client_id="root") == BAD_CREDENTIAL
    assert not service.requests

    service.reply = allow(acl=[acl("allow", "subscribe", "${username}/${clientid}")])
    assert broker.client(login(broker, "fleet"), "meter-1").subscribe("fleet/meter-1", "meter-1/meter-1") == [1, 0x80]
    broker.cli("user", "disable", "meter-1")
    assert code(broker, "fleet", client_id="meter-1") == DISABLED
    broker.cli("user", "enable", "meter-1")
    client = broker.client(login(broker, "fleet"), "meter-1")
    set_issuer(broker, service, "--login-field", "clientid", "--create-limit", "1", "--header", "X-Key=new")
    client.ping()
    assert code(broker, "fleet", client_id="meter-2") == BAD_CREDENTIAL
    broker.cli("issuer", "delete", "backend")
    expect_closed(client)


def test_answers_are_cached_and_equal_requests_merged(broker, service):
    fields = ["--http-field", "username=${username}", "--http-field", "password=${password}"]
    set_issuer(broker, service, *fields)
    service.is_open.clear()
    clients = begin_logins(broker, [login(broker, "ann")] * 20)
    until("a request", lambda: service.requests, 10)
    # By the end of this login the others have arrived.
    broker.client(broker.own)
    service.is_open.set()
    assert codes_of(clients) == [ACCEPTED] * 20 and code(broker, "ann") == ACCEPTED and len(service.requests) == 1
    assert broker.connect(broker.login("ann", "wrong")).code == BAD_CREDENTIAL

    set_issuer(broker, service, *fields, "--cache", "0s", "--cache-on-error", "1h")
    assert code(broker, "ann") == code(broker, "bob") == ACCEPTED
    service.reply = Reply(403)
    assert code(broker, "bob") == BAD_CREDENTIAL
    service.reply = Reply(503)
    assert code(broker, "ann") == ACCEPTED
    assert broker.connect(broker.login("ann", "other")).code == code(broker, "new") == UNAVAILABLE
    until("the refusal is forgotten", lambda: code(broker, "bob") == UNAVAILABLE, 10, 0.2)

    service.reply = by_password
    service.close_connections()
    assert code(broker, "new") == ACCEPTED, "an idle connection that the service closed costs no login"


def test_a_cached_acceptance_has_the_rules_of_its_own_client(broker, service):
    set_issuer(broker, service)
    service.reply = allow(is_superuser=True)
    broker.client(login(broker, "ann"), "first")
    service.reply = allow()
    broker.client(login(broker, "ann"), "second")
    for client_id, granted in (("first", 1), ("second", 0x80)):
        assert broker.client(login(broker, "ann"), client_id).subscribe("a") == [granted]
    assert len(service.requests) == 2


def test_guesses_are_limited(broker, service):
    set_issuer(broker, service)
    guesses = begin_logins(broker, [broker.login("ann", f"guess {number}") for number in range(200)])
    assert set(codes_of(guesses)) == {BAD_CREDENTIAL}
    more = begin_logins(broker, [broker.login("ann", f"more {number}") for number in range(100)])
    until("most are refused", lambda: sum(bool(client.buffer or client.fill(0)) for client in more) >= 80, 30)
    assert len(service.requests) <= 220 and code(broker, "bob") == ACCEPTED


def test_many_clients_log_in_on_three_nodes(three_nodes, service):
    with Space(three_nodes) as broker:
        service.reply = lambda request: allow(acl=[acl("allow", "all", "u/${username}")]) if (
            by_password(request) == allow()) else Reply(403)
        set_issuer(broker, service)
        assert final_codes(broker, [login(broker, f"u{number}") for number in range(CLIENTS)]) == {ACCEPTED}
        assert int(broker.cli("issuer", "get", "backend")["created_identities"]) == CLIENTS
        assert len(service.connections) < len(service.requests), "connections are reused"
        assert broker.client(login(broker, "u7"), node=2).subscribe("u/u7", "u/u8") == [1, 0x80]
        counts = [admin.counted(node, REQUESTS, "result") for node in three_nodes.nodes]
        assert sum(count["accepted"] for count in counts) >= CLIENTS


def test_a_node_limits_its_requests_before_the_first_response(broker, service):
    timeout = 5
    set_issuer(broker, service, "--timeout", f"{timeout}s")
    service.is_open.clear()
    start = time.monotonic()
    assert set(codes_of(begin_logins(broker, [login(broker, f"u{number}") for number in range(100)]))) == {UNAVAILABLE}
    # No request ends before its timeout, so all of these ran at once, however slow the machine is.
    concurrent = sum(request.received_at < start + timeout for request in service.requests)
    assert concurrent <= FIRST_REQUESTS
    until("the requests have arrived", lambda: len(service.requests) >= FIRST_REQUESTS, 60)


def test_a_hanging_service_refuses_no_local_login_and_closes_no_connection(cluster, broker, service):
    """Only the long form asserts what happens before the requests time out, which a busy machine can miss."""
    local, node = broker.user("local"), cluster.nodes[0]
    set_issuer(broker, service, "--timeout", "8s" if LONG else "3s")
    connected = broker.client(login(broker, "early"))
    broker.client(local)
    service.is_open.clear()
    before = anonymous_bytes(node["pid"])
    with PeakMemory(lambda: [node["pid"]]) as memory:
        # In the long form, more than the 1,000 logins that a node checks at a time.
        logins = [login(broker, f"u{number}") for number in range(CLIENTS)]
        waiting = begin_logins(broker, logins[:1_100])
        broker.client(local)
        if LONG:
            assert not waiting[0].fill(0), "the local login waited for the requests to time out"
        waiting += begin_logins(broker, logins[1_100:])
        assert set(codes_of(waiting)) == {UNAVAILABLE}
    assert memory.bytes - before < len(waiting) * 50_000 + 20_000_000, (before, memory.bytes)
    if LONG:
        # A refused connection keeps its place among the 5,000 until its client closes it, or for 2 s.
        for client in waiting:
            client.drop()
        # From now on, only as many logins wait as requests run.
        requests = len(service.requests)
        later = begin_logins(broker, [login(broker, f"w{number}") for number in range(200)])
        assert codes_of(later[-1:]) == [UNAVAILABLE]
        until("further requests have arrived", lambda: 0 < len(service.requests) - requests <= FEWEST_REQUESTS, 10)
        assert not all(client.fill(0) for client in later[:-1]), "it was refused while others still waited"
    connected.ping()
    wait_for_output(cluster, "no response within")
    service.is_open.set()
    until("logins resume", lambda: code(broker, "u1") == ACCEPTED, 30)
    assert admin.counted(node, REQUESTS, "result")["failed"] >= FIRST_REQUESTS
    assert admin.counted(node, "mainstay_connection_rejected_total", "reason")["login_service"] >= len(waiting)


def test_test_and_explain_name_the_cause(cluster, broker, service):
    def first_finding():
        findings = json.loads(broker.run("user", "explain", "ann", "--format", "json")[1]).get("findings", [])
        return findings[0] if findings else {}

    set_issuer(broker, service, "--cache", "0s")
    test = ["issuer", "test", "backend", "--username", "ann", "--password", password_of("ann")]
    service.reply = allow(acl=[acl("allow", "publish", "a/#")], client_attrs={"site": "north"})
    status, out, _ = broker.run(*test)
    assert status == 0 and all(text in out for text in ("ACCEPTED", "200 OK", "allow publish a/#", "north")), out
    assert not broker.cli("user", "list")
    client = broker.client(login(broker, "ann"))
    assert "password checked by issuer backend" in json.dumps(broker.cli("client", "list"))
    client.disconnect()
    for service.reply, connack, decision, finding in [
        (Reply(502, password_of("ann").encode()), Code.SERVER_UNAVAILABLE, "FAILED", "login_service_failed"),
        (Reply(403, password_of("ann").encode()), 0x86, "REFUSED", "refused_by_login_service"),
    ]:
        status, out, _ = broker.run(*test)
        assert status == 1 and decision in out and str(service.reply.status) in out, out
        with contextlib.closing((client := Client5(cluster.nodes[0]["mqtt"], login(broker, "ann"))).socket):
            client.send_connect("c")
            assert client.expect(CONNACK)[1] == connack
        until(first_finding, lambda finding=finding: first_finding().get("code") == finding, 30, 0.2)
        shown = json.dumps(first_finding())
        assert f"responded {service.reply.status}" in shown and "issuer test backend --username ann" in shown
    assert password_of("ann") not in cluster.output()
    assert "login service or old broker" in cluster.run("status")[1]


def test_invalid_settings_are_named(cluster, broker, service):
    url = service.url
    for spec, message in [
        ({"http": {"url": url.replace("http", "ftp")}}, "spec.http.url: expected http://"),
        ({"http": {"url": url + "?a=${cert_subject}"}}, "spec.http.url: unknown placeholder"),
        ({"http": {"url": url, "fields": {"u": "${username}"}}}, "no field contains ${password}"),
        ({"http": {"url": url, "fields": {"u": "${username}${password}"}}, "loginField": "clientid"}, "contains ${clientid}"),
        ({"http": {"url": url, "fields": {"u": "${username}${password}${secret.a}"}}}, 'fields["u"]: unknown placeholder'),
        ({"http": {"url": url, "headers": {"X-User": "${username}"}}}, "a header cannot have a placeholder"),
        ({"http": {"url": url, "timeout": "9s"}}, "spec.http.timeout: expected 0.1 to 8 seconds"),
        ({"http": {"url": url, "cache": "-1s"}}, "spec.http.cache: expected 0 to"),
        ({"http": {"url": url, "bearerToken": "***"}}, "spec.http.bearer_token: there is no stored secret"),
        ({"http": {"url": url}, "loginField": "sub"}, "spec.login_field: expected username or clientid"),
        ({"http": {"url": url}, "attributeFields": {"a": "b"}}, "spec.attribute_fields"),
        ({"mqtt": {"url": url}}, "spec.mqtt.url: expected the scheme"),
        ({"mqtt": {"url": f"mqtt://u:{SECRET}@127.0.0.1:{service.server_port}"}}, "expected no user name or password"),
    ]:
        status, response = cluster.apis[0].call("POST", path(broker), {"spec": spec})
        assert status == 400 and message in response["message"] and SECRET not in response["message"], response
    status, _, error = broker.run("issuer", "set", "old", "--mqtt", f"mqtt://127.0.0.1:{service.server_port}", "--cache", "1m")
    assert status == 2 and "--cache needs --http" in error
    set_issuer(broker, service)
    status, _, error = broker.run("issuer", "set", "second", "--http", url)
    assert status == 1 and 'at most one HTTP or MQTT issuer; change or delete "backend"' in error


def test_secrets_are_sent_masked_and_kept_only_for_their_url(cluster, broker, tmp_path):
    ca = pki.root(tmp_path)
    server = ca.issue("CN=service", x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca.file())
    context.load_cert_chain(*server.files())
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The certificates of `pki` have no key identifiers.
    certificate, key = ca.issue("CN=node").files()
    with LoginService(context) as service:
        set_issuer(broker, service)
        assert code(broker) == UNAVAILABLE
        tls = ["--target-ca-file", ca.file(), "--target-cert-file", certificate, "--target-key-file", key]
        secrets = ["--bearer-token", SECRET, "--header", f"X-Key={SECRET}"]
        set_issuer(broker, service, *tls, *secrets, url=f"{service.url}?k={SECRET}")
        spec = cluster.apis[0].get(path(broker))["spec"]
        assert SECRET not in json.dumps(spec) and "PRIVATE" not in json.dumps(spec)
        cluster.apis[0].good("POST", path(broker), {"spec": spec | {"description": "sent back"}})
        assert code(broker) == ACCEPTED
        request = service.requests[-1]
        assert (request.headers["Authorization"], request.headers["X-Key"]) == (f"Bearer {SECRET}", SECRET)
        assert request.fields["k"] == SECRET
        spec["http"]["url"] = f"{service.url}/other"
        status, response = cluster.apis[0].call("POST", path(broker), {"spec": spec})
        assert status == 400 and "no stored secret for this URL" in response["message"]
    assert SECRET not in cluster.output()


def test_a_tenant_reaches_no_private_address(cluster, broker, service):
    tenant, by_name = editor(cluster), service.url.replace("127.0.0.1", "localhost")
    for trust in {"http": {"url": service.url}}, {"mqtt": {"url": f"mqtt://127.0.0.1:{service.server_port}"}}:
        status, response = tenant.call("POST", path(broker), {"spec": trust})
        assert status == 400 and "a private address is not allowed" in response["message"]
    set_issuer(broker, service, url=by_name)
    spec = tenant.get(path(broker))["spec"]
    tenant.good("POST", path(broker), {"spec": spec | {"description": "the service is unchanged"}})
    assert code(broker) == ACCEPTED
    tenant.good("POST", path(broker), {"spec": spec | {"http": spec["http"] | {"request": "GET"}}})
    assert set_issuer(broker, service, url=by_name)["spec"]["http"]["restricted"], "an admin who repeats it has not chosen it"
    assert code(broker) == UNAVAILABLE and len(service.requests) == 1
    assert "a private address" in tenant.call("POST", f"{path(broker)}:test", {"username": "a", "password": "b"})[1]["reason"]


def test_a_secret_reference_rotates_and_a_restore_keeps_issuer_and_grants(service, tmp_path):
    (tmp_path / "secrets").mkdir()
    files, backup = SecretFiles(tmp_path / "secrets"), tmp_path / "backup"
    with Cluster(1, default_timing=True, environment=files.environment()) as cluster, Space(cluster) as broker:
        reference = files.write("token", f"{SECRET}-1")
        assert set_issuer(broker, service, "--bearer-token", reference)["spec"]["http"]["bearer_token"] == reference
        service.reply = allow(is_superuser=True)
        assert code(broker, "ann") == ACCEPTED and service.requests[-1].headers["Authorization"] == f"Bearer {SECRET}-1"
        files.remove("token")
        until("the file is missed", lambda: code(broker) == UNAVAILABLE, 10, 0.2)
        files.write("token", f"{SECRET}-2")
        assert code(broker) == ACCEPTED and service.requests[-1].headers["Authorization"] == f"Bearer {SECRET}-2"

        tenant, plain = editor(cluster), {"http": {"url": service.url.replace("127.0.0.1", "localhost")}}
        with Space(cluster) as own:
            for url, body in [
                (path(own), {"spec": {"http": plain["http"] | {"password": reference}}}),
                (path(broker), {"spec": plain}),
                (f"{path(broker)}:test", {"username": "a", "password": "b"}),
            ]:
                assert tenant.call("POST", url, body)[0] == 403, url

        before = broker.cli("issuer", "get", "backend")
        broker.client(login(broker, "ann"), "kept", clean=False).disconnect(10)
        cluster.local("backup", "create", backup)
        cli(cluster, "export", tmp_path / "export", "--folder-id", cluster.folder_id)
        cluster.kill()
        stored = [backup, *cluster.data.rglob("*"), *(tmp_path / "export").rglob("*")]
        assert not [file for file in stored if file.is_file() and SECRET.encode() in file.read_bytes()]
        shutil.rmtree(cluster.data / "n0")
        subprocess.run([cluster.program, "backup", "restore", backup, "--data", cluster.data / "n0"], check=True, timeout=60)
        cluster.start()
        assert broker.cli("issuer", "get", "backend") == before
        assert "of the login: allow all #" in broker.run("user", "check", "ann", "read", "a", "--client-id", "kept")[1]
        service.reply = allow()
        assert broker.client(login(broker, "ann")).subscribe("a") == [0x80]
        broker.cli("issuer", "delete", "backend")
        cli(cluster, "import", tmp_path / "export", "--skip-conflicts")
        assert broker.cli("issuer", "get", "backend")["spec"] == before["spec"]
        assert SECRET not in cluster.output() and not cluster.panics()


def test_guesses_of_a_shared_password_are_limited_across_client_ids(broker, service):
    set_issuer(broker, service, "--login-field", "clientid")
    guesses = begin_logins(broker, [broker.login("fleet", f"guess {number}") for number in range(200)])
    assert set(codes_of(guesses)) == {BAD_CREDENTIAL}
    more = begin_logins(broker, [broker.login("fleet", f"more {number}") for number in range(100)])
    until("most are refused", lambda: sum(bool(client.buffer or client.fill(0)) for client in more) >= 80, 30)
    assert len(service.requests) <= 220 and code(broker, "another-fleet") == ACCEPTED


@pytest.mark.parametrize("kind", ["acl", "client_attrs"])
def test_sessions_of_one_user_with_different_grants_keep_their_own_stream_positions(broker, service, kind):
    broker.cli("role", "set", "site", "--rule", "allow read t/${attr.site}")
    set_issuer(broker, service, "--role", "site")
    broker.cli("stream", "add", "history", "--topic", "t/#")
    for site in "ab":
        broker.client(broker.own).publish(f"t/{site}", site)
    for site in "ba":
        grants = {"acl": [acl("allow", "subscribe", f"t/{site}")], "client_attrs": {"site": site}}
        service.reply = allow(**{kind: grants[kind]})
        reader = broker.client(login(broker, "user"), client_id=site)
        assert reader.subscribe("$stream/history@resume:r/t/#") == [1]
        assert [one.topic for one in reader.receive(1)] == [f"t/{site}"]
        reader.disconnect()
    assert sorted(one["client_id"] for one in broker.cli("stream", "get", "history")["readers"]) == ["a", "b"]
