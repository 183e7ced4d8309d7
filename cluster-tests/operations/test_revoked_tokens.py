"""A call acts only if its token is valid in the state that it acts on, and a derived token ends with its requester."""

import base64
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import grpc
import jwt
import pytest
from google.protobuf import descriptor_pool, json_format, message_factory
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from openid import Provider, audit_line, call

from support import pki
from support.cluster import Cluster
from support.polling import until
from support.spaces import PASSWORD, Space, unique

V1 = "/mainstay/v1"
FOR_ACCOUNT = "/iam/v1/tokens:createForServiceAccount"
PAYLOAD = b"confidential"
# How a node misses a revocation: it is paused, or it restarts without a quorum.
FAULTS = [signal.SIGSTOP, signal.SIGKILL]
KINDS = {"Registry": "registry_id", "Device": "device_id", "Broker": "broker_id"}
# Methods are named by their requests, without "Request".
WITHOUT_TOKEN = {"GetOidc", "SignIn", "GetApiEndpoint", "ListApiEndpoints"}
# A node without a quorum still responds to these.
STATUS = {"GetClusterStatus", "GetClusterStatistics", "GetLogLevel", "ListAttention", "GetCaller"}
# The routes outside the descriptors that take a token.
EMQX = {"/api/v5/publish": {"topic": "t", "payload": "x"}, "/api/v5/publish/bulk": [{"topic": "t", "payload": "x"}]}
# With a valid token, reads come first, then the other methods, and then these in this order. None removes what a later one needs.
LAST = """
    PauseIntegration DeleteIntegration DeleteStream DeleteIssuer DeleteUser DeleteSession DeleteServiceAccount
    DisableRegistry EnableRegistry DeleteDevice DeleteRegistry DeleteBroker DrainNode UndrainNode
""".split()


def encoded(data):
    return base64.b64encode(data).decode()


def new_token(cluster, **fields):
    """The ID and the secret of an admin's token."""
    made = cluster.apis[0].good("POST", f"{V1}/tokens", {"grant": {"role": "admin"}, **fields})
    return made["token"]["id"], made["secret"]


class Methods:
    """Every method that one node lists by reflection, and the routes in the format of EMQX."""

    def __init__(self, cluster, node):
        self.cluster, self.node = cluster, node
        credentials = grpc.ssl_channel_credentials(Path(cluster.ca).read_bytes())
        self.channel = grpc.secure_channel(cluster.nodes[node]["api"], credentials, [("grpc.max_reconnect_backoff_ms", 200)])
        database = ProtoReflectionDescriptorDatabase(self.channel)
        self.pool = descriptor_pool.DescriptorPool(database)
        services = [self.pool.FindServiceByName(name) for name in database.get_services() if not name.startswith("grpc.")]
        methods = [method for service in services for method in service.methods]
        self.by_name = {method.input_type.name.removesuffix("Request"): method for method in methods}
        assert len(self.by_name) == len(methods) and WITHOUT_TOKEN | STATUS | set(LAST) <= set(self.by_name)

    def call(self, name, fields, token):
        """The name of the status, and the response or the error. Of a stream, the first message."""
        if name in EMQX:
            headers = {"Authorization": "Basic " + encoded(f"{fields['space_id']}:{token}".encode())}
            reply = call(self.cluster, "POST", name, EMQX[name], node=self.node, headers=headers)
            return {200: "OK", 401: "UNAUTHENTICATED", 503: "UNAVAILABLE"}.get(reply.status, reply.status), reply.body
        method = self.by_name[name]
        if name == "CreateIamToken":
            fields = {"yandex_passport_oauth_token": token}
        request = json_format.ParseDict(fields, message_factory.GetMessageClass(method.input_type)())
        parse = message_factory.GetMessageClass(method.output_type).FromString
        send = self.channel.unary_stream(f"/{method.containing_service.full_name}/{method.name}", response_deserializer=parse)
        responses = send(request.SerializeToString(), 60, [("authorization", f"Bearer {token}")], wait_for_ready=True)
        try:
            response = next(responses) if method.server_streaming else list(responses)[0]
            return "OK", json_format.MessageToDict(response, descriptor_pool=self.pool)
        except grpc.RpcError as error:
            return error.code().name, error.details()
        finally:
            responses.cancel()

    def call_until_available(self, name, fields, token):
        def attempt():
            result = self.call(name, fields, token)
            return result[0] != "UNAVAILABLE" and result

        return until(lambda: f"{name} is available\n{self.cluster.tail()}", attempt, 60, 0.2)

    def good(self, name, /, **fields):
        """As the cluster's own admin."""
        status, response = self.call_until_available(name, fields, self.cluster.token)
        assert status == "OK" and "error" not in response, (name, status, response)
        return response.get("response", response)


def prepare_resources(admin, folder, ca):
    """Returns the fields that name them, and the requests that need more."""
    ids, requests = {}, {}
    for kind, key in KINDS.items():
        parent = {"registry_id": ids["registry_id"]} if kind == "Device" else {"folder_id": folder}
        ids[key] = admin.good(f"Create{kind}", name="present", password=PASSWORD, **parent)["id"]
        own = {key: ids[key]}
        present, new = ({"certificate_data": ca.issue(f"CN={kind}{number}").pem().decode()} for number in range(2))
        password = admin.good(f"Add{kind}Password", password=f"{PASSWORD}1", **own)["id"]
        topic = {"Registry": "$registries/{}/commands", "Device": "$devices/{}/events", "Broker": "t"}[kind].format(ids[key])
        requests |= {
            f"Create{kind}": {**parent, "name": "new"},
            f"Update{kind}": {**own, "update_mask": "description", "description": "new"},
            f"Add{kind}Password": {**own, "password": f"{PASSWORD}2"},
            f"Delete{kind}Password": {**own, "password_id": password},
            f"Add{kind}Certificate": own | new,
            f"Delete{kind}Certificate": {
                **own,
                "fingerprint": admin.good(f"Add{kind}Certificate", **own, **present)["fingerprint"],
            },
            f"Publish{kind}Data": {**own, "topic": topic, "data": encoded(b"x")},
        }
    registry = {"registry_id": ids["registry_id"]}
    export = {**registry, "database": "unconnected", "stream": "s", "service_account_id": "a" * 20}
    return ids, requests | {
        "ListDevices": registry,
        "GetByNameRegistry": {"folder_id": folder, "registry_name": "present"},
        "GetByNameDevice": {**registry, "device_name": "present"},
        "ListDeviceLogins": {"space_id": ids["registry_id"]},
        "ListPresence": {"space_id": ids["registry_id"]},
        "UpdateDeviceLogin": {"device_id": ids["device_id"], "update_mask": "name", "name": "new"},
        "AddDataStreamExport": {
            **export,
            "name": "new",
            "registry_id": admin.good("CreateRegistry", folder_id=folder, name="other")["id"],
        },
        "DeleteDataStreamExport": {
            **registry,
            "data_stream_export_id": admin.good("AddDataStreamExport", name="present", **export)["id"],
        },
        "Import": {"items": [{"broker": {"id": "are" + "i" * 17, "folder_id": folder, "name": "imported"}}]},
        "Apply": {"content": f'folder = "{folder}"\n[[broker]]\nname = "applied"'},
    }


def prepare_access(admin, space, ca, service):
    own = {"space_id": space.id}
    present = {**own, "name": "present"}
    user = admin.good("CreateUser", user={"name": "present", "passwords": [{"text": PASSWORD}]}, **own)["id"]
    trust = {"spec": {"ca": {"certificates": ca.pem().decode()}}}
    admin.good("SetRole", **present)
    admin.good("SetIssuer", **present, **trust)
    admin.good("SetIssuer", name="service", spec={"http": {"url": f"{service}/login"}}, **own)
    admin.good("SetRoute", server_name="present.test", **own)
    account = admin.good("CreateServiceAccount", name="present", grant={"role": "admin"})["account"]["id"]
    return {"user_id": user}, {
        "ListUsers": {**own, "with_password_hashes": True},
        "CreateUser": {**own, "user": {"name": "new"}},
        "UpdateUser": {"user_id": user, "update_mask": "description", "user": {"description": "new"}},
        "ImportUsers": {**own, "users": [{"name": "imported"}]},
        "CheckAccess": {"user_id": user, "action": "PUBLISH", "topic": "t"},
        "SetRole": {**own, "name": "new"},
        "SetIssuer": {**present, "spec": {**trust["spec"], "description": "new"}},
        "TestIssuer": {**own, "name": "service", "username": "ann", "password": PASSWORD},
        "RevokeCertificates": {**present, "crl": encoded(ca.crl(serials=[1]))},
        "SetRoute": {**own, "server_name": "new.test"},
        "DeleteRoute": {"server_name": "present.test"},
        "CreateToken": {"grant": {"role": "admin"}},
        "RevokeToken": {"id": new_token(admin.cluster)[0]},
        "RevokeIamToken": {"iam_token": new_token(admin.cluster)[1]},
        "CreateServiceAccount": {"name": "new", "grant": {"role": "admin"}},
        "CreateIamTokenForServiceAccount": {"service_account_id": account},
        "DeleteServiceAccount": {"id": account},
    }


def prepare_messages(admin, space, folder, service):
    """One message is retained, queued for a session, stored in a stream, and blocks an integration."""
    own = {"space_id": space.id}
    present = {**own, "name": "present"}
    hook = {"broker_id": space.id, "mqtt_topics": ["t"], "target": {"webhook": {"url": f"{service}/hook"}}}
    blocked, replaying, idle = (admin.good("CreateIntegration", name=name, **hook)["id"] for name in ("present", "one", "two"))
    remote = {"mqtt": {"url": f"mqtt://{service.split('/')[2]}"}}
    bridge = admin.good("CreateIntegration", name="bridge", broker_id=space.id, mqtt_topics=["unused"], target=remote)["id"]
    admin.good("PauseIntegration", integration_id=bridge)
    admin.good("CreateStream", mqtt_topics=["t"], **present)
    reader = {**present, "login": space.id}
    admin.good("SetStreamReader", reader="present", position="earliest", **reader)
    for name in ("offline", "online"):
        client = space.client(space.own, name, clean=False)
        client.subscribe("t")
        client.disconnect()
    admin.good("Publish", topic="t", payload=encoded(PAYLOAD), qos=1, retain=True, **own)
    admin.good("StartReplay", integration_id=replaying, **present, **{"from": "earliest"})
    (blocking,) = until(
        "a message blocks", lambda: admin.good("ListBlockingMessages", integration_id=blocked).get("messages"), 60
    )
    kafka = {"folder_id": folder, "kafka": {"bootstrap_servers": [service.split("/")[2]]}}
    admin.good("SetStreamConnection", database="present", **kafka)
    return {"integration_id": blocked}, {
        "ListIntegrations": {"broker_id": space.id},
        "CreateIntegration": {**hook, "name": "new"},
        "UpdateIntegration": {"integration_id": blocked, "update_mask": "description", "description": "new"},
        "TryTransform": {"broker_id": space.id, "transform": "{payload}", "topic": "t", "payload": encoded(b"1")},
        "SkipMessages": {"integration_id": blocked, "numbers": [blocking.get("number", 0)]},
        "SendRetained": {"integration_id": bridge},
        "SetStreamConnection": {**kafka, "database": "new"},
        "DeleteStreamConnection": {"folder_id": folder, "database": "present"},
        "CreateStream": {**own, "name": "new", "mqtt_topics": ["t"]},
        "UpdateStream": {**present, "update_mask": "description", "description": "new"},
        "SetStreamReader": {**reader, "reader": "new", "position": "latest"},
        "DeleteStreamReader": {**reader, "reader": "present"},
        "StartReplay": {**present, "integration_id": idle, "from": "earliest"},
        "CancelReplay": {"integration_id": replaying},
        "ListClients": own,
        "ListTopClients": own,
        "ListRefusals": own,
        "ListQueuedMessages": {"principal_id": space.id, "client_id": "offline", "with_payloads": True},
        "DisconnectClient": {"principal_id": space.id, "client_id": "online"},
        "Publish": {**own, "topic": "t", "payload": encoded(b"x"), "qos": 1, "retain": True},
        "ListRetained": {**own, "with_payloads": True},
        "DeleteGroup": {**own, "group": "$share/none/t"},
        **dict.fromkeys(EMQX, own),
    }


def prepare(admin, space, directory, service):
    """A request for each method. One that is not listed gets those of the common fields that it has."""
    folder, ca = admin.cluster.folder_id, pki.root(directory)
    common = {"folder_id": folder, "name": "present", "topic": "t", "client_id": "offline"}
    common |= dict.fromkeys(["space_id", "principal_id", "resource_id"], space.id)
    common["operation_id"] = admin.good("ListBrokerOperations", broker_id=space.id)["operations"][0]["id"]
    requests = {
        "SetLogLevel": {"filter": "warn"},
        "RebalanceCluster": {"per_second": 1},
        "EvacuateNodes": {"nodes": ["n1"], "cancel": True},
        "RecoverDataGroup": {"group": 1},
        "RemoveMember": {"member": "n1"},
        **dict.fromkeys(["DrainNode", "UndrainNode", "LeaveCluster"], {"node": "n2"}),
    }
    for ids, more in [
        prepare_resources(admin, folder, ca),
        prepare_access(admin, space, ca, service),
        prepare_messages(admin, space, folder, service),
    ]:
        common |= ids
        requests |= more
    for name, method in admin.by_name.items():
        requests.setdefault(name, {key: value for key, value in common.items() if key in method.input_type.fields_by_name})
    return {name: fields for name, fields in requests.items() if name not in WITHOUT_TOKEN}


def contents(admin, requests):
    """What the methods can change, without the fields that change by themselves."""
    names = [f"List{kind}{part}" for kind in KINDS for part in ("Passwords", "Certificates", "Operations")]
    names += """
        ListRegistries ListDevices ListBrokers ListDataStreamExports ListDeviceLogins ListUsers ListRoles ListIssuers ListRoutes
        ListRevokedCertificates ListIntegrations ListStreamConnections ListRetained ListStreamMessages GetLogLevel
    """.split()
    found = {name: admin.good(name, **requests[name]) for name in names}
    found["tokens"] = [token["id"] for token in admin.good("ListTokens", all=True)["tokens"] if token.get("name") != "revoked"]
    found["queue"] = [one["payload"] for one in admin.good("ListQueuedMessages", **requests["ListQueuedMessages"])["messages"]]
    found["accounts"] = [account["id"] for account in admin.good("ListServiceAccounts")["accounts"]]
    found["streams"] = [
        (one["name"], one.get("description")) for one in admin.good("ListStreams", **requests["ListStreams"])["streams"]
    ]
    found["members"] = [(one["name"], one.get("draining")) for one in admin.good("GetClusterStatus", ask_members=True)["members"]]
    return found


def revoke_without_n2(cluster, admin, token, fault):
    """Leaves n2 running on the state before the revocation, and its peers stopped."""
    cluster.signal(2, fault)
    until("n2 is declared down", lambda: admin.good("GetClusterStatus")["members"][2]["state"] == "down", 60, 0.2)
    admin.good("RevokeToken", id=token)
    for node in (0, 1):
        cluster.signal(node, signal.SIGSTOP)
    if fault == signal.SIGKILL:
        cluster.start_node(2)
    else:
        cluster.signal(2, signal.SIGCONT)


def test_no_method_acts_for_a_revoked_token_on_a_node_that_missed_the_revocation(tmp_path):
    environment = os.environ | {"MAINSTAY_TIMING_SCALE": "2"}
    with Provider().start() as service, Cluster(3, environment=environment) as cluster, Space(cluster) as space:
        service.responses = {"/login": (200, {"result": "allow"}), "/hook": (503, {})}
        admin, stale = Methods(cluster, 0), Methods(cluster, 2)
        # First, because a node that restarts without a quorum applies only the entries that it has recorded as committed.
        tokens = [new_token(cluster, name="revoked") for _ in FAULTS]
        requests = prepare(admin, space, tmp_path, service.issuer)
        before = contents(admin, requests)

        for fault, (token, secret) in zip(FAULTS, tokens, strict=True):
            revoke_without_n2(cluster, admin, token, fault)
            with ThreadPoolExecutor(len(requests)) as pool:
                try:
                    # A paused node may find the revocation in its socket buffers.
                    status, _ = stale.call_until_available("GetCaller", {}, secret)
                    assert status == "OK" or fault == signal.SIGSTOP
                    calls = {
                        name: pool.submit(stale.call_until_available, name, fields, secret) for name, fields in requests.items()
                    }
                    for name in STATUS:
                        status, response = calls.pop(name).result()
                        assert status == "OK" or fault == signal.SIGSTOP, name
                        assert PAYLOAD.decode() not in str(response) and encoded(PAYLOAD) not in str(response), name
                finally:
                    for node in (0, 1):
                        cluster.signal(node, signal.SIGCONT)
                results = {name: result.result()[0] for name, result in calls.items()}
            assert {name: status for name, status in results.items() if status != "UNAUTHENTICATED"} == {}
            for node in range(3):
                cluster.wait_ready(node)
            assert {stale.call(name, {}, secret)[0] for name in STATUS} == {"UNAUTHENTICATED"}
            assert contents(admin, requests) == before

        # Only the token was wrong.
        space.client(space.own, "online", clean=False)
        removal, departure = requests.pop("RemoveMember"), requests.pop("LeaveCluster")
        order = sorted(
            requests, key=lambda name: (LAST.index(name) if name in LAST else -1, not name.startswith(("Get", "List")))
        )
        failed = {}
        for name in order:
            status, response = stale.call_until_available(name, requests[name], cluster.token)
            if status != "OK":
                failed[name] = status
                print(name, response)
        # Every operation is complete before it can be canceled, no data group has lost its quorum, and there is no group.
        assert failed == {"CancelOperation": "FAILED_PRECONDITION", "RecoverDataGroup": "NOT_FOUND", "DeleteGroup": "NOT_FOUND"}
        cluster.end_node(1, signal.SIGTERM)
        until("n1 is removed", lambda: stale.call("RemoveMember", removal, cluster.token)[0] == "OK", 60, 0.2)
        stale.good("LeaveCluster", **departure)
        assert not cluster.panics()
        # A shutdown would wait for the node that is leaving.
        cluster.kill()


def test_a_long_poll_gets_no_message_from_after_the_revocation(cluster):
    api, (token, secret) = cluster.apis[0], new_token(cluster)
    with Space(cluster) as space, ThreadPoolExecutor(1) as pool:
        streams = f"{V1}/spaces/{space.id}/streams"
        api.good("POST", streams, {"name": "history", "mqttTopics": ["t"]})
        poll = pool.submit(call, cluster, "GET", f"{streams}/history/messages?from=latest&waitSeconds=20", token=secret)

        def is_used():
            return any(one["id"] == token and int(one.get("lastUsedAt", 0)) for one in api.get(f"{V1}/tokens")["tokens"])

        until("the poll has begun", is_used, 10)
        api.good("DELETE", f"{V1}/tokens/{token}")
        space.client(space.own).publish("t", PAYLOAD)
        assert poll.result().status == 401
        api.good("DELETE", f"{streams}/history")


@pytest.fixture
def account(cluster):
    """Its admins may request tokens for it."""
    made = cluster.apis[0].good("POST", f"{V1}/serviceAccounts", {"name": unique("robot"), "grant": {"role": "admin"}})
    yield made
    cluster.apis[0].call("DELETE", f"{V1}/serviceAccounts/{made['account']['id']}")


def for_account(cluster, account, token):
    reply = call(cluster, "POST", FOR_ACCOUNT, {"serviceAccountId": account["account"]["id"]}, token=token)
    assert reply.status == 200, reply.body
    return reply


def statuses(cluster, tokens):
    return [call(cluster, "GET", f"{V1}/caller", token=token).status for token in tokens]


def test_a_chain_of_tokens_for_a_service_account_ends_with_each_link(cluster, account):
    api, (root, secret) = cluster.apis[0], new_token(cluster, expiresInSeconds=3600)
    exchanged = api.good("POST", "/iam/v1/tokens", {"yandexPassportOauthToken": secret})
    chain, ids = [secret, exchanged["iamToken"]], []
    for _ in range(10):
        reply = for_account(cluster, account, chain[-1])
        chain.append(reply.body["iamToken"])
        assert reply.body["expiresAt"] == exchanged["expiresAt"]
        line = audit_line(cluster, reply.request)
        assert line["resource"] == account["account"]["id"]
        assert (
            abs(datetime.fromisoformat(line["expires_at"]) - datetime.fromisoformat(exchanged["expiresAt"])).total_seconds() < 1
        )
        ids.append(line["token"])
    assert statuses(cluster, chain) == [200] * 12
    api.good("DELETE", f"{V1}/tokens/{ids[7]}")
    assert statuses(cluster, chain) == [200] * 9 + [401] * 3
    assert {token["id"] for token in api.get(f"{V1}/tokens", all="true")["tokens"]} & set(ids) == set(ids[:7])
    api.good("DELETE", f"{V1}/tokens/{root}")
    assert statuses(cluster, chain) == [401] * 12


def test_created_tokens_and_those_from_a_key_keep_their_lifetimes(cluster, account):
    api, (root, secret), now = cluster.apis[0], new_token(cluster, expiresInSeconds=3600), int(time.time())
    created = call(cluster, "POST", f"{V1}/tokens", {"grant": {"role": "viewer"}}, token=secret).body
    claims = {
        "iss": account["account"]["id"],
        "aud": "https://iam.api.cloud.yandex.net/iam/v1/tokens",
        "iat": now,
        "exp": now + 600,
    }
    assertion = jwt.encode(claims, jwt.Key.load(account["privateKey"], "PS256"), "PS256", {"kid": account["account"]["keyId"]})
    by_key = api.good("POST", "/iam/v1/tokens", {"jwt": assertion})
    assert datetime.fromisoformat(by_key["expiresAt"]).timestamp() > now + 11 * 3600 and not int(
        created["token"].get("expiresAt", 0)
    )
    tokens = [created["secret"], by_key["iamToken"], for_account(cluster, account, cluster.token).body["iamToken"]]
    api.good("DELETE", f"{V1}/tokens/{root}")
    assert statuses(cluster, tokens) == [200, 200, 200]
    api.good("DELETE", f"{V1}/serviceAccounts/{account['account']['id']}")
    assert statuses(cluster, tokens) == [200, 401, 401]
    api.good("DELETE", f"{V1}/tokens/{created['token']['id']}")
