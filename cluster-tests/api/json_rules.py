"""The rules of the API, by JSON and by gRPC: codes, roles, what only JSON has, and requests at random.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/json_rules.py

Both bindings must say the same in the same words. The limits of fields are in `limits.py`.
"""

import base64
import json
import random
import re

import pytest
import requests
import rig
from bindings import METHODS, NOBODY, Door, base, binding, option, parsed
from support.polling import until

CERTIFICATE, _ = rig.certificate("rules")
OPEN = {"ApiEndpointService.Get", "ApiEndpointService.List", "IamTokenService.Create"}
SEED = 20_260_701


# --- what only JSON has --------------------------------------------------------------------------------

REGISTRIES = "/iot-devices/v1/registries"
FOLDER = {"folderId": "json"}


@pytest.mark.parametrize(
    "body, named",
    [
        ({**FOLDER, "colour": "red"}, "colour"),
        ({**FOLDER, "logOptions": {"depth": 1}}, "depth"),
        ({**FOLDER, "logOptions": {"minLevel": "LOUD"}}, "minLevel|min_level"),
        ({**FOLDER, "logOptions": {"minLevel": 99}}, "minLevel|min_level"),
        ({**FOLDER, "logOptions": {"logGroupId": "a", "folderId": "b"}}, "destination|folder"),
        ({**FOLDER, "name": 5}, "name"),
        ({**FOLDER, "name": ["a"]}, "name"),
        ({**FOLDER, "labels": "a"}, "labels"),
        ({**FOLDER, "labels": {"a": 1}}, "labels"),
        ({**FOLDER, "labels": {"a": None}}, "labels"),
        ({**FOLDER, "certificates": {"certificateData": "x"}}, "certificates"),
        ({**FOLDER, "certificates": ["x"]}, "certificates"),
        ({**FOLDER, "certificates": [{"certificateData": "x"}]}, "certificate"),
        ({**FOLDER, "logOptions": []}, "logOptions|log_options"),
        ({"folderId": "json", "folder_id": "json"}, "folder"),
        ({}, "folder_id"),
        ([], "body"),
        ("{", "body"),
        ("nonsense", "body"),
        ('"text"', "body"),
        (b"\xff\xfe{}", "body"),
    ],
)
def test_json_that_is_wrong_is_400_and_named(admin, body, named):
    found = admin.http("POST", REGISTRIES, body)
    assert found.status_code == 400, found.text
    assert found.json()["code"] == 3 and re.search(named, found.json()["message"]), found.text


@pytest.mark.parametrize(
    "query, named",
    [
        ("folderId=json&colour=red", "colour"),
        ("folderId=json&pageSize=many", "pageSize|page_size"),
        ("folderId=json&pageSize=1.5", "pageSize|page_size"),
        ("folderId=json&pageSize=99999999999999999999", "pageSize|page_size"),
        ("folderId=json&pageToken=nonsense", "page_token"),
        ("folderId=%ff", "query|folder"),
        ("", "folder_id"),
    ],
)
def test_a_query_that_is_wrong_is_400_and_named(admin, query, named):
    found = admin.http("GET", f"{REGISTRIES}?{query}")
    assert found.status_code == 400, found.text
    assert found.json()["code"] == 3 and re.search(named, found.json()["message"]), found.text


def test_both_spellings_null_and_numbers_as_texts_are_read(admin):
    for query in ["folderId=json&pageSize=7", "folder_id=json&page_size=7"]:
        assert admin.http("GET", f"{REGISTRIES}?{query}").status_code == 200
    for body in [
        {"folder_id": "json", "name": "snake", "log_options": {"min_level": "INFO"}},
        {"folderId": "json", "name": "camel", "logOptions": {"minLevel": 3}, "description": None, "labels": None},
    ]:
        made = admin.http("POST", REGISTRIES, body)
        assert made.status_code == 200, made.text
        registry = made.json()["response"]
        assert registry["logOptions"] == {"minLevel": "INFO"} and registry["name"] == body["name"]
        for mask, spelled in [("log_options.disabled", "log_options"), ("logOptions.disabled", "logOptions")]:
            update = {"updateMask": mask, spelled: {"disabled": True}}
            found = admin.http("PATCH", f"{REGISTRIES}/{registry['id']}", update)
            assert found.status_code == 200 and found.json()["response"]["logOptions"]["disabled"] is True, found.text
        wrong = admin.http("PATCH", f"{REGISTRIES}/{registry['id']}", {"updateMask": "name,id", "name": "x"})
        assert wrong.status_code == 400 and "update_mask" in wrong.json()["message"]
        other = admin.http("PATCH", f"{REGISTRIES}/{registry['id']}", {"registryId": NOBODY})
        assert other.status_code == 400, "a field of the path stands in the body as well"
        admin.http("DELETE", f"{REGISTRIES}/{registry['id']}")


def test_bytes_are_base64_of_both_alphabets(cluster, admin):
    broker = cluster.dev["broker"]["id"]
    path, raw = f"/iot-broker/v1/brokers/{broker}/publish", bytes([0xFB, 0xFF, 0xFE, 0x3E])
    login = ["-u", broker, "-P", cluster.dev["broker"]["password"], "-F", "GOT %t %x"]
    with rig.Subscriber(cluster, 2, "bytes", login) as subscriber:
        for text in [base64.b64encode(raw), base64.urlsafe_b64encode(raw)]:
            found = admin.http("POST", path, {"topic": "bytes", "data": text.decode()})
            assert found.status_code == 200 and found.json() == {}, found.text
            assert subscriber.next() == ("bytes", raw.hex())
    for text in ["a", "!!!!", "====", 5]:
        found = admin.http("POST", path, {"topic": "bytes", "data": text})
        assert found.status_code == 400 and "data" in found.json()["message"], found.text


def test_paths_verbs_and_bodies_that_do_not_fit(cluster, admin):
    registry = cluster.dev["registry"]["id"]
    for path in ["/", "/nothing", f"{REGISTRIES}/", f"{REGISTRIES}/{registry}/x", f"{REGISTRIES}/{registry}:x/y"]:
        found = admin.http("GET", path)
        assert (found.status_code, found.json()["code"]) == (404, 5), path
    for verb, path, allowed in [
        ("PUT", f"{REGISTRIES}/{registry}", {"GET", "PATCH", "DELETE"}),
        ("GET", f"{REGISTRIES}/{registry}:disable", {"POST"}),
        ("DELETE", REGISTRIES, {"GET", "POST"}),
    ]:
        found = admin.http(verb, path)
        assert found.status_code == 405 and set(found.headers["Allow"].split(", ")) == allowed, path
    assert admin.http("GET", "/operations/%ff").status_code == 400
    with_body = admin.http("GET", f"{REGISTRIES}/{registry}", {"registryId": registry})
    assert with_body.status_code == 400
    with_query = admin.http("POST", f"{REGISTRIES}?folderId=json", FOLDER)
    assert with_query.status_code == 400
    # Answered before the body comes.
    long = admin.begin("POST", REGISTRIES, length=5_000_000)
    assert long.startswith("HTTP/1.1 400 ") and "larger than" in long, long
    nobody = Door(cluster)
    assert nobody.begin("POST", REGISTRIES, length=5_000_000).startswith("HTTP/1.1 401 ")
    nobody.close()


def test_an_escaped_colon_is_a_part_of_a_name(cluster, admin):
    registry = cluster.dev["registry"]["id"]
    escaped = admin.http("POST", f"{REGISTRIES}/{registry}%3Adisable")
    assert escaped.status_code == 405, escaped.text
    found = admin.http("GET", f"{REGISTRIES}/{registry}%3AlistDeviceTopicAliases")
    assert found.status_code == 404 and f"{registry}:list" in found.json()["message"], found.text
    assert admin.http("GET", f"{REGISTRIES}/{registry}").json()["status"] == "ACTIVE"


def test_the_id_of_a_request_is_in_its_answer_and_in_the_log(cluster, admin):
    """Also of a refused one. One that would spoil the log is replaced.

    A second has few lines of refused calls, and the tests before this one may have used them up: so it asks again.
    """
    request = {"folder_id": "ids", "name": "twice"}
    assert admin.grpc("RegistryService.Create", request).code == "OK"

    def is_in_log_by_json(given, asked):
        headers = {"x-client-request-id": given} if given else {}
        found = admin.http("POST", REGISTRIES, {"folderId": "ids", "name": "twice"}, headers=headers)
        used = found.headers["x-client-request-id"]
        assert found.status_code == 409 and found.headers["x-request-id"] == used
        assert (used == given) == (given == "0c6a2f4e-by-json") and len(used) <= 36
        # The line may come later than the answer, and the next request may have another ID.
        asked.append(used)
        return any(audited(cluster, "CreateRegistry", one, "AlreadyExists") for one in asked)

    for given in ["0c6a2f4e-by-json", "x" * 200, "a\tb", None]:
        until("the audit line", lambda given=given, asked=[]: is_in_log_by_json(given, asked), 10)
    method = METHODS["RegistryService.Delete"]
    with rig.channel(cluster, 1, cluster.token) as channel:
        call = channel.unary_unary(f"/{method.containing_service.full_name}/Delete", bytes, bytes)

        def is_in_log_by_grpc():
            error = rig.failure(call, parsed("RegistryService.Delete", {"registry_id": NOBODY}).SerializeToString(),
                                metadata=[("x-client-request-id", "by-grpc-7")])  # fmt: skip
            # An error is one frame of headers, so that clients can call again. This client shows them as trailers.
            assert dict(error.trailing_metadata())["x-client-request-id"] == "by-grpc-7"
            return audited(cluster, "DeleteRegistry", "by-grpc-7", "NotFound")

        until("the audit line", is_in_log_by_grpc, 10)


def audited(cluster, *words):
    return any("cloud.audit" in line and all(word in line for word in words) for line in cluster.output().splitlines())


# --- codes ---------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def fleet(cluster, admin):
    """Two registries, devices and a broker that the tests below collide with."""

    def make(name, request):
        found = admin.grpc(name, request)
        assert found.code == "OK", found
        return re.search(r"are[0-9a-z]{17}", str(found.answer.metadata.value))[0]

    ids = {"folder": "codes"}
    ids["registry"] = make("RegistryService.Create", {"folder_id": "codes", "name": "taken"})
    ids["disabled"] = make("RegistryService.Create", {"folder_id": "codes", "name": "off"})
    device = {
        "registry_id": ids["registry"],
        "name": "taken",
        "topic_aliases": {"my/alias/": "$devices/{id}/"},
        "certificates": [{"certificate_data": CERTIFICATE}],
    }
    ids["device"] = make("DeviceService.Create", device)
    ids["bystander"] = make("DeviceService.Create", {"registry_id": ids["disabled"], "name": "x"})
    ids["broker"] = make("BrokerService.Create", {"folder_id": "codes", "name": "taken"})
    assert admin.grpc("RegistryService.Disable", {"registry_id": ids["disabled"]}).code == "OK"
    export = {"registry_id": ids["registry"], "database": "d", "stream": "s", "service_account_id": "a"}
    assert admin.grpc("RegistryService.AddDataStreamExport", export).code == "OK"
    ids["operation"] = admin.grpc("RegistryService.ListOperations", {"registry_id": ids["registry"]}).answer.operations[0].id
    return ids


def text(value, ids):
    """A request with `<name>` replaced by the ID of that name."""
    written = json.dumps(value)
    return json.loads(re.sub(r"<(\w+)>", lambda found: ids[found[1]], written))


SIX = {f"a{i}/": "$devices/<device>/events" for i in range(6)}
CODES = [
    ("RegistryService.Create", {"folder_id": "codes", "name": "taken"}, "ALREADY_EXISTS", "name"),
    ("BrokerService.Create", {"folder_id": "codes", "name": "taken"}, "ALREADY_EXISTS", "name"),
    ("DeviceService.Create", {"registry_id": "<registry>", "name": "taken"}, "ALREADY_EXISTS", "name"),
    ("RegistryService.Update", {"registry_id": "<disabled>", "update_mask": "name", "name": "taken"}, "ALREADY_EXISTS", "name"),
    ("RegistryService.AddCertificate", {"registry_id": "<registry>", "certificate_data": CERTIFICATE}, "ALREADY_EXISTS", "certificate"),
    ("BrokerService.AddCertificate", {"broker_id": "<broker>", "certificate_data": CERTIFICATE}, "ALREADY_EXISTS", "certificate"),
    ("DeviceService.AddCertificate", {"device_id": "<device>", "certificate_data": CERTIFICATE}, "ALREADY_EXISTS", "certificate"),
    (
        "DeviceService.Create",
        {"registry_id": "<registry>", "name": "b", "topic_aliases": {"my/alias/2/": "$devices/{id}"}},
        "ALREADY_EXISTS",
        "topic_aliases",
    ),
    ("RegistryService.AddDataStreamExport", {"registry_id": "<registry>", "database": "d", "stream": "s", "service_account_id": "a"}, "FAILED_PRECONDITION", "registry_id"),
    ("RegistryService.AddDataStreamExport", {"registry_id": "<disabled>", "database": "d", "stream": "s", "service_account_id": "a", "mqtt_topic_filter": "$devices/+/state"}, "INVALID_ARGUMENT", "mqtt_topic_filter"),
    ("DeviceService.Update", {"device_id": "<device>", "update_mask": "topicAliases", "topic_aliases": SIX}, "FAILED_PRECONDITION|INVALID_ARGUMENT", "topic_aliases"),
    ("DeviceService.Update", {"device_id": "<device>", "update_mask": "topicAliases", "topic_aliases": {"a": "$devices/<bystander>"}}, "INVALID_ARGUMENT", "topic_aliases"),
    ("DeviceService.Update", {"device_id": "<device>", "update_mask": "topicAliases", "topic_aliases": {"$a": "$devices/<device>"}}, "INVALID_ARGUMENT", "topic_aliases"),
    ("DeviceService.Update", {"device_id": "<device>", "update_mask": "topicAliases", "topic_aliases": {"a": "$monitoring/<device>/json"}}, "INVALID_ARGUMENT", "topic_aliases"),
    ("DeviceService.Update", {"device_id": "<device>", "update_mask": "registryId"}, "INVALID_ARGUMENT", "update_mask"),
    ("BrokerService.Update", {"broker_id": "<broker>", "update_mask": "topicAliases"}, "INVALID_ARGUMENT", "update_mask"),
    ("RegistryService.AddPassword", {"registry_id": "<registry>", "password": "abcdefghijklmnop"}, "INVALID_ARGUMENT", "password"),
    ("RegistryService.Create", {"folder_id": "codes", "password": "Short-1"}, "INVALID_ARGUMENT", "password"),
    ("RegistryService.AddCertificate", {"registry_id": "<registry>", "certificate_data": "no PEM"}, "INVALID_ARGUMENT", "certificate_data"),
    ("RegistryService.AddCertificate", {"registry_id": "<registry>"}, "INVALID_ARGUMENT", "certificate_data"),
    ("RegistryDataService.Publish", {"registry_id": "<registry>", "topic": "$registries/<registry>/events", "data": ""}, "PERMISSION_DENIED", "topic"),
    ("DeviceDataService.Publish", {"device_id": "<device>", "topic": "$devices/<bystander>/events", "data": ""}, "PERMISSION_DENIED", "topic"),
    ("DeviceDataService.Publish", {"device_id": "<device>", "topic": "$devices/+/events", "data": ""}, "INVALID_ARGUMENT", "topic"),
    ("BrokerDataService.Publish", {"broker_id": "<broker>", "topic": "$SYS/x", "data": ""}, "PERMISSION_DENIED", "topic"),
    ("DeviceDataService.Publish", {"device_id": "<bystander>", "topic": "$devices/<bystander>/events", "data": ""}, "FAILED_PRECONDITION", "disabled"),
    ("RegistryDataService.Publish", {"registry_id": "<disabled>", "topic": "$registries/<disabled>/config", "data": ""}, "FAILED_PRECONDITION", "disabled"),
    ("OperationService.Cancel", {"operation_id": "<operation>"}, "FAILED_PRECONDITION", "operation_id"),
    ("RegistryService.ListOperations", {"registry_id": "<registry>", "filter": "colour = red"}, "INVALID_ARGUMENT", "filter"),
    ("RegistryService.GetByName", {"folder_id": "codes", "registry_name": "nobody"}, "NOT_FOUND", "nobody"),
    ("DeviceService.GetByName", {"registry_id": "<registry>", "device_name": "nobody"}, "NOT_FOUND", "nobody"),
    ("RegistryService.Get", {"registry_id": "<device>"}, "NOT_FOUND", "registry_id"),
    ("DeviceService.Get", {"device_id": "<broker>"}, "NOT_FOUND", "device_id"),
    ("BrokerService.Get", {"broker_id": "<registry>"}, "NOT_FOUND", "broker_id"),
    ("RegistryService.DeletePassword", {"registry_id": "<registry>", "password_id": NOBODY}, "NOT_FOUND", "password_id"),
    ("RegistryService.DeletePassword", {"registry_id": "<registry>", "password_id": "no ID"}, "NOT_FOUND", "password_id"),
    ("DeviceService.DeleteCertificate", {"device_id": "<device>", "fingerprint": "0" * 40}, "NOT_FOUND", "fingerprint"),
    ("RegistryService.DeleteDataStreamExport", {"registry_id": "<registry>", "data_stream_export_id": NOBODY}, "NOT_FOUND", "data_stream_export_id"),
    ("DeviceService.Create", {"registry_id": NOBODY}, "NOT_FOUND", "registry_id"),
    ("DeviceService.List", {"registry_id": NOBODY}, "NOT_FOUND", "registry_id"),
    ("OperationService.Get", {"operation_id": NOBODY}, "NOT_FOUND", "operation_id"),
    ("ApiEndpointService.Get", {"api_endpoint_id": "compute"}, "NOT_FOUND", "api_endpoint_id"),
    ("IamTokenService.Create", {"jwt": "a.b.c"}, "UNAUTHENTICATED", "jwt"),
    ("IamTokenService.Create", {"yandex_passport_oauth_token": "unknown"}, "UNAUTHENTICATED", "yandex_passport_oauth_token"),
    ("IamTokenService.CreateForServiceAccount", {"service_account_id": NOBODY}, "NOT_FOUND", "service_account_id"),
    ("IamTokenService.Revoke", {"iam_token": "unknown"}, "NOT_FOUND", "iam_token"),
]  # fmt: skip


@pytest.mark.parametrize("name, request_, code, named", CODES, ids=[f"{at}-{one[0]}" for at, one in enumerate(CODES)])
def test_codes_and_their_status(admin, fleet, name, request_, code, named):
    found = admin.both(name, text(request_, fleet))
    assert re.fullmatch(code, found.code) and named in found.text, found


def test_ten_passwords_and_not_eleven(admin, fleet):
    request = {"device_id": fleet["bystander"], "password": rig.PASSWORD}
    for _ in range(5):
        assert admin.grpc("DeviceService.AddPassword", request).code == "OK"
        assert admin.json("DeviceService.AddPassword", request).code == "OK"
    found = admin.both("DeviceService.AddPassword", request)
    assert found.code == "FAILED_PRECONDITION" and "10" in found.text, found


def test_nobody_without_a_token(cluster, fleet):
    for name in METHODS.keys() - OPEN:
        for token in [None, "unknown", "é".encode().decode("latin-1")]:
            if token is not None and not token.isascii():
                continue
            door = Door(cluster, 2, token)
            found = door.both(name, base(name))
            assert found.code == "UNAUTHENTICATED", f"{name}: {found}"
            path = f"/{METHODS[name].containing_service.full_name}/{METHODS[name].name}"
            assert door.raw(path, b"\xff no message").code == "UNAUTHENTICATED", name
            if binding(name):
                verb, template, _ = binding(name)
                wrong = re.sub(r"\{\w+\}", "x" * 60, template)
                assert door.http(verb, f"{wrong}?colour=%ff", b"{").status_code == 401, name
            door.close()
    door = Door(cluster)
    for header in ["Basic YWRtaW46YWRtaW4=", "Bearer", "Bearer  ", cluster.token, "Bearer é".encode()]:
        found = door.http("GET", f"{REGISTRIES}?folderId=codes", headers={"Authorization": header})
        assert found.status_code == 401 and found.headers["WWW-Authenticate"] == "Bearer", (header, found.text)
    door.close()


def test_an_answer_comes_even_where_the_body_is_of_no_use(cluster, admin):
    """A body that nobody asked for is read, or the client would lose its connection instead of being told."""
    for verb, path, status in [("POST", "/nothing", 404), ("PUT", REGISTRIES, 405), ("GET", REGISTRIES, 400)]:
        for _ in range(20):
            assert admin.http(verb, path, b"[" * 200_000).status_code == status


def test_health_compression_and_messages_that_are_too_large(cluster, admin):
    assert admin.raw("/grpc.health.v1.Health/Check", b"").answer == b"\x08\x01"
    publish = "/yandex.cloud.iot.broker.v1.BrokerDataService/Publish"
    found = admin.raw(publish, b"\x1a\xff\xff\xff\x07" + bytes(5_000_000))
    assert found.code in ("RESOURCE_EXHAUSTED", "INVALID_ARGUMENT"), found
    assert admin.raw(publish, b"").code == "INVALID_ARGUMENT", "the connection still works"


# --- roles ---------------------------------------------------------------------------------------------

MAY = {
    "admin": {"read", "change", "publish"},
    "editor": {"read", "change", "publish"},
    "viewer": {"read"},
    "operator": {"read"},
    "publisher": {"publish"},
}


def action(name):
    method = name.split(".")[1]
    return "publish" if method == "Publish" else "read" if re.match("Get|List", method) else "change"


@pytest.mark.parametrize("where", ["all", "own", "other"])
@pytest.mark.parametrize("role", MAY)
def test_what_each_role_may(cluster, admin, role, where):
    """Every method of the resources on resources that are there; what may not is refused and does nothing."""
    folder = f"roles-{role}-{where}"
    place = {"all": None, "own": folder, "other": "somewhere-else"}[where]
    door = Door(cluster, 1, rig.token(cluster, role, place))
    ids = {"folder_id": folder}
    for word, name, request in [
        ("registry_id", "RegistryService.Create", {"folder_id": folder, "name": "r"}),
        ("broker_id", "BrokerService.Create", {"folder_id": folder, "name": "b"}),
        ("device_id", "DeviceService.Create", {"name": "d"}),
    ]:
        if word == "device_id":
            request["registry_id"] = ids["registry_id"]
        made = admin.grpc(name, request)
        assert made.code == "OK", made
        ids[word] = re.search(r"are[0-9a-z]{17}", str(made.answer.metadata.value))[0]
    names = [name for name in METHODS if name.split(".")[0] not in ("OperationService", "ApiEndpointService", "IamTokenService")]
    # Deletions last, and devices before their registry.
    names.sort(key=lambda name: (name.endswith(".Delete"), name))
    may = MAY[role] if where != "other" else set()
    for name in names:
        request = {}
        for field in METHODS[name].input_type.fields:
            if field.name in ids and not (name == "DeviceService.List" and field.name == "folder_id"):
                request[field.name] = ids[field.name]
            elif option(field, "required") or field.name in ("certificate_data", "password"):
                named = {"registry_name": "r", "device_name": "d", "topic": "$devices/x/events"}
                named |= {"password": rig.PASSWORD, "certificate_data": CERTIFICATE}
                request[field.name] = named.get(field.name, NOBODY)
        if name.endswith((".Create", ".Update")):
            request["name"] = {"Registry": "r", "Broker": "b", "Device": "d"}[name.split("Service")[0]]
            request.pop("password", None)
        found = door.json(name, request) if binding(name) and hash(name) % 2 else door.grpc(name, request)
        refused = found.code == "PERMISSION_DENIED" and "role" in found.text
        if where == "other":
            # What is in another folder looks as if it did not exist, and so does the folder.
            refused = found.code == "NOT_FOUND"
        assert refused == (action(name) not in may), f"{role} on {where} folder, {name}: {found}"
        if not refused:
            assert found.code in ("OK", "NOT_FOUND", "INVALID_ARGUMENT", "ALREADY_EXISTS", "PERMISSION_DENIED"), f"{name}: {found}"
    if "change" not in may:
        assert admin.grpc("DeviceService.Get", {"device_id": ids["device_id"]}).code == "OK"
    door.close()


def test_rights_come_before_values(cluster, fleet):
    """Who may not is told so, whatever else is wrong with the request."""
    door = Door(cluster, 2, rig.token(cluster, "viewer"))
    for name, request in [
        ("RegistryService.Create", {"folder_id": "codes", "certificates": [{"certificate_data": "x"}]}),
        ("DeviceService.Create", {"registry_id": "<registry>", "topic_aliases": {"$a": "x"}}),
        ("RegistryService.Update", {"registry_id": "<registry>", "update_mask": "id"}),
        ("RegistryService.AddPassword", {"registry_id": "<registry>", "password": "abcdefghijklmnop"}),
        ("RegistryService.AddCertificate", {"registry_id": "<registry>", "certificate_data": "x"}),
        ("DeviceService.AddCertificate", {"device_id": "<device>", "certificate_data": "x"}),
        ("BrokerService.AddCertificate", {"broker_id": "<broker>", "certificate_data": "x"}),
        (
            "RegistryService.AddDataStreamExport",
            {"registry_id": "<registry>", "database": "d", "stream": "s", "service_account_id": "a", "mqtt_topic_filter": "x"},
        ),
        ("DeviceDataService.Publish", {"device_id": "<device>", "topic": "#"}),
    ]:
        found = door.both(name, text(request, fleet))
        assert found.code == "PERMISSION_DENIED", f"{name}: {found}"
    door.close()


def test_reads_are_the_same_by_both(cluster, admin):
    ids = {f"{word}_id": cluster.dev[word]["id"] for word in ("registry", "device", "broker")}
    ids |= {"folder_id": cluster.folder_id, "registry_name": "demo", "device_name": "device-1", "api_endpoint_id": "iam"}
    count = 0
    for name in METHODS:
        if action(name) == "read" and name != "OperationService.Get":
            fields = [field.name for field in METHODS[name].input_type.fields]
            request = {field: ids[field] for field in fields if field in ids}
            if name == "DeviceService.List":
                del request["folder_id"]
            if "device_view" in fields:
                request["device_view"] = "FULL"
            found = admin.both(name, request)
            assert found.code == "OK", f"{name}: {found}"
            count += 1
    assert count == 21


# --- at random -----------------------------------------------------------------------------------------


def test_random_requests_give_no_5xx(cluster, admin):
    """Verbs, paths, queries and bodies at random, most of them near to what is right."""
    dice = random.Random(SEED)
    words = [NOBODY, cluster.dev["registry"]["id"], cluster.folder_id, "a", "é", "%00", "%ff", "..", "", "x" * 3000, "-1", "{}"]
    scalars = [None, True, 0, -1, 2**63, 1.5, 1e308, "", "a", "\0", "é" * 300, [], {}, [[]], {"a": {"b": []}}]
    names = [name for name in METHODS if binding(name)]
    last = None
    for _ in range(400):
        name = dice.choice(names)
        verb, template, has_body = binding(name)
        if name.endswith((".Delete", ".Disable")) or name.startswith("IamTokenService.Revoke"):
            continue
        path = re.sub(r"\{\w+\}", lambda _: dice.choice(words), template)
        fields = {field.json_name: dice.choice(scalars) for field in METHODS[name].input_type.fields if dice.random() < 0.5}
        if dice.random() < 0.1:
            fields[dice.choice(words)] = 1
        body = None
        if has_body:
            whole = json.dumps(fields)
            cut = whole[: dice.randrange(len(whole) + 1)].encode() + dice.randbytes(3)
            body = dice.choice([whole, whole, whole, cut, "[" * dice.randrange(5000)])
        elif fields:
            path += "?" + "&".join(f"{key}={dice.choice(words)}" for key in fields)
        if dice.random() < 0.05:
            verb = dice.choice(["GET", "PUT", "POST", "PATCH", "OPTIONS", "HEAD", "TRACE", "NONSENSE"])
        try:
            found = admin.http(verb, path, body)
        except requests.RequestException as error:
            raise AssertionError(f"no answer to {verb} {path[:200]} {body!r:.200} after {last}: {error}") from None
        last = (verb, path[:200], found.status_code)
        assert found.status_code < 500, (SEED, verb, path, body, found.status_code, found.text)


def test_random_messages_give_no_internal_error(cluster, admin):
    """Bytes at random, and messages with a few bytes changed, to every method."""
    dice = random.Random(SEED)
    skipped = {"Delete", "Disable", "Revoke"}
    for name, method in METHODS.items():
        if method.name in skipped:
            continue
        path = f"/{method.containing_service.full_name}/{method.name}"
        good = base(name).SerializeToString()
        for _ in range(8):
            changed = bytearray(good or b"\x00")
            for _ in range(dice.randrange(1, 4)):
                changed[dice.randrange(len(changed))] = dice.randrange(256)
            for data in [bytes(changed), dice.randbytes(dice.randrange(60))]:
                found = admin.raw(path, data)
                assert found.code not in ("INTERNAL", "UNKNOWN", "UNAVAILABLE", "DATA_LOSS"), (name, data, found)
    assert admin.raw("/yandex.cloud.iot.devices.v1.RegistryService/Nothing", b"").code == "UNIMPLEMENTED"
