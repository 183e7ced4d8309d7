"""The official SDK drives every method of the API on three nodes.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/sdk.py

Each node gets the whole life of a registry, a device and a broker; what was written through one node is read through
the next. At the end the methods that were called are compared with those that the services have.
"""

import json
import subprocess
import sys
import time
from pathlib import Path

import grpc
import jwt
import pytest
import rig
from google.protobuf.empty_pb2 import Empty
from google.protobuf.field_mask_pb2 import FieldMask

from yandex.cloud.endpoint import api_endpoint_service_pb2 as endpoint
from yandex.cloud.endpoint.api_endpoint_service_pb2_grpc import ApiEndpointServiceStub
from yandex.cloud.iam.v1 import iam_token_service_pb2 as iam
from yandex.cloud.iam.v1.iam_token_service_pb2_grpc import IamTokenServiceStub
from yandex.cloud.iot.broker.v1 import broker_data_service_pb2 as broker_data
from yandex.cloud.iot.broker.v1 import broker_pb2 as broker
from yandex.cloud.iot.broker.v1 import broker_service_pb2 as brokers
from yandex.cloud.iot.broker.v1.broker_data_service_pb2_grpc import BrokerDataServiceStub
from yandex.cloud.iot.broker.v1.broker_service_pb2_grpc import BrokerServiceStub
from yandex.cloud.iot.devices.v1 import device_data_service_pb2 as device_data
from yandex.cloud.iot.devices.v1 import device_pb2 as device
from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices
from yandex.cloud.iot.devices.v1 import registry_data_service_pb2 as registry_data
from yandex.cloud.iot.devices.v1 import registry_pb2 as registry
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries
from yandex.cloud.iot.devices.v1.device_data_service_pb2_grpc import DeviceDataServiceStub
from yandex.cloud.iot.devices.v1.device_service_pb2_grpc import DeviceServiceStub
from yandex.cloud.iot.devices.v1.registry_data_service_pb2_grpc import RegistryDataServiceStub
from yandex.cloud.iot.devices.v1.registry_service_pb2_grpc import RegistryServiceStub
from yandex.cloud.operation import operation_service_pb2 as operations
from yandex.cloud.operation.operation_service_pb2_grpc import OperationServiceStub

NODES = range(3)
RECORDER = rig.Recorder()
# The IDs under which each client looks for the services, from its source.
COMMON_IDS = {"endpoint", "iam", "operation", "iot-devices"}
SERVICE_IDS = {
    "Python 0.413.0": COMMON_IDS,
    "Java 2.14.0": COMMON_IDS | {"iot-data", "iot-broker"},
    "Go v0.33.0": COMMON_IDS | {"iot-data", "iot-broker", "broker-data"},
    "Go v2.142.0": COMMON_IDS - {"iot-devices"} | {"iotbroker", "broker-data"},
    "Go v2.191.0": COMMON_IDS | {"iot-broker", "broker-data"},
}


@pytest.fixture(scope="session")
def clients(cluster, key):
    """The SDK at each node, as the service account."""
    return [rig.Client(cluster, node, RECORDER, service_account_key=key) for node in NODES]


class Resource:
    """The methods that the three kinds have alike, by their names in the messages."""

    def __init__(self, client, kind, module, resources, stub):
        self.client, self.kind, self.module = client, kind, module
        self.word = kind.lower()
        self.resources, self.stub = resources, client.stub(stub)

    def ask(self, method, name, resource_id=None, /, **fields):
        if resource_id is not None:
            fields[f"{self.word}_id"] = resource_id
        return getattr(self.stub, method)(getattr(self.module, name)(**fields), timeout=rig.CALL_SECONDS)

    def write(self, method, response, resource_id=None, /, *, prefix=None, **fields):
        """Calls a method that changes something, and waits as the SDK does; gives response and metadata."""
        name = prefix or f"{method}{self.kind}"
        operation = self.ask(method, f"{name}Request", resource_id, **fields)
        assert operation.done and operation.created_by, operation
        result = self.client.done(operation, response, getattr(self.module, f"{name}Metadata"))
        return result.response, result.meta, operation


def registry_at(client):
    return Resource(client, "Registry", registries, registry, RegistryServiceStub)


def device_at(client):
    return Resource(client, "Device", devices, device, DeviceServiceStub)


def broker_at(client):
    return Resource(client, "Broker", brokers, broker, BrokerServiceStub)


def make(of, **fields):
    """A new resource of this kind."""
    made, meta, _ = of.write("Create", getattr(of.resources, of.kind), **fields)
    assert getattr(meta, f"{of.word}_id") == made.id
    return made


def drop(of, resource_id):
    _, meta, operation = of.write("Delete", Empty, resource_id)
    assert getattr(meta, f"{of.word}_id") == resource_id
    assert operation.response.Is(Empty.DESCRIPTOR)
    error = rig.failure(of.stub.Get, getattr(of.module, f"Get{of.kind}Request")(**{f"{of.word}_id": resource_id}))
    assert error.code() == grpc.StatusCode.NOT_FOUND


def test_descriptors_of_the_running_server(cluster):
    script = Path(__file__).parent / "descriptors.py"
    arguments = ["--server", cluster.apis[1].address, "--ca", cluster.ca]
    done = subprocess.run([sys.executable, script, *arguments], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("node", NODES)
def test_discovery_needs_no_token_and_leads_to_the_node(cluster, node):
    found = rig.endpoints(cluster, node)
    ids = set().union(*SERVICE_IDS.values())
    assert found == dict.fromkeys(ids, cluster.apis[node].address)
    with rig.channel(cluster, node) as plain:
        stub = ApiEndpointServiceStub(grpc.intercept_channel(plain, RECORDER))
        assert len(stub.List(endpoint.ListApiEndpointsRequest()).endpoints) == len(ids)
        one = stub.Get(endpoint.GetApiEndpointRequest(api_endpoint_id="iot-devices"))
        assert (one.id, one.address) == ("iot-devices", cluster.apis[node].address)
        unknown = rig.failure(stub.Get, endpoint.GetApiEndpointRequest(api_endpoint_id="compute"))
        assert unknown.code() == grpc.StatusCode.NOT_FOUND


@pytest.mark.parametrize("client", SERVICE_IDS)
def test_each_client_finds_the_services_by_its_own_ids(cluster, client):
    assert SERVICE_IDS[client] - rig.endpoints(cluster).keys() == set()
    with rig.channel(cluster) as plain:
        for service in SERVICE_IDS[client]:
            found = ApiEndpointServiceStub(plain).Get(endpoint.GetApiEndpointRequest(api_endpoint_id=service))
            assert (found.id, found.address) == (service, cluster.apis[0].address)


def assertion(key, audience, life=3600, **headers):
    now = int(time.time())
    claims = {"iss": key["service_account_id"], "aud": audience, "iat": now, "exp": now + life}
    return jwt.encode(claims, key["private_key"], algorithm="PS256", headers={"kid": key["id"], **headers})


def test_tokens_of_the_iam_service(cluster, key):
    """An assertion, an API token as OAuth token, the end of a bearer, and what is not to be had."""
    # What the clients in other languages name as audience, whatever address they were given.
    fixed = "https://iam.api.cloud.yandex.net/iam/v1/tokens"
    with rig.channel(cluster, 1) as plain:
        stub = IamTokenServiceStub(grpc.intercept_channel(plain, RECORDER))
        made = stub.Create(iam.CreateIamTokenRequest(jwt=assertion(key, fixed)))
        assert made.iam_token and 0 < made.expires_at.seconds - time.time() <= 12 * 3600 + 5
        by_token = stub.Create(iam.CreateIamTokenRequest(yandex_passport_oauth_token=cluster.token))
        assert by_token.iam_token not in ("", cluster.token)
        for wrong in [
            assertion(key, "https://elsewhere/iam/v1/tokens"),
            assertion(key, fixed, life=7200),
            assertion(key, fixed, life=-120),
            assertion(key, fixed, kid="another"),
            assertion(key, fixed)[:-8] + "AAAAAAAA",
            "a.b.c",
        ]:
            error = rig.failure(stub.Create, iam.CreateIamTokenRequest(jwt=wrong))
            assert error.code() == grpc.StatusCode.UNAUTHENTICATED, (wrong, error.details())
        neither = rig.failure(stub.Create, iam.CreateIamTokenRequest())
        assert neither.code() == grpc.StatusCode.INVALID_ARGUMENT
    get = registries.ListRegistriesRequest(folder_id=cluster.folder_id)
    for node, token in [(0, made.iam_token), (2, by_token.iam_token)]:
        rig.Client(cluster, node, RECORDER, iam_token=token).stub(RegistryServiceStub).List(get)
    rig.Client(cluster, 0, RECORDER, token=cluster.token).stub(RegistryServiceStub).List(get)

    # The SDK sends no token to this service, so these two need a channel that does.
    with rig.channel(cluster, 2, made.iam_token) as bearer:
        service = IamTokenServiceStub(grpc.intercept_channel(bearer, RECORDER))
        account = iam.CreateIamTokenForServiceAccountRequest(service_account_id=key["service_account_id"])
        for_account = service.CreateForServiceAccount(account)
        assert for_account.iam_token
        revoked = service.Revoke(iam.RevokeIamTokenRequest(iam_token=made.iam_token))
        assert revoked.subject_id == key["service_account_id"]
    for node in NODES:
        ended = rig.Client(cluster, node, iam_token=made.iam_token).stub(RegistryServiceStub)
        assert rig.failure(ended.List, get).code() == grpc.StatusCode.UNAUTHENTICATED


def test_accounts_of_one_folder_and_what_ends_with_their_parent(cluster):
    """A service account of a folder sees no other; deleting it, or revoking a token, ends what they made."""
    bound = rig.service_account(cluster, "bound", "viewer", "bound")
    client = rig.Client(cluster, 1, service_account_key=bound)
    listed = client.stub(RegistryServiceStub)
    listed.List(registries.ListRegistriesRequest(folder_id="bound"))
    other = rig.failure(listed.List, registries.ListRegistriesRequest(folder_id=cluster.folder_id))
    assert other.code() == grpc.StatusCode.NOT_FOUND
    parent = rig.token(cluster, "viewer", "parent")
    with rig.channel(cluster, 2) as plain:
        child = IamTokenServiceStub(plain).Create(iam.CreateIamTokenRequest(yandex_passport_oauth_token=parent))
    get = registries.ListRegistriesRequest(folder_id="parent")
    rig.Client(cluster, 0, iam_token=child.iam_token).stub(RegistryServiceStub).List(get)

    cluster.local("token", "service-account", "delete", bound["service_account_id"])
    (listed_token,) = [one for one in json.loads(cluster.local("token", "list", "--json")) if one["folder_id"] == "parent"]
    cluster.local("token", "revoke", listed_token["id"])
    ended = rig.failure(listed.List, registries.ListRegistriesRequest(folder_id="bound"))
    assert ended.code() == grpc.StatusCode.UNAUTHENTICATED
    for node in NODES:
        for token in [parent, child.iam_token]:
            stub = rig.Client(cluster, node, iam_token=token).stub(RegistryServiceStub)
            assert rig.failure(stub.List, get).code() == grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.parametrize("node", NODES)
def test_life_of_a_registry(cluster, clients, node):
    here, next_door = registry_at(clients[node]), registry_at(clients[(node + 1) % 3])
    pem, _ = rig.certificate()
    name = f"sdk-registry-{node}"
    made = make(
        here,
        folder_id=cluster.folder_id,
        name=name,
        description="one",
        labels={"a": "1", "b": ""},
        certificates=[registries.CreateRegistryRequest.Certificate(certificate_data=pem)],
        password=rig.PASSWORD,
        log_options=registry.LogOptions(folder_id=cluster.folder_id, min_level=4),
    )
    assert (made.name, made.description, dict(made.labels)) == (name, "one", {"a": "1", "b": ""})
    assert made.status == registry.Registry.ACTIVE and len(made.id) == 20 and made.id.startswith("are")
    assert next_door.ask("Get", "GetRegistryRequest", made.id) == made
    by_name = {"folder_id": cluster.folder_id, "registry_name": name}
    assert next_door.ask("GetByName", "GetByNameRegistryRequest", **by_name) == made

    # Only what the mask names changes.
    update = {"name": "ignored", "description": "two", "labels": {"c": "3"}}
    mask = FieldMask(paths=["description"])
    after, _, _ = here.write("Update", registry.Registry, made.id, update_mask=mask, **update)
    assert (after.name, after.description, dict(after.labels)) == (name, "two", {"a": "1", "b": ""})
    mask = FieldMask(paths=["labels", "log_options.disabled"])
    options = registry.LogOptions(disabled=True, min_level=6)
    after, _, _ = here.write("Update", registry.Registry, made.id, update_mask=mask, log_options=options, **update)
    assert dict(after.labels) == {"c": "3"}
    assert after.log_options.disabled and after.log_options.min_level == 4
    assert next_door.ask("Get", "GetRegistryRequest", made.id) == after

    credentials(here, next_door, made.id, first=pem)
    exports(here, next_door, made.id)

    after, _, _ = here.write("Disable", registry.Registry, made.id)
    assert after.status == registry.Registry.DISABLED
    assert next_door.ask("Get", "GetRegistryRequest", made.id) == after
    after, _, _ = here.write("Enable", registry.Registry, made.id)
    assert after.status == registry.Registry.ACTIVE

    kept = pages(next_door, "ListOperations", "ListRegistryOperationsRequest", "operations", made.id, size=4)
    words = [one.description for one in kept]
    assert words[0] == "Enable registry" and words[-1] == "Create registry" and len({one.id for one in kept}) == 11
    filtered = 'description = "Create registry"'
    found = next_door.ask("ListOperations", "ListRegistryOperationsRequest", made.id, filter=filtered)
    assert [one.id for one in found.operations] == [kept[-1].id]
    drop(here, made.id)


def credentials(here, next_door, owner, first):
    """Passwords and certificates of a resource that has one of each."""
    kind, word, module, resources = here.kind, here.word, here.module, here.resources
    own_id = f"{word}_id"
    list_passwords = f"List{kind}PasswordsRequest"
    (before,) = next_door.ask("ListPasswords", list_passwords, owner).passwords
    shape, response = f"Add{kind}Password", getattr(resources, f"{kind}Password")
    added, meta, _ = here.write("AddPassword", response, owner, prefix=shape, password="Another-horse-2")
    assert getattr(added, own_id) == getattr(meta, own_id) == owner and added.id == meta.password_id != before.id
    found = next_door.ask("ListPasswords", list_passwords, owner).passwords
    assert sorted(one.id for one in found) == sorted([before.id, added.id])
    here.write("DeletePassword", Empty, owner, prefix=f"Delete{kind}Password", password_id=before.id)
    assert [one.id for one in next_door.ask("ListPasswords", list_passwords, owner).passwords] == [added.id]

    list_certificates = f"List{kind}CertificatesRequest"
    pem, _ = rig.certificate()
    shape, response = f"Add{kind}Certificate", getattr(resources, f"{kind}Certificate")
    added, meta, _ = here.write("AddCertificate", response, owner, prefix=shape, certificate_data=pem)
    assert added.fingerprint == meta.fingerprint == rig.fingerprint(pem)
    found = next_door.ask("ListCertificates", list_certificates, owner).certificates
    assert {one.fingerprint for one in found} == {rig.fingerprint(first), rig.fingerprint(pem)}
    (mine,) = [one for one in found if one.fingerprint == added.fingerprint]
    assert mine == added and mine.certificate_data.strip() == pem.strip()
    again = getattr(module, f"Add{kind}CertificateRequest")(**{own_id: owner, "certificate_data": pem})
    assert rig.failure(here.stub.AddCertificate, again).code() == grpc.StatusCode.ALREADY_EXISTS
    prefix = f"Delete{kind}Certificate"
    here.write("DeleteCertificate", Empty, owner, prefix=prefix, fingerprint=rig.fingerprint(first))
    left = next_door.ask("ListCertificates", list_certificates, owner).certificates
    assert [one.fingerprint for one in left] == [added.fingerprint]


def exports(here, next_door, owner):
    """One export a registry, kept and not served."""
    fields = {
        "name": "out",
        "mqtt_topic_filter": "$devices/+/events",
        "database": "/db",
        "stream": "stream",
        "service_account_id": "account",
    }
    shape = "AddDataStreamExport"
    added, meta, _ = here.write(shape, registry.DataStreamExport, owner, prefix=shape, **fields)
    assert added.id == meta.data_stream_export_id and added.registry_id == owner
    assert {name: getattr(added, name) for name in fields} == fields
    listed = next_door.ask("ListDataStreamExports", "ListDataStreamExportsRequest", owner)
    assert list(listed.data_stream_exports) == [added]
    second = registries.AddDataStreamExportRequest(registry_id=owner, **fields)
    assert rig.failure(here.stub.AddDataStreamExport, second).code() == grpc.StatusCode.FAILED_PRECONDITION
    bad = registries.AddDataStreamExportRequest(registry_id=owner, **{**fields, "mqtt_topic_filter": "$devices/+/state"})
    assert rig.failure(here.stub.AddDataStreamExport, bad).code() == grpc.StatusCode.INVALID_ARGUMENT
    shape = "DeleteDataStreamExport"
    here.write(shape, Empty, owner, prefix=shape, data_stream_export_id=added.id)
    left = next_door.ask("ListDataStreamExports", "ListDataStreamExportsRequest", owner)
    assert not left.data_stream_exports


def pages(of, method, name, field, resource_id=None, /, *, size=2, **asked):
    """All elements of a list, page by page."""
    found, token = [], ""
    while True:
        page = of.ask(method, name, resource_id, page_size=size, page_token=token, **asked)
        elements = getattr(page, field)
        assert len(elements) == size or not page.next_page_token, f"a page of {len(elements)} is not the last"
        found += elements
        token = page.next_page_token
        if not token:
            return found


@pytest.mark.parametrize("node", NODES)
def test_life_of_a_device(cluster, clients, node):
    parent = registry_at(clients[node])
    here, next_door = device_at(clients[node]), device_at(clients[(node + 1) % 3])
    home = make(parent, folder_id=cluster.folder_id, name=f"sdk-devices-{node}").id
    pem, _ = rig.certificate()
    made = make(
        here,
        registry_id=home,
        name="first",
        description="one",
        labels={"a": "1"},
        certificates=[devices.CreateDeviceRequest.Certificate(certificate_data=pem)],
        topic_aliases={"mine/": "$devices/{id}/", "status": "$devices/{id}/state"},
        password=rig.PASSWORD,
    )
    aliases = {"mine/": f"$devices/{made.id}/", "status": f"$devices/{made.id}/state"}
    assert dict(made.topic_aliases) == aliases and made.registry_id == home
    assert made.status == device.Device.ACTIVE
    assert next_door.ask("Get", "GetDeviceRequest", made.id, device_view="BASIC") == made
    by_name = {"registry_id": home, "device_name": "first", "device_view": "FULL"}
    assert next_door.ask("GetByName", "GetByNameDeviceRequest", **by_name).id == made.id

    mask = FieldMask(paths=["topic_aliases"])
    new = {"other/": f"$devices/{made.id}/events/"}
    after, _, _ = here.write("Update", device.Device, made.id, update_mask=mask, name="ignored", topic_aliases=new)
    assert dict(after.topic_aliases) == new and after.name == "first" and dict(after.labels) == {"a": "1"}
    mask = FieldMask(paths=["name", "description", "labels"])
    after, _, _ = here.write("Update", device.Device, made.id, update_mask=mask, name="renamed", labels={"z": "9"})
    assert (after.name, after.description, dict(after.labels)) == ("renamed", "", {"z": "9"})
    assert dict(after.topic_aliases) == new
    assert next_door.ask("Get", "GetDeviceRequest", made.id) == after
    credentials(here, next_door, made.id, first=pem)

    more = [make(here, registry_id=home, name=f"d-{i}", topic_aliases={f"x{i}/": "$devices/{id}"}) for i in range(4)]
    ids = sorted([made.id, *(one.id for one in more)])
    listed = pages(next_door, "List", "ListDevicesRequest", "devices", registry_id=home)
    assert sorted(one.id for one in listed) == ids
    in_folder = pages(next_door, "List", "ListDevicesRequest", "devices", folder_id=cluster.folder_id, size=3)
    assert len({one.id for one in in_folder}) == len(in_folder) and set(ids) <= {one.id for one in in_folder}
    other = registry_at(clients[(node + 1) % 3])
    listed = pages(other, "ListDeviceTopicAliases", "ListDeviceTopicAliasesRequest", "aliases", home)
    expected = [(made.id, "other/", new["other/"])]
    expected += [(one.id, f"x{i}/", f"$devices/{one.id}") for i, one in enumerate(more)]
    assert sorted((one.device_id, one.alias, one.topic_prefix) for one in listed) == sorted(expected)
    kept = pages(next_door, "ListOperations", "ListDeviceOperationsRequest", "operations", made.id, size=3)
    assert len({one.id for one in kept}) == 7 and kept[-1].description == "Create device"

    drop(here, made.id)
    drop(parent, home)
    gone = rig.failure(here.stub.Get, devices.GetDeviceRequest(device_id=more[0].id))
    assert gone.code() == grpc.StatusCode.NOT_FOUND


@pytest.mark.parametrize("node", NODES)
def test_life_of_a_broker(cluster, clients, node):
    here, next_door = broker_at(clients[node]), broker_at(clients[(node + 1) % 3])
    pem, _ = rig.certificate()
    made = make(
        here,
        folder_id=cluster.folder_id,
        name=f"sdk-broker-{node}",
        description="one",
        labels={"a": "1"},
        certificates=[brokers.CreateBrokerRequest.Certificate(certificate_data=pem)],
        password=rig.PASSWORD,
        log_options=broker.LogOptions(disabled=True),
    )
    assert made.status == broker.Broker.ACTIVE and made.log_options.disabled
    assert next_door.ask("Get", "GetBrokerRequest", made.id) == made
    mask = FieldMask(paths=["name", "log_options"])
    options = broker.LogOptions(min_level=5)
    renamed = f"sdk-broker-{node}-b"
    after, _, _ = here.write("Update", broker.Broker, made.id, update_mask=mask, name=renamed, log_options=options)
    assert (after.name, after.description, after.log_options.min_level) == (renamed, "one", 5)
    credentials(here, next_door, made.id, first=pem)
    more = [make(here, folder_id=cluster.folder_id, name=f"sdk-more-{node}-{i}") for i in range(2)]
    listed = pages(next_door, "List", "ListBrokersRequest", "brokers", folder_id=cluster.folder_id)
    assert {made.id, *(one.id for one in more)} <= {one.id for one in listed}
    kept = pages(next_door, "ListOperations", "ListBrokerOperationsRequest", "operations", made.id, size=3)
    assert len({one.id for one in kept}) == 6
    for one in [made, *more]:
        drop(here, one.id)


def test_registries_are_listed_page_by_page(cluster, clients):
    here = registry_at(clients[0])
    made = [make(here, folder_id="pages", name=f"page-{i}").id for i in range(5)]
    listed = pages(registry_at(clients[2]), "List", "ListRegistriesRequest", "registries", folder_id="pages")
    assert sorted(one.id for one in listed) == sorted(made)
    token = here.ask("List", "ListRegistriesRequest", folder_id="pages", page_size=2).next_page_token
    for wrong in [dict(folder_id="other", page_token=token), dict(folder_id="pages", page_token="nonsense")]:
        error = rig.failure(here.stub.List, registries.ListRegistriesRequest(**wrong))
        assert error.code() == grpc.StatusCode.INVALID_ARGUMENT, wrong
    for one in made:
        drop(here, one)


def test_operations_are_kept_and_cannot_be_cancelled(cluster, clients):
    here = registry_at(clients[0])
    made, _, operation = here.write("Create", registry.Registry, folder_id=cluster.folder_id, name="operation")
    for client in clients:
        stub = client.stub(OperationServiceStub)
        kept = stub.Get(operations.GetOperationRequest(operation_id=operation.id))
        assert kept == operation
        error = rig.failure(stub.Cancel, operations.CancelOperationRequest(operation_id=operation.id))
        assert error.code() == grpc.StatusCode.FAILED_PRECONDITION
        error = rig.failure(stub.Get, operations.GetOperationRequest(operation_id="are0000000000000000a"))
        assert error.code() == grpc.StatusCode.NOT_FOUND
    drop(here, made.id)


@pytest.mark.parametrize("node", NODES)
def test_a_publish_is_received_by_a_real_subscriber(cluster, clients, node):
    """As device, registry and broker; by password and by certificate, canonical names and aliases."""
    other = (node + 2) % 3
    client = clients[node]
    pem, private = rig.certificate()
    folder = Path(cluster.folder)
    (folder / f"{node}.pem").write_text(pem)
    (folder / f"{node}.key").write_text(private)
    by_certificate = ["--cert", folder / f"{node}.pem", "--key", folder / f"{node}.key"]
    home = make(registry_at(client), folder_id=cluster.folder_id, name=f"publish-{node}", password=rig.PASSWORD)
    one = make(
        device_at(client),
        registry_id=home.id,
        name="one",
        topic_aliases={"room/": "$devices/{id}/"},
        certificates=[devices.CreateDeviceRequest.Certificate(certificate_data=pem)],
    )
    by_password = ["-u", home.id, "-P", rig.PASSWORD]
    as_device = client.stub(DeviceDataServiceStub)
    as_registry = client.stub(RegistryDataServiceStub)
    with rig.Subscriber(cluster, other, f"$devices/{one.id}/events", by_password) as subscriber:
        for topic in [f"$devices/{one.id}/events", "$me/device/events", "room/events"]:
            as_device.Publish(device_data.PublishDeviceDataRequest(device_id=one.id, topic=topic, data=b"up"))
            assert subscriber.next() == (f"$devices/{one.id}/events", "up"), topic
    with rig.Subscriber(cluster, other, "room/commands", by_certificate) as subscriber:
        request = registry_data.PublishRegistryDataRequest(registry_id=home.id, data=b"down")
        request.topic = f"$devices/{one.id}/commands"
        as_registry.Publish(request)
        assert subscriber.next() == ("room/commands", "down")
        (seen,) = device_at(clients[other]).ask("List", "ListDevicesRequest", registry_id=home.id, device_view="FULL").devices
        assert seen.monitoring_data.last_auth_ip == "127.0.0.1" and seen.monitoring_data.last_auth_time.seconds
    # Rights are those of the principal over MQTT.
    request = device_data.PublishDeviceDataRequest(device_id=one.id, topic=f"$devices/{one.id}/commands", data=b"x")
    assert rig.failure(as_device.Publish, request).code() == grpc.StatusCode.PERMISSION_DENIED

    space = make(broker_at(client), folder_id=cluster.folder_id, name=f"publish-{node}", password=rig.PASSWORD)
    with rig.Subscriber(cluster, other, "any/+", ["-u", space.id, "-P", rig.PASSWORD]) as subscriber:
        request = broker_data.PublishBrokerDataRequest(broker_id=space.id, topic="any/topic", data=b"free")
        client.stub(BrokerDataServiceStub).Publish(request)
        assert subscriber.next() == ("any/topic", "free")
    drop(broker_at(client), space.id)
    drop(registry_at(client), home.id)


def test_every_method_was_driven():
    """All methods of the services that the API has, by the SDK's own descriptors."""
    # The waiter calls this by itself; tests above do so too.
    expected = set()
    for module in [registries, devices, brokers, registry_data, device_data, broker_data, operations, endpoint, iam]:
        for service in module.DESCRIPTOR.services_by_name.values():
            expected |= {f"/{service.full_name}/{method.name}" for method in service.methods}
    assert len(expected) == 44 + 3 + 2 + 2 + 3
    assert not expected - RECORDER.methods
    assert not RECORDER.methods - expected
