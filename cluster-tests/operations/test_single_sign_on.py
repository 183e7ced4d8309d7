"""Single sign-on against a scripted provider. cluster-tests/console has the browser's part, with real providers."""

import collections
import functools
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from ipaddress import ip_address
from pathlib import Path

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from openid import (
    CLIENT_ID,
    DISCOVERY,
    EXCHANGE,
    REDIRECT_URL,
    Key,
    Provider,
    audit_line,
    audit_lines,
    base64url,
    call,
    new_address,
)

from support import pki
from support.api import Api
from support.cluster import LONG, Cluster, binary, time_limit
from support.polling import until
from support.spaces import Space, unique

PROTO = Path(__file__).parents[2] / "proto"
V1 = "/mainstay/v1"
MIB = 1024 * 1024
SECRET = "s3cret: +/%41&=?#\"é'\\ end"
FOLDER_ROLES = ["editor", "admin", "viewer", "operator", "publisher"]
ROLES = [
    "admins=admin",
    "email:Carol@example.org=operator",
    *(f"plant-{role}s={role}:plant" for role in FOLDER_ROLES),
    "staff=viewer",
]
FORGED = 'forged\n{"event":"forged","target":"audit"}\r\nforged INFO audit: " result=Ok \x1b[2K\x85<img src=x onerror=alert(1)>'


class Site:
    """A cluster and its provider. Tests read the lines of node 0, so one that exhausts a limit of lines uses another."""

    def __init__(self, cluster, provider):
        self.cluster, self.provider, self.refusals = cluster, provider, collections.deque([0.0] * 8, 8)

    def exchange(self, request, **options):
        reply = call(self.cluster, "POST", EXCHANGE, request, **options)
        if "token" in reply.body:
            self.provider.secrets.add(reply.body["token"])
        return reply

    def token(self, node=0, **claims):
        reply = self.exchange(self.provider.authorize(**claims), node=node)
        assert reply.status == 200, reply.body
        return reply.body["token"]

    def person(self, **claims):
        """The name and role of somebody who signs in with these claims."""
        caller = call(self.cluster, "GET", f"{V1}/caller", token=self.token(**claims)).body
        return caller["name"], caller["role"]

    def statuses(self, token):
        """On each node."""
        return [call(self.cluster, "GET", f"{V1}/caller", node=node, token=token).status for node in range(self.cluster.count)]

    def refused(self, status, reason, request):
        """Returns the audit line, which must give the same reason as the response."""
        # A node logs only 10 refusals a second.
        time.sleep(max(0, self.refusals[0] + 1 - time.monotonic()))
        reply = self.exchange(request)
        self.refusals.append(time.monotonic())
        assert reply.status == status and reason in reply.body["message"], reply
        assert not self.provider.leaks_in(reply.body["message"])
        line = audit_line(self.cluster, reply.request)
        result = {401: "Unauthenticated", 403: "PermissionDenied", 503: "Unavailable"}[status]
        assert (line["event"], line["result"]) == ("yandex.cloud.audit.mainstay.SignIn", result)
        assert (line["reason"], line["address"]) == (reply.body["message"], reply.address) and "resource" not in line
        return line

    def check_log(self):
        assert not self.provider.leaks_in(self.cluster.output()) and not self.cluster.panics()


def toml(settings):
    return "[oidc]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items() if value is not None)


@pytest.fixture(scope="module")
def shared_site():
    with Provider().start() as provider:
        with Cluster(3, environment=os.environ | provider.variables(*ROLES) | {"MAINSTAY_LOG_FORMAT": "json"}) as cluster:
            site = Site(cluster, provider)
            yield site
            site.check_log()


@pytest.fixture
def site(shared_site):
    """Three nodes with a public client. They keep the discovery document for a minute."""
    yield shared_site
    shared_site.provider.reset()


@pytest.fixture(scope="module")
def lone_node():
    with Cluster(1) as cluster:
        cluster.stop()
        yield cluster


@pytest.fixture
def configure(lone_node, tmp_path):
    """A function that starts a single node with a section [oidc] and further variables. It logs at the level debug."""
    path, sites = lone_node.data / "n0" / "mainstay.toml", []
    original = path.read_text()

    def start(provider, settings, **variables):
        lone_node.processes.stop()
        path.write_text(f"{original}\n{toml(settings)}")
        defaults = {"LOG_FORMAT": "json", "LOG_LEVEL": "debug", "SECRETS_DIRECTORY": tmp_path}
        lone_node.environment = os.environ | {f"MAINSTAY_{name}": str(value) for name, value in (defaults | variables).items()}
        lone_node.start_node(0)
        lone_node.wait_ready(0)
        sites.append(Site(lone_node, provider))
        return sites[-1]

    yield start
    if sites:
        lone_node.end_node(0, signal.SIGKILL)
    path.write_text(original)
    for site in sites:
        site.check_log()


# --- The token


def test_without_the_section_there_is_no_sign_on_and_no_reserved_name(cluster):
    assert call(cluster, "GET", f"{V1}/oidc").status == 404
    assert call(cluster, "POST", EXCHANGE, {"code": "a", "codeVerifier": "b", "nonce": "c"}).status == 404
    made = cluster.apis[0].good("POST", f"{V1}/tokens", {"name": "oidc:free", "grant": {"role": "viewer"}})
    cluster.apis[0].good("DELETE", f"{V1}/tokens/{made['token']['id']}")


def test_a_sign_in_gives_an_expiring_token_for_every_node_and_an_audit_line(site):
    issuer = site.provider.issuer
    settings = call(site.cluster, "GET", f"{V1}/oidc", node=1).body
    assert not settings.pop("sendsIssuer", False)
    assert settings == {
        "authorizationEndpoint": f"{issuer}/authorization",
        "clientId": CLIENT_ID,
        "redirectUrl": REDIRECT_URL,
        "scopes": ["openid", "email", "profile"],
        "issuer": issuer,
    }
    before = time.time()
    reply = site.exchange(site.provider.authorize(sub="a1", email="Alice@Example.org", email_verified=True, groups=["admins"]))
    assert reply.status == 200, reply.body
    assert before - 1 < datetime.fromisoformat(reply.body["expiresAt"]).timestamp() - 8 * 3600 < time.time() + 1
    assert site.provider.logins == ["none"] and "/userinfo" not in site.provider.paths
    assert site.statuses(reply.body["token"]) == [200] * 3

    caller = call(site.cluster, "GET", f"{V1}/caller", token=reply.body["token"]).body
    name = "oidc:alice@example.org"
    assert (caller["name"], caller["role"]) == (name, "admin")
    expected = {"event": "yandex.cloud.audit.mainstay.SignIn", "result": "Ok", "issuer": issuer, "entry": "admins=admin"}
    expected |= {"subject": "a1", "subject_name": name, "resource": caller["subject"], "address": reply.address}
    assert expected.items() <= audit_line(site.cluster, reply.request).items()

    body = {"name": "script", "grant": {"role": "viewer"}}
    change = call(site.cluster, "POST", f"{V1}/tokens", body, node=2, token=reply.body["token"])
    line = audit_line(site.cluster, change.request)
    assert (line["subject"], line["subject_name"], line["address"]) == (caller["subject"], name, change.address)


def test_a_further_sign_in_revokes_the_oldest_of_20_tokens(site):
    other = site.token(groups=["staff"])
    tokens = [site.token(number % 3, sub="busy", groups=["staff"]) for number in range(20)]
    oldest = call(site.cluster, "GET", f"{V1}/caller", token=tokens[0]).body["subject"]
    reply = site.exchange(site.provider.authorize(sub="busy", groups=["staff"]))
    assert audit_line(site.cluster, reply.request)["revoked"] == oldest
    assert site.statuses(tokens[0]) == [401] * 3
    assert site.statuses(tokens[1]) == site.statuses(reply.body["token"]) == site.statuses(other) == [200] * 3
    assert [token["name"] for token in site.cluster.apis[0].get(f"{V1}/tokens")["tokens"]].count("oidc:busy") == 20


@pytest.mark.parametrize("group", ["staff", "plant-publishers"])
def test_any_role_can_revoke_its_own_token_on_every_node(site, group):
    token, other = (site.token(sub="leaving", groups=[group]) for _ in range(2))
    assert site.statuses(token) == [200] * 3
    assert call(site.cluster, "POST", "/iam/v1/tokens:revoke", {"iamToken": token}, node=1, token=token).status == 200
    assert (site.statuses(token), site.statuses(other)) == ([401] * 3, [200] * 3)


def test_revoking_a_person_ends_all_their_tokens_on_every_node(site):
    person = {"email_verified": True, "groups": ["staff"]}
    tokens = [site.token(node, email="Dave@example.org", **person) for node in range(3)]
    tokens.append(call(site.cluster, "POST", "/iam/v1/tokens", {"yandexPassportOauthToken": tokens[0]}).body["iamToken"])
    other = site.token(email="dave@example.org.uk", **person)
    assert [site.statuses(token) for token in tokens] == [[200] * 3] * 4
    site.cluster.local("token", "revoke", "--name", "oidc:Dave@example.org")
    assert [site.statuses(token) for token in tokens] == [[401] * 3] * 4
    assert site.statuses(other) == [200] * 3
    with pytest.raises(AssertionError, match="no token has the name"):
        site.cluster.local("token", "revoke", "--name", "oidc:dave@example.org")


def test_revoking_a_person_ends_their_sessions_under_other_names(site):
    person = {"sub": "erin", "groups": ["staff"]}
    tokens = [site.token(email=email, email_verified=True, **person) for email in ("erin@old.example.org", "erin@example.org")]
    tokens.append(site.token(**person))
    other = site.token(sub="erin2", groups=["staff"])
    command = [binary(), "token", "revoke", "--name", "oidc:erin@example.org", "--data", site.cluster.data]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    assert [site.statuses(token) for token in tokens] == [[401] * 3] * 3
    assert site.statuses(other) == [200] * 3
    assert "oidc:erin@old.example.org" in done.stdout and done.stdout.endswith("revoked 3 tokens\n")
    assert "without a verified address" in done.stderr


def test_the_status_warns_while_one_node_has_other_roles(site):
    cluster, usual = site.cluster, site.cluster.environment

    def warnings():
        return [text for text in cluster.status().get("warnings", []) if "oidc.roles" in text]

    def restart(environment):
        cluster.environment = environment
        cluster.restart(2, signal.SIGTERM)

    assert not warnings()
    try:
        restart(usual | site.provider.variables("contractors=admin", *ROLES))
        (warning,) = until("the warning", warnings, 20)
    finally:
        restart(usual)
    lines = audit_lines(cluster, event="yandex.cloud.audit.mainstay.ConfigureOidc", issuer=site.provider.issuer)
    assert [json.loads(line["roles"]) for line in lines] == [ROLES] * 3 + [["contractors=admin", *ROLES], ROLES]
    assert f"{lines[0]['digest']} on n0, n1" in warning and f"{lines[3]['digest']} on n2" in warning
    until("the warning ends", lambda: not warnings(), 20)


def test_the_prefix_of_people_is_reserved(site):
    for path in ("tokens", "serviceAccounts"):
        for name in ("oidc:alice@example.org", " OIDC:alice", "oi\u200bdc:alice", "\u043eid\u0441:alice@example.org"):
            status, body = site.cluster.apis[1].call("POST", f"{V1}/{path}", {"name": name, "grant": {"role": "viewer"}})
            assert status == 400 and "reserved" in body["message"], (path, name, body)
    with pytest.raises(AssertionError, match="reserved"):
        site.cluster.local("token", "create", "--role", "viewer", "--name", "oidc:alice")


def methods():
    """The verb, path and string fields of each method of the public API that has an HTTP binding."""
    for file in sorted([*PROTO.glob("mainstay/**/*.proto"), *PROTO.glob("public/yandex/**/*.proto")]):
        text = file.read_text()
        for request, options in re.findall(r"rpc \w+ ?\((\w+)\)(.*?)(?=\brpc |^})", text, re.S | re.M):
            if binding := re.search(r'\b(get|post|patch|delete): *"([^"]+)"', options):
                message = re.search(rf"^message {request} {{(}}|.*?^}})", text, re.S | re.M)
                fields = re.findall(r"^ +string (\w+) =", message[1] if message else "", re.M)
                yield binding[1].upper(), binding[2], fields


def statuses_of_all_methods(site, token, folder):
    """Calls each method on new resources in the folder."""
    admin, api = site.cluster.apis[2], Api(site.cluster.nodes[2]["api"], token, site.cluster.ca)
    registry, broker = admin.registry(folder, unique("registry"))["id"], admin.broker(folder, unique("broker"))["id"]
    hook = {"brokerId": broker, "name": "hook", "mqttTopics": ["unused"], "target": {"webhook": {"url": site.provider.issuer}}}
    values = {
        "folder_id": folder,
        "registry_id": registry,
        "device_id": admin.device(registry, "pump")["id"],
        "user_id": admin.good("POST", f"{V1}/spaces/{broker}/users", {"user": {"name": "alice"}})["id"],
        "integration_id": admin.good("POST", f"{V1}/integrations", hook)["id"],
        **dict.fromkeys(["broker_id", "space_id", "principal_id", "resource_id"], broker),
        **dict.fromkeys(["topic", "client_id"], "unused"),
    }
    statuses = {}
    # These have no HTTP binding, so their exit codes count.
    export = ["--registry-id", registry, "--name", "export"]
    stream = ["--database", "unconnected", "--stream", "s", "--stream-service-account-name", "a" * 20]
    for command, options in {
        "iot registry yds-export add": export + stream,
        "iot registry yds-export list": export[:2],
        "iot registry yds-export delete": export,
        "backup create": [site.cluster.folder / unique("backup")],
    }.items():
        login = ["--endpoint", api.address, "--token", token, "--ca", site.cluster.ca]
        done = subprocess.run([binary(), *command.split(), *options, *login], check=False, capture_output=True)
        statuses["CLI", command] = done.returncode
    # Parts are deleted before what they belong to.
    for verb, template, fields in sorted(methods(), key=lambda one: (one[0] == "DELETE", -one[1].count("/"), "iot-" in one[1])):
        known = values | {"name": unique("name")}
        path = template.format_map(collections.defaultdict(lambda: "unknown", known))
        given = {name: known[name] for name in fields if name in known and f"{{{name}}}" not in template}
        body, query = (None, given) if verb in ("GET", "DELETE") else (given, None)
        statuses[verb, template] = api.call(verb, path, body, query)[0]
    return statuses


@pytest.mark.parametrize("role", FOLDER_ROLES if LONG else FOLDER_ROLES[:1])
def test_a_person_with_a_role_for_one_folder_can_do_exactly_what_such_a_token_can(site, role):
    person = site.token(groups=[f"plant-{role}s"])
    token = site.cluster.apis[0].good("POST", f"{V1}/tokens", {"grant": {"role": role, "folderId": "plant"}})["secret"]
    found = {}
    for folder in ("plant", "office"):
        found[folder] = statuses_of_all_methods(site, person, folder)
        assert found[folder] == statuses_of_all_methods(site, token, folder)
        assert len(found[folder]) > 150 and found[folder]["GET", f"{V1}/tokens"] == 403
    if role == "editor":
        own, other = ({method for method, status in statuses.items() if status == 200} for statuses in found.values())
        assert [statuses["CLI", "iot registry yds-export delete"] == 0 for statuses in found.values()] == [True, False]
        assert len(own - other) > 50 and ("DELETE", "/iot-broker/v1/brokers/{broker_id}") in own - other


# --- The code and the ID token


def test_a_code_works_once_and_only_with_its_verifier(site):
    request = site.provider.authorize(groups=["staff"])
    assert site.exchange(request, node=1).status == 200
    site.refused(401, "wrong, used or expired", request)
    site.refused(401, "wrong, used or expired", request | {"code": "unknown&code=1 \n"})
    site.refused(401, "wrong, used or expired", site.provider.authorize(groups=["staff"]) | {"codeVerifier": "v" * 43})


def unsigned(claims):
    return f"""{base64url(b'{"alg":"none"}')}.{base64url(json.dumps(claims).encode())}."""


REFUSED_TOKENS = {
    "another nonce": ("claim nonce", {"nonce": "of another sign-in"}),
    "no nonce": ("claim nonce", {"nonce": None}),
    "another audience": ("claim aud", {"aud": "other"}),
    "no audience": ("claim aud", {"aud": None}),
    "another party": ("claim azp", {"azp": "other"}),
    "two audiences without a party": ("claim azp", {"aud": [CLIENT_ID, "other"]}),
    "another issuer": ("claim iss", {"iss": "https://localhost/other"}),
    "expired": ("expired", {"exp": int(time.time()) - 1}),
    "no expiry": ("claim exp", {"exp": None}),
    "no time of issue": ("claim iat", {"iat": None}),
    "no subject": ("claim sub", {"sub": None}),
    "a long subject": ("claim sub", {"sub": "s" * 256}),
    "unsigned": ("ID token is refused", {"sign": unsigned}),
    "UserInfo of somebody else": ("sub of UserInfo", {"userinfo": {"sub": "other"}}),
}


@pytest.mark.parametrize("case", REFUSED_TOKENS)
def test_a_wrong_id_token_is_refused_and_the_log_names_the_check(site, case):
    reason, claims = REFUSED_TOKENS[case]
    line = site.refused(401, reason, site.provider.authorize(groups=["admins"], **claims))
    assert "subject_name" not in line


def test_two_audiences_are_accepted_with_the_right_party(site):
    site.token(groups=["staff"], aud=["other", CLIENT_ID], azp=CLIENT_ID)


def test_hmac_is_refused_even_with_a_key_of_the_provider(site):
    secret = b"k" * 32
    shared = {"kty": "oct", "kid": "shared", "alg": "HS256", "k": base64url(secret)}
    site.provider.responses["/keys"] = 200, {"keys": [shared, site.provider.keys[0].jwk()]}
    sign = functools.partial(jwt.encode, key=secret, headers={"kid": "shared"})
    site.refused(401, 'alg is "HS256"', site.provider.authorize(groups=["admins"], sign=sign))


def test_a_rotated_key_works_at_once_and_a_withdrawn_one_does_not(site):
    site.token(groups=["staff"])
    old, new = site.provider.keys[0], Key(rsa.generate_private_key(65537, 2048), "RS256")
    site.provider.keys = [new]
    site.token(groups=["staff"])
    site.refused(401, "no key matches", site.provider.authorize(groups=["staff"], sign=old.sign))
    site.provider.keys, stranger = [old], Key()
    stranger.id = old.id
    site.refused(401, "signature is invalid", site.provider.authorize(groups=["staff"], sign=stranger.sign))


# --- Names and roles


def test_the_first_entry_decides_among_200_groups(site):
    groups = [f"department-{number:03}-{'x' * 40}" for number in range(198)]
    assert site.person(groups=["staff", *groups, "admins"])[1] == "admin"
    assert site.person(groups=[*groups, "other", "staff"])[1] == "viewer"
    line = site.refused(403, "claim groups", site.provider.authorize(sub="lost", groups=[*groups, "Admins", "staff "]))
    assert (line["subject_name"], line["groups"]) == ("oidc:lost", ", ".join([*groups, "Admins", "staff "]))


def test_the_claim_may_be_a_string_or_come_from_userinfo(site):
    assert site.person(groups="staff")[1] == "viewer"
    userinfo = {"email": "erin@example.org", "email_verified": True, "groups": ["admins"]}
    assert site.person(userinfo=userinfo) == ("oidc:erin@example.org", "admin")
    assert site.person(userinfo=userinfo, groups=["staff"]) == ("oidc:erin@example.org", "viewer")


def test_a_missing_claim_and_the_overage_of_entra_id_are_explained(site):
    site.refused(403, "sent no claim groups", site.provider.authorize())
    source = {"src1": {"endpoint": f"{site.provider.issuer}/groups"}}
    site.refused(403, "too many groups", site.provider.authorize(_claim_names={"groups": "src1"}, _claim_sources=source))
    assert "/groups" not in site.provider.paths


@pytest.mark.parametrize("proof", [{"email_verified": True}, {"email_verified": "true"}, {"xms_edov": True}], ids=str)
def test_a_verified_address_names_a_person_and_matches_its_entry(site, proof):
    assert site.person(email="carol@EXAMPLE.org", **proof) == ("oidc:carol@example.org", "operator")


UNVERIFIED = {
    "no claim": {},
    "false": {"email_verified": False},
    "false as text": {"email_verified": "false"},
    "xms_edov": {"xms_edov": False},
    "contradicted": {"email_verified": False, "xms_edov": True},
    "UserInfo has only the proof": {"userinfo": {"email_verified": True}},
}


@pytest.mark.parametrize("case", UNVERIFIED)
def test_an_unverified_address_names_nobody_and_grants_nothing(site, case):
    claims = {"sub": "mallory", "email": "carol@example.org", **UNVERIFIED[case]}
    assert site.person(groups=["staff", "email:Carol@example.org"], **claims) == ("oidc:mallory", "viewer")


def test_a_subject_cannot_pass_for_an_address(site):
    assert site.person(sub="carol@example.org\u202e", groups=["staff"]) == (r"oidc:carol\@example.org\u{202e}", "viewer")


def test_a_person_cannot_hide_the_address_by_asking_for_fewer_scopes(site):
    for scope, is_accepted in [("openid profile", False), ("openid https://www.googleapis.com/auth/userinfo.email", True)]:
        request = site.provider.authorize(sub="mallory", groups=["staff"])
        site.provider.scope = scope
        if is_accepted:
            assert site.exchange(request).status == 200
        else:
            assert site.refused(401, "did not grant the scope email", request)["subject"] == "mallory"


def test_groups_may_be_numbers_or_keys_and_need_no_userinfo_without_the_scope_email(configure):
    with Provider().start() as provider:
        site = configure(provider, provider.settings("7=admin", "staff=viewer", scopes=["openid"]))
        assert [site.person(groups=groups)[1] for groups in ([7], {"staff": {"1": "example.org"}})] == ["admin", "viewer"]
        assert "/userinfo" not in provider.paths


def test_the_address_as_the_groups_claim_must_be_verified_too(configure):
    with Provider().start() as provider:
        site = configure(provider, provider.settings("Carol@example.org=admin", groups_claim="email"))
        assert site.person(email="carol@example.org", email_verified=True)[1] == "admin"
        assert site.person(userinfo={"email": "carol@example.org", "email_verified": True})[1] == "admin"
        for claims in UNVERIFIED.values():
            site.refused(403, "claim email", provider.authorize(email="carol@example.org", **claims))
        site.refused(403, "claim email", provider.authorize(email=["carol@example.org"], email_verified=False))


def test_a_path_as_the_claim_a_group_from_ldap_and_an_entry_for_everybody(configure):
    group = "cn=mqtt admins,ou=groups,dc=example,dc=org"
    with Provider().start() as provider:
        settings = provider.settings(f"{group}=admin", "*=viewer", groups_claim="realm_access.roles", session_hours=1)
        site = configure(provider, settings)
        assert site.person(realm_access={"roles": [7, None, group]})[1] == "admin"
        assert site.person(realm_access={"roles": ["cn"]}, groups=[group])[1] == "viewer"
        expires_at = site.exchange(provider.authorize()).body["expiresAt"]
        assert 3500 < datetime.fromisoformat(expires_at).timestamp() - time.time() < 3601


@pytest.mark.parametrize("log_format", ["json", "text"])
def test_a_name_with_markup_and_line_breaks_forges_no_line(site, configure, log_format):
    if log_format == "text":
        site = configure(site.provider, site.provider.settings(*ROLES), LOG_FORMAT="text")
    cluster, authorize = site.cluster, site.provider.authorize
    signed_in = site.exchange(authorize(sub=FORGED, groups=["admins"]))
    token = signed_in.body["token"]
    name = call(cluster, "GET", f"{V1}/caller", token=token).body["name"]
    assert name.isprintable() and name.endswith("<img src=x onerror=alert(1)>")
    replies = [
        signed_in,
        call(cluster, "POST", "/iot-broker/v1/brokers", {"folderId": "plant", "name": unique("broker")}, token=token),
        site.exchange(authorize(email=f"a@{FORGED}", email_verified=True, groups=["admins"])),
    ]
    # Refusals go to a node whose limits of lines no test has used.
    node = min(1, cluster.count - 1)
    replies += [site.exchange(request, node=node) for request in (authorize(groups=[FORGED]), authorize(iss=FORGED))]
    assert [reply.status for reply in replies] == [200, 200, 200, 403, 401]
    requests = [re.compile(rf"\b{reply.request}\b") for reply in replies]
    until("the audit lines", lambda: all(request.search(cluster.output()) for request in requests), 10)

    lines = [line for line in cluster.output().split("\n") if "forged" in line]
    assert len(lines) >= len(replies)
    for line in lines:
        if log_format == "json":
            assert json.loads(line)["event"].startswith("yandex.cloud.audit.")
        else:
            assert line.isprintable() and any(request.search(line) for request in requests), line
            unquoted = re.sub(r'"(\\.|[^"\\])*"', "", line)
            assert "forged" not in unquoted and unquoted.count("result=") == 1, line
    if log_format == "json":
        assert audit_line(cluster, signed_in.request)["subject"] == FORGED


# --- The provider


def test_tls_and_a_secret_with_special_characters_by_basic_and_by_post(configure, tmp_path):
    ca = pki.root(tmp_path)
    certificate = ca.issue("CN=provider", x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]))
    secret, ca_file = tmp_path / "oidc", tmp_path / "ca.pem"
    with Provider(SECRET, certificate.files()).start() as provider:
        settings = provider.settings("*=viewer", client_secret="${secret.oidc}", ca_file=str(ca_file))
        ca_file.write_bytes(ca.pem())
        secret.write_text(SECRET)
        site = configure(provider, settings)
        site.token()
        assert provider.logins == ["basic"]

        # Both files are read for each sign-in.
        provider.secrets.add("an outdated secret")
        secret.write_text("an outdated secret")
        site.refused(503, "oidc.client_secret", provider.authorize())
        secret.unlink()
        site.refused(503, "oidc.client_secret", provider.authorize())
        secret.write_text(f"{SECRET}\n")
        ca_file.write_bytes(pki.root(tmp_path, "CN=Other").pem())
        site.refused(503, "certificate", provider.authorize())
        ca_file.write_bytes(ca.pem())

        provider.discovery["token_endpoint_auth_methods_supported"] = ["client_secret_post"]
        configure(provider, settings).token()
        assert provider.logins == ["basic", "basic", "post"]


@pytest.mark.parametrize("path", ["/token", "/keys", "/userinfo"])
def test_a_response_that_is_too_large_or_broken_is_a_failure_of_the_provider(site, path):
    provider = site.provider
    provider.sizes[path] = MIB
    site.token(groups=["staff"])
    provider.sizes[path] = MIB + 1
    site.refused(503, f"more than {MIB} bytes", provider.authorize(groups=["staff"]))
    provider.sizes.clear()
    for status, reason in [(500, "500"), (200, "JWK set" if path == "/keys" else "not JSON")]:
        request = provider.authorize(groups=["staff"])
        provider.responses[path] = status, request["code"]
        site.refused(503, reason, request)


def test_more_than_5_exchanges_a_second_from_one_address_are_refused(site):
    address, requests = new_address(), [site.provider.authorize(groups=["staff"]) for _ in range(20)]

    def exchange(number):
        headers = {"X-Forwarded-For": f"127.1.0.{number}"}
        return site.exchange(requests[number], node=2, address=address, headers=headers).status

    began = time.monotonic()
    with ThreadPoolExecutor(20) as pool:
        statuses = list(pool.map(exchange, range(20)))
    assert set(statuses) == {200, 429} and 5 <= statuses.count(200) <= 5 * (1 + int(time.monotonic() - began))
    # Another address is not affected, and a refused code is not used up.
    assert site.exchange(requests[statuses.index(429)], node=2).status == 200


def check_that_everything_else_works(cluster, *tokens):
    with Space(cluster) as broker:
        client = broker.client(broker.own)
        client.subscribe("news")
        client.publish("news", b"works")
        assert client.receive()[0].payload == b"works"
    assert {call(cluster, "GET", f"{V1}/caller", token=token).status for token in (cluster.token, *tokens)} == {200}


def test_nothing_else_depends_on_a_provider_that_is_down_or_wrong(configure):
    with Provider() as provider:
        site = configure(provider, provider.settings("*=viewer"))
        cluster = site.cluster
        check_that_everything_else_works(cluster)
        site.refused(503, "cannot connect", provider.authorize())

        def wait_for_settings(status, text):
            """A node keeps a failed discovery for a second."""

            def has_text():
                reply = call(cluster, "GET", f"{V1}/oidc")
                return reply.status == status and text in str(reply.body)

            until(f"the settings have {text}", has_text, 10, 0.25)

        other = f"{provider.issuer}/"
        provider.discovery["issuer"] = other
        provider.start()
        wait_for_settings(503, other)
        line = site.refused(503, "names the issuer", provider.authorize())
        assert f'"{other}"' in line["reason"] and f'"{provider.issuer}"' in line["reason"]

        # Only the browser would follow this endpoint.
        provider.discovery = {"authorization_endpoint": "javascript:alert(1)"}
        wait_for_settings(503, "not an https:// URL")
        provider.discovery = {}
        wait_for_settings(200, CLIENT_ID)
        token = site.token()
        provider.stop()
        site.refused(503, "cannot connect", provider.authorize())
        check_that_everything_else_works(cluster, token)


def test_a_provider_that_hangs_holds_32_calls_for_10_seconds_and_nothing_else(configure):
    with Provider().start() as provider, ThreadPoolExecutor(32) as pool:
        provider.is_responding.clear()
        site = configure(provider, provider.settings("*=viewer"))
        assert not provider.paths
        provider.is_responding.set()
        token = site.token()
        provider.reset()
        provider.is_responding.clear()

        began = time.monotonic()
        waiting = [pool.submit(site.exchange, provider.authorize()) for _ in range(32)]
        until("32 exchanges wait", lambda: len(provider.paths) == 32, 10)
        assert site.exchange(provider.authorize()).status == 429
        check_that_everything_else_works(site.cluster, token)
        replies = [future.result() for future in waiting]
        assert 10 <= time.monotonic() - began < time_limit(12)
        assert {(reply.status, reply.body["message"]) for reply in replies} == {(503, "the provider did not respond within 10 s")}
        provider.is_responding.set()
        site.token()


# --- The configuration


def test_a_new_cluster_has_no_first_token_and_the_local_socket_is_the_way_in(configure, tmp_path):
    data = tmp_path / "data"
    with Provider() as provider:
        cluster = configure(provider, provider.settings("*=viewer"), NODE_DATA=data).cluster

        def local(*arguments):
            return subprocess.run([binary(), *arguments, "--data", data], check=True, capture_output=True, text=True).stdout

        # A node creates that token as soon as it serves, so it would precede this one.
        token = local("token", "create", "--role", "admin", "--name", "rescue").split()[-1]
        assert [one["name"] for one in call(cluster, "GET", f"{V1}/tokens", token=token).body["tokens"]] == ["rescue"]
        assert not list(data.glob("*first-admin-token*"))


REFUSED_SETTINGS = [
    ("roles", []),
    ("roles", ["staff=root"]),
    ("roles", ["staff"]),
    ("roles", ["=admin"]),
    ("roles", ["staff=editor:"]),
    ("roles", ["email:*@example.org=viewer"]),
    ("roles", ["email:=admin"]),
    ("issuer", "http://login.example.org"),
    ("issuer", "http://localhost.example.org"),
    ("issuer", "https://user:hidden@login.example.org"),
    ("issuer", f"https://login.example.org{DISCOVERY}"),
    ("issuer", None),
    ("redirect_url", "http://mqtt.example.org/console/"),
    ("redirect_url", "https://mqtt.example.org/"),
    ("redirect_url", "https://mqtt.example.org/#/console/"),
    ("client_id", ""),
    ("client_secret", ""),
    ("client_secret", "${OIDC_SECRET}"),
    ("client_secret", "${secret.oidc}"),
    ("scopes", ["email"]),
    ("groups_claim", ""),
    ("session_hours", 0),
    ("session_hours", 25),
]


def test_config_check_names_the_wrong_key(lone_node, tmp_path):
    """It makes no request."""
    base, path = (lone_node.data / "n0" / "mainstay.toml").read_text(), lone_node.data / "n0" / "checked.toml"
    valid = {"issuer": "https://login.example.org", "client_id": "a", "redirect_url": REDIRECT_URL, "roles": ["*=viewer"]}

    def check(**changes):
        path.write_text(f"{base}\n{toml(valid | changes)}")
        done = subprocess.run([binary(), "config", "check", path], cwd=path.parent, check=False, capture_output=True, text=True)
        assert "hidden" not in done.stdout + done.stderr
        return done.returncode, done.stderr

    assert check(client_secret="hidden", session_hours=24) == (0, "")
    (tmp_path / "empty.pem").touch()
    for key, value in [*REFUSED_SETTINGS, ("ca_file", str(tmp_path / "empty.pem"))]:
        code, error = check(**{key: value})
        assert code != 0 and key in error, (key, value, error)


def check_roles(node, issuer, roles):
    """The exit status and the messages of `config check`, which makes no request."""
    base, path = (node.data / "n0" / "mainstay.toml").read_text(), node.data / "n0" / "checked.toml"
    path.write_text(f"{base}\n{toml({'issuer': issuer, 'client_id': 'a', 'redirect_url': REDIRECT_URL, 'roles': roles})}")
    done = subprocess.run([binary(), "config", "check", path], cwd=path.parent, check=False, capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    "issuer",
    [
        "https://accounts.google.com",
        "https://gitlab.com",
        "https://GitLab.com:443/",
        "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0",
    ],
)
def test_an_entry_for_everybody_is_refused_with_a_public_issuer(lone_node, issuer):
    code, error = check_roles(lone_node, issuer, ["*=viewer"])
    assert code != 0 and "anybody can have an account" in error
    code, output = check_roles(lone_node, issuer, ["admins=admin"])
    assert code == 0 and "oidc.roles" not in output


@pytest.mark.parametrize(
    ("roles", "warning"),
    [
        (["*=admin"], '"*=admin" lets everybody'),
        (["admins=admin", "*=publisher:plant"], '"*=publisher:plant" lets everybody'),
        (["*=viewer", "admins=admin"], '"admins=admin" has no effect'),
        (["staff=viewer", "staff=editor:plant"], '"staff=editor:plant" has no effect'),
        (["email:Ann@example.org=viewer", "email:ann@example.org=admin"], '"email:ann@example.org=admin" has no effect'),
    ],
)
def test_config_check_warns_of_entries_that_grant_too_much_or_never_match(lone_node, roles, warning):
    code, output = check_roles(lone_node, "https://gitlab.example.org", roles)
    assert code == 0 and warning in output and output.count("oidc.roles") == 1
