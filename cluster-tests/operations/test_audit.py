"""Every changing method of the API and of the local socket writes an audit line that names its caller."""

import base64
import contextlib
import http.client
import json
import os
import re
import signal
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pytest
from openid import EXCHANGE, Provider, audit_line, audit_lines, call
from support import pki
from support.api import Api
from support.cluster import Cluster
from support.polling import until
from support.spaces import PASSWORD, Space

PROTO = Path(__file__).parents[2] / "proto"
V1 = "/mainstay/v1"
# Besides Get* and List*. Publishing is traffic, as over MQTT, and every operation is complete before it can be canceled.
UNCHANGING = {"CheckAccess", "Explain", "TryTransform", "Usage", "CancelOperation"}
UNCHANGING |= {"Publish", "PublishBrokerData", "PublishDeviceData", "PublishRegistryData"}
FORWARDED = {"X-Forwarded-For": "127.9.9.9", "X-Real-IP": "127.9.9.9", "Forwarded": "for=127.9.9.9"}


def changing_methods():
    """The names of their requests, without "Request"."""
    files = [*PROTO.glob("mainstay/**/*.proto"), *PROTO.glob("public/yandex/**/*.proto"), PROTO / "internal/v1/local.proto"]
    names = {name for file in files for name in re.findall(r"rpc \w+ ?\((\w+)Request\)", file.read_text())}
    return {name for name in names if not name.startswith(("Get", "List"))} - UNCHANGING


class Session:
    """Calls methods as the admin, and remembers which audit line each call must have."""

    def __init__(self, cluster):
        self.cluster, self.expected = cluster, {}
        caller = cluster.apis[0].get(f"{V1}/caller")
        assert caller["name"]
        self.caller = {"subject": caller["subject"], "subject_name": caller["name"], "address": "127.0.0.1"}
        context = ssl.create_default_context(cafile=cluster.ca)
        self.connection = http.client.HTTPSConnection(cluster.nodes[0]["api"], context=context, timeout=60)

    def call(self, method, verb, path, body=None, status=200):
        headers = {"Authorization": f"Bearer {self.cluster.token}", "x-request-id": f"audit-{method}", **FORWARDED}
        self.connection.request(verb, path, None if verb == "DELETE" else json.dumps(body or {}), headers)
        response = self.connection.getresponse()
        found = json.loads(response.read())
        assert response.status == status and "error" not in found, (method, found)
        self.expected[method] = {"request": f"audit-{method}", **self.caller}
        if status == 200:
            self.expected[method]["result"] = "Ok"
        return found.get("response", found)

    def remote(self, method, event, *arguments):
        code, _, error = self.cluster.run(*arguments)
        assert code == 0, error
        self.expected[method] = {"event": f"yandex.cloud.audit.{event}", **self.caller, "result": "Ok"}

    def follow(self, directory):
        follower = self.cluster.spawn("backup", "follow", directory)
        try:
            until("a base is stored", lambda: list(directory.glob("*/base/*.backup")), 30)
        finally:
            follower.terminate()
            follower.communicate(timeout=30)
        self.expected["FollowBackup"] = {"event": "yandex.cloud.audit.mainstay.FollowBackup", **self.caller, "result": "Ok"}

    def local(self, method, event, *arguments, **fields):
        self.cluster.local(*arguments)
        caller = {"subject": "local socket", "subject_name": f"uid {os.getuid()}", "address": "local socket"}
        self.expected[method] = {"event": f"yandex.cloud.audit.{event}", **caller, "result": "Ok", **fields}

    def sign_in(self, provider):
        self.call("SignIn", "POST", EXCHANGE, provider.authorize(sub="alice"))
        self.expected["SignIn"] |= {"subject": "alice", "subject_name": "oidc:alice"}

    def missing(self):
        lines = audit_lines(self.cluster)
        return [method for method, fields in self.expected.items() if not any(fields.items() <= line.items() for line in lines)]


def change_resources(session, directory):
    folder, ca = session.cluster.folder_id, pki.root(directory)
    paths, ids = {}, {}
    for kind, path in [
        ("Registry", "/iot-devices/v1/registries"),
        ("Device", "/iot-devices/v1/devices"),
        ("Broker", "/iot-broker/v1/brokers"),
    ]:
        parent = {"registryId": ids["Registry"]} if kind == "Device" else {"folderId": folder}
        ids[kind] = session.call(f"Create{kind}", "POST", path, {"name": "audited", **parent})["id"]
        own = paths[kind] = f"{path}/{ids[kind]}"
        session.call(f"Update{kind}", "PATCH", own, {"updateMask": "description", "description": "new"})
        added = session.call(f"Add{kind}Password", "POST", f"{own}/passwords", {"password": PASSWORD})
        session.call(f"Delete{kind}Password", "DELETE", f"{own}/passwords/{added['id']}")
        added = session.call(
            f"Add{kind}Certificate", "POST", f"{own}/certificates", {"certificateData": ca.issue(f"CN={kind}").pem().decode()}
        )
        session.call(f"Delete{kind}Certificate", "DELETE", f"{own}/certificates/{added['fingerprint']}")
    session.call("DisableRegistry", "POST", f"{paths['Registry']}:disable")
    session.call("EnableRegistry", "POST", f"{paths['Registry']}:enable")
    session.call("UpdateDeviceLogin", "PATCH", f"{V1}/devices/{ids['Device']}/login", {"updateMask": "name", "name": "pump"})
    export = ["--registry-id", ids["Registry"], "--name", "export"]
    stream = ["--database", "unconnected", "--stream", "s", "--stream-service-account-name", "a" * 20]
    session.remote(
        "AddDataStreamExport", "iot.devices.AddDataStreamExport", "iot", "registry", "yds-export", "add", *export, *stream
    )
    session.remote(
        "DeleteDataStreamExport", "iot.devices.DeleteDataStreamExport", "iot", "registry", "yds-export", "delete", *export
    )
    session.call(
        "Import",
        "POST",
        f"{V1}/fleet:import",
        {"items": [{"broker": {"id": "are" + "i" * 17, "folderId": folder, "name": "imported"}}]},
    )
    session.call("Apply", "POST", f"{V1}/fleet:apply", {"content": f'folder = "{folder}"\n[[broker]]\nname = "applied"'})
    for kind in ("Device", "Registry", "Broker"):
        session.call(f"Delete{kind}", "DELETE", paths[kind])


def change_access(session, broker, directory):
    space, ca = f"{V1}/spaces/{broker.id}", pki.root(directory)
    user = session.call("CreateUser", "POST", f"{space}/users", {"user": {"name": "alice"}})["id"]
    session.call("UpdateUser", "PATCH", f"{V1}/users/{user}", {"updateMask": "description", "user": {"description": "new"}})
    session.call("DeleteUser", "DELETE", f"{V1}/users/{user}")
    session.call("ImportUsers", "POST", f"{space}/users:import", {"users": [{"name": "bob"}]})
    session.call("SetRole", "POST", f"{space}/roles/role")
    session.call("DeleteRole", "DELETE", f"{space}/roles/role")
    session.call("SetIssuer", "POST", f"{space}/issuers/ca", {"spec": {"ca": {"certificates": ca.pem().decode()}}})
    session.call(
        "RevokeCertificates", "POST", f"{space}/issuers/ca:revoke", {"crl": base64.b64encode(ca.crl(serials=[1])).decode()}
    )
    session.call("TestIssuer", "POST", f"{space}/issuers/ca:test", {"username": "ann", "password": "wrong"}, status=400)
    session.call("DeleteIssuer", "DELETE", f"{space}/issuers/ca")
    session.call("SetRoute", "POST", f"{V1}/routes:set", {"serverName": "audit.test", "spaceId": broker.id})
    session.call("DeleteRoute", "POST", f"{V1}/routes:delete", {"serverName": "audit.test"})


def change_integrations(session, broker, target):
    body = {"brokerId": broker.id, "name": "hook", "mqttTopics": ["unused"], "target": {"webhook": {"url": f"http://{target}/"}}}
    own = f"{V1}/integrations/" + session.call("CreateIntegration", "POST", f"{V1}/integrations", body)["id"]
    session.call("UpdateIntegration", "PATCH", own, {"updateMask": "description", "description": "new"})
    for verb in ("Pause", "Resume", "Test"):
        session.call(f"{verb}Integration", "POST", f"{own}:{verb.lower()}")
    # A webhook gets no retained messages.
    session.call("SendRetained", "POST", f"{own}:sendRetained", status=400)
    for verb in ("Replay", "Purge"):
        session.call(f"{verb}DeadLetters", "POST", f"{own}/deadLetters:{verb.lower()}")
    # Its backlog is empty, and refusals are audited too.
    session.call("SkipMessages", "POST", f"{own}/blockingMessages:skip", {"numbers": [1]}, status=404)
    streams = f"{V1}/spaces/{broker.id}/streams"
    session.call("CreateStream", "POST", streams, {"name": "history", "mqttTopics": ["unused"]})
    session.call("UpdateStream", "PATCH", f"{streams}/history", {"description": "new"})
    session.call("SetStreamReader", "PATCH", f"{streams}/history/readers/billing", {"login": broker.id, "position": "latest"})
    session.call("DeleteStreamReader", "DELETE", f"{streams}/history/readers/billing")
    replay = {"integrationId": own.rpartition("/")[2], "from": "earliest"}
    session.call("StartReplay", "POST", f"{streams}/history/replays", replay)
    session.call("CancelReplay", "DELETE", f"{own}/replay")
    session.call("DeleteStream", "DELETE", f"{streams}/history")
    session.call("DeleteIntegration", "DELETE", own)
    database = {"folderId": session.cluster.folder_id, "database": "unused"}
    session.call(
        "SetStreamConnection", "POST", f"{V1}/streamConnections:set", {**database, "kafka": {"bootstrapServers": [target]}}
    )
    session.call("DeleteStreamConnection", "POST", f"{V1}/streamConnections:delete", database)


def change_clients(session, broker):
    broker.client(broker.own, "publisher").publish("kept", b"1", retain=True)
    session.call("DeleteRetained", "POST", f"{V1}/spaces/{broker.id}/retained:delete", {"topic": "kept"})
    session.call("Tail", "POST", f"{V1}/spaces/{broker.id}/topics:tail")
    session.call("DisconnectClient", "POST", f"{V1}/clients/{broker.id}:disconnect", {"clientId": "publisher"})
    broker.client(broker.own, "persistent", clean=False)
    session.call("DeleteSession", "POST", f"{V1}/clients/{broker.id}:deleteSession", {"clientId": "persistent"})
    session.call("DeleteGroup", "POST", f"{V1}/spaces/{broker.id}/groups:delete", {"group": "$share/none/t"}, status=404)


def change_tokens(session):
    grant = {"grant": {"role": "viewer"}, "name": "audited"}
    token = session.call("CreateToken", "POST", f"{V1}/tokens", grant)["token"]["id"]
    session.call("RevokeToken", "DELETE", f"{V1}/tokens/{token}")
    account = session.call("CreateServiceAccount", "POST", f"{V1}/serviceAccounts", grant)["account"]["id"]
    session.call(
        "CreateIamTokenForServiceAccount", "POST", "/iam/v1/tokens:createForServiceAccount", {"serviceAccountId": account}
    )
    session.call("DeleteServiceAccount", "DELETE", f"{V1}/serviceAccounts/{account}")
    token = session.call("CreateIamToken", "POST", "/iam/v1/tokens", {"yandexPassportOauthToken": session.cluster.token})[
        "iamToken"
    ]
    session.call("RevokeIamToken", "POST", "/iam/v1/tokens:revoke", {"iamToken": token})


def change_cluster(session, directory):
    session.call("FinalizeCluster", "POST", f"{V1}/cluster:finalize")
    session.call("VerifyCluster", "POST", f"{V1}/cluster:verify")
    session.call("SkipDamaged", "POST", f"{V1}/cluster:skipDamaged")
    session.call("RebalanceCluster", "POST", f"{V1}/cluster:rebalance", {"perSecond": 1})
    session.call("SetLogLevel", "POST", f"{V1}/cluster:setLogLevel")
    session.call("DrainNode", "POST", f"{V1}/nodes/n0:drain")
    session.call("UndrainNode", "POST", f"{V1}/nodes/n0:undrain")
    # The only member cannot go, and refusals are audited too.
    session.call("RemoveMember", "DELETE", f"{V1}/nodes/n9", status=404)
    session.call("EvacuateNodes", "POST", f"{V1}/nodes:evacuate", {"nodes": ["n0"]}, status=400)
    session.call("RecoverDataGroup", "POST", f"{V1}/cluster:recoverDataGroup", {"group": 1}, status=404)
    session.call("LeaveCluster", "POST", f"{V1}/nodes/n0:leave", status=400)
    session.call("ConfirmBackup", "POST", f"{V1}/backups:confirm")
    session.call("ConfirmFollower", "POST", f"{V1}/backups:confirmFollower")
    session.remote("CreateBackup", "mainstay.CreateBackup", "backup", "create", directory / "remote")
    session.follow(directory / "followed")
    session.local("Backup", "mainstay.CreateBackup", "backup", "create", directory / "local")
    session.local("MeasureLog", "mainstay.MeasureLog", "cluster", "measure-log", "--seconds", "1", "--in-flight", "1")
    seed, seeded = directory / "seed.toml", "are" + "s" * 17
    seed.write_text(f'[[broker]]\nname = "seeded"\nid = "{seeded}"\n')
    session.local("Seed", "mainstay.Seed", "node", "seed", "--file", seed, resource=seeded)


@pytest.fixture
def closed_port():
    """A target of this test's own that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture
def provider():
    with Provider().start() as provider:
        yield provider


def line_of(cluster, verb, path, body=None, token=None, status=200):
    """The response and the audit line of a call, which has the caller's own address despite its forwarding headers."""
    reply = call(cluster, verb, path, body, token=token or cluster.token, headers=FORWARDED)
    assert reply.status == status and "error" not in reply.body, reply.body
    line = audit_line(cluster, reply.request)
    assert line["address"] == reply.address
    return reply.body.get("response", reply.body), line


def test_a_change_has_a_line_even_if_its_caller_hangs_up(three_nodes):
    cluster = three_nodes
    impatient = Api(cluster.nodes[0]["api"], cluster.token, cluster.ca)
    before, stopped = cluster.output().count("mainstay.SetLogLevel"), 1 if cluster.leader() == 2 else 2
    # The call waits 2 s for the stopped node.
    cluster.signal(stopped, signal.SIGSTOP)
    try:
        with pytest.raises(TimeoutError):
            impatient.call("POST", f"{V1}/cluster:setLogLevel", {}, seconds=1)
        until("the audit line", lambda: cluster.output().count("mainstay.SetLogLevel") > before, 10)
    finally:
        cluster.signal(stopped, signal.SIGCONT)
        cluster.wait_ready(stopped)


def test_every_changing_method_has_a_line_even_at_the_level_error(tmp_path, closed_port, provider):
    environment = os.environ | provider.variables("*=viewer") | {"MAINSTAY_LOG_LEVEL": "error"}
    with Cluster(1, environment=environment) as cluster, Space(cluster) as broker:
        session = Session(cluster)
        with contextlib.closing(session.connection):
            change_resources(session, tmp_path)
            change_access(session, broker, tmp_path)
            change_integrations(session, broker, closed_port)
            change_clients(session, broker)
            change_tokens(session)
            session.sign_in(provider)
            change_cluster(session, tmp_path)
        assert set(session.expected) == changing_methods(), "call each new method here, or list it in UNCHANGING"
        until(lambda: f"audit lines for {session.missing()}", lambda: not session.missing(), 10)
        assert PASSWORD not in cluster.output() and cluster.token not in cluster.output()


def test_the_line_of_a_new_token_says_what_it_grants(cluster):
    def granted(line):
        return line["name"], line["role"], line["folder"]

    body = {"name": 'deploy "plant"', "grant": {"role": "editor", "folderId": "plant"}, "expiresInSeconds": 3600}
    made, line = line_of(cluster, "POST", f"{V1}/tokens", body)
    assert line["event"] == "yandex.cloud.audit.iam.CreateToken" and line["resource"] == made["token"]["id"]
    assert granted(line) == ('deploy "plant"', "editor", "plant")
    assert abs(datetime.fromisoformat(line["expires_at"]).timestamp() - int(made["token"]["expiresAt"]) / 1e9) < 1

    secret = cluster.local("token", "create", "--role", "viewer", "--name", "audited-forever").split()[-1]
    (line,) = until("the audit line", lambda: audit_lines(cluster, name="audited-forever"), 10)
    assert granted(line) == ("audited-forever", "viewer", "") and line["expires_at"] == "never"
    assert (line["subject_name"], line["address"]) == (f"uid {os.getuid()}", "local socket")
    assert made["secret"] not in cluster.output() and secret not in cluster.output()


def test_a_derived_token_has_the_name_of_its_token_or_service_account(cluster):
    api, grant = cluster.apis[0], {"role": "admin"}
    parent = api.good("POST", f"{V1}/tokens", {"name": "audited-parent", "grant": grant})
    made, line = line_of(cluster, "POST", f"{V1}/serviceAccounts", {"name": "audited-robot", "grant": grant})
    assert (line["name"], line["role"]) == ("audited-robot", "admin")
    for owner, path, body in [
        (parent["token"], "/iam/v1/tokens", {"yandexPassportOauthToken": parent["secret"]}),
        (made["account"], "/iam/v1/tokens:createForServiceAccount", {"serviceAccountId": made["account"]["id"]}),
    ]:
        token = api.good("POST", path, body)["iamToken"]
        _, line = line_of(cluster, "POST", "/iam/v1/tokens:revoke", {"iamToken": token}, token)
        assert (line["subject"], line["subject_name"]) == (owner["id"], owner["name"])


def test_a_line_has_the_names_of_the_changed_fields_and_never_their_values(cluster, broker, closed_port):
    space, value = f"{V1}/spaces/{broker.id}", "Never-in-a-log-1"

    def change(verb, path, body, *fields):
        made, line = line_of(cluster, verb, path, body)
        assert set(filter(None, line["fields"].split(","))) == set(fields), line
        return made

    user = {"name": "alice", "description": value, "attributes": {"site": value}}
    own = f"{V1}/users/" + change("POST", f"{space}/users", {"user": user}, "name", "description", "attributes")["id"]
    change("PATCH", own, {"updateMask": "passwords", "user": {**user, "passwords": [{"text": value}]}}, "passwords")
    change("PATCH", own, {"user": {"disabled": True}}, "disabled")

    role = {"description": value, "rules": [{"effect": "ALLOW", "action": "READ", "filter": value}]}
    cluster.apis[0].good("POST", f"{space}/roles/role", {"description": value})
    change("POST", f"{space}/roles/role", role, "rules")
    change("POST", f"{space}/roles/role", role)

    def issuer(secret, **fields):
        return {"spec": {"jwt": {"keys": [{"secret": base64.b64encode(secret.encode()).decode()}]}, **fields}}

    cluster.apis[0].good("POST", f"{space}/issuers/app", issuer(value * 2))
    change("POST", f"{space}/issuers/app", issuer(value * 2, description=value), "description")
    change("POST", f"{space}/issuers/app", issuer(value * 3, description=value), "trust")

    hook = {"url": f"http://{closed_port}/", "bearerToken": value}
    body = {"brokerId": broker.id, "name": "hook", "mqttTopics": [value], "target": {"webhook": hook}}
    fields = ["broker_id", "name", "mqtt_topics", "target.webhook.url", "target.webhook.bearer_token"]
    own = f"{V1}/integrations/" + change("POST", f"{V1}/integrations", body, *fields)["id"]
    update = {"updateMask": "target.webhook.bearerToken", "target": {"webhook": {"bearerToken": f"{value}2"}}}
    change("PATCH", own, update, "target.webhook.bearer_token")
    change("PATCH", own, {"updateMask": "name,description", "name": "hook", "description": value}, "description")
    cluster.apis[0].good("DELETE", own)
    assert value not in cluster.output() and base64.b64encode(value.encode())[:20].decode() not in cluster.output()


def test_an_unknown_revoked_or_expired_token_leaves_a_line(cluster):
    api, grant = cluster.apis[0], {"role": "viewer"}
    expired = api.good("POST", f"{V1}/tokens", {"grant": grant, "expiresInSeconds": 1})
    revoked = api.good("POST", f"{V1}/tokens", {"grant": grant})
    api.good("DELETE", f"{V1}/tokens/{revoked['token']['id']}")
    # Which also begins a new second for the limit of these lines.
    until("the token expires", lambda: time.time_ns() > int(expired["token"]["expiresAt"]) + 1e8, 10)
    for token in ("no-such-token-of-this-cluster", revoked["secret"], expired["secret"]):
        for method, request in {
            "/mainstay.v1.TokenService/GetCaller": ("GET", f"{V1}/caller", None, token),
            "/yandex.cloud.iam.v1.IamTokenService/Create": ("POST", "/iam/v1/tokens", {"yandexPassportOauthToken": token}),
        }.items():
            _, line = line_of(cluster, *request, status=401)
            assert (line["event"], line["method"]) == ("yandex.cloud.audit.mainstay.Unauthenticated", method)
            assert "subject_name" not in line
        assert token not in cluster.output()


def test_a_flood_of_wrong_tokens_is_limited_and_hides_no_other_refusal(three_nodes):
    cluster, flood = three_nodes, []
    viewer = cluster.apis[0].good("POST", f"{V1}/tokens", {"name": "audited-viewer", "grant": {"role": "viewer"}})["secret"]
    stranger, is_over = Api(cluster.nodes[2]["api"], "no-such-token-of-this-cluster", cluster.ca), False

    def send():
        while not is_over:
            flood.append(stranger.call("DELETE", f"{V1}/serviceAccounts/flood")[0])

    def lines():
        return audit_lines(cluster, method="/mainstay.v1.TokenService/DeleteServiceAccount")

    began, refused = time.monotonic(), []
    with ThreadPoolExecutor(4) as pool:
        senders = [pool.submit(send) for _ in range(4)]
        try:
            until("lines are left out", lambda: any(line["left_out"] for line in lines()), 20, 0.1)
            for _ in range(5):
                goal = len(flood) + 20
                until("the flood goes on", lambda goal=goal: len(flood) > goal, 20)
                refused.append(call(cluster, "POST", f"{V1}/tokens", {"grant": {"role": "admin"}}, node=2, token=viewer))
        finally:
            is_over = True
    assert [sender.result() for sender in senders] and set(flood) == {401}
    assert len(lines()) <= 11 * (time.monotonic() - began + 2)
    for reply in refused:
        line = audit_line(cluster, reply.request)
        assert (line["result"], line["subject_name"]) == ("PermissionDenied", "audited-viewer")
