"""The calls of the Terraform provider for its three resources, as its public code makes them.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/terraform.py

The provider itself cannot be run here. `Resource` makes its calls: create, read, change, read and destroy. A read gives the
provider some fields anew; what differs from the configuration then is what `terraform plan` shows, and it must be nothing.
"""

import grpc
import pytest
import rig
from google.protobuf import json_format, message_factory

from yandex.cloud.endpoint import api_endpoint_service_pb2 as endpoint
from yandex.cloud.iam.v1 import iam_token_service_pb2 as iam
from yandex.cloud.iot.broker.v1 import broker_service_pb2 as brokers
from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries
from yandex.cloud.operation import operation_pb2, operation_service_pb2

SERVICES = {
    service.name: service
    for module in [endpoint, iam, brokers, devices, registries, operation_service_pb2]
    for service in module.DESCRIPTOR.services_by_name.values()
}
# As files are written: as `openssl` does, by Windows, with a text of `openssl x509 -text`, without the last line end, and in
# a configuration's own text.
FIRST, SECOND, THIRD, FOURTH, FIFTH = (rig.certificate(name)[0] for name in ("first", "second", "third", "fourth", "fifth"))
SECOND, THIRD = SECOND.replace("\n", "\r\n"), f"Certificate:\n    Data: é\n{THIRD}"
FOURTH, FIFTH = FOURTH.rstrip(), f"\n{FIFTH}\n"
LABELS = {"test-label": "example-label-value", "empty": ""}


class Provider:
    """Calls by name, with requests as JSON of the messages' own field names; `calls` has those of the last step."""

    def __init__(self, cluster, node):
        self._plain = rig.channel(cluster, node)
        found = self.call("ApiEndpointService.List", {"page_size": 100}, self._plain)
        self.addresses = {one["id"]: one["address"] for one in found["endpoints"]}
        token = {"yandex_passport_oauth_token": cluster.token}
        token = self.call("IamTokenService.Create", token, self._plain)["iam_token"]
        self._bearer = rig.channel(cluster, node, token)
        self.calls = []

    def call(self, method, request, channel=None):
        """One call; an operation is asked for until it is done, and gives its metadata."""
        service, name = method.split(".")
        descriptor = SERVICES[service].methods_by_name[name]
        invoke = (channel or self._bearer).unary_unary(
            f"/{SERVICES[service].full_name}/{name}",
            request_serializer=lambda one: one.SerializeToString(),
            response_deserializer=message_factory.GetMessageClass(descriptor.output_type).FromString,
        )
        message = json_format.ParseDict(request, message_factory.GetMessageClass(descriptor.input_type)())
        answer = invoke(message, timeout=rig.CALL_SECONDS)
        written = json_format.MessageToDict(answer, preserving_proto_field_name=True)
        if not isinstance(answer, operation_pb2.Operation) or service == "OperationService":
            return written
        self.calls.append(method)
        while not written.get("done"):
            written = self.call("OperationService.Get", {"operation_id": answer.id})
        assert "error" not in written, written
        return written["metadata"]

    def close(self):
        self._plain.close()
        self._bearer.close()


class Resource:
    """One resource: its configuration, and what the provider keeps as its state."""

    # What a read gives anew. Aliases, certificates and passwords stay as the configuration had them.
    READ = {
        "registry": ["folder_id", "name", "description", "labels", "log_options"],
        "device": ["registry_id", "name", "description", "labels"],
        "broker": ["folder_id", "name", "description", "labels", "log_options"],
    }

    def __init__(self, provider, kind, **config):
        self.kind, self.service, self.field = kind, f"{kind.capitalize()}Service", f"{kind}_id"
        passwords = config.pop("passwords", [])
        sent = {key: value for key, value in config.items() if key != "certificates"}
        sent["certificates"] = [{"certificate_data": text} for text in config.get("certificates", [])]
        self.id = provider.call(f"{self.service}.Create", self.with_log_options(sent))[self.field]
        self.state = config | {"passwords": passwords}
        self.add_passwords(provider, passwords)
        self.read(provider)

    def ask(self, provider, method, **fields):
        return provider.call(f"{self.service}.{method}", {self.field: self.id, **fields})

    @staticmethod
    def with_log_options(fields):
        """The provider sets both destinations, the group last; so an ID of a folder is never sent."""
        if "log_options" in fields:
            options = {key: value for key, value in fields["log_options"].items() if key != "folder_id"}
            fields = fields | {"log_options": {"log_group_id": ""} | options}
        return fields

    def add_passwords(self, provider, passwords):
        for password in passwords:
            self.ask(provider, "AddPassword", password=password)

    def read(self, provider):
        found = self.ask(provider, "Get")
        for field in self.READ[self.kind]:
            self.state[field] = found.get(field, {} if field in ("labels", "log_options") else "")
        if self.state.get("log_options"):
            self.state["log_options"] = {"disabled": False, "log_group_id": ""} | self.state["log_options"]
        self.created_at = found["created_at"]

    def differences(self, config):
        """What a plan shows."""
        return {key: (self.state.get(key), value) for key, value in config.items() if self.state.get(key) != value}

    def change(self, provider, config):
        """The calls of an apply, by what differs from the state."""
        changed, provider.calls = self.differences(config), []
        mask = [field for field in ("name", "description", "labels", "topic_aliases", "log_options") if field in changed]
        if mask:
            # All fields are sent, those that the mask does not name too.
            kept_out = ("certificates", "passwords", "registry_id", "folder_id")
            fields = {key: value for key, value in config.items() if key not in kept_out}
            mask = {"update_mask": ",".join(word[0] + word.title().replace("_", "")[1:] for word in mask)}
            self.ask(provider, "Update", **self.with_log_options(fields), **mask)
        if "certificates" in changed:
            wanted = list(config["certificates"])
            for one in self.ask(provider, "ListCertificates").get("certificates", []):
                if one["certificate_data"] in wanted:
                    wanted.remove(one["certificate_data"])
                else:
                    self.ask(provider, "DeleteCertificate", fingerprint=one["fingerprint"])
            for text in wanted:
                self.ask(provider, "AddCertificate", certificate_data=text)
        if "passwords" in changed:
            there = self.ask(provider, "ListPasswords").get("passwords", [])
            # The provider keeps the passwords of a registry where the new list is as long as the old one.
            if self.kind == "device" or len(there) != len(config["passwords"]):
                for one in there:
                    self.ask(provider, "DeletePassword", password_id=one["id"])
            self.add_passwords(provider, config["passwords"])
        self.state |= config
        self.read(provider)

    def destroy(self, provider):
        self.ask(provider, "Delete")


def found_by_name(provider, method, key, name, **place):
    """A data source lists all there are, in pages of 100, and looks for the name."""
    token, found = "", []
    while True:
        page = provider.call(method, {"page_size": 100, "page_token": token, **place})
        found += [one for one in page.get(key, []) if one.get("name") == name]
        token = page.get("next_page_token", "")
        if not token:
            (only,) = found
            return only


def log_options(**given):
    """As a state has them."""
    return {"disabled": False, "log_group_id": "", "min_level": "ERROR"} | given


@pytest.fixture
def providers(cluster):
    made = [Provider(cluster, node) for node in range(3)]
    yield made
    for provider in made:
        provider.close()


def test_discovery_names_each_service(cluster, providers):
    wanted = {"iam", "operation", "iot-devices", "iot-broker", "iot-data", "endpoint", "broker-data", "iotbroker"}
    for node, provider in enumerate(providers):
        assert provider.addresses == dict.fromkeys(wanted, cluster.apis[node].address)


@pytest.mark.parametrize("node", range(3))
def test_a_plan_after_an_apply_shows_no_change(cluster, providers, node):
    """Create, read, change, read and destroy; each read through every node."""
    provider = providers[node]

    def unchanged(resource, config):
        times = set()
        for other in providers:
            resource.read(other)
            assert resource.differences(config) == {}
            times.add(resource.created_at)
        assert len(times) == 1

    space = {"folder_id": cluster.folder_id, "description": "test for terraform", "labels": LABELS}
    registry_config = space | {
        "name": "test-registry",
        "certificates": [FIRST, SECOND, THIRD],
        "passwords": ["Terraform-pass-1", "Terraform-pass-2"],
        "log_options": log_options(log_group_id="group"),
    }
    registry = Resource(provider, "registry", **registry_config)
    device_config = {
        "registry_id": registry.id,
        "name": "test-device",
        "description": "test device for terraform",
        "labels": LABELS,
        "topic_aliases": {"alias1/subtopic": "$devices/{id}/events/somesubtopic", "alias2": "$devices/{id}/events"},
        "certificates": [FOURTH],
        "passwords": ["Terraform-pass-3"],
    }
    device = Resource(provider, "device", **device_config)
    broker_config = space | {"name": "test-broker", "certificates": [FIFTH], "log_options": log_options(disabled=True)}
    broker = Resource(provider, "broker", **broker_config)
    for resource, config in (registry, registry_config), (device, device_config), (broker, broker_config):
        unchanged(resource, config)

    found = found_by_name(provider, "RegistryService.List", "registries", "test-registry", folder_id=cluster.folder_id)
    assert found["id"] == registry.id
    found = found_by_name(provider, "DeviceService.List", "devices", "test-device", folder_id=cluster.folder_id)
    own = f"$devices/{device.id}/events"
    assert (found["id"], found["topic_aliases"]) == (device.id, {"alias1/subtopic": f"{own}/somesubtopic", "alias2": own})

    # Only the certificate that is new to the list is added, and only the one that has left it is deleted.
    registry_config |= {"certificates": [THIRD, FIRST.rstrip(), SECOND], "description": "", "labels": {"only": "one"}}
    registry_config["log_options"] = log_options(min_level="WARN")
    registry.change(provider, registry_config)
    assert provider.calls == [f"RegistryService.{name}" for name in ("Update", "DeleteCertificate", "AddCertificate")]
    registry.change(provider, registry_config | {"passwords": ["Terraform-pass-4", "Terraform-pass-5"]})
    assert len(registry.ask(provider, "ListPasswords")["passwords"]) == 4
    registry.change(provider, registry_config | {"passwords": ["Terraform-pass-6"]})
    assert len(registry.ask(provider, "ListPasswords")["passwords"]) == 1
    unchanged(registry, registry_config | {"passwords": ["Terraform-pass-6"]})

    # The aliases are sent again with their `{id}`, whether the mask names them or not.
    device_config |= {"name": "renamed-device", "passwords": ["Terraform-pass-7"]}
    device.change(provider, device_config)
    assert provider.calls == [f"DeviceService.{name}" for name in ("Update", "DeletePassword", "AddPassword")]
    assert device.ask(provider, "Get")["topic_aliases"] == found["topic_aliases"]
    device_config["topic_aliases"] = {"alias2": "$devices/{id}/events", "alias3/": "$devices/{id}/"}
    device.change(provider, device_config)
    assert device.ask(provider, "Get")["topic_aliases"] == {"alias2": own, "alias3/": f"$devices/{device.id}/"}
    unchanged(device, device_config)

    broker_config |= {"name": "renamed-broker", "labels": {}, "certificates": []}
    broker.change(provider, broker_config)
    assert provider.calls == ["BrokerService.Update", "BrokerService.DeleteCertificate"]
    unchanged(broker, broker_config)

    # What Terraform depends on goes last. A resource that is gone is made anew, if each node says so by its code.
    for resource in device, registry, broker:
        resource.destroy(provider)
        for other in providers:
            for method in "Get", "Delete", "ListCertificates":
                with pytest.raises(grpc.RpcError) as gone:
                    resource.ask(other, method)
                assert gone.value.code() == grpc.StatusCode.NOT_FOUND, gone.value.details()
