"""AccessService on real nodes: JSON and gRPC, tenants, idempotency keys, the audit log, and a restore."""

import base64
import datetime
import hashlib
import http.client
import json
import shutil
import subprocess
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from google.protobuf import descriptor_pool, message_factory
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from support.api import Api
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, Space, unique

V1 = "/mainstay/v1"
SECRET = "never-shown-7f3a-0123456789abcdef"
WAIT = 20
INVALID, NOT_FOUND, EXISTS, DENIED, PRECONDITION = 3, 5, 6, 7, 9


def b64(data):
    return base64.b64encode(data).decode()


def mosquitto_hash(password):
    salt = b"twelve bytes"
    return f"$7$101${b64(salt)}${b64(hashlib.pbkdf2_hmac('sha512', password.encode(), salt, 101))}"


def rule(text):
    effect, action, topic = text.split()
    return {"effect": effect.upper(), "action": action.upper(), "filter": topic}


def spec(name, password=PASSWORD, **fields):
    return {"name": name, "passwords": [{"text": password}], **fields}


def jwt_spec(secret=SECRET, **fields):
    return {"jwt": {"keys": [{"secret": b64(secret.encode())}]}, **fields}


def ca_spec():
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name, day = x509.Name.from_rfc4514_string("CN=factory"), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    certificate = builder.add_extension(x509.BasicConstraints(True, None), True).sign(key, hashes.SHA256())
    return {"ca": {"certificates": certificate.public_bytes(serialization.Encoding.PEM).decode()}}


def path(space, rest):
    return f"{V1}/spaces/{space.id}/{rest}"


def write(api, verb, url, body=None):
    """The response of a change, as a GET would return it."""
    return {key: value for key, value in api.good(verb, url, body).items() if key != "@type"}


def create(space, user):
    return write(space.cluster.apis[0], "POST", path(space, "users"), {"user": user})


def refused(result, code, *words):
    _, error = result
    assert error.get("code") == code, error
    assert all(word in error["message"] for word in words), error
    assert SECRET not in json.dumps(error)


def pages(api, url, field, **query):
    items, token = [], ""
    while True:
        page = api.get(url, pageToken=token, **query)
        items += page.get(field, [])
        if not (token := page.get("nextPageToken")):
            return items


def tenant(cluster, folder, role):
    token = cluster.local("token", "create", "--role", role, "--folder", folder).split()[-1]
    return Api(cluster.nodes[0]["api"], token, cluster.ca)


def wait_for_line(cluster, *words):
    until(str(words), lambda: any(all(word in line for word in words) for line in cluster.output().splitlines()), WAIT)


@pytest.fixture
def api(cluster):
    return cluster.apis[0]


def test_a_user_is_managed_on_any_node(three_nodes):
    first, second, third = three_nodes.apis
    with Space(three_nodes) as broker:
        user = create(broker, spec("Jörg/1", "x", description="d", rules=[rule("allow all a/#")], attributes={"site": "7"}))
        url = f"{V1}/users/{user['id']}"
        assert second.get(url) == user
        assert third.get(path(broker, "users"), name="Jörg/1") == {"users": [user]}
        assert third.get(path(broker, "users"), name="jörg/1") == {}
        broker.client(broker.login("Jörg/1", "x"), node=2)

        updated = write(second, "PATCH", url, {"user": {"name": "ann", "roles": ["readonly"]}})
        assert updated == {**user, "name": "ann", "roles": ["readonly"]} == third.get(url)
        cleared = write(third, "PATCH", url, {"updateMask": "rules,attributes", "user": {"description": "not in the mask"}})
        assert cleared == {key: value for key, value in updated.items() if key not in ("rules", "attributes")} == first.get(url)

        client = broker.client(broker.login("ann", "x"), node=1)
        write(first, "DELETE", url)
        assert client.wait_closed(WAIT)
        refused(second.call("GET", url), NOT_FOUND, "user_id")
        assert create(broker, spec("ann"))["id"] != user["id"]


def test_grpc_serves_the_same_users(cluster, api, broker):
    credentials = grpc.ssl_channel_credentials(Path(cluster.ca).read_bytes())
    with grpc.secure_channel(cluster.nodes[0]["api"], credentials, [("grpc.enable_http_proxy", 0)]) as channel:
        pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
        service = pool.FindServiceByName("mainstay.v1.AccessService")

        def call(name, **fields):
            method = service.methods_by_name[name]
            request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
            stub = channel.unary_unary(f"/{service.full_name}/{name}", request.SerializeToString, response.FromString)
            return stub(request(**fields), metadata=[("authorization", f"Bearer {cluster.token}")], timeout=WAIT)

        assert call("CreateUser", space_id=broker.id, user={"name": "ann", "passwords": [{"binary": b"\xff\x00"}]}).done
        (user,) = call("ListUsers", space_id=broker.id).users
        assert api.get(f"{V1}/users/{user.id}")["name"] == user.name == "ann"
    broker.client(Login(f"{broker.id}/ann", b"\xff\x00"))


def test_a_password_is_rotated_without_closing_the_connections_of_the_new_one(api, broker):
    user = create(broker, spec("ann", "old"))
    url, old = f"{V1}/users/{user['id']}", broker.client(broker.login("ann", "old"))
    change = {"updateMask": "passwords", "user": {"passwords": [{"text": "new"}]}}
    both = write(api, "PATCH", url, {**change, "keepPasswordIds": [user["passwords"][0]["id"]]})["passwords"]
    assert both[:1] == user["passwords"]
    new = broker.client(broker.login("ann", "new"))
    old.ping()
    assert write(api, "PATCH", url, change)["passwords"] == both[1:] == api.get(url)["passwords"]
    assert old.wait_closed(WAIT)
    new.ping()
    refused(api.call("PATCH", url, {**change, "keepPasswordIds": [SECRET]}), NOT_FOUND, "keep_password_ids[0]")
    ten = {"passwords": [{"hash": mosquitto_hash(str(number))} for number in range(10)]}
    refused(api.call("PATCH", url, {"user": ten, "keepPasswordIds": [both[1]["id"]]}), PRECONDITION, "at most 10")


@pytest.mark.parametrize(("user", "words"), [
    ({}, ["user.name", "required"]),
    ({"name": "é" * 129}, ["user.name", "256 bytes, found 258"]),
    ({"name": "a\nb"}, ["user.name", "control character"]),
    ({"name": "a", "anonymous": True}, ["user.name", "anonymous"]),
    ({"anonymous": True, "passwords": [{"text": SECRET}]}, ["user.passwords", "anonymous"]),
    ({"name": "a", "passwords": [{}]}, ["user.passwords[0]", "text, binary, hash"]),
    ({"name": "a", "passwords": [SECRET]}, ["user.passwords[0]", "an object"]),
    ({"name": "a", "passwords": [{"binary": SECRET + "!"}]}, ["user.passwords[0].binary", "base64"]),
    ({"name": "a", "passwords": [{"hash": SECRET}]}, ["user.passwords[0]", "$7$"]),
    (spec("a", ""), ["user.passwords[0]", "found 0"]),
    (spec("a", mosquitto_hash("x")), ["user.passwords[0]", "is a password hash"]),
    ({"name": "a", "rules": [rule("allow all a"), rule("allow all a/#/b")]}, ["user.rules[1].filter", "a/#/b"]),
    ({"name": "a", "rules": [rule("allow all ${user}")]}, ["user.rules[0].filter", "${username}"]),
    ({"name": "a", "rules": [{"action": "READ", "filter": "a"}]}, ["user.rules[0].effect", "ALLOW or DENY"]),
    ({"name": "a", "rules": [{"effect": "DENY", "filter": "a"}]}, ["user.rules[0].action", "PUBLISH, READ, ALL or JOIN"]),
    ({"name": "a", "attributes": {"a b": "c"}}, ['user.attributes["a b"]', "a-z"]),
    ({"name": "a", "attributes": {"a": "c" * 257}}, ['user.attributes["a"]', "256 bytes"]),
])
def test_an_invalid_user_is_refused_with_its_field(api, broker, user, words):
    refused(api.call("POST", path(broker, "users"), {"user": user}), INVALID, *words)
    assert api.get(path(broker, "users")) == {}


def test_users_and_devices_share_the_login_names_of_their_space(api, registry, broker):
    device, users = registry.device().user, path(registry, "users")
    login, logins = f"{V1}/devices/{device}/login", path(registry, "deviceLogins")
    assert (api.get(login), api.get(logins)) == ({"deviceId": device}, {})
    assert write(api, "PATCH", login, {"name": "d"}) == {"deviceId": device, "name": "d"}
    registry.client(registry.login("d"))
    ann = create(registry, spec("ann"))
    create(broker, spec("ann"))
    refused(api.call("POST", users, {"user": spec("d")}), EXISTS, f"device {device}")
    refused(api.call("POST", users + ":import", {"users": [spec("e"), spec("d")]}), EXISTS, "users[1].name", device)
    refused(api.call("PATCH", login, {"name": "ann"}), EXISTS, f"user {ann['id']}")
    refused(api.call("PATCH", login, {"name": f"{registry.id}/d"}), INVALID, "without the prefix")
    refused(api.call("POST", users, {"user": spec(f"{registry.id}/bob")}), INVALID, "without the prefix")
    assert api.get(users, name="d") == api.get(logins, name="ann") == {}
    assert api.get(logins) == api.get(logins, name="d") == {"logins": [api.get(login)]}
    assert write(api, "PATCH", login, {"updateMask": "name,disabled", "disabled": True}) == {"deviceId": device, "disabled": True}
    create(registry, spec("d"))

    create(registry, spec(f"{broker.id}/bob"))
    registry.client(registry.login(f"{broker.id}/bob"))


def test_the_anonymous_user_gets_no_name_or_password(api, broker):
    anonymous, ann = create(broker, {"anonymous": True}), create(broker, spec("ann"))
    assert api.get(path(broker, "users"), anonymous="true") == {"users": [anonymous]}
    refused(api.call("POST", path(broker, "users"), {"user": {"anonymous": True}}), EXISTS, anonymous["id"])
    for user, change, field in [
        (anonymous, {"user": {"name": "a"}}, "user.name"),
        (anonymous, {"user": {"passwords": [{"text": SECRET}]}}, "user.passwords"),
        (ann, {"updateMask": "name"}, "user.name"),
        (ann, {"user": {"anonymous": True}}, "user.anonymous"),
        (ann, {"updateMask": "id"}, "update_mask"),
    ]:
        refused(api.call("PATCH", f"{V1}/users/{user['id']}", change), INVALID, field)
        assert api.get(f"{V1}/users/{user['id']}") == user


def test_an_import_writes_all_users_or_none_and_can_be_repeated(api, broker):
    url = path(broker, "users:import")
    users = [spec("plain", "short"), {"name": "hashed", "passwords": [{"hash": mosquitto_hash("pw")}]}, {"anonymous": True}]
    with_role = [*users, spec("late", roles=["missing"])]
    assert write(api, "POST", url, {"users": with_role, "dryRun": True}) == {"created": "4"}
    refused(api.call("POST", url, {"users": with_role}), PRECONDITION, '"missing"', '"late"')
    refused(api.call("POST", url, {"users": [*users, spec("plain")]}), INVALID, "users[3].name", "users[0]")
    assert api.get(path(broker, "users")) == {}

    assert write(api, "POST", url, {"users": users}) == {"created": "3"}
    stored = pages(api, path(broker, "users"), "users", pageSize=2)
    assert len(stored) == 3
    clients = [broker.client(broker.login("plain", "short")), broker.client(broker.login("hashed", "pw"))]
    assert write(api, "POST", url, {"users": users}) == {"unchanged": "3"}
    assert write(api, "POST", url, {"users": [spec("hashed", "pw")]}) == {"unchanged": "1"}
    assert write(api, "POST", url, {"users": [{"name": "plain"}], "dryRun": True}) == {"updated": "1"}
    assert api.get(path(broker, "users"))["users"] == stored

    changed = [spec("plain", "short") | {"roles": ["readonly"]}, spec("hashed", "other"), spec("new")]
    assert write(api, "POST", url, {"users": changed}) == {"created": "1", "updated": "2"}
    clients[0].ping()
    assert clients[1].wait_closed(WAIT)
    assert {user["id"] for user in stored} < {user["id"] for user in api.get(path(broker, "users"))["users"]}


def test_an_import_disables_a_user_but_never_enables_one(api, broker):
    url, ann = path(broker, "users:import"), spec("ann", "first")
    write(api, "POST", url, {"users": [ann]})
    assert write(api, "POST", url, {"users": [ann | {"disabled": True}]}) == {"updated": "1"}
    assert write(api, "POST", url, {"users": [ann]}) == {"unchanged": "1"}
    assert write(api, "POST", url, {"users": [spec("ann", "second")]}) == {"updated": "1"}
    assert broker.connect(broker.login("ann", "second")).code == 5


def test_roles_are_listed_in_pages_and_decide_access(api, broker):
    for name in "z", "a":
        rules = [rule("deny read x"), rule("allow all c/${clientid}")]
        role = write(api, "POST", path(broker, f"roles/{name}"), {"rules": rules})
        assert api.get(path(broker, f"roles/{name}")) == role
    roles = pages(api, path(broker, "roles"), "roles", pageSize=1)
    assert [one["name"] for one in roles] == ["readonly", "readwrite", "a", "z"]
    assert ["builtIn" in one for one in roles] == [True, True, False, False]
    user = f"{V1}/users/{create(broker, spec('ann', roles=['a']))['id']}"
    check = api.get(user + "/access", action="PUBLISH", topic="c/7", clientId="7")
    assert (check["allowed"], check["role"], check["position"], check["rule"]) == (True, "a", "2", rules[1])
    assert api.get(user + "/access", action="PUBLISH", topic="c/7").keys() == {"reason"}
    refused(api.call("GET", user + "/access", query={"topic": "t"}), INVALID, "action")
    refused(api.call("GET", user + "/access", query={"action": "PUBLISH", "topic": "a/#"}), INVALID, "topic")
    refused(api.call("DELETE", path(broker, "roles/a")), PRECONDITION, 'user "ann"')
    refused(api.call("PATCH", user, {"user": {"roles": ["b"]}}), PRECONDITION, '"b"')
    for verb in "POST", "DELETE":
        refused(api.call(verb, path(broker, "roles/readonly")), PRECONDITION, "built-in")
    write(api, "DELETE", path(broker, "roles/z"))
    for verb in "GET", "DELETE":
        refused(api.call(verb, path(broker, "roles/z")), NOT_FOUND, '"z"')


def test_issuers_get_their_defaults_and_keep_their_ids(api, broker, registry):
    write(api, "POST", path(broker, "roles/r"), {})
    url = path(broker, "issuers/tokens")
    tokens = write(api, "POST", url, {"spec": jwt_spec(roles=["r"], createLimit=5)})
    factory = write(api, "POST", path(broker, "issuers/factory"), {"spec": ca_spec()})
    assert (tokens["spec"]["loginField"], factory["spec"]["loginField"]) == ("sub", "cn")
    assert api.get(path(broker, "issuers")) == {"issuers": [factory, tokens]}
    assert write(api, "POST", url, {"spec": tokens["spec"]}) == tokens == api.get(url)
    refused(api.call("DELETE", path(broker, "roles/r")), PRECONDITION, 'issuer "tokens"')
    for space, invalid, code, field in [
        (broker, {}, INVALID, "spec.trust"),
        (broker, jwt_spec(devices=True), INVALID, "spec.devices"),
        (registry, jwt_spec(devices=True, roles=["readonly"]), INVALID, "spec.roles"),
        (registry, jwt_spec(devices=True, attributeFields={"a": "b"}), INVALID, "spec.attribute_fields"),
        (broker, {**ca_spec(), "loginField": "sub"}, INVALID, "spec.login_field"),
        (broker, {**ca_spec(), "attributeFields": {"a": "sub"}}, INVALID, 'spec.attribute_fields["a"]'),
        (broker, jwt_spec(roles=["missing"]), PRECONDITION, '"missing"'),
    ]:
        refused(api.call("POST", path(space, "issuers/new"), {"spec": invalid}), code, field)
    write(api, "DELETE", url)
    refused(api.call("GET", url), NOT_FOUND, '"tokens"')


def test_routes_are_validated_and_end_with_their_space(api, broker):
    route = write(api, "POST", f"{V1}/routes:set", {"serverName": "MQTT.Example.com.", "spaceId": broker.id})
    assert route == {"serverName": "mqtt.example.com", "spaceId": broker.id}
    assert api.get(f"{V1}/routes") == {"routes": [route]}
    for key, words in [
        ({"listener": "tls"}, ["listener", "mqtt, mqtts, ws, wss"]),
        ({"listener": "mqtt", "serverName": "a"}, ["together"]),
        *(({"serverName": name}, ["server_name"]) for name in ("*.example.com", "127.0.0.1", "a:8883", "a b", ".")),
    ]:
        refused(api.call("POST", f"{V1}/routes:set", {**key, "spaceId": broker.id}), INVALID, *words)
    write(api, "POST", f"{V1}/routes:delete", {"serverName": "mqtt.EXAMPLE.com"})
    refused(api.call("POST", f"{V1}/routes:delete", {"serverName": "mqtt.example.com"}), NOT_FOUND, "mqtt.example.com")

    write(api, "POST", f"{V1}/routes:set", {"listener": "ws", "spaceId": broker.id})
    user = create(broker, spec("ann"))
    write(api, "DELETE", f"/iot-broker/v1/brokers/{broker.id}")
    assert api.get(f"{V1}/routes") == {}
    refused(api.call("GET", f"{V1}/users/{user['id']}"), NOT_FOUND)


def test_only_an_admin_of_all_folders_changes_routes_and_reads_hashes(cluster, api, broker):
    own, foreign = tenant(cluster, cluster.folder_id, "admin"), tenant(cluster, "foreign", "admin")
    stored = mosquitto_hash("pw")
    create(broker, {"name": "ann", "passwords": [{"hash": stored}]})
    assert stored not in json.dumps(api.get(path(broker, "users")))
    assert api.get(path(broker, "users"), withPasswordHashes="true")["users"][0]["passwords"][0]["hash"] == stored
    refused(own.call("GET", path(broker, "users"), query={"withPasswordHashes": "true"}), DENIED, "all folders")
    route = write(api, "POST", f"{V1}/routes:set", {"spaceId": broker.id})
    refused(own.call("POST", f"{V1}/routes:set", route), DENIED, "all folders")
    refused(own.call("POST", f"{V1}/routes:delete", {}), DENIED, "all folders")
    assert own.get(f"{V1}/routes") == {"routes": [route]}
    assert foreign.get(f"{V1}/routes") == tenant(cluster, cluster.folder_id, "publisher").get(f"{V1}/routes") == {}
    write(api, "POST", f"{V1}/routes:delete", {})


def test_the_yandex_api_and_the_fleet_import_do_not_accept_a_user(cluster, api, registry):
    user, certificate = create(registry, spec("ann")), ca_spec()["ca"]["certificates"]
    for kind in "iot-devices/v1/devices", "iot-devices/v1/registries", "iot-broker/v1/brokers":
        for verb, rest, body in [
            ("GET", "", None), ("PATCH", "", {"description": "d"}), ("DELETE", "", None), ("GET", "/operations", None),
            ("GET", "/passwords", None), ("POST", "/passwords", {"password": PASSWORD}),
            ("POST", "/certificates", {"certificateData": certificate}), ("POST", "/publish", {"topic": "t", "data": "eA=="}),
        ]:
            refused(api.call(verb, f"/{kind}/{user['id']}{rest}", body), NOT_FOUND, user["id"])
    assert not api.get("/iot-devices/v1/devices", registryId=registry.id).get("devices")
    assert user["id"] not in json.dumps(api.get("/iot-devices/v1/devices", folderId=cluster.folder_id))
    refused(api.call("GET", f"{V1}/devices/{user['id']}/login"), NOT_FOUND)
    refused(api.call("GET", f"{V1}/spaces/{user['id']}/users"), NOT_FOUND, "space_id")
    refused(api.call("DELETE", f"{V1}/users/{registry.id}"), NOT_FOUND, "user_id")

    device = registry.device().user
    items = [
        {"device": {"id": user["id"], "registryId": registry.id}},
        {"password": {"id": user["id"], "password": "other"}},
        {"deviceCertificate": {"deviceId": user["id"], "certificateData": certificate}},
        {"password": {"id": device, "password": mosquitto_hash("pw")}},
        {"password": {"id": device, "password": "weak"}},
    ]
    results = write(api, "POST", f"{V1}/fleet:import", {"items": items})["results"]
    assert [one["outcome"] for one in results] == ["CONFLICT", "INVALID", "INVALID", "INVALID", "CREATED"]
    assert api.get(f"{V1}/users/{user['id']}") == user
    registry.client(Login(device, "weak"))


def test_a_repeated_request_returns_its_operation_and_another_one_is_refused(api, registry):
    def call(key, verb, url, body):
        connection = http.client.HTTPSConnection(api.address, context=api.context, timeout=WAIT)
        connection.request(verb, url, body and json.dumps(body), {"Authorization": f"Bearer {api.token}", "Idempotency-Key": key})
        response = connection.getresponse()
        result = response.status, json.load(response)
        connection.close()
        return result

    def check(verb, url, body, *others):
        key = unique("key")
        status, operation = call(key, verb, url, body)
        assert status == 200, operation
        assert call(key, verb, url, body) == (200, operation)
        assert api.call("GET", f"/operations/{operation['id']}") == (200, operation)
        for other in others:
            refused(call(key, verb, *(other if isinstance(other, tuple) else (url, other))), INVALID, "idempotency-key")
        return operation["response"]

    others = spec("bob"), spec("ann", "other"), {"name": "ann"}, spec("ann", roles=["readonly"])
    user = check("POST", path(registry, "users"), {"user": spec("ann")}, *({"user": other} for other in others))
    url = f"{V1}/users/{user['id']}"
    check("PATCH", url, {"user": spec("bob", "new")}, {"user": spec("bob", "other")}, {"user": {"disabled": True}})
    check("DELETE", url, None)
    check("PATCH", f"{V1}/devices/{registry.device().user}/login", {"name": "a"}, {"name": "b"})
    check("POST", path(registry, "roles/a"), {"description": "a"}, {"description": "b"})
    check("DELETE", path(registry, "roles/a"), None, (path(registry, "roles/b"), None))
    specs = jwt_spec(), jwt_spec(SECRET + "2"), jwt_spec(createLimit=1)
    check("POST", path(registry, "issuers/a"), *({"spec": one} for one in specs))
    check("DELETE", path(registry, "issuers/a"), None, (path(registry, "issuers/b"), None))
    route = {"listener": "wss", "spaceId": registry.id}
    check("POST", f"{V1}/routes:set", route, {**route, "listener": "ws"}, {**route, "allowAnonymous": True})
    check("POST", f"{V1}/routes:delete", {"listener": "wss"}, {"listener": "ws"})


def test_every_change_is_audited_without_secrets(cluster, api, registry):
    device, stored = registry.device().user, mosquitto_hash("audited")
    user = create(registry, spec("ann", SECRET))["id"]
    write(api, "POST", path(registry, "users:import"), {"users": [{"name": "ann", "passwords": [{"hash": stored}]}]})
    api.get(path(registry, "users"), withPasswordHashes="true")
    write(api, "PATCH", f"{V1}/users/{user}", {"user": {"disabled": True}})
    write(api, "DELETE", f"{V1}/users/{user}")
    write(api, "PATCH", f"{V1}/devices/{device}/login", {"disabled": True})
    for url, body in ("roles/a", {}), ("issuers/b", {"spec": jwt_spec()}):
        write(api, "POST", path(registry, url), body)
        write(api, "DELETE", path(registry, url))
    write(api, "POST", f"{V1}/routes:set", {"listener": "wss", "spaceId": registry.id})
    write(api, "POST", f"{V1}/routes:delete", {"listener": "wss"})

    # Lines of refused calls are rate-limited, and earlier tests may have used up this second's.
    def is_refusal_logged():
        api.call("DELETE", path(registry, "roles/readonly"))
        return any(registry.id in line and '"readonly"' in line for line in cluster.output().splitlines())

    until("a refused DeleteRole is logged", is_refusal_logged, WAIT, 0.2)
    for event, *words in [
        *((event, user, '"ann"', "Ok") for event in ("CreateUser", "UpdateUser", "DeleteUser")),
        ("ImportUsers", user, "Ok"), ("ListUsers", registry.id), ("UpdateDeviceLogin", device),
        *((f"{verb}{kind}", registry.id, name, "Ok") for verb in ("Set", "Delete")
          for kind, name in (("Role", '"a"'), ("Issuer", '"b"'), ("Route", '"listener:wss"'))),
        ("DeleteRole", registry.id, '"readonly"', "FailedPrecondition"),
    ]:
        wait_for_line(cluster, f"audit.iot.mainstay.{event}", cluster.folder_id, *words)
    assert not any(secret in cluster.output() for secret in (SECRET, b64(SECRET.encode()), stored))


def test_a_restore_keeps_users_roles_issuers_revocations_and_routes():
    with Cluster(1, default_timing=True) as cluster, Space(cluster, "registry") as registry:
        api = cluster.apis[0]
        write(api, "POST", path(registry, "roles/r"), {"rules": [rule("allow read $devices/+/events")]})
        create(registry, spec("ann", roles=["r"], rules=[rule("deny all $devices/a/#")], attributes={"site": "7"}))
        create(registry, spec("off", disabled=True))
        create(registry, {"anonymous": True})
        write(api, "PATCH", f"{V1}/devices/{registry.device().user}/login", {"name": "sensor"})
        write(api, "POST", path(registry, "issuers/tokens"), {"spec": jwt_spec(roles=["r"], createLimit=5)})
        write(api, "POST", path(registry, "issuers/factory"), {"spec": ca_spec()})
        write(api, "POST", path(registry, "issuers/factory:revoke"), {"serialHashes": ["ab" * 10]})
        write(api, "POST", f"{V1}/routes:set", {"listener": "mqtt", "spaceId": registry.id, "allowAnonymous": True})

        def read():
            lists = "users?withPasswordHashes=true", "deviceLogins", "roles", "issuers", "issuers/factory/revoked"
            return [cluster.apis[0].get(url) for url in (f"{V1}/routes", *(path(registry, one) for one in lists))]

        before, backup, data = read(), cluster.folder / "backup", cluster.data / "n0"
        assert all(before)
        cluster.local("backup", "create", backup)
        cluster.kill()
        shutil.rmtree(data)
        subprocess.run([cluster.program, "backup", "restore", backup, "--data", data], check=True, timeout=WAIT)
        cluster.start()
        assert read() == before
        for login in Login("ann", PASSWORD), Login("sensor", PASSWORD), None:
            registry.client(login)
        assert registry.connect(Login("off", PASSWORD)).code in (4, 5)
        refused(cluster.apis[0].call("DELETE", path(registry, "roles/r")), PRECONDITION)
