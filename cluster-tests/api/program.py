"""A program as a customer has it, with the SDK's public names alone.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/program.py
"""

import time

import grpc
import pytest
import rig
from google.protobuf.empty_pb2 import Empty

from yandex.cloud.iot.devices.v1 import device_data_service_pb2 as device_data
from yandex.cloud.iot.devices.v1 import device_pb2 as device
from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices
from yandex.cloud.iot.devices.v1 import registry_pb2 as registry
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries
from yandex.cloud.iot.devices.v1.device_data_service_pb2_grpc import DeviceDataServiceStub
from yandex.cloud.iot.devices.v1.device_service_pb2_grpc import DeviceServiceStub
from yandex.cloud.iot.devices.v1.registry_service_pb2_grpc import RegistryServiceStub


def test_a_program_as_a_customer_has_it(cluster, key):
    """Nothing but the SDK's public names, as its examples have them; only endpoint and CA are ours."""
    sdk = rig.SDK(endpoint=cluster.apis[2].address, root_certificates=rig.ca(cluster), service_account_key=key,
                  user_agent="fleet/1.0")
    made = sdk.create_operation_and_get_result(
        request=registries.CreateRegistryRequest(folder_id=cluster.folder_id, name="customer", password=rig.PASSWORD),
        service=RegistryServiceStub,
        method_name="Create",
        response_type=registry.Registry,
        meta_type=registries.CreateRegistryMetadata,
    )
    assert made.response.id == made.meta.registry_id
    fleet = {}
    for number in range(3):
        operation = sdk.client(DeviceServiceStub).Create(
            devices.CreateDeviceRequest(
                registry_id=made.response.id,
                name=f"sensor-{number}",
                topic_aliases={f"sensors/{number}/": "$devices/{id}/"},
            )
        )
        waiter = sdk.waiter(operation.id, timeout=rig.CALL_SECONDS)
        for _ in waiter:
            time.sleep(1)
        new = device.Device()
        assert waiter.done and waiter.operation.response.Unpack(new)
        fleet[new.name] = new.id
    listed = sdk.client(DeviceServiceStub).List(devices.ListDevicesRequest(registry_id=made.response.id))
    assert {one.name: one.id for one in listed.devices} == fleet
    with rig.Subscriber(cluster, 0, "sensors/+/events/#", ["-u", made.response.id, "-P", rig.PASSWORD]) as subscriber:
        for number, one in enumerate(fleet.values()):
            topic = f"$devices/{one}/events/temperature"
            request = device_data.PublishDeviceDataRequest(device_id=one, topic=topic, data=b"21.5")
            sdk.client(DeviceDataServiceStub).Publish(request)
            assert subscriber.next() == (f"sensors/{number}/events/temperature", "21.5")
    sdk.create_operation_and_get_result(
        registries.DeleteRegistryRequest(registry_id=made.response.id), RegistryServiceStub, "Delete", Empty
    )
    with pytest.raises(grpc.RpcError) as gone:
        sdk.client(DeviceServiceStub).Get(devices.GetDeviceRequest(device_id=fleet["sensor-0"]))
    assert gone.value.code() == grpc.StatusCode.NOT_FOUND
